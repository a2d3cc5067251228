"""The scenarios in which a large consumer group forms and leaves. Each member has its own connection."""

import asyncio
import contextlib
import struct
import time
from collections.abc import Sequence
from typing import Any

from automq_broker.wire.codes import ErrorCode

from bench.large_cluster.client import PARTITIONS
from bench.large_cluster.connection import Connection, request
from bench.large_cluster.setup import LargeCluster, scaled

_REBALANCE_MS = 60_000


async def regex_group(large: LargeCluster) -> None:
    """Members of the consumer protocol subscribe to all topics with a regular expression."""
    subscriptions = [{"subscribed_topic_regex": "team.*"}] * scaled(large.bench, 50)
    await _consumer_group(large, "a regex for all topics", subscriptions, len(large.client.topics))


async def mixed_group(large: LargeCluster) -> None:
    """Half of the members of the consumer protocol subscribe to 5000 partitions, and the others to half of these."""
    topics = large.client.topics[: scaled(large.bench, 1667)]
    subscriptions = [{"subscribed_topic_names": names} for names in (topics, topics[::2])] * scaled(large.bench, 250)
    await _consumer_group(large, "two subscriptions", subscriptions, len(topics))


async def classic_group(large: LargeCluster) -> None:
    """Classic members each name 1000 topics. At full scale the group's record is too large, as it is for Kafka."""
    topics, group = large.client.topics[: scaled(large.bench, 1000)], "classic"
    connections = await _connections(large, group, scaled(large.bench, 450))
    names = b"".join(len(name).to_bytes(2) + name.encode() for name in topics)
    protocols = [{"name": "range", "metadata": struct.pack(">hi", 0, len(topics)) + names + bytes(4)}]
    timeouts = {"session_timeout_ms": 45_000, "rebalance_timeout_ms": _REBALANCE_MS}
    join = {"group_id": group, "protocol_type": "consumer", "protocols": protocols, **timeouts}
    complete: set[int] = set()  # the generation that has all members

    async def member(connection: Connection) -> tuple[str, int]:
        member_id = ""
        while True:
            joined = await connection.ok(request("JoinGroup", 3, member_id=member_id, **join))
            member_id = joined.member_id
            if len(joined.members) == len(connections):
                complete.add(joined.generation_id)
            own = {"group_id": group, "generation_id": joined.generation_id, "member_id": member_id}
            empty = [{"member_id": each.member_id, "assignment": bytes(10)} for each in joined.members]
            code = (await connection.ask(request("SyncGroup", 3, assignments=empty, **own))).error_code
            if joined.generation_id in complete:
                return member_id, code
            while not code:
                await asyncio.sleep(1)
                code = (await connection.ask(request("Heartbeat", 3, **own))).error_code

    async with large.measuring(f"{len(connections)} classic members with {len(topics)} topics each") as notes:
        codes = dict(await asyncio.gather(*map(member, connections)))
        large.members_expired += list(codes.values()).count(ErrorCode.UNKNOWN_MEMBER_ID)
        notes.append("SyncGroup's error code: " + ", ".join(sorted({ErrorCode(code).name for code in codes.values()})))
        members = [{"member_id": each} for each in codes]
        await connections[0].ok(request("LeaveGroup", 3, group_id=group, members=members))


async def _connections(large: LargeCluster, group: str, count: int) -> list[Connection]:
    found = await (await large.client.connect()).ok(request("FindCoordinator", 3, key=group))
    return [await large.client.connect(found.node_id) for _ in range(count)]


async def _consumer_group(
    large: LargeCluster, group: str, subscriptions: Sequence[dict[str, Any]], topics: int
) -> None:
    """Run members until all have the same epoch and together own every partition."""
    connections = await _connections(large, group, len(subscriptions))
    epochs, owned, settled = [0] * len(connections), [0] * len(connections), asyncio.Event()

    def heartbeat(n: int, epoch: int, **fields: Any) -> Any:
        return request("ConsumerGroupHeartbeat", 1, group_id=group, member_id=f"m{n}", member_epoch=epoch, **fields)

    async def member(n: int) -> None:
        following = joins[n]
        while not settled.is_set():
            response = await connections[n].ask(following)
            large.members_expired += response.error_code in (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_MEMBER_EPOCH)
            assert not response.error_code, f"{ErrorCode(response.error_code).name}: {response.error_message}"
            epochs[n] = response.member_epoch
            if response.assignment is not None:
                given = response.assignment.topic_partitions
                owned[n] = sum(len(each.partitions) for each in given)
                taken = [{"topic_id": each.topic_id, "partitions": each.partitions} for each in given]
                following = heartbeat(n, epochs[n], topic_partitions=taken)
                continue
            following = heartbeat(n, epochs[n])
            if len(set(epochs)) == 1 and all(owned) and sum(owned) == topics * len(PARTITIONS):
                settled.set()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(settled.wait(), response.heartbeat_interval_ms / 1000)
        await connections[n].ok(heartbeat(n, -1))

    joins = [
        heartbeat(n, 0, rebalance_timeout_ms=_REBALANCE_MS, topic_partitions=[], **each)
        for n, each in enumerate(subscriptions)
    ]
    async with large.measuring(f"{len(joins)} members with {group}") as notes, asyncio.TaskGroup() as members:
        began = time.monotonic()
        for n in range(len(joins)):
            members.create_task(member(n))
        await settled.wait()
        notes.append(f"settled in {time.monotonic() - began:.1f} s")
