"""Fetch (key 1), versions 4-18.

Checked: leader epoch, offset range, isolation level, byte limits of request and partition, whole batches (the batch that
holds the offset comes even if it starts earlier or is larger than the limits), min_bytes and max_wait by long poll,
diverging epochs (v12), topic ids (v13), the last stable offset and the transactions that were aborted among what is
answered. Partitions share an answer in the order in which they are asked for.
Ours: an answer waits 3 s at most for what only the bucket has (Kafka: remote.fetch.max.wait.ms). A client on the same
machine with the usual min_bytes gets at most 2 MiB at once. Where the broker gives less than max_bytes, the next answer
begins with another partition, as in Kafka's fetch sessions.
Ignored: fetch sessions (KIP-227): every answer has session id 0, so clients send full requests, which Kafka allows;
rack_id, unless there are read replicas (`fetch_in_rack`); replica ids: there are no followers.
"""

import asyncio
from dataclasses import dataclass
from typing import Any

from automq_broker.engine.partition import Partition
from automq_broker.engine.read import ReadAnswer
from automq_broker.handlers.access import Operation, permitted_topic
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault
from automq_broker.log import epochs
from automq_broker.log.partition import Isolation
from automq_broker.wire.apis.k01_fetch import (
    AbortedTransaction,
    EpochEndOffset,
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    LeaderIdAndEpoch,
    NodeEndpoint,
    PartitionData,
)
from automq_broker.wire.codes import ErrorCode

_NO_SESSION = 0
_IDS_SINCE = 13
_BYTES_ON_ONE_MACHINE = 2 << 20
"""COST: librdkafka takes fresh memory for a large answer, which the system has to clear page by page; up to about 3 MiB it
gets pages that it just used, and finds them in the CPU's cache. Fetches of 8 MiB from memory cost it 0.6 s of CPU per GB,
answered by 2 MiB each 0.4 s. Between machines large answers save round trips; here one takes 0.1 ms."""

_ANY_BYTES = 1
"""The usual min_bytes. Who asks for more is not cut short: whole batches might stay below both, and the answer would wait."""

_COPIED_BYTES_MAX = 1 << 20
"""COST: views keep alive what was read together, megabytes of it. Where memory is short a small answer is copied, so that it
holds no more than it is while it is unread; a large one holds little beside itself."""

_READS_S = 3.0
"""Longer than a bucket takes that is well. What is not there by then comes with a later fetch, which takes up the same reads:
meanwhile the client hears of its other partitions, however long the bucket stays away."""

_UNKNOWN = (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_ID)


@dataclass(slots=True)
class _Ask:
    """One partition of the request, resolved once: `partition` is None when `row` already carries an error."""

    row: PartitionData
    want: FetchPartition
    topic: FetchTopic
    partition: Partition | None
    isolation: Isolation
    size_bytes: int = 0
    is_short: bool = False
    """It got less than it may have, for the others' sake."""

    readable_end: int = -1
    """Where the last read had to stop; -1 if that is not known yet."""

    @property
    def name(self) -> object:
        """The same in every request of the client."""
        return self.topic.topic, self.topic.topic_id, self.want.partition


@dataclass(slots=True)
class _Budget:
    """Bytes left for the whole answer; the first batch of all may exceed it, so that a consumer always gets on."""

    left: int
    taken: int = 0
    room: int = 1 << 31
    """The largest answer that there is memory for: little while others leave much unread."""

    is_cut: bool = False
    """The broker gives less than the client asked for."""

    def limit(self, partition_max_bytes: int) -> int:
        limit = min(partition_max_bytes, self.left)
        if self.is_cut and limit < partition_max_bytes and self.taken >= self.left:
            return 0  # a whole share comes with the next answer: rests would always go to the same ones
        return limit if self.taken else max(1, limit)

    def take(self, answer: ReadAnswer, limit: int) -> bool:
        """Whether the answer may be sent: within the limit, or the first data of this response."""
        if answer.size_bytes > limit and self.taken:
            return False
        self.spend(answer.size_bytes)
        return True

    def spend(self, size: int) -> None:
        """These bytes have their place in the answer."""
        self.taken += size
        self.left -= size


