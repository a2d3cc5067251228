"""An AutoMQLink copies a topic from a second cluster with a login from a Secret, and promotes it through its spec."""

import base64
from collections.abc import Callable, Iterator

import pytest

from e2e.cluster import waiting
from e2e.cluster.kubectl import Kubectl, KubectlError, Manifest
from e2e.conftest import merged
from e2e.support import budgets
from e2e.support.brokers import starts

OLD, NEW = "old-broker-0", "orders-broker-0"
LOGIN = "--command-config /tmp/client"
READ = "automq consume numbers --partition 0 --from-beginning --until-end --with offset,timestamp"
USER = {
    "apiVersion": "automq.io/v1alpha2",
    "kind": "AutoMQUser",
    "metadata": {"name": "link", "labels": {"automq.io/cluster": "old"}},
    "spec": {
        "allow": [
            {"topics": ["numbers"], "to": ["Create", "Read", "Write", "DescribeConfigs"]},
            {"cluster": True, "to": ["Alter", "DescribeConfigs"]},
        ]
    },
}


@pytest.fixture
def clusters(kubectl: Kubectl, orders_manifest: Manifest, secure_manifest: Manifest) -> Iterator[None]:
    """Two clusters of one broker: `old` with TLS, SCRAM and ACLs, and `orders`. A failed test shows the link's state."""
    size = {"zones": [], "brokers": {"replicas": 1}}
    small = merged(dict(orders_manifest), {"spec": size})
    prefix = {"storage": {"s3": {"prefix": f"{small['spec']['storage']['s3']['prefix']}-old"}}}
    old = merged(dict(secure_manifest), {"metadata": {"name": "old"}, "spec": size | prefix})
    kubectl.apply(small, old, USER)
    for each in ("amq/orders", "amq/old", "amqu/link"):
        kubectl.wait(each, "condition=Ready", seconds=budgets.CLUSTER_READY)
    yield
    print(kubectl.run("get", "amql,amqt", "-o", "yaml"), kubectl.run("logs", NEW, "--tail=60"))


@pytest.mark.usefixtures("operator", "clusters")
def test_a_link_copies_a_topic_with_its_offsets_and_promotes_it(kubectl: Kubectl, manifest: Callable[..., str]) -> None:
    def shell(pod: str, line: str) -> str:
        return kubectl.execute(pod, ["sh", "-ec", line], seconds=60)

    login = base64.b64decode(kubectl.get("secret", "link")["data"]["client.properties"]).decode()
    kubectl.run("exec", "-i", OLD, "--", "sh", "-c", "cat > /tmp/client", stdin=login)
    shell(OLD, f"automq topic create numbers --partitions 1 {LOGIN}; seq 0 49 | automq produce numbers {LOGIN}")
    start_time = shell(OLD, "sleep 1; date -u +%Y-%m-%dT%H:%M:%SZ").strip()
    shell(OLD, f"seq 50 99 | automq produce numbers {LOGIN}")
    before, own_keys = starts(kubectl), kubectl.get("secret", "orders-internal")["data"].keys()

    kubectl.apply(manifest("link", bootstrap=kubectl.get("amq", "old")["status"]["bootstrap"], start_time=start_time))
    kubectl.wait("amql/old", "condition=CaughtUp", seconds=budgets.ROTATION_STEP)
    print(kubectl.run("get", "amql"))
    status = kubectl.get("amql", "old")["status"]
    assert (status["topics"]["following"], status["lagOffsets"]) == (1, 0)
    assert status["sourceClusterId"] == kubectl.get("amq", "old")["status"]["clusterId"]
    assert shell(NEW, READ).splitlines() == shell(OLD, f"{READ} {LOGIN}").splitlines()[50:]
    assert "Linked" in kubectl.run("get", "amqt", "numbers")

    kubectl.patch("amql", "old", {"spec": {"promote": ["numbers"]}})
    kubectl.wait("amql/old", "condition=Promoted", seconds=budgets.POD_RUNS)
    with pytest.raises(KubectlError, match="cannot be removed from promote"):
        kubectl.patch("amql", "old", {"spec": {"promote": []}})
    with pytest.raises(KubectlError, match=r"(?i)authoriz|ACL"):
        shell(OLD, f"echo late | automq produce numbers {LOGIN}")
    last = shell(NEW, f"echo 100 | automq produce numbers --partition 0; {READ}").splitlines()[-1].split()
    assert (last[0], last[-1]) == ("100", "100")
    assert starts(kubectl) == before

    print(kubectl.run("describe", "amql", "old"))
    kubectl.run("delete", "amql", "old")
    waiting.until(
        lambda: kubectl.get("secret", "orders-internal")["data"].keys() == own_keys,
        "the login is gone",
        seconds=budgets.SET,
    )
    links = "automq link list --json --token-file /etc/automq/secrets/admin.token"
    assert '"paused":true' in shell(NEW, links).replace(" ", "")
