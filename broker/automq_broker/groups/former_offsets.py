"""Keeps the offsets that a reset or a deletion has replaced, for the trash's time, so that they can be brought back.

Flink and consumers that call assign() commit exactly as admin clients do. A commit from outside the group therefore counts
as a reset only where it lowers an offset, or changes one that another connection wrote. So a standalone consumer's first
commit on a connection is saved too. When that connection advances an offset again, the change is marked as a COMMIT.

A commit that passes the end of a partition's hidden records (`metadata.hidden`) is saved as a JUMP. Jumps are never
undone; they tell which records a group has missed. An undo that hidden records cut short jumps from the former offset.
Records leave a jump when a consumer commits past them. A rewind alone is not enough, because it can be undone.

ORDER: the former offsets are appended before the change, which usually shares their batch. A large change that fails may
leave them behind, and undoing it then restores the offsets that the group had at that time.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import accumulate
from typing import TYPE_CHECKING, Final, TypeVar
from uuid import UUID

from automq_broker.groups.messages import Committer
from automq_broker.groups.pending_writes import PendingWrites
from automq_broker.groups.record_values import (
    NO_OFFSET,
    Change,
    ChangeKind,
    ChangeRecord,
    CommittedOffset,
    Move,
    OffsetRecord,
)
from automq_broker.groups.topic_metadata import Trash
from automq_broker.wire.codes import ErrorCode

if TYPE_CHECKING:
    from automq_broker.groups.context import AnyGroup, EventContext

T = TypeVar("T")

_PIECE_CHARACTERS: Final = 25_000
"""The size of one record or append. It stays below `max.message.bytes`, and its work within one loop iteration."""
_MOVE_CHARACTERS: Final = 100
_MOVES_PER_PARTITION: Final = 8
_MOVES_MIN: Final = 1000
"""A group keeps this many moves, or `_MOVES_PER_PARTITION` if that is more. Beyond that, its oldest changes are dropped."""
_JUMPS_MAX: Final = 4
"""A partition keeps this many jumps of a group. Beyond that, the oldest two are merged."""
_NAME_MAX: Final = 300

_Key = tuple[str, int]


@dataclass(slots=True)
class _History:
    """One group's durable records, by their keys. They outlive the group."""

    group_id: str
    changes: dict[_Key, Change] = field(default_factory=dict)
    jumps: dict[_Key, Change] = field(default_factory=dict)
    writes: PendingWrites = field(default_factory=PendingWrites)
    moves: int = 0
    """The number of moves in `changes`."""
    moves_max: int = _MOVES_MIN
    """The limit of `moves`. It grows with the group, so that the largest change still fits several times."""
    last_ms: int = 0
    """The time of the newest change. Times identify changes, so each is higher than the one before."""
    possible_commits: dict[int, int] = field(default_factory=dict)
    """By connection, the time of a saved reset that may turn out to be a consumer's commit."""

    def apply(self, record: ChangeRecord) -> None:
        """Apply a record or tombstone."""
        key, new = (record.name, record.number), record.value
        self.jumps.pop(key, None)
        if (old := self.changes.pop(key, None)) is not None:
            self.moves -= len(old.moves)
        if new is not None and new.kind is ChangeKind.JUMP:
            self.jumps[key] = new
        elif new is not None:
            self.changes[key] = new
            self.moves += len(new.moves)
            self.last_ms = max(self.last_ms, new.time_ms)

    def note_possible_commit(self, connection_id: int, time_ms: int) -> None:
        """Add to `possible_commits`. Each change has a move, so more than `moves_max` of them cannot all exist."""
        self.possible_commits[connection_id] = time_ms
        if len(self.possible_commits) > self.moves_max:
            oldest = next(iter(self.possible_commits))
            del self.possible_commits[oldest]


