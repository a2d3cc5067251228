"""A metadata state with short helper methods, for tests that need a cluster in a given condition.

Every command takes the controller's path: it is decided on a draft, checked against the invariants and replayed. The
records are kept, so that a test can compare the state with a replay.
"""

from typing import Any, TypeVar
from uuid import UUID

from automq_broker.kernel.ids import BrokerEpoch, NodeId, ObjectId, Offset, StreamEpoch, StreamId
from automq_broker.kernel.steps import finish
from automq_broker.metadata import commands, trash
from automq_broker.metadata.commands import Command, DeleteTopic
from automq_broker.metadata.invariants import check_draft, findings
from automq_broker.metadata.records import Record
from automq_broker.metadata.rows import NO_VOLUME, ObjectRow, RangeRow, ResourceType, TopicRow, Volume
from automq_broker.metadata.state import State
from automq_broker.metadata.trash import PurgeTopic

R = TypeVar("R")

CLUSTER_ID = "AAAAAAAAAAAAAAAAAAAAAA"

TRASH_OFF = commands.SetConfigs(
    resource_type=ResourceType.BROKER, resource_name="", upserts={"automq.trash.retention.ms": "0"}
)
"""The command after which a new cluster removes deleted topics at once."""


class MetaWorld:
    """One state and everything that happened to it. `epochs` holds the last broker epoch of every node."""

    def __init__(self, *, nodes: int = 0) -> None:
        self.state = State(CLUSTER_ID)
        self.records: list[Record] = []
        self.epochs: dict[int, BrokerEpoch] = {}
        self._count = 0
        for node_id in range(nodes):
            self.start(node_id)

    def delete_for_good(self, topic_id: UUID, now_ms: int = 1) -> None:
        """Delete a topic, and purge it from the trash."""
        self.do(DeleteTopic(topic_id=topic_id, now_ms=now_ms))
        if topic_id in self.state.trash:
            self.do(PurgeTopic(topic_id=topic_id, now_ms=now_ms))

    def do(self, command: Command[R]) -> R:
        """Decide, check and apply; raises what the state refuses with, unchanged then."""
        draft = self.state.draft()
        decision = draft.decide(command)
        for record in decision.records:
            draft.replay(record)
        finish(check_draft(self.state, draft))
        for record in decision.records:
            self.state.replay(record)
        self.records.extend(decision.records)
        return decision.result

    def unique(self) -> int:
        """A number that was not used before."""
        self._count += 1
        return self._count

    def register(self, node_id: int, **changes: Any) -> BrokerEpoch:
        """Register a new incarnation of a node, by default on its own volume."""
        node = self.state.nodes.get(NodeId(node_id)) or self.state.forgotten.get(NodeId(node_id))
        volume = node.volume if node else Volume(uuid=UUID(int=0xD0000 + node_id), handle=f"disk-{node_id}")
        if volume == NO_VOLUME:
            volume = Volume(uuid=UUID(int=0xE0000 + self.unique()), handle="replacement")
        fields: dict[str, Any] = {
            "node_id": NodeId(node_id),
            "incarnation": UUID(int=0xA0000 + self.unique()),
            "volume_uuid": volume.uuid,
            "volume_handle": volume.handle,
            "wal_epoch_found": node.confirmed_epoch if node else BrokerEpoch(0),
        }
        epoch = self.do(commands.RegisterNode(**(fields | changes))).broker_epoch
        self.epochs[node_id] = epoch
        return epoch

    def start(self, node_id: int, **changes: Any) -> BrokerEpoch:
        """Register, confirm, recover: the node is ACTIVE. Its open streams stay as they are."""
        epoch = self.register(node_id, **changes)
        self.do(commands.ConfirmWal(node_id=NodeId(node_id), broker_epoch=epoch))
        self.do(commands.NodeRecovered(node_id=NodeId(node_id), broker_epoch=epoch))
        return epoch

    def topic(self, name: str, partitions: int = 1, **changes: Any) -> TopicRow:
        """A new topic."""
        topic_id = UUID(int=0xC0000 + self.unique())
        command = commands.CreateTopic(name=name, topic_id=topic_id, partitions=partitions, **changes)
        return self.do(command).topic

    def open(self, stream_id: int, node_id: int | None = None, log_end: int = 0) -> commands.Opened:
        """Open a stream at its next epoch, by its owner."""
        stream = self.state.streams[stream_id]
        node_id = stream.assigned if node_id is None else node_id
        return self.do(
            commands.OpenStream(
                stream_id=StreamId(stream_id),
                node_id=NodeId(node_id),
                broker_epoch=self.epochs[node_id],
                stream_epoch=StreamEpoch(trash.next_epoch(self.state, stream)),
                log_end=Offset(log_end),
            )
        )

    def close(self, stream_id: int) -> None:
        """Close a stream at its committed end, as its current owner."""
        stream = self.state.streams[stream_id]
        self.do(
            commands.CloseStream(
                stream_id=StreamId(stream_id),
                node_id=NodeId(stream.owner),
                broker_epoch=self.epochs[stream.owner],
                stream_epoch=StreamEpoch(stream.epoch),
                final_end=Offset(stream.committed_end),
            )
        )

    def new_object(self, node_id: int, *spans: tuple[int, int, int], **changes: Any) -> ObjectRow:
        """An object of the node with ranges (stream, start, end) at the streams' epochs, under a freshly leased id."""
        block = self.do(
            commands.AllocateObjectIds(
                node_id=NodeId(node_id), broker_epoch=self.epochs[node_id], count=1, now_ms=self.unique()
            )
        )
        return object_of(self.state, node_id, block.first, *spans, **changes)

    def commit(self, node_id: int, *spans: tuple[int, int, int]) -> ObjectRow:
        """Commit a new object with these ranges."""
        row = self.new_object(node_id, *spans)
        self.do(commands.CommitObject(node_id=NodeId(node_id), broker_epoch=self.epochs[node_id], object=row))
        return row

    def append(self, stream_id: int, count: int = 10) -> ObjectRow:
        """Commit `count` more offsets of one stream, as its current owner."""
        stream = self.state.streams[stream_id]
        return self.commit(stream.owner, (stream_id, stream.committed_end, stream.committed_end + count))

    def check(self) -> None:
        """All invariants over the whole state."""
        assert findings(self.state) == []


def object_of(state: State, node_id: int, object_id: int, *spans: tuple[int, int, int], **changes: Any) -> ObjectRow:
    """An object's row as its writer would send it; 100 bytes per offset."""
    ranges = []
    position = 0
    for stream_id, start, end in spans:
        stream = state.streams.get(stream_id)
        ranges.append(
            RangeRow(
                stream_id=StreamId(stream_id),
                stream_epoch=StreamEpoch(stream.epoch if stream else 0),
                start=Offset(start),
                end=Offset(end),
                position=position,
                length=(end - start) * 100,
                records=end - start,
                max_timestamp=1_000 + end,
            )
        )
        position += (end - start) * 100
    fields: dict[str, Any] = {
        "object_id": ObjectId(object_id),
        "size": position + 1_000,
        "crc": 0xC0FFEE ^ object_id,
        "node_id": NodeId(node_id),
        "kind": 1,
        "created_ms": 5,
        "index_position": position,
        "ranges": tuple(ranges),
    }
    return ObjectRow(**(fields | changes))
