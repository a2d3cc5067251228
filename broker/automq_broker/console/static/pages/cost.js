// What this cluster costs, or a load that the visitor describes, beside the same on Apache Kafka.
import { call } from "../lib/api.js";
import { difference, topicPerGb, topicPerMonth } from "../lib/figures.js";
import { bytes, dollars, plural, precise, rate } from "../lib/format.js";
import { SLOW_POLL_MS, usePoll } from "../lib/poll.js";
import { useHistoryState } from "../lib/route.js";
import { html } from "../lib/ui.js";
import { Badge, Card, Choice, Heading, Loaded, Note, Stats } from "../parts/blocks.js";
import { Field, Form } from "../parts/forms.js";
import { number, Table, text } from "../parts/table.js";
import { Bills, Explained, explained, perGb, perMonth } from "./bills.js";
import { topicLink } from "./topics.js";

const [OWN, OTHER] = ["This cluster", "Another load"];
const EXAMPLE = { ingest: 100, fanOut: 3, days: 7, zones: 3, batch: 16_384 };
const IDLE_BYTES_PER_S = 100_000;
const IDLE = `Almost nothing is produced, so these bills say little about a busy cluster. Choose “${OTHER}” to price one.`;
const loadOf = ({ ingest, fanOut, days, zones, batch = EXAMPLE.batch }) => ({
  bytes_per_s: ingest * 1e6,
  fan_out: Number(fanOut),
  retention_s: days * 86_400,
  zones: Number(zones),
  batch_bytes: Number(batch),
});

const CLAIMS = [
  text("Claim", (row) => row.claim),
  number("Published", (row) => row.published, precise),
  number(
    "Computed",
    (row) => row.computed.value,
    (value, row) =>
      html`<${Explained} label=${precise(value)} title="Computed" figures=${[[row.claim, row.computed]]} />`,
  ),
  text(
    "Verdict",
    (row) => row.holds,
    (holds) => html`<${Badge} tone=${holds ? "good" : "warn"}>${holds ? "Holds" : "Differs"}<//>`,
  ),
  text("Remark", (row) => row.remark),
];

export function Cost() {
  const [described, setDescribed] = useHistoryState("load", null);
  const load = described && loadOf(described);
  const choose = (choice) => setDescribed(choice === OWN ? null : (described ?? EXAMPLE));
  return html`<${Heading} title="Cost" about="Dollars a month here, and for the same load on Apache Kafka">
      <${Choice} label="What to price" options=${[OWN, OTHER]} value=${load ? OTHER : OWN} onChange=${choose} />
    <//>
    ${load && html`<${LoadForm} described=${described} onSubmit=${setDescribed} />`}
    <${Report} key=${JSON.stringify(load)} load=${load} />`;
}

function LoadForm({ described, onSubmit }) {
  const field = (label, name, limits) =>
    html`<${Field} label=${label} name=${name} type="number" min="0" step="any"
      defaultValue=${described[name]} required ...${limits} />`;
  return html`<${Card}>
    <${Form} action="Price it" layout="fields" onSubmit=${onSubmit}>
      ${field("Ingest, MB/s", "ingest", { min: 0.001, max: 1e7 })}
      ${field("Times read", "fanOut", { max: 10_000 })}
      ${field("Retention, days", "days", { max: 100_000 })}
      ${field("Zones", "zones", { min: 1, max: 16, step: 1 })}
      ${field("Batch size, bytes", "batch", { min: 61, max: 1e9 })}
    <//>
  <//>`;
}

function Report({ load }) {
  const poll = usePoll(
    (signal) => call("cluster", { view: "cost", load }, signal),
    () => SLOW_POLL_MS,
  );
  const show = (cost) =>
    html`<${Note} text=${cost.usage?.silent_brokers.length > 0 && "Not all brokers answered: the figures are too low."} />
      <${Note} text=${cost.usage?.bytes_in_per_s < IDLE_BYTES_PER_S && IDLE} />
      <${Stats} items=${headline(cost)} />
      <${Bills} bills=${cost.bills} />
      ${cost.usage && byTopic(cost)}
      <${Card} title="Assumptions"><ul class="muted">${cost.notes.map((note) => html`<li>${note}</li>`)}</ul><//>
      <${Card} title="Published claims, at these prices"><${Table} label="Claims" columns=${CLAIMS} rows=${cost.claims} /><//>`;
  return html`<${Loaded} poll=${poll} show=${show} />`;
}

function headline({ bills, usage }) {
  const [own, kafka] = [bills[0], bills.find(({ system }) => system === "kafka")];
  const saved = kafka.per_month - own.per_month;
  return [
    ["A month", perMonth(own), plural(own.brokers, "broker")],
    ["Per GB produced", perGb(own), usage && `at a mean of ${rate(usage.bytes_in_per_s)}`],
    ["On Apache Kafka", perMonth(kafka), plural(kafka.brokers, "broker")],
    [
      saved < 0 ? "Dearer by" : "Saved a month",
      explained("The difference", "a month", difference(own, kafka)),
      own.per_month > 0 && `Kafka costs ${(kafka.per_month / own.per_month).toFixed(1)} times as much`,
    ],
  ];
}

function byTopic({ topics, bills, unallocated_per_month }) {
  const columns = [
    text("Topic", (row) => row.topic, topicLink),
    number("Produce", (row) => row.bytes_in_per_s, rate),
    number("Fetch", (row) => row.bytes_out_per_s, rate),
    number("In the bucket", (row) => row.stored_bytes, bytes),
    number(
      "Per GB",
      (row) => row.per_gb,
      (_, row) => explained(`${row.topic} on ${bills[0].title}`, "per GB produced", topicPerGb(row, bills[0])),
    ),
    ...bills.map(shareColumn),
  ];
  const rest = unallocated_per_month >= 0.01 ? `; ${dollars(unallocated_per_month)} here belong to none of these` : "";
  return html`<${Card} title="By topic" aside="Dollars a month on each system${rest}">
    <${Table} label="Topics" columns=${columns} rows=${topics} empty="No topics yet." />
  <//>`;
}

const shareColumn = (bill) =>
  number(
    bill.title,
    (row) => row.per_month[bill.system],
    (_, row) => explained(`${row.topic} on ${bill.title}`, "a month", topicPerMonth(row, bill)),
  );
