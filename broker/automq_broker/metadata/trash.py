"""The trash, which keeps deleted topics until a deadline so that they can be restored: its commands and queries.

A trashed topic keeps its id, its streams and its configs, under a stored name that no client can use. Its ranges stay
live, so none of its objects awaits deletion. Its leaders refuse clients, but still write transaction markers. Once a
partition has no open transaction and is completely uploaded, it is *settled*: closed, and assigned to no broker.

`control.trash` has the rules of the commands.

- `control.topics` moves a deleted topic to the trash. It stays in `stored_topics`, so code that serves clients looks
  topics up with `topic`, `topic_by_id` or `live_topic`.
- `engine.partition_closer` uploads its partitions at once, and settles them.
- A restore puts the topic on hold, and its partitions open at a new leader epoch. Only a restore under another name
  waits until they are settled.
- Otherwise `engine.retention.trash_purger` removes the topic at its deadline.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from operator import attrgetter
from typing import Final, NamedTuple
from uuid import UUID

from automq_broker.contract.trash import DEFAULT_RETENTION_MS, HOLD_CONFIG, PROTECTION_CONFIG, RETENTION_CONFIG
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import Steps
from automq_broker.metadata import hidden, links
from automq_broker.metadata.commands import CloseStream, Command
from automq_broker.metadata.configs.values import LONG_MAX
from automq_broker.metadata.keyspaces import FORMER_TOPIC_IDS
from automq_broker.metadata.records import ConfigsChanged, Record, StreamsAssigned, TopicRemoved, TopicTrashed
from automq_broker.metadata.rows import (
    LINK_CONFIG,
    NO_NODE,
    RENAMED_AT_CONFIG,
    REPLACED_CONFIG,
    RESTORED_EPOCH_CONFIG,
    SKIPPED_EPOCHS_CONFIG,
    ResourceType,
)
from automq_broker.metadata.state_tables import StateTables
from automq_broker.metadata.tables import Stream, Topic
from automq_broker.wire.codes import ErrorCode

ANY_DELETION: Final = -1
NOT_SETTLED: Final = ErrorCode.LEADER_NOT_AVAILABLE
"""The code of the ClientFault for a restore under another name that must wait. The same command may succeed later."""

EPOCHS_LEFT_TO_PURGED: Final = 100
"""The leader epochs that a restore skips for a topic that had the name meanwhile and is purged.

It is far below `rebuild.EPOCH_MARGIN`, so that a restore is not taken for a rescue.
"""

_TOPIC_COST, _STREAMS_PER_STEP = 10, 100

_EPOCHS_LEFT_TO_TRASHED: Final = 10
"""A trashed partition gets further leader epochs if its broker restarts before it is settled."""
_SKIPPED_RANGES_MAX: Final = 16
_REPLACED_MAX: Final = 16


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreTopic(Command[None]):
    """Asks the controller to take a topic out of the trash, as `name`, with its retention on hold.

    Under its old name the topic keeps its id, and the restore never waits. Under another name it gets `new_topic_id`,
    must be settled, and must pass the checks of a creation. If `swaps` is set, a topic that has the name moves to the
    trash in the same commit.

    Raises ClientFault: UNKNOWN_TOPIC_ID if the topic is not in the trash, TOPIC_ALREADY_EXISTS,
    INVALID_TOPIC_EXCEPTION, INVALID_CONFIG, POLICY_VIOLATION, TOPIC_DELETION_DISABLED for a protected newcomer, or
    NOT_SETTLED.
    """

    topic_id: UUID
    name: str
    new_topic_id: UUID
    swaps: bool = False
    now_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class FinishImport(RestoreTopic):
    """Asks the controller to restore an unfinished import, which RestoreTopic refuses. See `imports`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PurgeTopic(Command[None]):
    """Asks the controller to remove a trashed topic permanently. Raises ClientFault UNKNOWN_TOPIC_ID for any other topic.

    With `deleted_ms`, it is refused if the topic was restored and deleted again since the sender saw it.
    """

    topic_id: UUID
    now_ms: int
    deleted_ms: int = ANY_DELETION


