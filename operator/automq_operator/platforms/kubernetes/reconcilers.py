"""Routes watch events to the reconcilers of clusters, topics and users, and starts those reconcilers on demand."""

from collections.abc import Callable

from automq_operator import kube, names
from automq_operator.entities.reconciler import EntityReconciler
from automq_operator.kube import Kind, Object
from automq_operator.observe.api.autoscalers import target_of
from automq_operator.observe.nodes.nodes import matters
from automq_operator.platforms.kubernetes.reconciler import Reconciler
from automq_operator.platforms.kubernetes.workers import Workers
from automq_operator.report import metrics


class Reconcilers(Workers[Reconciler]):
    """The running cluster reconcilers, one for each AutoMQCluster."""

    def __init__(self, make: Callable[[str, str], Reconciler]) -> None:
        super().__init__(make, "reconciler")

    def counted(self, count: int) -> None:
        """See Workers."""
        metrics.CLUSTERS.set(count)

    def on_change(self, kind: Kind, obj: Object, before: Object | None) -> None:
        """See Workers."""
        metadata = obj["metadata"]
        if kind in kube.ENTITY_KINDS and not names.is_part_of_cluster(obj):
            return
        if kind is kube.CLUSTER:
            # This includes a deletion: the reconciler then finds no resource and exits.
            self.seen(str(metadata.get("namespace")), str(metadata["name"]))
            return
        if kind is kube.AUTOSCALER:
            # An autoscaler's status changes every few seconds and does not matter here.
            target = target_of(obj)
            if target is not None and (before is None or before["spec"] != obj["spec"]):
                self.changed(*target)
            return
        if kind.is_namespaced:
            self.changed(str(metadata.get("namespace")), str(metadata.get("labels", {}).get(names.INSTANCE_LABEL)))
        elif before is None or matters(obj) != matters(before):
            # COST: thousands of nodes and volumes change constantly, and each reconcile iterates over all of them.
            self.some_changed(lambda each: each.is_about(kind, obj))


class EntityReconcilers(Workers[EntityReconciler]):
    """Runs one reconciler for each cluster that AutoMQTopics or AutoMQUsers refer to, even if that cluster is missing.

    The cluster name "" collects resources without the label, which may still have our finalizer. The reconciler of a
    cluster without resources exits once its cleanup is done.
    """

    def __init__(self, kind: Kind, make: Callable[[str, str], EntityReconciler]) -> None:
        super().__init__(make, kind.plural)
        self._kind = kind

    def on_change(self, kind: Kind, obj: Object, before: Object | None) -> None:
        """See Workers. The operator's own writes to a resource wake no reconciler."""
        if kind is kube.CONFIG_MAP and names.CA_KEY in (obj.get("data") or {}):
            # The users' Secrets contain copies of the CA certificates that clients trust.
            self.changed(str(obj["metadata"].get("namespace")), names.cluster_of(obj))
            return
        if before is not None and _reconcile_inputs(before) == _reconcile_inputs(obj):
            return
        if kind is kube.CLUSTER:
            # Start even without resources, because the last one may have been deleted while no operator ran.
            self.seen(str(obj["metadata"].get("namespace")), str(obj["metadata"]["name"]))
        elif kind is self._kind:
            for each in (obj, before or obj):
                self.seen(*names.cluster_named_by(each))


def _reconcile_inputs(obj: Object) -> tuple[object, ...]:
    metadata, status = obj["metadata"], obj.get("status") or {}
    return (
        metadata["uid"],
        metadata.get("generation"),
        "deletionTimestamp" in metadata,
        names.cluster_named_by(obj),
        *map((metadata.get("annotations") or {}).get, names.PASSWORD_REQUESTS),
        status.get("clusterId"),
        status.get("listeners"),
        status.get("restore", {}).get("holds"),
    )
