"""Fetch (key 1), versions 4-18.

Checked: leader epoch, offset range, isolation level, byte limits of request and partition, whole batches (the batch that
holds the offset comes even if it starts earlier or is larger than the limits), min_bytes and max_wait by long poll,
diverging epochs (v12), topic ids (v13), the last stable offset and the transactions that were aborted among what is
answered. Partitions share an answer in the order in which they are asked for.
Ours: an answer waits 3 s at most for what only the bucket has (Kafka: remote.fetch.max.wait.ms). What two answers waited for in
vain holds up records of other partitions only once in 30 s. A client on the same machine with the usual min_bytes gets at
most 2 MiB at once. Where the broker gives less than max_bytes, the next answer begins with another partition, as in Kafka's
fetch sessions.
Ignored: fetch sessions (KIP-227): every answer has session id 0, so clients send full requests, which Kafka allows;
rack_id, unless there are read replicas (`fetch_in_rack`); replica ids: there are no followers.
"""

import asyncio
from operator import attrgetter
from typing import Any

from automq_broker.engine.overdue_reads import GLANCE_S, READS_S
from automq_broker.engine.read import ReadAnswer
from automq_broker.handlers.access import Operation, permitted_topic
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.fetch_asks import Ask, Budget, budget_of
from automq_broker.kernel.errors import ClientFault
from automq_broker.log import epochs
from automq_broker.log.partition import Isolation, PartitionLog
from automq_broker.wire.apis.k01_fetch import (
    AbortedTransaction,
    EpochEndOffset,
    FetchableTopicResponse,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    LeaderIdAndEpoch,
    NodeEndpoint,
    PartitionData,
)
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.fetch import response_row

_NO_SESSION = 0
_IDS_SINCE = 13

_COPIED_BYTES_MAX = 1 << 20
"""COST: views keep alive what was read together, megabytes of it. Where memory is short a small answer is copied, so that it
holds no more than it is while it is unread; a large one holds little beside itself."""

_UNKNOWN = (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_ID)

_Reads = dict[int, asyncio.Task[ReadAnswer | ClientFault]]
"""Of the ring or the bucket, by the partition's place among the asks."""


