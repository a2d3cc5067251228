"""A leader's part of a promotion, failover or demotion: decide on a partition's end, upload it, and commit a seal.

Once the end is decided, the log does not grow during the topic's attempt. The controller accepts a seal only at the end
of the data in the bucket. All partitions that are ready together share one upload and one commit.

From Kafka 2.8 on, a cut-over also waits for a transaction whose records the source has deleted. It cannot see one that
has not written to the partition. The marker of such a transaction follows the cut at the source, and no record is lost.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from typing import Final

from automq_broker.engine.engine import Engine
from automq_broker.engine.produce.appender import RECORD_OVERHEAD_BYTES
from automq_broker.kernel.errors import Retry
from automq_broker.link.replication.fetcher import error_name
from automq_broker.link.replication.follower import Follower
from automq_broker.link.replication.starts import follow_starts
from automq_broker.link.rules.batches import fillers
from automq_broker.link.source import Position, Source, SourceError, SourceUnsupported
from automq_broker.metadata.links import Link, Seal, SealPartitions, TopicState
from automq_broker.ports import Buffer
from automq_broker.wire.batches import BatchHeader
from automq_broker.wire.codes import ErrorCode

_POLL_S: Final = 0.025
_LOOKUP_S: Final = 2.0
"""The timeout for the source's log ends, so that a source that hangs delays no other link's failover."""

_NOT_OFFERED: Final = (ErrorCode.UNSUPPORTED_VERSION, ErrorCode.INVALID_REQUEST, ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
"""The errors of a source that does not offer DescribeProducers to its clients."""


def must_seal(follower: Follower) -> bool:
    """Whether the topic's state asks for a seal that this partition has not committed yet."""
    row = follower.row
    is_requested = row.may_seal if row.state is TopicState.DRAINING else row.state in _WITHOUT_SOURCE
    return is_requested and follower.partition.is_open and not follower.is_sealed


_WITHOUT_SOURCE: Final = (TopicState.FAILING_OVER, TopicState.DEMOTING)


