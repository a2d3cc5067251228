"""Resources: invalid ones are refused with a reason, deleted ones stop gracefully, and recreated ones find their data."""

import json
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from e2e.cluster import waiting
from e2e.cluster.kubectl import Kubectl, KubectlError, Manifest
from e2e.conftest import Figure, Orders, merged
from e2e.support import budgets
from e2e.support.brokers import condition, has_ready, scale, status
from e2e.support.load import LoadOn
from e2e.support.log_in_bucket import LOG_IN_BUCKET

pytestmark = pytest.mark.usefixtures("operator")

Change = dict[str, Any]

NEVER: dict[str, tuple[Change, str]] = {
    "a missing bucket": ({"storage": {"s3": None}}, "storage needs exactly one of s3, azure and gcs"),
    "a field that there is not": ({"brokers": {"count": 3}}, 'unknown field "spec.brokers.count"'),
    "no brokers": ({"brokers": {"replicas": 0}}, "brokers.replicas can be 0 only"),
    "more brokers than allowed": ({"autoscaling": {"maxReplicas": 2}}, "outside autoscaling.minReplicas and maxRep"),
    "bounds the wrong way round": (
        {"autoscaling": {"minReplicas": 3, "maxReplicas": 2}},
        "minReplicas is above maxReplicas",
    ),
    "watermarks too near": (
        {"autoscaling": {"mode": "Watermark", "highWatermark": 0.5, "lowWatermark": 0.4}},
        "each scale-in would be followed by a scale-out",
    ),
    "a setting of the operator's": ({"brokers": {"config": {"node.id": "7"}}}, "a setting that the operator manages"),
    "the same as a number": ({"brokers": {"config": {"node.id": 7}}}, "a setting that the operator manages"),
    "a port of the brokers'": ({"listeners": [{"name": "plain", "port": 9091}]}, "are reserved"),
    "one port twice": ({"listeners": [{"name": "one"}, {"name": "two"}]}, "two listeners have the same port"),
    "TLS without a certificate": ({"listeners": [{"name": "plain", "tls": True}]}, "security.tls names no certificate"),
    "a node port without names": (
        {"listeners": [{"name": "outside", "type": "NodePort", "port": 9094}]},
        "needs advertised.hostTemplate",
    ),
    "an external listener without a login": (
        {"listeners": [{"name": "outside", "type": "LoadBalancer"}]},
        "an external listener needs authentication",
    ),
    "no ACLs without saying so": ({"security": {"disableAuthorization": False}}, "would have no ACLs"),
    "a mistyped placeholder": (
        {"listeners": [{"name": "outside", "type": "NodePort", "advertised": {"hostTemplate": "b{nodeid}.invalid"}}]},
        "hostTemplate gives no host name",
    ),
    "an amount that is none": (
        {"brokers": {"resources": {"limits": {"memory": "1GB"}}}},
        "spec.brokers.resources.limits.memory in body should match",
    ),
    "a log of an unknown kind": ({"wal": {"type": "Tape"}}, 'Unsupported value: "Tape"'),
}
LATER: dict[str, tuple[Change, str]] = {
    "another bucket": ({"storage": {"s3": {"bucket": "another"}}}, "storage.s3.bucket cannot be changed"),
    "another prefix": ({"storage": {"s3": {"prefix": "another"}}}, "storage.s3.prefix cannot be changed"),
    "a smaller volume": ({"wal": {"size": "1Gi"}}, "wal.size may only grow"),
    "another class": ({"wal": {"storageClassName": "another"}}, "wal.storageClassName cannot be changed"),
    "a raw device": ({"wal": {"volumeMode": "Block"}}, "wal.volumeMode cannot be changed"),
    "no zones any more": ({"zones": []}, "zones cannot be changed from empty to non-empty"),
}
"""Changes that are refused on an existing resource."""


def test_invalid_resource_is_refused_with_its_reason(kubectl: Kubectl, orders_manifest: Manifest) -> None:
    for what, (change, reason) in NEVER.items():
        spec = merged(orders_manifest["spec"], change)
        assert reason in refusal(kubectl, {**orders_manifest, "spec": spec}), what
    assert kubectl.list("amq") == []


def test_broker_settings_may_be_numbers_and_booleans(kubectl: Kubectl, orders_manifest: Manifest) -> None:
    config = {"num.partitions": 6, "auto.create.topics.enable": False, "log.cleaner.min.cleanable.ratio": 0.25}
    manifest = {**orders_manifest, "spec": merged(orders_manifest["spec"], {"brokers": {"config": config}})}
    stored = kubectl.run("create", "--dry-run=server", "-o", "json", "-f", "-", stdin=json.dumps(manifest))
    assert json.loads(stored)["spec"]["brokers"]["config"].items() >= config.items()


