"""Rewrites the S3 objects that hold deleted records beside live ones, so that the records leave the bucket by a deadline.

The metadata does not say when an object's first record was deleted. The eraser uses a lower bound: the object's creation,
or the last scan that found the object without deleted records, whichever is later. A restarted broker takes the time of
that scan from the keyspace `ERASED_UNTIL`. So a restart can only bring a rewrite forward, and never to a time at which
the object itself is younger than the usual wait.

The deadline of hidden records counts from their hiding. So while there are any, a scan counts as that old.
"""

import asyncio
import contextlib
import logging
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.engine.config import MIB, EngineConfig
from automq_broker.engine.object_compaction.compactor import Compactor
from automq_broker.engine.object_compaction.dead_bytes import DeadBytesFinder, Scan
from automq_broker.engine.txn_index.index import has_transactions
from automq_broker.kernel.errors import NotMine, Retry
from automq_broker.kernel.ids import NodeId, ObjectId, Offset, StreamId
from automq_broker.kernel.steps import Steps
from automq_broker.metadata import hidden
from automq_broker.metadata.commands import CATCH_UP
from automq_broker.metadata.keyspaces import ERASED_UNTIL, LAST_ERASURE
from automq_broker.metadata.rows import NO_NODE, NodeStatus, StreamRow
from automq_broker.object_plans.compaction_erasure import Unerased, due_now, plan_erasure
from automq_broker.object_plans.object_compaction import plan_apart
from automq_broker.ports import Clock, Metadata, Workers

log = logging.getLogger("automq.compact")

BYTES_PER_S: Final = 16 * MIB
"""The rate of one broker's scheduled rewrites. They start earlier if there is more to rewrite."""

_RESERVE_SHARE: Final = 8
"""The last eighth of the deadline is reserved for retries and outages."""

_SCANS_PER_DEADLINE: Final = 32
_SCAN_INTERVAL_S_MAX: Final = 3600.0
_FIRST_SCAN_S: Final = 60.0
_STORES_PER_DEADLINE: Final = 16

_DELETE_ROUNDS: Final = 3
"""The garbage collector may need one round to notice an object and one to delete it, and its intervals have jitter."""

_REQUESTED: Final = "requested.ms"
_TRIES: Final = 5
"""The limit for rewrites of one object on request. Each can lose against a merge or the log cleaner."""


