"""A broker that writes liveness marks looks alive, also on a store that allows one write per key and second."""

import asyncio
from types import SimpleNamespace

import pytest
from automq_broker.controller.active.liveness_marks import may_be_alive, write_marks
from fakes.storage.memory_bucket import Faults, MemoryBucket, MemoryStore
from fakes.virtual_time import run_virtual


@pytest.mark.parametrize(("limit_s", "writes_min"), [(0.0, 80), (1.0, 45)], ids=["S3", "GCS"])
def test_a_writing_broker_always_looks_alive_and_keeps_to_the_stores_limit(limit_s, writes_min):
    bucket = MemoryBucket(MemoryStore(rewrite_interval_s=limit_s), faults=Faults(latency_s=(0.02, 0.3)))

    async def scenario():
        writer = asyncio.create_task(write_marks(bucket, SimpleNamespace(node_id=1, incarnation="a"), lambda: True))
        async with asyncio.TaskGroup() as group:
            watches = []
            for _ in range(200):
                watches.append(group.create_task(may_be_alive(bucket, 1)))
                await asyncio.sleep(0.3)
        writer.cancel()
        assert all(each.result() for each in watches)
        assert not await may_be_alive(bucket, 1)

    run_virtual(scenario())
    assert bucket.errors["too_soon"] <= 1
    assert bucket.requests["put"] >= writes_min


@pytest.mark.parametrize("faults", [Faults(outage=True), Faults(latency_s=(60, 60))], ids=["outage", "slow"])
def test_a_broker_whose_mark_cannot_be_read_is_not_taken_for_dead(faults):
    assert run_virtual(may_be_alive(MemoryBucket(faults=faults), 1))
