"""Limits the logins in progress, so that some always finish when thousands of clients connect at once.

Logins that all start together share the CPU of the broker, or of one client process, and can all miss their deadline.
So a listener runs a few logins at a time, and the deadlines of the others are suspended while they wait.

Connections that never log in cannot keep others out:

- A connection joins the queue only with its first bytes.
- An unfinished login continues after a short time, but no longer counts towards the limit.
- The oldest and the newest connection start alternately. The newest has most of its client's timeout left.
- While hardly any login succeeds, the limit does not apply to connections that have waited long.
"""

import asyncio
import math
from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple, Protocol

LOGIN_S: Final = 2.0
"""Seconds after which an unauthenticated socket counts as stalled. A login takes far less, even on a busy host."""

IN_PROGRESS_MAX: Final = 64

_OVERDUE_S: Final = 5.0
"""A long wait: half of the Java client's socket.connection.setup.timeout.ms."""

_SUCCESSES_MIN: Final = 16
"""The logins that must succeed within `LOGIN_S` for the limit to apply to overdue connections."""

_TICK_S: Final = 0.005
_STARTS_PER_TICK: Final = 16
"""This bounds the work of a loop iteration even for logins that finish at once."""


class LoginClient(Protocol):
    """The interface through which the login queue observes a connection and suspends its deadline."""

    principal: str | None
    is_closed: bool
    login_wait_s: float


class _Waiting(NamedTuple):
    """A connection whose login has not started, and the callback that starts it."""

    client: LoginClient
    since: float
    start: Callable[[], None]


class LoginQueue:
    """Decides when the logins of one listener start.

    It polls the logins in progress while others wait, so that requests need not report to it.
    """

    def __init__(self, monotonic: Callable[[], float], is_saturated: Callable[[], bool] = lambda: False) -> None:
        """`is_saturated` says whether started logins are waiting for the broker, so that more would not help."""
        self._monotonic = monotonic
        self._is_saturated = is_saturated
        self._started_at: dict[LoginClient, float] = {}
        self._waiting: deque[_Waiting] = deque()
        self._succeeded_at = deque([-math.inf], _SUCCESSES_MIN)
        self._takes_oldest = False
        self._starts_left = _STARTS_PER_TICK
        self._is_ticking = False

    def admits(self, client: LoginClient, start: Callable[[], None]) -> bool:
        """Return whether a login may start now. If not, the loop calls `start` later, unless the client has closed."""
        now = self._monotonic()
        if not self._is_ticking:
            self._tick()
            self._schedule_tick()
        if self._starts_left and not self._waiting and len(self._started_at) < IN_PROGRESS_MAX:
            self._starts_left -= 1
            self._started_at[client] = now
            return True
        client.login_wait_s = math.inf
        self._waiting.append(_Waiting(client, now, start))
        return False

    def _forget_ended(self, now: float) -> None:
        for client, started_at in list(self._started_at.items()):
            if client.is_closed or client.principal is not None or now - started_at > LOGIN_S:
                del self._started_at[client]
                if client.principal is not None:
                    self._succeeded_at.append(now)

    def _tick(self) -> None:
        loop, now = asyncio.get_running_loop(), self._monotonic()
        self._forget_ended(now)
        self._is_ticking, self._starts_left = False, _STARTS_PER_TICK
        while self._starts_left and (chosen := self._take_next(now)) is not None:
            self._starts_left -= 1
            if not chosen.client.is_closed:
                chosen.client.login_wait_s = now - chosen.since
                loop.call_soon(chosen.start)
        if self._waiting:
            self._schedule_tick()

    def _schedule_tick(self) -> None:
        self._is_ticking = True
        asyncio.get_running_loop().call_later(_TICK_S, self._tick)

    def _take_next(self, now: float) -> _Waiting | None:
        while self._waiting and self._waiting[0].client.is_closed:
            self._waiting.popleft()
        if not self._waiting:
            return None
        if len(self._started_at) < IN_PROGRESS_MAX:
            self._takes_oldest = not self._takes_oldest
            chosen = self._waiting.popleft() if self._takes_oldest else self._waiting.pop()
            self._started_at[chosen.client] = now
            return chosen
        is_stalled = now - self._succeeded_at[0] > LOGIN_S and not self._is_saturated()
        return self._waiting.popleft() if is_stalled and now - self._waiting[0].since > _OVERDUE_S else None