class FormerOffsets:
    """Saves and expires the former offsets of the groups of one `__consumer_offsets` partition."""

    def __init__(self, trash: Trash | None) -> None:
        self._trash = trash
        self._groups: dict[str, _History] = {}

    def load(self, record: ChangeRecord) -> None:
        """Add a stored record."""
        history = self._history(record.group_id)
        history.apply(record)
        history.moves_max = max(history.moves_max, history.moves)

    def group_ids(self) -> list[str]:
        """Return the ids of the groups that have former offsets."""
        return list(self._groups)

    def changes(self, group_id: str) -> list[Change]:
        """Return a group's changes, oldest first. A large one comes in several pieces with the same time."""
        history = self._groups.get(group_id)
        return [] if history is None else sorted(history.changes.values(), key=lambda each: each.time_ms)

    def jumps(self, group_id: str) -> list[Change]:
        """Return a group's jumps, with one item for each partition."""
        return list(self._groups[group_id].jumps.values()) if group_id in self._groups else []

    def before_commit(
        self,
        context: "EventContext",
        group: "AnyGroup",
        records: Sequence[OffsetRecord],
        by: Committer | None,
        former: Mapping[_Key, int] | None = None,
    ) -> tuple[Move, ...]:
        """Save what a commit is about to replace, and return its moves if it is a reset.

        `by` is None for a member. An undo gives the `former` offsets that it stands for, by topic and partition.
        """
        self._update_jumps(context, group, records, former or {}, is_tool=by is not None and by.kind is not None)
        if by is None:
            return ()
        moves = _resets(records, by, group.offsets.get)
        if moves and by.kind is not ChangeKind.UNDO and not group.writes.are_settled:  # COST: an undo has many pieces
            coming = {(each.topic, each.partition): each.value for each in group.writes.commits()}
            moves = _resets(records, by, lambda *key: coming.get(key) or group.offsets.get(*key))
        history = self._groups.get(group.group_id)
        if moves:
            self._save(context, group, by, by.kind or ChangeKind.RESET, moves)
        elif history is not None and by.connection_id in history.possible_commits:
            self._mark_if_advanced(context, history, group, records, by)
        return moves

    def before_deletion(
        self, context: "EventContext", group: "AnyGroup", tombstones: Sequence[OffsetRecord], by: Committer | None
    ) -> tuple[Move, ...]:
        """Save the offsets that a client is about to delete, and return them. `by` is None when they expire."""
        if by is None:
            return ()
        topics = {name: context.topics.find(name) for name in {each.topic for each in tombstones}}
        ids = {name: topic.topic_id for name, topic in topics.items() if topic}  # old offsets have no topic id
        found = [(each, old) for each in tombstones if (old := group.offsets.get(each.topic, each.partition))]
        moves = [Move(ids.get(t.topic, v.topic_id), t.partition, v.offset, NO_OFFSET, v.metadata) for t, v in found]
        if moves:
            self._save(context, group, by, ChangeKind.DELETION, moves)
        return tuple(moves)

    def expire(self, context: "EventContext", group_id: str) -> int:
        """Delete a group's records whose time has passed, and return the number of records that it had."""
        history = self._groups.get(group_id)
        if history is None or self._trash is None or not history.writes.are_settled:
            return 0  # ORDER: a tombstone must not follow a record that it has not seen
        until_ms = context.now.deletion_ms - self._trash.undo_ms()
        keys = [key for key, each in history.changes.items() if each.time_ms <= until_ms]
        for key, each in history.jumps.items():
            last = each.moves[-1]
            if each.time_ms <= until_ms and last.after - 1 not in self._trash.hidden(last.topic_id, last.partition):
                keys.append(key)
        history.possible_commits = {key: at_ms for key, at_ms in history.possible_commits.items() if at_ms > until_ms}
        self._write(context, history, [ChangeRecord(group_id, *key, None) for key in keys])
        return len(history.changes) + len(history.jumps)

    def _save(
        self, context: "EventContext", group: "AnyGroup", by: Committer, kind: ChangeKind, moves: Sequence[Move]
    ) -> None:
        """Append a change, and delete the older ones for which the group then has no room."""
        if self._trash is None or not self._trash.undo_ms():
            return
        history = self._history(group.group_id)
        time_ms = max(context.now.wall_ms, history.last_ms + 1)
        history.last_ms = time_ms
        partitions = max(len(group.offsets), len(moves))
        history.moves_max = max(history.moves_max, _MOVES_PER_PARTITION * partitions)
        if kind is ChangeKind.RESET and _may_be_consumer(by, moves):
            history.note_possible_commit(by.connection_id, time_ms)
        name = f"{by.principal} ({by.client_id})"[:_NAME_MAX]
        records = [
            ChangeRecord(group.group_id, str(time_ms), number, Change(kind, time_ms, name, piece))
            for number, piece in enumerate(in_pieces(moves))
        ]
        self._write(context, history, [*records, *_dropped(history, len(moves))])

    def _mark_if_advanced(
        self,
        context: "EventContext",
        history: _History,
        group: "AnyGroup",
        records: Sequence[OffsetRecord],
        by: Committer,
    ) -> None:
        """Mark a connection's reset as a COMMIT if this commit advances an offset, as a consumer does."""
        name = str(history.possible_commits[by.connection_id])
        pairs = ((group.offsets.get(each.topic, each.partition), each.value) for each in records)
        if history.writes.are_settled and any(old and new and new.offset > old.offset for old, new in pairs):
            del history.possible_commits[by.connection_id]
            marked: list[ChangeRecord] = []
            while (piece := history.changes.get((name, len(marked)))) is not None:
                marked.append(ChangeRecord(group.group_id, name, len(marked), replace(piece, kind=ChangeKind.COMMIT)))
            self._write(context, history, marked)

    def _update_jumps(
        self,
        context: "EventContext",
        group: "AnyGroup",
        records: Sequence[OffsetRecord],
        former: Mapping[_Key, int],
        *,
        is_tool: bool,
    ) -> None:
        """COST: one lookup for each topic, unless it has hidden records or the group has jumps.

        A transaction's jump is saved at once. If it aborts, the group's offset shows that the jump did not happen.
        """
        if (trash := self._trash) is None:
            return
        hiding = set(filter(trash.has_hidden, {each.topic for each in records}))
        history = self._groups.get(group.group_id)
        saved = history.jumps if history else {}
        if not hiding and not saved:
            return
        jumps_ends: dict[int, int] = {}
        for (_, partition), each in saved.items():
            jumps_ends[partition] = max(jumps_ends.get(partition, 0), each.moves[-1].after)
        changed: list[ChangeRecord] = []
        for record in records:
            new = record.value
            assert new is not None
            old = group.offsets.get(record.topic, record.partition)
            committed = NO_OFFSET if old is None else old.offset
            origin = former.get((record.topic, record.partition), committed)
            hidden = trash.hidden(new.topic_id, record.partition) if record.topic in hiding else range(0)
            is_jump = bool(hidden) and 0 <= origin < hidden.stop <= new.offset
            if not is_jump and (is_tool or origin >= jumps_ends.get(record.partition, NO_OFFSET)):
                continue
            ids = (*trash.former_ids(new.topic_id), new.topic_id)
            jump = Move(new.topic_id, record.partition, origin, hidden.stop) if is_jump else None
            passed = range(hidden.stop if origin < 0 else origin, hidden.stop if is_tool else new.offset)
            changed += _changed_jumps(record, saved, ids, passed, jump, context.now.wall_ms, is_first=origin < 0)
        if changed:
            self._write(context, self._history(group.group_id), changed)

    def _write(self, context: "EventContext", history: _History, records: Sequence[ChangeRecord]) -> None:
        def append(piece: tuple[ChangeRecord, ...]) -> None:
            def stored(_: "EventContext", fault: ErrorCode) -> None:
                for record in piece if fault is ErrorCode.NONE else ():
                    history.apply(record)
                if history.writes.are_settled and not history.changes and not history.jumps:
                    del self._groups[history.group_id]

            context.append(history, piece, stored)

        for piece in _pieces(records, map(_record_size, records)):
            append(piece)

    def _history(self, group_id: str) -> _History:
        if group_id not in self._groups:
            self._groups[group_id] = _History(group_id)
        return self._groups[group_id]


