"""Makes a broker a cluster member that serves and calls other brokers and follows the cluster metadata."""

import ssl
from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import Any

from automq_broker.adapters.bucket.metered import MeteredBucket
from automq_broker.adapters.bucket.reachability import is_out_of_reach, probe_when_quiet
from automq_broker.adapters.credentials.secret_files import SecretFiles
from automq_broker.adapters.peers import WirePeers
from automq_broker.adapters.wal.s3.device import S3WalDevice
from automq_broker.assembly.listeners import inter_broker_listeners, limits, tls_files
from automq_broker.controller.balancing.balancer import Balancer, BalancerConfig
from automq_broker.controller.balancing.decision_log import DecisionLog
from automq_broker.controller.balancing.pool_mover import PoolMover
from automq_broker.controller.broker_rpc import BrokerRpcClient
from automq_broker.controller.config import ClusterConfig, ControllerConfig, Identity
from automq_broker.controller.heartbeat import heartbeats
from automq_broker.controller.node import MetadataNode
from automq_broker.controller.ownership import OwnershipCheck
from automq_broker.controller.startup.first_term import FirstTermChecks
from automq_broker.engine.lifecycle.startup import RunningEngine
from automq_broker.engine.lifecycle.survivor import TakeoverRunner
from automq_broker.engine.partitions.load_report import LoadReport
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.handlers.controller_rpc import (
    ACCEPTED,
    BEFORE_PROOF,
    WAITING,
    PrivateServices,
    SharedSecretAuthenticator,
)
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.serde.head import RENEW_S_MAX
from automq_broker.network.config import BoundListener, Limits
from automq_broker.network.connection.context import ConnectionContext
from automq_broker.network.server import Server
from automq_broker.network.tls.context import ReloadingContext, build_caller_context
from automq_broker.ports import Bucket, Clock, Workers
from automq_broker.settings import Settings
from automq_broker.wire.frames import RequestHeader
from automq_broker.wire.schema import Message

_STOP_GRACE_S = 1.0

_HEARTBEAT_S_MAX = 4.5
"""Half the default session timeout. It applies until a new controller has reported its own."""

_NEVER_LOWER = (
    "backlog",
    "connections",
    "connections_per_ip",
    "frame_before_authentication_max",
    "frame_grace_s",
    "frame_max",
    "handshake_s",
    "idle_s",
    "in_flight_requests",
)


