"""Measures a link: whether the source answers, how far each topic lags, and what was written to promoted topics.

Any broker measures when it is asked. The active controller also measures at intervals, for the metrics.
"""

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from automq_broker.concurrency.time_slicer import Priority, TimeSlicer, run_sliced
from automq_broker.contract.admin.links import LinkProblem, LinkProgress
from automq_broker.kernel.steps import Steps
from automq_broker.link.control.context import Context, Linked, error_name, partitions_of, problem, source_problem
from automq_broker.link.control.discovery import discover, mismatch
from automq_broker.link.control.topic_sync import TOPICS_PER_STEP
from automq_broker.link.rules.groups import GroupReport
from automq_broker.link.rules.progress import UNKNOWN, PartitionProgress
from automq_broker.link.source import Listed, Position, SourceError, SourceMetadata, TopicPartition
from automq_broker.metadata import hidden, links
from automq_broker.metadata.links import EARLIEST, Link, TopicState
from automq_broker.wire.codes import ErrorCode

_SOURCE_TIMEOUT_S: Final = 8.0
_PARTITION_COST: Final = 4
_FRESH_S: Final = 1.0
_USABLE_S: Final = 30.0
_WAIT_S: Final = 1.5
"""How long a view waits for a new measurement. The operator's timeout for a GET is 2 s."""

_STALLED_S: Final = 10.0
"""How long a leader may try in vain before its partition counts as stalled. A leader change takes 1 to 2 s."""

_NO_OFFSET: Final = Listed(ErrorCode.LEADER_NOT_AVAILABLE, UNKNOWN)

StartTask = Callable[[str, Coroutine[Any, Any, Any]], asyncio.Task[Any]]


class TopicLag(NamedTuple):
    """One topic's totals over its partitions."""

    copied: int
    lag: int
    lag_seconds: float
    source_end: int
    gain_per_second: float
    """The rate at which the lag shrinks."""
    open_transactions: int
    leader_error: str
    """The first error of a leader, or the first partition whose leader did not report."""
    is_reported: bool
    """Whether every leader reported."""
    stall: str
    """Why the first stalled partition is not being copied."""
    forwarding_error: str
    is_unchecked: bool
    """Whether a leader must still check a compacted partition for missed tombstones before it seals."""
    lacking: int
    """The offsets below the copy's start that the source has, as after an undeletion there. They are not in `lag`."""


@dataclass(kw_only=True)
class Measurement:
    """The result of measuring one link."""

    version: int
    """The version of the link's settings."""
    at_s: float
    at_ms: int
    source_problem: LinkProblem | None = None
    source: SourceMetadata | None = None
    lags: dict[str, TopicLag] = field(default_factory=dict)
    strays: dict[str, int] = field(default_factory=dict)
    groups: GroupReport = field(default_factory=GroupReport)
    unlinked: list[LinkProblem] = field(default_factory=list)
    """The selected topics that are not linked, with the reason `Pending` if nothing prevents it."""


def progress_of(lags: Sequence[TopicLag]) -> LinkProgress:
    """Return the total progress of some topics."""
    lag = sum(each.lag + each.lacking for each in lags)
    gain = sum(each.gain_per_second for each in lags)
    return LinkProgress(
        copied_offsets=sum(each.copied for each in lags),
        lag_offsets=lag,
        lag_seconds=round(max((each.lag_seconds for each in lags), default=0.0), 3),
        remaining_seconds=0.0 if not lag else round(lag / gain, 1) if gain > 0 else None,
    )


def _is_stalled(progress: PartitionProgress) -> bool:
    """Whether a partition's copy has stopped. If its error is no failed fetch, such as a waiting seal, its lag counts."""
    is_idle = bool(progress.error) and not progress.offsets_per_second and not progress.stalled_seconds
    return (progress.lag_seconds if is_idle else progress.stalled_seconds) > _STALLED_S


def _has_cut(linked: Linked) -> bool:
    """Whether a promoted topic has cut offsets. One whose demotion was aborted has none."""
    return bool(linked.row.cut_offsets) and links.NOT_SEALED not in linked.row.cut_offsets


