// The groups that the user may see, with their lag: all of them, or those of one topic.
import { call } from "../lib/api.js";
import { count, plural } from "../lib/format.js";
import { paceFor, usePoll } from "../lib/poll.js";
import { link } from "../lib/route.js";
import { html } from "../lib/ui.js";
import { Badge, Card, Heading, Loaded, Note } from "../parts/blocks.js";
import { Sparkline } from "../parts/chart.js";
import { number, Table, text } from "../parts/table.js";
import { DeletedGroups } from "./undo-reset.js";

const TREND_POINTS = 60;
const HIDDEN = "No groups that you may describe. Others are hidden without the DESCRIBE permission on the cluster.";
const TONES = { Stable: "good", Empty: "plain", Dead: "plain" };

export const stateBadge = (state) => html`<${Badge} tone=${TONES[state] ?? "warn"}>${state}<//>`;
/** Formats the field `name` of a row, or else its lower bound. Returns null if neither is known. */
export function figure(row, name, format) {
  const least = row[`${name}_at_least`];
  if (row[name] != null) return format(row[name]);
  return least == null ? null : `at least ${format(least)}`;
}

export const lagColumn = number(
  "Lag",
  (row) => row.lag ?? row.lag_at_least ?? null,
  (_, row) => html`${figure(row, "lag", count) ?? "unknown"}<${Sparkline} values=${row.trend} />`,
);

/** Returns the rows, each with `trend`: its recent lag values, continued from the previous poll. */
export function withTrends(rows, before, keyOf) {
  const trends = new Map(before?.map((row) => [keyOf(row), row.trend]));
  return rows.map((row) => ({
    ...row,
    trend: (trends.get(keyOf(row)) ?? []).concat(row.lag ?? []).slice(-TREND_POINTS),
  }));
}

const COLUMNS = [
  text(
    "Group",
    (row) => row.name,
    (name) => html`<a href=${link("group", { name })}>${name || "(no name)"}</a>`,
  ),
  text("State", (row) => row.state, stateBadge),
  text("Type", (row) => row.type),
  text("Topics", (row) => row.topics.join(", ")),
  lagColumn,
];

function useGroups(name, request) {
  async function load(signal, previous) {
    const response = await call(name, request, signal);
    return { ...response, groups: withTrends(response.groups, previous?.groups, (row) => row.name) };
  }
  return usePoll(load, ({ partitions, groups }) => paceFor(partitions + groups.length));
}

function groupTable(poll, columns, empty) {
  const show = ({ groups, notes, may_be_hidden: mayBeHidden }) =>
    html`${notes.map((note) => html`<${Note} text="Groups may be missing: ${note}" />`)}
      <${Card}>
        <${Table}
          label="Groups"
          columns=${columns}
          rows=${groups}
          empty=${notes.length ? "No groups can be listed at the moment." : mayBeHidden ? HIDDEN : empty}
          searchable
          sorted
        />
      <//>`;
  return html`<${Loaded} poll=${poll} show=${show} />`;
}

export function Groups() {
  const poll = useGroups("groups", {});
  return html`<${Heading} title="Groups" about=${poll.data && plural(poll.data.groups.length, "group")} />
    ${groupTable(poll, COLUMNS, "No groups yet.")}
    <${DeletedGroups} />`;
}

export function TopicGroups({ topic }) {
  const columns = [...COLUMNS.slice(0, 3), { ...lagColumn, title: "Lag in this topic" }];
  return groupTable(useGroups("topic-groups", { topic }), columns, "No group has committed an offset in this topic.");
}
