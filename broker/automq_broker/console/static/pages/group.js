// The page of one group: its lag and the causes, its partitions and its members.
import { call } from "../lib/api.js";
import { compact, count, duration, plural, sentence } from "../lib/format.js";
import { paceFor, usePoll } from "../lib/poll.js";
import { go } from "../lib/route.js";
import { html, useState } from "../lib/ui.js";
import { Card, Heading, Loaded, Note } from "../parts/blocks.js";
import { Chart } from "../parts/chart.js";
import { Action, Field, Form } from "../parts/forms.js";
import { number, Table, text } from "../parts/table.js";
import { figure, lagColumn, stateBadge, withTrends } from "./groups.js";
import { ResetOffsets } from "./reset.js";
import { topicLink } from "./topics.js";
import { UndoReset } from "./undo-reset.js";

const POINTS_MAX = 1440;
const partitionColumns = (type) => [
  text("Topic", (row) => row.topic, topicLink),
  number("Partition", (row) => row.partition),
  number(type === "share" ? "Start offset" : "Committed", (row) => row.committed),
  number("End offset", (row) => row.end),
  lagColumn,
  number(
    "Time lag",
    (row) => row.lag_seconds ?? row.lag_seconds_at_least,
    (_, row) => figure(row, "lag_seconds", duration) ?? "–",
  ),
  text("Member", (row) => row.member ?? ""),
  text("Note", (row) => sentence(row.note ?? "")),
];
const memberColumns = (type) => [
  text("Client ID", (row) => row.client_id),
  text("Host", (row) => row.host),
  text(type === "streams" ? "Tasks" : "Partitions", (row) =>
    row.assignment.map(([name, parts]) => `${name}: ${parts.join(", ")}`).join("; "),
  ),
  text("Member ID", (row) => row.id, undefined, "mono"),
];

export function Group({ name }) {
  async function load(signal, previous) {
    const response = await call("group", { group: name }, signal);
    const history = [Date.now() / 1000, response.lag].map((value, at) =>
      [...(previous?.history[at] ?? []), value].slice(-POINTS_MAX),
    );
    const partitions = withTrends(response.partitions, previous?.partitions, (row) => `${row.topic}/${row.partition}`);
    return { ...response, history, partitions };
  }
  const poll = usePoll(load, ({ partitions }) => paceFor(partitions.length));
  const group = poll.data;
  return html`<${Heading} title=${name} about=${group && about(group)}>
      ${group && stateBadge(group.state)}
      <${Action} label="Delete group" disabled=${!group} content=${DeleteGroup} group=${group} />
      <${Action} label="Reset offsets" disabled=${!group?.topics.length} content=${ResetOffsets} group=${group}
        onDone=${poll.refresh} />
      <${Action} label="Undo reset" wide disabled=${!group || group.type === "share"} content=${UndoReset} name=${name}
        hasMembers=${group?.state !== "Empty"} onDone=${poll.refresh} />
    <//>
    <${Loaded} poll=${poll} show=${body} />`;
}

function about(group) {
  const lag = `lag ${figure(group, "lag", count) ?? "unknown"}`;
  const parts = [`${sentence(group.type)} group`, lag, figure(group, "lag_seconds", duration), group.trend];
  return parts.filter(Boolean).join(" · ");
}

function DeleteGroup({ group: { name, type, members } }) {
  const [typed, setTyped] = useState("");
  const hasMembers = members?.length > 0;
  const remove = () => call("delete-group", { group: name }).then(() => go("groups"));
  return html`<${Form} action="Delete" tone="danger" disabled=${hasMembers || typed !== name} onSubmit=${remove}>
    <${Note} text=${hasMembers && "The group has members. Stop its consumers before you delete it."} />
    <p>This deletes <strong>${name}</strong> and its offsets. A consumer that joins it later starts from the position
      that its offset reset policy selects. ${type !== "share" && "Unless the trash is off, you can restore it from the Groups page."}</p>
    <${Field} label="Type the group's name" onInput=${(event) => setTyped(event.target.value)} />
  <//>`;
}

/** Shows the parts of a text between backticks as code. */
const withCode = (words) => words.split("`").map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));

const Causes = ({ causes }) =>
  html`<${Card} title="Why this group lags">
    ${causes.map((cause) => html`<p><strong>${cause.text}</strong> ${withCode(cause.action)}</p>`)}
  <//>`;

const body = ({ type, history, partitions, members, causes, notes, dead_letters: letters }) =>
  html`${notes.map((note) => html`<${Note} text=${note} />`)}
    ${causes.length > 0 && html`<${Causes} causes=${causes} />`}
    <${Card} title="Lag" aside="since this page was opened">
      <${Chart} label="Lag" names=${["Lag"]} data=${history} format=${count} axisFormat=${compact} />
    <//>
    <${Card} title="Partitions">
      <${Table} label="Partitions" columns=${partitionColumns(type)} rows=${partitions} empty="No committed offsets." />
    <//>
    ${letters && html`<${DeadLetters} topic=${letters.topic} isCopied=${letters.copies_records} problem=${letters.problem} />`}
    ${members && html`<${Members} type=${type} rows=${members} />`}`;

const DeadLetters = ({ topic, isCopied, problem }) =>
  html`<${Card} title="Dead-letter topic" aside=${isCopied ? "with key and value" : "headers only"}>
    <p>${topicLink(topic)}</p>
    ${problem && html`<p>${problem}</p>`}
  <//>`;

const Members = ({ type, rows }) =>
  html`<${Card} title=${plural(rows.length, "member")}>
    <${Table} label="Members" columns=${memberColumns(type)} rows=${rows} empty="No consumer is running." />
  <//>`;
