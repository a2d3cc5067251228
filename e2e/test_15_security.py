"""A secured cluster: only users get in, their ACLs end with their resources, and all secrets rotate while clients write."""

import time
from collections.abc import Callable

import pytest

from e2e.cluster import waiting
from e2e.cluster.kubectl import Kubectl, KubectlError, Manifest
from e2e.conftest import Figure, merged
from e2e.support import budgets
from e2e.support.brokers import brokers, scale, starts, status
from e2e.support.shop import numbers, open_shop, refusal, secret, shell

pytestmark = pytest.mark.usefixtures("operator")

LISTENERS = [
    {"name": "secure", "tls": True, "authentication": ["ScramSha512"]},
    {"name": "mutual", "port": 9093, "tls": True, "clientAuthentication": "Tls"},
]


def test_the_old_version_is_not_served_and_no_patch_opens_a_stored_cluster(
    kubectl: Kubectl, secure_manifest: Manifest
) -> None:
    paused = merged(dict(secure_manifest), {"spec": {"paused": True}})
    with pytest.raises(KubectlError, match="no matches for kind"):
        kubectl.apply(paused | {"apiVersion": "automq.io/v1alpha1"})
    kubectl.apply(paused)
    with pytest.raises(KubectlError, match="would have no ACLs"):
        kubectl.patch("amq", "orders", {"spec": {"security": {"authorization": None}}})
    spec = kubectl.get("amq", "orders")["spec"]
    assert ([each["name"] for each in spec["listeners"]], "authorization" in spec["security"]) == (["secure"], True)


def test_default_cluster_admits_only_its_users_and_revokes_acls_within_seconds(
    kubectl: Kubectl, secure_manifest: Manifest, manifest: Callable[..., str], figure: Figure
) -> None:
    open_shop(kubectl, merged(dict(secure_manifest), {"spec": {"brokers": {"replicas": 1}}}), manifest("shop"))
    write = "seq 0 99 | sh /shop/kcat.sh /users/scram -P -t numbers"
    shell(kubectl, write)
    assert numbers(kubectl) == list(range(100))
    anonymous = f"kcat -b {status(kubectl)['bootstrap']} -L -m 2"
    assert "Failed to acquire metadata" in refusal(kubectl, anonymous)
    assert "Failed to acquire metadata" in refusal(
        kubectl, f"{anonymous} -X security.protocol=SSL -X ssl.ca.location=/users/scram/ca.crt"
    )
    (pod,) = brokers(kubectl)
    check_admin_port(kubectl, pod)
    kubectl.run(
        "exec", "-i", pod, "--", "sh", "-c", "cat > /tmp/client", stdin=secret(kubectl, "scram")["client.properties"]
    )
    read = ["automq", "consume", "numbers", "--from-beginning", "--until-end", "--command-config", "/tmp/client"]
    assert len(kubectl.execute(pod, read, seconds=budgets.POD_RUNS).split()) == 100
    delete_and_restore(kubectl, pod)
    assert numbers(kubectl) == list(range(100))

    kubectl.patch("amqu", "scram", {"spec": {"allow": [{"topics": ["numbers"], "to": ["Read"]}]}})
    began = time.monotonic()
    waiting.until(
        lambda: "authorization failed" in refusal(kubectl, write), "writing is refused", seconds=budgets.RIGHTS_END
    )
    figure("right taken away -> refused", time.monotonic() - began)
    shell(kubectl, "cp -rL /users/scram /tmp/old")
    kubectl.run("delete", "amqu", "scram", seconds=budgets.RIGHTS_END)
    assert "Authentication failed" in refusal(kubectl, "sh /shop/kcat.sh /tmp/old -L -m 3")


