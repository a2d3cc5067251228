"""The documented ways from a checkout to a running cluster: through a registry, and with images loaded onto the nodes."""

import json
import os
import shlex
import subprocess
import tomllib
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from e2e.build.binaries import binary
from e2e.cluster import local, registry
from e2e.cluster.kubectl import Kubectl, Manifest
from e2e.cluster.layout import REGISTRY
from e2e.conftest import end_clusters, merged
from e2e.images import buildah, images
from e2e.support import budgets
from e2e.support.brokers import brokers
from e2e.support.helm import Helm
from e2e.support.paths import ROOT
from e2e.support.platform import Platform
from e2e.support.pods import consume, produce

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("machines")]

VERSION = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
Shell = Callable[[str], str]


@pytest.fixture
def helm_folder(platform: Platform, tmp_path: Path) -> Path:
    """A folder whose `helm` is Helm 4, and gives the fake EC2 to each operator that a documented command installs."""
    folder = tmp_path / "bin"
    folder.mkdir()
    values = shlex.quote(f"--set-json=extraEnv={json.dumps(platform.operator_environment())}")
    script = f'#!/bin/sh\ncase $1 in install | upgrade) set -- "$@" {values} ;; esac\nexec {binary("helm4")} "$@"\n'
    (folder / "helm").write_text(script)
    (folder / "helm").chmod(0o755)
    return folder


@pytest.fixture
def shell(cluster: Kubectl, helm_folder: Path) -> Shell:
    """shell(LINE): the output of a command line in the checkout, with Helm 4 and the variables of `e2e.cluster registry`."""
    registry.up()
    # `make e2e ARGS=...` would pass its own variables on to an inner make.
    environment = {
        name: each for name, each in os.environ.items() if name != "MAKEFLAGS" and "proxy" not in name.lower()
    }
    environment |= images.make_environment() | registry.client_environment()
    environment["KUBECONFIG"] = str(cluster.kubeconfig)
    environment["PATH"] = f"{binary('kubectl').parent}:{helm_folder}:{environment['PATH']}"

    def run(line: str) -> str:
        done = subprocess.run(
            ["sh", "-c", line], cwd=ROOT, env=environment, capture_output=True, text=True, timeout=600, check=False
        )
        assert done.returncode == 0, f"{line}\n{done.stdout}\n{done.stderr}"
        return done.stdout

    return run


@pytest.fixture
def system(cluster: Kubectl, kubectl: Kubectl) -> Iterator[Kubectl]:
    """kubectl for automq-system, in a Kubernetes without our CRDs. The operator that the test installs there is removed."""
    system = cluster.within("automq-system")
    cluster.run("delete", f"--filename={ROOT / 'crds'}", "--ignore-not-found")
    yield system
    helm = Helm(system, "helm4")
    for release in helm.run("list", "--short").split():
        end_clusters(kubectl)
        helm.uninstall(release)
    cluster.run("delete", "namespace", "automq-system", "--ignore-not-found", seconds=90)


def images_of(kubectl: Kubectl, name: str) -> set[tuple[str, str]]:
    """Image and pull policy of the pods with this app.kubernetes.io/name."""
    pods = kubectl.list("pods", f"--selector=app.kubernetes.io/name={name}")
    return {(each["image"], each["imagePullPolicy"]) for pod in pods for each in pod["spec"]["containers"]}


def test_images_are_pushed_to_a_private_registry_and_installed_from_it_with_helm_4(
    shell: Shell, system: Kubectl, kubectl: Kubectl, orders_manifest: Manifest, manifest: Callable[..., str]
) -> None:
    shell(f"buildah login --tls-verify=false --username {registry.USER} --password {registry.PASSWORD} {REGISTRY}")
    install = shell(f"make images push REGISTRY={REGISTRY}/team").splitlines()[-1].strip()
    assert install.startswith("helm install automq-operator charts/automq-operator")

    system.run("create", "namespace", "automq-system")
    login = [
        f"--docker-server={REGISTRY}",
        f"--docker-username={registry.USER}",
        f"--docker-password={registry.PASSWORD}",
    ]
    for namespace in (system, kubectl):
        namespace.run("create", "secret", "docker-registry", "registry", *login)
    notes = shell(f"{install} --set 'imagePullSecrets[0].name=registry' --wait")
    assert "no registry is set" not in notes
    assert images_of(system, "automq-operator") == {(f"{REGISTRY}/team/automq/operator:{VERSION}", "IfNotPresent")}

    spec = merged(orders_manifest["spec"], {"brokers": {"template": {"imagePullSecrets": [{"name": "registry"}]}}})
    del spec["image"]
    kubectl.apply({**orders_manifest, "spec": spec}, manifest("client"))
    kubectl.wait("amq/orders", "condition=Ready", seconds=2 * budgets.CLUSTER_READY)
    assert images_of(kubectl, "automq") == {(f"{REGISTRY}/team/automq/broker:{VERSION}", "IfNotPresent")}
    assert VERSION in kubectl.execute(min(brokers(kubectl)), ["automq", "--version"])
    bootstrap = kubectl.get("amq", "orders")["status"]["bootstrap"]
    kubectl.wait("pod/client", "condition=Ready", seconds=budgets.POD_RUNS)
    produce(kubectl, bootstrap, range(100))
    assert consume(kubectl, bootstrap) == list(range(100))

    # The chart that a release publishes needs no value for the registry.
    shell(f"make push-charts REGISTRY={REGISTRY}/team HELM_ARGS=--plain-http")
    chart = f"oci://{REGISTRY}/team/automq/charts/automq-operator --plain-http"
    shell(f"helm upgrade automq-operator {chart} -n automq-system --set 'imagePullSecrets[0].name=registry' --wait")
    assert images_of(system, "automq-operator") == {(f"{REGISTRY}/team/automq/operator:{VERSION}", "IfNotPresent")}


@pytest.fixture
def kafka(system: Kubectl) -> Iterator[Kubectl]:
    """kubectl for the namespace kafka, which is deleted afterwards. Meanwhile there is a default StorageClass, as on kind."""
    default = "storageclass.kubernetes.io/is-default-class"
    system.run("annotate", "storageclass", "gp3", f"{default}=true", "--overwrite")
    kafka = system.within("kafka")
    yield kafka
    system.run("annotate", "storageclass", "gp3", f"{default}-")
    if system.find("crd", "automqclusters.automq.io") is not None:
        kafka.run("delete", "amqu", "--all")
        end_clusters(kafka)
    system.run("delete", "namespace", "kafka", "--ignore-not-found", seconds=90)


def test_the_steps_of_make_kind_lead_to_a_first_record_and_can_be_repeated(
    shell: Shell, system: Kubectl, kafka: Kubectl, tmp_path: Path
) -> None:
    shell("make images")
    for name in ("broker", "operator"):
        image = images.Image(name=f"docker.io/automq/{name}:{VERSION}", archive=tmp_path / f"{name}.tar")
        buildah.save(image.name, image.archive)
        local.load(image)
    local.load(images.seaweedfs())

    script = f"S3_IMAGE={shlex.quote(images.seaweedfs().name)} examples/kind/first-record.sh"
    assert shell(script).splitlines()[-1] == "hello, S3"
    assert images_of(system, "automq-operator") == {(f"automq/operator:{VERSION}", "Never")}
    assert images_of(kafka, "automq") == {(f"automq/broker:{VERSION}", "Never")}
    assert shell(script).splitlines()[-2:] == ["hello, S3"] * 2
