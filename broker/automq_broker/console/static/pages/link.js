// The page of one link: its progress, its problems, and the state of each topic and group.
import { call } from "../lib/api.js";
import { count, duration, percent, plural, rate, sentence } from "../lib/format.js";
import { paceFor, usePoll } from "../lib/poll.js";
import { link } from "../lib/route.js";
import { html } from "../lib/ui.js";
import { Card, Heading, Loaded, Stats } from "../parts/blocks.js";
import { number, Table, text } from "../parts/table.js";
import { bounded, byState, copiedShare, failures, lagSeconds, linkBadge, PROGRESS_COLUMNS, stateBadge } from "./links.js";
import { topicLink } from "./topics.js";

const PROBLEM_COLUMNS = [
  text("Topic", (row) => row.subject),
  text("Reason", (row) => row.reason, undefined, "nowrap"),
  text("Details", (row) => sentence(row.message), undefined, "reason"),
];
const FINDING_COLUMNS = [text("Topic", (row) => row.subject || "The whole link"), ...PROBLEM_COLUMNS.slice(1)];
const TOPIC_COLUMNS = [
  text("Topic", (row) => row.name, topicLink),
  text("State", (row) => row.state, stateBadge),
  number("Partitions", (row) => row.partitions),
  ...PROGRESS_COLUMNS,
  text("Note", noteOf, undefined, "reason"),
];
const GROUP_COLUMNS = [
  text(
    "Group",
    (row) => row.name,
    (name) => html`<a href=${link("group", { name })}>${name || "(no name)"}</a>`,
  ),
  text("State", (row) => row.state, stateBadge),
  text("Runs at", (row) => (row.state === "moved" ? "This cluster" : "The source")),
  text("Note", (row) => sentence(row.message), undefined, "reason"),
];

/** A failed topic's details are in the table of problems. */
function noteOf({ state, reason, message, stray_offsets, missed_offsets, dropped_configs }) {
  if (state === "failed") return reason;
  if (stray_offsets) return `The source has ${plural(stray_offsets, "offset")} beyond the cut-over`;
  if (message) return sentence(message);
  if (missed_offsets) return `${plural(missed_offsets, "offset")} missed`;
  return dropped_configs.length ? `Configs not copied: ${dropped_configs.join(", ")}` : "";
}

async function load(name, signal) {
  const status = await call("cluster", { view: "link", link: name }, signal);
  for (let { next } = status; next; ) {
    const page = await call("cluster", { view: "link", link: name, after: next }, signal);
    status.topics.push(...page.topics);
    next = page.next;
  }
  return status;
}

export function Link({ name }) {
  const poll = usePoll(
    (signal) => load(name, signal),
    ({ topics }) => paceFor(topics.length),
  );
  const found = poll.data?.link;
  return html`<${Heading} title=${name} about=${found && summary(found)}>${found && linkBadge(found)}<//>
    <${Loaded} poll=${poll} show=${body} />`;
}

function summary({ bootstrap, source_cluster_id, bytes_per_second }) {
  const limit = bytes_per_second ? [`at most ${rate(bytes_per_second)}`] : [];
  return [`Copies from ${bootstrap}`, `cluster ${source_cluster_id}`, ...limit].join(" · ");
}

const notice = (message, runbook) =>
  html`<p class="notice bad" role="alert">${message} <a href=${link("runbook", { name: runbook })}>Runbook</a></p>`;

const runbookLink = (name) => html`<a href=${link("runbook", { name })}>Runbook</a>`;

/** Shows a table of problems, if there are any. */
const findings = (title, rows, aside) =>
  rows?.length > 0 &&
  html`<${Card} title=${title} aside=${aside}><${Table} label=${title} columns=${FINDING_COLUMNS} rows=${rows} /><//>`;

function body({ link: found, topics, groups }) {
  const { progress, source_problem: source, stray_offsets: stray } = found;
  const problems = failures(found);
  const copied = bounded(progress, "At most", percent(copiedShare(progress)));
  const unknown = source && "Unknown without the source";
  const lag = progress ? bounded(progress, "At least", plural(progress.lag_offsets, "offset")) : unknown;
  const items = [
    ["Copied", copied, progress ? plural(progress.copied_offsets, "offset") : unknown],
    ["Lag", duration(lagSeconds(found)), lag],
    ["Time left", duration(progress?.remaining_seconds), "Estimated from the recent rate"],
    ["Groups moved", count(found.group_states.moved ?? 0), byState(found.group_states)],
  ];
  const runbook = runbookLink("AutoMQLinkTopicFailed");
  return html`${source && !found.paused && notice(`${source.reason}: ${source.message}`, "AutoMQLinkSourceUnreachable")}
    ${stray > 0 && notice(`The source has ${plural(stray, "offset")} beyond the cut-over.`, "AutoMQLinkStrayWrites")}
    <${Stats} items=${items} />
    ${
      problems.length > 0 &&
      html`<${Card} title="Not copied" aside=${runbook}>
        <${Table} label="Problems" columns=${PROBLEM_COLUMNS} rows=${problems} />
      <//>`
    }
    ${findings("No progress", found.stalled, runbookLink("AutoMQLinkStalled"))}
    ${findings("Warnings", found.warnings)}
    <${Card} title="Topics" aside=${byState(found.topic_states)}>
      <${Table} label="Topics" columns=${TOPIC_COLUMNS} rows=${topics} empty="No topic of the source matches yet." searchable sorted />
    <//>
    <${Card} title="Groups">
      <${Table} label="Groups" columns=${GROUP_COLUMNS} rows=${groups} empty="The link copies no group." sorted />
    <//>`;
}
