"""Data types that describe how `automq rescue` will rebuild lost cluster metadata, and which records are lost.

`rebuild_planner` makes it, and `rebuild` writes it.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from uuid import UUID

from automq_broker.kernel.ids import NodeId, Offset, StreamEpoch, StreamId
from automq_broker.metadata.rows import TrashedTopic
from automq_broker.metadata.state import State
from automq_broker.object_plans.rebuild import LeftOut, RescuedRange
from automq_broker.objects.encoder import ObjectIndex
from automq_broker.offline.rescued_points import FoundPoint


@dataclass(frozen=True, slots=True, kw_only=True)
class WalTail:
    """A partition's last gap-free range of offsets in a broker's WAL, used to rebuild lost cluster metadata.

    Recovery never replays across a gap.
    """

    node_id: NodeId
    stream_id: StreamId
    stream_epoch: StreamEpoch
    first_offset: Offset
    end_offset: Offset
    batch_starts: Sequence[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class Filler:
    """A range of lost offsets in a partition, which a metadata rebuild fills with an S3 object of empty batches.

    The range is [start, end).
    """

    stream_id: StreamId
    epoch: StreamEpoch
    start: Offset
    end: Offset
    max_timestamp: int


@dataclass(slots=True, kw_only=True)
class PlannedTopic:
    """A topic as `automq rescue` will write it into the rebuilt cluster metadata.

    `streams` maps partitions to stream ids. A topic in the trash has its stored name.
    """

    topic_id: UUID
    name: str
    is_internal: bool
    created_ms: int
    configs: Mapping[str, str] = field(default_factory=dict)
    streams: dict[int, StreamId] = field(default_factory=dict)
    trashed: TrashedTopic | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class PlannedStream:
    """A partition's log as `automq rescue` will write it into the rebuilt cluster metadata.

    The stream is CLOSED at `committed_end`, with `fillers` for the gaps between its `ranges`.
    """

    stream_id: StreamId
    owner: NodeId
    epoch: StreamEpoch
    start_offset: Offset
    committed_end: Offset
    opens: tuple[tuple[StreamEpoch, Offset], ...]
    ranges: tuple[RescuedRange, ...]
    fillers: tuple[Filler, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class RescuePlan:
    """Everything that `automq rescue` will write to rebuild lost cluster metadata, and the records that stay lost.

    `losses` lists lost records, and `notes` what the user should check or set again.
    """

    cluster_id: str
    source: str
    older: State | None
    topics: tuple[PlannedTopic, ...]
    streams: Mapping[StreamId, PlannedStream]
    objects: tuple[ObjectIndex, ...]
    left_out: tuple[LeftOut, ...]
    losses: tuple[str, ...]
    notes: tuple[str, ...]
    last_epoch: int
    next_stream_id: int
    next_object_id: int
    points: Sequence[FoundPoint] = ()

    def places(self) -> dict[StreamId, tuple[PlannedTopic, int]]:
        """Return the topic and partition of every stream."""
        return {each: (topic, index) for topic in self.topics for index, each in topic.streams.items()}
