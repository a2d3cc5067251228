// The form that undoes an offset reset or a deletion, and the list of deleted groups that can be brought back.
import { call } from "../lib/api.js";
import { undoResetCommand } from "../lib/commands.js";
import { count, dateTime, plural, sum } from "../lib/format.js";
import { SLOW_POLL_MS, usePoll } from "../lib/poll.js";
import { useReviewed } from "../lib/reviewed.js";
import { go } from "../lib/route.js";
import { html, useState, useVisitor } from "../lib/ui.js";
import { Card, Loaded, Note } from "../parts/blocks.js";
import { Dialog, Form, Select } from "../parts/forms.js";
import { number, Table, text } from "../parts/table.js";

const KINDS = { reset: "Reset", deletion: "Deletion", undo: "Undo", commit: "First commit of a consumer" };
const known = (value) => (value === null ? "unknown" : count(value));
const COLUMNS = [
  text("Topic", (row) => row.topic),
  number("Partition", (row) => row.partition),
  number("Current", (row) => row.current),
  number("New", (row) => row.offset),
  number("Missed", (row) => row.missed, known),
  number("Repeated", (row) => row.repeated, known),
];
const LEFT_COLUMNS = [...COLUMNS.slice(0, 2), number("Offset", (row) => row.offset), number("Earliest", (row) => row.earliest)];
const describe = ({ time_ms, kind, by }) => `${dateTime(time_ms)}: ${KINDS[kind]}${by && ` by ${by}`}`;

export function UndoReset({ name, hasMembers, onDone, close }) {
  const [since, setSince] = useState(null);
  const done = () => {
    onDone();
    close();
  };
  // The plan is loaded again when the consumers have stopped, because they commit until then.
  return html`<${Plan} key="${since} ${hasMembers}" name=${name} since=${since} onChoose=${setSince} hasMembers=${hasMembers} onDone=${done} />`;
}

function Plan({ name, since, onChoose, hasMembers, onDone }) {
  const reviewed = useReviewed((signal) => call("undo-plan", { group: name, since_ms: since }, signal));
  const [toEarliest, setToEarliest] = useState(false);
  function show({ changes, partitions, left }) {
    if (!changes.length) return html`<p>No offsets of this group were reset or deleted within the trash's time.</p>`;
    const chosen = since ?? changes.find((each) => each.is_chosen)?.time_ms ?? "";
    const options = changes.map((each) => [each.time_ms, describe(each)]);
    const withoutCommit = left.filter((row) => row.why === "no_commit");
    const trashed = new Set(left.filter((row) => row.why === "trashed").map((row) => row.topic));
    const movesAny = partitions.length > 0 || (toEarliest && withoutCommit.length > 0);
    const expired = sum(partitions, (row) => row.expired);
    async function undo() {
      await reviewed.confirm();
      await call("undo-reset", { group: name, since_ms: chosen, to_earliest: toEarliest });
      onDone();
    }
    return html`<${Form} action="Undo" tone="danger" disabled=${hasMembers || !movesAny} onSubmit=${undo}>
      <${Note} text=${hasMembers && "The group has members. Stop its consumers before you undo a reset."} />
      <${Note} text=${expired > 0 && `The log no longer has ${plural(expired, "record")} after the former offsets.`} />
      <${Select} label="Go back to before" value=${chosen} options=${chosen ? options : [["", "Choose a change"], ...options]}
        onChange=${(event) => onChoose(Number(event.target.value) || null)} />
      <${Table} label="Preview" columns=${COLUMNS} rows=${partitions} empty="No offset would change." sorted />
      <p>In these partitions, the group reads the records that it has missed, and repeats those that it has read since.</p>
      ${withoutCommit.length > 0 && html`<${WithoutCommit} rows=${withoutCommit} isChosen=${toEarliest} onChoose=${setToEarliest} />`}
      ${[...trashed].map((topic) => html`<${InTrash} key=${topic} group=${name} topic=${topic} since=${chosen} />`)}
    <//>`;
  }
  return html`<${Loaded} poll=${reviewed} show=${show} />`;
}

function WithoutCommit({ rows, isChosen, onChoose }) {
  const skipped = plural(sum(rows, (row) => row.skipped), "record");
  return html`<${Note} text="The group had no commit in these partitions, so auto.offset.reset would have decided where it begins." />
    <${Table} label="Without a former commit" columns=${LEFT_COLUMNS} rows=${rows} sorted />
    <label class="row">
      <input type="checkbox" checked=${isChosen} onChange=${(event) => onChoose(event.target.checked)} />
      Move them to the earliest offset. Otherwise they keep their commit, and may skip up to ${skipped}.
    </label>`;
}

function InTrash({ group, topic, since }) {
  return html`<p class="notice warn">
    Topic ${topic} is in the trash, so the change stays in effect there. After its restore, run:${" "}
    <code>${undoResetCommand(useVisitor(), group, topic, since)}</code>
  </p>`;
}

export function DeletedGroups() {
  const { data } = usePoll(
    (signal) => call("deleted-groups", {}, signal),
    () => SLOW_POLL_MS,
  );
  const [name, setName] = useState(null);
  if (!data?.groups.length) return null;
  const close = () => setName(null);
  const columns = [
    text("Group", (row) => row.name),
    number("Deleted", (row) => row.time_ms, dateTime),
    text("By", (row) => row.by),
    number("Restorable until", (row) => row.deadline_ms, dateTime),
    text(
      "Actions",
      () => "",
      (_, row) => html`<button onClick=${() => setName(row.name)}>Restore</button>`,
    ),
  ];
  return html`<${Card} title="Deleted groups">
      ${data.notes.map((note) => html`<${Note} text="Groups may be missing: ${note}" />`)}
      <${Table} label="Deleted" columns=${columns} rows=${data.groups} sorted />
    <//>
    ${name !== null &&
    html`<${Dialog} title="Restore group" wide onClose=${close}>
      <${UndoReset} name=${name} onDone=${() => go("group", { name })} close=${close} />
    <//>`}`;
}
