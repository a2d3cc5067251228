"""Sends a consumer to the log start if its position is from another topic that had the same name.

A consumer keeps its offset when its topic is deleted and created again, or swapped with a restored one. In the other
topic, that offset would skip records. Its earlier position in this topic is unknown, so it may read records twice.

Most consumers remember the leader epoch of their last record (KIP-320):

1. Topics that have a name in turn use different leader epochs. The controller records those that a topic has left out
   (`metadata.trash.skipped_epochs`).
2. When the leader epoch changes, the consumer asks where the epoch of its last record ends. A skipped epoch ends at the
   log start.
3. A consumer beyond that offset seeks to it, whatever its `auto.offset.reset`, or raises an error if that is `none`.
4. A consumer below that offset keeps its position. Its fetch is served from the log start, because OFFSET_OUT_OF_RANGE
   would send it to the log end by default.

Clients that fetch by topic name often have no epoch; kafka-python forgets it after an empty response. For them:

1. While a name is in the trash, the leader notes each connection's positions in the topic that has the name now.
2. A swap gives each restored partition the leader of the partition that it replaces, so the connection stays.
3. A fetch that continues from the noted position gets OFFSET_OUT_OF_RANGE.
4. Until that connection fetches again, the consumer's ListOffsets return the log start, also for `latest`. KafkaJS sends
   them on another connection, and Sarama sends two.

A consumer may also reconnect, or its leader may restart. So while a restored topic is on hold, the first fetch of a new
connection is refused too if a reader of a replaced topic (`metadata.trash.replaced_topics`) can have that offset. Unless
this process has seen all of those readers, that is any offset up to the replaced topic's end. A consumer that is taken for
such a reader by mistake repeats at most as many offsets as the replaced partition has.

Members of a group need neither, because they rejoin at their restored offsets (`groups.saved_offsets`). A leader cannot
tell them from other consumers, so a restored partition first lets all of them retry for a while.
"""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from typing import Final

from automq_broker.engine.partition import Partition
from automq_broker.engine.partitions.manager import OpenPartitions
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.ids import StreamId
from automq_broker.kernel.lru import LruCache
from automq_broker.log.epochs import EpochEnd, effective_history
from automq_broker.metadata import trash
from automq_broker.metadata.rows import OFFSET_MAX, ResourceType
from automq_broker.metadata.tables import Stream
from automq_broker.ports import Clock, Metadata
from automq_broker.wire.codes import ErrorCode

REJOIN_S: Final = 10.0
"""The time in which the members of a group learn of a restore: two heartbeats at the longest default interval."""

_RESET_S: Final = 60.0
"""How long a refused consumer's `latest` is the log start, if the refused connection never fetches again."""

_PARTITIONS_MAX: Final = 100_000
_CONNECTIONS_MAX: Final = 10_000
_READERS_MAX: Final = 100


@dataclass(slots=True)
class _Position:
    """A connection's last fetch of a partition."""

    stream_id: StreamId
    offset: int
    refused_offset: int | None = None
    """The offset that got OFFSET_OUT_OF_RANGE after the name had passed to another topic."""


@dataclass(slots=True)
class _Readers:
    """The last fetch offset of each connection in a partition that was opened empty at `epoch`.

    A closed connection stays. One that has continued in the restored partition does not.
    """

    epoch: int
    offsets: dict[int, int] = field(default_factory=dict)
    lowest_dropped: int = OFFSET_MAX
    """The lowest offset of the connections for which `offsets` had no room."""

    def note(self, connection_id: int, offset: int) -> None:
        self.offsets[connection_id] = offset
        if len(self.offsets) > _READERS_MAX:
            oldest = next(iter(self.offsets))
            self.lowest_dropped = min(self.lowest_dropped, self.offsets.pop(oldest))

    def lowest(self) -> int:
        return min([self.lowest_dropped, *self.offsets.values()])


