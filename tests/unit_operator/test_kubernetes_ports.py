"""A listener gets another port. Brokers listen on the former one until their restart, which may be days away."""

import pytest
from automq_operator.kube import Object
from twins.kube_world import KubeWorld
from unit_operator.test_kubernetes_addresses import BALANCED, INSIDE, give_addresses, roll, running, told

CLOSED = [{"days": ["Saturday"], "start": "01:30", "minutes": 60}]
ON_NODES = INSIDE | {"type": "NodePort", "advertised": {"hostTemplate": "example.com", "portBase": 30000}}


def routes(world: KubeWorld, service: str) -> dict[int, int | str]:
    return {each["port"]: each["targetPort"] for each in world.api.objects["Service", "shop", service]["spec"]["ports"]}


def allowed(world: KubeWorld) -> set[int]:
    clients = world.api.objects["NetworkPolicy", "shop", "orders-broker"]["spec"]["ingress"][0]
    return {each["port"] for each in clients["ports"]}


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


def test_a_listener_that_is_taken_away_closes_at_once() -> None:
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
    assert told(world)[3] == "lb3.first:9094"
    assert routes(world, "orders-public-3")[9094] == 9094


def test_the_former_port_stays_for_a_pod_that_is_being_made_again() -> None:
    world, reconciler = running(INSIDE, maintenanceWindows=CLOSED, brokers={"replicas": 1})
    world.change(listeners=[INSIDE | {"port": 9095}])
    world.run(reconciler, 5)
    world.api.remove(world.pod(0), is_forced=True)
    world.run(reconciler, 1)
    assert allowed(world) == {9094, 9095}
