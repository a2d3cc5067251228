"""The steps of docs/operate/undo.md work on a cluster with secure defaults."""

from collections.abc import Callable

import pytest

from e2e.cluster import waiting
from e2e.cluster.kubectl import Kubectl, Manifest
from e2e.conftest import merged
from e2e.support import budgets
from e2e.support.brokers import brokers
from e2e.support.shop import numbers, open_shop, secret, shell

pytestmark = pytest.mark.usefixtures("machines", "operator")

RECORDS = 1000
PROMPT_RETENTION = {"log.retention.check.interval.ms": "1000", "s3.wal.upload.interval.ms": "2000"}


def test_a_wrong_retention_in_a_resource_is_undone_and_a_topic_is_imported(
    kubectl: Kubectl, secure_manifest: Manifest, manifest: Callable[..., str]
) -> None:
    cluster = merged(dict(secure_manifest), {"spec": {"brokers": {"replicas": 2, "config": PROMPT_RETENTION}}})
    open_shop(kubectl, cluster, manifest("shop"))
    rights = [{"topics": ["num*"], "to": ["Read", "Write", "Delete", "AlterConfigs"]}]
    kubectl.patch("amqu", "scram", {"spec": {"allow": rights}})
    shell(kubectl, f"seq 0 {RECORDS - 1} | sh /shop/kcat.sh /users/scram -P -t numbers")
    pod, login = min(brokers(kubectl)), secret(kubectl, "scram")["client.properties"]

    def automq(*arguments: str) -> str:
        return kubectl.execute(pod, ["automq", *arguments], seconds=budgets.POD_RUNS)

    def as_user(*arguments: str) -> str:
        command = ["automq", *arguments, "--command-config", "/dev/stdin"]
        return kubectl.run("exec", "-i", pod, "--", *command, stdin=login, seconds=budgets.POD_RUNS)

    automq("point", "take", "--token-file", "/etc/automq/secrets/admin.token")
    kubectl.patch("amqt", "numbers", {"spec": {"config": {"retention.ms": 1}}})
    waiting.until(lambda: not numbers(kubectl), "retention removes the records", seconds=budgets.POD_RUNS)
    kubectl.patch("amqt", "numbers", {"spec": {"config": None}})
    waiting.until(
        lambda: "retention.ms=1" not in as_user("topic", "describe", "numbers"),
        "the operator corrects the topic",
        seconds=budgets.RIGHTS_END,
    )
    assert "on hold" not in as_user("topic", "undelete", "numbers")
    assert numbers(kubectl) == list(range(RECORDS))

    automq("topic", "import", "numbers", "--as", "numbers-old", "--config", "/etc/automq/config/0.properties")
    assert len(as_user("consume", "numbers-old", "--from-beginning", "--until-end").split()) == RECORDS
