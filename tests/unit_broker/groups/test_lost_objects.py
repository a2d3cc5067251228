"""An object with group offsets is lost: no response is wrong, and groups are blocked only until the loss is accepted."""

import asyncio
import uuid
from types import SimpleNamespace
from typing import Any

import pytest
from automq_broker.coordinators.log_reader import SkippedRecords, read_latest
from automq_broker.coordinators.log_repair import salvage
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.handlers.topics import delete_records
from automq_broker.kernel.errors import ClientFault, NotMine
from automq_broker.metadata.commands import CreateTopic
from automq_broker.objects.keys import data_key
from automq_broker.wire.apis.k21_delete_records import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsTopic,
)
from automq_broker.wire.codes import ErrorCode as E
from fakes.coordinators.group_broker import Broker, story, told, waited
from fakes.coordinators.group_partition import GroupPartition, GroupStream
from fakes.engine.compacting import compact
from fakes.engine.engine_world import Life, World
from fakes.engine.handler_context import response_of
from fakes.virtual_time import run_virtual
from unit_broker.engine.cleaner.internal_support import compact_now
from unit_broker.groups.requests_support import commit_in, marker


async def written() -> tuple[GroupStream, tuple[int, int]]:
    """Commits of three groups; one object holds the second one of "idle" and the only one of "once"."""
    stream = GroupStream()
    broker = await Broker(stream).open()
    for group, offset in (("busy", 1), ("idle", 1)):
        assert await waited(broker.commit(group, offset)) is E.NONE
    start = stream.end_offset
    for group, offset in (("busy", 2), ("idle", 2), ("once", 2)):
        assert await waited(broker.commit(group, offset)) is E.NONE
    end = stream.end_offset
    assert await waited(broker.commit("busy", 3)) is E.NONE
    broker.close()
    return stream, (start, end)


async def opened_without(stream: GroupStream, lost: tuple[int, int]) -> Broker:
    broker = Broker(stream)
    broker.handle.lost = lost
    return await broker.open()


@story
async def test_groups_are_unavailable_and_name_the_fix_until_the_loss_is_accepted() -> None:
    stream, lost = await written()
    broker = await opened_without(stream, lost)
    assert told(lambda: broker.commit("busy", 4)) == E.COORDINATOR_NOT_AVAILABLE
    assert "data/aa/7" in str(broker.groups.trouble)
    assert "automq group accept-loss" in str(broker.groups.trouble)
    await broker.groups.accept_loss(broker.handle)
    assert broker.groups.trouble is None
    found = [await broker.committed(group) for group in ("busy", "idle", "once")]
    assert found == [{("t", 0): 3}, {("t", 0): 1}, {}]
    assert stream.start_offset >= lost[1], "the next owner would miss it again"
    with pytest.raises(ClientFault) as refused:
        await broker.groups.accept_loss(broker.handle)
    assert refused.value.code == E.INVALID_TOPIC_EXCEPTION
    broker.close()


@story
async def test_an_object_that_comes_back_costs_nothing() -> None:
    stream, lost = await written()
    broker = await opened_without(stream, lost)
    broker.handle.lost = None
    await asyncio.sleep(11)
    assert await broker.committed("once") == {("t", 0): 2}
    broker.close()


@story
async def test_an_accepted_loss_spares_a_transaction_that_began_behind_it() -> None:
    stream = GroupStream()
    first = await Broker(stream).open()
    await waited(first.commit("g", 1))
    lost = (stream.end_offset, stream.end_offset + 1)
    await waited(first.commit("g", 2))
    await commit_in(first, 7, 5)
    first.close()
    broker = await opened_without(stream, lost)
    broker.handle.trim_troubles = [NotMine("another controller leads")]
    await broker.groups.accept_loss(broker.handle)
    assert await broker.committed("g") == {("t", 0): 1}
    broker.close()
    stream.append(marker(7))
    compact(stream)
    again = await opened_without(stream, lost)
    assert await again.committed("g") == {("t", 0): 5}
    again.close()


@story
async def test_offsets_whose_abort_marker_is_lost_are_not_committed_by_the_next_transaction() -> None:
    stream = GroupStream()
    first = await Broker(stream).open()
    await waited(first.commit("g", 1))
    await commit_in(first, 7, 500)
    first.close()
    lost = (stream.end_offset, stream.end_offset + 1)
    stream.append(marker(7, is_commit=False))
    stream.append(marker(7))
    broker = await opened_without(stream, lost)
    await broker.groups.accept_loss(broker.handle)
    assert await broker.committed("g") == {("t", 0): 1}
    broker.close()


