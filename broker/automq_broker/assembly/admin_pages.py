"""Connects a broker's components to its admin HTTP server, which starts before recovery and ends after the shutdown."""

import contextlib
import time
from http import HTTPStatus
from typing import TYPE_CHECKING

from automq_broker.adapters.bucket.metered import MeteredBucket
from automq_broker.adapters.credentials.secret_files import SecretFiles
from automq_broker.adapters.process.cpu_limit import cpu_limit, throttled_s
from automq_broker.adapters.process.loop_waits import LoopWaits, runnable_s
from automq_broker.admin import broker_samples, copy_samples
from automq_broker.admin.api import ClusterApi
from automq_broker.admin.broker_status import BrokerStatus, MemoryBudgets, ServingBroker
from automq_broker.admin.cleaner_samples import cleaner_samples
from automq_broker.admin.cost import ClusterCost
from automq_broker.admin.cost_metrics import CostMetrics
from automq_broker.admin.exposition import Metrics, Source, in_steps
from automq_broker.admin.http import Request, Response, Routes, problem
from automq_broker.admin.impact import ClusterImpact
from automq_broker.admin.loop_lag import LoopLagMonitor
from automq_broker.admin.pages import build_routes
from automq_broker.admin.point_calls import PointCalls
from automq_broker.admin.request_meters import RequestMeters
from automq_broker.admin.share_samples import share_samples
from automq_broker.admin.token import Token
from automq_broker.admin.usage import UsageMeter
from automq_broker.admin.utilisation import Counters, UtilisationMeter
from automq_broker.assembly.console import BrokerConsole
from automq_broker.assembly.inter_broker import InterBroker
from automq_broker.assembly.listeners import admin_tls, required_admin_tls, would_expose_copies
from automq_broker.assembly.wal import wal_bandwidth
from automq_broker.cluster_jobs.erasure import ClusterErasure
from automq_broker.contract import admin, readiness
from automq_broker.contract.http_hosts import is_loopback
from automq_broker.contract.local import LINK_TOKEN_FILE
from automq_broker.contract.metrics import Sample, Total
from automq_broker.controller.balancing.balancer import Balancer
from automq_broker.controller.balancing.decision_log import DecisionLog
from automq_broker.controller.balancing.recovery_times import RecoveryTimes
from automq_broker.controller.balancing.takeover_log import TakeoverLog
from automq_broker.controller.clock import ClusterClock
from automq_broker.controller.node import MetadataNode
from automq_broker.coordinators.groups import GroupCoordinators
from automq_broker.coordinators.transactions import TransactionCoordinators
from automq_broker.engine.engine import Engine
from automq_broker.engine.lifecycle.startup import RunningEngine
from automq_broker.engine.lifecycle.survivor import TakeoverRunner
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.handlers.context import Authorizer, ShareServices
from automq_broker.handlers.listener_auth import SaslLogins
from automq_broker.kernel.errors import Bug
from automq_broker.kernel.steps import Steps
from automq_broker.link.control.service import LinkControl
from automq_broker.network.server import Server
from automq_broker.settings import Settings
from automq_broker.settings.live import LiveConfigs
from automq_broker.telemetry.receiver import ClientMetricsReceiver

if TYPE_CHECKING:
    from automq_broker.console.schemas.subjects import RegistryReader


