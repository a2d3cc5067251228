"""Limits the time that a reconcile spends on slow Kubernetes writes, however many of them a webhook delays.

Writes in one group, such as those of one kind, tend to hang together. Once a group has used its time budget, its other
writes are postponed, and later reconciles continue where this one stopped. Writes that were not requested in the
previous reconcile have a separate budget, so they do not queue behind hundreds that hang. Fast writes never count,
whether they succeed or fail.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final

from automq_operator.kube import KubeError, UnavailableError
from automq_operator.loop import StepFailedError

_SLOW_S: Final = 1.0
_BUDGET_S: Final = 5.0
_NEVER: Final = float("-inf")


@dataclass(slots=True)
class _Group:
    """Tracks the time spent and the backoff for one group of Kubernetes writes, such as all writes of one kind."""

    requested: set[str] = field(default_factory=set)
    requested_before: set[str] = field(default_factory=set)
    slow: set[str] = field(default_factory=set)
    """The writes that were slow in this reconcile."""
    served: set[str] = field(default_factory=set)
    """The writes that were slow in earlier reconciles. They wait until all others have been tried."""
    spans: dict[bool, tuple[float, float]] = field(default_factory=dict)
    """The start of the first and the end of the last slow write in this reconcile, for new writes (True) and for the
    others.
    """
    is_cut_off: bool = False
    rests_until: float = _NEVER
    why: str = ""

    def begin_round(self) -> None:
        self.served = (self.served | self.slow) & self.requested if self.is_cut_off else set()
        self.requested_before, self.requested, self.slow, self.spans, self.is_cut_off = (
            self.requested,
            set(),
            set(),
            {},
            False,
        )

    def admits(self, name: str, now: float) -> bool:
        self.requested.add(name)
        if name in self.served:
            return False
        is_new = name not in self.requested_before
        first, last = self.spans.get(is_new, (now, now))
        is_over = last - first >= _BUDGET_S or (not is_new and now < self.rests_until)
        self.is_cut_off |= is_over
        return not is_over

    def note_slow(self, name: str, began_at: float, now: float, failure: str) -> None:
        is_new = name not in self.requested_before
        self.spans[is_new] = self.spans.get(is_new, (began_at, now))[0], now
        self.slow.add(name)
        self.why = failure or "the API server is slow"


class WriteScheduler:
    """Postpones slow Kubernetes writes to later reconciles, so that they cannot block the operator's other work.

    A write is postponed if its group has used its time budget or is backing off.

    After a slow failure, a group backs off for `rest_factor` times the write's duration, added to the latest backoff of
    any group. The first success after a backoff ends all backoffs, because they add up to minutes and usually share one
    cause.
    """

    def __init__(self, clock: Callable[[], float], rest_factor: float = 0.0) -> None:
        self._clock = clock
        self._rest_factor = rest_factor
        self._groups: dict[str, _Group] = {}

    def begin_round(self) -> None:
        """Reset every group's time budget for a new reconcile."""
        for each in self._groups.values():
            each.begin_round()

    @contextmanager
    def take(self, group_name: str, name: str) -> Iterator[None]:
        """Wrap one write. Raises UnavailableError if the write is postponed."""
        group, began_at, failure = self._groups.setdefault(group_name, _Group()), self._clock(), ""
        if not group.admits(name, began_at):
            raise UnavailableError(f"postponed because writes of this kind hang: {group.why}")
        try:
            yield
        except (KubeError, StepFailedError) as error:
            failure = str(error)
            raise
        else:
            if _NEVER < group.rests_until <= began_at:
                for each in self._groups.values():
                    each.rests_until = _NEVER
        finally:
            if (now := self._clock()) - began_at >= _SLOW_S:
                group.note_slow(name, began_at, now, failure)
                if failure and now >= group.rests_until:
                    last = max(now, *(each.rests_until for each in self._groups.values()))
                    group.rests_until = last + self._rest_factor * (now - began_at)
