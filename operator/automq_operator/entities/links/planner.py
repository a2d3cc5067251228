"""Compares an AutoMQLink with the cluster's link: the settings to send, the topics to promote, and the conditions."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from automq_broker.contract.admin import links

from automq_operator import names
from automq_operator.entities.conditions import ReadyCondition
from automq_operator.spec import AutoMQLinkSpec

CAUGHT_UP_S: Final = 10.0
"""The largest lag at which the condition CaughtUp is true."""
LOGIN_PENDING: Final = "LoginPending"
_NOT_MEASURED: Final = ReadyCondition(False, "NotMeasured", "the brokers have not measured the link yet")
_NAMES_SHOWN: Final = 5


def wanted_link(name: str, spec: AutoMQLinkSpec) -> links.WantedLink:
    """Return the link's settings for the admin API. Raises ValidationError."""
    return links.WantedLink(
        name=name,
        bootstrap=spec.source.bootstrap.replace(" ", ""),
        login=names.login(name) if spec.source.secret_name else "",
        topics=tuple(spec.topics.include),
        exclude_topics=tuple(spec.topics.exclude),
        groups=tuple(spec.groups.include),
        exclude_groups=tuple(spec.groups.exclude),
        acls=spec.acls,
        start_time_ms=round(spec.start_time.timestamp() * 1000) if spec.start_time else None,
        bytes_per_second=spec.bytes_per_second or 0,
        paused=spec.paused,
        adopt=spec.adopt,
    )


def differs(wanted: links.WantedLink, link: links.Link | None) -> bool:
    """Whether the link is missing or has other settings."""
    return link is None or any(getattr(link, field) != getattr(wanted, field) for field in wanted.model_fields_set)


def failures(link: links.Link) -> list[links.LinkProblem]:
    """Return the link's problems, without the topics that are only waiting to be linked."""
    return [each for each in link.problems if each.reason != "Pending"]


def condition_of(problem: links.LinkProblem) -> ReadyCondition:
    """Return the false condition for a problem that the brokers report."""
    if problem.code == links.LOGIN_FILES_MISSING:
        message = "the kubelet has not delivered the login to the brokers yet, which takes up to two minutes"
        return ReadyCondition(False, LOGIN_PENDING, message)
    return ReadyCondition(False, problem.reason, _described(problem))


def link_conditions(link: links.Link, refusal: ReadyCondition | None) -> dict[str, ReadyCondition]:
    """Return the conditions of an existing link by type. `refusal` says why the spec is not in force."""
    source = ReadyCondition(True, "Answering", f"the source is cluster {link.source_cluster_id}")
    if link.source_problem is not None:
        source = condition_of(link.source_problem)
    elif link.measured_ms is None:
        source = _NOT_MEASURED
    found = {"Ready": refusal or _ready(link, source), "SourceReachable": source, "CaughtUp": _caught_up(link, source)}
    if link.stray_offsets:
        message = f"{link.stray_offsets} offsets were written at the source after the cut-over, and are not copied"
        found["StrayWrites"] = ReadyCondition(True, "WrittenAtSource", message)
    if link.warnings:
        message = "; ".join(map(_described, link.warnings[:_NAMES_SHOWN]))
        found["Warnings"] = ReadyCondition(True, link.warnings[0].reason, message)
    return found


def _is_finished(link: links.Link) -> bool:
    return not link.problems and 0 < link.topic_states.get(links.PROMOTED, 0) == sum(link.topic_states.values())


def _false_for(reason: str, problems: Sequence[links.LinkProblem]) -> ReadyCondition:
    first, more = problems[0], len(problems) - 1
    return ReadyCondition(False, reason, f"{first.reason}: {_described(first)}" + f" (and {more} more)" * bool(more))


