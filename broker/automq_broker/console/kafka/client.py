"""The console's Kafka client for one user: it connects to brokers, authenticates, and briefly reuses connections."""

import asyncio
from collections.abc import Iterable
from contextlib import ExitStack
from typing import Any, Final, NamedTuple
from uuid import UUID

from automq_broker.concurrency.time_slicer import Priority, TimeSlicer, run_sliced
from automq_broker.console.kafka import ROW_COST
from automq_broker.contract.console_client import CONSOLE_CLIENT_ID
from automq_broker.kafka_client.connection import Address, ClientProfile, Connection, checked_topic
from automq_broker.kafka_client.properties import ClusterEndpoint
from automq_broker.kafka_client.sasl import Login, log_in
from automq_broker.kernel.addresses import host_and_port
from automq_broker.kernel.errors import Refused, Retry
from automq_broker.kernel.steps import mapped
from automq_broker.wire.apis.k03_metadata import MetadataRequest, MetadataRequestTopic
from automq_broker.wire.apis.k18_api_versions import ApiVersionsRequest
from automq_broker.wire.frames import WireError
from automq_broker.wire.schema import Message

TIMEOUT_MS: Final = 10_000
"""Value of the timeout field in requests that have one."""
_TIMEOUT_S: Final = 12.0
_SHORT_ATTEMPTS, _SHORT_ATTEMPT_S = 6, 1.5
_VERSIONS: Final = {
    "Produce": 9, "Fetch": 12, "ListOffsets": 6, "Metadata": 10, "OffsetCommit": 8, "OffsetFetch": 8, "FindCoordinator": 3,
    "DescribeGroups": 5, "ListGroups": 5, "SaslHandshake": 1, "CreateTopics": 5, "DeleteTopics": 6, "DescribeConfigs": 4,
    "SaslAuthenticate": 2, "CreatePartitions": 2, "IncrementalAlterConfigs": 1, "DescribeCluster": 0,
    "ConsumerGroupDescribe": 0, "ShareGroupDescribe": 1, "StreamsGroupDescribe": 0, "DescribeShareGroupOffsets": 1,
    "AlterShareGroupOffsets": 0, "DeleteGroups": 2, "DescribeAcls": 3, "CreateAcls": 3, "DeleteAcls": 3,
    "DescribeClientQuotas": 1, "AlterClientQuotas": 1, "DescribeUserScramCredentials": 0, "AlterUserScramCredentials": 0,
    "ListTransactions": 0, "DescribeTransactions": 0, "DescribeProducers": 0, "WriteTxnMarkers": 1, "InitProducerId": 4,
    "ListConfigResources": 1, "DescribeTopicPartitions": 0, "AlterPartitionReassignments": 1,
}  # fmt: skip
"""The version used for each API.

Brokers keep serving released versions, so the console does not negotiate. These versions can identify topics by name.
"""
_RANGES: Final = {api: (version, version) for api, version in _VERSIONS.items()}
_FRAME_BYTES_MAX: Final = 32 << 20
_REUSE_S: Final = 60.0
"""How long a connection is reused.

This bounds the time until a closed page's connections are closed, and until `automq console` notices that its own
credential is no longer valid.
"""


class TopicPartition(NamedTuple):
    """A topic name and a partition index."""

    topic: str
    partition: int


class _Idle(NamedTuple):
    """An idle broker connection that the web console keeps for reuse, with the time at which it expires."""

    connection: Connection
    until: float
    closing: asyncio.TimerHandle


