"""The sending half of a relay: collects the bytes of all streams into objects, with one range for each link.

The bytes stay in memory until the other relay confirms that it has read its range. If the PUT or the GET fails, or both
together take too long, they are sent on the link instead, and so are all later bytes for that link. A tiny probe object
then shows when the bucket works again, so that an outage delays the clients only once.
"""

import itertools
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from crc32c import crc32c

from automq_broker.relay.core.allowance import Allowance
from automq_broker.relay.core.messages import Buffer, Data, Fetched, Stored
from automq_broker.relay.core.model import Objects, RelayConfig, RelayLink, Stream, Timer

PUTS_MAX: Final = 32
"""The most PUTs in flight."""

BUCKET, DIRECT, FALLBACK, LIMITED = "bucket", "direct", "fallback", "limited"

_PROBE_INTERVAL_S: Final = 1.0
_PROBE: Final = 0
"""The stream id of a probe. No stream has it, so the receiver discards the bytes."""


@dataclass(slots=True)
class _Piece:
    """Consecutive bytes of one stream."""

    offset: int
    chunks: list[Buffer] = field(default_factory=list)
    size: int = 0


_Range = dict[int, _Piece]
"""The part of an object that is for one link, by stream id."""


@dataclass(slots=True)
class _Object:
    """An object that is being collected, written or read. `ranges` are those that are not confirmed yet."""

    ranges: dict[RelayLink, _Range] = field(default_factory=dict)
    size: int = 0
    due_at: float = float("inf")
    """When to write the object while it is being collected, and when to give up on the bucket after that."""
    is_being_put: bool = False


