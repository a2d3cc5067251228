// The measured traffic between zones, and the clients and topics that cause most of it.
import { dollars, rate } from "../lib/format.js";
import { html } from "../lib/ui.js";
import { Card } from "../parts/blocks.js";
import { number, Table, text } from "../parts/table.js";
import { topicLink } from "./topics.js";

const DIRECTIONS = { produce: "Produce", fetch: "Fetch" };
const ROUTES = [
  text("Direction", (row) => row.direction),
  number("Same zone", (row) => row.same_zone, rate),
  number("Cross-zone", (row) => row.cross_zone, rate),
  number("Relayed", (row) => row.relayed, rate),
  number("Zone unknown", (row) => row.unknown_zone, rate),
];
const CLIENTS = [
  text(
    "Client",
    (row) => row.client_id,
    (id, row) => html`${id || "(no client.id)"}<div class="muted">${row.principal} at ${row.address}</div>`,
  ),
  text("Zone", (row) => (row.zone === null ? "unknown" : `${row.zone} (from ${row.zone_source})`)),
  text("Direction", (row) => DIRECTIONS[row.direction]),
  number("Rate", (row) => row.bytes_per_s, rate),
  number("Monthly cost", (row) => row.per_month, dollars),
  text("What to change", (row) => row.advice, undefined, "reason"),
];
const TOPICS = [
  text("Topic", (row) => row.topic, topicLink),
  number("Produce", (row) => row.bytes_in_per_s, rate),
  number("Fetch", (row) => row.bytes_out_per_s, rate),
  number("Monthly cost", (row) => row.per_month, dollars),
];

export function ZoneTraffic({ cost: { usage, zone_clients, zone_topics } }) {
  if (!usage?.zone_traffic) return null;
  const { produced, consumed, broker_zones } = usage.zone_traffic;
  const routes = [
    { direction: DIRECTIONS.produce, ...produced },
    { direction: DIRECTIONS.fetch, ...consumed },
  ];
  return html`<${Card} title="Cross-zone traffic" aside="Brokers are in ${broker_zones.join(", ")}">
    <${Table} label="Traffic by route" columns=${ROUTES} rows=${routes} />
    <${Table} label="Clients that cross zones" columns=${CLIENTS} rows=${zone_clients} empty="No client crosses zones." />
    ${zone_topics.length > 0 && html`<${Table} label="Cross-zone bytes by topic" columns=${TOPICS} rows=${zone_topics} />`}
  <//>`;
}
