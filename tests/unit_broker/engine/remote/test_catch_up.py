"""Consumers that catch up from the bucket fetch each byte once, in large GETs, whatever the layout and the memory.

The sizes are a sixteenth of the defaults: a cache of 4 MiB gives GETs of 256 KiB, and an upload about fills the cache.
"""

import asyncio
import uuid

import pytest
from automq_broker.engine.remote import loader, planner
from automq_broker.kernel.ids import Offset
from automq_broker.metadata.commands import CreateTopic
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.object_plans.compaction_plan import CompactionPlan, object_of, slice_of
from automq_broker.objects.keys import data_key
from automq_broker.wire import records
from fakes.coordinators.group_broker import story
from fakes.engine.producing import NOW
from fakes.virtual_time import run_virtual
from unit_broker.engine.remote.catch_up_support import KIB, MIB, backlog

CACHE = 4 * MIB
GET = CACHE // 16


def small_ranges(uploads: int = 4, cache_bytes: int = CACHE, **options):
    return backlog(120, uploads, 24 * KIB, cache_bytes, **options)


def large_ranges():
    """As after object compaction: each partition has objects of its own."""
    return backlog(24, 1, 16 * KIB, CACHE, batches=32, split_size_bytes=GET)


@pytest.mark.parametrize("layout", [small_ranges, large_ranges])
def test_one_consumer_fetches_each_byte_once_in_large_gets(layout) -> None:
    async def scenario() -> None:
        async with layout() as stored:
            await stored.consumer(partition_bytes=GET // 4).catch_up()
            assert stored.amplification < 1.05
            assert stored.bytes_per_get > GET // 3

    run_virtual(scenario())


@story
async def test_the_next_blocks_arrive_while_a_consumer_processes_a_response() -> None:
    """The consumer does not fetch meanwhile, like the Java client. It needs about as long for a window as two GETs."""
    async with small_ranges(uploads=12) as stored:
        consumer, bytes_per_s, loop = stored.consumer(), 20e6, asyncio.get_running_loop()
        waits = []
        while not consumer.has_caught_up:
            asked = loop.time()
            size = await consumer.poll()
            waits.append(loop.time() - asked)
            await asyncio.sleep(size / bytes_per_s)
        assert sum(waits[3:]) < 0.1 * consumer.size_bytes / bytes_per_s


def test_a_new_consumer_starts_with_small_gets_and_goes_on_with_large_ones(monkeypatch) -> None:
    async def scenario() -> None:
        async with small_ranges(uploads=6) as stored:
            bucket, sizes = stored.life.bucket, []
            get = bucket.get

            async def counted(key, start=0, end=None):
                sizes.append(len(body := await get(key, start, end)))
                return body

            consumer = stored.consumer()
            await consumer.poll()  # without the index, so its blocks are not planned
            monkeypatch.setattr(bucket, "get", counted)
            await consumer.catch_up()
            assert max(sizes[:10]) <= GET // 4
            assert sum(size for size in sizes if size > GET // 2) > 0.5 * sum(sizes)

    monkeypatch.setattr(loader, "_AWAITED_GET_BYTES_MAX", GET // 4)
    monkeypatch.setattr(planner, "_AWAITED_BYTES", 6 * GET)
    monkeypatch.setattr(planner, "_FIRST_BYTES", GET // 2)
    run_virtual(scenario())


@pytest.mark.parametrize("split_size_bytes", [MIB, GET // 2], ids=["small ranges", "large ranges"])
def test_batches_above_the_limit_of_a_partition_are_fetched_once(split_size_bytes) -> None:
    """Each response has one batch, and librdkafka starts each request with the next partition."""

    async def scenario() -> None:
        async with backlog(40, 1, 16 * KIB, CACHE, batches=12, split_size_bytes=split_size_bytes) as stored:
            consumer = stored.consumer(partition_bytes=8 * KIB)
            while not consumer.has_caught_up:
                await consumer.poll()
                await asyncio.sleep(0.01)
                first = next(iter(consumer.offsets))
                consumer.offsets[first] = consumer.offsets.pop(first)
            assert stored.amplification < 1.1

    run_virtual(scenario())


@story
async def test_members_with_interleaved_partitions_share_gets_although_they_start_apart() -> None:
    async with small_ranges(uploads=8) as stored:
        members = stored.group(10, bytes_per_s=2e6)
        for member in members[:3]:
            member.offsets = dict.fromkeys(member.offsets, 1)
        await asyncio.gather(*(each.catch_up(after_s=0.03 * number) for number, each in enumerate(members)))
        assert stored.amplification < 1.1
        assert stored.bytes_per_get > 4 * 24 * KIB


@pytest.mark.thorough
@story
async def test_partitions_that_start_in_different_objects_come_to_share_gets() -> None:
    async with small_ranges(uploads=12) as stored:
        consumer = stored.consumer()
        consumer.offsets = {index: index % 3 for index in consumer.offsets}
        await consumer.catch_up()
        assert stored.amplification < 1.25
        assert stored.bytes_per_get > 3 * 24 * KIB


@pytest.mark.thorough
@story
async def test_a_partition_that_is_less_behind_does_not_wait_for_the_others_to_reach_it() -> None:
    async with small_ranges(uploads=12) as stored:
        consumer = stored.consumer()
        consumer.offsets[7] = 10
        while consumer.offsets[7] == 10:
            await consumer.poll()
        assert consumer.offsets[0] < 6


@story
async def test_many_consumers_take_turns_in_a_small_cache() -> None:
    async with small_ranges(cache_bytes=512 * KIB) as stored:
        members = stored.group(30, bytes_per_s=1e6)
        await asyncio.gather(*(each.catch_up() for each in members))
        stored.life.running.engine.blocks.check()
        assert stored.amplification < 1.25
        assert max(each.longest_wait_s for each in members) < 2


@pytest.mark.parametrize("layout", [small_ranges, large_ranges])
@pytest.mark.thorough
def test_a_slow_consumer_beside_fast_ones_fetches_no_byte_twice(layout) -> None:
    async def scenario() -> None:
        async with layout() as stored:
            slow = asyncio.create_task(stored.consumer(bytes_per_s=50e3).catch_up())
            while not slow.done():
                await stored.consumer().catch_up(after_s=40)
            await slow
            assert stored.amplification < 1.05

    run_virtual(scenario())


@story
async def test_a_member_that_stops_delays_the_others_only_briefly() -> None:
    async with small_ranges() as stored:
        stopped, *others = stored.group(6)
        await stopped.poll()
        assert max(await asyncio.gather(*(each.catch_up() for each in others))) < 6
        assert max(each.longest_wait_s for each in others) < 2


@story
async def test_consumers_that_left_do_not_keep_the_cache_from_the_next() -> None:
    async with small_ranges() as stored:
        for first in range(3):
            gone = stored.consumer(offset=first)
            for _ in range(2):
                await gone.poll()
        await asyncio.sleep(3)
        consumer = stored.consumer()
        assert await consumer.catch_up() < 2
        assert consumer.longest_wait_s < 0.3


@pytest.mark.parametrize("layout", [small_ranges, large_ranges])
def test_paused_partitions_hold_back_no_others(layout) -> None:
    async def scenario() -> None:
        async with layout() as stored:
            consumer = stored.consumer(partition_bytes=GET // 4)
            for _ in range(2):
                await consumer.poll()
            consumer.paused = set(range(stored.count * 3 // 4))
            await consumer.catch_up()
            consumer.paused = set()
            await consumer.catch_up()
            assert consumer.longest_wait_s < 0.3

    run_virtual(scenario())


@story
async def test_a_look_at_a_few_records_reads_nothing_ahead() -> None:
    async with small_ranges() as stored:
        await stored.consumer().poll()
        await asyncio.sleep(5)
        assert stored.amplification == 1


@story
async def test_gets_that_hang_with_the_whole_cache_pinned_block_no_other_consumer() -> None:
    async with small_ranges() as stored:
        life = stored.life
        spans = life.control.state.ranges_from(life.running.engine.partition("t", 0).stream_id, Offset(0), 3)
        for span in spans:
            await life.running.engine.cold.streams(life.control.state.objects[span.object_id])
        life.bucket.faults.withheld = frozenset(data_key(span.object_id) for span in spans)
        stuck = [asyncio.create_task(stored.consumer(offset=first).catch_up(after_s=first / 10)) for first in range(3)]
        await stored.consumer(offset=3).catch_up(after_s=1)
        assert not any(each.done() for each in stuck)
        life.bucket.faults.withheld = frozenset()
        await asyncio.gather(*stuck)


@story
async def test_read_committed_needs_no_get_for_each_checkpoint() -> None:
    def idempotent(size: int, index: int, offset: int) -> bytes:
        record = records.Record(timestamp=NOW, value=b"%04d" % index * (size // 4))
        return records.encode_batch([record], producer_id=7, producer_epoch=0, base_sequence=offset)

    async def with_transactions(life) -> None:
        await life.control.submit(CreateTopic(name=TRANSACTIONS_TOPIC, topic_id=uuid.UUID(int=99), partitions=1))

    async with small_ranges(make=idempotent, prepare=with_transactions) as stored:
        await stored.consumer(isolation=1).catch_up()
        assert stored.bytes_per_get > 3 * 24 * KIB


@story
async def test_a_slow_consumer_of_neighbouring_partitions_does_not_set_the_pace() -> None:
    async with small_ranges(uploads=12) as stored:
        fast, slow = stored.consumer(range(0, 120, 3)), stored.consumer(range(1, 120, 3), bytes_per_s=1e6)
        fast_s, slow_s = await asyncio.gather(fast.catch_up(), slow.catch_up())
        assert fast_s < slow_s / 2


@story
async def test_a_client_that_reads_a_part_of_each_partition_in_turn_leaves_space_for_others() -> None:
    async with large_ranges() as stored:
        consumer = stored.consumer(partition_bytes=32 * KIB)
        for index in range(stored.count):
            consumer.paused = set(range(stored.count)) - {index}
            for _ in range(3):
                assert await consumer.poll()
                assert stored.life.running.engine.blocks.statistics().reserved_bytes < 0.8 * CACHE


@story
async def test_partitions_that_leave_their_compacted_objects_share_the_gets_of_later_uploads() -> None:
    async with backlog(40, 12, 48 * KIB, CACHE) as stored:
        life = stored.life
        state, engine = life.control.state, life.running.engine
        oldest = [state.ranges_from(engine.partition("t", index).stream_id, 0, 2) for index in range(stored.count)]
        inputs, outputs = tuple(each.object_id for each in oldest[0]), [object_of([slice_of(each)]) for each in oldest]
        assert await engine.compactor.carry_out(CompactionPlan(inputs=inputs, outputs=tuple(outputs), reason="test"))
        gets = life.bucket.requests["get"]
        await stored.consumer().catch_up()
        assert life.bucket.requests["get"] - gets < 2 * stored.count + 10 * stored.count // 3
