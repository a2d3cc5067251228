"""A rescue keeps restore points with their objects, and does not bring back the records that only they hold."""

import asyncio
from dataclasses import replace

import pytest
from automq_broker.metadata import features, points
from automq_broker.objects.keys import HEAD_KEY, POINTS_PREFIX
from fakes.engine.engine_world import ENGINE_CONFIG, World
from fakes.virtual_time import LoopClock, run_virtual
from unit_broker.cluster_jobs.test_point_taker import ANY_NUMBER, assert_complete, take, trim, verified, write
from unit_broker.engine.cleaner.cleaner_support import opened, read
from unit_broker.offline.rescue.holes_support import rescued


@pytest.mark.parametrize("remains", ["whole", "older", "nothing"])
def test_points_survive_a_rescue_and_the_next_sweep(remains):
    async def scenario():
        world = World()
        async with world.life() as life:
            await write(life, b"only in the first point")
            older_head = world.store.data(HEAD_KEY)
            await take(life, keep_ms=10**7)
            await write(life, b"in no point")
            await trim(life)
            await write(life, b"live")
            await asyncio.sleep(900)
            await take(life, keep_ms=1000)
        if remains == "older":
            world.store.plant(HEAD_KEY, older_head)
        elif remains == "nothing":
            world.store.objects = {key: each for key, each in world.store.objects.items() if "meta/" not in key}
        plan = await rescued(world.store, [life.device], now_ms=LoopClock().now_ms())
        assert any("2 restore points stay" in note for note in plan.notes)
        if remains == "nothing":
            assert (plan.source, plan.losses) == ("restore point 2", ())
        async with world.life(config=replace(ENGINE_CONFIG, delete_grace_ms=0)) as life:
            (partition,) = await opened(life)
            assert [*(await read(partition)).values()] == [(None, b"live")]
            await trim(life)
            await life.running.engine.sweeper.sweep_consented(ANY_NUMBER)
            await asyncio.sleep(300)
            assert features.is_on(life.control.state, "restore.version")
            assert (await take(life)).number == 3
            assert len(world.store.keys(POINTS_PREFIX)) == len(points.confirmed(life.control.state)) == 3
            await assert_complete(world.store)
            assert (await verified(world.store)).is_clean

    run_virtual(scenario())


def test_a_damaged_point_does_not_block_a_rescue_and_a_deleted_one_stays_deleted():
    async def scenario():
        world = World()
        async with world.life() as life:
            await write(life)
            await take(life)
            await life.control.submit(points.RemovePoint(number=(await take(life)).number))
        key, _ = world.store.keys(POINTS_PREFIX)
        world.store.plant(key, b"damaged")
        plan = await rescued(world.store, now_ms=LoopClock().now_ms())
        assert (key in [each.subject for each in plan.left_out], plan.points) == (True, [])
        assert (await verified(world.store)).is_clean

    run_virtual(scenario())
