"""Fetch (key 1), versions 4-18.

Checked: leader epoch, offset range, isolation level, byte limits of request and partition, whole batches (the batch that
holds the offset comes even if it starts earlier or is larger than the limits), min_bytes and max_wait by long poll,
diverging epochs (v12), topic ids (v13), the last stable offset and the transactions that were aborted among what is
answered. Partitions share an answer in the order in which they are asked for.
Ours: an answer waits 3 s at most for what only the bucket has (Kafka: remote.fetch.max.wait.ms). What two answers waited for in
vain holds up records of other partitions only once in 30 s. A client on the same machine with the usual min_bytes gets at
most 2 MiB at once. Where the broker gives less than max_bytes, the next answer begins with another partition, as in Kafka's
fetch sessions. A FindCoordinator on the same connection ends the long poll; a storage error does so every 5 s.
A last fetched epoch that the history lacks diverges only if the next known one began before the offset.
Ignored: fetch sessions (KIP-227): every answer has session id 0, so clients send full requests, which Kafka allows;
rack_id, unless there are read replicas (`fetch_in_rack`); replica ids: there are no followers.
"""

import asyncio
from operator import attrgetter
from typing import Any

from automq_broker.engine.overdue_reads import GLANCE_S, READS_S
from automq_broker.engine.read import ReadAnswer
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.fetch_asks import Ask, Budget, budget_of
from automq_broker.handlers.fetch_gaps import SINGLE_GAPS_UNTIL, with_single_gaps
from automq_broker.handlers.fetch_rows import fill, left_to_read, point_to_leader, read_now, refuse, resolve
from automq_broker.handlers.long_poll import LongPoll
from automq_broker.kernel.errors import ClientFault
from automq_broker.wire.apis.k01_fetch import FetchRequest, FetchResponse
from automq_broker.wire.codes import ErrorCode

_NO_SESSION = 0

_SLOW_READS_MAX = 128
"""Partitions with few records take at least this part of an answer: other readers' GETs queue behind theirs."""

_Reads = dict[int, asyncio.Task[ReadAnswer | ClientFault]]
"""Of the ring or the bucket, by the partition's place among the asks."""


def handle(request: FetchRequest, context: RequestContext) -> Any:
    """Answer from memory at once where that satisfies the request; otherwise wait for data, the ring or the bucket."""
    if request.session_id != _NO_SESSION:
        return FetchResponse(error_code=ErrorCode.FETCH_SESSION_ID_NOT_FOUND)
    # As in Kafka: more than an answer may hold is not waited for.
    request.min_bytes = min(request.min_bytes, request.max_bytes, context.services.settings.fetch_max_bytes)
    response = FetchResponse()
    asks = _in_turn(resolve(request, response, context), context)
    _put_overdue_last(asks, context)
    budget = budget_of(request, context)
    is_whole = all([read_now(asks[place], budget, context) for place in left_to_read(asks)])  # noqa: C419 - read each
    if is_whole and _is_enough(request, asks, budget):
        return _finished(response, asks, budget, context)
    wait_s = min(max(request.max_wait_ms, 0), context.services.settings.fetch_max_wait_ms) / 1000
    poll = LongPoll(asyncio.get_running_loop().time() + wait_s)
    context.peer.end_long_poll = poll.end
    return _wait_and_read(request, response, asks, budget if is_whole else None, poll, context)


def _in_turn(asks: list[Ask], context: RequestContext) -> list[Ask]:
    """The order in which they share the answer: the client's, or one that begins with what was left out of the last one.

    Many clients ask in the same order every time, and count on max_bytes being enough for all.
    """
    first = context.peer.fetches_next
    if first is not None:
        for place, ask in enumerate(asks):
            if ask.name == first:
                return asks[place:] + asks[:place]
    return asks


def _put_overdue_last(asks: list[Ask], context: RequestContext) -> None:
    """Their shares will probably stay unused, and might leave none for the others."""
    overdue = context.services.engine.reader.overdue
    if overdue.has_any():
        for ask in asks:
            ask.is_overdue = overdue.has(ask.position)
        asks.sort(key=attrgetter("is_overdue"))


