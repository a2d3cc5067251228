"""Measures a link: whether the source answers, how far each topic lags, and what was written to promoted topics.

Any broker measures when it is asked. The active controller also measures at intervals, for the metrics.
"""

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple
from uuid import UUID

from automq_broker.concurrency.time_slicer import Priority, TimeSlicer, run_sliced
from automq_broker.contract.admin.links import LinkProblem, LinkProgress
from automq_broker.contract.offset_gaps import distance
from automq_broker.kernel.steps import Steps
from automq_broker.link.control.context import Context, Linked, error_name, partitions_of, problem, source_problem
from automq_broker.link.control.discovery import discover, mismatch
from automq_broker.link.control.topic_sync import TOPICS_PER_STEP
from automq_broker.link.rules.groups import GroupReport
from automq_broker.link.rules.progress import UNKNOWN, PartitionProgress
from automq_broker.link.source import Listed, Position, SourceError, SourceMetadata, TopicPartition
from automq_broker.metadata import hidden, links
from automq_broker.metadata.links import EARLIEST, LastKnown, Link, TopicState
from automq_broker.wire.codes import ErrorCode

_SOURCE_TIMEOUT_S: Final = 8.0
_PARTITION_COST: Final = 8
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

    topic_id: UUID
    starts: tuple[int, ...]
    ends: tuple[int, ...]
    """The source's offsets, by partition index."""
    is_current: bool
    """Whether the source has just reported all ends. Otherwise some are the last known ones, and the lag can be larger."""
    copied: int
    lag: int
    lag_seconds: float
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


class _Answers(NamedTuple):
    """What one measurement has read. Each mapping lacks the partitions for which there was no answer."""

    leaders: Mapping[TopicPartition, PartitionProgress]
    starts: Mapping[TopicPartition, Listed]
    ends: Mapping[TopicPartition, Listed]
    own_starts: Mapping[TopicPartition, int]


class _Offsets(NamedTuple):
    """One partition's part of a `TopicLag`."""

    start: int
    end: int
    is_current: bool
    copied: int
    lag: int
    lacking: int
    lag_seconds: float


@dataclass(kw_only=True)
class Measurement:
    """The result of measuring one link."""

    link_created_ms: int
    """Tells the link from an earlier one with its name. This broker's clock may be behind the one that set it."""
    version: int
    """The version of the link's settings."""
    at_s: float
    at_ms: int
    source_problem: LinkProblem | None = None
    source: SourceMetadata | None = None
    lags: dict[str, TopicLag] = field(default_factory=dict)
    strays: dict[str, int] = field(default_factory=dict)
    missed_hidden: set[str] = field(default_factory=set)
    """The topics whose source can still undelete records that the copy has lost to a gap."""
    groups: GroupReport = field(default_factory=GroupReport)
    unlinked: list[LinkProblem] = field(default_factory=list)
    """The selected topics that are not linked, with the reason `Pending` if nothing prevents it."""


def progress_of(lags: Sequence[TopicLag]) -> LinkProgress | None:
    """Return the total progress of some topics, or None if it is not known whether they lack anything."""
    lag = sum(each.lag + each.lacking for each in lags)
    is_current = all(each.is_current for each in lags)
    if not (lag or is_current):
        return None
    gain = sum(each.gain_per_second for each in lags)
    remaining_seconds = None if lag else 0.0
    if lag and is_current and gain > 0:
        remaining_seconds = round(lag / gain, 1)
    return LinkProgress(
        copied_offsets=sum(each.copied for each in lags),
        lag_offsets=lag,
        lag_seconds=lag_seconds_of(lags),
        remaining_seconds=remaining_seconds,
        is_current=is_current,
    )


