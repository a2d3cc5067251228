"""Decides which of a source topic's configs its copy gets."""

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from automq_broker.contract import durability, restore, trash
from automq_broker.kernel.errors import ClientFault
from automq_broker.link.source import ConfigValue
from automq_broker.metadata.configs.topic import (
    RECORD_NAME_STRATEGY,
    SCHEMA_VALIDATION,
    SUBJECT_STRATEGY,
    TOPIC_CONFIGS,
    is_local_config,
    parse,
    plain,
    validate,
)

COPY_COST: Final = 150
"""The cost of `copied_configs`; see `kernel.steps`."""

_ALWAYS_SET: Final = frozenset({"cleanup.policy", "retention.bytes", "retention.ms"})
"""Set even if they equal our defaults, because another default at another broker would delete records."""

_ABOUT_THE_SOURCE: Final = frozenset(
    {"follower.replication.throttled.replicas", "leader.replication.throttled.replicas", "remote.storage.enable"}
)
_GUARANTEES: Final = {
    durability.TOPIC_CONFIG: (durability.Durability.REGIONAL.value,),
    trash.PROTECTION_CONFIG: ("true",),
    trash.HOLD_CONFIG: ("true",),
    SCHEMA_VALIDATION.name: ("key", "value", "both"),
    SUBJECT_STRATEGY.name: (RECORD_NAME_STRATEGY,),
}
"""The values that promise something, by config. `guarantees` sets them at the promotion."""
_TIMESTAMP_LIMITS: Final = ("message.timestamp.after.max.ms", "message.timestamp.before.max.ms")
_OLD_TIMESTAMP_LIMIT: Final = "message.timestamp.difference.max.ms"
"""The config that Kafka had for both limits before 3.6."""


class CopiedConfigs(NamedTuple):
    """The configs to set on a copy, and the names of those that are set on the source's topic and cannot be copied."""

    values: dict[str, str]
    dropped: tuple[str, ...]
    guarantees: tuple[str, ...]
    """The configs to set at the promotion, as NAME=VALUE."""


def copied_configs(source: Mapping[str, ConfigValue], default_config: Callable[[str], str]) -> CopiedConfigs:
    """Return the configs that give a copy the source's effective values, including the source's broker defaults."""
    if _OLD_TIMESTAMP_LIMIT in source and _TIMESTAMP_LIMITS[0] not in source:
        others = {name: config for name, config in source.items() if name != _OLD_TIMESTAMP_LIMIT}
        source = others | dict.fromkeys(_TIMESTAMP_LIMITS, source[_OLD_TIMESTAMP_LIMIT])
    if restore.CLUSTER_HOLD_ENTRY in source:
        source = {**source, trash.HOLD_CONFIG: source[restore.CLUSTER_HOLD_ENTRY]}
    values, dropped, guarantees = {}, [], []
    for name, (value, is_set_on_topic) in source.items():
        if name in _GUARANTEES:
            word = (value or "").strip().lower()
            guarantees += [f"{name}={each}" for each in _GUARANTEES[name] if each.lower() == word]
        elif value is None or name not in TOPIC_CONFIGS or name in _ABOUT_THE_SOURCE or is_local_config(name):
            if is_set_on_topic:
                dropped.append(name)
        elif is_set_on_topic or name in _ALWAYS_SET or plain(name, value) != default_config(name):
            try:
                parse(name, value)
                values[name] = plain(name, value)
            except ClientFault:
                dropped.append(name)
    try:
        validate(values, only=())
    except ClientFault:  # min.compaction.lag.ms exceeds the maximum. The minimum stays, because it keeps records.
        values.pop("max.compaction.lag.ms", None)
        dropped.append("max.compaction.lag.ms")
    return CopiedConfigs(values, tuple(sorted(dropped)), tuple(sorted(guarantees)))
