"""Two pools in three zones: the cost of the second pool, changes of durability, and the loss of a node or a zone."""

import os
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from statistics import median
from typing import Any

import pytest
from chaos.clients import SHORT_TIMEOUTS
from chaos.figures import answers
from chaos.history import Committed

from e2e.cluster import layout, network, node, waiting
from e2e.cluster.kubectl import Kubectl
from e2e.conftest import Figure, Orders, make_whole
from e2e.csi.disks import Disks, Volume
from e2e.support import budgets
from e2e.support.brokers import brokers, operators, starts, status
from e2e.support.load import PARTITIONS, TOPIC, Load, LoadOn
from e2e.support.node_kill import RARE_UPLOADS

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("third_zone", "cloud_delays", "operator_outside")]

Start = Callable[..., Load]
LOST = layout.THIRD_ZONE
WITNESS = f"orders-broker-{layout.ZONES[0]}-0"
RATE = 30.0
MEASURED_SECONDS = 30.0
SMALL = {"requests": {"cpu": "100m", "memory": "512Mi"}, "limits": {"memory": "2Gi"}}
"""The default memory limit, with requests that let six brokers fit on the test's nodes."""
POOL = {"replicas": 3, "wal": {"type": "S3"}}
REGIONAL = {"automq.default.durability": "regional"}


@pytest.fixture
def operator_outside(kubectl: Kubectl, request: pytest.FixtureRequest) -> None:
    """The operator, in a zone that stays."""
    lost = [one.name for one in layout.THIRD_ZONE_NODES]
    kubectl.run("cordon", *lost)
    request.getfixturevalue("operator")
    kubectl.run("uncordon", *lost)


@pytest.fixture
def start(
    cluster: Kubectl, kubectl: Kubectl, orders: Orders, load: LoadOn, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Start]:
    """start(CONFIG, ...): create the cluster and its load. Teardown restores what the cluster's deletion needs."""
    monkeypatch.setenv(SHORT_TIMEOUTS, "1")

    def begin(config: dict[str, str], **spec: Any) -> Load:
        given = {"replicas": 3, "resources": SMALL, "config": RARE_UPLOADS | config}
        bootstrap = orders(zones=list(layout.ALL_ZONES), brokers=given, deletionPolicy="Retain", **spec)
        if "secondPool" in spec:
            default = config.get("automq.default.durability", "zonal")
            wait_for(kubectl, lambda now: now.get("durability", {}).get("default") == default, "the default is set")
        return load(bootstrap, rate=RATE)

    yield begin
    make_whole(cluster)
    operators(kubectl, 1)


def wait_for(kubectl: Kubectl, holds: Callable[[dict[str, Any]], bool], what: str) -> None:
    waiting.until(lambda: holds(status(kubectl)), what, seconds=budgets.SCALED, every_seconds=1.0)


def wait_until_not_ready(kubectl: Kubectl, *nodes: layout.Node) -> None:
    """Until then, the bootstrap Service also sends the new clients of the final check to the dead brokers."""
    for one in nodes:
        kubectl.wait(f"node/{one.name}", "condition=Ready=Unknown", seconds=budgets.NODE_NOT_READY)


def has_moved(durability: str, now: dict[str, Any]) -> bool:
    """Whether the first pool has all partitions of the only user topic if that is zonal, and none otherwise."""
    on_disks = sum(each.get("partitions", 0) for each in now["brokers"] if each["id"] % 1000 < 500)
    return bool(on_disks == (PARTITIONS if durability == "zonal" else 0))


def leads_partitions(node_id: int, now: dict[str, Any]) -> bool:
    return any(each["partitions"] for each in now["brokers"] if each["id"] == node_id)


def median_ack_seconds(clients: Load) -> float:
    since = time.monotonic()
    time.sleep(MEASURED_SECONDS)
    return median(each.acked - each.sent for each in answers(clients.histories("producer-*")) if each.sent >= since)


def committed_after(clients: Load, since: float) -> list[float]:
    events = (event for each in clients.histories("member-*") for event in each.events)
    return [each.at for each in events if isinstance(each, Committed) and each.at > since]


def test_a_regional_pool_restarts_nothing_and_does_not_slow_zonal_topics(start: Start, kubectl: Kubectl) -> None:
    clients = start({})
    before, alone = starts(kubectl), median_ack_seconds(clients)
    kubectl.patch("amq", "orders", {"spec": {"secondPool": POOL}})
    wait_for(kubectl, lambda now: now.get("secondPool", {}).get("readyReplicas") == 3, "the second pool serves")
    wait_for(kubectl, partial(has_moved, "zonal"), "the offsets topic has moved to the second pool")
    wait_for(kubectl, lambda now: now["durability"]["onlyZonal"] == [], "the offsets topic is regional")
    beside = median_ack_seconds(clients)
    print(f"ack p50 of a zonal topic: {alone * 1000:.1f} ms alone, {beside * 1000:.1f} ms beside a regional pool")
    assert before.items() <= starts(kubectl).items()
    clients.judge()
    assert beside <= 1.1 * alone


