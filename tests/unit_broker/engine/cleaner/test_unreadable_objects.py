"""Tests that background maintenance makes progress at low cost when objects expire or are unreadable."""

import asyncio
import random
from collections.abc import Callable
from typing import Any

import pytest
from automq_broker.engine.partition import Partition
from automq_broker.handlers.topics import delete_records
from automq_broker.kernel.ids import Offset
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.hidden import PurgeHidden
from automq_broker.metadata.rows import RangeRow, ResourceType
from automq_broker.objects.keys import data_key
from automq_broker.ports import HelperLost
from automq_broker.wire.apis.k21_delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from automq_broker.wire.records import Record, encode_batch
from fakes.engine.engine_world import Life, World
from fakes.engine.handler_context import context_of, response_of
from fakes.engine.helpers import Helper
from fakes.virtual_time import LoopClock, run_virtual
from unit_broker.engine.cleaner.cleaner_support import HOUR_S, SMALL, opened, play, put, read, store, upload
from unit_broker.shares.edges_support import in_next_format


@pytest.mark.parametrize("producer_id", [-1, 7], ids=["plain", "idempotent"])
def test_a_pass_ends_although_the_start_of_the_log_expires_all_the_time(producer_id: int) -> None:
    async def scenario(life: Life, partition: Partition) -> None:
        for number in range(30):
            record = Record(timestamp=LoopClock().now_ms(), key=b"k", value=random.Random(number).randbytes(300))
            sequence = {} if producer_id < 0 else {"producer_epoch": 0, "base_sequence": number}
            await partition.append(encode_batch([record], producer_id=producer_id, **sequence))
            await upload(life)
        life.bucket.faults.latency_s = (0.1, 0.1)
        look = asyncio.ensure_future(life.running.engine.cleaner.run_once())
        while not (await asyncio.wait({look}, timeout=7))[0]:
            await partition.trim(Offset(partition.log.start_offset + 1))
        assert partition.log.start_offset > 0
        assert look.result() == 1
        assert list(await read(partition)) == [29]

    play(scenario, cleanup_policy="compact,delete")


