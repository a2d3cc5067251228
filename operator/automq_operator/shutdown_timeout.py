"""Reads how long a broker may take to shut down, so that `automq up` and the kubelet wait long enough for it."""

from collections.abc import Mapping
from typing import Final

from automq_broker.contract.environment import variable_name

SETTING: Final = "automq.shutdown.timeout.ms"
VARIABLE: Final = variable_name(SETTING)

_MOST_MS: Final = 10**12
"""About thirty years. The setting allows more, but timers would overflow."""


def seconds(in_file: str, environment: Mapping[str, str]) -> float | None:
    """Return the timeout in seconds from the environment, or else from the file's SETTING value; None if unset or invalid."""
    try:
        limit_ms = int(environment.get(VARIABLE) or in_file)
    except ValueError:
        return None
    return min(limit_ms, _MOST_MS) / 1000 if limit_ms >= 0 else None
