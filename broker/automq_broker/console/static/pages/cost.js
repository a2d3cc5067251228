// The cost of this cluster, or of a workload that the user describes, compared with Apache Kafka.
import { call } from "../lib/api.js";
import { difference, topicPerGb, topicPerMonth } from "../lib/figures.js";
import { bytes, dollars, plural, rate } from "../lib/format.js";
import { SLOW_POLL_MS, usePoll } from "../lib/poll.js";
import { link, useHistoryState } from "../lib/route.js";
import { html } from "../lib/ui.js";
import { Card, Choice, Heading, Loaded, Note, Stats } from "../parts/blocks.js";
import { Field, Form } from "../parts/forms.js";
import { number, Table, text } from "../parts/table.js";
import { Bills, explained, Incomplete, perGb, perMonth } from "./bills.js";
import { topicLink } from "./topics.js";
import { ZoneTraffic } from "./zone-traffic.js";

const [OWN, OTHER] = ["This cluster", "Estimate a workload"];
const EXAMPLE = { ingest: 100, fanOut: 3, days: 7, zones: 3, batch: 16_384 };
const BY_ZONE = "Cost of this workload on set-ups that avoid cross-zone traffic";
const ON_MSK = "Cost of this workload on Amazon MSK, with consumers that read within their zone";
const BASELINES = { kafka: "untiered Kafka", "kafka-tiered": "tiered Kafka" };
const IDLE_BYTES_PER_S = 100_000;
const IDLE = `This cluster is almost idle, so fixed costs dominate. Choose “${OTHER}” to see the cost under load.`;
const isPartial = (usage) => usage?.silent_brokers.length > 0;
const isIdle = ({ usage }) => !isPartial(usage) && usage?.bytes_in_per_s < IDLE_BYTES_PER_S;
const loadOf = ({ ingest, fanOut, days, zones, batch = EXAMPLE.batch, replicated }) => ({
  bytes_per_s: ingest * 1e6,
  fan_out: Number(fanOut),
  retention_s: days * 86_400,
  zones: Number(zones),
  batch_bytes: Number(batch),
  replicated_share: replicated ? replicated / 100 : null,
});

export function Cost() {
  const [described, setDescribed] = useHistoryState("load", null);
  const load = described && loadOf(described);
  const switchTo = (choice) => setDescribed(choice === OWN ? null : (described ?? EXAMPLE));
  return html`<${Heading} title="Cost" about="Estimated monthly cost, compared with the same workload on Apache Kafka">
      <${Choice} label="Workload" options=${[OWN, OTHER]} value=${load ? OTHER : OWN} onChange=${switchTo} />
    <//>
    ${load && html`<${LoadForm} described=${described} onSubmit=${setDescribed} />`}
    <${Report} key=${JSON.stringify(load)} load=${load} />`;
}

function LoadForm({ described, onSubmit }) {
  const field = (label, name, limits) =>
    html`<${Field} label=${label} name=${name} type="number" min="0" step="any"
      defaultValue=${described[name]} required ...${limits} />`;
  return html`<${Card}>
    <${Form} action="Estimate" layout="fields" onSubmit=${onSubmit}>
      ${field("Ingest, MB/s", "ingest", { min: 0.001, max: 1e7 })}
      ${field("Read fan-out", "fanOut", { max: 10_000 })}
      ${field("Retention, days", "days", { max: 100_000 })}
      ${field("Zones", "zones", { min: 1, max: 16, step: 1 })}
      ${field("Batch size, bytes", "batch", { min: 61, max: 1e9 })}
      ${field("Replicated share, %", "replicated", { max: 100, required: false, placeholder: "0" })}
    <//>
  <//>`;
}

function Report({ load }) {
  const poll = usePoll(
    (signal) => call("cluster", { view: "cost", load }, signal),
    () => SLOW_POLL_MS,
  );
  const show = (cost) =>
    html`<${Incomplete} usage=${cost.usage} />
      <${Note} text=${isIdle(cost) && IDLE} />
      <${Stats} items=${headline(cost)} />
      <${Bills} bills=${cost.bills} />
      <${ZoneTraffic} cost=${cost} />
      ${cost.zone_bills?.length > 0 && html`<${Bills} bills=${cost.zone_bills} title=${BY_ZONE} label="Zone-aware set-ups" />`}
      ${cost.msk_bills?.length > 0 && html`<${Bills} bills=${cost.msk_bills} title=${ON_MSK} label="Amazon MSK" />`}
      ${cost.usage && byTopic(cost)}
      <${Card} title="Assumptions"><ul class="muted">${cost.notes.map((note) => html`<li>${note}</li>`)}</ul><//>`;
  return html`<${Loaded} poll=${poll} show=${show} />`;
}

function headline({ bills, usage, zone_bills }) {
  const own = bills[0];
  const versus = (kafka) => [
    `${kafka.per_month < own.per_month ? "Extra cost" : "Savings"} vs ${BASELINES[kafka.system]}`,
    explained("Difference", "monthly cost", difference(own, kafka)),
    own.per_month > 0 && `It costs ${(kafka.per_month / own.per_month).toFixed(1)} times as much`,
  ];
  const unknown = (kafka) => [`Compared with ${BASELINES[kafka.system]}`, "–", "Unknown until all brokers respond"];
  const clients = !usage && zone_bills?.length > 0 ? "; clients ignore zones" : "";
  return [
    ["Monthly cost", perMonth(own), isPartial(usage) ? "Incomplete" : plural(own.brokers, "broker") + clients],
    ["Per GB produced", perGb(own), isPartial(usage) ? "Incomplete" : usage && `at an average of ${rate(usage.bytes_in_per_s)}`],
    ...bills.filter(({ system }) => system in BASELINES).map(isPartial(usage) ? unknown : versus),
  ];
}

function byTopic({ topics, bills, unallocated_per_month }) {
  const columns = [
    text("Topic", (row) => row.topic, topicLink),
    number("Produce", (row) => row.bytes_in_per_s, rate),
    number("Fetch", (row) => row.bytes_out_per_s, rate),
    number("Stored", (row) => row.stored_bytes, bytes),
    number(
      "Per GB",
      (row) => row.per_gb,
      (_, row) => explained(`${row.topic} on ${bills[0].title}`, "cost per GB produced", topicPerGb(row, bills[0])),
    ),
    ...bills.map(shareColumn),
  ];
  const rest = unallocated_per_month >= 0.01 ? `; ${dollars(unallocated_per_month)} of this cluster's cost is not attributed to these topics` : "";
  return html`<${Card} title="By topic" aside="Monthly cost on each system${rest}">
    <${Table} label="Topics" columns=${columns} rows=${topics} empty="No topics yet." />
    <p><a href=${link("usage")}>Cost by prefix and by user</a></p>
  <//>`;
}

const shareColumn = (bill) =>
  number(
    bill.title,
    (row) => row.per_month[bill.system],
    (_, row) => explained(`${row.topic} on ${bill.title}`, "monthly cost", topicPerMonth(row, bill)),
  );