def test_ca_certificates_passwords_and_broker_secret_rotate_while_clients_write(
    kubectl: Kubectl, secure_manifest: Manifest, manifest: Callable[..., str]
) -> None:
    open_shop(
        kubectl,
        merged(dict(secure_manifest), {"spec": {"brokers": {"replicas": 2}, "listeners": LISTENERS}}),
        manifest("shop"),
    )
    eventually(lambda: not refusal(kubectl, "test -e /users/mutual/tls.key"), "the user has a certificate")
    before, shared = starts(kubectl), set(secret(kubectl, "orders-internal").values())
    shell(kubectl, "cp -rL /users /tmp/old; sh /shop/load.sh > /tmp/log 2>&1 &")

    kubectl.run("annotate", "amqu", "--all", "automq.io/new-password=1")
    kubectl.run("annotate", "amq/orders", "automq.io/rotate-inter-broker-secret=1", "automq.io/rotate-admin-token=1")
    for step in ("prepare", "switch", "retire"):
        rotate_authority(kubectl, step)
    eventually(lambda: shared.isdisjoint(secret(kubectl, "orders-internal").values()), "the old secrets are gone")
    shell(kubectl, "touch /tmp/stop; until [ -s /tmp/sent ]; do sleep 0.2; done")
    assert shell(kubectl, "cat /tmp/failed") == ""
    assert starts(kubectl) == before
    scale(kubectl, 3)  # a broker that never saw the old secret joins those that started with it
    sent = int(shell(kubectl, "cat /tmp/sent"))
    assert sent >= 600
    assert numbers(kubectl) == list(range(sent))

    old = "sh /shop/kcat.sh /tmp/old/{} -L -m 5 -X ssl.ca.location=/users/scram/ca.crt"
    assert "Failed to acquire metadata" in refusal(kubectl, old.format("mutual"))
    assert refusal(kubectl, old.format("scram")) == ""
    kubectl.patch("amqu", "scram", {"spec": {"authentication": {"previousPasswordSeconds": 0}}})
    eventually(lambda: "Authentication failed" in refusal(kubectl, old.format("scram")), "the old password is refused")


def check_admin_port(kubectl: Kubectl, pod: str) -> None:
    """Check that other pods reach the admin port only with TLS, and that commands in the broker's pod need no CA."""
    trusted = kubectl.get("configmap", "orders.internal-ca")["data"]["ca.crt"]
    kubectl.run("exec", "-i", "shop", "--", "sh", "-c", "cat > /tmp/internal-ca", stdin=trusted)
    metrics = f"orders-brokers.{kubectl.namespace}.svc:9644/metrics"
    assert "automq_" in shell(kubectl, f"curl -sSf --cacert /tmp/internal-ca https://{metrics}")
    assert refusal(kubectl, f"curl -sSf http://{metrics}")
    listed = ["automq", "cluster", "brokers", "--token-file", "/etc/automq/secrets/admin.token"]
    assert "ACTIVE" in kubectl.execute(pod, listed, seconds=budgets.POD_RUNS)


def delete_and_restore(kubectl: Kubectl, pod: str) -> None:
    """Delete the topic as a client, then restore it and release its hold through the AutoMQTopic."""

    def topic_status() -> Manifest:
        found: Manifest = kubectl.get("amqt", "numbers")["status"]
        return found

    def is_deleted() -> bool:
        try:
            kubectl.execute(pod, delete, seconds=budgets.POD_RUNS)
        except KubectlError:  # the ACL has not reached the broker yet
            return False
        return True

    topic_id = topic_status()["topicId"]
    delete = ["automq", "topic", "delete", "numbers", "--yes", "--command-config", "/tmp/client"]
    kubectl.patch("amqu", "scram", {"spec": {"allow": [{"topics": ["num*"], "to": ["Read", "Write", "Delete"]}]}})
    waiting.until(is_deleted, "the user deletes the topic", seconds=budgets.POD_RUNS)
    kubectl.patch("amqt", "numbers", {"spec": {"restoreFrom": topic_id}})
    waiting.until(lambda: "heldSince" in topic_status(), "the topic is restored", seconds=budgets.POD_RUNS)
    kubectl.patch("amqt", "numbers", {"spec": {"releaseHold": topic_status()["heldSince"]}})
    waiting.until(lambda: "heldSince" not in topic_status(), "the hold is released", seconds=budgets.RIGHTS_END)
    assert topic_status()["restore"] == {"topicId": topic_id, "state": "Done"}


def rotate_authority(kubectl: Kubectl, step: str) -> None:
    """Run one step of the CA rotation, and wait until brokers and clients have its files."""
    before = secret(kubectl, "orders-certificate")["ca.crt"]
    kubectl.run("annotate", "amq/orders", f"automq.io/rotate-ca={step}", "--overwrite")
    files = [(pod, "/etc/automq/tls/ca.crt") for pod in brokers(kubectl)]
    files += [("shop", f"/users/{user}/ca.crt") for user in ("scram", "mutual")]
    eventually(
        lambda: all(kubectl.execute(pod, ["cat", file]) != before for pod, file in files),
        f"{step} has reached all pods",
    )


def eventually(holds: Callable[[], bool], what: str) -> None:
    """Wait for one step of a rotation."""
    waiting.until(holds, what, seconds=budgets.ROTATION_STEP, every_seconds=2.0)
