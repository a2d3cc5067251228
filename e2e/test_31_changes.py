"""Image and settings changes under load: brokers restart one at a time, and no client stalls for long."""

import json
import time
from collections.abc import Callable
from typing import Any

import pytest

from e2e.cluster import waiting
from e2e.cluster.kubectl import Kubectl
from e2e.cluster.layout import NODES
from e2e.conftest import Figure, Orders
from e2e.support import budgets
from e2e.support.brokers import brokers, condition, has_ready, kill_container, scale, starts, status
from e2e.support.changes import next_image
from e2e.support.load import Load, LoadOn
from e2e.support.platform import Platform
from e2e.support.pods import uid_of, where

pytestmark = pytest.mark.usefixtures("machines", "operator")

QUIET_SECONDS = 20.0
"""Seconds to wait after a rollout: long enough for the operator to begin another."""


def test_another_image_is_rolled_out_one_broker_at_a_time(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure, platform: Platform
) -> None:
    clients = load(orders())
    image = next_image(platform)
    roll(kubectl, clients, {"image": image}, "image changed", figure)
    assert {image_of(kubectl, pod) for pod in brokers(kubectl)} == {image}


def test_another_setting_is_rolled_out_one_broker_at_a_time(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    clients = load(orders())
    roll(kubectl, clients, {"brokers": {"config": {"num.partitions": "3"}}}, "setting changed", figure)


def test_brokers_whose_pods_have_lost_labels_are_rolled(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    clients = load(orders())
    first, second, _ = brokers(kubectl)
    kubectl.run("label", "pod", first, "app.kubernetes.io/managed-by-")
    kubectl.run("label", "pod", second, "app.kubernetes.io/managed-by=Helm", "--overwrite")
    roll(kubectl, clients, {"brokers": {"config": {"num.partitions": "3"}}}, "labels lost", figure)


def test_pod_released_by_its_stateful_set_is_restored_by_the_conditions_command(
    kubectl: Kubectl, orders: Orders
) -> None:
    orders()
    pod = max(brokers(kubectl))
    before = uid_of(kubectl, pod)
    kubectl.run("label", "pod", pod, "app.kubernetes.io/name-")
    waiting.until(lambda: "lost a label" in str(status(kubectl)["conditions"]), "the cause is reported", seconds=90)
    reported = next(each["message"] for each in status(kubectl)["conditions"] if each["type"] == "Ready")
    kubectl.run(*reported.partition(f"kubectl -n {kubectl.namespace} ")[2].partition(" (")[0].split())
    waiting.until(lambda: has_ready(kubectl, 3), "it serves again", seconds=90)
    assert uid_of(kubectl, pod) == before


def test_no_broker_is_rolled_to_settings_that_a_quota_refuses(kubectl: Kubectl, orders: Orders) -> None:
    orders()
    before = starts(kubectl)
    kubectl.run("create", "quota", "no-more", "--hard=count/configmaps=0")
    waiting.until(lambda: kubectl.get("quota", "no-more")["status"].get("used"), "the quota counts", seconds=60)
    kubectl.patch("amq", "orders", {"spec": {"brokers": {"config": {"num.partitions": "3"}}}})
    waiting.until(lambda: "exceeded quota" in str(status(kubectl)["conditions"]), "the cause is reported", seconds=60)
    time.sleep(QUIET_SECONDS)
    assert starts(kubectl) == before
    kubectl.run("delete", "quota", "no-more")
    waiting.until(lambda: starts(kubectl) != before, "the rollout begins", seconds=120)


def test_a_scale_in_makes_room_for_a_larger_pod_that_a_quota_refuses(
    kubectl: Kubectl, orders: Orders, load: LoadOn
) -> None:
    clients = load(orders(zones=[], brokers={"resources": {"requests": {"cpu": "100m"}}}))
    kubectl.run("create", "quota", "cpu", "--hard=requests.cpu=100")
    waiting.until(lambda: kubectl.get("quota", "cpu")["status"].get("used"), "the quota counts", seconds=60)
    used = int(kubectl.get("quota", "cpu")["status"]["used"]["requests.cpu"].removesuffix("m"))  # the operator's too
    kubectl.patch("quota", "cpu", {"spec": {"hard": {"requests.cpu": f"{used + 100}m"}}})
    kubectl.patch("amq", "orders", {"spec": {"brokers": {"resources": {"requests": {"cpu": "200m"}}}}})
    waiting.until(lambda: "broker 1: FailedCreate" in str(status(kubectl)), "a pod is refused", seconds=budgets.ROLLED)
    scale(kubectl, 2)
    clients.judge()


def test_every_broker_is_updated_after_a_scale_in(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    clients = load(orders(brokers={"replicas": 4}))
    scale(kubectl, 3)
    roll(kubectl, clients, {"brokers": {"config": {"num.partitions": "3"}}}, "setting changed after a scale-in", figure)


def test_a_corrected_address_restarts_every_broker_once(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    def listeners(domain: str) -> list[dict[str, Any]]:
        advertised = {"hostTemplate": f"b{{nodeId}}.{domain}"}
        outside = {"name": "outside", "type": "NodePort", "port": 9094, "allowAnonymous": True}
        return [{"name": "plain"}, outside | {"advertised": advertised}]

    clients = load(orders(listeners=listeners("mistyped.invalid")))
    roll(kubectl, clients, {"listeners": listeners("kafka.invalid")}, "address corrected", figure)
    after = starts(kubectl)
    time.sleep(QUIET_SECONDS)
    assert (starts(kubectl), condition(kubectl, "Progressing")) == (after, "False")


def test_a_listeners_former_port_serves_until_its_rollout_is_over(
    kubectl: Kubectl, orders: Orders, load: LoadOn, manifest: Callable[..., str], figure: Figure
) -> None:
    def ports() -> set[int]:
        return {each["port"] for each in kubectl.get("service", bootstrap.partition(".")[0])["spec"]["ports"]}

    kubectl.apply(manifest("client"))
    later = {"start": f"{(time.gmtime().tm_hour + 12) % 24:02}:00", "minutes": 10}
    bootstrap = orders(listeners=[{"name": "plain"}], maintenanceWindows=[later])
    moved, before = bootstrap.replace(":9092", ":9192"), starts(kubectl)
    kubectl.wait("pod/client", "condition=Ready", seconds=budgets.POD_RUNS)
    kubectl.patch("amq", "orders", {"spec": {"listeners": [{"name": "plain", "port": 9192}]}})
    waiting.until(lambda: 9192 in ports(), "the Service has the new port", seconds=60)
    clients = load(moved)
    kubectl.execute("client", ["sh", "-c", f"echo kept | kcat -b {bootstrap} -t former -P -X acks=all"])
    assert starts(kubectl) == before
    roll(kubectl, clients, {"maintenanceWindows": None}, "port changed", figure)
    waiting.until(lambda: 9092 not in ports(), "the former port is closed", seconds=60)
    assert kubectl.execute("client", ["kcat", "-b", moved, "-t", "former", "-C", "-e", "-q"]).split() == ["kept"]


def test_a_listener_is_opened_to_the_outside_once_every_broker_asks_for_its_login(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    def behind() -> list[int]:
        """Return the number of pods behind each of the listener's Services."""
        slices = kubectl.list("endpointslices")
        outer = (each for each in slices if each["metadata"]["name"].startswith("orders-outside-"))
        return sorted(len(each.get("endpoints") or ()) for each in outer)

    inside = {"name": "outside", "port": 9094}
    advertised = {"hostTemplate": "b{nodeId}.kafka.invalid"}
    opened = inside | {"type": "NodePort", "advertised": advertised, "authentication": ["ScramSha512"]}
    later = {"start": f"{(time.gmtime().tm_hour + 12) % 24:02}:00", "minutes": 10}
    clients = load(orders(listeners=[{"name": "plain"}, inside], maintenanceWindows=[later]))
    kubectl.patch("amq", "orders", {"spec": {"listeners": [{"name": "plain"}, opened]}})
    waiting.until(lambda: len(behind()) == 4, "the Services are there", seconds=60)
    time.sleep(QUIET_SECONDS)
    assert behind() == [0, 0, 0, 0]
    roll(kubectl, clients, {"maintenanceWindows": None}, "listener opened", figure)
    waiting.until(lambda: behind() == [1, 1, 1, 3], "the Services lead to their brokers", seconds=60)


def test_a_setting_that_brokers_take_at_run_time_restarts_none(
    kubectl: Kubectl, orders: Orders, figure: Figure
) -> None:
    orders()
    before, began = starts(kubectl), time.monotonic()
    kubectl.patch("amq", "orders", {"spec": {"brokers": {"config": {"automq.log.level": "debug"}}}})
    waiting.until(
        lambda: all(configs(kubectl, pod).get("automq.log.level") == "debug" for pod in before),
        "every broker has the setting",
        seconds=budgets.SET,
    )
    figure("dynamic setting changed -> every broker has it", time.monotonic() - began, most=budgets.SET)
    kubectl.patch("amq", "orders", {"spec": {"brokers": {"config": {"automq.log.level": None}}}})
    waiting.until(
        lambda: all("automq.log.level" not in configs(kubectl, pod) for pod in before),
        "every broker is without it again",
        seconds=budgets.SET,
    )
    assert starts(kubectl) == before
    assert has_ready(kubectl, 3)


def configs(kubectl: Kubectl, pod: str) -> dict[str, str]:
    """Dynamic configs of all brokers, as one of them knows them."""
    token = "/etc/automq/secrets/admin.token"
    command = ["automq", "cluster", "status", "--json", "--admin", "http://127.0.0.1:9644", "--token-file", token]
    found: dict[str, str] = json.loads(kubectl.execute(pod, command))["configs"]
    return found


def test_a_scale_in_does_not_pass_a_missing_image_on_to_the_last_broker(
    kubectl: Kubectl, orders: Orders, platform: Platform
) -> None:
    orders(zones=[NODES[0].zone], brokers={"replicas": 2})
    pod = min(brokers(kubectl))
    before = uid_of(kubectl, pod)
    kubectl.patch("amq", "orders", {"spec": {"image": f"{platform.broker_image}-missing"}})
    kubectl.wait("amq/orders", "condition=PodsCannotStart", seconds=budgets.ROLLED)
    kubectl.run("scale", "amq/orders", "--replicas=1")
    waiting.until(lambda: "is the only one" in str(status(kubectl)["conditions"]), "the cause is reported", seconds=90)
    time.sleep(QUIET_SECONDS)
    assert (list(brokers(kubectl)), uid_of(kubectl, pod)) == ([pod], before)

    image = next_image(platform)
    kubectl.patch("amq", "orders", {"spec": {"image": image}})
    waiting.until(lambda: uid_of(kubectl, pod) not in ("", before), "there is a new pod", seconds=budgets.ROLLED)
    kubectl.wait(f"pod/{pod}", "condition=Ready", seconds=budgets.CLUSTER_READY)
    assert image_of(kubectl, pod) == image


def test_rollout_halts_at_a_missing_image_and_a_crashed_broker_keeps_its_revision(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure, platform: Platform
) -> None:
    clients = load(orders())
    before = {pod: uid_of(kubectl, pod) for pod in brokers(kubectl)}
    began = time.monotonic()
    kubectl.patch("amq", "orders", {"spec": {"image": f"{platform.broker_image}-missing"}})
    kubectl.wait("amq/orders", "condition=PodsCannotStart", seconds=budgets.ROLLED)
    kubectl.wait("amq/orders", "condition=RolloutHalted", seconds=30)
    figure("image that is not there -> the rollout has halted", time.monotonic() - began)
    reported = {one["type"]: one for one in status(kubectl)["conditions"]}
    assert reported["PodsCannotStart"]["reason"] == "ImagePullBackOff"
    assert f"{platform.broker_image}-missing" in reported["PodsCannotStart"]["message"]
    (stuck,) = (pod for pod, uid in before.items() if uid_of(kubectl, pod) != uid)

    # A broker of the same StatefulSet, if there is one, because the same template change applies to it.
    pod = max(before.keys() - {stuck}, key=lambda each: each.rpartition("-")[0] == stuck.rpartition("-")[0])
    kill_container(kubectl, pod)
    kubectl.run("delete", "pod", pod, "--grace-period=1", "--wait=false")
    crashed = time.monotonic()
    waiting.until(lambda: uid_of(kubectl, pod) not in ("", before[pod]), "there is a new pod", seconds=60)
    figure("broker crashed in a halted rollout -> everything is writable", clients.writable_after(crashed, seconds=120))
    assert image_of(kubectl, pod) == platform.broker_image
    assert condition(kubectl, "RolloutHalted") == "True"
    assert uid_of(kubectl, (before.keys() - {stuck, pod}).pop()) in before.values()

    roll(kubectl, clients, {"image": next_image(platform)}, "image that is there", figure)


def test_pod_deleted_while_a_rollouts_last_pod_waits_returns_with_the_new_image(
    kubectl: Kubectl, orders: Orders, platform: Platform
) -> None:
    orders(zones=["eu-central-1a"])
    pods, image = sorted(brokers(kubectl)), next_image(platform)

    def placed_anew() -> list[str]:
        found = (kubectl.find("pod", pod) for pod in pods)
        specs = {each["metadata"]["name"]: each["spec"] for each in found if each}
        return [pod for pod, spec in specs.items() if spec["containers"][0]["image"] == image and spec.get("nodeName")]

    before = uid_of(kubectl, pods[0])
    kubectl.patch("amq", "orders", {"spec": {"image": image}})
    waiting.until(lambda: placed_anew() == pods[1:], "one is left", seconds=budgets.ROLLED, every_seconds=0.2)
    kubectl.run("taint", "node", "--all", "full=true:NoSchedule")
    try:
        waiting.until(lambda: uid_of(kubectl, pods[0]) not in ("", before), "the last one is made", seconds=120)
        time.sleep(QUIET_SECONDS)
        assert not where(kubectl, pods[0])
        evicted = uid_of(kubectl, pods[2])
        kubectl.run("delete", "pod", pods[2], "--wait=false")
        waiting.until(lambda: uid_of(kubectl, pods[2]) not in ("", evicted), "there is a new pod", seconds=180)
        assert image_of(kubectl, pods[2]) == image
    finally:
        kubectl.run("taint", "node", "--all", "full-")
    waiting.until(lambda: has_ready(kubectl, 3), "three brokers are healthy", seconds=180)
    assert placed_anew() == pods


def test_brokers_move_from_a_cordoned_pool_to_the_next(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    def on(pool: list[str]) -> dict[str, Any]:
        term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": pool}]}
        required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
        return {"template": {"affinity": {"nodeAffinity": required}}}

    old, new = ([one.name for one in NODES[first::2]] for first in (0, 1))
    clients = load(orders(brokers=on(old)))
    kubectl.run("cordon", *old)
    roll(kubectl, clients, {"brokers": on(new)}, "pool cordoned and changed", figure)
    assert set(brokers(kubectl).values()) == set(new)


def image_of(kubectl: Kubectl, pod: str) -> str:
    """Return the image of the pod's container."""
    image: str = kubectl.get("pod", pod)["spec"]["containers"][0]["image"]
    return image


def roll(kubectl: Kubectl, clients: Load, spec: dict[str, Any], what: str, figure: Figure) -> None:
    """Change the spec, wait until every broker is restarted and healthy, and check the load. Two are never down at once."""
    before = {pod: uid_of(kubectl, pod) for pod in brokers(kubectl)}
    began = time.monotonic()
    kubectl.patch("amq", "orders", {"spec": spec})
    fewest = len(before)

    def is_rolled() -> bool:
        nonlocal fewest
        fewest = min(fewest, sum(one["state"] == "ACTIVE" for one in status(kubectl)["brokers"]))
        return all(uid_of(kubectl, pod) not in ("", uid) for pod, uid in before.items()) and has_ready(kubectl, 3)

    waiting.until(is_rolled, "every broker is restarted and healthy", seconds=budgets.ROLLED, every_seconds=0.5)
    figure(f"{what} -> every broker is restarted and healthy", time.monotonic() - began, most=budgets.ROLLED)
    stall = clients.longest_stall(began)
    clients.judge()
    assert fewest >= len(before) - 1
    figure(f"{what}, longest produce stall", stall, most=budgets.STALL)
