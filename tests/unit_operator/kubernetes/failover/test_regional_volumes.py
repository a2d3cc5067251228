"""Volumes that can be attached in several zones, the declaration wal.durability, and the advice for a lost zone."""

from dataclasses import replace

import pytest
from automq_broker.contract.admin import BrokerStatus
from automq_broker.contract.pod_volume import durability_file_name, file_name
from automq_operator import names
from automq_operator.decide.failover.zone_outage import zone_outages
from automq_operator.observe.volumes.topology import is_unrestricted, zones_of
from automq_operator.world import Durability, Status
from fakes.kubernetes.fake_cluster import FakeCluster
from fakes.kubernetes.world import KubeWorld
from unit_operator.kubernetes.failover.support import node_of, until_recovered
from unit_operator.kubernetes.failover.test_readiness import recheck
from unit_operator.kubernetes.failover.test_unattended import blockers

ZONES = ["a", "b", "c"]
ZRS = {zone: [*ZONES, ""] for zone in ZONES}
PAIRS = {"a": ["a", "b"], "b": ["b", "c"], "c": ["b", "c"]}
REGIONAL = {"durability": "regional"}
NODES_OF_C = ("n3", "n6")


def cluster(disk_zones, **spec):
    world = KubeWorld.of(6, ZONES)
    controllers = world.controllers
    controllers.not_ready_after_s, controllers.driver, controllers.disk_zones = 50.0, "disk.csi.azure.com", disk_zones
    world.create(**{"zones": ZONES} | spec)
    world.settle(reconciler := world.operator())
    return world, reconciler


def lose_zone_c(world):
    for node in NODES_OF_C:
        world.controllers.kill_node(node)


def zones_of_adopters(world, reconciler, node_ids=(2000,)):
    """Reconcile until the brokers' WALs are recovered, and return the zones in which their adopters ran."""
    nodes = set()
    for _ in range(45):
        world.run(reconciler, 1)
        nodes |= {each["spec"].get("nodeName") for each in world.adopters()} - {None}
        if all(world.brokers[each].status == "STOPPED" for each in node_ids):
            return {world.controllers.node(each)["metadata"]["labels"][names.TOPOLOGY_ZONE] for each in nodes}
    raise AssertionError((world.status["recoveries"], world.status["blocked"]))


def volume(*terms):
    rules = [[{"key": key, "operator": "In", "values": values} for key, values in term.items()] for term in terms]
    affinity = {"nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": each} for each in rules]}}}
    return {"spec": affinity if terms else {}}


@pytest.mark.parametrize(
    ("disk", "zones", "is_free"),
    [
        (volume(*({"topology.disk.csi.azure.com/zone": [each]} for each in ("e-2", "e-1", ""))), ("e-1", "e-2"), False),
        (volume({"topology.gke.io/zone": ["us-b", "us-a"]}), ("us-a", "us-b"), False),
        (volume({names.TOPOLOGY_ZONE: ["a"], "example.com/zone": ["first"]}), ("a",), False),
        (volume({"kubernetes.io/hostname": ["n1"]}), (), False),
        (volume({"topology.kubernetes.io/region": ["eu"]}), (), True),
        (volume(), (), True),
        ({}, (), False),
    ],
)
def test_zones_of_a_persistent_volume(disk, zones, is_free):
    assert (zones_of(disk), is_unrestricted(disk)) == (zones, is_free)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("disk_zones", "wal", "allowed"),
    [(ZRS, REGIONAL, "ab"), (PAIRS, {}, "b"), ({zone: [] for zone in ZONES}, REGIONAL, "ab")],
    ids=["ZRS", "two zones, undeclared", "no node affinity"],
)
def test_a_volume_is_adopted_in_another_zone_and_its_broker_returns_with_its_own(disk_zones, wal, allowed):
    world, reconciler = cluster(disk_zones, wal=wal)
    assert [each["zone"] for each in world.status["brokers"]] == ZONES
    assert world.brokers[2000].is_regional == bool(wal)
    lose_zone_c(world)
    (zone,) = zones_of_adopters(world, reconciler)
    assert zone in allowed
    world.run(reconciler, 6, seconds=15.0)
    outage = world.condition("ZoneUnreachable")
    assert outage["reason"] == "PartitionsServed"
    assert outage["message"].endswith("They start again when the zone returns")
    for node in NODES_OF_C:
        world.controllers.boot_node(node)
    until_recovered(world, reconciler)
    assert (node_of(world, 2000) in NODES_OF_C, world.harmed) == (True, [])


