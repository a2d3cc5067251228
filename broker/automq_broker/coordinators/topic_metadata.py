"""Lets the group coordinators look up topics in the cluster metadata."""

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from itertools import takewhile
from uuid import UUID

from automq_broker.contract.restore import Hold
from automq_broker.groups.topic_metadata import Topic, TopicLocation
from automq_broker.metadata import features, hidden, restored, trash
from automq_broker.metadata.records import (
    PartitionsAdded,
    Record,
    StreamsAssigned,
    TopicAdded,
    TopicRemoved,
    TopicRestored,
    TopicTrashed,
    of_kind,
)
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.state import State

_REMEMBERED_MAX = 10_000
"""The number of topic creations that are remembered. A caller that is further behind checks all topics."""


class TopicMetadataView:
    """Looks up topic names, ids and partitions in the cluster metadata for the group coordinators.

    `applied` or `reloaded` must be called for each change before any lookup.
    """

    def __init__(self, state: Callable[[], State]) -> None:
        self._state = state
        self._created: deque[tuple[int, str]] = deque()
        self._known_since = 0
        self.version = 0

    def applied(self, records: Sequence[Record]) -> None:
        """Take note of a metadata commit."""
        if of_kind(records, TopicAdded, TopicRemoved, TopicTrashed, TopicRestored, PartitionsAdded, StreamsAssigned):
            self.version += 1
            self._created += [
                (self.version, record.name) for record in records if isinstance(record, TopicAdded | TopicRestored)
            ]
            while len(self._created) > _REMEMBERED_MAX:
                self._known_since, _ = self._created.popleft()

    def reloaded(self) -> None:
        """Take note that the metadata was reloaded, so anything may have changed."""
        self.version += 1
        self._created.clear()
        self._known_since = self.version

    def find(self, name: str) -> Topic | None:
        """See groups.topic_metadata.Topics."""
        state = self._state()
        topic_id = state.topic_ids.get(name)
        return None if topic_id is None else Topic(topic_id, len(state.stored_topics[topic_id].streams))

    def name_of(self, topic_id: UUID) -> str | None:
        """See groups.topic_metadata.Topics."""
        row = self._state().live_topic(topic_id)
        return None if row is None else row.name

    def racks(self, name: str) -> Sequence[str]:
        """See groups.topic_metadata.Topics."""
        state = self._state()
        row = state.topic(name)
        nodes = () if row is None else (state.nodes.get(each.owner) for each in row.partitions)
        return ["" if node is None else node.rack or "" for node in nodes]

    def names(self) -> Iterable[str]:
        """See groups.topic_metadata.Topics."""
        return list(self._state().topic_ids)

    def created_since(self, version: int) -> frozenset[str] | None:
        """See groups.topic_metadata.Topics."""
        if version < self._known_since:
            return None
        return frozenset(name for _, name in takewhile(lambda row: row[0] > version, reversed(self._created)))


class TrashView:
    """Follows topics into the trash and out of it for the group coordinators; see `groups.topic_metadata.Trash`."""

    def __init__(self, state: Callable[[], State]) -> None:
        self._state = state

    def find(self, topic_id: UUID) -> TopicLocation | None:
        """See Trash."""
        state = self._state()
        if (current := trash.current_id(state, topic_id)) is None:
            return None
        return TopicLocation(current, None if current in state.trash else state.stored_topics[current].name)

    def former_ids(self, topic_id: UUID) -> list[UUID]:
        """See Trash."""
        state = self._state()
        return trash.former_ids(state, topic_id) if topic_id in state.stored_topics else []

    def find_by_time(self, name: str, wall_ms: int) -> TopicLocation | None:
        """See Trash."""
        state = self._state()
        for topic_id in trash.namesakes(state, name):
            if state.stored_topics[topic_id].created_ms <= wall_ms <= state.trash[topic_id].deleted_ms:
                return TopicLocation(topic_id, None)
        return None

    def is_expiry_held(self) -> bool:
        """See Trash."""
        return restored.is_held(self._state(), Hold.RETENTION)

    def undo_ms(self) -> int:
        """See Trash."""
        state = self._state()
        return trash.cluster_retention_ms(state) if features.has_undo(state) else 0

    def has_hidden(self, name: str) -> bool:
        """See Trash."""
        state = self._state()
        topic_id = state.topic_ids.get(name)
        return topic_id is not None and hidden.keyspace_of(state.stored_topics[topic_id]).resource in state.config_rows

    def hidden(self, topic_id: UUID, partition: int) -> range:
        """See Trash."""
        state = self._state()
        current = trash.current_id(state, topic_id)
        streams = () if current is None else state.stored_topics[current].streams
        return hidden.offsets_of(state, streams[partition]) if partition < len(streams) else range(0)

    def restored_ms(self, name: str) -> int:
        """See Trash."""
        return trash.held_since_ms(self._state().configs(ResourceType.TOPIC, name)) or 0
