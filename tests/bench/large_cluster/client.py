"""Fills a cluster with topics and groups, and builds and sends the requests that ask about all of them."""

import asyncio
import random
import time
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from itertools import cycle
from typing import Any, TypeVar

from automq_broker.metadata.rows import ResourceType
from large.large_broker import errors

from bench.large_cluster.connection import Connection, Request, connect, request

T = TypeVar("T")
Requests = Mapping[int, Sequence[Request]]
"""Requests by the id of the broker that gets them."""

PARTITIONS = [0, 1, 2]
LATEST, EARLIEST = -1, -2
_TOPICS_PER_GROUP = 10
_SETUP_S = 120


def chunks(items: Sequence[T], size: int | None) -> list[Sequence[T]]:
    """Divide items into chunks of a size, or keep them together."""
    return [items] if size is None else [items[first : first + size] for first in range(0, len(items), size)]


async def until_ok(connection: Connection, sent: Request) -> Any:
    """Repeat a request until its response has no error code, because new partitions and coordinators take a while."""
    deadline = time.monotonic() + _SETUP_S
    while codes := errors(response := await connection.ask(sent)):
        assert time.monotonic() < deadline, f"{sent.api} keeps returning the error codes {codes}"
        await asyncio.sleep(0.5)
    return response


class Client:
    """A client of a large cluster. `ports` has each broker's port by its id."""

    def __init__(self, ports: Mapping[int, int], *, logs_in: bool) -> None:
        self.ports = ports
        self.first = min(ports)
        """The broker that gets the requests which any broker could answer."""
        self.topics: list[str] = []
        self.led: dict[int, list[tuple[str, int]]] = {}
        self.groups: dict[int, list[str]] = defaultdict(list)
        self.answered: Counter[str] = Counter()
        self._logs_in = logs_in
        self._connections: list[Connection] = []
        self._unchecked: dict[tuple[str, int, int], tuple[Request, bytes]] = {}

    async def connect(self, node_id: int | None = None) -> Connection:
        """Open a connection, which stays open until `disconnect`."""
        connection = await connect(self.ports[node_id or self.first])
        self._connections.append(connection)
        if self._logs_in:
            await connection.log_in()
        return connection

    def disconnect(self) -> None:
        """Close all connections, and drop their responses."""
        self._unchecked.clear()
        while self._connections:
            self._connections.pop().writer.close()

    async def sender(self, *stages: Requests, in_flight: int = 1) -> Callable[[], Awaitable[None]]:
        """Connect, and return a function that sends the stages in order, each to all its brokers at once."""
        connections = {node_id: await self.connect(node_id) for node_id in self.ports}

        async def exchange(node_id: int, requests: Sequence[Request]) -> None:
            connection = connections[node_id]
            for each in requests[:in_flight]:
                connection.send(each)
            for following, each in enumerate(requests, in_flight):
                frame = await connection.receive()
                self._unchecked.setdefault((each.api, each.version, node_id), (each, frame))
                self.answered[each.api] += 1
                if following < len(requests):
                    connection.send(requests[following])

        async def send() -> None:
            for stage in stages:
                await asyncio.gather(*(exchange(*each) for each in stage.items()))

        return send

    def check(self) -> list[Any]:
        """Check and return the first response that the senders got for each API version and broker since the last call."""
        unchecked, self._unchecked = self._unchecked, {}
        return [sent.checked(frame) for sent, frame in unchecked.values()]

    # --- filling the cluster ---

    async def grow_to(self, count: int) -> None:
        """Create topics until there are `count`, and wait until their leaders serve them."""
        connection = await self.connect()
        for names in chunks([f"team{n % 40}.orders.events.v{n}" for n in range(len(self.topics), count)], 500):
            topics = [{"name": name, "num_partitions": len(PARTITIONS), "replication_factor": 1} for name in names]
            await connection.ok(request("CreateTopics", 7, topics=topics, timeout_ms=1000 * _SETUP_S))
            self.topics += names
        self.led = {node_id: [] for node_id in self.ports}
        for topic in (await until_ok(connection, self.describe_topics()[self.first][0])).topics:
            for partition in topic.partitions:
                self.led[partition.leader_id].append((topic.name, partition.partition_index))
        for node_id, (ends,) in self.list_offsets(LATEST).items():
            await until_ok(await self.connect(node_id), ends)

    async def create_groups(self, count: int) -> None:
        """Create groups without members, each with offsets for ten topics."""
        find = request("FindCoordinator", 4, coordinator_keys=[f"team{n % 40}.group{n}" for n in range(count)])
        connections = {node_id: await self.connect(node_id) for node_id in self.ports}
        offsets = [{"partition_index": index, "committed_offset": 0} for index in PARTITIONS]
        subscriptions = chunks(self.topics, _TOPICS_PER_GROUP)
        for n, found in enumerate((await until_ok(connections[self.first], find)).coordinators):
            topics = [{"name": name, "partitions": offsets} for name in subscriptions[n % len(subscriptions)]]
            await until_ok(connections[found.node_id], request("OffsetCommit", 8, group_id=found.key, topics=topics))
            self.groups[found.node_id].append(found.key)

    # --- requests; `size` is the number of topics, partitions or groups in each ---

    def to_any(self, *requests: Request) -> Requests:
        """Address requests to one broker."""
        return {self.first: requests}

    def to_leaders(
        self, build: Callable[[Iterable[tuple[str, list[int]]]], Request], size: int | None = None
    ) -> Requests:
        """Build requests for the partitions of each broker, from topic names with their partition indexes."""
        return {node_id: [build(_by_topic(some)) for some in chunks(led, size)] for node_id, led in self.led.items()}

    def _to_coordinators(self, build: Callable[[list[str]], Request], size: int | None) -> Requests:
        return {node_id: [build(list(some)) for some in chunks(own, size)] for node_id, own in self.groups.items()}

    def metadata(self) -> Requests:
        """Metadata for all topics."""
        return self.to_any(request("Metadata", 12, topics=None))

    def describe_topics(self, size: int | None = None) -> Requests:
        """Metadata that names each topic."""
        named = chunks([{"name": name} for name in self.topics], size)
        return self.to_any(*(request("Metadata", 11, topics=some, allow_auto_topic_creation=False) for some in named))

    def describe_configs(self, keys: list[str] | None = None, size: int | None = None, **options: bool) -> Requests:
        """DescribeConfigs for all topics."""
        kind = {"resource_type": ResourceType.TOPIC, "configuration_keys": keys}
        resources = chunks([{"resource_name": name, **kind} for name in self.topics], size)
        return self.to_any(*(request("DescribeConfigs", 4, resources=some, **options) for some in resources))

    def log_dirs(self) -> Requests:
        """DescribeLogDirs for everything."""
        return {node_id: [request("DescribeLogDirs", 4, topics=None)] for node_id in self.ports}

    def list_offsets(self, timestamp: int, size: int | None = None) -> Requests:
        """ListOffsets for all partitions."""

        def build(led: Iterable[tuple[str, list[int]]]) -> Request:
            topics = [
                {"name": name, "partitions": [{"partition_index": index, "timestamp": timestamp} for index in indexes]}
                for name, indexes in led
            ]
            return request("ListOffsets", 7, replica_id=-1, topics=topics)

        return self.to_leaders(build, size)

    def list_groups(self) -> Requests:
        """ListGroups for every broker."""
        return {node_id: [request("ListGroups", 4)] for node_id in self.ports}

    def describe_groups(self, size: int | None = None) -> Requests:
        """DescribeGroups for all groups."""
        return self._to_coordinators(lambda some: request("DescribeGroups", 5, groups=some), size)

    def group_offsets(self, size: int | None = None) -> Requests:
        """OffsetFetch for the committed offsets of all groups."""
        return self._to_coordinators(
            lambda some: request("OffsetFetch", 8, groups=[{"group_id": each, "topics": None} for each in some]), size
        )

    def exporter_offsets(self) -> Requests:
        """kafka_exporter's OffsetFetch for each group, which names every partition of the cluster.

        It takes topics and partitions from Go maps, so their order changes from request to request.
        """
        rng = random.Random(1)

        def body(group: str, topics: list[Any]) -> bytes:
            return request("OffsetFetch", 4, group_id=group, topics=topics).pieces[0][4:]

        def shuffled() -> bytes:
            """The array of topics ends the request, and takes four bytes if it is empty."""
            names = rng.sample(self.topics, len(self.topics))
            topics = [{"name": name, "partition_indexes": rng.sample(PARTITIONS, len(PARTITIONS))} for name in names]
            return body("", topics)[len(body("", [])) - 4 :]

        orders = cycle([shuffled() for _ in range(8)])

        def build(groups: list[str]) -> Request:
            head, shared = body(groups[0], [])[:-4], next(orders)
            return Request("OffsetFetch", 4, ((len(head) + len(shared)).to_bytes(4) + head, shared))

        return self._to_coordinators(build, 1)


def _by_topic(partitions: Iterable[tuple[str, int]]) -> Iterable[tuple[str, list[int]]]:
    indexes = defaultdict(list)
    for name, index in partitions:
        indexes[name].append(index)
    return indexes.items()
