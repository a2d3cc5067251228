"""Builds the web console's cluster-wide pages, such as the overview, topic sizes and cost.

The Kafka protocol does not offer this data, so it comes from the metadata and each broker's report.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any, Final
from uuid import UUID

from automq_broker.admin import cluster_views
from automq_broker.admin.cost import ClusterCost
from automq_broker.admin.failed_brokers import last_failovers
from automq_broker.admin.impact import ClusterImpact
from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.console.links import link_view
from automq_broker.console.problems import failover_warnings, link_problems, problems
from automq_broker.console.report import Reporter
from automq_broker.console.values import ROW_COST, Json, View
from automq_broker.contract import admin
from automq_broker.cost.workload import described
from automq_broker.kernel.addresses import host_and_port
from automq_broker.kernel.errors import Refused, Retry
from automq_broker.kernel.ids import NodeId
from automq_broker.kernel.steps import mapped
from automq_broker.link.control.views import LinkViews
from automq_broker.metadata import keyspaces
from automq_broker.metadata.rows import NodeStatus
from automq_broker.metadata.state import State
from automq_broker.ports import PeerDenied, PeerUnavailable
from automq_broker.wire.apis.k20011_describe_activity import DescribeActivityRequest
from automq_broker.wire.schema import Message

_REPORT_S: Final = 2.0
_DRY_RUN_S: Final = 8.0
_CONSOLE_URL_S: Final = 0.5
_DECISIONS_MAX: Final = 500


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterViews:
    """Builds the web console's read-only views of the whole cluster, such as the overview, topic sizes and cost.

    `query_peer` is None on a standalone broker. `bootstrap` is the address to which the console's Kafka clients connect.
    """

    own: Reporter
    cost: ClusterCost
    controller: Callable[[], admin.Controller]
    query_peer: Callable[[NodeId, Message], Awaitable[Any]] | None
    links: LinkViews
    impact: ClusterImpact
    bootstrap: tuple[str, int]
    _console_urls: dict[UUID, str | None] = field(default_factory=dict)
    """By the incarnation of each registered broker that has answered."""

    async def view(self, requested: View) -> Json:
        """Return the requested view. The caller must have checked that the user may describe the cluster."""
        match requested.view:
            case "overview":
                return await self._overview(requested.since_s)
            case "sizes":
                return await self._sizes(requested.topic)
            case "decisions" | "dry-run":
                return await (self._decisions() if requested.view == "decisions" else self._dry_run())
            case "cost":
                cost = await (
                    self.cost.estimate(described(**dict(requested.load))) if requested.load else self.cost.report()
                )
                return cost.model_dump(mode="json")
            case "links" | "link" | "topic-link":
                return await link_view(self.links, self._state, requested)
            case "managed-users":
                # Kafka's APIs do not say which users the operator, or another caller of POST /v1/users, manages.
                return {"users": sorted(keyspaces.USER_OWNERS.read(self._state))}

    async def consoles(self) -> Json:
        """Return the URL of this console, and those of the other brokers by node id. Each process is asked once."""
        nodes, urls = list(self._state.nodes.values()), self._console_urls
        asked = [node for node in nodes if node.status is NodeStatus.ACTIVE and node.incarnation not in urls]
        request = DescribeActivityRequest(subject="console")
        reports = await asyncio.gather(*(self._report(node.node_id, request, _CONSOLE_URL_S) for node in asked))
        urls.update({node.incarnation: each["url"] for node, each in zip(asked, reports, strict=True) if each})
        for gone in urls.keys() - {node.incarnation for node in nodes}:
            del urls[gone]
        own = self.own.console_url
        serving = {node.node_id: urls.get(node.incarnation) for node in nodes if node.status is NodeStatus.ACTIVE}
        return {"own": own, "others": {node_id: url for node_id, url in serving.items() if url not in (None, own)}}

    @property
    def _state(self) -> State:
        return self.own.engine.metadata.state

    async def _overview(self, since_s: int) -> Json:
        request = DescribeActivityRequest(subject="load", since_seconds=since_s)
        reports, impact = await asyncio.gather(self._reports(request), self.impact.report())
        cluster = cluster_views.cluster(self._state, self.own.engine.node_id, self.controller())
        brokers = cluster_views.brokers(self._state, lambda _: None).brokers
        found = [*problems(cluster, impact, reports), *link_problems((await self.links.links()).links)]
        failover = _newest_failover_report(reports)
        is_ready = {node_id: False for gap in failover["gaps"] for node_id in gap["node_ids"]}
        is_ready = dict.fromkeys(failover["ready"], True) | is_ready
        shown = {"node_id", "status", "rack", "is_cordoned", "partitions_open", "durability"}
        return {
            # Configs need a separate permission, DESCRIBE_CONFIGS.
            "cluster": cluster.model_dump(mode="json", exclude={"configs"}),
            "brokers": [
                {
                    **each.model_dump(include=shown),
                    "address": self._address_of(each),
                    "is_lost": each.node_id in cluster.brokers_lost,
                    "load": reports.get(each.node_id),
                    "is_failover_ready": is_ready.get(each.node_id),
                }
                for each in brokers
            ],
            "problems": [each._asdict() for each in found],
            "warnings": [each._asdict() for each in failover_warnings(failover)],
        }

    def _address_of(self, broker: admin.Broker) -> str | None:
        """Return a broker's address on the listener that the console uses."""
        own = self._state.nodes[self.own.engine.node_id].endpoints
        names = [each.listener for each in own if (each.host, each.port) == self.bootstrap]
        return next((host_and_port(at.host, at.port) for at in broker.endpoints if at.listener in names), None)

    async def _sizes(self, topic: str) -> Json:
        """Return the brokers' reports. `lacking` has the brokers whose share is missing, for each row that lacks one."""
        reports = await self._reports(DescribeActivityRequest(subject="sizes", topic=topic))
        reported = {node_id for node_id, each in reports.items() if each}
        absent = await run_sliced(cluster_views.not_open_on(self._state, reported, topic))
        if topic:
            rows = mapped(lambda each: (str(each[0]), [each[1]]), absent.get(topic, {}).items(), ROW_COST)
        else:
            rows = mapped(lambda name: (name, sorted(set(absent[name].values()))), absent, ROW_COST)
        lacking = await run_sliced(rows)
        return {"reports": reports, "lacking": lacking, "partitions": sum(self._state.placement_counts.values())}

    async def _decisions(self) -> Json:
        answers = await self._reports(DescribeActivityRequest(subject="decisions"))
        reports = [each for each in answers.values() if each]
        members = (node.node_id for node in self._state.nodes.values() if node.is_member)
        # Decisions about configs contain the configs' values.
        decisions = [each for report in reports for each in report["decisions"] if each["kind"] != "configs"]
        return {
            "failovers": [each.model_dump() for each in last_failovers(self._state)],
            "lacking": sorted(node_id for node_id in members if not answers.get(node_id)),
            "decisions": sorted(decisions, key=lambda each: -each["at_ms"])[:_DECISIONS_MAX],
            # All brokers see the same changes, so use the broker that has run longest.
            "changes": min(reports, key=lambda report: report["since_ms"])["changes"],
            "moves": (await run_sliced(cluster_views.moves(self._state))).model_dump(mode="json")["moves"],
        }

    async def _dry_run(self) -> Json:
        if self.query_peer is None:
            raise Refused("this is a standalone broker: there is nothing to balance")
        node_id, request = self.controller().node_id, DescribeActivityRequest(subject="dry-run")
        plan = None if node_id is None else await self._report(NodeId(node_id), request, _DRY_RUN_S)
        if plan is None:
            raise Retry("the active controller does not respond, and no other broker knows the cluster's load")
        return {**plan, "partitions": cluster_views.tally(self._state).assigned_to}

    async def _reports(self, request: DescribeActivityRequest) -> dict[int, Json | None]:
        """Return the reports of this broker and all active brokers, with None for each broker that does not respond."""
        active = (node.node_id for node in self._state.nodes.values() if node.status is NodeStatus.ACTIVE)
        requested = sorted({self.own.engine.node_id, *active})
        reports = await asyncio.gather(*(self._report(node_id, request, _REPORT_S) for node_id in requested))
        return dict(zip(requested, reports, strict=True))

    async def _report(self, node_id: NodeId, request: DescribeActivityRequest, timeout_s: float) -> Json | None:
        if node_id == self.own.engine.node_id:
            return await self.own.report(request)
        if self.query_peer is None:
            return None
        try:
            async with asyncio.timeout(timeout_s):
                response = await self.query_peer(node_id, request)
        except (PeerUnavailable, PeerDenied, TimeoutError):
            return None
        report: Json | None = json.loads(bytes(response.report))
        return report


def _newest_failover_report(loads: dict[int, Json | None]) -> Json:
    """Return the newest report of failover readiness that any broker holds, or an empty one.

    The operator sends each report to one broker.
    """
    held: list[Json] = [load["failover"] for load in loads.values() if load and load.get("failover")]
    return min(held, key=lambda each: each["age_s"], default={"ready": [], "gaps": []})
