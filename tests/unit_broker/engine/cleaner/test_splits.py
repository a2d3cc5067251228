"""Tests that splits of shared objects batch the partitions that become due, and that none waits past its limit."""

import asyncio
import dataclasses
import random

import pytest
from automq_broker.engine.cleaner import cleaner as cleaner_module
from automq_broker.engine.cleaner.internal_topics import ROUND
from automq_broker.engine.partition import Partition
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.rows import ResourceType
from automq_broker.object_plans.log_cleaning_plan import CleaningConfig
from fakes.engine.engine_world import ENGINE_CONFIG, Life, World
from fakes.virtual_time import run_virtual
from unit_broker.engine.cleaner.cleaner_support import opened, put, read, upload

REST_S = 900
CONFIG = dataclasses.replace(
    ENGINE_CONFIG, compaction_interval_s=1e9, cleaning=CleaningConfig(interval_s=1e9, head_ms=0, worth_bytes=3000)
)


@pytest.fixture(autouse=True)
def _kilobytes_count_as_gigabytes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cleaner_module, "_STAYING_BYTES_PER_S", 1)


async def write(life: Life, sizes: dict[Partition, int]) -> None:
    await asyncio.gather(*(put(life, each, {b"k": random.Random(1).randbytes(size)}) for each, size in sizes.items()))
    await upload(life)


async def resting(life: Life) -> list[Partition]:
    """Return two low-traffic partitions that a split has just rewritten."""
    busy, *quiet = await opened(life, 3, "first")
    await write(life, {busy: 4000} | dict.fromkeys(quiet, 600))
    assert await life.running.engine.cleaner.run_once() == 1
    return quiet


@pytest.mark.thorough
@pytest.mark.skip_in_ci
def test_frequently_due_partitions_cause_only_a_few_rewrites_of_a_record() -> None:
    async def scenario() -> None:
        config = dataclasses.replace(CONFIG, cleaning=CleaningConfig(interval_s=1e9))
        async with World().life(config=config) as life:
            partitions, engine = await opened(life, 20, segment_ms="3600000"), life.running.engine
            produced = longest_s = 0
            for turn in range(60):
                begun = partitions[: turn + 1]
                await write(life, dict.fromkeys(begun, 1000))
                produced += 1000 * len(begun)
                await asyncio.sleep(180)
                longest_s = max([longest_s, *map(engine.cleaner.delay_s, engine.cleaner.progress.values())])
                await engine.cleaner.run_once()
            assert engine.compactor.bytes_total < 3 * produced, "a split for each partition writes nine times as much"
            assert 0 < longest_s <= REST_S + 180
            assert max([len(await read(each)) for each in partitions]) <= 27, "an hour and a rest"

    run_virtual(scenario())


@pytest.mark.parametrize(
    ("configs", "waits_s"),
    [({}, REST_S), ({"max_compaction_lag_ms": "300000"}, 300), ({"segment_ms": "600000"}, 0)],
    ids=["defaults", "maximum lag", "short segments"],
)
def test_a_partition_waits_for_the_next_split_no_longer_than_its_topic_allows(configs: dict, waits_s: int) -> None:
    async def scenario() -> None:
        async with World().life(config=CONFIG) as life:
            (partition,), cleaner = await opened(life, **configs), life.running.engine.cleaner
            await write(life, {partition: 4000} | dict.fromkeys(await resting(life), 100))
            waited_s = 0
            while not await cleaner.run_once():
                await asyncio.sleep(50.5)
                waited_s += 50
            assert waited_s == waits_s

    run_virtual(scenario())


def test_a_partition_with_objects_of_its_own_does_not_wait() -> None:
    async def scenario() -> None:
        async with World().life(config=CONFIG) as life:
            (partition,) = await opened(life)
            await resting(life)
            await write(life, {partition: 4000})
            assert await life.running.engine.cleaner.run_once() == 1

    run_virtual(scenario())


def test_a_lag_that_is_set_while_a_partition_waits_counts_at_once() -> None:
    async def scenario() -> None:
        async with World().life(config=CONFIG) as life:
            (partition,), cleaner = await opened(life), life.running.engine.cleaner
            await write(life, {partition: 4000} | dict.fromkeys(await resting(life), 100))
            assert await cleaner.run_once() == 0
            lag = {"max.compaction.lag.ms": "1000"}
            await life.control.submit(SetConfigs(resource_type=ResourceType.TOPIC, resource_name="t", upserts=lag))
            await asyncio.sleep(2)
            assert await cleaner.run_once() == 1

    run_virtual(scenario())


