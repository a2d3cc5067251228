"""A rescue keeps what a link has copied: high offsets, compacted batches and aborted transactions."""

import pytest
from automq_broker.metadata import links
from fakes.engine.link_world import LinkWorld
from fakes.engine.moves_world import Cluster
from fakes.virtual_time import run_virtual
from unit_broker.offline.rescue.holes_support import rescued


@pytest.mark.parametrize("has_metadata", [True, False], ids=["with the metadata", "from objects alone"])
def test_a_copy_reads_the_same_after_a_rescue(has_metadata):
    async def scenario():
        cluster = Cluster()
        world = LinkWorld(cluster)
        log = world.log
        async with cluster.running():
            await world.start()
            log.delete_before(3 << 32)
            log.write([(b"a", b"aborted")], producer_id=1, is_transactional=True)
            log.end_transaction(1, commit=False)
            await world.link({"cleanup.policy": "compact"})
            await world.caught_up()
            await world.engine.uploader.upload_all()
            aborted = log.batches[0]
            log.skip(1 << 31)
            log.write([(b"b", b"1"), (b"c", None)])
            log.compact(below=log.end, drop_tombstones=True)
            log.batches.insert(0, aborted)
            await world.caught_up()  # a gap and a thinned batch are only in the WAL
            await world.node.die()
        await cluster.control.stop()
        if not has_metadata:
            cluster.store.objects = {key: each for key, each in cluster.store.objects.items() if "meta/" not in key}
        plan = await rescued(cluster.store, [cluster.node(1).device])
        async with cluster.running():
            await (await world.start()).serves(world.streams)
            assert (plan.losses, world.copy.end_offset) == ((), log.end)
            assert [each.value for each in await world.read()] == [b"aborted", b"1"]
            assert await world.read(committed=True) == log.read(committed=True)
            assert (links.unpromoted(world.topic.configs) is not None) == has_metadata

    run_virtual(scenario())
