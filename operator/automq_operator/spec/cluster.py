"""The top level of the AutoMQCluster spec, with the validation rules that span several sections."""

from typing import Annotated, Literal, Self

from automq_broker.contract.admin.topic_policies import POLICIES_MAX
from pydantic import Field

from automq_operator.spec.application_namespaces import ApplicationNamespace
from automq_operator.spec.autoscaling import Autoscaling
from automq_operator.spec.backup import Backup, Restore
from automq_operator.spec.base import ZONES_MAX, Part, Zone, with_rules
from automq_operator.spec.brokers import Brokers
from automq_operator.spec.disruption import Disruption, MaintenanceWindow
from automq_operator.spec.failover import Failover
from automq_operator.spec.listeners import Listener
from automq_operator.spec.monitoring import Monitoring
from automq_operator.spec.relay import ClientZones, Relay
from automq_operator.spec.schema_registry import BuiltInRegistry
from automq_operator.spec.second_pool import SecondPool
from automq_operator.spec.security import Security
from automq_operator.spec.storage import Storage
from automq_operator.spec.tables import Tables
from automq_operator.spec.topic_policies import TopicPolicy
from automq_operator.spec.wal import Wal


class AutoMQClusterSpec(Part):
    """The desired state of an AutoMQCluster."""

    version: Annotated[str, Field(pattern=r"^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$")] | None = None
    """Tag of the broker image.

    If unset, the cluster keeps the operator's version from the time when the resource was created or this field was
    removed.
    """
    image: Annotated[str, Field(max_length=512)] | None = None
    """Full name of the broker image. It overrides the operator's default image and `version`."""
    image_pull_policy: Literal["Always", "IfNotPresent", "Never"] = "IfNotPresent"
    """Image pull policy, as in a pod spec. The default image, automq/broker without a registry, always uses Never."""
    feature_upgrades: Literal["Manual", "Automatic"] = "Manual"
    """Automatic: after a rollout, the operator raises all feature levels to those of the new release, and turns on
    what the old release could not work with. You then cannot roll back. A level can change the bill, as
    second copies do, so read the condition UpgradePending first.

    Manual: a rollback remains possible, and the condition UpgradePending lists what is still off.
    """
    brokers: Brokers = Brokers()
    """The number of brokers, and their resources, settings and pod template."""
    zones: Annotated[list[Zone], Field(max_length=ZONES_MAX, json_schema_extra={"x-kubernetes-list-type": "set"})] = []
    """Zones (topology.kubernetes.io/zone) over which the brokers are spread. Each zone keeps its range of broker ids
    permanently.

    A failover needs another node in the broker's zone, which need not run a broker. If empty, the scheduler chooses the
    zones.
    """
    client_zones: ClientZones | None = None
    """The address ranges from which brokers learn each client's zone. If unset, the nodes' pod ranges are used."""
    relay: Relay | None = None
    """Relays that carry client connections between zones through a bucket, which saves transfer cost and adds latency.

    They serve the listeners of type Internal. If unset, no relay runs.
    """
    wal: Wal = Wal()
    """The brokers' write-ahead logs (WALs)."""
    second_pool: SecondPool | None = None
    """More brokers, with the other type of WAL, to change that type without an outage. brokers, wal and
    autoscaling describe the first pool, on which kubectl scale and HPAs act.

    Adding it restarts no broker. Removing it drains its brokers, unless topics need them.
    """
    storage: Storage
    """The bucket that stores the cluster's records and metadata."""
    listeners: Annotated[
        list[Listener],
        Field(
            min_length=1,
            max_length=8,
            json_schema_extra={
                "x-kubernetes-list-type": "map",
                "x-kubernetes-list-map-keys": ["name"],
            },
        ),
    ] = [Listener(name="plain")]
    """The listeners that clients connect to.

    The default is one listener named secure, with TLS and SCRAM-SHA-512.
    """
    security: Security = Security()
    """TLS certificates, OAuth and authorization.

    The default is `{tls: {generated: {}}, authorization: {}}`. A value replaces the whole
    default, and is refused if that would drop the certificate or the ACLs.
    """
    application_namespaces: (
        Annotated[
            list[ApplicationNamespace],
            Field(
                max_length=500,
                json_schema_extra={"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]},
            ),
        ]
        | None
    ) = None
    """Other namespaces whose AutoMQTopics and AutoMQUsers may use this cluster. If unset, only the cluster's own namespace
    may.

    Removing a namespace deletes its users from the cluster and keeps its topics. A change restarts no broker.
    """
    topic_policies: (
        Annotated[
            list[TopicPolicy],
            Field(
                max_length=POLICIES_MAX,
                json_schema_extra={"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["prefix"]},
            ),
        ]
        | None
    ) = None
    """Limits on topics by name prefix, for all clients.

    Policies that were set by command apply as well. Existing topics are never changed: the condition
    TopicPoliciesReady reports those that exceed a limit. A change restarts no broker.
    """
    schema_registry: BuiltInRegistry | None = None
    """The built-in schema registry, with Confluent's REST API and the cluster's users and ACLs. If unset, it is off."""
    tables: Tables | None = None
    """A worker that writes topics to Apache Iceberg tables. The topic config automq.table.topic.enable selects the topics.

    If unset, no worker runs, and existing tables stay. A change restarts no broker.
    """
    backup: Backup | None = None
    """Scheduled backups, which a CronJob takes.

    Removing it keeps the existing backups. A change restarts no broker.
    """
    restore: Restore | None = None
    """Creates the cluster from a restore point or a backup, before any broker starts. The prefix in `storage` must be empty.

    It can be set only in a new resource. Delete the PVCs of an earlier cluster with the same name first.
    """
    autoscaling: Autoscaling = Autoscaling()
    """How the number of brokers is determined."""
    failover: Failover = Failover()
    """How the operator recovers a failed broker."""
    disruption: Disruption = Disruption()
    """How the operator reacts to nodes that are about to be removed."""
    monitoring: Monitoring = Monitoring()
    """The PodMonitor through which Prometheus discovers the brokers."""
    maintenance_windows: Annotated[list[MaintenanceWindow], Field(max_length=20)] = []
    """Time windows in which a rolling restart may start, whether for a new image, new settings or on request. If empty, it
    may start at any time.

    A rolling restart that has started runs to completion. Failover, drains and scaling do not wait for a window.
    """
    deletion_policy: Literal["Retain", "Delete"] = "Retain"
    """What happens to the WAL volumes and to a generated CA when the resource is deleted.

    Retain keeps them. Delete removes the CA and the volumes whose records are all known to be in the bucket. The bucket
    and the internal Secret always stay.
    """
    paused: bool = False
    """If true, the operator changes nothing but still updates the status."""

    def registry_listener(self) -> Listener | None:
        """Return the listener whose TLS and authentication the schema registry uses; None if the registry is off."""
        registry = self.schema_registry
        if registry is None or not registry.enabled:
            return None
        return next((each for each in self.listeners if registry.listener in (None, each.name)), None)

    def of_second_pool(self) -> Self:
        """Return the spec in which brokers, wal and autoscaling describe the second pool."""
        pool = self.second_pool
        assert pool is not None
        template = self.brokers.template.model_copy(
            update=pool.model_dump(include={"node_selector", "tolerations"}, exclude_none=True)
        )
        resources = self.brokers.resources if pool.resources is None else pool.resources
        brokers = self.brokers.model_copy(
            update={"replicas": pool.replicas, "resources": resources, "template": template}
        )
        return self.model_copy(update={"brokers": brokers, "wal": pool.wal, "autoscaling": pool.autoscaling})

    model_config = with_rules(
        (
            "self.brokers.replicas > 0 || "
            "(self.autoscaling.mode == 'External' && has(self.secondPool) && self.secondPool.replicas > 0)",
            "brokers.replicas can be 0 only in autoscaling mode External, and while secondPool has brokers",
        ),
        (
            "!has(self.secondPool) || self.secondPool.wal.type != self.wal.type",
            "secondPool.wal.type must differ from wal.type: one pool has EBS and the other S3",
        ),
        (
            "self.autoscaling.mode == 'Watermark' || self.brokers.replicas == 0 || "
            "(self.autoscaling.minReplicas <= self.brokers.replicas && "
            "self.brokers.replicas <= self.autoscaling.maxReplicas)",
            "brokers.replicas is outside autoscaling.minReplicas and maxReplicas",
        ),
        (
            "self.autoscaling.mode != 'Watermark' || oldSelf.autoscaling.mode != 'Watermark' || "
            "self.brokers.replicas == oldSelf.brokers.replicas",
            "in autoscaling mode Watermark the operator decides how many brokers run; choose mode External "
            "to scale manually",
        ),
        (
            "(size(self.zones) == 0) == (size(oldSelf.zones) == 0)",
            "zones cannot be changed from empty to non-empty or back: brokers keep their zones",
        ),
        (
            "!has(self.restore) || has(oldSelf.restore)",
            "restore cannot be added to an existing cluster: create a new AutoMQCluster with an empty prefix",
        ),
        (
            "self.listeners.all(a, self.listeners.all(b, a.name == b.name || a.port != b.port))",
            "two listeners have the same port",
        ),
        (
            "!has(self.relay) || !self.relay.enabled || size(self.zones) >= 2",
            "relay needs at least two zones",
        ),
        (
            "!has(self.relay) || !self.relay.enabled || self.listeners.exists(l, l.type == 'Internal')",
            "relay needs a listener of type Internal: external clients cannot reach a relay",
        ),
        (
            "!has(self.relay) || !self.relay.enabled || "
            "self.listeners.all(l, !(l.port in [9645, 9646]) && (l.port < 20000 || l.port > 27999))",
            "ports 9645, 9646 and 20000 to 27999 are reserved for the relay; give the listener another port",
        ),
        (
            "!has(self.schemaRegistry) || !self.schemaRegistry.enabled || self.listeners.all(l, l.port != 8081)",
            "port 8081 is reserved for the schema registry; give the listener another port",
        ),
        (
            "!has(self.schemaRegistry) || !has(self.schemaRegistry.listener) || "
            "self.listeners.exists(l, l.name == self.schemaRegistry.listener)",
            "schemaRegistry.listener names no listener",
        ),
        (
            "has(self.storage.s3) || !(has(self.wal.s3) || (has(self.secondPool) && has(self.secondPool.wal.s3)) || "
            "(has(self.relay) && has(self.relay.s3)))",
            "wal.s3 and relay.s3 need storage.s3; with another store, WALs and relays use the data bucket",
        ),
        # A stored cluster without ACLs stays valid. On `security` itself, this rule would reject the stored `{}`.
        (
            "has(self.security.authorization) || "
            "(has(self.security.disableAuthorization) && self.security.disableAuthorization) || "
            "(oldSelf.hasValue() && !has(oldSelf.value().security.authorization))",
            "the cluster would have no ACLs: set security.authorization to {}, or security.disableAuthorization to true",
        ),
        (
            "!self.listeners.exists(l, l.tls) || (has(self.security) && has(self.security.tls))",
            "a listener has tls: true, but security.tls names no certificate; `tls: {generated: {}}` is enough",
        ),
        (
            "!self.listeners.exists(l, has(l.authentication) && 'OAuth' in l.authentication) || "
            "(has(self.security) && has(self.security.oauth))",
            "a listener has authentication OAuth, but security.oauth names no issuer",
        ),
        (
            "!self.listeners.exists(l, has(l.authentication) && 'ServiceAccount' in l.authentication) || "
            "(has(self.security) && has(self.security.authorization))",
            "authentication ServiceAccount needs security.authorization: without ACLs every pod could do everything",
        ),
        (
            "!has(self.applicationNamespaces) || size(self.applicationNamespaces) == 0 || "
            "(has(self.security) && has(self.security.authorization))",
            "applicationNamespaces needs security.authorization: without ACLs every user can read every topic",
        ),
    )
