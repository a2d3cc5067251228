"""Reads that the bucket did not serve while fetches waited. For a while, fetches that have other records do not wait for them.

The store may withhold one object for ever, and a consumer asks for it with every fetch. Readers of other offsets of that
partition are not touched.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Hashable
from typing import Final, NamedTuple

READS_S: Final = 3.0
"""Longer than a bucket takes that is well. What is not there by then comes with a later fetch, which takes up the same reads:
meanwhile the client hears of its other partitions, however long the bucket stays away."""

GLANCE_S: Final = 0.001
"""Enough for an overdue read to pick up what the bucket has handed out since the last fetch."""

OVERDUE_S: Final = 30.0
"""Then one fetch waits in full again: not every read can be taken up where the last fetch left it."""

_KEPT_S: Final = 2 * OVERDUE_S
_POSITIONS_MAX: Final = 50_000

Position = Hashable
"""What is read, and from which offset."""


class _Missed(NamedTuple):
    at: float
    is_repeated: bool
    """A bucket that is merely slow serves the second fetch."""


class OverdueReads:
    """Those of one broker."""

    def __init__(self) -> None:
        self._missed: OrderedDict[Position, _Missed] = OrderedDict()

    def has_any(self) -> bool:
        """False if no position is worth looking up."""
        while self._missed and _age_s(next(iter(self._missed.values()))) >= _KEPT_S:
            self._missed.popitem(last=False)
        return bool(self._missed)

    def has(self, position: Position) -> bool:
        """Whether a read of it is overdue."""
        missed = self._missed.get(position)
        return missed is not None and missed.is_repeated and _age_s(missed) < OVERDUE_S

    def missed_s(self, position: Position) -> float | None:
        """How long ago it was last noted, if it was."""
        missed = self._missed.get(position)
        return None if missed is None else _age_s(missed)

    def note(self, position: Position) -> None:
        """A fetch has waited for it as long as it may."""
        is_repeated = self._missed.pop(position, None) is not None
        self._missed[position] = _Missed(asyncio.get_running_loop().time(), is_repeated)
        if len(self._missed) > _POSITIONS_MAX:
            self._missed.popitem(last=False)

    def forget(self, position: Position) -> None:
        """It was served, or refused."""
        self._missed.pop(position, None)


def _age_s(missed: _Missed) -> float:
    return asyncio.get_running_loop().time() - missed.at


__all__ = ["GLANCE_S", "OVERDUE_S", "READS_S", "OverdueReads", "Position"]