class AdminPages:
    """Runs a broker's admin HTTP server, and adds each component to its pages as that component starts."""

    def __init__(self, settings: Settings, clock: ClusterClock) -> None:
        self._settings = settings
        self.clock = clock
        self._metrics = Metrics()
        self._loop_watch = LoopLagMonitor(clock)
        self._running: RunningEngine | None = None
        self._control: MetadataNode | None = None
        self._server: Server | None = None
        self._groups: GroupCoordinators | None = None
        self._balancer: Balancer | None = None
        self._bucket: MeteredBucket | None = None
        self.meters = RequestMeters()
        self.decisions = DecisionLog(clock)
        self._status = BrokerStatus(self.decisions)
        token_file = settings.admin_token_file
        self._token = Token(token_file) if token_file else None
        self._console: BrokerConsole | None = None
        link_token_file = None if settings.inter_broker_listener else settings.data_dir / LINK_TOKEN_FILE
        self._api = ClusterApi(settings.node.node_id, self.decisions, self._token, clock, link_token_file)
        self._api.required_tls = required_admin_tls(settings)
        self._api.would_expose_copies = would_expose_copies(settings)
        self.links: LinkControl | None = None

    async def start(self, stack: contextlib.AsyncExitStack, supervisor: Supervisor) -> None:
        """Start listening, unless admin.listener is empty. Raises Refused if the port is in use."""
        self._metrics.add_source(self._status.samples)
        self._metrics.add_source(self.meters.samples)
        self._metrics.add_source(self._loop_watch.samples)
        supervisor.start("loop watch", self._loop_watch.run())
        waits = LoopWaits()
        self._metrics.add_source(waits.samples)
        supervisor.start("loop waits", waits.run())
        address = self._settings.admin_address
        if address is None:
            return
        # A broker without this port, such as `automq test-broker`, starts faster without aiohttp.
        from automq_broker.admin.server import AdminServer  # noqa: PLC0415

        console = None if self._settings.node.console_mode == "off" else self._console_page
        server = AdminServer(
            self.routes(),
            host=address[0],
            port=address[1],
            tls=admin_tls(self._settings),
            console=console,
            admits=self._token.admits if self._token else None,
            mapped_names=self._mapped_names(),
        )
        await server.start()
        stack.push_async_callback(server.stop)

    def _mapped_names(self) -> list[str]:
        """Return the advertised hosts of a standalone broker whose clients reach it through a port mapping on loopback."""
        settings = self._settings
        pairs = zip(settings.listeners, settings.endpoints, strict=True)
        is_mapped = any(is_loopback(endpoint.host) and not is_loopback(bound.host) for bound, endpoint in pairs)
        return [each.host for each in settings.endpoints] if is_mapped and not settings.inter_broker_listener else []

    def routes(self) -> Routes:
        """Return all routes of the admin server but the console's."""
        return build_routes(
            why_unhealthy=lambda: None,
            why_not_ready=self._status.why_not_ready,
            warning=self._status.warning,
            metrics=self._metrics,
            status=lambda request: self._status.page(with_names=self._may_see_names(request)),
            more=self._api.routes(),
        )

    def starting(self, step: str) -> None:
        """Record the current startup step, which /readyz shows."""
        self._status.not_ready = f"{readiness.STARTING}: {step}"

    def watch_clients(self, receiver: ClientMetricsReceiver) -> None:
        """Add the metrics that clients push to /metrics."""
        self._metrics.add_large_source(lambda: in_steps(receiver.samples(self.clock.monotonic())))

    def watch_usage(self, meter: UsageMeter, cost: CostMetrics) -> None:
        """Add usage, cost and the traffic between zones to /metrics."""
        names_users = self._settings.node.has_user_metrics or not self._guards_names

        def named() -> Steps[list[Sample]]:
            samples = yield from in_steps([*(yield from meter.named_samples()), *cost.samples()])
            return [each for each in samples if names_users or "user" not in each.metric.labels]

        self._metrics.add_large_source(named)
        self._metrics.add_large_source(lambda: in_steps(list(meter.samples())))

    def watch_secrets(self, secrets: SecretFiles) -> None:
        """Add the number of accepted inter-broker secrets to /metrics."""
        self._metrics.add_source(secrets.samples)

    def watch_relays(self, samples: Source) -> None:
        """Add the broker's view of the relays to /metrics."""
        self._metrics.add_source(samples)

    def watch_links(self, samples: Source) -> None:
        """Add metrics of cluster links to /metrics."""
        self._metrics.add_large_source(lambda: in_steps(list(samples())))

    def watch_schema_registry(self, samples: Source) -> None:
        """Add the schema registry's metrics to /metrics."""
        self._metrics.add_source(samples)

    def watch_bucket(self, bucket: MeteredBucket) -> None:
        """Add the bucket's statistics and errors to the pages."""
        self._bucket = self._status.bucket = bucket
        self._metrics.add_source(bucket.samples)

    def serve_broker(
        self,
        running: RunningEngine,
        control: MetadataNode,
        server: Server,
        groups: GroupCoordinators,
        transactions: TransactionCoordinators,
        balancer: Balancer | None,
        configs: LiveConfigs,
        cost: ClusterCost,
    ) -> None:
        """Add the running broker's components to the pages, and report ready."""
        self._running = running
        self._control = control
        self._server = server
        self._groups = groups
        self._balancer = balancer
        self._api.serve(
            running.engine.metadata,
            lambda: _controller(control),
            balancer,
            running.engine.sweeper,
            configs,
            cost,
            control.quorum,
        )
        engine = running.engine
        self._api.serve_release_effects(engine)
        end_of = broker_samples.end_of_partitions(engine)
        self._metrics.add_source(lambda: broker_samples.network_samples(server))
        self._metrics.add_source(lambda: broker_samples.engine_samples(engine))
        self._metrics.add_large_source(lambda: cleaner_samples(engine.cleaner, engine.internal_cleaner.cleaner))
        self._metrics.add_large_source(lambda: broker_samples.partition_samples(engine))
        self._metrics.add_source(lambda: copy_samples.traffic_samples(engine, running.copy_takeovers))
        self._metrics.add_large_source(
            lambda: copy_samples.protection_samples(control.state, engine.node_id, copy_samples.copied_topics(engine))
        )
        self._metrics.add_source(lambda: broker_samples.control_samples(control))
        self._metrics.add_large_source(lambda: in_steps(broker_samples.group_samples(groups, end_of, control.state)))
        self._metrics.add_large_source(
            lambda: in_steps(broker_samples.transaction_samples(transactions, self.clock.now_ms()))
        )
        self._metrics.add_large_source(lambda: broker_samples.stable_offset_samples(engine, self.clock.now_ms()))
        self._metrics.add_large_source(lambda: broker_samples.trash_samples(engine))
        self._metrics.add_large_source(lambda: broker_samples.hold_samples(control.state, self.clock.now_ms()))
        self._metrics.add_large_source(lambda: broker_samples.point_samples(control.state, self.clock.now_ms()))
        self._metrics.add_source(lambda: broker_samples.clock_samples(self.clock))
        self._metrics.add_source(lambda: broker_samples.move_samples(engine))
        recoveries = RecoveryTimes(control, self.clock)
        self._metrics.add_source(lambda: broker_samples.recovery_samples(recoveries, control.state))
        takeovers = TakeoverLog(control, self.decisions)
        self._metrics.add_source(lambda: broker_samples.takeover_samples(takeovers))
        if balancer is not None:
            self._metrics.add_source(lambda: broker_samples.balancer_samples(balancer))
        cache = self._settings.cache
        budgets = MemoryBudgets(
            tail_cache=cache.wal_cache_size,
            block_cache=cache.block_cache_size,
            upload=cache.upload_memory_size,
            compaction=self._settings.compaction_memory_bytes,
            producer_state=cache.producer_state_bytes,
        )
        self._status.coordinators[:0] = [groups, transactions]
        self._status.serving = ServingBroker(running, control, server, balancer, budgets)
        self._status.not_ready = None

    def serve_erasure(self, erasure: ClusterErasure) -> None:
        """Let the admin API start erasures."""
        self._api.serve_erasure(erasure)

    def serve_points(self, points: PointCalls) -> None:
        """Let the admin API change restore points."""
        self._api.serve_points(points)

    def watch_logins(self, logins: SaslLogins) -> None:
        """Let /readyz and the admin API say whether the broker can verify ServiceAccount tokens."""
        self._api.own_token_check = self._status.own_token_check = logins.own_token_check

    def watch_takeovers(self, takeovers: TakeoverRunner) -> None:
        """Let the admin API say whether this broker's takeover of another is stuck."""
        self._api.is_takeover_stuck = takeovers.is_stuck

    def serve_console(
        self,
        cost: ClusterCost,
        configs: LiveConfigs,
        authorizer: Authorizer,
        logins: SaslLogins,
        others: InterBroker | None,
        supervisor: Supervisor,
        schemas: "RegistryReader | None",
    ) -> None:
        """Start the console, after `serve_broker`.

        A broker whose own console is off still reports to the others' consoles.
        """
        control = self._control
        if not (self._running and self._server and self._bucket and self._groups and self.links and control):
            raise Bug("the console was started before the broker")
        utilisation = self._measure_utilisation(self._running.engine, self._server, supervisor)
        self._api.impact = ClusterImpact(
            node_id=self._running.engine.node_id,
            metadata=control,
            groups=self._groups,
            clock=self.clock,
            has_controller=lambda: control.controller is not None,
            configs=configs,
            query_peer=others.request if others else None,
        )
        self._console = BrokerConsole(
            settings=self._settings,
            token=self._token,
            authorizer=authorizer,
            logins=logins,
            engine=self._running.engine,
            server=self._server,
            meters=self.meters,
            utilisation=utilisation,
            bucket=self._bucket,
            groups=self._groups,
            links=self.links.views,
            impact=self._api.impact,
            decisions=self.decisions,
            failover=self._api.failover,
            balancer=self._balancer,
            cost=cost,
            others=others,
            controller=lambda: _controller(control),
            schemas=schemas,
        )
        self._console.start(self.clock, supervisor)

    def _measure_utilisation(self, engine: Engine, server: Server, supervisor: Supervisor) -> UtilisationMeter:
        def counters() -> Counters:
            intake = server.intake
            return Counters(
                loop_cpu_s=time.thread_time(),
                process_cpu_s=time.process_time(),
                loop_runnable_s=runnable_s(),
                throttled_s=throttled_s(),
                loop_waits=self._loop_watch.waits,
                intake_waits=Total(intake.requests_total, intake.waited_seconds_total),
                backlog_s=intake.backlog_seconds_total,
                wal_bytes=engine.appender.bytes_total,
            )

        bandwidth = wal_bandwidth(self._settings)
        meter = UtilisationMeter(self.clock, counters, cpu_limit=cpu_limit, wal_bytes_per_s=bandwidth)
        self._metrics.add_source(meter.samples)
        supervisor.start("utilisation", meter.run())
        return meter

    async def _console_page(self, request: Request) -> Response:
        if self._console is None:
            return problem(HTTPStatus.SERVICE_UNAVAILABLE, f"the broker is {self._status.not_ready}", {"Refresh": "1"})
        return await self._console.handle(request)

    def serve_links(self, links: LinkControl) -> None:
        """Add the calls about links to the admin API, and their gauges to /metrics."""
        self.links = links
        self._api.serve_links(links)
        self.watch_links(links.samples)

    def serve_tables(self, groups: GroupCoordinators) -> None:
        """Add the state of Iceberg tables to the admin API."""
        self._api.serve_tables(groups)

    def serve_shares(self, shares: ShareServices) -> None:
        """Add share groups to the pages."""
        self._status.coordinators.append(shares.coordinators.runtime)
        self._metrics.add_large_source(lambda: in_steps(share_samples(shares)))

    def stopping(self) -> None:
        """Report not ready. This is the first step of a shutdown, so that no new clients are sent here."""
        self._status.not_ready = readiness.STOPPING

    def _may_see_names(self, request: Request) -> bool:
        """Whether a request may see the names of users, addresses and topics. With SASL or ACLs it needs the token."""
        token = self._token if self._guards_names else None
        return token is None or token.admits(request.headers.get("authorization", ""))

    @property
    def _guards_names(self) -> bool:
        return self._token is not None and (self._settings.access.is_enforced or bool(self._settings.logins))


def _controller(control: MetadataNode) -> admin.Controller:
    controller = control.controller
    if controller is None:
        return admin.Controller(node_id=None)
    return admin.Controller(node_id=controller.node_id, endpoint=controller.endpoint, epoch=controller.epoch)
