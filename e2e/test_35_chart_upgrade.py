"""An upgrade from the last release's charts, operator first, and its rollback keep clients, pods and volumes.

The released charts run this checkout's images, so these tests cover the CRDs and the charts, not the released programs.
"""

import json
import tarfile
from collections.abc import Callable
from pathlib import Path

import pytest
import yaml

from e2e.cluster import waiting
from e2e.cluster.kubectl import Kubectl, Manifest
from e2e.conftest import merged
from e2e.support import budgets
from e2e.support.brokers import starts, status
from e2e.support.helm import (
    CLUSTER,
    OPERATOR,
    RELEASED_CLUSTER,
    RELEASED_OPERATOR,
    Helm,
    HelmError,
    Values,
    operator_values,
)
from e2e.support.platform import Platform
from e2e.support.pods import consume, produce
from e2e.support.shop import numbers, refusal, shell, start_application

SMALL = {"brokers": {"replicas": 2}}


@pytest.fixture
def operator_settings(kubectl: Kubectl, helm: Helm, platform: Platform, tmp_path: Path) -> Values:
    """The values of the operator's release, which is installed from the released chart."""
    values = operator_values(platform, str(kubectl.namespace)) | {"replicas": 1}
    kubectl.run("delete", "crd", "automqclusters.automq.io", "--ignore-not-found", seconds=60)
    helm.put("automq", released_operator_chart(tmp_path), values)
    return values


def released_operator_chart(folder: Path) -> Path:
    """Unpack the released chart, and give its CRD this checkout's schema of `failover`.

    The released schema fills in defaults for fields that this checkout's operator does not accept.
    """
    with tarfile.open(RELEASED_OPERATOR) as archive:
        archive.extractall(folder, filter="data")
    chart, crd = folder / "automq-operator", "files/automqclusters.yaml"
    released, current = (yaml.safe_load((each / crd).read_text()) for each in (chart, OPERATOR))
    for version in released["spec"]["versions"]:
        spec_fields(version)["failover"] = spec_fields(current["spec"]["versions"][0])["failover"]
    (chart / crd).write_text(yaml.safe_dump(released))
    return chart


def spec_fields(version: Manifest) -> dict[str, object]:
    """Return the schemas of the spec's fields in one version of a CRD."""
    fields: dict[str, object] = version["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]
    return fields


def test_an_open_cluster_stays_open_and_its_upgrade_names_the_values_for_that(
    kubectl: Kubectl, helm: Helm, operator_settings: Values, secure_manifest: Manifest, manifest: Callable[..., str]
) -> None:
    values = merged(secure_manifest["spec"], SMALL)  # the released chart gives an open cluster with these values
    kubectl.apply(manifest("client"))
    helm.put("orders", RELEASED_CLUSTER, values)
    kubectl.wait("amq/orders", "condition=Ready", seconds=budgets.CLUSTER_READY)
    kubectl.wait("pod/client", "condition=Ready", seconds=budgets.POD_RUNS)
    bootstrap, before, sent = status(kubectl)["bootstrap"], identity(kubectl), list[int]()

    def check() -> None:
        wait_until_reconciled(kubectl)
        more = range(len(sent), len(sent) + 100)
        produce(kubectl, bootstrap, more)
        sent.extend(more)
        assert (consume(kubectl, bootstrap), identity(kubectl)) == (sent, before)

    check()
    helm.put("automq", OPERATOR, operator_settings)
    check()
    with pytest.raises(HelmError, match="add these values") as refused:
        helm.put("orders", CLUSTER, values)
    helm.put("orders", CLUSTER, values | json.loads(str(refused.value).partition("values: ")[2].splitlines()[0]))
    check()
    for release in ("orders", "automq"):
        helm.run("rollback", release, "1", "--wait", "--timeout=120s")
        check()


def test_a_secure_cluster_stays_secure_with_its_old_values(
    kubectl: Kubectl, helm: Helm, operator_settings: Values, secure_manifest: Manifest, manifest: Callable[..., str]
) -> None:
    values = merged(secure_manifest["spec"], SMALL) | {"secureDefaults": True}
    helm.put("orders", RELEASED_CLUSTER, values)
    start_application(kubectl, manifest("shop"))
    before, sent = identity(kubectl), list[int]()

    def check() -> None:
        wait_until_reconciled(kubectl)
        more = range(len(sent), len(sent) + 100)
        shell(kubectl, f"seq {more[0]} {more[-1]} | sh /shop/kcat.sh /users/scram -P -t numbers")
        sent.extend(more)
        assert (numbers(kubectl), identity(kubectl)) == (sent, before)
        assert "Failed to acquire metadata" in refusal(kubectl, f"kcat -b {status(kubectl)['bootstrap']} -L -m 2")

    check()
    helm.put("automq", OPERATOR, operator_settings)
    check()
    helm.put("orders", CLUSTER, values)
    check()
    for release in ("orders", "automq"):
        helm.run("rollback", release, "1", "--wait", "--timeout=120s")
        check()


def identity(kubectl: Kubectl) -> tuple[object, ...]:
    """Return what would change if the resource, a broker or a volume were replaced, or the listeners or ACLs changed."""
    resource = kubectl.get("amq", "orders")
    claims = {each["metadata"]["uid"] for each in kubectl.list("pvc")}
    protection = resource["spec"]["listeners"], resource["spec"]["security"].get("authorization")
    return resource["metadata"]["uid"], starts(kubectl), claims, protection


def wait_until_reconciled(kubectl: Kubectl) -> None:
    """Wait until the operator has seen the resource's current spec, and reports the cluster as ready."""

    def is_seen() -> bool:
        resource = kubectl.get("amq", "orders")
        return bool(resource["status"].get("observedGeneration") == resource["metadata"]["generation"])

    waiting.until(is_seen, "the operator has seen the spec", seconds=budgets.CLUSTER_READY)
    kubectl.wait("amq/orders", "condition=Ready", seconds=budgets.CLUSTER_READY)
