"""Defines the operator's Prometheus metrics, such as the number and duration of reconciles and of failed actions."""

from typing import Final

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram, ProcessCollector

REGISTRY: Final = CollectorRegistry()
ProcessCollector(registry=REGISTRY)

RECONCILES: Final = Counter(
    "automq_operator_reconciles_total",
    "Reconciles by result: ok, failed or gone.",
    ("result",),
    registry=REGISTRY,
)
RECONCILE_SECONDS: Final = Histogram("automq_operator_reconcile_seconds", "Duration of a reconcile.", registry=REGISTRY)
ACTIONS: Final = Counter(
    "automq_operator_actions_total", "Steps by kind and result: done or failed.", ("kind", "result"), registry=REGISTRY
)
DEFERRALS: Final = Counter(
    "automq_operator_deferrals_total",
    "Actions that were deferred, by the gate that blocked them. Each deferral counts once.",
    ("gate",),
    registry=REGISTRY,
)
STAGES: Final = Counter(
    "automq_operator_recovery_stages_total", "Stages that recoveries entered.", ("stage",), registry=REGISTRY
)
SCALES: Final = Counter(
    "automq_operator_scale_decisions_total", "Changes of the desired number of brokers.", registry=REGISTRY
)
EVENTS_LOST: Final = Counter(
    "automq_operator_events_lost_total",
    "Kubernetes Events that were dropped or that the API server rejected.",
    registry=REGISTRY,
)
CLUSTERS: Final = Gauge("automq_operator_clusters", "AutoMQClusters that this operator manages.", registry=REGISTRY)
QUEUE: Final = Gauge(
    "automq_operator_queue",
    "AutoMQClusters that have changed since their last reconcile began.",
    registry=REGISTRY,
)
CONDITION: Final = Gauge(
    "automq_operator_condition",
    "1 while a condition of the resource is True, else 0.",
    ("resource", "type"),
    registry=REGISTRY,
)
WAITING: Final = Gauge(
    "automq_operator_waiting",
    "Actions that are currently deferred, by the gate that blocks them.",
    ("resource", "gate"),
    registry=REGISTRY,
)
ZONE_OFFLINE: Final = Gauge(
    "automq_operator_unreachable_zone_offline_partitions",
    "Partitions that are offline in an unreachable zone. The series exists only while the zone is unreachable.",
    ("resource", "zone"),
    registry=REGISTRY,
)
RECOVERIES: Final = Gauge("automq_operator_recoveries", "Recoveries in progress.", ("resource",), registry=REGISTRY)
FAILOVER_NOT_READY: Final = Gauge(
    "automq_operator_failover_not_ready_brokers",
    "Brokers that could not fail over unattended right now.",
    ("resource",),
    registry=REGISTRY,
)
FAILOVER_UNATTENDED: Final = Gauge(
    "automq_operator_failover_unattended",
    "1 if failover.unattended is in effect, else 0.",
    ("resource",),
    registry=REGISTRY,
)
UTILISATION: Final = Gauge(
    "automq_operator_utilisation_ratio",
    "The cluster's utilisation, 1 at its limit: the largest of network, WAL and processing. For an HPA or KEDA.",
    ("resource",),
    registry=REGISTRY,
)
UTILISATION_BY_LIMIT: Final = Gauge(
    "automq_operator_utilisation_by_limit_ratio",
    "The cluster's utilisation for each known limit: Network, WAL and Processing.",
    ("resource", "limit"),
    registry=REGISTRY,
)
RECONCILED_AT: Final = Gauge(
    "automq_operator_last_turn_timestamp_seconds",
    "Time of the resource's last completed reconcile.",
    ("resource",),
    registry=REGISTRY,
)
LEADER: Final = Gauge("automq_operator_leader", "1 while this process holds the Lease.", registry=REGISTRY)
