"""Merges and splits the S3 objects that hold records, so that each partition ends up in few large objects.

This is object compaction. It changes no live record, and drops deleted ones.

Kafka's log compaction by key is in `engine.cleaner`.

1. `compactor` starts a round. `planner` runs the pure planning functions in `objects` on a worker thread. Plans that
   merge crowded stream-set objects run before all others. `plan_limits` bounds the size of a plan.
2. `executor` carries out a plan in `output_groups` that fit its memory, and `input_reader` fetches their bytes.
   Ranges of at least 5 MiB are not fetched: `copier` has the store copy them.
   `txn_boundaries` splits merges that would hide a transaction that is missing from the checkpoints.
3. One `ReplaceObjects` command commits the whole plan.

Unreadable inputs go into `quarantine`. `compacted_topics` looks up the topic configs that affect planning.

`eraser` starts further plans, for the objects that still hold deleted records when the erasure deadline approaches.
`dead_bytes` finds those objects.

If the bucket keeps rejecting a plan's output, plans that free more space than they write run first, and
then the plan continues. It is dropped in their favour only if its inputs free more space than it has already stored.

Objects that mostly expire within three hours are not merged, unless the broker has very many ranges or the cluster very
many objects. A plan that is interrupted leaves orphans.
"""
