"""The commands that `make images`, `make push` and `make kind` run. Scripts that record their arguments replace the programs.

e2e/test_17_from_a_checkout.py runs the same targets with buildah, a registry and Kubernetes.
"""

import os
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
VERSION = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
SCRIPTS = ("tools/images.sh", "tools/kind.sh", "tools/check_image.py")
SOURCES = {
    "broker": "Dockerfile.broker",
    "operator": "Dockerfile.operator",
    "tables": "Dockerfile.broker --build-arg EXTRAS=broker,tables",
}


@pytest.fixture
def make(tmp_path):
    """make(ARGUMENTS): the finished process, and the commands that it ran."""
    checkout, programs, log = tmp_path / "a checkout", tmp_path / "bin", tmp_path / "log"
    shutil.copytree(ROOT / "examples" / "kind", checkout / "examples" / "kind")
    for name in ("Makefile", "pyproject.toml", "charts/automq-operator/Chart.yaml", *SCRIPTS):
        (checkout / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, checkout / name)
    programs.mkdir()
    log.touch()
    for name in ("docker", "podman", "kind", "kubectl", "helm"):
        read = 'case "$*" in *"-f -" | *"exec -i"*) cat >/dev/null ;; esac'
        (programs / name).write_text(f'#!/bin/sh\n{read}\necho "{name} $* [$KUBECONFIG]" >> {log}\n')
        (programs / name).chmod(0o755)

    def run(*arguments):
        done = subprocess.run(
            ["make", *arguments],
            cwd=checkout,
            env={"PATH": f"{programs}:{os.environ['PATH']}"},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        return done, [line.removesuffix(" []") for line in log.read_text().splitlines() if " info " not in line]

    return run


def test_docker_builds_and_pushes_both_platforms_under_the_version(make) -> None:
    done, commands = make("-j2", "images", "push", "REGISTRY=registry.example/team/")
    assert done.returncode == 0, done.stderr
    for name, source in SOURCES.items():
        image = f"registry.example/team/automq/{name}:{VERSION}"
        build = f"docker buildx build --load --file {source} --platform"
        assert [each for each in commands if image in each] == [
            f"{build} linux/amd64 --tag {image}-amd64 .",
            f"{build} linux/arm64 --tag {image}-arm64 .",
            f"docker push {image}-amd64",
            f"docker push {image}-arm64",
            f"docker buildx imagetools create --tag {image} {image}-amd64 {image}-arm64",
        ]
    assert done.stdout.endswith(
        "--set image.registry=registry.example/team --set brokerImage.registry=registry.example/team\n"
    )


def test_another_tag_appears_in_the_helm_command(make) -> None:
    done, commands = make("push", "REGISTRY=localhost:5000", "TAG=7", "BUILDER=podman")
    assert commands[-1].endswith("docker://localhost:5000/automq/tables:7")
    assert done.stdout.endswith("--set-string image.tag=7 --set-string brokerImage.tag=7\n")


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        (["push"], "name your registry"),
        (["images", "push", "REGISTRY=team"], "must begin with a host name"),
        (["images", "push", "REGISTRY=https://registry.example"], "without a scheme: registry.example"),
        (["images", "PLATFORMS=linux/amd64,linux/arm64"], "need a REGISTRY"),
    ],
)
def test_nothing_is_built_or_pushed_without_a_usable_registry(make, arguments, complaint) -> None:
    done, commands = make(*arguments)
    assert (done.returncode, commands) == (2, [])
    assert complaint in done.stderr


def test_kind_gets_the_images_that_were_built_and_no_other_cluster_is_touched(make) -> None:
    done, commands = make("kind", "REGISTRY=registry.example")
    assert done.returncode == 0, done.stderr
    for name, built in zip(SOURCES, commands, strict=False):
        assert f"--tag docker.io/automq/{name}:{VERSION} " in built
    assert all(each.endswith("/a checkout/.cache/kind.kubeconfig]") for each in commands[3:])
    assert commands[4].startswith("kind create cluster --name automq")
    assert commands[5].startswith(
        f"kind load docker-image --name automq {' '.join(f'automq/{name}:{VERSION}' for name in SOURCES)}"
    )
    assert "automq consume demo" in commands[-1]


def test_a_release_starts_every_image_before_it_pushes_any(make) -> None:
    done, commands = make("-j3", "push", "check-images", "images", "REGISTRY=registry.example")
    assert done.returncode == 0, done.stderr
    verbs = [each.split()[1] for each in commands]
    assert verbs[:13] == ["buildx"] * 6 + ["run"] * 6 + ["push"]
    assert f"--entrypoint python registry.example/automq/tables:{VERSION}-arm64 - tables" in commands[11]
