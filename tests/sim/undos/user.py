"""A user of one cluster, who repeats each request until its outcome is known."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from contextlib import closing
from typing import Any, TypeVar

from automq_broker.console import groups, topics
from automq_broker.console.kafka.client import TIMEOUT_MS, Client, TopicPartition, leaders
from automq_broker.groups.modern.base_types import JOINS, LEAVES
from automq_broker.kafka_client.connection import Address, ClientProfile, Connection, checked
from automq_broker.kafka_client.properties import ClusterEndpoint
from automq_broker.kernel.errors import ClientFault, Refused, Retry
from automq_broker.wire import records
from automq_broker.wire.apis import k00_produce as k00
from automq_broker.wire.apis import k01_fetch as k01
from automq_broker.wire.apis import k08_offset_commit as k08
from automq_broker.wire.apis import k09_offset_fetch as k09
from automq_broker.wire.apis import k21_delete_records as k21
from automq_broker.wire.apis.k68_consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from automq_broker.wire.codes import ErrorCode as E
from fakes.virtual_time import LoopClock

from sim.checks.history import Violation
from sim.run import LIVENESS_S
from sim.undos import sockets
from sim.undos.broker import PORT, host_name
from sim.undos.model import Group, Log, Topic
from sim.workload.clients import Scene

T = TypeVar("T")

_PROFILE = ClientProfile(
    "user", {"DeleteRecords": (2, 2), "ConsumerGroupHeartbeat": (1, 1), "OffsetCommit": (9, 9)}, 1 << 20
)
_TIMEOUT_S = 12.0
_PAUSE_S = (0.2, 1.0)
_AGE_MS = 2 * 3_600_000
"""The age of a new record. It is old for every broker's clock, so a lowered retention removes it at once."""
_KEYS = 3
_PRODUCER_ID = 1000
KEPT = {"retention.ms": "-1", "segment.ms": "1000"}


class Differs(Exception):
    """The cluster does not show the expected state. It may be late, so this is a violation only if it lasts."""


class User:
    """Sends requests, and keeps the model's records up to date. Nothing of an earlier request takes effect after the next."""

    def __init__(self, scene: Scene, name: str, note: Callable[[str], None]) -> None:
        self.scene = scene
        self.note = note
        self._name = name
        self._sequences = Counter[Log]()
        self._made = 0

    async def do(self, what: str, work: Callable[[Client], Awaitable[T]], done_if: E | None = None) -> T:
        """Repeat `work` until it succeeds, or is refused with `done_if`. After the heal, it must do so within a limit."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + 2 * LIVENESS_S
        difference = ""
        while True:
            with sockets.recording() as opened:
                try:
                    with closing(self._client()) as client:
                        return await work(client)
                except (Differs, ClientFault, Refused, Retry) as error:
                    failure = error
                finally:
                    await self._wait_closed(opened)
            if isinstance(failure, ClientFault) and failure.code == done_if:
                return None
            self.note(f"cannot {what} yet: {failure!r}")
            if isinstance(failure, Differs):
                difference = str(failure)
            if not self.scene.is_healed:
                deadline = loop.time() + 2 * LIVENESS_S
            elif loop.time() > deadline:
                raise Violation(difference or f"I15: {self._name} cannot {what}: {failure!r}")
            await asyncio.sleep(_PAUSE_S[self.scene.is_healed])

    def _client(self) -> Client:
        """Return a client that starts with another broker each time."""
        addresses = [(host_name(each.node_id), PORT) for each in self.scene.world.hosts]
        self._made += 1
        first = self._made % len(addresses)
        return Client(ClusterEndpoint(bootstrap=addresses[first:] + addresses[:first]))

    async def _wait_closed(self, opened: list[sockets.Socket]) -> None:
        """Wait until no broker works on a request that has timed out."""
        while any(each.is_served for each in opened):
            await asyncio.sleep(0.05)

    async def create(self, topic: Topic, configs: Mapping[str, str] = KEPT) -> None:
        """Create a topic, and learn its id."""
        request = topics.Create(topic=topic.name, partitions=len(topic.logs), configs=dict(configs))
        await self.do(f"create {topic.name}", lambda client: topics.create(client, request), E.TOPIC_ALREADY_EXISTS)
        await self.learn_id(topic)

    async def learn_id(self, topic: Topic) -> None:
        """Give the model the id of the topic that has this name."""
        await self.wait_for_metadata()
        metadata = await self.do(f"find {topic.name}", lambda client: client.topic(topic.name))
        topic.topic_id = metadata.topics[0].topic_id

    async def wait_for_metadata(self) -> None:
        """Wait until all brokers know which topics exist. As in Kafka, a request that names a topic may else reach its namesake."""
        world = self.scene.world
        while (agreed := world.agreed_on()) is None:
            await asyncio.sleep(0.1)
        wanted = {name: each for name, each in agreed.topic_ids.items() if name.startswith(self._name)}

        def is_late(process: Any) -> bool:
            known = process.control.state.topic_ids
            return wanted != {name: each for name, each in known.items() if name.startswith(self._name)}

        while any(host.process and host.process.is_serving and is_late(host.process) for host in world.hosts):
            await asyncio.sleep(0.1)

    async def produce(self, log: Log, count: int) -> None:
        """Append one batch exactly once."""
        sequence = self._sequences[log]
        self._sequences[log] += count
        values = [f"<{log!r} {log.topic.topic_id.hex[:6]} {sequence + each}>".encode() for each in range(count)]
        timestamp_ms = LoopClock().now_ms() - _AGE_MS
        made = [
            records.Record(each, timestamp_ms, b"%d" % (each % _KEYS), value, ()) for each, value in enumerate(values)
        ]
        batch = records.encode_batch(made, producer_id=_PRODUCER_ID, producer_epoch=0, base_sequence=sequence)
        rows = [k00.PartitionProduceData(index=log.index, records=batch)]
        data = [k00.TopicProduceData(name=log.topic.name, partition_data=rows)]

        async def send(client: Client) -> int:
            request = k00.ProduceRequest(acks=-1, timeout_ms=TIMEOUT_MS, topic_data=data)
            response = await client.send_request(request, await _leader_of(client, log))
            return checked(response.responses[0].partition_responses[0]).base_offset

        base_offset = await self.do(f"produce to {log}", send)
        if log.values and base_offset != log.end:
            raise Violation(f"M1: {log} ends at {log.end}, and the next record got the offset {base_offset}")
        log.values.update(enumerate(values, base_offset))
        log.start = max(log.start, log.first)

    async def delete_records(self, log: Log, offset: int) -> None:
        """Send DeleteRecords."""
        rows = [k21.DeleteRecordsPartition(partition_index=log.index, offset=offset)]
        wanted = [k21.DeleteRecordsTopic(name=log.topic.name, partitions=rows)]

        async def send(client: Client) -> None:
            request = k21.DeleteRecordsRequest(topics=wanted, timeout_ms=TIMEOUT_MS)
            checked((await _send(request, await _leader_of(client, log))).topics[0].partitions[0])

        await self.do(f"delete records of {log}", send)
        log.start = max(log.start, offset)

    async def commit_as_member(self, group: Group, offsets: Mapping[Log, int]) -> None:
        """Join the group, commit and leave, as a consumer does."""
        names = list(dict.fromkeys(log.topic.name for log in offsets))
        rows = [
            k08.OffsetCommitRequestTopic(
                name=log.topic.name,
                partitions=[k08.OffsetCommitRequestPartition(partition_index=log.index, committed_offset=offset)],
            )
            for log, offset in offsets.items()
        ]
        member = {"group_id": group.name, "member_id": "consumer"}
        join = ConsumerGroupHeartbeatRequest(
            **member, member_epoch=JOINS, rebalance_timeout_ms=1000, subscribed_topic_names=names, topic_partitions=[]
        )

        async def commit(client: Client) -> None:
            coordinator = await groups.coordinator_of(client, group.name)
            epoch = checked(await _send(join, coordinator)).member_epoch
            request = k08.OffsetCommitRequest(**member, generation_id_or_member_epoch=epoch, topics=rows)
            for topic in (await _send(request, coordinator)).topics:
                checked(topic.partitions[0])

        async def leave(client: Client) -> None:
            request = ConsumerGroupHeartbeatRequest(**member, member_epoch=LEAVES)
            checked(await _send(request, await groups.coordinator_of(client, group.name)))

        await self.do(f"commit for {group.name}", commit)
        await self.do(f"leave {group.name}", leave, E.UNKNOWN_MEMBER_ID)


async def committed(client: Client, group: Group) -> dict[tuple[str, int], int]:
    """Return a group's committed offsets, by topic name and partition."""
    request = k09.OffsetFetchRequest(groups=[k09.OffsetFetchRequestGroup(group_id=group.name, topics=None)])
    (found,) = (await client.send_request(request, await groups.coordinator_of(client, group.name))).groups
    rows = ((topic.name, checked(row)) for topic in checked(found).topics for row in topic.partitions)
    return {(name, row.partition_index): row.committed_offset for name, row in rows if row.committed_offset >= 0}


