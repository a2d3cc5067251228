"""An erasure on request reports success only if nothing remains, and says what to do otherwise."""

import asyncio
import uuid
from collections.abc import Sequence

import pytest
from automq_broker.contract.restore import Hold
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.commands import ConfirmWal, NodeRecovered, NodeStopped, RegisterNode
from automq_broker.metadata.keyspaces import RESTORE_HOLDS
from automq_broker.objects.keys import data_key, wal_claim_key, wal_segment_key
from automq_broker.ports import PartialDeleteDenied
from automq_broker.wire import records
from fakes.coordinators.group_broker import story
from fakes.engine.engine_world import Life, World
from fakes.engine.moves_world import one_batch
from fakes.virtual_time import run_virtual
from unit_broker.cluster_jobs.erasure_support import erase, keys_with, with_deleted_record
from unit_broker.engine.cleaner.cleaner_support import opened, read, upload

RELAYED = "relay/3/0123456789abcdef-7"


@pytest.mark.parametrize("has_disk", [True, False])
def test_it_ends_under_traffic_and_deletions_and_covers_orphans_and_relays(has_disk: bool) -> None:
    async def traffic(life: Life) -> None:
        (busy,) = await opened(life, name="busy", cleanup_policy="delete")
        while True:
            await busy.append(one_batch(b"first"))
            await busy.append(one_batch(b"second"))
            await upload(life)
            await life.running.engine.trimmer.advance_start(busy, busy.log.high_watermark - 1)
            await asyncio.sleep(0.2)

    async def scenario() -> None:
        async with World(has_disk=has_disk).life() as life:
            await with_deleted_record(life)
            (unused,) = await life.running.engine.ids.take(1)
            for key in (data_key(unused), RELAYED, "relay/of-another-program"):
                await life.bucket.put(key, [b"secret"])
            running = asyncio.ensure_future(traffic(life))
            assert (await erase(life)).problems == ()
            assert not running.done()
            running.cancel()
            assert await keys_with(life, b"secret") == ["relay/of-another-program"]
            assert not has_disk or b"secret" not in life.device.platter
            assert [*(await read(life.running.engine.partition("t", 1))).values()] == [(None, b"live")]

    run_virtual(scenario())


@story
async def test_orphans_that_are_held_back_stay_and_fail_it() -> None:
    async with World().life() as life:
        await with_deleted_record(life)
        for object_id in await life.running.engine.ids.take(30):
            await life.bucket.put(data_key(object_id), [b"only copy"])
        (problem,) = (await erase(life)).problems
        assert "automq cluster sweep-orphans" in problem
        assert len(await keys_with(life, b"only copy")) == 30
        assert life.running.engine.sweeper.held_back_bytes == 30 * len(b"only copy")
        assert await keys_with(life, b"secret") == []


@pytest.mark.parametrize("is_silent", [False, True])
def test_a_store_that_keeps_objects_fails_it(is_silent: bool) -> None:
    async def keep(keys: Sequence[str]) -> None:
        if not is_silent:
            raise PartialDeleteDenied("locked", frozenset(keys))

    async def scenario() -> None:
        async with World().life() as life:
            await with_deleted_record(life)
            life.bucket.delete_many = keep
            (problem,) = (await erase(life)).problems
            assert (await keys_with(life, b"secret"))[0] in problem

    run_virtual(scenario())


@pytest.mark.parametrize(("state", "advice"), [("silent", "did not answer"), ("stopped", "automq cluster forget 2")])
def test_a_broker_that_cannot_take_part_fails_it(state: str, advice: str) -> None:
    async def scenario() -> None:
        async with World().life() as life:
            await with_deleted_record(life)
            other, submit = uuid.UUID(int=2), life.control.submit
            node = await submit(
                RegisterNode(node_id=2, incarnation=other, volume_uuid=other, volume_handle="disk", wal_epoch_found=0)
            )
            await submit(ConfirmWal(node_id=2, broker_epoch=node.broker_epoch))
            await submit(NodeRecovered(node_id=2, broker_epoch=node.broker_epoch))
            if state == "stopped":
                await submit(NodeStopped(node_id=2, broker_epoch=node.broker_epoch, clean=True))
            answer = await erase(life)
            assert advice in answer.problems[0]
            # A broker that is running may still read the replaced object.
            assert bool(await keys_with(life, b"secret")) == (state != "stopped")

    run_virtual(scenario())


