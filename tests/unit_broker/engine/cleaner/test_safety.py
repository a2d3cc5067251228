"""Tests log compaction together with merges, open transactions, retention, rescue and an earlier release."""

import asyncio
import dataclasses

import pytest
from automq_broker.admin.cleaner_samples import cleaner_samples
from automq_broker.contract import metrics
from automq_broker.engine.partition import Partition
from automq_broker.kernel.ids import Offset
from automq_broker.kernel.steps import finish
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.rows import ResourceType
from automq_broker.object_plans.object_compaction import CompactionConfig, plan_merges
from automq_broker.object_plans.rebuild import rebuild
from automq_broker.objects.encoder import decode_index
from automq_broker.objects.keys import data_key
from automq_broker.wire import records
from fakes.engine.engine_world import Life
from fakes.engine.transactions import marker
from unit_broker.engine.cleaner.cleaner_support import (
    SMALL,
    SMALL_BLOCKS,
    begin_transaction,
    opened,
    play,
    put,
    read,
    slow_round,
    store,
    upload,
)


def test_a_throttle_that_is_lifted_frees_the_pass_that_waits_for_it() -> None:
    async def scenario(life: Life, partition: Partition) -> None:
        await store(life, partition, b"old", b"new")
        look = await slow_round(life)
        life.running.engine.cleaner.configure(SMALL.cleaning)
        assert await asyncio.wait_for(look, 3) == 1

    play(scenario)


def test_correcting_a_mistyped_interval_takes_effect_immediately() -> None:
    async def scenario(life: Life, partition: Partition) -> None:
        await store(life, partition, b"old", b"new")
        cleaner = life.running.engine.cleaner
        await asyncio.sleep(100)
        assert cleaner.passes_total == 0
        cleaner.configure(dataclasses.replace(SMALL.cleaning, interval_s=15, worth_bytes=1))
        await asyncio.sleep(16)
        assert cleaner.passes_total == 1

    play(scenario)


def test_open_transaction_supersedes_nothing_even_if_merged_into_a_cleaned_range() -> None:
    async def scenario(life: Life, partition: Partition) -> None:
        await store(life, partition, b"old", b"committed", b"committed")
        await begin_transaction(life, partition)
        look = await slow_round(life)
        state = life.control.state
        stream = state.stream(partition.stream_id)
        later = {span.object_id: state.objects[span.object_id] for span in list(stream.ranges)[1:]}
        (merge,) = plan_merges(later, stream, config=CompactionConfig(merge_count_min=2))
        assert await life.running.engine.compactor.carry_out(merge), "as the broker does that had written them"
        assert await look == 1
        assert await read(partition) == {2: (b"k", b"committed"), 3: (b"k", b"open")}

    play(scenario)


def test_a_commit_supersedes_older_values_once_its_marker_is_in_the_bucket() -> None:
    async def scenario(life: Life, partition: Partition) -> None:
        await store(life, partition, b"old")
        await begin_transaction(life, partition)
        await partition.append(marker(8, 0, is_commit=True))
        await life.running.engine.cleaner.run_once()
        assert 0 in await read(partition)
        await upload(life)
        await life.running.engine.cleaner.run_once()
        assert 0 not in await read(partition)

    play(scenario)


@pytest.mark.parametrize("change", [{"cleanup.policy": "delete"}, {"min.compaction.lag.ms": "86400000"}])
def test_a_config_that_keeps_records_ends_a_running_pass(change: dict[str, str]) -> None:
    async def scenario(life: Life, partition: Partition) -> None:
        await store(life, partition, b"1", b"2")
        look = await slow_round(life)
        figures = {each.metric: each.value for each in finish(cleaner_samples(life.running.engine.cleaner))}
        assert 9 < figures[metrics.CLEANER_DELAY] < 11
        assert figures[metrics.CLEANER_DIRTY] == life.control.state.stored_bytes(partition.stream_id)
        await life.control.submit(SetConfigs(resource_type=ResourceType.TOPIC, resource_name="t", upserts=change))
        assert await look == 0
        assert len(await read(partition)) == 2

    play(scenario)


def test_pass_overtaken_by_delete_records_is_not_a_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(life: Life, partition: Partition) -> None:
        await store(life, partition, b"1", b"2", b"3")
        # As after a restart: aborts are known only from the bucket
        partition.log.producers.transactions.aborted_from = 3
        engine = life.running.engine
        among = engine.reader.aborted.among

        async def overtaken(*asked):
            await engine.trimmer.advance_start(partition, Offset(2))
            return await among(*asked)

        monkeypatch.setattr(engine.reader.aborted, "among", overtaken)
        assert await engine.cleaner.run_once() == 0
        assert not engine.cleaner.progress[partition.stream_id].is_failing

    play(scenario)


