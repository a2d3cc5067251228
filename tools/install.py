"""Install the project into a virtual environment, with the versions and hashes of requirements.txt.

    python tools/install.py .venv broker,operator --editable

The Makefile and the Dockerfiles run this script. It needs only the standard library, and it creates the environment
again if that is missing or broken.
"""

import argparse
import importlib.util
import re
import subprocess
import sys
import tempfile
import venv
from collections.abc import Sequence
from pathlib import Path

if not (3, 11) <= sys.version_info[:2] <= (3, 14):
    sys.exit(f"Python 3.11 to 3.14 is needed, but {sys.executable} is {sys.version.split()[0]}.")

import tomllib  # after the check, because Python 3.10 lacks it

ROOT = Path(__file__).resolve().parent.parent
LOCK = ROOT / "requirements.txt"
_PIP_ENTRY = re.compile(r"^pip==(?:.*\\\n)*.*\n", re.MULTILINE)


def requirements(extras: Sequence[str]) -> list[str]:
    """Return the project's direct dependencies with these extras."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    # `make lock` installs its tool before requirements.txt has a dependency that was just added.
    own = [] if list(extras) == ["lock"] else project["dependencies"]
    return [*own, *(each for extra in extras for each in project["optional-dependencies"][extra])]


def prepare(environment: Path) -> None:
    """Create the environment unless it has a working pip, then install the pinned pip.

    Only pip 26.2 and later take the hashes of unpinned requirements from a constraints file.
    """
    if not _has_pip(environment):
        if importlib.util.find_spec("ensurepip") is None:
            package = f"python{sys.version_info.major}.{sys.version_info.minor}-venv"
            sys.exit(
                f"{sys.executable} cannot create virtual environments. Run `sudo apt install {package}`, then try again."
            )
        if environment.exists() and any(environment.iterdir()) and not (environment / "pyvenv.cfg").exists():
            sys.exit(f"{environment} is not a virtual environment. Remove it, or choose another directory.")
        venv.create(environment, clear=True, symlinks=True, with_pip=True)
    (entry,) = _PIP_ENTRY.findall(LOCK.read_text())
    with tempfile.TemporaryDirectory() as directory:
        (pinned := Path(directory, "pip.txt")).write_text(entry)
        _pip_install(environment, "--requirement", str(pinned))


def _has_pip(environment: Path) -> bool:
    python = environment / "bin" / "python"
    return (
        python.exists()
        and not subprocess.run([python, "-c", "import pip"], capture_output=True, check=False).returncode
    )


def _pip_install(environment: Path, *arguments: str) -> None:
    """Run pip, and exit with its status if it fails."""
    options = ["--quiet", "--disable-pip-version-check", "--prefer-binary"]
    command = [str(environment / "bin" / "python"), "-m", "pip", "install", *options, *arguments]
    if status := subprocess.run(command, cwd=ROOT, check=False).returncode:
        sys.exit(status)


def main() -> None:
    """Run the command line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("environment", type=Path, help="the directory of the virtual environment")
    parser.add_argument("extras", help="comma-separated extras of pyproject.toml")
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--editable", action="store_true", help="run the project from this checkout")
    kind.add_argument("--only-dependencies", action="store_true", help="do not install the project itself")
    parser.add_argument("--no-compile", action="store_true", help="leave it to the first import to compile each module")
    arguments = parser.parse_args()
    environment = arguments.environment.absolute()
    prepare(environment)
    # The relative name works in a checkout whose path contains spaces, at which pip would split a build constraint.
    locked = ["--constraint", LOCK.name, "--build-constraint", LOCK.name]
    options = ["--no-compile"] if arguments.no_compile else []
    _pip_install(environment, *options, "--require-hashes", *locked, *requirements(arguments.extras.split(",")))
    if not arguments.only_dependencies:
        editable = ["--editable"] if arguments.editable else []
        _pip_install(environment, *options, "--no-deps", "--build-constraint", LOCK.name, *editable, ".")


if __name__ == "__main__":
    main()
