"""AlterReplicaLogDirs (key 34), versions 1-2: moves replicas between log directories, a no-op here.

Checks: unknown partitions (UNKNOWN_TOPIC_OR_PARTITION) and unknown directories (LOG_DIR_NOT_FOUND).

Differences from Kafka: a broker has one log directory, the bucket, so a partition on this broker is already in the
right directory. A partition that is still moving to this broker gets REPLICA_NOT_AVAILABLE, and
`kafka-reassign-partitions` retries. The tool sends this request when it is given the rollback assignment that it
printed.
"""

from automq_broker.handlers.authorization import THE_CLUSTER, Operation
from automq_broker.handlers.cluster.describe_log_dirs import LOG_DIR
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import Steps, mapped
from automq_broker.wire.apis.k34_alter_replica_log_dirs import (
    AlterReplicaLogDirPartitionResult,
    AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
    AlterReplicaLogDirTopicResult,
)
from automq_broker.wire.codes import ErrorCode

_ROW_COST = 3


def handle(request: AlterReplicaLogDirsRequest, context: RequestContext) -> Steps[AlterReplicaLogDirsResponse]:
    """Report whether each partition is in the requested directory.

    If a partition is listed twice, the last entry counts.
    """
    wanted: dict[tuple[str, int], str] = {}
    for log_dir in request.dirs:
        for topic in log_dir.topics:
            wanted |= {(topic.name, index): log_dir.path for index in topic.partitions}
            yield len(topic.partitions)
    is_allowed = context.allows(Operation.ALTER, THE_CLUSTER)
    topics: dict[str, list[AlterReplicaLogDirPartitionResult]] = {}
    for (name, index), path in wanted.items():
        code = _check_log_dir(name, index, path, context) if is_allowed else ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        row = AlterReplicaLogDirPartitionResult(partition_index=index, error_code=code)
        topics.setdefault(name, []).append(row)
        yield _ROW_COST
    results = yield from mapped(
        lambda name: AlterReplicaLogDirTopicResult(topic_name=name, partitions=topics[name]), topics, _ROW_COST
    )
    return AlterReplicaLogDirsResponse(results=results)


def _check_log_dir(name: str, index: int, path: str, context: RequestContext) -> int:
    if path != LOG_DIR:
        return ErrorCode.LOG_DIR_NOT_FOUND
    try:
        context.services.engine.partition(name, index)
    except ClientFault as fault:
        is_elsewhere = fault.code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        return ErrorCode.REPLICA_NOT_AVAILABLE if is_elsewhere else fault.code
    return ErrorCode.NONE
