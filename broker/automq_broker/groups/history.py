"""What a coordinator remembers of a group's last minutes, to explain its lag. None of it is stored."""

from collections.abc import Callable, Collection, Mapping
from statistics import median_low
from typing import Final, NamedTuple

from automq_broker.contract.lag_resource import Progress
from automq_broker.groups.record_values import CommittedOffset

_Offsets = Mapping[str, Mapping[int, CommittedOffset]]

_SNAPSHOT_EVERY_MS: Final = 20_000
_SNAPSHOTS: Final = 3
_WINDOW_MS: Final = _SNAPSHOTS * _SNAPSHOT_EVERY_MS
_DEPARTURES: Final = 20
_SAME_REBALANCE_MS: Final = 500
_PAUSES: Final = 5
_TRUSTED_PER_PAUSE_MS: Final = 120_000
"""A single long pause may have been an outage, so a long commit interval counts only once it has repeated."""


class SeenMember(NamedTuple):
    """The principal of a member's heartbeats, and the time of the first."""

    principal: str
    since_ms: int


class GroupHistory:
    """A group's earlier offsets, its members' users, and the times at which members left."""

    __slots__ = ("_pauses_ms", "_snapshots", "departures_ms", "members")

    def __init__(self) -> None:
        self._snapshots: tuple[tuple[int, _Offsets], ...] = ()
        """The offsets just before some commits, oldest first. Each commit is within _SNAPSHOT_EVERY_MS after one."""
        self._pauses_ms: tuple[int, ...] = ()
        """For each of the last commits, the age of the offset that it replaced in its first partition."""
        self.departures_ms: tuple[int, ...] = ()
        self.members: dict[str, SeenMember] = {}
        """By member id. It may include former members, and has at most twice as many entries as the group has had."""

    @property
    def commit_interval_s(self) -> float:
        """The usual time between two commits in a partition, or 0 if that is unknown."""
        pauses = self._pauses_ms
        return min(median_low(pauses), _TRUSTED_PER_PAUSE_MS * len(pauses)) / 1000 if pauses else 0.0

    def before_commit(self, now_ms: int, replaced: CommittedOffset | None, snapshot: Callable[[], _Offsets]) -> None:
        """Note the age of one offset that the commit replaces, and keep a copy of all offsets if one is due."""
        if replaced is not None:
            self._pauses_ms = (*self._pauses_ms[1 - _PAUSES :], max(0, now_ms - replaced.commit_ms))
        if not self._snapshots or not 0 <= now_ms - self._snapshots[-1][0] < _SNAPSHOT_EVERY_MS:
            self._snapshots = (*self._snapshots, (now_ms, snapshot()))[-_SNAPSHOTS:]

    def member_left(self, now_ms: int) -> None:
        """Note that a member has left or timed out. Members that leave together count once."""
        if not self.departures_ms or abs(now_ms - self.departures_ms[-1]) >= _SAME_REBALANCE_MS:
            self.departures_ms = (*self.departures_ms, now_ms)[-_DEPARTURES:]

    def member_seen(self, member_id: str, principal: str, now_ms: int, members: Collection[str]) -> None:
        """Note a heartbeat, if it is the first of one of the group's `members`."""
        if member_id not in self.members and member_id in members:
            if len(self.members) >= 2 * len(members):
                self.members = {name: each for name, each in self.members.items() if name in members}
            self.members[member_id] = SeenMember(principal, now_ms)

    def progress(self, topic: str, partition: int, value: CommittedOffset, now_ms: int) -> Progress:
        """Compare a committed offset with the earlier ones."""
        earlier = [
            (now_ms - time_ms, found.offset)
            for time_ms, offsets in self._snapshots
            if (found := offsets.get(topic, {}).get(partition)) is not None
        ]
        commit_ms = max(0, now_ms - value.commit_ms)
        still_ms = max([commit_ms, *(age_ms for age_ms, offset in earlier if offset == value.offset)])
        # The oldest copy of a group that keeps committing has this age at least, as has a leader's oldest sample.
        least_ms = _WINDOW_MS - _SNAPSHOT_EVERY_MS
        rates = (1000 * (value.offset - offset) / max(age, least_ms) for age, offset in earlier if age <= _WINDOW_MS)
        rate = 0.0 if still_ms >= least_ms else next(rates, 0.0 if still_ms >= _SNAPSHOT_EVERY_MS else None)
        return Progress(topic, partition, commit_ms / 1000, still_ms / 1000, rate)
