"""Saves a group's offsets while their topic is in the trash, returns them at a restore, and deletes them at a purge.

The metadata alone decides where an offset belongs, through the topic id that is stored with it. A coordinator that
missed deletions and restores therefore reaches the same state as one that saw them.

An offset moves with one append, which holds the copy and the tombstone. A pending offset is first copied within its
transaction, so that one marker decides both copies. The group's offset requests wait during a move.

Running members still have their positions in the topic that had the name before the restore. They are removed from the
group before the offsets return, so they cannot overwrite them.

An offset without a topic id, as old clients with an explicit retention write it, is matched to a trashed topic by its
commit time.
"""

from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain, islice
from typing import Final, NamedTuple
from uuid import UUID

from automq_broker.groups import fencing
from automq_broker.groups.classic.group import Group
from automq_broker.groups.classic.states import GroupState
from automq_broker.groups.committed_offsets import CommittedOffsets
from automq_broker.groups.context import AnyGroup, Continuation, EventContext, Groups
from automq_broker.groups.messages import MoveDue, OffsetToCommit
from automq_broker.groups.modern.offset_validation import keeps_offsets
from automq_broker.groups.pending_writes import PendingWrites
from automq_broker.groups.record_values import NO_TOPIC_ID, CommittedOffset, OffsetRecord, SavedOffsetRecord
from automq_broker.groups.timer_context import TimerKind
from automq_broker.groups.topic_metadata import TopicLocation, Trash
from automq_broker.wire.codes import ErrorCode

_RETRY_MS: Final = 100
_TOPIC_COST, _OFFSET_COST = 10, 60
_APPEND_CHARACTERS: Final = 25_000
"""The size of one append. It keeps an append below `max.message.bytes`, and its work within one loop iteration."""
_RECORD_CHARACTERS: Final = 150
_DEPARTURES_MAX: Final = 2000
"""The number of purged and restored topics that are remembered. A group that is further behind checks all its topics."""
_NEVER: Final = -1

OpenEpoch = Callable[[int], int | None]
"""Returns the epoch of a producer's open transaction in this partition, or None if it is ending or not known yet."""

_Copies = list[tuple[int | None, OffsetRecord]]
"""Offsets at their new keys. A pending one comes with its producer id, after the committed one of its key."""
_Keys = Iterator[tuple[OffsetRecord, _Copies]]
"""The tombstone of each key to move, with the copies of its offsets."""


@dataclass(slots=True)
class _Move:
    """The state of a group's move in progress. `waiting` has the requests that arrived meanwhile."""

    open_epoch: OpenEpoch
    waiting: list[Continuation] = field(default_factory=list)
    fenced: set[str] = field(default_factory=set)
    """The restored topics whose consumers have been removed from the group."""
    planned: int = 0
    """The number of keys in the last append."""


@dataclass(slots=True)
class _Saved:
    """One group's offsets in trashed topics, by topic id. They outlive the group."""

    group_id: str
    offsets: CommittedOffsets
    writes: PendingWrites = field(default_factory=PendingWrites)
    move: _Move | None = None
    unchecked: set[str] = field(default_factory=set)
    """The topic ids to look up. Every other one was the id of a trashed topic after change `checked_at`."""
    checked_at: int = _NEVER
    lookups: int = 0
    """The number of topic ids that the last check looked up."""


class _Plan(NamedTuple):
    """The next offsets to move: their copies, and the tombstones of their keys."""

    copies: _Copies
    tombstones: list[OffsetRecord]


