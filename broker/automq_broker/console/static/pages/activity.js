// The Activity page: failovers, scaling, partition moves in progress, and the log of the cluster's decisions.
import { call } from "../lib/api.js";
import { clock, dateTime, plural, seconds, sentence } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { html, useState } from "../lib/ui.js";
import { Badge, Card, Empty, Heading, Incomplete, Loaded } from "../parts/blocks.js";
import { Dialog } from "../parts/forms.js";
import { number, Table, text } from "../parts/table.js";
import { DryRun } from "./dry-run.js";

const EPISODES_SHOWN = 6;
// The balancer records all decisions of one run at once, so a longer gap means another run.
const REBALANCE_GAP_MS = 1000;
const STAGES = {
  FENCED: ["Fenced", "The broker is out of service until its next heartbeat."],
  RESCUING: ["Takeover started", "The broker is locked out, and an adopter or another broker uploads its WAL."],
  STOPPED: ["Partitions released", "Other brokers can open them from the bucket."],
  RECOVERING: ["Starting", "The broker registers and reads its WAL."],
  ACTIVE: ["Serving", "The broker accepts partitions and clients."],
};
// An episode is named after the first of these statuses that it contains.
const EPISODE_KINDS = [
  ["RESCUING", "Failover"],
  ["FENCED", "Fencing"],
  ["STOPPED", "Stop"],
];
// Labels for values of the admin API, which stay the same for its clients.
const KINDS = { balance: "Rebalance", rescue: "Takeover", "accept-wal-loss": "WAL loss accepted" };
const VERDICTS = {
  "is even": "Balanced",
  "stays uneven": "Still unbalanced",
  "goes on with the next batch": "Continues in the next batch",
  "left out": "Skipped",
};

const outcome = ({ decision }) => VERDICTS[decision] ?? sentence(decision.replace("->", "→"));
const TIME = text("Time", (row) => row.at_ms, dateTime, "nowrap");
const SUBJECT = text("Subject", (row) => row.subject);
const OUTCOME = text("Outcome", outcome);
const REASON = text("Reason", (row) => sentence(row.reason), undefined, "reason");
const MOVES = [
  text("Partition", (row) => `${row.topic}-${row.partition}`),
  text("To", (row) => `Broker ${row.target}`),
  text("Waiting for", (row) => sentence(row.reason)),
];
const FAILOVERS = [
  text("Time", (row) => row.began_ms, dateTime, "nowrap"),
  text("Broker", (row) => `Broker ${row.node_id}`, undefined, "nowrap"),
  text("Cause", (row) => sentence(row.cause)),
  number("Partitions", (row) => row.partitions),
  number("Duration", (row) => row.duration_ms, seconds),
  text("Recovered by", (row) => sentence(row.recovered_by)),
];

export function Activity() {
  const poll = usePoll((signal) => call("cluster", { view: "decisions" }, signal));
  return html`<${Heading} title="Activity" about="Failovers, scaling and rebalances, with their reasons" />
    <${Loaded} poll=${poll} show=${body} />`;
}

