"""How long brokers keep records by what they were started with, which counts as soon as no dynamic config says it."""

import math
from collections.abc import Mapping
from typing import Final

from automq_operator import names
from automq_operator.observe.look import Look
from automq_operator.observe.objects import pod_specs
from automq_operator.shapes import config
from automq_operator.shapes.cluster import Manifest

_UNITS_MS: Final = {"log.retention.ms": 1, "log.retention.minutes": 60_000, "log.retention.hours": 3_600_000}
"""The first that is given counts."""
_DEFAULT_MS: Final = 7 * 24 * 3_600_000
_IN_ENVIRONMENT: Final = frozenset(f"AUTOMQ_{name.upper().replace('.', '_')}" for name in _UNITS_MS)


def shortest_at_start_ms(look: Look) -> float:
    """Among all forms that brokers have or may come back with; 0 where one of them does not tell."""
    maps = (each for each in look.objects if each["kind"] == "ConfigMap")
    texts = {each["metadata"]["name"]: (each.get("data") or {}).get(names.COMMON_KEY) for each in maps}
    by_map = {name: _of_file(config.settings_in(text)) for name, text in texts.items() if text is not None}
    return min((_of_pod(each, by_map) for each in pod_specs(look)), default=0.0)


def _of_pod(spec: Manifest, by_map: Mapping[str, float]) -> float:
    """The environment comes before the file, and may take its value from a Secret."""
    variables = {each.get("name") for container in spec.get("containers") or () for each in container.get("env") or ()}
    if not _IN_ENVIRONMENT.isdisjoint(variables):
        return 0.0
    return min((by_map[name] for name in config.mounted(spec) if name in by_map), default=0.0)


def _of_file(settings: Mapping[str, str]) -> float:
    name = next((each for each in _UNITS_MS if each in settings), None)
    if name is None:
        return _DEFAULT_MS
    if settings[name] == "-1":
        return math.inf
    return float(settings[name]) * _UNITS_MS[name] if settings[name].isdecimal() else 0.0


__all__ = ["shortest_at_start_ms"]
