"""Pods log in with their ServiceAccount tokens, as in docs/deploy/service-accounts.md.

The rotation is the kubelet's own, so the test lasts as long as the shortest token that Kubernetes issues: ten minutes.
"""

import base64
import json
import shutil
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from clients.logins.application_output import last_read_at, numbers_read

from e2e.cluster import waiting
from e2e.cluster.kubectl import Kubectl, KubectlError, Manifest
from e2e.conftest import merged
from e2e.support import budgets
from e2e.support.brokers import brokers
from e2e.support.paths import ROOT
from e2e.test_42_namespaces import shell, shop  # noqa: F401
from tools import fetch_kafka

PROGRAMS = ROOT / "tests" / "clients" / "logins"
JAVA = "/tmp/clients/jre/bin/java -Xmx128m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp '/tmp/clients:/tmp/clients/*'"
CLIENTS = {
    "java": f"{JAVA} -Dorg.slf4j.simpleLogger.defaultLogLevel=warn Application",
    "librdkafka": "python /tmp/clients/application.py",
}


@pytest.mark.slow
@pytest.mark.timeout(1500)
def test_java_and_librdkafka_log_in_with_a_projected_token_through_its_rotation(
    kubectl: Kubectl,
    shop: Kubectl,  # noqa: F811
    secure_manifest: Manifest,
    manifest: Callable[..., str],
    tmp_path: Path,
) -> None:
    prefixes = {each: ["shop-"] for each in ("userPrefixes", "topicPrefixes", "groupPrefixes")}
    spec = {
        "brokers": {"replicas": 2},
        "listeners": [{"name": "secure", "tls": True, "authentication": ["ScramSha512", "ServiceAccount"]}],
        "applicationNamespaces": [{"name": shop.namespace, **prefixes}],
    }
    cluster = merged(dict(secure_manifest), {"spec": spec})
    with pytest.raises(KubectlError, match=r"ServiceAccount needs security\.authorization"):
        kubectl.apply(merged(cluster, {"spec": {"security": {"tls": {"generated": {}}}}}))
    kubectl.apply(cluster)
    shop.apply(manifest("service_account", cluster_namespace=str(kubectl.namespace)))
    build_clients(tmp_path / "clients")
    kubectl.wait("amq/orders", "condition=Ready", seconds=budgets.CLUSTER_READY)
    for each in ("amqu/app", "amqt/shop-java", "amqt/shop-librdkafka"):
        shop.wait(each, "condition=Ready", seconds=budgets.POD_RUNS)
    shop.wait("pod/shop", "condition=Ready", seconds=budgets.ROTATION_STEP)
    first = mounted_claims(shop)
    shop.run("cp", str(tmp_path / "clients"), "shop:/tmp/clients", seconds=120)
    for name, command in CLIENTS.items():
        shell(shop, f"{command} /etc/kafka shop-{name} > /tmp/{name}.log 2>&1 &")

    def have_read(after: float) -> bool:
        return all(last_read_at(shell(shop, f"cat /tmp/{name}.log")) > after for name in CLIENTS)

    waiting.until(lambda: have_read(0), "both clients read", seconds=budgets.ROTATION_STEP, every_seconds=3.0)
    check_refusals(kubectl, shop)

    after = first["exp"] + 5
    left = after - time.time() + budgets.POD_RUNS
    waiting.until(lambda: have_read(after), "both clients outlive their first token", seconds=left, every_seconds=10.0)
    assert mounted_claims(shop)["exp"] > first["exp"]
    for name in CLIENTS:
        output = shell(shop, f"cat /tmp/{name}.log")
        numbers = sorted(numbers_read(output))
        print(name, "read", len(numbers), "records;", [each for each in output.splitlines() if each[:5] != "read "])
        # The newest records of one partition may not have been read yet.
        assert numbers[:-5] == list(range(len(numbers) - 5))

    shop.run("delete", "amqu", "app")
    is_denied = lambda: "AuthorizationException" in shell(shop, "cat /tmp/java.log")  # noqa: E731
    waiting.until(is_denied, "the deleted user's open connections lose their rights", seconds=budgets.RIGHTS_END)


def check_refusals(kubectl: Kubectl, shop: Kubectl) -> None:  # noqa: F811
    """Check the tokens and users that must get nothing, and that the brokers' own token is good for little."""
    audience = f"--audience=automq.io/{kubectl.namespace}/orders"
    assert "TOPIC_AUTHORIZATION_FAILED" in attempt(shop, shop.run("create", "token", "default", audience))
    for token in (
        shell(shop, "cat /var/run/secrets/kubernetes.io/serviceaccount/token"),
        shop.run("create", "token", "app", f"--audience=automq.io/{kubectl.namespace}/payments"),
    ):
        assert "invalid_token" in attempt(shop, token)

    account = {"name": "default", "namespace": kubectl.namespace}
    labels = {"automq.io/cluster": "orders", "automq.io/cluster-namespace": kubectl.namespace}
    shop.apply(
        {
            "apiVersion": "automq.io/v1alpha2",
            "kind": "AutoMQUser",
            "metadata": {"name": "shop-other", "labels": labels},
            "spec": {"authentication": {"type": "ServiceAccount", "serviceAccount": account}},
        }
    )
    is_refused = lambda: "NotAllowed" in shop.run("get", "amqu", "shop-other")  # noqa: E731
    waiting.until(is_refused, "another namespace's ServiceAccount is refused", seconds=budgets.RIGHTS_END)

    broker = kubectl.get("pod", next(iter(brokers(kubectl))))["spec"]["serviceAccountName"]
    rights = [
        kubectl.run("auth", "can-i", "--list", f"--as=system:serviceaccount:{kubectl.namespace}:{each}")
        for each in (broker, "default")
    ]
    assert sorted(rights[0].splitlines()) == sorted(rights[1].splitlines())


def attempt(shop: Kubectl, token: str) -> str:  # noqa: F811
    """Run the librdkafka client for a few seconds with another token, and return what it printed."""
    copy = "rm -rf /tmp/other; mkdir /tmp/other; cp -L /etc/kafka/* /tmp/other; rm -f /tmp/other/token"
    shop.run("exec", "-i", "shop", "--", "sh", "-c", f"{copy}; cat > /tmp/other/token", stdin=token.strip())
    output = shell(shop, f"timeout 20 {CLIENTS['librdkafka']} /tmp/other shop-java 2>&1 || true")
    assert numbers_read(output) == []
    return output


def mounted_claims(shop: Kubectl) -> Any:  # noqa: F811
    """Return the claims of the token that the kubelet has put into the pod."""
    return json.loads(base64.urlsafe_b64decode(shell(shop, "cat /etc/kafka/token").split(".")[1] + "=="))


def build_clients(directory: Path) -> None:
    """Collect both programs, Kafka's client and a small Java runtime, because no image of the tests has Java."""
    modules = "java.base,java.management,java.naming,java.security.jgss,java.security.sasl,jdk.crypto.ec"
    subprocess.run(["jlink", f"--add-modules={modules}", f"--output={directory}/jre"], check=True)
    shutil.rmtree(directory / "jre" / "legal")
    for pattern in ("kafka-clients-*", "slf4j-*", "jackson-*", "jose4j-*"):
        for jar in fetch_kafka.fetch().glob(pattern):
            shutil.copy(jar, directory)
    shutil.copy(PROGRAMS / "application.py", directory)
    source = PROGRAMS / "Application.java"
    subprocess.run(["javac", "-proc:none", "-cp", f"{directory}/*", "-d", directory, source], check=True)
