"""Reports what a link would copy, what it cannot copy, and how long the first copy would take. It changes nothing."""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from automq_broker.concurrency.gather import gather_or_cancel
from automq_broker.concurrency.time_slicer import Priority, TimeSlicer
from automq_broker.contract.admin import links as api
from automq_broker.link.control import definitions, fence, readers
from automq_broker.link.control.check_access import AccessCheck
from automq_broker.link.control.check_groups import check_groups
from automq_broker.link.control.comparison import whole_batches
from automq_broker.link.control.configs import COPY_COST, copied_configs
from automq_broker.link.control.context import Context, all_groups, error_name, listed, problem
from automq_broker.link.control.discovery import discover
from automq_broker.link.control.findings import Findings
from automq_broker.link.control.topic_sync import TOPICS_PER_STEP
from automq_broker.link.rules.batches import old_format_advice
from automq_broker.link.source import (
    FetchFrom,
    Position,
    Source,
    SourceDenied,
    SourceMetadata,
    SourceUnsupported,
    TopicConfigs,
    TopicPartition,
)
from automq_broker.metadata.links import EARLIEST, Link, is_compacted
from automq_broker.metadata.rows import NodeStatus
from automq_broker.wire.codes import ErrorCode

_SAMPLE_S: Final = 3.0
_SAMPLE_BYTES: Final = 64 << 20
_COMPACTED_SAMPLE_S: Final = 8.0
"""The only limit for compacted partitions, where no start time can skip an old format, and for tiered topics."""

_REMOTE_WAIT_MS: Final = 3000
_TIERED: Final = ("remote.storage.enable", "confluent.tier.enable", "redpanda.remote.write")
"""The configs of a topic whose log directory has only its newest part."""
_OLD_FORMATS: Final = ("0.8", "0.9", "0.10")
_PROTOCOL_VERSION: Final = "inter.broker.protocol.version"
_OUTAGE_S: Final = 600.0
"""The pause of the copy, for example in a restart of either cluster, that a compacted topic should survive."""

_PARTITIONS_PER_FETCH: Final = 16
_MEASURABLE_BYTES: Final = 1 << 20
_WAL_BYTES_PER_S: Final = 100e6
"""What one broker is assumed to write at most. A gp3 volume's baseline is 125 MB/s."""


@dataclass(kw_only=True)
class _Survey:
    """What was learnt about the selected partitions."""

    ranges: dict[TopicPartition, range] = field(default_factory=dict)
    """The offsets to copy."""
    skipped: Counter[str] = field(default_factory=Counter)
    """By topic: the number of offsets that the start time leaves out."""
    shortened: set[TopicPartition] = field(default_factory=set)
    compacted: set[str] = field(default_factory=set)
    tiered: set[str] = field(default_factory=set)
    old_formats: dict[str, str] = field(default_factory=dict)
    """By topic: a message.format.version below 0.11."""
    tombstone_ms: dict[str, int] = field(default_factory=dict)
    retention_ms: dict[str, int] = field(default_factory=dict)
    unread: set[TopicPartition] = field(default_factory=set)
    """The compacted partitions with records whose beginning was not read."""
    sizes: dict[TopicPartition, float] = field(default_factory=dict)
    problems: dict[str, api.LinkProblem] = field(default_factory=dict)
    """The first problem of each topic."""
    batch_bytes: Counter[str] = field(default_factory=Counter)
    batch_offsets: Counter[str] = field(default_factory=Counter)
    """By topic: the size and the offsets of the whole batches in the sample."""
    sampled_bytes: int = 0
    sampled_s: float = 0.0

    def note(self, topic: str, reason: str, message: str) -> None:
        self.problems.setdefault(topic, problem(topic, reason, message))

    def learn(self, topic: str, configs: TopicConfigs) -> None:
        """Keep what a topic's configs say about its copy."""
        if is_compacted(configs.cleanup_policy):
            self.compacted.add(topic)
            if (text := configs.value_of("delete.retention.ms") or "").isdecimal():
                self.tombstone_ms[topic] = int(text)
        if "delete" in (configs.cleanup_policy or "") and (text := configs.value_of("retention.ms") or "").isdecimal():
            self.retention_ms[topic] = int(text)
        if any(configs.value_of(name) == "true" for name in _TIERED):
            self.tiered.add(topic)
        if (version := configs.value_of("message.format.version") or "").startswith(_OLD_FORMATS):
            self.old_formats[topic] = version


