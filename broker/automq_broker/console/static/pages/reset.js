// The form that resets a group's offsets. It shows a preview and then commits exactly those offsets,
// unless the group has changed meanwhile.
import { call } from "../lib/api.js";
import { count, plural, sum } from "../lib/format.js";
import { html, useState } from "../lib/ui.js";
import { Note } from "../parts/blocks.js";
import { Field, Form, Select } from "../parts/forms.js";
import { number, Table, text } from "../parts/table.js";

const TARGETS = Object.entries({ start: "Earliest", end: "Latest", at_time: "Timestamp", offset: "Offset" });
const WARNINGS_SHOWN = 3;
const COLUMNS = [
  text("Partition", (row) => row.partition),
  number("Current", (row) => row.before),
  number("New", (row) => row.after),
  number("Effect", (row) => row.skipped - row.repeated, effect),
];

function effect(step) {
  if (step === 0) return "none";
  return step < 0 ? `${count(-step)} read again` : `${count(step)} skipped`;
}

async function planned(group, { topic, to, time, offset }) {
  const target = { time: time && new Date(time).toISOString(), offset: offset && Number(offset) };
  return { topic, ...(await call("reset-preview", { group, topic, to, ...target })) };
}

function Preview({ plan: { moves, warnings, time } }) {
  const skipped = sum(moves, (row) => row.skipped);
  const repeated = sum(moves, (row) => row.repeated);
  const unshown = warnings.length - WARNINGS_SHOWN;
  return html`${warnings.slice(0, WARNINGS_SHOWN).map((warning) => html`<${Note} text=${`${warning}.`} />`)}
    <${Note} text=${unshown > 0 && `The offset is outside ${plural(unshown, "more partition")}.`} />
    <p>
      ${time && `The time is ${time}. `}The group skips up to ${plural(skipped, "record")}, and repeats up to ${count(repeated)}.
    </p>
    <${Table} label="Preview" columns=${COLUMNS} rows=${moves} sorted />`;
}

export function ResetOffsets({ group, onDone, close }) {
  const [to, setTo] = useState("start");
  const [plan, setPlan] = useState(null);
  const hasMembers = group.state !== "Empty";
  async function submit(fields) {
    if (!plan) return setPlan(await planned(group.name, fields));
    try {
      await call("reset-offsets", {
        group: group.name,
        is_share: plan.is_share,
        shown: plan.moves.filter((row) => row.before !== null).map((row) => [row.partition, row.before]),
        topic: plan.topic,
        offsets: plan.moves.map((row) => [row.partition, row.after]),
      });
    } catch (refusal) {
      setPlan(null); // the button offers a new preview
      throw refusal;
    }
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
    ${plan && html`<${Preview} plan=${plan} />`}
  <//>`;
}
