"""Copied topics, groups and transactions survive a lost volume and a lost zone, and zonal topics fail over beside them.

Brokers upload only every ten minutes, so the records that the lost broker acknowledged are in no bucket.
"""

import json
import os
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from chaos.clients import SHORT_TIMEOUTS
from fakes.processes.child_process import ChildProcess

from e2e.cluster import layout, local, network, node, waiting
from e2e.cluster.kubectl import Kubectl
from e2e.conftest import Figure, Orders
from e2e.csi.disks import Disks
from e2e.support import budgets
from e2e.support.brokers import SELECTOR, brokers, controller, has_ready, id_of, status
from e2e.support.failover import Scenario, Victim
from e2e.support.load import PARTITIONS, TOPIC, Load, LoadOn
from e2e.support.node_kill import RARE_UPLOADS, adopted
from e2e.support.pods import volume_of

pytestmark = pytest.mark.usefixtures("cloud_delays")

WITNESS = f"orders-broker-{layout.ZONES[1]}-1000"
"""A broker in the clients' zone, which no fault hits."""
CONFIG = RARE_UPLOADS | {"autobalancer.controller.enable": "false"}
RATE = 30.0
TIMEOUTS = "socket.timeout.ms=5000\nsocket.connection.setup.timeout.ms=2000\n"
"""librdkafka's names for the client timeouts that the limits assume."""
BEFORE_SECONDS, AFTER_SECONDS = 3.0, 7.0
"""How long the drill's load runs before the fault, and after the limit for its stall."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """A cluster with the usual clients and a drill, just before the fault."""

    kubectl: Kubectl
    clients: Load
    victim: Victim
    epoch: int
    """The victim's broker epoch."""
    drill: ChildProcess

    def longest_stall(self) -> float:
        """Wait for the drill, check that it passed through a takeover by the follower, and return its longest stall."""
        waiting.until(lambda: not self.drill.is_running, "the drill has ended", seconds=budgets.SCALED)
        print(output := self.drill.log())
        assert self.drill.exit_code == 0
        report, _ = json.JSONDecoder().raw_decode(output, output.index("\n{\n") + 1)
        assert (report["verdict"], report["transactions"]) == ("passed", True)
        survivors = [pod for pod in brokers(self.kubectl) if pod != self.victim.pod]
        lines = [line for pod in survivors for line in self.kubectl.run("logs", pod).splitlines()]
        takeovers = [json.loads(line) for line in lines if "copied partitions taken over" in line]
        assert {each["node"] for each in takeovers if each["partitions"]} == {self.victim.id}
        return float(max(each["seconds"] for each in report["stalls"]))

    def wait_for_return(self) -> None:
        """Wait until a new process of the victim serves. No administrator has accepted a loss."""

        def is_back() -> bool:
            return has_ready(self.kubectl, 3) and row_of(self.kubectl, self.victim.id)["epoch"] > self.epoch

        waiting.until(is_back, "the broker is back", seconds=budgets.SCALED, every_seconds=1.0)


Start = Callable[..., Run]


