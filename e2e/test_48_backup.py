"""A scheduled backup outlives its cluster and that cluster's bucket, and a new AutoMQCluster restores it."""

import time
from collections.abc import Callable

import pytest

from e2e.aws.endpoints import S3, client
from e2e.cluster import waiting
from e2e.cluster.kubectl import Kubectl, Manifest
from e2e.conftest import Figure, merged
from e2e.support import budgets
from e2e.support.brokers import condition, status
from e2e.support.shop import numbers, open_shop, refusal, secret, shell

pytestmark = pytest.mark.usefixtures("machines", "operator")

RECORDS = 5000


def test_scheduled_backup_restores_records_and_logins_after_the_bucket_is_deleted(
    kubectl: Kubectl, secure_manifest: Manifest, manifest: Callable[..., str], figure: Figure
) -> None:
    store, given = client("s3", S3), secure_manifest["spec"]["storage"]["s3"]
    lost = f"{kubectl.namespace}-lost"
    store.create_bucket(Bucket=lost)
    cluster = merged(dict(secure_manifest), {"spec": {"brokers": {"replicas": 2}}})
    target = {"s3": given | {"prefix": f"{given['prefix']}-backups"}}
    open_shop(kubectl, merged(cluster, {"spec": {"storage": {"s3": {"bucket": lost}}}}), manifest("shop"))
    shell(kubectl, f"seq 0 {RECORDS - 1} | sh /shop/kcat.sh /users/scram -P -t numbers")
    source_id, topic_id = status(kubectl)["clusterId"], kubectl.get("amqt", "numbers")["status"]["topicId"]
    password = secret(kubectl, "scram")["password"]

    kubectl.patch("amq", "orders", {"spec": {"backup": {"schedule": "* * * * *", "keep": 2, "target": target}}})
    waiting.until(
        lambda: "lastSuccessTime" in status(kubectl).get("backup", {}),
        "a backup is complete",
        seconds=budgets.BACKED_UP,
    )
    assert condition(kubectl, "BackupOverdue") == "False"

    kubectl.run("delete", "amq", "orders", seconds=budgets.CLUSTER_ENDED)
    for page in store.get_paginator("list_objects_v2").paginate(Bucket=lost):
        for each in page.get("Contents", ()):
            store.delete_object(Bucket=lost, Key=each["Key"])
    store.delete_bucket(Bucket=lost)
    # The user's resource is lost too, so the new one has another uid. Only its Secret was saved.
    kubectl.run("delete", "amqu", "scram", "--cascade=orphan", seconds=budgets.RIGHTS_END)
    kubectl.run("delete", "pod", "shop", seconds=budgets.POD_RUNS)

    began = time.monotonic()
    kubectl.apply(merged(cluster, {"spec": {"restore": {"source": target}}}))
    kubectl.wait("amq/orders", "condition=Ready", seconds=budgets.RESTORED + budgets.RECREATED_READY)
    figure("AutoMQCluster with spec.restore applied -> Ready", time.monotonic() - began)
    restored = status(kubectl)["restore"]
    assert (restored["sourceClusterId"], sorted(restored["holds"])) == (source_id, ["links", "retention", "tables"])
    assert status(kubectl)["clusterId"] != source_id

    kubectl.apply(manifest("shop"))
    for each in ("amqt/numbers", "amqu/scram", "pod/shop"):
        kubectl.wait(each, "condition=Ready", seconds=budgets.POD_RUNS)
    assert (secret(kubectl, "scram")["password"], kubectl.get("amqt", "numbers")["status"]["topicId"]) == (
        password,
        topic_id,
    )
    waiting.until(
        lambda: not refusal(kubectl, "sh /shop/kcat.sh /users/scram -L -m 3"),
        "the user logs in",
        seconds=budgets.ROTATION_STEP,
    )
    assert numbers(kubectl) == list(range(RECORDS))

    kubectl.patch("amq", "orders", {"spec": {"restore": {"release": restored["holds"]}}})
    waiting.until(lambda: not status(kubectl)["restore"]["holds"], "the holds are released", seconds=budgets.RIGHTS_END)
    waiting.until(lambda: not kubectl.list("cronjobs,jobs"), "no Job is left", seconds=budgets.RIGHTS_END)
