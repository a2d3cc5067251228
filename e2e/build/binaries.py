"""Builds programs from the Go modules in this folder, and caches them by a hash of their inputs.

A machine with micromamba takes Kubernetes and Helm from conda-forge instead. Its etcd and CoreDNS are years too old.
"""

import os
import shutil
import subprocess
import tempfile
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

from e2e.build.cache import building, digest
from e2e.support.paths import CACHE
from e2e.support.progress import say

HERE = Path(__file__).resolve().parent
KUBERNETES_VERSION = "1.34.4"
_VERSION = "k8s.io/component-base/version"
_KUBERNETES_LDFLAGS = (
    f"-X {_VERSION}.gitVersion=v{KUBERNETES_VERSION} -X {_VERSION}.gitMajor=1 -X {_VERSION}.gitMinor=34"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Module:
    """A Go module in this folder, with the package to build for each program name."""

    name: str
    programs: dict[str, str] = field(hash=False)
    ldflags: str = ""
    conda_packages: tuple[str, ...] = ()
    """The conda-forge packages that contain the same programs."""

    def digest(self) -> str:
        """Return a hash of all build inputs: module files, sources, flags and the Go version."""
        folder = HERE / self.name
        programs = str(sorted(self.programs.items()))
        return digest(folder, folder.iterdir(), go_version(), self.ldflags, programs, *self.conda_packages)

    def folder(self) -> Path:
        """Return the folder of the built programs."""
        return CACHE / "bin" / f"{self.name}-{self.digest()}"


MODULES = (
    Module(
        name="kube",
        programs={
            name: f"k8s.io/kubernetes/cmd/{name}"
            for name in (
                "kube-apiserver",
                "kube-controller-manager",
                "kube-scheduler",
                "kubelet",
                "kube-proxy",
                "kubectl",
            )
        },
        ldflags=_KUBERNETES_LDFLAGS,
        conda_packages=("kubernetes-server=1.34.3", "kubernetes-client=1.34.3"),
    ),
    Module(name="etcd", programs={"etcd": "."}),
    Module(name="coredns", programs={"coredns": "."}),
    Module(
        name="attacher", programs={"csi-attacher": "github.com/kubernetes-csi/external-attacher/v4/cmd/csi-attacher"}
    ),
    Module(name="helm", programs={"helm": "helm.sh/helm/v3/cmd/helm"}, conda_packages=("kubernetes-helm=3.19.0",)),
    Module(name="helm4", programs={"helm": "helm.sh/helm/v4/cmd/helm"}, conda_packages=("kubernetes-helm=4.2.0",)),
    Module(name="kind", programs={"kind": "sigs.k8s.io/kind"}),
    Module(name="sanity", programs={"csi-sanity": "github.com/kubernetes-csi/csi-test/v5/cmd/csi-sanity"}),
)


@cache
def binary(name: str) -> Path:
    """Return the program of that name, or the only program of that module: `helm` is Helm 3, `helm4` is Helm 4.

    The module is built first if it is missing or its inputs have changed.
    """
    module = next(module for module in MODULES if name in module.programs or name == module.name)
    (program,) = [name] if name in module.programs else module.programs
    _build(module)
    return module.folder() / program


def found(name: str) -> Path:
    """Return the program from the PATH, or else build it. This is for clusters other than the local one."""
    own = shutil.which(name)
    return Path(own) if own else binary(name)


def build_all() -> None:
    """Build every program of the local cluster, then delete the compiler's cache (5 GB)."""
    for module in MODULES:
        if module.name not in ("helm4", "kind", "sanity"):  # built by the tests that use them
            _build(module)
    shutil.rmtree(CACHE / "go-build", ignore_errors=True)


@cache
def go_version() -> str:
    """Return Go's version and platform. Raises FileNotFoundError if Go is not installed."""
    return subprocess.run(["go", "version"], check=True, capture_output=True, text=True).stdout.strip()


def _build(module: Module) -> None:
    with building(module.folder(), f"{', '.join(module.programs)} (minutes, the first time)") as unfinished:
        if unfinished and not _install(module, unfinished):
            for name, package in module.programs.items():
                _go_build(module, package, unfinished / name)


def _install(module: Module, out: Path) -> bool:
    """Copy the programs from conda-forge's packages. Return False if these are unavailable."""
    if not module.conda_packages or shutil.which("micromamba") is None:
        return False
    say(f"micromamba create {' '.join(module.conda_packages)}")
    with tempfile.TemporaryDirectory(dir=CACHE) as root:
        prefix = Path(root) / "environment"
        options = [f"--root-prefix={root}", f"--prefix={prefix}", "--override-channels", "--channel=conda-forge"]
        command = ["micromamba", "create", "--yes", "--quiet", *options, *module.conda_packages]
        if subprocess.run(command, check=False).returncode:
            return False
        for name in module.programs:
            shutil.copy(prefix / "bin" / name, out)
    return True


def _go_build(module: Module, package: str, out: Path) -> None:
    say(f"go build {package if package != '.' else module.name}")
    environment = os.environ | {
        "CGO_ENABLED": "0",
        "GOTOOLCHAIN": "local",
        "GOFLAGS": "-mod=readonly -buildvcs=false",
        "GOCACHE": str(CACHE / "go-build"),
    }
    subprocess.run(
        ["go", "build", "-trimpath", "-ldflags", f"-s -w {module.ldflags}", "-o", out, package],
        cwd=HERE / module.name,
        env=environment,
        check=True,
    )
