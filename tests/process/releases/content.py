"""What every archived data directory holds, and the requests that write and read it. `parts` has the later formats."""

from typing import NamedTuple

from automq_broker.wire.apis import k08_offset_commit as committing
from automq_broker.wire.apis.k00_produce import PartitionProduceData, ProduceRequest, TopicProduceData
from automq_broker.wire.apis.k09_offset_fetch import OffsetFetchRequest
from automq_broker.wire.apis.k10_find_coordinator import FindCoordinatorRequest
from clients.differential.world import World, batch

TOPIC = "orders"
PRODUCERS = (0, 1, 2)
SETTINGS = {
    "s3.wal.capacity": str(64 << 20),
    "offsets.topic.num.partitions": "1",
    # The archives grow older; nothing in them may expire.
    "offsets.retention.minutes": str(2**31 - 1),
    "producer.id.expiration.check.interval.ms": str(2**31 - 1),
}


class Sent(NamedTuple):
    """A batch of two records, whose keys and timestamps follow from their offsets."""

    partition: int
    offset: int
    producer: int
    sequence: int
    compression: int = 0


IN_OBJECTS = (Sent(0, 0, 0, 0), Sent(0, 2, 1, 0, compression=1), Sent(1, 0, 0, 0, compression=4))
IN_WAL = (Sent(0, 4, 1, 2), Sent(0, 6, 2, 0, compression=3))


def send(world: World, sent: Sent) -> tuple[int, int]:
    """Returns the error code and the base offset."""
    producer = {"producer_id": sent.producer, "producer_epoch": 0, "base_sequence": sent.sequence}
    records = batch(2, first=sent.offset, compression=sent.compression, **producer)
    rows = [TopicProduceData(name=TOPIC, partition_data=[PartitionProduceData(index=sent.partition, records=records)])]
    (row,) = (
        world.aside(ProduceRequest(acks=-1, timeout_ms=10_000, topic_data=rows), 9).responses[0].partition_responses
    )
    return row.error_code, row.base_offset


def commit(world: World, group: str, offset: int, metadata: str = "größe", topic: str = TOPIC) -> None:
    world.until(FindCoordinatorRequest(key=group), 3, lambda answer: answer.error_code == 0)
    row = committing.OffsetCommitRequestPartition(committed_offset=offset, committed_metadata=metadata)
    topics = [committing.OffsetCommitRequestTopic(name=topic, partitions=[row])]
    request = committing.OffsetCommitRequest(group_id=group, topics=topics)
    world.until(request, 8, lambda answer: answer.topics[0].partitions[0].error_code == 0)


def committed(world: World, group: str) -> list[tuple[int, str]]:
    found = world.until(OffsetFetchRequest(group_id=group, topics=None), 7, lambda answer: answer.error_code == 0)
    return [(row.committed_offset, row.metadata) for topic in found.topics for row in topic.partitions]