@dataclass(frozen=True, slots=True, kw_only=True)
class ReleaseHold(Command[None]):
    """Asks the controller to let retention and the log cleaner work on a restored topic again. A repeat succeeds."""

    topic_id: UUID


@dataclass(frozen=True, slots=True, kw_only=True)
class SettleStream(CloseStream):
    """Closes a stream without open transactions, and assigns it to no broker if its topic is still in the trash."""


class TrashEntry(NamedTuple):
    """A trashed topic with its size. Records that are only in a WAL are counted once it is settled."""

    topic_id: UUID
    name: str
    deleted_ms: int
    purge_ms: int
    partitions: int
    size_bytes: int
    is_settled: bool


def cluster_retention_ms(state: StateTables) -> int:
    """Return how long deleted topics stay in the trash, unless their own config is shorter. 0 means that it is off."""
    configured = _number(state.configs(ResourceType.BROKER, ""), RETENTION_CONFIG)
    return DEFAULT_RETENTION_MS if configured is None else configured


def check_configs(kind: int, resource: str, changed: Mapping[str, str]) -> None:
    """Raise ClientFault INVALID_CONFIG if these new values set a config of the trash for one broker, which ignores it."""
    for name in (RETENTION_CONFIG, PROTECTION_CONFIG, HOLD_CONFIG) if kind == ResourceType.BROKER and resource else ():
        if name in changed:
            raise ClientFault(
                ErrorCode.INVALID_CONFIG,
                f"Invalid value {changed[name]} for configuration {name}: it can be set only for all brokers",
            )


def retention_ms(state: StateTables, topic: Topic) -> int:
    """Return how long this topic would stay in the trash. Internal topics and a link's unpromoted copies skip it."""
    is_copy = links.unpromoted(state.configs(ResourceType.TOPIC, topic.name)) is not None
    return 0 if is_copy else undo_ms(state, topic)


def undo_ms(state: StateTables, topic: Topic) -> int:
    """Return how long a removal of this topic's records can be undone."""
    if topic.is_internal:
        return 0
    own = _number(state.configs(ResourceType.TOPIC, topic.name), RETENTION_CONFIG)
    return min(cluster_retention_ms(state), LONG_MAX if own is None else own)


def trashing(state: StateTables, topic: Topic, now_ms: int, kept_ms: int) -> tuple[Record, ...]:
    """Return the records that move a topic to the trash for `kept_ms`.

    A promoted topic leaves its link for good. Partitions that never held a record are settled at once.
    """
    records: list[Record] = []
    if LINK_CONFIG in state.configs(ResourceType.TOPIC, topic.name):
        records.append(
            ConfigsChanged(
                resource_type=ResourceType.TOPIC, resource_name=topic.name, upserts=(), deletes=(LINK_CONFIG,)
            )
        )
    records.append(TopicTrashed(deleted_ms=now_ms, purge_ms=min(now_ms + kept_ms, LONG_MAX), topic_id=topic.topic_id))
    empty = topic.streams[:0]
    empty.extend(stream_id for stream_id in topic.streams if _is_empty(state, state.streams[stream_id]))
    if empty:
        records.append(StreamsAssigned(node_id=NO_NODE, stream_ids=empty))
    return tuple(records)


def removal(state: StateTables, topic_id: UUID, now_ms: int) -> tuple[Record, ...]:
    """Return the records that remove a live or trashed topic permanently."""
    records: list[Record] = [TopicRemoved(since_ms=now_ms, topic_id=topic_id)]
    if former := former_ids(state, topic_id):
        records.append(FORMER_TOPIC_IDS.record(deletes=former))
    keyspace = hidden.keyspace_of(state.stored_topics[topic_id])
    if with_steps := keyspace.read(state):
        records.append(keyspace.record(deletes=with_steps))
    return tuple(records)


