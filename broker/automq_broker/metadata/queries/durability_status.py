"""Reports which durability a topic wants, and whether its partitions have it yet."""

from typing import NamedTuple

from automq_broker.contract.admin import TOPIC_FOLLOWERS_MAX, ClusterDurability, Follower, TopicDurability
from automq_broker.contract.durability import INTERNAL_CONFIG, TOPIC_CONFIG, Durability
from automq_broker.kernel.ids import NodeId
from automq_broker.kernel.steps import Steps, finish
from automq_broker.metadata import copies, schemas_topic
from automq_broker.metadata.copies import Protection
from automq_broker.metadata.durability import Policy, parse
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS
from automq_broker.metadata.keyspaces import ZONAL_VOLUMES
from automq_broker.metadata.rows import NodeRow, NodeStatus
from automq_broker.metadata.state_tables import StateTables
from automq_broker.metadata.tables import Stream

_STREAMS_PER_STEP, _STEP_COST, _LEADER_COST = 16, 40, 20


class _Leader(NamedTuple):
    """What a broker gives the partitions of one topic."""

    is_misplaced: bool
    """Whether they belong on a broker with the other kind of WAL."""
    may_open: bool
    wal: Protection
    copy: Protection
    follower: Follower | None
    """None unless it copies them."""


def of_topic(state: StateTables, name: str, policy: Policy | None = None) -> Steps[TopicDurability]:
    """Return a topic's durability, which is that of its least protected partition. COST: pass one `policy` for many.

    A topic that is neither regional nor copied is reported as zonal with one copy, also on a regional WAL, because its
    partitions may move to a zonal one at any time.
    """
    policy = policy or Policy(state)
    wanted = policy.wanted(name)
    is_copied = policy.makes_copies and policy.asks_for_copy(name)
    is_protected = is_copied or wanted is Durability.REGIONAL
    topic_id = state.topic_ids.get(name)
    lowest, pending = Protection.ZONE if is_protected else Protection.NONE, 0
    leaders: dict[int, _Leader] = {}
    if topic_id is not None and (is_protected or policy.is_mixed):
        for count, stream_id in enumerate(state.stored_topics[topic_id].streams[:], 1):
            if (stream := state.streams.get(stream_id)) is not None:
                node_id = stream.owner if stream.is_open else stream.assigned
                if is_new := (leader := leaders.get(node_id)) is None:
                    leader = leaders[node_id] = _leader(state, policy, node_id, wanted, is_copied=is_copied)
                lacks_flag = stream.is_open and leader.follower is not None and not stream.is_copied
                pending += leader.is_misplaced or lacks_flag
                lowest = min(lowest, _protection(stream, leader))
                if is_new:
                    yield _LEADER_COST
            if count % _STREAMS_PER_STEP == 0:
                yield _STEP_COST
                if policy.wanted(name) is not wanted:  # a partition of an earlier step may have lost its protection
                    lowest = Protection.NONE
    by_protection = sorted(leaders.items(), key=lambda each: (each[1].copy, each[0]))
    followers = [leader.follower for _, leader in by_protection if leader.follower is not None]
    return TopicDurability(
        wanted=wanted,
        effective=Durability.REGIONAL if lowest is Protection.ZONE else Durability.ZONAL,
        partitions_pending=pending,
        copies=1 if lowest is Protection.NONE else 2,
        followers=tuple(followers[:TOPIC_FOLLOWERS_MAX]),
    )


def _protection(stream: Stream, leader: _Leader) -> Protection:
    """Return which loss the partition's next acknowledged record survives.

    A closed partition is completely in the bucket. If its broker may not open it, it waits for a regional one.
    """
    if not stream.is_open:
        return max(leader.wal, leader.copy) if leader.may_open else Protection.ZONE
    return max(leader.wal, leader.copy) if stream.is_copied else leader.wal


def _leader(state: StateTables, policy: Policy, node_id: int, wanted: Durability, *, is_copied: bool) -> _Leader:
    node = state.nodes.get(NodeId(node_id))
    if node is None:  # after a rescue, a closed partition may have records in the WAL of such a broker
        return _Leader(wanted is Durability.REGIONAL, True, Protection.NONE, Protection.NONE, None)
    if policy.durability_of(node_id) is Durability.REGIONAL:
        # A volume that is declared regional, but cannot leave its zone, keeps its partitions: usually the whole pool has
        # such volumes, and the partitions would have no broker.
        wal = Protection.NONE if _has_zonal_volume(state, node_id) else Protection.ZONE
        return _Leader(wanted is Durability.ZONAL and policy.is_mixed, True, wal, Protection.NONE, None)
    may_open = policy.allows(node_id, wanted)
    if not is_copied:
        return _Leader(not may_open, may_open, Protection.NONE, Protection.NONE, None)
    follower = copies.follower_of(state, node)
    return _Leader(not may_open, may_open, Protection.NONE, copies.protection(node, follower), _row(node, follower))


def _row(leader: NodeRow, follower: NodeRow | None) -> Follower:
    return Follower(
        leader=leader.node_id,
        leader_zone=leader.rack,
        follower=None if follower is None else follower.node_id,
        follower_zone="" if follower is None else follower.rack,
    )


def _has_zonal_volume(state: StateTables, node_id: int) -> bool:
    handle = ZONAL_VOLUMES.get(state, node_id)
    return (
        handle is not None and (node := state.nodes.get(NodeId(node_id))) is not None and node.volume.handle == handle
    )


def of_cluster(state: StateTables) -> ClusterDurability:
    """Return the default durability, that of the internal topics that exist, and the followers."""
    policy = Policy(state)
    names = [*INTERNAL_TOPICS, *([schemas_topic.SCHEMAS_TOPIC] if schemas_topic.is_on(state) else ())]
    internal = {name: finish(of_topic(state, name, policy)) for name in names if name in state.topic_ids}
    across_zones = _zonal_pool_copies_across_zones(state, policy)
    return ClusterDurability(
        is_enabled=True,
        default=policy.default,
        internal=internal,
        only_zonal=tuple(name for name, each in internal.items() if each.effective is Durability.ZONAL),
        is_regional_needed=policy.is_mixed and not across_zones and _is_regional_configured(state, policy),
        copies_across_zones=across_zones,
        followers=tuple(
            _row(node, copies.follower_of(state, node))
            for _, node in sorted(state.nodes.items())
            if node.status is NodeStatus.ACTIVE and copies.pairing_of(state, node) is not None
        ),
    )


def _zonal_pool_copies_across_zones(state: StateTables, policy: Policy) -> bool:
    """Whether regional topics would stay regional without the regional brokers."""
    zonal = (node for node in state.nodes.values() if policy.durability_of(node.node_id) is Durability.ZONAL)
    return policy.makes_copies and len({node.rack for node in zonal} - {""}) > 1


def lacks_regional_broker(state: StateTables) -> bool:
    """Whether some topics are regional, and no broker that may lead them serves."""
    policy = Policy(state)
    return _is_regional_configured(state, policy) and not policy.leaders(Durability.REGIONAL)


def _is_regional_configured(state: StateTables, policy: Policy) -> bool:
    """Whether any topic would stay regional without a regional broker. COST: one lookup per resource with configs."""
    if policy.default is Durability.REGIONAL:
        return True
    values = {each.get(TOPIC_CONFIG) or each.get(INTERNAL_CONFIG) for each in state.config_rows.values()}
    return any(parse(each) is Durability.REGIONAL for each in values if each)
