"""The admin API calls that list, set and delete topic policies. The rules are in `metadata.topic_policies`."""

import logging
import re
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from automq_broker.concurrency.backoff import Backoff
from automq_broker.contract import admin
from automq_broker.contract.admin import topic_policies as api
from automq_broker.contract.durability import MIN_INSYNC_CONFIG
from automq_broker.handlers.common.config_entries import static_default
from automq_broker.handlers.context import BrokerConfigs
from automq_broker.kernel.errors import ClientFault, NotMine, Refused, Retry
from automq_broker.kernel.ids import StreamId
from automq_broker.kernel.steps import Steps
from automq_broker.metadata import topic_policies, trash
from automq_broker.metadata.commands import CATCH_UP
from automq_broker.metadata.keyspaces import MIN_RETENTIONS, STATIC_TOPIC_DEFAULTS, TOPIC_POLICIES, TopicLimits
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.state import State
from automq_broker.ports import Metadata
from automq_broker.wire.codes import ErrorCode

audit = logging.getLogger("automq.audit")

_TOPIC_COST: Final = 5
_POLICY_COST: Final = 20


@dataclass(frozen=True, slots=True)
class _Sizes:
    """Stored bytes by topic name. Each topic is summed once, although several policies may match it."""

    live: Counter[str] = field(default_factory=Counter)
    trashed: Counter[str] = field(default_factory=Counter)


def policies(state: State, prefix: str | None) -> Steps[api.TopicPolicies]:
    """GET /v1/topic-policies: all policies, or only those of `prefix` with more of their violations."""
    if prefix is not None and not re.fullmatch(api.PREFIX_PATTERN, prefix):
        raise ClientFault(ErrorCode.INVALID_REQUEST, "prefix: no policy has such a prefix")
    selected = [each for each in topic_policies.all_policies(state) if prefix in (None, each.prefix)]
    names = sorted(state.topic_ids) if selected else []
    listed = api.VIOLATIONS_LISTED if prefix is None else admin.PAGE_ROWS_MAX
    sizes = _Sizes()
    for entry in (yield from trash.entries(state)) if selected else ():
        sizes.trashed[entry.name] += entry.size_bytes
        yield 1
    trashed_names = sorted(sizes.trashed)
    rows = []
    for policy in selected:
        rows.append((yield from _with_usage(state, policy, names, trashed_names, sizes, listed)))
        yield _POLICY_COST
    return api.TopicPolicies(policies=tuple(rows))


def _with_prefix(sorted_names: Sequence[str], prefix: str) -> Iterator[str]:
    for index in range(bisect_left(sorted_names, prefix), len(sorted_names)):
        if not sorted_names[index].startswith(prefix):
            return
        yield sorted_names[index]


def _with_usage(
    state: State,
    policy: topic_policies.TopicPolicy,
    names: Sequence[str],
    trashed_names: Sequence[str],
    sizes: _Sizes,
    listed: int,
) -> Steps[api.TopicPolicy]:
    topics = partitions = stored_bytes = trash_bytes = violation_count = 0
    violations: list[api.PolicyViolation] = []
    for name in _with_prefix(trashed_names, policy.prefix):
        trash_bytes += sizes.trashed[name]
        yield 1
    for name in _with_prefix(names, policy.prefix):
        yield _TOPIC_COST
        if name not in state.topic_ids or (topic := state.stored_topics[state.topic_ids[name]]).is_internal:
            continue
        topics += 1
        partitions += len(topic.streams)
        for config, value in topic_policies.violations(state, policy, name, state.configs(ResourceType.TOPIC, name)):
            violation_count += 1
            if len(violations) < listed:
                violations.append(api.PolicyViolation(topic=name, config=config, value=value))
        if name not in sizes.live:
            for stream_id in topic.streams:
                sizes.live[name] += state.stored_bytes(StreamId(stream_id))
                yield 2
        stored_bytes += sizes.live[name]
    return api.TopicPolicy(
        owner=policy.owner,
        prefix=policy.prefix,
        max_partitions=policy.limits.partitions,
        min_retention_ms=policy.min_retention_ms,
        max_retention_ms=policy.limits.retention_ms,
        max_retention_bytes=policy.limits.retention_bytes,
        topics=topics,
        partitions=partitions,
        stored_bytes=stored_bytes,
        trash_bytes=trash_bytes,
        violation_count=violation_count,
        violations=tuple(violations),
    )


