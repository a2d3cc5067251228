"""Tests the engine on an S3 WAL: paced group commits, outages, accepted losses, and switching from and to a disk."""

import asyncio
from dataclasses import replace

import pytest
from automq_broker.assembly.config import engine_config
from automq_broker.contract.offset_gaps import GAP_OFFSETS
from automq_broker.engine.lifecycle import startup as engine_start
from automq_broker.kernel.errors import Fenced, Refused
from automq_broker.objects.keys import WAL_PREFIX, parse_wal_segment_key, wal_claim_key
from automq_broker.settings import load_settings
from automq_broker.settings.sources import ConfiguredValue
from fakes.engine.engine_world import ENGINE_CONFIG, World
from fakes.engine.moves_world import Cluster, in_cluster, one_batch
from fakes.storage.memory_bucket import Faults
from fakes.virtual_time import run_virtual
from unit_broker.engine.wal.wal_support import TOPIC, appending, topic

OF_BULKS = engine_config(load_settings(environment={"AUTOMQ_S3_WAL_PATH": "s3"}))
PACED = replace(
    ENGINE_CONFIG,
    group_interval_s=OF_BULKS.group_interval_s,
    group_bytes_enough=64 << 10,
    groups_in_flight_max=OF_BULKS.groups_in_flight_max,
    wal_heartbeat_s=OF_BULKS.wal_heartbeat_s,
    idle_block_delay_s=OF_BULKS.idle_block_delay_s,
)


def diskless() -> World:
    return World(has_disk=False)


def bulks(world: World) -> int:
    return sum(parse_wal_segment_key(key) is not None for key in world.store.keys(WAL_PREFIX))


def test_single_append_waits_for_one_put_and_a_stream_makes_four_per_second():
    async def scenario():
        world = diskless()
        async with world.life(config=PACED) as life:
            await life.start()
            await topic(life)
            await asyncio.sleep(10)
            life.bucket.faults = Faults(latency_s=(0.05, 0.05))
            now = asyncio.get_running_loop().time
            begun = now()
            await appending(life)
            assert now() - begun == pytest.approx(0.05, abs=0.01)
            await asyncio.sleep(10)
            before, begun, waits = bulks(world), now(), []
            for _ in range(200):
                asked = now()
                append = appending(life)
                append.add_done_callback(lambda _, asked=asked: waits.append(now() - asked))
                await asyncio.sleep(0.05)
            await asyncio.sleep(1)
            assert 38 <= bulks(world) - before <= 42
            assert len(waits) == 200
            assert max(waits) <= 0.31

    run_virtual(scenario())


def test_a_group_that_is_large_enough_does_not_wait():
    async def scenario():
        world = diskless()
        async with world.life(config=PACED) as life:
            await life.start()
            await topic(life)
            await appending(life)
            begun = asyncio.get_running_loop().time()
            await appending(life, 70 << 10)
            assert asyncio.get_running_loop().time() - begun < 0.01

    run_virtual(scenario())


@pytest.mark.thorough
def test_hour_long_outage_is_survived_and_waiting_appends_are_acked_after_it():
    async def scenario():
        world = diskless()
        async with world.life(config=PACED) as life:
            await life.start()
            await topic(life)
            await appending(life)
            life.bucket.faults = Faults(outage=True)
            waiting = [appending(life) for _ in range(20)]
            await asyncio.sleep(3600)
            assert not life.supervisor.has_failed
            assert not any(each.done() for each in waiting)
            life.bucket.faults = Faults()
            places = await asyncio.gather(*waiting)
            assert [place.base_offset for place in places] == list(range(1, 21))

    run_virtual(scenario())


def test_an_idle_broker_costs_a_request_in_five_seconds():
    async def scenario():
        world = diskless()
        async with world.life(config=PACED) as life:
            await life.start()
            await topic(life)
            await appending(life)
            await asyncio.sleep(310)  # past the one full sweep that follows a start
            before = life.bucket.requests.total()
            await asyncio.sleep(600)
            controller = 600 / 3
            assert life.bucket.requests.total() - before <= 600 / 5 + controller + 5

    run_virtual(scenario())


def test_wal_wraps_repeatedly_with_a_bounded_number_of_segments():
    async def scenario():
        world = diskless()
        async with world.life(config=PACED) as life:
            await life.start()
            await topic(life)
            for _ in range(12):  # the WAL has 3 MiB
                await asyncio.gather(*(appending(life, 90_000) for _ in range(10)))
                await life.running.engine.uploader.upload_round()
                await asyncio.sleep(3)
            assert bulks(world) <= 3
            await engine_start.stop(life.running)
        async with world.life(config=PACED) as life:
            await life.start()
            assert life.running.recovered_batches == 0
            assert life.running.engine.partition(TOPIC, 0).log.end_offset == 120

    run_virtual(scenario())


