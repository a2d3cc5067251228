"""The log cleaner rests beside producers, as long as it stays well ahead of them."""

import asyncio
from dataclasses import replace
from random import Random

import pytest
from twins.engine_world import World
from twins.helpers import Helper
from twins.virtual_time import run_virtual
from unit_broker.test_engine_cleaner import SMALL, last_of, opened, put, read, upload

WORK_S = 0.1


@pytest.mark.parametrize(
    ("value_bytes", "slowdown"), [(0, 1), (1, 4), (3000, 1)], ids=["no producer", "a trickle", "as fast as the cleaner"]
)
def test_a_pass_takes_longer_beside_producers_unless_it_would_fall_behind(monkeypatch, value_bytes, slowdown):
    call, worked = Helper.call, []

    async def slow(helper, *arguments):
        worked.append(WORK_S)
        await asyncio.sleep(WORK_S)
        return await call(helper, *arguments)

    monkeypatch.setattr(Helper, "call", slow)

    async def scenario():
        async with World().life(config=replace(SMALL, block_size_bytes=4096)) as life:
            (table,), (other,) = await opened(life), await opened(life, name="other", cleanup_policy="delete")
            rng, loop = Random(1), asyncio.get_running_loop()
            written = [{b"%d" % (number % 5): rng.randbytes(5000)} for number in range(20)]
            for values in written:
                await put(life, table, values)
            await upload(life)
            began, look = loop.time(), asyncio.ensure_future(life.running.engine.cleaner.look())
            while not look.done():
                if value_bytes:
                    await put(life, other, {b"k": rng.randbytes(value_bytes)})
                await asyncio.sleep(WORK_S / 2)
            assert look.result() == 1
            assert (loop.time() - began) / sum(worked) == pytest.approx(slowdown, rel=0.2)
            assert await read(table) == last_of(written)

    run_virtual(scenario())
