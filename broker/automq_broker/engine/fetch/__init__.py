"""The read path: serves fetches and timestamp lookups from the in-memory cache, the WAL or the bucket.

1. `reader.Reader.read_now` serves records from the tail cache.
2. For any other partition, a fetch starts or joins a read in `pending_reads` and waits up to 3 s. The read outlives the
   fetch. A later fetch takes its result with fresh watermarks, unless the partition has moved or a source object was
   replaced. After 5 s a read no longer delays other partitions' records. A failed read is retried every 5 s.
3. Records that were evicted and are not in the bucket yet come from the WAL (`engine.wal.reader`). Older records come
   from the bucket (`engine.remote`), whose planner chooses the partitions of a response. `limits` makes partitions
   whose records are interleaved in the WAL advance together, so that one device read serves all of them.
4. A read_committed fetch stops at the last stable offset, and `engine.txn_index` lists its aborted transactions.

Results are memory views, which are written to the socket without being joined. `read_replica` reads partitions that
other brokers lead, `offset_for_time` serves ListOffsets by timestamp, and `rewinds` corrects the positions of consumers
whose topic was recreated or swapped.
"""
