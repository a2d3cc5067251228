"""Answers the questions of the resource `lag:reads:`: how old a group's next record is, and how its member fetches."""

import asyncio
import hashlib
from collections import defaultdict
from contextlib import suppress
from typing import Annotated, Final, NamedTuple

from pydantic import Field, TypeAdapter, ValidationError

from automq_broker.concurrency.time_slicer import TimeSlicer, run_sliced
from automq_broker.contract.lag_resource import QUESTIONS_MAX, LogFacts, Question, Reader
from automq_broker.contract.offset_gaps import distance
from automq_broker.engine.engine import Engine
from automq_broker.engine.partition import Partition
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.handlers.authorization import Operation, topic_named
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.fetch_activity import Fetcher
from automq_broker.kernel.errors import ClientFault, Corrupt, Refused, Retry
from automq_broker.kernel.ids import Offset
from automq_broker.kernel.steps import Steps
from automq_broker.log.partition import Isolation
from automq_broker.metadata import offset_gaps
from automq_broker.ports import NotFound
from automq_broker.wire import records
from automq_broker.wire.batches import BatchHeader
from automq_broker.wire.codes import ErrorCode

_QUESTIONS: Final[TypeAdapter[list[Question]]] = TypeAdapter(Annotated[list[Question], Field(max_length=QUESTIONS_MAX)])
_TEXT_MAX: Final = 32_767
_BLOCKS_MAX, _BLOCKS_S = 8, 0.7
"""COST: a request reads so many blocks from the bucket, for so long. Other ages come from the metadata, as lower bounds."""
_SCANNED_BYTES: Final = 16 << 10
_DECOMPRESSED_BYTES_MAX: Final = 2 << 20
"""COST: the age of a record in a larger batch is a lower bound."""
_READERS_MAX: Final = 8
_WATCHED_LEAST_S: Final = 5.0
_WAITING_SHARE: Final = 0.3
_FETCHER_COST, _QUESTION_COST = 5, 100


class _Time(NamedTuple):
    """A record's timestamp, or -1. It is either exact or too late."""

    ms: int
    is_exact: bool


_UNKNOWN: Final = _Time(-1, is_exact=False)


def identity_of(client: tuple[str, str, str], context: RequestContext) -> str:
    """Return the digest of a principal, host and client id. All brokers know its salt, and ordinary users do not."""
    salt = context.services.metadata.state.topic_ids.get(GROUPS_TOPIC)
    return hashlib.blake2b(ascii((salt, client)).encode(), digest_size=8).hexdigest()


async def facts(text: str, context: RequestContext) -> list[LogFacts]:
    """Answer the questions about the partitions that this broker leads and the client may describe."""
    try:
        questions = _QUESTIONS.validate_json(text[:_TEXT_MAX])
    except ValidationError:
        raise ClientFault(ErrorCode.INVALID_REQUEST, "The resource name has no valid list of partitions.") from None
    engine, activity, slicer = context.services.engine, context.services.fetches, TimeSlicer()
    await run_sliced(activity.collect(engine))
    fetchers: dict[str | None, list[Fetcher]] = defaultdict(list)
    for fetcher in list(activity.fetchers.values()):
        fetchers[identity_of(fetcher.client, context)].append(fetcher)
        await slicer.spend(_FETCHER_COST)
    asked = [
        (each, partition, None if each.offset is None else max(each.offset, partition.log.start_offset))
        for each in questions
        if context.would_allow(Operation.DESCRIBE, topic_named(each.topic))
        and (partition := engine.open_partitions.named(each.topic, each.partition)) is not None
    ]
    cold = [(partition, at) for _, partition, at in asked if at is not None and _is_in_bucket(engine, partition, at)]
    read = await asyncio.gather(*(_block(engine, *each) for each in cold[:_BLOCKS_MAX]))
    blocks, rows = dict(zip(cold, read, strict=False)), []
    for question, partition, offset in asked:
        await slicer.spend(_QUESTION_COST + len(fetchers[question.identity]))
        time = _UNKNOWN
        if offset is not None and partition.is_open:
            block = blocks.get((partition, offset))
            time = await run_sliced(_next_time(engine, partition, offset, block, context.services.clock.now_ms()))
        if partition.is_open:
            rows.append(_facts(partition, offset, time, fetchers[question.identity], context))
    return rows


