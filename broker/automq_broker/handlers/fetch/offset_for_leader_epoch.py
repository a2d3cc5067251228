"""OffsetForLeaderEpoch (key 23), versions 2-4: returns the end offset of a leader epoch (KIP-320).

Checks: DESCRIBE on the topic or CLUSTER_ACTION on the cluster, the client's current leader epoch, and unknown partitions.
The epoch history comes from the metadata, which records every time a partition is opened. An epoch of another topic
with the same name ends at the log start (`engine.fetch.rewinds`).

Ignored: replica ids.
"""

from automq_broker.handlers.authorization import THE_CLUSTER, Operation, check_topic
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.fetch.partition_response import epoch_end
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import Steps
from automq_broker.log import epochs
from automq_broker.wire.apis.k23_offset_for_leader_epoch import (
    EpochEndOffset,
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderTopicResult,
)

_PARTITION_COST = 10


def handle(request: OffsetForLeaderEpochRequest, context: RequestContext) -> Steps[OffsetForLeaderEpochResponse]:
    """Return the end offset of the requested epoch for each partition."""
    engine = context.services.engine
    may_see_all = context.would_allow(Operation.CLUSTER_ACTION, THE_CLUSTER)
    topics = []
    for topic in request.topics:
        rows = []
        for requested in topic.partitions:
            row = EpochEndOffset(partition=requested.partition, leader_epoch=-1, end_offset=-1)
            rows.append(row)
            try:
                if not may_see_all:
                    check_topic(Operation.DESCRIBE, topic.topic, context)
                partition = engine.partition(topic.topic, requested.partition)
                epochs.check_current_epoch(requested.current_leader_epoch, partition.log.leader_epoch)
                row.leader_epoch, row.end_offset = epoch_end(partition, requested.leader_epoch, context)
            except ClientFault as fault:
                row.error_code = fault.code
            yield _PARTITION_COST
        topics.append(OffsetForLeaderTopicResult(topic=topic.topic, partitions=rows))
        yield 1
    return OffsetForLeaderEpochResponse(topics=topics)
