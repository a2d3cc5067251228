// Searches a topic in windows of offsets (backward, forward or as a live tail) and keeps a bounded number of records.
import { call } from "./api.js";
import { count } from "./format.js";
import { distance } from "./offset-gaps.js";
import { pause, POLL_MS } from "./poll.js";

const PAGE = 50;
const HELD_MAX = 1000;
const WINDOW_MAX = 20_000;
const SCANNED_MAX = 200_000;
const PARTITIONS_MAX = 1000;
const STALLS_MAX = 10;
const TAIL_MS = 1000;
const HELD_BACK = "an open transaction holds back newer records";

export class Search {
  records = [];
  notes = new Set();
  scanned = 0;
  skipped = 0;
  failure = null; // the error of the live tail's last attempt; the tail keeps retrying
  #topicId = null;
  #unread = null; // per partition, the offsets that are not in a window yet: {partition, start, end}
  #firstCount = null; // the partition count when the search began
  #window = []; // the unread part of the current window: [partition, start, end]

  /** `from` is newest, oldest, offset, time or live. */
  constructor({ topic, from, partition = null, offset, time, filter = {} }) {
    Object.assign(this, { topic, from, partition, offset, time, filter });
  }

  get hasMore() {
    return !this.#unread || this.#window.length > 0 || this.#unread.some(({ start, end }) => start < end);
  }