def former_ids(state: StateTables, topic_id: UUID) -> list[UUID]:
    """Return the ids that a topic had before its restores under other names."""
    if RENAMED_AT_CONFIG not in state.configs(ResourceType.TOPIC, state.stored_topics[topic_id].name):
        return []
    return [former for former, current in FORMER_TOPIC_IDS.read(state).items() if current == topic_id]


def current_id(state: StateTables, topic_id: UUID) -> UUID | None:
    """Return the id that a live or trashed topic has now, given any id that it has had. None means that it is purged."""
    current = topic_id if topic_id in state.stored_topics else FORMER_TOPIC_IDS.get(state, topic_id)
    return current if current in state.stored_topics else None


def _is_empty(state: StateTables, stream: Stream) -> bool:
    """SAFETY: after a rescue, a closed stream may have records in the WAL of an unregistered broker."""
    return not stream.is_open and not stream.committed_end and stream.assigned in state.nodes


def unsettled(state: StateTables, topic_id: UUID) -> Iterator[Stream]:
    """Yield the streams of a trashed topic that a broker still has to upload, or to write transaction markers to."""
    streams = map(state.streams.__getitem__, state.stored_topics[topic_id].streams)
    return (stream for stream in streams if not stream.is_settled)


def is_settled(state: StateTables, topic_id: UUID) -> bool:
    """Whether all partitions of a trashed topic are settled, so that it can be restored under another name."""
    return next(unsettled(state, topic_id), None) is None


def namesakes(state: StateTables, name: str) -> tuple[UUID, ...]:
    """Return the ids of the trashed topics that had this name, in the order of their deletion."""
    return state.trash_ids.get(name, ())


def last_namesake(state: StateTables, name: str) -> Topic | None:
    """Return the trashed topic with this name that was deleted last."""
    ids = namesakes(state, name)
    return state.stored_topics[ids[-1]] if ids else None


def entries(state: StateTables) -> Steps[list[TrashEntry]]:
    """Return all trashed topics, the latest deletion first. Those that leave the trash meanwhile may be missing."""
    found = []
    for topic_id in list(state.trash):
        if (each := (yield from entry(state, topic_id))) is not None:
            found.append(each)
    return sorted(found, key=attrgetter("deleted_ms"), reverse=True)


def entry(state: StateTables, topic_id: UUID) -> Steps[TrashEntry | None]:
    """Return a trashed topic with its size, or None if it is not in the trash."""
    yield _TOPIC_COST
    trashed = state.trash.get(topic_id)
    if trashed is None:
        return None
    stream_ids, size_bytes, has_settled = state.stored_topics[topic_id].streams, 0, True
    for count, stream_id in enumerate(stream_ids, 1):
        if (stream := state.streams.get(stream_id)) is not None:
            size_bytes += stream.stored_bytes()
            has_settled &= stream.is_settled
        if count % _STREAMS_PER_STEP == 0:
            yield _STREAMS_PER_STEP
    yield len(stream_ids) % _STREAMS_PER_STEP
    partitions = len(stream_ids)
    return TrashEntry(topic_id, trashed.name, trashed.deleted_ms, trashed.purge_ms, partitions, size_bytes, has_settled)


def held_since_ms(configs: Mapping[str, str]) -> int | None:
    """Return when a topic was restored if its retention is still on hold, else None."""
    return _number(configs, HOLD_CONFIG)


def restored_epoch(configs: Mapping[str, str]) -> int:
    """Return the lowest leader epoch at which a topic serves clients; 0 unless it was restored or recreated."""
    return _number(configs, RESTORED_EPOCH_CONFIG) or 0


def next_epoch(state: StateTables, stream: Stream) -> int:
    """Return the leader epoch at which a stream is opened next."""
    configs = state.configs(ResourceType.TOPIC, state.stored_topics[stream.topic_id].name)
    return max(stream.epoch + 1, restored_epoch(configs))


