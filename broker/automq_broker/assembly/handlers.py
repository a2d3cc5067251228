"""Sets up a broker's Kafka request handling: group coordinators, shared services and the routing to API handlers."""

import random
import uuid
from collections.abc import Callable, Mapping, Sequence
from typing import Any
from uuid import UUID

from automq_broker.assembly import config
from automq_broker.assembly.client_metrics import build_receiver
from automq_broker.assembly.security import build_authorizer, build_logins
from automq_broker.cluster.client_zones import ZoneResolver
from automq_broker.cluster.zone_traffic import ZoneTrafficMeter
from automq_broker.controller.node import MetadataNode
from automq_broker.coordinators.groups import GroupCoordinatorConfig, GroupCoordinators
from automq_broker.coordinators.topic_metadata import TopicMetadataView, TrashView
from automq_broker.engine.lifecycle.startup import RunningEngine
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.groups.config import GroupConfig
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.handlers import registry as index
from automq_broker.handlers.context import RequestContext, Services, TransactionServices
from automq_broker.handlers.fetch.read_replica import ReadReplicaFetch
from automq_broker.handlers.metadata_cache import MetadataCache
from automq_broker.metadata.configs import group as group_configs
from automq_broker.metadata.records import Record, TopicAdded, TopicRemoved, TopicRestored, TopicTrashed, of_kind
from automq_broker.network.connection.context import ConnectionContext
from automq_broker.network.limits.quotas import ClientQuotas
from automq_broker.ports import Clock, Metadata, Workers
from automq_broker.settings import Settings
from automq_broker.settings.live import LiveConfigs
from automq_broker.wire.frames import RequestHeader

_FETCH = 1

Serve = Callable[[RequestHeader, Any, ConnectionContext], Any]


def build_coordinators(
    configs: LiveConfigs, running: RunningEngine, clock: Clock, supervisor: Supervisor
) -> GroupCoordinators:
    """Return group coordinators that follow the open partitions of `__consumer_offsets`."""
    settings = configs.settings
    groups = settings.groups
    metadata = running.engine.metadata

    def partition_count() -> int | None:
        topic = metadata.state.topic(GROUPS_TOPIC)
        return None if topic is None else len(topic.partitions)

    topics = TopicMetadataView(lambda: metadata.state)
    metadata.subscribe(topics.applied, lambda _: topics.reloaded())
    coordinators = GroupCoordinators(
        clock,
        GroupCoordinatorConfig(
            groups=GroupConfig(
                group_max_size=groups.group_max_size,
                initial_rebalance_delay_ms=groups.group_initial_rebalance_delay_ms,
                session_timeout_ms_min=groups.group_min_session_timeout_ms,
                session_timeout_ms_max=groups.group_max_session_timeout_ms,
                offset_metadata_length_max=groups.offset_metadata_max_bytes,
                offsets_retention_ms=groups.offsets_retention_minutes * 60_000,
                offsets_check_interval_ms=groups.offsets_retention_check_interval_ms,
                consumer=config.consumer_groups(settings),
                share=config.share_groups(settings),
                streams=config.streams_groups(settings),
                waiting_interval_ms=groups.group_waiting_heartbeat_interval_ms,
                overrides=_group_overrides(configs, metadata),
            ),
            partitions=groups.offsets_topic_num_partitions,
        ),
        lambda: uuid.uuid4().hex,
        start_task=supervisor.start,
        is_topic=lambda name: name in metadata.state.topic_ids,
        topics=topics,
        trash=TrashView(lambda: metadata.state),
        partition_count=partition_count,
    )

    join_coordinators(coordinators, running)
    return coordinators