@story
async def test_an_accepted_loss_saves_more_than_one_batch_holds() -> None:
    stream, (_, behind) = await written()
    handle, values = GroupPartition(stream), {b"%d" % key: bytes(100_000) for key in range(12)}
    await salvage(handle, values, behind, 0)
    assert values.items() <= (await read_latest(handle, SkippedRecords()))[0].values.items()


@story
async def test_an_accepted_loss_trims_nothing_once_the_partition_has_closed() -> None:
    stream, (_, behind) = await written()
    handle = GroupPartition(stream)
    handle.is_open = False
    await salvage(handle, {}, behind, 0)
    assert stream.start_offset == 0


@story
async def test_groups_whose_log_is_unreadable_are_reported() -> None:
    stream, _ = await written()
    broker = Broker(stream, delay_s=1e9)
    broker.groups.opened(broker.handle)
    await asyncio.sleep(61)
    assert "may be unreadable" in str(broker.groups.trouble)
    broker.close()


@story
async def test_a_load_that_waits_for_an_unreadable_object_ends_when_its_partition_goes() -> None:
    world = World()
    async with world.life() as life:
        groups = await coordinators(life)
        assert await waited(groups.commit("g", 1)) is E.NONE
        await life.running.engine.uploader.upload_all()
    async with world.life() as life:
        await life.start()
        engine, broker = life.running.engine, Broker(GroupStream())
        partition, bucket = engine.partition(GROUPS_TOPIC, 0), engine.outside.bucket
        bucket.faults.withheld = frozenset(world.store.keys("data/"))
        broker.groups.opened(partition)
        await asyncio.sleep(5)
        engine.open_partitions.stop_serving(partition)
        broker.groups.closed(partition)
        await asyncio.sleep(90)
        asked = bucket.requests["get"]
        await asyncio.sleep(60)
        assert bucket.requests["get"] == asked


async def asked_by_a_tool(life: Life, groups: Any) -> int:
    partition = DeleteRecordsPartition(partition_index=0, offset=-1)
    request = DeleteRecordsRequest(
        timeout_ms=60_000, topics=[DeleteRecordsTopic(name=GROUPS_TOPIC, partitions=[partition])]
    )
    context: Any = SimpleNamespace(
        services=SimpleNamespace(
            engine=life.running.engine, groups=groups, shares=None, metadata=life.running.engine.metadata
        ),
        log_change=lambda *_, **__: None,
        allows=lambda *_: True,
    )
    (topic,) = (await response_of(delete_records.handle(request, context))).topics
    return topic.partitions[0].error_code


def test_the_accept_loss_request_reaches_the_groups_of_a_broker() -> None:
    async def scenario() -> None:
        world = World()
        async with world.life() as life:
            groups = await coordinators(life)
            for offset in (1, 2):
                assert await waited(groups.commit("g", offset)) is E.NONE
                await life.running.engine.uploader.upload_all()
            assert await asked_by_a_tool(life, groups.groups) == E.INVALID_TOPIC_EXCEPTION
        del world.store.objects[world.store.keys("data/")[-1]]
        async with world.life() as life:
            groups = await coordinators(life)
            assert groups.groups.trouble is not None
            assert await asked_by_a_tool(life, groups.groups) == E.NONE
            assert await groups.committed("g") == {("t", 0): 1}

    run_virtual(scenario())


@story
async def test_what_lies_before_between_and_behind_two_lost_objects_is_saved() -> None:
    world = World()
    async with world.life() as life:
        groups = await coordinators(life)
        for group in "abcde":
            assert await waited(groups.commit(group, 1)) is E.NONE
            await life.running.engine.uploader.upload_all()
        for object_id in sorted(life.control.state.objects)[1::2]:
            del world.store.objects[data_key(object_id)]
    async with world.life() as life:
        groups = await coordinators(life)
        assert await asked_by_a_tool(life, groups.groups) == E.NONE
        assert await compact_now(life.running.engine) == 1
    async with world.life() as life:
        groups = await coordinators(life)
        assert [group for group in "abcde" if await groups.committed(group)] == list("ace")


async def coordinators(life: Life) -> Broker:
    """Return the coordinators of a newly started real engine, once their load has ended."""
    await life.start()
    broker = Broker(GroupStream())
    life.running.engine.open_partitions.on_opened(broker.groups.opened)
    if life.control.state.topic(GROUPS_TOPIC) is None:
        topic = CreateTopic(name=GROUPS_TOPIC, topic_id=uuid.UUID(int=9), partitions=1, is_internal=True)
        await life.control.submit(topic)
    for partition in life.running.engine.open_partitions.by_stream.values():
        broker.groups.opened(partition)
    while not broker.statistics["shards"] or broker.statistics.get("shards_loading"):
        await asyncio.sleep(0.01)
    return broker
