"""Handlers of the read APIs: Fetch, ListOffsets and OffsetForLeaderEpoch.

The path of a Fetch:

1. If read replicas are enabled, `read_replica` receives the request first. It redirects lagging consumers, or reads
   partitions that other brokers lead (`engine.fetch.read_replica`).
2. `fetch.handle` passes the request to `fast_path`, which serves a consumer that is up to date in one loop over the
   tail index. Under load it first pauses for some milliseconds (`handlers.fetch_pacing`).
3. For any other consumer, `partition_response` fills each partition's row from the tail cache (`engine.fetch.reader`),
   within the byte budget of `partition_request`.
4. For each partition whose records are not in memory, the fetch starts or joins a read in `engine.fetch.pending_reads`,
   and waits up to 3 s. The read outlives the fetch, so that a later fetch can take its result.
5. If there is less than min_bytes, the fetch waits for new records (`long_poll`).
6. The records go to the socket as memory views, without being joined.

A request for thousands of partitions takes the same steps in `parts`, and other work runs in between.
"""
