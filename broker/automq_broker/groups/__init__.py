"""The group coordinator's state machines: classic, consumer, share and streams groups, and their committed offsets.

The code is pure. Its inputs are requests (`messages`), each with a token for the waiting caller, and the time (`Now`).
Its outputs are effects: `Reply` responds to a token exactly once, and `Append` requests a durable write, whose outcome
comes back through `on_appended`. It knows no sockets, event loop or log; only the record codecs know wire formats.

1. `handlers.groups` passes a request to `coordinators.groups.GroupCoordinators`, which finds the partition of
   `__consumer_offsets` and its `coordinator.Coordinator`.
2. `dispatch` routes it by group type. A classic rebalance starts in `classic.rebalance.prepare`. The other types handle
   heartbeats in order, and decide those that arrive together in one `modern.batch.EventBatch`. Partitions and Streams
   tasks change owner in `modern.reconciliation`.
3. `coordinators.writer.PartitionWriter` appends the records, and the response follows once they are durable.

`offset_manager` handles commits and fetches. `committed_offsets` keeps transactional offsets apart until their marker
arrives. `expiration` deletes groups. `saved_offsets` keeps the offsets of topics that are in the trash, and
`former_offsets` those that a reset or a deletion has replaced.

`history` remembers a group's last minutes. Commands and the console compute its lag with `lag`, and explain it with
`lag_causes`.

Invariants: a group has one generation at a time; the leader is a member; no reply is sent before the records that it
depends on are durable; the state rebuilt from the records equals the durable part of the live state.
"""
