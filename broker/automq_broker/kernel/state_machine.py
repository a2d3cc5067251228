"""Defines the input and output of coordinator state machines: the current time, responses and records to write.

The outputs are called effects, and the runtime executes them.

A state machine is pure and never waits. It requests durable records with `Append`, learns the outcome through the
append's ticket, and responds to each caller once with `Reply`.
"""

from dataclasses import dataclass
from typing import Generic, NamedTuple, TypeVar

R = TypeVar("R")

Token = object
"""An opaque handle for one waiting caller. The state machine stores it and returns it in exactly one `Reply`."""


class Now(NamedTuple):
    """The time at which a coordinator handles an event: monotonic time for deadlines, and wall-clock time for records."""

    monotonic_ms: int
    wall_ms: int
    doubt_ms: int = 0
    """By how much `wall_ms` may be ahead."""

    @property
    def deletion_ms(self) -> int:
        """The time with which to compare a deadline before a deletion. See `ports.Clock`."""
        return self.wall_ms - self.doubt_ms


@dataclass(frozen=True, slots=True)
class Reply:
    """A coordinator state machine's instruction to send a response to a waiting request.

    `token` identifies the caller. Every token gets exactly one reply.
    """

    token: Token
    answer: object
    needs_log: bool = False
    """Whether the reply may be sent only after this process has confirmed that it still owns the log.

    Set it if the reply reports from memory that something is done and the caller relies on that, because another
    process may have changed the log.
    """


@dataclass(frozen=True, slots=True)
class Append(Generic[R]):
    """A coordinator state machine's instruction to write records durably to its partition of an internal topic.

    The runtime writes appends in order, and reports each `ticket` to `on_appended` in the same order.
    """

    ticket: int
    records: tuple[R, ...]
    producer: tuple[int, int] | None = None
    """The (producer id, epoch) of the transaction that the records belong to, if any."""
