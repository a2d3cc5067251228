"""Tests the emergency upload: a WAL failure in a running broker loses no acknowledged record, even if it is permanent."""

import asyncio
from dataclasses import replace
from unittest.mock import AsyncMock, Mock, create_autospec

import pytest
from automq_broker.assembly.broker import Broker
from automq_broker.assembly.run import _stop_in_time
from automq_broker.engine.lifecycle.emergency_upload import upload_acknowledged
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.kernel.errors import ClientFault, Fenced
from automq_broker.kernel.ids import NodeId, Offset
from automq_broker.metadata.commands import FenceNode
from automq_broker.objects.keys import wal_claim_key
from automq_broker.ports import WalWriteFailed
from automq_broker.wire import records
from fakes.engine.engine_world import CAPACITY_BYTES, ENGINE_CONFIG, Life, World
from fakes.engine.moves_world import Cluster, in_cluster, one_batch
from fakes.engine.producing import batch, partitions
from fakes.engine.transactions import marker, transactional
from fakes.storage.memory_wal import Platter, WalFaults
from fakes.virtual_time import run_virtual

BEATING = replace(ENGINE_CONFIG, wal_heartbeat_s=1.0)
CLAIM = wal_claim_key(NodeId(1))
DISKS = {"EIO": WalFaults(write_fails=1.0), "ENOSPC": WalFaults(is_full=True), "silent": WalFaults(latency_s=1e6)}
COMPLETE = "all acknowledged records are in the bucket"


async def with_three_acks(life: Life):
    (partition,) = await partitions(life)
    for sequence in range(3):
        await partition.append(batch(sequence))
    return partition


async def end(life: Life, shutdown_timeout_s: float = 60) -> float:
    """Run the emergency upload, and return its duration in seconds."""
    failure = await asyncio.wait_for(life.supervisor.wait_failed(), 20)
    begun = asyncio.get_running_loop().time()
    await upload_acknowledged(life.running, failure, shutdown_timeout_s)
    return asyncio.get_running_loop().time() - begun


async def sequences_after_retries(world: World, *, is_log_lost: bool) -> list[int]:
    """Return the sequences in the log after a restart and a retry of the third and fourth batch."""
    if is_log_lost:
        world.platter = Platter(CAPACITY_BYTES)
        world.store.objects.pop(CLAIM, None)
    async with world.life() as life:
        await life.start(accept_wal_loss=is_log_lost)
        await asyncio.sleep(1)
        partition, found = life.running.engine.partition("t", 0), []
        for sequence in (2, 3):
            await partition.append(batch(sequence))
        while (offset := found[-1].last_offset + 1 if found else 0) < partition.log.high_watermark:
            read = memoryview(b"".join(await partition.read(Offset(offset), 1 << 20)))
            found += [header for _, header in records.iter_headers(read)]
        return [header.base_sequence for header in found if header.records_count]


@pytest.mark.parametrize("is_log_lost", [True, False], ids=["lost", "back"])
@pytest.mark.parametrize("disk", DISKS)
def test_acked_records_survive_a_failed_disk(disk, is_log_lost, caplog):
    async def scenario():
        world = World()
        async with world.life(config=BEATING, loses_power=False) as life:
            partition = await with_three_acks(life)
            life.device.faults = DISKS[disk]
            unanswered = asyncio.ensure_future(partition.append(batch(3)))
            assert await end(life) < 1
            assert not unanswered.done()
            assert life.control.state.stream_head(partition.stream_id).committed_end == 3
        assert await sequences_after_retries(world, is_log_lost=is_log_lost) == [0, 1, 2, 3]

    run_virtual(scenario())
    assert COMPLETE in caplog.text


@pytest.mark.parametrize("disk", ["ENOSPC", "silent"])
def test_transaction_continues_if_five_in_flight_batches_never_reached_the_disk(disk):
    async def scenario():
        world, batches = World(), [transactional(7, 0, sequence, b"v") for sequence in range(8)]
        async with world.life(config=BEATING) as life:
            (partition,) = await partitions(life)
            for each in batches[:3]:
                await partition.append(each)
            before, life.device.faults = Platter(world.platter), DISKS[disk]
            for each in batches[3:]:
                partition.append(each)
            await end(life)
        world.platter = before
        async with world.life() as life:
            (partition,) = await partitions(life)
            assert [(await partition.append(each)).base_offset for each in batches[3:]] == [3, 4, 5, 6, 7]

    run_virtual(scenario())


async def after_a_disk_that_fell_silent(acknowledged: list[bytes], under_way: list[bytes]) -> World:
    """Return a world in which the emergency upload stored the acknowledged batches and the others never reached the disk."""
    world = World()
    async with world.life(config=BEATING) as life:
        (partition,) = await partitions(life)
        for each in acknowledged:
            await partition.append(each)
        before, life.device.faults = Platter(world.platter), DISKS["silent"]
        for each in under_way:
            partition.append(each)
        await end(life)
    world.platter = before
    return world


