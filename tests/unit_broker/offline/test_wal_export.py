"""Which batches of a given-up WAL count as lost, by the partition's history of leader epochs."""

from uuid import UUID

import pytest
from automq_broker.engine.wal.recovery import _drive
from automq_broker.metadata.commands import DeleteTopic
from automq_broker.metadata.tables import Stream
from automq_broker.offline.wal_export import Markers, WalExport, surviving_end
from automq_broker.wal.inspect import inspect
from fakes.engine.moves_world import in_cluster, one_batch
from fakes.virtual_time import LoopClock, run_virtual


@pytest.mark.parametrize(
    ("history", "committed_end", "end"),
    [
        pytest.param([(4, 0)], 100, 100, id="not opened again"),
        pytest.param([(4, 0), (5, 100)], 900, 100, id="offsets were reused"),
        pytest.param([(4, 0), (5, 100), (9, 500)], 900, 100, id="moved again later"),
        pytest.param([(5, 0)], 900, 0, id="nothing had been uploaded"),
        pytest.param([(4, 0), (5, 130)], 100, 100, id="the broker had restarted with records in its WAL"),
        pytest.param([(5, 100)], 900, 100, id="retention removed the epoch"),
        pytest.param([(9, 500)], 900, 0, id="retention removed its successor too"),
    ],
)
def test_batches_of_epoch_4_survive_only_up_to_the_end_of_that_epoch(history, committed_end, end):
    stream = Stream(1, UUID(int=1), 0, 1)
    stream.opens.extend(value for each in history for value in each)
    stream.committed_end = committed_end
    assert surviving_end(stream, 4) == end


@pytest.mark.parametrize("with_deleted_topics", [False, True])
def test_records_of_a_trashed_topic_are_exported_only_on_request_and_under_its_name(with_deleted_topics):
    async def scenario(cluster):
        node = await cluster.start(1)
        await node.serves(await cluster.make_topic("t", 1, owner=1))
        await node.running.engine.partition("t", 0).append(one_batch(b"lost"))
        await node.die()
        state = cluster.control.state
        await cluster.control.submit(DeleteTopic(topic_id=state.topic_ids["t"], now_ms=LoopClock().now_ms()))
        export, found = WalExport(state, state.cluster_id, Markers(), with_deleted_topics=with_deleted_topics), []
        await _drive(inspect(lambda block: found.extend(export.lost_records(block))), cluster.node(1).device)
        return [(each.topic, each.partition, each.value) for each in found], export.skipped

    expected = ([("t", 0, b"lost")], {}) if with_deleted_topics else ([], {"trashed": 1})
    assert run_virtual(in_cluster(scenario)) == expected
