// The trash: deleted topics with the forms that restore and purge them, and the hold of a restored topic.
import { call } from "../lib/api.js";
import { bytes, dateTime, duration, plural, sum } from "../lib/format.js";
import { paceFor, SLOW_POLL_MS, usePoll } from "../lib/poll.js";
import { useReviewed } from "../lib/reviewed.js";
import { link } from "../lib/route.js";
import { html, useState } from "../lib/ui.js";
import { configLine } from "../lib/units.js";
import { Badge, Card, Heading, Loaded } from "../parts/blocks.js";
import { Action, Dialog, Field, Form } from "../parts/forms.js";
import { number, Table, text } from "../parts/table.js";

export function Trash() {
  const poll = usePoll(
    (signal) => call("trash", {}, signal),
    ({ topics }) => paceFor(topics.length),
  );
  // The page owns the dialog, because a row's place in the table can change while it is open.
  const [open, setOpen] = useState(null);
  const [restored, setRestored] = useState(null);
  function done(outcome) {
    setOpen(null);
    setRestored(outcome);
    poll.refresh();
  }
  const buttons = (_, row) =>
    html`<div class="row buttons">
      <button onClick=${() => setOpen({ title: "Restore topic", form: Restore, row })}>Restore</button>
      <button onClick=${() => setOpen({ title: "Purge topic", form: Purge, row })}>Purge</button>
    </div>`;
  const columns = [
    text("Topic", (row) => `${row.name} ${row.topic_id}`, named, "value"),
    number("Partitions", (row) => row.partitions),
    number("Size", (row) => row.size_bytes, bytes),
    number("Deleted", (row) => row.deleted_ms, dateTime),
    number("Restorable until", (row) => row.purge_ms, dateTime),
    text("Actions", () => "", buttons, "nowrap"),
  ];
  const show = ({ topics }) =>
    html`<${Card}><${Table} label="Trash" columns=${columns} rows=${topics} empty="The trash is empty." searchable sorted /><//>`;
  return html`<${Heading} title="Trash" about=${poll.data && summary(poll.data)} />
    ${restored && html`<${Restored} ...${restored} />`}
    <${Loaded} poll=${poll} show=${show} />
    ${open && html`<${Dialog} title=${open.title} onClose=${() => setOpen(null)}><${open.form} row=${open.row} onDone=${done} /><//>`}`;
}

function named(_, row) {
  return html`${row.name} ${row.is_name_taken && html`<${Badge} tone="warn">Name is taken<//>`}
    ${!row.is_settled && html`<${Badge}>Closing<//>`}
    <p class="hint">${row.topic_id}</p>`;
}

function summary({ topics, retention_ms }) {
  const rule = retention_ms
    ? `deleted topics stay for up to ${duration(retention_ms / 1000)}`
    : "the trash is off: automq.trash.retention.ms turns it on";
  return [plural(topics.length, "topic"), bytes(sum(topics, (row) => row.size_bytes)), rule].join(" · ");
}

const Restored = ({ name, advice }) =>
  html`<p class="notice good" role="status">
    Restored <a href=${link("topic", { name })}>${name}</a>. ${advice} Its records do not expire until you release the hold.
  </p>`;

/** Names one deletion of a topic. The broker refuses it if the topic was restored and deleted again. */
const identityOf = ({ name, topic_id, deleted_ms }) => ({ topic: name, topic_id, deleted_ms });

function Restore({ row, onDone }) {
  const [swapName, setSwapName] = useState(null);
  async function restore(name, swapped) {
    const { advice } = await call("restore-topic", { ...identityOf(row), name, swap: Boolean(swapped), swapped_id: swapped?.topic_id });
    onDone({ name, advice });
  }
  const submit = ({ name, swap }) => (swap ? setSwapName(name.trim()) : restore(name.trim()));
  if (swapName) return html`<${Swap} row=${row} name=${swapName} restore=${restore} />`;
  return html`<${Form} action="Restore topic" onSubmit=${submit}>
    <p>This restores <strong>${row.name}</strong>, deleted at ${dateTime(row.deleted_ms)}, with its records and configs.</p>
    ${row.is_name_taken && html`<p class="notice warn">Another topic has this name. Choose a new name, or swap.</p>`}
    <${Field} label="Name" name="name" defaultValue=${row.name} required />
    <label class="row"><input type="checkbox" name="swap" />Swap: move the topic that has this name to the trash</label>
  <//>`;
}