async def check(context: Context, request: api.CheckLinkRequest) -> api.LinkChecked:
    """Read the source and report. Raises LinkRefused if the source cannot be used at all."""
    link = replace(definitions.link_of(context, request.link), is_failed_over=False)
    survey, findings = _Survey(), Findings()
    async with definitions.connected(context, link) as (source, metadata):
        new, problems = discover(context.metadata.state, link, metadata)
        findings.problems, findings.warnings = problems, _warnings(metadata)
        present = [t.name for t in context.topics(link.name) if t.name in metadata.topics and link.covers_topic(t.name)]
        names = sorted([*present, *(each.name for each in new)])
        dropped = await _read_configs(context, source, names, survey)
        await _check_formats(source, metadata, survey, findings)
        await _measure_ranges(source, link, metadata, names, survey)
        what = "the source's groups, which a cut-over must list,"
        every_group = await findings.look_up(what, all_groups(source), is_needed=bool(link.groups)) or []
        selected = set(filter(link.selects_group, every_group))
        read = await findings.look_up("the groups' offsets", readers.unnamed(source, link, every_group, set(names)))
        groups = sorted(selected | read.known if read else selected)
        access = AccessCheck(context, link, source, metadata, findings)
        parts = (
            _sample(context, source, metadata, survey),
            access.run(names, groups),
            check_groups(
                source, link, metadata, findings, groups=every_group, ranges=survey.ranges, shortened=survey.shortened
            ),
        )
        await gather_or_cancel([asyncio.create_task(each) for each in parts])
    findings.warnings.sort(key=lambda each: each.reason)
    refused = {each.subject for each in problems}
    problems += [each for each in survey.problems.values() if each.subject not in refused]
    problems += filter(None, [definitions.missing_transactions(context)])
    if not names and not problems:
        others = listed(sorted(name for name, each in metadata.topics.items() if not each.is_internal))
        findings.warn(
            "NoTopics", f"no whole topic name matches; the source has: {others or 'none'}{_comma_hint(link.topics)}"
        )
    if link.groups and not selected:
        message = "no group matches; the source does not list groups that the login may not describe"
        findings.warn("NoGroups", message + _comma_hint(link.groups))
    topics = _topics(metadata, sorted(set(names) - refused - survey.problems.keys()), dropped, survey)
    size = sum(each.size_bytes or 0 for each in topics)
    rate, basis = _rate(context, link, survey)
    _check_retention(survey, size / rate, findings)
    return api.LinkChecked(
        source_cluster_id=metadata.cluster_id,
        topics=topics,
        groups=tuple(groups),
        acls=len(access.copied) if link.copies_acls else None,
        can_fence=access.can_fence,
        fence_scope=fence.SCOPE if access.can_fence else "",
        problems=tuple(problems),
        warnings=(*findings.warnings, *_omissions(topics, survey)),
        size_bytes=size,
        bytes_per_second=rate if size else None,
        rate_basis=basis,
        seconds=round(size / rate, 1),
    )


def _comma_hint(patterns: Iterable[str]) -> str:
    """Return advice for the first pattern that looks like a list with commas, or "". `a{1,2}` is not such a list."""
    for pattern in patterns:
        if "," in pattern and "{" not in pattern:
            joined = "|".join(filter(None, map(str.strip, pattern.split(","))))
            return f". A pattern is a regular expression, so separate names with |, as in '{joined}'"
    return ""


async def _read_configs(
    context: Context, source: Source, names: Sequence[str], survey: _Survey
) -> dict[str, tuple[str, ...]]:
    """Note what the topics' configs mean for the copy, and return the configs of each that would not be copied."""
    dropped, slicer = {}, TimeSlicer(priority=Priority.HIGH)
    for start in range(0, len(names), TOPICS_PER_STEP):
        for name, configs in (await source.topic_configs(names[start : start + TOPICS_PER_STEP])).items():
            if configs.error:
                message = f"its configs cannot be read ({error_name(configs.error)}): the login needs DescribeConfigs"
                survey.note(name, "SourceRefused", message)
            else:
                dropped[name] = copied_configs(configs.values, context.default_config).dropped
                survey.learn(name, configs)
                await slicer.spend(COPY_COST)
    return dropped


async def _check_formats(source: Source, metadata: SourceMetadata, survey: _Survey, findings: Findings) -> None:
    """Refuse the topics that store new records in an old format. From protocol version 3.0 on, Kafka ignores the config."""
    if not survey.old_formats:
        return
    querying = source.broker_configs(min(metadata.brokers), [_PROTOCOL_VERSION])
    reported = await findings.look_up(f"the source's {_PROTOCOL_VERSION}", querying) or {}
    major = (reported.get(_PROTOCOL_VERSION) or "").partition(".")[0]
    if not major.isdecimal() or int(major) < 3:
        for name, version in survey.old_formats.items():
            advice = old_format_advice(is_compacted=name in survey.compacted)
            message = f"its message.format.version is {version}, so new records have format v0 or v1 too: {advice}"
            survey.note(name, "OldFormat", message)


