"""A listener gets another port. Brokers listen on the former one until their restart, which may be days away."""

import pytest
from automq_operator.kube import InvalidError, Object
from fakes.kubernetes.world import KubeWorld
from unit_operator.kubernetes.listeners.support import (
    BALANCED,
    CLOSED,
    INSIDE,
    ON_NODES,
    advertised_addresses,
    allowed,
    give_addresses,
    reached,
    roll,
    routes,
    running,
)


@pytest.mark.sampled(0, ci=1)
@pytest.mark.parametrize(
    ("listener", "service", "meanwhile"),
    [
        (INSIDE, "orders-bootstrap", {9094: "public", 9095: "public"}),
        (BALANCED, "orders-public-0", {9094: 9094, 9095: 9095}),
        (ON_NODES, "orders-public-0", {9094: "public"}),
    ],
)
def test_the_former_port_is_open_until_no_broker_has_it(listener: Object, service: str, meanwhile: Object) -> None:
    world, reconciler = running(listener, maintenanceWindows=CLOSED)
    world.change(listeners=[listener | {"port": 9095}])
    world.run(reconciler, 5)
    world.settle(reconciler := world.operator())
    assert (routes(world, service), allowed(world)) == (meanwhile, {9094, 9095})
    world.change(maintenanceWindows=[])
    roll(world, reconciler)
    assert (routes(world, service), allowed(world)) == ({9095: 9095}, {9095})


@pytest.mark.parametrize("outside", [BALANCED, ON_NODES])
def test_a_former_port_that_was_internal_is_not_opened_to_the_outside(outside: Object) -> None:
    world, reconciler = running(INSIDE, maintenanceWindows=CLOSED)
    world.change(listeners=[outside | {"port": 9095}])
    world.run(reconciler, 5)
    assert routes(world, "orders-public-0") == {9095: 9095}


def test_removed_listener_closes_at_once() -> None:
    world, reconciler = running(INSIDE, maintenanceWindows=CLOSED)
    world.change(listeners=[{"name": "other", "port": 9095}])
    world.run(reconciler, 5)
    assert (routes(world, "orders-bootstrap"), allowed(world)) == ({9095: 9095}, {9095})


def test_a_broker_that_is_added_meanwhile_advertises_what_it_listens_on() -> None:
    world, reconciler = running(BALANCED, maintenanceWindows=CLOSED)
    world.change(listeners=[BALANCED | {"port": 9095}, {"name": "other", "port": 9096}])
    world.run(reconciler, 5)
    world.change(brokers={"replicas": 4})
    world.run(reconciler, 3)
    give_addresses(world, "first")
    world.run(reconciler, 10)
    assert advertised_addresses(world)[3] == "lb3.first:9094"
    assert routes(world, "orders-public-3")[9094] == 9094


def test_former_port_stays_for_a_pod_that_is_being_recreated() -> None:
    world, reconciler = running(INSIDE, maintenanceWindows=CLOSED, brokers={"replicas": 1})
    world.change(listeners=[INSIDE | {"port": 9095}])
    world.run(reconciler, 5)
    world.api.remove(world.pod(0), is_forced=True)
    world.run(reconciler, 1)
    assert allowed(world) == {9094, 9095}


def test_a_node_port_still_leads_to_a_restarted_broker_when_the_change_is_taken_back() -> None:
    world, reconciler = running(ON_NODES)
    world.change(listeners=[ON_NODES | {"port": 9095}], brokers={"paused": [0, 1]})
    world.run(reconciler, 12)
    world.change(listeners=[ON_NODES], brokers={}, maintenanceWindows=CLOSED)
    world.run(reconciler, 3)
    assert [reached(world, node_id) for node_id in (0, 2)] == [{9094: "public"}] * 2
    world.change(maintenanceWindows=[])
    world.run(reconciler, 12)
    assert routes(world, "orders-public-2") == {9094: 9094}


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("before", "wanted"),
    [
        (9096, [{9094: "public"}, {9094: "public", 9095: "public"}]),
        (9095, [{9094: "public", 9095: "public"}] * 2),
    ],
)
def test_no_port_of_a_load_balancer_leads_to_another_listener(before: int, wanted: list[Object]) -> None:
    world = KubeWorld.of()
    world.create(listeners=[BALANCED, {"name": "plain", "port": before}], brokers={"replicas": 2, "paused": [0]})
    world.run(reconciler := world.operator(), 3)
    give_addresses(world, "first")
    world.settle(reconciler)
    world.change(listeners=[BALANCED | {"port": 9095}, {"name": "plain", "port": 9094}])
    world.run(reconciler, 12)
    assert [reached(world, 0), reached(world, 1)] == wanted
    world.change(brokers={"replicas": 2})
    world.run(reconciler, 12)
    assert routes(world, "orders-public-0") == {9095: 9095}


@pytest.mark.parametrize("outside", [BALANCED, ON_NODES])
def test_new_external_listener_does_not_expose_the_one_that_had_its_port(outside: Object) -> None:
    world, reconciler = running({"name": "plain", "port": 9094}, maintenanceWindows=CLOSED)
    world.change(listeners=[outside])
    world.run(reconciler, 3)
    assert reached(world, 0) == {}


def test_a_former_port_that_a_patch_has_set_closes_too() -> None:
    """As on Kubernetes 1.34, the patch remains a field manager of the entry, so an apply removes only the name."""
    world, reconciler = running(INSIDE, maintenanceWindows=CLOSED, brokers={"replicas": 1})
    world.change(listeners=[INSIDE | {"port": 9095}])
    world.run(reconciler, 2)
    ports = world.api.objects["Service", "shop", "orders-bootstrap"]["spec"]["ports"]
    ports.append({"name": "theirs", "port": 8080, "targetPort": 8080})
    left = []

    def keep_entry(applied: Object) -> None:
        if applied["metadata"]["name"] == "orders-bootstrap":
            left[:] = routes(world, "orders-bootstrap")
            if 9094 in left:
                raise InvalidError("spec.ports[1].name: Required value")

    world.api.before_apply = keep_entry
    world.change(maintenanceWindows=[])
    world.run(reconciler, 10)
    assert left == [9095, 8080]