def lag_seconds_of(lags: Sequence[TopicLag]) -> float:
    """Return the largest lag of some topics."""
    return round(max((each.lag_seconds for each in lags), default=0.0), 3)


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
        is_usable = last is not None and last.link_created_ms == link.created_ms and self._age_s(last) < _USABLE_S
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
        result = Measurement(
            link_created_ms=link.created_ms,
            version=link.version,
            at_s=context.clock.monotonic(),
            at_ms=context.clock.now_ms(),
        )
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
        answers = _Answers(reported, starts, ends, own_starts)
        slicer = TimeSlicer(priority=Priority.URGENT)
        for each in topics:
            if each.row.state not in (TopicState.PROMOTED, TopicState.DEMOTING):
                result.lags[each.name] = self._lag(each, answers, earlier)
                await slicer.spend(len(each.topic.partitions) * _PARTITION_COST)
        names = {each.name for each in links.all_links(context.metadata.state)}
        self._last = {name: each for name, each in self._last.items() if name in names} | {link.name: result}
        return result

    def _own_starts(self, link: Link, topics: Sequence[Linked]) -> Steps[dict[TopicPartition, int]]:
        """Return the start offsets of the copies that must begin where their source does."""
        found: dict[TopicPartition, int] = {}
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
        if metadata.is_automq:
            result.missed_hidden = await self._find_missed_hidden(link, present)
        await self._find_unlinked(link, metadata, result)
        return starts, ends

    async def _find_missed_hidden(self, link: Link, topics: Sequence[Linked]) -> set[str]:
        """COST: the source is asked only about topics with a gap."""
        state = self._context.metadata.state
        gap_ends = {
            TopicPartition(each.name, index): gap.end
            for each in topics
            if each.row.state is not TopicState.PROMOTED
            for index, gap in links.gaps(state, link, each.topic).items()
        }
        if not gap_ends:
            return set()
        undeletable = await self._context.leaders.source_of(link).undeletable_starts({key.topic for key in gap_ends})
        return {key.topic for key, start in undeletable.items() if start < gap_ends.get(key, 0)}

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

    def _lag(self, linked: Linked, answers: _Answers, earlier: Measurement | None) -> TopicLag:
        state = self._context.metadata.state
        if linked.topic.topic_id in state.stored_topics:
            known = links.last_known(state, linked.row.link, linked.topic.topic_id)
        else:  # dropped meanwhile
            known = LastKnown(reached_ms=linked.row.since_ms)
        reports = [answers.leaders.get(key) or self._from_metadata(linked, key) for key in linked.partitions]
        offsets = [self._offsets(linked, each, answers, known) for each in reports]
        ends = tuple(each.end for each in offsets)
        is_current = all(each.is_current for each in offsets)
        lacking = sum(each.lacking for each in offsets)
        before = None if earlier is None else earlier.lags.get(linked.name)
        gain_per_second = sum(each.offsets_per_second for each in reports)
        if earlier is not None and before is not None and (age_s := self._age_s(earlier)) > 0:
            gain_per_second -= max(0, sum(ends) - sum(before.ends)) / age_s
        # A partition that moves has no leader for a moment, so one missing report after a present one is no stall.
        may_be_moving = before is not None and before.is_reported
        settled = [each for each in reports if (each.topic, each.partition) in answers.leaders or not may_be_moving]
        stalls = (f"partition {it.partition} is not being copied: {it.error}" for it in settled if _is_stalled(it))
        errors = (f"partition {each.partition}: {each.error}" for each in reports if each.error)
        refusing = (each for each in reports if each.forwarding_error)
        refusals = (f"writes to partition {each.partition} fail: {each.forwarding_error}" for each in refusing)
        return TopicLag(
            topic_id=linked.topic.topic_id,
            starts=tuple(each.start for each in offsets),
            ends=ends,
            is_current=is_current,
            copied=sum(each.copied for each in offsets),
            lag=sum(each.lag for each in offsets),
            lacking=lacking if is_current else max(lacking, known.lacking),
            lag_seconds=max(each.lag_seconds for each in offsets),
            gain_per_second=gain_per_second,
            open_transactions=sum(each.open_transactions for each in reports),
            leader_error=next(errors, ""),
            is_reported=all(key in answers.leaders for key in linked.partitions),
            stall=next(stalls, ""),
            forwarding_error=next(refusals, ""),
            is_unchecked=any(each.is_unchecked for each in reports),
        )

    def _offsets(self, linked: Linked, progress: PartitionProgress, answers: _Answers, known: LastKnown) -> _Offsets:
        """Compare a partition with the source's answer, or else with what its leader or the metadata last knew."""
        key = TopicPartition(progress.topic, progress.partition)
        start = answers.starts.get(key, _NO_OFFSET).offset
        end = answers.ends.get(key, _NO_OFFSET).offset
        has_leader_heard = progress.source_end != UNKNOWN
        is_current = end != UNKNOWN or (has_leader_heard and not progress.lag_seconds)
        lacking = 0 if start == UNKNOWN else max(0, answers.own_starts.get(key, 0) - start)
        state = self._context.metadata.state
        stream_id = linked.topic.partitions[key.partition].stream_id
        if start == UNKNOWN:
            own_start = hidden.visible_start(state, stream_id)
            start = max(progress.source_start, known.start(key.partition), own_start)
        if end == UNKNOWN:
            end = max(progress.source_end, known.end(key.partition))
        gaps = links.source_gaps(state, linked.row.link, stream_id)
        lag = max(0, distance(gaps, max(progress.copied_end, start), end))
        lag_seconds = progress.lag_seconds if lag or not is_current else 0.0
        # A new leader counts from its own start. The stored time is up to a minute too early for a topic that keeps up.
        if not has_leader_heard and (not is_current or (lag and known.ends)):
            lag_seconds = max(lag_seconds, (self._context.clock.now_ms() - known.reached_ms) / 1000)
        copied = max(0, distance(gaps, start + lacking, progress.copied_end))
        return _Offsets(start, end, is_current, copied, lag, lacking, lag_seconds)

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
