"""Tests garbage collection of uncommitted uploads: a few orphans are deleted automatically, and many need approval."""

import asyncio
import dataclasses
import tracemalloc
import uuid
from collections.abc import Sequence

import pytest
from automq_broker.kernel.errors import NotMine, Retry
from automq_broker.kernel.ids import ObjectId
from automq_broker.metadata.commands import CreateTopic, RetireBlock
from automq_broker.object_plans.garbage_collection import DeletionLimit
from automq_broker.objects.keys import data_key
from automq_broker.ports import BucketDenied, ObjectStat, PartialDeleteDenied
from automq_broker.wire import records
from automq_broker.wire.records import Record
from fakes.engine.engine_world import ENGINE_CONFIG, Life, World
from fakes.metadata.deletions import delete_without_trash
from fakes.storage.memory_bucket import LIST_PAGE
from fakes.virtual_time import LoopClock, run_virtual

CONFIG_OF_AN_HOUR = dataclasses.replace(ENGINE_CONFIG, sweep_interval_s=3600)


async def with_orphans(life: Life, count: int) -> set[str]:
    """Store one committed object and `count` orphans from the same id block. Return the committed key."""
    await life.start()
    await life.control.submit(CreateTopic(name="t", topic_id=uuid.UUID(int=1), partitions=1))
    engine = life.running.engine
    while not engine.open_partitions.by_stream:
        await asyncio.sleep(0.01)
    await engine.partition("t", 0).append(records.encode_batch([Record(timestamp=1, key=b"k", value=b"v")]))
    await engine.uploader.upload_round()
    committed = set(life.bucket.store.keys("data/"))
    first = max(life.control.state.objects) + 1
    for object_id in range(first, first + count):
        life.bucket.store.plant(data_key(ObjectId(object_id)), b"orphan")
    return committed


def consent(orphans: int, size_bytes: int) -> DeletionLimit:
    return DeletionLimit(fraction_max=0, orphans_free=orphans, bytes_max=size_bytes)


@pytest.mark.thorough
def test_few_orphans_are_deleted_automatically_once_their_id_block_is_old() -> None:
    async def scenario() -> None:
        async with World().life(config=CONFIG_OF_AN_HOUR) as life:
            committed = await with_orphans(life, 20)
            await asyncio.sleep(1.5 * 3600)
            assert len(life.bucket.store.keys("data/")) == 21, "they may still be committed"
            await asyncio.sleep(2.5 * 3600)
            assert set(life.bucket.store.keys("data/")) == committed

    run_virtual(scenario())


@pytest.mark.thorough
def test_many_orphans_wait_for_approval_of_their_full_count() -> None:
    async def scenario() -> None:
        async with World().life(config=CONFIG_OF_AN_HOUR) as life:
            committed = await with_orphans(life, 30)
            sweeper = life.running.engine.sweeper
            await asyncio.sleep(5 * 3600)
            assert len(life.bucket.store.keys("data/")) == 31
            for too_little in (consent(0, 0), consent(29, 180), consent(30, 179)):
                plan = await sweeper.sweep_consented(too_little)
                assert (len(plan.orphans), plan.size_bytes, plan.delete) == (30, 180, ())
                assert plan.held_back
            assert len((await sweeper.sweep_consented(consent(30, 180))).delete) == 30
            assert set(life.bucket.store.keys("data/")) == committed
            assert (await sweeper.sweep_consented(consent(30, 180))).orphans == ()

    run_virtual(scenario())


def test_approval_never_deletes_objects_that_may_still_be_committed() -> None:
    async def scenario() -> None:
        async with World().life(config=CONFIG_OF_AN_HOUR) as life:
            await with_orphans(life, 30)
            await asyncio.sleep(60)
            plan = await life.running.engine.sweeper.sweep_consented(consent(1000, 1 << 30))
            assert plan.orphans == ()
            assert len(life.bucket.store.keys("data/")) == 31

    run_virtual(scenario())


