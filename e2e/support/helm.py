"""A Helm wrapper that installs, upgrades and uninstalls charts in one namespace. Every call has a timeout."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

from e2e.build.binaries import binary
from e2e.cluster.kubectl import Kubectl
from e2e.support.paths import ROOT
from e2e.support.platform import Platform

OPERATOR = ROOT / "charts" / "automq-operator"
CLUSTER = ROOT / "charts" / "automq-cluster"
CALL_SECONDS = 180.0

Values = dict[str, Any]


class HelmError(Exception):
    """Helm failed or timed out. The message is its output."""


class Helm:
    """Helm with the kubeconfig and namespace of a kubectl. `program` is `helm` for Helm 3, or `helm4`."""

    def __init__(self, kubectl: Kubectl, program: str = "helm") -> None:
        self._program = binary(program)
        self._options = [f"--kubeconfig={kubectl.kubeconfig}", f"--namespace={kubectl.namespace}"]

    def put(self, release: str, chart: Path, values: Values) -> None:
        """Install or upgrade a release, and wait until its pods are ready.

        A CRD left behind by an earlier run belongs to that run's release, and is taken over.
        """
        self.run(
            "upgrade", release, str(chart), "--install", "--wait", "--timeout=120s", "--take-ownership", "--values=-",
            stdin=json.dumps(values),
        )  # fmt: skip

    def uninstall(self, release: str) -> None:
        """Uninstall a release. Raises HelmError if the chart refuses."""
        self.run("uninstall", release, "--wait", "--timeout=120s")

    def run(self, *arguments: str, stdin: str | None = None) -> str:
        """Run Helm and return its standard output. Raises HelmError."""
        environment = {name: each for name, each in os.environ.items() if not name.lower().endswith("_proxy")}
        done = subprocess.run(
            [str(self._program), *self._options, *arguments],
            input=stdin,
            capture_output=True,
            text=True,
            timeout=CALL_SECONDS,
            env=environment,
            check=False,
        )
        if done.returncode:
            raise HelmError(f"helm {' '.join(arguments)}: {done.stderr.strip() or done.stdout.strip()}")
        return done.stdout


def operator_values(platform: Platform, namespace: str) -> Values:
    """The chart's values for one namespace, with the images and the fake EC2 of this run."""
    repository, _, tag = platform.operator_image.rpartition(":")
    brokers, _, brokers_tag = platform.broker_image.rpartition(":")
    return {
        "fullnameOverride": "automq-operator",
        "image": {"repository": repository, "tag": tag},
        "brokerImage": {"repository": brokers, "tag": brokers_tag},
        "watchNamespaces": [namespace],
        "extraEnv": platform.operator_environment(),
    }
