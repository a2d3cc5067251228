"""The chart's console in front of a secured cluster: a user signs in, and an administrator sees why it was scaled."""

import base64
import json
from collections.abc import Callable
from typing import Any

from e2e.cluster import waiting
from e2e.cluster.kubectl import Kubectl, Manifest
from e2e.conftest import merged
from e2e.support import budgets
from e2e.support.brokers import scale
from e2e.support.helm import OPERATOR, Helm, operator_values
from e2e.support.platform import Platform

GATEWAY = "http://automq-operator-console:8080"
HOST = "kafka.example.com"


def test_users_of_a_closed_cluster_sign_in_through_the_gateway(
    kubectl: Kubectl, helm: Helm, platform: Platform, secure_manifest: Manifest, manifest: Callable[..., str]
) -> None:
    console = {"replicas": 1, "console": {"enabled": True, "ingress": {"host": HOST}}}
    helm.put("automq", OPERATOR, operator_values(platform, str(kubectl.namespace)) | console)
    brokers = {"replicas": 1, "config": {"automq.console.mode": "login"}}
    kubectl.apply(merged(dict(secure_manifest), {"spec": {"brokers": brokers}}))
    kubectl.wait("amq/orders", "condition=Ready", seconds=budgets.CLUSTER_READY)
    scale(kubectl, 2)
    kubectl.apply(manifest("shop"))
    for each in ("amqt/numbers", "amqu/scram", "pod/shop"):
        kubectl.wait(each, "condition=Ready", seconds=budgets.POD_RUNS)

    assert "./orders/console/" in kubectl.execute("shop", ["curl", "-sS", GATEWAY])
    assert call(kubectl, "topics")["status"] == 401
    user, password = (secret(kubectl, "scram", key) for key in ("username", "password"))
    session = call(kubectl, "login", user=user, password=password)["authorization"]

    def answering() -> set[int]:
        partitions = call(kubectl, "partitions", session, topic="numbers").get("partitions", ())
        return {each["leader"] for each in partitions if each["end"] is not None}

    waiting.until(lambda: len(answering()) == 2, "the console reaches both brokers by TLS", seconds=30)
    assert call(kubectl, "delete-topic", session, topic="numbers")["status"] == 403
    token = secret(kubectl, "orders-internal", "admin.token")
    decisions = call(kubectl, "cluster", f"Bearer {token}", view="decisions")["decisions"]
    assert [each["decision"] for each in decisions if each["kind"] == "scaling"] == ["1 -> 2 brokers"]


def call(kubectl: Kubectl, name: str, authorization: str = "", **question: str) -> Any:
    """Call the console's API as an ingress controller would."""
    headers = [f"-HHost: {HOST}", f"-HOrigin: https://{HOST}", f"-HAuthorization: {authorization}"]
    command = ["curl", "-sS", *headers, "--json", json.dumps(question), f"{GATEWAY}/orders/console/api/{name}"]
    return json.loads(kubectl.execute("shop", command))


def secret(kubectl: Kubectl, name: str, key: str) -> str:
    """One value of a Secret."""
    return base64.b64decode(kubectl.get("secret", name)["data"][key]).decode()
