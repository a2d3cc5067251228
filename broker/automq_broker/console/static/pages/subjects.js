// The schema registry's subjects that the user may read, and the page of one subject with its versions.
import { call } from "../lib/api.js";
import { diffLines } from "../lib/diff.js";
import { plural } from "../lib/format.js";
import { jsonTokens } from "../lib/payload.js";
import { SLOW_POLL_MS, usePoll } from "../lib/poll.js";
import { link } from "../lib/route.js";
import { html, useState } from "../lib/ui.js";
import { Card, Heading, Loaded, Note } from "../parts/blocks.js";
import { Table, text } from "../parts/table.js";

const FORMATS = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };
const slowly = () => SLOW_POLL_MS;
const subjectLink = (name) => html`<a href=${link("subject", { name })}>${name}</a>`;

export function Subjects() {
  const poll = usePoll((signal) => call("subjects", {}, signal), slowly);
  const columns = [text("Subject", (row) => row.name, subjectLink)];
  const show = ({ subjects, note }) =>
    html`<${Note} text=${note} />
      <${Card}>
        <${Table} label="Subjects" columns=${columns} rows=${subjects.map((name) => ({ name }))}
          empty="No subjects that you may read." searchable sorted />
      <//>`;
  return html`<${Heading} title="Schemas" about=${poll.data && plural(poll.data.subjects.length, "subject")} />
    <${Loaded} poll=${poll} show=${show} />`;
}

export function Subject({ name }) {
  const poll = usePoll((signal) => call("subject", { subject: name }, signal), slowly);
  const about = poll.data && `${plural(poll.data.versions.length, "version")}, compatibility ${poll.data.compatibility}`;
  return html`<${Heading} title=${name} about=${about} />
    <${Loaded} poll=${poll} show=${({ versions }) => html`<${Versions} subject=${name} versions=${versions} />`} />`;
}

/** Shows one version, at first the latest, and marks its differences from another, at first the one before it. */
function Versions({ subject, versions }) {
  const withPrevious = (version) => ({ version, base: versions[versions.indexOf(version) - 1] ?? 0 });
  const [{ version, base }, choose] = useState(withPrevious(versions.at(-1)));
  const options = versions.toReversed().map((each) => html`<option value=${each}>${each}</option>`);
  return html`<div class="row">
      <label class="row">Version
        <select value=${version} onChange=${(event) => choose(withPrevious(Number(event.target.value)))}>${options}</select>
      </label>
      <label class="row">Compare with
        <select value=${base} onChange=${(event) => choose({ version, base: Number(event.target.value) })}>
          <option value="0">None</option>${options}
        </select>
      </label>
    </div>
    <${Schema} key="${version} ${base}" subject=${subject} version=${version} base=${base} />`;
}

function Schema({ subject, version, base }) {
  async function load(signal, loaded) {
    const get = (number) => call("schema", { subject, version: number }, signal);
    if (loaded) return loaded; // a version never changes
    const [schema, older] = await Promise.all([get(version), base && get(base)]);
    return { schema, lines: diffLines(printed(older || schema), printed(schema)) };
  }
  const legend = html`<p class="row" role="group" aria-label="Legend">
    <span class="badge bad">− Only in version ${base}</span><span class="badge good">+ Only in version ${version}</span>
  </p>`;
  const show = ({ schema: { id, type, references }, lines }) =>
    html`<${Card} title="Version ${version}" aside="${FORMATS[type] ?? type}, id ${id}">
        ${base > 0 && legend}
        <div class="diff lines">${lines.map(line)}</div>
      <//>
      ${references.length > 0 && html`<${References} references=${references} />`}`;
  return html`<${Loaded} poll=${usePoll(load, slowly)} show=${show} />`;
}

function References({ references }) {
  const columns = [
    text("Name", (row) => row.name),
    text("Subject", (row) => row.subject, subjectLink),
    text("Version", (row) => row.version),
  ];
  return html`<${Card} title="References"><${Table} label="References" columns=${columns} rows=${references} /><//>`;
}

/** Returns a schema's text with JSON indented, after a line for each reference, so that a changed reference is marked. */
function printed({ type, text: source, references }) {
  const pieces = type === "PROTOBUF" ? [source.trimEnd()] : jsonTokens(source).map(([, piece]) => piece);
  const heads = references.map(({ name, subject, version }) => `// ${name}: ${subject}, version ${version}\n`);
  return heads.join("") + pieces.join("");
}

function line([mark, content]) {
  if (mark === "−") return html`<del class="bad">− ${content}</del>`;
  return mark === "+" ? html`<ins class="good">+ ${content}</ins>` : html`<span>${`  ${content}`}</span>`;
}
