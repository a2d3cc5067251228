"""What tools, administrators and large clients do to the cluster while the probe measures."""

import asyncio
import ssl
import time
from collections.abc import Awaitable, Callable, Iterable
from functools import partial

from automq_broker.contract import admin
from automq_broker.contract.metrics import PARTITIONS, TRASH_TOPICS
from automq_broker.contract.trash import RETENTION_CONFIG
from automq_broker.metadata.rows import ResourceType
from automq_broker.security.acls import Kind
from automq_broker.wire.records import Record, encode_batch
from console.visiting import Visit
from large.large_broker import allow

from bench.cluster import TOKEN
from bench.comparison import figure_row
from bench.lanes import Bench
from bench.large_cluster import groups, on_call
from bench.large_cluster.client import EARLIEST, LATEST, Requests, chunks
from bench.large_cluster.connection import PASSWORD, USER, Request, connect, request
from bench.large_cluster.probe import percentile
from bench.large_cluster.setup import LargeCluster, credential, printed, scaled
from bench.outcome import Demand

TOOLS_ROUND_S = 12.0
_RECORDS, _RECORD_BYTES = 5, 20
_SERIES = 20
"""The number of times that a small request is repeated."""
_ANY = 1
_OTHER_PARTITIONS_MAX = 100
"""The most partitions of internal topics and of the probe on one broker."""


async def _measure(large: LargeCluster, title: str, *stages: Requests) -> None:
    send = await large.client.sender(*stages)
    async with large.measuring(title):
        await send()


async def _get(large: LargeCluster, *paths: str) -> None:
    """Get admin pages from all brokers at once."""

    def get(port: int) -> None:
        for path in paths:
            response, body = Visit(port, f"Bearer {TOKEN}").request("GET", path)
            assert response.status == 200, f"{path}: {body[:200]!r}"

    await asyncio.gather(*(asyncio.to_thread(get, broker.admin_port) for broker in large.brokers))


async def records(large: LargeCluster) -> None:
    """Write a batch to every partition, and wait for the upload. The other scenarios need these records."""
    batch = encode_batch([Record(timestamp=int(1000 * time.time()), value=bytes(_RECORD_BYTES))] * _RECORDS)

    def produce(led: Iterable[tuple[str, list[int]]]) -> Request:
        topics = [
            {"name": name, "partition_data": [{"index": index, "records": batch} for index in indexes]}
            for name, indexes in led
        ]
        return request("Produce", 9, acks=-1, timeout_ms=60_000, topic_data=topics)

    send = await large.client.sender(large.client.to_leaders(produce, 100))
    async with large.measuring("a batch for every partition, and its upload"):
        await send()
        waiting = dict(enumerate(large.brokers, 1))
        while waiting := {  # the probe's records keep the backlog above zero
            node_id: broker
            for node_id, broker in waiting.items()
            if broker.status()["wal"]["waiting_for_upload_bytes"] > max(10_000, 10 * len(large.client.led[node_id]))
        }:
            await asyncio.sleep(0.5)


async def metadata(large: LargeCluster) -> None:
    """Describe all topics and their sizes."""
    await _measure(large, "Metadata of all topics", large.client.metadata())
    await _measure(large, "DescribeLogDirs", large.client.log_dirs())


async def configs(large: LargeCluster) -> None:
    """Describe the configs of all topics."""
    await _measure(large, "DescribeConfigs of all topics", large.client.describe_configs())
    await _measure(large, "cleanup.policy of all topics", large.client.describe_configs(["cleanup.policy"]))


async def list_offsets(large: LargeCluster) -> None:
    """List the offsets of all partitions."""
    for name, timestamp in {"latest": LATEST, "earliest": EARLIEST, "by timestamp": 1}.items():
        await _measure(large, f"ListOffsets of all partitions, {name}", large.client.list_offsets(timestamp))


async def group_offsets(large: LargeCluster) -> None:
    """Describe all groups and their offsets."""
    client = large.client
    await _measure(large, "ListGroups and DescribeGroups", client.list_groups(), client.describe_groups())
    await _measure(large, "one OffsetFetch for all groups", client.group_offsets())


async def exporter(large: LargeCluster) -> None:
    """Send kafka_exporter's OffsetFetch requests for about 200 groups."""
    some = {node_id: requests[:67] for node_id, requests in large.client.exporter_offsets().items()}
    await _measure(large, f"kafka_exporter's OffsetFetch for {sum(map(len, some.values()))} groups", some)


async def metrics(large: LargeCluster) -> None:
    """Scrape every broker."""
    async with large.measuring("a scrape of /metrics"):
        await _get(large, "/metrics")


