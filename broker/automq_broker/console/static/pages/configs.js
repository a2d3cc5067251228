// A topic's configs with their descriptions and defaults. Edits are shown as a diff before they are applied.
import { call, SESSION_CHANGED } from "../lib/api.js";
import { plural, sentence } from "../lib/format.js";
import { SLOW_POLL_MS, usePoll } from "../lib/poll.js";
import { useReviewed } from "../lib/reviewed.js";
import { lacking } from "../lib/security.js";
import { html, useState } from "../lib/ui.js";
import { configLine, parseTyped, typedValue, withUnit } from "../lib/units.js";
import { Card, Loaded } from "../parts/blocks.js";
import { Action, Button, Form } from "../parts/forms.js";
import { Table, text } from "../parts/table.js";

/** A column with each config's name and description. A search matches both. */
export const configColumn = (isSet) =>
  text(
    "Config",
    (row) => `${row.name} ${row.description}`,
    (_, row) =>
      html`${isSet(row) ? html`<strong>${row.name}</strong>` : html`<span>${row.name}</span>`}
        <p class="hint">${row.description}</p>`,
    "described",
  );

/** Shows a value with its unit, and the raw value below it. */
export function valueWithUnit(name, value) {
  const readable = withUnit(name, value);
  return readable ? html`${readable}<p class="hint"><code>${value}</code></p>` : html`<code>${value || "–"}</code>`;
}

const isOfTable = (row) => row.name.startsWith("automq.table.topic.");

// Unapplied edits by topic. They outlast the page, so that a visit to another tab loses none.
const drafts = new Map();
addEventListener(SESSION_CHANGED, () => drafts.clear());

/** `action` has the properties for an `Action` on the topic. */
export function Configs({ topic, action }) {
  const poll = usePoll(
    (signal) => call("configs", { topic }, signal),
    () => SLOW_POLL_MS,
  );
  const [edits, showEdits] = useState(drafts.get(topic) ?? {}); // by config name; null resets to the default
  const [applied, setApplied] = useState("");
  const [showsAll, setShowsAll] = useState(false);
  const rights = { needs: ["ALTER_CONFIGS"], denied: action.denied };
  function setEdits(next) {
    drafts.set(topic, next);
    showEdits(next);
  }
  const edit = (name, value) => setEdits({ ...drafts.get(topic), [name]: value });
  function input(_, row) {
    const typed = (row.name in edits ? (edits[row.name] ?? row.default) : row.value) ?? "";
    const { value, problem } = parseTyped(row.name, typed);
    return html`<input aria-label=${row.name} value=${typed} readonly=${Boolean(lacking(rights.needs, rights.denied))}
        onInput=${(event) => edit(row.name, event.target.value)} />
      <p class="hint">${problem && row.name in edits ? sentence(problem) : withUnit(row.name, value)}</p>`;
  }
  const source = (name, row) =>
    row.is_set
      ? html`<${Button} aria-label="Use default of ${row.name}" ...${rights} onClick=${() => edit(row.name, null)}>Use default<//>`
      : name;
  // A config that the topic does not set is changed by any value, because it then no longer follows the default.
  const isChanged = ({ name, value, is_set }) =>
    name in edits && (edits[name] === null ? is_set : !is_set || parseTyped(name, edits[name]).value !== value);
  const columns = [
    configColumn((row) => row.is_set),
    text("Value", (row) => row.value ?? "", input, "input"),
    text(
      "Default",
      (row) => row.default ?? "",
      (value, row) => valueWithUnit(row.name, value),
      "nowrap",
    ),
    text("Source", (row) => (row.is_set ? "Topic" : "Default"), source),
  ];
  function done(names) {
    setEdits({});
    setApplied(names.join(", "));
    poll.refresh();
  }
  function show({ configs }) {
    const rows = configs
      .filter((row) => showsAll || row.has_effect || row.is_set || row.name in edits)
      .toSorted((a, b) => b.is_set - a.is_set || isOfTable(a) - isOfTable(b) || a.name.localeCompare(b.name));
    const changes = Object.fromEntries(rows.filter(isChanged).map(({ name }) => [name, edits[name]]));
    const changeCount = Object.keys(changes).length;
    const tools = html`<div class="row">
      <label class="row muted">
        <input type="checkbox" checked=${showsAll} onChange=${(event) => setShowsAll(event.target.checked)} />
        Show configs that have no effect
      </label>
      ${changeCount > 0 && html`<button onClick=${() => setEdits({})}>Discard ${plural(changeCount, "change")}</button>`}
      <${Action} label="Review changes" tone="primary" ...${action} ...${rights} disabled=${!changeCount}
        content=${Diff} pinned=${{ ...action.pinned, changes }} onDone=${done} />
    </div>`;
    return html`${applied && html`<p class="notice good" role="status">Changed ${applied}.</p>`}
      <${Card}><${Table} label="Configs" columns=${columns} rows=${rows} tools=${tools} searchable /><//>`;
  }
  return html`<${Loaded} poll=${poll} show=${show} />`;
}

function Diff({ target, changes, onDone, close }) {
  async function load(signal) {
    const { configs } = await call("configs", target, signal);
    return configs.filter(({ name }) => name in changes);
  }
  const reviewed = useReviewed(load);
  async function apply() {
    const values = Object.entries(changes).map(([name, typed]) => [name, typed === null ? null : typedValue(name, typed)]);
    await reviewed.confirm();
    await call("configure-topic", { ...target, configs: Object.fromEntries(values) });
    close();
    onDone(Object.keys(changes));
  }
  function lines({ name, value, is_set, default: inherited }) {
    const next = changes[name] === null ? inherited : parseTyped(name, changes[name]).value;
    return html`<p class="diff"><del class="bad">− ${configLine(name, value)}</del><ins class="good">+ ${configLine(name, next)}</ins></p>
      ${next === value && !is_set && html`<p class="muted">The topic will set this value itself, instead of following the default.</p>`}`;
  }
  return html`<${Loaded} poll=${reviewed} show=${(rows) => html`<${Form} action="Apply" onSubmit=${apply}>${rows.map(lines)}<//>`} />`;
}
