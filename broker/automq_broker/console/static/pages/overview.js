// The Overview page: current problems, the last hour's throughput, and the brokers.
import { call } from "../lib/api.js";
import { bytes, clock, count, plural, rate, sum } from "../lib/format.js";
import { POLL_MS, usePoll } from "../lib/poll.js";
import { link } from "../lib/route.js";
import { html, useState, useVisitor } from "../lib/ui.js";
import { Badge, brokersNamed, Card, Choice, Heading, Incomplete, Loaded, Note, Stats } from "../parts/blocks.js";
import { Chart } from "../parts/chart.js";
import { BrokerList, Zones } from "./brokers.js";

const HOUR_S = 3600;
const SPANS_S = { "5 min": 300, "15 min": 900, "1 hour": HOUR_S };
const OVERLAP_S = 30;
const STEP_S = 5;

export function Overview() {
  const { why_no_cluster: reason, why_no_kafka } = useVisitor();
  if (!reason) return html`<${Cluster} />`;
  return html`<${Heading} title="Overview" /><${Note} text=${reason} />${!why_no_kafka && html`<${BrokerList} />`}`;
}

export const useOverview = () =>
  usePoll(load, ({ cluster, brokers }) => Math.max(POLL_MS, cluster.partitions / 3, brokers.length * 100));

function Cluster() {
  const poll = useOverview();
  return html`<${Heading} title="Overview" about=${poll.data && `Cluster ${poll.data.cluster.cluster_id}`}>
      <span role="status">${poll.data && health(poll)}</span>
    <//>
    <${Loaded} poll=${poll} show=${body} />`;
}

/**
 * Fetches only new samples, and keeps those of brokers that have since died. `points` maps a time to `rates`, which are
 * [in, out] by broker, and to `leaders`, the brokers whose rates the total needs.
 */
async function load(signal, previous) {
  const points = previous?.points ?? new Map();
  const newest = Math.max(OVERLAP_S, ...points.keys());
  const response = await call("cluster", { view: "overview", since_s: newest - OVERLAP_S }, signal);
  const all = response.brokers.map(({ node_id }) => node_id);
  for (const { node_id, load } of response.brokers) {
    for (const [time, ...rates] of load?.history ?? []) {
      const known = points.get(time);
      const leaders = load.leaders.findLast(([since]) => since <= time)?.[1] ?? known?.leaders ?? all;
      points.set(time, { rates: { ...known?.rates, [node_id]: rates }, leaders });
    }
  }
  // Wait for a broker whose newest sample is about to be taken.
  const latest = response.brokers.map(({ load }) => load?.history.at(-1)?.[0] ?? 0);
  if (latest.includes(Math.max(...latest) - STEP_S)) points.delete(Math.max(...latest));
  for (const time of points.keys()) if (time < newest - HOUR_S) points.delete(time);
  return { ...response, points };
}

function health({ data: { problems }, error }) {
  if (error) return html`<${Badge} tone="bad">Disconnected<//>`;
  if (problems.length) return html`<${Badge} tone="bad">${plural(problems.length, "problem")}<//>`;
  return html`<${Badge} tone="good">Healthy<//>`;
}

function body({ cluster, brokers, problems, warnings = [], points }) {
  const loads = brokers.map(({ load }) => load).filter(Boolean);
  const now = (field) => rate(points.size ? sum(loads, ({ history }) => history.at(-1)?.[field]) : null);
  const serving = brokers.filter(({ status, partitions_open }) => status === "ACTIVE" || partitions_open > 0);
  const without = (has) => serving.filter(({ load }) => !has(load)).map(({ node_id }) => node_id);
  const marked = (note, has) => html`${note}<${Incomplete} lacking=${without(has)} />`;
  const hasRates = (load) => load && (load.history.length > 0 || !points.size);
  const connections = sum(loads, (load) => load.connections);
  const stats = [
    ["Produce", now(1), marked("written durably", hasRates)],
    ["Fetch", now(2), marked(plural(connections, "connection"), hasRates)],
    ["Brokers", `${cluster.brokers.ACTIVE ?? 0} of ${brokers.length}`, "active"],
    ["Partitions", count(cluster.partitions), `in ${plural(cluster.topics, "topic")}, including internal`],
    ["Upload lag", bytes(sum(loads, (load) => load.upload_lag_bytes)), marked("not yet in the bucket", Boolean)],
  ];
  return html`${problems.map((each) => notice(each, "bad"))}${warnings.map((each) => notice(each, "warn"))}
    <${Stats} items=${stats} />
    <${Throughput} points=${points} />
    <${Zones} brokers=${brokers} controller=${cluster.controller.node_id} />`;
}

const notice = ({ summary, advice, runbook, details = [] }, tone) =>
  html`<p class="notice ${tone} problem">
    <strong>${summary}</strong>${details.map((each) => html`<span class="detail">${each}</span>`)}
    <span>${advice}</span><a href=${link("runbook", { name: runbook })}>Runbook</a>
  </p>`;

export function Throughput({ points }) {
  const [span, setSpan] = useState("1 hour");
  const last = Math.max(...points.keys());
  const times = [];
  for (let time = Math.max(Math.min(...points.keys()), last - SPANS_S[span]); time <= last; time += STEP_S) times.push(time);
  const lackingAt = (time) => points.get(time)?.leaders.filter((id) => !points.get(time).rates[id]);
  const isWhole = (time) => lackingAt(time)?.length === 0;
  const total = (field) =>
    times.map((time) => (points.has(time) ? sum(Object.values(points.get(time).rates), (rates) => rates[field]) : null));
  const gaps = times.filter((time) => !isWhole(time));
  const lacking = gaps.flatMap((time) => lackingAt(time) ?? []);
  const gapNote = () =>
    html`<p class="muted gaps">
      The shaded parts between ${clock(gaps[0] * 1000)} and ${clock(gaps.at(-1) * 1000)} lack the samples
      of ${lacking.length ? brokersNamed(lacking) : "a broker that was down"}. A broker loses its samples when it restarts.
    </p>`;
  const spans = html`<${Choice} label="Time span" options=${Object.keys(SPANS_S)} value=${span} onChange=${setSpan} />`;
  return html`<${Card} title="Throughput" aside=${spans}>
    <${Chart} label="Throughput" names=${["Produce", "Fetch"]} data=${[times, total(0), total(1)]} format=${rate}
      partial=${times.map((time) => !isWhole(time))} />
    ${gaps.length > 0 && gapNote()}
  <//>`;
}
