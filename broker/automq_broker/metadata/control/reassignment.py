"""Reassigns the partitions of a broker that has stopped or is fenced.

`cluster.placement` spreads them like new partitions: over racks first, then over brokers, least loaded first. The new
owners see their assignment in the commit that ends the old one, and open at the next epoch.
"""

from array import array
from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from typing import Final
from uuid import UUID

from automq_broker.cluster.placement import Candidate, place
from automq_broker.contract.durability import Durability
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.durability import Policy
from automq_broker.metadata.records import StreamsAssigned
from automq_broker.metadata.rows import NodeStatus
from automq_broker.metadata.state_tables import StateTables
from automq_broker.metadata.tables import Stream

SERVING: Final = (frozenset({NodeStatus.ACTIVE}),)
"""The successors of a broker that stopped gracefully. It may return sooner than any broker that is down now."""

SERVING_OR_COMING: Final = (*SERVING, frozenset({NodeStatus.RECOVERING, NodeStatus.FENCED}))
"""The successors of a dead broker, best first. A successor that does not return in time is itself taken over."""


def reassign(
    state: StateTables, node_id: NodeId, heirs: Sequence[Collection[NodeStatus]], *, calls_off: bool = True
) -> tuple[StreamsAssigned, ...]:
    """Reassign a node's streams: closed streams to `heirs`, and streams open elsewhere back to their current owner.

    Streams that the node has open stay with it. Without a successor, its closed streams wait for its return. Unless
    `calls_off` is set, so do moves to it that have not begun, except moves from a draining broker, which go to a
    successor. So do moves from a broker that may not lead the partition.
    """
    policy = Policy(state)
    orphans: defaultdict[UUID, array[int]] = defaultdict(lambda: array("q"))
    given: defaultdict[int, array[int]] = defaultdict(lambda: array("q"))
    for stream_id in sorted(stream.stream_id for stream in state.streams.values() if stream.assigned == node_id):
        stream = state.streams[stream_id]
        is_arriving = stream.is_open and stream.owner != node_id
        must_leave = is_arriving and (
            (not calls_off and state.is_cordoned(stream.owner))
            or not policy.may_lead(stream.owner, state.stored_topics[stream.topic_id].name)
        )
        if not stream.is_open or must_leave:
            orphans[stream.topic_id].append(stream_id)
        elif calls_off and is_arriving:
            given[stream.owner].append(stream_id)
    pools = {wanted: _heirs(policy, wanted, node_id, heirs) for wanted in Durability}
    added: Counter[int] = Counter()
    for topic_id, stream_ids in orphans.items():
        if pool := pools[policy.wanted(state.stored_topics[topic_id].name)]:
            for stream_id, heir in zip(stream_ids, spread(state, topic_id, len(stream_ids), pool, added), strict=True):
                given[heir].append(stream_id)
    return tuple(StreamsAssigned(node_id=heir, stream_ids=given[heir]) for heir in sorted(given))


def heir_of(state: StateTables, stream: Stream) -> tuple[StreamsAssigned, ...]:
    """Choose a new broker for a stream that is being closed, if its assigned node no longer serves.

    That node may be silent, or replay its WAL for minutes after a restart. The previous owner may be stopping, so it
    comes last.
    """
    target = state.nodes.get(NodeId(stream.assigned))
    if stream.assigned == stream.owner or (target is not None and target.status is NodeStatus.ACTIVE):
        return ()
    policy = Policy(state)
    heirs = policy.leaders(policy.wanted(state.stored_topics[stream.topic_id].name), without=stream.assigned)
    if not heirs:
        return ()
    heir = min(heirs, key=lambda each: (each == stream.owner, state.partition_counts.get(each, 0), each))
    return (StreamsAssigned(node_id=heir, stream_ids=array("q", [stream.stream_id])),)


def _heirs(
    policy: Policy, wanted: Durability, node_id: NodeId, heirs: Sequence[Collection[NodeStatus]]
) -> list[NodeId]:
    """Return the possible leaders with the best available status."""
    return next((found for statuses in heirs if (found := policy.leaders(wanted, statuses, without=node_id))), [])


def spread(state: StateTables, topic_id: UUID, count: int, pool: Sequence[NodeId], added: Counter[int]) -> list[int]:
    """Choose brokers of `pool` for `count` partitions of a topic, and count them in `added`, the plan's extra load."""
    own = Counter(state.streams[stream_id].assigned for stream_id in state.stored_topics[topic_id].streams)
    candidates = [
        Candidate(
            node_id=each,
            rack=state.nodes[each].rack,
            load=state.partition_counts.get(each, 0) + added[each],
            of_topic=own[each],
        )
        for each in pool
    ]
    chosen = place(count, candidates, topic_id)
    added.update(chosen)
    return chosen