class Sealer:
    """Seals this broker's linked partitions when their topics ask for it.

    `is_forwarding(follower)` says whether the source has yet to answer a forwarded batch. `on_frozen(follower)` is called
    when a partition's end is decided.
    """

    def __init__(
        self,
        *,
        engine: Engine,
        followers: Collection[Follower],
        source_of: Callable[[Link], Source],
        is_forwarding: Callable[[Follower], bool],
        on_frozen: Callable[[Follower], None],
    ) -> None:
        self._engine = engine
        self._followers = followers
        self._source_of = source_of
        self._is_forwarding = is_forwarding
        self._on_frozen = on_frozen
        self.wake = asyncio.Event()

    async def run(self) -> None:
        """Seal partitions whenever `wake` is set, forever."""
        while True:
            await self.wake.wait()
            self.wake.clear()
            while due := [each for each in self._followers if must_seal(each)]:
                await self._freeze([each for each in due if each.is_prepared and not each.is_frozen])
                if frozen := [each for each in due if each.is_frozen and must_seal(each)]:
                    await self._seal(frozen)
                if any(map(must_seal, due)):
                    await asyncio.sleep(_POLL_S)

    async def _freeze(self, followers: Sequence[Follower]) -> None:
        draining: defaultdict[str, list[Follower]] = defaultdict(list)
        for follower in followers:
            if follower.row.state is TopicState.FAILING_OVER:
                if self._end_without_source(follower):
                    self._freeze_if_stable(follower)
            elif follower.row.state is not TopicState.DRAINING:
                self._freeze_if_stable(follower)
            elif follower.is_unchecked:
                follower.seal_waits_for = "the copy is being checked for missed tombstones"
            elif _has_copied_all(follower) and not self._is_forwarding(follower):
                draining[follower.link.name].append(follower)
        await asyncio.gather(*map(self._freeze_at_source_ends, draining.values()))

    async def _freeze_at_source_ends(self, followers: Sequence[Follower]) -> None:
        requested = [(each, each.row.attempt, each.generation) for each in followers]
        try:
            async with asyncio.timeout(_LOOKUP_S):
                source = self._source_of(followers[0].link)
                # ORDER: the transactions first, so that the ends include the marker of one that has just ended.
                obstacles = await _uncopied_transactions(source, followers)
                ends = await source.list_offsets([each.key for each in followers], Position.LOG_END)
        except (SourceError, TimeoutError) as error:
            for follower in followers:
                follower.seal_waits_for = str(error) or "the source does not report its log end"
            return
        for follower, attempt, generation in requested:
            is_current = (follower.row.attempt, follower.generation) == (attempt, generation)
            is_complete = ends[follower.key].offset == follower.partition.log.end_offset and not follower.is_unchecked
            if is_current and follower in obstacles:
                follower.seal_waits_for = obstacles[follower]
            elif is_current and is_complete:
                self._freeze_if_stable(follower)

    def _freeze_if_stable(self, follower: Follower) -> None:
        if open_transactions := follower.open_transactions():
            follower.seal_waits_for = f"the transaction of producer {min(open_transactions)} is still open"
        else:
            follower.frozen_attempt, follower.seal_waits_for = follower.row.attempt, ""
            self._on_frozen(follower)

    def _end_without_source(self, follower: Follower) -> bool:
        """Abort the open transactions, and fill a gap that is stored already. Returns False if the WAL has no space."""
        now_ms = self._engine.outside.clock.now_ms()
        markers = (follower.abort_marker(each, now_ms, fences=True) for each in follower.open_transactions())
        if not all(self._try_append(follower, *each, now_ms) for each in markers):
            return False
        filling = fillers(follower.partition.log.end_offset, follower.gap_end)
        return all(self._try_append(follower, *each, now_ms) for each in filling)

    def _try_append(self, follower: Follower, header: BatchHeader, batch: Buffer, now_ms: int) -> bool:
        if not self._engine.admission.is_free(len(batch) + RECORD_OVERHEAD_BYTES):
            self._engine.uploader.press()
            follower.seal_waits_for = "the write-ahead log has no space"
            return False
        self._engine.appender.write_copy(follower.partition, batch, header, now_ms)
        return True

    async def _seal(self, frozen: Sequence[Follower]) -> None:
        engine = self._engine
        seals = {
            each: Seal(
                stream_id=each.partition.stream_id,
                stream_epoch=each.partition.stream_epoch,
                attempt=each.row.attempt,
                end=each.partition.log.end_offset,
            )
            for each in frozen
        }
        await engine.appender.wait_durable()
        streams = [each.partition.stream_id for each in frozen]
        if engine.uploader.waiting_bytes_of_all(frozenset(streams)):
            await engine.trimmer.upload_with_others(*streams)
        await follow_starts(engine, frozen)
        ready = tuple(seal for each, seal in seals.items() if not each.has_records_before_gap)
        try:
            await engine.metadata.submit(
                SealPartitions(node_id=engine.node_id, broker_epoch=engine.broker_epoch, seals=ready)
            )
        except Retry as late:
            for follower in frozen:
                follower.seal_waits_for = f"the seal is not committed yet: {late}"


async def _uncopied_transactions(source: Source, followers: Sequence[Follower]) -> dict[Follower, str]:
    """Return why each partition must wait for a transaction that may be open at the source, but is not open in the copy.

    Such a transaction has all its records below the copy's start, and its marker would follow the cut. A source before
    Kafka 2.8 cannot show it. Raises SourceError.
    """
    suspects = [
        each
        for each in followers
        if each.wanted_start and each.source_stable < each.source_end and not each.open_transactions()
    ]
    try:
        found = await source.open_transactions([each.key for each in suspects]) if suspects else {}
    except SourceUnsupported:
        return {}
    obstacles = {}
    for follower in suspects:
        error, first = found[follower.key]
        if error and error not in _NOT_OFFERED:
            obstacles[follower] = f"the source answers {error_name(error)} when asked for its open transactions"
        elif first >= 0:
            obstacles[follower] = f"the transaction that began at offset {first} is still open at the source"
    return obstacles


def _has_copied_all(follower: Follower) -> bool:
    return follower.may_copy and follower.is_confirmed and follower.partition.log.end_offset >= follower.source_end
