"""Metadata that was restored to an older state must reject a WAL whose acknowledged records it would skip."""

import asyncio
import uuid

import pytest
from automq_broker.contract.adopt import AdoptOutcome
from automq_broker.engine.lifecycle import startup as engine_start
from automq_broker.engine.lifecycle.takeover import NotAdoptable
from automq_broker.kernel.errors import Refused
from automq_broker.metadata.commands import AdvanceStart, CreateTopic
from fakes.engine.engine_world import World
from fakes.engine.moves_world import Cluster, one_batch
from fakes.engine.producing import batch, partitions
from fakes.metadata.deletions import delete_without_trash
from fakes.virtual_time import run_virtual
from unit_broker.engine.lifecycle.takeover_support import produce
from unit_broker.engine.wal.old_metadata_support import forked
from unit_broker.engine.wal.wal_support import TOPIC, appending, topic
from unit_broker.offline.rescue.holes_support import rescued

TOPIC_ID = uuid.UUID(int=1)


@pytest.mark.parametrize("has_disk", [True, False], ids=["disk", "bulks"])
@pytest.mark.parametrize("before", ["the topic was made", "its partition was opened"])
def test_a_start_on_an_older_head_is_refused_each_time(before, has_disk):
    async def scenario():
        world = World(has_disk=has_disk)
        async with world.life() as life:
            await life.start()
            if before == "its partition was opened":
                await life.control.submit(CreateTopic(name=TOPIC, topic_id=TOPIC_ID, partitions=1))
            older = world.store.data("meta/head")
            await topic(life)
            await appending(life)
        world.store.plant("meta/head", older)
        for _ in range(2):
            async with world.life() as life:
                with pytest.raises(Refused, match=r"older than the WAL of node 1: .* stream 1 .* rescue"):
                    await life.start()

    run_virtual(scenario())


@pytest.mark.parametrize("has_disk", [True, False], ids=["disk", "bulks"])
def test_start_on_a_head_from_before_the_last_upload_reports_the_gap_and_fix(has_disk):
    async def scenario():
        world = World(has_disk=has_disk)
        async with world.life() as life:
            (partition,) = await partitions(life)
            older = world.store.data("meta/head")
            await partition.append(batch(0))
            await life.running.engine.uploader.upload_all()
            await asyncio.sleep(60)
            await partition.append(batch(1))
        world.store.plant("meta/head", older)
        for _ in range(2):
            async with world.life() as life:
                with pytest.raises(
                    Refused, match=r"older than the WAL of node 1: .* t-0 \(stream 1\) at 0\. .* rescue"
                ):
                    await life.start()

    run_virtual(scenario())


@pytest.mark.parametrize("has_disk", [True, False], ids=["disk", "bulks"])
@pytest.mark.parametrize("is_flushed", [False, True], ids=["crash", "stop"])
@pytest.mark.parametrize("before", ["the topic was made", "the upload"])
def test_an_older_head_is_refused_although_the_wal_has_no_record_left(before, is_flushed, has_disk):
    async def scenario():
        world = World(has_disk=has_disk)
        async with world.life() as life:
            await life.start()
            older = world.store.data("meta/head")
            await topic(life)
            if before == "the upload":
                await appending(life)
                await life.running.engine.uploader.upload_all()
                older = world.store.data("meta/head")
            await appending(life)
            await life.running.engine.uploader.upload_all()
            await asyncio.sleep(60)
            if is_flushed:
                await engine_start.stop(life.running)
        world.store.plant("meta/head", older)
        for _ in range(2):
            async with world.life() as life:
                with pytest.raises(Refused, match=r"older than the WAL of node 1: its last upload.* rescue"):
                    await life.start()

    run_virtual(scenario())


@pytest.mark.parametrize("has_disks", [True, False], ids=["disk", "bulks"])
def test_takeover_of_an_empty_wal_fails_on_an_older_head(has_disks):
    async def scenario():
        cluster = Cluster(has_disks=has_disks)
        async with cluster.running():
            first = await cluster.start(1)
            await first.serves(await cluster.make_topic("t", 1, owner=1))
            older = cluster.store.data("meta/head")
            await produce(first, 0, [], 3)
            await first.run(first.running.engine.uploader.upload_all())
            await asyncio.sleep(60)
            await first.die()
        await cluster.control.stop()
        cluster.store.plant("meta/head", older)
        async with cluster.running():
            adopter = cluster.node(1)
            with pytest.raises(NotAdoptable, match="its last upload"):
                await adopter.run(adopter.adopt(await cluster.take_over(1, 1)))
            await adopter.die()

    run_virtual(scenario())


@pytest.mark.parametrize("is_object_lost", [False, True])
def test_a_rescue_ends_the_refusal_of_an_empty_wal(is_object_lost):
    async def scenario():
        world = World()
        async with world.life() as life:
            await life.start()
            await topic(life)
            for _ in range(2):
                older, known = world.store.data("meta/head"), set(world.store.keys("data/"))
                await appending(life)
                await life.running.engine.uploader.upload_all()
            await engine_start.stop(life.running)
        world.store.plant("meta/head", older)
        async with world.life() as life:
            with pytest.raises(Refused, match="its last upload"):
                await life.start()
        for key in set(world.store.keys("data/")) - known if is_object_lost else ():
            del world.store.objects[key]
        await rescued(world.store, [life.device])
        async with world.life() as life:
            await life.start()
            assert life.control.state.streams[1].committed_end == (1 if is_object_lost else 2)

    run_virtual(scenario())


