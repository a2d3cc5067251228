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
        self.is_making_way = False
        """Whether the last piece was followed by a rest."""

    def after(self, size_bytes: int, worked_s: float) -> float:
        """How long to rest behind a piece that took so long."""
        now, total = self._clock.monotonic(), self._appended_bytes()
        (since, before), self._looked = self._looked, (now, total)
        rest_s = 0.0
        if total > before:
            keeping_up_s = (now - since) * size_bytes / (_READ_PER_APPENDED * (total - before))
            rest_s = max(0.0, min(_RESTS_PER_WORK * worked_s, keeping_up_s - worked_s, _REST_S_MAX))
        self.is_making_way = rest_s > 0
        return rest_s


__all__ = ["CleanerRests"]