async def _measure_ranges(
    source: Source, link: Link, metadata: SourceMetadata, names: Sequence[str], survey: _Survey
) -> None:
    partitions = [TopicPartition(name, i) for name in names for i in range(len(metadata.topics[name].partitions))]
    starts = await source.list_offsets(partitions, Position.START)
    timed = [each for each in partitions if link.from_ms != EARLIEST and each.topic not in survey.compacted]
    firsts = starts | (await source.list_offsets(timed, link.from_ms) if timed else {})
    ends = await source.list_offsets(partitions, Position.HIGH_WATERMARK)
    try:
        sizes = await source.partition_sizes(partitions)
    except (SourceDenied, SourceUnsupported):  # the sample gives the sizes instead
        sizes = {}
    for each in partitions:
        if error := starts[each].error or firsts[each].error or ends[each].error:
            survey.note(each.topic, "SourceRefused", f"partition {each.partition} answers {error_name(error)}")
            continue
        end = ends[each].offset
        offsets = survey.ranges[each] = range(end if firsts[each].offset < 0 else firsts[each].offset, end)
        survey.skipped[each.topic] += max(0, offsets.start - starts[each].offset)
        if offsets.start > starts[each].offset:
            survey.shortened.add(each)
        if not offsets:
            survey.sizes[each] = 0
        elif each in sizes and each.topic not in survey.tiered:
            survey.sizes[each] = sizes[each] * len(offsets) / max(1, end - starts[each].offset)


async def _sample(context: Context, source: Source, metadata: SourceMetadata, survey: _Survey) -> None:
    """Read the beginning of as many partitions as the limits allow, and then of the remaining compacted ones.

    A tiered topic's size is estimated from its sample. It gets a fetch of its own, because Kafka reads only one
    partition per fetch from tiered storage.
    """
    survey.unread = {each for each, offsets in survey.ranges.items() if offsets and each.topic in survey.compacted}
    for leader, partitions in _fetches(metadata, (each for each in survey.ranges if each.topic not in survey.tiered)):
        if survey.sampled_s >= _SAMPLE_S or survey.sampled_bytes >= _SAMPLE_BYTES:
            break
        await _read_sample(context, source, leader, partitions, survey)
    for leader, partitions in _fetches(metadata, survey.unread):
        if survey.sampled_s >= _COMPACTED_SAMPLE_S:
            break
        await _read_sample(context, source, leader, partitions, survey)
    await _sample_tiered(context, source, metadata, survey)
    for each, offsets in survey.ranges.items():
        if each not in survey.sizes and survey.batch_offsets[each.topic]:
            survey.sizes[each] = len(offsets) * survey.batch_bytes[each.topic] / survey.batch_offsets[each.topic]


async def _sample_tiered(context: Context, source: Source, metadata: SourceMetadata, survey: _Survey) -> None:
    """Read the beginning of one partition of each tiered topic. An empty answer is asked for once more."""
    filled = {each.topic: each for each, offsets in survey.ranges.items() if offsets and each.topic in survey.tiered}
    for each in 2 * sorted(filled.values()):
        for leader, partitions in _fetches(metadata, [each]):
            wait_ms = min(_REMOTE_WAIT_MS, int(1000 * (_COMPACTED_SAMPLE_S - survey.sampled_s)))
            if wait_ms > 0 and not survey.batch_offsets[each.topic] and each.topic not in survey.problems:
                await _read_sample(context, source, leader, partitions, survey, wait_ms)


def _fetches(
    metadata: SourceMetadata, partitions: Iterable[TopicPartition]
) -> Iterator[tuple[int, list[TopicPartition]]]:
    """Yield a leader and its partitions for each fetch. Leaders take turns, and each topic's first partition is first."""
    by_leader: dict[int, list[TopicPartition]] = defaultdict(list)
    for each in sorted(partitions, key=lambda each: (each.partition, each.topic)):
        if (leader := metadata.topics[each.topic].partitions[each.partition].leader) in metadata.brokers:
            by_leader[leader].append(each)
    while by_leader:
        leader = next(iter(by_leader))
        waiting = by_leader.pop(leader)
        if rest := waiting[_PARTITIONS_PER_FETCH:]:
            by_leader[leader] = rest
        yield leader, waiting[:_PARTITIONS_PER_FETCH]


