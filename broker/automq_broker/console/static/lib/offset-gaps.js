// Counts offsets without those that a partition has skipped after a recovery.
import { sum } from "./format.js";

/** Returns `end - start` without the offsets in `gaps`, which are [start, end] pairs or undefined. */
export const distance = (gaps, start, end) =>
  end - start - sum(gaps ?? [], ([low, high]) => Math.max(0, Math.min(end, high) - Math.max(start, low)));
