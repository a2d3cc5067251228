"""Compares linked topics with the source, for a few seconds per call. The caller continues from the returned cursor."""

import asyncio
from dataclasses import dataclass, field
from typing import Final

from automq_broker.contract.admin import links as api
from automq_broker.kernel.errors import Refused
from automq_broker.link_control import definitions
from automq_broker.link_control.comparison import compare, whole_batches
from automq_broker.link_control.context import Context, Linked, error_name, problem, source_problem
from automq_broker.link_control.discovery import mismatch
from automq_broker.metadata.links import NOT_SEALED, TopicState
from automq_broker.source import FetchFrom, Position, Source, SourceError, SourceTopic, TopicPartition
from automq_broker.wire.batches import BATCH_HEADER_BYTES, read_batch_header
from automq_broker.wire.codes import ErrorCode

_CALL_S: Final = 3.0
_STEP_BYTES: Final = 2 << 20
_TAIL_OFFSETS: Final = 1000
"""The number of a partition's last offsets that a quick comparison covers, besides its first batches."""


@dataclass(kw_only=True)
class _Totals:
    partitions: int = 0
    batches: int = 0
    size_bytes: int = 0
    skipped_batches: int = 0
    differences: list[api.LinkProblem] = field(default_factory=list)

    def answer(self, cursor: str | None) -> api.LinkVerified:
        return api.LinkVerified(**{**vars(self), "differences": tuple(self.differences)}, next=cursor)


class _Different(Exception):
    """Raised to end the comparison of a partition, with the reason and the message of its problem."""


async def verify(context: Context, request: api.VerifyLinkRequest) -> api.LinkVerified:
    """Compare from the request's cursor on. Raises Refused if a topic is not linked or the source does not answer."""
    link = context.link(request.link)
    is_selected = request.topics or request.pattern is not None
    topics, problems = context.select(link.name, request.topics, request.pattern if is_selected else ".*")
    if problems:
        raise Refused(": ".join(filter(None, (problems[0].subject, problems[0].message))))
    try:
        async with asyncio.timeout(definitions.SOURCE_TIMEOUT_S):
            return await _verify(context, context.leaders.source_of(link), topics, request)
    except (SourceError, TimeoutError) as error:
        raise Refused(f"the source cannot be compared: {source_problem(error).message}") from error


async def _verify(
    context: Context, source: Source, topics: list[Linked], request: api.VerifyLinkRequest
) -> api.LinkVerified:
    name, index, resumed = (request.after or "/0/0").split("/")
    first = TopicPartition(name, int(index))
    ends_at = context.clock.monotonic() + _CALL_S
    totals = _Totals()
    for linked in (each for each in topics if each.name >= name):
        topic = (await source.metadata([linked.name])).topics[linked.name]
        if (found := mismatch(linked, topic)) is not None or topic.error:
            totals.differences.append(problem(linked.name, *(found or ("NotCompared", error_name(topic.error)))))
            continue
        for partition in (each for each in linked.partitions if each >= first):
            offset: int | None = int(resumed) if partition == first else 0
            while offset is not None:
                if context.clock.monotonic() > ends_at:
                    return totals.answer(f"{partition.topic}/{partition.partition}/{offset}")
                try:
                    offset = await _step(
                        context, source, linked, topic, partition, offset, totals, is_full=request.full
                    )
                except _Different as different:
                    reason, message = different.args
                    totals.differences.append(problem(f"{partition.topic}-{partition.partition}", reason, message))
                    offset = None
            totals.partitions += 1
    return totals.answer(None)


async def _step(
    context: Context,
    source: Source,
    linked: Linked,
    topic: SourceTopic,
    partition: TopicPartition,
    offset: int,
    totals: _Totals,
    *,
    is_full: bool,
) -> int | None:
    """Compare the next batches of a partition, and return where to continue, or None at its end."""
    ours = await context.read_headers(linked.topic.partitions[partition.partition].stream_id, offset, _STEP_BYTES)
    leader = topic.partitions[partition.partition].leader
    if ours.error_code or leader < 0:
        raise _Different(
            "NotCompared",
            f"the copy answers {error_name(ours.error_code)}" if leader >= 0 else "no leader at the source",
        )
    cut = linked.row.cut_offset(partition.partition)
    if linked.row.state is TopicState.PROMOTED and cut == NOT_SEALED:  # added here after the promotion
        return None
    offset, end = max(offset, ours.log_start), ours.high_watermark if cut == NOT_SEALED else cut
    if offset >= end:
        return None
    wanted = {partition: FetchFrom(offset, max_bytes=_STEP_BYTES)}
    theirs = (await source.fetch(leader, wanted, max_bytes=_STEP_BYTES))[partition]
    if theirs.error == ErrorCode.OFFSET_OUT_OF_RANGE:
        start = (await source.list_offsets([partition], Position.START))[partition].offset
        if start > offset:
            return start
    elif theirs.error:
        raise _Different("NotCompared", f"the source answers {error_name(theirs.error)}")
    there, _ = whole_batches(theirs.records)
    here = [read_batch_header(ours.headers, at) for at in range(0, len(ours.headers), BATCH_HEADER_BYTES)]
    is_compacted = "compact" in linked.topic.configs.get("cleanup.policy", "")
    if theirs.error or theirs.high_watermark <= offset:
        raise _Different("Different", f"the copy ends at offset {end}, and the source at or before {offset}")
    if not here or not (there or is_compacted):
        raise _Different("NotCompared", f"no batch of format v2 could be read at offset {offset}")
    until = min(end, here[-1].last_offset + 1, there[-1].last_offset + 1 if there else theirs.high_watermark)
    compared = compare(here, there, range(offset, until), is_compacted=is_compacted)
    totals.batches += compared.batches
    totals.size_bytes += compared.size_bytes
    totals.skipped_batches += compared.skipped
    if compared.difference:
        raise _Different("Different", compared.difference)
    if until >= end:
        return None
    return until if is_full else max(until, end - _TAIL_OFFSETS)
