"""Counts the takeovers that the active controller grants, and adds those for survivors to its decision log."""

from collections.abc import Sequence

from automq_broker.contract.takeover import survivor_of
from automq_broker.controller.balancing.decision_log import DecisionLog
from automq_broker.controller.node import MetadataNode
from automq_broker.metadata.records import NodeTakenOver, Record, of_kind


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
            self._decisions.note(
                "rescue",
                f"broker {grant.node_id}",
                f"epoch {grant.broker_epoch} granted to broker {survivor.node_id}",
                "its WAL is in the bucket, and it is silent or has alone lost that bucket",
            )
