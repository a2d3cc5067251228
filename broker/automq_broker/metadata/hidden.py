"""Hidden records: removed for clients, but kept for the trash's time so that `automq topic undelete` can bring them back.

A partition has two start offsets. The *stored* start is `Stream.start_offset`, below which its ranges are released. The
*visible* start is what clients see. The records between the two stay live, so garbage collection, object compaction,
transaction indexes, producer state and backups treat them like any others.

1. DeleteRecords, and retention after its limits were tightened (`former_configs`), add a `HidingStep` (HideRecords).
2. At a step's deadline, the leader moves the stored start to it (ExpireHidden). The controller cannot, because the
   partition's producers may have to be archived first.
3. UndeleteRecords drops steps instead, and the leaders lower their start without reopening the partitions. A link follows its
   source's undeletion with LowerStarts.

A leader's command names the number of undeletions that it has seen, so none that was decided earlier undoes one.
`control.hidden` has the rules of the commands.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Final
from uuid import UUID

from automq_broker.kernel.ids import Offset
from automq_broker.kernel.steps import Steps
from automq_broker.metadata.commands import AdvanceStart, Command
from automq_broker.metadata.keyspace import Keyspace
from automq_broker.metadata.keyspaces import HIDDEN_RECORDS, HidingStep
from automq_broker.metadata.records import ConfigsChanged
from automq_broker.metadata.rows import UNDELETIONS_CONFIG, TopicRow
from automq_broker.metadata.state_tables import StateTables
from automq_broker.metadata.tables import Stream, Topic

PURGED: Final = 0
"""The deadline of a step that can no longer be undone."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ExpireHidden(AdvanceStart):
    """Asks the controller to delete hidden records. Raises NotMine unless the topic has had `undeletions` undeletions."""

    undeletions: int


@dataclass(frozen=True, slots=True, kw_only=True)
class HideRecords(AdvanceStart):
    """Asks the controller to raise a partition's visible start until `until_ms`. It raises as ExpireHidden does."""

    undeletions: int
    until_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class UndeleteRecords(Command[None]):
    """Asks the controller to make visible what a topic has hidden at or after `since_ms`, and perhaps to set its hold."""

    topic_id: UUID
    since_ms: int
    sets_hold: bool
    now_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class LowerStarts(Command[None]):
    """Asks the controller to make the hidden records of a link's copy visible, in each stream from its start offset on.

    It counts as an undeletion. Raises NotMine if the topic is promoted.
    """

    topic_id: UUID
    stream_ids: tuple[int, ...]
    start_offsets: tuple[int, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class PurgeHidden(Command[None]):
    """Asks the controller to make a topic's hidden records due, and to let its present configs apply in full."""

    topic_id: UUID
    now_ms: int


def keyspace_of(topic: Topic) -> Keyspace[int, tuple[HidingStep, ...]]:
    """Return a topic's steps by stream id. The owner is its first stream, because a restore may change its name and id."""
    return _keyspace(topic.streams[0])


@lru_cache(maxsize=1024)  # COST: each partition that opens reads it
def _keyspace(first_stream_id: int) -> Keyspace[int, tuple[HidingStep, ...]]:
    return HIDDEN_RECORDS.of(str(first_stream_id))


def has_any(state: StateTables, topic: TopicRow) -> bool:
    """Whether a topic has hidden records."""
    return _keyspace(topic.partitions[0].stream_id).resource in state.config_rows


def steps_of(state: StateTables, stream: Stream) -> tuple[HidingStep, ...]:
    """Return a stream's steps. Their offsets ascend, and lie above its stored start and at most at its committed end."""
    return keyspace_of(state.stored_topics[stream.topic_id]).get(state, stream.stream_id) or ()


def offsets_of(state: StateTables, stream_id: int) -> range:
    """Return the offsets from a stream's stored start to its visible start. A deleted stream has none, at 0."""
    if (stream := state.streams.get(stream_id)) is None:
        return range(0)
    steps = steps_of(state, stream)
    return range(stream.start_offset, steps[-1].offset if steps else stream.start_offset)


def visible_start(state: StateTables, stream_id: int) -> Offset:
    """Return the log start offset that clients see, or 0 for a deleted stream."""
    return Offset(offsets_of(state, stream_id).stop)


def kept_by_undeletion(steps: tuple[HidingStep, ...], since_ms: int) -> tuple[HidingStep, ...]:
    """Return the first steps, which an undeletion leaves."""
    kept = (count for count, step in enumerate(steps, 1) if step.since_ms < since_ms or step.until_ms == PURGED)
    return steps[: max(kept, default=0)]


def lowered(state: StateTables, stream: Stream, start_offset: int) -> tuple[HidingStep, ...]:
    """Return a stream's steps after its visible start has fallen to an offset, or as far as it can. Purged steps stay."""
    steps = steps_of(state, stream)
    start = max(start_offset, stream.start_offset, *(step.offset for step in steps if step.until_ms == PURGED))
    if start == stream.start_offset:
        return ()
    below = [step for step in steps if step.offset < start]
    last = [step._replace(offset=start) for step in steps if step.offset >= start][:1]
    return (*below, *last)


def undeletions(configs: Mapping[str, str]) -> int:
    """Return how often the records of a topic with these configs were undeleted."""
    return int(configs.get(UNDELETIONS_CONFIG, 0))


def changed_streams(record: ConfigsChanged) -> list[int]:
    """Return the streams whose steps a record changes."""
    is_about_steps = HIDDEN_RECORDS.has(record.resource_type, record.resource_name)
    return list(map(int, (*record.upserts[::2], *record.deletes))) if is_about_steps else []


def earliest_ms(state: StateTables, default: int) -> Steps[int]:
    """Return when the first of the cluster's hidden records were hidden, or `default` if that is earlier."""
    for kind, name in list(state.config_rows):
        if HIDDEN_RECORDS.has(kind, name):
            steps_by_stream = HIDDEN_RECORDS.of(name.partition(":")[2]).read(state)
            for stream_id in steps_by_stream:
                default = min(default, steps_by_stream[stream_id][0].since_ms)
                yield 5
        yield 1
    return default


def fit_to_streams(state: StateTables) -> None:
    """Drop from a state that is being built the steps outside its streams, which would hide records that come later."""
    for kind, name in list(state.config_rows):
        if HIDDEN_RECORDS.has(kind, name):
            keyspace = HIDDEN_RECORDS.of(name.partition(":")[2])
            fitted = {key: _fitted(steps, state.streams.get(key)) for key, steps in keyspace.read(state).items()}
            del state.config_rows[kind, name]
            if left := {key: steps for key, steps in fitted.items() if steps}:
                state.config_rows[keyspace.resource] = keyspace.command(left).upserts


def _fitted(steps: tuple[HidingStep, ...], stream: Stream | None) -> tuple[HidingStep, ...]:
    if stream is None:
        return ()
    by_offset = {min(step.offset, stream.committed_end): step for step in reversed(steps)}
    return tuple(by_offset[end]._replace(offset=end) for end in sorted(by_offset) if end > stream.start_offset)