def test_splits_for_an_urgent_topic_do_not_delay_the_others() -> None:
    async def scenario() -> None:
        async with World().life(config=CONFIG) as life:
            (partition,), cleaner = await opened(life), life.running.engine.cleaner
            (hasty,) = await opened(life, 1, "hasty", segment_ms="1000", min_cleanable_dirty_ratio="0")
            quiet = await resting(life)
            await write(life, {partition: 4000} | dict.fromkeys(quiet, 10))
            for _ in range(REST_S // 100 + 1):
                await write(life, {hasty: 4000} | dict.fromkeys(quiet, 10))
                assert await cleaner.run_once() >= 1
                await asyncio.sleep(100)
            assert cleaner.progress[partition.stream_id].compacted_to == partition.log.high_watermark

    run_virtual(scenario())


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("configs", "due_s"), [({}, 0), ({"max_compaction_lag_ms": "300000"}, 300)], ids=["size", "lag"]
)
def test_partition_is_cleaned_although_splits_for_others_keep_its_object_young(configs: dict, due_s: int) -> None:
    async def scenario() -> None:
        cleaning = CleaningConfig(interval_s=1e9, worth_bytes=3000, split_rest_s_max=0)
        async with World().life(config=dataclasses.replace(CONFIG, cleaning=cleaning)) as life:
            (partition,), cleaner = await opened(life, **configs), life.running.engine.cleaner
            hasty = await opened(life, 30, "hasty", segment_ms="1000", min_cleanable_dirty_ratio="0.9")
            await write(life, dict.fromkeys(hasty, 100))
            await asyncio.sleep(2)
            assert await cleaner.run_once() == len(hasty)
            await write(life, {partition: 10 if due_s else 4000} | dict.fromkeys(hasty, 10))
            for each in hasty[: due_s // 20 + 6]:  # they become due one by one, with records in that object
                await write(life, {each: 4000})
                await asyncio.sleep(20)
                assert await cleaner.run_once() >= 1
            assert cleaner.progress[partition.stream_id].compacted_to

    run_virtual(scenario())


def test_delay_after_a_split_depends_only_on_the_bytes_of_other_partitions() -> None:
    async def scenario() -> None:
        async with World().life(config=CONFIG) as life:
            (first, second, *quiet), cleaner = await opened(life, 4), life.running.engine.cleaner
            await write(life, {first: 4000} | dict.fromkeys(quiet, 10))
            assert await cleaner.run_once() == 1
            await write(life, {second: 4000} | dict.fromkeys(quiet, 10))
            assert await cleaner.run_once() == 0
            await asyncio.sleep(REST_S / 3)
            assert await cleaner.run_once() == 1

    run_virtual(scenario())


def test_internal_partitions_do_not_wait_for_a_split() -> None:
    async def scenario() -> None:
        async with World().life(config=CONFIG) as life:
            first, second, *quiet = await opened(life, 4, GROUPS_TOPIC)
            for busy in (first, second):
                await write(life, {busy: ROUND.worth_bytes} | dict.fromkeys(quiet, 600))
                assert await life.running.engine.internal_cleaner.cleaner.run_once() == 1

    run_virtual(scenario())


def test_waiting_partition_is_nearly_due_only_if_it_is_worth_a_pass() -> None:
    """Each partition that a split moves out costs an object of its own."""

    async def scenario() -> None:
        config = dataclasses.replace(CONFIG, cleaning=CleaningConfig(interval_s=1e9, worth_bytes=3000))
        async with World().life(config=config) as life:
            (busy, quiet), cleaner = await opened(life, 2), life.running.engine.cleaner
            await write(life, {busy: 4000, quiet: 600})
            assert await cleaner.run_once() == 0
            assert [cleaner.progress[each.stream_id].dirt.is_nearly_due for each in (busy, quiet)] == [True, False]

    run_virtual(scenario())


def test_partition_past_its_lag_is_not_due_before_any_of_its_data_has_settled() -> None:
    async def scenario() -> None:
        config = dataclasses.replace(CONFIG, cleaning=CleaningConfig(interval_s=1e9))
        async with World().life(config=config) as life:
            (partition,), cleaner = await opened(life, max_compaction_lag_ms="100000"), life.running.engine.cleaner
            await put(life, partition, {b"k": b"v"})
            await asyncio.sleep(200)
            await upload(life)
            assert await cleaner.run_once() == 0
            assert cleaner.progress[partition.stream_id].dirt.is_nearly_due

    run_virtual(scenario())
