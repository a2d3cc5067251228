"""The batches that a coordinator writes as part of a producer's transaction."""

import asyncio

from automq_broker.coordinators.writer import PartitionWriter
from automq_broker.kernel.machines import Append
from automq_broker.wire.records import read_batch_header
from twins.group_broker import story
from twins.group_partition import GroupPartition, GroupStream
from twins.virtual_time import LoopClock


@story
async def test_no_batch_passes_for_a_retry_of_one_that_still_waits_for_the_log() -> None:
    """The third comes when the first is durable and the second is not. As a retry it would be confirmed, and not written."""
    partition = GroupPartition(GroupStream(), delay_s=3.0)
    writer = PartitionWriter(partition, lambda value: (b"key", value), LoopClock(), lambda *_: None)
    for ticket in range(3):
        writer.append(Append(ticket, (b"offset",), producer=(7, 0)))
        await asyncio.sleep(2)
    assert [read_batch_header(each).base_sequence for each in partition.appended] == [0, 1, 2]
