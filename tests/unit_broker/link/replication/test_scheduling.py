"""A link keeps its rate over a distance, copies first what expires or what producers wait for, and reports stalls."""

import asyncio

import pytest
from automq_broker.link.source import Produced
from automq_broker.wire.codes import ErrorCode
from fakes.engine.link_world import run
from fakes.engine.moves_world import one_batch
from fakes.storage.memory_bucket import Faults
from fakes.virtual_time import LoopClock


def fill(log, count, size, **options):
    log.write([bytes(size)], **options)
    for _ in range(count - 1):
        log.append(log.batches[0])


def copied_bytes(world):
    return sum(each.copied_bytes for each in world.node.linking.local_progress())


def end_of(world, index):
    return world.engine.partition("t", index).log.high_watermark


def delay_fetches(world, delay):
    """Await `delay(partitions, max_wait_ms)` before each fetch of the link."""
    source = world.sources.open("old:9092")
    world.sources.open = lambda *_: source

    async def fetch(broker, partitions, plain=source.fetch, **options):
        await delay(partitions, options["max_wait_ms"])
        return await plain(broker, partitions, **options)

    source.fetch = fetch


@pytest.mark.parametrize(("partitions", "batch_bytes"), [(1, 20_000), (1, 100_000), (4, 20_000)])
@pytest.mark.parametrize("round_trip_s", [0, 0.08])
def test_the_rate_limit_is_reached_and_not_exceeded(round_trip_s, partitions, batch_bytes):
    async def scenario(world):
        for log in world.source_topic.logs:
            fill(log, 16_000_000 // partitions // batch_bytes, batch_bytes)
        delay_fetches(world, lambda *_: asyncio.sleep(round_trip_s))
        await world.link(bytes_per_second=2_000_000)
        await asyncio.sleep(1)
        before = copied_bytes(world)
        await asyncio.sleep(5)
        assert 0.95 < (copied_bytes(world) - before) / 10_000_000 < 1.03

    run(scenario, partitions=partitions)


def test_forwarded_batches_do_not_wait_behind_a_first_copy():
    async def scenario(world):
        for log in world.source_topic.logs[1:]:
            log.elect(world.log.leader)
            fill(log, 5, 100_000)
        await world.link(forwards=True, bytes_per_second=200_000)
        await asyncio.sleep(1)
        for _ in range(20):
            async with asyncio.timeout(0.1):
                assert not (await world.send(one_batch(bytes(1000)))).error_code
            await asyncio.sleep(0.2)
        assert 800_000 < copied_bytes(world) < 1_300_000

    run(scenario, partitions=10)


@pytest.mark.parametrize("limit", ["retention.ms", "retention.bytes"])
def test_the_partition_that_is_about_to_expire_is_copied_first(limit):
    async def scenario(world):
        now_ms, logs = LoopClock().now_ms(), world.source_topic.logs
        for log in logs[:-1]:
            fill(log, 50, 10_000, timestamp=now_ms)
        fill(logs[-1], 100, 10_000, timestamp=now_ms - 86_390_000 * (limit == "retention.ms"))
        configs = {"retention.ms": "86400000"} if limit == "retention.ms" else {"retention.bytes": "900000"}
        await world.link(configs, bytes_per_second=200_000)
        await world.until(lambda: end_of(world, 5) > (99 if limit == "retention.ms" else 15))
        assert max(end_of(world, index) for index in range(5)) < 10

    run(scenario, partitions=6)


def test_slow_reads_from_tiered_storage_complete_and_delay_no_other_partition():
    async def scenario(world):
        tiered = world.source_topic.logs[1]
        tiered.elect(world.log.leader)
        fill(tiered, 3, 100)

        async def read_remotely(partitions, max_wait_ms):
            if ("t", 1) in partitions and partitions["t", 1].offset < 3:
                await asyncio.sleep(min(3, max_wait_ms / 1000))
                tiered.bytes_from = plain if max_wait_ms > 3000 else lambda *_, **__: memoryview(b"")

        plain = tiered.bytes_from
        delay_fetches(world, read_remotely)
        await world.link(forwards=True)
        await asyncio.sleep(3)
        async with asyncio.timeout(0.1):
            assert not (await world.send(one_batch(b"live"))).error_code
        assert world.node.linking.local_progress()[1].stalled_seconds > 1
        await world.assert_equal()
        assert world.node.linking.local_progress()[1].stalled_seconds == 0

    run(scenario, partitions=2)


def test_a_copy_without_wal_space_is_reported_as_stalled():
    async def scenario(world):
        fill(world.log, 50, 150_000)
        world.node.bucket.faults = Faults(latency_s=(20, 20))
        await world.link()
        await world.until(lambda: world.progress.stalled_seconds > 10)
        assert "write-ahead log" in world.progress.error

    run(scenario)


def test_refused_forwarding_is_reported_until_it_works():
    async def scenario(world):
        await world.link(forwards=True)
        await world.until(lambda: world.progress.source_end >= 0)
        world.log.produce = lambda _: Produced(ErrorCode.TOPIC_AUTHORIZATION_FAILED, -1)
        await world.send(one_batch(b"x"))
        await asyncio.sleep(30)
        assert "needs Write" in world.progress.forwarding_error
        del world.log.produce
        await world.send(one_batch(b"x"))
        assert not world.progress.forwarding_error

    run(scenario)
