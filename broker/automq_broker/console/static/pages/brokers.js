// The list of brokers, and broker cards with their load, grouped by zone.
import { call } from "../lib/api.js";
import { bytes, count, percent, rate, sentence } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { link } from "../lib/route.js";
import { html, useVisitor } from "../lib/ui.js";
import { Badge, Bar, Card, Heading, Loaded, Note } from "../parts/blocks.js";
import { number, Table, text } from "../parts/table.js";

const TONES = { ACTIVE: "good", RECOVERING: "warn", FENCED: "bad", RESCUING: "bad" };
const STATUSES = { RECOVERING: "Starting", RESCUING: "Failing over" };
const RESOURCES = { processing: "Processing", wal: "WAL throughput" };
const GAUGES_HELP =
  "CPU is the share of one core. Processing also counts the time that requests wait. Add brokers if it stays above 70%.";
const HIGH_SHARE = 0.75;
const NO_HISTORY_S = Number.MAX_SAFE_INTEGER;

export const brokerLink = (id) => html`<a href=${link("broker", { name: id })}>Broker ${id}</a>`;

export function Zones({ brokers, controller }) {
  const zones = [...Map.groupBy(brokers, ({ rack }) => rack)].sort(([a], [b]) => a.localeCompare(b));
  const zone = ([rack, members]) =>
    html`<section>
      <h2>${rack ? `Zone ${rack}` : "Brokers"}</h2>
      <div class="tiles">${members.map((each) => brokerCard(each, each.node_id === controller))}</div>
    </section>`;
  return html`<div class="tiles zones">${zones.map(zone)}</div>
    <p class="muted">${GAUGES_HELP}</p>`;
}

function statusOf({ status, is_lost, load }) {
  if (is_lost) return ["Dead", "bad"];
  if (status === "ACTIVE" && !load) return ["Not responding", "bad"];
  return [STATUSES[status] ?? sentence(status.toLowerCase()), TONES[status]];
}

const statusBadge = ([label, tone]) => html`<${Badge} tone=${tone}>${label}<//>`;

export function brokerCard(broker, isController, heading) {
  const { node_id, is_cordoned, is_failover_ready, partitions_open, durability, load } = broker;
  const [, bytesIn, bytesOut, cores] = load?.history.at(-1) ?? [];
  const facts = {
    Partitions: count(partitions_open),
    Produce: rate(bytesIn),
    Fetch: rate(bytesOut),
    "Upload lag": bytes(load?.upload_lag_bytes),
  };
  return html`<article class="card" aria-label="Broker ${node_id}">
    <header>
      ${heading ?? html`<h3>${brokerLink(node_id)}</h3>`}
      <div class="row">
        ${isController && html`<${Badge} tone="accent">Controller<//>`}
        ${durability === "regional" && html`<${Badge}>Regional<//>`}
        ${is_cordoned && html`<${Badge} tone="warn">Draining<//>`}
        ${statusBadge(statusOf(broker))}
      </div>
    </header>
    <div class="gauges">
      ${gauge("CPU", cores)}${utilisation(load)}${gauge("WAL usage", load?.wal_used_bytes / load?.wal_capacity_bytes)}
    </div>
    <dl class="facts">${Object.entries(facts).map(([name, value]) => html`<div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>
    ${failover(is_failover_ready)}
  </article>`;
}

/** Shows nothing unless an operator reports on the broker. */
const failover = (isReady) =>
  typeof isReady === "boolean" &&
  html`<p class="row failover">
    <span class="muted">Unattended failover</span><${Badge} tone=${isReady ? "good" : "warn"}>${isReady ? "Ready" : "Not ready"}<//>
  </p>`;

/** A WAL without a bandwidth limit has no utilisation. */
const utilisation = (load) =>
  Object.entries(load?.utilisation ?? {}).map(([resource, share]) => gauge(RESOURCES[resource] ?? resource, share));

const gauge = (label, share) =>
  html`<span class="muted">${label}</span><${Bar} share=${share} tone=${share > HIGH_SHARE ? "high" : ""} />
    <b>${percent(share)}</b>`;

export function Brokers() {
  const { why_no_kafka, why_no_cluster } = useVisitor();
  return html`<${Heading} title="Brokers" about="Select a broker to see its load and configs." />
    ${why_no_kafka && why_no_cluster ? html`<${Note} text=${why_no_kafka} />` : html`<${BrokerList} />`}`;
}

/** Without the cluster's views, the list is that of Kafka's Metadata response, which has only the active brokers. */
export function BrokerList() {
  const isPartial = Boolean(useVisitor().why_no_cluster);
  const poll = usePoll((signal) =>
    isPartial ? call("brokers", {}, signal) : call("cluster", { view: "overview", since_s: NO_HISTORY_S }, signal),
  );
  const status = (row) => (isPartial ? ["Active", "good"] : statusOf(row));
  const columns = [
    text("Broker", (row) => row.node_id, brokerLink),
    text("Address", (row) => row.address ?? "–"),
    text("Zone", (row) => row.rack || "–"),
    text(
      "Status",
      (row) => status(row)[0],
      (_, row) => statusBadge(status(row)),
    ),
    ...(isPartial ? [] : [number("Partitions", (row) => row.partitions_open)]),
  ];
  const show = ({ brokers }) =>
    html`<${Card}>
      <${Table} label="Brokers" columns=${columns} rows=${brokers} sorted />
      ${isPartial && html`<p class="muted">Brokers that are down are not listed.</p>`}
    <//>`;
  return html`<${Loaded} poll=${poll} show=${show} />`;
}
