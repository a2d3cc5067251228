"""CreatePartitions (key 37), versions 0-3: adds partitions to topics.

Checks: duplicate topics (INVALID_REQUEST), unknown topics, a partition count that does not grow (INVALID_PARTITIONS),
and the number and replicas of manual assignments (INVALID_REPLICA_ASSIGNMENT). `validate_only` is supported. Every
topic gets a result.
"""

import asyncio
from collections import Counter

from automq_broker.handlers.authorization import Operation, check_topic
from automq_broker.handlers.common import replica_lists
from automq_broker.handlers.common.linked_topics import refuse_if_linked
from automq_broker.handlers.common.metadata_view import check_replicas, first_live
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.timeouts import deadline_of
from automq_broker.handlers.topics.create_topics import wait_served
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.commands import CreatePartitions
from automq_broker.wire.apis.k37_create_partitions import (
    CreatePartitionsRequest,
    CreatePartitionsResponse,
    CreatePartitionsTopic,
    CreatePartitionsTopicResult,
)
from automq_broker.wire.codes import ErrorCode

_STRICT_SINCE = 3
"""The first version whose clients understand THROTTLING_QUOTA_EXCEEDED."""


async def handle(request: CreatePartitionsRequest, context: RequestContext) -> CreatePartitionsResponse:
    """Grow each topic independently, and respond when the new partitions have leaders or the timeout has passed."""
    deadline = deadline_of(request.timeout_ms)
    counts = Counter(topic.name for topic in request.topics)
    first_of = {topic.name: topic for topic in reversed(request.topics)}
    rows = await asyncio.gather(
        *(_grow(first_of[name], count > 1, request.validate_only, deadline, context) for name, count in counts.items())
    )
    return CreatePartitionsResponse(results=list(rows))


async def _grow(
    want: CreatePartitionsTopic, is_duplicate: bool, validate_only: bool, deadline: float, context: RequestContext
) -> CreatePartitionsTopicResult:
    row = CreatePartitionsTopicResult(name=want.name)
    try:
        if is_duplicate:
            raise ClientFault(ErrorCode.INVALID_REQUEST, "Duplicate topic name.")
        check_topic(Operation.ALTER, want.name, context)
        refuse_if_linked(want.name, context)
        command = _command(want, context)
        if growth := _growth(command, context):
            context.charge_mutations(growth, strict_since=_STRICT_SINCE)
        if validate_only:
            context.services.metadata.state.decide(command)
        else:
            await context.services.submit(command, deadline - asyncio.get_running_loop().time())
            context.log_change("partitions added", topic=want.name, partitions=want.count)
            lists = [each.broker_ids for each in want.assignments or ()]
            await replica_lists.store(want.name, dict(enumerate(lists, want.count - len(lists))), deadline, context)
            # Wait only for the new partitions: an older one may have no leader for as long as its broker is down.
            await wait_served(want.name, deadline, context, first=want.count - growth)
    except ClientFault as fault:
        row.error_code = fault.code
        row.error_message = fault.message or None
    return row


def _growth(command: CreatePartitions, context: RequestContext) -> int:
    topic = context.services.metadata.state.topic_by_id(command.topic_id)
    return 0 if topic is None else max(0, command.total - len(topic.partitions))


def _command(want: CreatePartitionsTopic, context: RequestContext) -> CreatePartitions:
    topic = context.services.metadata.state.topic(want.name)
    if topic is None:
        raise ClientFault(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    owners: tuple[NodeId, ...] = ()
    if want.assignments is not None and want.count > len(topic.partitions):
        if len(want.assignments) != want.count - len(topic.partitions):
            raise ClientFault(
                ErrorCode.INVALID_REPLICA_ASSIGNMENT,
                f"Attempted to add {want.count - len(topic.partitions)} additional partition(s), but only "
                f"{len(want.assignments)} assignment(s) were specified.",
            )
        for assignment in want.assignments:
            check_replicas(assignment.broker_ids, context)
        owners = tuple(first_live(assignment.broker_ids, context) for assignment in want.assignments)
    return CreatePartitions(topic_id=topic.topic_id, total=want.count, owners=owners)