class Outbox:
    """Sends each stream's bytes to the other relay, through the bucket or on the link.

    `key_prefix` must be unique to this process. `limit_bytes` returns the memory that objects may take now.
    """

    def __init__(
        self, config: RelayConfig, objects: Objects, timer: Timer, key_prefix: str, limit_bytes: Callable[[], int]
    ) -> None:
        self._config = config
        self._objects = objects
        self._timer = timer
        self._limit_bytes = limit_bytes
        self._keys = (f"{key_prefix}{number}" for number in itertools.count())
        self._allowance = Allowance(config.direct_bytes_per_s, timer.now())
        self._batch = _Object()
        self._in_flight: dict[str, _Object] = {}
        self._puts = 0
        self._to_probe: dict[RelayLink, None] = {}
        self._probe_at = 0.0
        self.held_bytes = 0
        self.sent_bytes = Counter({BUCKET: 0, DIRECT: 0, FALLBACK: 0, LIMITED: 0})

    def send(self, stream: Stream, data: Buffer) -> None:
        """Send the next bytes of a stream."""
        link, offset, size = stream.link, stream.sent, len(data)
        stream.sent += size
        if stream.round_trips.is_direct or stream.is_limited_there:
            self._send_limited(stream, offset, data)
            return
        is_cheap = self._allowance.allows(stream.meter, size, self._timer.now())
        if stream.stream_id in self._batch.ranges.get(link, ()):
            # The bytes of a piece must be consecutive, and these could not be delivered before that piece anyway.
            if self._has_room(size):
                self._collect(stream, offset, data)
                return
            self._write_batch()
        if is_cheap or link.is_fallback or not self._has_room(size):
            self.sent_bytes[DIRECT if is_cheap else FALLBACK] += size
            link.wire.send(Data(stream.stream_id, offset, data))
            if link.is_fallback and not is_cheap:
                self._to_probe[link] = None
                self._timer.wake_by(self._probe_at)
        else:
            self._collect(stream, offset, data)

    def fetched(self, link: RelayLink, answer: Fetched) -> None:
        """Handle the other relay's answer about its range of an object. A late answer is ignored."""
        stored = self._in_flight.get(answer.key)
        pieces = None if stored is None else stored.ranges.pop(link, None)
        if pieces is None:
            return
        if not answer.is_intact:
            self._fall_back(link, pieces)
        elif _PROBE in pieces:
            link.is_fallback = False
            self._to_probe.pop(link, None)
        else:
            self.sent_bytes[BUCKET] += sum(piece.size for piece in pieces.values())
        self._release_if_done(answer.key)

    def tick(self) -> None:
        """Write the batch and the probe when they are due, and give up on objects that are late."""
        now = self._timer.now()
        for key in [key for key, stored in self._in_flight.items() if stored.ranges and now >= stored.due_at]:
            self._give_up(key)
        if now >= self._batch.due_at:
            self._write_batch()
        if self._to_probe and now >= self._probe_at:
            self._probe_at = now + _PROBE_INTERVAL_S
            probe = _Object({link: {_PROBE: _Piece(0, [b"?"], 1)} for link in self._to_probe})
            self._to_probe.clear()
            if self._has_room(0):
                self._write(probe)
        for stored in (self._batch, *self._in_flight.values()):
            if stored.ranges:
                self._timer.wake_by(stored.due_at)
        if self._to_probe:
            self._timer.wake_by(self._probe_at)

    def forget(self, link: RelayLink) -> None:
        """Drop everything that is meant for a link that has closed."""
        self._to_probe.pop(link, None)
        self._take_from_batch(link)
        for key, stored in list(self._in_flight.items()):
            stored.ranges.pop(link, None)
            self._release_if_done(key)

    def flush_directly(self) -> None:
        """Send all unconfirmed bytes on the links now."""
        for key in list(self._in_flight):
            self._give_up(key)
        for link in list(self._batch.ranges):
            self._fall_back(link, {})

    def _has_room(self, size: int) -> bool:
        """Whether more bytes may go through the bucket. PUTs that hang keep their memory, and must not stop the traffic."""
        return self.held_bytes + size <= self._limit_bytes() and self._puts < PUTS_MAX

    def _send_limited(self, stream: Stream, offset: int, data: Buffer) -> None:
        """Send bytes on the link, after the stream's piece of the batch, which they would otherwise wait for."""
        link, batch = stream.link, self._batch
        if (piece := batch.ranges.get(link, {}).pop(stream.stream_id, None)) is not None:
            if not batch.ranges[link]:
                del batch.ranges[link]
            batch.size -= piece.size
            self.held_bytes -= piece.size
            self._send_piece(link, stream.stream_id, piece, LIMITED)
        self.sent_bytes[LIMITED] += len(data)
        link.wire.send(Data(stream.stream_id, offset, data))

    def _send_piece(self, link: RelayLink, stream_id: int, piece: _Piece, path: str) -> None:
        offset = piece.offset
        for chunk in piece.chunks:
            link.wire.send(Data(stream_id, offset, chunk))
            offset += len(chunk)
        self.sent_bytes[path] += piece.size

    def _collect(self, stream: Stream, offset: int, data: Buffer) -> None:
        batch = self._batch
        stream.round_trips.stored(len(data))
        if not batch.ranges:
            batch.due_at = self._timer.now() + self._config.batch_interval_s
            self._timer.wake_by(batch.due_at)
        piece = batch.ranges.setdefault(stream.link, {}).setdefault(stream.stream_id, _Piece(offset))
        piece.chunks.append(data)
        piece.size += len(data)
        batch.size += len(data)
        self.held_bytes += len(data)
        if batch.size >= self._config.object_bytes:
            self._write_batch()

    def _take_from_batch(self, link: RelayLink) -> _Range:
        pieces = self._batch.ranges.pop(link, {})
        size = sum(piece.size for piece in pieces.values())
        self._batch.size -= size
        self.held_bytes -= size
        return pieces

    def _write_batch(self) -> None:
        batch, self._batch = self._batch, _Object()
        if batch.ranges:
            self._write(batch)

    def _write(self, stored: _Object) -> None:
        key = next(self._keys)
        segments: list[Buffer] = []
        notices: dict[RelayLink, Stored] = {}
        start = 0
        for link, pieces in stored.ranges.items():
            crc = 0
            for piece in pieces.values():
                segments += piece.chunks
                for chunk in piece.chunks:
                    crc = crc32c(chunk, crc)
            notices[link] = Stored(key, start, crc, [(name, each.offset, each.size) for name, each in pieces.items()])
            start += sum(piece.size for piece in pieces.values())
        stored.due_at, stored.is_being_put = self._timer.now() + self._config.bucket_timeout_s, True
        self._timer.wake_by(stored.due_at)
        self._in_flight[key] = stored
        self._puts += 1
        self._objects.put(key, segments, partial(self._put_ended, key, notices))

    def _put_ended(self, key: str, notices: dict[RelayLink, Stored], is_stored: bool) -> None:
        stored = self._in_flight[key]
        stored.is_being_put = False
        self._puts -= 1
        if not is_stored:
            self._give_up(key)
            return
        for link in stored.ranges:
            link.wire.send(notices[link])
        self._release_if_done(key)

    def _give_up(self, key: str) -> None:
        stored = self._in_flight[key]
        ranges, stored.ranges = stored.ranges, {}
        for link, pieces in ranges.items():
            self._fall_back(link, pieces)
        self._release_if_done(key)

    def _fall_back(self, link: RelayLink, pieces: _Range) -> None:
        """Send a range on its link, followed by the link's part of the batch, and stop using the bucket for that link."""
        link.is_fallback = True
        for stream_id, piece in (*pieces.items(), *self._take_from_batch(link).items()):
            if stream_id != _PROBE:
                self._send_piece(link, stream_id, piece, FALLBACK)

    def _release_if_done(self, key: str) -> None:
        """Delete an object that is no longer needed. ORDER: only after its PUT, which would otherwise create it again."""
        stored = self._in_flight[key]
        if not stored.ranges and not stored.is_being_put:
            del self._in_flight[key]
            self.held_bytes -= stored.size
            self._objects.delete(key)
