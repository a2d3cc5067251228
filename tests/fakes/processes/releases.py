"""The source of earlier releases, from the git history."""

import subprocess
from pathlib import Path

from fakes.system import skip_unless_on_github

COMMITS = {"0.2.0": "d1614fb7", "0.3.0": "d6817e79", "0.4.0": "304ba549", "0.5.0": "23e1215d"}
LAST_RELEASE = COMMITS["0.5.0"]
"""The release from which a running cluster upgrades, and to which it can roll back."""


def sources_of(commit: str, directory: Path) -> Path:
    """Unpack a release's broker package below `directory`, and return the path from which it is imported."""
    unpack(commit, directory, "broker")
    return directory / "broker"


def unpack(commit: str, directory: Path, *paths: str) -> None:
    """Unpack these paths of a release into `directory`, or all its files if none is given."""
    checkout = Path(__file__).parents[3]
    archive = subprocess.run(["git", "archive", commit, *paths], cwd=checkout, capture_output=True, check=False)
    if archive.returncode:
        skip_unless_on_github(f"the history of this checkout lacks {commit}")
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
