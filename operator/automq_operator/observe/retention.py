"""Reads the log retention time in the brokers' config files, which applies once no dynamic config overrides it."""

import math
from collections.abc import Iterable, Mapping
from typing import Final

from automq_broker.contract.environment import variable_name

from automq_operator import names
from automq_operator.manifests import config
from automq_operator.manifests.cluster import Cluster, Manifest
from automq_operator.observe.api.events import missing
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.drift import pod_specs

_UNITS_MS: Final = {"log.retention.ms": 1, "log.retention.minutes": 60_000, "log.retention.hours": 3_600_000}
"""The retention settings in order of precedence, with their unit in milliseconds."""
_DEFAULT_MS: Final = 7 * 24 * 3_600_000
_IN_ENVIRONMENT: Final = frozenset(variable_name(name) for name in (*_UNITS_MS, "log.cleanup.policy"))
"""The environment variables that affect retention. The cleanup policy decides whether age counts at all."""


def shortest_at_start_ms(snapshot: Snapshot) -> float:
    """Return the shortest static retention of all revisions that brokers have or may restart with; 0 if any is unknown."""
    return min(_of_revisions(snapshot), default=0.0)


def may_change_at_start(snapshot: Snapshot, cluster: Cluster) -> bool:
    """Whether the desired revision may change a broker's static retention.

    A missing pod may come back with any revision.
    """
    wanted = _of_file(config.settings_in(config.common(cluster)))
    if _is_in_environment(cluster.spec.brokers.template.env) or missing(snapshot.stateful_sets, snapshot.pods):
        return True
    return not wanted or any(each != wanted for each in _of_revisions(snapshot))


def _of_revisions(snapshot: Snapshot) -> list[float]:
    maps = (each for each in snapshot.objects if each["kind"] == "ConfigMap")
    texts = {each["metadata"]["name"]: (each.get("data") or {}).get(names.COMMON_KEY) for each in maps}
    by_map = {name: _of_file(config.settings_in(text)) for name, text in texts.items() if text is not None}
    return [_of_pod(each, by_map) for each in pod_specs(snapshot)]


def _is_in_environment(variables: Iterable[Manifest]) -> bool:
    """Whether a variable sets retention. It overrides the file, and its value may come from a Secret."""
    return any(str(each.get("name")) in _IN_ENVIRONMENT for each in variables)


def _of_pod(spec: Manifest, by_map: Mapping[str, float]) -> float:
    if any(_is_in_environment(each.get("env") or ()) for each in spec.get("containers") or ()):
        return 0.0
    return min((by_map[name] for name in config.mounted(spec) if name in by_map), default=0.0)


def _of_file(settings: Mapping[str, str]) -> float:
    name = next((each for each in _UNITS_MS if each in settings), None)
    if name is None:
        return _DEFAULT_MS
    if settings[name] == "-1":
        return math.inf
    return float(settings[name]) * _UNITS_MS[name] if settings[name].isdecimal() else 0.0