@pytest.fixture
def start(
    kubectl: Kubectl,
    orders: Orders,
    load: LoadOn,
    request: pytest.FixtureRequest,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> Start:
    """start(ZONE, LIMIT, ...): start the load for a stall of LIMIT. The victim is in ZONE, and if possible not the controller.

    `is_copied` applies to the usual clients' topic. The drill's has a factor of 3. Other keywords go into the spec.
    """
    monkeypatch.setenv(SHORT_TIMEOUTS, "1")

    def begin(zone: str, limit: float, *, is_copied: bool, **spec: object) -> Run:
        lost = [one.name for one in local.members() if one.zone == zone]
        kubectl.run("cordon", *lost)
        request.getfixturevalue("operator")
        kubectl.run("uncordon", *lost)
        bootstrap = orders(brokers={"config": CONFIG}, **spec)
        if is_copied:
            options = [f"--partitions={PARTITIONS}", "--config=min.insync.replicas=2", "--bootstrap-server", bootstrap]
            kubectl.execute(WITNESS, ["automq", "topic", "create", TOPIC, *options], seconds=60)
        clients = load(bootstrap, rate=RATE)
        places, active = brokers(kubectl), controller(kubectl, WITNESS)
        pod = min((each for each in places if places[each] in lost), key=lambda each: id_of(each, kubectl) == active)
        victim = Victim(pod=pod, id=id_of(pod, kubectl), node=layout.node(places[pod]))
        assert list(places.values()).count(victim.node.name) == 1, places
        epoch = row_of(kubectl, victim.id)["epoch"]
        drill = start_drill(kubectl, clients, victim, BEFORE_SECONDS + limit + AFTER_SECONDS, tmp_path)
        time.sleep(BEFORE_SECONDS)
        return Run(kubectl=kubectl, clients=clients, victim=victim, epoch=epoch, drill=drill)

    return begin


def start_drill(kubectl: Kubectl, clients: Load, victim: Victim, seconds: float, folder: Path) -> ChildProcess:
    """Start a drill, and wait for its load. The bootstrap Service would send its read-back to the victim too."""
    pods = [pod for pod in kubectl.list("pods", SELECTOR) if pod["metadata"]["name"] != victim.pod]
    (properties := folder / "drill.properties").write_text(TIMEOUTS)
    command = [sys.executable, "-m", "automq_broker", "drill", "--json", "--transactions", "--replication-factor=3"]
    command += ["--rate=200", f"--duration={seconds}", f"--command-config={properties}"]
    command += ["--bootstrap-server", ",".join(f"{pod['status']['podIP']}:9092" for pod in pods)]
    drill = clients.run_beside("drill", command)
    drill.wait_ready(lambda: "the load has begun" in drill.log(), budgets.FIRST_MESSAGE)
    return drill


def row_of(kubectl: Kubectl, node_id: int) -> dict[str, Any]:
    """Return the broker's entry in the cluster's status."""
    rows: list[dict[str, Any]] = status(kubectl)["brokers"]
    return next(each for each in rows if each["id"] == node_id)


def test_copied_topics_lose_nothing_with_a_node_and_its_volume(
    start: Start, kubectl: Kubectl, disks: Disks, figure: Figure
) -> None:
    run = start(layout.ZONES[0], budgets.COPY_TAKEN_OVER, is_copied=True)
    image = disks.image(volume_of(kubectl, f"wal-{run.victim.pod}"))
    size = image.stat().st_size
    node.lose_power(run.victim.node)
    os.truncate(image, 0)
    os.truncate(image, size)
    stall = run.longest_stall()
    local.switch_on(run.victim.node)
    run.wait_for_return()
    run.clients.judge()
    figure("power loss, volume destroyed: longest stall of the drill", stall, most=budgets.COPY_TAKEN_OVER)


@pytest.mark.slow
@pytest.mark.usefixtures("third_zone")
def test_copied_topics_lose_nothing_with_one_of_three_zones(start: Start, figure: Figure) -> None:
    """The zone's broker keeps running, and returns with a WAL whose partitions have moved on."""
    run = start(layout.THIRD_ZONE, budgets.COPY_AFTER_ZONE, is_copied=True, zones=list(layout.ALL_ZONES))
    network.cut_off_zone(layout.THIRD_ZONE)
    try:
        stall = run.longest_stall()
    finally:
        network.heal_zone(layout.THIRD_ZONE)
    run.wait_for_return()
    run.clients.judge()
    figure("one of three zones cut off: longest stall of the drill", stall, most=budgets.COPY_AFTER_ZONE)


def test_a_zonal_topics_volume_fails_over_beside_a_followers_takeover(
    start: Start, kubectl: Kubectl, figure: Figure
) -> None:
    # The drill's load is longer here, because the measurement starts its own clients before the fault.
    run = start(layout.ZONES[0], 2 * budgets.COPY_TAKEN_OVER, is_copied=False)
    scenario = Scenario(kubectl, run.clients, figure)
    scenario.measure("power loss beside a follower's takeover", run.victim, node.lose_power, most=budgets.POWER_LOSS)
    stall = run.longest_stall()
    waiting.until(lambda: adopted(kubectl), "the recovery of the volume is reported", seconds=budgets.TAKEN_OVER)
    scenario.judge()
    figure("power loss beside a zonal topic: longest stall of the drill", stall, most=budgets.COPY_TAKEN_OVER)
