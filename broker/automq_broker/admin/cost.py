"""Serves GET /v1/cost, which estimates the cluster's cloud bill from the usage of all brokers and the stored bytes.

`cost.report` prices the usage.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from automq_broker.admin.topic_prefixes import TopicPrefixes
from automq_broker.admin.usage import WINDOW_MS
from automq_broker.admin.usage_counts import largest
from automq_broker.admin.zone_usage import zone_traffic
from automq_broker.concurrency.time_slicer import TimeSlicer, run_sliced
from automq_broker.contract import admin
from automq_broker.contract.durability import Durability
from automq_broker.cost import report
from automq_broker.cost.prices import Prices
from automq_broker.cost.workload import Workload
from automq_broker.kernel.ids import NodeId
from automq_broker.kernel.steps import Steps, mapped
from automq_broker.metadata import copies, features
from automq_broker.metadata.durability import Policy
from automq_broker.metadata.points import pinned_bytes
from automq_broker.metadata.rows import NodeRow, NodeStatus
from automq_broker.metadata.state import State
from automq_broker.ports import Metadata, PeerDenied, PeerUnavailable
from automq_broker.wire.apis.k20010_describe_usage import DescribeUsageRequest, DescribeUsageResponse

SendUsageRequest = Callable[[NodeId, DescribeUsageRequest], Awaitable[DescribeUsageResponse]]

_TIMEOUT_S = 3.0
_WINDOWS_DIFFER_MS = 60_000
_ROW_COST = 3
_POLICY_COST = 15
_NAMES_MAX = admin.PAGE_ROWS_MAX // 2
"""The report lists this many of the busiest topics, prefixes and users, and as many of the largest."""


class ClusterCost:
    """Estimates the cluster's cloud cost from its brokers' usage. `send_request` can reach any broker, including this one."""

    def __init__(self, metadata: Metadata, send_request: SendUsageRequest, prices: Callable[[], Prices]) -> None:
        self._metadata = metadata
        self._send_request = send_request
        self._prices = prices

    async def report(self) -> admin.Cost:
        """Return the cost of the current usage. Raises Refused if the prices file cannot be read.

        A broker that has failed or is recovering still counts as a machine, and its usage counts as missing.
        """
        prices = self._prices()
        nodes = [node for node in self._metadata.state.nodes.values() if node.is_member]
        answers = await self._query_all([node.node_id for node in nodes if node.status is NodeStatus.ACTIVE], WINDOW_MS)
        windows = [response.window_ms for response in answers.values()]
        if windows and max(windows) - min(windows) > _WINDOWS_DIFFER_MS:
            # Traffic that a new broker took over would count twice: in its own mean, and in the others' longer windows.
            answers = await self._query_all(list(answers), min(windows))
        pinned = await run_sliced(pinned_bytes(self._metadata.state))
        copied = await run_sliced(_copied(self._metadata.state, nodes, answers))
        prefixes = TopicPrefixes(self._metadata.state)
        usage = await run_sliced(_usage(nodes, answers, *await self._stored(), pinned.total, copied, prefixes))
        return await run_sliced(report.of_cluster_in_steps(usage, prices))

    async def estimate(self, load: Workload) -> admin.Cost:
        """Return the cost of another workload at this cluster's prices. Raises Refused like `report`."""
        return await run_sliced(report.of_workload_in_steps(load, self._prices()))

    async def _query_all(self, node_ids: Sequence[NodeId], window_ms: int) -> dict[NodeId, DescribeUsageResponse]:
        answers = await asyncio.gather(*(self._query_one(node_id, window_ms) for node_id in node_ids))
        return {node_id: response for node_id, response in zip(node_ids, answers, strict=True) if response is not None}

    async def _query_one(self, node_id: NodeId, window_ms: int) -> DescribeUsageResponse | None:
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                return await self._send_request(node_id, DescribeUsageRequest(window_ms=window_ms))
        except (PeerUnavailable, PeerDenied, TimeoutError):
            return None

    async def _stored(self) -> tuple[Counter[str], int]:
        """Return the stored bytes by topic, and those of the trash. This sums every range, so it works in slices."""
        stored: Counter[str] = Counter()
        trash_bytes = 0
        slicer = TimeSlicer()
        for stream_id in list(self._metadata.state.streams):
            state = self._metadata.state
            stream = state.streams.get(stream_id)
            if stream is not None and stream.topic_id in state.trash:
                trash_bytes += stream.stored_bytes()
            elif stream is not None and (topic := state.stored_topics.get(stream.topic_id)) is not None:
                stored[topic.name] += stream.stored_bytes()
            await slicer.spend(_ROW_COST)
        return stored, trash_bytes