LIMITS = """
apiVersion: v1
kind: LimitRange
metadata: {name: small}
spec: {limits: [{type: Container, max: {cpu: "1"}}]}
"""


def test_setup_mistakes_show_in_the_cluster_list_and_can_be_corrected(
    kubectl: Kubectl, orders_manifest: Manifest
) -> None:
    def is_told(reason: str, message: str) -> bool:
        return reason in kubectl.run("get", "amq", "orders") and message in kubectl.run("get", "amq", "-o", "wide")

    def has(reason: str, message: str) -> None:
        waiting.until(lambda: is_told(reason, message), f"{reason} is reported", seconds=90)

    small = {"requests": {"cpu": "100m", "memory": "256Mi"}, "limits": {"cpu": "1", "memory": "512Mi"}}
    large = small | {"limits": {"cpu": "2", "memory": "512Mi"}}
    wrong = {"zones": [], "brokers": {"replicas": 1, "resources": large}, "wal": {"storageClassName": "nowhere"}}
    wrong["storage"] = {"s3": {"credentialsSecret": {"name": "missing"}}}
    kubectl.apply(LIMITS)
    kubectl.apply({**orders_manifest, "spec": merged(orders_manifest["spec"], wrong)})
    has("FailedCreate", "maximum cpu usage per Container is 1")
    kubectl.patch("amq", "orders", {"spec": {"brokers": {"resources": small}}})
    has("ProvisioningFailed", '"nowhere" not found')
    kubectl.run("delete", "amq", "orders", seconds=budgets.CLUSTER_ENDED)
    assert kubectl.list("pvc") == []

    right = {"wal": {"storageClassName": orders_manifest["spec"]["wal"]["storageClassName"]}}
    kubectl.apply(
        {
            **orders_manifest,
            "spec": merged(merged(orders_manifest["spec"], wrong), {**right, "brokers": {"resources": small}}),
        }
    )
    has("FailedMount", 'secret "missing" not found')
    kubectl.patch("amq", "orders", {"spec": {"storage": orders_manifest["spec"]["storage"]}})
    kubectl.wait("amq/orders", "condition=Ready", seconds=budgets.CLUSTER_READY)


def test_forbidden_change_is_refused_with_its_reason(kubectl: Kubectl, orders_manifest: Manifest) -> None:
    spec = merged(orders_manifest["spec"], {"paused": True})
    kubectl.apply({**orders_manifest, "spec": spec})
    for what, (change, reason) in LATER.items():
        assert reason in refusal(kubectl, {**orders_manifest, "spec": merged(spec, change)}), what
    kubectl.patch("amq", "orders", {"spec": {"autoscaling": {"mode": "Watermark", "minReplicas": 3}}})
    with pytest.raises(KubectlError, match="in autoscaling mode Watermark the operator decides"):
        kubectl.run("scale", "amq/orders", "--replicas=5")


def test_a_bucket_belongs_to_the_resource_that_had_it_first(kubectl: Kubectl, orders_manifest: Manifest) -> None:
    kubectl.apply({**orders_manifest, "spec": merged(orders_manifest["spec"], {"paused": True})})
    waiting.until(lambda: condition(kubectl, "ReconciliationPaused") == "True", "orders is seen", seconds=20)
    time.sleep(1.0)  # creation timestamps have a resolution of one second
    kubectl.apply({**orders_manifest, "metadata": {"name": "copy"}})
    kubectl.wait("amq/copy", "condition=ReconciliationPaused", seconds=20)
    reported = {one["type"]: one for one in kubectl.get("amq", "copy")["status"]["conditions"]}
    assert "/orders, which is older" in reported["ReconciliationPaused"]["message"]
    assert kubectl.list("statefulsets") == []