def test_upload_with_a_retired_id_continues_with_a_new_id_block() -> None:
    """Blocks are retired by the controller's clock, which may be ahead of the clock of the node that holds them."""

    async def scenario() -> None:
        async with World().life(config=CONFIG_OF_AN_HOUR) as life:
            await with_orphans(life, 0)
            engine, state = life.running.engine, life.control.state
            await life.control.submit(RetireBlock(first=ObjectId(next(iter(state.blocks)))))
            await engine.partition("t", 0).append(records.encode_batch([Record(timestamp=2, key=b"k", value=b"w")]))
            await engine.uploader.upload_all()
            assert max(state.objects) == next(iter(state.blocks)), "the first id of the new block"
            assert len(life.bucket.store.keys("data/")) == 3, "two objects, and the one that was refused"

    run_virtual(scenario())


async def upload_one_more(life: Life, value: bytes) -> "asyncio.Task[None]":
    """Append a record and start its upload."""
    engine = life.running.engine
    await engine.partition("t", 0).append(records.encode_batch([Record(timestamp=2, key=b"k", value=value)]))
    return asyncio.create_task(engine.uploader.upload_round())


def check_whole(life: Life, count: int) -> None:
    """Check that the metadata lists `count` objects and that all of them exist."""
    named = {data_key(object_id) for object_id in life.control.state.objects}
    assert len(named) == count
    assert named <= set(life.bucket.store.keys("data/"))


def test_stored_but_uncommitted_object_survives_gc() -> None:
    """The holder of the id's lease may still commit the object, however long the PUT response takes."""

    async def scenario() -> None:
        async with World().life(config=CONFIG_OF_AN_HOUR) as life:
            await with_orphans(life, 0)
            life.bucket.faults.late_s = 60
            upload = await upload_one_more(life, b"w")
            await asyncio.sleep(1)
            assert len(life.bucket.store.keys("data/")) == 2
            assert not upload.done()
            assert (await life.running.engine.sweeper.sweep_consented(consent(1000, 1 << 30))).orphans == ()
            assert await life.running.engine.sweeper.sweep_orphans() == 0
            await upload
            check_whole(life, 2)

    run_virtual(scenario())


def test_object_committed_during_the_listing_survives_gc() -> None:
    async def scenario() -> None:
        async with World().life(config=CONFIG_OF_AN_HOUR) as life:
            await with_orphans(life, 0)
            for number in range(6 * LIST_PAGE):
                life.bucket.store.plant(f"data/zz/{number}", b"no program of ours wrote this")
            life.bucket.faults.late_s = 60
            upload = await upload_one_more(life, b"w")
            await asyncio.sleep(1)
            assert not upload.done()
            life.bucket.faults.latency_s = (5, 5)
            sweep = asyncio.create_task(life.running.engine.sweeper.sweep_orphans())
            await upload
            assert not sweep.done(), "seven pages and the end take longer than a second PUT and a commit"
            assert await sweep == 0
            check_whole(life, 2)

    run_virtual(scenario())


def test_object_committed_just_before_its_block_is_retired_survives_gc() -> None:
    """The listing must not be compared with metadata from before the retirement."""

    async def scenario() -> None:
        config = dataclasses.replace(CONFIG_OF_AN_HOUR, id_block_age_ms=10_000)
        async with World().life(config=config) as life:
            await with_orphans(life, 0)
            await asyncio.sleep(60)
            life.bucket.faults.latency_s = (10, 10)
            upload = await upload_one_more(life, b"w")
            while len(life.bucket.store.keys("data/")) == 1:  # a new lease and the PUT take ten seconds each
                await asyncio.sleep(0.1)
            await asyncio.sleep(5)
            leases = len(life.control.state.blocks)
            assert not upload.done(), "the commit is on its way"
            assert await life.running.engine.sweeper.sweep_orphans() == 0
            assert upload.done()
            assert len(life.control.state.blocks) < leases, "the sweep found the block old"
            check_whole(life, 2)

    run_virtual(scenario())