@dataclass(slots=True)
class _Copied:
    """The bytes per second that leaders send to their followers, or will send once the feature level allows it."""

    is_enabled: bool
    total: float = 0.0
    crossing: float = 0.0
    crossing_by_topic: defaultdict[str, float] = field(default_factory=lambda: defaultdict(float))
    crossing_leaders: set[NodeId] = field(default_factory=set)
    """The brokers whose copies cross zones."""

    def usage(self) -> admin.CopyUsage | None:
        """Return the totals, or None if nothing is copied."""
        if not self.total:
            return None
        return admin.CopyUsage(is_enabled=self.is_enabled, bytes_per_s=self.total, cross_zone_bytes_per_s=self.crossing)


def _copied(state: State, nodes: Sequence[NodeRow], answers: Mapping[NodeId, DescribeUsageResponse]) -> Steps[_Copied]:
    """Derive the copies from each leader's ingest by topic, and from the topics' configs and its follower as they are now.

    A broker names only its busiest topics. Until it has counted copies, the rest of its ingest is assumed to have the
    same share of them.
    """
    policy, found = Policy(state), _Copied(features.has_copies(state))
    for node in nodes:
        response, follower = answers.get(node.node_id), copies.follower_of(state, node)
        protection = copies.protection(node, follower) or copies.best_protection(state, node)
        yield len(nodes)
        if response is None or not protection or policy.durability_of(node.node_id) is not Durability.ZONAL:
            continue
        is_crossing = protection is copies.Protection.ZONE
        named = copied = 0
        for topic in response.topics:
            named += topic.bytes_in
            if topic.bytes_in and policy.asks_for_copy(topic.name):
                copied += topic.bytes_in
                found.crossing_by_topic[topic.name] += topic.bytes_in * 1000 / response.window_ms if is_crossing else 0
            yield _POLICY_COST
        per_s = (response.copied_bytes or response.bytes_in * copied / max(1, named)) * 1000 / response.window_ms
        found.total += per_s
        if is_crossing:
            found.crossing += per_s
            found.crossing_leaders.add(node.node_id)
    return found


def _usage(
    nodes: Sequence[NodeRow],
    answers: dict[NodeId, DescribeUsageResponse],
    stored: Counter[str],
    trash_bytes: int,
    pinned: int,
    copied: _Copied,
    prefixes: TopicPrefixes,
) -> Steps[admin.Usage]:
    reported = answers.values()
    stored_by_prefix: Counter[str] = Counter()
    for topic, size in stored.items():
        stored_by_prefix[prefixes.of(topic)] += size
        yield _ROW_COST

    def per_s(count: Callable[[DescribeUsageResponse], int], of: Iterable[DescribeUsageResponse] = reported) -> float:
        return float(sum(count(response) * 1000 / response.window_ms for response in of))

    disk_bytes = sum(response.wal_disk_bytes for response in reported)
    in_bucket = [response for response in reported if not response.wal_disk_bytes]
    pool = admin.PoolUsage(brokers=len(in_bucket), bytes_in_per_s=per_s(lambda response: response.bytes_in, in_bucket))
    return admin.Usage(
        window_s=min((response.window_ms for response in reported), default=0) / 1000,
        brokers=len(nodes),
        silent_brokers=tuple(sorted(node.node_id for node in nodes if node.node_id not in answers)),
        zones=max(1, len({node.rack for node in nodes if node.rack})),
        bytes_in_per_s=per_s(lambda response: response.bytes_in),
        bytes_out_per_s=per_s(lambda response: response.bytes_out),
        stored_bytes=stored.total() + trash_bytes + pinned,
        pinned_bytes=pinned,
        trash_bytes=trash_bytes,
        puts_per_s=per_s(lambda response: response.puts),
        gets_per_s=per_s(lambda response: response.gets),
        wal_disk_bytes=disk_bytes,
        wal_puts_per_s=per_s(lambda response: response.wal_puts) if in_bucket else None,
        topics=tuple((yield from _topics(reported, stored, copied))),
        prefixes=tuple((yield from _named(admin.Grouping.PREFIX, answers, stored_by_prefix, copied))),
        users=tuple((yield from _named(admin.Grouping.USER, answers, Counter(), copied))),
        zone_traffic=zone_traffic(reported, (node.rack for node in nodes if node.rack)),
        regional_pool=pool if in_bucket and disk_bytes else None,
        copies=copied.usage(),
    )


