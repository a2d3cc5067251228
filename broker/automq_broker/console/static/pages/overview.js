// The Overview page: current problems, the last hour's throughput, and the brokers.
import { call } from "../lib/api.js";
import { bytes, count, plural, rate, sum } from "../lib/format.js";
import { POLL_MS, usePoll } from "../lib/poll.js";
import { link } from "../lib/route.js";
import { html, useState, useVisitor } from "../lib/ui.js";
import { Badge, Card, Choice, Heading, Loaded, Note, Stats } from "../parts/blocks.js";
import { Chart } from "../parts/chart.js";
import { BrokerList, Zones } from "./brokers.js";

const HOUR_S = 3600;
const SPANS_S = { "5 min": 300, "15 min": 900, "1 hour": HOUR_S };
const OVERLAP_S = 30;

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

/** Fetches only new samples, and keeps those of brokers that have since died. `points` maps time → broker → [in, out]. */
async function load(signal, previous) {
  const points = previous?.points ?? new Map();
  const newest = Math.max(OVERLAP_S, ...points.keys());
  const response = await call("cluster", { view: "overview", since_s: newest - OVERLAP_S }, signal);
  for (const { node_id, load } of response.brokers) {
    for (const [time, ...rates] of load?.history ?? []) points.set(time, { ...points.get(time), [node_id]: rates });
  }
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
  const stats = [
    ["Produce", now(1), "written durably"],
    [
      "Fetch",
      now(2),
      plural(
        sum(loads, (load) => load.connections),
        "connection",
      ),
    ],
    ["Brokers", `${cluster.brokers.ACTIVE ?? 0} of ${brokers.length}`, "active"],
    ["Partitions", count(cluster.partitions), `in ${plural(cluster.topics, "topic")}, including internal`],
    ["Upload lag", bytes(sum(loads, (load) => load.upload_lag_bytes)), "not yet in the bucket"],
  ];
  return html`${problems.map((each) => notice(each, "bad"))}${warnings.map((each) => notice(each, "warn"))}
    <${Stats} items=${stats} />
    <${Throughput} points=${points} />
    <${Zones} brokers=${brokers} controller=${cluster.controller.node_id} />`;
}

const notice = ({ summary, advice, runbook }, tone) =>
  html`<p class="notice ${tone} problem">
    <strong>${summary}</strong><span>${advice}</span><a href=${link("runbook", { name: runbook })}>Runbook</a>
  </p>`;

export function Throughput({ points }) {
  const [span, setSpan] = useState("1 hour");
  const all = [...points.keys()].sort((a, b) => a - b);
  const times = all.filter((time) => time >= all.at(-1) - SPANS_S[span]);
  const total = (field) => times.map((time) => sum(Object.values(points.get(time)), (rates) => rates[field]));
  const spans = html`<${Choice} label="Time span" options=${Object.keys(SPANS_S)} value=${span} onChange=${setSpan} />`;
  return html`<${Card} title="Throughput" aside=${spans}>
    <${Chart} label="Throughput" names=${["Produce", "Fetch"]} data=${[times, total(0), total(1)]} format=${rate} />
  <//>`;
}