class Monitor:
    """Measures links, and keeps the last measurement of each."""

    def __init__(self, context: Context, start_task: StartTask) -> None:
        self._context = context
        self._start_task = start_task
        self._last: dict[str, Measurement] = {}
        self._running: dict[str, asyncio.Task[Measurement]] = {}

    def last(self, link: Link) -> Measurement | None:
        """Return the last measurement, unless it is too old to show."""
        last = self._last.get(link.name)
        is_usable = last is not None and last.at_ms >= link.created_ms and self._age_s(last) < _USABLE_S
        return last if is_usable else None

    async def recent(self, link: Link) -> Measurement | None:
        """Return a new measurement if one is ready soon, or else `last`. Concurrent callers share one."""
        last = self.last(link)
        if last is None or last.version != link.version or self._age_s(last) > _FRESH_S:
            task = self._running.get(link.name)
            if task is None:
                task = self._running[link.name] = self._start_task("link measurement", self.measure(link))
                task.add_done_callback(lambda _: self._running.pop(link.name))
            await asyncio.wait([task], timeout=_WAIT_S)
        return self.last(link)

    async def measure(self, link: Link) -> Measurement:
        """Measure now. An error of the source is part of the result."""
        context, earlier = self._context, self.last(link)
        topics = context.topics(link.name)
        result = Measurement(version=link.version, at_s=context.clock.monotonic(), at_ms=context.clock.now_ms())
        if earlier is not None:
            result.strays = dict(earlier.strays)
        starts: Mapping[TopicPartition, Listed] = {}
        ends: Mapping[TopicPartition, Listed] = {}
        # ORDER: the copy's starts first, because they follow the source's and so are never ahead of them.
        own_starts = await run_sliced(self._own_starts(link, topics), Priority.URGENT)
        try:
            async with asyncio.timeout(_SOURCE_TIMEOUT_S):
                starts, ends = await self._read_source(link, topics, result)
        except (SourceError, TimeoutError) as error:
            result.source_problem = source_problem(error)
        # ORDER: the leaders are asked last, so a copy that keeps up has passed the ends that were just read.
        progress, result.groups = await asyncio.gather(
            context.leaders.cluster_progress(link.name), context.groups.report(link.name)
        )
        reported = {TopicPartition(each.topic, each.partition): each for each in progress}
        if result.source is None or not result.source.is_automq:
            own_starts = {}  # Kafka's start can fall for a while after an election
        slicer = TimeSlicer(priority=Priority.URGENT)
        for each in topics:
            if each.row.state not in (TopicState.PROMOTED, TopicState.DEMOTING):
                result.lags[each.name] = self._lag(each, reported, starts, ends, own_starts, earlier)
                await slicer.spend(len(each.topic.partitions) * _PARTITION_COST)
        names = {each.name for each in links.all_links(context.metadata.state)}
        self._last = {name: each for name, each in self._last.items() if name in names} | {link.name: result}
        return result

    def _own_starts(self, link: Link, topics: Sequence[Linked]) -> Steps[dict[TopicPartition, int]]:
        """Return the start offsets of the copies that must begin where their source does."""
        found = {}
        for each in topics:
            is_whole = link.from_ms == EARLIEST or links.is_compacted(each.topic.configs.get("cleanup.policy"))
            for key, row in zip(each.partitions, each.topic.partitions, strict=True) if is_whole else ():
                found[key] = hidden.visible_start(self._context.metadata.state, row.stream_id)
            yield len(each.topic.partitions) * _PARTITION_COST
        return found

    async def _read_source(
        self, link: Link, topics: Sequence[Linked], result: Measurement
    ) -> tuple[Mapping[TopicPartition, Listed], Mapping[TopicPartition, Listed]]:
        source = self._context.leaders.source_of(link)
        result.source = metadata = await source.metadata()
        present = [each for each in topics if not mismatch(each, metadata.topics.get(each.name))]
        copied = partitions_of(each for each in present if each.row.state is not TopicState.PROMOTED)
        promoted = [each for each in present if each.row.state is TopicState.PROMOTED and _has_cut(each)]
        # Partitions that were added at the source after the cut count too.
        watched = [TopicPartition(t.name, i) for t in promoted for i in range(len(metadata.topics[t.name].partitions))]
        starts = await source.list_offsets(copied, Position.START)
        ends = await source.list_offsets([*copied, *watched], Position.HIGH_WATERMARK)
        result.strays = {each.name: 0 for each in promoted}
        rows = {each.name: each.row for each in promoted}
        for partition in watched:
            cut = max(0, rows[partition.topic].cut_offset(partition.partition))
            result.strays[partition.topic] += max(0, ends[partition].offset - cut)
        await self._find_unlinked(link, metadata, result)
        return starts, ends

    async def _find_unlinked(self, link: Link, metadata: SourceMetadata, result: Measurement) -> None:
        new, result.unlinked = discover(self._context.metadata.state, link, metadata)
        names = [each.name for each in new]
        configs = await self._context.leaders.source_of(link).topic_configs(names[:TOPICS_PER_STEP]) if names else {}
        for name in names:
            if name in configs and configs[name].error:
                why = f"its configs cannot be read ({error_name(configs[name].error)}): the login needs DescribeConfigs"
                result.unlinked.append(problem(name, "SourceRefused", why))
            else:
                when = "when the link is resumed" if link.is_paused else "in a few seconds"
                result.unlinked.append(problem(name, "Pending", f"it will be linked {when}"))

    def _lag(
        self,
        linked: Linked,
        reported: Mapping[TopicPartition, PartitionProgress],
        starts: Mapping[TopicPartition, Listed],
        ends: Mapping[TopicPartition, Listed],
        own_starts: Mapping[TopicPartition, int],
        earlier: Measurement | None,
    ) -> TopicLag:
        copied = lag = lacking = source_end = open_transactions = 0
        lag_seconds = rate = 0.0
        leader_error = stall = forwarding_error = ""
        is_reported, is_unchecked = True, False
        before = None if earlier is None else earlier.lags.get(linked.name)
        for partition in linked.partitions:
            progress = reported.get(partition)
            if progress is None:
                progress, is_reported = self._from_metadata(linked, partition), False
            start, end = starts.get(partition, _NO_OFFSET).offset, ends.get(partition, _NO_OFFSET).offset
            if start != UNKNOWN and start < own_starts.get(partition, 0):
                lacking += own_starts[partition] - start
                start = own_starts[partition]
            start = max(0, progress.source_start if start == UNKNOWN else start)
            end = max(0, progress.source_end if end == UNKNOWN else end)
            behind = max(0, end - max(progress.copied_end, start))
            copied += max(0, progress.copied_end - start)
            lag += behind
            source_end += end
            rate += progress.offsets_per_second
            open_transactions += progress.open_transactions
            if behind or ends.get(partition, _NO_OFFSET).error:
                lag_seconds = max(lag_seconds, progress.lag_seconds)
            if progress.error and not leader_error:
                leader_error = f"partition {partition.partition}: {progress.error}"
            # A partition that moves has no leader for a moment, so one missing report after a present one is no stall.
            is_moving = partition not in reported and before is not None and before.is_reported
            if not stall and not is_moving and _is_stalled(progress):
                stall = f"partition {partition.partition} is not being copied: {progress.error}"
            if progress.forwarding_error and not forwarding_error:
                forwarding_error = f"writes to partition {partition.partition} fail: {progress.forwarding_error}"
            is_unchecked |= progress.is_unchecked
        if earlier is not None and before is not None and (age_s := self._age_s(earlier)) > 0:
            rate -= max(0, source_end - before.source_end) / age_s
        totals = copied, lag, lag_seconds, source_end, rate, open_transactions
        return TopicLag(*totals, leader_error, is_reported, stall, forwarding_error, is_unchecked, lacking)

    def _from_metadata(self, linked: Linked, partition: TopicPartition) -> PartitionProgress:
        """Return what the metadata knows about a partition whose leader did not report: the end that is uploaded."""
        head = self._context.metadata.state.stream_head(linked.topic.partitions[partition.partition].stream_id)
        return PartitionProgress(
            link=linked.row.link,
            topic=partition.topic,
            partition=partition.partition,
            copied_end=0 if head is None else head.committed_end,
            lag_seconds=max(0, self._context.clock.now_ms() - linked.row.since_ms) / 1000,
            error="its leader has not reported",
        )

    def _age_s(self, measurement: Measurement) -> float:
        return self._context.clock.monotonic() - measurement.at_s
