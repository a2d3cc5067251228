"""The right that each API needs, and how it refuses who lacks it. Source: KafkaApis and ControllerApis of Kafka 4.3.

A refusal tells nothing about what it hides: `secret` exists, and its number of partitions or its id would say so.
"""

import asyncio
import inspect
from collections.abc import Iterator
from importlib import import_module
from types import SimpleNamespace
from typing import Any, Final
from uuid import UUID

import pytest
from automq_broker.groups import values
from automq_broker.handlers.access import Kind, Operation, Resource
from automq_broker.handlers.index import SERVED, TRANSACTIONS, find
from automq_broker.metadata.commands import CreateTopic, SetConfigs
from automq_broker.metadata.rows import ResourceType
from automq_broker.transactions.transaction import TopicPartition, begun
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.index import APIS, request_class
from automq_broker.wire.records import Record, encode_batch
from automq_broker.wire.schema import Message
from twins.engine_world import Life, World
from twins.handler_context import context_of
from twins.virtual_time import run_virtual

O, T, G, C, X = Operation, Kind.TOPIC, Kind.GROUP, Kind.CLUSTER, Kind.TRANSACTIONAL_ID  # noqa: E741
REFUSED: Final = {
    T: ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    G: ErrorCode.GROUP_AUTHORIZATION_FAILED,
    C: ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
    X: ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
}
SECRET: Final = "secret"
"""A topic, a group and a transactional id."""
HIDDEN: Final = None
"""No error: what may not be seen is left out."""

# API, version, fields of the request, the rights without one of which it is refused, and the kind that it is refused for.
# Types of nested fields are named by the module of the message: ("Type", {fields}).
Row = tuple[int, int, dict[str, Any], tuple[tuple[Operation, Kind], ...], Kind | None]
_TOPIC_CONFIGS = {"resource_type": 2, "resource_name": SECRET}
_BROKER_CONFIGS = {"resource_type": 4, "resource_name": "1"}
_PRODUCED = {"partition_data": [("PartitionProduceData", {}), ("PartitionProduceData", {"index": 9})]}
_FETCHED = {"partitions": [("FetchPartition", {}), ("FetchPartition", {"partition": 9})]}
_RULE = {"principal": "User:a", "host": "*", "operation": 3, "permission_type": 3}
_ID = {"topic_id": UUID(int=7)}
_BATCH = encode_batch(
    [Record(timestamp=0, key=None, value=b"v")], producer_id=1, producer_epoch=0, base_sequence=0, is_transactional=True
)
_COMMITTED = {"topics": [("TxnOffsetCommitRequestTopic", {"name": SECRET, "partitions": [
    ("TxnOffsetCommitRequestPartition", {})]})]}  # fmt: skip
