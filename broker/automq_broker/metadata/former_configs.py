"""The recent values of the configs that make a topic lose records, from which leaders know that a change may be a mistake.

The controller stores a topic's own values when they change. A broker stores the defaults that it has applied, because only
it knows its static settings; this covers dynamic defaults too. Each is kept for the trash's time.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import lru_cache
from itertools import product
from typing import Final

from automq_broker.metadata import json_rows
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.keyspaces import RETENTION_DEFAULTS
from automq_broker.metadata.rows import FORMER_CONFIGS_CONFIG, NodeStatus, TopicRow
from automq_broker.metadata.state_tables import StateTables

NAMES: Final = ("cleanup.policy", "retention.ms", "retention.bytes")

_CHANGES_MAX: Final = 16
_CLUSTER, _FORMER = "cluster", "former"
_NEVER: Final = 1 << 62


@dataclass(frozen=True, slots=True, kw_only=True)
class Former:
    """Values of `NAMES` that applied until `changed_ms`."""

    changed_ms: int
    values: Mapping[str, str]


@dataclass(frozen=True, slots=True, kw_only=True)
class _History:
    """The oldest change comes first. A topic's `purged_ms` ends the changes of defaults until then for that topic."""

    changes: tuple[Former, ...] = ()
    purged_ms: int = 0

    def extended(self, former: Former, kept_ms: int) -> "_History":
        """SAFETY: old changes stay while there is room, because a clock that is ahead makes recent ones look old."""
        changes = [*(each for each in self.changes if each.values != former.values), former]
        if len(changes) > _CHANGES_MAX:
            changes = [each for each in changes if each.changed_ms >= former.changed_ms - kept_ms]
        # The oldest values have applied for the longest time, so they protect the most records.
        return replace(self, changes=(changes[0], *changes[1:][1 - _CHANGES_MAX :]))


@lru_cache(maxsize=1024)
def _decoded(text: str) -> _History:
    return json_rows.decode(_History, text)


def _history_of(configs: Mapping[str, str]) -> _History:
    return _decoded(configs.get(FORMER_CONFIGS_CONFIG, "{}"))


def _own(configs: Mapping[str, str]) -> dict[str, str]:
    return {name: configs[name] for name in NAMES if name in configs}


def after_change(before: Mapping[str, str], after: Mapping[str, str], now_ms: int, kept_ms: int) -> dict[str, str]:
    """Return the hidden config that a change of a topic's configs sets, if any."""
    if _own(before) == _own(after) or not kept_ms:
        return {}
    history = _history_of(before).extended(Former(changed_ms=now_ms, values=_own(before)), kept_ms)
    return {FORMER_CONFIGS_CONFIG: json_rows.encode(history)}


def after_purge(now_ms: int) -> dict[str, str]:
    """Return the hidden config with which a topic forgets all earlier values."""
    return {FORMER_CONFIGS_CONFIG: json_rows.encode(_History(purged_ms=now_ms))}


def storing_defaults(state: StateTables, node_id: int, defaults: Former, kept_ms: int) -> SetConfigs | None:
    """Return the command that stores the defaults which a broker applies from `changed_ms` on, or None if they are stored."""
    stored, text = RETENTION_DEFAULTS.read(state), json_rows.encode(defaults.values)
    if stored.get(_CLUSTER) == text == stored.get(str(node_id)):
        return None
    history = _decoded(stored.get(_FORMER, "{}"))
    for former in replaced_defaults(state, node_id, defaults):
        history = history.extended(former, kept_ms)
    return RETENTION_DEFAULTS.command({_CLUSTER: text, str(node_id): text, _FORMER: json_rows.encode(history)})


def replaced_defaults(state: StateTables, node_id: int, defaults: Former) -> list[Former]:
    """Return the stored defaults, of this broker and of the broker that stored its own last, that differ from these."""
    texts = dict.fromkeys(filter(None, map(RETENTION_DEFAULTS.read(state).get, (str(node_id), _CLUSTER))))
    stored = (json_rows.decode(dict[str, str], text) for text in texts)
    return [replace(defaults, values=values) for values in stored if values != defaults.values]


def applied_defaults(state: StateTables) -> list[Mapping[str, str]]:
    """Return the different defaults of the brokers that have not stopped."""
    running = (str(node.node_id) for node in state.nodes.values() if node.status is not NodeStatus.STOPPED)
    texts = dict.fromkeys(filter(None, map(RETENTION_DEFAULTS.read(state).get, running)))
    return [json_rows.decode(dict[str, str], text) for text in texts]


def stored_defaults(state: StateTables) -> tuple[Former, ...]:
    """Return the defaults that brokers have applied before their present ones."""
    return _decoded(RETENTION_DEFAULTS.get(state, _FORMER) or "{}").changes


def of_topic(topic: TopicRow, defaults: tuple[Former, ...], since_ms: int) -> Iterator[Former]:
    """Yield the values that may have applied to a topic at or after `since_ms`, given the former `defaults`.

    A value that is missing is the present default.
    """
    history = _history_of(topic.configs)
    first_ms = max(since_ms, topic.created_ms, history.purged_ms + 1)
    own = [each for each in history.changes if each.changed_ms >= since_ms]
    inherited = [each for each in defaults if each.changed_ms >= first_ms]
    yield from own
    for mine, default in product((*own, Former(changed_ms=_NEVER, values=_own(topic.configs))), inherited):
        yield Former(changed_ms=min(mine.changed_ms, default.changed_ms), values={**default.values, **mine.values})
