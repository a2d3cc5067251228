"""Validates each partition of a Fetch request and fills in its part of the response, from memory or a storage read."""

from collections.abc import Iterator
from operator import attrgetter

from automq_broker.contract.console_client import CONSOLE_CLIENT_ID
from automq_broker.engine.fetch.reader import ReadResult
from automq_broker.engine.partition import Partition
from automq_broker.handlers.authorization import THE_CLUSTER, Operation, permitted_topic
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.fetch.partition_request import PartitionFetch, ResponseBudget
from automq_broker.kernel.errors import ClientFault
from automq_broker.log import epochs
from automq_broker.log.partition import Isolation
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

_IDS_SINCE = 13
_ENDPOINTS_SINCE = 16
_NAME = attrgetter("topic")

COPIED_BYTES_MAX = 1 << 20
"""The free response memory, in bytes, at or below which records are copied instead of sent as views.

COST: a view keeps the whole buffer of its read alive, often megabytes. When memory is short, a small response is
copied, so that it holds only its own size while it is unread. A large response holds little beyond its own size anyway.
"""

_COMMITTED = Isolation.READ_COMMITTED
"""COST: an alias, because looking up an enum member is slow."""

_UNKNOWN = (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_ID)


TopicNames = list[str | ClientFault | None]
"""For each topic of a request: its name, or the error that denies reading it. None if the topic lists no partition."""


def permitted_names(request: FetchRequest, context: RequestContext) -> TopicNames:
    """Resolve the topics of a request to names, and check READ permission on each.

    A request with a replica id also needs CLUSTER_ACTION.
    """
    is_from_replica = request.replica_id >= 0 or request.replica_state.replica_id >= 0
    if is_from_replica and not context.allows(Operation.CLUSTER_ACTION, THE_CLUSTER):
        denied = ClientFault(ErrorCode.TOPIC_AUTHORIZATION_FAILED)
        return [denied if topic.partitions else None for topic in request.topics]
    return [_permitted(topic, context) if topic.partitions else None for topic in request.topics]


def is_watched(topics: list[FetchTopic], context: RequestContext) -> bool:
    """Whether the fetch offsets may be from other topics with these names. Only `resolve` checks that."""
    if context.api_version >= _IDS_SINCE or context.client_id == CONSOLE_CLIENT_ID:  # the console seeks for each page
        return False
    return context.services.engine.rewinds.watches(list(map(_NAME, topics)), context.connection_id)


def resolve(
    request: FetchRequest,
    names: TopicNames,
    response: FetchResponse,
    context: RequestContext,
    known: Iterator[Partition],
) -> list[PartitionFetch]:
    """Add a row to `response` for each requested partition, with an error if the partition cannot be read on this broker.

    `known` is either empty, or yields for each row the partition that was looked up and authorized earlier.
    """
    entries: list[PartitionFetch] = []
    isolation = Isolation.of(request.isolation_level)
    is_committed, engine = isolation is _COMMITTED, context.services.engine
    checks_positions = is_watched(request.topics, context)
    for topic, name in zip(request.topics, names, strict=True):
        if name is None:
            continue
        rows: list[PartitionData] = []
        response.responses.append(FetchableTopicResponse(topic=topic.topic, topic_id=topic.topic_id, partitions=rows))
        for requested in topic.partitions:
            row = response_row(requested.partition, [] if is_committed else None)
            rows.append(row)
            entry = PartitionFetch(row, requested, topic, next(known, None), isolation, requested.partition_max_bytes)
            entries.append(entry)
            if entry.partition is not None:
                continue
            if isinstance(name, ClientFault):
                refuse(entry, name)
                continue
            try:
                partition = engine.partition(name, requested.partition)
                epochs.check_current_epoch(requested.current_leader_epoch, partition.log.leader_epoch)
                if checks_positions:
                    engine.rewinds.check_position(
                        partition, requested.fetch_offset, context.connection_id, consumer_of(context)
                    )
                entry.partition = partition
            except ClientFault as fault:
                refuse(entry, fault)
                point_to_leader(entry, response, context)
    return entries