@pytest.mark.parametrize("is_flushed", [False, True])
def test_records_of_a_deleted_topic_hold_up_no_start(is_flushed):
    async def scenario():
        world = World()
        async with world.life() as life:
            await life.start()
            await topic(life)
            await appending(life)
            await delete_without_trash(life.control, topic_id=TOPIC_ID, now_ms=0)
            if is_flushed:
                await engine_start.stop(life.running)
        async with world.life() as life:
            await life.start()
            assert life.running.recovered_batches == 0

    run_virtual(scenario())


@pytest.mark.parametrize("has_disks", [True, False], ids=["disk", "bulks"])
def test_takeover_on_an_older_head_fails_and_leaves_the_records_in_the_wal(has_disks):
    async def scenario():
        cluster, acked = Cluster(has_disks=has_disks), []
        async with cluster.running():
            first = await cluster.start(1)
            older = cluster.store.data("meta/head")
            await first.serves(await cluster.make_topic("t", 1, owner=1))
            await produce(first, 0, acked, 3)
            await first.die()
        await cluster.control.stop()
        cluster.store.plant("meta/head", older)
        async with cluster.running():
            for key in (1, 2):
                adopter = cluster.node(1)
                with pytest.raises(NotAdoptable, match=r"older than the WAL of node 1: .* rescue") as refused:
                    await adopter.run(adopter.adopt(await cluster.take_over(1, key)))
                assert refused.value.outcome is AdoptOutcome.ROLLED_BACK
                await adopter.die()

    run_virtual(scenario())


@pytest.mark.parametrize("has_disks", [True, False], ids=["disk", "bulks"])
@pytest.mark.parametrize("former_starts", [0, 1, 2])
def test_new_owner_rejects_an_older_head_whichever_broker_starts_first(has_disks, former_starts):
    """Each start of the former owner takes a leader epoch, including the one that the new owner's records have."""

    async def scenario():
        cluster = Cluster(has_disks=has_disks)
        async with cluster.running():
            first, second = await cluster.start(1), await cluster.start(2)
            streams = await cluster.make_topic("t", 1, owner=1)
            await first.serves(streams)
            older = cluster.store.data("meta/head")
            await cluster.assign(streams, 2)
            await second.serves(streams)
            await produce(second, 0, [], 3)
            await asyncio.gather(first.die(), second.die())
        await cluster.control.stop()
        cluster.store.plant("meta/head", older)
        async with cluster.running():
            for _ in range(former_starts):
                await (await cluster.start(1)).die()
            for _ in range(2):
                second = cluster.node(2)
                with pytest.raises(Refused, match=r"older than the WAL of node 2: .* stream 1 .* rescue"):
                    await second.run(second.start())
                await second.die()

    run_virtual(scenario())


@pytest.mark.sampled(9)
@pytest.mark.parametrize("has_disks", [True, False], ids=["disk", "bulks"])
@pytest.mark.parametrize(("others", "restarts"), [(3, 0), (4, 0), (5, 0), (3, 1), (5, 1)])
def test_the_new_owner_goes_on_refusing_when_the_former_one_has_filled_its_offsets(has_disks, others, restarts):
    async def scenario():
        cluster = Cluster(has_disks=has_disks)
        await forked(cluster, others, restarts=restarts)
        async with cluster.running():
            second = cluster.node(2)
            with pytest.raises(Refused, match=r"WAL of node 2.*stream 1.* rescue --replace-head"):
                await second.run(second.start())
            await second.die()

    run_virtual(scenario())


def test_records_of_a_moved_and_trimmed_partition_do_not_block_startup():
    """The metadata drops the end offsets of epochs below a stream's start offset."""

    async def scenario():
        cluster = Cluster()
        async with cluster.running():
            first, *others = [await cluster.start(node_id) for node_id in (1, 2, 3)]
            streams = await cluster.make_topic("t", 2, owner=1)
            await first.serves(streams)
            await first.running.engine.partition("t", 1).append(one_batch(b"keeps the ring from being trimmed"))
            for node in first, *others:
                await cluster.assign(streams[:1], node.node_id)
                await node.serves(streams[:1])
                await node.running.engine.partition("t", 0).append(one_batch(b"at %d" % node.node_id))
            for start in range(3):
                await cluster.control.submit(AdvanceStart(stream_id=streams[0], start_offset=start, now_ms=0))
                await first.die()
                first = await cluster.start(1)
                assert first.running.recovered_batches == 1

    run_virtual(scenario())


def test_records_of_a_partition_not_yet_opened_elsewhere_do_not_block_startup():
    async def scenario():
        cluster = Cluster()
        async with cluster.running():
            first, second = await cluster.start(1), await cluster.start(2)
            streams = await cluster.make_topic("t", 2, owner=1)
            await first.serves(streams)
            await first.running.engine.partition("t", 1).append(one_batch(b"keeps the ring from being trimmed"))
            await first.running.engine.partition("t", 0).append(one_batch(b"handed over"))
            second.link.freeze()
            await cluster.assign(streams[:1], 2)
            await first.gave_up(streams[:1])
            await first.die()
            assert (await cluster.start(1)).running.recovered_batches == 1

    run_virtual(scenario())
