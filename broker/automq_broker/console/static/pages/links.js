// The list of links with their progress, and the parts that other pages show about a link.
import { call } from "../lib/api.js";
import { count, duration, percent, plural, sentence, sum } from "../lib/format.js";
import { POLL_MS, SLOW_POLL_MS, usePoll } from "../lib/poll.js";
import { link } from "../lib/route.js";
import { html, useVisitor } from "../lib/ui.js";
import { Badge, Bar, Card, Heading, Loaded } from "../parts/blocks.js";
import { number, Table, text } from "../parts/table.js";

const TONES = { following: "good", promoted: "accent", moved: "accent", followed: "good", failed: "bad" };

const linkTo = (name) => html`<a href=${link("link", { name })}>${name}</a>`;
export const stateBadge = (state) =>
  html`<${Badge} tone=${TONES[state] ?? "warn"}>${sentence(state.replace("-", " "))}<//>`;

/** Returns the copied share of the source's offsets. It is rounded down, so that only a complete copy shows 100%. */
export function copiedShare(progress) {
  if (!progress) return undefined;
  const total = progress.copied_offsets + progress.lag_offsets;
  return total ? Math.floor((100 * progress.copied_offsets) / total) / 100 : 1;
}

/** Formats counts by state, such as "11 following, 1 promoted". */
export const byState = (counts) =>
  Object.entries(counts)
    .filter(([, each]) => each)
    .map(([state, each]) => `${count(each)} ${state.replace("-", " ")}`)
    .join(", ") || "None";

/** Returns the link's problems, without the topics that are only waiting to be linked. */
export const failures = ({ problems }) => problems.filter(({ reason }) => reason !== "Pending");

export function linkBadge(found) {
  const { paused, source_problem, stray_offsets, topic_states } = found;
  const badge = (tone, label) => html`<${Badge} tone=${tone}>${label}<//>`;
  const topics = sum(Object.values(topic_states), (each) => each);
  if (stray_offsets) return badge("bad", "Stray writes");
  if (failures(found).length) return badge("bad", "Topics failed");
  if (found.stalled?.length) return badge("bad", "Stalled");
  if (topics && topics === topic_states.promoted) return badge("accent", "Promoted");
  if (paused) return badge("warn", "Paused");
  if (source_problem) return badge("bad", "Source unavailable");
  if (found.measured_ms === null) return badge("warn", "Not measured");
  return topic_states.paused ? badge("warn", "Topics paused") : badge("good", "Copying");
}

/** Marks a figure that rests on the source's last known ends. */
export const bounded = (progress, words, figure) => (progress?.is_current === false ? `${words} ${figure}` : figure);

export const lagSeconds = (row) => row.progress?.lag_seconds ?? row.lag_seconds ?? undefined;

export const PROGRESS_COLUMNS = [
  number(
    "Copied",
    (row) => copiedShare(row.progress),
    (share, { progress }) =>
      html`${bounded(progress, "at most", percent(share))}${share !== undefined && html`<${Bar} share=${share} />`}`,
  ),
  number(
    "Lag (offsets)",
    (row) => row.progress?.lag_offsets,
    (lag, { progress }) => bounded(progress, "at least", count(lag)),
  ),
  number("Lag (time)", lagSeconds, duration),
  number("Time left", (row) => row.progress?.remaining_seconds, duration),
];

const COLUMNS = [
  text("Link", (row) => row.name, linkTo),
  text(
    "Status",
    (row) => failures(row).length,
    (_, row) => linkBadge(row),
  ),
  text("Source", (row) => row.bootstrap),
  text("Topics", (row) => byState(row.topic_states)),
  ...PROGRESS_COLUMNS,
];
const NO_LINKS = html`No links. A link copies topics from another cluster with the same offsets: see <code>automq link --help</code>.`;

export function Links() {
  const poll = usePoll((signal) => call("cluster", { view: "links" }, signal));
  const show = ({ links }) =>
    html`<${Card}><${Table} label="Links" columns=${COLUMNS} rows=${links} empty=${NO_LINKS} sorted /><//>`;
  return html`<${Heading} title="Links" about=${poll.data && plural(poll.data.links.length, "link")} />
    <${Loaded} poll=${poll} show=${show} />`;
}

/** Says on a topic's page that a link copies the topic. Users who may not describe the cluster see nothing. */
export function LinkedTopicNote({ topic }) {
  const isAllowed = !useVisitor().why_no_cluster;
  const load = (signal) => call("cluster", { view: "topic-link", topic }, signal);
  const { data } = usePoll(isAllowed ? load : () => null, (last) => (last?.link ? POLL_MS : SLOW_POLL_MS));
  if (!data?.link) return null;
  const state = data.reason ? `${data.state} (${data.reason})` : data.state;
  return html`<p class="notice ${data.state === "failed" ? "bad" : "warn"}" role="note">
    Link ${linkTo(data.link)} copies this topic, whose state is ${state}. Until it is promoted, only the source can
    change its records, partitions and configs.
  </p>`;
}
