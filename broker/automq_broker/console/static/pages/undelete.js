// A topic's removed records, with the form that brings them back and lists the groups that have missed them.
import { call } from "../lib/api.js";
import { connectionOptions } from "../lib/commands.js";
import { bytes, dateTime, plural, sum } from "../lib/format.js";
import { SLOW_POLL_MS, usePoll } from "../lib/poll.js";
import { useReviewed } from "../lib/reviewed.js";
import { html, useState, useVisitor } from "../lib/ui.js";
import { Badge, Loaded, Note } from "../parts/blocks.js";
import { Action, Form } from "../parts/forms.js";

const amount = (removed) => `${plural(removed.records_max, "record")} (${bytes(removed.size_bytes)})`;

export function TopicRemoved({ topic, action, onUndeleted }) {
  const { data, refresh } = usePoll(
    (signal) => call("removed-records", { topic }, signal),
    () => SLOW_POLL_MS,
  );
  const [outcome, setOutcome] = useState(null);
  function done(result) {
    setOutcome(result);
    refresh();
    onUndeleted();
  }
  return html`${outcome && html`<${Outcome} ...${outcome} />`}
  ${!outcome && data?.records_max === 0 && html`<${StillMissed} topic=${topic} />`}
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
  const hold = former.length > 0 && `Retention was ${former.join(", ")} and is lower now, so the topic is on hold until you release it.`;
  const options = connectionOptions(useVisitor());
  async function undelete() {
    // The groups are read first, because the undeletion ends the list of removed offsets.
    const missed = await call("missed-records", { ...target, options });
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
  const withCode = advice.split("`").map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));
  return html`<div class="notice good" role="status">
    <p>The records are back. ${withCode} ${hold}</p>
    <${MissedGroups} groups=${groups} notes=${notes} />
  </div>`;
}

/** The groups that have not been rewound since an undeletion. */
function StillMissed({ topic }) {
  const options = connectionOptions(useVisitor());
  const { data } = usePoll(
    (signal) => call("missed-records", { topic, options }, signal),
    () => SLOW_POLL_MS,
  );
  if (!data?.groups.length) return null;
  return html`<div class="notice warn" role="group" aria-label="Missed records"><${MissedGroups} ...${data} /></div>`;
}

function MissedGroups({ groups, notes }) {
  const missed = (group) => sum(group.partitions, (each) => each.records_max);
  return html`${groups.map(
    (group) =>
      html`<p>
        Group ${group.group} may have missed ${plural(missed(group), "record")}. To read them, and to repeat what it has read since,${" "}
        stop it and run: <code>${group.command}</code>
      </p>`,
  )}
  ${notes.map((note) => html`<p>Groups may be missing from this list: ${note}.</p>`)}`;
}
