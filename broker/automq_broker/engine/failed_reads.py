"""Reads that met a lost or damaged object a moment ago. Fetches are told the same without another look.

Java's consumer asks again at once. Each of its answers would wait for several GETs, with the records of all other partitions,
and add an error to the log.
"""

import asyncio
from collections import OrderedDict
from typing import Final

from automq_broker.engine.overdue_reads import Position

FAILED_S: Final = 5.0
"""So long a failure counts, for share fetches too."""

_POSITIONS_MAX: Final = 50_000


class FailedReads:
    """Those of one broker."""

    def __init__(self) -> None:
        self._kept_until: OrderedDict[Position, float] = OrderedDict()

    def next_look_at(self, position: Position) -> float | None:
        """In the loop's time; None unless it is too early for another look."""
        now = asyncio.get_running_loop().time()
        while self._kept_until and next(iter(self._kept_until.values())) <= now:
            self._kept_until.popitem(last=False)
        return self._kept_until.get(position)

    def note(self, position: Position) -> None:
        """A read has ended with KAFKA_STORAGE_ERROR."""
        self._kept_until.setdefault(position, asyncio.get_running_loop().time() + FAILED_S)
        if len(self._kept_until) > _POSITIONS_MAX:
            self._kept_until.popitem(last=False)


__all__ = ["FAILED_S", "FailedReads"]