@pytest.mark.thorough
def test_corrupt_block_of_a_shared_object_is_reported_and_rarely_read_again() -> None:
    async def scenario(life: Life, _: Partition) -> None:
        partitions = await opened(life, 5, "hit")
        for partition in partitions * 2:
            await put(life, partition, {b"k": b"v"})
        await upload(life)
        (span,) = life.control.state.stream(partitions[-1].stream_id).ranges
        store, key = life.bucket.store, data_key(span.object_id)
        whole = store.data(key)
        store.plant(key, whole[: span.position] + b"?" + whole[span.position + 1 :])
        cleaner = life.running.engine.cleaner
        for _ in range(HOUR_S // 15):
            await cleaner.run_once()
            await asyncio.sleep(15)
        assert len(store.keys("data/")) < 50, "each attempt leaves orphans"
        assert cleaner.progress[partitions[-1].stream_id].is_failing
        store.plant(key, whole)
        await asyncio.sleep(HOUR_S)
        assert await cleaner.run_once() == 5

    play(scenario)


@pytest.mark.parametrize("reads_before", range(1, 12))
def test_an_object_that_is_archived_between_two_reads_holds_up_no_other_partition(reads_before: int) -> None:
    async def scenario(life: Life, _: Partition) -> None:
        hit, spared = await opened(life, 2, "hit"), await opened(life, 1, "spared")
        for some in (hit, spared):
            for partition in some * 2:
                await put(life, partition, {b"k": b"v"})
            await upload(life)
        life.bucket.faults.latency_s = (1.0, 1.0)
        look = asyncio.ensure_future(life.running.engine.cleaner.run_once())
        await asyncio.sleep(reads_before + 0.5)
        spans = [life.control.state.stream(each.stream_id).ranges[0] for each in hit]
        life.bucket.faults.withheld = frozenset(data_key(span.object_id) for span in spans)
        await asyncio.wait_for(look, 600)
        assert len(await read(spared[0])) == 1

    play(scenario)


@pytest.mark.parametrize("count", [1, 2], ids=["its own", "shared"])
def test_object_with_an_unreadable_end_blocks_no_other_partition(count: int) -> None:
    async def scenario(life: Life, _: Partition) -> None:
        hit, spared = await opened(life, count, "hit"), await opened(life, 1, "spared")
        for some in (hit, spared):
            for partition in some * 2:
                await put(life, partition, {b"k": b"v"})
            await upload(life)
        (span,) = life.control.state.stream(hit[0].stream_id).ranges
        life.bucket.faults.withheld = frozenset({data_key(span.object_id)})
        life.bucket.faults.spared_bytes = life.control.state.objects[span.object_id].index_position
        await asyncio.wait_for(life.running.engine.cleaner.run_once(), 600)
        assert len(await read(spared[0])) == 1

    play(scenario)


def test_retention_skips_an_object_of_a_newer_format() -> None:
    async def scenario(life: Life, partition: Partition) -> None:
        await put(life, partition, {b"k": b"v"})
        await upload(life)
        (key,) = life.bucket.store.keys("data/")
        life.bucket.store.plant(key, in_next_format(life.bucket.store.data(key)))
        assert await life.running.engine.retention.run_once() == 0

    play(scenario, cleanup_policy="delete")


def test_lost_helper_delays_one_partition_by_a_minute_and_no_other(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def killed(helper: Helper, method: Callable[..., Any], /, *arguments: Any) -> None:
        monkeypatch.undo()
        raise HelperLost("killed for want of memory")

    async def scenario() -> None:
        async with World().life(config=SMALL) as life:
            partitions = await opened(life, 3, segment_ms="1")
            for value in (b"old", b"new"):
                await asyncio.gather(*(put(life, each, {b"k": value}) for each in partitions))
            await upload(life)
            await asyncio.sleep(1)
            cleaner = life.running.engine.cleaner
            monkeypatch.setattr(Helper, "call", killed)
            assert await cleaner.run_once() == 2
            assert await cleaner.run_once() == 0
            await asyncio.sleep(61)
            assert await cleaner.run_once() == 1
            assert [await read(each) for each in partitions] == [{1: (b"k", b"new")}] * 3

    run_virtual(scenario())


# Tests the log cleaner with one unreadable object that holds the last range of many partitions.


def test_round_waits_once_for_an_unreadable_object_and_the_next_round_retries() -> None:
    async def scenario(life: Life, spared: Partition) -> None:
        hit, cleaner = await opened(life, 5, "hit"), life.running.engine.cleaner
        made = [Record(timestamp=LoopClock().now_ms(), key=b"k", value=bytes(100))]
        for partition in hit:
            await partition.append(encode_batch(made, producer_id=7, producer_epoch=0, base_sequence=0))
        await upload(life)
        life.bucket.faults.withheld = frozenset(life.bucket.store.keys("data/"))
        await store(life, spared, b"1", b"2")
        assert await asyncio.wait_for(cleaner.run_once(), 100) == 1
        assert all(cleaner.progress[each.stream_id].is_failing for each in hit)
        life.bucket.faults.withheld = frozenset()
        await asyncio.sleep(61)
        assert await cleaner.run_once() == len(hit)

    play(scenario)


# Tests a compacted partition with a lost object: the log gives the location, and the documented fix works.


WRITTEN = [(b"gone", b"1"), (b"gone", None), (b"k", b"1"), (b"k", b"2"), (b"k", b"3"), (b"k", b"4")]


async def stored(world: World, partitions: int) -> list[RangeRow]:
    """Upload each record of an idempotent producer separately, and return the ranges of the first partition."""
    async with world.life(config=SMALL) as life:
        all_of_them = await opened(life, partitions, segment_ms=str(HOUR_S * 1000))
        for number, (key, value) in enumerate(WRITTEN):
            record = Record(timestamp=LoopClock().now_ms(), key=key, value=value)
            for partition in all_of_them:
                await partition.append(encode_batch([record], producer_id=7, producer_epoch=0, base_sequence=number))
            await upload(life)
        return list(life.control.state.stream(all_of_them[0].stream_id).ranges)


async def lose(life: Life, span: RangeRow, how: str) -> None:
    store, key = life.bucket.store, data_key(span.object_id)
    if how == "missing":
        await life.bucket.delete_many([key])
    else:
        whole = store.data(key)
        store.plant(key, whole[: span.position] + b"?" + whole[span.position + 1 :])


async def look_for_hours(life: Life) -> None:
    for _ in range(20):
        await asyncio.sleep(HOUR_S / 4)
        await life.running.engine.cleaner.run_once()


def logged(caplog: pytest.LogCaptureFixture) -> list[tuple[int, int]]:
    """Return the partition and offset of each logged failure since the last call."""
    lines: list[Any] = [each for each in caplog.records if each.message == "a partition cannot be compacted by key"]
    caplog.clear()
    return [(each.partition, each.unreadable_below) for each in lines]


async def delete_below(life: Life, partition: Partition, offset: int) -> None:
    async def configure(policy: str) -> None:
        upserts = {"cleanup.policy": policy, "retention.ms": "-1", "retention.bytes": "-1"}
        await life.control.submit(SetConfigs(resource_type=ResourceType.TOPIC, resource_name="t", upserts=upserts))

    await configure("compact,delete")
    topic = DeleteRecordsTopic(
        name="t", partitions=[DeleteRecordsPartition(partition_index=partition.index, offset=offset)]
    )
    answer = await response_of(
        delete_records.handle(DeleteRecordsRequest(topics=[topic], timeout_ms=30_000), context_of(life))
    )
    assert [(row.error_code, row.low_watermark) for row in answer.topics[0].partitions] == [(0, offset)]
    await life.control.submit(PurgeHidden(topic_id=partition.topic_id, now_ms=0))
    await asyncio.sleep(2)
    await configure("compact")


@pytest.mark.sampled(0, ci=3)
@pytest.mark.parametrize("how", ["missing", "damaged"])
@pytest.mark.parametrize("count", [1, 2], ids=["its own", "shared"])
@pytest.mark.parametrize(
    "lost",
    [
        pytest.param((1,), id="a tombstone"),
        pytest.param((1, 3), id="two objects"),
        pytest.param((5,), id="the last"),
    ],
)
def test_compaction_resumes_once_records_below_the_logged_offset_are_deleted(
    lost: tuple[int, ...], count: int, how: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def scenario() -> None:
        world = World()
        spans = await stored(world, count)
        async with world.life(config=SMALL) as life:
            partitions, cleaner = await opened(life, count), life.running.engine.cleaner
            for number in lost:
                await lose(life, spans[number], how)
            await look_for_hours(life)
            complaints = logged(caplog)
            assert len(complaints) == count, "once for each"
            hit = partitions if how == "missing" else partitions[:1]
            while complaints := [(index, offset) for index, offset in complaints if index < len(hit)]:
                for index, offset in complaints:
                    await delete_below(life, partitions[index], offset)
                await cleaner.run_once()
                complaints = logged(caplog)
            assert not any(cleaner.progress[each.stream_id].is_failing for each in hit)
            await look_for_hours(life)
            for partition in hit:
                assert partition.log.start_offset == lost[-1] + 1
                assert await read(partition) == ({} if 5 in lost else {5: WRITTEN[5]})
            for partition in partitions[len(hit) :]:
                assert await read(partition) == {1: WRITTEN[1], 5: WRITTEN[5]}

    run_virtual(scenario())


@pytest.mark.parametrize("where", ["block", "index"])
@pytest.mark.sampled(0, ci=1)
def test_log_message_names_the_object_to_restore(where: str, caplog: pytest.LogCaptureFixture) -> None:
    async def scenario() -> None:
        world = World()
        span = (await stored(world, 1))[1]
        key = data_key(span.object_id)
        async with world.life(config=SMALL) as life:
            await opened(life, 1)
            if where == "block":
                await lose(life, span, "damaged")
            else:
                world.store.plant(key, world.store.data(key)[:-1] + b"?")
            await look_for_hours(life)
        (line,) = [each for each in caplog.records if each.message == "a partition cannot be compacted by key"]
        assert vars(line)["reason"].count(key) == 1

    run_virtual(scenario())
