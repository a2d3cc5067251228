"""Which batches of a given-up WAL count as lost, by the partition's history of leader epochs."""

from uuid import UUID

import pytest
from automq_broker.metadata.tables import Stream
from automq_broker.offline.wal_export import surviving_end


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
