"""Remembers an AutoMQCluster's Kafka cluster id, so that brokers do not start a new cluster in an empty bucket.

The id is learned from the first response, kept in the status, and given to starting brokers.

A broker with a new WAL creates a new cluster in an empty bucket, unless it is configured to expect an id.
"""

from typing import Final

from automq_operator import names
from automq_operator.kube import Object
from automq_operator.manifests.cluster import Cluster
from automq_operator.manifests.config import CLUSTER_ID
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.pods.containers import last_line, was_ready_since_its_end

_OF_THE_BUCKET: Final = "the bucket prefix"
"""Part of a broker's last log line about a bucket that lacks the expected cluster."""


def binding_id(snapshot: Snapshot, cluster: Cluster) -> str:
    """Return the id that brokers must have; "" if it is not known yet, was given up, or the spec sets its own."""
    known = str((snapshot.resource.get("status") or {}).get("clusterId", ""))
    is_free = snapshot.annotation(names.FORGET_CLUSTER) == known or CLUSTER_ID in cluster.spec.brokers.config
    return "" if is_free else known


def mismatch(snapshot: Snapshot, cluster: Cluster) -> str:
    """Return the evidence that the bucket holds another cluster, as "Reason: message"; "" if there is none."""
    known = binding_id(snapshot, cluster)
    if not known:
        return ""
    remedy = (
        "Correct spec.storage or restore the bucket's objects; to give that cluster up, annotate the resource with "
        f"{names.FORGET_CLUSTER}={known}"
    )
    if snapshot.astray:
        node_id, other = min(snapshot.astray.items())
        seen = f"broker {node_id} serves cluster {other} in place of {known}"
        return f"{names.ANOTHER_CLUSTER}: {seen}. {remedy}"
    if refusing := next((each for each in snapshot.pods if _misses_cluster(each, known)), None):
        return f"NotInBucket: {refusing['metadata']['name']} does not find cluster {known} in the bucket. {remedy}"
    return ""


def _misses_cluster(pod: Object, cluster_id: str) -> bool:
    line = last_line(pod)
    return _OF_THE_BUCKET in line and cluster_id in line and not was_ready_since_its_end(pod)
