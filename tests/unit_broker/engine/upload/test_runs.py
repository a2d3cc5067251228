"""An upload handles runs of batches. These tests check that the result is still correct for each batch."""

from dataclasses import replace

from automq_broker.engine.upload.object_buffers import BatchGatherer
from automq_broker.engine.upload.pacing import UploadPacer
from automq_broker.handlers.fetch import list_offsets
from automq_broker.wire.apis.k02_list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from fakes.engine.engine_world import ENGINE_CONFIG, World
from fakes.engine.handler_context import context_of, response_of
from fakes.engine.producing import NOW, batch, partitions
from fakes.virtual_time import run_virtual
from unit_broker.engine.upload.backlog_support import fill, large_world


def test_batch_limit_of_an_upload_applies_to_all_partitions_together():
    async def scenario():
        async with World().life(config=replace(ENGINE_CONFIG, upload_batches_max=10)) as life:
            streams = await partitions(life, 8)
            await fill(life, streams, rounds=4, value_bytes=10)
            ids = [each.stream_id for each in streams]
            async with life.running.engine.uploader.alone() as upload:
                await upload(ids)
                assert sum(life.control.state.stream_head(each).committed_end for each in ids) == 10

    run_virtual(scenario())


def test_a_search_by_time_finds_a_batch_that_older_ones_follow_in_its_block():
    async def scenario():
        world = World()
        async with world.life() as life:
            (partition,) = await partitions(life)
            for sequence, timestamp in enumerate((NOW - 20, NOW, NOW - 10)):
                await partition.append(batch(sequence, timestamp=timestamp))
            await life.running.engine.uploader.upload_all()
        async with world.life() as life:
            await partitions(life)
            topic = ListOffsetsTopic(name="t", partitions=[ListOffsetsPartition(timestamp=NOW - 5)])
            answer = await response_of(list_offsets.handle(ListOffsetsRequest(topics=[topic]), context_of(life)))
            assert answer.topics[0].partitions[0].offset == 1

    run_virtual(scenario())


def test_batches_evicted_after_an_upload_was_planned_are_read_from_the_wal():
    async def scenario():
        async with large_world().life() as life:
            partition, other = await partitions(life, 2)
            engine = life.running.engine
            await fill(life, [partition], rounds=30, value_bytes=50_000)
            run = engine.cache.run(partition.stream_id, 0, 30, engine.cache.end_lsn, 30)
            bodies = BatchGatherer(
                cache=engine.cache,
                ring=engine.reader.ring,
                turns=UploadPacer(lambda: True),
                allocate=engine.outside.allocate,
                make_room=engine.outside.make_room,
                block_bytes=4 << 20,
            )
            stretch, held_from = bodies.stretch([run], is_pinned=False), engine.cache.held_from
            await fill(life, [other], rounds=5, value_bytes=50_000)
            assert run.lsn[0] < held_from < engine.cache.held_from < run.lsn[-1]
            ((block,),) = await bodies.gather([run], stretch)
            assert sum(life.room_made) == engine.reader.ring.bytes_total > 0
            assert b"".join(block.segments) == b"".join(await partition.read(0, 4 << 20))

    run_virtual(scenario())
