"""The history of failovers, which the controller adds to the commits that change a broker's status.

1. A broker goes out of service without stopping gracefully. `OUTAGES` gets its row, with the time and the cause.
2. A follower takes over some of its partitions, or the rest are released. Each of these adds a row to `FAILOVERS`.
3. The outage's row is deleted when the broker has stopped or serves again. Without a takeover, it leaves no history.

Nothing here refuses a command or needs a commit of its own, and no rule reads these rows. An outage that began under
release 0.4.0 may lack its row, or have one of an earlier broker epoch. It then counts from the next change.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

from automq_broker.contract.takeover import survivor_of
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata import takeovers
from automq_broker.metadata.commands import Command
from automq_broker.metadata.copies import CloseFromCopy
from automq_broker.metadata.keyspaces import FAILOVERS, OUTAGES, Failover, Outage
from automq_broker.metadata.records import NodeRegistered, NodeStatusChanged, NodeTakenOver, Record, VolumeGivenUp
from automq_broker.metadata.rows import NO_NODE, NodeRow, NodeStatus
from automq_broker.metadata.state_tables import StateTables

KEPT_MAX: Final = 20

SILENT: Final = "silent"
LOST_BUCKET: Final = "lost-bucket"
REPORTED: Final = "reported"
RESTARTED: Final = "restarted"
START_FAILED: Final = "start-failed"
STOP_FAILED: Final = "stop-failed"

CAUSES: Final = {
    SILENT: "the controller got no heartbeat from it",
    LOST_BUCKET: "it could not write its WAL to the bucket",
    REPORTED: "the operator or an administrator found it dead or unreachable",
    RESTARTED: "its process ended without a graceful stop",
    START_FAILED: "it did not finish its start",
    STOP_FAILED: "it stopped without closing its partitions",
}
"""The meaning of each stored cause."""

ADOPTER: Final = "adopter"
SURVIVOR: Final = "survivor"
FOLLOWER: Final = "follower"
RESTART: Final = "restart"
WAL_LOSS: Final = "wal-loss"

_CAUSES_BY_STATUS: Final = {
    NodeStatus.FENCED: SILENT,
    NodeStatus.RECOVERING: START_FAILED,
    NodeStatus.STOPPED: STOP_FAILED,
}


def noted(state: StateTables, command: Command[Any], decided: Sequence[Record], now_ms: int) -> Sequence[Record]:
    """Return the records to commit with a command's own. `state` is from before the command."""
    if isinstance(command, CloseFromCopy):
        return _taken_by_follower(state, command, now_ms)
    change = decided[0] if decided else None
    if not isinstance(change, (NodeRegistered, NodeStatusChanged, NodeTakenOver, VolumeGivenUp)):
        return ()
    node = state.nodes.get(NodeId(change.node_id))
    if node is None:
        return ()
    known = outage_of(state, node)
    outage = known or _begun(state, node, now_ms)
    match change:
        case NodeStatusChanged(status=NodeStatus.FENCED):
            outage = replace(outage, cause=SILENT)
        case NodeTakenOver():
            is_stalled = node.status is NodeStatus.ACTIVE and survivor_of(change.takeover) is not None
            cause = LOST_BUCKET if is_stalled else outage.cause
            outage = replace(outage, cause=cause, broker_epoch=change.broker_epoch, has_takeover=True)
        case NodeRegistered() if known or (node.status is NodeStatus.ACTIVE and outage.partitions):
            outage = replace(known or replace(outage, cause=RESTARTED), broker_epoch=change.broker_epoch)
        case _:
            return _ended(state, node, outage, change, now_ms)
    return (OUTAGES.record({node.node_id: outage}),)


def outage_of(state: StateTables, node: NodeRow) -> Outage | None:
    """Return the row of the broker's current outage, or None if it has no readable one."""
    with suppress(Refused):
        outage = OUTAGES.get(state, node.node_id)
        if outage and outage.broker_epoch == node.broker_epoch and node.status is not NodeStatus.ACTIVE:
            return outage
    return None


def cause_of(state: StateTables, node: NodeRow) -> str:
    """Return why a broker is out of service, as a clause."""
    outage = outage_of(state, node) or _begun(state, node, 0)
    return CAUSES.get(outage.cause, outage.cause)


def newest_first(state: StateTables) -> list[Failover]:
    """Return the stored failovers, except those that this release cannot read."""
    rows, found = FAILOVERS.read(state), []
    for number in sorted(rows, reverse=True):
        with suppress(Refused):
            found.append(rows[number])
    return found


def open_count(state: StateTables, node_id: int) -> int:
    """Return the number of partitions that are open on a broker."""
    return sum(count for (_, owner), count in state.placement_counts.items() if owner == node_id)


def _begun(state: StateTables, node: NodeRow, now_ms: int) -> Outage:
    """Return an outage that begins now, with the cause that the broker's status suggests."""
    cause = _CAUSES_BY_STATUS.get(node.status, REPORTED)
    if takeovers.survivor_for(node) is not None:
        cause = SILENT
    partitions = open_count(state, node.node_id)
    return Outage(broker_epoch=node.broker_epoch, began_ms=now_ms, cause=cause, partitions=partitions)


def _ended(state: StateTables, node: NodeRow, outage: Outage, change: Record, now_ms: int) -> list[Record]:
    records: list[Record] = [OUTAGES.record(deletes=[node.node_id])] if node.node_id in OUTAGES.read(state) else []
    heir: int
    if isinstance(change, VolumeGivenUp):
        method, heir = WAL_LOSS, NO_NODE
    elif isinstance(change, NodeStatusChanged) and node.status is NodeStatus.RESCUING:
        survivor = takeovers.survivor_for(node)
        method, heir = (ADOPTER, NO_NODE) if survivor is None else (SURVIVOR, survivor.node_id)
    elif outage.has_takeover:
        method, heir = RESTART, NO_NODE
    else:
        return records
    return [*records, _added(state, node, outage, method, heir, now_ms)]


def _taken_by_follower(state: StateTables, command: CloseFromCopy, now_ms: int) -> Sequence[Record]:
    node = state.nodes[command.leader_id]
    taken = sum(stream_id in state.streams for stream_id in command.ends)
    if not taken:
        return ()
    outage = outage_of(state, node) or _begun(state, node, now_ms)
    rest = replace(outage, partitions=max(0, outage.partitions - taken))
    added = _added(state, node, replace(outage, partitions=taken), FOLLOWER, command.node_id, now_ms)
    return added, OUTAGES.record({node.node_id: rest})


def _added(state: StateTables, node: NodeRow, outage: Outage, method: str, heir: int, now_ms: int) -> Record:
    """Return the record that adds a failover and deletes the oldest ones."""
    failover = Failover(
        node_id=node.node_id,
        began_ms=outage.began_ms,
        duration_ms=max(0, now_ms - outage.began_ms),
        cause=outage.cause,
        partitions=outage.partitions,
        method=method,
        taken_by=heir,
    )
    numbers = sorted(FAILOVERS.read(state), reverse=True)
    return FAILOVERS.record({max(numbers, default=0) + 1: failover}, deletes=numbers[KEPT_MAX - 1 :])
