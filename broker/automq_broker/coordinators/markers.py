"""Sends transaction markers to partition leaders, and retries until each marker is written.

Markers for one broker in one loop iteration share a request. The leader is looked up again if a partition moves or its
broker fails.

Markers are addressed by stream id. A partition thus gets its marker also if its topic was moved to the trash, swapped or
restored under another name, and a transaction does not wait for trashed partitions that it never added.
"""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Final, NamedTuple

from automq_broker.coordinators.runtime import StartTask
from automq_broker.kernel.errors import Retry
from automq_broker.kernel.ids import NodeId, StreamEpoch, StreamId
from automq_broker.metadata import trash
from automq_broker.metadata.state import State
from automq_broker.ports import Metadata, PeerDenied, PeerUnavailable
from automq_broker.transactions.config import EPOCH_PER_TRANSACTION
from automq_broker.transactions.messages import SendMarkers
from automq_broker.transactions.transaction import TopicPartition
from automq_broker.wire.apis.k20006_order_markers import OrderedMarker, OrderMarkersRequest
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.schema import Message

logger = logging.getLogger("automq_broker.coordinators.markers")

SendRequest = Callable[[NodeId, Message], Awaitable[Any]]
"""Calls a private API on any broker, including this one. Raises PeerUnavailable, PeerDenied and Retry."""

_AGAIN_S: Final = 0.1


class PendingMarker(NamedTuple):
    """A transaction marker to be written to one partition.

    `marked` is called once it is written or the partition needs none.
    """

    markers: SendMarkers
    coordinator_epoch: int
    stream_id: StreamId
    marked: Callable[[StreamId], None]
    is_wanted: Callable[[], bool]
    """Returns False once another coordinator has taken over the transaction."""


class _Leadership(NamedTuple):
    """The broker that leads a partition, and its leader epoch."""

    node_id: NodeId
    stream_id: StreamId
    stream_epoch: StreamEpoch


class MarkerSender:
    """Sends the transaction markers of all coordinators on this broker."""

    def __init__(self, metadata: Metadata, send_request: SendRequest, start_task: StartTask) -> None:
        self._metadata = metadata
        self._send_request = send_request
        self._start_task = start_task
        self._due: list[PendingMarker] = []
        self._is_scheduled = False
        self.unmarked = 0
        """The number of unconfirmed markers."""

    def streams_of(self, partitions: Iterable[TopicPartition]) -> frozenset[int]:
        """Return the stream ids that these partitions have now. Unknown partitions are omitted."""
        state = self._metadata.state
        return frozenset(
            topic.partitions[index].stream_id
            for name, index in partitions
            if (topic := state.topic(name)) is not None and index < len(topic.partitions)
        )

    def knows_epoch(self, streams: Iterable[int], epoch: int) -> bool:
        """Whether these streams have reached a leader epoch in this broker's metadata."""
        heads = (self._metadata.state.stream_head(StreamId(each)) for each in streams)
        return all(head is not None and head.epoch >= epoch for head in heads)

    def targets(self, markers: SendMarkers) -> set[StreamId]:
        """Return the streams that get a transaction's markers.

        Release 0.3.0 stores no stream ids, so its transactions also end in the trashed topics that had their names.
        """
        streams = {*markers.streams, *self.streams_of(markers.partitions)}
        if len(markers.streams) < len(markers.partitions):
            state = self._metadata.state
            for name, index in markers.partitions:
                for topic_id in trash.namesakes(state, name):
                    streams.update(state.stored_topics[topic_id].streams[index : index + 1])
        return set(map(StreamId, streams))

    def send(self, due: Iterable[PendingMarker]) -> None:
        """Queue markers, to be sent at the end of this loop iteration."""
        before = len(self._due)
        self._due += due
        self.unmarked += len(self._due) - before
        self._schedule()

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._flush)

    def _flush(self) -> None:
        self._is_scheduled = False
        due, self._due = self._due, []
        state = self._metadata.state
        by_node: dict[NodeId, list[tuple[PendingMarker, _Leadership]]] = defaultdict(list)
        later: list[PendingMarker] = []
        for each in due:
            if not each.is_wanted():
                self.unmarked -= 1
            elif (stream := state.streams.get(each.stream_id)) is None or stream.is_settled:
                self._end(each)
            elif (opening := _opening(state, each.stream_id)) is None:
                later.append(each)
            else:
                by_node[opening.node_id].append((each, opening))
        for node_id, rows in by_node.items():
            self._start_task(f"markers for broker {node_id}", self._send_to(node_id, rows))
        self._again(later)

    async def _send_to(self, node_id: NodeId, rows: list[tuple[PendingMarker, _Leadership]]) -> None:
        try:
            response = await self._send_request(node_id, OrderMarkersRequest(markers=[_order(*row) for row in rows]))
        except (PeerUnavailable, PeerDenied, Retry):
            self._again([due for due, _ in rows])
            return
        later = []
        for (due, _), code in zip(rows, response.error_codes, strict=True):
            if code == ErrorCode.NONE:
                self._end(due)
            elif code == ErrorCode.TRANSACTION_COORDINATOR_FENCED:
                # A newer coordinator has already reached this partition, and will complete the transaction
                self.unmarked -= 1
            elif code == ErrorCode.INVALID_PRODUCER_EPOCH:
                text = "a marker for stream %d was refused: a newer epoch of the transactional id %s has ended the transaction"
                logger.error(text, due.stream_id, due.markers.transactional_id)
                self._end(due)
            else:
                later.append(due)
        self._again(later)

    def _end(self, due: PendingMarker) -> None:
        self.unmarked -= 1
        if due.is_wanted():
            due.marked(due.stream_id)

    def _again(self, later: list[PendingMarker]) -> None:
        def put_back() -> None:
            self._due += later
            self._schedule()

        if later:
            asyncio.get_running_loop().call_later(_AGAIN_S, put_back)


def _opening(state: State, stream_id: StreamId) -> _Leadership | None:
    """Return the broker and epoch at which a partition is open; None while it is closed."""
    head = state.stream_head(stream_id)
    return _Leadership(head.owner, stream_id, head.epoch) if head is not None and head.is_open else None


def _order(due: PendingMarker, opening: _Leadership) -> OrderedMarker:
    markers = due.markers
    return OrderedMarker(
        stream_id=opening.stream_id,
        stream_epoch=opening.stream_epoch,
        producer_id=markers.who.producer_id,
        producer_epoch=markers.who.epoch,
        coordinator_epoch=due.coordinator_epoch,
        is_commit=markers.is_commit,
        has_own_epoch=markers.version >= EPOCH_PER_TRANSACTION,
        number=markers.order,
    )
