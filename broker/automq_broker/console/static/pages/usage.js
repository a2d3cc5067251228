// The cluster's traffic, storage and cost by topic prefix, by user and by topic.
import { call } from "../lib/api.js";
import { bytes, dollars, duration, percent, rate } from "../lib/format.js";
import { SLOW_POLL_MS, usePoll } from "../lib/poll.js";
import { useHistoryState } from "../lib/route.js";
import { html } from "../lib/ui.js";
import { Card, Choice, Heading, Loaded, Stats } from "../parts/blocks.js";
import { number, Table, text } from "../parts/table.js";
import { Incomplete } from "./bills.js";
import { topicLink } from "./topics.js";

const OTHER = "(other)";
const REST = `“${OTHER}” has unlisted names, the trash, restore points and an idle cluster's fixed costs`;
const SHORT_WINDOW_S = 600;
const GROUPINGS = {
  Prefixes: {
    key: "prefix",
    column: text("Prefix", (row) => row.name),
    about: `A prefix is that of a topic policy, or else the name through its first dot, hyphen or underscore. ${REST}.`,
  },
  Users: {
    key: "user",
    column: text("User", (row) => row.name),
    about: `A topic's storage is divided among its recent producers. ${REST}. It also has what brokers write, and storage without a known producer.`,
  },
  Topics: {
    key: "topic",
    column: text(
      "Topic",
      (row) => row.name,
      (name) => (name === OTHER ? name : topicLink(name)),
    ),
    about: `${REST}.`,
  },
};

export function Usage() {
  const [chosen, choose] = useHistoryState("grouping", "Prefixes");
  const poll = usePoll(
    (signal) => call("cluster", { view: "cost" }, signal),
    () => SLOW_POLL_MS,
  );
  return html`<${Heading} title="Usage" about="Traffic, storage and estimated cost, and who causes them">
      <${Choice} label="Group by" options=${Object.keys(GROUPINGS)} value=${chosen} onChange=${choose} />
    <//>
    <${Loaded} poll=${poll} show=${(cost) => report(cost, chosen)} />`;
}

function report({ usage, bills: [{ per_month }], breakdown }, chosen) {
  const { key, column, about } = GROUPINGS[chosen];
  const note = usage.silent_brokers.length > 0 && "Incomplete";
  const mean = note || `Average of the last ${duration(usage.window_s)}`;
  const totals = [
    ["Produce", rate(usage.bytes_in_per_s), mean],
    ["Fetch", rate(usage.bytes_out_per_s), mean],
    ["Stored", bytes(usage.stored_bytes), "In the bucket now"],
    ["Monthly cost", dollars(per_month), note || (usage.window_s < SHORT_WINDOW_S && "From a short sample: a broker has just started")],
  ];
  const columns = [
    column,
    number("Produce", (row) => row.bytes_in_per_s, rate),
    number("Fetch", (row) => row.bytes_out_per_s, rate),
    number("Stored", (row) => row.stored_bytes, bytes),
    number("Monthly cost", (row) => row.per_month, dollars),
    number("Share of cost", (row) => row.per_month / per_month, percent),
  ];
  return html`<${Incomplete} usage=${usage} />
    <${Stats} items=${totals} />
    <${Card}>
      <${Table} key=${key} label=${chosen} columns=${columns} rows=${breakdown?.[key] ?? []} searchable />
      <p class="muted">${about}</p>
    <//>`;
}
