"""The controller's rules for opening and closing partition logs (streams) and advancing their start offsets."""

from automq_broker.kernel.errors import ClientFault, NotMine
from automq_broker.kernel.ids import Offset, StreamEpoch, StreamId
from automq_broker.metadata import copies, hidden, trash
from automq_broker.metadata.commands import AdvanceStart, CloseStream, CommitRefused, Opened, OpenStream
from automq_broker.metadata.control import nodes, reassignment
from automq_broker.metadata.decision import Decision
from automq_broker.metadata.durability import Policy
from automq_broker.metadata.records import CopiedStreamOpened, StartAdvanced, StreamClosed, StreamOpened
from automq_broker.metadata.rows import NodeRow, NodeStatus
from automq_broker.metadata.state_tables import StateTables
from automq_broker.metadata.tables import Stream
from automq_broker.wire.codes import ErrorCode


def open_stream(state: StateTables, command: OpenStream) -> Decision[Opened]:
    """Grant the next epoch to the assigned node, or to the node that has the stream open already.

    SAFETY: this is where a regional partition is kept off zonal WALs, whatever assigned it. A node may always reopen a
    stream that it left open, because its WAL has records that must be uploaded.
    """
    node = nodes.acting_node(state, command.node_id, command.broker_epoch)
    stream = _stream(state, command.stream_id)
    is_own = stream.is_open and stream.owner == node.node_id
    if is_own and stream.epoch == command.stream_epoch and stream.opener_epoch == command.broker_epoch:
        return Decision((), _opened(stream, stream.epoch))
    _check_may_open(node, stream, is_own=is_own)
    # SAFETY: a node that has not seen a restore yet must still be able to reopen its stream, at a lower epoch.
    if not stream.epoch < command.stream_epoch <= trash.next_epoch(state, stream):
        raise NotMine(f"stream {stream.stream_id} is at epoch {stream.epoch}, {command.stream_epoch} is not the next")
    # SAFETY: a replay ignores leader epochs, so an old batch in the WAL would replace an acknowledged one at its offset.
    if not is_own and copies.is_taken(state, node.node_id, stream.stream_id):
        raise NotMine(f"the WAL of node {node.node_id} may still have old batches of stream {stream.stream_id}")
    policy, topic = Policy(state), state.stored_topics[stream.topic_id].name
    if not is_own:
        policy.check_may_lead(node.node_id, topic)
    first_offset = max(stream.committed_end, command.log_end)
    record = (CopiedStreamOpened if policy.is_copied(node.node_id, topic) else StreamOpened)(
        stream_id=stream.stream_id,
        epoch=command.stream_epoch,
        node_id=node.node_id,
        broker_epoch=node.broker_epoch,
        first_offset=first_offset,
    )
    return Decision((record,), _opened(stream, command.stream_epoch))


def _check_may_open(node: NodeRow, stream: Stream, *, is_own: bool) -> None:
    if node.status is NodeStatus.RESCUING and not is_own:
        raise NotMine(
            f"node {node.node_id} is being taken over: its adopter may only open the streams that it left open"
        )
    if not node.is_wal_confirmed:
        raise NotMine(f"node {node.node_id} has not confirmed WAL epoch {node.broker_epoch}")
    if stream.is_open and not is_own:
        raise NotMine(f"stream {stream.stream_id} is open at node {stream.owner}")
    if not is_own and stream.assigned != node.node_id:
        raise NotMine(f"stream {stream.stream_id} is assigned to node {stream.assigned}")


def close_stream(state: StateTables, command: CloseStream) -> Decision[None]:
    """Close a stream at a fully committed end. Nothing changes if it is already closed, reopened or deleted."""
    node = nodes.acting_node(state, command.node_id, command.broker_epoch)
    stream = state.streams.get(command.stream_id)
    if stream is None or stream.epoch > command.stream_epoch or not stream.is_open:
        return Decision((), None)
    if stream.epoch < command.stream_epoch or stream.owner != node.node_id:
        raise NotMine(f"stream {stream.stream_id} is at epoch {stream.epoch}, open at node {stream.owner}")
    if stream.committed_end != command.final_end:
        raise CommitRefused(
            f"stream {stream.stream_id} is committed up to {stream.committed_end}, not {command.final_end}",
            {command.stream_id: Offset(stream.committed_end)},
        )
    return Decision((StreamClosed(stream_id=stream.stream_id), *reassignment.heir_of(state, stream)), None)


def advance_start(state: StateTables, command: AdvanceStart) -> Decision[None]:
    """Raise the stored start offset; it never falls and never passes the committed end."""
    stream = committed_up_to(state, command)
    if command.start_offset <= stream.start_offset:
        return Decision((), None)
    record = StartAdvanced(stream_id=stream.stream_id, start_offset=command.start_offset, since_ms=command.now_ms)
    steps = hidden.steps_of(state, stream)
    if (left := tuple(step for step in steps if step.offset > command.start_offset)) == steps:
        return Decision((record,), None)
    keyspace = hidden.keyspace_of(state.stored_topics[stream.topic_id])
    change = keyspace.record({stream.stream_id: left}) if left else keyspace.record(deletes=[stream.stream_id])
    return Decision((record, change), None)


def committed_up_to(state: StateTables, command: AdvanceStart) -> Stream:
    """Return the command's stream. Raises ClientFault unless its new start offset is committed."""
    stream = _stream(state, command.stream_id)
    if command.start_offset > stream.committed_end:
        raise ClientFault(
            ErrorCode.OFFSET_OUT_OF_RANGE,
            f"Stream {stream.stream_id} is committed up to {stream.committed_end}, not {command.start_offset}.",
        )
    return stream


def _stream(state: StateTables, stream_id: StreamId) -> Stream:
    stream = state.streams.get(stream_id)
    if stream is None:
        raise ClientFault(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"Stream {stream_id} does not exist.")
    return stream


def _opened(stream: Stream, epoch: int) -> Opened:
    return Opened(
        stream_epoch=StreamEpoch(epoch),
        start_offset=Offset(stream.start_offset),
        committed_end=Offset(stream.committed_end),
    )
