"""Tests a rescue after brokers served from old metadata: it reports the discarded records, and every broker starts."""

import asyncio

import pytest
from automq_broker.kernel.errors import Corrupt
from automq_broker.object_plans.rebuild import rebuild
from automq_broker.offline.diverged_histories import displaced
from automq_broker.offline.rebuild_plan import WalTail
from fakes.engine.moves_world import Cluster, one_batch
from fakes.engine.producing import batch
from fakes.virtual_time import run_virtual
from unit_broker.engine.wal.old_metadata_support import forked
from unit_broker.offline.rescue.holes_support import rescued, surveyed


@pytest.mark.parametrize(("others", "lost"), [(1, "0..1"), (2, "0..1"), (3, "0..3"), (4, "0..3"), (5, "0..3")])
def test_records_with_reused_offsets_are_reported_and_block_no_start(others, lost) -> None:
    """With 1 and 3, the bucket's data ends in the middle of a WAL batch."""

    async def scenario() -> None:
        cluster = Cluster()
        await forked(cluster, others)
        plan = await rescued(cluster.store, [cluster.node(2).device])
        assert any(f"t-0 offsets {lost} in the WAL of node 2" in loss for loss in plan.losses)
        async with cluster.running():
            nodes = {node_id: await cluster.start(node_id) for node_id in (2, 1)}
            owner = nodes[plan.streams[1].owner]
            await owner.serves([1])
            appended = await owner.running.engine.partition("t", 0).append(one_batch(b"new"))
            assert appended.base_offset == max(others, 4)

    run_virtual(scenario())


def test_wal_unknown_to_old_metadata_is_kept_after_its_own_uploads() -> None:
    async def scenario() -> None:
        cluster = Cluster()
        async with cluster.running():
            first, second = await cluster.start(1), await cluster.start(2)
            streams = await cluster.make_topic("t", 2, owner=1)
            await first.serves(streams)
            older = cluster.store.data("meta/head")
            await cluster.assign(streams, 2)
            await second.serves(streams)
            engine = second.running.engine
            await engine.partition("t", 1).append(one_batch(b"keeps the ring from being trimmed"))
            await engine.partition("t", 0).append(one_batch(b"uploaded"))
            await cluster.assign(streams[:1], 1)
            await first.serves(streams[:1])
            await cluster.assign(streams[:1], 2)
            await second.serves(streams[:1])
            await engine.partition("t", 0).append(one_batch(b"in the log"))
            await asyncio.gather(first.die(), second.die())
        await cluster.control.stop()
        cluster.store.plant("meta/head", older)
        assert (await rescued(cluster.store, [cluster.node(2).device])).losses == ()
        async with cluster.running():
            assert await (await cluster.start(2)).read_back("t", 0) == [b"uploaded", b"in the log"]

    run_virtual(scenario())


def test_wal_has_not_diverged_because_another_node_rewrote_its_uploads() -> None:
    """Object compaction by the next owner does this."""

    async def scenario() -> None:
        cluster = Cluster()
        async with cluster.running():
            first, second = await cluster.start(1), await cluster.start(2)
            streams = await cluster.make_topic("t", 1, owner=1)
            await first.serves(streams)
            await first.running.engine.partition("t", 0).append(one_batch(b"v"))
            await cluster.assign(streams, 2)
            await second.serves(streams)
            stream = cluster.control.state.streams[streams[0]]
            (piece,) = rebuild((await surveyed(cluster.store)).objects).streams[0].ranges
            tail = WalTail(
                node_id=1,
                stream_id=streams[0],
                stream_epoch=piece.stream_epoch,
                first_offset=0,
                end_offset=1,
                batch_starts=[0],
            )
            assert not displaced(tail, stream, [piece], {piece.object_id: 2})

    run_virtual(scenario())


def test_wal_has_not_diverged_because_a_crash_left_an_upload_uncommitted() -> None:
    async def scenario() -> None:
        cluster = Cluster()
        async with cluster.running():
            node = await cluster.start(1)
            await node.serves(await cluster.make_topic("t", 1, owner=1))
            await node.running.engine.partition("t", 0).append(one_batch(b"committed"))
            await node.running.engine.uploader.upload_all()
            await node.running.engine.partition("t", 0).append(one_batch(b"uploaded"))
            node.link.freeze()
            node.run(node.running.engine.uploader.upload_all())
            await asyncio.sleep(1)
            await node.die()
            await (await cluster.start(1)).die()
        await cluster.control.stop()
        plan = await rescued(cluster.store, [cluster.node(1).device])
        assert (len(plan.objects), plan.losses) == (2, ())

    run_virtual(scenario())


def test_of_two_wals_with_the_same_offsets_one_is_kept_and_the_other_reported() -> None:
    async def scenario() -> None:
        cluster = Cluster()
        await forked(cluster, 3, uploads=False)
        plan = await rescued(cluster.store, [cluster.node(each).device for each in (1, 2)])
        assert plan.losses == ("t-0 offsets 0..2 in the WAL of node 1: other records were given such offsets too",)
        async with cluster.running():
            assert (await cluster.start(1)).running.recovered_batches == 0
            assert await (await cluster.start(2)).read_back("t", 0) == [b"v"] * 4

    run_virtual(scenario())


@pytest.mark.sampled(5)
@pytest.mark.parametrize("uploader", [1, 2], ids=["its own", "another node's"])
@pytest.mark.parametrize(("uploaded", "lost"), [(1, "0..1"), (2, "0..1"), (7, "0..3")])
def test_uploads_missing_from_the_old_head_win_over_a_wal(uploader, uploaded, lost) -> None:
    async def scenario() -> None:
        cluster = Cluster()
        async with cluster.running():
            nodes = {each: await cluster.start(each) for each in (1, 2)}
            streams = await cluster.make_topic("t", 1, owner=1)
            await nodes[1].serves(streams)
            older = cluster.store.data("meta/head")
            await cluster.assign(streams, uploader)
            await nodes[uploader].serves(streams)
            await nodes[uploader].running.engine.partition("t", 0).append(batch(0, count=uploaded))
            await nodes[uploader].running.engine.uploader.upload_all()
            await asyncio.sleep(60)
            # Only the WAL of an earlier release, which does not record its last upload, starts on the older head.
            nodes[uploader].running.engine.uploader.last_upload = None
            nodes[uploader].running.engine.wal_trimmer.repeat_superblock()
            await asyncio.sleep(1)
            await asyncio.gather(*(node.die() for node in nodes.values()))
        await cluster.control.stop()
        cluster.store.plant("meta/head", older)
        async with cluster.running():
            first = await cluster.start(1)
            for producer in range(2):
                await first.running.engine.partition("t", 0).append(batch(0, producer=producer, count=2))
            with pytest.raises(Corrupt, match=r"exists with other bytes .* rescue --replace-head"):
                await first.running.engine.uploader.upload_all()
            await first.die()
        await cluster.control.stop()
        plan = await rescued(cluster.store, [cluster.node(each).device for each in (1, 2)])
        assert plan.losses[0].startswith(f"t-0 offsets {lost} in the WAL of node 1")
        async with cluster.running():
            nodes = {each: await cluster.start(each) for each in (1, 2)}
            kept = await nodes[plan.streams[1].owner].read_back("t", 0)
            assert len(kept) == uploaded + (2 if uploaded < 3 else 0)

    run_virtual(scenario())
