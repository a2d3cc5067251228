"""Chooses the topics of a restore, and finds the objects that hold their records."""

from collections import defaultdict
from collections.abc import Collection, Iterable
from dataclasses import replace

from automq_broker.kernel.errors import Refused
from automq_broker.kernel.ids import ObjectId
from automq_broker.metadata import schemas_topic, trash
from automq_broker.metadata.rows import ObjectRow, RangeRow, TopicRow
from automq_broker.metadata.state import State


def selected_topics(point: State, names: Collection[str]) -> list[TopicRow]:
    """Return the topics with these names and the internal ones, or all topics and the trash if there are no names.

    The topic of the built-in schema registry counts as internal.

    A name that no topic has selects its namesakes in the trash. Raises Refused if there are none either.
    """
    wanted = {
        topic.topic_id
        for topic in point.stored_topics.values()
        if topic.is_internal or schemas_topic.is_owned(point, topic.name) or not names
    }
    for name in names:
        found = (point.topic_ids[name],) if name in point.topic_ids else trash.namesakes(point, name)
        if not found:
            raise Refused(f"the restore point has no topic {name!r}")
        wanted.update(found)
    return [point.topic_row(topic) for topic in point.stored_topics.values() if topic.topic_id in wanted]


def objects_of(point: State, topics: Iterable[TopicRow]) -> list[ObjectRow]:
    """Return the objects that hold records of these topics, each with the ranges of these topics."""
    ranges: defaultdict[ObjectId, list[RangeRow]] = defaultdict(list)
    for stream_id in sorted(partition.stream_id for topic in topics for partition in topic.partitions):
        for each in point.streams[stream_id].row().ranges:
            ranges[each.object_id].append(each)
    return [replace(point.objects[object_id], ranges=tuple(ranges[object_id])) for object_id in sorted(ranges)]
