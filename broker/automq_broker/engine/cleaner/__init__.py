"""The log cleaner: compacts topics by key (`cleanup.policy=compact`) by rewriting their objects in the bucket.

1. `cleaner.Cleaner` asks `dirty_range` for each partition's dirty range, and `object_plans.log_cleaning_plan.judge` decides
   whether a pass is due. The range ends below the last stable offset of the data in the bucket. `forced_uploads` first
   uploads records whose `max.compaction.lag.ms` requires it.
2. `object_split` moves the due streams out of shared objects into objects of their own.
3. `cleaning_pass` feeds blocks to `object_plans.log_cleaning.Cleaning` in a child process (`adapters.process.worker_process`):
   first the dirty range into `object_plans.key_map`, then the whole log through the filter. While producers are active, the
   pass pauses between pieces (`throttle`) and yields the CPU within them (`adapters.process.yielding`).
4. One `ReplaceObjects` commit replaces each object, oldest first, so that no tombstone or transaction marker is removed
   before the records that it cancels. An emptied batch keeps its header, so offset ranges have no gaps.

Internal topics have a second `Cleaner` with a fixed policy, which `internal_topics` schedules.

Limits:

- A pass reads the dirty range twice, and the rest once.
- A batch that cannot be parsed or is too large to decompress stays whole, and so do all tombstones after it.
- Fetch up to version 10 gets only the last of several empty batches, because kafka-go cannot skip more.
- At `transaction.version` 0 the cleaner's position is not stored, so each restart or move costs a full pass.
"""
