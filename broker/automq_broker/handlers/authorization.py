"""ACL checks that handlers share, and the resources that they check.

A handler calls `context.allows` before it checks whether a resource exists, so that a denial reveals nothing about the
resource. Without a configured authorizer everything is allowed; `security.acls` implements the ACL authorizer.

Source: AclOperation, ResourceType and AclEntry.supportedOperations of Kafka 4.3; KIP-430 for the bit fields.
"""

from typing import Final
from uuid import UUID

from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault
from automq_broker.security.acls import CLUSTER_NAME, OPERATIONS, AclIndex, Kind, Operation, Resource
from automq_broker.wire.codes import ErrorCode

THE_CLUSTER: Final = Resource(Kind.CLUSTER, CLUSTER_NAME)


def topic_named(name: str) -> Resource:
    """Return the ACL resource for a topic name. The topic need not exist."""
    return Resource(Kind.TOPIC, name)


def group_named(group_id: str) -> Resource:
    """Return the ACL resource for a group id. The group need not exist."""
    return Resource(Kind.GROUP, group_id)


def transactional_id_named(name: str) -> Resource:
    """Return the ACL resource for a transactional id. The id need not be in use."""
    return Resource(Kind.TRANSACTIONAL_ID, name)


class EverythingAllowed:
    """The authorizer of a broker without ACLs: it allows every operation."""

    def allows(self, _principal: str, _host: str, _operation: Operation, _resource: Resource) -> bool:
        """See Authorizer."""
        return True

    def allows_any(self, _principal: str, _host: str, _operation: Operation, _kind: Kind) -> bool:
        """See Authorizer."""
        return True

    def is_super_user(self, _principal: str) -> bool:
        """See Authorizer."""
        return True

    def acls(self) -> AclIndex:
        """See Authorizer."""
        return AclIndex()


def authorized_operations(resource: Resource, context: RequestContext) -> int:
    """Return the client's permitted operations on a resource as the bit field of KIP-430.

    For the cluster the result is 0 unless the client has DESCRIBE.
    """
    if resource.kind is Kind.CLUSTER and not context.would_allow(Operation.DESCRIBE, resource):
        return 0
    return sum(1 << operation for operation in OPERATIONS[resource.kind] if context.would_allow(operation, resource))


def check_topic(operation: Operation, name: str, context: RequestContext) -> None:
    """Raise ClientFault(TOPIC_AUTHORIZATION_FAILED) unless the client may perform the operation on the topic."""
    # COST: this runs for every Produce and Fetch, and the named tuple's own constructor takes twice as long.
    if not context.allows(operation, tuple.__new__(Resource, (Kind.TOPIC, name))):
        raise ClientFault(ErrorCode.TOPIC_AUTHORIZATION_FAILED)


def may_create_topic(name: str, context: RequestContext) -> bool:
    """Whether the client has CREATE on the cluster or on this topic."""
    return context.would_allow(Operation.CREATE, THE_CLUSTER) or context.allows(Operation.CREATE, topic_named(name))


def permitted_topic(operation: Operation, name: str, topic_id: UUID | None, context: RequestContext) -> str:
    """Resolve a topic of a request to its name, and authorize the operation once for all its partitions.

    API versions that identify topics by id pass `topic_id` and no `name`. Raises ClientFault UNKNOWN_TOPIC_ID or
    TOPIC_AUTHORIZATION_FAILED.
    """
    if topic_id is not None:
        row = context.services.metadata.state.topic_by_id(topic_id)
        if row is None:
            raise ClientFault(ErrorCode.UNKNOWN_TOPIC_ID)
        name = row.name
    check_topic(operation, name, context)
    return name


__all__ = [
    "THE_CLUSTER",
    "EverythingAllowed",
    "Kind",
    "Operation",
    "Resource",
    "authorized_operations",
    "check_topic",
    "group_named",
    "may_create_topic",
    "permitted_topic",
    "topic_named",
    "transactional_id_named",
]
