"""Tests incremental uploads ("waves") at a high rate: the next one starts while the previous one is still in flight."""

import asyncio
import dataclasses
import uuid
from types import SimpleNamespace
from typing import Any

import pytest
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.upload.object_writer import Part
from automq_broker.engine.upload.rate_estimate import AppendRateEstimator
from automq_broker.kernel.ids import ObjectId
from automq_broker.metadata.commands import Command, CommitObject, CommitRefused, CreateTopic, RetireBlock
from automq_broker.wire import records
from automq_broker.wire.records import Record
from fakes.engine.engine_world import ENGINE_CONFIG, Life, World
from fakes.metadata.deletions import delete_without_trash
from fakes.storage.memory_bucket import Faults
from fakes.virtual_time import run_virtual

BATCH_BYTES = 16 << 10
PUT_S = 1.0
WAVES = dataclasses.replace(
    ENGINE_CONFIG,
    upload_wave_bytes=4 * BATCH_BYTES,
    upload_bytes_max=12 * BATCH_BYTES,
    object_size_bytes_max=4 * BATCH_BYTES,
    split_size_bytes=1,
)


async def load(life: Life, topic: str, *, every_s: float, seconds: float) -> None:
    """Append batches at a fixed interval for `seconds`."""
    loop = asyncio.get_running_loop()
    ends_at = loop.time() + seconds
    batch = records.encode_batch([Record(timestamp=1, key=b"k", value=bytes(BATCH_BYTES - 100))])
    while loop.time() < ends_at:
        partition = life.running.engine.partition(topic, 0)
        if partition is None:
            return
        await partition.append(batch)
        await asyncio.sleep(every_s)


async def start(life: Life, *topics: str) -> None:
    await life.start()
    for number, topic in enumerate(topics, 1):
        await life.control.submit(CreateTopic(name=topic, topic_id=uuid.UUID(int=number), partitions=1))
    while len(life.running.engine.open_partitions.by_stream) < len(topics):
        await asyncio.sleep(0.01)
    life.bucket.faults = Faults(latency_s=(PUT_S, PUT_S))


def all_batches(life: Life, partition: Any) -> Any:
    return life.running.engine.cache.run(partition.stream_id, 0, partition.log.high_watermark, 1 << 60, 1000)


def test_next_upload_starts_before_the_previous_one_ends() -> None:
    async def scenario() -> None:
        async with World().life(config=WAVES) as life:
            await start(life, "t")
            # An upload starts every 0.6 s, and each takes one second for the object and one for the commit.
            producing = asyncio.create_task(load(life, "t", every_s=0.15, seconds=30))
            waiting = []
            while not producing.done():
                await asyncio.sleep(0.1)
                waiting.append(life.running.engine.uploader.waiting_bytes)
            middle = len(waiting) // 2
            assert max(waiting[middle:]) <= max(waiting[:middle]) <= 50 * BATCH_BYTES, "it keeps up with the load"
            assert life.running.engine.cache.statistics().evicted_blocks, "more went through than memory holds"
            assert life.running.engine.reader.ring.bytes_total == 0, "and nothing was read back from the disk"

    run_virtual(scenario())


def test_upload_counts_its_pinned_memory_until_its_last_object_is_stored() -> None:
    async def scenario() -> None:
        async with World().life(config=dataclasses.replace(WAVES, object_size_bytes_max=BATCH_BYTES)) as life:
            await start(life, "t")
            await load(life, "t", every_s=0.01, seconds=0.025)
            engine = life.running.engine
            partition = engine.partition("t", 0)
            run = all_batches(life, partition)
            parts = [[Part(partition, run[place : place + 1], run.size[place])] for place in range(len(run))]
            writer = engine.uploader.writer
            wave = writer.wave(parts)
            assert wave is not None
            in_memory = writer.gate.used_bytes
            assert in_memory >= sum(part.size_bytes for (part,) in parts)
            for _ in parts[1:]:
                wave.stored(None)
            assert writer.gate.used_bytes == in_memory
            wave.stored(None)
            assert writer.gate.used_bytes == 0

    run_virtual(scenario())


def test_few_of_many_batches_are_copied_out_of_the_log() -> None:
    async def scenario() -> None:
        async with World().life(config=WAVES) as life:
            await start(life, "t", "other")
            for topic in ("t", *["other"] * 5, "t"):
                await load(life, topic, every_s=0.1, seconds=0.05)
            engine = life.running.engine
            partition = engine.partition("t", 0)
            run = all_batches(life, partition)
            part = Part(partition, run, run.size_bytes)
            assert len(run) == 2
            assert engine.uploader.writer.wave([[part]]) is None

    run_virtual(scenario())


