"""spec.tables on a secured cluster: each record becomes one row, through a lost pod and a new password."""

import base64
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import pytest
from fakes.storage.lake import duckdb_connection

from e2e.aws.endpoints import ACCESS_KEY, CATALOG, S3, SECRET_KEY, client
from e2e.cluster import local, waiting
from e2e.cluster.kubectl import Kubectl, KubectlError, Manifest
from e2e.cluster.layout import REGION
from e2e.conftest import merged
from e2e.images import images
from e2e.support import budgets
from e2e.support.brokers import condition, starts, status

BROKER, WORKER = "orders-broker-0", "deployment/orders-tables"
WORKER_PODS = "--selector=app.kubernetes.io/name=automq-tables"
METRICS = "import urllib.request; print(urllib.request.urlopen('http://{}:9647/metrics').read().decode())"


@pytest.fixture
def tables(kubectl: Kubectl, secure_manifest: Manifest, manifest: Callable[..., str]) -> Iterator[dict[str, Any]]:
    """A value for spec.tables with an empty warehouse, once a cluster of one broker with TLS, SCRAM and ACLs is ready."""
    small = {"spec": {"zones": [], "brokers": {"replicas": 1}}}
    kubectl.apply(merged(dict(secure_manifest), small), manifest("tables"))
    local.load(images.tables())
    client("s3tables", S3).create_table_bucket(name=kubectl.namespace)
    for each in ("amq/orders", "amqt/numbers", "amqu/producer"):
        kubectl.wait(each, "condition=Ready", seconds=budgets.CLUSTER_READY)
    yield {
        "image": images.tables().name,
        "catalog": {"uri": CATALOG, "warehouse": f"s3://{kubectl.namespace}/", "secret": "catalog"},
        "s3": {"region": REGION, "endpoint": S3, "credentialsSecret": {"name": "s3"}},
        "namespaces": ["analytics"],
        "topics": ["num*"],
    }
    print(kubectl.run("logs", WORKER_PODS, "--tail=60", "--ignore-errors"))


@pytest.mark.usefixtures("machines", "operator")
def test_a_topic_becomes_a_table_with_every_offset_once(kubectl: Kubectl, tables: dict[str, Any]) -> None:
    before = starts(kubectl)
    produce(kubectl, range(1000))
    kubectl.patch("amq", "orders", {"spec": {"tables": merged(tables, {"catalog": {"secret": "missing"}})}})
    waiting.until(lambda: '"missing" not found' in str(status(kubectl)), "the status names the Secret", seconds=60)
    kubectl.patch("amq", "orders", {"spec": {"tables": tables}})
    kubectl.wait("amq/orders", "condition=TablesReady", seconds=2 * budgets.POD_RUNS)
    wait_for_commit(kubectl, 1000)

    produce(kubectl, range(1000, 2000))
    kubectl.run("delete", "pods", WORKER_PODS, "--grace-period=1", "--wait=false")
    produce(kubectl, range(2000, 3000))
    wait_for_commit(kubectl, 3000)
    assert starts(kubectl) == before

    pod = worker_pod(kubectl)
    rotate_password(kubectl)
    kubectl.run("delete", "pod", BROKER, seconds=budgets.BROKER_READY)  # ends the connections with the old password
    eventually(lambda: as_producer(kubectl, "automq topic list"), "the broker is back")
    produce(kubectl, range(3000, 4000))
    wait_for_commit(kubectl, 4000)
    same = worker_pod(kubectl)
    assert same["metadata"]["uid"] == pod["metadata"]["uid"]
    assert same["status"]["containerStatuses"][0]["restartCount"] == 0
    in_topic = as_producer(kubectl, "automq consume numbers --from-beginning --until-end --with partition,offset")
    assert rows(kubectl) == sorted(tuple(map(int, line.split())) for line in in_topic.splitlines())

    metrics = kubectl.execute(BROKER, ["python", "-c", METRICS.format(pod["status"]["podIP"])])
    assert 'automq_table_halted{topic="numbers"} 0' in metrics
    shown = eventually(lambda: kubectl.execute(WORKER, ["automq", "tables", "status"]), "the table is running")
    assert "analytics.numbers" in shown
    print(shown, metrics, kubectl.run("logs", WORKER_PODS, "--tail=60"))
    with pytest.raises(KubectlError, match=r"(?i)authoriz|ACL"):
        kubectl.execute(
            WORKER, ["sh", "-c", "echo 0 | automq produce numbers --command-config $AUTOMQ_TABLES_COMMAND_CONFIG"]
        )

    before = starts(kubectl)
    kubectl.patch("amq", "orders", {"spec": {"tables": None}})
    kinds = "deployments,pods,amqu,secrets,serviceaccounts,networkpolicies"
    waiting.until(
        lambda: "orders-tables" not in kubectl.run("get", kinds), "the worker is gone", seconds=2 * budgets.POD_RUNS
    )
    assert (condition(kubectl, "TablesReady"), starts(kubectl)) == ("", before)
    assert sorted(value for _, _, value in rows(kubectl)) == list(range(4000))


