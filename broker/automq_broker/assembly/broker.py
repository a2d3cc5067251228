"""Creates a broker's components, and starts and stops them in order.

Startup: bind the ports, then open the bucket, the WAL, the controller, the engine, the coordinators and the handlers,
then accept clients.

Shutdown: the other brokers take over the partitions in stages (`engine.lifecycle.controlled_shutdown`), the server
disconnects its clients, the engine uploads and closes its streams and marks the WAL clean
(`engine.lifecycle.startup.stop`), and the controller releases leadership.
"""

import asyncio
import contextlib
import logging
import os
import random
import uuid
from functools import partial
from typing import TYPE_CHECKING

from automq_broker import compiled
from automq_broker.adapters.bucket.metered import MeteredBucket
from automq_broker.adapters.bucket.uri import parse_bucket_uri
from automq_broker.adapters.data_directory import DataDirectory
from automq_broker.adapters.missing_bucket import refuse_missing_cluster_directory
from automq_broker.adapters.process.buffer_pool import SlabPool
from automq_broker.adapters.process.event_loop import freeze_gc
from automq_broker.adapters.process.io_threads import BROKER_CONCURRENCY
from automq_broker.adapters.process.logging_setup import set_level
from automq_broker.adapters.process.memory_trim import release_idle_memory, trim_memory_periodically
from automq_broker.adapters.process.thread_pool import ThreadWorkers
from automq_broker.adapters.process.worker_process import HelperProcesses
from automq_broker.adapters.spill import SpillFiles
from automq_broker.adapters.wal.device import DirectWal
from automq_broker.adapters.wal.file import FileWal
from automq_broker.adapters.wal.s3.device import S3WalDevice
from automq_broker.admin.policy_actions import refresh_static_defaults
from automq_broker.assembly import config
from automq_broker.assembly.admin_pages import AdminPages
from automq_broker.assembly.bucket import check_store_of_new_cluster, checked_bucket, has_clock
from automq_broker.assembly.client_zones import follow_broker_zones
from automq_broker.assembly.cost import build_cost
from automq_broker.assembly.erasure import build_erasure
from automq_broker.assembly.handlers import build_coordinators, build_services, serve_with
from automq_broker.assembly.inter_broker import InterBroker, cluster_config
from automq_broker.assembly.link_control import build_link_control
from automq_broker.assembly.linking import build_linked_groups, build_linking
from automq_broker.assembly.listeners import client_listeners, endpoints, limits, would_expose_copies
from automq_broker.assembly.log_settings import topic_settings
from automq_broker.assembly.own_relay import relay_endpoints, relay_watcher
from automq_broker.assembly.point_cut import build_cut
from automq_broker.assembly.points import build_points
from automq_broker.assembly.rescued_levels import confirm_rescued_levels
from automq_broker.assembly.second_broker import await_second_broker, end_wait_for_second_broker
from automq_broker.assembly.security import follow_quotas, login_workers
from automq_broker.assembly.shares import build_shares, dead_letter_policy
from automq_broker.assembly.survivor import adopt_in_child, with_short_wal
from automq_broker.assembly.transactions import Transactions
from automq_broker.assembly.wal import leadership_uuid, recognize_wal, record_pod_volume, wal_device
from automq_broker.bucket_client.client import METADATA, ObjectStore
from automq_broker.contract.data_directory import SPILL_DIRECTORY
from automq_broker.contract.takeover import Survivor
from automq_broker.controller.balancing.balancer import Balancer, BalancerConfig
from automq_broker.controller.config import Identity as ControlIdentity
from automq_broker.controller.election.required_levels import raise_required
from automq_broker.controller.node import MetadataNode
from automq_broker.controller.ownership import OwnershipCheck, Proofs
from automq_broker.controller.startup.first_term import FirstTermChecks
from automq_broker.controller.startup.preflight import preflight
from automq_broker.engine.dependencies import EngineDependencies, Identity
from automq_broker.engine.lifecycle import startup as engine_start
from automq_broker.engine.lifecycle.controlled_shutdown import hand_over
from automq_broker.engine.lifecycle.emergency_upload import upload_acknowledged
from automq_broker.engine.lifecycle.startup import RunningEngine
from automq_broker.engine.lifecycle.survivor import TakeoverRunner
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.engine.wal.recovery import read_superblock
from automq_broker.handlers import registry as index
from automq_broker.handlers.cluster import api_versions
from automq_broker.handlers.controller_rpc import COPY_BATCHES, JOIN_TRANSACTIONS, ORDER_MARKERS
from automq_broker.kernel.errors import Bug
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.features import check_known
from automq_broker.metadata.rows import Endpoint
from automq_broker.network.connection.context import ConnectionContext
from automq_broker.network.server import Server
from automq_broker.relay.relayed_clients import RelayedClients
from automq_broker.schema_registry.store.ownership import release_schemas_topic
from automq_broker.settings import Settings
from automq_broker.settings.live import LiveConfigs
from automq_broker.wal.superblock import Superblock
from automq_broker.wire.frames import RequestHeader

