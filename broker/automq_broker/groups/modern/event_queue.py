"""Queues the requests and timeouts of a consumer, share or streams group while its previous log write is in flight.

`batch` processes the queue.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from automq_broker.groups.messages import Answer
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import Steps


class Event(NamedTuple):
    """A request or timeout of a consumer, share or streams group that waits to be processed."""

    decide: Callable[[Any], Answer | Steps[Answer] | None]
    """Called with the `EventBatch`. It may raise ClientFault, but only before its first write.

    Between its steps the group's records do not change, but the topics and the batch's context may.
    """
    respond: Callable[[Any, Answer | None, ClientFault | None], None]
    """Called with the `EventContext` and the event's response or error."""


@dataclass(slots=True)
class EventQueue:
    """The requests and timeouts of a consumer, share or streams group that wait for its previous log write."""

    events: deque[Event] = field(default_factory=deque)
    is_busy: bool = False
    """Whether a batch is paused or its append is in flight."""
    is_closed: bool = False
    """Whether a group of another type replaced this group, or the partition moved."""
