"""An upgrade of the operator chart is refused if it would leave clusters without an operator."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from charts.lookups import resources, serving
from charts.rendering import KUBERNETES, OPERATOR, RenderError, helm_3, run

KIND = "automq.io/v1alpha2/AutoMQCluster"
WATCHED = "AUTOMQ_OPERATOR_WATCH_NAMESPACES"


def answer(path: str, watched: str) -> dict[str, Any]:
    """Answer Helm's lookups: kinds, the running operator, and clusters in the namespaces lab and shop."""
    match path.strip("/").split("/"):
        case ["apis", "apps", "v1"]:
            return resources("apps/v1", "deployments", "Deployment")
        case ["apis", "automq.io", "v1alpha2"]:
            return resources("automq.io/v1alpha2", "automqclusters", "AutoMQCluster")
        case [*_, "deployments", name]:
            container = {"name": "operator", "env": [{"name": WATCHED} | ({"value": watched} if watched else {})]}
            spec = {"template": {"spec": {"containers": [container]}}}
            return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}
        case [*before, "automqclusters"]:
            asked = [before[-1]] if "namespaces" in before else ["lab", "shop"]
            found = [{"metadata": {"namespace": each, "name": "orders"}} for each in asked if each in ("lab", "shop")]
            kind = {"apiVersion": "automq.io/v1alpha2", "kind": "AutoMQCluster"}
            return kind | {"kind": "AutoMQClusterList", "metadata": {}, "items": [kind | each for each in found]}
    raise AssertionError(path)


@pytest.fixture
def watched(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """An API server whose operator watches these namespaces."""
    with serving(lambda path: answer(path, request.param), tmp_path, monkeypatch):
        yield


def upgrade(*namespaces: str, **values: Any) -> str:
    command = [helm_3(), "template", "automq", str(OPERATOR), "--is-upgrade", "--dry-run=server"]
    command += ["--kube-version", KUBERNETES, "--api-versions", KIND, "--values", "-"]
    return run(*command, text=json.dumps({"watchNamespaces": namespaces} | values))


@pytest.mark.sampled(1)
@pytest.mark.parametrize("watched", ["lab,shop", ""], ids=["these", "all"], indirect=True)
@pytest.mark.usefixtures("watched")
def test_namespaces_that_leave_a_cluster_unwatched_are_refused_with_its_name() -> None:
    with pytest.raises(
        RenderError, match="leaves out AutoMQClusters that exist, and no operator would manage them: lab/orders"
    ):
        upgrade("shop")
    assert "kind: Deployment" in upgrade("shop", "lab")
    assert "kind: Deployment" in upgrade("shop", uninstallCheck={"enabled": False})


@pytest.mark.thorough
@pytest.mark.parametrize("watched", ["shop"], indirect=True)
@pytest.mark.usefixtures("watched")
def test_clusters_of_other_operators_are_ignored() -> None:
    assert "kind: Deployment" in upgrade("shop")
