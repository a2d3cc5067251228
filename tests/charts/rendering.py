"""Locating Helm and promtool, and rendering charts with Helm."""

import json
import os
import shutil
import subprocess
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import yaml
from fakes.kubernetes.admission import SAFE_LOADER

ROOT = Path(__file__).resolve().parent.parent.parent
CHARTS = ROOT / "charts"
OPERATOR = CHARTS / "automq-operator"
CLUSTER = CHARTS / "automq-cluster"
KUBERNETES = "1.34.4"
_CACHE = Path(os.environ.get("AUTOMQ_E2E_CACHE") or Path.home() / ".cache" / "automq-e2e")

Object = dict[str, Any]


def helm() -> str:
    """Return Helm from the PATH, or else from `python -m e2e.build helm`. Without it, skip the test (fail it in CI)."""
    return shutil.which("helm") or _built_helm()


def helm_3() -> str:
    """Helm 3, for tests of `lookup`: Helm 4's --dry-run=server needs a whole API server, which e2e/ has."""
    return helm() if _run_once(helm(), "version", "--short").startswith("v3") else _built_helm()


def _built_helm() -> str:
    built = sorted(_CACHE.glob("bin/helm-*/helm"), key=lambda each: each.stat().st_mtime)
    return str(built[-1]) if built else _missing("Helm 3", "python -m e2e.build helm (needs Go)")


def promtool() -> str:
    """Return promtool, from Debian's prometheus package. Without it, skip the test (fail it in CI)."""
    return shutil.which("promtool") or _missing("promtool", "apt-get install prometheus")


def _missing(program: str, command: str) -> str:
    if os.environ.get("CI") == "true":
        pytest.fail(f"{program} is missing: {command}")
    pytest.skip(f"{program} is missing: {command}")


def run(*arguments: str, text: str | None = None) -> str:
    """Run a program and return its output. Raises RenderError with its error output."""
    done = subprocess.run(arguments, capture_output=True, text=True, input=text, stdin=None, timeout=240, check=False)
    if done.returncode:
        raise RenderError(done.stderr + done.stdout)
    return done.stdout


_run_once = cache(run)
"""Cached renderings of the shipped charts, because many tests compare with the defaults."""


class RenderError(Exception):
    """Helm or promtool failed. The message is its error output."""


def render(chart: Path, values: Mapping[str, Any] | None = None, *, release: str = "", namespace: str = "kafka") -> str:
    """Run `helm template` with these values as a values file."""
    name = release or ("orders" if chart == CLUSTER else "automq")
    command = [helm(), "template", name, str(chart), "--namespace", namespace, "--kube-version", KUBERNETES]
    helm_run = _run_once if chart in (OPERATOR, CLUSTER) else run
    return helm_run(*command, "--values", "-", text=json.dumps(dict(values or {})))


def objects(chart: Path, values: Mapping[str, Any] | None = None, **options: Any) -> list[Object]:
    """Return the rendered objects, in order."""
    return [each for each in yaml.load_all(render(chart, values, **options), SAFE_LOADER) if each]


def notes(chart: Path, values: Object, directory: Path) -> str:
    """Return the notes that Helm prints after an installation."""
    copy = shutil.copytree(chart, directory / chart.name)
    shutil.move(copy / "templates" / "NOTES.txt", copy / "NOTES.txt")
    (copy / "templates" / "notes.yaml").write_text('kind: Notes\ntext: {{ tpl (.Files.Get "NOTES.txt") . | quote }}\n')
    release = "orders" if chart == CLUSTER else "automq"
    made = [each for each in objects(copy, values, release=release) if each["kind"] == "Notes"]
    return str(made[0]["text"])


def one(found: list[Object], kind: str, part: str = "") -> Object:
    """Return the only object of a kind whose name contains `part`."""
    (only,) = [each for each in found if each["kind"] == kind and part in each["metadata"]["name"]]
    return only


def rights(*roles: Object) -> dict[str, str]:
    """Return the verbs that these Roles or ClusterRoles allow together, by "group/resource"."""
    found: dict[str, set[str]] = {}
    for rule in (rule for role in roles for rule in role["rules"]):
        for group in rule["apiGroups"]:
            for resource in rule["resources"]:
                found.setdefault(f"{group}/{resource}", set()).update(rule["verbs"])
    return {key: " ".join(sorted(each)) for key, each in found.items()}


def nested(path: str, value: Any) -> Object:
    """{"a": {"b": value}} from "a.b"."""
    for key in reversed(path.split(".")):
        value = {key: value}
    return value  # type: ignore[no-any-return]


def leaves(values: Mapping[str, Any], path: str = "") -> dict[str, Any]:
    """Return every value that a user may set, by path. An empty map or a map of strings counts as one value."""
    found: dict[str, Any] = {}
    for key, each in values.items():
        name = f"{path}.{key}" if path else key
        is_group = isinstance(each, dict) and each and key not in ("labels", "resources", "securityContext")
        if is_group and key != "podSecurityContext":
            found |= leaves(each, name)
        else:
            found[name] = each
    return found
