"""Tests log compaction in the engine: what consumers read, which partitions are due, and which broker cleans them."""

import asyncio
import dataclasses
import random
from collections.abc import Mapping

import pytest
from automq_broker.engine.dependencies import TopicSettings
from automq_broker.kernel.ids import Offset
from automq_broker.log.batch_validation import LogSettings
from automq_broker.object_plans.log_cleaning_plan import CleaningConfig
from automq_broker.object_plans.object_compaction import CompactionConfig
from automq_broker.objects.keys import data_key
from automq_broker.objects.object_types import ObjectKind
from automq_broker.wire import records
from automq_broker.wire.records import Record
from fakes.engine import moves_world
from fakes.engine.engine_world import World, config_of
from fakes.engine.moves_world import Cluster, in_cluster
from fakes.storage.memory_bucket import Faults
from fakes.virtual_time import run_virtual
from unit_broker.engine.cleaner.cleaner_support import HOUR_S, SMALL, last_of, opened, put, read, upload


def test_the_last_value_of_every_key_stays_at_its_offset_also_for_the_next_owner() -> None:
    async def scenario() -> None:
        rng, world, written = random.Random(3), World(), []
        async with world.life(config=SMALL) as life:
            (partition,) = await opened(life)
            for _ in range(12):
                written.append({b"%d" % rng.randrange(9): rng.randbytes(200) for _ in range(5)})
                await put(life, partition, written[-1])
                await upload(life)
            cleaner = life.running.engine.cleaner
            assert await cleaner.run_once() == 1
            assert await cleaner.run_once() == 0, "nothing is new"
            stored = life.control.state.stored_bytes(partition.stream_id)
            assert stored < 9 * 300 + 61 * 12
        async with world.life(config=SMALL) as life:
            (partition,) = await opened(life)
            assert await read(partition) == last_of(written)
            cleaner = life.running.engine.cleaner
            assert await cleaner.run_once() == 0, "the mark is beside the records"
            assert cleaner.progress[partition.stream_id].compacted_to == partition.log.high_watermark

    run_virtual(scenario())


def test_partitions_are_first_split_out_of_shared_objects_and_others_untouched() -> None:
    async def scenario() -> None:
        async with World().life(config=SMALL) as life:
            compacted, plain = await opened(life, 3), await opened(life, 2, "plain", cleanup_policy="delete")
            for number in range(6):
                value = random.Random(number).randbytes(300)
                for partition in (*compacted, *plain):
                    await put(life, partition, {b"k": value})
                await upload(life)
            state = life.control.state
            kinds = [row.kind for row in state.objects.values()]
            assert kinds == [ObjectKind.STREAM_SET] * 12, "compacted ones share with each other alone"
            before = {row.object_id for row in state.objects.values()}
            assert await life.running.engine.cleaner.run_once() == 3
            state = life.control.state
            assert len([each for each in state.objects if each in before]) == 6, "those of the other topic"
            for partition in compacted:
                assert await read(partition) == {5: (b"k", value)}
            for partition in plain:
                assert len(await read(partition)) == 6

    run_virtual(scenario())


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("configs", "wait_s", "is_due"),
    [
        ({}, 0, False),
        ({}, 2 * HOUR_S, False),
        ({"segment_ms": "3600000"}, HOUR_S + 1, True),
        ({"segment_ms": "1000"}, 2, True),
        ({"segment_ms": "1000", "min_compaction_lag_ms": "60000"}, 2, False),
        ({"segment_ms": "1000", "min_compaction_lag_ms": "60000"}, 61, True),
        ({"min_cleanable_dirty_ratio": "1", "segment_ms": "3600000"}, 2 * HOUR_S, False),
        ({"min_cleanable_dirty_ratio": "1", "max_compaction_lag_ms": "60000"}, 61, True),
        ({"cleanup_policy": "compact,delete", "segment_ms": "3600000"}, HOUR_S + 1, True),
        ({"cleanup_policy": "delete"}, 2 * HOUR_S, False),
    ],
)
def test_when_a_few_new_records_are_due(configs: dict[str, str], wait_s: float, is_due: bool) -> None:
    async def scenario() -> None:
        async with World().life(config=SMALL) as life:
            (partition,) = await opened(life, **configs)
            for value in (b"1", b"2"):
                await put(life, partition, {b"k": value})
            await upload(life)
            await asyncio.sleep(wait_s)
            assert await life.running.engine.cleaner.run_once() == is_due
            assert len(await read(partition)) == 2 - is_due

    run_virtual(scenario())


@pytest.mark.parametrize(("segment_mib", "is_due"), [(1, True), (2, False)])
def test_new_records_that_would_fill_a_small_segment_are_due(segment_mib: int, is_due: bool) -> None:
    async def scenario() -> None:
        cleaning = CleaningConfig(interval_s=1e6, head_ms=0)
        async with World().life(config=dataclasses.replace(SMALL, cleaning=cleaning)) as life:
            (partition,) = await opened(life, segment_bytes=str(segment_mib << 20))
            for seed in range(2):
                await put(life, partition, {b"k": random.Random(seed).randbytes(600_000)})
            await upload(life)
            assert await life.running.engine.cleaner.run_once() == is_due

    run_virtual(scenario())