_MARKED = {"topics": [("WritableTxnMarkerTopic", {"name": SECRET, "partition_indexes": [0]})]}
_ADDED = {"v3_and_below_topics": [("AddPartitionsToTxnTopic", {"name": SECRET, "partitions": [0]})]}
TABLE: Final[tuple[Row, ...]] = (
    (0, 12, {"acks": 1, "topic_data": [("TopicProduceData", {"name": SECRET, **_PRODUCED})]}, ((O.WRITE, T),), T),
    (0, 13, {"acks": 1, "topic_data": [("TopicProduceData", {**_ID, **_PRODUCED})]}, ((O.WRITE, T),), T),
    (0, 12, {"acks": 1, "transactional_id": SECRET, "topic_data": [("TopicProduceData", {"name": SECRET, "partition_data": [
        ("PartitionProduceData", {"records": _BATCH})]})]}, ((O.WRITE, X),), X),
    (1, 12, {"topics": [("FetchTopic", {"topic": SECRET, **_FETCHED})]}, ((O.READ, T),), T),
    (1, 13, {"topics": [("FetchTopic", {**_ID, **_FETCHED})]}, ((O.READ, T),), T),
    (2, 10, {"topics": [("ListOffsetsTopic", {"name": SECRET, "partitions": [("ListOffsetsPartition", {})]})]},
     ((O.DESCRIBE, T),), T),
    (3, 12, {"topics": [("MetadataRequestTopic", {"name": SECRET})]}, ((O.DESCRIBE, T),), T),
    (3, 12, {"topics": None}, ((O.DESCRIBE, T),), HIDDEN),
    (3, 12, {"topics": [("MetadataRequestTopic", {"name": "new"})]}, ((O.CREATE, T), (O.CREATE, C)), T),
    (8, 9, {"group_id": SECRET, "topics": [("OffsetCommitRequestTopic", {"name": SECRET, "partitions": [
        ("OffsetCommitRequestPartition", {})]})]}, ((O.READ, G),), G),
    (8, 9, {"group_id": "g", "topics": [("OffsetCommitRequestTopic", {"name": SECRET, "partitions": [
        ("OffsetCommitRequestPartition", {})]})]}, ((O.READ, T),), T),
    (9, 8, {"groups": [("OffsetFetchRequestGroup", {"group_id": SECRET, "topics": None})]}, ((O.DESCRIBE, G),), G),
    (9, 8, {"groups": [("OffsetFetchRequestGroup", {"group_id": "g", "topics": None})]}, ((O.DESCRIBE, T),), HIDDEN),
    (9, 8, {"groups": [("OffsetFetchRequestGroup", {"group_id": "g", "topics": [
        ("OffsetFetchRequestTopics", {"name": SECRET, "partition_indexes": [0]})]})]}, ((O.DESCRIBE, T),), T),
    (10, 4, {"coordinator_keys": [SECRET]}, ((O.DESCRIBE, G),), G),
    (10, 4, {"key_type": 1, "coordinator_keys": [SECRET]}, ((O.DESCRIBE, X),), X),
    (11, 9, {"group_id": SECRET}, ((O.READ, G),), G),
    (12, 4, {"group_id": SECRET}, ((O.READ, G),), G),
    (13, 5, {"group_id": SECRET}, ((O.READ, G),), G),
    (14, 5, {"group_id": SECRET, "protocol_type": "consumer", "protocol_name": "range"}, ((O.READ, G),), G),
    (15, 5, {"groups": [SECRET]}, ((O.DESCRIBE, G),), G),
    (16, 5, {}, ((O.DESCRIBE, C), (O.DESCRIBE, G)), HIDDEN),
    (19, 7, {"topics": [("CreatableTopic", {"name": SECRET, "num_partitions": 1, "replication_factor": 1})]},
     ((O.CREATE, C), (O.CREATE, T)), T),
    (20, 6, {"topics": [("DeleteTopicState", {"name": SECRET})], "timeout_ms": 5000}, ((O.DELETE, C), (O.DESCRIBE, T)), T),
    (20, 6, {"topics": [("DeleteTopicState", {"name": SECRET})], "timeout_ms": 5000}, ((O.DELETE, C), (O.DELETE, T)), T),
    (21, 2, {"topics": [("DeleteRecordsTopic", {"name": SECRET, "partitions": [("DeleteRecordsPartition", {})]})]},
     ((O.DELETE, T),), T),
    (22, 5, {"transactional_id": None, "producer_id": -1, "producer_epoch": -1},
     ((O.IDEMPOTENT_WRITE, C), (O.WRITE, T)), C),
    (22, 5, {"transactional_id": SECRET, "producer_id": -1, "producer_epoch": -1}, ((O.WRITE, X),), X),
    (23, 4, {"topics": [("OffsetForLeaderTopic", {"topic": SECRET, "partitions": [("OffsetForLeaderPartition", {})]})]},
     ((O.DESCRIBE, T),), T),
    (24, 3, {"v3_and_below_transactional_id": SECRET, **_ADDED}, ((O.WRITE, X),), X),
    (24, 3, {"v3_and_below_transactional_id": "x", **_ADDED}, ((O.WRITE, T),), T),
    (25, 4, {"transactional_id": SECRET, "group_id": "g"}, ((O.WRITE, X),), X),
    (25, 4, {"transactional_id": "x", "group_id": SECRET}, ((O.READ, G),), G),
    (26, 5, {"transactional_id": SECRET}, ((O.WRITE, X),), X),
    (27, 2, {"markers": [("WritableTxnMarker", _MARKED)]}, ((O.ALTER, C), (O.CLUSTER_ACTION, C)), C),
    (28, 5, {"transactional_id": SECRET, "group_id": "g", **_COMMITTED}, ((O.WRITE, X),), X),
    (28, 5, {"transactional_id": "x", "group_id": SECRET, **_COMMITTED}, ((O.READ, G),), G),
    (28, 5, {"transactional_id": "x", "group_id": "g", **_COMMITTED}, ((O.READ, T),), T),
    (29, 3, {"resource_type_filter": 1, "operation": 1, "permission_type": 1}, ((O.DESCRIBE, C),), C),
    (30, 3, {"creations": [("AclCreation", {"resource_type": 2, "resource_name": SECRET, **_RULE})]}, ((O.ALTER, C),), C),
    (31, 3, {"filters": [("DeleteAclsFilter", {"resource_type_filter": 1, "operation": 1, "permission_type": 1})]},
     ((O.ALTER, C),), C),
    (32, 4, {"resources": [("DescribeConfigsResource", _TOPIC_CONFIGS)]}, ((O.DESCRIBE_CONFIGS, T),), T),
    (32, 4, {"resources": [("DescribeConfigsResource", _BROKER_CONFIGS)]}, ((O.DESCRIBE_CONFIGS, C),), C),
    (33, 2, {"resources": [("AlterConfigsResource", _TOPIC_CONFIGS)]}, ((O.ALTER_CONFIGS, T),), T),
    (33, 2, {"resources": [("AlterConfigsResource", _BROKER_CONFIGS)]}, ((O.ALTER_CONFIGS, C),), C),
    (44, 1, {"resources": [("AlterConfigsResource", _TOPIC_CONFIGS)]}, ((O.ALTER_CONFIGS, T),), T),
    (44, 1, {"resources": [("AlterConfigsResource", _BROKER_CONFIGS)]}, ((O.ALTER_CONFIGS, C),), C),
    (34, 2, {"dirs": [("AlterReplicaLogDir", {"path": "s3", "topics": [
        ("AlterReplicaLogDirTopic", {"name": SECRET, "partitions": [0]})]})]}, ((O.ALTER, C),), C),
    (35, 5, {"topics": None}, ((O.DESCRIBE, C),), C),
    (37, 3, {"topics": [("CreatePartitionsTopic", {"name": SECRET, "count": 9})]}, ((O.ALTER, T),), T),
    (42, 2, {"groups_names": [SECRET]}, ((O.DELETE, G),), G),
    (43, 2, {"topic_partitions": None}, ((O.ALTER, C),), C),
    (45, 1, {"topics": []}, ((O.ALTER, C),), C),
    (46, 0, {"topics": None}, ((O.DESCRIBE, C),), C),
    (47, 0, {"group_id": SECRET}, ((O.DELETE, G),), G),
    (47, 0, {"group_id": "g", "topics": [("OffsetDeleteRequestTopic", {"name": SECRET, "partitions": [
        ("OffsetDeleteRequestPartition", {})]})]}, ((O.READ, T),), T),
    (48, 1, {}, ((O.DESCRIBE_CONFIGS, C),), C),
    (49, 1, {"entries": [("AlterClientQuotasRequestEntryData", {})]}, ((O.ALTER_CONFIGS, C),), C),
    (50, 0, {}, ((O.DESCRIBE, C),), C),
    (51, 0, {"deletions": [("ScramCredentialDeletion", {"name": "alice", "mechanism": 1})]}, ((O.ALTER, C),), C),
    (55, 2, {}, ((O.DESCRIBE, C),), C),
    (57, 2, {}, ((O.ALTER, C),), C),
    (61, 0, {"topics": [("TopicRequest", {"name": SECRET, "partition_indexes": [0]})]}, ((O.READ, T),), T),
    (64, 0, {"broker_id": 1}, ((O.ALTER, C),), C),
    (65, 0, {"transactional_ids": [SECRET]}, ((O.DESCRIBE, X),), X),
    (65, 0, {"transactional_ids": ["x"]}, ((O.DESCRIBE, T),), HIDDEN),
    (66, 2, {}, ((O.DESCRIBE, X),), HIDDEN),
    (74, 1, {}, ((O.DESCRIBE_CONFIGS, C),), C),
    (75, 0, {"topics": [("TopicRequest", {"name": SECRET})]}, ((O.DESCRIBE, T),), T),
    (75, 0, {"topics": []}, ((O.DESCRIBE, T),), HIDDEN),
)  # fmt: skip

