"""A consumer whose position is from another topic with the same name continues at the log start."""

import asyncio
from dataclasses import replace
from typing import Any
from uuid import UUID

import pytest
from automq_broker.engine.fetch.rewinds import REJOIN_S
from automq_broker.engine.partition import Partition
from automq_broker.handlers.fetch import fetch, list_offsets, offset_for_leader_epoch
from automq_broker.metadata import trash
from automq_broker.wire import records
from automq_broker.wire.apis import k01_fetch as k01
from automq_broker.wire.apis import k02_list_offsets as k02
from automq_broker.wire.apis import k23_offset_for_leader_epoch as k23
from automq_broker.wire.codes import ErrorCode as E
from fakes.coordinators.group_broker import story
from fakes.engine.engine_world import World
from fakes.engine.handler_context import context_of, received
from fakes.engine.moves_world import one_batch
from fakes.virtual_time import run_virtual
from unit_broker.handlers.fetch import cold_fetch_support
from unit_broker.handlers.transactions.transacting_support import joined
from unit_broker.handlers.transactions.trash_support import Broker, running


class Client:
    """One connection that reads partition 0 of the topic `t`."""

    def __init__(self, broker: Broker, connection_id: int = 1, client_id: str = "") -> None:
        self._broker = broker
        self._identity = {"connection_id": connection_id, "client_id": client_id or f"client-{connection_id}"}

    async def fetch(self, offset: int, version: int = 12) -> int | E | None:
        """Return the offset of the first record, None without records, or the error."""
        wanted = k01.FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1 << 20)
        topic = k01.FetchTopic(topic="t", topic_id=self._broker.id_of(), partitions=[wanted])
        context = replace(cold_fetch_support.context_of(self._broker.life), api_version=version, **self._identity)
        context.services.metadata = self._broker.life.control
        response = await received(fetch.handle, k01.FetchRequest(max_bytes=1 << 20, topics=[topic]), context)
        (row,) = response.responses[0].partitions
        if row.error_code:
            return E(row.error_code)
        data = row.records if isinstance(row.records, memoryview | bytes) else b"".join(row.records)
        return records.read_batch_header(data).base_offset if data else None

    async def validate(self, epoch: int) -> tuple[int, int] | E:
        wanted = k23.OffsetForLeaderPartition(partition=0, current_leader_epoch=-1, leader_epoch=epoch)
        request = k23.OffsetForLeaderEpochRequest(topics=[k23.OffsetForLeaderTopic(topic="t", partitions=[wanted])])
        row = await self._row(offset_for_leader_epoch.handle, request)
        return E(row.error_code) if row.error_code else (row.leader_epoch, row.end_offset)

    async def latest(self) -> int:
        wanted = k02.ListOffsetsPartition(partition_index=0, current_leader_epoch=-1, timestamp=list_offsets.LATEST)
        request = k02.ListOffsetsRequest(replica_id=-1, topics=[k02.ListOffsetsTopic(name="t", partitions=[wanted])])
        return int((await self._row(list_offsets.handle, request)).offset)

    async def _row(self, handle: Any, request: Any) -> Any:
        context = replace(context_of(self._broker.life, api_version=4), client_host="twin", **self._identity)
        return (await received(handle, request, context)).topics[0].partitions[0]


async def written(broker: Broker, count: int) -> Partition:
    await asyncio.sleep(2)
    partition = broker.engine.partition("t", 0)
    for _ in range(count):
        await partition.append(one_batch(b"value"))
    return partition


async def recreated(broker: Broker, start: int) -> tuple[int, int]:
    """Replace a topic of 30 records with one of 6, and return the leader epochs of both."""
    old = await written(broker, 30)
    await broker.engine.trimmer.upload_with_others(old.stream_id)
    await broker.engine.trimmer.advance_start(old, start)
    await broker.delete()
    await broker.create()
    return old.log.leader_epoch, (await written(broker, 6)).log.leader_epoch


@pytest.mark.parametrize("start", [0, 20])
@pytest.mark.parametrize("is_purged", [False, True])
def test_an_epoch_of_the_other_topic_ends_at_the_log_start(start: int, is_purged: bool) -> None:
    async def scenario() -> None:
        async with running() as broker:
            old_epoch, new_epoch = await recreated(broker, start)
            client, newcomer = Client(broker), broker.id_of()
            assert await client.validate(old_epoch) == (new_epoch, 0)
            assert await client.validate(new_epoch) == (new_epoch, 6)
            if is_purged:
                await broker.delete()
                await broker.purge(newcomer)
            await broker.restore()
            await written(broker, 0)

            assert await client.validate(old_epoch) == (old_epoch, 30)
            assert await client.validate(new_epoch) is E.NOT_LEADER_OR_FOLLOWER
            await asyncio.sleep(REJOIN_S)
            assert await client.validate(new_epoch) == (old_epoch, start)
            if start:
                assert await client.fetch(6, version=13) == start
                assert await Client(broker, 2).fetch(6, version=13) is E.OFFSET_OUT_OF_RANGE

    run_virtual(scenario())