def _finished(response: FetchResponse, asks: list[Ask], budget: Budget, context: RequestContext) -> FetchResponse:
    for ask in asks:
        if ask.size_bytes and ask.partition is not None:
            ask.partition.bytes_out += ask.size_bytes
    context.peer.fetches_next = next((ask.name for ask in asks[1:] if ask.is_short), None) if budget.is_cut else None
    return response


async def _wait_and_read(
    request: FetchRequest,
    response: FetchResponse,
    asks: list[Ask],
    read: Budget | None,
    poll: LongPoll,
    context: RequestContext,
) -> FetchResponse:
    """`read` is given if memory had all that there is, and that was not enough."""
    loop = asyncio.get_running_loop()
    while True:
        if read is not None:
            poll.news = _wait_for_news(asks, request.min_bytes - read.counted, poll.deadline, context)
            if poll.news is not None:
                await poll.news
        budget, is_whole = await _read_all(request, asks, poll, context)
        if _is_enough(request, asks, budget) or loop.time() >= poll.deadline:
            for ask in asks:
                if ask.row.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER:  # it moved away while this fetch waited
                    point_to_leader(ask, response, context)
            return _finished(response, asks, budget, context)
        read = budget if is_whole else None


def _wait_for_news(
    asks: list[Ask], missing_bytes: int, deadline: float, context: RequestContext
) -> asyncio.Future[None] | None:
    """None if something has happened since they were read, of which no waiting fetch was told."""
    partitions = []
    for ask in asks:
        if (partition := ask.partition) is None:
            continue
        if not partition.is_open:
            return None
        partitions.append(partition)
        log = partition.log
        if ask.readable_end == log.high_watermark:
            continue
        end = log.readable_end(ask.isolation)
        if -1 < ask.readable_end != end:
            return None
        if end < log.high_watermark:
            # A marker makes bytes readable that were counted before: while one is missing, whatever comes is looked at.
            missing_bytes = 1
    return context.services.engine.waiters.wait(partitions, missing_bytes, deadline)


def _has_news(asks: list[Ask]) -> bool:
    """Whether more became readable since it was read: such bytes were not counted by any waiting fetch."""
    return any(ask.partition and -1 < ask.readable_end != ask.partition.log.readable_end(ask.isolation) for ask in asks)


async def _read_all(
    request: FetchRequest, asks: list[Ask], poll: LongPoll, context: RequestContext
) -> tuple[Budget, bool]:
    """Memory where it has it, the ring or the bucket for all the others at the same time.

    Also tells whether all of them were there in time.

    One after the other, a consumer of many partitions would wait for the bucket as many times. Each is promised its share
    in its turn, wherever its records are, so that the slow ones are not crowded out; then what really came is shared out.
    """
    promised = budget_of(request, context)
    shares = _promise(asks, promised, poll, context)
    if not shares:
        return promised, True
    context.peer.reserve(promised.taken)
    async with asyncio.TaskGroup() as group:
        reads = {place: group.create_task(_read_slowly(asks[place], share, context)) for place, share in shares.items()}
        budget = await _await_reads(request, asks, reads, poll.deadline, context)
        late = {read for read in reads.values() if not read.done()}
        for read in reads.values():
            read.cancel()
    for place, read in reads.items():
        _note_outcome(asks[place], read not in late, context)
    context.peer.reserve(budget.taken)
    return budget, not late