class SavedOffsets:
    """Keeps the offsets in trashed topics for the groups of one `__consumer_offsets` partition, and moves them."""

    def __init__(self, groups: Groups, trash: Trash | None) -> None:
        self._groups = groups
        self._trash = trash
        self._saved: dict[str, _Saved] = {}
        self._changes = 0
        """Counts the topics that have left the trash, and the changes whose topics are not known."""
        self._departed: deque[str] = deque(maxlen=_DEPARTURES_MAX)
        """The topic ids of the latest changes, as far back as they are known."""

    def trash_changed(self, departed: Collection[UUID] | None) -> None:
        """Take note that these topics were purged or restored, or with None that any topic may have been."""
        if departed is None:
            self._changes += 1
            self._departed.clear()
        elif self._saved:
            self._changes += len(departed)
            self._departed.extend(map(str, departed))

    def may_be_released(self, group_id: str) -> bool:
        """Whether a topic in which a group has saved offsets may have left the trash."""
        return group_id in self._saved and bool(self._unchecked(self._saved[group_id]))

    def group_ids(self) -> Iterable[str]:
        """Return the ids of the groups that have saved offsets."""
        return self._saved

    def cost(self, group_id: str) -> int:
        """Estimate the cost of `start` or `resume` for a group, after the call, for `kernel.steps`."""
        if (saved := self._saved.get(group_id)) is None:
            return 0
        group = self._groups.get(group_id)
        moving = 0 if saved.move is None else saved.move.planned + (0 if group is None else len(group.offsets))
        return _TOPIC_COST * saved.lookups + _OFFSET_COST * min(moving, _APPEND_CHARACTERS // _RECORD_CHARACTERS)

    def of(self, group_id: str) -> CommittedOffsets:
        """Return a group's saved offsets, to load records into them."""
        saved = self._entry(group_id)
        saved.checked_at = _NEVER
        return saved.offsets

    def settle(self, group_id: str, producer_id: int, *, is_commit: bool) -> None:
        """Commit or discard a producer's pending offsets."""
        if (saved := self._saved.get(group_id)) is not None:
            saved.offsets.settle(producer_id, is_commit=is_commit)
            self._drop_if_empty(saved)

    def waiting(self, group_id: str) -> list[Continuation] | None:
        """Return the queue in which a group's offset requests must wait, or None if no move is in progress."""
        saved = self._saved.get(group_id)
        return None if saved is None or saved.move is None else saved.move.waiting

    def are_current(self, offsets: Iterable[OffsetToCommit]) -> bool:
        """Whether the topics of a commit that had to wait still exist under their names."""
        topics = {(each.topic_id, each.topic) for each in offsets if each.topic_id != NO_TOPIC_ID}
        return self._trash is None or all(self._trash.find(each[0]) == each for each in topics)

    def recoverable(self, group_id: str, names: frozenset[str]) -> set[str]:
        """Return the names under which a group has offsets of a topic that still exists, in the trash or outside it."""
        group = self._groups.get(group_id)
        if group is None or self._trash is None:
            return set()
        stored = ((name, each.value) for name in names for _, rows in group.offsets.versions(name) for each in rows)
        coming = ((each.topic, each.value) for each in group.writes.commits() if each.topic in names and each.value)
        return {name for name, value in chain(stored, coming) if self._locate(name, value)}

    def start(self, context: EventContext, group_id: str, ignored: frozenset[str], open_epoch: OpenEpoch) -> None:
        """Start a move if an offset is not where the metadata says. The offsets under `ignored` are being deleted."""
        if self._trash is None or self.waiting(group_id) is not None:
            return
        group = self._groups.get(group_id)
        names = set() if group is None else set(self._misplaced_names(group, group.writes.commits()))
        if names - ignored or (group_id in self._saved and any(self._released(self._saved[group_id]))):
            saved = self._entry(group_id)
            saved.move = _Move(open_epoch)
            self.resume(context, group_id)

    def resume(self, context: EventContext, group_id: str) -> None:
        """Continue a move after the group's appends in flight."""
        saved, group = self._saved[group_id], self._groups.get(group_id)
        context.after_appends(group or saved, partial(self._step, saved), partial(self._continue, saved))

    def unload(self, context: EventContext, error: ErrorCode) -> None:
        """Fail the waiting requests. The next coordinator completes the moves."""
        for saved in self._saved.values():
            move, saved.move = saved.move, None
            for resume in move.waiting if move else ():
                resume(context, error)
        self._saved.clear()

    # --- steps of a move ---

    def _step(self, saved: _Saved, context: EventContext) -> None:
        """Make the next append of a move, or end it. Offsets leave a name before others return to it."""
        move, group = saved.move, self._groups.get(saved.group_id)
        if move is None or self._trash is None:
            return
        if group is not None and group.state is GroupState.DEAD:
            self.resume(context, saved.group_id)
            return
        leaving = self._plan(self._leaving(group)) if group is not None else _Plan([], [])
        plan = leaving if leaving.tombstones else self._plan(self._returning(saved, group, context.now.wall_ms))
        move.planned = len(plan.tombstones)
        if not plan.tombstones:
            saved.move = None
            self._drop_if_empty(saved)
            for resume in move.waiting:
                resume(context, ErrorCode.NONE)
            return
        if leaving.tombstones:
            restored = set(filter(self._trash.restored_ms, {each.topic for each in plan.tombstones}))
        else:
            restored = {record.topic for _, record in plan.copies}
        if group is not None and group.size and any(map(group.is_subscribed, restored - move.fenced)):
            fencing.remove_members(context, group, partial(self._fenced, saved, move, restored))
            return
        move.fenced |= restored
        if group is None and plan.copies:
            group = self._groups[saved.group_id] = Group(saved.group_id, context.now.wall_ms)
        self._write(context, saved, move, group, plan)

    def _write(self, context: EventContext, saved: _Saved, move: _Move, group: AnyGroup | None, plan: _Plan) -> None:
        """Append what is missing of a plan: committed copies, then pending copies in log order, then the tombstones.

        ORDER: a record that is not part of a transaction supersedes the pending offsets of its key.
        """

        def offsets_of(record: OffsetRecord) -> CommittedOffsets:
            return saved.offsets if group is None or isinstance(record, SavedOffsetRecord) else group.offsets

        missing = [(owner, each) for owner, each in plan.copies if not offsets_of(each).covers(each, owner)]
        records = [each for owner, each in missing if owner is None]
        pending = [owner for owner, _ in (plan.copies if records else missing) if owner is not None]
        producer = None
        if not pending:
            records += plan.tombstones
        elif not records:
            if (epoch := move.open_epoch(pending[0])) is None:
                self._continue(saved, context, ErrorCode.COORDINATOR_NOT_AVAILABLE)
                return
            records, producer = [each for owner, each in missing if owner == pending[0]], (pending[0], epoch)

        def stored(context: EventContext, fault: ErrorCode) -> None:
            for record in records if fault is ErrorCode.NONE else ():
                if producer is None:
                    offsets_of(record).apply(record)
                else:
                    offsets_of(record).pend(producer[0], record)
                if isinstance(record, SavedOffsetRecord):
                    saved.unchecked.add(record.topic)
                elif record.value is not None:
                    offsets_of(record).restored |= {record.topic}
            self._continue(saved, context, fault)

        context.append(group or saved, tuple(records), stored, producer)

    def _fenced(self, saved: _Saved, move: _Move, names: set[str], context: EventContext, fault: ErrorCode) -> None:
        if fault is ErrorCode.NONE:
            move.fenced |= names
        self._continue(saved, context, fault)

    def _continue(self, saved: _Saved, context: EventContext, fault: ErrorCode) -> None:
        """Schedule the next step. After an error, fail the waiting requests and try again soon."""
        if saved.move is None:
            return
        if fault is ErrorCode.NONE:
            context.effects.append(MoveDue(saved.group_id))
            return
        waiting, saved.move.waiting = saved.move.waiting, []
        for resume in waiting:
            resume(context, ErrorCode.COORDINATOR_NOT_AVAILABLE)
        context.arm(saved, TimerKind.MOVE, _RETRY_MS)

    # --- where offsets belong ---

    def _plan(self, keys: _Keys) -> _Plan:
        """Take as many (tombstone, copies) pairs as fit one append."""
        plan, size = _Plan([], []), 0
        for tombstone, copies in keys:
            plan.tombstones.append(tombstone)
            plan.copies.extend(copies)
            for record in (tombstone, *(each for _, each in copies)):
                size += _RECORD_CHARACTERS + len(record.group_id) + len(record.value.metadata if record.value else "")
            if size > _APPEND_CHARACTERS:
                break
        return plan

    def _leaving(self, group: AnyGroup) -> _Keys:
        """Yield the tombstone and the saved copies of each key that holds an offset which cannot stay."""
        for name in dict.fromkeys(self._misplaced_names(group, ())):
            for partition, versions in group.offsets.versions(name):
                if all(self._is_in_place(name, each.value) for each in versions):
                    continue
                copies: _Copies = []
                for producer_id, value in versions:
                    if (found := self._locate(name, value)) is not None:
                        copy = replace(value, topic_id=found.topic_id, expire_ms=-1)
                        copies.append(
                            (producer_id, SavedOffsetRecord(group.group_id, str(found.topic_id), partition, copy))
                        )
                yield OffsetRecord(group.group_id, name, partition, None), copies

    def _returning(self, saved: _Saved, group: AnyGroup | None, now_ms: int) -> _Keys:
        """Yield the tombstone and the copies of each saved key whose topic has left the trash.

        The copies get a new commit time, or those of a group that has expired meanwhile could expire at once.
        """
        assert self._trash is not None
        has_offsets = group is None or isinstance(group, Group) or keeps_offsets(group)
        for key, found in self._released(saved):
            for partition, versions in saved.offsets.versions(key):
                copies: _Copies = []
                if found is not None and found.name is not None and has_offsets:
                    commit_ms = max(now_ms, self._trash.restored_ms(found.name))
                    for producer_id, value in versions:
                        copy = replace(value, topic_id=found.topic_id, commit_ms=commit_ms)
                        copies.append((producer_id, OffsetRecord(saved.group_id, found.name, partition, copy)))
                yield SavedOffsetRecord(saved.group_id, key, partition, None), copies

    def _released(self, saved: _Saved) -> Iterator[tuple[str, TopicLocation | None]]:
        """Yield the saved topic ids that are no longer in the trash, each with its restored topic or None."""
        assert self._trash is not None
        saved.lookups = 0
        for key in sorted(self._unchecked(saved)):
            saved.lookups += 1
            found = self._trash.find(topic_id := UUID(key))
            if found == (topic_id, None) or not saved.offsets.has_topic(key):
                saved.unchecked.discard(key)
            elif found is None or found.name is not None:  # a former id stays unchecked, because no change names it
                yield key, found

    def _unchecked(self, saved: _Saved) -> set[str]:
        """Bring a group's unchecked topic ids up to date, and return them."""
        if (behind := self._changes - saved.checked_at) > len(self._departed):
            saved.unchecked = saved.offsets.topic_names()
        else:
            saved.unchecked.update(filter(saved.offsets.has_topic, islice(reversed(self._departed), behind)))
        saved.checked_at = self._changes
        return saved.unchecked

    def _misplaced_names(self, group: AnyGroup, coming: Iterable[OffsetRecord]) -> Iterator[str]:
        """Yield the names under which a group has offsets that cannot stay, possibly more than once.

        COST: one committed offset with a topic id stands for its name, since no commit is accepted before a move ends.
        """
        rows = chain(group.offsets.samples(), ((each.topic, each.value) for each in coming if each.value))
        return (name for name, value in rows if not self._is_in_place(name, value))

    def _is_in_place(self, name: str, value: CommittedOffset) -> bool:
        """Whether an offset can stay. One that predates a restore leaves and returns, which removes running members."""
        assert self._trash is not None
        found = self._locate(name, value)
        if value.topic_id == NO_TOPIC_ID:
            return found is None
        return found == (value.topic_id, name) and max(value.commit_ms, 0) >= self._trash.restored_ms(name)

    def _locate(self, name: str, value: CommittedOffset) -> TopicLocation | None:
        """Return the topic of an offset. Without a topic id, only a trashed topic is found, by the commit time."""
        assert self._trash is not None
        if value.topic_id == NO_TOPIC_ID:
            return self._trash.find_by_time(name, value.commit_ms)
        return self._trash.find(value.topic_id)

    def _entry(self, group_id: str) -> _Saved:
        if group_id not in self._saved:
            self._saved[group_id] = _Saved(group_id, CommittedOffsets(group_id))
        return self._saved[group_id]

    def _drop_if_empty(self, saved: _Saved) -> None:
        if saved.move is None and not saved.offsets and not saved.offsets.has_pending:
            del self._saved[saved.group_id]
