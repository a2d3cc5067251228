"""Serves Fetch so that a consumer that is far behind reads S3 data through a broker in its own rack (KIP-392).

That broker is called a read replica.

The leader names that broker as the preferred read replica. At the end of the uploaded data, and after any error, the
replica redirects the consumer back to the leader in the same way. If the consumer has a different leader epoch, the
replica returns NOT_LEADER_OR_FOLLOWER instead. A slow read delays other partitions once, for the request's max wait at
most. Later fetches pick up its result, and after 3 s it counts as an error.

Two workarounds exist for librdkafka, whose replica may become the leader. If librdkafka learns this while it is
switching back to the old leader, it fetches from the old leader for ever, believing that it is the new one. See
`_clear_own_leader_hint` and `_redirect_to_leader`.
"""

import asyncio
import inspect
from collections import OrderedDict
from typing import Any, NamedTuple

from automq_broker.engine.fetch.pending_reads import (
    READS_S,
    HeldReads,
    PendingRead,
    Position,
    wait_for_all,
    wait_for_any,
)
from automq_broker.engine.fetch.read_replica import lag_bytes
from automq_broker.engine.fetch.reader import ReadResult
from automq_broker.engine.remote.planner import WantedRecords
from automq_broker.handlers.authorization import Operation, topic_named
from automq_broker.handlers.common.metadata_view import brokers_by_rack, read_replicas
from automq_broker.handlers.common.request_parts import WHOLE_PARTITIONS_MAX
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.fetch import fast_path as fast_fetch
from automq_broker.handlers.fetch import fetch
from automq_broker.handlers.fetch.parts import next_part
from automq_broker.kernel.ids import StreamId
from automq_broker.kernel.lru import LruCache
from automq_broker.log.epochs import NO_CURRENT_EPOCH
from automq_broker.log.partition import Isolation
from automq_broker.metadata.rows import PartitionRow, TopicRow
from automq_broker.wire.apis.k01_fetch import (
    AbortedTransaction,
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    LeaderIdAndEpoch,
    PartitionData,
)
from automq_broker.wire.codes import ErrorCode

_REDIRECT_INTERVAL_S = 60.0
"""A consumer that returns to the leader within this many seconds is not redirected again: the replica may have failed."""
_REDIRECTS_MAX = 100_000
_KAFKAJS_FETCH = (11, NO_CURRENT_EPOCH)
"""The Fetch version and leader epoch that identify KafkaJS, which is never redirected.

No error makes KafkaJS leave a preferred replica: it rejoins its group over and over instead.
"""
_IDS_SINCE = 13
_ERROR_EVERY = 4
"""For topics requested by name, every fourth redirect to the leader on a connection is sent as an error."""


class _LaggingPartition(NamedTuple):
    """A partition whose fetch offset is in the bucket, with the consumer's lag in bytes."""

    topic: TopicRow
    partition: PartitionRow
    requested: FetchPartition
    lag_bytes: int


