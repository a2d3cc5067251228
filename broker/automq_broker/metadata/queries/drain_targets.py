"""Plans which brokers receive the partitions of a broker that is drained or shuts down."""

import heapq
from collections.abc import Collection
from functools import cache

from automq_broker.contract.durability import Durability
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.ids import NodeId, StreamId
from automq_broker.metadata.durability import Policy
from automq_broker.metadata.rows import NO_NODE, NodeStatus
from automq_broker.metadata.state import State


def plan_drain(
    state: State, node_id: NodeId, given_up: Collection[StreamId] = (), *, is_stopping: bool = False
) -> dict[NodeId, list[StreamId]]:
    """Distribute the node's assigned streams evenly over the ACTIVE, uncordoned brokers with the fewest partitions.

    Streams in `given_up` are included if their next owner failed before it opened them. Ties go to brokers in the
    node's own zone, so that clients there keep a local leader. Raises Refused if a stream has no broker to go to. A
    broker that `is_stopping` hands over what it can, so it is refused only if no stream has one.
    """
    policy = Policy(state, draining=None if is_stopping else node_id)
    wanted_by = cache(lambda topic_id: policy.wanted(state.stored_topics[topic_id].name))
    pools = {wanted: policy.leaders(wanted, without=node_id, or_cordoned=False) for wanted in Durability}
    by_pool: dict[tuple[NodeId, ...], list[StreamId]] = {}
    shares = {wanted: by_pool.setdefault(tuple(pool), []) for wanted, pool in pools.items()}
    for stream_id in _to_reassign(state, node_id, given_up):
        shares[wanted_by(state.streams[stream_id].topic_id)].append(stream_id)
    stuck = by_pool.pop((), [])
    if stuck and not (is_stopping and any(by_pool.values())):
        raise _no_target(state, node_id, stuck, is_regional=bool(pools[Durability.ZONAL]))
    rack = state.nodes[node_id].rack
    plan: dict[NodeId, list[StreamId]] = {}
    for pool, streams in by_pool.items():
        heap = [(state.partition_counts.get(each, 0), state.nodes[each].rack != rack, each) for each in pool]
        heapq.heapify(heap)
        for stream_id in streams:
            load, is_far, target = heap[0]
            plan.setdefault(target, []).append(stream_id)
            heapq.heapreplace(heap, (load + 1, is_far, target))
    return plan


def _no_target(state: State, node_id: NodeId, streams: list[StreamId], *, is_regional: bool) -> Refused:
    if not is_regional:
        return Refused(f"broker {node_id} has {len(streams)} partitions and no other broker could serve them")
    topic = state.stored_topics[state.streams[streams[0]].topic_id].name
    return Refused(
        f"broker {node_id} has {len(streams)} partitions of regional topics, such as {topic}, and no other regional "
        "broker could serve them: start one, or make those topics zonal"
    )


def keeps_partitions(state: State, now_ms: int) -> bool:
    """Whether a broker that stops now is part of a cluster stop (`StopCluster`), so that no broker could take over."""
    return now_ms < state.stops_until_ms


def _to_reassign(state: State, node_id: NodeId, given_up: Collection[StreamId]) -> list[StreamId]:
    found = {StreamId(stream.stream_id) for stream in state.streams.values() if stream.assigned == node_id}
    for stream_id in given_up:
        head = state.stream_head(stream_id)
        if head is None or head.owner not in (NO_NODE, node_id):
            continue
        node = state.nodes.get(head.assigned)
        if node is None or node.status is not NodeStatus.ACTIVE:
            found.add(stream_id)
    return sorted(found)
