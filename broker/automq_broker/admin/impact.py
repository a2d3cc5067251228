"""Serves GET /v1/impact, which `automq cluster status` and the console's Overview show.

The failed brokers and the offline partitions follow from the metadata. Each serving broker reports its waiting groups.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from automq_broker.admin import cluster_views
from automq_broker.admin.failed_brokers import failed_brokers, last_failovers
from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.contract.admin.impact import NAMES_MAX, FailedBroker, Impact, Names, listed
from automq_broker.coordinators.groups import GroupCoordinators
from automq_broker.coordinators.waiting_groups import NAME_LENGTH_MAX
from automq_broker.groups.classic.group import Group
from automq_broker.groups.consumer.state import ConsumerGroup
from automq_broker.groups.context import AnyGroup
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.groups.share.state import ShareGroup
from automq_broker.groups.streams.state import StreamsGroup
from automq_broker.handlers.common.topic_defaults import given_to
from automq_broker.handlers.context import BrokerConfigs
from automq_broker.kernel.ids import NodeId
from automq_broker.kernel.steps import Steps
from automq_broker.metadata.default_replicas import below_default
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS
from automq_broker.metadata.rows import NodeStatus
from automq_broker.ports import Clock, Metadata, PeerDenied, PeerUnavailable
from automq_broker.wire.apis.k20011_describe_activity import DescribeActivityRequest
from automq_broker.wire.schema import Message

WAITING_GROUPS: Final = "waiting-groups"
"""The subject of the DescribeActivity request for `ClusterImpact.own_groups`."""

_TIMEOUT_S: Final = 1.5
_GROUP_COST: Final = 20
_RECENT_COMMIT_MS: Final = 3_600_000
"""A consumer that assigns its own partitions is no member of its group. It counts as reading for this long after a commit."""

Report = dict[str, Any]
Offline = Mapping[str, Mapping[int, int]]
"""The broker that each partition without a leader waits for, by topic and index."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterImpact:
    """Finds what a failure affects. `query_peer` is None on a standalone broker."""

    node_id: int
    metadata: Metadata
    groups: GroupCoordinators
    clock: Clock
    has_controller: Callable[[], bool]
    configs: BrokerConfigs
    query_peer: Callable[[NodeId, Message], Awaitable[Any]] | None

    async def report(self) -> Impact:
        """Return the impact on the whole cluster."""
        peers = sorted(self._active() - {self.node_id})
        offline, answers = await asyncio.gather(self._offline(), asyncio.gather(*map(self._query, peers)))
        reports: dict[int, Report | None] = {self.node_id: await self._groups_in(offline)}
        reports.update(zip(peers, answers, strict=True))
        silent = [node_id for node_id, report in reports.items() if report is None]
        brokers = failed_brokers(self.metadata.state, silent, has_controller=self.has_controller())
        found = [each for each in reports.values() if each]
        first = [*sorted(offline.keys() - INTERNAL_TOPICS), *sorted(offline.keys() & INTERNAL_TOPICS)][:NAMES_MAX]
        readers = sorted(tuple(row) for each in found for row in each["reading"])[:NAMES_MAX]
        single_copy = await run_sliced(below_default(self.metadata.state, given_to(self.configs)), Priority.URGENT)
        return Impact(
            brokers=brokers,
            offline_partitions=sum(map(len, offline.values())),
            offline_topics={name: _names(offline[name]) for name in first},
            offline_topic_count=len(offline),
            groups_reading=Names(
                names=tuple(name for _, name in readers), total=sum(each["reading_count"] for each in found)
            ),
            groups_without_coordinator=_names(set().union(*(each["without_coordinator"] for each in found))),
            unknown=tuple(_unknown(offline, reports)),
            runbook=_runbook(brokers) if offline else "",
            failovers=last_failovers(self.metadata.state),
            single_copy_topics=_names(single_copy),
        )

    async def own_groups(self) -> Report:
        """Return this broker's waiting groups. Brokers of different releases read it: add fields, but never change one."""
        return await self._groups_in(await self._offline())

    def _active(self) -> set[NodeId]:
        return {node.node_id for node in self.metadata.state.nodes.values() if node.status is NodeStatus.ACTIVE}

    async def _offline(self) -> Offline:
        return await run_sliced(cluster_views.not_open_on(self.metadata.state, self._active()), Priority.URGENT)

    async def _query(self, node_id: NodeId) -> Report | None:
        """Return a peer's `own_groups`, or None if it does not respond."""
        if self.query_peer is None:
            return None
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                response = await self.query_peer(node_id, DescribeActivityRequest(subject=WAITING_GROUPS))
        except (PeerUnavailable, PeerDenied, TimeoutError):
            return None
        report: Report = json.loads(bytes(response.report))
        return report

    async def _groups_in(self, offline: Offline) -> Report:
        is_loading = any(self.groups.load_errors().values())
        reading = await run_sliced(self._readers(offline), Priority.URGENT) if offline else []
        down = offline.get(GROUPS_TOPIC, {})
        return {
            "reading": sorted(reading)[:NAMES_MAX],
            "reading_count": len(reading),
            "without_coordinator": [name for name, index in self.groups.waiting.recent() if index in down],
            "is_complete": not is_loading,
        }

    def _readers(self, offline: Offline) -> Steps[list[tuple[bool, str]]]:
        """Return whether each waiting group is without members, and its name. So those with members sort first."""
        found, since_ms = [], self.clock.now_ms() - _RECENT_COMMIT_MS
        for group_id in self.groups.group_ids():
            group = self.groups.find(group_id)
            if group is not None and (yield from _reads(group, offline, since_ms)):
                found.append((not _subscription(group), group_id[:NAME_LENGTH_MAX]))
            yield _GROUP_COST
        return found


