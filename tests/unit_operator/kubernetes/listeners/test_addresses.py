"""Brokers read their advertised address at startup. A new address reaches them although the pod revision is unchanged."""

import pytest
from automq_operator import names
from automq_operator.kube import Object
from automq_operator.observe import desired_state
from automq_operator.platforms.kubernetes.reconciler import Reconciler
from fakes.kubernetes.world import KubeWorld
from unit_operator.kubernetes.listeners.support import (
    BALANCED,
    CLOSED,
    INSIDE,
    advertised_addresses,
    give_addresses,
    named,
    roll,
    running,
)
from unit_operator.kubernetes.rollout.support import uids


@pytest.mark.sampled(0, ci=1)
@pytest.mark.parametrize("replicas", [1, 3])
@pytest.mark.parametrize(
    ("before", "after", "wanted"),
    [
        (named("b{nodeId}.exmaple.com"), named("B{nodeId}.example.com"), "B0.example.com:9094"),
        (named("example.com", portBase=3000), named("example.com", portBase=30000), "example.com:30000"),
        (INSIDE, named("b{nodeId}.example.com"), "b0.example.com:9094"),
        (BALANCED, INSIDE, "orders-broker-0.orders-brokers.shop.svc:9094"),
    ],
    ids=["a mistyped host", "a mistyped port", "it is opened to the outside", "it is closed again"],
)
def test_changed_address_in_the_resource_is_rolled_out(
    before: Object, after: Object, wanted: str, replicas: int
) -> None:
    world, reconciler = running(before, brokers={"replicas": replicas})
    old = advertised_addresses(world)
    world.change(listeners=[after])
    roll(world, reconciler)
    assert advertised_addresses(world)[0] == wanted
    assert set(advertised_addresses(world)).isdisjoint(old)


@pytest.mark.thorough
def test_a_deleted_service_that_comes_back_at_another_address_restarts_its_broker_alone() -> None:
    world, _ = running(BALANCED)
    before = uids(world)
    world.api.remove(world.api.objects["Service", "shop", "orders-public-1"])
    world.run(reconciler := world.operator(), 5)
    give_addresses(world, "second")
    roll(world, reconciler)
    assert advertised_addresses(world) == ["lb0.first:9094", "lb1.second:9094", "lb2.first:9094"]
    assert [node for node, uid in uids(world).items() if uid != before[node]] == [1]


@pytest.mark.thorough
def test_an_address_that_does_not_reach_the_brokers_files_restarts_none() -> None:
    world, reconciler = running(named("b{nodeId}.exmaple.com"))
    before = uids(world)
    world.api.denied = frozenset({("apply", "ConfigMap")})
    world.change(listeners=[named("b{nodeId}.example.com")])
    world.run(reconciler, 30)
    assert uids(world) == before


@pytest.mark.thorough
def test_addresses_that_a_variable_gives_restart_no_broker() -> None:
    own = {"name": "AUTOMQ_ADVERTISED_LISTENERS", "value": "INTERNAL://inner:9091,PUBLIC://outer:9094"}
    world, reconciler = running(INSIDE, brokers={"template": {"env": [own]}})
    before = uids(world)
    world.run(reconciler, 30)
    assert uids(world) == before


def test_brokers_and_adopters_start_unchanged_while_a_load_balancer_is_pending() -> None:
    world, reconciler = running(INSIDE)
    before, files = uids(world), [world.file_of(each) for each in world.api.of("Pod")]
    world.change(listeners=[BALANCED])
    world.run(reconciler, 30)
    assert "waiting for addresses" in world.condition("Progressing")["message"]
    assert (uids(world), [world.file_of(each) for each in world.api.of("Pod")]) == (before, files)


def test_a_load_balancer_may_have_an_ipv6_address() -> None:
    world = KubeWorld.of()
    world.create(listeners=[BALANCED])
    world.run(reconciler := world.operator(), 3)
    for each in world.api.of("Service"):
        node_id = each["metadata"]["labels"].get(names.NODE_LABEL, "f")
        each["status"] = {"loadBalancer": {"ingress": [{"ip": f"2001:db8::a{node_id}"}]}}
    world.settle(reconciler)
    before = uids(world)
    world.run(reconciler, 10)
    assert (advertised_addresses(world)[0], uids(world)) == ("[2001:db8::a0]:9094", before)


# --- While a rollout waits, brokers start on the previous revision. They must advertise an address that reaches them.


OTHER = {"name": "other", "port": 9096}


def waiting(before: Object, after: Object, **spec: object) -> tuple[KubeWorld, Reconciler]:
    world, reconciler = running(before, maintenanceWindows=CLOSED)
    world.change(listeners=[after, OTHER], **spec)
    provide(world, reconciler, "first")
    assert world.condition("RolloutHalted")["reason"] == "OutsideWindow"
    return world, reconciler


def provide(world: KubeWorld, reconciler: Reconciler, domain: str) -> None:
    world.run(reconciler, 5)
    give_addresses(world, domain)
    world.run(reconciler, 10)


