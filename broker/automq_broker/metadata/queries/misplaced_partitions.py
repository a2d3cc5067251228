"""Plans the moves that bring partitions to brokers with the durability that their topics want."""

from collections import Counter
from typing import NamedTuple

from automq_broker.contract.durability import Durability
from automq_broker.kernel.ids import NodeId, StreamId
from automq_broker.kernel.steps import Steps
from automq_broker.metadata.control.reassignment import spread
from automq_broker.metadata.durability import Policy
from automq_broker.metadata.state_tables import StateTables
from automq_broker.metadata.tables import Stream, Topic

_TOPIC_COST = 8


class PoolMove(NamedTuple):
    """A planned move of a partition from the broker that it is assigned to, to one with the durability `wanted`."""

    topic: str
    wanted: Durability
    stream_id: StreamId
    source: NodeId
    target: NodeId


def plan_moves(state: StateTables) -> Steps[list[PoolMove]]:
    """Return a move for each partition that is assigned to the wrong pool, if a broker of the right one serves."""
    policy = Policy(state)
    if not policy.is_mixed:
        return []
    has = {node_id: policy.durability_of(node_id) for node_id in state.nodes}
    pools = {wanted: [each for each in policy.leaders(wanted) if has[each] is wanted] for wanted in Durability}
    moves: list[PoolMove] = []
    added: Counter[int] = Counter()
    for topic_id in list(state.stored_topics):
        yield _TOPIC_COST
        if (topic := state.stored_topics.get(topic_id)) is None:
            continue
        wanted = policy.wanted(topic.name)
        streams = (state.streams[stream_id] for stream_id in topic.streams)
        # A partition that a rescue left with an unknown broker must wait for that broker.
        misplaced = [each for each in streams if has.get(NodeId(each.assigned), wanted) is not wanted]
        if misplaced and (pool := [each for each in pools[wanted] if each in state.nodes]):
            moves += _of_topic(state, topic, wanted, misplaced, pool, added)
        yield len(topic.streams)
    return moves


def _of_topic(
    state: StateTables, topic: Topic, wanted: Durability, streams: list[Stream], pool: list[NodeId], added: Counter[int]
) -> list[PoolMove]:
    """Spread a topic's partitions over the pool. One that is still open in the pool stays with its leader."""
    targets = {each.stream_id: each.owner for each in streams if each.is_open and each.owner in pool}
    others = [each.stream_id for each in streams if each.stream_id not in targets]
    targets.update(zip(others, spread(state, topic.topic_id, len(others), pool, added), strict=True))
    return [
        PoolMove(topic.name, wanted, StreamId(each.stream_id), NodeId(each.assigned), NodeId(targets[each.stream_id]))
        for each in streams
    ]
