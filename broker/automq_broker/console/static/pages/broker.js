// The page of one broker: its load, its throughput and its configs.
import { call } from "../lib/api.js";
import { SLOW_POLL_MS, usePoll } from "../lib/poll.js";
import { html, useVisitor } from "../lib/ui.js";
import { Card, Heading, Loaded, Note } from "../parts/blocks.js";
import { Table, text } from "../parts/table.js";
import { brokerCard } from "./brokers.js";
import { configColumn, valueWithUnit } from "./configs.js";
import { Throughput, useOverview } from "./overview.js";

const COLUMNS = [
  configColumn((row) => row.source !== "Default"),
  text(
    "Value",
    (row) => row.value ?? "",
    (_, row) => (row.is_sensitive ? html`<span class="muted">Hidden</span>` : valueWithUnit(row.name, row.value)),
    "value",
  ),
  text("Source", (row) => row.source, undefined, "nowrap"),
];

export function Broker({ name }) {
  const { why_no_cluster, why_no_kafka } = useVisitor();
  if (!/^\d+$/.test(name)) return html`<${Heading} title="No such broker" about="A broker ID is a number." />`;
  return html`<${Heading} title="Broker ${name}" />
    ${why_no_cluster ? html`<${Note} text=${why_no_cluster} />` : html`<${Load} id=${Number(name)} />`}
    ${why_no_kafka ? html`<${Note} text=${why_no_kafka} />` : html`<${BrokerConfigs} id=${Number(name)} />`}`;
}

function Load({ id }) {
  function show({ cluster, brokers, points }) {
    const broker = brokers.find(({ node_id }) => node_id === id);
    if (!broker) return null;
    const ownPoint = ([time, { rates }]) => [time, { rates: rates[id] ? { [id]: rates[id] } : {}, leaders: [id] }];
    const own = new Map([...points].filter(([, { rates, leaders }]) => rates[id] || leaders.includes(id)).map(ownPoint));
    return html`<div class="beside">
      ${brokerCard(broker, id === cluster.controller.node_id, html`<h2>${broker.rack ? `Zone ${broker.rack}` : "Load"}</h2>`)}
      <${Throughput} points=${own} />
    </div>`;
  }
  return html`<${Loaded} poll=${useOverview()} show=${show} />`;
}

function BrokerConfigs({ id }) {
  const poll = usePoll(
    (signal) => call("broker-configs", { node_id: id }, signal),
    () => SLOW_POLL_MS,
  );
  const isDefault = (row) => row.source === "Default";
  function show({ configs }) {
    const rows = configs.toSorted((a, b) => isDefault(a) - isDefault(b) || a.name.localeCompare(b.name));
    return html`<${Card} title="Configs" aside="Read-only. Configs that are set come first.">
      <${Table} label="Configs" columns=${COLUMNS} rows=${rows} searchable />
    <//>`;
  }
  return html`<${Loaded} poll=${poll} show=${show} />`;
}
