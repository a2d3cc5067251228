// The status of a topic's Iceberg table. A topic without a table shows nothing.
import { call } from "../lib/api.js";
import { count, dateTime, sentence } from "../lib/format.js";
import { paceFor, usePoll } from "../lib/poll.js";
import { html } from "../lib/ui.js";
import { Badge, Card, Failure, Note } from "../parts/blocks.js";

const STATES = {
  starting: ["Starting", "plain"],
  running: ["Running", "good"],
  waiting: ["Waiting", "warn"],
  halted: ["Halted", "bad"],
  "no-worker": ["No worker", "warn"],
  disabled: ["Disabled", "plain"],
};
const NO_TABLE_POLL_MS = 10_000;

export function TopicTable({ topic }) {
  const { data, error } = usePoll(
    (signal) => call("topic-table", { topic }, signal),
    (last) => (last.table ? paceFor(last.partitions) : NO_TABLE_POLL_MS),
  );
  if (!data?.table) return html`<${Note} text=${data?.note} />`;
  const { table, state, reason, lag_records, last_commit_ms, stored_bad_rows, bad_rows } = data.table;
  const badRows = stored_bad_rows ?? (bad_rows || null); // until the worker has counted those in the table
  const [label, tone] = STATES[state];
  const facts = {
    Name: table || "–",
    "Lag (records)": count(lag_records),
    "Last commit": last_commit_ms === null ? "–" : dateTime(last_commit_ms),
    "Bad rows": count(badRows),
  };
  const fact = ([name, value]) => html`<div><dt class="muted">${name}</dt><dd>${value}</dd></div>`;
  return html`<${Card} title="Iceberg table" aside=${html`<${Badge} tone=${tone}>${label}<//>`}>
    <dl class="facts ${error ? "stale" : ""}">${Object.entries(facts).map(fact)}</dl>
    ${reason && html`<p class="notice ${tone}" role="note">${sentence(reason)}</p>`}
    ${badRows > 0 &&
    html`<p class="muted">
      A bad row holds a record that could not be decoded. To see the causes, query${" "}
      <code>SELECT _error, _raw FROM ${table} WHERE _error IS NOT NULL</code>
    </p>`}
    <${Failure} error=${error} />
  <//>`;
}