def test_exclusive_round_is_granted_under_continuous_load() -> None:
    async def scenario() -> None:
        async with World().life(config=WAVES) as life:
            await start(life, "t")
            producing = asyncio.create_task(load(life, "t", every_s=0.1, seconds=1000))
            await asyncio.sleep(10)
            async with asyncio.timeout(5 * PUT_S), life.running.engine.uploader.alone():
                assert life.running.engine.uploader.memory_bytes == 0
            producing.cancel()

    run_virtual(scenario())


def test_uploads_of_tiny_batches_hold_no_more_batches_than_one_round(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        batches_max = 20
        config = dataclasses.replace(WAVES, upload_wave_bytes=2000, upload_batches_max=batches_max)
        async with World().life(config=config) as life:
            await start(life, "t")
            uploader, partition = life.running.engine.uploader, life.running.engine.partition("t", 0)
            store, under_way, most = uploader.writer.store, 0, 0

            async def counted(object_id: ObjectId, parts: list[Part], *others: Any) -> Any:
                nonlocal under_way, most
                count = sum(len(part.batches) for part in parts)
                under_way += count
                most = max(most, under_way)
                try:
                    return await store(object_id, parts, *others)
                finally:
                    under_way -= count

            monkeypatch.setattr(uploader.writer, "store", counted)
            batch = records.encode_batch([Record(timestamp=1, key=b"k", value=b"v")])
            await asyncio.gather(*(partition.append(batch) for _ in range(10 * batches_max)))
            await uploader.upload_all()
            assert most == batches_max

    run_virtual(scenario())


def test_commits_that_overtake_each_other_leave_nothing_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        async with World().life(config=WAVES) as life:
            await start(life, "t")
            submit, commits, refused = life.control.submit, 0, 0

            async def overtaken(command: Command[Any]) -> Any:
                nonlocal commits, refused
                if isinstance(command, CommitObject):
                    commits += 1
                    if commits % 5 == 2:
                        await asyncio.sleep(0.01)
                try:
                    return await submit(command)
                except CommitRefused:
                    refused += 1
                    raise

            monkeypatch.setattr(life.control, "submit", overtaken)
            await load(life, "t", every_s=0.05, seconds=20)
            uploader, partition = life.running.engine.uploader, life.running.engine.partition("t", 0)
            async with asyncio.timeout(60):
                await uploader.upload_all()
            head = life.control.state.stream_head(partition.stream_id)
            assert refused
            assert head.committed_end == partition.log.high_watermark > 100
            assert uploader.writer.bytes_total < 1.1 * partition.log.high_watermark * BATCH_BYTES, "each record once"

    run_virtual(scenario())


def test_unresponsive_bucket_gets_no_more_uploads_than_memory_allows() -> None:
    async def scenario() -> None:
        async with World().life(config=WAVES) as life:
            await start(life, "t")
            life.bucket.faults = Faults(latency_s=(60.0, 60.0))
            await load(life, "t", every_s=0.15, seconds=10)
            uploader = life.running.engine.uploader
            assert uploader.rounds_total <= 3
            assert uploader.memory_bytes <= WAVES.upload_bytes_max
            life.bucket.faults = Faults()
            async with asyncio.timeout(150):
                await uploader.upload_all()

    run_virtual(scenario())


@pytest.mark.parametrize("after_s", [0.3, 1.1, 2.2])
def test_topic_deleted_between_uploads_blocks_no_other(after_s: float) -> None:
    shared = dataclasses.replace(WAVES, split_size_bytes=1 << 20)  # one object for both topics

    async def scenario() -> None:
        async with World().life(config=shared) as life:
            await start(life, "t", "short-lived")
            kept = asyncio.create_task(load(life, "t", every_s=0.2, seconds=20))
            gone = asyncio.create_task(load(life, "short-lived", every_s=0.1, seconds=20))
            await asyncio.sleep(5 + after_s - PUT_S)  # a deletion stores a delta before it commits
            await delete_without_trash(life.control, topic_id=uuid.UUID(int=2), now_ms=1)
            await asyncio.gather(kept, gone, return_exceptions=True)
            assert life.running.engine.uploader.waiting_bytes <= 40 * BATCH_BYTES, "it went on beside the load"
            await life.running.engine.uploader.upload_all()
            partition = life.running.engine.partition("t", 0)
            head = life.control.state.stream_head(partition.stream_id)
            assert head.committed_end == partition.log.high_watermark > 90

    run_virtual(scenario())


def test_records_left_by_an_incremental_upload_are_uploaded_within_the_interval() -> None:
    """Small batches take a block each, so the upload that a short burst triggers holds only the oldest of them."""

    async def scenario() -> None:
        async with World().life(config=dataclasses.replace(WAVES, upload_interval_s=60)) as life:
            await start(life, "t")
            partition = life.running.engine.partition("t", 0)
            for _ in range(55):
                await partition.append(records.encode_batch([Record(timestamp=1, value=b"v")]))
                await asyncio.sleep(1)
            await load(life, "t", every_s=0.01, seconds=0.035)
            await asyncio.sleep(5 + 5 * PUT_S)
            assert life.control.state.stream_head(partition.stream_id).committed_end >= 55

    run_virtual(scenario())


def test_batch_larger_than_an_incremental_upload_is_uploaded_alone() -> None:
    async def scenario() -> None:
        async with World().life(config=dataclasses.replace(WAVES, upload_wave_bytes=BATCH_BYTES // 2)) as life:
            await start(life, "t")
            await load(life, "t", every_s=0.2, seconds=10)
            partition = life.running.engine.partition("t", 0)
            assert life.control.state.stream_head(partition.stream_id).committed_end >= 10

    run_virtual(scenario())


def test_uploads_restart_after_a_rejected_commit_under_continuous_load() -> None:
    async def scenario() -> None:
        async with World().life(config=WAVES) as life:
            await start(life, "t")
            stream_id = life.running.engine.partition("t", 0).stream_id
            producing = asyncio.create_task(load(life, "t", every_s=0.15, seconds=1000))
            await asyncio.sleep(5)
            (first,) = life.control.state.blocks
            await life.control.submit(RetireBlock(first=first))
            refused_at = life.control.state.stream_head(stream_id).committed_end
            await asyncio.sleep(15)
            assert life.control.state.stream_head(stream_id).committed_end > refused_at
            producing.cancel()

    run_virtual(scenario())


@pytest.mark.parametrize("rest_s", [61, 62.5, 64])
def test_burst_after_an_idle_period_is_uploaded_immediately(rest_s: float) -> None:
    async def scenario() -> None:
        async with World().life(config=WAVES) as life:
            await start(life, "t")
            life.bucket.faults = Faults()
            await asyncio.sleep(rest_s)
            await load(life, "t", every_s=0.02, seconds=0.4)
            assert life.running.engine.uploader.rounds_total

    run_virtual(scenario())


@pytest.mark.parametrize(("topics", "is_fast"), [(1, True), (12, False)])
def test_moderate_rate_uploads_split_by_partition_share_not_by_current_size(topics: int, is_fast: bool) -> None:
    """One upload every three seconds. A partition with a quarter of the load would get its own objects at the threshold."""
    config = dataclasses.replace(
        ENGINE_CONFIG,
        upload_wave_bytes=36 * BATCH_BYTES,
        upload_threshold_bytes=400 * BATCH_BYTES,
        split_size_bytes=100 * BATCH_BYTES,
    )

    async def scenario() -> None:
        async with World().life(config=config) as life:
            names = [f"t{number}" for number in range(topics)]
            await start(life, *names)
            for number in range(9 * 12):
                await load(life, names[number % topics], every_s=1 / 12, seconds=0.01)
            assert bool(life.running.engine.uploader.rounds_total) == is_fast

    run_virtual(scenario())


# Tests the append rate estimate, which uses the time per incremental upload and so tolerates bursty arrivals.


WAVE_BYTES = EngineConfig().upload_wave_bytes


def judgements(waves_per_s: list[float], lump_s: float) -> list[bool]:
    """Sample the estimate every 10 ms, for one second at each rate, with many partitions and no uploads."""
    world = SimpleNamespace(now=0.0, uncommitted_bytes=0, uncommitted_bytes_from=lambda _: 0)
    pace = AppendRateEstimator(
        cache=world,
        config=EngineConfig(),
        clock=SimpleNamespace(monotonic=lambda: world.now),
        appended_bytes=lambda: world.uncommitted_bytes,
    )
    found = []
    for step in range(100 * len(waves_per_s)):
        world.now = step / 100
        if step and step % round(100 * lump_s) == 0:
            world.uncommitted_bytes += int(waves_per_s[step // 100] * WAVE_BYTES * lump_s)
        found.append(pace.is_fast())
    return found


@pytest.mark.parametrize("lump_s", [0.01, 0.15, 0.25])
def test_bursts_of_a_moderate_load_do_not_count_as_a_high_rate(lump_s: float) -> None:
    assert not any(judgements([0.7] * 10, lump_s))


def test_high_rate_is_noticed_by_its_second_upload_and_its_end_in_two_seconds() -> None:
    found = judgements([0, 0, 4, 4, 0, 0, 0], 0.01)
    assert not any(found[:200])
    assert all(found[240:400])
    assert not any(found[600:])