def _resets(
    records: Sequence[OffsetRecord], by: Committer, lookup: Callable[[str, int], CommittedOffset | None]
) -> tuple[Move, ...]:
    """Return the moves of a commit that count as a reset. An undo has one for each partition, so it always leaves a trace.

    A partition's first offset counts only if a known tool writes it, or if the commit resets or takes over another partition.
    Otherwise each new standalone consumer would be saved.
    """
    pairs = [(record, lookup(record.topic, record.partition)) for record in records]
    replaced = [(record, old) for record, old in pairs if old is not None]
    moves: list[Move] = []
    has_foreign_offset = False
    for record, old in replaced:
        new = record.value
        assert new is not None
        is_own = by.kind is None and old.connection_id == by.connection_id
        has_foreign_offset |= not is_own
        if by.kind is ChangeKind.UNDO or new.offset < old.offset or (new.offset > old.offset and not is_own):
            moves.append(Move(new.topic_id, record.partition, old.offset, new.offset, old.metadata))
    if moves or has_foreign_offset or by.kind is not None:
        moves += [
            Move(record.value.topic_id, record.partition, NO_OFFSET, record.value.offset)
            for record, old in pairs
            if old is None and record.value is not None
        ]
    return tuple(moves)


def _may_be_consumer(by: Committer, moves: Sequence[Move]) -> bool:
    """Whether a commit from outside the group looks like a consumer's: it only advances, and no known tool sent it."""
    is_known_tool = by.kind is not None
    return not is_known_tool and all(each.after > each.before for each in moves)


