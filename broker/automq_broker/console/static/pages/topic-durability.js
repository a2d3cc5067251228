// A topic's durability and copies. It shows nothing if the brokers do not report one, or the user may not see the topic's configs.
import { call } from "../lib/api.js";
import { sentence } from "../lib/format.js";
import { POLL_MS, usePoll } from "../lib/poll.js";
import { html } from "../lib/ui.js";
import { Badge, Note } from "../parts/blocks.js";

const SETTLED_POLL_MS = 10_000;

export function TopicDurability({ topic }) {
  const { data, error } = usePoll(
    (signal) => call("topic-durability", { topic }, signal),
    (last) => (last.durability?.partitions_pending ? POLL_MS : SETTLED_POLL_MS),
  );
  if (!data?.durability) return null;
  const { wanted, effective, copies, followers } = data.durability;
  const lacksCopy = followers.length > 0 && copies === 1;
  const tone = effective === "regional" ? "good" : wanted === effective && !lacksCopy ? "plain" : "warn";
  return html`<p class="row ${error ? "stale" : ""}" role="group" aria-label="Durability">
      <${Badge} tone=${tone}>${sentence(effective)}<//><span class="muted">${sentence(data.meaning)}</span>
    </p>
    ${data.copies && html`<p class="muted ${error ? "stale" : ""}" role="group" aria-label="Copies">Copies: ${data.copies}</p>`}
    <${Note} text=${data.warning} />`;
}