def test_invalid_resource_of_an_older_crd_is_reported_and_its_neighbour_reconciled(
    kubectl: Kubectl, cluster: Kubectl, orders: Orders, orders_manifest: Manifest, figure: Figure
) -> None:
    orders()
    change = {"brokers": {"resources": {"limits": {"memory": "1GB"}}}, "storage": {"s3": {"prefix": "nonsense"}}}
    nonsense = {**orders_manifest, "metadata": {"name": "nonsense"}, "spec": merged(orders_manifest["spec"], change)}
    with older_definition(cluster):
        waiting.until(lambda: refusal(kubectl, nonsense) == "", "the API server takes it", seconds=20)
    began = time.monotonic()
    kubectl.wait("amq/nonsense", "condition=ReconciliationFailed", seconds=20)
    figure("resource of nonsense -> it says so", time.monotonic() - began)
    reported = {one["type"]: one for one in kubectl.get("amq", "nonsense")["status"]["conditions"]}
    assert "limits.memory: '1GB' is not a Kubernetes quantity" in reported["ReconciliationFailed"]["message"]

    scale(kubectl, 4)
    (operator,) = kubectl.list("pods", "--selector=app.kubernetes.io/name=automq-operator")
    assert operator["status"]["containerStatuses"][0]["restartCount"] == 0
    kubectl.patch("amq", "nonsense", {"spec": {"paused": True, "brokers": {"resources": {"limits": {"memory": "1G"}}}}})
    kubectl.wait("amq/nonsense", "condition=ReconciliationPaused", seconds=20)
    left = {one["type"] for one in kubectl.get("amq", "nonsense")["status"]["conditions"]}
    assert "ReconciliationFailed" not in left


@contextmanager
def older_definition(cluster: Kubectl) -> Iterator[None]:
    """Install a CRD that does not validate quantities, as older releases had."""
    name = "automqclusters.automq.io"
    path = "/spec/versions/1/schema/openAPIV3Schema/properties/spec/properties/brokers/properties/resources/properties"
    amounts: Any = cluster.get("crd", name)
    for key in path.split("/")[1:]:
        amounts = amounts[int(key) if key.isdigit() else key]

    def change(operation: Change) -> None:
        cluster.run("patch", "crd", name, "--type=json", f"--patch={json.dumps([operation | {'path': path}])}")

    change({"op": "remove"})
    try:
        yield
    finally:
        change({"op": "add", "value": amounts})


@pytest.mark.parametrize(("policy", "left"), [("Delete", 0), ("Retain", 3)])
@pytest.mark.usefixtures("machines")
def test_deleted_cluster_stops_gracefully_and_its_volumes_follow_the_policy(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure, policy: str, left: int
) -> None:
    clients = load(orders(deletionPolicy=policy))
    clients.judge()
    began = time.monotonic()
    kubectl.run("delete", "amq", "orders", seconds=budgets.CLUSTER_ENDED)
    figure(f"deleted with policy {policy} -> gone", time.monotonic() - began, most=budgets.CLUSTER_ENDED)
    waiting.until(lambda: len(kubectl.list("pvc")) == left, f"{left} volumes are left", seconds=30)
    waiting.until(lambda: kubectl.list("statefulsets") == [], "its parts are gone", seconds=30)
    assert bool(kubectl.list("events", "--field-selector=reason=VolumeKept")) == bool(left)


@pytest.mark.parametrize("wal", [{}, LOG_IN_BUCKET], ids=["volumes", "S3"])
@pytest.mark.parametrize("policy", ["Retain", "Delete"])
@pytest.mark.usefixtures("machines")
def test_recreated_resource_finds_its_data_and_its_clients_continue(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure, policy: str, wal: dict[str, Any]
) -> None:
    spec = wal | {"deletionPolicy": policy}
    clients = load(orders(**spec))
    cluster = status(kubectl)["clusterId"]
    kubectl.run("delete", "amq", "orders", seconds=budgets.CLUSTER_ENDED)
    began = time.monotonic()
    orders(**spec, ready_s=budgets.RECREATED_READY)
    assert status(kubectl)["clusterId"] == cluster
    figure("made again -> everything is writable", clients.writable_after(began, seconds=120))
    waiting.until(lambda: has_ready(kubectl, 3), "three brokers are healthy", seconds=budgets.CLUSTER_READY)
    clients.judge()


def test_autoscaler_beyond_the_resources_maximum_is_reported(
    kubectl: Kubectl, orders: Orders, manifest: Callable[..., str]
) -> None:
    orders(autoscaling={"maxReplicas": 3})
    kubectl.apply(manifest("autoscaler"))
    waiting.until(lambda: condition(kubectl, "ScalingLimited") == "True", "it is reported", seconds=60)
    reported = next(one for one in status(kubectl)["conditions"] if one["type"] == "ScalingLimited")
    assert reported["reason"] == "AutoscalerBounds"
    assert "HorizontalPodAutoscaler orders may ask for 3 to 4 brokers" in reported["message"]
    kubectl.patch("hpa", "orders", {"spec": {"maxReplicas": 3}})
    waiting.until(lambda: condition(kubectl, "ScalingLimited") == "False", "nothing is limited", seconds=60)


def refusal(kubectl: Kubectl, manifest: Manifest) -> str:
    """Return the API server's reason for refusing the manifest, or '' if it is accepted."""
    try:
        kubectl.apply(manifest)
    except KubectlError as error:
        return str(error)
    return ""
