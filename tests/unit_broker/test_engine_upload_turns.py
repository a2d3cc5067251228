"""An upload of many small batches leaves the loop to requests in between."""

import asyncio
import dataclasses
from collections import Counter

import pytest
from automq_broker.cache.tail_blocks import Blocks
from automq_broker.objects import objects
from twins.engine_world import ENGINE_CONFIG, World
from twins.producing import batch, partitions
from twins.virtual_time import run_virtual


@pytest.mark.parametrize(("owner", "step", "count"), [(Blocks, "body", 1), (objects, "crc32c", 20)])
def test_an_object_of_many_batches_is_laid_out_over_several_turns_of_the_loop(monkeypatch, owner, step, count):
    """Tiny batches are copied together; larger ones stay where they are, and each is a step of the checksum."""
    turn, steps, original = 0, Counter(), getattr(owner, step)

    def counted(*arguments):
        steps[turn] += 1
        asyncio.get_running_loop().call_soon(next_turn)
        return original(*arguments)

    def next_turn():
        nonlocal turn
        turn += 1

    async def scenario():
        config = dataclasses.replace(ENGINE_CONFIG, block_size_bytes=4096, object_size_bytes_max=1 << 20)
        async with World().life(config=config) as life:
            (partition,) = await partitions(life)
            await asyncio.gather(*(partition.append(batch(number * count, count=count)) for number in range(3000)))
            monkeypatch.setattr(owner, step, counted)
            await life.running.engine.uploader.upload_all()
            assert [(each.start, each.end) for each in life.control.state.stream(partition.stream_id).ranges] == [
                (0, 3000 * count)
            ]

    run_virtual(scenario())
    assert steps.total() >= 3000
    assert max(steps.values()) < 600
    assert len(steps) < 12  # a turn for each block would let producers outrun the upload