/** Asks to confirm that the topic which has `name` moves to the trash. */
function Swap({ row, name, restore }) {
  const [typed, setTyped] = useState("");
  const reviewed = useReviewed(
    (signal) => call("trash", { topic: name }, signal),
    ({ existing, retention_ms }) => [existing, retention_ms],
  );
  function show({ existing, retention_ms }) {
    const swap = () => reviewed.confirm().then(() => restore(name, existing));
    // A topic that would skip the trash stays there as long as the restored one would have.
    const purgeMs = Date.now() + (retention_ms || row.purge_ms - row.deleted_ms);
    const effect = existing
      ? html`<p class="notice warn">The existing topic <strong>${name}</strong>, with ${plural(existing.partitions, "partition")}, moves
            to the trash. It will be purged with all its records at ${dateTime(purgeMs)}, or earlier if the trash fills up.</p>
          <${Field} label="Type the existing topic's name" value=${typed} onInput=${(event) => setTyped(event.target.value)} />`
      : html`<p>No topic has this name, so none moves to the trash.</p>`;
    return html`<${Form} action=${existing ? "Swap topics" : "Restore topic"} tone="danger" disabled=${existing && typed !== name} onSubmit=${swap}>
      <p>This restores <strong>${row.name}</strong>, deleted at ${dateTime(row.deleted_ms)}, as <strong>${name}</strong>.</p>
      ${effect}
    <//>`;
  }
  return html`<${Loaded} poll=${reviewed} show=${show} />`;
}

function Purge({ row, onDone }) {
  const [typed, setTyped] = useState("");
  const purge = () => call("purge-topic", identityOf(row)).then(() => onDone(null));
  return html`<${Form} action="Purge permanently" tone="danger" disabled=${typed !== row.name} onSubmit=${purge}>
    <p>This purges <strong>${row.name}</strong>, deleted at ${dateTime(row.deleted_ms)}. It cannot be undone.</p>
    <${Field} label="Type the topic's name" onInput=${(event) => setTyped(event.target.value)} />
  <//>`;
}

/** Polls whether a topic has a hold and is protected. There is no data if the user may not see its configs. */
export const useSafeguards = (topic) =>
  usePoll(
    (signal) => call("topic-safeguards", { topic }, signal),
    () => SLOW_POLL_MS,
  );

export function TopicHold({ topic, action }) {
  const { data, refresh } = useSafeguards(topic);
  if (!data?.is_held) return null;
  return html`<div class="row" role="group" aria-label="Hold">
    <${Badge} tone="warn">On hold<//>
    <span class="muted">Retention and compaction are paused since a restore or an undo.</span>
    <${Action} label="Release hold" needs=${["ALTER_CONFIGS"]} content=${Release} onDone=${refresh} ...${action} />
  </div>`;
}

function Release({ target, onDone, close }) {
  // The number of expired records grows with time, so only a change from none to some needs another confirmation.
  const reviewed = useReviewed(
    (signal) => call("release-effect", target, signal),
    ({ configs, deletes_records }) => [configs, deletes_records],
  );
  async function release() {
    await reviewed.confirm();
    await call("release-hold", target);
    close();
    onDone();
  }
  const show = ({ text: effect, configs }) =>
    html`<${Form} action="Release" tone="danger" onSubmit=${release}>
      <p>Retention and compaction will delete the expired records of <strong>${target.topic}</strong>, according to these configs:</p>
      <pre>${Object.entries(configs).map((entry) => configLine(...entry)).join("\n")}</pre>
      <p role="status">${effect}</p>
    <//>`;
  return html`<${Loaded} poll=${reviewed} show=${show} />`;
}

/** Points to the trash if no topic has this name, but a deleted one had it. */
export function DeletedTopicNote({ topic }) {
  const { data } = usePoll((signal) => call("trash", { topic }, signal));
  const last = data && !data.existing && data.topics.toSorted((a, b) => a.deleted_ms - b.deleted_ms).at(-1);
  if (!last) return null;
  return html`<p class="notice warn">
    This topic was deleted at ${dateTime(last.deleted_ms)}. You can <a href=${link("trash")}>restore it</a> from the
    Trash page until ${dateTime(last.purge_ms)}.
  </p>`;
}