def handle(request: FetchRequest, context: RequestContext) -> Any:
    """Answer from memory at once where that satisfies the request; otherwise wait for data, the ring or the bucket."""
    if request.session_id != _NO_SESSION:
        return FetchResponse(error_code=ErrorCode.FETCH_SESSION_ID_NOT_FOUND)
    response = FetchResponse()
    asks = _in_turn(_resolve(request, response, context), context)
    _put_overdue_last(asks, context)
    budget = budget_of(request, context)
    is_whole = all([_read_now(ask, budget, context) for ask in asks])  # noqa: C419 - each must be read
    if is_whole and _is_enough(request, asks, budget):
        return _finished(response, asks, budget, context)
    return _wait_and_read(request, response, asks, budget if is_whole else None, context)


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
    request: FetchRequest, response: FetchResponse, asks: list[Ask], read: Budget | None, context: RequestContext
) -> FetchResponse:
    """`read` is given if memory had all that there is, and that was not enough."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + min(max(request.max_wait_ms, 0), context.services.settings.fetch_max_wait_ms) / 1000
    while True:
        if read is not None and (news := _wait_for_news(asks, request.min_bytes - read.taken, deadline, context)):
            await news
        budget, is_whole = await _read_all(request, asks, deadline, context)
        if _is_enough(request, asks, budget) or loop.time() >= deadline:
            for ask in asks:
                if ask.row.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER:  # it moved away while this fetch waited
                    _point_to_leader(ask, response, context)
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
        end = partition.log.readable_end(ask.isolation)
        if not partition.is_open or -1 < ask.readable_end != end:
            return None
        if end < partition.log.high_watermark:
            # A marker makes bytes readable that were counted before: while one is missing, whatever comes is looked at.
            missing_bytes = 1
        partitions.append(partition)
    return context.services.engine.waiters.wait(partitions, missing_bytes, deadline)


def _has_news(asks: list[Ask]) -> bool:
    """Whether more became readable since it was read: such bytes were not counted by any waiting fetch."""
    return any(ask.partition and -1 < ask.readable_end != ask.partition.log.readable_end(ask.isolation) for ask in asks)


async def _read_all(
    request: FetchRequest, asks: list[Ask], deadline: float, context: RequestContext
) -> tuple[Budget, bool]:
    """Memory where it has it, the ring or the bucket for all the others at the same time.

    Also tells whether all of them were there in time.

    One after the other, a consumer of many partitions would wait for the bucket as many times. Each is promised its share
    in its turn, wherever its records are, so that the slow ones are not crowded out; then what really came is shared out.
    """
    promised = budget_of(request, context)
    shares: dict[int, int] = {}
    for place, ask in enumerate(asks):
        share = promised.limit(ask.want.partition_max_bytes)
        if not _read_now(ask, promised, context):
            promised.spend(share)
            shares[place] = share
    if not shares:
        return promised, True
    context.peer.reserve(promised.taken)
    async with asyncio.TaskGroup() as group:
        reads = {place: group.create_task(_read_slowly(asks[place], share, context)) for place, share in shares.items()}
        budget = await _await_reads(request, asks, reads, deadline, context)
        late = {read for read in reads.values() if not read.done()}
        for read in reads.values():
            read.cancel()
    for place, read in reads.items():
        _note_outcome(asks[place], read not in late, context)
    context.peer.reserve(budget.taken)
    return budget, not late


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
    for place, ask in enumerate(asks):
        if (read := reads.get(place)) is not None and read.done():
            _take(ask, read.result(), budget)
        elif not _read_now(ask, budget, context):
            _read_now(ask, Budget(0, taken=1), context)  # its watermarks alone, until there is more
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
        return await context.services.engine.reader.read(
            ask.partition, ask.want.fetch_offset, limit, reader, ask.isolation
        )
    except ClientFault as fault:
        return fault


def _take(ask: Ask, outcome: ReadAnswer | ClientFault, budget: Budget) -> None:
    if isinstance(outcome, ClientFault):
        _refuse(ask, outcome)
        budget.is_cut = True  # its share stays unused, and in the same order would every time
    else:
        _fill(ask, outcome, budget, budget.limit(ask.want.partition_max_bytes))


def _is_enough(request: FetchRequest, asks: list[Ask], budget: Budget) -> bool:
    """Enough bytes, no partition to wait for, or news that must not wait (an error)."""
    return (
        budget.taken >= request.min_bytes
        or (budget.taken > 0 and budget.room < request.min_bytes)
        or request.max_wait_ms <= 0
        or not asks
        or _is_urgent(asks)
    )


def _is_urgent(asks: list[Ask]) -> bool:
    return any(ask.row.error_code or ask.row.diverging_epoch.epoch >= 0 for ask in asks)


def _resolve(request: FetchRequest, response: FetchResponse, context: RequestContext) -> list[Ask]:
    asks: list[Ask] = []
    isolation = Isolation.of(request.isolation_level)
    is_committed, engine = isolation is Isolation.READ_COMMITTED, context.services.engine
    for topic in request.topics:
        if not topic.partitions:
            continue
        rows: list[PartitionData] = []
        response.responses.append(FetchableTopicResponse(topic=topic.topic, topic_id=topic.topic_id, partitions=rows))
        name = _permitted(topic, context)
        for want in topic.partitions:
            row = response_row(want.partition, [] if is_committed else None)
            rows.append(row)
            ask = Ask(row, want, topic, None, isolation)
            asks.append(ask)
            if isinstance(name, ClientFault):
                _refuse(ask, name)
                continue
            try:
                partition = engine.partition(name, want.partition)
                epochs.check_current_epoch(want.current_leader_epoch, partition.log.leader_epoch)
                ask.partition = partition
            except ClientFault as fault:
                _refuse(ask, fault)
                _point_to_leader(ask, response, context)
    return asks


def _permitted(topic: FetchTopic, context: RequestContext) -> str | ClientFault:
    topic_id = topic.topic_id if context.api_version >= _IDS_SINCE else None
    try:
        return permitted_topic(Operation.READ, topic.topic, topic_id, context)
    except ClientFault as fault:
        return fault


def _read_now(ask: Ask, budget: Budget, context: RequestContext) -> bool:
    """Fill the row from memory; False if that needs the ring or the bucket."""
    if ask.partition is None or (ask.partition.is_open and _fill_at_the_end(ask, ask.partition.log)):
        return True
    if not ask.partition.is_open:
        _refuse(ask, _why_closed(ask, context))
        return True
    limit = budget.limit(ask.want.partition_max_bytes)
    try:
        if _diverges(ask, context):
            return True
        answer = context.services.engine.reader.read_now(ask.partition, ask.want.fetch_offset, limit, ask.isolation)
    except ClientFault as fault:
        _refuse(ask, fault)
        return True
    if answer is None:
        return False
    _fill(ask, answer, budget, limit)
    return True


def _fill_at_the_end(ask: Ask, log: PartitionLog) -> bool:
    """Fill the row of a reader that has all records already; False for any other.

    COST: that is most rows of a fetch at the tail, before and after it waits.
    """
    want, row = ask.want, ask.row
    if want.fetch_offset != log.high_watermark or not log.is_stability_known:
        return False
    if want.last_fetched_epoch >= 0 and want.last_fetched_epoch != log.leader_epoch:
        return False
    row.high_watermark, row.log_start_offset = log.high_watermark, log.start_offset
    row.last_stable_offset = stable = log.last_stable_offset
    ask.readable_end = stable if ask.isolation is Isolation.READ_COMMITTED else log.high_watermark
    return True


def _why_closed(ask: Ask, context: RequestContext) -> ClientFault:
    """Its topic was deleted while the fetch waited, or it moved away; if it is open again, the client looks anew, too."""
    name = _permitted(ask.topic, context)
    if isinstance(name, ClientFault):
        # Kafka resolves a topic's id when the request arrives, so a fetch that waited never hears UNKNOWN_TOPIC_ID.
        return ClientFault(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION) if name.code in _UNKNOWN else name
    try:
        context.services.engine.partition(name, ask.want.partition)
    except ClientFault as fault:
        return fault
    return ClientFault(ErrorCode.NOT_LEADER_OR_FOLLOWER)


def _fill(ask: Ask, answer: ReadAnswer, budget: Budget, limit: int) -> None:
    row = ask.row
    row.error_code = ErrorCode.NONE
    row.high_watermark = answer.high_watermark
    row.last_stable_offset = answer.last_stable_offset
    is_committed = ask.isolation is Isolation.READ_COMMITTED
    ask.readable_end = answer.last_stable_offset if is_committed else answer.high_watermark
    row.log_start_offset = answer.log_start_offset
    row.aborted_transactions = [] if is_committed else None
    is_taken = budget.take(answer, limit)
    ask.is_short = not is_taken or limit < ask.want.partition_max_bytes
    if is_taken:
        is_copied = budget.room <= _COPIED_BYTES_MAX and answer.size_bytes > 0
        row.records = [memoryview(b"".join(answer.segments))] if is_copied else answer.segments
        ask.size_bytes = answer.size_bytes
        if answer.aborted:
            row.aborted_transactions = [
                AbortedTransaction(producer_id=each.producer_id, first_offset=each.first_offset)
                for each in answer.aborted
            ]
    else:
        row.records = []
        ask.size_bytes = 0


def _diverges(ask: Ask, context: RequestContext) -> bool:
    """Whether the reader's last epoch ended before its offset here (v12): then it must truncate, not read."""
    partition = ask.partition
    if ask.want.last_fetched_epoch < 0 or partition is None:
        return False
    asked, log = ask.want.last_fetched_epoch, partition.log
    if asked == log.leader_epoch and ask.want.fetch_offset <= log.high_watermark:
        return False
    epoch, end = context.services.engine.end_offset_for_epoch(partition, asked)
    if epoch < 0:
        raise ClientFault(ErrorCode.OFFSET_OUT_OF_RANGE, f"no end offset is known for the last fetched epoch {asked}")
    if epoch == asked and end >= ask.want.fetch_offset:
        return False
    ask.row.diverging_epoch = EpochEndOffset(epoch=epoch, end_offset=end)
    ask.row.high_watermark, ask.row.last_stable_offset = log.high_watermark, log.last_stable_offset
    ask.row.log_start_offset = log.start_offset
    return True


def _refuse(ask: Ask, fault: ClientFault) -> None:
    row = ask.row
    row.error_code = fault.code
    row.records = []
    row.high_watermark = row.last_stable_offset = row.log_start_offset = -1
    # Kafka's two ways of refusing: a partition that it does not know, and one whose log it has asked.
    row.aborted_transactions = [] if fault.code in _UNKNOWN else None
    ask.partition = None


def _point_to_leader(ask: Ask, response: FetchResponse, context: RequestContext) -> None:
    """From v12 on the row names the leader it knows; from v16 on its endpoint too (KIP-951)."""
    if ask.row.error_code not in (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH):
        return
    topic = ask.topic
    leader = context.services.engine.leader(topic.topic, topic.topic_id, ask.want.partition, context.listener)
    if leader is None:
        return
    ask.row.current_leader = LeaderIdAndEpoch(leader_id=leader.node_id, leader_epoch=leader.leader_epoch)
    if context.api_version >= 16 and all(known.node_id != leader.node_id for known in response.node_endpoints):
        response.node_endpoints.append(
            NodeEndpoint(node_id=leader.node_id, host=leader.host, port=leader.port, rack=leader.rack)
        )


__all__ = ["handle"]
