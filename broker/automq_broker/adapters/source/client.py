"""The operations of the source port, as Kafka requests. `automq_broker.link.source` documents each of them."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from functools import cache, partial
from pathlib import Path
from typing import Any, Final, TypeVar

from automq_broker.adapters.source.fetching import Fetcher
from automq_broker.adapters.source.groups import Groups
from automq_broker.adapters.source.logins import LoginFiles
from automq_broker.adapters.source.msk import is_msk_host
from automq_broker.adapters.source.pool import Pool
from automq_broker.adapters.source.producing import Producer
from automq_broker.concurrency.gather import gather_or_cancel
from automq_broker.concurrency.time_slicer import Priority, TimeSlicer
from automq_broker.contract import offset_gaps, removed_resource
from automq_broker.kafka_client.connection import Address
from automq_broker.kafka_client.properties import addresses_of
from automq_broker.kernel.addresses import host_and_port
from automq_broker.link.source import (
    CLUSTER,
    Committed,
    ConfigValue,
    Fetched,
    FetchFrom,
    GroupOffsets,
    IncompleteGroupList,
    Listed,
    Position,
    Produced,
    Rights,
    SourceDenied,
    SourceGroup,
    SourceMetadata,
    SourcePartition,
    SourceTopic,
    SourceUnavailable,
    SourceUnsupported,
    TopicConfigs,
    TopicPartition,
)
from automq_broker.security.acls import Acl, Kind, Operation, Resource
from automq_broker.security.quotas import Entity
from automq_broker.wire import codes
from automq_broker.wire.apis.k02_list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from automq_broker.wire.apis.k03_metadata import MetadataRequest, MetadataRequestTopic
from automq_broker.wire.apis.k16_list_groups import ListGroupsRequest
from automq_broker.wire.apis.k29_describe_acls import DescribeAclsRequest
from automq_broker.wire.apis.k30_create_acls import AclCreation, CreateAclsRequest
from automq_broker.wire.apis.k31_delete_acls import DeleteAclsFilter, DeleteAclsRequest
from automq_broker.wire.apis.k32_describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from automq_broker.wire.apis.k35_describe_log_dirs import DescribableLogDirTopic, DescribeLogDirsRequest
from automq_broker.wire.apis.k48_describe_client_quotas import DescribeClientQuotasRequest
from automq_broker.wire.apis.k50_describe_user_scram_credentials import DescribeUserScramCredentialsRequest
from automq_broker.wire.apis.k60_describe_cluster import DescribeClusterRequest
from automq_broker.wire.apis.k61_describe_producers import DescribeProducersRequest, TopicRequest
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.primitives import Buffer

T = TypeVar("T")

_ITEMS_PER_REQUEST: Final = 500
_SPECIAL_REQUESTS_AT_ONCE: Final = 8
"""Each takes one of the connections that fetches need too."""
_NO_RESOURCE: Final = (ErrorCode.INVALID_TOPIC_EXCEPTION, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
_ANY: Final = 1
"""The value of an enum in an ACL filter that matches everything."""
_TOPIC_RESOURCE, _BROKER_RESOURCE = 2, 4
_SET_ON_TOPIC: Final = 1
_LOOKUPS: Final = {
    Position.START: (-1, 0, -2),
    Position.HIGH_WATERMARK: (-1, 0, -1),
    Position.STABLE: (-1, 1, -1),
    Position.LOG_END: (-2, 0, -1),
}
"""The replica id, isolation level and timestamp of ListOffsets. Replica -2 is Kafka's debugging consumer."""
_INVALID: Final = (ErrorCode.SECURITY_DISABLED, ErrorCode.INVALID_REQUEST, ErrorCode.UNSUPPORTED_VERSION)
_CONSUMING_PROTOCOLS: Final = ("", "consumer", "streams")
_TIERED_STORAGE_TOPIC: Final = "__remote_log_metadata"
"""Kafka's index of its remote segments. It is internal, although the metadata does not say so."""


class KafkaSources:
    """Implements `Sources`. `login_directory` holds the login files, and `iam_hosts` is automq.link.iam.hosts."""

    def __init__(self, login_directory: Path | None, iam_hosts: Sequence[str] = ()) -> None:
        self._login_directory = login_directory
        self._iam_hosts = iam_hosts

    def open(self, bootstrap: str, login: str = "", cluster_id: str = "") -> "KafkaSource":
        """Return a new client, which connects on first use."""
        files = LoginFiles(self._login_directory, login, self._iam_hosts)
        return KafkaSource(Pool(addresses_of(bootstrap), files, cluster_id), files)