def test_only_the_controller_collects_garbage() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            await life.start()
            await life.control.stop()
            with pytest.raises(NotMine):
                await life.running.engine.sweeper.sweep_consented(consent(1, 1))

    run_virtual(scenario())


def test_an_object_that_the_store_refuses_to_delete_holds_up_no_other(monkeypatch: pytest.MonkeyPatch) -> None:
    """The object has a legal hold, or a policy protects its key."""

    async def scenario() -> None:
        config = dataclasses.replace(ENGINE_CONFIG, delete_interval_s=60, delete_grace_ms=60_000)
        async with World().life(config=config) as life:
            held = await with_orphans(life, 0)
            await life.running.engine.partition("t", 0).append(
                records.encode_batch([Record(timestamp=1, key=b"k", value=b"v")])
            )
            await life.running.engine.uploader.upload_round()
            delete = life.bucket.delete_many

            async def delete_others(names: Sequence[str]) -> None:
                await delete([name for name in names if name not in held])
                if kept := held.intersection(names):
                    raise PartialDeleteDenied("403 AccessDenied", frozenset(kept))

            monkeypatch.setattr(life.bucket, "delete_many", delete_others)
            await delete_without_trash(life.control, topic_id=uuid.UUID(int=1), now_ms=0)
            await asyncio.sleep(300)
            assert set(life.bucket.store.keys("data/")) == held
            assert {data_key(each) for each in life.control.state.deleting} == held
            held.clear()
            await asyncio.sleep(300)
            assert life.bucket.store.keys("data/") == []
            assert life.control.state.deleting == {}

    run_virtual(scenario())


