"""`automq-operator plan` (a dry run), and the errors of the operator's other commands."""

import asyncio
import json
import socket
import sys
from pathlib import Path

import pytest
import yaml
from automq_operator import kube, names
from automq_operator.cli import main
from automq_operator.explain import Dump, from_nothing, held_claims
from automq_operator.platforms.kubernetes.platform import GoneError
from automq_operator.settings import Settings, settings_from
from automq_operator.spec import AutoMQClusterSpec
from automq_operator.spec.patterns import IN_WORDS
from automq_operator.world import World
from click.testing import CliRunner
from fakes.kubernetes.api import FakeKubeApi
from fakes.kubernetes.world import KubeWorld
from fakes.virtual_time import run_virtual
from pydantic import ValidationError
from unit_operator.entities.support import Topics, Users


def test_a_failover_is_explained_before_it_happens(tmp_path: Path) -> None:
    world = KubeWorld.of()
    world.create(failover={"restartGraceSeconds": 0})
    reconciler = world.operator()
    world.settle(reconciler)
    lost = world.pod(1)["spec"]["nodeName"]
    world.controllers.kill_node(lost)
    world.controllers.taint(lost, names.OUT_OF_SERVICE)
    world.pass_time()
    platform = reconciler._platform
    asyncio.run(platform.refresh())
    dump = tmp_path / "dump.json"
    dump.write_text(Dump(at=world.api.now, world=asyncio.run(platform.observe())).model_dump_json())
    file = tmp_path / "cluster.yaml"
    file.write_text(yaml.safe_dump({key: world.resource[key] for key in ("apiVersion", "kind", "metadata", "spec")}))
    result = CliRunner().invoke(main, ["plan", "-f", str(file), "--world", str(dump)])
    assert result.exit_code == 0, result.output
    assert "fence broker 1 at epoch 2 and start its recovery: somebody tainted its node out-of-service" in result.output


def test_dry_run_releases_no_pod_of_a_deleted_cluster() -> None:
    world = KubeWorld.of()
    world.create(deletionPolicy="Delete")
    world.settle(reconciler := world.operator())
    world.api.remove(world.resource)
    world.run(reconciler, 1, seconds=0.0)
    world.resource["metadata"]["finalizers"] = []
    world.api.put(world.resource)
    writes = len(world.api.writes)
    with pytest.raises(GoneError):
        asyncio.run(world.operator()._platform.refresh())
    assert world.api.writes[writes:] == []


def test_plan_of_a_new_resource_lists_its_objects() -> None:
    resource = {"metadata": {"name": "orders"}, "spec": {"storage": {"s3": {"bucket": "orders"}}}}
    reported = "\n".join(from_nothing(resource, Settings()))
    assert "apply StatefulSet orders-broker: it is missing" in reported
    assert "apply Secret orders-internal" in reported


BUCKET = "spec: {storage: {s3: {bucket: orders}}}"


KUBECONFIG = """
clusters: [{name: a, cluster: {server: "http://127.0.0.1:PORT"}}]
users: [{name: a, user: {}}]
contexts: [{name: a, context: {cluster: a, user: a}}]
current-context: a
"""


@pytest.mark.parametrize("is_configured", [False, True])
def test_plan_without_a_reachable_cluster_lists_what_would_be_created(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_configured: bool
) -> None:
    config = tmp_path / "config"
    monkeypatch.setattr("kubernetes.config.kube_config.KUBE_CONFIG_DEFAULT_LOCATION", str(config))
    file = tmp_path / "cluster.yaml"
    file.write_text(f"kind: Secret\n---\nkind: AutoMQCluster\nmetadata: {{name: orders}}\n{BUCKET}\n")
    with socket.socket() as deaf:  # bound but not listening, so connections are refused
        deaf.bind(("127.0.0.1", 0))
        if is_configured:
            config.write_text(KUBECONFIG.replace("PORT", str(deaf.getsockname()[1])))
        result = CliRunner().invoke(main, ["plan", "-f", str(file), "--dump", str(tmp_path / "world.json")])
    assert result.exit_code == 0, result.output
    assert "world.json was not written" in result.stderr
    first, *rest = result.stdout.splitlines()
    assert first.startswith("cannot reach a Kubernetes cluster (")
    assert "apply StatefulSet orders-broker: it is missing" in rest


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("metadata: {name: orders}\nspec: {}\n", "cluster.yaml: spec.storage: Field required"),
        (
            f"metadata: {{name: a}}\n{BUCKET[:-1]}, brokers: {{replica: 3}}}}\n",
            "spec.brokers.replica: there is no such field",
        ),
        (f"metadata: {{name: a}}\n{BUCKET[:-1]}, wal: {{size: 10GB}}}}", "wal.size: it must be a whole number of Gi"),
        ("metadata: {name: a}\nspec: {storage: {s3: {bucket: 's3://a'}}}", "a bucket's name without s3://"),
        ("spec: {", "it is no YAML"),
        ("kind: Pod", "it holds no AutoMQClusters"),
        (f"metadata: {{}}\n{BUCKET}", "no metadata.name"),
    ],
)
def test_a_file_that_is_not_understood_is_refused_in_a_line(tmp_path: Path, text: str, why: str) -> None:
    world = tmp_path / "world.json"
    world.write_text(Dump(at=0.0, world=World(slots=())).model_dump_json())
    file = tmp_path / "cluster.yaml"
    file.write_text(text)
    result = CliRunner().invoke(main, ["plan", "-f", str(file), "--world", str(world)])
    assert result.exit_code == 1
    assert why in result.output
    assert len(result.output.splitlines()) == 1


