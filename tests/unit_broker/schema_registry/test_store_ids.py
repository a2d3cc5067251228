"""An id never means two schemas, whatever happens to the leader or to the log of `_schemas`."""

import asyncio
from contextlib import AsyncExitStack

import pytest
from automq_broker.metadata.commands import AssignStreams, DeleteTopic
from automq_broker.schema_registry.store.errors import Code, Unavailable
from automq_broker.schema_registry.store.ids import HISTORY_MARGIN, WAL_MARGIN
from automq_broker.schema_registry.store.log import Machine
from automq_broker.schema_registry.store.model import Mode
from automq_broker.schema_registry.store.ownership import release_schemas_topic
from fakes.engine.engine_world import Fate, World
from fakes.virtual_time import run_virtual
from unit_broker.offline.point_support import take_point
from unit_broker.offline.restore.restore_support import restoring
from unit_broker.schema_registry.store_support import (
    attach,
    compacted,
    create_topic,
    fails_with,
    put_link,
    record,
    register,
    retried,
    serving,
    started,
)

A, B, C = record("A"), record("B"), record("C")


async def acknowledged_before(fate, world):
    """Register schemas until the broker dies, and return the acknowledged ones by id."""
    acknowledged = {}
    async with world.life(fate) as life:

        async def work():
            registry = await started(life)
            for schema in (A, B):
                acknowledged[(await register(registry, schema.text, schema)).id] = schema

        tasks = [asyncio.create_task(work()), asyncio.create_task(fate.died.wait())]
        for ended in (await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED))[0]:
            ended.result()
    return acknowledged


@pytest.mark.parametrize("applied", [False, True])
def test_an_acknowledged_registration_survives_a_crash_at_any_write(applied):
    async def scenario(fate):
        world = World()
        acknowledged = await acknowledged_before(fate, world)
        async with world.life() as life:
            registry = await started(life)
            assert (await register(registry, "later", C)).id not in acknowledged
            assert {each: (await registry.by_id(each))[0].schema for each in acknowledged} == acknowledged
        return acknowledged

    whole = Fate()
    assert run_virtual(scenario(whole)) == {1: A, 2: B}
    for dies_at in range(1, whole.count + 1):
        run_virtual(scenario(Fate(dies_at, applied)))


@pytest.mark.parametrize("operation", ["register", "by_id", "versions"])
def test_a_paused_old_leader_neither_issues_an_id_nor_says_not_found(operation):
    async def scenario():
        world = World(has_disk=False)
        async with world.life() as old_life, AsyncExitStack() as stack:
            old = await started(old_life)
            await register(old, "a", A)
            old_life.bucket.faults.outage = True
            new = await started(await stack.enter_async_context(world.life()))
            assert (await register(new, "b", B)).id == 2
            assert old_life.running.engine.partition("_schemas", 0).is_open, "the old leader has not noticed"
            old_life.bucket.faults.outage = False
            arguments = {"register": ("c", C), "by_id": (2,), "versions": ("b",)}[operation]
            with pytest.raises(Unavailable):
                await getattr(old, operation)(*arguments)
            assert (await new.by_id(2))[0].schema == B

    run_virtual(scenario())


def test_nothing_is_served_before_the_log_is_loaded():
    async def scenario():
        world = World()
        async with world.life() as life:
            await register(await started(life), "a", A)
            await life.running.engine.uploader.upload_all()
        async with world.life() as life:
            await life.start()
            registry, _ = attach(life)
            for early in (registry.by_id(1), registry.subjects(), registry.register("b", B)):
                with pytest.raises(Unavailable):
                    await early
            assert await retried(registry.subjects) == ["a"]

    run_virtual(scenario())


def test_concurrent_and_cancelled_registrations_get_distinct_ids(monkeypatch):
    async def scenario():
        async with World(has_disk=False).life() as life:
            registry = await started(life)
            await register(registry, "first", A)
            life.bucket.faults.latency_s = (0.02, 0.02)
            appended, append = [], Machine.on_write
            monkeypatch.setattr(
                Machine, "on_write", lambda own, rows, *rest: appended.extend(rows) or append(own, rows, *rest)
            )
            tasks = [asyncio.create_task(registry.register(f"s{n % 5}", record(f"R{n % 5}"))) for n in range(1, 10)]
            cancelled = asyncio.create_task(registry.register("cancelled", B))
            while not any(b"cancelled" in key for key, _ in appended):
                await asyncio.sleep(0.001)
            assert cancelled.cancel(), "its record is appended, but not durable"
            await asyncio.gather(*tasks)
            assert sorted(each.id for each in await registry.search()) == list(range(1, 8))

    run_virtual(scenario())


