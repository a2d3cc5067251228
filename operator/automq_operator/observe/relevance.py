"""Filters watch events of Nodes, PVs and VolumeAttachments, so that only a cluster's own ones trigger its reconcile."""

from automq_operator import kube, names
from automq_operator.kube import Kind, Object
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.volumes.attachments import volume_of
from automq_operator.observe.world import hosts_in_use


class UsedObjects:
    """Remembers the nodes and PVs that a cluster uses, so that watch events about other ones trigger no reconcile.

    It holds those of the last snapshot. A pod or PVC event announces any new one.
    """

    def __init__(self, namespace: str) -> None:
        self._namespace = namespace
        self._hosts: frozenset[str] = frozenset()
        self._volumes: frozenset[str] = frozenset()

    def note(self, snapshot: Snapshot) -> None:
        """Update from a snapshot.

        Out-of-service nodes concern every cluster, because each reports those that are Ready again.
        """
        tainted = {each["metadata"]["name"] for each in snapshot.nodes or () if _is_tainted(each)}
        self._hosts = hosts_in_use(snapshot) | tainted
        self._volumes = frozenset(each["spec"].get("volumeName", "") for each in snapshot.claims) - {""}

    def concerns(self, kind: Kind, obj: Object) -> bool:
        """Whether this object concerns the cluster.

        PVs match by their PVC's namespace, as they matter before and after binding.
        """
        if kind is kube.VOLUME:
            return (obj["spec"].get("claimRef") or {}).get("namespace") == self._namespace
        if kind is kube.ATTACHMENT:
            return volume_of(obj) in self._volumes or obj["spec"]["nodeName"] in self._hosts
        return obj["metadata"]["name"] in self._hosts


def _is_tainted(node: Object) -> bool:
    return any(each["key"] == names.OUT_OF_SERVICE for each in node.get("spec", {}).get("taints") or ())