def _dropped(history: _History, added: int) -> Iterator[ChangeRecord]:
    """Yield the tombstones of whole changes that make room for `added` moves: consumers' commits first, then the oldest."""
    excess, last_ms = history.moves + added - history.moves_max, None
    rows = history.changes.items() if excess > 0 else ()
    for key, each in sorted(rows, key=lambda row: (row[1].kind is not ChangeKind.COMMIT, row[1].time_ms)):
        if excess <= 0 and each.time_ms != last_ms:
            return
        excess, last_ms = excess - len(each.moves), each.time_ms
        yield ChangeRecord(history.group_id, *key, None)


def _changed_jumps(
    commit: OffsetRecord,
    saved: Mapping[_Key, Change],
    ids: Sequence[UUID],
    passed: range,
    jump: Move | None,
    now_ms: int,
    *,
    is_first: bool,
) -> Iterator[ChangeRecord]:
    """Yield the records that replace the `passed` offsets in a partition's jumps by `jump`.

    The last of the topic's `ids` is its current one. A first commit beyond the jumps may come from a consumer that began at the
    end of the log, so it changes nothing.
    """
    for topic_id in ids:
        key = str(topic_id), commit.partition
        earlier = saved.get(key)
        moves = earlier.moves if earlier else ()
        if is_first and all(each.after <= passed.stop for each in moves):
            continue
        left = tuple(part for each in moves for part in _without(each, passed))
        if jump is not None and topic_id == jump.topic_id:
            yield ChangeRecord(commit.group_id, *key, Change(ChangeKind.JUMP, now_ms, "", _merged((*left, jump))))
        elif earlier is not None and left != moves:
            yield ChangeRecord(commit.group_id, *key, replace(earlier, moves=_merged(left)) if left else None)


def _without(jump: Move, passed: range) -> list[Move]:
    """Return the parts of a jump before and after some offsets."""
    if not passed:
        return [jump]
    below = jump._replace(after=min(jump.after, passed.start))
    above = jump._replace(before=max(jump.before, passed.stop))
    return [each for each in (below, above) if each.before < each.after]


def _merged(jumps: Sequence[Move]) -> tuple[Move, ...]:
    """Return the jumps in the order of their offsets, and at most `_JUMPS_MAX`."""
    merged = sorted(jumps, key=lambda each: each.before)
    while len(merged) > _JUMPS_MAX:
        merged[:2] = [merged[0]._replace(after=merged[1].after)]
    return tuple(merged)


def in_pieces(moves: Sequence[Move]) -> Iterator[tuple[Move, ...]]:
    """Split moves so that each part fits one record, and a commit of their former offsets fits one batch."""
    return _pieces(moves, [_MOVE_CHARACTERS + len(each.metadata) for each in moves])


def _record_size(record: ChangeRecord) -> int:
    value = record.value
    is_piece = value is not None and value.kind is not ChangeKind.JUMP
    return _PIECE_CHARACTERS if is_piece else 2 * _MOVE_CHARACTERS + len(record.group_id)


def _pieces(items: Sequence[T], sizes: Iterable[int]) -> Iterator[tuple[T, ...]]:
    """Split items after each one that fills a piece."""
    totals, start = [0, *accumulate(sizes)], 0
    while start < len(items):
        end = bisect_left(totals, totals[start] + _PIECE_CHARACTERS)
        yield tuple(items[start:end])
        start = end
