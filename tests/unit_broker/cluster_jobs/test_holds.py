"""A hold's age is measured, and its release deletes what was predicted."""

import asyncio
from dataclasses import replace
from uuid import uuid4

import pytest
from automq_broker.admin.broker_samples import hold_samples
from automq_broker.cluster_jobs import restore_holds
from automq_broker.contract.admin.restore import ReleaseClusterHoldsRequest, ReleaseEffects
from automq_broker.contract.trash import HOLD_CONFIG
from automq_broker.kernel.steps import finish
from automq_broker.metadata.commands import CreateTopic, SetConfigs
from automq_broker.metadata.keyspaces import RESTORE_HOLDS
from automq_broker.metadata.rows import ResourceType
from automq_broker.objects.keys import DATA_PREFIX
from automq_broker.wire import records
from fakes.engine.engine_world import ENGINE_CONFIG, World
from fakes.virtual_time import LoopClock, run_virtual

HOUR_MS = 3_600_000
EXPIRING = {"retention.ms": str(HOUR_MS), "segment.ms": "60000"}


async def filled(life, name, configs, *uploads):
    """Create a topic. Each upload is a list of its records' ages in hours."""
    await life.control.submit(CreateTopic(name=name, topic_id=uuid4(), partitions=1, configs=configs))
    await asyncio.sleep(1)
    engine = life.running.engine
    for ages in uploads:
        for hours in ages:
            record = records.Record(0, LoopClock().now_ms() - hours * HOUR_MS, b"k", b"v" * 600)
            await engine.partition(name, 0).append(records.encode_batch([record]))
        await engine.uploader.upload_all()


def holding(name, since_ms):
    return SetConfigs(resource_type=ResourceType.TOPIC, resource_name=name, upserts={HOLD_CONFIG: str(since_ms)})


@pytest.mark.parametrize(
    ("configs", "uploads", "expired"),
    [
        pytest.param(EXPIRING, [[3, 3], [2], [0]], 3, id="whole ranges"),
        pytest.param(EXPIRING, [[4], [3, 2, 0, 0]], 3, id="the beginning of a range with fresh records"),
        pytest.param(EXPIRING, [[0, 0]], 0, id="nothing"),
        pytest.param({"retention.ms": "-1"}, [[900]], 0, id="no limit"),
        pytest.param(EXPIRING | {"cleanup.policy": "compact"}, [[3]], 0, id="only compacted"),
        pytest.param({"retention.bytes": "0"}, [[0], [0]], 2, id="by size"),
    ],
)
def test_the_release_deletes_what_was_predicted(configs, uploads, expired):
    async def scenario():
        async with World().life(config=replace(ENGINE_CONFIG, block_size_bytes=512)) as life:
            await life.start()
            await life.control.submit(RESTORE_HOLDS.command({"retention": "1"}))
            await filled(life, "t", configs, *uploads)
            await filled(life, "has-its-own-hold", EXPIRING, [3])
            await life.control.submit(holding("has-its-own-hold", 1))
            engine = life.running.engine
            effects = await restore_holds.release_effects(engine)
            assert {each.topic: each.records for each in effects.topics} == ({"t": expired} if expired else {})
            assert effects.compacted_topics == ("cleanup.policy" in configs)
            await restore_holds.release(life.control, ReleaseClusterHoldsRequest())
            assert await restore_holds.release_effects(engine) == ReleaseEffects()
            await engine.retention.run_once()
            assert engine.partition("t", 0).log.start_offset == expired

    run_virtual(scenario())


def test_a_range_with_an_unreadable_index_counts_as_expired():
    async def scenario():
        world = World()
        async with world.life() as life:
            await life.start()
            await filled(life, "t", EXPIRING, [3, 0])
        async with world.life() as life:
            await life.start()
            for key in world.store.keys(DATA_PREFIX):
                del world.store.objects[key]
            life.running.engine.cold.forget(*life.control.state.objects)
            (expiry,) = await life.running.engine.expiry_forecast(5.0).of_topics(["t", "unknown"])
            assert expiry.records == 2

    run_virtual(scenario())


def test_the_metric_has_the_age_of_the_oldest_hold_of_each_scope():
    async def scenario():
        async with World().life() as life:
            await life.start()

            def ages():
                return {each.labels[0]: each.value for each in finish(hold_samples(life.control.state, 60_000))}

            assert ages() == {"cluster": 0, "topic": 0}
            for name, since_ms in (("a", 50_000), ("b", 20_000)):
                await filled(life, name, {})
                await life.control.submit(holding(name, since_ms))
            await life.control.submit(RESTORE_HOLDS.command({"retention": "55000"}))
            assert ages() == {"cluster": 5, "topic": 40}

    run_virtual(scenario())