def handle(request: FetchRequest, context: RequestContext) -> Any:
    """Answer from memory at once where that satisfies the request; otherwise wait for data, the ring or the bucket."""
    if request.session_id != _NO_SESSION:
        return FetchResponse(error_code=ErrorCode.FETCH_SESSION_ID_NOT_FOUND)
    response = FetchResponse()
    asks = _in_turn(_resolve(request, response, context), context)
    budget = _budget(request, context)
    is_complete = [_read_now(ask, budget, context) for ask in asks]
    if all(is_complete) and _is_enough(request, asks, budget):
        return _finished(response, asks, budget, context)
    return _wait_and_read(request, response, asks, context)


def _in_turn(asks: list[_Ask], context: RequestContext) -> list[_Ask]:
    """The order in which they share the answer: the client's, or one that begins with what was left out of the last one.

    Many clients ask in the same order every time, and count on max_bytes being enough for all.
    """
    first = context.peer.fetches_next
    if first is not None:
        for place, ask in enumerate(asks):
            if ask.name == first:
                return asks[place:] + asks[:place]
    return asks


def _finished(response: FetchResponse, asks: list[_Ask], budget: _Budget, context: RequestContext) -> FetchResponse:
    for ask in asks:
        if ask.size_bytes and ask.partition is not None:
            ask.partition.bytes_out += ask.size_bytes
    context.peer.fetches_next = next((ask.name for ask in asks[1:] if ask.is_short), None) if budget.is_cut else None
    return response


async def _wait_and_read(
    request: FetchRequest, response: FetchResponse, asks: list[_Ask], context: RequestContext
) -> FetchResponse:
    loop = asyncio.get_running_loop()
    deadline = loop.time() + min(max(request.max_wait_ms, 0), context.services.settings.fetch_max_wait_ms) / 1000
    while True:
        budget, is_whole = await _read_all(request, asks, context)
        if _is_enough(request, asks, budget) or loop.time() >= deadline:
            for ask in asks:
                if ask.row.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER:  # it moved away while this fetch waited
                    _point_to_leader(ask, response, context)
            return _finished(response, asks, budget, context)
        if is_whole and not _has_news(asks):
            partitions = [ask.partition for ask in asks if ask.partition is not None]
            # A marker makes bytes readable that were counted before: while one is missing, whatever comes is looked at.
            missing = 1 if any(map(_is_unstable, asks)) else request.min_bytes - budget.taken
            await context.services.engine.waiters.wait(partitions, missing, deadline)


def _is_unstable(ask: _Ask) -> bool:
    """Whether a transaction keeps durable records from this reader."""
    return (
        ask.partition is not None and ask.partition.log.readable_end(ask.isolation) < ask.partition.log.high_watermark
    )


def _has_news(asks: list[_Ask]) -> bool:
    """Whether more became readable since it was read: such bytes were not counted by any waiting fetch."""
    return any(ask.partition and -1 < ask.readable_end != ask.partition.log.readable_end(ask.isolation) for ask in asks)


async def _read_all(request: FetchRequest, asks: list[_Ask], context: RequestContext) -> tuple[_Budget, bool]:
    """Memory where it has it, the ring or the bucket for all the others at the same time.

    Also tells whether all of them were there in time.

    One after the other, a consumer of many partitions would wait for the bucket as many times. Each is promised its share
    in its turn, wherever its records are, so that the slow ones are not crowded out; then what really came is shared out.
    """
    promised = _budget(request, context)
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
        late = (await asyncio.wait(reads.values(), timeout=_READS_S))[1]
        for task in late:
            task.cancel()
    budget = _budget(request, context)
    for place, ask in enumerate(asks):
        if (read := reads.get(place)) is not None and read not in late:
            _take(ask, read.result(), budget)
        elif not _read_now(ask, budget, context):
            _read_now(ask, _Budget(0, taken=1), context)  # its watermarks alone, until there is more
    budget.is_cut |= bool(late)  # their shares stay unused, and the store may withhold their objects for ever
    context.peer.reserve(budget.taken)
    return budget, not late


