"""Builds the status of an AutoMQLink, and the Events for its changes."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from automq_broker.contract.admin import links

from automq_operator.entities.conditions import ReadyCondition
from automq_operator.entities.links.planner import failures
from automq_operator.kube import Object
from automq_operator.report.conditions import ConditionValue, merged
from automq_operator.status import AutoMQLinkStatus, LinkGroupCounts, LinkProblemStatus, LinkTopicCounts, stamp

_NO_WARNING: Final = frozenset({"LoginPending", "Making", "NotMeasured", "Draining", "LinkPaused", "Lagging"})
"""Reasons of false conditions that are part of a link's normal course."""
_ALARMS: Final = ("StrayWrites", "Warnings")
"""The conditions that are bad news when they are true."""
_KEPT: Final = ("appliedGeneration", "clusterId", "sourceClusterId", "promoted")
"""The fields that record history, and so stay while the link cannot be read."""


class Observed(NamedTuple):
    """What one reconcile has learned about an existing link."""

    link: links.Link
    cluster_id: str
    is_applied: bool
    """Whether the link has the settings of the spec."""
    promoted: Sequence[str]


def status_of(resource: Object, conditions: Mapping[str, ReadyCondition], seen: Observed | None, now: float) -> Object:
    """Return the resource's new status. Without `seen` it has no figures."""
    before = resource.get("status") or {}
    generation = int(resource["metadata"].get("generation", 0))
    status = {key: before[key] for key in _KEPT if key in before} | {"observedGeneration": generation}
    if seen is not None:
        status |= AutoMQLinkStatus(
            applied_generation=generation if seen.is_applied else None,
            cluster_id=seen.cluster_id,
            source_cluster_id=seen.link.source_cluster_id,
            promoted=list(seen.promoted),
            **_figures(seen.link),
        ).model_dump(mode="json", by_alias=True, exclude_none=True)
    values = [ConditionValue(kind, each.is_ready, each.reason, each.message) for kind, each in conditions.items()]
    return status | {"conditions": merged(values, list(before.get("conditions") or ()), generation, stamp(now))}


def _figures(link: links.Link) -> dict[str, Any]:
    topics = {state.replace("-", "_"): count for state, count in link.topic_states.items()}
    found: dict[str, Any] = {
        "topics": LinkTopicCounts.model_validate(topics),
        "groups": LinkGroupCounts.model_validate(link.group_states),
        "failed": [
            LinkProblemStatus(topic=each.subject, reason=each.reason, message=each.message) for each in failures(link)
        ],
    }
    if link.lag_seconds is not None:
        found["lag_seconds"] = round(link.lag_seconds, 1)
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
        if kind in ("Ready", "Promoted", *_ALARMS) and (kind, reason) not in known and reason != "TopicsFailed":
            is_bad = kind in _ALARMS or (each["status"] == "False" and reason not in _NO_WARNING)
            yield reason, each["message"], is_bad
    failed = {(each["topic"], each["reason"]) for each in before.get("failed") or ()}
    for each in after.get("failed") or ():
        if (each["topic"], each["reason"]) not in failed:
            yield each["reason"], f"topic {each['topic']} is not copied: {each['message']}", True
