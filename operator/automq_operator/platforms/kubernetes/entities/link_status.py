"""Builds the status of an AutoMQLink, and the Events for its changes."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from automq_broker.contract.admin import links

from automq_operator.decide.topics.conditions import ReadyCondition
from automq_operator.kube import Object
from automq_operator.report.conditions import ConditionValue, merged
from automq_operator.report.status import stamp
from automq_operator.status import AutoMQLinkStatus, LinkGroupCounts, LinkProblemStatus, LinkTopicCounts

_NO_WARNING: Final = frozenset({"LoginPending", "Making", "Draining", "LinkPaused", "Lagging"})
"""Reasons of false conditions that are part of a link's normal course."""


def status_of(
    resource: Object,
    conditions: Mapping[str, ReadyCondition],
    link: links.Link | None,
    now: float,
    *,
    is_applied: bool,
    promoted: Sequence[str] | None,
) -> Object:
    """Return the new status. Without `link` it has no figures, and without `promoted` it keeps that list."""
    before = resource.get("status") or {}
    generation = int(resource["metadata"].get("generation", 0))
    status = AutoMQLinkStatus(
        observed_generation=generation,
        applied_generation=generation if is_applied else before.get("appliedGeneration"),
        source_cluster_id=link.source_cluster_id if link else before.get("sourceClusterId"),
        promoted=list(before.get("promoted") or () if promoted is None else promoted),
        **(_figures(link) if link else {}),
    )
    values = [ConditionValue(kind, each.is_ready, each.reason, each.message) for kind, each in conditions.items()]
    return status.model_dump(mode="json", by_alias=True, exclude_none=True) | {
        "conditions": merged(values, list(before.get("conditions") or ()), generation, stamp(now))
    }


def _figures(link: links.Link) -> dict[str, Any]:
    topics = {state.replace("-", "_"): count for state, count in link.topic_states.items()}
    found: dict[str, Any] = {
        "topics": LinkTopicCounts.model_validate(topics),
        "groups": LinkGroupCounts.model_validate(link.group_states),
        "failed": [
            LinkProblemStatus(topic=each.subject, reason=each.reason, message=each.message) for each in link.problems
        ],
    }
    if (progress := link.progress) is not None:
        total = progress.copied_offsets + progress.lag_offsets
        found |= {
            "copied_percent": progress.copied_offsets * 100 // total if total else 100,
            "lag_offsets": progress.lag_offsets,
            "lag_seconds": round(progress.lag_seconds, 1),
            "remaining_seconds": None if progress.remaining_seconds is None else round(progress.remaining_seconds),
        }
    return found


def events_of(before: Object, after: Object) -> Iterator[tuple[str, str, bool]]:
    """Yield the reason, the message, and whether it is a Warning, for each new reason and each newly failed topic."""
    known = {(each["type"], each["reason"]) for each in before.get("conditions") or ()}
    for each in after.get("conditions") or ():
        kind, reason = each["type"], each["reason"]
        if kind in ("Ready", "Promoted", "StrayWrites") and (kind, reason) not in known and reason != "TopicsFailed":
            is_bad = kind == "StrayWrites" or (each["status"] == "False" and reason not in _NO_WARNING)
            yield reason, each["message"], is_bad
    failed = {(each["topic"], each["reason"]) for each in before.get("failed") or ()}
    for each in after.get("failed") or ():
        if (each["topic"], each["reason"]) not in failed:
            yield each["reason"], f"topic {each['topic']} is not copied: {each['message']}", True
