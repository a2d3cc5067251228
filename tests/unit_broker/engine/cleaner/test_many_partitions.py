"""The log cleaner must not block the event loop when thousands of compacted partitions have a range per upload."""

import asyncio
from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest
from automq_broker.engine.cleaner import dirty_range, object_split
from automq_broker.metadata import tables
from fakes.engine.engine_world import Life, World
from fakes.virtual_time import run_virtual
from unit_broker.engine.cleaner.cleaner_support import HOUR_S, opened, put, upload

PARTITIONS, UPLOADS = 8, 10


async def trickled(life: Life) -> None:
    partitions = await opened(life, PARTITIONS, segment_ms=str(HOUR_S * 1000))
    for _ in range(UPLOADS):
        await asyncio.gather(*(put(life, each, {b"k": b"v"}) for each in partitions))
        await upload(life)


@pytest.mark.thorough
def test_a_split_is_planned_in_a_worker(monkeypatch: pytest.MonkeyPatch) -> None:
    """It takes more than a second for an hour of 2 000 partitions."""
    given = []

    async def scenario() -> None:
        async with World().life() as life:
            await trickled(life)
            await asyncio.sleep(HOUR_S)
            workers = life.running.engine.outside.workers
            monkeypatch.setattr(workers, "run", lambda *call, run=workers.run: given.append(call[0]) or run(*call))
            assert await life.running.engine.cleaner.run_once() == PARTITIONS
            assert object_split.plan_apart in given

    run_virtual(scenario())


def test_round_yields_to_the_loop_in_proportion_to_the_ranges_it_scans(monkeypatch: pytest.MonkeyPatch) -> None:
    """A hundred partitions with a hundred ranges each take a tenth of a second in every round."""
    turns: list[None] = []
    ranges_in = Counter[int]()

    def counted(*arguments: Any, make: Callable[..., Any] = tables._range_row) -> Any:
        ranges_in[len(turns)] += 1
        asyncio.get_running_loop().call_soon(turns.append, None)
        return make(*arguments)

    async def scenario() -> None:
        async with World().life() as life:
            await trickled(life)
            cleaner = life.running.engine.cleaner
            await cleaner.run_once()
            monkeypatch.setattr(tables, "_range_row", counted)
            assert await cleaner.run_once() == 0
            assert max(ranges_in.values()) < 2 * UPLOADS

    monkeypatch.setattr(dirty_range, "_RANGES_AT_ONCE", UPLOADS)
    run_virtual(scenario())
