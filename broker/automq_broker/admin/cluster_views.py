"""Builds the responses of the admin HTTP API's read-only calls from the cluster metadata.

`contract` defines the response models.

The operator polls `cluster` and `brokers`, and acts on their counts, so each is built in one step from the counts that
the metadata keeps. Lists of partitions are built in steps.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field
from itertools import islice

from automq_broker.cluster_jobs.restore_holds import restored_from
from automq_broker.contract import admin, release
from automq_broker.contract.admin.views import CAPABILITIES
from automq_broker.contract.durability import WalKind
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.ids import NodeId
from automq_broker.kernel.steps import Steps, mapped
from automq_broker.metadata import copies, features, permanent_drains, restored
from automq_broker.metadata.control.topics import cordoned_by, is_cordoned
from automq_broker.metadata.durability import wal_of
from automq_broker.metadata.hidden import visible_start
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS
from automq_broker.metadata.keyspaces import MANAGED_CONFIGS
from automq_broker.metadata.queries import durability_status
from automq_broker.metadata.queries.held_copies import HeldCopies, held_copies
from automq_broker.metadata.rows import NO_NODE, NodeRow, NodeStatus, ResourceType
from automq_broker.metadata.state import State
from automq_broker.metadata.tables import Stream
from automq_broker.wire.codes import ErrorCode

_ROW_COST = 8


@dataclass(slots=True)
class PartitionCounts:
    """The number of partitions that exist, are open or are moving, and how many each broker is assigned and has open."""

    total: int = 0
    open: int = 0
    moving: int = 0
    assigned_to: dict[int, int] = field(default_factory=dict)
    open_at: dict[int, int] = field(default_factory=dict)


def tally(state: State) -> PartitionCounts:
    """Count streams by the broker that they are assigned to and by the broker that has them open."""
    found = PartitionCounts()
    for (assigned, owner), count in sorted(state.placement_counts.items()):
        found.total += count
        found.assigned_to[assigned] = found.assigned_to.get(assigned, 0) + count
        if owner != NO_NODE:
            found.open += count
            found.open_at[owner] = found.open_at.get(owner, 0) + count
        if owner == NO_NODE or owner != assigned:
            found.moving += count
    return found


def waiting_at(state: State) -> Counter[int]:
    """Count partitions by the broker that has them open, or else is to open them."""
    found: Counter[int] = Counter()
    for (assigned, owner), count in state.placement_counts.items():
        found[assigned if owner == NO_NODE else owner] += count
    return found


def not_open_on(state: State, node_ids: Collection[int], only: str = "") -> Steps[dict[str, dict[int, int]]]:
    """Find the partitions that none of these brokers has open, in all topics or `only` in one.

    The result has the broker that has each of them open, or else is to open it, by topic and index.
    """
    found: dict[str, dict[int, int]] = {}
    if all(owner in node_ids for _, owner in state.placement_counts):
        return found
    for name in [only] if only else list(state.topic_ids):
        topic_id = state.topic_ids.get(name)
        for stream_id in () if topic_id is None else state.stored_topics[topic_id].streams[:]:
            stream = state.streams.get(stream_id)
            if stream is not None and not (stream.is_open and stream.owner in node_ids):
                found.setdefault(name, {})[stream.partition] = stream.owner if stream.is_open else stream.assigned
            yield 1
    return found


def cluster(state: State, answered_by: int, controller: admin.Controller) -> admin.Cluster:
    """GET /v1/cluster."""
    found = tally(state)
    statuses = [node.status for node in state.nodes.values()]
    return admin.Cluster(
        cluster_id=state.cluster_id,
        answered_by=answered_by,
        release=release.NUMBER,
        controller=controller,
        brokers={
            admin.BrokerStatus(status.name): statuses.count(status) for status in NodeStatus if status in statuses
        },
        brokers_lost=tuple(sorted(node.node_id for node in state.nodes.values() if node.is_lost)),
        topics=len(state.topic_ids),
        partitions=found.total,
        partitions_open=found.open,
        partitions_served=sum(
            count
            for node_id, count in found.open_at.items()
            if (node := state.nodes.get(NodeId(node_id))) is not None and node.status is NodeStatus.ACTIVE
        ),
        partitions_moving=found.moving,
        recoveries=statuses.count(NodeStatus.RESCUING),
        features_available=features.available(state),
        features_off=features.still_off(state),
        configs=dict(state.configs(ResourceType.BROKER, "")),
        managed_configs=tuple(sorted(MANAGED_CONFIGS.read(state))),
        capabilities=CAPABILITIES,
        durability=durability_status.of_cluster(state),
        restored_from=restored_from(state),
        holds=restored.holds(state),
    )


def brokers(state: State, load_of: Callable[[NodeId], admin.Load | None]) -> admin.Brokers:
    """GET /v1/brokers."""
    found = tally(state)
    rows = sorted(state.nodes.values(), key=lambda node: node.node_id)
    internal = _internal_partitions(state)
    held = held_copies(state)
    return admin.Brokers(
        brokers=tuple(
            _broker(state, node, found, held, dict(internal.get(node.node_id, {})), load_of(node.node_id))
            for node in rows
        )
    )


def _internal_partitions(state: State) -> dict[int, Counter[str]]:
    """Count the partitions of each internal topic by the broker that has them open, or else is to open them."""
    found: dict[int, Counter[str]] = {}
    for name in INTERNAL_TOPICS:
        topic_id = state.topic_ids.get(name)
        for stream_id in () if topic_id is None else state.stored_topics[topic_id].streams:
            stream = state.streams[stream_id]
            found.setdefault(stream.owner if stream.is_open else stream.assigned, Counter())[name] += 1
    return found


def _broker(
    state: State,
    node: NodeRow,
    found: PartitionCounts,
    held: HeldCopies,
    internal: dict[str, int],
    load: admin.Load | None,
) -> admin.Broker:
    wal = wal_of(state, node)
    return admin.Broker(
        node_id=node.node_id,
        status=admin.BrokerStatus(node.status.name),
        broker_epoch=node.broker_epoch,
        rack=node.rack,
        endpoints=tuple(
            admin.Endpoint(
                listener=each.listener, host=each.host, port=each.port, security_protocol=each.security_protocol
            )
            for each in node.endpoints
        ),
        volume_uuid=node.volume.uuid,
        volume_handle=node.volume.handle,
        is_clean=node.is_clean,
        is_cordoned=is_cordoned(state, node.node_id),
        cordoned_by=cordoned_by(state, node.node_id),
        is_drain_permanent=permanent_drains.is_marked(state, node) if features.has_safe_level(state) else None,
        copies_held=held.held[node.node_id],
        copies_to_move=held.to_move[node.node_id],
        partitions_assigned=found.assigned_to.get(node.node_id, 0),
        partitions_open=found.open_at.get(node.node_id, 0),
        internal_partitions=internal,
        is_wal_in_bucket=wal.kind is WalKind.BUCKET,
        wal_kind=wal.kind,
        durability=wal.durability,
        rescue=node.takeover if node.status is NodeStatus.RESCUING else None,
        load=load,
    )


def partitions(state: State, *, after: str = "", limit: int = admin.PAGE_ROWS_MAX) -> Steps[admin.Partitions]:
    """GET /v1/partitions: up to `limit` rows after the row named `after` (topic/number). Raises ClientFault."""
    wanted = islice(_rows_after(state, *_cursor(after)), limit + 1)
    rows = yield from mapped(lambda each: _partition(state, *each), wanted, _ROW_COST)
    found = tuple(rows[:limit])
    last = found[-1] if len(rows) > limit else None
    return admin.Partitions(partitions=found, next=f"{last.topic}/{last.partition}" if last else None)


def _cursor(after: str) -> tuple[str, int]:
    if not after:
        return "", -1
    topic, slash, number = after.rpartition("/")
    if not slash or not (number.isascii() and number.isdigit()) or len(number) > 9:
        raise ClientFault(ErrorCode.INVALID_REQUEST, f"after: {after!r} is no row's name; it is topic/number")
    return topic, int(number)


def _rows_after(state: State, topic_name: str, index: int) -> Iterator[tuple[str, Stream]]:
    """Yield the topic name and stream of each later partition. Topics may be deleted between two items."""
    names = sorted(state.topic_ids)
    for name in names[bisect_left(names, topic_name) :]:
        if (topic_id := state.topic_ids.get(name)) is not None:
            for stream_id in state.stored_topics[topic_id].streams[index + 1 if name == topic_name else 0 :]:
                if (stream := state.streams.get(stream_id)) is not None:
                    yield name, stream


def _partition(state: State, topic: str, stream: Stream) -> admin.Partition:
    leader = state.nodes.get(NodeId(stream.owner)) if stream.is_open and stream.is_copied else None
    follower = None if leader is None else copies.follower_of(state, leader)
    return admin.Partition(
        topic=topic,
        partition=stream.partition,
        stream_id=stream.stream_id,
        assigned=stream.assigned,
        owner=stream.owner if stream.is_open else None,
        leader_epoch=stream.epoch,
        start_offset=visible_start(state, stream.stream_id),
        committed_end=stream.committed_end,
        follower=None if follower is None else follower.node_id,
    )


def moves(state: State) -> Steps[admin.Moves]:
    """GET /v1/moves. The total is that of the first step, and moves that end meanwhile may be missing from the list."""
    total = tally(state).moving
    found: list[admin.Move] = []
    for stream_id in list(state.streams) if total else ():
        if (stream := state.streams.get(stream_id)) is not None and not _is_settled(stream):
            found.append(_move(state, stream))
            if len(found) == min(total, admin.PAGE_ROWS_MAX):
                break
            yield _ROW_COST
        yield 1
    return admin.Moves(moves=tuple(found), total=total)


def _is_settled(stream: Stream) -> bool:
    return stream.is_settled or (stream.is_open and stream.owner == stream.assigned)


def _move(state: State, stream: Stream) -> admin.Move:
    topic = state.stored_topics.get(stream.topic_id)
    return admin.Move(
        topic=topic.name if topic else str(stream.topic_id),
        partition=stream.partition,
        source=stream.owner if stream.is_open else None,
        target=stream.assigned,
        stage=admin.MoveStage.CLOSING if stream.is_open else admin.MoveStage.OPENING,
        reason=_why_unsettled(state, stream),
    )


def _why_unsettled(state: State, stream: Stream) -> str:
    """Return which broker a move is waiting for, and that broker's state if it is not active."""
    waited_for = NodeId(stream.owner if stream.is_open else stream.assigned)
    node = state.nodes.get(waited_for)
    verb = "upload and close it" if stream.is_open else "open it"
    if node is None:
        return f"broker {waited_for}, which is to {verb}, is not registered"
    if node.status is NodeStatus.ACTIVE:
        return f"broker {waited_for} is to {verb}"
    return f"broker {waited_for}, which is to {verb}, is {node.status.name}"


def recoveries(state: State) -> admin.Recoveries:
    """GET /v1/recoveries."""
    found = tally(state)
    dead = sorted(
        (node for node in state.nodes.values() if node.status is NodeStatus.RESCUING), key=lambda node: node.node_id
    )
    return admin.Recoveries(
        recoveries=tuple(
            admin.Recovery(
                node_id=node.node_id,
                broker_epoch=node.broker_epoch,
                rescue=node.takeover,
                rack=node.rack,
                volume_uuid=node.volume.uuid,
                volume_handle=node.volume.handle,
                partitions_left=found.open_at.get(node.node_id, 0),
            )
            for node in dead
        )
    )
