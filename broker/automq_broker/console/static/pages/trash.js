// The trash: deleted topics with the forms that restore and purge them, and the hold of a restored topic.
import { call } from "../lib/api.js";
import { bytes, dateTime, duration, plural, sum } from "../lib/format.js";
import { paceFor, SLOW_POLL_MS, usePoll } from "../lib/poll.js";
import { link } from "../lib/route.js";
import { html, useState } from "../lib/ui.js";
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
    html`<div class="row">
      <button onClick=${() => setOpen({ title: "Restore topic", form: Restore, row })}>Restore</button>
      <button onClick=${() => setOpen({ title: "Purge topic", form: Purge, row })}>Purge</button>
    </div>`;
  const columns = [
    text("Topic", (row) => row.name, named),
    text("Id", (row) => row.topic_id),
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

function named(name, row) {
  return html`${name} ${row.is_name_taken && html`<${Badge} tone="warn">Name is taken<//>`}
    ${!row.is_settled && html`<${Badge}>Closing<//>`}`;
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

function Restore({ row, onDone }) {
  async function restore({ name: typed, swap }) {
    const name = typed.trim();
    const { advice } = await call("restore-topic", { topic: row.name, topic_id: row.topic_id, name, swap: Boolean(swap) });
    onDone({ name, advice });
  }
  return html`<${Form} action="Restore topic" onSubmit=${restore}>
    <p>This restores <strong>${row.name}</strong>, deleted at ${dateTime(row.deleted_ms)}, with its records and configs.</p>
    ${row.is_name_taken && html`<p class="notice warn">Another topic has this name. Choose a new name, or swap.</p>`}
    <${Field} label="Name" name="name" defaultValue=${row.name} required />
    <label class="row"><input type="checkbox" name="swap" />Swap: move the topic that has this name to the trash</label>
  <//>`;
}

function Purge({ row, onDone }) {
  const [typed, setTyped] = useState("");
  const purge = () => call("purge-topic", { topic: row.name, topic_id: row.topic_id }).then(() => onDone(null));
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

export function TopicHold({ topic }) {
  const { data, refresh } = useSafeguards(topic);
  if (!data?.is_held) return null;
  return html`<div class="row" role="group" aria-label="Hold">
    <${Badge} tone="warn">On hold<//>
    <span class="muted">Retention and compaction are paused since a restore or an undo.</span>
    <${Action} label="Release hold" content=${Release} topic=${topic} onDone=${refresh} />
  </div>`;
}

function Release({ topic, onDone, close }) {
  const release = () => call("release-hold", { topic }).then(onDone).then(close);
  const { data } = usePoll(
    (signal) => call("release-effect", { topic }, signal),
    () => SLOW_POLL_MS,
  );
  return html`<${Form} action="Release" tone="danger" onSubmit=${release}>
    <p>Retention and compaction will delete the expired records of <strong>${topic}</strong>.</p>
    <p role="status">${data?.text}</p>
  <//>`;
}
