"""Second copies: a leader sends the batches of copied partitions to one follower, which can take them over.

The follower holds a batch only until it is in the bucket. `metadata.durability` says which topics are copied, and
`metadata.copies` what the metadata store. Timers choose only the moment of a step, never its safety.

**Writing.** A copied batch goes to the WAL and to the follower in parallel. It becomes readable, is acknowledged and may
be uploaded only when both have it (`engine.produce.copy_queue`). So no client sees a batch that a takeover could drop. The
follower stores bytes and does no work for each batch (`store`). `backlog` uploads early to keep the copy small.

**Choosing a follower** (`leader`, `choice`). One procedure serves the start, a drain or stop of the follower, and its failure:

1. The leader opens a pairing with the next number (`feed`). The first request has the *floors*: the high watermarks of
   the partitions that have batches which are not in the bucket. From now on it awaits this follower too.
2. It sends those batches, the *backlog*, and uploads them at the same time. The follower is *complete* when either ends.
3. Only then does it submit SetFollower. The controller accepts only the current broker epoch and a higher number.
4. Only when the metadata show that commit does it stop awaiting lower numbers. A proposal with an unknown outcome stays
   awaited until a higher one is committed.

A follower frees a copy when the metadata show that its pairing is over. So the old copy stays until the new one is complete.
"No follower" is committed in the same way, when the bucket has the backlog. A process acknowledges no copied batch before
its first pairing is committed. Meanwhile, promised writes wait without offsets (`engine.produce.promises`).

**A follower's stop** (`engine.lifecycle.copy_hand_over`):

1. Its responses say that it is leaving, and its leaders choose others. A leader that stops itself dismisses it.
2. If a leader is silent, or the deadline is near, it *seals* that pairing: it confirms nothing more. It then saves the copy
   in the bucket (`engine.saved_copies`), which needs no controller.
3. If that leader is fenced before it has another follower, the controller's broker submits InheritCopy, and takes over.

**Takeover** (`engine.lifecycle.copy_takeover`):

1. After a few seconds of silence, the follower uploads its copy, without committing the objects. A new request from
   the leader ends the attempt.
2. The takeover is due when the controller grants it (`controller.active.takeover_grants`), or when the leader's broker
   epoch is revoked. The follower then seals the pairing, which is the whole fence.
3. If the objects still match the copy and the metadata, it submits CloseFromCopy. One commit adds them, and closes and
   reassigns the streams.
4. The old process exits, because the controller refuses all its commands.

That commit leaves the node's status, epoch and volume alone, so its other partitions fail over as they would without
copies. If the WAL is confirmed at a later epoch first, the pairing is void and the holder of the WAL recovers everything. That
holder therefore gives the follower some seconds first.

**The WAL afterwards** may have batches of the taken streams that were never acknowledged, or lack some that the follower
had. The node does not open those streams until it has trimmed all that it recovered (`engine.lifecycle.taken_streams`).
"""