def test_expired_objects_are_deleted_while_the_store_refuses_to_list(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        config = dataclasses.replace(ENGINE_CONFIG, sweep_interval_s=60, delete_grace_ms=60_000, id_block_age_ms=60_000)
        async with World().life(config=config) as life:
            committed = await with_orphans(life, 1)

            async def refused(prefix: str, after: str = "") -> list[ObjectStat]:
                raise BucketDenied("403 AccessDenied")

            monkeypatch.setattr(life.bucket, "list", refused)
            await asyncio.sleep(150)
            await delete_without_trash(life.control, topic_id=uuid.UUID(int=1), now_ms=LoopClock().now_ms())
            await asyncio.sleep(150)
            assert not committed & set(life.bucket.store.keys("data/"))
            monkeypatch.undo()
            await asyncio.sleep(150)
            assert life.bucket.store.keys("data/") == []

    run_virtual(scenario())


def test_unanswered_commit_only_postpones_gc(monkeypatch: pytest.MonkeyPatch) -> None:
    """An outage of the bucket that begins between a deletion and its commit must not end the process."""

    async def unanswered(command: object) -> None:
        raise Retry("no controller has answered", 1.0)

    async def scenario() -> None:
        config = dataclasses.replace(
            ENGINE_CONFIG, delete_interval_s=1, sweep_interval_s=1, delete_grace_ms=0, id_block_age_ms=1000
        )
        async with World().life(config=config) as life:
            await with_orphans(life, 1)
            await delete_without_trash(life.control, topic_id=uuid.UUID(int=1), now_ms=LoopClock().now_ms())
            monkeypatch.setattr(life.control, "submit", unanswered)
            await asyncio.sleep(5)
            monkeypatch.undo()
            await asyncio.sleep(5)
            assert not life.supervisor.has_failed
            assert (life.bucket.store.keys("data/"), life.control.state.deleting) == ([], {})

    run_virtual(scenario())


def test_an_object_that_is_deleted_while_it_is_listed_is_no_orphan(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        async with World().life(config=dataclasses.replace(ENGINE_CONFIG, delete_grace_ms=0)) as life:
            await with_orphans(life, 0)
            await life.control.submit(RetireBlock(first=ObjectId(next(iter(life.control.state.blocks)))))
            await delete_without_trash(life.control, topic_id=uuid.UUID(int=1), now_ms=LoopClock().now_ms())
            sweeper, listed = life.running.engine.sweeper, life.bucket.list

            async def late(prefix: str, after: str = "") -> list[ObjectStat]:
                page = await listed(prefix, after)
                assert await sweeper.delete_expired() == len(page)
                return page

            monkeypatch.setattr(life.bucket, "list", late)
            assert (await sweeper.sweep_consented(DeletionLimit())).orphans == ()
            assert sweeper.deleted_total == 1

    run_virtual(scenario())


def test_gc_keeps_only_one_page_of_the_listing_in_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    """Hundreds of thousands of keys would use memory, and checking them would block the loop for seconds."""

    async def scenario() -> None:
        async with World().life() as life:
            (key,) = await with_orphans(life, 0)
            pages = iter(range(100))

            async def listed(prefix: str, after: str = "") -> list[ObjectStat]:
                return [ObjectStat(key=key, size=1, etag="", modified_ms=0) for _ in range(100 * (next(pages) < 99))]

            monkeypatch.setattr(life.bucket, "list", listed)
            tracemalloc.start()
            try:
                assert (await life.running.engine.sweeper.sweep_consented(DeletionLimit())).orphans == ()
                _, peak_bytes = tracemalloc.get_traced_memory()
            finally:
                tracemalloc.stop()
            assert peak_bytes < 300_000

    run_virtual(scenario())


def test_object_in_its_grace_period_is_no_orphan_and_a_foreign_key_is_reported() -> None:
    """Readers with older metadata may still ask for the former."""

    async def scenario() -> None:
        async with World().life() as life:
            committed = await with_orphans(life, 0)
            life.bucket.store.plant("data/zz/1", b"no program of ours wrote this")
            await life.control.submit(RetireBlock(first=ObjectId(next(iter(life.control.state.blocks)))))
            await delete_without_trash(life.control, topic_id=uuid.UUID(int=1), now_ms=LoopClock().now_ms())
            plan = await life.running.engine.sweeper.sweep_consented(consent(1000, 1 << 30))
            assert (plan.orphans, plan.foreign) == ((), ("data/zz/1",))
            assert set(life.bucket.store.keys("data/")) == committed | {"data/zz/1"}

    run_virtual(scenario())


def test_orphans_that_the_store_keeps_do_not_count_as_deleted(monkeypatch: pytest.MonkeyPatch) -> None:
    async def keep_one(names: Sequence[str]) -> None:
        raise PartialDeleteDenied("403 AccessDenied", frozenset(names[:1]))

    async def scenario() -> None:
        async with World().life() as life:
            await with_orphans(life, 3)
            await life.control.submit(RetireBlock(first=ObjectId(next(iter(life.control.state.blocks)))))
            monkeypatch.setattr(life.bucket, "delete_many", keep_one)
            sweeper = life.running.engine.sweeper
            plan = await sweeper.sweep_consented(DeletionLimit())
            assert (len(plan.orphans), len(plan.delete), sweeper.orphans_total) == (3, 2, 2)

    run_virtual(scenario())


def test_an_erasure_deletes_nothing_after_its_controller_has_stopped() -> None:
    async def scenario() -> None:
        async with World().life(config=CONFIG_OF_AN_HOUR) as life:
            committed = await with_orphans(life, 0)
            await delete_without_trash(life.control, topic_id=uuid.UUID(int=1), now_ms=LoopClock().now_ms())
            assert life.control.state.deleting
            erasing = asyncio.create_task(life.running.engine.sweeper.erase(list(life.control.state.deleting), ()))
            await life.control.stop()
            with pytest.raises(NotMine, match="the controller changed"):
                await erasing
            assert set(life.bucket.store.keys("data/")) == committed

    run_virtual(scenario())
