"""Trashed topics are purged at their deadlines, and the shortest-lived ones early if the trash is full."""

import asyncio
import uuid
from dataclasses import replace

import pytest
from automq_broker.admin.broker_samples import trash_samples
from automq_broker.contract.trash import RETENTION_CONFIG
from automq_broker.kernel.steps import finish
from automq_broker.metadata.commands import CreateTopic, DeleteTopic
from automq_broker.metadata.trash import RestoreTopic
from fakes.engine.engine_world import ENGINE_CONFIG, Life, World
from fakes.engine.producing import batch, partitions
from fakes.virtual_time import LoopClock, run_virtual

YEAR_MS = 365 * 86_400_000


async def trash_topic(
    life: Life, name: str, *, kept_s: int = 600, lived_ms: int = 0, count: int = 1, clock_error_ms: int = 0
) -> uuid.UUID:
    topic_id, now_ms = uuid.uuid5(uuid.NAMESPACE_OID, name), LoopClock().now_ms() + clock_error_ms
    configs = {RETENTION_CONFIG: str(kept_s * 1000)}
    await life.control.submit(
        CreateTopic(name=name, topic_id=topic_id, partitions=count, configs=configs, created_ms=now_ms - lived_ms)
    )
    await life.control.submit(DeleteTopic(topic_id=topic_id, now_ms=now_ms))
    return topic_id


def in_trash(life: Life) -> set[str]:
    return set(life.control.state.trash_ids)


def test_each_topic_is_purged_at_its_own_deadline_also_after_a_restart() -> None:
    async def scenario() -> None:
        world = World()
        async with world.life() as life:
            await life.start()
            await trash_topic(life, "late", kept_s=200)
            await asyncio.sleep(5)
            await trash_topic(life, "soon", kept_s=10)
            restored = await trash_topic(life, "restored", kept_s=10)
            await life.control.submit(RestoreTopic(topic_id=restored, name="restored", new_topic_id=restored, now_ms=0))
            await asyncio.sleep(8)
            assert in_trash(life) == {"soon", "late"}
            await asyncio.sleep(4)
            assert in_trash(life) == {"late"}
        async with world.life() as life:
            await life.start()
            await asyncio.sleep(150)
            assert in_trash(life) == {"late"}
            await asyncio.sleep(40)
            assert list(life.control.state.stored_topics) == [restored]
            assert life.running.engine.trash_purger.purged_early_total == 0

    run_virtual(scenario())


def test_deletion_dated_in_the_future_is_kept_for_one_retention_period() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            await life.start()
            await trash_topic(life, "orders", kept_s=100, clock_error_ms=YEAR_MS)
            await asyncio.sleep(95)
            assert in_trash(life) == {"orders"}
            await asyncio.sleep(10)
            assert not in_trash(life)

    run_virtual(scenario())


@pytest.mark.parametrize("limit", [{"trash_topics_max": 4}, {"trash_partitions_max": 7}])
def test_temporary_topics_do_not_push_out_an_older_and_smaller_one(limit, caplog) -> None:
    async def scenario() -> None:
        async with World().life(config=replace(ENGINE_CONFIG, **limit)) as life:
            await life.start()
            await trash_topic(life, "valuable", lived_ms=YEAR_MS)
            for number in range(20):
                await trash_topic(life, f"temporary-{number}", lived_ms=60_000, count=2)
            await asyncio.sleep(3)
            assert len(in_trash(life)) == 4
            assert "valuable" in in_trash(life)
            assert [each.value for each in finish(trash_samples(life.running.engine))] == [4, 0, 17]

    run_virtual(scenario())
    assert caplog.text.count("because the trash is full") == 17


def test_metrics_show_the_bytes_in_the_trash() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            (partition,) = await partitions(life)
            await partition.append(batch(0, count=100))
            await life.control.submit(DeleteTopic(topic_id=partition.topic_id, now_ms=LoopClock().now_ms()))
            await asyncio.sleep(2)
            topics, size, _ = finish(trash_samples(life.running.engine))
            assert topics.value == 1
            assert size.value >= len(batch(0, count=100))

    run_virtual(scenario())
