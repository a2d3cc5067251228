"""The broker's data path: appends to the WAL, serves reads, uploads to the bucket, and maintains the stored objects.

`engine.Engine` creates and connects all components from `dependencies` and `config`. A stream is the log of one
partition, and `partition.Partition` is a stream that this broker has open.

- `lifecycle` starts and stops the engine, and takes over the WAL of a dead broker.
- `partitions` tracks which partitions this broker leads.
- `produce` appends batches, and `producer_state` loads the state of idempotent producers.
- `fetch` reads batches from the tail cache, the WAL or the bucket (`remote`). `txn_index` finds aborted transactions,
  and `shares` serves share groups.
- `copies` sends the batches of some partitions to a follower, and holds those of other brokers.
- `wal` recovers, trims and monitors the WAL. `upload` copies its batches to the bucket.
- `retention`, `object_compaction` and `cleaner` delete, merge and compact stored data in the background.

`data_store` retries bucket calls. `task_supervisor` owns the background tasks and ends the process if one fails.
"""
