"""Hard failover cases under load: false declarations of death, second failures, and two operators."""

import json
import time

import pytest

from e2e.cluster import layout, local, node, waiting
from e2e.cluster.kubectl import Kubectl, KubectlError
from e2e.conftest import Figure, Orders
from e2e.support import budgets
from e2e.support.brokers import brokers, condition, has_ready, id_of, kill_node, leading_operator, one_of_two, status
from e2e.support.load import LoadOn
from e2e.support.node_kill import ALONE, RARE_UPLOADS, adopted, adopters
from e2e.support.pods import uid_of, where

pytestmark = pytest.mark.usefixtures("cloud_delays", "operator", "attended")

SPOT_TAINT = "aws-node-termination-handler/spot-itn"
SPOT_NOTICE_SECONDS = 30.0
"""Seconds of a spot notice here. EC2 gives 120."""
LEASE_OVER_SECONDS = 30.0


def test_broker_wrongly_declared_dead_harms_nothing_when_it_resumes(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    clients = load(orders(brokers={"template": {"affinity": ALONE}, "config": RARE_UPLOADS}))
    pod = one_of_two(kubectl)
    victim = layout.node(brokers(kubectl)[pod])
    node.freeze(victim)
    kubectl.wait(f"node/{victim.name}", "condition=Ready=Unknown", seconds=budgets.NODE_NOT_READY)
    kubectl.wait("amq/orders", "condition=FencingPending", seconds=30)
    local.vouch_dead(victim)
    waiting.until(lambda: adopters(kubectl), "an adopter is queued", seconds=budgets.TAKEN_OVER)
    time.sleep(15)  # the disk is in use, so the detach is refused and no other node gets it
    node.thaw(victim)
    thawed = time.monotonic()
    figure("called dead, thawed -> everything is writable", clients.writable_after(thawed, seconds=180))
    kubectl.wait("amq/orders", "condition=NodeOutOfService", seconds=60)
    kubectl.run("taint", "node", victim.name, f"{local.OUT_OF_SERVICE}-")
    waiting.until(lambda: has_ready(kubectl, 3), "three brokers are healthy", seconds=180)
    clients.judge()


def test_a_broker_that_is_cut_off_keeps_its_volume_until_its_death_is_proven(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    clients = load(orders(brokers={"template": {"affinity": ALONE}, "config": RARE_UPLOADS}))
    pod = one_of_two(kubectl)
    victim, before = layout.node(brokers(kubectl)[pod]), uid_of(kubectl, pod)
    node.cut_off(victim)
    kubectl.wait(f"node/{victim.name}", "condition=Ready=Unknown", seconds=budgets.NODE_NOT_READY)
    kubectl.wait("amq/orders", "condition=FencingPending", seconds=30)
    time.sleep(20)
    assert uid_of(kubectl, pod) == before
    assert adopters(kubectl) == []

    node.kill(victim)
    local.vouch_dead(victim)
    proven = time.monotonic()
    took = clients.writable_after(proven, seconds=budgets.TAKEN_OVER)
    figure("cut off, then proven dead -> everything is writable", took, most=budgets.TAKEN_OVER)
    waiting.until(lambda: adopted(kubectl), "the recovery is reported", seconds=budgets.TAKEN_OVER)
    clients.judge()


def test_spot_node_is_drained_before_it_is_terminated(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    clients = load(orders(brokers={"config": RARE_UPLOADS}))
    pod = one_of_two(kubectl)
    victim, node_id = layout.node(brokers(kubectl)[pod]), id_of(pod, kubectl)
    kubectl.run("taint", "node", victim.name, f"{SPOT_TAINT}=soon:NoSchedule")
    try:
        reported = time.monotonic()
        waiting.until(lambda: partitions(kubectl, node_id) == 0, "it has no partitions", seconds=SPOT_NOTICE_SECONDS)
        figure("Spot notice -> its broker has no partitions", time.monotonic() - reported)
        time.sleep(max(0.0, reported + SPOT_NOTICE_SECONDS - time.monotonic()))
        kill_node(kubectl, victim)
        stall = clients.longest_stall(reported)
        local.vouch_dead(victim)
        waiting.until(lambda: where(kubectl, pod) not in ("", victim.name), "it is elsewhere", seconds=120)
        waiting.until(lambda: has_ready(kubectl, 3), "three brokers are healthy", seconds=120)
        clients.judge()
        assert not adopted(kubectl)
        figure("Spot node left and lost, longest produce stall", stall, most=budgets.STALL)
    finally:
        kubectl.run("taint", "node", victim.name, f"{SPOT_TAINT}-")


def test_two_spot_nodes_are_drained_and_the_budget_keeps_the_follower(
    kubectl: Kubectl, orders: Orders, load: LoadOn
) -> None:
    """Both nodes of a zone get a notice, and no replacement can start. The last broker's copy is on one of them."""
    clients = load(orders(brokers={"template": {"affinity": ALONE}}))
    zone = layout.node(brokers(kubectl)[one_of_two(kubectl)]).zone
    victims = [each.name for each in layout.NODES if each.zone == zone]
    noticed = {pod: id_of(pod, kubectl) for pod, place in brokers(kubectl).items() if place in victims}

    def exempt() -> list[str]:
        selector = kubectl.get("pdb", "orders")["spec"]["selector"]
        return [pod for each in selector.get("matchExpressions", ()) for pod in each["values"]]

    def is_drained() -> bool:
        return not any(partitions(kubectl, each) for each in noticed.values()) and len(exempt()) == 1

    def evict(pod: str) -> None:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        path = f"/api/v1/namespaces/{kubectl.namespace}/pods/{pod}/eviction"
        kubectl.run("create", "--raw", path, "--filename=-", stdin=json.dumps(eviction))

    kubectl.run("taint", "node", *victims, f"{SPOT_TAINT}=soon:NoSchedule")
    try:
        waiting.until(is_drained, "both are empty, and one may be evicted", seconds=SPOT_NOTICE_SECONDS)
        (empty,) = exempt()
        (follower,) = noticed.keys() - {empty}
        evict(empty)
        waiting.until(lambda: not where(kubectl, empty), "the evicted pod has left its node", seconds=60)
        with pytest.raises(KubectlError, match="disruption budget"):
            evict(follower)
        clients.writable_after(time.monotonic(), seconds=budgets.CONTAINER_BACK)
    finally:
        kubectl.run("taint", "node", *victims, f"{SPOT_TAINT}-")
    waiting.until(lambda: has_ready(kubectl, 3), "three brokers are healthy", seconds=120)
    clients.judge()
    assert not adopted(kubectl)


def test_an_adopter_whose_own_node_dies_is_followed_by_another(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    """Both nodes of a zone are lost, the second while it uploads the WAL of the first. Then the first comes back."""
    clients = load(orders(brokers={"template": {"affinity": ALONE}, "config": RARE_UPLOADS}))
    pod = one_of_two(kubectl)
    first = layout.node(brokers(kubectl)[pod])
    second = next(one for one in layout.NODES if one.zone == first.zone and one != first)
    kill_node(kubectl, first)
    local.vouch_dead(first)
    waiting.until(lambda: adopters(kubectl), "an adopter is queued", seconds=budgets.TAKEN_OVER)
    kill_node(kubectl, second)
    local.vouch_dead(second)
    for one in (first, second):
        local.switch_on(one)
        kubectl.run("taint", "node", one.name, f"{local.OUT_OF_SERVICE}-")
    back = time.monotonic()
    figure("both nodes are back -> everything is writable", clients.writable_after(back, seconds=300))
    waiting.until(lambda: has_ready(kubectl, 3), "three brokers are healthy", seconds=300)
    clients.judge()


def test_standby_operator_continues_where_the_leader_died(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    clients = load(orders(brokers={"replicas": 4}))
    two_operators(kubectl)
    kubectl.run("scale", "amq/orders", "--replicas=3")
    waiting.until(lambda: "drains" in memory(kubectl), "a broker is being drained", seconds=60)
    first = leading_operator(kubectl)
    kubectl.run("delete", "pod", first, "--grace-period=0", "--force", "--wait=false")
    died = time.monotonic()
    waiting.until(lambda: leading_operator(kubectl) not in ("", first), "the other one holds the Lease", seconds=60)
    figure("operator killed -> the other one holds the Lease", time.monotonic() - died, most=LEASE_OVER_SECONDS)
    waiting.until(lambda: has_ready(kubectl, 3), "three brokers are left", seconds=budgets.SCALED)
    stall = clients.longest_stall(died)
    clients.judge()
    figure("operator killed in a drain, longest produce stall", stall, most=budgets.STALL)


def test_cluster_deletion_is_graceful_with_two_operators_however_slow(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    spec = {"config": RARE_UPLOADS}
    clients = load(orders(brokers=spec))
    clients.fill(128, broker=id_of(one_of_two(kubectl), kubectl))
    two_operators(kubectl)
    before = set(brokers(kubectl))
    began = time.monotonic()
    kubectl.run("delete", "amq", "orders", "--wait=false")
    kubectl.run("delete", "pod", leading_operator(kubectl), "--grace-period=0", "--force", "--wait=false")
    while before & set(brokers(kubectl)):
        assert kubectl.find("amq", "orders") is not None, "it was let go while brokers were there"
        time.sleep(0.2)
    waiting.until(lambda: kubectl.find("amq", "orders") is None, "the cluster has ended", seconds=budgets.CLUSTER_ENDED)
    figure("deleted with two operators, one killed -> gone", time.monotonic() - began)
    # Volumes of brokers whose exit was not observed are kept. The other WALs are in the bucket, which the clients
    # verify.
    orders(brokers=spec, ready_s=budgets.RECREATED_READY)
    clients.judge()


def two_operators(kubectl: Kubectl) -> None:
    """Start a second operator, which waits for the Lease."""
    kubectl.run("scale", "deployment/automq-operator", "--replicas=2")
    kubectl.run("rollout", "status", "deployment/automq-operator", "--timeout=60s", seconds=65)
    assert condition(kubectl, "Ready") == "True"


def memory(kubectl: Kubectl) -> str:
    """Return the operator's `status.memory` as text, without empty fields."""
    return str({key: value for key, value in status(kubectl).get("memory", {}).items() if value})


def partitions(kubectl: Kubectl, node_id: int) -> int:
    """Return the number of partitions that the broker serves."""
    return sum(int(one.get("partitions", 0)) for one in status(kubectl)["brokers"] if one["id"] == node_id)