DATA: Final = (0, 1)
"""Produce and Fetch."""

FREE: Final = {
    17: "a login begins",
    18: "versions are for everybody",
    36: "a login goes on",
    38: "any user that logged in; a token for another owner needs CreateTokens on that User",
    39: "the token's owner, requester and renewers",
    40: "the token's owner, requester and renewers",
    41: "shows own tokens; others need Describe on the DelegationToken or DescribeTokens on its owner",
    60: "where the brokers are is for everybody",
}
"""APIs that need no right."""


class Strict:
    """Refuses some rights and notes that they were asked for."""

    def __init__(self, refused: tuple[tuple[Operation, Kind], ...]) -> None:
        self.refused = refused
        self.asked: list[tuple[Operation, Kind]] = []

    def allows(self, _principal: str, _host: str, operation: Operation, resource: Resource) -> bool:
        """See Authorizer."""
        return self.allows_any("", "", operation, resource.kind)

    def allows_any(self, _principal: str, _host: str, operation: Operation, kind: Kind) -> bool:
        """See Authorizer."""
        if (operation, kind) in self.refused:
            self.asked.append((operation, kind))
        return (operation, kind) not in self.refused


def built(module: Any, name: str, fields: dict[str, Any]) -> Any:
    """A message of `module` with its nested ones."""
    given = {
        key: [built(module, *item) if isinstance(item, tuple) else item for item in value]
        if isinstance(value, list)
        else value
        for key, value in fields.items()
    }
    return getattr(module, name)(**given)