@pytest.mark.parametrize("start", [0, 20])
@pytest.mark.parametrize("is_renamed", [False, True])
def test_a_consumer_without_an_epoch_is_reset_to_the_log_start(start: int, is_renamed: bool) -> None:
    async def scenario() -> None:
        async with running() as broker:
            await recreated(broker, start)
            client, newcomer = Client(broker), broker.id_of()
            assert await client.fetch(2) == 2
            await broker.restore()
            await written(broker, 0)
            if is_renamed:
                await broker.restore(newcomer, "newer")

            assert await client.fetch(6) is E.NOT_LEADER_OR_FOLLOWER
            await asyncio.sleep(REJOIN_S)
            assert await client.fetch(6) is await client.fetch(6) is E.OFFSET_OUT_OF_RANGE
            assert await Client(broker, 2).latest() == 30
            assert [await client.latest(), await client.latest()] == [start, start], "Sarama asks twice"
            assert [await client.fetch(offset) for offset in (start, 25)] == [start, 25]
            assert await client.latest() == 30

    run_virtual(scenario())


@story
async def test_a_member_that_has_rejoined_reads_from_its_restored_offset_at_once() -> None:
    async with running() as broker:
        await recreated(broker, 0)
        member = Client(broker)
        assert await member.fetch(6) is None
        await broker.restore()
        await written(broker, 0)
        assert await member.fetch(6) is E.NOT_LEADER_OR_FOLLOWER
        assert await member.fetch(10) == 10
        assert await member.latest() == 30


async def refused_after_waiting(client: Client, offset: int) -> bool:
    await client.fetch(offset)
    await asyncio.sleep(REJOIN_S)
    return await client.fetch(offset) is E.OFFSET_OUT_OF_RANGE


@pytest.mark.parametrize("start", [0, 20])
@pytest.mark.parametrize("is_swapped", [True, False])
def test_a_consumer_that_reconnects_is_reset_to_the_log_start(start: int, is_swapped: bool) -> None:
    async def scenario() -> None:
        async with running() as broker:
            await recreated(broker, start)
            assert await Client(broker, 1).fetch(4) == 4
            if not is_swapped:
                await broker.delete()
            await broker.restore()
            await written(broker, 0)
            reconnected = Client(broker, 2)
            assert await refused_after_waiting(reconnected, 6)
            assert await reconnected.latest() == start
            assert [await reconnected.fetch(offset) for offset in (start, start + 5)] == [start, start + 5]

    run_virtual(scenario())


@pytest.mark.parametrize("fetches_again", [True, False])
def test_a_consumer_that_lists_offsets_on_another_connection_is_reset_to_the_log_start(fetches_again: bool) -> None:
    async def scenario() -> None:
        async with running() as broker:
            await recreated(broker, 0)
            fetching = Client(broker, 1, "kafkajs")
            listing = Client(broker, 2, "kafkajs")
            assert await fetching.fetch(4) == 4
            await broker.restore()
            await written(broker, 0)
            assert await refused_after_waiting(fetching, 6)
            assert await listing.latest() == 0
            if fetches_again:
                assert await fetching.fetch(0) == 0
            else:
                await asyncio.sleep(60)
            assert await listing.latest() == 30

    run_virtual(scenario())


@story
async def test_a_reader_that_has_moved_to_the_restored_topic_can_reconnect_at_any_offset() -> None:
    async with running() as broker:
        await recreated(broker, 0)
        client = Client(broker, 1)
        assert await client.fetch(4) == 4
        await broker.restore()
        await written(broker, 0)
        assert await refused_after_waiting(client, 6)
        assert await client.fetch(await client.latest()) == 0
        assert await Client(broker, 2).fetch(5) == 5


@story
async def test_a_new_connection_keeps_an_offset_that_no_reader_of_the_replaced_topic_can_have() -> None:
    async with running() as broker:
        await recreated(broker, 0)
        assert await Client(broker, 1).fetch(4) == 4
        await broker.restore()
        await written(broker, 0)
        assert [await Client(broker, 2).fetch(3), await Client(broker, 3).fetch(7)] == [3, 7]


@pytest.mark.parametrize("is_renamed", [False, True])
def test_after_a_restart_every_offset_of_the_replaced_topic_is_refused_until_the_hold_ends(is_renamed: bool) -> None:
    async def scenario() -> None:
        world = World()
        async with running(world) as broker:
            await recreated(broker, 0)
            newcomer = broker.id_of()
            assert await Client(broker, 1).fetch(4) == 4
        async with world.life() as life:
            broker = Broker(life, await joined(life))
            await broker.restore()
            await written(broker, 0)
            if is_renamed:
                await broker.settled(newcomer)
                await life.control.submit(
                    trash.RestoreTopic(topic_id=newcomer, name="newer", new_topic_id=UUID(int=99), now_ms=1)
                )
            client = Client(broker, 2)
            assert await refused_after_waiting(client, 3)
            assert await client.latest() == 0
            assert await Client(broker, 3).fetch(7) == 7
            await life.control.submit(trash.ReleaseHold(topic_id=broker.id_of()))
            assert await Client(broker, 4).fetch(3) == 3

    run_virtual(scenario())