async def _read_slowly(ask: _Ask, limit: int, context: RequestContext) -> ReadAnswer | ClientFault:
    assert ask.partition is not None
    reader = f"{context.client_host}/{context.client_id}"
    try:
        return await context.services.engine.reader.read(
            ask.partition, ask.want.fetch_offset, limit, reader, ask.isolation
        )
    except ClientFault as fault:
        return fault


def _take(ask: _Ask, outcome: ReadAnswer | ClientFault, budget: _Budget) -> None:
    if isinstance(outcome, ClientFault):
        _refuse(ask, outcome)
        budget.is_cut = True  # its share stays unused, and in the same order would every time
    else:
        _fill(ask, outcome, budget, budget.limit(ask.want.partition_max_bytes))


def _budget(request: FetchRequest, context: RequestContext) -> _Budget:
    limit = min(max(request.max_bytes, 0), context.services.settings.fetch_max_bytes)
    if context.is_on_this_machine and request.min_bytes <= _ANY_BYTES:
        limit = min(limit, _BYTES_ON_ONE_MACHINE)
    room = context.peer.room()
    limit = min(limit, room)
    return _Budget(limit, room=room, is_cut=limit < request.max_bytes)


def _is_enough(request: FetchRequest, asks: list[_Ask], budget: _Budget) -> bool:
    """Enough bytes, no partition to wait for, or news that must not wait (an error)."""
    return (
        budget.taken >= request.min_bytes
        or (budget.taken > 0 and budget.room < request.min_bytes)
        or request.max_wait_ms <= 0
        or not asks
        or any(ask.row.error_code for ask in asks)
        or any(ask.row.diverging_epoch.epoch >= 0 for ask in asks)
    )


def _resolve(request: FetchRequest, response: FetchResponse, context: RequestContext) -> list[_Ask]:
    asks: list[_Ask] = []
    isolation = Isolation.of(request.isolation_level)
    for topic in request.topics:
        if not topic.partitions:
            continue
        rows: list[PartitionData] = []
        response.responses.append(FetchableTopicResponse(topic=topic.topic, topic_id=topic.topic_id, partitions=rows))
        name = _permitted(topic, context)
        for want in topic.partitions:
            row = PartitionData(partition_index=want.partition, records=[])
            row.aborted_transactions = [] if isolation is Isolation.READ_COMMITTED else None
            rows.append(row)
            ask = _Ask(row, want, topic, None, isolation)
            asks.append(ask)
            if isinstance(name, ClientFault):
                _refuse(ask, name)
                continue
            try:
                partition = context.services.engine.partition(name, want.partition)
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


def _read_now(ask: _Ask, budget: _Budget, context: RequestContext) -> bool:
    """Fill the row from memory; False if that needs the ring or the bucket."""
    if ask.partition is None or _is_still_at_the_end(ask, ask.partition):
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


def _is_still_at_the_end(ask: _Ask, partition: Partition) -> bool:
    """COST: one partition wakes a fetch at the tail, and the empty rows of all others are still true."""
    return (
        ask.readable_end == ask.want.fetch_offset == partition.log.high_watermark
        and ask.row.log_start_offset == partition.log.start_offset
        and partition.is_open
    )


def _why_closed(ask: _Ask, context: RequestContext) -> ClientFault:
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


def _fill(ask: _Ask, answer: ReadAnswer, budget: _Budget, limit: int) -> None:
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


def _diverges(ask: _Ask, context: RequestContext) -> bool:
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


def _refuse(ask: _Ask, fault: ClientFault) -> None:
    row = ask.row
    row.error_code = fault.code
    row.records = []
    row.high_watermark = row.last_stable_offset = row.log_start_offset = -1
    # Kafka's two ways of refusing: a partition that it does not know, and one whose log it has asked.
    row.aborted_transactions = [] if fault.code in _UNKNOWN else None
    ask.partition = None


def _point_to_leader(ask: _Ask, response: FetchResponse, context: RequestContext) -> None:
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