def _ready(link: links.Link, source: ReadyCondition) -> ReadyCondition:
    if failed := failures(link):
        return _false_for("TopicsFailed", failed)
    if link.stalled:
        return _false_for("Stalled", link.stalled)
    if _is_finished(link):
        return ReadyCondition(True, "AllPromoted", "all topics are promoted")
    if link.paused:
        return ReadyCondition(True, "LinkPaused", "copying is paused")
    if not source.is_ready:
        return source
    counts = ", ".join(f"{count} {state}" for state, count in link.topic_states.items() if count)
    return ReadyCondition(True, "AsWanted", f"topics: {counts or 'none yet'}")


def _caught_up(link: links.Link, source: ReadyCondition) -> ReadyCondition:
    if _is_finished(link):
        return ReadyCondition(True, "AllPromoted", "no topic is left to copy")
    if failures(link):
        return ReadyCondition(False, "TopicsFailed", "the topics in status.failed are not copied")
    if link.paused or link.topic_states.get(links.PAUSED):
        return ReadyCondition(False, "LinkPaused", "the link or some of its topics are paused")
    return _measured(link) if source.is_ready else source


def _measured(link: links.Link) -> ReadyCondition:
    if link.stalled:
        return _false_for("Stalled", link.stalled)
    if link.problems:
        return ReadyCondition(False, "Pending", "new topics of the source are not linked yet")
    if not any(link.topic_states.values()):
        return ReadyCondition(False, "NoTopics", "no topic of the source matches spec.topics yet")
    if link.progress is None:
        return _NOT_MEASURED
    if link.progress.lag_seconds > CAUGHT_UP_S:
        return ReadyCondition(False, "Copying", f"the copy is more than {CAUGHT_UP_S:.0f} s behind the source")
    return ReadyCondition(True, "InStep", f"the copy is at most {CAUGHT_UP_S:.0f} s behind the source")


@dataclass(frozen=True, slots=True)
class Promotion:
    """The progress of spec.promote. `due` are the topics whose cut-over should start if the brokers allow it."""

    done: tuple[str, ...]
    due: tuple[str, ...]
    condition: ReadyCondition


def plan_promotion(spec: AutoMQLinkSpec, done: Collection[str], topics: Mapping[str, links.LinkedTopic]) -> Promotion:
    """Compare spec.promote with the link's topics.

    SAFETY: a topic in `done` is never promoted again. It may follow again after `automq link reverse`.
    """
    promoted = {*done, *(name for name, each in topics.items() if each.state == links.PROMOTED)}
    finished = tuple(sorted(promoted.intersection(spec.promote)))
    left = sorted(set(spec.promote) - promoted)
    linked = tuple(name for name in left if name in topics)
    if not left:
        return Promotion(finished, (), ReadyCondition(True, "AllPromoted", "all topics of spec.promote are promoted"))
    if not linked:
        return Promotion(finished, (), ReadyCondition(False, "NotLinked", f"the link has no topic {_some(left)}"))
    if any(topics[name].state in (links.DRAINING, links.FAILING_OVER) for name in linked):
        return Promotion(finished, (), draining(linked))
    if spec.paused:
        return Promotion(
            finished, (), ReadyCondition(False, "LinkPaused", "no cut-over starts while spec.paused is set")
        )
    why = next((f": {topics[name].message}" for name in linked if topics[name].message), "")
    given_up = f"the cut-over of {_some(linked)} was given up, and starts again in a few minutes{why}"
    return Promotion(finished, linked, ReadyCondition(False, "GivenUp", given_up))


def draining(topics: Sequence[str]) -> ReadyCondition:
    """Return the Promoted condition during a cut-over."""
    return ReadyCondition(False, "Draining", f"the cut-over of {_some(topics)} is under way")


def _described(problem: links.LinkProblem) -> str:
    return problem.message if problem.subject in problem.message else f"{problem.subject}: {problem.message}"


def _some(topics: Sequence[str]) -> str:
    more = len(topics) - _NAMES_SHOWN
    return ", ".join(topics[:_NAMES_SHOWN]) + f" and {more} more" * (more > 0)
