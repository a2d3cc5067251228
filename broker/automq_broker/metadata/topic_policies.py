"""The rules of topic policies, which limit the partitions and the retention of the topics with a name prefix.

All policies that match a topic apply; internal topics match none. A rule refuses only a change that creates a violation or
makes it worse, so topics that are older than a policy stay usable. Refusals are ClientFault POLICY_VIOLATION.

Retention and the log cleaner keep every record for `min_retention_ms`, whatever the configs say. The rules refuse the configs
that this would plainly override: a lower retention.ms, and a retention.bytes below what the topic would get without asking.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from automq_broker.kernel.errors import ClientFault
from automq_broker.metadata.configs.topic import TOPIC_CONFIGS
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS
from automq_broker.metadata.keyspaces import MIN_RETENTIONS, STATIC_TOPIC_DEFAULTS, TOPIC_POLICIES, TopicLimits
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.state_tables import StateTables
from automq_broker.wire.codes import ErrorCode

RETENTION_MS: Final = "retention.ms"
RETENTION_BYTES: Final = "retention.bytes"
LIMITED_CONFIGS: Final = (RETENTION_MS, RETENTION_BYTES)
_CLEANUP_POLICY: Final = "cleanup.policy"
RETENTION_CONFIGS: Final = (*LIMITED_CONFIGS, _CLEANUP_POLICY)
"""The topic configs that can violate a policy."""

_REPARTITION_SUFFIX: Final = "-repartition"
"""The end of the names of Kafka Streams' repartition topics."""

_Entries = tuple[tuple[str, str], ...]


class TopicPolicy(NamedTuple):
    """One owner's limits for the topics with a prefix."""

    prefix: str
    owner: str
    limits: TopicLimits
    min_retention_ms: int | None = None

    def maxima(self) -> dict[str, int]:
        """Return the maximum of each topic config that this policy limits."""
        both = {RETENTION_MS: self.limits.retention_ms, RETENTION_BYTES: self.limits.retention_bytes}
        return {config: maximum for config, maximum in both.items() if maximum is not None}


class Violation(NamedTuple):
    """A topic config whose effective value a policy does not allow."""

    config: str
    value: str


def matching(state: StateTables, name: str) -> list[TopicPolicy]:
    """Return the policies that apply to a topic name."""
    if not TOPIC_POLICIES.as_text().read(state) or name in INTERNAL_TOPICS:
        return []
    by_prefix = _by_prefix(state)
    return [policy for prefix in filter(name.startswith, by_prefix) for policy in by_prefix[prefix]]


def min_retention_ms(state: StateTables, name: str) -> int:
    """Return the age below which no config may remove a topic's records, or 0."""
    if MIN_RETENTIONS.resource not in state.config_rows:
        return 0
    return max((each.min_retention_ms or 0 for each in matching(state, name)), default=0)


def all_policies(state: StateTables) -> list[TopicPolicy]:
    """Return all policies, sorted by prefix and owner."""
    return [policy for policies in _by_prefix(state).values() for policy in policies]


def _by_prefix(state: StateTables) -> Mapping[str, Sequence[TopicPolicy]]:
    return _decoded(*(tuple(each.read(state).items()) for each in (TOPIC_POLICIES.as_text(), MIN_RETENTIONS.as_text())))


@lru_cache(maxsize=4)  # COST: one request may create thousands of topics
def _decoded(stored: _Entries, stored_minima: _Entries) -> Mapping[str, Sequence[TopicPolicy]]:
    minima = {MIN_RETENTIONS.key.decode(key): MIN_RETENTIONS.value.decode(text) for key, text in stored_minima}
    found: dict[str, list[TopicPolicy]] = {}
    for (prefix, owner), text in sorted((TOPIC_POLICIES.key.decode(key), text) for key, text in stored):
        policy = TopicPolicy(prefix, owner, TOPIC_POLICIES.value.decode(text), minima.get((prefix, owner)))
        found.setdefault(prefix, []).append(policy)
    return found


def check_partitions(state: StateTables, name: str, added: int, replaced: int = 0) -> None:
    """Refuse new partitions of a topic beyond a limit. `replaced` partitions of that name go in the same commit."""
    for policy in matching(state, name) if added > replaced else ():
        if (maximum := policy.limits.partitions) is None:
            continue
        used = state.prefix_counts.count(policy.prefix) - replaced
        if used + added > maximum:
            raise _refusal(
                policy, f"allows {maximum} partitions in all. {used} are in use, and '{name}' needs {added} more."
            )


def configs_of_new_topic(state: StateTables, name: str, requested: Mapping[str, str]) -> dict[str, str]:
    """Return the configs that a new topic gets, or refuse the requested ones.

    If the topic would inherit a cluster default beyond a limit, it gets that limit as its own value, so auto-creation
    works. A repartition topic with retention.ms=-1 gets the maximum too: Kafka Streams always requests that, and deletes
    the records itself once it has processed them.
    """
    configs, policies = dict(requested), matching(state, name)
    if policies and name.endswith(_REPARTITION_SUFFIX) and int(configs.get(RETENTION_MS, 0)) < 0:
        configs |= _lowest_maxima(policies, [RETENTION_MS])
    for config, maximum in _lowest_maxima(policies, LIMITED_CONFIGS).items():
        if config not in configs and _size(_effective(state, configs, config)) > int(maximum):
            configs[config] = maximum
    minimum = min_retention_ms(state, name)
    if minimum and RETENTION_MS not in configs and _size(_effective(state, configs, RETENTION_MS)) < minimum:
        configs[RETENTION_MS] = str(minimum)
    _check_configs(state, policies, name, configs, None)
    return configs


