"""Proof of death from EC2: no administrator declares the machine dead, so the operator asks EC2 and then takes the volume."""

import time

import pytest

from e2e.aws.instances import Instances
from e2e.cluster import layout, node, waiting
from e2e.cluster.kubectl import Kubectl
from e2e.conftest import Figure, Orders
from e2e.support import budgets
from e2e.support.brokers import brokers, has_ready, id_of, kill_node, one_of_two, status
from e2e.support.load import LoadOn
from e2e.support.node_kill import ALONE, FULL_WAL, RARE_UPLOADS, adopted, delete_as_cloud_controller

pytestmark = pytest.mark.usefixtures("cloud_delays", "attended")


@pytest.mark.usefixtures("operator")
def test_a_stopped_instance_is_proof_enough(kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure) -> None:
    failover = {"proof": {"cloudApi": "EC2"}}
    spec = {"template": {"affinity": ALONE, "labels": {"team": "orders"}}, "config": FULL_WAL}
    clients = load(orders(brokers=spec, failover=failover))
    pod = one_of_two(kubectl)
    clients.fill(256, broker=id_of(pod, kubectl))
    victim = layout.node(brokers(kubectl)[pod])
    killed = stop(victim)
    took = clients.writable_after(killed, seconds=240)
    figure("node stopped, EC2 says so -> everything is writable", took, most=budgets.TAKEN_OVER_BY_DETACH)
    waiting.until(lambda: adopted(kubectl), "the recovery is reported", seconds=budgets.TAKEN_OVER)
    clients.judge()


@pytest.mark.usefixtures("operator")
def test_a_node_that_is_deleted_with_its_terminated_instance_is_proof_enough(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    spec = {"template": {"affinity": ALONE}, "config": FULL_WAL}
    clients = load(orders(brokers=spec, failover={"proof": {"cloudApi": "EC2"}}))
    pod = one_of_two(kubectl)
    clients.fill(256, broker=id_of(pod, kubectl))
    victim = layout.node(brokers(kubectl)[pod])
    Instances().terminate(victim)
    waiting.until(lambda: not node.is_running(victim), f"{victim.name} has no power", seconds=20)
    killed = time.monotonic()
    delete_as_cloud_controller(kubectl, victim)
    took = clients.writable_after(killed, seconds=240)
    figure("instance terminated, its node deleted -> everything is writable", took, most=budgets.TAKEN_OVER_BY_DETACH)
    waiting.until(lambda: adopted(kubectl), "the recovery is reported", seconds=budgets.TAKEN_OVER)
    clients.judge()


@pytest.mark.slow
@pytest.mark.usefixtures("operator")
def test_without_a_cloud_kubernetes_releases_a_deleted_nodes_volume_after_minutes(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    clients = load(orders(brokers={"template": {"affinity": ALONE}, "config": RARE_UPLOADS}))
    pod = one_of_two(kubectl)
    victim = layout.node(brokers(kubectl)[pod])
    killed = kill_node(kubectl, victim)
    kubectl.run("delete", "node", victim.name)
    time.sleep(30)
    assert not adopted(kubectl)
    took = clients.writable_after(killed, seconds=budgets.TAKEN_OVER_BY_KUBERNETES)
    figure("node killed and deleted, nobody asked -> everything is writable", took)
    waiting.until(lambda: adopted(kubectl), "the recovery is reported", seconds=budgets.TAKEN_OVER)
    clients.judge()


@pytest.mark.usefixtures("operator")
def test_a_next_pod_that_waits_for_the_volume_of_a_deleted_node_is_not_blamed(kubectl: Kubectl, orders: Orders) -> None:
    orders()
    victim = layout.node(brokers(kubectl)[one_of_two(kubectl)])
    kill_node(kubectl, victim)
    kubectl.run("delete", "node", victim.name)
    reported = f"is still attached to node {victim.name}. Node {victim.name} is gone"
    waiting.until(lambda: reported in str(status(kubectl)["conditions"]), "the wait is explained", seconds=180)


@pytest.mark.usefixtures("operator")
def test_unresponsive_machine_that_ec2_reports_as_running_is_left_alone(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    clients = load(orders(brokers={"config": RARE_UPLOADS}, failover={"proof": {"cloudApi": "EC2"}}))
    pod = one_of_two(kubectl)
    victim = layout.node(brokers(kubectl)[pod])
    node.freeze(victim)
    kubectl.wait(f"node/{victim.name}", "condition=Ready=Unknown", seconds=budgets.NODE_NOT_READY)
    kubectl.wait("amq/orders", "condition=FencingPending", seconds=30)
    time.sleep(25)
    assert not adopted(kubectl)
    node.thaw(victim)
    thawed = time.monotonic()
    figure("EC2 called it running, thawed -> everything is writable", clients.writable_after(thawed, seconds=120))
    waiting.until(lambda: has_ready(kubectl, 3), "three brokers are healthy", seconds=120)
    clients.judge()


@pytest.mark.usefixtures("operator")
def test_deletion_with_a_stopped_instance_finishes_and_keeps_that_brokers_volume(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    failover = {"proof": {"cloudApi": "EC2"}}
    spec = {"template": {"affinity": ALONE}, "config": RARE_UPLOADS}
    load(orders(brokers=spec, failover=failover, deletionPolicy="Delete")).judge()
    pod = one_of_two(kubectl)
    victim = layout.node(brokers(kubectl)[pod])
    began = stop(victim)
    kubectl.run("delete", "amq", "orders", seconds=budgets.TAKEN_OVER_BY_DETACH + budgets.CLUSTER_ENDED)
    figure("deleted beside a stopped node -> gone", time.monotonic() - began)
    claims = [each["metadata"] for each in kubectl.list("pvc")]
    assert any(each["name"].endswith(pod) and "deletionTimestamp" not in each for each in claims)


@pytest.mark.usefixtures("operator")
def test_a_broker_whose_adopters_a_quota_refuses_recovers_its_log_itself(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    failover = {"proof": {"cloudApi": "EC2"}}
    clients = load(orders(brokers={"config": RARE_UPLOADS}, failover=failover))
    # The scope is pods with a deadline: adopters, and no broker.
    kubectl.run("create", "quota", "no-jobs", "--hard=pods=0", "--scopes=Terminating")
    stopped = stop(layout.node(brokers(kubectl)[one_of_two(kubectl)]))
    figure("node stopped, adopters refused -> everything is writable", clients.writable_after(stopped, seconds=240))
    assert any("exceeded quota" in each.get("message", "") for each in kubectl.list("events"))
    waiting.until(lambda: has_ready(kubectl, 3), "three brokers are healthy", seconds=budgets.CLUSTER_READY)
    clients.judge()


def stop(victim: layout.Node) -> float:
    """Stop the node's instance, and return the time at which it lost power."""
    Instances().stop(victim)
    waiting.until(lambda: not node.is_running(victim), f"{victim.name} has no power", seconds=20)
    return time.monotonic()