class Client:
    """The Kafka client through which the web console sends requests with one user's credentials.

    Raises Retry if a broker does not respond, and ClientFault if it returns an error.
    """

    def __init__(self, target: ClusterEndpoint, login: Login | None = None) -> None:
        self._target = target
        self._login = login
        self._bootstrap = list(target.bootstrap)
        self._idle: dict[Address, list[_Idle]] = {}

    @property
    def has_login(self) -> bool:
        """Whether the client authenticates with SASL."""
        return self._login is not None

    async def send_request(self, request: Message, address: Address | None = None) -> Any:
        """Send a request to the broker at `address`, or to any bootstrap broker, and return the response. Never retries."""
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                address = address or await self._reachable()
                connection, until = await self._take(address)
                try:
                    response = await connection.send_request(request, Priority.HIGH)
                except BaseException:
                    connection.close()
                    raise
        except (OSError, EOFError, WireError) as error:
            where = ", ".join(host_and_port(host, port) for host, port in ([address] if address else self._bootstrap))
            reason = "it closed the connection" if isinstance(error, EOFError) else str(error) or "timed out"
            self._bootstrap.sort(key=lambda each: each == address)
            raise Retry(f"the broker at {where} does not respond: {reason}") from error
        self._keep(address, connection, until)
        return response

    async def metadata(self, topics: Iterable[str] | None) -> Any:
        """Return metadata for the given topics, or for all visible topics if `topics` is None. Never creates a topic."""
        named = None
        if topics is not None:
            named = await run_sliced(mapped(lambda name: MetadataRequestTopic(name=name), topics, ROW_COST))
        return await self.send_request(MetadataRequest(topics=named, allow_auto_topic_creation=False))

    async def topic(self, name: str, *, with_rights: bool = False) -> Any:
        """Return metadata for one topic. Raises ClientFault if the topic does not exist or the user may not see it.

        `with_rights` adds the user's authorized operations on the topic and on the cluster.
        """
        request = MetadataRequest(topics=[MetadataRequestTopic(name=name)], allow_auto_topic_creation=False)
        request.include_topic_authorized_operations = request.include_cluster_authorized_operations = with_rights
        metadata = await self.send_request(request)
        checked_topic(metadata.topics[0], name)
        return metadata

    async def check_topic_id(self, name: str, expected: UUID) -> None:
        """Raise Refused if the topic with this name has another id, and ClientFault if there is none."""
        if (await self.topic(name)).topics[0].topic_id != expected:
            raise Refused(f'another topic has taken the name "{name}" since this dialog opened; nothing was changed')

    async def check_login(self) -> None:
        """Authenticate on a new connection. Raises ClientFault if the broker no longer accepts the credentials.

        An open connection proves nothing, because brokers keep it open when its credential is changed or deleted.
        """
        fresh = Client(self._target, self._login)
        try:
            await fresh.metadata([])
        finally:
            fresh.close()

    def close(self) -> None:
        """Close the idle connections."""
        while self._idle:
            for idle in self._idle.popitem()[1]:
                idle.closing.cancel()
                idle.connection.close()

    async def _reachable(self) -> Address:
        """Return a bootstrap address that responds, or the one for a last and longer attempt.

        A silent address is tried again, because a Service or a load balancer may have chosen a dead broker.
        """
        silent = failed = 0
        while silent < _SHORT_ATTEMPTS:
            address = self._bootstrap[0]
            try:
                async with asyncio.timeout(_SHORT_ATTEMPT_S):
                    await self._connect(address)
                return address
            except TimeoutError:
                silent += 1
            except (OSError, EOFError):
                if (failed := failed + 1) == len(self._bootstrap):
                    raise
            self._bootstrap.sort(key=address.__eq__)
        return self._bootstrap[0]

    async def _connect(self, address: Address) -> None:
        """Keep an idle connection to an address. If there are other addresses, a new one must first get a response.

        The kernel accepts connections for a frozen broker too.
        """
        must_respond = len(self._bootstrap) > 1 and not self._idle.get(address)
        connection, until = await self._take(address)
        with ExitStack() as on_failure:
            on_failure.callback(connection.close)
            if must_respond:
                await connection.send(ApiVersionsRequest(), 0)
            on_failure.pop_all()
        self._keep(address, connection, until)

    async def _take(self, address: Address) -> tuple[Connection, float]:
        """Return a connection for exclusive use, and the time until which it may be reused."""
        while self._idle.get(address):
            idle = self._idle[address].pop()
            if idle.connection.is_open:
                idle.closing.cancel()
                return idle.connection, idle.until
        tls = await asyncio.to_thread(self._target.tls) if self._target.tls else None
        profile = ClientProfile(CONSOLE_CLIENT_ID, _RANGES, _FRAME_BYTES_MAX)
        connection = await Connection.open(self._target.shortcuts.get(address, address), tls, address[0], profile)
        try:
            reuse_s = min(_REUSE_S, await log_in(connection, self._login) / 2) if self._login else _REUSE_S
        except BaseException:
            connection.close()
            raise
        return connection, asyncio.get_running_loop().time() + reuse_s

    def _keep(self, address: Address, connection: Connection, until: float) -> None:
        loop = asyncio.get_running_loop()
        if loop.time() >= until:
            connection.close()
        else:
            self._idle.setdefault(address, []).append(_Idle(connection, until, loop.call_at(until, connection.close)))


async def leaders(metadata: Any) -> dict[TopicPartition, Address]:
    """Return the leader's address for each partition that has a leader."""
    brokers = {broker.node_id: (broker.host, broker.port) for broker in metadata.brokers}
    found, slicer = {}, TimeSlicer()
    for topic in metadata.topics:
        for row in topic.partitions:
            if row.leader_id in brokers:
                found[TopicPartition(topic.name, row.partition_index)] = brokers[row.leader_id]
            await slicer.spend(ROW_COST)
    return found
