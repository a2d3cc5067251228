"""The page "Check it in an hour" works: its own commands run in one shell, and each drill passes."""

import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from e2e.build.binaries import binary
from e2e.cluster.kubectl import Kubectl, Manifest
from e2e.conftest import Figure
from e2e.support import budgets
from e2e.support.brokers import brokers, operators
from e2e.support.paths import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("machines", "operator", "cloud_delays")]

PAGE = ROOT / "docs" / "get-started" / "check.md"
PASSED = "PASSED: every acknowledged record is there once and in order"
STALLING = ("3. A killed process", "6. A stopped instance")
SLEEP_MAX_S = 10
AWS = f"""#!{sys.executable}
import sys
from e2e.aws.endpoints import EC2, client
*command, instance = sys.argv[1:]
assert command == "ec2 stop-instances --force --skip-os-shutdown --instance-ids".split(), command
client("ec2", EC2).stop_instances(InstanceIds=[instance], Force=True, SkipOsShutdown=True)
"""
"""Stands in for the AWS command, and reaches only the fake EC2."""


def commands_by_heading(namespace: str) -> dict[str, str]:
    """Return the page's commands, for this namespace and with limits that AUTOMQ_E2E_PATIENCE has multiplied."""
    text = PAGE.read_text().replace("-n kafka", f"-n {namespace}")
    text = re.sub(
        r"(--max-stall|--max-p99) (\d+)", lambda limit: f"{limit[1]} {int(limit[2]) * budgets.PATIENCE:g}", text
    )
    sections = (each.partition("\n") for each in text.split("\n## ")[1:])
    found = {heading: "".join(re.findall(r"```bash\n(.*?)```", body, re.S)) for heading, _, body in sections}
    return {heading: commands for heading, commands in found.items() if commands}


def run_in_one_shell(steps: dict[str, str], kubectl: Kubectl, folder: Path) -> dict[str, str]:
    """Run the steps with shortened sleeps, and return the output of each."""
    (folder / "aws").write_text(AWS)
    (folder / "aws").chmod(0o755)
    outputs = {heading: folder / f"step-{number}.out" for number, heading in enumerate(steps)}
    script = ["set -e", f"sleep() {{ command sleep $(($1 < {SLEEP_MAX_S} ? $1 : {SLEEP_MAX_S})); }}"]
    script += [f"{{\n{commands}}} >{outputs[heading]} 2>&1" for heading, commands in steps.items()]
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    environment["PATH"] = os.pathsep.join([str(folder), str(binary("kubectl").parent), environment["PATH"]])
    environment |= {"KUBECONFIG": str(kubectl.kubeconfig), "PYTHONPATH": str(ROOT)}
    shell = subprocess.Popen(
        ["bash", "-c", "\n".join(script)], env=environment, stdin=subprocess.DEVNULL, start_new_session=True
    )
    try:
        assert shell.wait() == 0
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        shell.wait()
        for heading, output in outputs.items():
            print(f"--- {heading}\n{output.read_text() if output.exists() else 'not reached'}")
    return {heading: output.read_text() for heading, output in outputs.items()}


def test_every_step_of_the_page_passes(
    kubectl: Kubectl, secure_manifest: Manifest, figure: Figure, tmp_path: Path
) -> None:
    kubectl.apply(secure_manifest)
    operators(kubectl, 2)  # the chart's default: the stopped instance may run one of them
    kubectl.wait("amq/orders", "condition=Ready", seconds=budgets.CLUSTER_READY)
    assert len(brokers(kubectl)) == 3

    outputs = run_in_one_shell(commands_by_heading(str(kubectl.namespace)), kubectl, tmp_path)

    drills = {heading: output for heading, output in outputs.items() if heading[0].isdigit()}
    assert len(drills) == 6
    for heading, output in drills.items():
        assert output.splitlines()[-1] == PASSED, heading  # a topic or a group that remains would add a warning
        stalls = [float(each) for each in re.findall(r"stall ended after ([\d.]+) s on broker", output)]
        figure(f"{heading}, longest stall", max(stalls, default=0.0))
    for heading in STALLING:
        assert re.search(r"STALL on broker \d+, partition", drills[heading]), heading