class ReadReplicaFetch:
    """A Fetch handler that lets lagging consumers read S3 data through a broker in their own rack (KIP-392).

    It replaces `fetch.handle` if automq.read.replica.min.lag.bytes is set.
    """

    def __init__(self, lag_bytes_min: int) -> None:
        self._lag_bytes_min = lag_bytes_min
        self._redirected_at: OrderedDict[tuple[int, StreamId], float] = OrderedDict()
        self._redirect_counts: LruCache[int, int] = LruCache(_REDIRECTS_MAX)

    def __call__(self, request: FetchRequest, context: RequestContext) -> Any:
        """Act as a read replica for consumers in this broker's rack, and as the leader for consumers in other racks."""
        rack = context.services.settings.rack
        if not request.rack_id or not rack or request.session_id:
            return fetch.handle(request, context)
        return self._as_replica(request, context) if request.rack_id == rack else self._as_leader(request, context)

    async def _as_replica(self, request: FetchRequest, context: RequestContext) -> FetchResponse:
        """Fetch the partitions that this broker leads as usual, then fill the rows of other leaders' partitions from the
        bucket.
        """
        deadline = fetch.poll_deadline(request, context)
        response = await _fetched(request, context)
        rows = [] if fast_fetch.has_answered(response) else _rows(response)
        if not any(row.error_code for row in rows):  # COST: the usual fetch at the tail
            return response
        _clear_own_leader_hint(rows, context.services.settings.node_id)
        foreign = [
            (row, behind)
            for row, queried in zip(rows, _requested_partitions(request), strict=True)
            if row.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER and (behind := _lagging_partition(*queried, context))
        ]
        if foreign:
            context.services.rng.shuffle(foreign)  # not all partitions may fit, and none must always come last
            await _fill_all(foreign, rows, deadline, request, context)
        self._keep_error_or_preference(_redirect_to_leader(request, response, context), context)
        return response

    async def _as_leader(self, request: FetchRequest, context: RequestContext) -> FetchResponse:
        redirects, checked = [], 0
        for topic in request.topics:
            if checked > WHOLE_PARTITIONS_MAX:
                checked = 0
                await next_part(context)
            checked += len(topic.partitions)
            rows = [
                row
                for requested in topic.partitions
                if (row := self._redirect(topic, requested, request.rack_id, context))
            ]
            if rows:
                redirects.append(FetchableTopicResponse(topic=topic.topic, topic_id=topic.topic_id, partitions=rows))
                sent = {row.partition_index for row in rows}
                topic.partitions = [requested for requested in topic.partitions if requested.partition not in sent]
                request.max_wait_ms = 0
        response = await _fetched(request, context)
        if fast_fetch.has_answered(response):
            if not redirects:
                return response
            for answered in response.responses:
                answered.partitions = list(answered.partitions)
        redirected = _redirect_to_leader(request, response, context)
        # kafka-python may still prefer this broker, if it was the leader when the consumer was redirected back.
        if context.api_version < _IDS_SINCE:
            self._keep_error_or_preference(redirected, context)
        _add_topics(response, redirects)
        return response

    def _keep_error_or_preference(self, redirected: list[PartitionData], context: RequestContext) -> None:
        """Keep either the error or the preferred read replica in each row that is redirected to the leader.

        Given both, kafka-python reads only the error and librdkafka only the preferred replica. Usually the preferred
        replica is kept, because franz-go and kafka-python stay on a broker that returns the error.
        """
        keeps_error = bool(redirected) and self._is_error_due(context)
        for row in redirected:
            if keeps_error:
                row.preferred_read_replica = -1
            else:
                row.error_code, row.current_leader = ErrorCode.NONE, LeaderIdAndEpoch()

    def _is_error_due(self, context: RequestContext) -> bool:
        """Whether this redirect should be sent as an error, to make the consumer refresh its metadata.

        Without a topic id, the consumer's epoch may belong to a deleted topic of the same name. Such a consumer keeps
        returning to the leader in its stale metadata, and only an error makes it refresh.
        """
        if context.api_version >= _IDS_SINCE:
            return False
        times = (self._redirect_counts.peek(context.connection_id) or 0) + 1
        self._redirect_counts[context.connection_id] = times
        return times % _ERROR_EVERY == 0

    def _redirect(
        self, topic: FetchTopic, requested: FetchPartition, rack: str, context: RequestContext
    ) -> PartitionData | None:
        if (context.api_version, requested.current_leader_epoch) == _KAFKAJS_FETCH:
            return None
        services = context.services
        behind = _lagging_partition(topic, requested, context)
        if behind is None or behind.lag_bytes < self._lag_bytes_min:
            return None
        stream_id = behind.partition.stream_id
        led = services.engine.partition_of(stream_id)
        replica = read_replicas(behind.topic, stream_id, services.settings.node_id, brokers_by_rack(context)).get(rack)
        if (
            led is None
            or replica is None
            or not self._is_due((context.connection_id, stream_id), services.clock.monotonic())
        ):
            return None
        return PartitionData(
            partition_index=requested.partition,
            high_watermark=led.log.high_watermark,
            last_stable_offset=-1,
            log_start_offset=led.log.start_offset,
            preferred_read_replica=replica,
            records=[],
        )

    def _is_due(self, key: tuple[int, StreamId], now: float) -> bool:
        recent = self._redirected_at
        while recent and now - next(iter(recent.values())) >= _REDIRECT_INTERVAL_S:
            recent.popitem(last=False)
        if key in recent or len(recent) >= _REDIRECTS_MAX:
            return False
        recent[key] = now
        return True


async def _fetched(request: FetchRequest, context: RequestContext) -> FetchResponse:
    answer = fetch.handle(request, context)
    return await answer if inspect.isawaitable(answer) else answer


def _add_topics(response: FetchResponse, topics: list[FetchableTopicResponse]) -> None:
    """Merge rows into the response. If a topic appears twice in a response, Sarama keeps only the last rows."""
    answered = {(each.topic, each.topic_id): each for each in response.responses}
    for topic in topics:
        if (known := answered.get((topic.topic, topic.topic_id))) is None:
            response.responses.append(topic)
        else:
            known.partitions += topic.partitions


def _requested_partitions(request: FetchRequest) -> list[tuple[FetchTopic, FetchPartition]]:
    return [(topic, requested) for topic in request.topics for requested in topic.partitions]


def _rows(response: FetchResponse) -> list[PartitionData]:
    """Return all partition rows of a response, in the order of `_requested_partitions`."""
    return [row for topic in response.responses for row in topic.partitions]


def _redirect_to_leader(request: FetchRequest, response: FetchResponse, context: RequestContext) -> list[PartitionData]:
    """Name the leader as the preferred replica in rows that this broker cannot serve, and return those rows.

    A consumer that knows the current leader epoch and still fetches here is moved only by a preferred replica, not by
    new metadata.
    """
    services, redirected = context.services, []
    for row, (topic, requested) in zip(_rows(response), _requested_partitions(request), strict=True):
        if row.error_code != ErrorCode.NOT_LEADER_OR_FOLLOWER:
            continue
        leader = services.engine.leader(topic.topic, topic.topic_id, requested.partition, context.listener)
        if (
            leader
            and leader.node_id != services.settings.node_id
            and leader.leader_epoch == requested.current_leader_epoch
        ):
            row.preferred_read_replica = leader.node_id
            redirected.append(row)
    return redirected