def codes(value: Any) -> Iterator[int]:
    """Every error code in an answer."""
    if isinstance(value, list):
        for item in value:
            yield from codes(item)
    elif isinstance(value, Message):
        for entry in type(value).SCHEMA.fields:
            found = getattr(value, entry[0])
            if entry[0].endswith("error_code"):
                yield int(found)
            yield from codes(found)


def refusals_without_words(value: Any) -> Iterator[str]:
    """Parts of an answer with an error and an empty message. Clients show their own words for null only."""
    if isinstance(value, list):
        for item in value:
            yield from refusals_without_words(item)
    elif isinstance(value, Message):
        if getattr(value, "error_code", 0) and getattr(value, "error_message", None) == "":
            yield type(value).__name__
        for entry in type(value).SCHEMA.fields:
            yield from refusals_without_words(getattr(value, entry[0]))


async def answered(life: Life, row: Row) -> tuple[Any, Strict]:
    """The answer of the API's handler to somebody who lacks the rights of the row."""
    key, version, fields, rights, _ = row
    strict = Strict(rights)
    context = context_of(life)
    context.api_version, context.services.authorizer = version, strict
    committed = values.FetchedTopic(SECRET, ((0, None),))
    groups: Any = SimpleNamespace(
        fetch=lambda asked, respond: respond(values.FetchAnswer(topics=(committed,) if asked.topics is None else ())),
        delete_offsets=lambda _, respond: respond(values.OffsetDeleteAnswer()),
        listed=lambda: [SimpleNamespace(group_id=SECRET, protocol_type="", state="Empty")],
    )
    context.services.groups = groups
    transaction = begun(1, 60_000, 0).joined([TopicPartition(SECRET, 0)], 2, 0)
    coordinators = SimpleNamespace(describe=lambda _: transaction, listed=lambda: [(SECRET, transaction)])
    transactions: Any = SimpleNamespace(coordinators=coordinators)
    context.services.transactions = transactions
    asked = request_class(key)
    answer = find(key).load()(built(import_module(asked.__module__), asked.__name__, fields), context)
    while inspect.isawaitable(answer):
        answer = await answer
    return answer, strict


