"""The number of this release, and the oldest release that it can run beside."""

import re
from typing import Final

NUMBER: Final = "0.6.0"
"""Copied from pyproject.toml by tools/generate_versions.py."""

OLDEST_BESIDE: Final = "0.5.0"
"""The oldest brokers that may run in one cluster with this release, and that its operator manages."""

LAST_WITHOUT_NUMBER: Final = "0.5.0"
"""Brokers up to this release do not tell each other or the operator their number."""


def is_too_old(number: str) -> bool:
    """Whether this release must not run beside that one. An empty number stands for a release before 0.5.0."""
    return _parts(number) < _parts(OLDEST_BESIDE)


def name_of(number: str) -> str:
    """Return a release's name for messages."""
    return f"release {number}" if number else f"a release before {LAST_WITHOUT_NUMBER}"


def _parts(number: str) -> list[int]:
    return [int(each) for each in re.findall(r"[0-9]+", number)[:3]]
