"""`automq topic import`: copies one topic of a restore point into a running cluster. `metadata.imports` tells the protocol.

- `source` chooses the topic, and packs the ranges that are still missing into new objects.
- `writer` stores those objects with the new topic's ids, and aborts the transactions that were open at the point.
- `run` reports them to the cluster in order. It keeps no state of its own, so runs may be killed, and may overlap.

Objects are never shared with the source, because their indexes name its streams.
"""
