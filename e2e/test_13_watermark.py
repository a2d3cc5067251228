"""Autoscaling under load, by the operator's watermarks and by a HorizontalPodAutoscaler."""

import time
from collections.abc import Callable
from typing import Any

import pytest

from e2e.cluster import waiting
from e2e.cluster.kubectl import Kubectl
from e2e.conftest import Figure, Orders
from e2e.support import budgets
from e2e.support.brokers import brokers, has_ready, id_of, status
from e2e.support.custom_metrics import custom_metrics
from e2e.support.load import LoadOn

pytestmark = pytest.mark.usefixtures("machines", "operator")

WATERMARK: dict[str, Any] = {
    "mode": "Watermark",
    "minReplicas": 3,
    "maxReplicas": 4,
    "networkBaselineMbps": 4,
    "windows": {"scaleInSeconds": 60, "pauseAfterScaleInSeconds": 60},
}
"""A network so slow that the clients can fill it; they move about 1 megabit per second through each of three brokers."""
PRESSING_RATE = 1500.0
CPU_BOUND: dict[str, Any] = {
    "brokers": {
        "replicas": 2,
        "resources": {"requests": {"memory": "1Gi"}, "limits": {"cpu": "100m", "memory": "1Gi"}},
    },
    "autoscaling": {
        "mode": "Watermark",
        "minReplicas": 2,
        "maxReplicas": 3,
        "networkBaselineMbps": 781,
        "windows": {"scaleOutSeconds": 30, "scaleInSeconds": 60, "pauseAfterScaleInSeconds": 60},
    },
}
"""Brokers with a tenth of a core each, and the network of an m6i.large."""
SMALL_BATCH_RATE = 1500.0
HELD_SECONDS = 180
"""Three times the window and the pause of a scale-in."""
FORGET_STATUS = '[{"op": "replace", "path": "/status", "value": {}}]'


def test_a_cluster_grows_above_the_high_mark_and_shrinks_below_the_low_one(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    clients = load(orders(autoscaling=WATERMARK))
    before = set(brokers(kubectl))
    clients.press(PRESSING_RATE)
    began = time.monotonic()
    waiting.until(lambda: wanted(kubectl) == 4, "a fourth broker is wanted", seconds=budgets.WATERMARK_SHARE)
    figure("high mark crossed -> more brokers are wanted", time.monotonic() - began)
    waiting.until(lambda: share(kubectl, before) >= 3, "the new broker has its share", seconds=budgets.WATERMARK_SHARE)
    took = time.monotonic() - began
    figure("high mark crossed -> the new broker carries its share", took, most=budgets.WATERMARK_SHARE)

    # As after a restore from a backup: the broker count is recovered from the StatefulSets.
    kubectl.run("patch", "amq", "orders", "--subresource=status", "--type=json", "-p", FORGET_STATUS)
    waiting.until(lambda: wanted(kubectl) is not None, "the status is back", seconds=budgets.WATERMARK_SHARE)
    assert wanted(kubectl) == 4

    clients.ease()
    began = time.monotonic()
    waiting.until(lambda: wanted(kubectl) == 3, "three brokers are wanted", seconds=budgets.WATERMARK_IN)
    waiting.until(lambda: has_ready(kubectl, 3), "three brokers are left", seconds=budgets.SCALED)
    figure("low mark crossed -> three brokers", time.monotonic() - began)
    stall = clients.longest_stall(began)
    clients.judge()
    figure("scale-in by watermark, longest produce stall", stall, most=budgets.STALL)


@pytest.mark.slow
def test_a_cpu_bound_cluster_grows_and_does_not_shrink_while_the_load_lasts(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    clients = load(orders(**CPU_BOUND))
    clients.press(SMALL_BATCH_RATE)
    began = time.monotonic()
    waiting.until(lambda: wanted(kubectl) == 3, "a third broker is wanted", seconds=budgets.WATERMARK_SHARE)
    figure("CPU-bound -> more brokers are wanted", time.monotonic() - began)
    assert any(note.startswith("scale to 3 brokers: processing utilisation") for note in events(kubectl))
    waiting.until(lambda: has_partitions(kubectl, 3), "the new broker has partitions", seconds=budgets.WATERMARK_SHARE)
    figure("CPU-bound -> the new broker carries its share", time.monotonic() - began)

    until = time.monotonic() + HELD_SECONDS
    while time.monotonic() < until:
        scaling = status(kubectl)["scaling"]
        print(scaling)
        assert scaling["desired"] == 3, events(kubectl)
        assert scaling["networkPercent"] < 5, "the network alone would have caused a scale-in"
        time.sleep(10)
    assert status(kubectl)["scaling"]["limitingResource"] == "Processing"

    clients.judge()  # it ends the load
    waiting.until(lambda: wanted(kubectl) == 2, "two brokers are wanted", seconds=budgets.WATERMARK_IN)


def test_kubernetes_own_autoscaler_scales_by_what_the_status_says(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure, manifest: Callable[..., str]
) -> None:
    clients = load(orders(autoscaling={"networkBaselineMbps": WATERMARK["networkBaselineMbps"]}))
    with custom_metrics(kubectl):
        kubectl.apply(manifest("autoscaler"))
        kubectl.wait("hpa/orders", "condition=ScalingActive", seconds=150)
        clients.press(PRESSING_RATE)
        began = time.monotonic()
        waiting.until(lambda: has_ready(kubectl, 4), "four brokers are healthy", seconds=budgets.AUTOSCALED)
        figure("traffic grows -> an HPA has a fourth broker", time.monotonic() - began)
        clients.ease()
        began = time.monotonic()
        waiting.until(lambda: has_ready(kubectl, 3), "three brokers are left", seconds=budgets.AUTOSCALED)
        figure("traffic shrinks -> an HPA has three brokers", time.monotonic() - began)
        stall = clients.longest_stall(began)
    clients.judge()
    figure("scale-in by an HPA, longest produce stall", stall, most=budgets.STALL)


def wanted(kubectl: Kubectl) -> int | None:
    """How many brokers the operator wants; None while it has not decided yet."""
    desired: int | None = status(kubectl).get("scaling", {}).get("desired")
    return desired


def events(kubectl: Kubectl) -> list[str]:
    """The messages of the cluster's Events."""
    return [each["message"] for each in kubectl.list("events", "--field-selector=involvedObject.name=orders")]


def has_partitions(kubectl: Kubectl, count: int) -> bool:
    """Whether this many brokers lead at least three partitions each."""
    return sum(broker.get("partitions", 0) >= 3 for broker in status(kubectl)["brokers"]) == count


def share(kubectl: Kubectl, before: set[str]) -> int:
    """Partitions of the brokers whose pods were not there before."""
    new = {id_of(pod, kubectl) for pod in set(brokers(kubectl)) - before}
    return sum(int(broker.get("partitions", 0)) for broker in status(kubectl)["brokers"] if broker["id"] in new)
