"""Registration, deletion, references and modes, and the logs that other registries wrote."""

import asyncio
import functools
import gc
import json
import weakref
from unittest import mock

import pytest
from automq_broker.schema_registry.formats import avro
from automq_broker.schema_registry.store.errors import Code
from automq_broker.schema_registry.store.ids import HISTORY_MARGIN
from automq_broker.schema_registry.store.model import LATEST, VERSIONS_MAX, Config, Level, Mode, Reference, Schema, Show
from automq_broker.schema_registry.store.rules import COMPARED_MAX
from automq_broker.schema_registry.store.state import State
from fakes.engine.engine_world import World
from fakes.virtual_time import run_virtual
from unit_broker.schema_registry.store_support import (
    append,
    attach,
    compacted,
    create_topic,
    fails_with,
    foreign_version,
    record,
    register,
    retried,
    serving,
    started,
)

A1, A2, B = record("A"), record("A", "x"), record("B")
USER = record("User", references=[Reference("A", "a", 1)])


def with_registry(scenario):
    """Turn a coroutine into a test. Its registry has A1 as version 1 of `a`, and must be the same after a crash."""

    async def contents(registry):
        return (
            await registry.search(show=Show.ALL),
            await registry.config("a", or_global=True),
            await registry.mode(None),
        )

    async def run():
        world = World()
        async with world.life() as life:
            registry = await started(life)
            await register(registry, "a", A1)
            await scenario(registry)
            before = await contents(registry)
        async with world.life() as life:
            assert await contents(await started(life)) == before

    def test():
        run_virtual(run())

    return test


@with_registry
async def test_a_schema_has_one_id_in_all_subjects_and_formattings(registry):
    indented = A1.with_text(json.dumps(json.loads(A1.text), indent=2))
    assert (await registry.register("a", indented))[:3] == ("a", 1, 1)
    assert (await registry.register("other", indented))[:3] == ("other", 1, 1)
    assert (await registry.register("a", A2))[:3] == ("a", 2, 2)
    assert await registry.ids_of("a") == [(each.id, each.guid) for each in await registry.search("a")]
    assert [each.subject for each in await registry.by_guid(dict(await registry.ids_of("a"))[1])] == ["a", "other"]


@with_registry
async def test_an_incompatible_schema_is_refused_until_the_level_allows_it(registry):
    with fails_with(Code.INCOMPATIBLE_SCHEMA):
        await registry.register("a", B)
    assert await registry.incompatibilities("a", B, LATEST)
    assert not await registry.incompatibilities("new", B, LATEST)
    await registry.set_config("a", Config(Level.NONE))
    assert (await registry.register("a", B)).version == 2
    assert (await registry.delete_config("a")).level is Level.NONE
    with fails_with(Code.SUBJECT_LEVEL_NOT_CONFIGURED):
        await registry.config("a")


@with_registry
async def test_a_schema_registered_after_its_soft_deletion_keeps_its_id_and_gets_a_new_version(registry):
    assert await registry.delete_subject("a") == [1]
    assert (await registry.subjects(), await registry.subjects(show=Show.DELETED)) == ([], ["a"])
    assert (await registry.by_id(1))[0].is_deleted
    with fails_with(Code.SUBJECT_NOT_FOUND):
        await registry.lookup("a", A1)
    assert (await registry.register("a", A1))[:3] == ("a", 2, 1)
    assert (await registry.versions("a"), await registry.versions("a", Show.ALL)) == ([2], [1, 2])


@with_registry
async def test_a_subject_starts_again_after_its_permanent_deletion(registry):
    await registry.set_config("a", Config(Level.FULL))
    with fails_with(Code.SUBJECT_NOT_SOFT_DELETED):
        await registry.delete_subject("a", permanent=True)
    await registry.delete_subject("a")
    with fails_with(Code.SUBJECT_SOFT_DELETED):
        await registry.delete_subject("a")
    assert await registry.delete_subject("a", permanent=True) == [1]
    assert (await registry.register("a", B))[:3] == ("a", 1, 2)
    assert (await registry.config("a", or_global=True)).level is Level.BACKWARD


@with_registry
async def test_a_version_is_deleted_in_two_steps(registry):
    await registry.register("a", A2)
    with fails_with(Code.VERSION_NOT_SOFT_DELETED):
        await registry.delete_version("a", 2, permanent=True)
    assert await registry.delete_version("a", LATEST) == 2
    with fails_with(Code.VERSION_SOFT_DELETED):
        await registry.delete_version("a", 2)
    assert (await registry.version("a", LATEST)).version == 1
    await registry.delete_version("a", 2, permanent=True)
    with fails_with(Code.VERSION_NOT_FOUND):
        await registry.version("a", 2, Show.ALL)


