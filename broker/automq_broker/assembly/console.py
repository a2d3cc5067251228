"""Sets up the web console that a running broker serves.

Until the first visit only its two histories run, and its code is not imported.
"""

import asyncio
import importlib
import json
import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cached_property
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from automq_broker.adapters.bucket.metered import MeteredBucket
from automq_broker.admin.cluster_views import tally
from automq_broker.admin.cost import ClusterCost
from automq_broker.admin.failover_report import FailoverReport
from automq_broker.admin.http import CONSOLE_PATH, Request, Response, problem
from automq_broker.admin.impact import WAITING_GROUPS, ClusterImpact
from automq_broker.admin.request_meters import RequestMeters
from automq_broker.admin.token import Token
from automq_broker.admin.utilisation import UtilisationMeter
from automq_broker.assembly.inter_broker import InterBroker
from automq_broker.assembly.listeners import tls_files
from automq_broker.console.activity import RateHistory, StatusHistory
from automq_broker.contract import admin
from automq_broker.controller.balancing.balancer import Balancer
from automq_broker.controller.balancing.decision_log import DecisionLog
from automq_broker.coordinators.groups import GroupCoordinators
from automq_broker.engine.engine import Engine
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.handlers.context import Authorizer
from automq_broker.handlers.controller_rpc import DESCRIBE_ACTIVITY
from automq_broker.handlers.listener_auth import SaslLogins
from automq_broker.kernel.addresses import host_and_port
from automq_broker.kernel.errors import Refused
from automq_broker.link.control.views import LinkViews
from automq_broker.network.server import Server
from automq_broker.network.tls.context import ReloadingContext, build_console_context
from automq_broker.ports import Clock
from automq_broker.settings import Settings

if TYPE_CHECKING:
    from automq_broker.console.app import Console
    from automq_broker.console.report import Reporter
    from automq_broker.console.schemas.subjects import RegistryReader

# ruff: noqa: PLC0415

_FETCH, _SHARE_FETCH = 1, 78


@dataclass(kw_only=True)
class BrokerConsole:
    """Serves the web console on this broker, and sends this broker's status to the consoles on other brokers."""

    settings: Settings
    token: Token | None
    authorizer: Authorizer
    logins: SaslLogins
    engine: Engine
    server: Server
    meters: RequestMeters
    utilisation: UtilisationMeter
    bucket: MeteredBucket
    groups: GroupCoordinators
    links: LinkViews
    impact: ClusterImpact
    decisions: DecisionLog
    failover: FailoverReport
    balancer: Balancer | None
    cost: ClusterCost
    others: InterBroker | None
    controller: Callable[[], admin.Controller]
    schemas: "RegistryReader | None"
    _rates: RateHistory = field(init=False)
    _statuses: StatusHistory = field(init=False)
    _is_imported: bool = field(init=False, default=False)

    def start(self, clock: Clock, supervisor: Supervisor) -> None:
        """Start recording the histories, and serve requests from other brokers' consoles."""
        self._rates = RateHistory(clock, self._bytes_in_and_out, self._leaders)
        self._statuses = StatusHistory(self.engine.metadata, clock)
        supervisor.start("history of rates", self._rates.run())
        if self.others is not None:
            self.others.register_handler(self._answer_peer, DESCRIBE_ACTIVITY)

    async def handle(self, request: Request) -> Response:
        """Handle a request below /console/."""
        if not self._is_imported:
            # In a thread: clients must not wait for the import.
            await asyncio.to_thread(importlib.import_module, "automq_broker.console.app")
            self._is_imported = True
        try:
            console = self._console
        except Refused as error:
            return problem(HTTPStatus.CONFLICT, str(error))
        return await console.handle(request)

    def _bytes_in_and_out(self) -> tuple[int, int]:
        return self.engine.appender.bytes_total, sum(map(self.meters.response_bytes, (_FETCH, _SHARE_FETCH)))

    def _leaders(self) -> set[int]:
        return set(tally(self.engine.metadata.state).open_at)

    async def _answer_peer(self, request: Any) -> Any:
        from automq_broker.wire.apis.k20011_describe_activity import DescribeActivityResponse

        report = await (
            self.impact.own_groups() if request.subject == WAITING_GROUPS else self._reporter.report(request)
        )
        return DescribeActivityResponse(report=json.dumps(report).encode())

    @cached_property
    def _reporter(self) -> "Reporter":
        from automq_broker.console.report import Reporter

        return Reporter(
            engine=self.engine,
            rates=self._rates,
            statuses=self._statuses,
            decisions=self.decisions,
            failover=self.failover,
            balancer=self.balancer,
            connections=lambda: self.server.connection_count,
            troubles=lambda: {"bucket": self.bucket.trouble, "groups": self.groups.trouble},
            utilisation=self.utilisation,
            console_url=console_url(self.settings),
        )

    @cached_property
    def _console(self) -> "Console":
        from automq_broker.console.access import console_access
        from automq_broker.console.app import Console
        from automq_broker.console.cluster import ClusterViews
        from automq_broker.schema_registry.registry import Registry

        access = console_access(
            self.settings, self.engine.metadata, self.token, self.authorizer, self._tls_of, self.logins
        )
        views = ClusterViews(
            own=self._reporter,
            cost=self.cost,
            controller=self.controller,
            query_peer=self.others.request if self.others else None,
            links=self.links,
            impact=self.impact,
            bootstrap=access.target.bootstrap[0],
        )
        given = self.settings.schema_registry
        registry = Registry(given.url, given.credentials_file, given.ca_file) if given.url else None
        return Console(access, views.view, registry, self.schemas, views.consoles)

    def _tls_of(self, listener: str) -> Callable[[], ssl.SSLContext]:
        return ReloadingContext(listener, tls_files(self.settings, listener), build_console_context).newest


def console_url(settings: Settings) -> str | None:
    """Return the URL of a broker's console, or None if it is off. On all interfaces, it has the host that clients use."""
    if settings.admin_address is None or settings.node.console_mode == "off":
        return None
    host, port = settings.admin_address
    if host in ("", "0.0.0.0", "::"):
        host = min(settings.endpoints, key=lambda each: each.name == settings.inter_broker_listener).host
    scheme = "https" if settings.node.admin_security_protocol == "SSL" else "http"
    return f"{scheme}://{host_and_port(host, port)}{CONSOLE_PATH}"