def test_successful_pass_resets_the_failure_count() -> None:
    async def scenario(life: Life, partition: Partition) -> None:
        cleaner, bucket = life.running.engine.cleaner, life.bucket.store
        for _ in range(3):
            await store(life, partition, b"1", b"2")
            key = data_key(max(life.control.state.objects))
            whole = bucket.objects.pop(key).data
            assert await cleaner.run_once() == 0
            bucket.plant(key, whole)
            await asyncio.sleep(61)
            assert await cleaner.run_once() == 1

    play(scenario)


def test_a_consumer_that_keeps_up_sees_every_record() -> None:
    async def scenario(life: Life, partition: Partition) -> None:
        await store(life, partition, b"1", b"2")
        await asyncio.sleep(61)
        await store(life, partition, b"3", b"4")
        await life.running.engine.cleaner.run_once()
        assert list(await read(partition)) == [1, 2, 3]

    play(scenario, dataclasses.replace(SMALL, cleaning=dataclasses.replace(SMALL.cleaning, head_ms=60_000)))


def test_tombstones_can_be_kept_for_ever() -> None:
    async def scenario(life: Life, partition: Partition) -> None:
        await store(life, partition, b"1", None)
        assert await life.running.engine.cleaner.run_once() == 1
        assert await read(partition) == {1: (b"k", None)}

    play(scenario, delete_retention_ms=str(2**63 - 1))


def test_offsets_without_records_do_not_hold_up_retention() -> None:
    async def scenario(life: Life, partition: Partition) -> None:
        await store(life, partition, b"1", b"2")
        await asyncio.sleep(100)
        await put(life, partition, {b"young": b"3"})
        await upload(life)
        assert await life.running.engine.cleaner.run_once() == 1
        await life.running.engine.retention.run_once()
        assert await read(partition) == {2: (b"young", b"3")}

    play(scenario, SMALL_BLOCKS, cleanup_policy="compact,delete", retention_ms="50000", segment_ms="1000")


@pytest.mark.sampled(1)
@pytest.mark.parametrize("passes_every", [1, 7])
def test_small_partition_expires_on_time_however_often_it_is_rewritten(passes_every: int) -> None:
    async def scenario(life: Life, partition: Partition) -> None:
        engine = life.running.engine
        for step in range(36):
            await put(life, partition, {b"%d" % step: b"once", b"k": b"again"})
            await upload(life)
            await engine.compactor.compact()
            if step % passes_every == 0:
                assert await engine.cleaner.run_once() == 1
            await engine.retention.run_once()
            ages = {step - int(key) for key, _ in (await read(partition)).values() if key != b"k"}
            assert set(range(min(step + 1, 10))) <= ages <= set(range(15))
            await asyncio.sleep(10)
        (stored,) = life.control.state.ranges_from(partition.stream_id, 0, 9)
        assert stored.records <= 17, "expired records were written again"

    merging = dataclasses.replace(SMALL, compaction=CompactionConfig(merge_count_min=2))
    play(scenario, merging, cleanup_policy="compact,delete", retention_ms="100000", segment_ms="20000")


def test_the_smallest_fetch_at_an_emptied_offset_brings_the_next_record() -> None:
    async def scenario(life: Life, partition: Partition) -> None:
        await store(life, partition, b"1", b"2", b"3")
        assert await life.running.engine.cleaner.run_once() == 1
        answer = b"".join(await partition.read(partition.log.start_offset, 1))
        assert [(each.base_offset, each.records_count) for _, each in records.iter_headers(answer)] == [
            (0, 0),
            (1, 0),
            (2, 1),
        ]

    play(scenario)


def test_rescue_prefers_the_whole_compacted_object_to_its_undeleted_inputs() -> None:
    async def scenario(life: Life, partition: Partition) -> None:
        await put(life, partition, {b"first": b"0"})
        await store(life, partition, b"1", b"2", None)
        rows = list(life.control.state.objects.values())
        assert await life.running.engine.cleaner.run_once() == 1
        (compacted,) = life.control.state.objects.values()
        found = []
        for row in (*rows, compacted):
            key = data_key(row.object_id)
            found.append((key, decode_index(await life.bucket.get(key, row.index_position, row.size)), row.size))
        (stream,) = rebuild(found).streams
        assert [(each.object_id, each.start, each.end) for each in stream.ranges] == [(compacted.object_id, 0, 4)]

    play(scenario, SMALL_BLOCKS)


def test_lost_shared_object_blocks_only_the_partitions_in_it() -> None:
    async def scenario(life: Life, _: Partition) -> None:
        hit, spared = await opened(life, 2, "hit"), await opened(life, 2, "spared")
        for pair in (hit, spared):
            for partition in pair * 2:
                await put(life, partition, {b"k": b"v"})
            await upload(life)
        await life.bucket.delete_many([data_key(min(life.control.state.objects))])
        cleaner = life.running.engine.cleaner
        assert await cleaner.run_once() == 2
        assert [len(await read(each)) for each in spared] == [1, 1]
        assert metrics.Sample(metrics.CLEANER_UNCLEANABLE, 2) in finish(cleaner_samples(cleaner))

    play(scenario)