async def console(large: LargeCluster) -> None:
    """Open the console's lists of groups."""
    visit = Visit(large.brokers[0].admin_port).signed_in(user=USER, password=PASSWORD)
    async with large.measuring("the console lists all groups"):
        assert len(visit.ask("groups")["groups"]) >= sum(map(len, large.client.groups.values()))
    async with large.measuring("the console lists the groups of one topic"):
        assert visit.ask("topic-groups", topic=large.client.topics[0])["groups"]


async def users(large: LargeCluster) -> None:
    """Create many SCRAM users, and describe one."""
    to_any, created = large.client.to_any, [credential(f"user{n}") for n in range(scaled(large.bench, 9300))]
    creations = (request("AlterUserScramCredentials", 0, upsertions=some) for some in chunks(created, 500))
    await _measure(large, f"creating {len(created)} users", to_any(*creations))
    describe = request("DescribeUserScramCredentials", 0, users=[{"name": "user1"}])
    await _measure(large, f"describing one user {_SERIES} times", to_any(*[describe] * _SERIES))


async def acls(large: LargeCluster) -> None:
    """Describe and create ACLs, and get producer ids without the cluster's IdempotentWrite right."""
    to_any = large.client.to_any
    anything = dict.fromkeys(("resource_type_filter", "pattern_type_filter", "operation", "permission_type"), _ANY)
    describe = partial(request, "DescribeAcls", 3, resource_name_filter=None, host_filter=None, **anything)
    await _measure(large, "describing all ACLs", to_any(describe(principal_filter=None)))
    one = describe(principal_filter="User:user1")
    await _measure(large, f"describing one principal's ACLs {_SERIES} times", to_any(*[one] * _SERIES))
    creations = (request("CreateAcls", 3, creations=[allow("new", Kind.TOPIC, f"new{n}")]) for n in range(_SERIES))
    await _measure(large, f"creating one ACL {_SERIES} times", to_any(*creations))
    init = request("InitProducerId", 4, transactional_id=None)
    await _measure(large, f"InitProducerId {_SERIES} times", to_any(*[init] * _SERIES))


async def consumer(large: LargeCluster) -> None:
    """Send the requests of a consumer that reads all topics from their start and then polls their ends."""

    def fetch(offset: int, led: Iterable[tuple[str, list[int]]]) -> Request:
        position = {"fetch_offset": offset, "partition_max_bytes": 1 << 20}
        topics = [
            {"topic": name, "partitions": [{"partition": index, **position} for index in indexes]}
            for name, indexes in led
        ]
        return request("Fetch", 12, max_wait_ms=500, min_bytes=1, max_bytes=50 << 20, topics=topics)

    client = large.client
    start, end = (client.to_leaders(partial(fetch, offset)) for offset in (0, _RECORDS))
    await _measure(
        large, "a consumer of all topics", client.metadata(), client.list_offsets(EARLIEST), start, *[end] * 3
    )


async def logins(large: LargeCluster) -> None:
    """Start many TLS handshakes and SCRAM logins at once, at one broker."""
    context, count = ssl.create_default_context(cafile=large.authority.file), scaled(large.bench, 1000)

    async def log_in() -> None:
        connection = await connect(large.tls_port, context)
        try:
            await connection.log_in()
        finally:
            connection.writer.close()

    async with large.measuring(f"{count} TLS and SCRAM logins at once"):
        outcomes = await asyncio.gather(*(log_in() for _ in range(count)), return_exceptions=True)
    failures = sorted({type(each).__name__ for each in outcomes if each is not None})
    large.report("logins that succeeded", outcomes.count(None), "", Demand(must=1, aim=count), *failures)


async def _tool_senders(large: LargeCluster) -> list[Callable[[], Awaitable[None]]]:
    """Return the scrapes of kafka_exporter, kminion, Kafbat UI and Redpanda Console, each for topics and for groups.

    The two parts run side by side, because a whole scrape takes longer than a round.
    """
    client, sender = large.client, large.client.sender
    topics, sizes, ends = client.metadata(), client.log_dirs(), client.list_offsets(LATEST)
    listed, described = client.list_groups(), client.describe_groups()
    kafka_exporter = [
        await sender(topics, client.list_offsets(LATEST, 1), client.list_offsets(EARLIEST, 1), in_flight=5),
        await sender(listed, described, client.exporter_offsets()),
    ]
    kminion = [
        await sender(topics, client.describe_configs(), sizes, ends, client.list_offsets(EARLIEST)),
        await sender(listed, described, client.group_offsets(1), in_flight=10_000),
    ]
    pages = client.describe_topics(200), client.describe_configs(size=200, include_synonyms=True)
    kafbat = [
        await sender(sizes, topics, *pages, client.list_offsets(EARLIEST, 200), client.list_offsets(LATEST, 200)),
        await sender(listed, client.describe_groups(25), client.group_offsets(25), in_flight=4),
    ]
    redpanda = [
        await sender(topics, sizes, client.describe_configs(["cleanup.policy"])),
        await sender(listed, described, client.group_offsets(), ends),
    ]
    return kafka_exporter + kminion + kafbat + redpanda