def test_no_retry_passes_the_first_of_five_batches_that_never_reached_the_disk():
    async def scenario():
        batches = [batch(sequence) for sequence in range(8)]
        world = await after_a_disk_that_fell_silent(batches[:3], batches[3:])
        async with world.life() as life:
            (partition,) = await partitions(life)
            for _ in range(2):
                with pytest.raises(ClientFault):
                    await partition.append(batches[4])
            assert [(await partition.append(each)).base_offset for each in batches[3:]] == [3, 4, 5, 6, 7]

    run_virtual(scenario())


@pytest.mark.parametrize("marker_epoch", [0, 1])
@pytest.mark.parametrize("under_way", [0, 5])
def test_retries_are_deduplicated_after_an_abort_that_never_reached_the_disk(marker_epoch, under_way):
    async def scenario():
        batches = [transactional(7, 0, sequence, b"v") for sequence in range(3 + under_way)]
        abort = marker(7, marker_epoch, is_commit=False)
        world = await after_a_disk_that_fell_silent(batches[:3], [*batches[3:], abort])
        async with world.life() as life:
            (partition,) = await partitions(life)
            offsets = [(await partition.append(each)).base_offset for each in batches[-5:]]
            assert offsets == list(range(len(batches)))[-5:]
            assert partition.log.end_offset == len(batches)

    run_virtual(scenario())


@pytest.mark.parametrize("left", [None, b"", b"something else"], ids=["deleted", "emptied", "overwritten"])
def test_acked_records_survive_losing_the_claim_of_an_s3_wal(left):
    async def scenario():
        world = World(has_disk=False)
        async with world.life(config=BEATING) as life:
            await with_three_acks(life)
            del world.store.objects[CLAIM]
            if left is not None:
                world.store.plant(CLAIM, left)
            await end(life)
        assert await sequences_after_retries(world, is_log_lost=True) == [0, 1, 2, 3]

    run_virtual(scenario())


@pytest.mark.parametrize(("shutdown_timeout_s", "limit_s"), [(60, 10), (6, 3)])
def test_without_the_bucket_the_process_exits_in_time_and_reports_what_is_left(shutdown_timeout_s, limit_s, caplog):
    async def scenario():
        world = World()
        async with world.life(config=BEATING) as life:
            await with_three_acks(life)
            life.device.faults, life.bucket.faults.outage = DISKS["EIO"], True
            assert await end(life, shutdown_timeout_s) == pytest.approx(limit_s, abs=0.1)
        assert await sequences_after_retries(world, is_log_lost=False) == [0, 1, 2, 3]

    run_virtual(scenario())
    assert [each.bytes_left for each in caplog.records if "the WAL has failed" in each.message] == [3 * len(batch(0))]


def test_disk_that_responds_after_its_timeout_releases_no_ack():
    async def scenario():
        async with World().life(config=BEATING) as life:
            partition = await with_three_acks(life)
            life.device.faults = WalFaults(latency_s=15)
            late = asyncio.ensure_future(partition.append(batch(3)))
            await end(life)
            await asyncio.sleep(60)
            assert not late.done()

    run_virtual(scenario())


def test_a_process_that_was_replaced_uploads_nothing():
    async def scenario():
        async with World().life() as life:
            await with_three_acks(life)
            puts = life.bucket.puts
            await upload_acknowledged(life.running, Fenced("the log was taken over"), 60)
            assert life.bucket.puts == puts

    run_virtual(scenario())


def test_move_that_waits_for_the_disk_blocks_no_upload_of_other_partitions():
    async def scenario(cluster: Cluster):
        node, _ = await cluster.start(1, config=BEATING), await cluster.start(2)
        going, staying = await cluster.make_topic("t", 2, owner=1)
        await node.serves([going, staying])
        await node.running.engine.partition("t", 1).append(batch(0))
        node.device.faults = DISKS["silent"]
        unanswered = asyncio.ensure_future(node.running.engine.partition("t", 0).append(batch(0)))
        await cluster.assign([going], 2)
        await end(node)
        assert [cluster.control.state.stream_head(each).committed_end for each in (going, staying)] == [0, 1]
        assert not unanswered.done()

    run_virtual(in_cluster(scenario))