def restart(world: KubeWorld, reconciler: Reconciler, node_id: int) -> None:
    world.api.remove(world.pod(node_id), is_forced=True)
    world.run(reconciler, 10)


@pytest.mark.thorough
def test_a_broker_that_was_scaled_away_comes_back_with_the_address_of_its_new_service() -> None:
    world, reconciler = waiting(BALANCED, BALANCED)
    gone = world.pod(2)
    world.change(brokers={"replicas": 2})
    world.run(reconciler, 15)
    assert world.file_of(gone) == "", "its next pod may start before the ConfigMap is written"
    world.change(brokers={"replicas": 3})
    provide(world, reconciler, "second")
    assert advertised_addresses(world) == ["lb0.first:9094", "lb1.first:9094", "lb2.second:9094"]


@pytest.mark.thorough
def test_a_restart_brings_a_broker_the_address_of_a_service_that_was_made_again() -> None:
    world, reconciler = waiting(BALANCED, BALANCED)
    before, file = uids(world), world.file_of(world.pod(1))
    world.api.remove(world.api.objects["Service", "shop", "orders-public-1"])
    world.run(reconciler, 5)
    assert world.file_of(world.pod(1)) == file
    provide(world, reconciler, "second")
    assert (uids(world), world.file_of(world.pod(1))) == (before, file.replace("lb1.first", "lb1.second"))
    restart(world, reconciler, 1)
    assert advertised_addresses(world)[1] == "lb1.second:9094"


@pytest.mark.sampled(0, ci=1)
@pytest.mark.parametrize(
    ("after", "spec"),
    [(BALANCED, {"security": {"authorization": {}}}), (BALANCED | {"port": 9095}, {})],
    ids=["its load balancers are shut", "they lack the former port"],
)
def test_internal_listener_stays_internal_on_the_previous_revision(after: Object, spec: Object) -> None:
    world, reconciler = waiting(INSIDE, after, **spec)
    world.change(brokers={"replicas": 4})
    provide(world, reconciler, "first")
    restart(world, reconciler, 1)
    assert advertised_addresses(world) == [f"orders-broker-{each}.orders-brokers.shop.svc:9094" for each in range(4)]
    world.change(maintenanceWindows=[])
    roll(world, reconciler)
    assert [each.partition(",")[0] for each in advertised_addresses(world)] == [
        f"lb{each}.first:{after['port']}" for each in range(4)
    ]


def test_address_in_the_resource_waits_for_the_brokers_rollout() -> None:
    world, reconciler = waiting(named("b{nodeId}.example.com"), named("b{nodeId}.exmaple.com"))
    restart(world, reconciler, 1)
    assert advertised_addresses(world)[1] == "b1.example.com:9094"


def test_port_base_waits_for_the_rollout_beside_an_assigned_host() -> None:
    world, reconciler = waiting(BALANCED, BALANCED | {"advertised": {"portBase": 3000}})
    restart(world, reconciler, 1)
    assert advertised_addresses(world)[1] == "lb1.first:9094"


@pytest.mark.thorough
def test_host_waits_for_the_rollout_beside_an_assigned_node_port(monkeypatch: pytest.MonkeyPatch) -> None:
    assigned = {("public", each): ("", 30000 + each) for each in range(3)}
    monkeypatch.setattr(desired_state, "_addresses", lambda *_: assigned)  # the fake assigns no node ports
    before, after = (named(host) | {"type": "NodePort"} for host in ("old.example.com", "new.example.com"))
    world, reconciler = waiting(before, after)
    restart(world, reconciler, 1)
    assert advertised_addresses(world)[1] == "old.example.com:30001"
    assigned["public", 1] = "", 31001
    world.run(reconciler, 5)
    restart(world, reconciler, 1)
    assert advertised_addresses(world)[1] == "new.example.com:31001"


@pytest.mark.thorough
def test_broker_added_while_a_listener_was_internal_blocks_no_others_address() -> None:
    world, reconciler = waiting(BALANCED, INSIDE)
    world.change(brokers={"replicas": 4})
    world.run(reconciler, 10)
    world.change(listeners=[BALANCED, OTHER])
    provide(world, reconciler, "second")
    restart(world, reconciler, 1)
    assert advertised_addresses(world)[1] == "lb1.second:9094"


@pytest.mark.thorough
def test_added_broker_keeps_the_previous_revision_while_its_volume_is_provisioned() -> None:
    """On the new revision it would advertise a load balancer that is closed until the maintenance window opens."""
    world, reconciler = waiting(INSIDE, BALANCED, security={"authorization": {}})
    world.controllers.has_driver = False
    world.change(brokers={"replicas": 4})
    world.run(reconciler, 3)
    give_addresses(world, "first")
    world.run(reconciler, 5)
    assert not world.pod(3)["spec"].get("nodeName")
    world.controllers.has_driver = True
    world.run(reconciler, 10)
    assert advertised_addresses(world)[3] == "orders-broker-3.orders-brokers.shop.svc:9094"