def _reads(group: AnyGroup, offline: Offline, since_ms: int) -> Steps[bool]:
    """Whether the group subscribes to a topic with an offline partition, or has committed in one since `since_ms`."""
    subscribed = _subscription(group)
    if not offline.keys().isdisjoint(subscribed):
        return True
    yield len(subscribed) // 10
    for topic, offsets in group.offsets.snapshot().items():
        if topic in offline and any(offsets[at].commit_ms >= since_ms for at in offsets.keys() & offline[topic].keys()):
            return True
        yield 1 + len(offsets) // 10
    return False


def _subscription(group: AnyGroup) -> Collection[str]:
    match group:
        case Group() if group.members:
            return group.subscribed or ()
        case ConsumerGroup() | ShareGroup():
            return group.all_topics()
        case StreamsGroup() if group.subscribers and group.topology is not None:
            return group.topology.readers
        case _:
            return ()


def _names(found: Collection[str] | Collection[int]) -> Names:
    return Names(names=tuple(map(str, sorted(found)[:NAMES_MAX])), total=len(found))


def _unknown(offline: Offline, reports: Mapping[int, Report | None]) -> Iterator[str]:
    """Yield the reasons why the lists of groups may be incomplete."""
    if down := offline.get(GROUPS_TOPIC):
        yield (
            f"those in the offline partitions of {GROUPS_TOPIC} ({len(down)}) have no coordinator, "
            "and are named only when their clients ask for one"
        )
    lacking = sorted(node_id for node_id, each in reports.items() if not (each and each["is_complete"]))
    if offline and lacking:
        brokers = f"broker{'s' if len(lacking) > 1 else ''} {listed(lacking[:NAMES_MAX], len(lacking))}"
        yield f"not all groups of {brokers} could be checked"


def _runbook(brokers: Iterable[FailedBroker]) -> str:
    """Return the runbook of the failed broker that most partitions wait for. Without one, the partitions are moving."""
    holding = (each for each in brokers if each.partitions)
    worst = max(holding, key=lambda each: each.partitions, default=None)
    return "AutoMQMovesStuck" if worst is None else worst.runbook
