"""Copy the version from pyproject.toml into the package and both charts. With --check, only compare."""

import re
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
_MODULE = ROOT / "broker/automq_broker/contract/release.py"
_VERSION = re.compile(r'(?m)^(version: |appVersion: |NUMBER: Final = ")[^"\n]*')


def main() -> int:
    """Write the version. With --check, return 1 if a file has another one."""
    release = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    paths = [_MODULE, *sorted(ROOT.glob("charts/*/Chart.yaml"))]
    wanted = {path: _VERSION.sub(rf"\g<1>{release}", path.read_text()) for path in paths}
    stale = [path for path, text in wanted.items() if path.read_text() != text]
    if "--check" in sys.argv[1:]:
        for path in stale:
            print(f"{path.relative_to(ROOT)} does not have the version {release}", file=sys.stderr)
        return 1 if stale else 0
    for path in stale:
        path.write_text(wanted[path])
    return 0


if __name__ == "__main__":
    sys.exit(main())
