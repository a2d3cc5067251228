"""Tests merges by server-side copy: the bytes that they save, and that no bad copy replaces its inputs."""

import asyncio
import dataclasses
import random
from collections.abc import Iterable

import pytest
from automq_broker.engine.partition import Partition
from automq_broker.kernel.ids import Offset
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.object_plans.object_compaction import CompactionConfig
from automq_broker.objects.keys import data_key
from automq_broker.offline.verify import ProgressCallbacks, verify
from automq_broker.wire.records import Record, encode_batch
from fakes.engine.engine_world import ENGINE_CONFIG, Fate, Life, World
from fakes.engine.transactions import marker, transactional
from fakes.storage.memory_bucket import MemoryStore
from fakes.virtual_time import LoopClock, run_virtual
from unit_broker.engine.cleaner.cleaner_support import opened
from unit_broker.engine.object_compaction.compaction_support import objects_of
from unit_broker.engine.txn_index.transactions_support import committed

PART_BYTES = 20_000
VALUE_BYTES = 2000
LARGE = 15
"""The batches of a range that the store can copy."""
CONFIG = dataclasses.replace(
    ENGINE_CONFIG,
    compaction_interval_s=1e6,
    split_size_bytes=PART_BYTES,
    block_size_bytes=5000,
    compaction=CompactionConfig(own_bytes=1 << 20, merge_count_min=3, part_bytes_min=PART_BYTES),
)


def new_world(**abilities: bool) -> World:
    return World(store=MemoryStore(part_bytes_min=PART_BYTES, **abilities))


async def uploaded(life: Life, counts: Iterable[int], name: str = "t") -> tuple[Partition, list[bytes]]:
    """Upload one object for each count of batches. Return the partition and the values."""
    (partition,) = await opened(life, 1, name, cleanup_policy="delete")
    written = []
    for count in counts:
        for _ in range(count):
            written.append(life.rng.randbytes(VALUE_BYTES))
            await partition.append(encode_batch([Record(timestamp=LoopClock().now_ms(), value=written[-1])]))
        await life.running.engine.uploader.upload_round()
    return partition, written


async def is_verified(life: Life) -> bool:
    watching = ProgressCallbacks(total=lambda _: None, advance=lambda _: None)
    report = await verify(life.bucket, random.Random(1), now_ms=LoopClock().now_ms(), is_deep=True, watching=watching)
    return report.is_clean


async def stored_values(world: World) -> list[bytes]:
    """Return what a restarted broker reads, after a deep verification."""
    async with world.life(config=CONFIG) as life:
        partition, _ = await uploaded(life, ())
        assert await is_verified(life)
        return await committed(life.running.engine, partition, partition.log.start_offset, 1 << 20)


def flip_bit(store: MemoryStore, key: str, position: int) -> None:
    data = bytearray(store.data(key))
    data[position] ^= 1
    store.plant(key, bytes(data))


@pytest.mark.parametrize(
    ("counts", "batches_sent"),
    [
        ([LARGE] * 4, 0),
        ([LARGE, LARGE, LARGE, 1], 1),
        ([40, 1, 40], 11),  # the small range takes five blocks of the next one to fill its part
        ([LARGE, 1, LARGE, LARGE], 1 + LARGE),  # the rest of the third range would be too small for a part
        ([6, 6, LARGE, LARGE], 12),
        ([6] * 4, 24),
    ],
)
def test_merge_sends_only_what_the_store_cannot_copy(counts: list[int], batches_sent: int) -> None:
    async def scenario() -> None:
        world = new_world()
        async with world.life(config=CONFIG) as life:
            partition, written = await uploaded(life, counts)
            sent, read = life.bucket.bytes_in, life.bucket.bytes_out
            assert await life.running.engine.compactor.compact() == 1
            (merged,) = life.control.state.stream(partition.stream_id).ranges
            batch_bytes = merged.length // sum(counts)
            assert merged.length - life.bucket.bytes_copied == batches_sent * batch_bytes
            assert life.bucket.bytes_in - sent < batches_sent * batch_bytes + 10_000
            assert life.bucket.bytes_out - read < batches_sent * batch_bytes + 10_000
        assert await stored_values(world) == written

    run_virtual(scenario())


def test_deep_verification_finds_damage_in_a_copied_block() -> None:
    async def scenario() -> None:
        async with new_world().life(config=CONFIG) as life:
            partition, _ = await uploaded(life, [LARGE] * 3)
            await life.running.engine.compactor.compact()
            (merged,) = objects_of(life.running.engine, partition)
            assert life.bucket.bytes_copied
            assert await is_verified(life)
            flip_bit(life.bucket.store, data_key(merged), 2 * PART_BYTES)
            assert not await is_verified(life)

    run_virtual(scenario())


@pytest.mark.parametrize("fault", ["copy_failed", "copy_wrong", "copy_short", "copy_lost"])
def test_bad_copy_is_uploaded_instead_and_repeated_ones_pause_copying(fault: str) -> None:
    async def scenario() -> None:
        world = new_world()
        async with world.life(config=CONFIG) as life:
            _, written = await uploaded(life, [LARGE] * 3)
            setattr(life.bucket.faults, fault, 1.0)
            compactor, tried = life.running.engine.compactor, []
            for name in "abcd":
                before = life.bucket.errors[fault]
                assert await compactor.compact() == 1
                tried.append(life.bucket.errors[fault] > before)
                await uploaded(life, [LARGE] * 3, name)
            assert tried == [True, True, True, False]
            assert not compactor.quarantined()
            setattr(life.bucket.faults, fault, 0.0)
            await asyncio.sleep(600)
            before = life.bucket.bytes_copied
            assert await compactor.compact() == 1
            assert life.bucket.bytes_copied > before
        assert await stored_values(world) == written

    run_virtual(scenario())