function body({ changes, moves, decisions, failovers = [], lacking }) {
  const episodes = episodesOf(changes).slice(0, EPISODES_SHOWN);
  const scaling = decisions.filter(({ kind }) => kind === "scaling").slice(0, EPISODES_SHOWN);
  return html`<${Card} title="Last failovers" aside="Times and durations count from when the failure was detected.">
      <${Table} label="Failovers" columns=${FAILOVERS} rows=${failovers} empty="No failover is recorded." />
    <//>
    <${Card} title="Failovers, stops and starts">
      ${episodes.length ? episodes.map(episode) : html`<${Empty}>No broker has stopped or joined since the running brokers started.<//>`}
    <//>
    ${scaling.length > 0 &&
    html`<${Card} title="Scaling"><${Table} label="Scaling" columns=${[TIME, OUTCOME, REASON]} rows=${scaling} /><//>`}
    <${DryRun} />
    ${moves.length > 0 && html`<${Card} title="Moves in progress"><${Table} label="Moves" columns=${MOVES} rows=${moves} /><//>`}
    <${ActivityLog} decisions=${decisions} lacking=${lacking} />`;
}

function ActivityLog({ decisions, lacking }) {
  const [opened, setOpened] = useState(null);
  // A rebalance is searched by the text of all its steps, but shows only a summary.
  const withSteps = (column, summarize) => ({
    ...column,
    value: (row) => (row.steps ? [summarize(row.steps), ...row.steps.map(column.value)].join("\n") : column.value(row)),
    show: (value, row) => (row.steps ? summarize(row.steps) : value),
  });
  const opener = (value, row) =>
    row.steps ? html`<button class="link" onClick=${() => setOpened(row)}>${rebalanceOutcome(row.steps)}</button>` : value;
  const columns = [
    TIME,
    text(
      "Type",
      (row) => KINDS[row.kind] ?? sentence(row.kind),
      (label, row) => html`<${Badge} tone=${row.steps ? "accent" : "warn"}>${label}<//>`,
    ),
    withSteps(SUBJECT, () => "cluster"),
    { ...withSteps(OUTCOME, rebalanceOutcome), show: opener },
    withSteps(REASON, rebalanceReason),
  ];
  return html`<${Card} title="Activity log" aside=${html`<${Incomplete} lacking=${lacking} />`}>
      <${Table} label="Activity" columns=${columns} rows=${withRebalances(decisions)} empty="No activity yet." searchable />
    <//>
    ${opened &&
    html`<${Dialog} title="Rebalance at ${dateTime(opened.at_ms)}" onClose=${() => setOpened(null)} wide>
      <${Table} label="Rebalance" columns=${[SUBJECT, OUTCOME, REASON]} rows=${opened.steps} />
    <//>`}`;
}

/** Replaces the decisions of each balancer run with one row that has them as `steps`. `decisions` are newest first. */
function withRebalances(decisions) {
  const rows = [];
  let run = null;
  for (const decision of decisions) {
    if (decision.kind !== "balance") rows.push(decision);
    else if (run && run.at_ms - decision.at_ms <= REBALANCE_GAP_MS) run.steps.unshift(decision);
    else rows.push((run = { at_ms: decision.at_ms, kind: decision.kind, steps: [decision] }));
  }
  return rows;
}

const movesOf = (steps) => steps.filter(({ decision }) => decision.includes("->"));

function rebalanceOutcome(steps) {
  const moved = movesOf(steps).length;
  if (moved) return `${plural(moved, "partition")} moved`;
  return steps.every((step) => outcome(step) === "Balanced") ? "Balanced" : "No partitions moved";
}

function rebalanceReason(steps) {
  const first = movesOf(steps)[0] ?? steps.find((step) => outcome(step) !== "Balanced") ?? steps[0];
  return `${first.subject}: ${first.reason}${steps.length > 1 ? ` (and ${steps.length - 1} more)` : ""}`;
}

/** Groups each broker's status changes into episodes that end when it is active again. Returns the newest first. */
function episodesOf(changes) {
  const episodes = [];
  for (const change of changes) {
    const last = episodes.find(([first]) => first.node_id === change.node_id);
    if (last && last.at(-1).status !== "ACTIVE") last.push(change);
    else episodes.unshift([change]);
  }
  return episodes.filter(([first]) => first.status !== "ACTIVE");
}

function episode(changes) {
  const [first] = changes;
  const kind = EPISODE_KINDS.find(([status]) => changes.some((change) => change.status === status))?.[1] ?? "Start";
  function stage({ status, at_ms }, at) {
    const [name, meaning] = STAGES[status] ?? [status];
    return html`<li data-status=${status}>
      <strong>${name}</strong>
      <p>${at ? `after ${seconds(at_ms - first.at_ms)}` : clock(at_ms)}</p>
      <p class="muted">${meaning}</p>
    </li>`;
  }
  return html`<article class="episode">
    <div><h3>${kind} of broker ${first.node_id}</h3><p class="muted">${dateTime(first.at_ms)}</p></div>
    <ol>${changes.map(stage)}</ol>
  </article>`;
}
