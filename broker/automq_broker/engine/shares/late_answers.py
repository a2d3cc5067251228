"""What probes have read, kept for the next fetch.

No cache holds what comes from a log in the bucket, and a busy block cache not for long. If the fetch read again, a bucket that
is slower than a fetch waits would deliver nothing.
"""

import asyncio
from collections.abc import Hashable
from typing import Final

from automq_broker.engine.read import ReadAnswer

ANSWERS_MAX: Final = 16
"""COST: each may have 4 MiB. The first ones stay, since fetches come to their partitions first."""

_AHEAD_MAX: Final = 12
"""Reads ahead leave the other places to reads that were late."""

KEPT_S: Final = 300.0
"""A worker may take this long between two polls, by its default `max.poll.interval.ms`."""

RESERVED_S: Final = 30.0
"""After this an answer gives its place to a new one: its workers may never come back."""


class LateAnswers:
    """Those of one broker, by what was asked for."""

    def __init__(self) -> None:
        self._kept: dict[Hashable, tuple[ReadAnswer, asyncio.TimerHandle]] = {}
        self._ahead: set[asyncio.Task[None]] = set()

    @property
    def has_room_ahead(self) -> bool:
        """Whether one more read for a later fetch would find a place here."""
        return len(self._kept) - len(self._unreserved()) + len(self._ahead) < _AHEAD_MAX

    def expect(self, probe: "asyncio.Task[None]") -> None:
        """A read ahead counts until it ends."""
        self._ahead.add(probe)
        probe.add_done_callback(self._ahead.discard)

    def size_bytes(self, asked: Hashable) -> int:
        """Of what `take` would give; 0 for nothing."""
        return self._kept[asked][0].size_bytes if asked in self._kept else 0

    def keep(self, asked: Hashable, answer: ReadAnswer) -> None:
        """Unless there are too many."""
        if asked in self._kept:
            return
        if len(self._kept) == ANSWERS_MAX and (unreserved := self._unreserved()):
            self.take(unreserved[0])
        if len(self._kept) < ANSWERS_MAX:
            self._kept[asked] = answer, asyncio.get_running_loop().call_later(KEPT_S, self.take, asked)

    def take(self, asked: Hashable) -> ReadAnswer | None:
        """It is given once."""
        if asked not in self._kept:
            return None
        answer, expiry = self._kept.pop(asked)
        expiry.cancel()
        return answer

    def _unreserved(self) -> list[Hashable]:
        """Oldest first."""
        horizon = asyncio.get_running_loop().time() + KEPT_S - RESERVED_S
        return [asked for asked, (_, expiry) in self._kept.items() if expiry.when() <= horizon]


__all__ = ["ANSWERS_MAX", "KEPT_S", "RESERVED_S", "LateAnswers"]
