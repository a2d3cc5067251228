"""The zone map that the operator gives the brokers: its sources, and when it is written."""

import ipaddress
from typing import Any

from automq_broker.contract.zones import ZONE_MAP_CONFIG, parse_zone_map
from automq_operator.observe.nodes.client_zones import REFRESH_S
from automq_operator.platforms.kubernetes.reconciler import Reconciler
from fakes.kubernetes.world import KubeWorld
from unit_operator.kubernetes.rollout.support import pods_of

SUBNETS = {"subnets": [{"zone": "a", "cidrs": ["172.16.0.0/20"]}, {"zone": "b", "cidrs": ["172.16.16.0/20"]}]}


def started(**spec: Any) -> tuple[KubeWorld, Reconciler]:
    world = KubeWorld.of(zones=("a", "b"))
    world.create(zones=["a", "b"], brokers={"replicas": 2} | spec.pop("brokers", {}), **spec)
    reconciler = world.operator()
    world.settle(reconciler)
    return world, reconciler


def give_pod_ranges(world: KubeWorld, *, are_used: bool = True) -> None:
    """Give node nN the range 10.1.N.0/24, and each pod an address in its own node's range or in the next one."""
    for node in world.api.of("Node"):
        name = node["metadata"]["name"]
        world.controllers.node(name)["spec"]["podCIDRs"] = [f"10.1.{name[1:]}.0/24"]
    for pod in world.api.of("Pod"):
        number = int(pod["spec"]["nodeName"][1:]) + (0 if are_used else 1)
        world.api.objects["Pod", "shop", pod["metadata"]["name"]]["status"]["podIP"] = f"10.1.{number}.7"


def add_node(world: KubeWorld, name: str, zone: str, *ranges: str) -> None:
    world.controllers.add_node(name, zone)
    world.controllers.node(name)["spec"]["podCIDRs"] = list(ranges)


def refresh(world: KubeWorld, reconciler: Reconciler) -> None:
    world.run(reconciler, 3, seconds=REFRESH_S)


def zones_of(world: KubeWorld, *addresses: str) -> list[str | None]:
    return list(map(parse_zone_map(world.configs.get(ZONE_MAP_CONFIG, "")).zone_of, addresses))


def test_map_follows_the_nodes_with_few_writes_and_no_restart() -> None:
    world, reconciler = started()
    before = pods_of(world)
    assert world.configured == [], "nodes without pod ranges give no map"
    give_pod_ranges(world)
    refresh(world, reconciler)
    assert zones_of(world, "10.1.1.9", "10.1.2.9", "10.1.3.9", "10.1.5.9") == ["a", "b", "a", None]
    assert len(world.configured) == 1

    for number in range(5, 15):
        add_node(world, f"n{number}", "b", f"10.1.{number}.0/24", f"fd00:{number}::/64")
        world.run(reconciler, 1, seconds=1.0)
    refresh(world, reconciler)
    assert zones_of(world, "10.1.5.9", "10.1.14.9", "fd00:14::9") == ["b", "b", "b"]
    assert len(world.configured) <= 3

    del world.api.objects["Node", "", "n14"]
    refresh(world, reconciler)
    assert zones_of(world, "10.1.14.9") == [None]
    sent = list(world.configured)
    refresh(world, world.operator())
    assert (world.configured, pods_of(world)) == (sent, before)


def test_pod_ranges_that_the_network_plugin_ignores_are_not_used() -> None:
    world, reconciler = started(clientZones=SUBNETS)
    give_pod_ranges(world, are_used=False)
    refresh(world, reconciler)
    assert zones_of(world, "10.1.1.9", "172.16.17.1") == [None, "b"]


def test_subnets_win_over_pod_ranges_and_an_invalid_change_keeps_the_map() -> None:
    world, reconciler = started(clientZones={"subnets": [{"zone": "c", "cidrs": ["10.1.4.0/22"]}]})
    give_pod_ranges(world)
    refresh(world, reconciler)
    assert zones_of(world, "10.1.3.9", "10.1.4.9") == ["a", "c"]

    world.change(clientZones={"subnets": [{"zone": "c", "cidrs": ["10.1.4.1/22"]}]})
    world.run(reconciler, 2)
    reported = world.condition("ConfigNotApplied")
    assert reported["reason"] == "InvalidSubnets"
    assert "10.1.4.1/22" in reported["message"]
    assert zones_of(world, "10.1.3.9", "10.1.4.9") == ["a", "c"]

    world.change(clientZones={"podRanges": False})
    world.run(reconciler, 2)
    assert (world.configs, world.condition("ConfigNotApplied")) == ({}, {})


def test_too_many_pod_ranges_are_reported_and_the_subnets_still_apply() -> None:
    world, reconciler = started(clientZones=SUBNETS)
    give_pod_ranges(world)
    apart = list(ipaddress.ip_network("fd00:1111:2222::/52").subnets(new_prefix=64))[::2]
    add_node(world, "n5", "a", *map(str, apart))
    world.run(reconciler, 2, seconds=REFRESH_S)
    assert world.condition("ConfigNotApplied")["reason"] == "PodRangesUnusable"
    assert zones_of(world, "10.1.1.9", "172.16.0.1") == [None, "a"]
    del world.resource["spec"]["clientZones"]
    world.change()
    world.run(reconciler, 2)
    assert (world.configs, world.condition("ConfigNotApplied")) == ({}, {}), "the resource no longer asks for a map"


def test_map_in_the_brokers_config_replaces_the_operators() -> None:
    world, reconciler = started(brokers={"config": {ZONE_MAP_CONFIG: "x@10.0.0.0/8"}})
    give_pod_ranges(world)
    refresh(world, reconciler)
    assert world.configs == {ZONE_MAP_CONFIG: "x@10.0.0.0/8"}