async def tools(large: LargeCluster) -> None:
    """Replay four tools' requests without pause, and scrape the brokers once a second."""

    async def repeat(send: Callable[[], Awaitable[None]], pause_s: float = 0) -> None:
        while True:
            await send()
            await asyncio.sleep(pause_s)

    senders, rounds = await _tool_senders(large), []
    large.client.answered.clear()
    async with large.measuring("four tools and /metrics") as notes, asyncio.TaskGroup() as group:
        tasks = [
            group.create_task(each) for each in (*map(repeat, senders), repeat(partial(_get, large, "/metrics"), 1))
        ]
        for _ in range(large.bench.rounds):
            began = time.monotonic()
            await asyncio.sleep(max(1.0, TOOLS_ROUND_S * min(1.0, large.bench.scale)))
            rounds.append({"p99": percentile(await large.probe.acks_ms(began, time.monotonic()), 0.99)})
        for task in tasks:
            task.cancel()
        notes.append("responses: " + ", ".join(f"{count} {api}" for api, count in large.client.answered.items()))
    demand = Demand(must=50, aim=20, is_least=False)
    large.rows.append(printed(figure_row("ack p99: four tools and /metrics", "ms", {"ours": rounds}, "p99", demand)))


async def idle(large: LargeCluster) -> None:
    """Send only the operator's requests, once a second as `automq up` does. On Kubernetes they are less frequent."""
    async with large.measuring(f"{large.bench.idle_s:g} idle seconds with the operator's polling"):
        ends_at = time.monotonic() + large.bench.idle_s
        while time.monotonic() < ends_at:
            await _get(large, "/healthz", "/readyz", admin.CLUSTER.path, admin.BROKERS.path, "/metrics")
            await asyncio.sleep(1)


async def delete_topics(large: LargeCluster) -> None:
    """Delete topics that have records and committed offsets."""
    names = large.client.topics[: scaled(large.bench, 1000)]
    send = await large.client.sender(
        large.client.to_any(request("DeleteTopics", 5, topic_names=names, timeout_ms=60_000))
    )
    async with large.measuring(f"deleting {len(names)} topics, and the next 3 s"):
        await send()
        await asyncio.sleep(3)
    del large.client.topics[: len(names)]


async def trash(large: LargeCluster) -> None:
    """Delete all remaining topics into the trash, list it, and wait for their purge at the deadline."""
    root, names = await connect(large.brokers[0].port), large.client.topics
    retention = {"name": RETENTION_CONFIG, "value": str(round(1000 * trash_retention_s(large.bench)))}
    cluster = {"resource_type": ResourceType.BROKER, "resource_name": "", "configs": [retention]}
    await root.ok(request("IncrementalAlterConfigs", 1, resources=[cluster]))
    root.writer.close()

    async def metric(name: str) -> float:
        _, body = await asyncio.to_thread(Visit(large.brokers[0].admin_port).request, "GET", "/metrics")
        return next(float(line.split()[1]) for line in body.decode().splitlines() if line.startswith(f"{name} "))

    before = await metric(TRASH_TOPICS.name)
    send = await large.client.sender(
        large.client.to_any(request("DeleteTopics", 5, topic_names=names, timeout_ms=60_000))
    )
    async with large.measuring(f"deleting {len(names)} topics, until their leaders have closed them"):
        await send()
        while await metric(PARTITIONS.name) > _OTHER_PARTITIONS_MAX:
            await asyncio.sleep(1)
    async with large.measuring(f"listing {await metric(TRASH_TOPICS.name):.0f} trashed topics"):
        await _get(large, admin.TRASH.path, "/metrics")
    async with large.measuring(f"purging {len(names)} topics at their deadline"):
        while await metric(TRASH_TOPICS.name) > before:
            await asyncio.sleep(1)


def trash_retention_s(bench: Bench) -> float:
    """Return a time in the trash that outlasts the deletion of all topics."""
    return max(5.0, 60 * bench.scale)


SCENARIOS = {
    scenario.__name__: scenario
    for scenario in (
        records, metadata, configs, list_offsets, group_offsets, exporter, metrics, console, on_call.on_call, users, acls,
        consumer, groups.regex_group, groups.mixed_group, groups.classic_group, logins, idle, tools, on_call.failure,
        delete_topics, trash,
    )
}  # fmt: skip
"""The scenarios in the order in which they run. The last two delete the client's topics."""