def test_the_highest_id_is_not_reused_after_permanent_deletion_compaction_and_restart():
    async def scenario():
        world = World()
        async with world.life() as life:
            await life.start()
            await create_topic(life)
            registry = await serving(life)
            assert [(await register(registry, name, each)).id for name, each in (("a", A), ("b", B))] == [1, 2]
            await registry.delete_subject("b")
            await registry.delete_subject("b", permanent=True)
            assert [key["subject"] for key, _ in await compacted(life)] == ["a"]
        async with world.life() as life:
            registry = await started(life)
            assert (await register(registry, "c", C)).id == 3
            with fails_with(Code.SCHEMA_NOT_FOUND):
                await registry.by_id(2)

    run_virtual(scenario())


@pytest.mark.parametrize("is_first_uploaded", [False, True])
def test_ids_skip_ahead_after_each_accepted_wal_loss(is_first_uploaded):
    async def scenario():
        world, ids = World(), []
        for losses in range(3):
            async with world.life() as life:
                registry = await started(life, accept_wal_loss=losses > 0)
                if is_first_uploaded and not losses:
                    await register(registry, "kept", A)
                    await life.running.engine.uploader.upload_all()
                ids.append((await register(registry, "lost", record(f"R{losses}"))).id)
                assert await registry.versions("lost") == [1]
            world.platter = bytearray(len(world.platter))
        return ids

    first = 1 + is_first_uploaded
    assert run_virtual(scenario()) == [first, first + WAL_MARGIN, first + 2 * WAL_MARGIN]


def test_an_imported_id_beyond_the_margin_is_not_reused_after_a_wal_loss():
    async def scenario():
        world = World()
        async with world.life() as life:
            registry = await started(life)
            await retried(lambda: registry.set_mode("a", Mode.IMPORT))
            await registry.register("a", A, schema_id=5 * WAL_MARGIN)
        world.platter = bytearray(len(world.platter))
        async with world.life() as life:
            assert (await register(await started(life, accept_wal_loss=True), "b", B)).id > 5 * WAL_MARGIN

    run_virtual(scenario())


def test_a_lost_object_blocks_the_registry_until_it_is_accepted_and_then_ids_skip_ahead():
    async def scenario():
        world = World()
        async with world.life() as life:
            registry = await started(life)
            for name, schema in (("a", A), ("b", B)):
                before = set(world.store.objects)
                await register(registry, name, schema)
                await life.running.engine.uploader.upload_all()
            await asyncio.sleep(60)
        (lost,) = (key for key in set(world.store.objects) - before if "data/" in key)
        del world.store.objects[lost]
        async with world.life() as life:
            await life.start()
            registry, _ = attach(life)
            with pytest.raises(Unavailable, match="accept its loss"):
                await retried(lambda: registry.by_id(2))
            await registry.accept_loss(life.running.engine.partition("_schemas", 0))
            assert (await register(registry, "c", C)).id >= 2 + HISTORY_MARGIN
            assert await registry.subjects() == ["a", "c"]

    run_virtual(scenario())


def test_ids_skip_ahead_after_the_topic_was_deleted_while_the_registry_was_off():
    async def scenario():
        world = World()
        async with world.life() as life:
            assert (await register(await started(life), "a", A)).id == 1
        async with world.life() as life:
            await life.start()
            await release_schemas_topic(life.control, 1)
            await life.control.submit(DeleteTopic(topic_id=life.control.state.topic_ids["_schemas"], now_ms=1))
            assert (await register(await serving(life), "b", B)).id >= 1 + HISTORY_MARGIN

    run_virtual(scenario())


def test_no_id_is_issued_or_reported_missing_before_a_link_has_created_the_topic():
    async def scenario():
        async with World().life() as life:
            registry = await started(life)
            await put_link(life.control)
            with fails_with(Code.OPERATION_NOT_PERMITTED):
                await register(registry, "a", A)
            with pytest.raises(Unavailable, match="link 'old'"):
                await registry.by_id(1)
            assert life.control.state.topic("_schemas") is None
            await put_link(life.control, 2, excluded_topics=("_schemas",))
            assert (await register(registry, "a", A)).id == 1

    run_virtual(scenario())


def test_two_restores_of_one_point_at_the_same_moment_issue_different_ids():
    async def scenario():
        original, clones, ids = World(), [World(), World()], []
        async with original.life() as life:
            await register(await started(life), "a", A)
            await take_point(life)
        await asyncio.gather(*(restoring(original.store, each.store, seed) for seed, each in enumerate(clones)))
        for clone, schema in zip(clones, (B, C), strict=True):
            async with clone.life() as life:
                await life.start()
                await life.control.submit(AssignStreams(node_id=1, stream_ids=tuple(life.control.state.streams)))
                ids.append((await register(await serving(life), "new", schema)).id)
        assert min(ids) > HISTORY_MARGIN
        assert abs(ids[0] - ids[1]) > 1000

    run_virtual(scenario())