def test_a_topic_changes_its_durability_in_both_directions(start: Start, kubectl: Kubectl, figure: Figure) -> None:
    clients = start({}, secondPool=POOL)
    for durability in ("regional", "zonal"):
        began = time.monotonic()
        change = ["--set", f"automq.durability={durability}", "--bootstrap-server", clients.bootstrap]
        kubectl.execute(WITNESS, ["automq", "topic", "configs", TOPIC, *change])
        wait_for(kubectl, partial(has_moved, durability), f"the topic is {durability}")
        time.sleep(budgets.STALL)
        figure(f"a topic becomes {durability}: longest stall", clients.longest_stall(began), most=budgets.STALL)
    clients.judge()


def test_the_type_of_wal_changes_under_load(start: Start, kubectl: Kubectl) -> None:
    clients = start({})
    kubectl.patch("amq", "orders", {"spec": {"secondPool": POOL, "brokers": {"replicas": 0, "config": REGIONAL}}})
    wait_for(kubectl, lambda now: now["replicas"] == 0, "the first pool is gone")
    waiting.until(lambda: not kubectl.list("pvc"), "its volumes are deleted", seconds=budgets.SCALED)
    zonal = {"automq.default.durability": "zonal"}
    kubectl.patch("amq", "orders", {"spec": {"secondPool": None, "brokers": {"replicas": 3, "config": zonal}}})
    wait_for(kubectl, lambda now: now["secondPool"]["replicas"] == 0, "the second pool is gone")
    kubectl.wait("amq/orders", "condition=Ready", seconds=budgets.CLUSTER_READY)
    clients.judge()


def test_a_survivor_takes_over_while_no_operator_runs(start: Start, kubectl: Kubectl, figure: Figure) -> None:
    clients = start(REGIONAL, secondPool=POOL)
    victim = layout.node(brokers(kubectl)[f"orders-broker2-{LOST}-2500"])
    wait_for(kubectl, partial(leads_partitions, 2500), "the status shows that the broker leads partitions")
    clients.fill(16, broker=2500)
    producers = clients.prepare_new_producers()
    operators(kubectl, 0)
    lost = time.monotonic()
    node.lose_power(victim)
    took = producers.writable_at(seconds=budgets.ZONE_TAKEN_OVER) - lost
    wait_until_not_ready(kubectl, victim)
    clients.judge()
    figure("a regional broker loses power, no operator -> writable", took, most=budgets.SURVIVOR_TOOK_OVER)


def test_regional_topics_and_groups_continue_when_a_zone_is_cut_off(
    start: Start, kubectl: Kubectl, figure: Figure
) -> None:
    clients = start(REGIONAL, secondPool=POOL)
    clients.fill(16, broker=2500)
    producers = clients.prepare_new_producers()
    network.cut_off_zone(LOST)
    cut = time.monotonic()
    writable = producers.writable_at(seconds=budgets.ZONE_TAKEN_OVER)
    waiting.until(lambda: bool(committed_after(clients, writable)), "the group commits", seconds=budgets.LEADERS_FOUND)
    committed = min(committed_after(clients, writable))
    wait_until_not_ready(kubectl, *layout.THIRD_ZONE_NODES)
    clients.judge()
    figure("one of three zones cut off -> regional topics writable", writable - cut, most=budgets.REGIONAL_AFTER_ZONE)
    figure("one of three zones cut off -> the group commits", committed - cut, most=budgets.REGIONAL_AFTER_ZONE)


def test_no_regional_record_is_lost_with_a_zone_and_its_volumes(start: Start, kubectl: Kubectl, disks: Disks) -> None:
    clients = start(REGIONAL, secondPool=POOL)
    command = [sys.executable, "-m", "e2e.support.transactions", clients.bootstrap]
    transactions = clients.run_beside("transactions", command)
    transactions.wait_ready(lambda: "ready" in transactions.log(), 60)
    time.sleep(MEASURED_SECONDS)
    wait_for(kubectl, lambda now: now["durability"]["onlyZonal"] == [], "the internal topics are regional")
    for one in layout.THIRD_ZONE_NODES:
        node.lose_power(one)
    lost = time.monotonic()
    own = kubectl.get("pvc", f"wal-orders-broker-{LOST}-2000")["spec"]["volumeName"]
    (volume,) = (each for each in disks.all(Volume) if each.name == own)
    os.truncate(disks.image(volume.id), 0)
    os.truncate(disks.image(volume.id), volume.size_bytes)
    clients.writable_after(lost, seconds=budgets.ZONE_TAKEN_OVER)
    wait_until_not_ready(kubectl, *layout.THIRD_ZONE_NODES)
    assert transactions.terminate(180) == 0, transactions.log()
    clients.judge()
