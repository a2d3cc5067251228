// Sizes and rates of topics, or of one topic's partitions, from the counters of all brokers.
import { call } from "./api.js";
import { pause, POLL_MS, usePoll } from "./poll.js";
import { useVisitor } from "./ui.js";

// A rate needs two samples of a counter. The first load takes both, so that pages never show sizes without rates.
const FIRST_INTERVAL_MS = 500;

/**
 * Returns a Map by topic name, or by partition number as a string, and null until the first load has finished.
 * A row's `lacking` has the brokers whose share is missing. The Map is empty if the load fails or the user may not describe the cluster.
 */
export function useSizes(topic = "") {
  const isAllowed = !useVisitor().why_no_cluster;
  async function sample(signal, previous) {
    const { reports, partitions, lacking = [] } = await call("cluster", { view: "sizes", topic }, signal);
    return { partitions, ...added(reports, lacking, previous) };
  }
  async function load(signal, previous) {
    if (previous) return sample(signal, previous);
    const first = await sample(signal);
    await pause(FIRST_INTERVAL_MS, signal);
    return sample(signal, first);
  }
  const { data, error } = usePoll(isAllowed ? load : () => null, (last) => Math.max(POLL_MS, last?.partitions ?? 0));
  return data?.totals ?? (error || !isAllowed ? new Map() : null);
}

/** Adds up the brokers' rows. A rate is NaN if a counter is new or has restarted since the `previous` sum. */
export function added(reports, lacking, previous) {
  const [now, counters, totals] = [performance.now(), new Map(), new Map()];
  const perSecond = (bytes) => (bytes >= 0 ? (bytes * 1000) / (now - previous.now) : NaN);
  for (const [broker, report] of Object.entries(reports)) {
    for (const [name, [size, waiting, bytesIn, bytesOut, offsets]] of report?.rows ?? []) {
      const [inBefore, outBefore] = previous?.counters.get(`${broker}/${name}`) ?? [];
      counters.set(`${broker}/${name}`, [bytesIn, bytesOut]);
      const row = { size, waiting, offsets, in: perSecond(bytesIn - inBefore), out: perSecond(bytesOut - outBefore) };
      for (const field in row) row[field] += totals.get(name)?.[field] ?? 0;
      totals.set(name, row);
    }
  }
  for (const [name, ids] of lacking) totals.set(name, { ...totals.get(name), lacking: ids });
  return { now, counters, totals };
}

/** Returns the brokers whose share any of these rows lacks. */
export const lackingIn = (rows) => [...new Set(rows.flatMap((row) => row?.lacking ?? []))];
