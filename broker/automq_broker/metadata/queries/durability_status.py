"""Reports which durability a topic wants, and whether its partitions have it yet."""

from automq_broker.contract.admin import ClusterDurability, TopicDurability
from automq_broker.contract.durability import INTERNAL_CONFIG, TOPIC_CONFIG, Durability
from automq_broker.kernel.ids import NodeId
from automq_broker.kernel.steps import Steps, finish
from automq_broker.metadata import schemas_topic
from automq_broker.metadata.durability import Policy, parse
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS
from automq_broker.metadata.keyspaces import ZONAL_VOLUMES
from automq_broker.metadata.state_tables import StateTables

_STREAMS_PER_STEP, _STEP_COST = 16, 40


def of_topic(state: StateTables, name: str, policy: Policy | None = None) -> Steps[TopicDurability]:
    """Return a topic's durability. COST: pass one `policy` for many topics.

    A regional topic has its guarantee once no partition is open on a zonal WAL: a closed partition is completely in the
    bucket, and the controller opens it only on a regional broker. So a partition that was seen to be safe in an earlier
    step still is, as long as the topic is regional.

    A volume that is declared regional, but cannot leave its zone, counts as zonal here. It keeps its partitions, because
    usually the whole pool has such volumes, and the partitions would have no broker.
    """
    policy = policy or Policy(state)
    wanted = policy.wanted(name)
    topic_id = state.topic_ids.get(name)
    is_exposed, pending = False, 0
    if topic_id is not None and (wanted is Durability.REGIONAL or policy.is_mixed):
        for count, stream_id in enumerate(state.stored_topics[topic_id].streams[:], 1):
            if (stream := state.streams.get(stream_id)) is not None:
                node_id = stream.owner if stream.is_open else stream.assigned
                is_misplaced = policy.durability_of(node_id) is not wanted
                is_exposed |= _has_zonal_volume(state, node_id)
                pending += is_misplaced
                # After a rescue, a closed partition may have records in the WAL of a broker that is not registered.
                is_exposed |= is_misplaced and (stream.is_open or stream.assigned not in state.nodes)
            if count % _STREAMS_PER_STEP == 0:
                yield _STEP_COST
                is_exposed |= policy.wanted(name) is not wanted
    effective = Durability.ZONAL if is_exposed else wanted
    return TopicDurability(wanted=wanted, effective=effective, partitions_pending=pending)


def _has_zonal_volume(state: StateTables, node_id: int) -> bool:
    handle = ZONAL_VOLUMES.get(state, node_id)
    return (
        handle is not None and (node := state.nodes.get(NodeId(node_id))) is not None and node.volume.handle == handle
    )


def of_cluster(state: StateTables) -> ClusterDurability:
    """Return the default durability, and that of the internal topics that exist."""
    policy = Policy(state)
    names = [*INTERNAL_TOPICS, *([schemas_topic.SCHEMAS_TOPIC] if schemas_topic.is_on(state) else ())]
    internal = {name: finish(of_topic(state, name, policy)) for name in names if name in state.topic_ids}
    return ClusterDurability(
        is_enabled=True,
        default=policy.default,
        internal=internal,
        only_zonal=tuple(name for name, each in internal.items() if each.effective is Durability.ZONAL),
        is_regional_needed=policy.is_mixed and _is_regional_configured(state, policy),
    )


def lacks_regional_broker(state: StateTables) -> bool:
    """Whether some topics are regional, and no regional broker serves."""
    policy = Policy(state)
    return _is_regional_configured(state, policy) and not policy.leaders(Durability.REGIONAL)


def _is_regional_configured(state: StateTables, policy: Policy) -> bool:
    """Whether any topic would stay regional without a regional broker. COST: one lookup per resource with configs."""
    if policy.default is Durability.REGIONAL:
        return True
    values = {each.get(TOPIC_CONFIG) or each.get(INTERNAL_CONFIG) for each in state.config_rows.values()}
    return any(parse(each) is Durability.REGIONAL for each in values if each)
