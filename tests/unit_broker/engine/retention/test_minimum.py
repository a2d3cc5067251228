"""A policy's minimum retention keeps younger records, whichever config would remove them."""

import asyncio

import pytest
from automq_broker.metadata.keyspaces import MIN_RETENTIONS, TOPIC_POLICIES, TopicLimits
from unit_broker.engine.cleaner.cleaner_support import SMALL, opened, put, read, upload
from unit_broker.engine.retention.undelete_support import TRASH_S, configure, filled, play

MINIMUM_S = 200


async def set_minimum(life, prefix):
    await life.control.submit(TOPIC_POLICIES.command({(prefix, ""): TopicLimits()}))
    await life.control.submit(MIN_RETENTIONS.command({(prefix, ""): MINIMUM_S * 1000}))


@pytest.mark.parametrize("trash_s", [0, TRASH_S], ids=["deleting", "hiding"])
@pytest.mark.parametrize("limit", [{"retention_ms": "1"}, {"retention_bytes": "0"}])
def test_retention_removes_only_older_records(limit, trash_s):
    @play()
    async def _(life):
        partition = await filled(life, ages_s=(2 * MINIMUM_S, 100, 0), trash_s=trash_s)
        await configure(life, **limit)
        await set_minimum(life, "t")
        retention = life.running.engine.retention
        await retention.run_once()
        assert partition.log.start_offset == 1
        await asyncio.sleep(MINIMUM_S)
        await retention.run_once()
        assert partition.log.start_offset == 3


def test_limits_that_were_tightened_twice_delete_no_younger_record():
    @play()
    async def _(life):
        partition = await filled(life, retention_ms="100")
        await configure(life, retention_ms="1")
        await set_minimum(life, "t")
        assert await life.running.engine.retention.run_once() == 0
        assert len(await read(partition)) == 3


def test_neither_a_maximum_lag_nor_an_erasure_compacts_younger_records():
    @play(SMALL)
    async def _(life):
        partitions = [(await opened(life, name=name, max_compaction_lag_ms="1000"))[0] for name in ("audit", "other")]
        await set_minimum(life, "audit")
        for value in (b"1", b"2"):
            for partition in partitions:
                await put(life, partition, {b"key": value})
        await upload(life)
        await asyncio.sleep(MINIMUM_S / 2)
        cleaner = life.running.engine.cleaner
        await cleaner.run_once()
        (problem,) = await cleaner.clean_now()
        assert problem.startswith("audit may keep replaced values")
        assert [len(await read(each)) for each in partitions] == [2, 1]
        await asyncio.sleep(MINIMUM_S)
        await cleaner.run_once()
        assert len(await read(partitions[0])) == 1
