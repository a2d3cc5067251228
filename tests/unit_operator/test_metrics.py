"""The operator's per-cluster metrics, on which the alerts rely: they follow the cluster's state and are removed with it."""

import asyncio

import pytest
from automq_operator.report.metrics import REGISTRY
from fakes.kubernetes.gauges import OF_RESOURCES
from fakes.kubernetes.world import KubeWorld

RESOURCE = "shop/orders"


@pytest.fixture(autouse=True)
def fresh() -> None:
    """Clear the metrics: other tests in this process had clusters of the same name."""
    for each in OF_RESOURCES:
        each.clear()


def figure(name: str, **labels: str) -> float | None:
    return REGISTRY.get_sample_value(f"automq_operator_{name}", {"resource": RESOURCE, **labels})


def test_conditions_waits_and_recoveries_of_an_unresponsive_node_are_exported() -> None:
    world = KubeWorld.of()
    world.create(failover={"unattended": False})
    reconciler = world.operator()
    world.settle(reconciler)
    assert figure("condition", type="Ready") == 1
    assert figure("condition", type="Degraded") == 0
    assert figure("condition", type="FencingPending") is None
    world.controllers.kill_node(world.pod(1)["spec"]["nodeName"])
    world.run(reconciler, 60)
    assert figure("condition", type="Ready") == 0
    assert figure("condition", type="FencingPending") == 1
    assert figure("waiting", gate="no proof") == 1
    assert figure("last_turn_timestamp_seconds") == reconcile_time(world)


def reconcile_time(world: KubeWorld) -> float:
    """Return the time of the last reconcile, two seconds before the world's clock."""
    return world.api.now - 2.0


@pytest.mark.thorough
def test_stale_series_and_series_of_a_deleted_cluster_are_removed() -> None:
    world = KubeWorld.of()
    world.create(failover={"unattended": False})
    reconciler = world.operator()
    world.settle(reconciler)
    name = world.pod(1)["spec"]["nodeName"]
    world.controllers.kill_node(name)
    world.run(reconciler, 60)
    world.controllers.taint(name, "node.kubernetes.io/out-of-service")
    world.run(reconciler, 3)
    assert figure("condition", type="FencingPending") is None
    assert figure("waiting", gate="no proof") is None
    assert figure("recoveries") == 1
    world.settle(reconciler)
    assert figure("recoveries") == 0
    world.api.remove(world.resource)
    world.run(reconciler, 40)
    asyncio.run(reconciler.run())
    left = [each for family in REGISTRY.collect() for each in family.samples if each.labels.get("resource") == RESOURCE]
    assert left == []
