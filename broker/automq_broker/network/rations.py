"""Connections with many requests at hand share each turn of the loop.

Heartbeats, timers and the answers to all other clients need several turns. If each connection took all that it may have in
flight, two dozen producers that do not batch would make one turn last seconds.
"""

import asyncio
from collections.abc import Callable
from typing import Final

REQUESTS_PER_TURN: Final = 128
"""Some milliseconds of small requests, and still a group that is worth a write of the log."""

USUAL_IN_FLIGHT: Final = 5
"""What Kafka's clients send ahead. A connection that had nothing left at hand may take as many without asking."""


class Rations:
    """The connections that have used up theirs. Used on the loop only."""

    def __init__(self) -> None:
        self._waiting: list[Callable[[int], None]] = []

    def ask(self, go_on: Callable[[int], None]) -> None:
        """Have the loop call `go_on` with a number of requests, once it has looked at its sockets and timers."""
        self._waiting.append(go_on)
        if len(self._waiting) == 1:
            asyncio.get_running_loop().call_soon(self._deal)

    def _deal(self) -> None:
        waiting, self._waiting = self._waiting, []
        loop, ration = asyncio.get_running_loop(), max(1, REQUESTS_PER_TURN // len(waiting))
        for go_on in waiting:
            loop.call_soon(go_on, ration)  # a callback each, so that one that fails strands no other


__all__ = ["REQUESTS_PER_TURN", "USUAL_IN_FLIGHT", "Rations"]