def check_config_change(state: StateTables, name: str, after: Mapping[str, str]) -> None:
    """Refuse a topic's new configs if they create a violation or make one worse."""
    _check_configs(state, matching(state, name), name, after, state.configs(ResourceType.TOPIC, name))


def violations(state: StateTables, policy: TopicPolicy, name: str, configs: Mapping[str, str]) -> Iterator[Violation]:
    """Yield the violations of a topic with these configs."""
    yield from _above_maxima(state, policy, configs)
    yield from _below_minimum(state, policy, name, configs)


def _below_minimum(
    state: StateTables, policy: TopicPolicy, name: str, configs: Mapping[str, str]
) -> Iterator[Violation]:
    if policy.min_retention_ms is None:
        return
    if _size(value := _effective(state, configs, RETENTION_MS)) < policy.min_retention_ms:
        yield Violation(RETENTION_MS, value)
    if (own := configs.get(RETENTION_BYTES)) and _size(own) < _size(_default_bytes(state, name)):
        yield Violation(RETENTION_BYTES, own.strip())


def _default_bytes(state: StateTables, name: str) -> str:
    """Return the retention.bytes that a new topic of this name gets if it requests none."""
    maxima = _lowest_maxima(matching(state, name), [RETENTION_BYTES])
    return min([_effective(state, {}, RETENTION_BYTES), *maxima.values()], key=_size)


def _above_maxima(state: StateTables, policy: TopicPolicy, configs: Mapping[str, str]) -> Iterator[Violation]:
    maxima = policy.maxima()
    for config, maximum in maxima.items():
        if _size(value := _effective(state, configs, config)) > maximum:
            yield Violation(config, value)
    if maxima and _keeps_everything(configs):
        yield Violation(_CLEANUP_POLICY, "")


def _check_configs(
    state: StateTables,
    policies: Sequence[TopicPolicy],
    name: str,
    after: Mapping[str, str],
    before: Mapping[str, str] | None,
) -> None:
    for policy in policies:
        for config, value in _above_maxima(state, policy, after):
            if config == _CLEANUP_POLICY:
                if before is None or not _keeps_everything(before):
                    raise _refusal(policy, f"limits retention, which an empty {config} of '{name}' would turn off.")
            elif before is None or _size(value) > _size(_effective(state, before, config)):
                rule = f"allows a {config} of at most {policy.maxima()[config]}"
                raise _refusal(policy, f"{rule}. {_outcome(name, after, config, value)}")
        for config, value in _below_minimum(state, policy, name, after):
            if before is None or _size(value) < _size(_effective(state, before, config)):
                rule = f"requires a {RETENTION_MS} of at least {policy.min_retention_ms}"
                if config == RETENTION_BYTES:
                    least = _default_bytes(state, name)
                    rule += f", and so allows no {config} " + (f"below {least}" if int(least) >= 0 else "limit")
                raise _refusal(policy, f"{rule}. {_outcome(name, after, config, value)}")


def _outcome(name: str, configs: Mapping[str, str], config: str, value: str) -> str:
    verb = "have" if config in configs else "inherit the cluster's default,"
    return f"'{name}' would {verb} {_shown(value)}."


def _shown(value: str) -> str:
    return value if int(value) >= 0 else f"{value} (unlimited)"


def _lowest_maxima(policies: Sequence[TopicPolicy], configs: Sequence[str]) -> dict[str, str]:
    maxima = [policy.maxima() for policy in policies]
    found = {config: [each[config] for each in maxima if config in each] for config in configs}
    return {config: str(min(values)) for config, values in found.items() if values}


def _effective(state: StateTables, configs: Mapping[str, str], name: str) -> str:
    """Return a topic's own value, or else the cluster's dynamic default, the brokers' static one, or Kafka's."""
    config = TOPIC_CONFIGS[name]
    value = (
        configs.get(name)
        or state.configs(ResourceType.BROKER, "").get(config.synonym)
        or STATIC_TOPIC_DEFAULTS.get(state, name)
        or config.default
    )
    return value.strip()


def _size(value: str) -> float:
    """Return a retention as a comparable number. A negative value means unlimited."""
    return math.inf if int(value) < 0 else int(value)


def _keeps_everything(configs: Mapping[str, str]) -> bool:
    return not configs.get(_CLEANUP_POLICY, "delete").strip()


def _refusal(policy: TopicPolicy, rule: str) -> ClientFault:
    topics = f"topics that start with '{policy.prefix}'" if policy.prefix else "all topics"
    return ClientFault(ErrorCode.POLICY_VIOLATION, f"The policy for {topics} {rule}")