def skipped_epochs(configs: Mapping[str, str]) -> list[range]:
    """Return the leader epochs that a topic has left to other topics with its name; see `engine.fetch.rewinds`."""
    bounds = _numbers(configs.get(SKIPPED_EPOCHS_CONFIG, ""))
    return list(map(range, bounds[::2], bounds[1::2]))


def epochs_of_new_topic(state: StateTables, name: str) -> dict[str, str]:
    """Return the hidden configs that start a new topic above the leader epochs of its name's last trashed topic."""
    trashed = last_namesake(state, name)
    return {} if trashed is None else _skipping({}, range(_above(state, [trashed]) + _EPOCHS_LEFT_TO_TRASHED))


def epochs_of_restored_topic(state: StateTables, topic: Topic, name: str) -> dict[str, str]:
    """Return the hidden configs that continue a restored topic above the leader epochs of all topics with this name.

    Clients ignore metadata with a lower epoch.
    """
    live = [state.topic_ids[name]] if name in state.topic_ids else []
    known = map(state.stored_topics.__getitem__, {topic.topic_id, *live, *namesakes(state, name)})
    unused = max(state.streams[stream_id].epoch for stream_id in topic.streams) + 1
    skipped = range(unused, _above(state, known) + EPOCHS_LEFT_TO_PURGED)
    return _skipping(state.configs(ResourceType.TOPIC, topic.name), skipped)


def replaced_by_restore(state: StateTables, command: RestoreTopic) -> dict[str, str]:
    """Return the hidden config that lists the topics which have had a restored topic's name since its deletion."""
    trashed = namesakes(state, command.name)
    later = list(trashed[trashed.index(command.topic_id) + 1 :]) if command.topic_id in trashed else []
    if command.name in state.topic_ids:
        later.append(state.topic_ids[command.name])
    words = [command.now_ms, *later[-_REPLACED_MAX:]]
    return {REPLACED_CONFIG: " ".join(map(str, words))} if later else {}


def replaced_topics(state: StateTables, name: str) -> list[Topic]:
    """Return the topics of `replaced_by_restore` that are not purged, as long as the hold of that restore lasts."""
    configs = state.configs(ResourceType.TOPIC, name)
    restored_ms, _, ids = configs.get(REPLACED_CONFIG, "").partition(" ")
    if restored_ms != configs.get(HOLD_CONFIG):
        return []
    current = (current_id(state, UUID(each)) for each in ids.split())
    return [state.stored_topics[each] for each in current if each is not None]


def _above(state: StateTables, topics: Iterable[Topic]) -> int:
    """Return the highest leader epoch at which a partition of these topics is opened next."""
    return max(
        next_epoch(state, max(map(state.streams.__getitem__, topic.streams), key=attrgetter("epoch")))
        for topic in topics
    )


def _skipping(configs: Mapping[str, str], epochs: range) -> dict[str, str]:
    ranges = [*skipped_epochs(configs), epochs][-_SKIPPED_RANGES_MAX:]
    return {
        RESTORED_EPOCH_CONFIG: str(epochs.stop),
        SKIPPED_EPOCHS_CONFIG: " ".join(f"{each.start} {each.stop}" for each in ranges),
    }


def renamed_at(configs: Mapping[str, str], index: int) -> int:
    """Return a partition's end offset at the topic's last restore under another name, or 0."""
    offsets = _numbers(configs.get(RENAMED_AT_CONFIG, ""))
    return offsets[index] if index < len(offsets) else 0


@lru_cache(maxsize=16)  # COST: each partition that opens reads the offsets of its whole topic
def _numbers(text: str) -> tuple[int, ...]:
    return tuple(map(int, text.split()))


def _number(configs: Mapping[str, str], name: str) -> int | None:
    text = configs.get(name, "").strip().removeprefix("+")
    return int(text) if text.isdecimal() else None
