"""The relay core's configuration, its state for each link and stream, and the interfaces through which it does I/O.

No implementation of these interfaces may call back into the core before it returns.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol

from automq_broker.relay.core.allowance import RateMeter
from automq_broker.relay.core.messages import Buffer, Message
from automq_broker.relay.core.round_trips import RoundTrips

WINDOW_BYTES_MIN: Final = 64 << 10
POLL_S: Final = 0.05
"""The interval at which the core checks whether a full send buffer has drained."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RelayConfig:
    """The limits and intervals of one relay. `settings.sections.relay` explains them."""

    batch_interval_s: float
    bucket_timeout_s: float
    direct_bytes_per_s: int
    memory_bytes: int
    object_bytes: int = 8 << 20


class Socket(Protocol):
    """The interface to the local end of a stream: a connection to a client or to this relay's broker."""

    def write(self, data: Buffer) -> None:
        """Send bytes, and buffer a copy of those that the connection cannot take yet.

        A view would keep a whole range of an object in memory for as long as this one stream stalls.
        """

    def unsent_bytes(self) -> int:
        """Return the size of that buffer."""

    def set_reading(self, is_reading: bool) -> None:
        """Pause or resume reading."""

    def close(self) -> None:
        """Close the connection, and drop the buffer."""


class Wire(Protocol):
    """The interface to the ordered, authenticated connection to another relay."""

    def send(self, message: Message) -> None:
        """Send a message, and buffer it if necessary."""

    def unsent_bytes(self) -> int:
        """Return the size of that buffer."""


class Objects(Protocol):
    """The interface to the bucket. Each request ends with one call of `done`, possibly much later."""

    def put(self, key: str, segments: Sequence[Buffer], done: Callable[[bool], None]) -> None:
        """Store an object, and report whether that is known to have succeeded."""

    def get(self, key: str, start: int, end: int, done: Callable[[Buffer | None], None]) -> None:
        """Read a range of an object, and report its bytes, or None after any error."""

    def delete(self, key: str) -> None:
        """Delete an object soon, if it exists."""


class Timer(Protocol):
    """The interface to monotonic time, in seconds."""

    def now(self) -> float:
        """Return the current time."""

    def wake_by(self, when: float) -> None:
        """Call `Switch.tick` at this time or earlier. One call satisfies all earlier requests."""


@dataclass(slots=True, eq=False)
class RelayLink:
    """The state of the connection to one other relay."""

    wire: Wire
    next_stream_id: int
    """One end uses odd ids and the other even ones. Ids are never reused, so late bytes cannot reach a newer stream."""

    streams: dict[int, "Stream"] = field(default_factory=dict)
    window: int = WINDOW_BYTES_MIN
    """The other relay's last `Window`."""

    is_fallback: bool = False
    """Whether the last object for this link failed, so that all bytes are sent on the link until a probe succeeds."""


@dataclass(slots=True, eq=False)
class Stream:
    """The state of one client connection at one of its two relays."""

    stream_id: int
    link: RelayLink
    socket: Socket
    meter: RateMeter
    round_trips: RoundTrips
    client: tuple[str, int] | None
    """The client's host and port at the broker's relay; None at the client's."""
    is_limited_there: bool = False
    """The other relay's last `Limited`."""

    sent: int = 0
    """The bytes read from the socket."""
    consumed_there: int = 0
    """How many of them the other relay's socket has accepted."""

    written: int = 0
    """The bytes written to the socket."""
    consumed: int = 0
    """How many of them the socket has accepted."""
    reported: int = 0
    """The last value of `consumed` that was sent to the other relay."""
    early: list[tuple[int, int, Buffer]] = field(default_factory=list)
    """A heap of (offset, arrival number, bytes) that wait for earlier bytes."""
    early_bytes: int = 0
    held_bytes: int = 0
    """This stream's part of `Inbox.held_bytes`."""
    progressed_at: float = 0.0
    length: int | None = None
    """The number of bytes after which the socket is closed; None while the other end is open."""
    is_ended: bool = False