@pytest.mark.parametrize("damage", ["corrupt", "missing"])
def test_damaged_input_is_quarantined_and_never_copied_into_a_live_object(damage: str) -> None:
    async def scenario() -> None:
        async with new_world().life(config=CONFIG) as life:
            partition, _ = await uploaded(life, [LARGE] * 4)
            engine = life.running.engine
            damaged = objects_of(engine, partition)[-1]
            await committed(engine, partition, Offset(0), 1 << 20)
            if damage == "corrupt":
                flip_bit(life.bucket.store, data_key(damaged), 100)
            else:
                del life.bucket.store.objects[data_key(damaged)]
            assert await engine.compactor.compact() == 1
            assert engine.compactor.quarantined() == {damaged}
            assert objects_of(engine, partition)[1:] == [damaged]

    run_virtual(scenario())


@pytest.mark.parametrize("missing", ["can_copy", "has_copy_checksums"])
def test_store_that_cannot_copy_gets_uploads_and_one_warning(missing: str, caplog) -> None:
    async def scenario() -> None:
        world = new_world(**{missing: False})
        async with world.life(config=CONFIG) as life:
            _, written = await uploaded(life, [LARGE] * 3)
            compactor, tried = life.running.engine.compactor, []
            for name, pause_s in ("a", 0), ("b", 3600), ("c", 3600):
                assert await compactor.compact() == 1
                tried.append(life.bucket.requests["copy_part"])
                await uploaded(life, [LARGE] * 3, name)
                await asyncio.sleep(pause_s)
            assert tried == [1, 1, 2]
            setattr(world.store, missing, True)
            assert await compactor.compact() == 1
            assert life.bucket.bytes_copied
        assert await stored_values(world) == written

    run_virtual(scenario())
    assert sum("the bucket cannot copy" in record.message for record in caplog.records) == 1


@pytest.mark.parametrize("is_applied", [False, True])
@pytest.mark.parametrize("effect", [1, 2])
def test_crash_at_the_copy_or_its_commit_loses_nothing(effect: int, is_applied: bool) -> None:
    async def scenario() -> None:
        world, fate = new_world(), Fate(applied=is_applied)
        async with world.life(fate, config=CONFIG) as life:
            _, written = await uploaded(life, [LARGE] * 3)
            await asyncio.sleep(0.5)
            fate.dies_at = fate.count + effect
            merge = asyncio.ensure_future(life.running.engine.compactor.compact())
            await fate.died.wait()
            await asyncio.sleep(0.1)
            assert not merge.done()
            assert bool(life.bucket.bytes_copied) == (effect == 2 or is_applied)
        assert await stored_values(world) == written

    run_virtual(scenario())


@pytest.mark.parametrize("deleted", [1, 4, 35, 59])
def test_erasure_removes_deleted_batches_and_copies_the_rest(deleted: int) -> None:
    async def scenario() -> None:
        world = new_world()
        async with world.life(config=CONFIG) as life:
            partition, written = await uploaded(life, [60])
            await partition.trim(deleted)
            assert await life.running.engine.object_eraser.erase_now() == {}
            (rewritten,) = objects_of(life.running.engine, partition)
            assert [value in world.store.data(data_key(rewritten)) for value in written] == [
                number >= deleted for number in range(60)
            ]
            assert bool(life.bucket.bytes_copied) == (deleted < 40)
        assert await stored_values(world) == written[deleted:]

    run_virtual(scenario())


def test_deletion_during_a_merge_that_shrinks_a_part_causes_an_upload() -> None:
    async def scenario() -> None:
        world = new_world()
        async with world.life(config=CONFIG) as life:
            partition, written = await uploaded(life, [6, 6, LARGE, LARGE])
            reads = life.running.engine.compactor.reads
            read_pieces = reads.pieces

            async def read_after_deletion(*arguments):
                await partition.trim(5)
                return await read_pieces(*arguments)

            reads.pieces = read_after_deletion
            assert await life.running.engine.compactor.compact() == 1
            assert not life.bucket.bytes_copied
        assert await stored_values(world) == written[5:]

    run_virtual(scenario())


def test_copied_object_keeps_aborted_transactions() -> None:
    async def scenario() -> None:
        world = new_world()
        async with world.life(config=CONFIG) as life:
            await opened(life, name=TRANSACTIONS_TOPIC)
            partition, written = await uploaded(life, ())
            await partition.append(transactional(7, 0, 0, b"aborted"))
            written += (await uploaded(life, [LARGE]))[1]
            await partition.append(marker(7, 0, is_commit=False))
            written += (await uploaded(life, [LARGE] * 2))[1]
            assert await life.running.engine.compactor.compact() == 1
            assert life.bucket.bytes_copied
        assert await stored_values(world) == written

    run_virtual(scenario())
