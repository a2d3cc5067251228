"""Processes the requests and timeouts of a consumer, share or streams group in batches, one log write at a time.

Events that arrive during an append wait in the group's queue, and are then decided in one batch. So no decision depends
on a write that may still fail, and a thousand simultaneous joins cost only a few appends. Responses are sent when the
batch's records are durable. If the write fails, the group is rolled back and each request gets the error.

A batch that takes long to decide pauses between steps. New events wait during a pause as they do during an append.
"""

from collections.abc import Callable, Generator
from functools import partial
from typing import Any, Generic

from automq_broker.groups.context import EventContext
from automq_broker.groups.messages import Answer, Pause
from automq_broker.groups.modern.base_types import ModernRecord
from automq_broker.groups.modern.event_queue import Event
from automq_broker.groups.modern.group import G, ModernGroup
from automq_broker.groups.record_values import Record
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.state_machine import Token
from automq_broker.kernel.steps import Steps
from automq_broker.wire.codes import ErrorCode

_WEIGHT_MAX = 200_000
"""The approximate size in bytes at which a batch takes no more events. Its records must fit one record batch."""
_RECORD_WEIGHT = 60

_COST_PER_PAUSE = 2000
"""The work after which a batch pauses, in the estimated microseconds of `kernel.steps`.

ORDER: it exceeds the cost of one event, so that no commit arrives between the two events that upgrade a classic group.
"""
_EVENT_COST = 100
_WEIGHT_PER_COST = 20

_REASONS = {
    ErrorCode.UNKNOWN_SERVER_ERROR: "The group's records were refused: they must fit max.message.bytes of __consumer_offsets."
}
"""Kafka has no better code for a topology, subscription or assignment that is too large."""


def request_event(
    token: Token,
    decide: "Callable[[EventBatch[Any]], Answer | Steps[Answer]]",
    refusal: Callable[[ClientFault], Answer],
) -> Event:
    """Return an event that replies to a client's request."""

    def respond(context: EventContext, answer: Answer | None, fault: ClientFault | None) -> None:
        if fault is not None:
            answer = refusal(fault)
        assert answer is not None
        context.reply(token, answer)

    return Event(decide, respond)


class EventBatch(Generic[G]):
    """A batch of one group's requests and timeouts whose records are written to `__consumer_offsets` together.

    It holds their records, their responses, and the undo log for a failed write.
    """

    def __init__(self, context: EventContext, group: G) -> None:
        self.context = context
        self.group = group
        self.records: dict[tuple[type, str], Record] = {}
        """The latest record of each key."""
        self.restore: Callable[[EventContext], None] | None = None
        """Restores the group of another type that this group replaced, if the write fails."""
        self.successor: Callable[[EventContext], None] | None = None
        """Replaces this group with one of another type, once the records are durable."""
        self._undo: list[ModernRecord] = []
        self._answers: list[tuple[Event, Answer | None, ClientFault | None]] = []
        self._weight = 0

    def write(self, record: ModernRecord) -> None:
        """Apply a record to the group, and add it to the append."""
        self._undo.append(self.group.apply(record))
        self.add_record(record)

    def add_record(self, record: Record) -> None:
        """Add a record to the append without applying it to this group."""
        key = (type(record), getattr(record, "name", ""))
        self.records.pop(key, None)
        self.records[key] = record
        self._weight += _RECORD_WEIGHT + self.group.weight(record)

    @property
    def is_over(self) -> bool:
        """Whether further events must wait for the next batch."""
        return self._weight > _WEIGHT_MAX or self.successor is not None

    def process_queue(self) -> Steps[None]:
        """Decide the group's queued events, as many as fit this batch."""
        events = self.group.inbox.events
        while events and not self.is_over:
            event, weight = events.popleft(), self._weight
            self._answers.append((event, None, None))  # the batch may fail during this event's steps
            try:
                answer = event.decide(self)
                self._answers[-1] = (event, (yield from answer) if isinstance(answer, Generator) else answer, None)
            except ClientFault as fault:
                self._answers[-1] = (event, None, fault)
            yield _EVENT_COST + (self._weight - weight) // _WEIGHT_PER_COST

    def roll_back(self) -> None:
        """Undo all changes."""
        for former in reversed(self._undo):
            self.group.apply(former)

    def respond(self, context: EventContext, refusal: ClientFault | None = None) -> None:
        """Respond to all events of the batch."""
        for event, answer, fault in self._answers:
            if refusal is None:
                event.respond(context, answer, fault)
            else:
                event.respond(context, None, refusal)


def submit(context: EventContext, group: ModernGroup, *events: Event) -> None:
    """Decide events now, or as soon as the append in flight has completed."""
    group.inbox.events.extend(events)
    if group.inbox.is_closed:
        close(context, group)
    else:
        _work(context, group)


def close(context: EventContext, group: ModernGroup, error: ErrorCode = ErrorCode.COORDINATOR_NOT_AVAILABLE) -> None:
    """Close the group's queue and fail the queued events. The batch in flight completes normally."""
    group.inbox.is_closed = True
    while group.inbox.events:
        group.inbox.events.popleft().respond(context, None, ClientFault(error))


def _work(context: EventContext, group: ModernGroup) -> None:
    inbox = group.inbox
    while inbox.events and not inbox.is_busy and not inbox.is_closed:
        batch = EventBatch(context, group)
        inbox.is_busy = True
        _advance(batch, batch.process_queue())
    if inbox.is_busy or inbox.is_closed:
        return
    if group.is_blank and group.writes.are_settled and not group.offsets.topic_names():
        context.remove(group)  # a client was refused by a group that did not exist before


def _advance(batch: EventBatch[ModernGroup], steps: Steps[None]) -> None:
    """Run a batch until it pauses, or until it is decided and its records are appended."""
    spent = 0
    for cost in steps:
        spent += cost
        if spent >= _COST_PER_PAUSE:
            batch.context.effects.append(Pause(partial(_resume, batch, steps)))
            return
    if batch.records:
        batch.context.append(batch.group, tuple(batch.records.values()), partial(_ended, batch))
    else:
        _complete(batch, batch.context, ErrorCode.NONE)


def _resume(batch: EventBatch[ModernGroup], steps: Steps[None], context: EventContext) -> None:
    batch.context = context
    if batch.group.inbox.is_closed:
        _complete(batch, context, ErrorCode.NOT_COORDINATOR)
    else:
        _advance(batch, steps)
        _work(context, batch.group)


def _ended(batch: EventBatch[ModernGroup], context: EventContext, fault: ErrorCode) -> None:
    _complete(batch, context, fault)
    _work(context, batch.group)


def _complete(batch: EventBatch[ModernGroup], context: EventContext, fault: ErrorCode) -> None:
    """Finish the batch in flight, whose append succeeded or failed."""
    group = batch.group
    group.inbox.is_busy = False
    refusal = None if fault is ErrorCode.NONE else ClientFault(fault, _REASONS.get(fault, ""))
    if refusal is not None:
        batch.roll_back()
        group.resume(context)
    put_in_place = batch.successor if refusal is None else batch.restore
    if put_in_place is not None and context.holds(group):
        close(context, group)
        put_in_place(context)
    batch.respond(context, refusal)
