"""Authorizes the web console's API calls for a signed-in user and dispatches them to their handlers."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

from automq_broker.console import (
    brokers,
    former_offsets,
    groups,
    records,
    removed,
    reset_preview,
    sending,
    tables,
    topic_configs,
    topics,
    trash,
    users,
)
from automq_broker.console.kafka.client import Client
from automq_broker.console.schemas import subjects
from automq_broker.console.schemas.process import DecodingProcess
from automq_broker.console.schemas.subjects import RegistryReader
from automq_broker.console.sessions import AccessPolicy, Visitor
from automq_broker.console.values import EmptyRequest, Json, TopicRequest, View
from automq_broker.contract.admin import Question
from automq_broker.kernel.errors import ClientFault, Refused
from automq_broker.schema_registry.registry import Registry
from automq_broker.security.acls import Operation
from automq_broker.wire.apis.k60_describe_cluster import DescribeClusterRequest
from automq_broker.wire.codes import ErrorCode

Views = Callable[[View], Awaitable[Json]]

KAFKA_CALLS: Final[dict[str, tuple[type[Question], Callable[[Client, Any], Awaitable[Json]]]]] = {
    "brokers": (EmptyRequest, brokers.listing),
    "broker-configs": (brokers.BrokerRequest, brokers.configs),
    "topics": (EmptyRequest, topics.listing),
    "partitions": (topics.Partitions, topics.partitions),
    "configs": (TopicRequest, topic_configs.configs),
    "topic-durability": (TopicRequest, topic_configs.durability),
    "create-topic": (topics.Create, topics.create),
    "grow-topic": (topics.AddPartitions, topics.grow),
    "configure-topic": (topic_configs.Configure, topic_configs.configure),
    "delete-topic": (TopicRequest, topics.delete),
    "topic-safeguards": (TopicRequest, trash.safeguards),
    "release-effect": (TopicRequest, trash.release_effect),
    "trash": (trash.Listing, trash.listing),
    "restore-topic": (trash.Restore, trash.restore),
    "purge-topic": (trash.Trashed, trash.purge),
    "release-hold": (TopicRequest, trash.release),
    "removed-records": (TopicRequest, removed.describe),
    "undelete-records": (TopicRequest, removed.undelete),
    "records": (records.Read, records.read),
    "send": (sending.Send, sending.send),
    "groups": (EmptyRequest, groups.listing),
    "group": (groups.GroupRequest, groups.describe),
    "reset-preview": (reset_preview.Preview, reset_preview.preview),
    "reset-offsets": (groups.Reset, groups.reset),
    "topic-groups": (TopicRequest, groups.of_topic),
    "topic-table": (TopicRequest, tables.of_topic),
    "delete-group": (groups.GroupRequest, groups.delete),
    "undo-plan": (former_offsets.Undo, former_offsets.plan),
    "undo-reset": (former_offsets.Undo, former_offsets.undo),
    "deleted-groups": (EmptyRequest, former_offsets.deleted_groups),
    "missed-records": (former_offsets.Missed, former_offsets.missed),
    "users": (EmptyRequest, users.listing),
    "create-user": (users.CreateUser, users.create),
    "set-password": (users.SetPassword, users.set_password),
    "delete-user": (users.UserRequest, users.delete),
    "create-acls": (users.CreateAcls, users.create_acls),
    "delete-acl": (users.Acl, users.delete_acl),
    "set-quotas": (users.SetQuotas, users.set_quotas),
}
"""Request model and handler of each call.

A handler gets only the user's Kafka client, so it cannot exceed the user's ACLs.
"""

SCHEMA_CALLS: Final[dict[str, tuple[type[Question], Callable[[subjects.Get, Any], Awaitable[Json]]]]] = {
    "subjects": (EmptyRequest, subjects.listing),
    "subject": (subjects.SubjectRequest, subjects.describe),
    "schema": (subjects.VersionRequest, subjects.version),
}
"""The calls that read the schema registry. A handler reads it with the user's rights."""

_SCANS_MAX: Final = 2


class CallDispatcher:
    """Routes each API call of the web console to its handler.

    `views` is None if the console can reach the cluster only through the Kafka protocol. `reader` serves the pages of
    subjects. Records are decoded with `external`, whose login all users share, or else with `reader`.
    """

    def __init__(
        self, access: AccessPolicy, views: Views | None, external: Registry | None, reader: RegistryReader | None
    ) -> None:
        self._access = access
        self._views = views
        self._reader = reader
        self.has_subjects = reader is not None
        registry = external or reader
        is_shared = external is not None and access.shared is None  # users sign in, each with other rights
        self._decoding = DecodingProcess(registry, is_shared=is_shared) if registry else None
        self._scans = asyncio.Semaphore(_SCANS_MAX)

    async def answer(self, name: str, body: bytes, visitor: Visitor) -> Json:
        """Run a call and return its result.

        Raises ClientFault, Refused, Retry, or ValidationError for a malformed request.
        """
        if name == "cluster":
            _refuse_for(await self.why_no_cluster(visitor))
            assert self._views is not None
            return await self._views(View.model_validate_json(body))
        if name not in KAFKA_CALLS and name not in SCHEMA_CALLS:
            raise ClientFault(ErrorCode.RESOURCE_NOT_FOUND, "the console has no such call")
        _refuse_for(self.why_no_kafka(visitor))
        assert visitor.client is not None
        if name in SCHEMA_CALLS:
            return await self._schema_call(name, body, visitor.client, visitor.user)
        question, work = KAFKA_CALLS[name]
        requested = question.model_validate_json(body)
        if isinstance(requested, TopicRequest) and requested.expected_id is not None:
            await visitor.client.check_topic_id(requested.topic, requested.expected_id)
        if isinstance(requested, records.Read):
            async with self._scans:
                decoding = partial(self._decoding.read, visitor.user) if self._decoding else None
                return await records.read(visitor.client, requested, decoding)
        return await work(visitor.client, requested)

    async def _schema_call(self, name: str, body: bytes, client: Client, user: str) -> Json:
        if self._reader is None:
            raise Refused("the cluster's schema registry is off, or `automq console` was started without one")
        await client.metadata([])  # SAFETY: fails once the user's password or token is no longer valid
        question, work = SCHEMA_CALLS[name]
        return await work(partial(self._reader, user), question.model_validate_json(body))

    def why_no_kafka(self, visitor: Visitor) -> str | None:
        """Return why the console cannot send Kafka requests for this user, or None if it can."""
        remedy = "run `automq console` with your own client properties"
        if visitor.client is None:
            return f"the admin token is not a Kafka credential: sign in as a user, or {remedy}"
        if not self._access.is_local and self._access.is_bound_to_hosts(visitor.user):
            return (
                f"this user has host-specific ACLs, and brokers cannot see your address through the console: {remedy}"
            )
        return None

    async def why_no_cluster(self, visitor: Visitor) -> str | None:
        """Return why the user may not see cluster internals, or None. They need the same ACL as DescribeLogDirs."""
        if self._views is None:
            return "load, sizes, activity and cost need a broker's admin address: start `automq console` with --admin"
        if visitor.authorization:
            return None
        if (reason := self.why_no_kafka(visitor)) or visitor.client is None:
            return reason
        response = await visitor.client.send_request(DescribeClusterRequest(include_cluster_authorized_operations=True))
        if response.cluster_authorized_operations & 1 << Operation.DESCRIBE:
            return None
        return "load, sizes, activity and cost need the DESCRIBE permission on the cluster"


def _refuse_for(reason: str | None) -> None:
    if reason is not None:
        raise ClientFault(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, reason)
