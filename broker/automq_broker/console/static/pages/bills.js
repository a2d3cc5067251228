// The cost of each system, as bars and by category. Clicking an amount shows its formula, inputs and prices.
import { dollars, precise, sentence, sum } from "../lib/format.js";
import { html } from "../lib/ui.js";
import { Card, Note } from "../parts/blocks.js";
import { Action } from "../parts/forms.js";
import { number, Table, text } from "../parts/table.js";

const CATEGORIES = Object.entries({
  machines: "Machines",
  storage: "Storage",
  requests: "Requests",
  disks: "Disks",
  zones: "Cross-zone traffic",
});
const INPUTS = [
  text("Name", (row) => row.name, undefined, "mono"),
  number("Value", (row) => row.value, precise),
  text("Unit", (row) => row.unit),
  text("Source", (row) => row.source, undefined, "reason"),
];
const linesOf = (bill, category) => bill.lines.filter((line) => line.category === category);
const amount = (bill, category) => sum(linesOf(bill, category), (line) => line.per_month.value);
const colour = (at) => `var(--series-${at})`;

/** The notice for a report that lacks the usage of some brokers. */
export function Incomplete({ usage }) {
  const silent = usage?.silent_brokers ?? [];
  const text = `Incomplete: no response from broker ${silent.join(", ")}. Its traffic, requests and disks are not included.`;
  return html`<${Note} text=${silent.length > 0 && text} />`;
}

export function Bills({ bills, title = "Cost of this workload by system", label = "Bills" }) {
  const top = Math.max(...bills.map((bill) => bill.per_month));
  const legend = CATEGORIES.map(
    ([, name], at) => html`<span class="swatch" style=${{ "--colour": colour(at) }}>${name}</span>`,
  );
  const columns = [
    text("System", (bill) => bill.title),
    ...CATEGORIES.map(categoryColumn),
    number(
      "Monthly cost",
      (bill) => bill.per_month,
      (_, bill) => perMonth(bill),
    ),
    number(
      "Per GB",
      (bill) => bill.per_gb,
      (_, bill) => perGb(bill),
    ),
  ];
  return html`<${Card} title=${title} aside=${legend}>
    ${bills.map((bill) => stackedBar(bill, top))}
    <${Table} label=${label} columns=${columns} rows=${bills} />
  <//>`;
}

function stackedBar(bill, top) {
  const part = ([category], at) =>
    html`<span style=${{ width: `${(amount(bill, category) / top) * 100}%`, background: colour(at) }}></span>`;
  return html`<div>
    <p class="row spread">${bill.title}<b>${dollars(bill.per_month)}</b></p>
    <div class="stacked">${CATEGORIES.map(part)}</div>
  </div>`;
}

function categoryColumn([category, name]) {
  function show(value, bill) {
    const figures = linesOf(bill, category).map((line) => [line.title, line.per_month]);
    return figures.length
      ? html`<${Explained} label=${dollars(value)} title="${bill.title}: ${name.toLowerCase()}" figures=${figures} />`
      : "–";
  }
  return number(name, (bill) => amount(bill, category), show);
}

/** `figures` are [title, figure]. */
const Explained = (given) => html`<${Action} tone="link" content=${Formulas} wide ...${given} />`;

/** Renders an amount that opens its formula when clicked, or a dash if there is no figure. */
export const explained = (title, subject, figure) =>
  figure ? html`<${Explained} label=${dollars(figure.value)} title=${title} figures=${[[subject, figure]]} />` : "–";
export const perMonth = (bill) => explained(bill.title, "monthly cost", bill.per_month_figure);
export const perGb = (bill) => explained(bill.title, "cost per GB produced", bill.per_gb_figure);

const Formulas = ({ figures }) => figures.map(formula);

const formula = ([title, figure]) =>
  html`<h3>${sentence(title)}</h3>
    <pre>${figure.formula} = ${precise(figure.value)} ${figure.unit}</pre>
    <${Table} label="Inputs of ${title}" columns=${INPUTS} rows=${figure.inputs} />`;
