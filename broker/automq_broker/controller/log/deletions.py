"""Decides which commits must survive the loss of the head, so that `automq rescue` undoes no deletion.

The newest commits are normally stored only inside the head. One that deletes records or topics, or that changes users,
ACLs or configs, moves them all into a delta object first. A rescue replays the deltas after the newest snapshot, and the
next snapshot deletes them.

COST: such a commit takes two requests. Kafka Streams purges its repartition topics all the time, and only of records that
it has consumed. Those purges are acknowledged at once, and share one delta in `PURGES_WAIT_S`.
"""

from collections.abc import Iterable
from typing import Final
from uuid import UUID

from automq_broker.metadata import keyspaces
from automq_broker.metadata.keyspace import is_keyspace
from automq_broker.metadata.records import (
    ConfigsChanged,
    Record,
    StartAdvanced,
    TopicAdded,
    TopicRemoved,
    TopicRestored,
    TopicTrashed,
)
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.state import State

PURGES_WAIT_S: Final = 300.0
"""The longest time for which only the head knows a purge of a repartition topic.

It is shorter than the default grace period of objects, so a rescue does not report the purged records as lost.
"""

NEVER: Final = float("inf")

_REPARTITION_SUFFIX: Final = "-repartition"
_KEYSPACES: Final = frozenset(
    each.name
    for each in (
        *keyspaces.OF_USERS,
        keyspaces.LINKS,
        keyspaces.RESTORE_HOLDS,
        keyspaces.TOPIC_POLICIES,
        keyspaces.MIN_RETENTIONS,
    )
)


def delta_due_in(state: State, records: Iterable[Record]) -> float:
    """Return for how many seconds these records may be stored only in the head. `state` is from before or after them."""
    wait_s, created = NEVER, set[str]()
    for record in records:
        match record:
            case TopicRemoved() | TopicTrashed() | TopicRestored():
                return 0.0
            case TopicAdded():
                created.add(record.name)
            case ConfigsChanged() if _is_guarded(record, created):
                return 0.0
            case StartAdvanced():
                stream = state.streams.get(record.stream_id)
                if stream is None or not _is_repartition_topic(state, stream.topic_id):
                    return 0.0
                wait_s = PURGES_WAIT_S
    return wait_s


def _is_guarded(record: ConfigsChanged, created: set[str]) -> bool:
    """Whether a user's change is in the record. A rescue that misses a new topic's configs deletes none of its records."""
    if record.resource_type == ResourceType.TOPIC:
        return record.resource_name not in created
    if record.resource_type == ResourceType.BROKER and is_keyspace(record.resource_name):
        return record.resource_name in _KEYSPACES or keyspaces.HIDDEN_RECORDS.has(
            record.resource_type, record.resource_name
        )
    return True


def _is_repartition_topic(state: State, topic_id: UUID) -> bool:
    return state.stored_topics[topic_id].name.endswith(_REPARTITION_SUFFIX)