class ObjectEraser:
    """Removes deleted records from live objects within automq.erasure.deadline.ms.

    A broker is responsible for the objects that it wrote, and the controller also for those of brokers that are not active.
    """

    def __init__(
        self,
        *,
        metadata: Metadata,
        compactor: Compactor,
        workers: Workers,
        config: EngineConfig,
        clock: Clock,
        node_id: NodeId,
    ) -> None:
        self._metadata = metadata
        self._compactor = compactor
        self._workers = workers
        self._config = config
        self._clock = clock
        self._node_id = node_id
        self._finder = DeadBytesFinder(metadata, compactor.reads)
        self._configured_ms = config.erasure_deadline_ms
        self._reconfigured = asyncio.Event()
        self._scanned_ms: dict[NodeId, int] = {}
        """When the last scan began, for each writer whose objects it covered."""
        self._since_ms: dict[ObjectId, int] = {}
        """The objects with deleted records that are live or wait for the garbage collector; see `Unerased.since_ms`."""
        self._newest_first: list[ObjectId] = []

    def configure(self, deadline_ms: int) -> None:
        """Apply a new value of automq.erasure.deadline.ms."""
        if deadline_ms != self._configured_ms:
            self._configured_ms = deadline_ms
            self._reconfigured.set()

    @property
    def delete_delay_ms(self) -> int:
        """The longest time that the garbage collector needs to delete a replaced object."""
        return self._config.delete_grace_ms + int(_DELETE_ROUNDS * self._config.delete_interval_s * 1000)

    @property
    def deadline_ms(self) -> int:
        """The effective deadline, of which the garbage collector takes at most half."""
        return max(self._configured_ms, 2 * self.delete_delay_ms)

    @property
    def wait_ms(self) -> int:
        """How long an object with deleted records waits for its rewrite."""
        return self.deadline_ms - self.delete_delay_ms - self.deadline_ms // _RESERVE_SHARE

    @property
    def hidden_ms_max(self) -> int:
        """How long removed records may stay hidden, so that their objects can still be rewritten in time."""
        return self.wait_ms - self.deadline_ms // _RESERVE_SHARE

    @property
    def requested_ms(self) -> int:
        """The time of the last erasure of the whole cluster, or 0."""
        return LAST_ERASURE.read(self._metadata.state).get(_REQUESTED, 0)

    def oldest_age_ms(self) -> int:
        """Return an upper bound for the age of the oldest deletion that the last scan found and that is not erased, or 0."""
        state = self._metadata.state
        while self._newest_first:
            oldest = self._newest_first[-1]
            if oldest in state.object_entries or oldest in state.deleting_entries:
                return max(0, self._clock.now_ms() - self._since_ms[oldest])
            self._newest_first.pop()
        return 0

    @property
    def _interval_s(self) -> float:
        return min(self.deadline_ms / 1000 / _SCANS_PER_DEADLINE, _SCAN_INTERVAL_S_MAX)

    async def run(self) -> None:
        """Scan at every interval and after each change of the deadline, and rewrite the objects that are due, forever."""
        pause_s = min(self._interval_s, _FIRST_SCAN_S)
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await self._reconfigured.wait()
            self._reconfigured.clear()
            began = self._clock.monotonic()
            try:
                await self.run_once()
            except (NotMine, Retry) as refusal:  # no controller, or this broker is fenced
                log.info("erasure postponed", extra={"reason": str(refusal)})
            pause_s = self._interval_s - (self._clock.monotonic() - began)

    async def run_once(self) -> None:
        """Scan once, and rewrite as many due objects as the rate allows in one interval."""
        waiting = await self._find_waiting()
        # Quarantined objects stay in the age, and are rewritten once the compactor can read them again.
        skipped = self._compactor.quarantined()
        now_ms, wait_ms, bytes_max = self._clock.now_ms(), self.wait_ms, int(BYTES_PER_S * self._interval_s)

        def choose() -> list[ObjectId]:
            readable = [each for each in waiting if each.object_id not in skipped]
            return due_now(readable, now_ms=now_ms, wait_ms=wait_ms, bytes_per_s=BYTES_PER_S, bytes_max=bytes_max)

        if waiting and (due := await self._workers.run(choose)):
            await self._rewrite(due, is_paced=True)

    async def erase_now(self, *, of_all_brokers: bool = False) -> dict[ObjectId, str]:
        """Rewrite the objects that hold records which are deleted now, at full speed, and check the result.

        Returns the live objects that still hold such records, each with the reason. The replaced objects still wait for
        the garbage collector. Without `of_all_brokers`, only this broker's share of the objects is covered.
        """
        if of_all_brokers:
            await self._metadata.submit(LAST_ERASURE.command({_REQUESTED: self._clock.now_ms()}))
        scan = await self._finder.scan(lambda writer: of_all_brokers or self._is_responsible_for(writer))
        left = scan.with_dead_ranges
        for tries in range(_TRIES + 1):
            # A concurrent merge may have copied deleted batches, so the first ranges are looked up again.
            left = await run_sliced(self._live(left))
            left |= await self._finder.uncut(scan.starts, left)
            if not left:
                return {}
            if tries < _TRIES:
                await self._rewrite(sorted(left - self._compactor.quarantined() if tries else left), is_paced=False)
        return dict.fromkeys(left, "other rewrites keep interrupting this one") | self._compactor.unreadable(left)

    async def partly_deleted(self) -> dict[StreamId, Offset]:
        """Return the streams whose first batch keeps deleted records, each with that batch's end offset."""
        return await self._finder.partly_deleted((await self._finder.scan(lambda _: True)).starts)

    def _live(self, object_ids: Iterable[ObjectId]) -> Steps[set[ObjectId]]:
        found = set()
        for object_id in object_ids:
            if object_id in self._metadata.state.object_entries:
                found.add(object_id)
            yield 1
        return found

    def _is_responsible_for(self, writer: NodeId) -> bool:
        if writer == self._node_id:
            return True
        node = self._metadata.state.nodes.get(writer)
        return self._metadata.is_active_controller and (node is None or node.status is not NodeStatus.ACTIVE)

    async def _find_waiting(self) -> list[Unerased]:
        """Return the live objects with deleted records, the oldest first, and update the age and `ERASED_UNTIL`."""
        began_ms = self._clock.now_ms()
        await self._metadata.submit(CATCH_UP)  # SAFETY: the scan must see every deletion before `began_ms`
        state = self._metadata.state
        clean_ms = await run_sliced(hidden.earliest_ms(state, began_ms))  # ORDER: before the scan, as they may expire
        # An object that a restore point has pinned counts only once it is unpinned. Its writer is then NO_NODE.
        writers = set(filter(self._is_responsible_for, map(NodeId, (*state.nodes, *state.range_counts, NO_NODE))))
        scan = await self._finder.scan(writers.__contains__)
        known = await run_sliced(self._live(self._since_ms)) | scan.with_dead_ranges
        dead = known | await self._finder.uncut(scan.starts, known)
        floors_ms = {writer: self._floor_ms(writer, began_ms) for writer in writers}
        since_ms, waiting, erased_ms = await run_sliced(self._dated(scan, dead, floors_ms, began_ms))
        erased_ms = {writer: min(time_ms, clean_ms) for writer, time_ms in erased_ms.items()}
        newest_first = sorted(since_ms, key=since_ms.__getitem__, reverse=True)
        self._since_ms, self._newest_first, self._scanned_ms = since_ms, newest_first, dict.fromkeys(writers, clean_ms)
        await self._store(erased_ms)
        return sorted(waiting)

    def _floor_ms(self, writer: NodeId, now_ms: int) -> int:
        """Return the earliest time at which a record can have been deleted from an object that no scan has reported.

        In a cluster that has just been upgraded, the deadline of all earlier deletions starts now.
        """
        times = self._scanned_ms.get(writer), ERASED_UNTIL.get(self._metadata.state, writer)
        return max((each for each in times if each is not None and each <= now_ms), default=now_ms)

    def _dated(
        self, scan: Scan, dead: Collection[ObjectId], floors_ms: Mapping[NodeId, int], began_ms: int
    ) -> Steps[tuple[dict[ObjectId, int], list[Unerased], dict[NodeId, int]]]:
        """Return the new `_since_ms`, the live objects among them, and each writer's value for `ERASED_UNTIL`."""

        def dated(object_id: ObjectId, writer: NodeId, not_before_ms: int) -> int:
            if object_id in self._since_ms:
                return min(self._since_ms[object_id], began_ms)
            is_wrong_clock = not_before_ms > self._clock.now_ms()
            return floors_ms[writer] if is_wrong_clock else max(floors_ms[writer], not_before_ms)

        since_ms, waiting = {}, []
        erased_ms: dict[NodeId, int] = {}
        for object_id, row in scan.rows.items():
            erased_ms.setdefault(row.node_id, began_ms)
            if object_id in dead:
                since_ms[object_id] = time_ms = dated(object_id, row.node_id, row.created_ms)
                waiting.append(Unerased(time_ms, object_id, scan.live_bytes[object_id]))
                erased_ms[row.node_id] = min(erased_ms[row.node_id], time_ms)
            yield 2
        for object_id in map(ObjectId, list(self._metadata.state.deleting_entries)):
            state = self._metadata.state
            if (released := state.object_or_deleting(object_id)) is not None and released.node_id in floors_ms:
                since_ms[object_id] = dated(object_id, released.node_id, state.deleting_entries[object_id][0])
            yield 5
        return since_ms, waiting, erased_ms

    async def _store(self, erased_ms: Mapping[NodeId, int]) -> None:
        """Update `ERASED_UNTIL`. COST: small changes wait, so an idle broker rarely commits."""
        stored, step_ms = ERASED_UNTIL.read(self._metadata.state), self.deadline_ms // _STORES_PER_DEADLINE
        changed: dict[int, int] = {
            writer: time_ms
            for writer, time_ms in erased_ms.items()
            if writer not in stored or abs(time_ms - stored[writer]) >= step_ms
        }
        if changed:
            await self._metadata.submit(ERASED_UNTIL.command(changed))

    async def _rewrite(self, object_ids: Sequence[ObjectId], *, is_paced: bool) -> None:
        if not object_ids:
            return
        streams = await run_sliced(self._streams_in(set(object_ids)))
        for plan in await self._workers.run(plan_erasure, object_ids, streams, self._config.compaction):
            began = self._clock.monotonic()
            await self._compactor.carry_out(plan)
            await self._merge_at_boundaries(self._compactor.unreadable(plan.inputs).keys())
            if is_paced:
                await asyncio.sleep(plan.length / BYTES_PER_S - (self._clock.monotonic() - began))

    async def _merge_at_boundaries(self, refused: Collection[ObjectId]) -> None:
        """Merge the objects that cannot be rewritten alone with their neighbours; see `txn_boundaries`."""
        if not refused or not has_transactions(self._metadata.state):
            return
        config, refused = self._config.compaction, set(refused)
        ranges = [stream.ranges for stream in await run_sliced(self._streams_in(refused))]
        wider = await self._compactor.reads.txn_boundaries().bridges(ranges, refused, config.own_bytes)
        # If the first plan only merges the ranges after the boundary, the second plan succeeds.
        for inputs in (wider, wider & refused):
            if rows := [row for row in map(self._metadata.state.objects.get, inputs) if row is not None]:
                streams = await run_sliced(self._streams_in(inputs))
                alone = await run_sliced(self._compactor.compacted.among(stream.stream_id for stream in streams))
                plan = await self._workers.run(plan_apart, rows, streams, alone, config)
                await self._compactor.carry_out(replace(plan, is_erasure=True))

    def _streams_in(self, object_ids: set[ObjectId]) -> Steps[list[StreamRow]]:
        found = []
        for stream_id in list(self._metadata.state.streams):
            stream = self._metadata.state.streams.get(stream_id)
            if stream is not None and stream.lies_in(object_ids):
                found.append(stream.row())
            yield 8 + (0 if stream is None else len(stream.ends) // 10)
        return found