@with_registry
async def test_a_referenced_version_cannot_be_deleted(registry):
    user = await registry.register("user", USER)
    assert await registry.referenced_by("a", 1) == [user.id]
    for deletion in (registry.delete_version("a", 1), registry.delete_subject("a")):
        with fails_with(Code.REFERENCE_EXISTS):
            await deletion
    await registry.delete_subject("user")
    await registry.delete_subject("a")
    with fails_with(Code.REFERENCE_EXISTS):  # old records still need the soft-deleted referrer
        await registry.delete_subject("a", permanent=True)
    with fails_with(Code.INVALID_SCHEMA):
        await registry.register("other", USER)
    await registry.delete_subject("user", permanent=True)
    await registry.delete_subject("a", permanent=True)


@with_registry
async def test_a_reference_and_the_deletion_of_its_target_never_both_succeed(registry):
    calls = registry.register("user", USER), registry.delete_subject("a")
    assert sum(isinstance(each, Exception) for each in await asyncio.gather(*calls, return_exceptions=True)) == 1


@with_registry
async def test_an_import_keeps_ids_and_never_overwrites_one(registry):
    for refused in (registry.register("b", B, schema_id=7), registry.set_mode(None, Mode.IMPORT)):
        with fails_with(Code.OPERATION_NOT_PERMITTED):
            await refused
    await registry.set_mode("b", Mode.IMPORT)
    for _ in range(2):
        assert (await registry.register("b", B, schema_id=7, number=3))[:3] == ("b", 3, 7)
    for options in ({"schema_id": 1}, {"schema_id": 8, "number": 3}, {}):
        with fails_with(Code.OPERATION_NOT_PERMITTED):
            await registry.register("b", A2, **options)
    assert (await registry.register("a", A2)).id == 8


@with_registry
async def test_a_read_only_registry_still_gives_producers_their_ids(registry):
    await registry.set_mode(None, Mode.READONLY)
    assert (await registry.register("a", A1)).id == 1
    for change in (
        registry.register("a", A2),
        registry.delete_subject("a"),
        registry.set_config(None, Config(Level.FULL)),
    ):
        with fails_with(Code.OPERATION_NOT_PERMITTED):
            await change


@with_registry
async def test_a_schema_that_exceeds_the_topics_limit_or_names_a_context_is_refused(registry):
    with fails_with(Code.SCHEMA_TOO_LARGE):
        await registry.register("b", Schema("AVRO", json.dumps(json.loads(B.text) | {"doc": '"' * 400_000})))
    with fails_with(Code.INVALID_SUBJECT):
        await registry.register(":.other:b", B)


def test_a_former_leader_frees_the_schemas_without_a_garbage_collection():
    async def scenario():
        async with World().life() as life:
            registry = await started(life)
            await register(registry, "a", A1)
            state = weakref.ref(registry._leader.cached())
            registry._leader._closed(life.running.engine.partition("_schemas", 0))
            await asyncio.sleep(5)
            assert state() is None

    gc.disable()
    try:
        run_virtual(scenario())
    finally:
        gc.enable()


def test_reads_and_failed_deletions_leave_the_topic_for_a_link_to_create():
    async def scenario():
        async with World().life() as life:
            registry = await started(life)
            with fails_with(Code.SUBJECT_NOT_FOUND):
                await registry.delete_subject("a")
            assert life.control.state.topic("_schemas") is None

    run_virtual(scenario())


def test_a_deletion_writes_a_tombstone_for_every_spelling_of_a_key():
    async def scenario():
        world = World()
        async with world.life() as life:
            await life.start()
            spelled_twice = [
                foreign_version(name, 1, schema_id, schema, is_karapace=each)
                for name, schema_id, schema in (("a", 1, A1), ("b", 2, B))
                for each in (True, False)
            ]
            await append(await create_topic(life), *spelled_twice, (spelled_twice[-1][0], None))
            registry = await serving(life)
            assert await registry.subjects() == ["a"]
            await registry.delete_version("a", 1)
            await registry.delete_version("a", 1, permanent=True)
            assert await compacted(life) == []
        async with world.life() as life:
            assert await (await started(life)).subjects(show=Show.ALL) == []

    run_virtual(scenario())


