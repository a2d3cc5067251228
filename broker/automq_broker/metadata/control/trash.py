"""The controller's rules for restoring and purging trashed topics, and for releasing a restored topic's hold."""

from array import array
from collections import Counter
from collections.abc import Mapping
from itertools import chain
from uuid import UUID

from automq_broker.contract.durability import Durability
from automq_broker.contract.trash import HOLD_CONFIG
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata import deletion_protection, features, imports, links, schemas_topic, topic_policies, trash
from automq_broker.metadata.configs.table import is_table_config
from automq_broker.metadata.control import reassignment, streams, topics
from automq_broker.metadata.decision import Decision
from automq_broker.metadata.durability import Policy
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS, QUORUM_TOPIC
from automq_broker.metadata.keyspaces import FORMER_TOPIC_IDS
from automq_broker.metadata.records import ConfigsChanged, Record, StreamsAssigned, TopicRestored
from automq_broker.metadata.rows import (
    NO_NODE,
    RENAMED_AT_CONFIG,
    NodeStatus,
    ResourceType,
    TrashedTopic,
    is_hidden_config,
)
from automq_broker.metadata.state_tables import StateTables
from automq_broker.metadata.tables import Topic
from automq_broker.metadata.trash import FinishImport, PurgeTopic, ReleaseHold, RestoreTopic, SettleStream
from automq_broker.wire.codes import ErrorCode


def restore(state: StateTables, command: RestoreTopic) -> Decision[None]:
    """Restore a trashed topic, and assign its settled partitions to brokers."""
    trashed = _trashed(state, command.topic_id)
    topic, is_renamed = state.stored_topics[command.topic_id], command.name != trashed.name
    is_import = imports.is_unfinished(state, command.topic_id)
    if is_import != isinstance(command, FinishImport):
        raise ClientFault(
            ErrorCode.INVALID_REQUEST,
            f"The import of '{trashed.name}' is not finished. Run `automq topic import` again, or purge the topic."
            if is_import
            else f"Topic '{trashed.name}' was deleted, and is not being imported.",
        )
    swapped = _check_name(state, command)
    changed = _check_layout(state, topic, command.name, swapped, is_renamed=is_renamed or is_import)
    records: list[Record] = []
    if is_renamed:
        _check_may_rename(state, command, trashed)
        former = (*trash.former_ids(state, topic.topic_id), topic.topic_id)
        records.append(FORMER_TOPIC_IDS.record(dict.fromkeys(former, command.new_topic_id)))
    if swapped is not None:
        # The newcomer stays restorable even if it would skip the trash, because a swap must never lose records.
        kept_ms = trash.retention_ms(state, swapped) or trashed.purge_ms - trashed.deleted_ms
        records += trash.trashing(state, swapped, command.now_ms, kept_ms)
        records += schemas_topic.deleted(swapped.name, command.now_ms)
    new_topic_id = command.new_topic_id if is_renamed else topic.topic_id
    records.append(TopicRestored(topic_id=topic.topic_id, new_topic_id=new_topic_id, name=command.name))
    records.append(_restored_configs(state, topic, command, changed, is_renamed=is_renamed or is_import))
    return Decision((*records, *_assignments(state, topic, swapped)), None)


def _trashed(state: StateTables, topic_id: UUID) -> TrashedTopic:
    trashed = state.trash.get(topic_id)
    if trashed is None:
        raise ClientFault(ErrorCode.UNKNOWN_TOPIC_ID, f"No topic in the trash has the id {topic_id}.")
    return trashed


def check_name_is_usable(state: StateTables, name: str) -> None:
    """Raise ClientFault unless a topic can leave the trash with this name, without a swap."""
    topics.check_name(name)
    if name in INTERNAL_TOPICS or name == QUORUM_TOPIC:
        raise ClientFault(ErrorCode.INVALID_TOPIC_EXCEPTION, f"'{name}' is the name of an internal topic.")
    topics.check_name_is_free(state, name)
    if (link := links.link_covering_topic(state, name)) is not None:
        raise ClientFault(
            ErrorCode.INVALID_TOPIC_EXCEPTION, f"Link {link.name} copies topics named '{name}' from its source."
        )


def _check_name(state: StateTables, command: RestoreTopic) -> Topic | None:
    """Raise ClientFault unless the restored topic can have the name. Return the topic that a swap moves to the trash."""
    name = command.name
    if not command.swaps or name not in state.topic_ids or name in INTERNAL_TOPICS:
        check_name_is_usable(state, name)
        return None
    swapped = state.stored_topics[state.topic_ids[name]]
    if swapped.is_internal or links.unpromoted(state.configs(ResourceType.TOPIC, name)) is not None:
        raise ClientFault(
            ErrorCode.INVALID_TOPIC_EXCEPTION, f"Topic '{name}' is internal or a link's copy, and cannot be swapped."
        )
    deletion_protection.check_deletable(state, name)
    schemas_topic.refuse_if_owned(state, name, "swapped")
    return swapped


def _check_layout(
    state: StateTables, topic: Topic, name: str, swapped: Topic | None, *, is_renamed: bool
) -> dict[str, str]:
    """Raise ClientFault unless a topic with this name may have these partitions and configs. Return the configs to change.

    Another name makes it a new topic, to which all rules of a creation apply. Under its old name, it may keep configs
    that it could not get today, like a topic that was never deleted.
    """
    configs, partitions = state.configs(ResourceType.TOPIC, topic.name), len(topic.streams)
    if not is_renamed:
        schemas_topic.check_layout(state, name, partitions, configs)
        topic_policies.check_partitions(state, name, partitions, len(swapped.streams) if swapped else 0)
        return {}
    kept = {key: value for key, value in configs.items() if not is_hidden_config(key) and not is_table_config(key)}
    granted = topics.check_new_topic(state, name, partitions, kept, swapped)
    return {key: value for key, value in granted.items() if kept.get(key) != value}