  /** Loads the next page, or runs the live tail until `signal` aborts. */
  async run(signal, changed) {
    this.#unread ??= (await this.#bounds(signal, changed)).map((row) => ({ ...row, start: this.#startOf(row) }));
    await (this.from === "live" ? this.#follow(signal, changed) : this.#page(signal, changed));
  }

  async #page(signal, changed) {
    if (this.records.length >= HELD_MAX) this.records = [];
    const [enough, limit] = [Math.min(HELD_MAX, this.records.length + PAGE), this.scanned + SCANNED_MAX];
    for (let width = PAGE; this.hasMore && this.records.length < enough && this.scanned < limit;) {
      if (this.#window.length === 0) this.#takeWindow(width);
      const scannedBefore = this.scanned;
      if (!(await this.#readWindow(signal, changed))) {
        this.#restart(changed);
        this.#unread = null;
        return this.run(signal, changed);
      }
      // Compaction leaves offset gaps of any size. They are cheap to read, so widen the window faster.
      width = this.scanned === scannedBefore ? width * 4 : Math.min(WINDOW_MAX, width * 2);
    }
  }

  async #follow(signal, changed) {
    while (!signal.aborted) {
      await pause(Math.max(this.failure ? POLL_MS : TAIL_MS, this.#unread.length * 10), signal);
      const failure = await this.#catchUp(signal, changed).catch((error) => error);
      if (signal.aborted) return;
      if (failure) this.#putWindowBack();
      if (!failure && !this.failure) continue;
      this.failure = failure;
      changed();
    }
  }

  async #catchUp(signal, changed) {
    const width = Object.values(this.filter).some(Boolean) ? WINDOW_MAX / 4 : PAGE * 4;
    this.#extend(await this.#bounds(signal, changed));
    const share = this.#share(width);
    for (const row of this.#unread) {
      const behind = Math.max(0, row.end - row.start - share);
      this.skipped += distance(row.gaps, row.start, row.start + behind);
      row.start += behind;
    }
    this.records = this.records.slice(0, HELD_MAX / 2);
    if (this.#window.length === 0) this.#takeWindow(width);
    await this.#readWindow(signal, changed);
  }

  /** Suspends each partition until its leader reports an end offset again, so that a leaderless one blocks no other. */
  #putWindowBack() {
    const starts = new Map(this.#window.splice(0));
    for (const row of this.#unread) row.end = row.start = starts.get(row.partition) ?? row.start;
  }

  /** Restarts the search after the topic was recreated. The old offsets are invalid, so all partitions count as new. */
  #restart(changed) {
    [this.records, this.#unread, this.#window, this.#firstCount] = [[], [], [], 0];
    this.notes.add("the topic was deleted and recreated: these are the new topic's records");
    changed();
  }

  /** Updates end offsets. A new partition is read from its start; one that had no leader is read from its end. */
  #extend(bounds) {
    const known = new Map(this.#unread.map((row) => [row.partition, row]));
    for (const row of bounds) {
      if (known.has(row.partition)) Object.assign(known.get(row.partition), { end: row.end, gaps: row.gaps });
      else this.#unread.push({ ...row, start: row.partition >= this.#firstCount ? row.start : row.end });
    }
  }

  async #bounds(signal, changed) {
    const asked = { topic: this.topic, time_ms: this.time, is_stable: true };
    const { topic_id, partitions } = await call("partitions", asked, signal);
    if (this.#unread && this.#topicId && topic_id !== this.#topicId) this.#restart(changed);
    this.#topicId = topic_id;
    this.#firstCount ??= partitions.length;
    const chosen = partitions.filter((row) => this.partition === null || row.partition === this.partition);
    if (chosen.length === 0) throw new Error(`the topic has only partitions 0 to ${partitions.length - 1}`);
    if (chosen.length > PARTITIONS_MAX)
      throw new Error(`choose a partition: at most ${count(PARTITIONS_MAX)} can be read at once`);
    const served = chosen.filter((row) => row.end !== null && (this.from !== "time" || row.at_time !== null));
    if (!this.#unread && served.length < chosen.length) this.notes.add("partitions without a leader are skipped");
    if (served.some((row) => row.held_back)) this.notes.add(HELD_BACK);
    else this.notes.delete(HELD_BACK);
    return served;
  }

  #startOf(row) {
    return Math.max(row.start, { offset: this.offset, time: row.at_time, live: row.end }[this.from] ?? 0);
  }

  /** Returns the most offsets of a window that one partition may use. Small partitions leave their rest to the others. */
  #share(width) {
    const sizes = this.#unread.map(({ start, end }) => Math.max(0, end - start)).sort((a, b) => b - a);
    let left = width;
    while (sizes.length > 1 && sizes.at(-1) < left / sizes.length) left -= sizes.pop();
    return Math.ceil(left / sizes.length);
  }

  #takeWindow(width) {
    const share = this.#share(width);
    for (const row of this.#unread.filter(({ start, end }) => start < end)) {
      const size = Math.min(share, row.end - row.start);
      const first = this.from === "newest" ? row.end - size : row.start;
      this.#window.push([row.partition, first, first + size]);
      if (this.from === "newest") row.end -= size;
      else row.start += size;
    }
  }

  /** Returns false if the topic was recreated. The live tail also learns that from its next bounds. */
  async #readWindow(signal, changed) {
    const limit = this.scanned + SCANNED_MAX;
    for (let stalls = 0; this.#window.length > 0 && this.records.length < HELD_MAX && this.scanned < limit;) {
      const began = performance.now();
      const asked = { topic: this.topic, topic_id: this.#topicId, ranges: this.#window, filter: this.filter };
      const step = await call("records", asked, signal);
      if (step.is_recreated) return false;
      stalls = String(step.ranges) === String(this.#window) ? stalls + 1 : 0;
      if (stalls > STALLS_MAX) throw new Error("the brokers returned no records; a quota may be throttling this user");
      this.#add(step);
      changed();
      // Pause for as long as the step took, so that a search uses at most half of the broker's time.
      await pause(stalls ? TAIL_MS : performance.now() - began, signal);
    }
    return true;
  }

  #add({ ranges, scanned, notes, records }) {
    const direction = this.from === "newest" || this.from === "live" ? -1 : 1;
    this.#window = ranges;
    this.scanned += scanned;
    for (const note of notes) this.notes.add(note);
    this.records = interleaved([...this.records, ...records], direction);
  }
}

/** Merges partitions by timestamp. Producers set timestamps, so records of one partition stay in offset order. */
function interleaved(records, direction) {
  const stacks = new Map(records.map((record) => [record.partition, []]));
  for (const record of records.sort((a, b) => direction * (b.offset - a.offset))) stacks.get(record.partition).push(record);
  records.sort((a, b) => direction * (a.timestamp - b.timestamp || a.offset - b.offset));
  return records.map((record) => stacks.get(record.partition).pop());
}