def test_missing_prerequisite_is_reported_in_one_line(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "kopf", None)
    for each in ("automq_operator.run", "automq_operator.handlers"):
        monkeypatch.delitem(sys.modules, each, raising=False)
    result = CliRunner().invoke(main, ["run"])
    assert result.exit_code == 1
    assert "pip install '.[operator]' in the checkout" in result.output
    assert len(result.output.splitlines()) == 1


def test_refused_uninstall_names_the_clusters_and_how_to_undo_it(monkeypatch: pytest.MonkeyPatch) -> None:
    world = KubeWorld.of()
    monkeypatch.setattr("automq_operator.explain.connect", lambda: world.api)
    undo = "helm rollback automq 3 -n automq-system"
    assert CliRunner().invoke(main, ["remaining"], env={"AUTOMQ_UNINSTALL_UNDO": undo}).exit_code == 0
    world.create()
    refused = CliRunner().invoke(main, ["remaining"], env={"AUTOMQ_UNINSTALL_UNDO": undo})
    assert refused.exit_code == 1
    assert "delete them first: shop/orders" in refused.output
    assert undo in refused.output


def left_behind(made: type[Topics | Users]) -> Topics | Users:
    """Return a fixture whose cluster is deleted and whose resource `app` the operator has not released yet."""
    kafka = made()
    kafka.apply("app", **({"deletionPolicy": "Delete"} if made is Topics else {}))
    kafka.reconcile()
    del kafka.world.api.objects["AutoMQCluster", "shop", "orders"]
    return kafka


@pytest.mark.parametrize("made", [Topics, Users])
def test_uninstall_is_refused_while_a_resource_has_a_finalizer(
    made: type[Topics | Users], monkeypatch: pytest.MonkeyPatch
) -> None:
    kafka = left_behind(made)
    monkeypatch.setattr("automq_operator.explain.connect", lambda: kafka.world.api)
    monkeypatch.setattr("automq_operator.explain._FINALIZER_WAIT_S", 0.0)
    refused = CliRunner().invoke(main, ["remaining"])
    assert (refused.exit_code, f"{kafka.kind.kind} shop/app" in refused.output) == (1, True)


def test_uninstall_check_waits_for_an_operator_that_is_removing_finalizers() -> None:
    kafka = left_behind(Users)

    async def go() -> list[str]:
        check = asyncio.create_task(held_claims(Settings(), kafka.world.api))
        await asyncio.sleep(30.0)
        await kafka.claim_reconciler.reconcile()
        return await check

    assert run_virtual(go()) == []


class OnlyClusters(FakeKubeApi):
    """An API server without the topic and user CRDs."""

    async def knows(self, kind: kube.Kind) -> bool:
        return kind not in kube.ENTITY_KINDS


def test_uninstall_check_needs_no_permission_on_undefined_kinds() -> None:
    api = OnlyClusters(forbidden=frozenset({"AutoMQTopic", "AutoMQUser"}))
    assert run_virtual(held_claims(Settings(), api)) == []


def test_an_unknown_setting_is_refused() -> None:
    assert settings_from({"AUTOMQ_OPERATOR_WATCH_NAMESPACES": "a, b", "HOME": "/"}).namespaces == ("a", "b")
    with pytest.raises(ValidationError, match="watch_namespace"):
        settings_from({"AUTOMQ_OPERATOR_WATCH_NAMESPACE": "a"})


def test_explained_patterns_match_those_of_the_crd() -> None:
    schema = json.dumps(AutoMQClusterSpec.model_json_schema())
    assert [pattern for pattern in IN_WORDS if json.dumps(pattern) not in schema] == []


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_the_resource_may_come_from_standard_input(tmp_path: Path, encoding: str) -> None:
    world = tmp_path / "world.json"
    world.write_text(Dump(at=0.0, world=World(slots=())).model_dump_json())
    text = f"metadata: {{name: orders}}\n{BUCKET}\n".encode(encoding)
    result = CliRunner().invoke(main, ["plan", "-f", "-", "--world", str(world)], input=text)
    assert (result.exit_code, result.output.splitlines()[-1]) == (0, "nothing to do")