def worker_pod(kubectl: Kubectl) -> dict[str, Any]:
    """Return the worker's only pod that is not terminating."""
    (pod,) = (each for each in kubectl.list("pods", WORKER_PODS) if "deletionTimestamp" not in each["metadata"])
    return pod


def eventually(command: Callable[[], str], what: str) -> str:
    """Repeat a command until it succeeds, and return its output. Raises TooLate."""
    outputs: list[str] = []

    def succeeds() -> bool:
        with suppress(KubectlError):
            outputs.append(command())
        return bool(outputs)

    waiting.until(succeeds, what, seconds=budgets.BROKER_READY, every_seconds=1.0)
    return outputs[0]


def secret(kubectl: Kubectl, name: str) -> str:
    """Return the client.properties of a user's Secret."""
    return base64.b64decode(kubectl.get("secret", name)["data"]["client.properties"]).decode()


def as_producer(kubectl: Kubectl, command: str) -> str:
    """Run a shell line that ends with an automq command in the broker's pod, as the user `producer`."""
    line = f"cat > /tmp/client; {command} --command-config /tmp/client"
    return kubectl.run("exec", "-i", BROKER, "--", "sh", "-ec", line, stdin=secret(kubectl, "producer"), seconds=60)


def produce(kubectl: Kubectl, numbers: range) -> None:
    """Write each number as one record."""
    as_producer(kubectl, f"seq {numbers.start} {numbers.stop - 1} | automq produce numbers")


def rotate_password(kubectl: Kubectl) -> None:
    """Replace the worker's password, revoke the old one at once, and wait until the Secret has the new one."""
    old = secret(kubectl, "orders-tables")
    kubectl.patch("amqu", "orders-tables", {"spec": {"authentication": {"previousPasswordSeconds": 0}}})
    kubectl.run("annotate", "amqu/orders-tables", "automq.io/new-password=1")
    waiting.until(lambda: secret(kubectl, "orders-tables") != old, "a new password", seconds=budgets.ROTATION_STEP)


def wait_for_commit(kubectl: Kubectl, count: int) -> None:
    """Wait until the table has at least `count` rows."""
    waiting.until(
        lambda: len(rows(kubectl)) >= count, f"{count} rows", seconds=budgets.ROTATION_STEP, every_seconds=1.0
    )


def rows(kubectl: Kubectl) -> list[tuple[int, int, int]]:
    """Return the partition, offset and value of each row, as DuckDB reads them through the catalog; [] without a table."""
    with duckdb_connection() as connection:
        connection.execute(
            f"SET http_proxy = ''; CREATE SECRET (TYPE s3, KEY_ID '{ACCESS_KEY}', SECRET '{SECRET_KEY}', REGION '{REGION}',"
            f" ENDPOINT '{S3.removeprefix('http://')}', URL_STYLE 'path', USE_SSL false);"
            f"ATTACH 's3://{kubectl.namespace}/' AS lake (TYPE iceberg, ENDPOINT '{CATALOG}', CLIENT_ID '{ACCESS_KEY}',"
            f" CLIENT_SECRET '{SECRET_KEY}', ACCESS_DELEGATION_MODE 'none', OAUTH2_SERVER_URI '{CATALOG}/v1/oauth/tokens')"
        )
        is_created = bool(connection.execute("SHOW ALL TABLES").fetchall())
        # The column `value` appears with the first rows.
        if not is_created or not connection.execute("SELECT 1 FROM lake.analytics.numbers LIMIT 1").fetchall():
            return []
        query = 'SELECT _kafka.partition, _kafka."offset", value::INT FROM lake.analytics.numbers ORDER BY ALL'
        return connection.execute(query).fetchall()
