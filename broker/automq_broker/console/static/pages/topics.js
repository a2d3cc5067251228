// The list of topics that the user may see.
import { call } from "../lib/api.js";
import { bytes, count, plural, rate, sum } from "../lib/format.js";
import { paceFor, usePoll } from "../lib/poll.js";
import { link, useHistoryState } from "../lib/route.js";
import { lackingIn, useSizes } from "../lib/sizes.js";
import { html, useVisitor } from "../lib/ui.js";
import { Bar, brokersNamed, Card, Heading, Incomplete, Loaded, Note } from "../parts/blocks.js";
import { Action } from "../parts/forms.js";
import { number, Table, text } from "../parts/table.js";
import { CreateTopic } from "./topic-actions.js";

const partitionsOf = (topics) => sum(topics, (topic) => topic.partitions);
export const topicLink = (name) => html`<a href=${link("topic", { name })}>${name}</a>`;

/** Returns a column of one field of `sizes`. A figure that lacks a broker's share is shown as a minimum. */
function sizeColumn(sizes, keyOf, title, field, format) {
  const isMinimum = (value, row) => value != null && sizes.get(keyOf(row)).lacking;
  const show = (value, row) => html`${isMinimum(value, row) && "≥\u00a0"}${format(value)}`;
  return number(title, (row) => sizes.get(keyOf(row))?.[field], show);
}

/** Returns the size and rate columns. `keyOf(row)` returns a row's key in `sizes`. */
export function sizeColumns(sizes, keyOf) {
  const column = (...described) => sizeColumn(sizes, keyOf, ...described);
  const largest = [...sizes.values()].reduce((most, { size }) => Math.max(most, size ?? 0), 0);
  return [
    column("Size", "size", (size) => html`${bytes(size)}<${Bar} share=${size / largest} />`),
    column("Produce", "in", rate),
    column("Fetch", "out", rate),
    column("Upload lag", "waiting", bytes),
  ];
}

export function Topics() {
  const poll = usePoll(
    (signal) => call("topics", {}, signal),
    ({ topics }) => paceFor(partitionsOf(topics)),
  );
  const sizes = useSizes();
  const [showsInternal, setShowsInternal] = useHistoryState("internal", false);
  const rows = poll.data?.topics.filter((topic) => showsInternal || !topic.is_internal);
  const named = (name) => html`${topicLink(name)}<${Incomplete} lacking=${sizes?.get(name)?.lacking} />`;
  const lacking = lackingIn(rows?.map(({ name }) => sizes?.get(name)) ?? []);
  const columns = [text("Topic", (row) => row.name, named), number("Partitions", (row) => row.partitions)];
  if (!useVisitor().why_no_cluster && sizes) {
    columns.push(
      sizeColumn(sizes, (row) => row.name, "Records (approx.)", "offsets", count),
      ...sizeColumns(sizes, (row) => row.name),
    );
  }
  const internal = html`<label class="row muted">
    <input type="checkbox" checked=${showsInternal}
      onChange=${(event) => setShowsInternal(event.target.checked)} />Internal topics
  </label>`;
  const show = () =>
    html`<${Note} text=${lacking.length > 0 && `The marked figures lack the partitions of ${brokersNamed(lacking)}.`} />
    <${Card}>
      <${Table} label="Topics" columns=${columns} rows=${rows} tools=${internal} empty="No topics yet." searchable sorted />
    <//>`;
  return html`<${Heading} title="Topics" about=${rows && summary(rows, poll.data.topics)}>
      <a href=${link("trash")}>Trash</a>
      <${Action} label="Create topic" tone="primary" content=${CreateTopic} />
    <//>
    <${Loaded} poll=${{ ...poll, data: sizes && poll.data }} show=${show} />`;
}

function summary(shown, all) {
  const counted = (topics, noun) => `${plural(topics.length, noun)}, ${plural(partitionsOf(topics), "partition")}`;
  const internal = all.filter((topic) => topic.is_internal);
  const hidden = shown.length < all.length ? ` (not shown: ${counted(internal, "internal topic")})` : "";
  return counted(shown, "topic") + hidden;
}