def test_second_process_of_a_node_fences_the_first_and_has_all_its_records():
    async def scenario():
        world = diskless()
        async with world.life(config=PACED) as first:
            await first.start()
            await topic(first)
            await asyncio.gather(*(appending(first) for _ in range(5)))
            async with world.life(config=PACED) as second:
                await second.start()
                assert second.running.recovered_batches == 5
                lost = appending(first)
                failure = await first.supervisor.wait_failed()
                assert isinstance(failure, Fenced)
                assert not lost.done()

    run_virtual(scenario())


def start_on(world: World, *, has_disk: bool):
    world.has_disk = has_disk
    return world.life(config=PACED)


@pytest.mark.parametrize("has_disk", [True, False], ids=["to bulks", "to a disk"])
def test_other_wal_type_is_rejected_until_the_old_wal_is_drained(has_disk):
    async def scenario():
        world = World()
        async with start_on(world, has_disk=has_disk) as life:
            await life.start()
            await topic(life)
            await appending(life)
        async with start_on(world, has_disk=not has_disk) as life:
            with pytest.raises(Refused, match="owns 1 open streams whose tail may lie on WAL volume"):
                await life.start()
        async with start_on(world, has_disk=has_disk) as life:
            await life.start()
            await engine_start.stop(life.running)
        for kind in (not has_disk, has_disk, not has_disk):
            async with start_on(world, has_disk=kind) as life:
                await life.start()
                end = life.running.engine.partition(TOPIC, 0).log.end_offset
                assert (await appending(life)).base_offset == end
                await engine_start.stop(life.running)

    run_virtual(scenario())


def test_deleted_wal_is_abandoned_only_on_request_and_its_records_are_reported():
    async def scenario():
        world = diskless()
        async with world.life(config=PACED) as life:
            await life.start()
            await topic(life)
            await asyncio.gather(*(appending(life) for _ in range(3)))
            await life.running.engine.uploader.upload_round()
            await asyncio.gather(*(appending(life) for _ in range(2)))
        del world.store.objects[wal_claim_key(1)]
        async with world.life(config=PACED) as life:
            with pytest.raises(Refused, match=r"--accept-wal-loss: t-0 \(stream \d+\) at 3"):
                await life.start()
        async with world.life(config=PACED) as life:
            await life.start(accept_wal_loss=True)
            await topic(life)
            assert (await appending(life)).base_offset == 3 + GAP_OFFSETS
            await asyncio.sleep(10)
            assert bulks(world) == 1, "what was given up is swept"

    run_virtual(scenario())


def test_settings_select_the_bucket_of_an_s3_wal():
    def settings(path: str):
        given = ConfiguredValue(key="s3.wal.path", value=path, origin="a test")
        return load_settings(environment={"AUTOMQ_S3_DATA_BUCKETS": "0@s3://data-bucket?region=r"}, flags=[given])

    assert settings("s3").wal_bucket_uri == "0@s3://data-bucket?region=r"
    assert settings("0@s3").wal_bucket_uri == "0@s3://data-bucket?region=r"
    assert settings("0@s3://other?region=r").wal_bucket_uri == "0@s3://other?region=r"
    assert settings("file:///var/wal").wal_bucket_uri is None
    assert settings("0@file:///var/wal").wal_bucket_uri is None


def test_busy_owner_unaware_of_a_takeover_does_not_outrun_it():
    async def scenario(cluster: Cluster):
        config, slow = replace(PACED, upload_interval_s=20), Faults(latency_s=(0.15, 0.3))
        zombie = await cluster.start(1, config=config)
        streams = await cluster.make_topic(TOPIC, 1, 1)
        await zombie.serves(streams)
        zombie.bucket.faults = slow
        partition = zombie.running.engine.partition(TOPIC, 0)

        async def produce():
            while True:
                zombie.running.engine.appender.append(partition, one_batch(b"x"), lambda _: None)
                await asyncio.sleep(0.1)

        zombie.run(produce())
        await asyncio.sleep(2)
        zombie.link.freeze()
        adopter = cluster.node(1, config=config)
        adopter.bucket.faults = slow
        report = await adopter.run(adopter.adopt(await cluster.take_over(1)))
        assert report.seconds["scan"] + report.seconds["confirm"] < 10
        assert cluster.control.state.stream_head(streams[0]).committed_end >= partition.log.high_watermark > 0
        assert isinstance(await zombie.supervisor.wait_failed(), Fenced)

    run_virtual(in_cluster(scenario, has_disks=False))
