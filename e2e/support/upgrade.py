"""Release 0.5.0, and the steps of docs/operate/upgrade.md that take its operator and the cluster `orders` to this one."""

import json
import time
from dataclasses import dataclass, replace
from pathlib import Path

from e2e.cluster import waiting
from e2e.cluster.kubectl import Kubectl
from e2e.support import budgets
from e2e.support.brokers import SELECTOR, condition, leading_operator, operator_pods, starts
from e2e.support.helm import CLUSTER, OPERATOR, Helm, Values, operator_values
from e2e.support.platform import Platform

_METRICS = "import urllib.request; print(urllib.request.urlopen('http://127.0.0.1:8080/metrics').read().decode())"
_LAST_RECONCILE = "automq_operator_last_turn_timestamp_seconds{"


@dataclass(frozen=True, slots=True, kw_only=True)
class Release:
    """The folder with a release's charts, and its images."""

    charts: Path
    broker_image: str
    operator_image: str


class Upgrade:
    """Each step returns once the cluster is ready again, and fails if it replaces what it must keep."""

    def __init__(self, kubectl: Kubectl, helm: Helm, platform: Platform, old: Release) -> None:
        self._kubectl = kubectl
        self._helm = helm
        self._platform = platform
        self._old = old

    def install(self, values: Values) -> None:
        """Install release 0.5.0's operator, and a cluster with these values. It gets the operator's default image."""
        old = replace(self._platform, broker_image=self._old.broker_image, operator_image=self._old.operator_image)
        settings = operator_values(old, str(self._kubectl.namespace)) | {"replicas": 1}
        self._kubectl.run("delete", "crd", "automqclusters.automq.io", "--ignore-not-found", seconds=60)
        self._helm.put("automq", self._old.charts / OPERATOR.name, settings)
        self._helm.put("orders", self._old.charts / CLUSTER.name, {k: v for k, v in values.items() if k != "image"})
        self._kubectl.wait("amq/orders", "condition=Ready", seconds=budgets.CLUSTER_READY)
        self._verify(self._old.broker_image)

    def upgrade_operator(self) -> None:
        """Step 2."""
        tags = f"image.tag={_tag(self._platform.operator_image)},brokerImage.tag={_tag(self._platform.broker_image)}"
        self._replace_operator("upgrade", "automq", str(OPERATOR), "--reset-then-reuse-values", f"--set-string={tags}")

    def upgrade_brokers(self) -> None:
        """Steps 3 and 4."""
        self._change_cluster({"version": _tag(self._platform.broker_image)})
        self._verify(self._platform.broker_image)

    def finish(self) -> None:
        """Step 5."""
        self._change_cluster({"featureUpgrades": "Automatic"})
        waiting.until(
            lambda: not condition(self._kubectl, "UpgradePending"),
            "the upgrade is finished",
            seconds=2 * budgets.ROLLED,
            every_seconds=1.0,
        )
        self._verify(self._platform.broker_image)

    def roll_back(self) -> None:
        """Roll back the brokers, and then the operator."""
        self._change_cluster({"version": _tag(self._old.broker_image)})
        self._verify(self._old.broker_image)
        self._replace_operator("rollback", "automq", "1")

    def _replace_operator(self, *command: str) -> None:
        """Run this Helm command, and check that the operator that follows restarts no broker."""
        kubectl = self._kubectl
        before, replaced = (self._lasting(), starts(kubectl)), operator_pods(kubectl)
        self._helm.run(*command)
        kubectl.run("rollout", "status", "deployment/automq-operator", "--timeout=120s", seconds=125)
        waiting.until(lambda: leading_operator(kubectl) not in ("", *replaced), "the next operator leads", seconds=60)
        leader, reconciles = leading_operator(kubectl), set[str]()

        def has_reconciled_twice() -> bool:  # the second sees what the first has changed
            kubectl.run("annotate", "amq/orders", f"e2e/wake={time.time()}", "--overwrite")  # ends the idle pause
            lines = kubectl.execute(leader, ["python", "-c", _METRICS]).splitlines()
            reconciles.update(each for each in lines if each.startswith(_LAST_RECONCILE))
            return len(reconciles) > 1

        waiting.until(has_reconciled_twice, "it has reconciled", seconds=budgets.CLUSTER_READY, every_seconds=2.0)
        self._wait_for_rollout()
        assert (self._lasting(), starts(kubectl)) == before

    def _change_cluster(self, values: Values) -> None:
        before = self._lasting()
        self._helm.run(
            "upgrade", "orders", str(CLUSTER), "--reset-then-reuse-values", "--values=-", stdin=json.dumps(values)
        )
        self._wait_for_rollout()
        assert self._lasting() == before

    def _wait_for_rollout(self) -> None:
        self._kubectl.wait("amq/orders", "condition=Progressing=False", seconds=budgets.ROLLED)
        self._kubectl.wait("amq/orders", "condition=Ready", seconds=budgets.CLUSTER_READY)

    def _verify(self, image: str) -> None:
        """Step 4. Also check that no broker has crashed."""
        self._wait_for_rollout()
        pods = self._kubectl.list("pods", SELECTOR)
        assert {pod["spec"]["containers"][0]["image"] for pod in pods} == {image}
        assert {restarts for _, restarts in starts(self._kubectl).values()} == {0}

    def _lasting(self) -> tuple[object, ...]:
        """Return what no step may change: the resource, its volumes, its listeners' protection, and whether it has ACLs."""
        resource = self._kubectl.get("amq", "orders")
        claims = {each["metadata"]["uid"] for each in self._kubectl.list("pvc")}
        listeners = [(each["name"], each["tls"], each.get("authentication")) for each in resource["spec"]["listeners"]]
        return resource["metadata"]["uid"], claims, listeners, resource["spec"]["security"].get("authorization")


def _tag(image: str) -> str:
    return image.rpartition(":")[2]
