// The form that resets a group's offsets. It shows a preview and then commits exactly those offsets,
// unless the group has changed meanwhile.
import { call } from "../lib/api.js";
import { count } from "../lib/format.js";
import { html, useState } from "../lib/ui.js";
import { Note } from "../parts/blocks.js";
import { Field, Form, Select } from "../parts/forms.js";
import { number, Table, text } from "../parts/table.js";

const TARGETS = Object.entries({ start: "Earliest", end: "Latest", at_time: "Timestamp", offset: "Offset" });
const COLUMNS = [
  text("Partition", (row) => row.partition),
  number("Current", (row) => row.now),
  number("New", (row) => row.after),
  number("Effect", (row) => row.after - row.now, effect),
];

function effect(step) {
  if (Number.isNaN(step)) return "first commit";
  if (step === 0) return "unchanged";
  return step < 0 ? `${count(-step)} read again` : `${count(step)} skipped`;
}

async function planned(name, { topic, to, time, offset }) {
  const group = await call("group", { group: name });
  const { partitions } = await call("partitions", { topic, time_ms: time && Date.parse(time) });
  const committed = new Map(
    group.partitions.filter((row) => row.topic === topic).map((row) => [row.partition, row.committed]),
  );
  const rows = partitions.map((row) => {
    if (row.end === null || row[to] === null) throw new Error(`partition ${row.partition} has no leader; try again`);
    const after = to === "offset" ? Math.min(row.end, Math.max(row.start, Number(offset))) : row[to];
    return { partition: row.partition, now: committed.get(row.partition) ?? undefined, after };
  });
  return { topic, rows, isShare: group.type === "share", shown: [...committed].filter(([, at]) => at !== null) };
}

export function ResetOffsets({ group, onDone, close }) {
  const [to, setTo] = useState("start");
  const [plan, setPlan] = useState(null);
  const hasMembers = group.state !== "Empty";
  async function submit(fields) {
    if (!plan) return setPlan(await planned(group.name, fields));
    await call("reset-offsets", {
      group: group.name,
      is_share: plan.isShare,
      shown: plan.shown,
      topic: plan.topic,
      offsets: plan.rows.map((row) => [row.partition, row.after]),
    });
    onDone();
    close();
  }
  return html`<${Form} action=${plan ? "Reset" : "Preview"} tone=${plan ? "danger" : "primary"}
    disabled=${plan && hasMembers} onSubmit=${submit}>
    <${Note} text=${hasMembers && "The group has members. Stop its consumers before you reset it."} />
    <${Note} text=${group.type === "share" && "Acknowledged records at or after the new offsets will be delivered again."} />
    <div class="fields" onInput=${() => setPlan(null)}>
      <${Select} label="Topic" name="topic" options=${group.topics.map((name) => [name, name])} />
      <${Select} label="Reset to" name="to" options=${TARGETS} onChange=${(event) => setTo(event.target.value)} />
      ${to === "offset" && html`<${Field} label="Offset" name="offset" type="number" min="0" required />`}
      ${to === "at_time" && html`<${Field} label="Local time" name="time" type="datetime-local" step="1" required />`}
    </div>
    ${plan && html`<${Table} label="Preview" columns=${COLUMNS} rows=${plan.rows} sorted />`}
  <//>`;
}
