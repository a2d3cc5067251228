"""Builds an AutoMQCluster's status after a reconcile, and decides whether it has changed enough to be written."""

from collections.abc import Mapping
from typing import Any

from automq_operator import names
from automq_operator.decide.model import Plan
from automq_operator.manifests import services
from automq_operator.manifests.cluster import Cluster
from automq_operator.names import Pool
from automq_operator.persisted_state import Recovery, Resource
from automq_operator.report.conditions import FAILOVER_READY, NODE_OUT_OF_SERVICE, ConditionValue, conditions, merged
from automq_operator.status import (
    AutoMQClusterStatus,
    BlockedStatus,
    BrokerStatus,
    Condition,
    DurabilityStatus,
    ListenerStatus,
    RecoveryStatus,
    ScalingStatus,
    SecondPoolStatus,
    StageStatus,
    ZoneStatus,
    stamp,
)
from automq_operator.steps import Step, StepFailure
from automq_operator.world import Broker, Status, World

_VOLATILE = ("utilisationPercent", "limitingResource", "networkPercent", "walPercent", "processingPercent", "blockedBy")
"""Status fields that change constantly. They are written with any other change, or else once a minute."""


def status(
    before: Mapping[str, Any],
    cluster: Cluster,
    world: World,
    planned: Plan,
    failures: Mapping[Step, StepFailure],
    *,
    generation: int,
    replicas: Mapping[Pool, int],
    cluster_id: str,
    memory: dict[str, Any],
    bases: Mapping[str, int],
    now: float,
) -> dict[str, Any]:
    """Return the complete status. `replicas` is the number of pods in each pool, including unscheduled ones."""
    reported = [*conditions(world, planned, failures, now), *_listeners_ready(cluster, world)]
    reported += _earlier_failover_ready(before, world)
    missing = _failover_missing(before, world)
    listeners = [
        ListenerStatus(
            name=each.name,
            bootstrap=services.bootstrap(cluster, each),
            external_bootstrap=services.external_bootstrap(cluster, each),
        )
        for each in cluster.spec.listeners
    ]
    made = AutoMQClusterStatus(
        observed_generation=generation,
        replicas=replicas[Pool.FIRST],
        ready_replicas=_active(world, Pool.FIRST),
        selector=names.selector_text(names.selector(cluster.name))
        + (f",!{names.POOL_LABEL}" if cluster.second else ""),
        version=cluster.version if cluster.spec.image is None else str(before.get("version", cluster.version)),
        default_version="" if cluster.spec.version is not None else cluster.installation.version,
        zones=[ZoneStatus(name=zone, base=base) for zone, base in bases.items()],
        zone_spread=_zone_spread(cluster),
        bootstrap=listeners[0].bootstrap,
        listeners=listeners,
        schema_registry_url=services.registry_url(cluster),
        cluster_id=cluster_id or str(before.get("clusterId", "")),
        recovering=sum(not each.is_done for each in planned.memory.recoveries),
        brokers=[_broker(cluster, world, node_id, missing.get(node_id)) for node_id in world.node_ids()],
        scaling=_scaling(planned, Pool.FIRST),
        second_pool=_second_pool(cluster, world, planned, replicas[Pool.SECOND]),
        durability=_durability(before, world),
        backup=world.backups.status if world.backups else None,
        restore=world.restore,
        recoveries=[_recovery(each, now) for each in planned.memory.recoveries],
        blocked=[
            BlockedStatus(subject=each.subject, gate=each.gate, reason=_truncated(each.reason))
            for each in planned.deferrals
        ],
        memory=memory,
        conditions=[
            Condition.model_validate(each)
            for each in merged(reported, list(before.get("conditions") or ()), generation, stamp(now))
        ],
    )
    return made.model_dump(mode="json", by_alias=True, exclude_none=True)


def _active(world: World, pool: Pool) -> int:
    return sum(names.pool_of(each.node_id) is pool and _state(world, each.node_id) == "ACTIVE" for each in world.slots)


def _zone_spread(pool: Cluster) -> str:
    return ", ".join(f"{zone.name or 'any'}: {zone.replicas}" for zone in pool.zones)


def _second_pool(cluster: Cluster, world: World, planned: Plan, replicas: int) -> SecondPoolStatus | None:
    if cluster.second is None:
        return None
    return SecondPoolStatus(
        replicas=replicas,
        ready_replicas=_active(world, Pool.SECOND),
        zone_spread=_zone_spread(cluster.pools[-1]),
        scaling=_scaling(planned, Pool.SECOND),
    )


def _durability(before: Mapping[str, Any], world: World) -> DurabilityStatus | None:
    """Return what the brokers report, or what they last reported while none responds."""
    if world.durability is not None:
        return DurabilityStatus(default=world.durability.default, only_zonal=list(world.durability.only_zonal))
    is_kept = not world.is_metadata_known and "durability" in before
    return DurabilityStatus.model_validate(before["durability"]) if is_kept else None


def _listeners_ready(cluster: Cluster, world: World) -> list[ConditionValue]:
    """Return the ListenersReady condition if the cluster has an external listener."""
    if world.is_deleting or all(each.type == "Internal" for each in cluster.spec.listeners):
        return []
    reason, _, message = world.listener_problem.partition(": ")
    return [ConditionValue("ListenersReady", not reason, reason or "Configured", message)]


