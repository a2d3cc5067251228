"""Measures how long brokers are out of service in each stage of a failover, from changes of the cluster metadata.

A broker is FENCED while it is silent, RESCUING while an adopter drains its WAL, and RECOVERING while it starts on that
WAL itself. Each process measures separately and keeps no history: a stage that was already running counts from when the
process first saw it.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.records import (
    NodeForgotten,
    NodeRegistered,
    NodeStatusChanged,
    NodeTakenOver,
    Record,
    VolumeGivenUp,
    of_kind,
)
from automq_broker.metadata.rows import NodeStatus
from automq_broker.metadata.state import State
from automq_broker.ports import Clock, Metadata

STAGES: Final = (NodeStatus.FENCED, NodeStatus.RESCUING, NodeStatus.RECOVERING)
_OF_NODES: Final = (NodeRegistered, NodeStatusChanged, NodeTakenOver, VolumeGivenUp, NodeForgotten)


@dataclass(slots=True)
class StageTotals:
    """How often brokers completed one failover stage, such as being fenced, and the total time that they spent in it.

    Only completed stages count.
    """

    times: int = 0
    seconds: float = 0.0


class RecoveryTimes:
    """Tracks the stage and duration of each broker's outage. Each process has one, subscribed to the metadata."""

    def __init__(self, metadata: Metadata, clock: Clock) -> None:
        self._clock = clock
        self._metadata = metadata
        self._since: dict[NodeId, tuple[NodeStatus, float]] = {}
        self.ended = {stage: StageTotals() for stage in STAGES}
        self._update(metadata.state)
        metadata.subscribe(self._applied, self._update)

    def under_way(self) -> list[tuple[NodeId, NodeStatus, float]]:
        """Return (broker, stage, seconds in that stage) for each broker that is out of service."""
        now = self._clock.monotonic()
        return [(node_id, stage, now - since) for node_id, (stage, since) in sorted(self._since.items())]

    def _applied(self, records: Sequence[Record]) -> None:
        if of_kind(records, *_OF_NODES):
            self._update(self._metadata.state)

    def _update(self, state: State) -> None:
        now = self._clock.monotonic()
        found = {node_id: node.status for node_id, node in state.nodes.items() if node.status in STAGES}
        for node_id, (stage, since) in list(self._since.items()):
            if found.get(node_id) is not stage:
                del self._since[node_id]
                self.ended[stage].times += 1
                self.ended[stage].seconds += now - since
        for node_id, stage in found.items():
            self._since.setdefault(node_id, (stage, now))
