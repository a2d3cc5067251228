"""The controller's rules for cluster links and the states of their topics."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Final
from uuid import UUID, uuid5

from automq_broker.kernel.errors import ClientFault, NotMine, Refused
from automq_broker.kernel.regex import compiled
from automq_broker.metadata import default_replicas, features, json_rows, keyspaces, links, replay
from automq_broker.metadata.commands import CreateTopic
from automq_broker.metadata.control import link_gaps, nodes, topics
from automq_broker.metadata.decision import Decision
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS, TRANSACTIONS_TOPIC
from automq_broker.metadata.links import (
    NEXT_STATES,
    NOT_SEALED,
    ChangeLinkedTopics,
    DeleteLink,
    LinkedTopic,
    LinkTopics,
    MarkCaughtUp,
    NewLinkedTopic,
    PutLink,
    SealPartitions,
    TopicChange,
    TopicState,
)
from automq_broker.metadata.records import ConfigsChanged, Record
from automq_broker.metadata.rows import LINK_CONFIG, ResourceType
from automq_broker.metadata.state_tables import StateTables
from automq_broker.wire.codes import ErrorCode

_LEGAL_NAME: Final = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9._-]{0,252}")
_FIRST_STATES: Final = (TopicState.FOLLOWING, TopicState.PAUSED, TopicState.DEMOTING)
_SEALING_STATES: Final = (TopicState.DRAINING, TopicState.FAILING_OVER, TopicState.DEMOTING)
_DELETED_WITH_LINK: Final = (
    keyspaces.LINK_MOVED_GROUPS,
    keyspaces.LINK_LOCAL_GROUPS,
    keyspaces.LINK_GROUPS_LEFT_OUT,
    keyspaces.LINK_ACLS,
    keyspaces.LINK_LEFT_OUT_TOPICS,
    keyspaces.LINK_DROPPED_CONFIGS,
    keyspaces.LINK_GUARANTEES,
    keyspaces.LINK_ADOPTIONS,
    keyspaces.LINK_DEMOTIONS,
    keyspaces.LINK_GAPS,
    keyspaces.LINK_LAST_KNOWN,
    keyspaces.LINK_SOURCE_GAPS,
)


def put(state: StateTables, command: PutLink) -> Decision[None]:
    """Store a link if it is the next version of the stored one."""
    link = command.link
    if not _LEGAL_NAME.fullmatch(link.name):
        raise ClientFault(
            ErrorCode.INVALID_REQUEST,
            f"The link name {link.name!r} must begin with a letter or digit, and contain only those, '.', '_' and '-'.",
        )
    for pattern in (*link.topics, *link.excluded_topics, *link.groups, *link.excluded_groups):
        try:
            compiled(pattern)
        except ValueError as wrong:
            raise ClientFault(ErrorCode.INVALID_REQUEST, f"The pattern {pattern!r} is invalid: {wrong}") from wrong
    present = links.link_named(state, link.name)
    if present == link:
        return Decision((), None)
    if link.version != (present.version if present else 0) + 1:
        raise NotMine(f"link {link.name} was changed or deleted meanwhile")
    return Decision((keyspaces.LINKS.record({link.name: link}),), None)


def delete(state: StateTables, command: DeleteLink) -> Decision[None]:
    """Delete a link whose topics are all promoted."""
    if links.link_named(state, command.name) is None:
        return Decision((), None)
    records: list[Record] = []
    for topic, row in links.linked_topics(state, command.name):
        if row.state is not TopicState.PROMOTED:
            raise Refused(f"link {command.name} cannot be deleted: topic {topic.name} is {row.state}, not promoted")
        records.append(
            ConfigsChanged(
                resource_type=ResourceType.TOPIC, resource_name=topic.name, upserts=(), deletes=(LINK_CONFIG,)
            )
        )
    for keyspace in (each.of(command.name).as_text() for each in _DELETED_WITH_LINK):
        if keys := keyspace.read(state):
            records.append(keyspace.record(deletes=keys))
    return Decision((*records, keyspaces.LINKS.record(deletes=[command.name])), None)


def link_topics(state: StateTables, command: LinkTopics) -> Decision[None]:
    """Create or adopt topics, and mark them as linked."""
    if (link := links.link_named(state, command.link)) is None:
        raise Refused(f"there is no link {command.link}")
    if not features.transaction_version(state):
        raise Refused(f"links need the feature {features.TRANSACTION_VERSION} at level 1 or 2")
    draft = state.draft()
    records: list[Record] = []

    def add(decided: Iterable[Record]) -> None:
        for record in decided:
            replay.apply(draft, record)
            records.append(record)

    # SAFETY: the engine looks for aborted transactions only if this topic exists.
    if command.topics and TRANSACTIONS_TOPIC not in state.topic_ids:
        topic_id = uuid5(command.topics[0].topic_id, TRANSACTIONS_TOPIC)
        create = CreateTopic(
            name=TRANSACTIONS_TOPIC,
            topic_id=topic_id,
            partitions=command.transactions_topic_partitions,
            created_ms=command.now_ms,
        )
        add(topics.create(draft, create).records)
    for new in command.topics:
        create = CreateTopic(
            name=new.name,
            topic_id=new.topic_id,
            partitions=new.partitions,
            replication_factor=new.replication_factor,
            configs=default_replicas.of_linked_topic(new.configs),
            created_ms=command.now_ms,
        )
        add(topics.create(draft, create).records)
        add(marked := _marked(draft, command, new))
        if marked and link.adopts and new.state is TopicState.DEMOTING:
            add([keyspaces.LINK_ADOPTIONS.of(link.name).record({new.topic_id: command.now_ms})])
    return Decision(tuple(records), None)


def _marked(state: StateTables, command: LinkTopics, new: NewLinkedTopic) -> tuple[Record, ...]:
    if new.state not in _FIRST_STATES or new.name in INTERNAL_TOPICS:
        raise Refused(f"topic {new.name} cannot be linked as {new.state}")
    present = links.linked(state.configs(ResourceType.TOPIC, new.name))
    if present is not None and present.link == command.link:
        return ()
    if present is not None and present.state is not TopicState.PROMOTED:
        raise Refused(f"topic {new.name} belongs to link {present.link}")
    row = LinkedTopic(
        link=command.link,
        state=new.state,
        attempt=present.attempt + 1 if present else 0,
        source_topic_id=new.source_topic_id,
        since_ms=command.now_ms,
    )
    return (_stored(new.name, row),)


def change(state: StateTables, command: ChangeLinkedTopics) -> Decision[None]:
    """Replace the rows of topics that are at the expected state and attempt."""
    rows = [record for each in command.changes for record in _change_one(state, each)]
    return Decision((*rows, *link_gaps.after_changes(state, command.changes)), None)


def _change_one(state: StateTables, wanted: TopicChange) -> tuple[Record, ...]:
    topic = state.stored_topics.get(wanted.topic_id)
    present = None if topic is None else links.linked(state.configs(ResourceType.TOPIC, topic.name))
    if topic is None or present is None:
        raise NotMine(f"no linked topic has the id {wanted.topic_id}")
    row = replace(wanted.row, cut_offsets=present.cut_offsets, caught_up_ms=present.caught_up_ms)
    if row == present:
        return ()
    if (present.state, present.attempt + 1, present.link) != (wanted.expected_state, row.attempt, row.link):
        raise NotMine(f"topic {topic.name} is {present.state} at attempt {present.attempt} of link {present.link}")
    is_resumed = (present.state, row.state) == (TopicState.FAILED, TopicState.FOLLOWING)
    if row.state not in NEXT_STATES[present.state] or (is_resumed and not links.can_resume(present)):
        raise Refused(f"topic {topic.name} cannot change from {present.state} to {row.state}")
    if row.state is not TopicState.PROMOTED:
        row = replace(row, cut_offsets=())
    elif present.state in (TopicState.DRAINING, TopicState.FAILING_OVER) and not present.is_sealed(len(topic.streams)):
        raise Refused(f"topic {topic.name} cannot be promoted before all its partitions are sealed")
    if (present.state, row.state) == (TopicState.DEMOTING, TopicState.FOLLOWING):
        return _stored(topic.name, row), keyspaces.LINK_DEMOTIONS.of(row.link).record({topic.topic_id: row.since_ms})
    return (_stored(topic.name, row),)


def seal(state: StateTables, command: SealPartitions) -> Decision[None]:
    """Store the cut offsets of the partitions whose seals are still valid."""
    nodes.acting_node(state, command.node_id, command.broker_epoch)
    ends: dict[UUID, dict[int, int]] = {}
    for each in command.seals:
        stream = state.streams.get(each.stream_id)
        if stream is None or (row := _row_of(state, stream.topic_id)) is None:
            continue
        is_leader = stream.is_open and (stream.owner, stream.epoch) == (command.node_id, each.stream_epoch)
        is_due = row.state in _SEALING_STATES and row.attempt == each.attempt
        if is_leader and is_due and stream.committed_end == each.end and row.cut_offset(stream.partition) == NOT_SEALED:
            ends.setdefault(stream.topic_id, {})[stream.partition] = each.end
    records = []
    for topic_id, sealed in ends.items():
        topic, row = state.stored_topics[topic_id], _row_of(state, topic_id)
        assert row is not None
        cut_offsets = _updated(row.cut_offsets, sealed, len(topic.streams), NOT_SEALED)
        records.append(_stored(topic.name, replace(row, cut_offsets=cut_offsets)))
    return Decision(tuple(records), None)


def mark_caught_up(state: StateTables, command: MarkCaughtUp) -> Decision[None]:
    """Store when the copies of these partitions had reached the source's end."""
    times: dict[UUID, dict[int, int]] = {}
    for stream_id in command.stream_ids:
        if (stream := state.streams.get(stream_id)) is not None:
            times.setdefault(stream.topic_id, {})[stream.partition] = command.at_ms
    records = []
    for topic_id, marked in times.items():
        if (row := _row_of(state, topic_id)) is not None:
            topic = state.stored_topics[topic_id]
            caught_up_ms = _updated(row.caught_up_ms, marked, len(topic.streams), 0)
            records.append(_stored(topic.name, replace(row, caught_up_ms=caught_up_ms)))
    return Decision(tuple(records), None)


def _updated(values: tuple[int, ...], changes: Mapping[int, int], count: int, absent: int) -> tuple[int, ...]:
    return tuple(changes.get(index, values[index] if index < len(values) else absent) for index in range(count))


def _row_of(state: StateTables, topic_id: UUID) -> LinkedTopic | None:
    return links.linked(state.configs(ResourceType.TOPIC, state.stored_topics[topic_id].name))


def _stored(topic_name: str, row: LinkedTopic) -> ConfigsChanged:
    upserts = (LINK_CONFIG, json_rows.encode(row))
    return ConfigsChanged(resource_type=ResourceType.TOPIC, resource_name=topic_name, upserts=upserts, deletes=())