@pytest.mark.thorough
def test_two_volumes_leave_for_a_zone_without_brokers_of_the_cluster():
    disk_zones = {"a": ["a", "b"], "c": ["b", "c"]}
    world, reconciler = cluster(disk_zones, zones=["a", "c"], brokers={"replicas": 5}, wal=REGIONAL)
    lose_zone_c(world)
    assert (zones_of_adopters(world, reconciler, (1000, 1001)), world.harmed) == ({"b"}, [])


@pytest.mark.thorough
def test_without_unattended_failover_the_advice_is_the_taint_and_not_a_loss():
    world, reconciler = cluster(ZRS, wal=REGIONAL, failover={"unattended": False})
    lose_zone_c(world)
    world.run(reconciler, 4, seconds=30.0)
    outage = world.condition("ZoneUnreachable")
    assert (outage["reason"], world.adopters()) == ("DecisionNeeded", [])
    assert names.OUT_OF_SERVICE in outage["message"]
    assert "accept-wal-loss" not in outage["message"]
    for node in NODES_OF_C:
        world.controllers.taint(node, names.OUT_OF_SERVICE)
    world.run(reconciler, 1)
    assert world.condition("ZoneUnreachable")["reason"] == "TakeoverPending"
    assert (zones_of_adopters(world, reconciler) <= {"a", "b"}, world.harmed) == (True, [])


def test_a_declaration_that_a_volume_contradicts_is_reported_and_so_is_a_second_zone_without_nodes():
    world, reconciler = cluster({"a": ["a", "b"], "b": ["b", "d"]}, wal=REGIONAL)
    assert recheck(world, reconciler) == {1000: ["NoNodeForAdopter"], 2000: ["VolumeNotRegional"]}
    condition = world.condition("FailoverReady")
    assert (condition["status"], condition["reason"]) == ("False", "VolumeNotRegional")
    assert "broker 1000: no other Ready, schedulable node in zone d " in condition["message"]
    files = {key: text for each in world.api.of("ConfigMap") for key, text in each["data"].items()}
    told = [files[durability_file_name(file_name(world.pod(each)["metadata"]["uid"]))] for each in (0, 1000, 2000)]
    assert told == ["regional", "regional", "zonal"]


@pytest.mark.thorough
def test_the_advice_for_two_pools_separates_the_takeover_from_the_decision():
    world, reconciler = cluster({}, secondPool={"replicas": 3, "wal": {"type": "S3"}}, failover={"silenceSeconds": 600})
    lose_zone_c(world)
    world.run(reconciler, 4, seconds=20.0)
    outage = world.condition("ZoneUnreachable")
    _, regional, zonal = outage["message"].split(". For the ")
    assert outage["reason"] == "DecisionNeeded"
    assert regional.endswith("of broker 2500: the WALs are in the bucket, so they are taken over and no record is lost")
    assert " of broker 2000: " in zonal
    assert zonal.endswith("accept-wal-loss --zone c")

    broker = world.brokers[2000]
    broker.status, broker.is_given_up, broker.open, broker.assigned = BrokerStatus.STOPPED, True, 0, 0
    world.run(reconciler, 1)
    outage = world.condition("ZoneUnreachable")
    assert (outage["reason"], "accept-wal-loss" in outage["message"]) == ("TakeoverPending", False)


def test_regional_partitions_without_a_regional_broker_are_not_promised_a_takeover():
    world = FakeCluster.of(3, ZONES).world()
    *zonal, last = world.brokers
    stopped = replace(last, status=Status.STOPPED, is_regional=True, partitions_open=0, partitions_assigned=4)
    (outage,) = zone_outages(
        replace(world, brokers=(*zonal, stopped), zones_without_hosts={"c"}, durability=Durability(default="zonal"))
    )
    assert outage.reason == "DecisionNeeded"
    assert outage.advice.endswith("regional topics wait for a regional broker. Start one in another zone")


def test_a_pod_that_blockers_have_repelled_is_created_again_when_they_are_deleted():
    world, reconciler = cluster(ZRS, wal=REGIONAL)
    world.controllers.full.update(NODES_OF_C)
    lose_zone_c(world)
    zones_of_adopters(world, reconciler)
    world.run(reconciler, 2)
    repelled = world.pod(2000)
    assert (bool(blockers(world)), repelled["spec"].get("nodeName")) == (True, None)
    world.run(reconciler, 4, seconds=15.0)
    assert (blockers(world), world.pod(2000)["metadata"]["uid"] == repelled["metadata"]["uid"]) == ([], False)
