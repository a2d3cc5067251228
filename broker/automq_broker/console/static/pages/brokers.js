// Brokers by zone with their load; or as a plain list, for visitors who may not see the load.
import { call } from "../lib/api.js";
import { bytes, count, percent, rate, sentence } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { html } from "../lib/ui.js";
import { Badge, Bar, Card, Loaded } from "../parts/blocks.js";
import { Table, text } from "../parts/table.js";

const TONES = { ACTIVE: "good", RECOVERING: "warn", FENCED: "bad", RESCUING: "bad" };
const RESOURCES = { processing: "Processing", wal: "WAL throughput" };
const HIGH_SHARE = 0.75;

export function Zones({ brokers, controller }) {
  const zones = [...Map.groupBy(brokers, ({ rack }) => rack)].sort(([a], [b]) => a.localeCompare(b));
  const zone = ([rack, members]) =>
    html`<section>
      <h2>${rack ? `Zone ${rack}` : "Brokers"}</h2>
      <div class="tiles">${members.map((each) => broker(each, each.node_id === controller))}</div>
    </section>`;
  return html`<div class="tiles zones">${zones.map(zone)}</div>`;
}

function broker({ node_id, status, is_cordoned, partitions_open, load }, isController) {
  const [, bytesIn, bytesOut, cores] = load?.history.at(-1) ?? [];
  const isSilent = status === "ACTIVE" && !load;
  const facts = {
    Partitions: count(partitions_open),
    Produce: rate(bytesIn),
    Fetch: rate(bytesOut),
    "Upload lag": bytes(load?.upload_lag_bytes),
  };
  return html`<article class="card" aria-label="Broker ${node_id}">
    <header>
      <h3>Broker ${node_id}</h3>
      <div class="row">
        ${isController && html`<${Badge} tone="accent">Controller<//>`}
        ${is_cordoned && html`<${Badge} tone="warn">Draining<//>`}
        <${Badge} tone=${isSilent ? "bad" : TONES[status]}>${isSilent ? "Silent" : sentence(status.toLowerCase())}<//>
      </div>
    </header>
    <div class="gauges">
      ${gauge("CPU", cores)}${utilisation(load)}${gauge("Log fill", load?.wal_used_bytes / load?.wal_capacity_bytes)}
    </div>
    <dl class="facts">${Object.entries(facts).map(([name, value]) => html`<div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>
  </article>`;
}

/** Older brokers report no utilisation, and a WAL without a bandwidth limit has none. */
const utilisation = (load) =>
  Object.entries(load?.utilisation ?? {}).map(([resource, share]) => gauge(RESOURCES[resource] ?? resource, share));

const gauge = (label, share) =>
  html`<span class="muted">${label}</span><${Bar} share=${share} tone=${share > HIGH_SHARE ? "high" : ""} />
    <b>${percent(share)}</b>`;

export function BrokerList() {
  const poll = usePoll((signal) => call("brokers", {}, signal));
  const columns = [
    text("Broker", (row) => row.node_id),
    text("Address", (row) => row.address),
    text("Zone", (row) => row.rack || "–"),
  ];
  const show = ({ brokers }) =>
    html`<${Card} title="Brokers"><${Table} label="Brokers" columns=${columns} rows=${brokers} sorted /><//>`;
  return html`<${Loaded} poll=${poll} show=${show} />`;
}
