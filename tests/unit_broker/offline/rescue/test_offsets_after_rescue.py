"""After a rescue, new records skip the offsets that a missing or outdated WAL cannot account for."""

import pytest
from automq_broker.contract.offset_gaps import GAP_OFFSETS
from automq_broker.objects.keys import DATA_PREFIX
from fakes.engine.engine_world import CAPACITY_BYTES, World
from fakes.engine.moves_world import one_batch
from fakes.engine.producing import partitions
from fakes.storage.memory_wal import MemoryWal, Platter
from fakes.virtual_time import run_virtual
from unit_broker.offline.rescue.holes_support import rescued


@pytest.mark.parametrize(
    ("wal", "expected"),
    [("current", 3), ("empty", 2 + GAP_OFFSETS), ("empty, no metadata", 2 + GAP_OFFSETS), ("old", 2 + GAP_OFFSETS)],
)
def test_no_offset_is_reused(wal, expected):
    """Two records are uploaded, and one is only in the WAL. The old WAL has the first, and comes without the object."""

    is_all_lost, wal = wal.endswith(", no metadata"), wal.partition(",")[0]

    async def scenario():
        world = World()
        async with world.life() as life:
            (partition,) = await partitions(life)
            await partition.append(one_batch(b"0"))
            old = Platter(world.platter)
            await partition.append(one_batch(b"1"))
            await life.running.engine.uploader.upload_all()
            await partition.append(one_batch(b"2"))
        world.platter = {"current": world.platter, "empty": Platter(CAPACITY_BYTES), "old": old}[wal]
        for key in world.store.keys(DATA_PREFIX) if wal == "old" else ():
            del world.store.objects[key]
        for key in world.store.keys("meta/") if is_all_lost else ():
            del world.store.objects[key]
        await rescued(world.store, [] if wal == "empty" else [MemoryWal(platter=world.platter)])
        async with world.life() as life:
            (partition,) = await partitions(life)
            assert (await partition.append(one_batch(b"new"))).base_offset == expected

    run_virtual(scenario())