def test_more_keys_than_the_key_map_holds_take_more_passes() -> None:
    async def scenario() -> None:
        cleaning = dataclasses.replace(SMALL.cleaning, map_bytes_max=1)
        async with World().life(config=dataclasses.replace(SMALL, cleaning=cleaning)) as life:
            (partition,) = await opened(life, segment_ms="1", min_cleanable_dirty_ratio="0")
            written: list[Mapping[bytes, bytes | None]] = []
            for _ in range(2):
                for first in range(0, 200, 20):
                    written.append({b"%d" % key: b"v" * 50 for key in range(first, first + 20)})
                    await put(life, partition, written[-1])
                await upload(life)
            cleaner, passes = life.running.engine.cleaner, 0
            while await cleaner.run_once():
                passes += 1
                await asyncio.sleep(1)
            assert passes > 3
            assert len(await read(partition)) == 200
            assert await read(partition) == last_of(written)

    run_virtual(scenario())


def test_cleaner_offset_outlives_the_objects_it_was_written_with() -> None:
    async def scenario() -> None:
        limits = CompactionConfig(own_bytes=1 << 20, merge_count_min=2)
        config, world = dataclasses.replace(SMALL, compaction=limits), World()
        async with world.life(config=config) as life:
            (partition,) = await opened(life, segment_ms="1")
            for number in range(10):
                await put(life, partition, {b"%d" % number: random.Random(number).randbytes(300)})
                await upload(life)
                if number == 3:
                    await asyncio.sleep(1)
                    assert await life.running.engine.cleaner.run_once() == 1
            assert len(life.control.state.objects) == 7
            assert await life.running.engine.compactor.compact() == 1
            assert len(life.control.state.objects) == 1
        async with world.life(config=config) as life:
            (partition,) = await opened(life)
            cleaner = life.running.engine.cleaner
            cleaner.configure(dataclasses.replace(SMALL.cleaning, bytes_per_s=0.001))
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(cleaner.run_once(), 10)
            assert cleaner.progress[partition.stream_id].compacted_to == 4

    run_virtual(scenario())


@pytest.mark.thorough
@pytest.mark.parametrize("failure", ["missing", "withheld"])
def test_lost_object_blocks_cleaning_of_its_own_partition_only(failure: str, caplog: pytest.LogCaptureFixture) -> None:
    async def scenario() -> None:
        world = World()
        async with world.life(config=SMALL) as life:
            (first,) = await opened(life)
            (second,) = await opened(life, 1, "u")
            for partition in (first, second):
                for number in range(5):
                    await put(life, partition, {b"k": random.Random(number).randbytes(300)})
                    await upload(life)
            lost = data_key(life.control.state.ranges_from(first.stream_id, Offset(2), 1)[0].object_id)
            whole = world.store.objects[lost]
            if failure == "missing":
                del world.store.objects[lost]
            else:
                life.bucket.faults = Faults(withheld=frozenset({lost}))
            cleaner = life.running.engine.cleaner
            for _ in range(3):
                await cleaner.run_once()
                await asyncio.sleep(100)
            assert cleaner.passes_total == 1
            assert cleaner.progress[first.stream_id].is_failing
            assert len(await read(second)) == 1
            world.store.objects[lost] = whole
            life.bucket.faults = Faults()
            await asyncio.sleep(HOUR_S)
            assert await cleaner.run_once() == 1
            assert not cleaner.progress[first.stream_id].is_failing
            assert len(await read(first)) == 1
        assert [each.getMessage() for each in caplog.records].count("a partition cannot be compacted by key") == 1

    run_virtual(scenario())


@pytest.mark.parametrize("moment_s", [0.5, 2.5, 4.5, 6.5, 8.5, 10.5, 12.5])
def test_records_that_are_deleted_while_a_pass_is_under_way_stay_deleted(moment_s: float) -> None:
    async def scenario() -> None:
        async with World().life(config=SMALL) as life:
            (partition,) = await opened(life, segment_ms="1", cleanup_policy="compact,delete")
            for number in range(5):
                await put(life, partition, {b"%d" % number: random.Random(number).randbytes(300), b"k": b"v"})
                await upload(life)
            life.bucket.faults = Faults(latency_s=(1.0, 1.0))
            look = asyncio.ensure_future(life.running.engine.cleaner.run_once())
            await asyncio.sleep(moment_s)
            await partition.trim(Offset(5))
            await look
            life.bucket.faults = Faults()
            await asyncio.sleep(1)
            await life.running.engine.cleaner.run_once()
            left = await read(partition)
            assert {offset for offset in left if offset >= 5} == {6, 8, 9}
            assert partition.log.start_offset == 5

    run_virtual(scenario())


def test_next_owner_cleans_while_the_previous_owner_is_unaware_of_the_move(monkeypatch: pytest.MonkeyPatch) -> None:
    values = {"cleanup.policy": "compact"}
    settings = TopicSettings(
        settings_of=lambda _: LogSettings(is_compacted=True),
        config_of=lambda topic, name: values.get(name) or config_of(topic, name),
    )
    monkeypatch.setattr(moves_world, "TOPICS", settings)

    async def scenario(cluster: Cluster) -> None:
        first, second = await cluster.start(1, config=SMALL), await cluster.start(2, config=SMALL)
        streams = await cluster.make_topic("t", 1, owner=1)
        await first.serves(streams)
        old = first.running.engine.partition("t", 0)
        for number in range(6):
            value = random.Random(number).randbytes(300)
            await old.append(records.encode_batch([Record(timestamp=1, key=b"k", value=value)]))
            await first.running.engine.uploader.upload_all()
        late = asyncio.ensure_future(first.running.engine.cleaner.run_once())
        await cluster.assign(streams, 2)
        await second.serves(streams)
        await second.running.engine.cleaner.run_once()
        await late
        assert await read(second.running.engine.partition("t", 0)) == {5: (b"k", value)}

    run_virtual(in_cluster(scenario))
