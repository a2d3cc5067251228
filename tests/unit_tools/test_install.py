"""`make setup` and tools/install.py on the machines that users have, and the lock file that they install from."""

import os
import re
import shutil
import subprocess
import sys
import tomllib
import venv
from importlib.metadata import distributions
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).resolve().parents[2]
LOCK = (ROOT / "requirements.txt").read_text()
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
ENTRIES = [entry for entry in LOCK.replace("\\\n", "").splitlines() if not entry.startswith("#")]


@pytest.fixture
def checkout(tmp_path):
    for name in ("Makefile", "pyproject.toml", "requirements.txt", "tools/install.py"):
        (tmp_path / "a checkout" / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / "a checkout" / name)
    return tmp_path / "a checkout"


def make_setup(checkout, site=""):
    """Run `make setup` without a package index. Python runs the code `site` at its start."""
    (checkout / "sitecustomize.py").write_text(site)
    environment = {
        "PATH": os.environ["PATH"],
        "PYTHONPATH": str(checkout),
        "PIP_NO_INDEX": "1",
        "PIP_CONFIG_FILE": os.devnull,
    }
    command = ["make", "setup", f"PYTHON={sys.executable}"]
    return subprocess.run(command, cwd=checkout, env=environment, capture_output=True, text=True, check=False)


def test_a_python_that_is_too_new_is_refused(checkout):
    ended = make_setup(checkout, "import sys; sys.version_info = (3, 15, 0)")
    assert ended.returncode != 0
    assert "Python 3.11 to 3.14 is needed" in ended.stderr
    assert not (checkout / ".venv").exists()


def test_the_script_refuses_a_python_that_is_too_old_without_a_traceback(checkout):
    old = "import runpy, sys; sys.version_info = (3, 10, 0); sys.modules['tomllib'] = None; runpy.run_path('tools/install.py')"
    ended = subprocess.run([sys.executable, "-c", old], cwd=checkout, capture_output=True, text=True, check=False)
    assert ended.returncode == 1
    assert ended.stderr.startswith("Python 3.11 to 3.14 is needed")


def test_a_python_without_ensurepip_names_the_package_and_leaves_nothing_behind(checkout):
    ended = make_setup(checkout, "import sys; sys.modules['ensurepip'] = None")
    assert ended.returncode != 0
    assert f"sudo apt install python3.{sys.version_info.minor}-venv" in ended.stderr
    assert not (checkout / ".venv").exists()


@pytest.mark.thorough
def test_an_environment_that_was_left_without_pip_is_created_again(checkout):
    venv.create(checkout / ".venv", symlinks=True)
    ended = make_setup(checkout)
    assert (checkout / ".venv" / "bin" / "pip").exists(), ended.stderr
    assert not (checkout / ".venv" / ".installed").exists(), (
        "without an index, the installation must not count as finished"
    )


def test_the_lock_has_a_version_and_hashes_for_each_package_and_no_index():
    assert len(ENTRIES) > 100
    assert [
        each for each in ENTRIES if not re.fullmatch(r"[\w.-]+==\S+ (; [^-]+)?( +--hash=sha256:[0-9a-f]{64} ?)+", each)
    ] == []
    assert "://" not in LOCK


def test_the_lock_satisfies_pyproject_and_is_what_the_tests_run_with():
    pins = [Requirement(each.partition("--hash")[0]) for each in ENTRIES]
    locked = {pin.name: str(pin.specifier).lstrip("=") for pin in pins if not pin.marker or pin.marker.evaluate()}
    declared = [
        *PROJECT["dependencies"],
        *(each for extra in PROJECT["optional-dependencies"].values() for each in extra),
    ]
    for wanted in map(Requirement, declared):
        if not wanted.marker or wanted.marker.evaluate():
            assert locked[canonicalize_name(wanted.name)] in wanted.specifier, "run `make lock`"
    installed = {canonicalize_name(each.name): each.version for each in distributions()}
    if (
        "cython" not in installed
    ):  # Python 3.11's venv brings its own setuptools, and only the extra `compile` replaces it
        installed.pop("setuptools", None)
    assert {name: version for name, version in installed.items() if locked.get(name, version) != version} == {}


def test_the_images_and_the_workflows_use_the_newest_supported_python():
    newest = f"3.{int(PROJECT['requires-python'].rpartition('.')[2]) - 1}"
    for name in ("Dockerfile.broker", "Dockerfile.operator", "e2e/kind/Dockerfile.tools"):
        assert f"python:{newest}." in (ROOT / name).read_text()
    for name, line in (
        (".ci/run", f"NEWEST={newest}\n"),
        (".github/workflows/dependencies.yml", f"python:{newest}-slim-bookworm "),
        ("e2e/images/images.py", f'PYTHON_VERSION = "{newest}"\n'),
        (".github/actions/setup/action.yml", f'default: "{newest}"\n'),
    ):
        assert line in (ROOT / name).read_text()