class KafkaSource:
    """Implements `Source` for Kafka 2.4 and later, and for this project's brokers."""

    def __init__(self, pool: Pool, login: LoginFiles) -> None:
        self._pool = pool
        self._login = login
        self._groups = Groups(pool)
        self._topics: dict[str, SourceTopic] = {}
        self._fetchers: dict[int, Fetcher] = {}
        self._producers: dict[int, Producer] = {}

    async def metadata(self, topics: Collection[str] | None = None) -> SourceMetadata:
        named = None if topics is None else [MetadataRequestTopic(name=name) for name in set(topics)]
        response = await self._pool.send_request(MetadataRequest(topics=named, allow_auto_topic_creation=False))
        found = {row.name: _topic(row) for row in response.topics}
        if not response.brokers or not found.keys() >= set(topics or ()):
            raise SourceUnavailable("the source's metadata is incomplete")
        self._pool.learn({row.node_id: (row.host, row.port) for row in response.brokers})
        if topics is None:
            self._topics.clear()
        self._topics.update(found)
        return SourceMetadata(
            cluster_id=response.cluster_id or "",
            brokers={node: host_and_port(*address) for node, address in self._pool.brokers.items()},
            topics=found,
            is_automq=self._pool.is_automq,
            is_msk=self._login.uses_iam or any(is_msk_host(row.host) for row in response.brokers),
        )

    async def fetch(
        self,
        broker: int,
        partitions: Mapping[TopicPartition, FetchFrom],
        *,
        max_bytes: int,
        max_wait_ms: int = 0,
        incremental: bool = False,
    ) -> dict[TopicPartition, Fetched]:
        address = await self._address(broker)
        # The session is taken out while it is in use, so that a concurrent call cannot corrupt it.
        session = self._fetchers.pop(broker, None) if incremental else None
        fetcher = session or Fetcher(self._pool, keeps_session=incremental)
        try:
            return await fetcher.fetch(address, partitions, max_bytes, max_wait_ms)
        finally:
            if incremental:
                self._fetchers[broker] = fetcher

    async def list_offsets(
        self, partitions: Collection[TopicPartition], at: Position | int
    ) -> dict[TopicPartition, Listed]:
        return await self._ask_leaders(partitions, partial(self._list_offsets_at, at=at))

    async def open_transactions(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, Listed]:
        return await self._ask_leaders(partitions, self._open_transactions_at)

    async def _ask_leaders(
        self,
        partitions: Collection[TopicPartition],
        ask: Callable[[int, Mapping[str, list[tuple[int, int]]]], Awaitable[dict[TopicPartition, Listed]]],
    ) -> dict[TopicPartition, Listed]:
        """Call `ask` for each leader and its partitions, and once more with fresh metadata for those with an error."""
        found: dict[TopicPartition, Listed] = {}
        wanted, stale = set(partitions), {each.topic for each in partitions} - self._topics.keys()
        for _ in range(2):
            if stale:
                await self.metadata(stale)
            found.update((each, Listed(self._lookup_error(each), -1)) for each in wanted)
            calls = (ask(broker, topics) for broker, topics in self._by_leader(wanted).items())
            for answers in await asyncio.gather(*calls):
                found.update((key, answer) for key, answer in answers.items() if key in wanted)
            wanted = {each for each in wanted if found[each].error}
            stale = {each.topic for each in wanted}
        return found

    def produce(
        self, broker: int, batches: Mapping[TopicPartition, Buffer], *, timeout_ms: int = 30_000
    ) -> Awaitable[dict[TopicPartition, Produced]]:
        if broker not in self._producers:
            self._producers[broker] = Producer(self._pool, lambda: self._address(broker))
        return self._producers[broker].produce(batches, timeout_ms)

    async def topic_configs(self, topics: Collection[str]) -> dict[str, TopicConfigs]:
        found = dict.fromkeys(topics, TopicConfigs(ErrorCode.REQUEST_TIMED_OUT, {}))
        slicer = TimeSlicer(priority=Priority.URGENT)
        for chunk in _chunks(list(found)):
            resources = [_config_resource(_TOPIC_RESOURCE, name) for name in chunk]
            for row in (await self._pool.send_request(DescribeConfigsRequest(resources=resources))).results:
                values = {
                    each.name: ConfigValue(each.value, each.config_source == _SET_ON_TOPIC) for each in row.configs
                }
                found[row.resource_name] = TopicConfigs(row.error_code, values)
                await slicer.spend(len(values))
        return found

    async def undeletable_starts(self, topics: Collection[str]) -> dict[TopicPartition, int]:
        with_hidden = await self._special_entries(removed_resource.PREFIX)
        found = await self._special_entries_of(
            removed_resource.PREFIX, [name for name in topics if name in with_hidden]
        )
        return {
            TopicPartition(name, each.partition): each.start_offset
            for name, entries in found.items()
            if entries
            for each in removed_resource.parse(entries.items()).partitions
        }

    async def waiting_compactions(self, topics: Collection[str]) -> set[str]:
        found = await self._special_entries_of(removed_resource.PREFIX, list(topics))
        described = (removed_resource.parse(entries.items()) for entries in found.values() if entries)
        return {each.topic for each in described if each.compacted_from_ms is not None}

    async def offset_gaps(self, topics: Collection[str]) -> dict[TopicPartition, offset_gaps.Gaps]:
        if len(topics) > _SPECIAL_REQUESTS_AT_ONCE:
            error, values = (await self.topic_configs([offset_gaps.PREFIX]))[offset_gaps.PREFIX]
            if not error:  # release 0.5.0 answers only for single topics
                rows = ((*key.rpartition(":"), each.value or "") for key, each in values.items())
                return {
                    TopicPartition(name, int(i)): offset_gaps.decode(text)
                    for name, _, i, text in rows
                    if name in topics
                }
        found = await self._special_entries_of(offset_gaps.PREFIX, list(topics))
        return {
            TopicPartition(name, int(index)): offset_gaps.decode(text)
            for name, entries in found.items()
            for index, text in entries.items()
        }

    async def _special_entries_of(self, prefix: str, topics: Sequence[str]) -> dict[str, dict[str, str]]:
        """Return the entries of a special resource of each topic. Each needs a request of its own."""
        found: dict[str, dict[str, str]] = {}
        for first in range(0, len(topics), _SPECIAL_REQUESTS_AT_ONCE):
            names = topics[first : first + _SPECIAL_REQUESTS_AT_ONCE]
            tasks = {name: asyncio.create_task(self._special_entries(prefix + name)) for name in names}
            await gather_or_cancel(list(tasks.values()))
            found |= {name: task.result() for name, task in tasks.items()}
        return found

    async def _special_entries(self, resource: str) -> dict[str, str]:
        """Return the entries of a special resource. They are empty if the source lacks the resource or its topic."""
        error, values = (await self.topic_configs([resource]))[resource]
        if error and error not in _NO_RESOURCE:
            raise SourceUnavailable(f"the source does not describe {resource}: {codes.message(error)}")
        return {name: each.value or "" for name, each in values.items()}

    async def broker_configs(self, broker: int, names: Collection[str]) -> dict[str, str | None]:
        request = DescribeConfigsRequest(resources=[_config_resource(_BROKER_RESOURCE, str(broker), list(names))])
        rows = (await self._pool.send_request(request, await self._address(broker))).results
        for row in rows:
            _check(row, "describe its broker configs", "DescribeConfigs")
        return {each.name: each.value for row in rows for each in row.configs if each.name in names}

    async def partition_sizes(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, int]:
        await self.metadata({each.topic for each in partitions})
        sizes = {}

        async def send_request(broker: int, topics: Mapping[str, list[tuple[int, int]]]) -> None:
            rows = [DescribableLogDirTopic(topic=name, partitions=[i for i, _ in topics[name]]) for name in topics]
            with contextlib.suppress(SourceUnavailable, SourceUnsupported):
                response = await self._pool.send_request(
                    DescribeLogDirsRequest(topics=rows), await self._address(broker)
                )
                for topic in (topic for directory in response.results for topic in directory.topics):
                    for row in (row for row in topic.partitions if not row.is_future_key):
                        sizes[TopicPartition(topic.name, row.partition_index)] = row.partition_size

        await asyncio.gather(*(send_request(broker, topics) for broker, topics in self._by_leader(partitions).items()))
        return sizes

    async def acls(self, broker: int | None = None) -> list[Acl] | None:
        request = DescribeAclsRequest(
            resource_type_filter=_ANY,
            resource_name_filter=None,
            pattern_type_filter=_ANY,
            principal_filter=None,
            host_filter=None,
            operation=_ANY,
            permission_type=_ANY,
        )
        response = await self._pool.send_request(request, None if broker is None else await self._address(broker))
        if response.error_code == ErrorCode.SECURITY_DISABLED:
            return None
        _check(response, "list its ACLs", "Describe")
        return [
            Acl(of.resource_type, of.resource_name, of.pattern_type, it.principal, it.host, it.operation, it.permission_type)
            for of in response.resources
            for it in of.acls
        ]  # fmt: skip

    async def create_acls(self, acls: Sequence[Acl]) -> None:
        for chunk in _chunks(acls):
            creations = [
                AclCreation(
                    resource_type=acl.kind,
                    resource_name=acl.name,
                    resource_pattern_type=acl.pattern,
                    principal=acl.principal,
                    host=acl.host,
                    operation=acl.operation,
                    permission_type=acl.permission,
                )
                for acl in chunk
            ]
            for row in (await self._pool.send_request(CreateAclsRequest(creations=creations))).results:
                _check(row, "create an ACL", "Alter")

    async def delete_acls(self, acls: Sequence[Acl]) -> None:
        for chunk in _chunks(acls):
            filters = [
                DeleteAclsFilter(
                    resource_type_filter=acl.kind,
                    resource_name_filter=acl.name,
                    pattern_type_filter=acl.pattern,
                    principal_filter=acl.principal,
                    host_filter=acl.host,
                    operation=acl.operation,
                    permission_type=acl.permission,
                )
                for acl in chunk
            ]
            for result in (await self._pool.send_request(DeleteAclsRequest(filters=filters))).filter_results:
                for row in (result, *result.matching_acls):
                    _check(row, "delete an ACL", "Alter")

    async def rights(self, topics: Collection[str], groups: Collection[str]) -> Rights:
        masks = {Resource(Kind.GROUP, name): mask for name, mask in (await self._groups.rights(groups)).items()}
        async with self._pool.connection(await self._pool.any_address()) as connection:
            is_separate = connection.serves("DescribeCluster")  # which replaces the field of Metadata 8 to 10
            response = await connection.send_request(
                MetadataRequest(
                    topics=[MetadataRequestTopic(name=name) for name in topics],
                    allow_auto_topic_creation=False,
                    include_topic_authorized_operations=connection.serves("Metadata", 8),
                    include_cluster_authorized_operations=connection.version_of("Metadata") in (8, 9, 10),
                )
            )
            masks |= {Resource(Kind.TOPIC, row.name): row.topic_authorized_operations for row in response.topics}
            if is_separate:
                response = await connection.send_request(
                    DescribeClusterRequest(include_cluster_authorized_operations=True)
                )
            masks[CLUSTER] = response.cluster_authorized_operations
        # A source that reports the rights on a resource includes Describe.
        return {key: _operations(mask) for key, mask in masks.items() if Operation.DESCRIBE in _operations(mask)}

    async def scram_users(self) -> list[str]:
        response = await self._pool.send_request(DescribeUserScramCredentialsRequest(users=None))
        _check(response, "list its SCRAM users", "Describe")
        return sorted(row.user for row in response.results if row.credential_infos)

    async def quota_entities(self) -> list[Entity]:
        response = await self._pool.send_request(DescribeClientQuotasRequest())
        _check(response, "list its quotas", "DescribeConfigs")
        rows = (row for row in response.entries or () if row.values)
        return [tuple(sorted((each.entity_type, each.entity_name) for each in row.entity)) for row in rows]

    async def list_groups(self) -> list[str]:
        await self.metadata([])
        names: set[str] = set()

        async def list_at(address: Address) -> str:
            try:
                response = await self._pool.send_request(ListGroupsRequest(), address)
                names.update(row.group_id for row in response.groups if row.protocol_type in _CONSUMING_PROTOCOLS)
                _check(response, "list all its groups", "Describe")
            except SourceUnavailable as error:
                return str(error)
            return ""

        if errors := list(filter(None, await asyncio.gather(*map(list_at, self._pool.brokers.values())))):
            raise IncompleteGroupList(errors[0], sorted(names))
        return sorted(names)

    async def describe_groups(self, groups: Collection[str]) -> dict[str, SourceGroup]:
        return await self._groups.describe(groups)

    async def group_offsets(
        self, groups: Collection[str], partitions: Collection[TopicPartition] | None = None
    ) -> dict[str, GroupOffsets]:
        return await self._groups.offsets(groups, partitions)

    async def commit_offsets(self, group: str, offsets: Mapping[TopicPartition, Committed]) -> int:
        return await self._groups.commit(group, offsets)

    def close(self) -> None:
        self._pool.close()

    async def _address(self, broker: int) -> Address:
        if broker not in self._pool.brokers:
            await self.metadata([])
        if broker not in self._pool.brokers:
            raise SourceUnavailable(f"the source has no live broker with the id {broker}")
        return self._pool.brokers[broker]

    def _lookup_error(self, partition: TopicPartition) -> int:
        """Return the error of a partition that no leader answers for."""
        topic = self._topics.get(partition.topic)
        if topic is None or partition.partition >= len(topic.partitions):
            return (topic and topic.error) or ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        return ErrorCode.LEADER_NOT_AVAILABLE

    def _by_leader(self, partitions: Collection[TopicPartition]) -> dict[int, dict[str, list[tuple[int, int]]]]:
        """Return the index and leader epoch of each partition with a known leader, by leader and topic."""
        leaders: dict[int, dict[str, list[tuple[int, int]]]] = {}
        for name, index in partitions:
            known = self._topics[name].partitions if name in self._topics else ()
            if index < len(known) and known[index].leader >= 0:
                leaders.setdefault(known[index].leader, {}).setdefault(name, []).append(
                    (index, known[index].leader_epoch)
                )
        return leaders

    async def _list_offsets_at(
        self, broker: int, topics: Mapping[str, list[tuple[int, int]]], at: Position | int
    ) -> dict[TopicPartition, Listed]:
        replica_id, isolation, timestamp = _LOOKUPS[at] if isinstance(at, Position) else (-1, 0, at)
        request = ListOffsetsRequest(replica_id=replica_id, isolation_level=isolation)
        for name, partitions in topics.items():
            # SAFETY: followers also answer replica -2. The epoch makes sure that this broker is still the leader.
            rows = [
                ListOffsetsPartition(partition_index=index, current_leader_epoch=epoch, timestamp=timestamp)
                for index, epoch in partitions
            ]
            request.topics.append(ListOffsetsTopic(name=name, partitions=rows))
        try:
            response = await self._pool.send_request(request, await self._address(broker))
        except SourceUnavailable:
            return {}
        return {
            TopicPartition(topic.name, row.partition_index): Listed(
                row.error_code, -1 if row.error_code else row.offset
            )
            for topic in response.topics
            for row in topic.partitions
        }

    async def _open_transactions_at(
        self, broker: int, topics: Mapping[str, list[tuple[int, int]]]
    ) -> dict[TopicPartition, Listed]:
        rows = [TopicRequest(name=name, partition_indexes=[index for index, _ in topics[name]]) for name in topics]
        try:
            response = await self._pool.send_request(DescribeProducersRequest(topics=rows), await self._address(broker))
        except SourceUnavailable:
            return {}
        found = {}
        for topic in response.topics:
            for row in topic.partitions:
                starts = (each.current_txn_start_offset for each in row.active_producers)
                first = min((start for start in starts if start >= 0), default=-1)
                found[TopicPartition(topic.name, row.partition_index)] = Listed(row.error_code, first)
        return found


