// A topic's configs with their descriptions and defaults. Edits are shown as a diff before they are applied.
import { call } from "../lib/api.js";
import { SLOW_POLL_MS, usePoll } from "../lib/poll.js";
import { html, useState } from "../lib/ui.js";
import { withUnit } from "../lib/units.js";
import { Card, Loaded } from "../parts/blocks.js";
import { Action, Form } from "../parts/forms.js";
import { Table, text } from "../parts/table.js";

/** A column with each config's name and description. A search matches both. */
export const configColumn = (isSet) =>
  text(
    "Config",
    (row) => `${row.name} ${row.description}`,
    (_, row) =>
      html`${isSet(row) ? html`<strong>${row.name}</strong>` : html`<span>${row.name}</span>`}
        <p class="hint">${row.description}</p>`,
    "described",
  );

/** Shows a value with its unit, and the raw value below it. */
export function valueWithUnit(name, value) {
  const readable = withUnit(name, value);
  return readable ? html`${readable}<p class="hint"><code>${value}</code></p>` : html`<code>${value || "–"}</code>`;
}

const isOfTable = (row) => row.name.startsWith("automq.table.topic.");

export function Configs({ topic }) {
  const poll = usePoll(
    (signal) => call("configs", { topic }, signal),
    () => SLOW_POLL_MS,
  );
  const [edits, setEdits] = useState({}); // by config name; null resets to the default
  const [applied, setApplied] = useState("");
  const [showsAll, setShowsAll] = useState(false);
  const edit = (name, value) => setEdits((before) => ({ ...before, [name]: value }));
  const valueOf = (row) => (row.name in edits ? (edits[row.name] ?? row.default) : row.value) ?? "";
  const input = (_, row) =>
    html`<input aria-label=${row.name} value=${valueOf(row)} onInput=${(event) => edit(row.name, event.target.value)} />
      <p class="hint">${withUnit(row.name, valueOf(row))}</p>`;
  const source = (name, row) =>
    row.is_set
      ? html`<button aria-label="Use default of ${row.name}" onClick=${() => edit(row.name, null)}>Use default</button>`
      : name;
  const columns = [
    configColumn((row) => row.is_set),
    text("Value", (row) => row.value ?? "", input, "input"),
    text(
      "Default",
      (row) => row.default ?? "",
      (value, row) => valueWithUnit(row.name, value),
      "nowrap",
    ),
    text("Source", (row) => (row.is_set ? "Topic" : "Default"), source),
  ];
  async function apply(changed) {
    await call("configure-topic", {
      topic,
      configs: Object.fromEntries(changed.map(({ name }) => [name, edits[name]])),
    });
    setEdits({});
    setApplied(changed.map(({ name }) => name).join(", "));
    poll.refresh();
  }
  function show({ configs }) {
    const rows = configs
      .filter((row) => showsAll || row.has_effect || row.is_set || row.name in edits)
      .toSorted((a, b) => b.is_set - a.is_set || isOfTable(a) - isOfTable(b) || a.name.localeCompare(b.name));
    const changed = rows
      .filter((row) => row.name in edits && edits[row.name] !== row.value)
      .map((row) => ({ ...row, next: valueOf(row) }));
    const tools = html`<div class="row">
      <label class="row muted">
        <input type="checkbox" checked=${showsAll} onChange=${(event) => setShowsAll(event.target.checked)} />
        Show configs that have no effect
      </label>
      <${Action} label="Review changes" tone="primary" disabled=${!changed.length}
        content=${Diff} changed=${changed} apply=${apply} />
    </div>`;
    return html`${applied && html`<p class="notice good" role="status">Changed ${applied}.</p>`}
      <${Card}><${Table} label="Configs" columns=${columns} rows=${rows} tools=${tools} searchable /><//>`;
  }
  return html`<${Loaded} poll=${poll} show=${show} />`;
}

function Diff({ changed, apply, close }) {
  const line = (name, value) => `${name}=${value}${withUnit(name, value) && ` (${withUnit(name, value)})`}`;
  const lines = ({ name, value, next }) =>
    html`<p class="diff"><del class="bad">− ${line(name, value)}</del><ins class="good">+ ${line(name, next)}</ins></p>`;
  return html`<${Form} action="Apply" onSubmit=${() => apply(changed).then(close)}>${changed.map(lines)}<//>`;
}
