"""The group coordinator's state machine for one `__consumer_offsets` partition, which loads and serves its groups.

It routes events and deadlines to them.

Usage: feed an event with the time, execute the effects in order, and report the outcome of every `Append` through
`on_appended` in request order. Call `on_tick` no later than `next_deadline()`, `on_resume` for each `Pause`, and
`on_move_due` for each `MoveDue`.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import chain, filterfalse
from operator import attrgetter
from typing import TypeVar

from automq_broker.groups import dispatch, expiration, offset_manager
from automq_broker.groups.classic.group import Group
from automq_broker.groups.classic.states import GroupState
from automq_broker.groups.config import GroupConfig
from automq_broker.groups.consumer import describe as describing
from automq_broker.groups.consumer.messages import ConsumerHeartbeat
from automq_broker.groups.context import AnyGroup, Continuation, EventContext
from automq_broker.groups.former_offsets import FormerOffsets
from automq_broker.groups.group_types import BY_RECORD
from automq_broker.groups.messages import (
    NO_MEMBER_ID,
    Answer,
    CommitAnswer,
    CommitRequest,
    Committer,
    CopiedOffsets,
    DeleteAnswer,
    DescribedGroup,
    Effect,
    FetchAnswer,
    FetchRequest,
    HeartbeatRequest,
    JoinAnswer,
    JoinRequest,
    LeaveRequest,
    MoveDue,
    OffsetDeleteAnswer,
    OffsetDeleteRequest,
    OffsetToCommit,
    Pause,
    SyncRequest,
    TransactionalCommitRequest,
)
from automq_broker.groups.modern.group import ModernGroup
from automq_broker.groups.record_values import (
    ChangeRecord,
    CommittedOffset,
    GroupRecord,
    OffsetRecord,
    Record,
    SavedOffsetRecord,
)
from automq_broker.groups.saved_offsets import OpenEpoch, SavedOffsets
from automq_broker.groups.timer_context import TimerKey, TimerKind
from automq_broker.groups.topic_metadata import NoTopics, Topics, Trash
from automq_broker.kernel.incremental_scan import IncrementalScan
from automq_broker.kernel.state_machine import Now, Token
from automq_broker.kernel.timers import Timers
from automq_broker.wire.codes import ErrorCode

Q = TypeVar("Q")

Decide = Callable[[EventContext, AnyGroup | None, Q, Token], None]
"""Handles a request, given the group with its id (of any type), and makes sure that the token gets a reply."""

_EXPIRY_KEY: TimerKey = ("", TimerKind.EXPIRY, "")


class Coordinator:
    """The group coordinator of one `__consumer_offsets` partition.

    Each `on_` method takes an event and returns its effects.
    """

    def __init__(self, config: GroupConfig, topics: Topics | None = None, trash: Trash | None = None) -> None:
        self.config = config
        self.topics = NoTopics() if topics is None else topics
        self.groups: dict[str, AnyGroup] = {}
        self.saved = SavedOffsets(self.groups, trash)
        self.former = FormerOffsets(trash)
        self._trash = trash
        self._timers: Timers[TimerKey] = Timers()
        self._expiry = IncrementalScan(config.offsets_check_interval_ms)
        self._continuations: dict[int, Continuation] = {}
        self._tickets = 0
        self._transacting: dict[int, set[str]] = {}
        """Producer id -> the groups with pending offsets of its open transaction."""

    # --- membership ---------------------------------------------------------------------------------------------

    def on_join(self, request: JoinRequest, token: Token, now: Now) -> list[Effect]:
        """Handle JoinGroup. A member without an id creates the group. The reply may come in a later event."""
        context = self._context(now)
        if not self.config.session_timeout_ms_min <= request.session_timeout_ms <= self.config.session_timeout_ms_max:
            context.reply(token, JoinAnswer(error=ErrorCode.INVALID_SESSION_TIMEOUT, member_id=request.member_id))
            return context.effects
        group = self.groups.get(request.group_id)
        if group is None:
            if request.member_id != NO_MEMBER_ID:
                context.reply(token, JoinAnswer(error=ErrorCode.UNKNOWN_MEMBER_ID, member_id=request.member_id))
                return context.effects
            group = self._create(request.group_id, now)
        dispatch.on_join(context, group, request, token)
        return context.effects

    def on_sync(self, request: SyncRequest, token: Token, now: Now) -> list[Effect]:
        """Handle SyncGroup, and reply when the leader's assignment is durable."""
        context = self._context(now)
        dispatch.on_sync(context, self.groups.get(request.group_id), request, token)
        return context.effects

    def on_heartbeat(self, request: HeartbeatRequest, token: Token, now: Now) -> list[Effect]:
        """Handle Heartbeat. A classic group replies at once."""
        context = self._context(now)
        dispatch.on_heartbeat(context, self.groups.get(request.group_id), request, token)
        return context.effects

    def on_beat(self, beat: ConsumerHeartbeat, token: Token, now: Now) -> list[Effect]:
        """Handle ConsumerGroupHeartbeat, and reply when its changes are durable."""
        context = self._context(now)
        dispatch.on_beat(context, self.groups.get(beat.group_id), beat, token)
        return context.effects

    def on_request(self, decide: Decide[Q], group_id: str, request: Q, token: Token, now: Now) -> list[Effect]:
        """Handle a request that is specific to one group type."""
        context = self._context(now)
        decide(context, self.groups.get(group_id), request, token)
        return context.effects

    def on_leave(self, request: LeaveRequest, token: Token, now: Now) -> list[Effect]:
        """Handle LeaveGroup. A classic group replies at once."""
        context = self._context(now)
        dispatch.on_leave(context, self.groups.get(request.group_id), request, token)
        return context.effects

    # --- offsets ------------------------------------------------------------------------------------------------

    def on_commit(self, request: CommitRequest, token: Token, now: Now) -> list[Effect]:
        """Handle OffsetCommit, and reply when it is durable. A commit without a generation creates a simple group."""
        if self._defer(request.group_id, partial(self.on_commit, request), token, CommitAnswer, request.offsets):
            return []
        context = self._context(now)
        group = self.groups.get(request.group_id)
        if group is None and request.generation >= 0:
            known = request.knows_missing_groups
            context.reply(token, CommitAnswer(ErrorCode.GROUP_ID_NOT_FOUND if known else ErrorCode.ILLEGAL_GENERATION))
        else:
            offset_manager.on_commit(context, group or self._create(request.group_id, now), request, token)
        return context.effects

    def on_copied(self, request: CopiedOffsets, token: Token, now: Now) -> list[Effect]:
        """Apply a link's change of offsets, also in a group with members, and reply when it is durable."""
        if self._defer(request.group_id, partial(self.on_copied, request), token, CommitAnswer, request.offsets):
            return []
        context = self._context(now)
        group = self.groups.get(request.group_id) or self._create(request.group_id, now)
        offset_manager.on_copied(context, group, request, token)
        return context.effects

    def on_transactional_commit(self, request: TransactionalCommitRequest, token: Token, now: Now) -> list[Effect]:
        """Handle TxnOffsetCommit, and reply when it is durable. The offsets take effect when the transaction commits."""
        if self._defer(request.group_id, partial(self.on_transactional_commit, request), token, CommitAnswer):
            return []
        context = self._context(now)
        if not self.saved.are_current(request.offsets):  # the request has waited for the transaction coordinator
            context.reply(token, CommitAnswer(ErrorCode.COORDINATOR_NOT_AVAILABLE))
            return context.effects
        group = self.groups.get(request.group_id)
        if group is None and request.generation >= 0:
            missing = ErrorCode.GROUP_ID_NOT_FOUND if request.knows_member_errors else ErrorCode.ILLEGAL_GENERATION
            context.reply(token, CommitAnswer(missing))
            return context.effects
        group = group or self._create(request.group_id, now)
        pending = partial(self._note_pending, request.producer[0], group.group_id)
        offset_manager.on_transactional_commit(context, group, request, token, pending)
        return context.effects

    def on_transaction_ended(self, producer_id: int, is_commit: bool, now: Now) -> list[Effect]:
        """Commit or discard a producer's pending offsets, after its marker became durable here."""
        for group_id in self._transacting.pop(producer_id, ()):
            group = self.groups.get(group_id)
            if group is not None:
                group.offsets.settle(producer_id, is_commit=is_commit)
            self.saved.settle(group_id, producer_id, is_commit=is_commit)
        return []

    def on_fetch(self, request: FetchRequest, token: Token, now: Now) -> list[Effect]:
        """Handle OffsetFetch for one group. An unknown group has no offsets, which is not an error."""
        if self._defer(request.group_id, partial(self.on_fetch, request), token, FetchAnswer):
            return []
        context = self._context(now)
        group = self.groups.get(request.group_id)
        if group is None:
            context.reply(token, FetchAnswer())
        else:
            offset_manager.on_fetch(context, group, request, token)
        return context.effects

    def on_offset_delete(self, request: OffsetDeleteRequest, token: Token, now: Now) -> list[Effect]:
        """Handle OffsetDelete, and reply when it is durable."""
        if self._defer(request.group_id, partial(self.on_offset_delete, request), token, OffsetDeleteAnswer):
            return []
        context = self._context(now)
        group = self.groups.get(request.group_id)
        if group is None:
            context.reply(token, OffsetDeleteAnswer(ErrorCode.GROUP_ID_NOT_FOUND))
        else:
            offset_manager.on_offset_delete(context, group, request, token)
        return context.effects

    def on_delete(self, group_id: str, token: Token, now: Now, by: Committer | None = None) -> list[Effect]:
        """Delete a group and its offsets (DeleteGroups), and reply when that is durable. Saved offsets stay."""
        if self._defer(group_id, partial(self.on_delete, group_id, by=by), token, DeleteAnswer):
            return []
        context = self._context(now)
        group = self.groups.get(group_id)
        if group is None:
            context.reply(token, DeleteAnswer(ErrorCode.GROUP_ID_NOT_FOUND))
        else:
            expiration.delete_if_empty(context, group, token, by)
        return context.effects

    def on_topics_deleted(self, group_id: str, topics: frozenset[str], now: Now) -> list[Effect]:
        """Delete a group's offsets in the deleted topics."""
        context = self._context(now)
        offset_manager.forget_topics(context, self.groups[group_id], topics)
        return context.effects

    def on_trash_changed(self, group_id: str, deleted: frozenset[str], open_epoch: OpenEpoch, now: Now) -> list[Effect]:
        """Save, return or purge a group's offsets as the metadata requires, except those under the `deleted` names."""
        context = self._context(now)
        self.saved.start(context, group_id, deleted, open_epoch)
        return context.effects

    def on_move_due(self, group_id: str, now: Now) -> list[Effect]:
        """Take the next step of a group's move of offsets."""
        context = self._context(now)
        self.saved.resume(context, group_id)
        return context.effects

    # --- time and durability ------------------------------------------------------------------------------------

    def next_deadline(self) -> int | None:
        """Return the monotonic ms at which `on_tick` is due, or None."""
        return self._timers.next_deadline()

    def on_tick(self, now: Now) -> list[Effect]:
        """Handle expired deadlines: sessions, rebalance phases and offset expiration."""
        context = self._context(now)
        for key in self._timers.due(now.monotonic_ms):
            group_id, kind, member_id = key
            group = self.groups.get(group_id)
            if kind is TimerKind.EXPIRY:
                self._expire(context)
            elif kind is TimerKind.MOVE:
                context.effects.append(MoveDue(group_id))
            elif group is not None:
                dispatch.on_deadline(context, group, kind, member_id)
        return context.effects

    def on_appended(self, ticket: int, fault: ErrorCode, now: Now) -> list[Effect]:
        """Handle an append's outcome: NONE means durable; otherwise nothing was written and clients get `fault`."""
        context = self._context(now)
        self._continuations.pop(ticket)(context, fault)
        return context.effects

    def on_resume(self, pause: Pause, now: Now) -> list[Effect]:
        """Continue an interrupted computation. This is also needed after `on_unload`, to fail its requests."""
        context = self._context(now)
        pause.resume(context)
        return context.effects

    # --- loading and unloading ----------------------------------------------------------------------------------

    def load(self, records: Iterable[Record]) -> None:
        """Build the state from the latest record of each key, in any order of keys. Call before the first event."""
        for record in records:
            if record.value is None:
                continue
            if isinstance(record, SavedOffsetRecord):
                self.saved.of(record.group_id).apply(record)
                continue
            if isinstance(record, ChangeRecord):
                self.former.load(record)
                continue
            group = self.groups.get(record.group_id)
            if group is None:
                group = self.groups[record.group_id] = Group(record.group_id, -1)
            match record:
                case GroupRecord(_, value):
                    if value is not None and isinstance(group, Group):
                        group.load(value)
                case OffsetRecord():
                    group.offsets.apply(record)
                case _:
                    self._load_modern(group, record)

    def load_pending(self, rows: Iterable[tuple[int, Record]]) -> None:
        """Load (producer id, record) of open transactions, in log order. Call this after `load`."""
        for producer_id, record in rows:
            if isinstance(record, SavedOffsetRecord) and record.value is not None:
                self.saved.of(record.group_id).pend(producer_id, record)
                self._note_pending(producer_id, record.group_id)
            elif isinstance(record, OffsetRecord) and record.value is not None:
                group = self.groups.get(record.group_id)
                if group is None:
                    group = self.groups[record.group_id] = Group(record.group_id, -1)
                group.offsets.pend(producer_id, record)
                self._note_pending(producer_id, record.group_id)

    def on_loaded(self, now: Now) -> list[Effect]:
        """Start the timers of the loaded groups. Every member gets a full session timeout."""
        context = self._context(now)
        self._timers.set(_EXPIRY_KEY, now.monotonic_ms + self.config.offsets_check_interval_ms)
        for group in self.groups.values():
            dispatch.start_clocks(context, group)
        return context.effects

    def on_unload(self, now: Now, error: ErrorCode = ErrorCode.NOT_COORDINATOR) -> list[Effect]:
        """Fail all waiting requests, because the partition is moving. Appends in flight are still reported."""
        context = self._context(now)
        self.saved.unload(context, error)
        for group in self.groups.values():
            dispatch.unload(context, group, error)
        self.groups.clear()
        self._timers = Timers()
        return context.effects

    def names(self) -> list[str]:
        """Return all group ids."""
        return list(self.groups)

    # --- queries ---

    def describe(self, group_id: str) -> DescribedGroup | None:
        """Describe a classic group for DescribeGroups; return None if there is none."""
        group = self.groups.get(group_id)
        return group.describe() if isinstance(group, Group) else None

    def on_describe(self, group_id: str, token: Token, now: Now) -> list[Effect]:
        """Handle ConsumerGroupDescribe for one group."""
        context = self._context(now)
        describing.on_describe(context, self.groups.get(group_id), group_id, token)
        return context.effects

    def listed(self) -> Iterator[AnyGroup]:
        """Return all groups that are not being deleted, for ListGroups."""
        return (group for group in self.groups.values() if group.state is not GroupState.DEAD)

    def committed_offsets(self) -> Iterator[tuple[str, str, int, CommittedOffset]]:
        """Yield (group, topic, partition, offset) for all committed offsets. Events may occur between two items."""
        for group in list(self.groups.values()):
            for topic, partitions in group.offsets.snapshot().items():
                for partition, value in partitions.items():
                    yield group.group_id, topic, partition, value

    def topic_names(self, group_id: str) -> set[str]:
        """Return the topics in which a group has a committed, pending or in-flight offset."""
        if (group := self.groups.get(group_id)) is None:
            return set()
        return group.offsets.topic_names() | {each.topic for each in group.writes.commits()}

    def statistics(self) -> dict[str, int]:
        """Return counts for metrics: groups by state, members, offsets, deadlines and appends in flight."""
        counts = {f"groups_{state.name.lower()}": 0 for state in GroupState}
        groups = self.groups.values()
        for state, count in Counter(map(attrgetter("state"), groups)).items():
            counts[f"groups_{state.name.lower()}"] = count
        members = sum(map(attrgetter("size"), groups))
        committed = sum(len(group.offsets) for group in groups)
        pending = len(self._continuations)
        return {**counts, "members": members, "offsets": committed, "timers": len(self._timers), "appends": pending}

    def check(self) -> None:
        """Check the invariants of every group; raises Bug."""
        for group in self.groups.values():
            group.check()

    # --- internals ---

    def _load_modern(self, group: AnyGroup, record: Record) -> None:
        wanted: type[ModernGroup] = BY_RECORD[type(record)].group
        if not isinstance(group, wanted):
            group = self.groups[record.group_id] = wanted(record.group_id, group.offsets, group.writes)
        group.apply(record)

    def _defer(
        self,
        group_id: str,
        event: Callable[[Token, Now], list[Effect]],
        token: Token,
        refusal: Callable[[ErrorCode], Answer],
        offsets: tuple[OffsetToCommit, ...] = (),
    ) -> bool:
        """Queue a request and return True if the group's offsets are moving to or from the trash."""
        if (waiting := self.saved.waiting(group_id)) is None:
            return False

        def resume(context: EventContext, fault: ErrorCode) -> None:
            if fault is ErrorCode.NONE and self.saved.are_current(offsets):
                context.effects += event(token, context.now)
            else:
                context.reply(token, refusal(fault or ErrorCode.COORDINATOR_NOT_AVAILABLE))

        waiting.append(resume)
        return True

    def _note_pending(self, producer_id: int, group_id: str) -> None:
        self._transacting.setdefault(producer_id, set()).add(group_id)

    def _context(self, now: Now) -> EventContext:
        return EventContext(now, self.config, self._timers, self._register, self.groups, self.topics, self.former)

    def _register(self, then: Continuation) -> int:
        self._tickets += 1
        self._continuations[self._tickets] = then
        return self._tickets

    def _create(self, group_id: str, now: Now) -> Group:
        group = self.groups[group_id] = Group(group_id, now.wall_ms)
        return group

    def _expire(self, context: EventContext) -> None:
        is_held = self._trash is not None and self._trash.is_expiry_held()

        def visit(group_id: str) -> int:
            weight = 1 + self.former.expire(context, group_id)
            if is_held or (group := self.groups.get(group_id)) is None:
                return weight
            weight += len(group.offsets)
            expiration.expire(context, group)
            return weight

        names = chain(self.groups, filterfalse(self.groups.__contains__, self.former.group_ids()))
        self._timers.set(_EXPIRY_KEY, self._expiry.step(context.now.monotonic_ms, names, visit))
