"""Compares the spec's topic policies with those in force, and finds the topics that violate them.

COST: the brokers count all topics for a response, so policies that match the spec are read once a minute. A cluster without
policies is asked once after the operator's start, in case they were removed from the spec meanwhile.
"""

import math
from typing import Final, Protocol

from automq_broker.contract import admin
from automq_broker.contract.admin import topic_policies as contract

from automq_operator.broker_api import A, Metadata, NoAnswerError, RefusedError
from automq_operator.spec import AutoMQClusterSpec
from automq_operator.spec.topic_policies import TopicPolicy
from automq_operator.world import TopicPolicies

_READ_INTERVAL_S: Final = 60.0
_POLICIES_SHOWN: Final = 3
_LIMITS: Final = set(TopicPolicy.model_fields)


class _Reader(Protocol):
    async def read(self, node_id: int, call: admin.Call, model: type[A], **query: str | int) -> A:
        """See BrokerApi."""


class TopicPolicyMonitor:
    """Keeps the brokers' last report of the operator's policies. Those of other owners are ignored."""

    def __init__(self) -> None:
        self._in_force: list[contract.TopicPolicy] | None = None
        self._error = ""
        self._read_at = -math.inf
        self._was_outdated = False
        """Whether a change may have been sent since the last read."""

    async def observe(
        self, spec: AutoMQClusterSpec, metadata: Metadata | None, brokers: _Reader, now: float
    ) -> TopicPolicies | None:
        """Return the state of the spec's policies, or None if it has none and none is known to be in force."""
        wanted = tuple(spec.topic_policies or ())
        if metadata is None:
            problem = "NoBrokerAnswers: the operator cannot reach any broker"
        else:
            if self._is_due(wanted, now):
                await self._read(brokers, metadata.cluster.answered_by, now)
            problem, self._was_outdated = self._error, self._differs(wanted)
        if problem:
            return TopicPolicies(wanted=wanted, problem=problem) if wanted else None
        if not wanted and not self._in_force:
            return None
        violations = [text for each in self._in_force or () if (text := _violations(each))]
        if (others := len(violations) - _POLICIES_SHOWN) > 0:
            violations[_POLICIES_SHOWN:] = [f"and {others} more"]
        return TopicPolicies(wanted=wanted, is_outdated=self._differs(wanted), violations="; ".join(violations))

    def _is_due(self, wanted: tuple[TopicPolicy, ...], now: float) -> bool:
        if not self._error and (self._was_outdated or self._differs(wanted)):
            return True
        return bool(wanted or self._error) and now - self._read_at >= _READ_INTERVAL_S

    def _differs(self, wanted: tuple[TopicPolicy, ...]) -> bool:
        if self._in_force is None:
            return True
        present = {each.prefix: each.model_dump(include=_LIMITS) for each in self._in_force}
        return present != {each.prefix: each.model_dump() for each in wanted}

    async def _read(self, brokers: _Reader, node_id: int, now: float) -> None:
        self._read_at = now
        try:
            answer = await brokers.read(node_id, admin.TOPIC_POLICIES, contract.TopicPolicies)
        except (NoAnswerError, RefusedError) as error:
            self._error = f"{error.reason}: cannot read the policies: {error}"
        else:
            self._in_force, self._error = [each for each in answer.policies if each.owner == contract.OPERATOR], ""


def _violations(policy: contract.TopicPolicy) -> str:
    found = []
    if policy.max_partitions is not None and policy.partitions > policy.max_partitions:
        found.append(f"{policy.partitions} partitions exceed the limit of {policy.max_partitions}")
    if policy.violations:
        first, others = policy.violations[0], policy.violation_count - 1
        found.append(f"topic {first.topic} has {first.config}={first.value}{f' (and {others} more)' if others else ''}")
    return f'prefix "{policy.prefix}": {", ".join(found)}' if found else ""