async def _read_sample(
    context: Context,
    source: Source,
    leader: int,
    partitions: Sequence[TopicPartition],
    survey: _Survey,
    wait_ms: int = 0,
) -> None:
    wanted = {each: FetchFrom(survey.ranges[each].start) for each in partitions}
    began = context.clock.monotonic()
    fetched = await source.fetch(leader, wanted, max_bytes=_PARTITIONS_PER_FETCH << 20, max_wait_ms=wait_ms)
    survey.sampled_s += context.clock.monotonic() - began
    for each, result in fetched.items():
        survey.sampled_bytes += len(result.records)
        headers, old_offset = whole_batches(result.records)
        if result.records:
            survey.unread.discard(each)
        if result.error == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            survey.note(each.topic, "SourceRefused", "the login needs Read on this topic")
        elif old_offset is not None:
            advice = old_format_advice(is_compacted=each.topic in survey.compacted)
            message = f"partition {each.partition} has format v0 or v1 at offset {old_offset}: {advice}"
            survey.note(each.topic, "OldFormat", message)
        elif headers:
            survey.batch_bytes[each.topic] += sum(header.size_bytes for header in headers)
            survey.batch_offsets[each.topic] += headers[-1].last_offset + 1 - headers[0].base_offset


def _omissions(topics: Sequence[api.CheckedTopic], survey: _Survey) -> list[api.LinkProblem]:
    """Return warnings about what the start time leaves out, and about what the check has not read."""
    warnings = []
    if shortened := [each.name for each in topics if each.skipped_offsets]:
        count = sum(each.skipped_offsets for each in topics)
        offsets = f"{count} offset" + "s" * (count != 1)
        message = f"the start time leaves out {offsets} of {listed(shortened)}, which no consumer can read here"
        warnings.append(problem("", "RecordsLeftOut", message))
    if unread := sorted({each.topic for each in survey.unread} - survey.problems.keys()):
        message = f"the message format of these compacted topics was not read, so check them alone: {listed(unread)}"
        warnings.append(problem("", "NotSampled", message))
    if unsized := [each.name for each in topics if each.size_bytes is None]:
        message = f"the size and the time leave out these topics, so check them alone: {listed(unsized)}"
        warnings.append(problem("", "NotSized", message))
    return warnings


def _topics(
    metadata: SourceMetadata, names: Sequence[str], dropped: Mapping[str, tuple[str, ...]], survey: _Survey
) -> tuple[api.CheckedTopic, ...]:
    topics = []
    for name in names:
        partitions = [TopicPartition(name, index) for index in range(len(metadata.topics[name].partitions))]
        is_sized = all(each in survey.sizes for each in partitions)
        topics.append(
            api.CheckedTopic(
                name=name,
                partitions=len(partitions),
                offsets=sum(len(survey.ranges[each]) for each in partitions),
                size_bytes=round(sum(survey.sizes[each] for each in partitions)) if is_sized else None,
                dropped_configs=dropped[name],
                is_compacted=name in survey.compacted,
                skipped_offsets=survey.skipped[name],
            )
        )
    return tuple(topics)


def _warnings(source: SourceMetadata) -> list[api.LinkProblem]:
    if not source.is_automq:
        return []
    message = "writes are not forwarded to this kind of source: producers wait here until the promotion"
    return [problem("", "NoForwarding", message)]


def _check_retention(survey: _Survey, copy_s: float, findings: Findings) -> None:
    """Warn about the topics whose tombstones or records the source may delete before they are copied."""
    limit_ms = 1000 * max(2 * copy_s, _OUTAGE_S)
    message = f"a copy fails if it misses a tombstone, so raise delete.retention.ms to {limit_ms:.0f} or more at the source for"
    findings.warn_about([name for name, ms in survey.tombstone_ms.items() if ms < limit_ms], "ShortTombstones", message)
    message = "the first copy takes more than half of retention.ms, so it may miss the oldest records of"
    findings.warn_about(
        [name for name, ms in survey.retention_ms.items() if ms < 2000 * copy_s], "ShortRetention", message
    )


def _rate(context: Context, link: Link, survey: _Survey) -> tuple[float, str]:
    """Return the lowest of the rates that limit the copy, and its description."""
    brokers = max(1, sum(node.status is NodeStatus.ACTIVE for node in context.metadata.state.nodes.values()))
    rates = [(brokers * _WAL_BYTES_PER_S, f"an assumed {_WAL_BYTES_PER_S / 1e6:.0f} MB/s for each broker's WAL")]
    if link.bytes_per_second:
        rates.append((link.bytes_per_second, "the link's rate limit"))
    if survey.sampled_bytes >= _MEASURABLE_BYTES and survey.sampled_s > 0:
        rates.append((survey.sampled_bytes / survey.sampled_s, "the speed at which one broker just read a sample"))
    return min(rates)
