"""The resource mistakenly names another store with an empty bucket of the same name.

The status says so, and a correction heals it.
"""

import time

import pytest

from e2e.aws.endpoints import EC2, S3, client
from e2e.cluster import waiting
from e2e.cluster.kubectl import Kubectl
from e2e.cluster.layout import REGION
from e2e.conftest import Figure, Orders
from e2e.support import budgets
from e2e.support.brokers import condition, has_ready, status
from e2e.support.load import LoadOn
from e2e.support.log_in_bucket import LOG_IN_BUCKET

pytestmark = pytest.mark.usefixtures("machines", "operator")

OTHER_STORE = EC2
"""The second store: moto also serves S3."""


def test_a_broker_refuses_an_empty_bucket_and_is_back_after_the_correction(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    clients = load(orders(**LOG_IN_BUCKET))
    assert mispoint(kubectl) == "NotInBucket"
    s3 = kubectl.get("amq", "orders")["spec"]["storage"]["s3"]
    assert not client("s3", OTHER_STORE).list_objects_v2(Bucket=s3["bucket"], Prefix=f"{s3['prefix']}/meta/")[
        "KeyCount"
    ]
    figure(
        "endpoint of an empty bucket corrected -> three brokers are healthy", correct(kubectl), most=budgets.CORRECTED
    )
    clients.judge()


def mispoint(kubectl: Kubectl) -> str:
    """Point the resource at the other store once brokers know their cluster id. Return the resulting condition's reason."""
    waiting.until(lambda: status(kubectl).get("clusterId"), "the cluster id is known", seconds=budgets.SET)
    store, name = client("s3", OTHER_STORE), kubectl.get("amq", "orders")["spec"]["storage"]["s3"]["bucket"]
    if name not in [each["Name"] for each in store.list_buckets()["Buckets"]]:
        store.create_bucket(Bucket=name, CreateBucketConfiguration={"LocationConstraint": REGION})
    kubectl.patch("amq", "orders", {"spec": {"storage": {"s3": {"endpoint": OTHER_STORE}}}})
    kubectl.wait("amq/orders", "condition=ClusterIdMismatch", seconds=budgets.CLUSTER_READY)
    return str(next(each["reason"] for each in status(kubectl)["conditions"] if each["type"] == "ClusterIdMismatch"))


def correct(kubectl: Kubectl) -> float:
    """Point the resource at the right store again. Return the seconds until the original cluster is healthy."""
    known, began = status(kubectl)["clusterId"], time.monotonic()
    kubectl.patch("amq", "orders", {"spec": {"storage": {"s3": {"endpoint": S3}}}})
    waiting.until(lambda: has_ready(kubectl, 3), "three brokers are healthy", seconds=budgets.CORRECTED)
    assert (status(kubectl)["clusterId"], condition(kubectl, "ClusterIdMismatch")) == (known, "")
    return time.monotonic() - began
