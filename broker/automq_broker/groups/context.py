"""Collects the responses and records that the group coordinator produces while it handles one request or timeout.

This output is a list of effects. The context also gives access to the time, timers and groups.
"""

from collections.abc import Callable
from typing import Protocol

from automq_broker.groups.classic.group import Group
from automq_broker.groups.classic.member import Member
from automq_broker.groups.config import GroupConfig
from automq_broker.groups.former_offsets import FormerOffsets
from automq_broker.groups.messages import Answer, Effect, JoinAnswer, SyncAnswer
from automq_broker.groups.modern.group import ModernGroup
from automq_broker.groups.pending_writes import PendingWrites
from automq_broker.groups.record_values import GroupRecord, GroupValue, Record
from automq_broker.groups.timeouts import Client, TimedOut
from automq_broker.groups.timer_context import TimerContext, TimerKey, TimerKind
from automq_broker.groups.topic_metadata import Topics
from automq_broker.kernel.state_machine import Append, Now, Reply, Token
from automq_broker.kernel.timers import Timers
from automq_broker.wire.codes import ErrorCode

Continuation = Callable[["EventContext", ErrorCode], None]
"""Called with an append's outcome: NONE means durable; otherwise nothing was written and clients get that code."""


AnyGroup = Group | ModernGroup

Groups = dict[str, AnyGroup]
"""The groups by id. An id has one group type at a time."""


class GroupWithWrites(Protocol):
    """The interface for reading a group's id and its unfinished writes to `__consumer_offsets`, for any group type."""

    group_id: str
    writes: PendingWrites


class EventContext(TimerContext):
    """Collects the responses and records that the group coordinator produces for one request or timeout.

    It keeps these effects in order, and gives access to the time, timers and groups.
    """

    __slots__ = ("_groups", "_register", "effects", "former", "topics")

    def __init__(
        self,
        now: Now,
        config: GroupConfig,
        timers: Timers[TimerKey],
        register: Callable[[Continuation], int],
        groups: Groups,
        topics: Topics,
        former: FormerOffsets,
    ) -> None:
        super().__init__(now, config, timers)
        self.topics = topics
        self.former = former
        self._groups = groups
        self.effects: list[Effect] = []
        self._register = register

    def reply(self, token: Token, answer: Answer) -> None:
        """Respond to one waiting caller."""
        self.effects.append(Reply(token, answer))

    def timed_out(self, group: GroupWithWrites, kind: TimerKind, member_id: str, client: Client) -> None:
        """Log that a member is removed for a missed deadline, because a hung client reports nothing itself."""
        self.effects.append(TimedOut(group.group_id, member_id, client.client_id, client.client_host, kind.value))

    def holds(self, group: AnyGroup) -> bool:
        """Whether this group object is still the one registered under its id."""
        return self._groups.get(group.group_id) is group

    def present(self, group: AnyGroup) -> AnyGroup:
        """Return the group that now has this group's id, which may be of another type."""
        return self._groups.get(group.group_id, group)

    def replace(self, group: AnyGroup) -> None:
        """Register `group` under its id."""
        self._groups[group.group_id] = group

    def remove(self, group: AnyGroup) -> None:
        """Unregister the group, unless it has been replaced."""
        if self.holds(group):
            del self._groups[group.group_id]

    def append(
        self,
        group: GroupWithWrites,
        records: tuple[Record, ...],
        then: Continuation,
        producer: tuple[int, int] | None = None,
    ) -> None:
        """Request a durable write for `group`.

        In a later event `then` runs, followed by the actions that waited for this append.
        """

        def ended(context: "EventContext", fault: ErrorCode) -> None:
            group.writes.end()
            then(context, fault)
            while (due := group.writes.take_due()) is not None:
                due.resume(context)

        group.writes.begin(records)
        self.effects.append(Append(self._register(ended), records, producer))

    def after_appends(
        self, group: GroupWithWrites, resume: Callable[["EventContext"], None], refuse: Continuation
    ) -> None:
        """Run `resume` once all of the group's appends so far have completed, or `refuse` if it is unloaded first.

        ORDER: a client that commits and then fetches on one connection must see its commit, and a deletion must see
        what it deletes.
        """
        if group.writes.are_settled:
            resume(self)
        else:
            group.writes.postpone(resume, refuse)

    def append_group(self, group: Group, value: GroupValue | None, then: Continuation | None = None) -> None:
        """Write a generation, record it as durable when it is, and then call `then`."""

        def stored(context: "EventContext", fault: ErrorCode) -> None:
            if fault is ErrorCode.NONE:
                group.durable = value
            if then is not None:
                then(context, fault)

        self.append(group, (GroupRecord(group.group_id, value),), stored)

    def renew_session(self, group: Group, member: Member) -> None:
        """Restart the member's session timeout."""
        self.arm(group, TimerKind.SESSION, member.session_timeout_ms, member.member_id)

    def answer_join(self, group: Group, member: Member, answer: JoinAnswer) -> bool:
        """Respond to the member's waiting join; return False if it has none."""
        token = group.take_join_token(member)
        if token is None:
            return False
        self.reply(token, answer)
        return True

    def answer_sync(self, member: Member, answer: SyncAnswer) -> bool:
        """Respond to the member's waiting sync; return False if it has none."""
        token, member.sync_token = member.sync_token, None
        if token is None:
            return False
        self.reply(token, answer)
        return True

    def await_join(self, group: Group, member: Member, token: Token) -> None:
        """Make the member wait for the join phase.

        An earlier join that it abandoned gets a response, to unblock its connection.
        """
        self.answer_join(group, member, JoinAnswer(error=ErrorCode.REBALANCE_IN_PROGRESS, member_id=member.member_id))
        group.await_join(member, token)


def when_all_ended(count: int, then: Continuation) -> Continuation:
    """Return a callback for each of `count` appends that calls `then` after the last, with the first error, if any."""
    faults: list[ErrorCode] = []

    def ended(context: EventContext, fault: ErrorCode) -> None:
        faults.append(fault)
        if len(faults) == count:
            then(context, next((each for each in faults if each is not ErrorCode.NONE), ErrorCode.NONE))

    return ended
