"""Decides which of a source's topics a link should begin to copy, and why it cannot copy the others."""

from typing import NamedTuple
from uuid import UUID

from automq_broker.contract.admin.links import LinkProblem
from automq_broker.link.control.context import Linked, error_name, problem
from automq_broker.link.source import SourceMetadata, SourceTopic
from automq_broker.metadata import links
from automq_broker.metadata.control.topics import PARTITIONS_MAX
from automq_broker.metadata.links import Link, Reason
from automq_broker.metadata.rows import NO_UUID, TopicRow, collision_key
from automq_broker.metadata.state import State
from automq_broker.wire.codes import ErrorCode


class Discovered(NamedTuple):
    """The selected topics that the link does not have yet: those that it can link, and the problems of the others."""

    new: list[SourceTopic]
    problems: list[LinkProblem]


def discover(state: State, link: Link, source: SourceMetadata) -> Discovered:
    """Compare the source's topics with the local ones."""
    found = Discovered([], [])
    left_out = links.left_out_topics(state, link.name)
    for name, topic in sorted(source.topics.items()):
        local = state.topic(name)
        row = None if local is None else links.linked(local.configs)
        if (row and row.link == link.name) or topic.is_internal or name in left_out or not link.covers_topic(name):
            continue
        if (obstacle := _obstacle(state, link, topic)) is None:
            found.new.append(topic)
        else:
            found.problems.append(problem(name, *obstacle))
    return found


def _obstacle(state: State, link: Link, topic: SourceTopic) -> tuple[str, str] | None:
    if topic.error:
        return "SourceRefused", f"the source answers {error_name(topic.error)}"
    if len(topic.partitions) > PARTITIONS_MAX:
        return "TooManyPartitions", f"it has {len(topic.partitions)} partitions, and the limit is {PARTITIONS_MAX}"
    local = state.topic(topic.name)
    if local is not None:
        return _adoption_obstacle(link, topic, local)
    key = collision_key(topic.name)
    if key is not None and key in state.collisions:
        other = state.stored_topics[state.collisions[key]].name
        return "NameCollision", f"its name collides with the local topic {other}"
    return None


def _adoption_obstacle(link: Link, topic: SourceTopic, local: TopicRow) -> tuple[str, str] | None:
    if (row := links.unpromoted(local.configs)) is not None:
        return "OtherLink", f"link {row.link} copies a topic with this name"
    if not link.adopts:
        return "TopicExists", "a local topic has this name: delete it, exclude it, or continue it with --adopt"
    if len(local.partitions) > len(topic.partitions):
        return "TopicExists", "the local topic has more partitions than the source's, so it cannot be adopted"
    return None


def mismatch(linked: Linked, topic: SourceTopic | None) -> tuple[Reason, str] | None:
    """Return why `topic` is not the source topic that was linked, or None if it is or if that is unknown."""
    if topic is None or topic.error == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
        return Reason.SOURCE_GONE, "The topic was deleted at the source."
    if topic.error:
        return None
    ids = linked.row.source_topic_id, UUID(bytes=topic.topic_id)
    if NO_UUID not in ids and ids[0] != ids[1]:
        return Reason.SOURCE_REPLACED, "The topic was deleted at the source and created again."
    if len(topic.partitions) < len(linked.topic.partitions):
        return Reason.SOURCE_REPLACED, "The topic at the source has fewer partitions than the copy."
    return None
