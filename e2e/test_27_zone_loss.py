"""A whole zone is cut off under load while its brokers and some producers keep running: with WALs in S3, and on disks."""

import json
import os
import subprocess
import time
from collections.abc import Iterator
from typing import Any

import pytest
from chaos.checker import Kind, check
from chaos.clients import SHORT_TIMEOUTS, encode_value
from chaos.history import Acked, History, Polled, Role

from e2e.aws.endpoints import S3_PORT
from e2e.build.binaries import binary
from e2e.cluster import layout, network, waiting
from e2e.cluster.kubectl import Kubectl, KubectlError
from e2e.conftest import Figure, Orders
from e2e.support import budgets
from e2e.support.brokers import brokers, condition, controller, has_ready, id_of, status
from e2e.support.load import PARTITIONS, PRODUCERS, TOPIC, LoadOn
from e2e.support.log_in_bucket import LOG_IN_BUCKET
from e2e.support.node_kill import RARE_UPLOADS
from e2e.support.paths import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("cloud_delays", "operator_outside")]

KEPT, LOST = layout.ZONES
OUTSIDE, INSIDE = layout.node("a2"), layout.node("b1")
WITNESS = f"orders-broker-{KEPT}-0"
"""A broker in the zone that stays, in whose pod the commands run."""
TOKEN = ("--token-file", "/etc/automq/secrets/admin.token")


@pytest.fixture
def operator_outside(kubectl: Kubectl, request: pytest.FixtureRequest) -> Iterator[None]:
    """The operator, in the zone that stays. Teardown reconnects the other zone and prints what a failure needs."""
    lost = [one.name for one in layout.NODES if one.zone == LOST]
    kubectl.run("cordon", *lost)
    request.getfixturevalue("operator")
    kubectl.run("uncordon", *lost)
    yield
    network.heal_zone(LOST)
    for source in ("deployment/automq-operator", *brokers(kubectl)):
        try:
            print(f"--- {source}\n{kubectl.run('logs', source, '--tail=70', seconds=5)}")
        except KubectlError as error:
            print(error)


def automq(kubectl: Kubectl, *words: str) -> str:
    return kubectl.execute(WITNESS, ["automq", *words], seconds=90)


def in_lost_zone(kubectl: Kubectl) -> dict[str, int]:
    return {pod: id_of(pod, kubectl) for pod in brokers(kubectl) if LOST in pod}


def outage(kubectl: Kubectl) -> dict[str, Any]:
    return next((each for each in status(kubectl)["conditions"] if each["type"] == "ZoneUnreachable"), {})


def move_controller_into_lost_zone(kubectl: Kubectl, count: int) -> None:
    """Restart all other brokers at once, unless the controller is there already."""
    inside = in_lost_zone(kubectl)
    if controller(kubectl, WITNESS) in inside.values():
        return
    others = sorted(brokers(kubectl).keys() - inside)
    kubectl.run("delete", "pod", *others, seconds=60)
    waiting.until(lambda: len(brokers(kubectl)) == count, "the pods are back", seconds=30)
    for pod in others:
        kubectl.wait(f"pod/{pod}", "condition=Ready", seconds=budgets.CLUSTER_READY)
    waiting.until(lambda: has_ready(kubectl, count), "all brokers are healthy", seconds=budgets.CLUSTER_READY)
    assert controller(kubectl, WITNESS) in inside.values()


def acks(histories: list[History]) -> list[Acked]:
    return [event for each in histories for event in each.events if isinstance(event, Acked)]


