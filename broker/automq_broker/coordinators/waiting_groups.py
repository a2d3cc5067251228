"""Remembers the groups whose clients have asked this broker for a coordinator that is down.

Only a coordinator has the names of its groups, so these requests are the one source of them during its outage.
"""

from typing import Final

from automq_broker.ports import Clock

GROUPS_MAX: Final = 4096
NAME_LENGTH_MAX: Final = 255
_KEPT_S: Final = 60.0


class WaitingGroups:
    """The groups that got no coordinator in the last minute. The one that asked longest ago is dropped first."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._asked: dict[tuple[str, int], float] = {}
        """The time of the last request by group and partition of `__consumer_offsets`, oldest first."""

    def note(self, group_id: str, partition: int) -> None:
        """Record a request for a group whose partition has no leader."""
        key = group_id[:NAME_LENGTH_MAX], partition
        self._asked.pop(key, None)
        self._asked[key] = self._clock.monotonic()
        if len(self._asked) > GROUPS_MAX:
            del self._asked[next(iter(self._asked))]

    def recent(self) -> list[tuple[str, int]]:
        """Return each group with its partition."""
        since = self._clock.monotonic() - _KEPT_S
        return [key for key, at in self._asked.items() if at >= since]
