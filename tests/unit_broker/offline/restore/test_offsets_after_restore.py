"""Where new records continue after a restore."""

import asyncio
from dataclasses import replace
from random import Random

import pytest
from automq_broker.contract.offset_gaps import GAP_OFFSETS, gap_size
from automq_broker.metadata import offset_gaps
from automq_broker.metadata.keyspaces import OFFSET_GAPS
from automq_broker.offline.restore import next_offsets
from fakes.engine.moves_world import in_cluster, one_batch
from fakes.storage.memory_bucket import MemoryStore
from fakes.virtual_time import run_virtual
from unit_broker.offline.restore.restore_support import backup, in_restored_cluster, offline, restoring, state_of


@pytest.mark.parametrize(("has_gap", "skipped"), [(True, GAP_OFFSETS + 10**12), (False, 0)])
def test_new_records_skip_the_gap_unless_the_cluster_is_a_clone(has_gap, skipped):
    async def work(cluster):
        node, state = await cluster.start(1), cluster.control.state
        streams = [state.topic(name).partitions[0].stream_id for name in ("secrets", "empty", "__consumer_offsets")]
        await cluster.assign(streams, 1)
        await node.serves(streams)
        for name, end in (("secrets", 2), ("empty", 0)):
            partition = node.running.engine.partition(name, 0)
            assert partition.log.high_watermark == end
            assert (await partition.append(one_batch(b"new"))).base_offset == end + skipped
        assert await node.read_back("secrets", 0) == [b"secrets 0", b"secrets 1", b"new"]
        assert not offset_gaps.of_stream(state, streams[2])

    in_restored_cluster(work, has_gap=has_gap)


def test_the_gap_grows_with_the_age_of_the_point():
    sizes = [gap_size(ms) for ms in (-5, 0, 60_000)]
    assert sizes == [GAP_OFFSETS, GAP_OFFSETS, GAP_OFFSETS + 60_000_000]


def test_the_metadata_of_the_source_raise_the_gap_beyond_the_assumption():
    source, target = backup(), MemoryStore()

    async def work(cluster):
        origin = (await restoring(source, target, has_gap=False)).origin
        state = await state_of(target)
        await cluster.start(1)
        for name in state.topic_ids:
            await cluster.make_topic(f"source-{name}", 2, 1)
        stream = state.streams[state.topic("orders").partitions[0].stream_id]
        await cluster.control.submit(OFFSET_GAPS.command({stream.stream_id: ((0, 10**13),)}))
        await asyncio.sleep(1)
        origin = replace(origin, source_cluster_id=cluster.control.state.cluster_id)
        await next_offsets.add_gaps(state, offline(cluster.store), origin, Random(0))
        assert offset_gaps.of_stream(state, stream.stream_id) == ((stream.committed_end, 10**13 + GAP_OFFSETS),)

    run_virtual(in_cluster(work))
