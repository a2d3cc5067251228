"""Automatic creation of topics that a client names in Metadata, FindCoordinator or a streams topology.

Responses are sent in request order, so a request that waits here delays all later responses on its connection,
including those with records. An unavailable bucket can delay a creation indefinitely. The creation therefore runs as a
task of its own, and clients get a retriable error after a short wait. Kafka does not wait at all.
"""

import asyncio

from automq_broker.handlers.common.linked_topics import is_covered
from automq_broker.handlers.context import RequestContext, TopicCreation
from automq_broker.handlers.topics.create_topics import command_for, default_partitions
from automq_broker.kernel.errors import ClientFault
from automq_broker.metadata import trash
from automq_broker.metadata.rows import TopicRow
from automq_broker.wire.apis.k19_create_topics import CreatableTopic
from automq_broker.wire.codes import ErrorCode

_WAIT_S = 1.0
"""Seconds that requests wait for a creation.

A healthy bucket needs a tenth of this, so the client's first response already lists the topic's partitions.
"""

_TRANSIENT_ERRORS = (ErrorCode.REQUEST_TIMED_OUT, ErrorCode.NOT_CONTROLLER)


async def create_automatically(name: str, context: RequestContext, wanted: CreatableTopic | None = None) -> TopicRow:
    """Create a topic as `wanted`, or with the defaults. Returns the existing topic if another client was faster.

    Raises ClientFault. If the creation takes long, the error is LEADER_NOT_AVAILABLE, which clients read as "the topic
    is being created".
    """
    creation = start_creation(name, context, wanted)
    await asyncio.wait([creation.outcome], timeout=max(0.0, creation.deadline - asyncio.get_running_loop().time()))
    if not creation.outcome.done():
        raise ClientFault(ErrorCode.LEADER_NOT_AVAILABLE)
    outcome = creation.outcome.result()
    if isinstance(outcome, ClientFault):
        raise ClientFault(
            ErrorCode.LEADER_NOT_AVAILABLE if outcome.code in _TRANSIENT_ERRORS else outcome.code, outcome.message
        )
    return outcome


def start_creation(name: str, context: RequestContext, wanted: CreatableTopic | None = None) -> TopicCreation:
    """Start to create a topic, or return its creation that is in progress. Raises ClientFault."""
    if is_covered(name, context):
        raise ClientFault(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)  # the link creates it once the source has it
    loop = asyncio.get_running_loop()
    creations = context.services.creations
    if name not in creations:
        task = loop.create_task(_create(name, context, wanted), name=f"create {name}")
        creations[name] = TopicCreation(task, loop.time() + _WAIT_S)
        task.add_done_callback(lambda _: creations.pop(name))
    return creations[name]


def automatic_partitions(name: str, context: RequestContext) -> int:
    """Return the partition count of a topic that is created automatically.

    SAFETY: a name that is in the trash gets the count of its last topic. Producers choose a record's partition only once,
    so with another count a swap would put the records that they still hold into the wrong partitions.
    """
    trashed = trash.last_namesake(context.services.metadata.state, name)
    return default_partitions(name, context) if trashed is None else len(trashed.streams)


async def _create(name: str, context: RequestContext, wanted: CreatableTopic | None) -> TopicRow | ClientFault:
    try:
        default = CreatableTopic(name=name, num_partitions=automatic_partitions(name, context), replication_factor=-1)
        command = command_for(wanted or default, context)
        context.services.quotas.try_charge_mutations(
            context.principal, context.client_id, command.partitions, is_strict=False
        )
        created = await context.services.submit(command)
    except ClientFault as fault:
        present = context.services.metadata.state.topic(name)
        return present if fault.code == ErrorCode.TOPIC_ALREADY_EXISTS and present is not None else fault
    if not command.is_internal:
        context.log_change("topic created", topic=name, partitions=command.partitions)
    return created.topic