def _clear_own_leader_hint(rows: list[PartitionData], node_id: int) -> None:
    """Remove leader hints that name this broker.

    The consumer learns from a later Metadata response that this broker leads. By then it has switched back to the old
    leader and can switch again.
    """
    for row in rows:
        if row.current_leader.leader_id == node_id:
            row.current_leader = LeaderIdAndEpoch()


def _lagging_partition(
    queried: FetchTopic, requested: FetchPartition, context: RequestContext
) -> _LaggingPartition | None:
    """Return the partition and its lag if the offset is in the bucket.

    None also if the leader would reject or must check the fetch.
    """
    state = context.services.metadata.state
    topic = state.topic(queried.topic) if queried.topic else state.topic_by_id(queried.topic_id)
    if topic is None or not 0 <= requested.partition < len(topic.partitions) or requested.last_fetched_epoch >= 0:
        return None
    partition = topic.partitions[requested.partition]
    lag = lag_bytes(state, partition.stream_id, requested.fetch_offset)
    if not lag or requested.current_leader_epoch not in (
        NO_CURRENT_EPOCH,
        context.services.engine.leadership(partition).epoch,
    ):
        return None
    return (
        _LaggingPartition(topic, partition, requested, lag)
        if context.would_allow(Operation.READ, topic_named(topic.name))
        else None
    )


async def _fill_all(
    foreign: list[tuple[PartitionData, _LaggingPartition]],
    rows: list[PartitionData],
    deadline: float,
    request: FetchRequest,
    context: RequestContext,
) -> None:
    """Fill the rows of other leaders' partitions from the bucket.

    The partitions that this broker leads were filled first, and will be first in the next fetch too. A row for which
    they alone leave no space therefore keeps its error.
    """
    room = max(1, min(request.max_bytes, context.services.settings.fetch_max_bytes, context.peer.room()))
    isolation, table = Isolation.of(request.isolation_level), context.services.engine.pending_reads
    promised = taken = own = sum(len(view) for row in rows for view in row.records)
    ends_at = asyncio.get_running_loop().time() + READS_S
    reads: list[tuple[PartitionData, PendingRead, int, str]] = []
    name = f"{fetch.consumer_name(context)}/replica"
    positions = [Position(each.partition.stream_id, each.requested.fetch_offset, isolation) for _, each in foreign]
    wanted = {
        each.partition.stream_id: WantedRecords(position.offset, each.requested.partition_max_bytes)
        for (_, each), position in zip(foreign, positions, strict=True)
        if table.find(position) is None
    }
    planned = await context.services.engine.cold.planner.limits(name, wanted) if own < room else {}
    with HeldReads(table, name) as held:
        for (row, behind), position in zip(foreign, positions, strict=True):
            limit = planned.get(behind.partition.stream_id, max(behind.requested.partition_max_bytes, 1))
            if (share := min(limit, room - promised)) > 0:
                promised += share
                reads.append((row, held.start(position, share), share, behind.topic.name))
            elif own < room:
                _postpone(row)
        context.peer.reserve(promised)
        if not taken:  # an empty response is useless, unless other partitions may have records for the next one
            until = ends_at if len(reads) == len(rows) else min(deadline, ends_at)
            await wait_for_any([read for _, read, _, _ in reads], until)
        # A read that an earlier fetch has waited for in vain does not delay this one.
        awaited = [read for _, read, _, _ in reads if not read.is_late]
        await wait_for_all(awaited, min(deadline, ends_at))
        for row, read, share, topic in reads:
            answer = table.take(read, share)
            # Leave it to the next fetch, or to the leader once the read is slower than a healthy bucket
            if answer is None:
                if not read.is_running or asyncio.get_running_loop().time() < read.started_at + READS_S:
                    _postpone(row)
            elif isinstance(answer, ReadResult) and (not own or own + answer.size_bytes <= room):
                _postpone(row)
                if not taken or taken + answer.size_bytes <= room:
                    taken += answer.size_bytes
                    _fill(row, answer)
                    held.delivered(read)
                    context.services.user_traffic.replica_fetched[topic] += answer.size_bytes
    context.peer.reserve(taken)
    context.count_fetched("", taken - own)  # within the zone, so the topic is not recorded


def _postpone(row: PartitionData) -> None:
    """Clear a row's error, so that the consumer gets no records and fetches from this broker again."""
    row.error_code, row.current_leader = ErrorCode.NONE, LeaderIdAndEpoch()


def _fill(row: PartitionData, answer: ReadResult) -> None:
    row.records, row.log_start_offset = answer.segments, answer.log_start_offset
    row.high_watermark, row.last_stable_offset = answer.high_watermark, answer.last_stable_offset
    row.aborted_transactions = [
        AbortedTransaction(producer_id=each.producer_id, first_offset=each.first_offset) for each in answer.aborted
    ]
