// A topic's removed records, with the form that brings them back and lists the groups that have missed them.
import { call } from "../lib/api.js";
import { bytes, dateTime, plural, sum } from "../lib/format.js";
import { SLOW_POLL_MS, usePoll } from "../lib/poll.js";
import { useReviewed } from "../lib/reviewed.js";
import { html, useState } from "../lib/ui.js";
import { Badge, Loaded, Note } from "../parts/blocks.js";
import { Action, Form } from "../parts/forms.js";

const amount = (removed) => `${plural(removed.records_max, "record")} (${bytes(removed.size_bytes)})`;

export function TopicRemoved({ topic, action }) {
  const { data, refresh } = usePoll(
    (signal) => call("removed-records", { topic }, signal),
    () => SLOW_POLL_MS,
  );
  const [outcome, setOutcome] = useState(null);
  function done(result) {
    setOutcome(result);
    refresh();
  }
  return html`${outcome && html`<${Outcome} ...${outcome} />`}
  ${data?.records_max > 0 &&
  html`<div class="row" role="group" aria-label="Removed records">
    <${Badge} tone="warn">Removed<//>
    <span class="muted">Up to ${amount(data)} can be brought back until ${dateTime(data.deadline_ms)}.</span>
    <${Action} label="Undelete records" needs=${["READ", "DELETE", "ALTER_CONFIGS"]} content=${Undelete} onDone=${done} ...${action} />
  </div>`}`;
}

function Undelete({ target, ...given }) {
  const reviewed = useReviewed(
    (signal) => call("removed-records", target, signal),
    ({ records_max, removed_ms, former_configs }) => [records_max, removed_ms, former_configs],
  );
  const show = (removed) =>
    removed.records_max
      ? html`<${UndeleteForm} target=${target} removed=${removed} confirm=${reviewed.confirm} ...${given} />`
      : html`<p>There are no longer any records to bring back.</p>`;
  return html`<${Loaded} poll=${reviewed} show=${show} />`;
}

function UndeleteForm({ target, removed, confirm, onDone, close }) {
  const { topic } = target;
  const former = Object.entries(removed.former_configs).map(([name, value]) => `${name}=${value}`);
  const hold = former.length > 0 && `Retention is lower than before (${former.join(", ")}). The topic is on hold until you release it.`;
  async function undelete() {
    // The groups are read first, because the undeletion ends the list of removed offsets.
    const missed = await call("missed-records", target);
    await confirm();
    const { advice } = await call("undelete-records", target);
    close();
    onDone({ ...missed, advice, hold });
  }
  return html`<${Form} action="Undelete" onSubmit=${undelete}>
    <p>
      This brings back up to ${amount(removed)} of <strong>${topic}</strong> at their old offsets: all that was removed since
      ${" "}${dateTime(removed.removed_ms)}.
    </p>
    <${Note} text=${hold} />
  <//>`;
}

function Outcome({ groups, notes, advice, hold }) {
  const missed = (group) => sum(group.partitions, (each) => each.end_offset - each.start_offset);
  return html`<div class="notice good" role="status">
    <p>The records are back. ${advice} ${hold}</p>
    ${groups.map(
      (group) =>
        html`<p>
          Group ${group.group} may have missed ${plural(missed(group), "record")}. To read them, and to repeat what it has read since,
          stop it and run: <code>${group.command}</code>
        </p>`,
    )}
    ${notes.map((note) => html`<p>Groups may be missing from this list: ${note}.</p>`)}
  </div>`;
}
