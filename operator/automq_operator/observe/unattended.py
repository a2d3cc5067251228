"""Determines which pods and volumes an unattended failover may take from a node whose Lease is stale.

This needs an exclusive volume (observe.volumes.exclusive), so nothing here affects safety. The rules only avoid the
restart of a broker that is healthy.
"""

from collections.abc import Mapping
from uuid import UUID

from automq_broker.contract import admin

from automq_operator.broker_api import Metadata
from automq_operator.kube import Object
from automq_operator.manifests.cluster import Cluster
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.fields import is_ready, node_name, seconds
from automq_operator.observe.nodes.leases import only_looks_ready
from automq_operator.observe.pods.brokers import node_id_of
from automq_operator.observe.volumes.attachments import volume_of
from automq_operator.observe.volumes.exclusive import is_exclusive
from automq_operator.world import Proof


def is_unattended(snapshot: Snapshot, cluster: Cluster) -> bool:
    """Whether the cluster has unattended failover of volumes, and the operator may read the objects that this needs."""
    is_readable = None not in (snapshot.nodes, snapshot.volumes, snapshot.attachments)
    return cluster.spec.failover.unattended and cluster.disk_pool is not None and is_readable


def hosts_to_check(snapshot: Snapshot, cluster: Cluster, metadata: Metadata | None) -> dict[str, bool]:
    """Return the nodes whose Lease matters now, and for each whether there is another sign of its failure.

    They are the nodes of adopters and blockers, and of the pods and volumes of brokers that are not active.
    """
    if not is_unattended(snapshot, cluster):
        return {}
    statuses = {each.node_id: each.status for each in (metadata.brokers if metadata else ())}
    idle = {volume for node_id, volume in _bound(snapshot).items() if statuses.get(node_id) != "ACTIVE"}
    found = {node_name(each): False for each in snapshot.attachments or () if volume_of(each) in idle}
    for pod in snapshot.pods:
        node_id, host = node_id_of(pod), node_name(pod)
        status = None if node_id is None else statuses.get(node_id)
        if host and status is not admin.BrokerStatus.ACTIVE:
            is_missed = status in (admin.BrokerStatus.FENCED, admin.BrokerStatus.RESCUING) and is_ready(pod)
            found[host] = found.get(host, False) or is_missed
    return found | {node_name(each): True for each in snapshot.blockers}


def last_created_at(snapshot: Snapshot) -> float:
    """Return the creation time of the newest pod, such as an adopter. The API server's clock has passed it."""
    return max((seconds(each["metadata"].get("creationTimestamp")) for each in snapshot.pods), default=0.0)


def _bound(snapshot: Snapshot) -> dict[int, str]:
    """Return the name of each broker's PV."""
    found = ((each["metadata"]["name"].rpartition("-")[2], each["spec"].get("volumeName")) for each in snapshot.claims)
    return {int(number): volume for number, volume in found if number.isdigit() and volume}


def _is_deleted(obj: Object) -> bool:
    return "deletionTimestamp" in obj["metadata"]


class HostProofs:
    """Gives the proofs about nodes that apply to one broker's pod, adopter or volume, by node name.

    The cloud provider's proofs apply to all. A stale Lease applies only if the broker can lose nothing by it.
    """

    def __init__(self, snapshot: Snapshot, metadata: Metadata | None) -> None:
        self._snapshot = snapshot
        self._is_known = metadata is not None
        self._brokers = {each.node_id: each for each in (metadata.brokers if metadata else ())}
        self._is_deleting = _is_deleted(snapshot.resource)
        self._exclusive: set[int] = set()
        if snapshot.stale_leases:
            # SAFETY: a deleted PVC or PV would disappear with the pod that uses it.
            kept = {each["spec"].get("volumeName") for each in snapshot.claims if not _is_deleted(each)}
            exclusive = (each for each in snapshot.volumes or () if is_exclusive(each) and not _is_deleted(each))
            volumes = kept & {each["metadata"]["name"] for each in exclusive}
            self._exclusive = {node_id for node_id, volume in _bound(snapshot).items() if volume in volumes}

    def for_pod(self, node_id: int) -> Mapping[str, Proof]:
        """Return the proofs for a broker's pod. A broker that has an epoch keeps its pod until the takeover is granted."""
        broker = self._brokers.get(node_id)
        if broker is None:
            return self._with_leases(node_id, applies=self._is_known or self._is_deleting or self._is_only_node_lost())
        is_revoked = broker.status in (admin.BrokerStatus.RESCUING, admin.BrokerStatus.STOPPED)
        is_silent = broker.status is not admin.BrokerStatus.ACTIVE
        return self._with_leases(node_id, applies=is_revoked or (is_silent and self._is_deleting))

    def for_adopter(self, node_id: int) -> Mapping[str, Proof]:
        """Return the proofs for the adopter of a broker. Its uploads are kept, so another adopter can continue."""
        return self._with_leases(node_id, applies=True)

    def for_attachment(self, node_id: int) -> Mapping[str, Proof]:
        """Return the proofs for a volume that is still attached although its pod is gone.

        A cluster's deletion does not wait for such a volume, which Kubernetes detaches later.
        """
        broker = self._brokers.get(node_id)
        is_active = broker is not None and broker.status is admin.BrokerStatus.ACTIVE
        return self._with_leases(node_id, applies=not is_active and not self._is_deleting)

    def _with_leases(self, node_id: int, *, applies: bool) -> Mapping[str, Proof]:
        broker = self._brokers.get(node_id)
        # After `accept-wal-loss` no partition waits, and an administrator may want to export the volume's records.
        is_given_up = broker is not None and broker.volume_uuid == UUID(int=0)
        if not applies or is_given_up or node_id not in self._exclusive:
            return self._snapshot.proofs
        return dict.fromkeys(self._snapshot.stale_leases, Proof.LEASE_STALE) | dict(self._snapshot.proofs)

    def _is_only_node_lost(self) -> bool:
        """Whether all brokers were on one node, which Kubernetes has marked NotReady. No controller can fence them then.

        If brokers on several nodes are all silent, it is more likely that the operator is cut off.
        """
        hosts = {node_name(each) for each in self._snapshot.pods if node_id_of(each) is not None} - {""}
        nodes = (each for each in self._snapshot.nodes or () if each["metadata"]["name"] in hosts)
        return len(hosts) == 1 and not any(map(only_looks_ready, nodes))
