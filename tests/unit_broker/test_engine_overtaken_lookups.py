"""Lookups by time whose batches go to the bucket while they search."""

import asyncio

import pytest
from automq_broker.engine import timestamps
from automq_broker.wire.records import Record, encode_batch
from twins.engine_world import World
from twins.group_broker import story
from twins.moves_world import Cluster, one_batch
from unit_broker.test_engine_cleaner import opened, upload
from unit_broker.test_engine_moves_in_flight import PACED

COUNT = 300


@pytest.mark.parametrize("is_tail_left", [True, False])
@story
async def test_a_lookup_follows_batches_that_leave_the_tail_before_it_reaches_them(is_tail_left) -> None:
    """Recovered batches leave the tail with their upload; the one that is appended behind them stays."""
    batches = [encode_batch([Record(timestamp=each, value=b"v")]) for each in range(COUNT + 1)]
    async with (world := World()).life() as life:
        (partition,) = await opened(life, cleanup_policy="delete", retention_ms="-1")
        await asyncio.gather(*map(partition.append, batches[:-1]))
    async with world.life() as life:
        (partition,) = await opened(life)
        if is_tail_left:
            await partition.append(batches[-1])
        engine, lookups = life.running.engine, []
        store = engine.uploader.writer.store

        async def store_and_look(*arguments):
            row = await store(*arguments)
            lookups.append(asyncio.create_task(engine.timestamps.first_at_or_after(partition, COUNT - 1)))
            return row

        with pytest.MonkeyPatch.context() as monkeypatch:
            monkeypatch.setattr(timestamps, "_SUMMARIES_AT_ONCE", 1)
            monkeypatch.setattr(engine.uploader.writer, "store", store_and_look)
            await upload(life)
            assert [found.offset for found in await asyncio.gather(*lookups)] == [COUNT - 1]


@story
async def test_a_lookup_passes_over_a_batch_that_is_not_durable_yet() -> None:
    async with Cluster().running() as cluster:
        node = await cluster.start(1, config=PACED)
        await node.serves(await cluster.make_topic("t", 2, 1))
        engine = node.running.engine
        await engine.partition("t", 1).append(one_batch(b"begins the interval"))
        in_flight = engine.partition("t", 0).append(one_batch(b"in flight"))
        assert await engine.timestamps.first_at_or_after(engine.partition("t", 0), 0) is None
        assert not in_flight.done()
