"""How the log cleaner makes way for producers: a low priority alone does not keep their requests from queueing behind it."""

from collections.abc import Callable

from automq_broker.ports import Clock

_RESTS_PER_WORK = 3.0
_REST_S_MAX = 1.0

_READ_PER_APPENDED = 4
"""It rests only while it reads so much faster than records come: a pass over a half dirty log reads three bytes per new one."""


class CleanerRests:
    """`appended_bytes` counts all that was appended on this broker."""

    def __init__(self, clock: Clock, appended_bytes: Callable[[], int]) -> None:
        self._clock = clock
        self._appended_bytes = appended_bytes
        self._looked = clock.monotonic(), appended_bytes()
        # Read beyond what keeping up asks for. Counted in bytes, so that all the time between pieces is paid for.
        self._lead_bytes = 0
        self.is_making_way = False
        """Whether the last piece was followed by a rest."""

    def begin(self) -> None:
        """Passes begin, one behind the other: what came while none was due is nothing to catch up with."""
        self._looked, self._lead_bytes = (self._clock.monotonic(), self._appended_bytes()), 0

    def after(self, size_bytes: int, worked_s: float) -> float:
        """How long to rest behind a piece that took so long."""
        now, total = self._clock.monotonic(), self._appended_bytes()
        (since, before), self._looked = self._looked, (now, total)
        owed_bytes = _READ_PER_APPENDED * (total - before)
        self._lead_bytes += size_bytes - owed_bytes
        rest_s = 0.0
        if owed_bytes:
            lead_s = (now - since) * self._lead_bytes / owed_bytes
            rest_s = max(0.0, min(_RESTS_PER_WORK * worked_s, lead_s, _REST_S_MAX))
        self.is_making_way = rest_s > 0
        return rest_s


__all__ = ["CleanerRests"]
