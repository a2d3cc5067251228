"""Rejects a copy of a broker's WAL that the cluster metadata shows to be outdated, before it replaces the original.

Nothing may show that the original WAL was written to after the copy was made.

The metadata records the WAL's last known epoch and each stream's uploaded end offset. A copy that is behind either was
made too early. Records that were acknowledged after the copy and never uploaded leave no trace outside the original. So
the user must confirm that the broker was dead when the copy was made, and this module checks the rest.
"""

import asyncio
from random import Random

from automq_broker.controller.config import ELECTION_S, ControllerConfig
from automq_broker.controller.log.head_store import ConfirmedHead, HeadStore
from automq_broker.controller.log.loader import load_state
from automq_broker.engine.wal.rollback_check import first_of_epoch
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.ids import NodeId, StreamId
from automq_broker.metadata import copies
from automq_broker.metadata.control.nodes import NAMED_STREAMS_MAX, describe
from automq_broker.metadata.queries.epoch_history import Tail, judge_tail
from automq_broker.metadata.rows import NodeStatus, Volume
from automq_broker.metadata.state import State
from automq_broker.metadata.tables import Stream
from automq_broker.ports import Bucket, NotFound
from automq_broker.wal import superblock as superblocks
from automq_broker.wal.history import History

_POLL_S = 1.0
_TIMEOUT_S = 30.0


async def state_without(bucket: Bucket, node_id: NodeId, rng: Random) -> State:
    """Return the metadata once nothing indicates that the node is alive. Raises Refused if it is, or if there is no
    metadata.

    A live controller renews the head. Any other live broker is ACTIVE, because the controller fences silent brokers.
    SAFETY: a released head proves nothing until it stops changing, because it is also released between two controllers.
    """
    config = ControllerConfig()
    retrying = HeadStore(bucket, rng, config)
    seen: ConfirmedHead | None = None
    still_s = total_s = 0.0
    while True:
        found = await retrying.read_head()
        if found is None:
            raise Refused(
                "the bucket holds no metadata: wrong bucket or prefix? If they were lost, see `automq rescue`"
            )
        has_moved = seen is not None and seen.etag != found.etag
        still_s = 0.0 if has_moved else still_s
        seen, head = found, found.head
        is_controller = head.controller.node_id == node_id and not head.is_released
        if has_moved and is_controller:
            raise Refused(f"broker {node_id} is alive: it is the controller, and writes to the bucket. Stop it first")
        is_still = still_s >= max(config.session_s, head.expiry_s) + ELECTION_S
        if is_still or not is_controller:
            try:
                state = (await load_state(retrying, head, config)).state
            except NotFound:  # the head has changed
                continue
            node = state.nodes.get(node_id)
            if is_still or node is None or node.status is not NodeStatus.ACTIVE:
                return state
        if total_s >= max(_TIMEOUT_S, head.expiry_s + ELECTION_S):
            raise Refused(f"broker {node_id} is alive: the controller hears from it. Stop it first")
        await asyncio.sleep(_POLL_S)
        still_s += _POLL_S
        total_s += _POLL_S


def check_copy(state: State, node_id: NodeId, history: History) -> Volume:
    """Return the registered volume that the copy may replace. Raises Refused, naming what the copy lacks."""
    found = history.superblock
    superblocks.check_owner(found, cluster_id=state.cluster_id, node_id=node_id)
    node = state.nodes.get(node_id)
    if node is None:
        raise Refused(f"node {node_id} is not registered in this cluster, so nothing waits for its log")
    if found.volume_uuid != node.volume.uuid:
        raise Refused(
            f"this is a log of volume {found.volume_uuid}; node {node_id} last wrote to {node.volume.uuid} "
            f"({node.volume.handle}), and only that volume or a copy of it has what is missing"
        )
    if found.wal_epoch != node.confirmed_epoch and found.wal_epoch not in node.granted_epochs:
        raise Refused(
            f"the copy is too old: it ends at broker epoch {found.wal_epoch}, and the log went on at "
            f"{node.confirmed_epoch}. What was written since then is on {node.volume.handle} or a newer copy of it"
        )
    behind = [stream for stream in state.open_streams_of(node_id) if _is_behind(stream, history)]
    if behind := behind or _ended_later(state, node_id, history):
        raise Refused(
            f"the copy is too old: the log went on behind it. {_known(behind, history)}, and the bucket has "
            f"{describe(state, behind)}. What was written since then is on {node.volume.handle} or a newer copy of it"
        )
    return node.volume


def _is_behind(stream: Stream, history: History) -> bool:
    """Whether more of this stream was uploaded in its last leader epoch than the copy ever held."""
    first = first_of_epoch(stream)
    end = history.ends.get(StreamId(stream.stream_id))
    if end is None:  # nothing was appended since, or the WAL has since overwritten it
        return history.is_whole and stream.committed_end > first
    return stream.committed_end > max(first, end)


def _ended_later(state: State, node_id: NodeId, history: History) -> list[Stream]:
    """Return the streams that the node closed with more records than the copy has."""
    return [
        stream
        for stream_id, epoch in history.last_epochs.items()
        if (stream := state.streams.get(stream_id)) is not None
        and not copies.is_taken(state, node_id, stream_id)
        and judge_tail(stream, node_id, epoch, history.ends[stream_id]) is Tail.SHORT
    ]


def _known(streams: list[Stream], history: History) -> str:
    ends = [
        f"stream {each.stream_id} at {history.ends.get(StreamId(each.stream_id), 'its start')}"
        for each in streams[:NAMED_STREAMS_MAX]
    ]
    return f"It ends with {', '.join(ends)}"