@pytest.mark.parametrize("left", ["claim", "claim and segment", "nothing in this bucket"])
def test_a_stopped_broker_passes_only_if_its_wal_is_seen_to_be_empty(left: str) -> None:
    async def scenario() -> None:
        async with World().life() as life:
            await with_deleted_record(life)
            other, submit, handle = uuid.UUID(int=2), life.control.submit, "data:wal/0000000002/"
            node = await submit(
                RegisterNode(node_id=2, incarnation=other, volume_uuid=other, volume_handle=handle, wal_epoch_found=0)
            )
            await submit(NodeStopped(node_id=2, broker_epoch=node.broker_epoch, clean=True))
            if "claim" in left:
                await life.bucket.put(wal_claim_key(NodeId(2)), [bytes(5000)])
            if "segment" in left:
                await life.bucket.put(wal_segment_key(NodeId(2), node.broker_epoch, 0), [b"secret" * 1000])
            problems = (await erase(life)).problems
            assert ["broker 2 is stopped" in each for each in problems] == ([] if left == "claim" else [True])

    run_virtual(scenario())


@story
async def test_the_hold_of_a_restored_cluster_fails_it() -> None:
    async with World().life() as life:
        await with_deleted_record(life)
        await life.control.submit(RESTORE_HOLDS.command({Hold.RETENTION: ""}))
        (problem,) = (await erase(life)).problems
        assert "automq cluster release-holds --only retention" in problem


@story
async def test_a_wal_in_a_bucket_that_keeps_its_segments_fails_it() -> None:
    async with World(has_disk=False).life() as life:
        delete = life.bucket.delete_many

        async def keep_segments(keys: Sequence[str]) -> None:
            if keys[0].startswith("wal/"):
                raise PartialDeleteDenied("locked", frozenset(keys))
            await delete(keys)

        life.bucket.delete_many = keep_segments
        await with_deleted_record(life)
        (problem,) = (await erase(life)).problems
        assert "does not delete the WAL's objects" in problem


@story
async def test_the_sweep_deletes_what_the_last_relay_left() -> None:
    async with World().life() as life:
        await life.start()
        await life.bucket.put(RELAYED, [b"secret"])
        await life.running.engine.sweeper.sweep_orphans()
        assert await keys_with(life, b"secret") == [RELAYED]
        await asyncio.sleep(601)
        await life.running.engine.sweeper.sweep_orphans()
        assert await keys_with(life, b"secret") == []


@story
async def test_a_partly_deleted_batch_fails_it_until_its_end_is_deleted() -> None:
    async with World().life() as life:
        (partition,) = await opened(life, cleanup_policy="delete")
        await partition.append(records.encode_batch([records.Record(value=value) for value in (b"secret", b"second")]))
        await partition.append(one_batch(b"live"))
        await upload(life)
        await life.running.engine.trimmer.advance_start(partition, 1)
        (problem,) = (await erase(life)).problems
        assert "t-0 starts inside a batch" in problem
        assert "below offset 2 " in problem
        await life.running.engine.trimmer.advance_start(partition, 2)
        assert (await erase(life)).problems == ()
        assert await keys_with(life, b"secret") == []


@story
async def test_what_an_excluded_topic_must_keep_does_not_fail_it() -> None:
    async with World().life() as life:
        (partition,) = await opened(life, cleanup_policy="compact,delete")
        await partition.append(records.encode_batch([records.Record(key=key, value=b"v") for key in (b"a", b"b")]))
        await partition.append(records.encode_batch([records.Record(key=key, value=None) for key in (b"c", b"d")]))
        await upload(life)
        await life.running.engine.trimmer.advance_start(partition, 1)
        assert len((await erase(life, excluded=("t.+", "other"))).problems) >= 2
        assert (await erase(life, excluded=("other", "t"))).problems == ()
        with pytest.raises(Refused, match="invalid"):
            await erase(life, excluded=("*-changelog",))