def _permitted(topic: FetchTopic, context: RequestContext) -> str | ClientFault:
    topic_id = topic.topic_id if context.api_version >= _IDS_SINCE else None
    try:
        return permitted_topic(Operation.READ, topic.topic, topic_id, context)
    except ClientFault as fault:
        return fault


def left_to_read(entries: list[PartitionFetch]) -> list[int]:
    """Fill the rows of partitions that have no new records, and return the indexes of the rows that remain to be read.

    Rows with an error are skipped. COST: most rows of a fetch at the tail have no new records, both before and after it
    waits, so one loop fills them all.
    """
    places = []
    for place, entry in enumerate(entries):
        if (partition := entry.partition) is None:
            continue
        requested, row, log = entry.requested, entry.row, partition.log
        end, epoch = log.high_watermark, requested.last_fetched_epoch
        is_at_the_end = requested.fetch_offset == end and (epoch < 0 or epoch == log.leader_epoch)
        if is_at_the_end and partition.is_open and log.is_stability_known:
            row.high_watermark, row.log_start_offset = end, log.start_offset
            row.last_stable_offset = stable = log.last_stable_offset
            entry.readable_end = stable if entry.isolation is _COMMITTED else end
        else:
            places.append(place)
    return places


def leave_out(entry: PartitionFetch, partition: Partition) -> bool:
    """Fill a row with only its watermarks. Returns False and changes nothing if it needs the checks of `read_now`.

    COST: most rows of a fetch that catches up on many partitions are left out.
    """
    requested, row, log = entry.requested, entry.row, partition.log
    end, start, epoch = log.high_watermark, log.start_offset, requested.last_fetched_epoch
    is_valid = start <= requested.fetch_offset <= end and (epoch < 0 or epoch == log.leader_epoch)
    if not (is_valid and partition.is_open and log.is_stability_known) or entry.size_bytes:
        return False
    row.high_watermark, row.log_start_offset = end, start
    row.last_stable_offset = stable = log.last_stable_offset
    entry.readable_end = stable if entry.isolation is _COMMITTED else end
    entry.read, entry.is_short = None, False
    return True


def read_now(entry: PartitionFetch, budget: ResponseBudget, context: RequestContext) -> bool:
    """Fill a row that `left_to_read` returned, from memory.

    Returns False if the records must come from the WAL or the bucket.
    """
    if entry.partition is None:
        return True
    if not entry.partition.is_open:
        refuse(entry, _closed_error(entry, context))
        return True
    limit = budget.limit(entry.max_bytes)
    try:
        if _diverges(entry, context):
            return True
        engine, requested, start = context.services.engine, entry.requested, entry.partition.log.start_offset
        if 0 <= requested.fetch_offset < start and engine.rewinds.is_rewound(entry.partition, consumer_of(context)):
            requested.fetch_offset = start
        answer = engine.reader.read_now(entry.partition, requested.fetch_offset, limit, entry.isolation)
    except ClientFault as fault:
        refuse(entry, fault)
        return True
    if answer is None:
        return False
    fill(entry, answer, budget, limit)
    return True


def _closed_error(entry: PartitionFetch, context: RequestContext) -> ClientFault:
    """Return the error for a partition that closed while the fetch waited: its topic was deleted, or it moved.

    If the partition is open again, the error still makes the client refresh its metadata.
    """
    name = _permitted(entry.topic, context)
    if isinstance(name, ClientFault):
        # Kafka resolves a topic id when the request arrives, so a fetch that has waited never gets UNKNOWN_TOPIC_ID.
        return ClientFault(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION) if name.code in _UNKNOWN else name
    try:
        context.services.engine.partition(name, entry.requested.partition)
    except ClientFault as fault:
        return fault
    return ClientFault(ErrorCode.NOT_LEADER_OR_FOLLOWER)


