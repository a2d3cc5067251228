"""Run tests against the lowest dependency versions that pyproject.toml allows.

The script installs those versions into a separate virtual environment, .cache/lowest, and runs the tests that use the
dependencies most.

    python tools/test_lowest.py
"""

import re
import shutil
import subprocess
import sys
import tomllib
import venv
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PLACE = ROOT / ".cache" / "lowest"
EXTRAS = ("broker", "operator", "clients")
TOOLS = ("pytest", "pytest-timeout", "hypothesis", "moto[server]>=5.0")
TESTS = (
    "tests/unit_broker/adapters/bucket/test_s3_aws.py",
    "tests/unit_broker/adapters/bucket/test_s3.py",
    "tests/unit_broker/adapters/bucket/test_answers.py",
    "tests/unit_broker/admin/test_metrics.py",
    "tests/unit_broker/admin/test_api.py",
    "tests/unit_broker/console/test_decoder.py",
    "tests/unit_broker/kernel/test_lru.py",
    "tests/unit_broker/network/test_key_stores.py",
    "tests/unit_broker/network/test_tls_transport.py",
    "tests/unit_broker/schema_registry/formats/test_protobuf_forms.py",
    "tests/unit_broker/security/test_oauth.py",
    "tests/unit_broker/settings/test_load.py",
    "tests/unit_broker/settings/test_properties.py",
    "tests/unit_broker/telemetry/test_telemetry.py",
    "tests/unit_operator/test_ec2.py",
)
_LOWEST = re.compile(r"([A-Za-z0-9_-]+)[>~]=([0-9.]+)")


def lowest(project: dict[str, object]) -> Iterator[str]:
    """Yield each dependency pinned to its lowest version. Raises ValueError if a dependency has no lower bound."""
    extras = project["optional-dependencies"]
    assert isinstance(extras, dict)
    own = project["dependencies"]
    assert isinstance(own, list)
    for requirement in [*own, *(each for extra in EXTRAS for each in extras[extra])]:
        bound = _LOWEST.match(requirement)
        if bound is None:
            raise ValueError(f"{requirement} has no lower bound")
        yield f"{bound[1]}=={bound[2]}"


def main() -> int:
    """Install the dependencies, run the tests and return pytest's exit code."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    shutil.rmtree(PLACE, ignore_errors=True)
    venv.create(PLACE, with_pip=True)
    constraints = PLACE / "constraints.txt"
    constraints.write_text("\n".join(sorted(set(lowest(project)))) + "\n")
    python = str(PLACE / "bin" / "python")
    install = [
        python,
        "-m",
        "pip",
        "install",
        "--quiet",
        "--disable-pip-version-check",
        "--no-compile",
        "-c",
        str(constraints),
    ]
    subprocess.run([*install, "-e", f"{ROOT}[{','.join(EXTRAS)}]", *TOOLS], check=True)
    # Old versions may emit warnings that newer ones have fixed, so warnings are not errors here.
    pytest = [python, "-m", "pytest", "-W", "default", "-p", "no:cacheprovider", *TESTS]
    return subprocess.run(pytest, cwd=ROOT, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