@pytest.mark.parametrize("is_karapace", [False, True])
def test_the_log_of_another_registry_is_read_in_offset_order(is_karapace):
    version = functools.partial(foreign_version, is_karapace=is_karapace)
    spaced = A2.with_text(json.dumps(json.loads(A2.text)))

    async def scenario():
        async with World().life() as life:
            await life.start()
            await append(
                await create_topic(life),
                ({"keytype": "NOOP", "magic": 0}, None),
                version("a", 1, 1, A1),
                version("gone", 1, 2, B),
                ({"keytype": "DELETE_SUBJECT", "subject": "gone", "magic": 0}, {"subject": "gone", "version": 1}),
                ({"keytype": "DELETE_SUBJECT", "subject": "back", "magic": 0}, {"subject": "back", "version": 4}),
                version("back", 1, 3, spaced, fromLaterRelease=[1]),
                ({"keytype": "CONFIG", "subject": None, "magic": 0}, {"compatibilityLevel": "FULL"}),
                ({"keytype": "CONTEXT", "tenant": "default", "context": ".x", "magic": 0}, {"context": ".x"}),
                version(":.x:a", 1, 1, B),
                ("not a key", "of a registry"),
            )
            registry = await serving(life)
            assert (await registry.subjects(), await registry.subjects(show=Show.DELETED)) == (["a", "back"], ["gone"])
            assert [each.schema for each in await registry.by_id(1)] == [A1]
            assert (await registry.config(None)).level is Level.FULL
            assert (await registry.lookup("back", A2)).id == (await registry.register("back", A2)).id == 3
            assert (await registry.register("new", record("New"))).id >= 4 + HISTORY_MARGIN
            await registry.delete_version("back", 1)
            *_, (_, rewritten) = await compacted(life)
            assert (rewritten["deleted"], rewritten["fromLaterRelease"]) == (True, [1])

    run_virtual(scenario())


def test_a_large_registry_is_loaded_in_slices(monkeypatch):
    applied, apply = [0], State.apply

    def counting(state, decoded):
        applied[-1] += 1
        apply(state, decoded)

    async def scenario():
        async with World().life() as life:
            await life.start()
            partition = await create_topic(life)
            for start in range(0, 3000, 500):
                await append(partition, *(foreign_version(f"s{n}", 1, n + 1, A1) for n in range(start, start + 500)))
            registry, _ = attach(life)
            while sum(applied) < 3000:
                applied.append(0)
                await asyncio.sleep(0)
            assert len(await retried(registry.subjects)) == 3000

    monkeypatch.setattr(State, "apply", counting)
    run_virtual(scenario())
    assert max(applied) <= 500


CONFLUENTS_GUID, EARLIER_GUID = "60825139-86f7-29dd-4b6d-a9fe8f410b58", "fdf9fbf2-8a7c-474c-cb1a-007a503d05bf"
"""The GUIDs that Confluent's registry 8.3.1 and release 0.4.0 gave to "string" with the property owner=shop."""


@pytest.mark.parametrize("stored", [{}, {"guid": EARLIER_GUID}], ids=["by Confluent", "by 0.4.0"])
def test_a_schema_with_metadata_is_found_by_each_guid_that_it_has_had(stored):
    async def run():
        async with World().life() as life:
            await life.start()
            row = foreign_version(
                "a", 1, 7, Schema("AVRO", '"string"'), metadata={"properties": {"owner": "shop"}}, **stored
            )
            await append(await create_topic(life), row)
            registry = await serving(life)
            assert (await registry.version("a", 1)).guid == stored.get("guid", CONFLUENTS_GUID)
            await registry.delete_version("a", 1)  # it stores the GUID
            assert set(dict(await registry.ids_of("a")).values()) == {CONFLUENTS_GUID, EARLIER_GUID}
            for guid in (CONFLUENTS_GUID, EARLIER_GUID):
                assert (await registry.by_guid(guid))[0].id == 7
            await registry.delete_version("a", 1, permanent=True)
            for guid in (CONFLUENTS_GUID, EARLIER_GUID):
                with fails_with(Code.SCHEMA_NOT_FOUND):
                    await registry.by_guid(guid)

    run_virtual(run())


def test_a_subject_at_its_limit_serves_its_versions_without_parsing_them_all_and_takes_no_more():
    def indented(schema):
        return schema.with_text(json.dumps(json.loads(schema.text), indent=1))

    async def run():
        async with World().life() as life:
            await life.start()
            partition, numbers = await create_topic(life), range(1, VERSIONS_MAX + 1)
            for start in numbers[::1000]:
                some = range(start, start + 1000)
                await append(partition, *(foreign_version("a", n, n, indented(record("A", f"x{n}y"))) for n in some))
            registry = await serving(life)
            with mock.patch.object(avro, "parse", wraps=avro.parse) as parse:
                assert (await registry.register("a", record("A", "x1y"))).version == 1
                with fails_with(Code.OPERATION_NOT_PERMITTED):
                    await registry.register("a", record("A"))
            assert parse.call_count <= COMPARED_MAX + 3
            assert (
                await registry.delete_subject("a") == await registry.delete_subject("a", permanent=True) == [*numbers]
            )
            assert (await registry.register("a", record("A"))).version == 1

    run_virtual(run())