if TYPE_CHECKING:
    from automq_broker.assembly.schema_registry import SchemaRegistry

log = logging.getLogger("automq.broker")

_WORKER_THREADS = 2
_FLUSH_REPORT_INTERVAL_S = 1.0
_WAL_DELETION_POLL_S = 0.5
_HAND_OVER_SHARE = 0.5
"""The share of the shutdown timeout for moving partitions away. The rest is for closing those that no broker took."""
_CLIENTS_SHARE = 0.5
"""The maximum share of the remaining time for clients.

A client that reads no responses must not prevent the upload and the clean mark.
"""


class Broker:
    """A broker: owns all its components, and starts and stops them in order."""

    def __init__(self, settings: Settings, supervisor: Supervisor, pages: AdminPages) -> None:
        self._settings = settings
        self._supervisor = supervisor
        self._pages = pages
        self._clock = pages.clock
        self._rng = random.Random()
        self._workers = ThreadWorkers(_WORKER_THREADS)
        self._login_workers = login_workers()
        self._slabs = SlabPool(max_bytes=settings.cache.wal_cache_size + settings.cache.upload_memory_size)
        self._directory = DataDirectory(settings.data_dir)
        self._running: RunningEngine | None = None
        self._bucket: MeteredBucket
        self._device: DirectWal | S3WalDevice
        self._control: MetadataNode | None = None
        self._inter_broker = InterBroker(settings, self._clock, self._rng) if settings.inter_broker_listener else None
        self._spill: SpillFiles | None = None
        self._schema_registry: SchemaRegistry | None = None
        self.endpoints: tuple[Endpoint, ...] = ()
        self.server: Server

    @property
    def schema_registry_url(self) -> str | None:
        """The URL of the schema registry after the start, or None if the registry is off."""
        return self._schema_registry.url(self.endpoints) if self._schema_registry else None

    async def start(self, stack: contextlib.AsyncExitStack) -> None:
        """Start and accept clients.

        Raises Refused, Corrupt or Fenced. `stack` closes the bucket and the WAL device at the end.
        """
        self._bind()
        await self._open_storage(stack)
        self._running = running = await self._start_engine()
        if self._inter_broker is not None:
            self._inter_broker.register_handler(running.engine.copy_store.receive, COPY_BATCHES)
        await self._clock.synchronize()
        self._supervisor.start("clock", self._clock.run())
        record_pod_volume(self._device, running, self._settings)
        balancer = self._join_others(running)
        await await_second_broker(self.control, self._configs)
        self._supervisor.start("wait for a second broker", end_wait_for_second_broker(self.control, self._configs))
        if isinstance(self._device, FileWal):
            self._device.start_zeroing(running.engine.zeroing_from)
        self._supervisor.start("memory", trim_memory_periodically(self._slabs))
        self._open_handlers(running)
        follow_broker_zones(self._services.zones, self._services.metadata)
        cost = build_cost(
            self._settings, self._services, self._bucket, self._inter_broker, self._supervisor, self._pages.watch_usage
        )
        self._pages.serve_erasure(build_erasure(running, self._inter_broker, self._bucket.wal_bucket))
        cut = build_cut(running.engine, self._transactions.coordinators, self._inter_broker)
        self._pages.serve_points(build_points(running, self.control, cut))
        self._pages.serve_broker(
            running,
            self.control,
            self.server,
            self._groups,
            self._transactions.coordinators,
            balancer,
            self._configs,
            cost,
        )
        schemas = self._schema_registry.read_as if self._schema_registry else None
        self._pages.serve_console(
            cost,
            self._configs,
            self._services.authorizer,
            self._services.logins,
            self._inter_broker,
            self._supervisor,
            schemas,
        )
        freeze_gc()
        await self.server.start()
        if self._schema_registry is not None:
            self._schema_registry.serve(self.endpoints)
        self._join_relays()
        log.info(
            "serving",
            extra={
                "node": running.engine.node_id,
                "cluster": self.control.state.cluster_id,
                "epoch": running.engine.broker_epoch,
                "recovered_batches": running.recovered_batches,
                "modules": compiled.form,
            },
        )

    def _bind(self) -> None:
        """Bind the listeners first, so that a port in use is reported before anything is changed."""
        self.server = self._make_server()
        bound = self.server.bind()
        if self._inter_broker is not None:
            bound += self._inter_broker.bind()
        self.endpoints = endpoints(self._settings, bound)
        if (listener := self._settings.schema_registry_listener) is not None:
            from automq_broker.assembly.schema_registry import SchemaRegistry  # noqa: PLC0415

            self._schema_registry = SchemaRegistry(self._settings, listener.name)

    async def _open_storage(self, stack: contextlib.AsyncExitStack) -> None:
        self._pages.starting("opening the bucket")
        settings = self._settings
        disk_wal_uri = settings.wal_uri if settings.wal_bucket_uri is None else None
        await refuse_missing_cluster_directory(settings.bucket_uri, settings.node.cluster_id, disk_wal_uri)
        self._bucket = await stack.enter_async_context(
            checked_bucket(self._settings.bucket_uri, self._pages.starting, BROKER_CONCURRENCY)
        )
        self._pages.watch_bucket(self._bucket)
        self._device, self._bucket.wal_bucket = await stack.enter_async_context(
            wal_device(self._settings, self._pages.starting)
        )
        if self._inter_broker is not None:
            self._spill = SpillFiles(settings.data_dir / f"{SPILL_DIRECTORY}-{settings.node.node_id}")
            stack.callback(self._spill.close)

    async def _start_engine(self) -> RunningEngine:
        """Load the metadata, then recover the WAL: the metadata says which records in the WAL are not uploaded yet."""
        self._pages.starting("loading the metadata")
        superblock = await read_superblock(self._device)
        identity = self._identity(superblock)
        await preflight(self._bucket, engine_start.registration(identity, superblock, self._device), self._rng)
        await self._clock.load(self._bucket, self._rng, has_clock=has_clock(self._settings.bucket_uri))
        await self._start_control(identity, superblock)
        self._directory.remember(self.control.state.cluster_id)
        check_known(self.control.state)
        await recognize_wal(self._device, self.control.state, self._settings, is_adopter=False)
        await raise_required(self.control)
        await confirm_rescued_levels(self.control, would_expose_copies=would_expose_copies(self._settings))
        self._configs = LiveConfigs(self._settings, self.control)
        self._configs.follow(lambda settings: set_level(settings.node.log_level))
        self._configs.follow(lambda settings: self.server.limit_connections(limits(settings)))
        self._pages.starting("recovering the write-ahead log")
        engine_config = config.within_storage_limit(config.engine_config(self._settings), os.environ)
        return await engine_start.start(
            identity=identity,
            superblock=superblock,
            outside=self._dependencies(),
            metadata=self.control,
            supervisor=self._supervisor,
            config=with_short_wal(engine_config, self._settings),
            budgets=config.budgets(self._settings),
            topics=topic_settings(self._configs),
        )

    def _join_others(self, running: RunningEngine) -> Balancer | None:
        """Start heartbeats, takeovers and the balancer, unless this is a single broker."""
        if self._inter_broker is None:
            return None
        self._pages.watch_secrets(self._inter_broker.secrets)
        own = Survivor(running.engine.node_id, running.engine.broker_epoch)
        takeovers = TakeoverRunner(self.control, own, partial(adopt_in_child, self._settings), self._clock)
        self._supervisor.start("takeovers", takeovers.run())
        self._pages.watch_takeovers(takeovers)
        self._inter_broker.send_heartbeats(running, self.server, self._bucket, takeovers, self._supervisor)
        return self._inter_broker.balance(self._pages.decisions, self._workers, self._balancer_config, self._supervisor)

    def _join_relays(self) -> None:
        """Advertise the relays and accept relayed clients, if this broker has a relay."""
        if self._inter_broker is not None and self._settings.relay.listeners:
            services = self._services
            watcher = relay_watcher(self._settings, services, self._inter_broker.secrets)
            relayed = RelayedClients(
                watcher, self.server, services.settings.node_id, services.relays, services.zones, services.zone_traffic
            )
            self._pages.watch_relays(relayed.samples)
            self._supervisor.start("relays", relayed.run())

    def _open_handlers(self, running: RunningEngine) -> None:
        self._groups = build_coordinators(self._configs, running, self._clock, self._supervisor)
        running.engine.marker_writer.keeper = self._groups
        others = self._inter_broker
        self._transactions = Transactions(
            running,
            self._clock,
            self._supervisor,
            others.request if others else None,
            config.transactions(self._settings),
        )
        if others is not None:
            others.register_handler(self._transactions.answer, ORDER_MARKERS, JOIN_TRANSACTIONS)
        self._services = build_services(
            self._settings,
            running,
            self._groups,
            self._transactions.services,
            self._configs,
            self.control,
            self.server.quotas,
            self._clock,
            self._workers,
            self._login_workers,
            self._rng,
        )
        self._supervisor.start("fetch activity", self._services.fetches.run(running.engine))
        self._services.shares = build_shares(
            running.engine,
            self._services.groups,
            self._clock,
            others,
            self._configs.row,
            self._settings.share_groups.max_share_sessions,
            lambda: dead_letter_policy(self._configs.settings.share_groups, self._services),
        )
        self._pages.serve_shares(self._services.shares)
        self._pages.serve_tables(self._services.groups)
        self.linking = build_linking(self._settings, self._services, others)
        self._pages.watch_links(self.linking.samples)
        self.linked_groups = build_linked_groups(self.linking, self._services, others)
        self._pages.watch_links(self.linked_groups.samples)
        self._pages.serve_links(
            build_link_control(running.engine, self.control, self._configs, self.linking, self.linked_groups, others)
        )
        if self._schema_registry is not None:
            self._schema_registry.open(self._services, others, self.server.login_scheduler)
            self._pages.watch_schema_registry(self._schema_registry.registry.samples)
        else:
            self._supervisor.start("release of _schemas", release_schemas_topic(self.control, running.engine.node_id))
        self._serve_request = serve_with(self._services)
        self._pages.watch_clients(self._services.client_metrics)
        follow_quotas(self.control, self.server.quotas)
        self._supervisor.start("topic defaults", refresh_static_defaults(self.control, self._configs))
        self._supervisor.start("retention defaults", self._services.engine.recent_changes.store_defaults())
        self._pages.watch_logins(self._services.logins)
        for issuer in set(self._services.logins.issuers.values()):
            self._supervisor.start("keys of the tokens' issuer", issuer.run())
        self._configs.follow(lambda settings: running.engine.cleaner.configure(config.cleaning_config(settings)))
        self._configs.follow(
            lambda settings: running.engine.object_eraser.configure(settings.bucket.erasure_deadline_ms)
        )
        running.engine.open_partitions.announce_all()

    @property
    def control(self) -> MetadataNode:
        """This broker's metadata node. Raises Bug before `start` has created it."""
        if self._control is None:
            raise Bug("the controller was asked for before the start")
        return self._control

    @property
    def is_log_deleted(self) -> bool:
        """Whether the WAL is a file that was deleted, directly or by moving its directory to another disk."""
        return isinstance(self._device, FileWal) and self._device.is_deleted()

    async def wait_log_deleted(self) -> None:
        """Wait until `is_log_deleted` is true."""
        while not self.is_log_deleted:
            await asyncio.sleep(_WAL_DELETION_POLL_S)

    async def stop(self) -> None:
        """Shut down gracefully: move partitions away unless the whole cluster stops, disconnect clients, upload, and mark
        the WAL clean.
        """
        self._pages.stopping()
        timeout_s = self._settings.network.shutdown_timeout_ms / 1000
        ends_at = self._clock.monotonic() + timeout_s
        are_given = True
        self._supervisor.start("report of the flush", self._report_flush())
        if self._inter_broker is not None and self._running is not None:
            self._running.copy_hand_over.begin(asyncio.get_running_loop().time() + timeout_s)
            self._inter_broker.leave()
            partitions = self._running.engine.open_partitions
            node_id, now_ms = self._running.engine.node_id, self._clock.now_ms()
            are_given = await hand_over(self.control, partitions, node_id, timeout_s * _HAND_OVER_SHARE, now_ms)
        left_s = max(0.0, ends_at - self._clock.monotonic())
        await self._disconnect(min(self._settings.network.shutdown_grace_ms / 1000, left_s * _CLIENTS_SHARE))
        await self.linking.stop()
        if self._schema_registry is not None:
            self._schema_registry.close()
        self._groups.close()
        self._transactions.coordinators.close()
        if self._running is not None:
            await engine_start.stop(self._running, keeps_partitions=not are_given)
        await self.abandon()

    async def cut_off(self, failure: BaseException) -> None:
        """Disconnect all clients at once after a fatal error. Only then upload the acknowledged records of a failed WAL."""
        self._pages.stopping()
        await self._disconnect(0.0)
        if self._running is not None:
            await upload_acknowledged(self._running, failure, self._settings.network.shutdown_timeout_ms / 1000)

    async def _disconnect(self, grace_s: float) -> None:
        if self._schema_registry is None:
            await self.server.stop(grace_s)
        else:
            await asyncio.gather(self.server.stop(grace_s), self._schema_registry.stop_serving(grace_s))

    async def abandon(self) -> None:
        """Release controller leadership and stop the threads. This is all the cleanup that an interrupted start needs."""
        if self._control is not None:
            await self._control.stop()
        if self._inter_broker is not None:
            await self._inter_broker.stop()
        self._workers.close()
        self._login_workers.close()

    async def _report_flush(self) -> None:
        """Log the bytes left to upload every second. A quick shutdown logs nothing."""
        while self._running is not None:
            await asyncio.sleep(_FLUSH_REPORT_INTERVAL_S)
            log.info("flushing", extra={"bytes_left": self._running.engine.uploader.waiting_bytes})

    def unfinished(self) -> str:
        """Describe what a forced exit would leave for the next start to recover, and what delays the shutdown."""
        if self._running is None:
            return "the start"
        where = "their WAL was deleted, and only a copy has them" if self.is_log_deleted else "they are safe in the WAL"
        left = f"{self._running.engine.uploader.waiting_bytes} bytes to upload; {where}"
        if leaders := sorted({copy.id.leader_id for copy in self._running.copy_hand_over.needed}):
            left += f"; the second copy of the newest records of brokers {leaders} is lost"
        trouble = self._bucket.trouble or self.control.trouble
        return f"{left} ({trouble})" if trouble else left

    def _make_server(self) -> Server:
        return Server(
            listeners=client_listeners(self._settings),
            serve=self._serve,
            accepted=index.accepted(),
            unsupported_api_versions=lambda: api_versions.unsupported(index.advertised()),
            limits=limits(self._settings),
            clock=self._clock,
            meters=self._pages.meters,
        )

    def _serve(self, header: RequestHeader, request: object, view: ConnectionContext) -> object:
        """Pass a request to the handlers. The server binds before they exist, but accepts no connection until they do."""
        return self._serve_request(header, request, view)

    def _balancer_config(self) -> BalancerConfig:
        return config.balancer_config(self._configs.settings)

    def _identity(self, superblock: Superblock | None) -> Identity:
        return Identity(
            node_id=NodeId(self._settings.node.node_id),
            incarnation=uuid.uuid4(),
            volume_uuid=uuid.uuid4() if superblock is None else superblock.volume_uuid,
            rack=self._settings.node.broker_rack or "",
            endpoints=self.endpoints + relay_endpoints(self._settings, self.endpoints),
            accept_wal_loss=self._settings.recovery.accept_wal_loss,
            is_disk_regional=self._settings.wal.durability == "regional",
        )

    async def _start_control(self, identity: Identity, superblock: Superblock | None) -> None:
        name = self._settings.inter_broker_listener or self.endpoints[0].listener
        endpoint = next(each for each in self.endpoints if each.listener == name)
        is_unbound = self._settings.wal_bucket_uri is not None and not self._settings.node.cluster_id
        control_identity = ControlIdentity(
            node_id=identity.node_id,
            incarnation=identity.incarnation,
            endpoint=f"{endpoint.host}:{endpoint.port}",
            listener=name,
            volume_uuid=leadership_uuid(self._device, identity.volume_uuid),
            wal_cluster_id="" if superblock is None else superblock.cluster_id,
            named_cluster_id=self._settings.node.cluster_id or "",
            remembered_cluster_id=self._directory.cluster_id if is_unbound else "",
        )
        ownership, checks = self._ownership_check(superblock), FirstTermChecks(self._check_stores)
        if self._inter_broker is None:
            config = cluster_config(self._settings)
            self._control = MetadataNode(
                self._bucket,
                self._clock,
                control_identity,
                config=config,
                rng=self._rng,
                ownership=ownership,
                checks=checks,
            )
            await self._control.start()
            return
        self._control = self._inter_broker.make_metadata(self._bucket, control_identity, ownership, checks)
        await self._control.start()
        await self._inter_broker.serve()

    def _ownership_check(self, superblock: Superblock | None) -> OwnershipCheck:
        settings, wal_bucket = self._settings, self._bucket.wal_bucket
        if self._inter_broker is None:
            self._directory.create_id()
        proofs = Proofs(
            verifiers=None if self._inter_broker is None else self._inter_broker.secrets.verifiers,
            directory_id=self._directory.directory_id,
            names_cluster=bool(settings.node.cluster_id),
            holds_bucket=self._directory.holds(settings.bucket_uri),
            disk_uuid=superblock.volume_uuid if superblock is not None and wal_bucket is None else None,
        )
        wal_store = None if wal_bucket is None else ObjectStore(wal_bucket, self._rng, METADATA)
        return OwnershipCheck(proofs, wal_store, self._pages.starting)

    async def _check_stores(self) -> None:
        uri, wal_uri = self._settings.bucket_uri, self._settings.wal_bucket_uri
        await check_store_of_new_cluster(self._bucket, uri, self._pages.starting)
        if self._bucket.wal_bucket and wal_uri and parse_bucket_uri(wal_uri) != parse_bucket_uri(uri):
            await check_store_of_new_cluster(self._bucket.wal_bucket, wal_uri, self._pages.starting)

    def _dependencies(self) -> EngineDependencies:
        return EngineDependencies(
            bucket=self._bucket,
            device=self._device,
            clock=self._clock,
            workers=self._workers,
            rng=self._rng,
            allocate=self._slabs.take,
            make_room=partial(release_idle_memory, self._slabs),
            helpers=HelperProcesses(),
            send_responses=self.server.send_responses,
            brokers=self._inter_broker,
            spill=self._spill,
        )
