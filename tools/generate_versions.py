"""Copy the version from pyproject.toml into both charts. With --check, only compare.

The Makefile, the operator and the commands read that version directly.
"""

import re
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent


def chart_version(release: str) -> str:
    """Return the chart version of a release, which is its own number after 0.3.0.

    The charts of 0.3.0 have version 0.4.0, and Helm repositories and Flux need a higher version for a changed chart.
    """
    if release == "0.3.0":
        return "0.4.0"
    if tuple(map(int, release.split("."))) <= (0, 4, 0):
        sys.exit(f"the charts are already at version 0.4.0, so release 0.5.0 instead of {release}")
    return release


def with_versions(chart: str, release: str) -> str:
    """Return the text of a Chart.yaml with the versions of this release."""
    chart = re.sub(r"(?m)^version: .*$", f"version: {chart_version(release)}", chart)
    return re.sub(r"(?m)^appVersion: .*$", f"appVersion: {release}", chart)


def main() -> int:
    """Write the versions. With --check, return 1 if a chart has other versions."""
    release = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    wanted = {path: with_versions(path.read_text(), release) for path in sorted(ROOT.glob("charts/*/Chart.yaml"))}
    stale = [path for path, text in wanted.items() if path.read_text() != text]
    if "--check" in sys.argv[1:]:
        for path in stale:
            print(f"{path.relative_to(ROOT)} does not have the versions of release {release}", file=sys.stderr)
        return 1 if stale else 0
    for path in stale:
        path.write_text(wanted[path])
    return 0


if __name__ == "__main__":
    sys.exit(main())
