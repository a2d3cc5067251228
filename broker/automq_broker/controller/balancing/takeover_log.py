"""Counts the takeovers that the active controller grants, and adds those for survivors to its decision log."""

from collections.abc import Sequence

from automq_broker.contract.takeover import survivor_of
from automq_broker.controller.balancing.decision_log import DecisionLog
from automq_broker.controller.node import MetadataNode
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.control import failovers
from automq_broker.metadata.records import NodeTakenOver, Record, of_kind
from automq_broker.metadata.state import State


class TakeoverLog:
    """Follows the committed grants. Each process has one; `granted` has its counts as the controller, by recipient."""

    def __init__(self, metadata: MetadataNode, decisions: DecisionLog) -> None:
        self._metadata = metadata
        self._decisions = decisions
        self.granted = {"survivor": 0, "adopter": 0}
        metadata.subscribe(self._applied, lambda _: None)

    def _applied(self, records: Sequence[Record]) -> None:
        if self._metadata.is_active_controller:
            for record in of_kind(records, NodeTakenOver):
                self._note(record)

    def _note(self, grant: NodeTakenOver) -> None:
        survivor = survivor_of(grant.takeover)
        self.granted["adopter" if survivor is None else "survivor"] += 1
        if survivor is not None:  # the admin API notes the grants that it requests
            note_grant(self._decisions, self._metadata.state, NodeId(grant.node_id), f"broker {survivor.node_id}")


def note_grant(decisions: DecisionLog, state: State, node_id: NodeId, recipient: str) -> None:
    """Add a committed grant to the decision log, with its cause and the number of partitions."""
    if (node := state.nodes.get(node_id)) is not None:
        count = failovers.open_count(state, node_id)
        decision = f"{recipient} takes over {count} partition{'' if count == 1 else 's'} at epoch {node.broker_epoch}"
        decisions.note("rescue", f"broker {node_id}", decision, failovers.cause_of(state, node))