@pytest.mark.parametrize("count", [3, 4], ids=["a third of the brokers", "half of the brokers"])
def test_wals_in_s3_are_taken_over_although_the_zone_has_the_controller_and_reaches_the_bucket(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure, count: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    # By default, librdkafka waits 60 s for a metadata request that it has sent into the lost zone.
    monkeypatch.setenv(SHORT_TIMEOUTS, "1")
    bootstrap = orders(brokers={"replicas": count, "config": RARE_UPLOADS}, **LOG_IN_BUCKET)
    move_controller_into_lost_zone(kubectl, count)
    clients = load(bootstrap, place=OUTSIDE)
    clients.add_producer("inside", 50, place=INSIDE)

    network.cut_off_zone(LOST, keeps_ports=[S3_PORT])
    cut = time.monotonic()
    if len(in_lost_zone(kubectl)) > 1:  # a zone with one broker is reported only once its nodes are NotReady
        waiting.until(lambda: outage(kubectl).get("reason") == "TakeoverPending", "the outage is reported", seconds=45)
    waiting.until(
        lambda: outage(kubectl).get("reason") == "PartitionsServed",
        "the other zone serves all partitions",
        seconds=budgets.ZONE_TAKEN_OVER,
        every_seconds=1.0,
    )
    served = time.monotonic() - cut
    assert f"zone {LOST} is unreachable" in outage(kubectl)["message"]
    waiting.until(
        lambda: len(clients.first_acks(cut)) == PRODUCERS * PARTITIONS,
        "the running producers have found the new leaders",
        seconds=budgets.LEADERS_FOUND,
        every_seconds=2.0,
    )
    took = max(clients.first_acks(cut).values()) - cut
    print(f"served after {served:.1f} s; running producers acknowledged after {took:.1f} s")
    assert (condition(kubectl, "Available"), condition(kubectl, "FencingPending")) == ("True", "")

    network.heal_zone(LOST)
    healed = time.monotonic()
    waiting.until(lambda: has_ready(kubectl, count), "the zone's brokers are back", seconds=budgets.ZONE_BACK)
    figure("zone back -> all brokers healthy", time.monotonic() - healed)
    assert outage(kubectl) == {}
    clients.judge()
    figure("WALs in S3: zone cut off -> reported as served", served, most=budgets.ZONE_TAKEN_OVER)
    figure("zone cut off -> running producers write to every partition", took, most=budgets.ZONE_TAKEN_OVER)
    late = [each for each in acks(clients.histories("producer-inside")) if cut + 10 < each.at < healed]
    assert late, "the cut-off brokers acknowledged records, and the check above found those too"


def test_wals_on_disks_are_given_up_by_zone_and_their_records_are_exported_later(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    bootstrap = orders(brokers={"replicas": 4, "config": RARE_UPLOADS}, failover={"unattended": False})
    server, victims = ("--bootstrap-server", bootstrap), in_lost_zone(kubectl)
    clients = load(bootstrap, place=OUTSIDE)
    clients.add_producer("inside", 50, place=INSIDE)

    network.cut_off_zone(LOST)
    cut = time.monotonic()
    waiting.until(lambda: outage(kubectl).get("reason") == "DecisionNeeded", "the outage is reported", seconds=90)
    figure("WALs on disks: zone cut off -> reported", time.monotonic() - cut)
    print(message := outage(kubectl)["message"])
    assert "of 50 group coordinators" in message
    assert f"accept-wal-loss --zone {LOST}" in message
    asked = time.monotonic()
    answer = json.loads(automq(kubectl, "cluster", "accept-wal-loss", "--zone", LOST, "--yes", "--json", *TOKEN))
    accepted = time.monotonic()
    figure("accept-wal-loss", accepted - asked)
    lost = {row["partition"] for each in answer["brokers"] for row in each["lost"] if row["topic"] == TOPIC}
    assert {each["node_id"] for each in answer["brokers"]} == set(victims.values())
    # The followers in the other zone have saved the offsets topic.
    assert {row["topic"] for each in answer["brokers"] for row in each["lost"]} == {TOPIC}
    assert lost
    assert all(row["continues_at"] > row["committed_end"] for each in answer["brokers"] for row in each["lost"])
    clients.add_producer("after", 50, place=OUTSIDE)
    waiting.until(lambda: outage(kubectl)["reason"] == "PartitionsServed", "the acceptance is reported", seconds=30)

    network.heal_zone(LOST)
    healed = time.monotonic()
    exported = replace_volumes_and_export(kubectl, list(victims), server)
    print(f"{len(exported)} records exported {time.monotonic() - healed:.0f} s after the zone returned")
    histories = clients.finish()
    late = [each for each in acks(clients.histories("producer-inside")) if accepted < each.at < healed]
    assert late, "the cut-off brokers still acknowledged records after the loss was accepted"
    assert {each.partition for each in acks(clients.histories("producer-after"))} == set(range(PARTITIONS))
    polls = [
        event for each in histories if each.role is Role.LAST for event in each.events if isinstance(event, Polled)
    ]
    kept = {(poll.partition, *pair) for poll in polls for pair in zip(poll.offsets, poll.values, strict=True)}
    missing = [each for each in acks(histories) if (each.partition, each.offset, each.value) not in kept]
    assert {each.partition for each in missing} == lost
    assert {(each.partition, each.offset) for each in missing}.isdisjoint(each[:2] for each in kept), (
        "an offset is reused"
    )
    assert {(each.partition, each.offset, encode_value(each.value).decode()) for each in missing} <= exported
    anomalies = check(histories)
    print({each.detail[:200] for each in anomalies if each.kind is Kind.FAILED})
    assert [each for each in anomalies if each.partition not in {*lost, -1} and each.kind not in _OF_CLIENTS] == []
    print(f"{len(missing)} acknowledged records were lost and exported, {len(late)} of them acknowledged too late")


_OF_CLIENTS = (Kind.FAILED, Kind.UNSEEN, Kind.OFFSET_WENT_BACK)
"""The documented effects on healthy partitions: producers and consumers may fail, and offset commits may be lost."""


def replace_volumes_and_export(kubectl: Kubectl, pods: list[str], server: tuple[str, str]) -> set[tuple[int, int, str]]:
    """Follow docs/operate/zone-loss.md. Return the original partition, offset and value of each exported record."""

    def are_refused() -> bool:
        found = [kubectl.find("pod", each) or {} for each in pods]
        return all("was given up by accept-wal-loss" in json.dumps(each.get("status", {})) for each in found)

    waiting.until(are_refused, "the brokers refuse their old volumes", seconds=budgets.ZONE_BACK, every_seconds=2.0)
    volumes = [kubectl.get("pvc", f"wal-{each}")["spec"]["volumeName"] for each in pods]
    kubectl.run("delete", "pvc", *(f"wal-{each}" for each in pods), "--wait=false")
    kubectl.run("delete", "pod", *pods, seconds=90)
    automq(kubectl, "topic", "create", "recovered", *server)
    environment = {"KUBECONFIG": str(kubectl.kubeconfig), "PATH": f"{binary('kubectl').parent}:{os.environ['PATH']}"}
    exports = []
    for volume in volumes:
        kubectl.wait(f"pv/{volume}", "jsonpath={.status.phase}=Released", seconds=budgets.VOLUME_MOVED)
        command = [str(ROOT / "examples" / "export-wal.sh"), str(kubectl.namespace), WITNESS, volume, "recovered"]
        exports.append(subprocess.Popen(command, env=os.environ | environment))
    try:
        assert [each.wait(budgets.ZONE_BACK + budgets.POD_RUNS) for each in exports] == [0] * len(exports)
    finally:
        for each in exports:
            each.kill()
    waiting.until(lambda: has_ready(kubectl, 4), "the zone's brokers are back", seconds=budgets.ZONE_BACK)
    lines = automq(kubectl, "consume", "recovered", "--from-beginning", "--until-end", "--format", "json", *server)
    found = set()
    for record in map(json.loads, lines.splitlines()):
        headers = {each["name"]: each["value"] for each in record["headers"]}
        assert (headers["automq.topic"], headers["automq.transaction"]) == (TOPIC, "none")
        found.add((int(headers["automq.partition"]), int(headers["automq.offset"]), record["value"]))
    for volume in volumes:
        kubectl.patch("pv", volume, {"spec": {"persistentVolumeReclaimPolicy": "Delete"}})
    return found