async def apply(
    request: api.TopicPoliciesRequest, metadata: Metadata, configs: BrokerConfigs
) -> api.TopicPoliciesChanged:
    """POST /v1/apply-topic-policies. Raises Refused for an empty, contradictory or repeated policy."""
    wanted = {each.prefix: _policy(each, request.owner) for each in request.set}
    for prefix, count in Counter([*(each.prefix for each in request.set), *set(request.delete)]).items():
        if count > 1:
            raise Refused(f"the request names the prefix '{prefix}' twice")
    await metadata.submit(CATCH_UP)
    stored = topic_policies.all_policies(metadata.state)
    own = {each.prefix: each for each in stored if each.owner == request.owner}
    changed = {prefix: policy for prefix, policy in wanted.items() if own.get(prefix) != policy}
    deleted = sorted(own.keys() - wanted.keys() if request.is_complete else own.keys() & request.delete)
    if (added := len(wanted.keys() - own.keys())) and len(stored) + added - len(deleted) > admin.PAGE_ROWS_MAX:
        raise Refused(f"a cluster holds at most {admin.PAGE_ROWS_MAX} topic policies")
    if changed:  # ORDER: the controller needs the defaults as soon as it has a policy
        await _store_static_defaults(metadata, configs)
    if changed or deleted:
        await _store(metadata, list(changed.values()), [(prefix, request.owner) for prefix in deleted])
    caller = {"owner": request.owner, "by": "(admin token)"}
    for each in request.set:
        if each.prefix in changed:
            audit.info("topic policy set", extra={**each.model_dump(exclude_none=True), **caller})
    for prefix in deleted:
        audit.info("topic policy deleted", extra={"prefix": prefix, **caller})
    return api.TopicPoliciesChanged(set=tuple(changed), deleted=tuple(deleted))


async def _store(
    metadata: Metadata, changed: Sequence[topic_policies.TopicPolicy], deleted: Sequence[tuple[str, str]]
) -> None:
    """ORDER: a minimum counts only beside its policy's row, so it is stored before that row and deleted after it."""
    rows = {(each.prefix, each.owner): each.limits for each in changed}
    minima = {(each.prefix, each.owner): each.min_retention_ms for each in changed if each.min_retention_ms}
    stored = MIN_RETENTIONS.read(metadata.state)
    obsolete = [key for key in (*rows, *deleted) if key in stored and key not in minima]
    if minima:
        await metadata.submit(MIN_RETENTIONS.command(minima))
    await metadata.submit(TOPIC_POLICIES.command(rows, deleted))
    if obsolete:
        await metadata.submit(MIN_RETENTIONS.command(deletes=obsolete))


def _policy(wanted: api.WantedTopicPolicy, owner: str) -> topic_policies.TopicPolicy:
    limits = TopicLimits(
        partitions=wanted.max_partitions,
        retention_ms=wanted.max_retention_ms,
        retention_bytes=wanted.max_retention_bytes,
    )
    minimum, maximum = wanted.min_retention_ms, wanted.max_retention_ms
    if minimum and maximum and minimum > maximum:
        raise Refused(f"the policy for '{wanted.prefix}' has a minimum retention above its maximum")
    if limits == TopicLimits() and minimum is None:
        raise Refused(f"the policy for '{wanted.prefix}' needs at least one limit")
    return topic_policies.TopicPolicy(wanted.prefix, owner, limits, minimum)


async def refresh_static_defaults(metadata: Metadata, configs: BrokerConfigs) -> None:
    """Store the static settings of a broker that has started, as far as the controller needs them."""
    backoff, min_insync = Backoff(1.0, 30.0), static_default(MIN_INSYNC_CONFIG, configs)
    while True:
        try:
            if min_insync != (STATIC_TOPIC_DEFAULTS.get(metadata.state, MIN_INSYNC_CONFIG) or "1"):
                await metadata.submit(STATIC_TOPIC_DEFAULTS.command({MIN_INSYNC_CONFIG: min_insync}))
            if topic_policies.all_policies(metadata.state):
                await _store_static_defaults(metadata, configs)
        except (Retry, NotMine):
            await backoff.wait()
        else:
            return


async def _store_static_defaults(metadata: Metadata, configs: BrokerConfigs) -> None:
    """Store this broker's static retention settings, from which the controller knows what a topic would inherit."""
    defaults = {name: static_default(name, configs) for name in topic_policies.LIMITED_CONFIGS}
    if not defaults.items() <= STATIC_TOPIC_DEFAULTS.read(metadata.state).items():
        await metadata.submit(STATIC_TOPIC_DEFAULTS.command(defaults))
