"""Decides which bytes a relay sends on the link although the bucket works.

Two kinds of traffic are not worth an object. A relay with little traffic would pay more for requests than for the bytes.
And on a busy relay, connections with little traffic carry acknowledgements, fetch requests and heartbeats, for which a
trip through the bucket would double the latency and save almost nothing.
"""

from typing import Final

_QUIET_BYTES_PER_S: Final = 32 << 10


class RateMeter:
    """A token bucket that tells whether traffic stays below a rate, with bursts of up to one second's worth."""

    __slots__ = ("_at", "_rate", "_tokens")

    def __init__(self, bytes_per_s: int, now: float) -> None:
        self._rate = bytes_per_s
        self._tokens = float(bytes_per_s)
        self._at = now

    def observe(self, size: int, now: float) -> bool:
        """Count bytes, and return whether they fit. Excess bytes count too, so nothing fits while the rate is too high."""
        fits = self.take(size, now)
        if not fits:
            self._tokens = max(-self._rate / 2, self._tokens - size)
        return fits

    def take(self, size: int, now: float) -> bool:
        """Count bytes only if they fit, and return whether they do."""
        self._tokens = min(self._rate, self._tokens + (now - self._at) * self._rate)
        self._at = now
        if self._tokens < size:
            return False
        self._tokens -= size
        return True


def stream_meter(now: float) -> RateMeter:
    """Return the meter that tells whether one stream is quiet."""
    return RateMeter(_QUIET_BYTES_PER_S, now)


class Allowance:
    """One relay's limits on direct traffic."""

    def __init__(self, bytes_per_s: int, now: float) -> None:
        self._all = RateMeter(bytes_per_s, now)
        self._quiet = RateMeter(bytes_per_s, now)

    def allows(self, stream: RateMeter, size: int, now: float) -> bool:
        """Count bytes that were read from a stream, and return whether they should be sent on the link."""
        is_relay_quiet, is_stream_quiet = self._all.observe(size, now), stream.observe(size, now)
        return is_relay_quiet or (is_stream_quiet and self._quiet.take(size, now))