class InterBroker:
    """Starts and stops a broker's inter-broker listener and client, metadata access, heartbeats and partition balancer.

    Call order: `bind`, `make_metadata`, `serve`, `send_heartbeats`, `balance`, `leave`, `stop`.
    """

    def __init__(self, settings: Settings, clock: Clock, rng: Random) -> None:
        """Raises Refused if the secret cannot be read or is too short."""
        self._settings = settings
        self._clock = clock
        self._rng = rng
        self.secrets = SecretFiles(settings.cluster.inter_broker_secret_file or "")
        self._server = Server(
            listeners=inter_broker_listeners(settings),
            serve=self._serve,
            accepted=ACCEPTED,
            unsupported_api_versions=lambda: None,
            limits=_limits(settings),
            clock=clock,
            authenticator=SharedSecretAuthenticator(),
        )
        self._services: PrivateServices
        self._metadata: MetadataNode
        self._calls: BrokerRpcClient
        self._peers: WirePeers | None = None
        self._is_draining = False

    def bind(self) -> list[BoundListener]:
        """Bind the port. No connection is accepted before `serve`."""
        return self._server.bind()

    def make_metadata(
        self, bucket: Bucket, identity: Identity, ownership: OwnershipCheck, checks: FirstTermChecks
    ) -> MetadataNode:
        """Create this process's metadata node, without starting it."""
        self._peers = WirePeers(
            node_id=identity.node_id,
            cluster_id=lambda: self._metadata.state.cluster_id,
            shared_secrets=self.secrets,
            rng=self._rng,
            tls=caller_tls(self._settings),
            allows_plaintext=self._settings.cluster.allows_plaintext,
        )
        self._metadata = MetadataNode(
            bucket,
            self._clock,
            identity,
            self._peers,
            cluster_config(self._settings),
            rng=self._rng,
            ownership=ownership,
            checks=checks,
        )
        listener = self._settings.inter_broker_listener or ""
        self._calls = BrokerRpcClient(self._metadata, self._peers, self._peers.hang_up, listener)
        self._services = PrivateServices(
            service=self._metadata.service,
            shared_secrets=self.secrets,
            node_id=identity.node_id,
            cluster_id=lambda: self._metadata.state.cluster_id,
        )
        return self._metadata

    async def serve(self) -> None:
        """Start serving other brokers. They need the active controller before that broker serves clients."""
        await self._server.start()

    def register_handler(self, handle: Callable[[Any], Any], *api_keys: int) -> None:
        """Register a handler for these inter-broker APIs."""
        self._services.answers.update(dict.fromkeys(api_keys, handle))

    @property
    def controller_id(self) -> int | None:
        """See Brokers.controller_id."""
        known = self._metadata.controller
        return None if known is None else known.node_id

    async def request(self, node_id: NodeId, request: Message) -> Any:
        """Send an inter-broker request and return the response. Raises PeerUnavailable and PeerDenied."""
        return await self._calls.send_request(node_id, request)

    def send_heartbeats(
        self,
        running: RunningEngine,
        clients: Server,
        bucket: MeteredBucket,
        takeovers: TakeoverRunner,
        supervisor: Supervisor,
    ) -> None:
        """Send heartbeats with the broker's load until it has stopped. Call it once the node is ACTIVE."""
        engine, device = running.engine, running.engine.outside.device
        report = LoadReport(
            open_partitions=engine.open_partitions,
            clock=self._clock,
            wal_capacity_bytes=device.capacity_bytes,
            wal_free_bytes=lambda: engine.writer.free_bytes,
            connections=lambda: clients.connection_count,
            is_draining=lambda: self._is_draining,
            lacks_bucket=lambda: is_out_of_reach(bucket),
            applied_seq=lambda: self._metadata.seq,
            wal_health=device.health if isinstance(device, S3WalDevice) else None,
            takeover=takeovers.progress,
        )
        supervisor.start("probe of the bucket", probe_when_quiet(bucket))
        beats = heartbeats(self._metadata, engine.node_id, engine.broker_epoch, report.take, self._rng)
        running.heartbeats = supervisor.start("heartbeats", beats)

    def balance(
        self, decisions: DecisionLog, workers: Workers, config: Callable[[], BalancerConfig], supervisor: Supervisor
    ) -> Balancer:
        """Start the balancer and the mover between pools, which act whenever this process is the controller."""
        balancer = Balancer(self._metadata, decisions, self._clock, workers, config)
        supervisor.start("balancer", balancer.run())
        supervisor.start("moves between pools", PoolMover(self._metadata, decisions).run())
        return balancer

    def leave(self) -> None:
        """Begin a graceful shutdown: heartbeats report it, and commands no longer wait for another broker to take vacant
        leadership.
        """
        self._is_draining = True
        self._metadata.leave()

    async def stop(self) -> None:
        """Close the listener and the connections. The metadata node has already stopped."""
        await self._server.stop(_STOP_GRACE_S)
        if self._peers is not None:
            await self._peers.close()

    def _serve(self, header: RequestHeader, request: object, view: ConnectionContext) -> object:
        return self._services.serve(header, request, view)


def cluster_config(settings: Settings) -> ClusterConfig:
    """Return the session timeout, the heartbeat interval and the controller's renewal interval."""
    session_s = settings.cluster.session_timeout_ms / 1000
    return ClusterConfig(
        control=ControllerConfig(renew_interval_s=min(session_s / 3, RENEW_S_MAX), session_s=session_s),
        session_s=session_s,
        # If heartbeats were further apart than the session timeout, a healthy broker would be fenced between them.
        heartbeat_s=min(settings.cluster.heartbeat_interval_ms / 1000, session_s / 2, _HEARTBEAT_S_MAX),
        survivors_take_over=settings.cluster.takeover_enable,
    )


def _limits(settings: Settings) -> Limits:
    """Return the inter-broker listener's limits, never stricter than the defaults.

    Locked-out brokers would halt the rollout of the fix.
    """
    given, usual = limits(settings), Limits()
    return replace(
        given,
        **{name: max(getattr(given, name), getattr(usual, name)) for name in _NEVER_LOWER},
        ip_overrides={},
        receive_rate_min=min(given.receive_rate_min, usual.receive_rate_min),
        before_authentication=BEFORE_PROOF,
        waiting=WAITING,
        urgent=frozenset(key for key, _ in ACCEPTED),
        cancelled_when_lost=WAITING,
    )


def caller_tls(settings: Settings) -> Callable[[], ssl.SSLContext] | None:
    """Return the TLS context for calls to peers, whose listeners are configured like ours; None without TLS.

    Raises Refused.
    """
    (listener,) = inter_broker_listeners(settings)
    if listener.tls is None:
        return None
    # Cached, because opening a key store takes long enough to delay the event loop.
    return ReloadingContext(listener.name, tls_files(settings, listener.name), build_caller_context).newest