def test_every_api_asks_for_its_right_and_refuses_as_kafka_does() -> None:
    async def work() -> None:
        async with World().life() as life:
            await life.start()
            await life.control.submit(CreateTopic(name=SECRET, topic_id=UUID(int=7), partitions=5))
            level = {"transaction.version": "2"}
            await life.control.submit(
                SetConfigs(resource_type=ResourceType.BROKER, resource_name="features", upserts=level)
            )
            while len(life.running.engine.open_partitions.by_stream) < 5:
                await asyncio.sleep(0.01)
            wordless: list[str] = []
            for row in TABLE:
                answer, strict = await answered(life, row)
                wordless += refusals_without_words(answer)
                place = f"{APIS[row[0]].name} without {row[3]}: {answer!r}"
                assert set(strict.asked) == set(row[3]), place
                assert row[0] not in DATA or len(strict.asked) == 1, f"{place}: once for all partitions of a topic"
                if row[4] is HIDDEN:
                    assert SECRET not in repr(answer), place
                    assert not any(codes(answer)), place
                else:
                    assert set(codes(answer)) <= {0, REFUSED[row[4]]}, place
                    assert REFUSED[row[4]] in codes(answer), place
            assert life.control.state.topic(SECRET) is not None
            assert not wordless, ", ".join(wordless)

    run_virtual(work())


def test_who_may_delete_on_the_cluster_needs_no_right_on_the_topic() -> None:
    async def work() -> None:
        async with World().life() as life:
            await life.start()
            await life.control.submit(CreateTopic(name="t", topic_id=UUID(int=6), partitions=1))
            await life.control.submit(CreateTopic(name="u", topic_id=UUID(int=7), partitions=1))
            topics = [("DeleteTopicState", each) for each in ({"name": "t"}, _ID, {"name": "missing"})]
            lacking = ((O.DESCRIBE, T), (O.DELETE, T))
            answer, _ = await answered(life, (20, 6, {"topics": topics, "timeout_ms": 5000}, lacking, None))
            assert list(codes(answer)) == [0, 0, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]
            assert not list(life.control.state.topics())

    run_virtual(work())


def test_the_table_knows_every_api() -> None:
    assert {row[0] for row in TABLE} | FREE.keys() == SERVED.keys() | TRANSACTIONS.keys()


@pytest.mark.parametrize("lacking", [(), ((O.WRITE, T),), ((O.DESCRIBE, C),)])
def test_answers_tell_the_operations_that_are_allowed(lacking: tuple[tuple[Operation, Kind], ...]) -> None:
    async def work() -> None:
        async with World().life() as life:
            await life.start()
            await life.control.submit(CreateTopic(name="t", topic_id=UUID(int=7), partitions=1))
            wish = {"include_topic_authorized_operations": True, "include_cluster_authorized_operations": True}
            asked = {"topics": [("MetadataRequestTopic", {"name": "t"})], **wish}
            answer, _ = await answered(life, (3, 9, asked, lacking, None))
            told = answer.topics[0].topic_authorized_operations, answer.cluster_authorized_operations
            assert told == (
                0b1101_1111_1000 - (1 << O.WRITE if (O.WRITE, T) in lacking else 0),
                0 if (O.DESCRIBE, C) in lacking else 0b1_1111_1010_0000,
            )

    run_virtual(work())