def _topic(row: Any) -> SourceTopic:
    known = {each.partition_index: SourcePartition(each.leader_id, each.leader_epoch) for each in row.partitions}
    partitions = () if row.error_code else tuple(known.get(i, SourcePartition(-1, -1)) for i in range(len(known)))
    is_internal = row.is_internal or row.name == _TIERED_STORAGE_TOPIC
    factor = min((len(each.replica_nodes) for each in row.partitions if each.leader_id >= 0), default=0)
    return SourceTopic(row.name, row.topic_id.bytes, partitions, is_internal, row.error_code, factor)


@cache
def _operations(mask: int) -> frozenset[Operation]:
    return frozenset(each for each in Operation if mask >> each & 1)


def _config_resource(kind: int, name: str, keys: list[str] | None = None) -> DescribeConfigsResource:
    return DescribeConfigsResource(resource_type=kind, resource_name=name, configuration_keys=keys)


def _chunks(items: Sequence[T]) -> Iterator[Sequence[T]]:
    return (items[start : start + _ITEMS_PER_REQUEST] for start in range(0, len(items), _ITEMS_PER_REQUEST))


def _check(row: Any, action: str, operation: str) -> None:
    """Raise for the error code of a request that needs `operation` on the cluster."""
    if row.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
        raise SourceDenied(f"the source does not let the link {action}; the login needs {operation} on the cluster")
    if row.error_code:
        kind = SourceUnsupported if row.error_code in _INVALID else SourceUnavailable
        raise kind(
            f"the source cannot {action}: {getattr(row, 'error_message', None) or codes.message(row.error_code)}"
        )