def _group_overrides(configs: LiveConfigs, metadata: Metadata) -> Callable[[str], Mapping[str, object]]:
    """Return a lookup of a group's own configs, on top of the broker defaults that have changed since the start."""

    def defaults() -> dict[str, object]:
        return {name: key.parse(key.inherited(configs.row)) for name, key in group_configs.GROUP_CONFIGS.items()}

    at_start = defaults()
    changed: dict[str, object] = {}

    def follow(_: Settings) -> None:
        changed.clear()
        changed.update(defaults().items() - at_start.items())

    configs.follow(follow)
    return lambda group_id: changed | group_configs.overrides(metadata.state, group_id, configs.row)


def join_coordinators(coordinators: GroupCoordinators, running: RunningEngine) -> None:
    """Subscribe the coordinators to partitions that open and close here, and to topic changes in the whole cluster."""
    metadata = running.engine.metadata

    def applied(records: Sequence[Record]) -> None:
        created = frozenset(record.name for record in of_kind(records, TopicAdded))
        is_any_gone = bool(of_kind(records, TopicRemoved, TopicTrashed, TopicRestored))
        if created or is_any_gone:
            departed: dict[UUID, str | None] = {each.topic_id: None for each in of_kind(records, TopicRemoved)}
            departed |= {each.topic_id: each.name for each in of_kind(records, TopicRestored)}
            coordinators.topics_changed(created, is_any_gone=is_any_gone, departed=departed)

    metadata.subscribe(applied, lambda _: coordinators.topics_changed(frozenset(), is_any_gone=True))
    running.engine.open_partitions.on_opened(coordinators.opened)
    running.engine.open_partitions.on_closed(coordinators.closed)


def build_services(
    settings: Settings,
    running: RunningEngine,
    groups: GroupCoordinators,
    transactions: TransactionServices,
    configs: LiveConfigs,
    control: MetadataNode,
    quotas: ClientQuotas,
    clock: Clock,
    workers: Workers,
    login_workers: Workers,
    rng: random.Random,
) -> Services:
    """Return the services that request handlers use."""
    zones, zone_traffic = _follow_zones(configs)
    return Services(
        engine=running.engine,
        metadata=running.engine.metadata,
        metadata_cache=MetadataCache(running.engine),
        groups=groups,
        transactions=transactions,
        settings=config.handler_settings(settings),
        advertised=index.advertised(),
        broker_configs=configs,
        clock=clock,
        workers=workers,
        rng=rng,
        authorizer=build_authorizer(settings, control),
        logins=build_logins(configs, control, login_workers, clock),
        quotas=quotas,
        client_metrics=build_receiver(settings, running.engine.metadata),
        zones=zones,
        zone_traffic=zone_traffic,
        make_uuid=uuid.uuid4,
        query_quorum=control.quorum,
    )


def _follow_zones(configs: LiveConfigs) -> tuple[ZoneResolver, ZoneTrafficMeter | None]:
    """Return a zone resolver that follows the CIDR map, and the traffic meter if this broker has a rack."""
    zones, rack = ZoneResolver(), configs.settings.node.broker_rack
    meter = ZoneTrafficMeter(rack, zones) if rack else None

    def follow(settings: Settings) -> None:
        if meter is not None:
            meter.classify()
        zones.use(settings.cluster.zone_map)

    configs.follow(follow)
    return zones, meter


def _handler(key: int, services: Services) -> index.Handle:
    if key == _FETCH and (lag_bytes := services.settings.read_replica_lag_bytes) is not None:
        return ReadReplicaFetch(lag_bytes)
    return index.find(key).load()


def serve_with(services: Services) -> Serve:
    """Return the function that the server calls for each request, in arrival order. Handlers are imported on first use."""
    handlers: dict[int, index.Handle] = {}

    def serve(header: RequestHeader, request: Any, view: ConnectionContext) -> Any:
        key = header.api_key
        handle = handlers.get(key)
        if handle is None:
            handle = handlers[key] = _handler(key, services)
        return handle(
            request,
            RequestContext(
                header.api_version,
                header.client_id or "",
                header.correlation_id,
                view.listener,
                view.client_host,
                view.principal or "",
                view.connection_id,
                services,
                view,
            ),
        )

    return serve