def _promise(asks: list[Ask], promised: Budget, poll: LongPoll, context: RequestContext) -> dict[int, int]:
    """Read what memory has; the shares of the others by their places. One with few records leaves its rest to the next."""
    shares: dict[int, int] = {}
    least = max(1, -(-promised.left // _SLOW_READS_MAX))
    for place in left_to_read(asks):
        ask = asks[place]
        share = promised.limit(ask.want.partition_max_bytes)
        if read_now(ask, promised, context):
            continue
        assert ask.partition is not None
        if (next_look_at := context.services.engine.reader.failed.next_look_at(ask.position)) is not None:
            poll.deadline = min(poll.deadline, next_look_at)  # this fetch will not read the partition again
            ask.has_failed_before = True
            refuse(ask, ClientFault(ErrorCode.KAFKA_STORAGE_ERROR))
            continue
        there = context.services.engine.bytes_from(ask.partition, ask.want.fetch_offset, share)
        shares[place] = min(share, max(there, least))
        promised.spend(shares[place])
    return shares


async def _await_reads(
    request: FetchRequest, asks: list[Ask], reads: _Reads, deadline: float, context: RequestContext
) -> Budget:
    """Overdue reads are waited for only while the answer has nothing better to do, and until other partitions get records."""
    loop = asyncio.get_running_loop()
    ends_at = loop.time() + READS_S
    awaited = [read for place, read in reads.items() if not asks[place].is_overdue]
    if awaited:
        await asyncio.wait(awaited, timeout=READS_S)
    if len(awaited) < len(reads):
        await asyncio.wait(reads.values(), timeout=GLANCE_S)
    budget = _share_out(request, asks, reads, context)
    late = {place: read for place, read in reads.items() if not read.done()}
    until = min(ends_at, deadline) if budget.taken else ends_at
    is_ready = _is_enough(request, asks, budget) if budget.taken else _is_urgent(asks)
    if not late or is_ready or loop.time() >= until or _has_news(asks):
        return budget
    others = [ask.partition for place, ask in enumerate(asks) if ask.partition is not None and place not in late]
    news = context.services.engine.waiters.wait(others, 1, until)
    served: asyncio.Future[Any] = asyncio.ensure_future(asyncio.wait(late.values()))
    try:
        await asyncio.wait([news, served], return_when=asyncio.FIRST_COMPLETED)
    finally:
        news.cancel()
        served.cancel()
    return _share_out(request, asks, reads, context)


def _share_out(request: FetchRequest, asks: list[Ask], reads: _Reads, context: RequestContext) -> Budget:
    """Fill the rows with what is there now."""
    budget = budget_of(request, context)
    for place in sorted({*reads, *left_to_read(asks)}):
        ask = asks[place]
        if (read := reads.get(place)) is not None and read.done():
            _take(ask, read.result(), budget)
        elif not read_now(ask, budget, context):
            read_now(ask, Budget(0, taken=1), context)  # its watermarks alone, until there is more
            if read is None:
                budget.leave_behind(ask)
    # The shares of late ones stay unused, and the store may withhold their objects for ever.
    budget.is_cut |= not all(read.done() for read in reads.values())
    return budget


def _note_outcome(ask: Ask, is_done: bool, context: RequestContext) -> None:
    overdue = context.services.engine.reader.overdue
    if is_done or ask.partition is None:
        overdue.forget(ask.position)
    elif not ask.is_overdue:
        overdue.note(ask.position)
    ask.is_overdue = overdue.has(ask.position)


async def _read_slowly(ask: Ask, limit: int, context: RequestContext) -> ReadAnswer | ClientFault:
    assert ask.partition is not None
    reader = f"{context.client_host}/{context.client_id}"
    try:
        answer = await context.services.engine.reader.read(
            ask.partition, ask.want.fetch_offset, limit, reader, ask.isolation
        )
    except ClientFault as fault:
        if fault.code == ErrorCode.KAFKA_STORAGE_ERROR:
            context.services.engine.reader.failed.note(ask.position)
        return fault
    return with_single_gaps(answer) if context.api_version <= SINGLE_GAPS_UNTIL else answer


def _take(ask: Ask, outcome: ReadAnswer | ClientFault, budget: Budget) -> None:
    if isinstance(outcome, ClientFault):
        refuse(ask, outcome)
        budget.is_cut = True  # its share stays unused, and in the same order would every time
    else:
        fill(ask, outcome, budget, budget.limit(ask.want.partition_max_bytes))


def _is_enough(request: FetchRequest, asks: list[Ask], budget: Budget) -> bool:
    """Enough bytes, no partition to wait for, or news that must not wait (an error)."""
    return (
        budget.counted >= request.min_bytes
        or (budget.taken > 0 and budget.room < request.min_bytes)
        or request.max_wait_ms <= 0
        or not asks
        or _is_urgent(asks)
    )


def _is_urgent(asks: list[Ask]) -> bool:
    return any((ask.row.error_code and not ask.has_failed_before) or ask.row.diverging_epoch.epoch >= 0 for ask in asks)


__all__ = ["handle"]