def fill(entry: PartitionFetch, answer: ReadResult, budget: ResponseBudget, limit: int) -> None:
    """Fill a row with the watermarks, and with the records if they fit the budget."""
    row = entry.row
    row.error_code = ErrorCode.NONE
    row.high_watermark = answer.high_watermark
    row.last_stable_offset = answer.last_stable_offset
    is_committed = entry.isolation is _COMMITTED
    entry.readable_end = answer.last_stable_offset if is_committed else answer.high_watermark
    row.log_start_offset = answer.log_start_offset
    row.aborted_transactions = [] if is_committed else None
    is_taken = budget.take(answer, limit)
    entry.is_short = not is_taken or limit < entry.max_bytes
    if is_taken:
        is_copied = budget.room <= COPIED_BYTES_MAX and answer.size_bytes > 0
        row.records = [memoryview(b"".join(answer.segments))] if is_copied else answer.segments
        entry.size_bytes = answer.size_bytes
        if answer.aborted:
            row.aborted_transactions = [
                AbortedTransaction(producer_id=each.producer_id, first_offset=each.first_offset)
                for each in answer.aborted
            ]
    else:
        row.records = []
        entry.size_bytes = 0
    if answer.has_more or (answer.size_bytes and not is_taken):
        budget.leave_behind(entry)


def epoch_end(partition: Partition, epoch: int, context: RequestContext) -> tuple[int, int]:
    """Return the leader epoch and the end offset against which a consumer validates its position, or (-1, -1)."""
    engine = context.services.engine
    rewound = engine.rewinds.end_of_skipped_epoch(partition, epoch, consumer_of(context))
    return rewound or engine.end_offset_for_epoch(partition, epoch)


def consumer_of(context: RequestContext) -> tuple[str, str, str]:
    """Identify a consumer across its connections."""
    return context.principal, context.client_host, context.client_id


def _diverges(entry: PartitionFetch, context: RequestContext) -> bool:
    """Whether the consumer's last fetched epoch (v12) ended before its fetch offset, so that it must truncate first."""
    partition = entry.partition
    if entry.requested.last_fetched_epoch < 0 or partition is None:
        return False
    requested, log = entry.requested.last_fetched_epoch, partition.log
    if requested == log.leader_epoch and entry.requested.fetch_offset <= log.high_watermark:
        return False
    epoch, end = epoch_end(partition, requested, context)
    if epoch < 0:
        raise ClientFault(
            ErrorCode.OFFSET_OUT_OF_RANGE, f"no end offset is known for the last fetched epoch {requested}"
        )
    # This also covers an epoch that the history lacks, as after `automq rescue`. Otherwise kafka-python would have to
    # validate its offset after every fetch.
    if end >= entry.requested.fetch_offset:
        return False
    entry.row.diverging_epoch = EpochEndOffset(epoch=epoch, end_offset=end)
    entry.row.high_watermark, entry.row.last_stable_offset = log.high_watermark, log.last_stable_offset
    entry.row.log_start_offset = log.start_offset
    return True


def refuse(entry: PartitionFetch, fault: ClientFault) -> None:
    """Put an error into a row, and stop reading its partition."""
    row = entry.row
    row.error_code = fault.code
    row.records = []
    row.high_watermark = row.last_stable_offset = row.log_start_offset = -1
    # As in Kafka, the list is empty for an unknown partition and null for an error from the partition's log.
    row.aborted_transactions = [] if fault.code in _UNKNOWN else None
    entry.partition = None


def point_to_leader(entry: PartitionFetch, response: FetchResponse, context: RequestContext) -> None:
    """Add the current leader to a row and its endpoint to the response, from v16 on (KIP-951).

    Earlier versions have a field for the leader but not for its endpoint, and Kafka leaves it empty too: kafka-python's
    `poll` raises an exception if the leader is a broker that has started since its last Metadata request.
    """
    if context.api_version < _ENDPOINTS_SINCE:
        return
    if entry.row.error_code not in (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH):
        return
    topic = entry.topic
    leader = context.leader(topic.topic, topic.topic_id, entry.requested.partition)
    if leader is None:
        return
    entry.row.current_leader = LeaderIdAndEpoch(leader_id=leader.node_id, leader_epoch=leader.leader_epoch)
    if all(known.node_id != leader.node_id for known in response.node_endpoints):
        response.node_endpoints.append(
            NodeEndpoint(node_id=leader.node_id, host=leader.host, port=leader.port, rack=leader.rack)
        )
