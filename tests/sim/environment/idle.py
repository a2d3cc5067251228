"""Lets minutes without clients pass at little cost.

An idle leader sends its follower four requests a second, which would take most of a seed's real time. Both sides count
silence in ticks, so they behave the same when all ticks are longer.
"""

import asyncio
from contextlib import ExitStack
from unittest.mock import patch

from automq_broker.engine.copies import feed, leader, store
from automq_broker.engine.lifecycle import copy_takeover

_LONG_TICK_S = 2.5
"""Less than the silence after which a follower begins a takeover, because the ticks do not all change at once."""
_SETTLE_S = 20.0


async def idle(seconds: float) -> None:
    """Sleep. After the first seconds and until the last ones, the ticks of leaders and followers are long."""
    long_s = max(0.0, seconds - _SETTLE_S - _LONG_TICK_S)
    await asyncio.sleep(min(seconds, _SETTLE_S))
    with ExitStack() as patches:
        for module in (leader, feed, store, copy_takeover):
            patches.enter_context(patch.object(module, "TICK_S", _LONG_TICK_S))
        await asyncio.sleep(long_s)
    await asyncio.sleep(max(0.0, seconds - _SETTLE_S - long_s))