def _earlier_failover_ready(before: Mapping[str, Any], world: World) -> list[ConditionValue]:
    """Keep the FailoverReady condition until this process has its own result, so that a restart does not remove it."""
    return [
        ConditionValue(FAILOVER_READY, each["status"] == "True", each["reason"], each.get("message", ""))
        for each in before.get("conditions") or ()
        if each["type"] == FAILOVER_READY and world.failover_readiness is None and not world.is_deleting
    ]


def _failover_missing(before: Mapping[str, Any], world: World) -> dict[int, list[str]]:
    """Return what each checked broker lacks for an unattended failover. Until there is a result, the status has it."""
    if world.failover_readiness is not None:
        return {key: list(map(str, each)) for key, each in world.failover_readiness.missing_by_broker().items()}
    checked = (each for each in before.get("brokers") or () if "failoverReady" in each)
    return {each["id"]: each.get("failoverMissing", []) for each in checked}


def is_worth_writing(before: Mapping[str, Any], after: Mapping[str, Any], *, is_minute_over: bool) -> bool:
    """Whether the status has changed in more than its volatile fields, or in anything once a minute has passed."""
    if is_minute_over:
        return dict(before) != dict(after)
    return _without_volatile(before) != _without_volatile(after)


def _without_volatile(whole: Mapping[str, Any]) -> dict[str, Any]:
    scaling = {key: value for key, value in (whole.get("scaling") or {}).items() if key not in _VOLATILE}
    recoveries = [
        {"broker": each["broker"], "stage": each["stage"], "epoch": each["epoch"]}
        for each in whole.get("recoveries") or ()
    ]
    reported = [(each["type"], each["status"], each["reason"]) for each in whole.get("conditions") or ()]
    # This message lists the nodes, and nothing else in the status changes with that list.
    tainted = [each["message"] for each in whole.get("conditions") or () if each["type"] == NODE_OUT_OF_SERVICE]
    blocked = [(each["subject"], each["gate"]) for each in whole.get("blocked") or ()]
    kept = {key: value for key, value in whole.items() if key not in ("scaling", "recoveries", "conditions", "blocked")}
    if "secondPool" in whole:
        kept["secondPool"] = _without_volatile(whole["secondPool"])
    return kept | {"scaling": scaling, "recoveries": recoveries, "conditions": (reported, tainted), "blocked": blocked}


def _truncated(reason: str) -> str:
    return reason[:1000]


def _state(world: World, node_id: int) -> str:
    broker = world.broker(node_id)
    return str(broker.status) if broker is not None else "Unknown"


def _broker(cluster: Cluster, world: World, node_id: int, missing: list[str] | None) -> BrokerStatus:
    broker, instance, volume = world.broker(node_id), world.instance(node_id), world.volume(node_id)
    zones = world.zones_of_volume(node_id)
    partitions = broker.partitions_open if broker else 0
    return BrokerStatus(
        id=node_id,
        epoch=broker.broker_epoch if broker else None,
        state=_state(world, node_id),
        zone=zones[0] if len(zones) == 1 else cluster.zone_of(node_id),
        node=instance.host if instance else "",
        wal_volume=volume.name if volume else "",
        wal_state=_wal(broker),
        partitions=partitions if world.is_metadata_known else None,
        failover_ready=None if missing is None else not missing,
        failover_missing=missing or None,
    )


def _wal(broker: Broker | None) -> Any:
    if broker is None:
        return "Unknown"
    match broker.status:
        case Status.RESCUING | Status.RECOVERING:
            return "Recovering"
        case Status.FENCED if broker.partitions_open:
            return "Dirty"
        case Status.STOPPED:
            return "Clean" if broker.is_clean and not broker.partitions_open else "Dirty"
        case _:
            return "InUse"


def _scaling(planned: Plan, pool: Pool) -> ScalingStatus:
    found = planned.utilisation if pool is Pool.FIRST else planned.second_utilisation
    percent = {resource: round(figure * 100) for resource, figure in found.by_resource.items()} if found else {}
    changed_at = planned.memory.scaling_of(pool).changed_at
    blocked = next((each.reason for each in planned.deferrals if each.subject == "scaling" and each.pool is pool), "")
    return ScalingStatus(
        desired=planned.memory.scaling_of(pool).desired,
        utilisation_percent=max(percent.values(), default=None),
        limiting_resource=found.limit.value if found else None,
        network_percent=percent.get(Resource.NETWORK),
        wal_percent=percent.get(Resource.WAL),
        processing_percent=percent.get(Resource.PROCESSING),
        blocked_by=blocked,
        last_scale_time=stamp(changed_at) if changed_at is not None else None,
    )


def _recovery(recovery: Recovery, now: float) -> RecoveryStatus:
    ends = [at for _, at in recovery.entered[1:]]
    ends.append(recovery.entered[-1][1] if recovery.is_done else now)
    stages = [
        StageStatus(name=stage, seconds=round(max(end - at, 0.0), 1))
        for (stage, at), end in zip(recovery.entered, ends, strict=True)
    ]
    return RecoveryStatus(
        broker=recovery.key.node_id,
        epoch=recovery.key.broker_epoch,
        began_at=stamp(recovery.began_at),
        stage=recovery.stage,
        seconds=round(recovery.seconds, 1),
        reason=recovery.reason,
        stages=stages,
    )
