"""The in-memory tables of the cluster metadata, and the queries that read them.

`replay` and the rules in `control` work on them.
"""

from collections.abc import Iterator, Mapping, Set
from typing import Final, Self
from uuid import UUID

from automq_broker.kernel.ids import NodeId, ObjectId, Offset, StreamEpoch, StreamId
from automq_broker.metadata.internal_topics import with_internal_configs
from automq_broker.metadata.prefix_counts import PrefixCounts
from automq_broker.metadata.rows import (
    CORDON_CONFIG,
    NO_NODE,
    BlockRow,
    NodeRow,
    ObjectRow,
    PartitionRow,
    RangeRow,
    ResourceType,
    StreamHead,
    StreamRow,
    TopicRow,
    TrashedTopic,
    collision_key,
)
from automq_broker.metadata.tables import PinnedObjects, Stream, Table, Topic, object_row, unpack_object


class StateTables:
    """The in-memory tables of the cluster metadata (brokers, topics, partition logs, S3 objects, configs), with queries.

    The packed tables (`streams`, `stored_topics`, `object_entries`, ...) are meant for this package and the controller.
    Other code reads immutable values through the methods and properties.
    """

    __slots__ = (
        "blocks", "cluster_id", "collisions", "config_rows", "deleting_entries", "forgotten", "last_epoch",
        "next_object_id", "next_producer_id", "next_stream_id", "nodes", "object_entries", "partition_counts",
        "pinned", "placement_counts", "prefix_counts", "range_counts", "stops_until_ms", "stored_topics", "streams",
        "topic_ids", "topic_rows", "trash", "trash_ids", "trashed_or_restored",
    )  # fmt: skip

    def __init__(self, cluster_id: str) -> None:
        self.cluster_id = cluster_id
        self.last_epoch = 0
        self.next_stream_id = 1
        self.next_object_id = 1
        self.next_producer_id = 0
        self.stops_until_ms = 0
        """Brokers that stop before this keep their partitions (`StopCluster`)."""
        self.nodes: Table[NodeId, NodeRow] = Table()
        self.forgotten: Table[NodeId, NodeRow] = Table()
        """The unregistered nodes (`ForgetNode`), which are kept so that their volumes are still checked."""
        self.stored_topics: Table[UUID, Topic] = Table(Topic.copy)
        """The topics that have streams. SAFETY: this includes trashed ones, which clients must not see."""
        self.trash: Table[UUID, TrashedTopic] = Table()
        self.trash_ids: Table[str, tuple[UUID, ...]] = Table()
        """The ids of the trashed topics, by the name that they had."""
        self.trashed_or_restored = 0
        """The partitions that entered or left the trash. Their rows may not change, but their leaders have work for each."""
        self.topic_ids: Table[str, UUID] = Table()
        self.collisions: Table[str, UUID] = Table()
        self.streams: Table[int, Stream] = Table(Stream.copy)
        self.object_entries: Table[int, bytes] = Table()
        self.deleting_entries: Table[int, tuple[int, bytes]] = Table()
        self.pinned: Table[tuple[int, int], PinnedObjects] = Table(PinnedObjects.copy)
        """The objects that only restore points need, by the numbers of the first and the last such point."""
        self.blocks: Table[int, BlockRow] = Table()
        self.config_rows: Table[tuple[int, str], Mapping[str, str]] = Table()
        self.partition_counts: Table[int, int] = Table()
        self.placement_counts: dict[tuple[int, int], int] = {}
        """The number of streams by assigned node and owner. A closed stream's owner is NO_NODE.

        Settled streams are not counted.
        """
        self.prefix_counts = PrefixCounts(self.topic_ids, self.stored_topics)
        self.range_counts: Table[int, int] = Table()
        """Live ranges, by the node that wrote their objects."""
        self.topic_rows: dict[UUID, TopicRow] = {}

    def draft(self) -> Self:
        """Return a copy-on-write layer for deciding and replaying commands.

        This state must not change while the draft is in use.
        """
        other = object.__new__(type(self))
        for name in (
            "cluster_id",
            "last_epoch",
            "next_stream_id",
            "next_object_id",
            "next_producer_id",
            "stops_until_ms",
        ):
            setattr(other, name, getattr(self, name))
        for name in TABLES:
            setattr(other, name, getattr(self, name).draft())
        other.placement_counts = self.placement_counts.copy()
        other.prefix_counts = self.prefix_counts.draft()
        other.topic_rows = {}
        other.trashed_or_restored = 0
        return other

    @property
    def touched_rows(self) -> int:
        """The number of rows that a draft changed, which determines the cost of its check and replay."""
        changed = sum(getattr(self, name).touched_count for name in TABLES)
        return changed + _ROWS_PER_TRASHED_PARTITION * self.trashed_or_restored

    def topic(self, name: str) -> TopicRow | None:
        """The topic with this name."""
        topic_id = self.topic_ids.get(name)
        return None if topic_id is None else self.topic_by_id(topic_id)

    def topic_by_id(self, topic_id: UUID) -> TopicRow | None:
        """The topic with this id; a deleted topic's id finds nothing, even if its name exists again."""
        return None if topic_id in self.trash else self.stored_topic(topic_id)

    def stored_topic(self, topic_id: UUID) -> TopicRow | None:
        """The topic with this id, also if it is in the trash, where it has its stored name."""
        topic = self.stored_topics.get(topic_id)
        return None if topic is None else self.topic_row(topic)

    def live_topic(self, topic_id: UUID) -> Topic | None:
        """The packed topic with this id, unless it is in the trash."""
        return None if topic_id in self.trash else self.stored_topics.get(topic_id)

    def topics(self) -> Iterator[TopicRow]:
        """All topics, by name."""
        for name in sorted(self.topic_ids):
            yield self.topic_row(self.stored_topics[self.topic_ids[name]])

    def topic_row(self, topic: Topic) -> TopicRow:
        """Return the row of a packed topic.

        It is cached until the topic changes, because every Metadata request needs it.
        """
        row = self.topic_rows.get(topic.topic_id)
        if row is None:
            row = TopicRow(
                topic_id=topic.topic_id,
                name=topic.name,
                is_internal=topic.is_internal,
                created_ms=topic.created_ms,
                partitions=self._partition_rows(topic),
                configs=with_internal_configs(topic.name, self.configs(ResourceType.TOPIC, topic.name)),
            )
            self.topic_rows[topic.topic_id] = row
        return row

    def _partition_rows(self, topic: Topic) -> tuple[PartitionRow, ...]:
        """Return the partitions of a topic with their assigned brokers."""
        return tuple(
            PartitionRow(index=index, stream_id=StreamId(stream_id), owner=NodeId(self.streams[stream_id].assigned))
            for index, stream_id in enumerate(topic.streams)
        )

    def stream(self, stream_id: StreamId) -> StreamRow | None:
        """Return a stream's row, with its ranges as a lazy sequence.

        COST: this copies all ranges. Use `stream_head` for leaders and offsets, and `ranges_from` for a few ranges.
        """
        stream = self.streams.get(stream_id)
        return None if stream is None else stream.row()

    def stream_head(self, stream_id: StreamId) -> StreamHead | None:
        """Return a stream's epoch, owner and offsets, at a cost that is independent of its number of ranges."""
        stream = self.streams.get(stream_id)
        return None if stream is None else stream.head()

    def leader_epochs(self, stream_id: StreamId) -> tuple[tuple[StreamEpoch, Offset], ...]:
        """The stream's leader-epoch history: (epoch, first offset), ascending; empty for an unknown stream."""
        stream = self.streams.get(stream_id)
        return () if stream is None else stream.epochs()

    def stored_bytes(self, stream_id: StreamId) -> int:
        """Bytes of the stream's committed ranges."""
        stream = self.streams.get(stream_id)
        return 0 if stream is None else stream.stored_bytes()

    def ranges_from(self, stream_id: StreamId, offset: int, limit: int) -> list[RangeRow]:
        """Up to `limit` committed ranges from the one that holds `offset` on, ascending; empty if there is none."""
        stream = self.streams.get(stream_id)
        return [] if stream is None else stream.rows_from(offset, limit)

    def range_since(self, stream_id: StreamId, offset: int, timestamp: int | None) -> RangeRow | None:
        """Return the first range from `offset` that reaches `timestamp` (None: the largest timestamp), or else the last
        range.

        COST: no rows are built for earlier ranges, because one request may query thousands of partitions.
        """
        stream = self.streams.get(stream_id)
        return None if stream is None else stream.row_since(offset, timestamp)

    def stream_ids(self) -> list[StreamId]:
        """Return the ids of all streams in the cluster."""
        return [StreamId(stream_id) for stream_id in self.streams]

    def lies_in(self, stream_id: StreamId, objects: Set[int]) -> bool:
        """Whether a committed range of the stream lies in one of these objects."""
        stream = self.streams.get(stream_id)
        return stream is not None and stream.lies_in(objects)

    def open_streams_of(self, node_id: NodeId) -> list[Stream]:
        """Return the packed streams that the node has open, sorted by id. This scans all streams."""
        return sorted(
            (each for each in self.streams.values() if each.is_open and each.owner == node_id),
            key=lambda stream: stream.stream_id,
        )

    @property
    def objects(self) -> "ObjectsView":
        """Live objects by id, without ranges."""
        return ObjectsView(self.object_entries)

    @property
    def deleting(self) -> dict[ObjectId, int]:
        """A copy of the objects that await deletion, each with the time when it lost its last live range."""
        return {ObjectId(object_id): since for object_id, (since, _) in self.deleting_entries.items()}

    def object_or_deleting(self, object_id: ObjectId) -> ObjectRow | None:
        """Return the row of an object that is live or awaits deletion."""
        packed = self.object_entries.get(object_id)
        if packed is None and (deleting := self.deleting_entries.get(object_id)) is not None:
            packed = deleting[1]
        return None if packed is None else object_row(object_id, packed)

    def live_ranges(self, object_id: ObjectId) -> int:
        """How many ranges still refer to the object."""
        packed = self.object_entries.get(object_id)
        return 0 if packed is None else unpack_object(packed).live_ranges

    def count_placement(self, assigned: int, owner: int, change: int) -> None:
        """Change an entry of `placement_counts`, which keeps no zeros."""
        if assigned != NO_NODE and (count := self.placement_counts.pop((assigned, owner), 0) + change):
            self.placement_counts[assigned, owner] = count

    def add_name(self, name: str, topic_id: UUID) -> None:
        """Make a topic known to clients under this name."""
        self.topic_ids[name] = topic_id
        if (key := collision_key(name)) is not None:
            self.collisions[key] = topic_id

    def add_to_trash(self, topic_id: UUID, trashed: TrashedTopic) -> None:
        """Add an entry to the trash and to its index of names."""
        self.trash[topic_id] = trashed
        self.trash_ids[trashed.name] = (*self.trash_ids.get(trashed.name, ()), topic_id)

    def add_object(self, object_id: int, packed: bytes) -> None:
        """Add a live object, and count its ranges."""
        self.object_entries[object_id] = packed
        entry = unpack_object(packed)
        self.range_counts[entry.node_id] = self.range_counts.get(entry.node_id, 0) + entry.live_ranges

    def configs(self, resource_type: int, resource_name: str) -> Mapping[str, str]:
        """Return the configs that were set for a resource, without defaults."""
        return self.config_rows.get((int(resource_type), resource_name), _NO_CONFIGS)

    def is_cordoned(self, node_id: int) -> bool:
        """Whether the node is being drained and gets no new partitions."""
        return bool(self.configs(ResourceType.BROKER, str(node_id)).get(CORDON_CONFIG))

    def find_block(self, object_id: int) -> BlockRow | None:
        """Return the lease that holds `object_id`; None once it is retired."""
        for block in self.blocks.values():
            if block.first <= object_id < block.end:
                return block
        return None

    def is_retired(self, object_id: int) -> bool:
        """Whether this object id can never be committed, because its lease was retired."""
        return 0 < object_id < self.next_object_id and self.find_block(object_id) is None


class ObjectsView(Mapping[ObjectId, ObjectRow]):
    """A read-only mapping from object id to the metadata of each S3 object that still holds live records.

    It unpacks each row on access.
    """

    __slots__ = ("_entries",)

    def __init__(self, entries: Table[int, bytes]) -> None:
        self._entries = entries

    def __getitem__(self, key: ObjectId) -> ObjectRow:
        return object_row(key, self._entries[key])

    def __contains__(self, key: object) -> bool:
        return key in self._entries

    def __iter__(self) -> Iterator[ObjectId]:
        return (ObjectId(key) for key in self._entries)

    def __len__(self) -> int:
        return len(self._entries)


TABLES: Final = (
    "nodes", "forgotten", "stored_topics", "topic_ids", "collisions", "streams", "object_entries", "deleting_entries", "blocks",
    "config_rows", "partition_counts", "range_counts", "trash", "trash_ids", "pinned",
)  # fmt: skip

_ROWS_PER_TRASHED_PARTITION: Final = 4

_NO_CONFIGS: Final[Mapping[str, str]] = {}