async def read_all(client: Client, topic: Topic) -> list[dict[int, bytes]]:
    """Return the values of each partition by their offsets, as a consumer gets them from the start."""
    described = await topics.partitions(client, topics.Partitions(topic=topic.name))
    rows = sorted(described["partitions"], key=lambda row: row["partition"])
    if any(row["start"] is None or row["end"] is None for row in rows):
        raise Retry(f"a partition of {topic.name} has no leader")
    return [await _read(client, log, row["start"], row["end"]) for log, row in zip(topic.logs, rows, strict=True)]


async def _read(client: Client, log: Log, start: int, end: int) -> dict[int, bytes]:
    values: dict[int, bytes] = {}
    position = start
    while position < end:
        rows = [k01.FetchPartition(partition=log.index, fetch_offset=position, partition_max_bytes=1 << 20)]
        request = k01.FetchRequest(
            max_wait_ms=500, min_bytes=1, topics=[k01.FetchTopic(topic=log.topic.name, partitions=rows)]
        )
        response = checked(await client.send_request(request, await _leader_of(client, log)))
        data = memoryview(checked(response.responses[0].partitions[0]).records or b"")
        if not data:
            raise Retry(f"{log} returns nothing at {position}")
        for at, header in records.iter_headers(data):
            for record in records.iter_records(data[at : at + header.size_bytes], limit_bytes=1 << 20):
                values[record.offset] = bytes(record.value)
            position = header.last_offset + 1
    return {offset: value for offset, value in values.items() if offset >= start}


async def _leader_of(client: Client, log: Log) -> Address:
    found = await leaders(await client.topic(log.topic.name))
    if (address := found.get(TopicPartition(log.topic.name, log.index))) is None:
        raise Retry(f"{log} has no leader")
    return address


async def _send(request: Any, address: Address) -> Any:
    """Send a request that the console's client does not know."""
    try:
        async with asyncio.timeout(_TIMEOUT_S):
            with closing(await Connection.open(address, None, "", _PROFILE)) as connection:
                return await connection.send_request(request)
    except (OSError, EOFError) as error:
        raise Retry(f"{address} does not respond: {error!r}") from error