def test_partition_opened_during_the_upload_does_not_wait_for_the_failed_wal():
    async def scenario(cluster: Cluster):
        node, other = await cluster.start(1, config=BEATING), await cluster.start(2)
        await node.serves(await cluster.make_topic("t", 1, owner=1))
        await other.serves(coming := await cluster.make_topic("u", 1, owner=2))
        await node.running.engine.partition("t", 0).append(batch(0))
        node.device.faults, node.bucket.faults.latency_s = DISKS["EIO"], (5, 5)
        ending = node.run(end(node))
        await node.supervisor.wait_failed()
        await cluster.assign(coming, 1)
        await ending
        await node.die()
        await cluster.control.submit(FenceNode(node_id=node.node_id, broker_epoch=node.running.engine.broker_epoch))
        await asyncio.sleep(1)
        assert cluster.owners(coming) == {2}

    run_virtual(in_cluster(scenario))


@pytest.mark.parametrize("is_readable", [True, False])
def test_evicted_records_are_read_from_the_disk_or_reported_as_not_uploaded(is_readable, caplog):
    async def scenario():
        async with World().life(config=BEATING) as life:
            (partition,) = await partitions(life)
            for _ in range(15):
                await partition.append(one_batch(bytes(100_000)))
            life.device.faults = WalFaults(write_fails=1.0, read_fails=0.0 if is_readable else 1.0)
            assert await end(life) < 1
            return life.control.state.stream_head(partition.stream_id).committed_end

    assert run_virtual(scenario()) == (15 if is_readable else 0)
    (said,) = [each for each in caplog.records if "the WAL has failed" in each.message]
    assert COMPLETE in said.message if is_readable else "cannot be read" in said.reason


def test_backlog_larger_than_one_round_is_uploaded_before_exit():
    async def scenario():
        async with World().life(config=replace(BEATING, upload_batches_max=1)) as life:
            partition = await with_three_acks(life)
            life.device.faults = DISKS["EIO"]
            await end(life)
            assert life.control.state.stream_head(partition.stream_id).committed_end == 3

    run_virtual(scenario())


def test_wal_failure_during_shutdown_triggers_the_emergency_upload():
    async def scenario():
        broker, supervisor, failure = create_autospec(Broker, instance=True), Supervisor(), WalWriteFailed("EIO")
        broker.stop.side_effect = asyncio.Event().wait
        asyncio.get_running_loop().call_later(1, supervisor.fail, failure)
        assert await _stop_in_time(broker, supervisor, 15) is failure
        broker.cut_off.assert_awaited_once_with(failure)

    run_virtual(scenario())


def test_shutdown_ends_before_the_emergency_upload_starts():
    async def scenario():
        broker, supervisor = create_autospec(Broker, instance=True), Supervisor()
        flushed = asyncio.get_running_loop().create_future()

        async def stop():
            supervisor.fail(WalWriteFailed("EIO"))
            await flushed

        broker.stop.side_effect = stop
        broker.cut_off.side_effect = lambda _: seen.append(flushed.cancelled())
        await _stop_in_time(broker, supervisor, 15)

    seen = []
    run_virtual(scenario())
    assert seen == [True]


def test_clients_are_closed_first_and_the_upload_gets_half_the_shutdown_timeout():
    async def scenario():
        async with World().life() as life:
            await with_three_acks(life)
            life.bucket.faults.outage = True
            now, broker, dropped_at = asyncio.get_running_loop().time, Mock(_running=life.running), []
            broker._settings.network.shutdown_timeout_ms = 6000
            broker._disconnect = AsyncMock(side_effect=lambda _: dropped_at.append(now()))
            begun = now()
            await Broker.cut_off(broker, WalWriteFailed("EIO"))
            assert dropped_at == [begun]
            assert now() - begun == pytest.approx(3, abs=0.1)

    run_virtual(scenario())


def test_a_failed_disk_is_given_no_further_write():
    async def scenario():
        async with World().life(config=BEATING) as life:
            await with_three_acks(life)
            await asyncio.sleep(0.5)
            life.device.write = Mock()
            await upload_acknowledged(life.running, WalWriteFailed("EIO"), 60)
            await asyncio.sleep(5)
            life.device.write.assert_not_called()

    run_virtual(scenario())


def test_takeover_stops_the_emergency_upload_and_is_reported_as_the_reason(caplog):
    async def scenario(cluster: Cluster):
        node, _ = await cluster.start(1, config=BEATING), await cluster.start(2)
        await node.serves(streams := await cluster.make_topic("t", 1, owner=1))
        await node.running.engine.partition("t", 0).append(batch(0))
        node.device.faults = DISKS["EIO"]
        await node.supervisor.wait_failed()
        await cluster.take_over(1)
        assert await end(node) < 1
        assert cluster.control.state.stream_head(streams[0]).committed_end == 0

    run_virtual(in_cluster(scenario))
    assert [each.bytes_left for each in caplog.records if "the WAL has failed" in each.message] == [len(batch(0))]
