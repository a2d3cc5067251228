"""A bucket at its quota takes no commit, so nothing more expires. What had expired goes, and all goes on once there is room."""

import asyncio
import dataclasses

import pytest
from twins.engine_world import ENGINE_CONFIG, World
from twins.virtual_time import run_virtual
from unit_broker.test_engine_retention import started, starts, stored, upload, write

CONFIG = dataclasses.replace(
    ENGINE_CONFIG, retention_interval_s=5, delete_interval_s=5, delete_grace_ms=30_000, upload_interval_s=1
)
BACKOFF_S = 5


@pytest.mark.parametrize("full_s", [25, 55, 100])
def test_uploads_and_retention_go_on_within_seconds_of_a_higher_quota(full_s: int) -> None:
    async def scenario() -> None:
        async with World().life(config=CONFIG) as life:
            partitions = await started(life, {"t": {"retention.ms": "10000"}, "kept": {}})
            await write(partitions[0])
            await upload(life)
            life.bucket.faults.quota_bytes = 0
            await write(partitions[1])
            await asyncio.sleep(full_s)
            assert (starts(partitions), len(stored(life))) == ([0, 0], 1), "no deletion without its commit"
            life.bucket.faults.quota_bytes = None
            await asyncio.sleep(BACKOFF_S + CONFIG.retention_interval_s)
            assert starts(partitions) == [1, 0]
            assert life.control.state.stream_head(partitions[1].stream_id).committed_end == 1

    run_virtual(scenario())


def test_all_that_had_expired_makes_room_and_not_only_the_first_request_full(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("automq_broker.engine.sweep.DELETE_PAGE", 2)

    async def scenario() -> None:
        async with World().life(config=CONFIG) as life:
            (partition,) = await started(life, {"t": {}})
            for _ in range(6):
                await write(partition, 20_000)
                await upload(life)
            await partition.trim(partition.log.high_watermark)
            life.bucket.faults.quota_bytes = life.bucket.store.size_bytes() // 2
            await asyncio.sleep(100)
            assert stored(life) == set()
            assert life.control.state.deleting == {}

    run_virtual(scenario())
