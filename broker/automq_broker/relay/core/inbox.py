"""The receiving half of a relay: reads ranges of objects, puts each stream's bytes in order and writes them to its socket.

Bytes are accepted even if their socket is not being read, because one range holds the bytes of many streams. Three rules
limit the memory that slow readers take. The window of every stream shrinks as the memory fills. When little is left, the
streams that have not moved for a while are closed. And if the limit is still exceeded, the largest stream is closed.
"""

import heapq
import itertools
from collections.abc import Callable
from functools import partial
from typing import Final

from crc32c import crc32c

from automq_broker.relay.core.messages import Buffer, Consumed, Fetched, Stored
from automq_broker.relay.core.model import POLL_S, WINDOW_BYTES_MIN, Objects, RelayLink, Stream, Timer

_WINDOW_BYTES_MAX: Final = 16 << 20
_WINDOWS_IN_FREE_MEMORY: Final = 8
_REPORT_BYTES: Final = WINDOW_BYTES_MIN // 4
"""The progress that is reported to the sender. It is below the smallest window, so a waiting sender gets a report."""

_STALLED_S: Final = 10.0
_CLOSING_S: Final = 30.0
"""How long a stream whose other end has closed may wait for a reader that makes no progress."""


class Inbox:
    """Delivers the bytes that other relays send. `end` is called to close a stream."""

    def __init__(self, objects: Objects, timer: Timer, limit_bytes: int, end: Callable[[Stream], None]) -> None:
        self._objects = objects
        self._timer = timer
        self._end = end
        self._get_limit_bytes = limit_bytes // 3
        self._limit_bytes = limit_bytes - self._get_limit_bytes
        self._arrivals = itertools.count()
        self._backlogged: dict[Stream, None] = {}
        self.held_bytes = 0
        """The bytes that wait for earlier bytes or for their socket."""
        self.get_bytes = 0
        """The size of the GETs in flight."""
        self.evictions = 0

    @property
    def window(self) -> int:
        """The number of unconsumed bytes that each stream may have now."""
        share = (self._limit_bytes - self.held_bytes) // _WINDOWS_IN_FREE_MEMORY
        return max(WINDOW_BYTES_MIN, min(_WINDOW_BYTES_MAX, share))

    def fetch(self, link: RelayLink, notice: Stored) -> None:
        """Read a range of an object, or decline it if GETs that hang have used up their memory."""
        size = sum(length for _, _, length in notice.pieces)
        if self.get_bytes and self.get_bytes + size > self._get_limit_bytes:
            link.wire.send(Fetched(notice.key, False))
            return
        self.get_bytes += size
        self._objects.get(notice.key, notice.start, notice.start + size, partial(self._get_ended, link, notice, size))

    def deliver(self, stream: Stream, offset: int, data: Buffer) -> None:
        """Accept bytes of a stream, in any order and any number of times."""
        if offset + len(data) <= stream.written:
            return
        if offset > stream.written:
            data = bytes(data)  # see Socket.write
        heapq.heappush(stream.early, (offset, next(self._arrivals), data))
        stream.early_bytes += len(data)
        while stream.early and stream.early[0][0] <= stream.written:
            start, _, chunk = heapq.heappop(stream.early)
            stream.early_bytes -= len(chunk)
            if new := memoryview(chunk)[stream.written - start :]:
                stream.written += len(new)
                stream.socket.write(new)
                stream.round_trips.replied(self._timer.now())
        self.update(stream)
        while self.held_bytes > self._limit_bytes:
            self._evict(max(self._backlogged, key=lambda each: each.held_bytes))

    def update(self, stream: Stream) -> None:
        """Account for what the stream's socket has accepted, tell the sender, and end the stream if it is complete."""
        unsent = stream.socket.unsent_bytes()
        consumed = stream.written - unsent
        if consumed > stream.consumed or not stream.held_bytes:
            stream.consumed, stream.progressed_at = consumed, self._timer.now()
        self._hold(stream, unsent + stream.early_bytes)
        if stream.length is not None:
            if consumed >= stream.length:
                self._end(stream)
        elif consumed - stream.reported >= _REPORT_BYTES:
            stream.reported = consumed
            stream.link.wire.send(Consumed(stream.stream_id, consumed))

    def forget(self, stream: Stream) -> None:
        """Release the memory of a stream that has ended."""
        self.drop_early(stream)
        self._hold(stream, 0)

    @staticmethod
    def drop_early(stream: Stream) -> None:
        """Drop the bytes that wait for earlier ones."""
        stream.early.clear()
        stream.early_bytes = 0

    def tick(self) -> None:
        """Follow the sockets that have a backlog, and close those that stall for too long."""
        for stream in list(self._backlogged):
            self.update(stream)
        now = self._timer.now()
        for stream in list(self._backlogged):
            stalled_s = now - stream.progressed_at
            is_scarce = self.held_bytes > self._limit_bytes * 3 // 4
            if (is_scarce and stalled_s > _STALLED_S) or (stream.length is not None and stalled_s > _CLOSING_S):
                self._evict(stream)

    def _get_ended(self, link: RelayLink, notice: Stored, size: int, data: Buffer | None) -> None:
        self.get_bytes -= size
        if data is None or len(data) != size or crc32c(data) != notice.crc:
            link.wire.send(Fetched(notice.key, False))
            return
        link.wire.send(Fetched(notice.key, True))
        rest = memoryview(data)
        for stream_id, offset, length in notice.pieces:
            piece, rest = rest[:length], rest[length:]
            if (stream := link.streams.get(stream_id)) is not None:
                self.deliver(stream, offset, piece)

    def _hold(self, stream: Stream, size: int) -> None:
        if stream.held_bytes or size:  # the next tick follows the socket, and announces the new window
            self._timer.wake_by(self._timer.now() + POLL_S)
        self.held_bytes += size - stream.held_bytes
        stream.held_bytes = size
        if size:
            self._backlogged[stream] = None
        else:
            self._backlogged.pop(stream, None)

    def _evict(self, stream: Stream) -> None:
        self.evictions += 1
        self._end(stream)