def _facts(
    partition: Partition, offset: int | None, time: _Time, fetchers: list[Fetcher], context: RequestContext
) -> LogFacts:
    services, log = context.services, partition.log
    now, now_ms = asyncio.get_running_loop().time(), services.clock.now_ms()
    sampled_at, earlier_end = services.fetches.earlier_end(partition) or (now, 0)
    gaps = offset_gaps.of_stream(services.metadata.state, partition.stream_id)
    watched_s, open_ms = now - sampled_at, log.producers.transactions.unstable_since_ms
    own = sorted((each for each in fetchers if partition.stream_id in each.first), key=lambda each: -each.fetched_at)
    connected = [each for each in own if not each.peer.is_closed]
    readers = [_reader(each, partition, offset, now, context) for each in connected[:_READERS_MAX] or own[:1]]
    return LogFacts(
        topic=partition.topic,
        partition=partition.index,
        age_s=None if time.ms < 0 else max(0, now_ms - time.ms) / 1000,
        is_age_exact=time.is_exact,
        watched_s=watched_s,
        rate=distance(gaps, earlier_end, log.high_watermark) / watched_s if watched_s >= _WATCHED_LEAST_S else None,
        stable_offset=log.last_stable_offset if log.is_stability_known else log.high_watermark,
        transaction_s=None if open_ms is None else (now_ms - open_ms) / 1000,
        readers=[each for each in readers if connected or each.quota],
    )


def _reader(fetcher: Fetcher, partition: Partition, offset: int | None, now: float, context: RequestContext) -> Reader:
    stream_id, (principal, _, client_id) = partition.stream_id, fetcher.client
    first, position = fetcher.first[stream_id], fetcher.positions[-1].offsets[stream_id]
    passed_at = fetcher.passed_at(stream_id, first if offset is None else offset)
    is_waiting = fetcher.read_waits.share(now) >= _WAITING_SHARE
    return Reader(
        idle_s=now - fetcher.fetched_at,
        position=position,
        held_s=0.0 if passed_at is None else now - passed_at,
        is_read_committed=fetcher.isolation_level == Isolation.READ_COMMITTED,
        quota=context.services.quotas.throttling_fetches(principal, client_id),
        waits_for_bucket=is_waiting and _is_in_bucket(context.services.engine, partition, position),
        fetched=[each for each in fetcher.fetched if context.would_allow(Operation.DESCRIBE, topic_named(each[0]))],
    )


def _is_in_bucket(engine: Engine, partition: Partition, offset: int) -> bool:
    """Whether only the bucket has the record at an offset."""
    tail_start = engine.cache.tail_start(partition.stream_id)
    return partition.log.start_offset <= offset < (partition.log.high_watermark if tail_start is None else tail_start)


async def _block(engine: Engine, partition: Partition, offset: int) -> bytes | None:
    with suppress(NotFound, Corrupt, Refused, Retry, TimeoutError):
        async with asyncio.timeout(_BLOCKS_S):
            return bytes((await engine.cold.block(partition.stream_id, Offset(offset))).block)
    return None


def _next_time(engine: Engine, partition: Partition, offset: int, block: bytes | None, now_ms: int) -> Steps[_Time]:
    """Return the time of the next record that a consumer processes.

    A consumer that has processed everything may commit the offset of a transaction marker or of aborted records.
    """
    log, stream_id = partition.log, partition.stream_id
    if offset >= log.high_watermark:
        return _Time(now_ms, is_exact=True)
    if found := engine.cache.views(stream_id, offset, log.high_watermark, _SCANNED_BYTES):
        block = b"".join(found[0])
    if block is None:
        return _time_without_batch(engine, partition, offset)
    aborted = log.producers.transactions.aborted_among(offset, log.high_watermark)
    for position, header in records.iter_headers(memoryview(block)):
        if header.last_offset < offset:
            continue
        is_aborted = any(
            each.producer_id == header.producer_id and each.first_offset <= header.base_offset < each.marker_offset
            for each in aborted
        )
        if header.records_count and not header.is_control and not is_aborted:
            time = yield from _time_in_batch(header, memoryview(block)[position:], offset)
            if time is not None:
                return time
        offset = header.last_offset + 1
    if not partition.is_open or (found and offset < log.high_watermark):
        return _UNKNOWN
    return (yield from _next_time(engine, partition, offset, None, now_ms))


def _time_without_batch(engine: Engine, partition: Partition, offset: int) -> _Time:
    """Return the newest timestamp of the batch or the stored range that has an offset."""
    if offset == partition.log.high_watermark - 1:  # it may be a marker
        return _UNKNOWN
    if _is_in_bucket(engine, partition, offset):
        spans = engine.metadata.state.ranges_from(partition.stream_id, offset, 1)
        return _Time(spans[0].max_timestamp, is_exact=False) if spans else _UNKNOWN
    batches = engine.cache.summaries(partition.stream_id, offset)
    return next((_Time(time_ms, is_exact=first == last) for first, last, time_ms in batches), _UNKNOWN)


def _time_in_batch(header: BatchHeader, batch: memoryview, offset: int) -> Steps[_Time | None]:
    """Return the time of a batch's first record from `offset` on, or None if compaction has removed them all."""
    if header.is_log_append_time:
        return _Time(header.max_timestamp, is_exact=True)
    try:
        _, body = records.decompress_batch(batch, limit_bytes=_DECOMPRESSED_BYTES_MAX)
        yield len(body) >> 10
        for time_ms, _, record_offset in records.iter_record_summaries(header, body):
            if record_offset >= offset:
                return _Time(time_ms, is_exact=True)
            yield 1
    except ClientFault:
        return _Time(header.max_timestamp, is_exact=False)
    return None