class Rewinds:
    """Recognizes consumers' positions that are from another topic, and remembers the consumers until they have moved."""

    def __init__(self, *, metadata: Metadata, open_partitions: OpenPartitions, clock: Clock) -> None:
        self._metadata = metadata
        self._open_partitions = open_partitions
        self._clock = clock
        self._starts: LruCache[tuple[StreamId, int], int] = LruCache(_PARTITIONS_MAX)
        """The log start offset that a consumer was told, by stream and by the consumer's hash."""
        self._positions: LruCache[int, dict[str, dict[int, _Position]]] = LruCache(_CONNECTIONS_MAX)
        """By connection, topic name and partition."""
        self._refused_s: LruCache[tuple[StreamId, int], dict[int, float]] = LruCache(_PARTITIONS_MAX)
        """When each connection that has not fetched since was refused, by stream and by the consumer's hash."""
        self._first_asked_s: LruCache[tuple[StreamId, int], float] = LruCache(_PARTITIONS_MAX)
        """When a restored partition first saw such a position, by stream and leader epoch."""
        self._readers: LruCache[int, _Readers] = LruCache(_PARTITIONS_MAX)
        """By stream, for the partitions of topics whose name is in the trash."""
        self._replacing: set[str] = set()
        """The names of the restored topics that may still have `trash.replaced_topics`."""

    def opened(self, partition: Partition) -> None:
        """Take note of a partition that clients can now read."""
        state = self._metadata.state
        if partition.log.end_offset == 0 and trash.namesakes(state, partition.topic):
            self._readers[partition.stream_id] = _Readers(partition.stream_epoch)
        if trash.replaced_topics(state, partition.topic):
            self._replacing.add(partition.topic)

    # --- consumers with a leader epoch ---

    def end_of_skipped_epoch(self, partition: Partition, epoch: int, consumer: Hashable) -> EpochEnd | None:
        """Return the log start with its epoch if `epoch` belongs to another topic, else None. Raises ClientFault."""
        state, start = self._metadata.state, partition.log.start_offset
        if not any(epoch in each for each in trash.skipped_epochs(state.configs(ResourceType.TOPIC, partition.topic))):
            return None
        history = state.leader_epochs(partition.stream_id)
        # SAFETY: a broker that had not seen the restore may have opened the partition at a skipped epoch. A consumer of
        # that epoch's batches would be sent back forever.
        if not history or any(epoch == opened for opened, _ in history):
            return None
        self._let_groups_rejoin(partition)
        self._starts[partition.stream_id, hash(consumer)] = start
        return EpochEnd(effective_history(history, start)[0][0], start)

    def is_rewound(self, partition: Partition, consumer: Hashable) -> bool:
        """Whether the consumer was sent to the log start, and no record has been deleted since."""
        return self._starts.peek((partition.stream_id, hash(consumer))) == partition.log.start_offset

    # --- consumers that fetch by topic name ---

    def watches(self, names: Sequence[str], connection_id: int) -> bool:
        """Whether a fetch of these topics needs `check_position`. COST: no Python code runs per name."""
        if self._replacing and not self._replacing.isdisjoint(names):
            return True
        noted = self._positions.peek(connection_id)
        return self._metadata.state.trash_ids.first_of(names) is not None or bool(noted and noted.keys() & names)

    def check_position(self, partition: Partition, offset: int, connection_id: int, consumer: Hashable) -> None:
        """Note a fetch offset, or raise ClientFault if it may continue a position in another topic."""
        state = self._metadata.state
        replaced = trash.replaced_topics(state, partition.topic)
        if not replaced:
            self._replacing.discard(partition.topic)
        if (noted := self._positions.get(connection_id)) is None:
            noted = self._positions[connection_id] = {}
        of_topic = noted.setdefault(partition.topic, {})
        streams = [
            state.streams[each.streams[partition.index]] for each in replaced if partition.index < len(each.streams)
        ]
        if partition.index not in of_topic and (assumed := self._assumed_position(streams, partition, offset)):
            of_topic[partition.index] = assumed
        last = of_topic.get(partition.index)
        if last is not None and self._continues(last, partition, offset):
            self._let_groups_rejoin(partition)
            last.refused_offset = offset
            refused = self._recent_refusals(partition, consumer) | {connection_id: self._clock.monotonic()}
            self._refused_s[partition.stream_id, hash(consumer)] = refused
            raise ClientFault(ErrorCode.OFFSET_OUT_OF_RANGE, f"offset {offset} is from another topic with this name")
        self._accept(partition, streams, connection_id, consumer)
        if (readers := self._readers.peek(partition.stream_id)) is not None:
            readers.note(connection_id, offset)
        if replaced or trash.namesakes(state, partition.topic):
            of_topic[partition.index] = _Position(partition.stream_id, offset)
            return
        of_topic.pop(partition.index, None)
        if not of_topic:
            del noted[partition.topic]

    def take_reset(self, partition: Partition, connection_id: int, consumer: Hashable) -> bool:
        """Return whether `check_position` has made this consumer reset its position."""
        noted = self._positions.peek(connection_id)
        last = noted.get(partition.topic, {}).get(partition.index) if noted else None
        if last is None or last.refused_offset is None:
            return bool(self._recent_refusals(partition, consumer))
        last.stream_id, last.offset, last.refused_offset = partition.stream_id, partition.log.start_offset, None
        return True

    def _recent_refusals(self, partition: Partition, consumer: Hashable) -> dict[int, float]:
        refused = self._refused_s.peek((partition.stream_id, hash(consumer))) or {}
        oldest_s = self._clock.monotonic() - _RESET_S
        return {connection_id: at_s for connection_id, at_s in refused.items() if at_s > oldest_s}

    def _accept(self, partition: Partition, replaced: Sequence[Stream], connection_id: int, consumer: Hashable) -> None:
        """Forget a connection's refusal and its positions in the replaced partitions, because it reads this one now."""
        if refused := self._refused_s.peek((partition.stream_id, hash(consumer))):
            refused.pop(connection_id, None)
        for stream in replaced:
            if (readers := self._readers.peek(stream.stream_id)) is not None:
                readers.offsets.pop(connection_id, None)

    def _assumed_position(self, replaced: Sequence[Stream], partition: Partition, offset: int) -> _Position | None:
        """Return the position in a replaced partition that a new connection's fetch may continue. Raises ClientFault."""
        if offset == partition.log.start_offset:
            return None
        for stream in replaced:
            stream_id = StreamId(stream.stream_id)
            readers = self._readers.peek(stream_id)
            lowest = readers.lowest() if readers and readers.epoch == stream.epoch else 0
            if lowest <= offset <= self._end_offset(stream_id):
                return _Position(stream_id, lowest)
            is_elsewhere = stream.is_open and stream_id not in self._open_partitions.by_stream
            if is_elsewhere and stream.topic_id in self._metadata.state.trash:  # its end is known once it is uploaded
                raise ClientFault(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        return None

    def _continues(self, last: _Position, partition: Partition, offset: int) -> bool:
        if last.stream_id == partition.stream_id or offset == partition.log.start_offset:
            return False
        if last.refused_offset is not None:
            return offset == last.refused_offset
        return last.offset <= offset <= self._end_offset(last.stream_id)

    def _end_offset(self, stream_id: StreamId) -> int:
        if (held := self._open_partitions.by_stream.get(stream_id)) is not None:
            return held.log.high_watermark
        head = self._metadata.state.stream_head(stream_id)
        return OFFSET_MAX if head is None else head.committed_end

    def _let_groups_rejoin(self, partition: Partition) -> None:
        """Raise a retriable ClientFault for the first REJOIN_S in a restored partition."""
        if not self._open_partitions.is_on_hold(partition):
            return
        key, now = (partition.stream_id, partition.stream_epoch), self._clock.monotonic()
        if (first := self._first_asked_s.get(key)) is None:
            first = self._first_asked_s[key] = now
        if now - first < REJOIN_S:
            raise ClientFault(ErrorCode.NOT_LEADER_OR_FOLLOWER)
