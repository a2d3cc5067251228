"""The entry point of the relay core: opens and closes streams, dispatches messages and controls how fast sockets are read."""

from typing import Final

from automq_broker.relay.core.allowance import stream_meter
from automq_broker.relay.core.inbox import Inbox
from automq_broker.relay.core.messages import (
    Buffer,
    Close,
    Consumed,
    Data,
    Fetched,
    Limited,
    Message,
    Open,
    Stored,
    Window,
)
from automq_broker.relay.core.model import POLL_S, Objects, RelayConfig, RelayLink, Socket, Stream, Timer, Wire
from automq_broker.relay.core.outbox import Outbox
from automq_broker.relay.core.round_trips import RoundTrips

READ_BYTES_MAX: Final = 1 << 20
_READ_BYTES_MIN: Final = 4 << 10
_WIRE_BYTES_MIN: Final = 256 << 10


class Switch:
    """Connects one relay's sockets with its links. The I/O shell reports every event to it."""

    def __init__(self, config: RelayConfig, objects: Objects, timer: Timer, key_prefix: str) -> None:
        half = config.memory_bytes // 2
        self._timer = timer
        self._outgoing_limit_bytes = half
        self._wire_limit_bytes = half // 4
        self.outbox = Outbox(config, objects, timer, key_prefix, self._object_limit_bytes)
        self.inbox = Inbox(objects, timer, half, self.end)
        self._links: dict[RelayLink, None] = {}
        self._paused: dict[Stream, None] = {}
        self._window = self.inbox.window
        self._may_go_direct = config.direct_bytes_per_s > 0
        self.stream_count = 0
        self.limited: dict[Stream, None] = {}
        """The streams that go direct because they are limited by round trips."""

    # --- links ----------------------------------------------------------------------------------------------------

    def link_opened(self, wire: Wire, *, is_caller: bool) -> RelayLink:
        """Register a connection to another relay. `is_caller` must be true at exactly one end."""
        link = RelayLink(wire, next_stream_id=1 if is_caller else 2)
        self._links[link] = None
        wire.send(Window(self._window))
        return link

    def link_closed(self, link: RelayLink) -> None:
        """Close a link's streams, each after the bytes that have arrived without a gap."""
        del self._links[link]
        self.outbox.forget(link)
        streams = list(link.streams.values())
        link.streams.clear()
        for stream in streams:
            self.inbox.drop_early(stream)
            self._other_end_closed(stream, stream.written)

    def received(self, link: RelayLink, message: Message) -> None:
        """Handle a message from another relay. The shell handles `Open` by calling `accept`."""
        match message:
            case Data(stream_id, offset, payload) if stream_id in link.streams:
                self.inbox.deliver(link.streams[stream_id], offset, payload)
            case Consumed(stream_id, length) if stream_id in link.streams:
                self._consumed(link.streams[stream_id], length)
            case Close(stream_id, length) if stream_id in link.streams:
                self._other_end_closed(link.streams[stream_id], length)
            case Limited(stream_id, is_limited) if stream_id in link.streams:
                link.streams[stream_id].is_limited_there = is_limited
                self._list_if_limited(link.streams[stream_id])
            case Stored():
                self.inbox.fetch(link, message)
            case Fetched():
                self.outbox.fetched(link, message)
            case Window(size):
                link.window = size

    # --- sockets --------------------------------------------------------------------------------------------------

    def open(self, link: RelayLink, socket: Socket, listener: str, host: str, port: int) -> Stream:
        """Start a stream from a client at `host` and `port` to a listener of the broker at the other end of `link`."""
        stream_id = link.next_stream_id
        link.next_stream_id += 2
        link.wire.send(Open(stream_id, listener, host, port))
        return self._register(link, stream_id, socket, None)

    def accept(self, link: RelayLink, request: Open, socket: Socket) -> Stream:
        """Register the socket of a stream that the other relay has opened."""
        return self._register(link, request.stream_id, socket, (request.host, request.port))

    def read_size(self, stream: Stream) -> int:
        """Return the most bytes that the next read from a stream's socket may take."""
        return max(_READ_BYTES_MIN, min(READ_BYTES_MAX, self._room(stream)))

    def read(self, stream: Stream, data: Buffer) -> None:
        """Forward bytes from a stream's socket. They must not change afterwards."""
        if stream.length is not None or stream.is_ended:
            return
        if self._may_go_direct:
            self._follow_round_trips(stream, len(data))
        self.outbox.send(stream, data)
        if self._room(stream) <= 0:
            self._paused[stream] = None
            stream.socket.set_reading(False)
            self._timer.wake_by(self._timer.now() + POLL_S)

    def end(self, stream: Stream) -> None:
        """Close a stream's socket, or note that it has closed. The bytes read from it are still delivered."""
        if stream.is_ended:
            return
        stream.is_ended = True
        self.stream_count -= 1
        stream.link.streams.pop(stream.stream_id, None)
        self._paused.pop(stream, None)
        self.limited.pop(stream, None)
        self.inbox.forget(stream)
        stream.socket.close()
        if stream.length is None:
            stream.link.wire.send(Close(stream.stream_id, stream.sent))

    # --- the whole relay ------------------------------------------------------------------------------------------

    def tick(self) -> None:
        """Do everything that depends on time or on buffers that drain."""
        self.outbox.tick()
        self.inbox.tick()
        window = self.inbox.window
        if not self._window * 3 // 4 < window < self._window * 5 // 4:
            self._window = window
            for link in self._links:
                link.wire.send(Window(window))
        for stream in list(self._paused):
            self._resume_if_possible(stream)
        if self._paused:
            self._timer.wake_by(self._timer.now() + POLL_S)

    def stop(self) -> None:
        """Send everything that was read on the links, and close all streams."""
        self.outbox.flush_directly()
        for link in self._links:
            for stream in list(link.streams.values()):
                self.end(stream)

    @property
    def outgoing_bytes(self) -> int:
        """The bytes that wait for the bucket, for a confirmation or for a link."""
        return self.outbox.held_bytes + self._wire_bytes()

    @property
    def incoming_bytes(self) -> int:
        """The bytes that are being read from the bucket or wait for their socket."""
        return self.inbox.held_bytes + self.inbox.get_bytes

    def _register(self, link: RelayLink, stream_id: int, socket: Socket, client: tuple[str, int] | None) -> Stream:
        now = self._timer.now()
        round_trips = RoundTrips(now, is_client=client is None)
        stream = link.streams[stream_id] = Stream(stream_id, link, socket, stream_meter(now), round_trips, client)
        self.stream_count += 1
        return stream

    def _consumed(self, stream: Stream, length: int) -> None:
        if stream.sent - stream.consumed_there >= stream.link.window:  # this window limits a stream like a client's own
            stream.round_trips.replied(self._timer.now())
        stream.consumed_there = length
        self._resume_if_possible(stream)

    def _follow_round_trips(self, stream: Stream, size: int) -> None:
        was_limited = stream.round_trips.is_limited
        stream.round_trips.sending(size, self._timer.now())
        if stream.round_trips.is_limited != was_limited:
            stream.link.wire.send(Limited(stream.stream_id, not was_limited))
            self._list_if_limited(stream)

    def _list_if_limited(self, stream: Stream) -> None:
        if stream.round_trips.is_limited or stream.is_limited_there:
            self.limited[stream] = None
        else:
            self.limited.pop(stream, None)

    def _wire_bytes(self) -> int:
        return sum(link.wire.unsent_bytes() for link in self._links)

    def _object_limit_bytes(self) -> int:
        """Return the memory that the links leave for objects. Failed objects can fill the links beyond their share."""
        return self._outgoing_limit_bytes - max(self._wire_limit_bytes, self._wire_bytes())

    def _room(self, stream: Stream) -> int:
        """Return how many more bytes the stream's window and its link's buffer can take now."""
        if self._timer.now() < stream.round_trips.paused_until:
            return 0
        link = stream.link
        share = max(_WIRE_BYTES_MIN, self._wire_limit_bytes // max(1, len(self._links)))
        return min(link.window - (stream.sent - stream.consumed_there), share - link.wire.unsent_bytes())

    def _resume_if_possible(self, stream: Stream) -> None:
        if stream in self._paused and (stream.length is not None or self._room(stream) > 0):
            del self._paused[stream]
            stream.socket.set_reading(True)

    def _other_end_closed(self, stream: Stream, length: int) -> None:
        stream.length = length
        # Keep reading and discarding: closing a socket with unread bytes resets it, which may drop the last bytes written.
        self._resume_if_possible(stream)
        self.inbox.update(stream)
