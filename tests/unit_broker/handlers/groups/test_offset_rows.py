"""The specialised encoder of OffsetFetch rows gives the same bytes as the generic codec."""

from uuid import UUID

import pytest
from automq_broker.groups.record_values import NO_TOPIC_ID, CommittedOffset
from automq_broker.handlers import registry
from automq_broker.handlers.groups.offset_rows import OffsetRowEncoder
from automq_broker.kernel.steps import finish
from automq_broker.wire import codec
from automq_broker.wire.apis import k09_offset_fetch as k09
from automq_broker.wire.codes import ErrorCode

OLD, NEW = UUID(int=1), UUID(int=2)


@pytest.mark.parametrize("version", range(1, registry.find(9).max_version + 1))
@pytest.mark.parametrize(("topic_id", "is_seen"), [(OLD, True), (NEW, False), (NO_TOPIC_ID, True)])
def test_rows_match_the_schema_and_hide_offsets_of_a_deleted_topic(version, topic_id, is_seen):
    name, indexes, value = "é" * 100, range(-1, 200), CommittedOffset(5, 3, "ü" * 100, topic_id=OLD)
    partition = k09.OffsetFetchResponsePartition if version < 8 else k09.OffsetFetchResponsePartitions
    rows = {index: partition(partition_index=index, committed_offset=-1) for index in indexes}
    rows[1].error_code = ErrorCode.UNSTABLE_OFFSET_COMMIT
    if is_seen:
        rows[0] = partition(committed_offset=5, committed_leader_epoch=3, metadata=value.metadata)
    topic = k09.OffsetFetchResponseTopic() if version < 8 else k09.OffsetFetchResponseTopics(topic_id=topic_id)
    topic.name, topic.partitions = name, list(rows.values())

    encoder = OffsetRowEncoder(version)
    partitions = finish(encoder.partitions(indexes, {0: value, 1: value}, topic_id, {1}))

    assert encoder.topic(name, topic_id) + partitions == codec.encode(topic, version)


@pytest.mark.parametrize("version", range(1, registry.find(9).max_version + 1))
def test_usual_rows_match_the_schema_and_leave_out_the_other_topics(version):
    usual = {"": [], "é" * 127: [2, 255, 2], "t": list(range(255))}
    others = {"é" * 128: [0], "wide": list(range(256)), "low": [0, -1], "high": [256], "excepted": [0]}
    topics = [
        k09.OffsetFetchRequestTopics(name=name, topic_id=NEW, partition_indexes=indexes)
        for name, indexes in (usual | others).items()
    ]
    partition = k09.OffsetFetchResponsePartition if version < 8 else k09.OffsetFetchResponsePartitions
    expected = []
    for name, indexes in usual.items():
        topic = k09.OffsetFetchResponseTopic() if version < 8 else k09.OffsetFetchResponseTopics(topic_id=NEW)
        topic.name, topic.partitions = name, [partition(partition_index=each, committed_offset=-1) for each in indexes]
        expected.append(codec.encode(topic, version))

    assert OffsetRowEncoder(version).usual_rows(topics, {"excepted"}) == expected + [b""] * len(others)