def _check_may_rename(state: StateTables, command: RestoreTopic, trashed: TrashedTopic) -> None:
    """SAFETY: a renamed topic forgets its producers, so its end offsets must be final and no transaction may be open."""
    if command.new_topic_id.int == 0 or command.new_topic_id in state.stored_topics:
        raise ClientFault(ErrorCode.INVALID_REQUEST, f"Topic id {command.new_topic_id} is taken.")
    stream = next(trash.unsettled(state, command.topic_id), None)
    if stream is None:
        return
    node_id = NodeId(stream.owner if stream.is_open else stream.assigned)
    node = state.nodes.get(node_id)
    if node is None or node.status is not NodeStatus.ACTIVE:
        why = f"its broker {node_id} is down. Start that broker or have its WAL taken over, and try again"
    else:
        why = (
            f"broker {node_id} is uploading it, or a transaction in it is open. Try again. If this outlasts "
            "transaction.max.timeout.ms, the transaction hangs: restore the topic under its old name, which never "
            "waits, and run `automq transaction find-hanging`"
        )
    raise ClientFault(
        trash.NOT_SETTLED, f"Partition {trashed.name}-{stream.partition} cannot get another name yet: {why}."
    )


def _restored_configs(
    state: StateTables, topic: Topic, command: RestoreTopic, changed: Mapping[str, str], *, is_renamed: bool
) -> ConfigsChanged:
    """Return the record that sets the hold and the next leader epoch. A renamed topic loses its table and its producers."""
    configs = state.configs(ResourceType.TOPIC, topic.name)
    upserts = {
        **changed,
        HOLD_CONFIG: str(command.now_ms),
        **trash.epochs_of_restored_topic(state, topic, command.name),
    }
    if features.has_safe_level(state):
        upserts |= trash.replaced_by_restore(state, command)
    if is_renamed:
        upserts[RENAMED_AT_CONFIG] = " ".join(str(state.streams[each].committed_end) for each in topic.streams)
    return ConfigsChanged(
        resource_type=ResourceType.TOPIC,
        resource_name=command.name,
        upserts=tuple(chain.from_iterable(upserts.items())),
        deletes=tuple(filter(is_table_config, configs)) if is_renamed else (),
    )


def _assignments(state: StateTables, topic: Topic, swapped: Topic | None) -> list[StreamsAssigned]:
    """Spread a topic's settled partitions over the brokers.

    A partition goes to the leader of the one that it replaces, which knows its consumers (`engine.fetch.rewinds`).

    If no regional broker serves, a regional topic is assigned to zonal ones. They do not open it, but the topic exists
    again, so its durability can be changed.
    """
    settled = [stream_id for stream_id in topic.streams if state.streams[stream_id].is_settled]
    if not settled:
        return []
    policy = Policy(state)
    pools = (
        policy.leaders(wanted, statuses)
        for wanted in (policy.wanted(topic.name), Durability.ZONAL)
        for statuses in reassignment.SERVING_OR_COMING
    )
    pool = next(filter(None, pools), None)
    if pool is None:
        raise ClientFault(ErrorCode.BROKER_NOT_AVAILABLE, "No broker can lead the partitions.")
    given: dict[int, array[int]] = {}
    owners = reassignment.spread(state, topic.topic_id, len(settled), pool, Counter())
    replaced = {} if swapped is None else dict(zip(topic.streams, swapped.streams, strict=False))
    for stream_id, owner in zip(settled, owners, strict=True):
        leader = state.streams[replaced[stream_id]].assigned if stream_id in replaced else NO_NODE
        given.setdefault(leader if leader in pool else owner, array("q")).append(stream_id)
    return [StreamsAssigned(node_id=owner, stream_ids=given[owner]) for owner in sorted(given)]


def purge(state: StateTables, command: PurgeTopic) -> Decision[None]:
    """Remove a trashed topic with its streams and configs."""
    trashed = _trashed(state, command.topic_id)
    if command.deleted_ms not in (trash.ANY_DELETION, trashed.deleted_ms):
        raise ClientFault(ErrorCode.UNKNOWN_TOPIC_ID, f"Topic '{trashed.name}' was restored and deleted again.")
    return Decision(trash.removal(state, command.topic_id, command.now_ms), None)


def release_hold(state: StateTables, command: ReleaseHold) -> Decision[None]:
    """Remove a topic's hold, if it has one."""
    topic = topics.existing(state, command.topic_id)
    if HOLD_CONFIG not in state.configs(ResourceType.TOPIC, topic.name):
        return Decision((), None)
    record = ConfigsChanged(
        resource_type=ResourceType.TOPIC, resource_name=topic.name, upserts=(), deletes=(HOLD_CONFIG,)
    )
    return Decision((record,), None)


def settle(state: StateTables, command: SettleStream) -> Decision[None]:
    """Close a stream, and assign it to no broker unless its topic was restored meanwhile."""
    closed = streams.close_stream(state, command)
    if not closed.records or state.streams[command.stream_id].topic_id not in state.trash:
        return closed
    unassigned = StreamsAssigned(node_id=NO_NODE, stream_ids=array("q", [command.stream_id]))
    return Decision((closed.records[0], unassigned), None)