def _topics(
    answers: Iterable[DescribeUsageResponse], stored: Counter[str], copied: _Copied
) -> Steps[list[admin.TopicUsage]]:
    """Return the usage of the busiest and largest topics. Only topics in `stored`, which lists all existing ones, count."""
    bytes_in: defaultdict[str, float] = defaultdict(float)
    bytes_out: defaultdict[str, float] = defaultdict(float)
    for response in answers:
        for topic in response.topics:
            bytes_in[topic.name] += topic.bytes_in * 1000 / response.window_ms
            bytes_out[topic.name] += topic.bytes_out * 1000 / response.window_ms
            yield _ROW_COST
    traffic = dict((yield from mapped(lambda name: (name, bytes_in[name] + bytes_out[name]), stored, 1)))

    def usage_of(name: str) -> admin.TopicUsage:
        return admin.TopicUsage(
            topic=name,
            bytes_in_per_s=bytes_in[name],
            bytes_out_per_s=bytes_out[name],
            stored_bytes=stored[name],
            cross_zone_copy_bytes_per_s=copied.crossing_by_topic[name],
        )

    return (yield from mapped(usage_of, _listed(traffic, stored), _ROW_COST))


def _named(
    grouping: admin.Grouping, answers: Mapping[NodeId, DescribeUsageResponse], stored: Counter[str], copied: _Copied
) -> Steps[list[admin.NamedUsage]]:
    """Return the usage of the busiest and largest prefixes or users. The brokers' stored bytes are added to `stored`."""
    bytes_in: defaultdict[str, float] = defaultdict(float)
    bytes_out: defaultdict[str, float] = defaultdict(float)
    crossing: defaultdict[str, float] = defaultdict(float)
    for node_id, response in answers.items():
        per_s = 1000 / response.window_ms
        for row in response.named:
            if row.grouping == grouping:
                bytes_in[row.name] += row.bytes_in * per_s
                bytes_out[row.name] += row.bytes_out * per_s
                crossing[row.name] += row.copied_bytes * per_s if node_id in copied.crossing_leaders else 0
                stored[row.name] += row.stored_bytes
            yield _ROW_COST
    traffic = dict((yield from mapped(lambda name: (name, bytes_in[name] + bytes_out[name]), stored, 1)))

    def usage_of(name: str) -> admin.NamedUsage:
        return admin.NamedUsage(
            name=name,
            bytes_in_per_s=bytes_in[name],
            bytes_out_per_s=bytes_out[name],
            stored_bytes=stored[name],
            cross_zone_copy_bytes_per_s=crossing[name],
        )

    return (yield from mapped(usage_of, _listed(traffic, stored), _ROW_COST))


def _listed(traffic: Mapping[str, float], stored: Mapping[str, int]) -> list[str]:
    return sorted({*largest(traffic, _NAMES_MAX), *largest(stored, _NAMES_MAX)})
