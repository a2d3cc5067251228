"""Resolves a Streams topology against the cluster's topics, to find its tasks and its internal topics' partition counts."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from automq_broker.groups.streams.messages import Status, StatusCode
from automq_broker.groups.streams.topology import InternalTopic, Topology
from automq_broker.groups.topic_metadata import Topics, fingerprint
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import finish
from automq_broker.wire.codes import ErrorCode

_NAMED_MAX = 3


@dataclass(frozen=True, slots=True)
class ConfiguredTopology:
    """The task counts and missing internal topics of a Kafka Streams topology, computed from the cluster's topics.

    With a `problem`, the group is not ready and has no tasks.
    """

    metadata_hash: int
    problem: Status | None = None
    missing: tuple[InternalTopic, ...] = ()
    """The internal topics to create, with their partition counts."""
    partitions: Mapping[str, int] = field(default_factory=dict)
    """The partition count by topic."""
    tasks: Mapping[str, int] = field(default_factory=dict)
    """The task count by subtopology."""


class _MispartitionedError(Exception):
    """Raised when the partition counts of a Kafka Streams topology's topics conflict."""


def check(topology: Topology) -> None:
    """Raise ClientFault for a topology that no set of topics could make ready."""
    parts = topology.subtopologies
    derivable = _propagated(topology, dict.fromkeys(topology.sources, 1))
    faults = {
        "Two subtopologies have the same id.": len({each.subtopology_id for each in parts}) < len(parts),
        "A subtopology has no source topics.": not all(each.inputs for each in parts),
        "A topic is a source more than once.": len(topology.readers) < sum(len(each.inputs) for each in parts),
        "A changelog topic must have an undefined partition count.": any(
            topic.partitions for each in parts for topic in each.changelogs
        ),
        "No source topic leads to a repartition topic, so its number of partitions cannot be computed.": any(
            name not in derivable for name in topology.readers
        ),
    }
    for text, is_wrong in faults.items():
        if is_wrong:
            raise ClientFault(ErrorCode.STREAMS_INVALID_TOPOLOGY, text)


def configure(topology: Topology, topics: Topics) -> ConfiguredTopology:
    """Resolve a topology that passed `check`."""
    seen = finish(fingerprint(topology.topics, topics))
    present = {name: topic.partitions for name in topology.topics if (topic := topics.find(name)) is not None}
    if absent := topology.sources - present.keys():
        text = f"Source topics {listed(absent)} are missing."
        return ConfiguredTopology(seen, Status(StatusCode.MISSING_SOURCE_TOPICS, text))
    try:
        counts, tasks = _counts(topology, present)
    except _MispartitionedError as error:
        return ConfiguredTopology(seen, Status(StatusCode.INCORRECTLY_PARTITIONED_TOPICS, str(error)))
    if absent := frozenset(topology.internal_topics.keys() - present.keys()):
        missing = tuple(replace(topology.internal_topics[name], partitions=counts[name]) for name in sorted(absent))
        text = f"Internal topics are missing: {listed(absent)}"
        return ConfiguredTopology(seen, Status(StatusCode.MISSING_INTERNAL_TOPICS, text), missing, counts)
    return ConfiguredTopology(seen, partitions=counts, tasks=tasks)


def listed(names: Collection[str]) -> str:
    """Format the first few names, for a status that every heartbeat repeats."""
    more = len(names) - _NAMED_MAX
    return ", ".join(sorted(names)[:_NAMED_MAX]) + (f" and {more} additional topics" if more > 0 else "")


def _counts(topology: Topology, present: Mapping[str, int]) -> tuple[dict[str, int], dict[str, int]]:
    """Return the partition counts by topic and the task counts by subtopology."""
    counts = _propagated(topology, {name: present[name] for name in topology.sources})
    tasks: dict[str, int] = {}
    for each in topology.subtopologies:
        for names in each.copartition_groups:
            counts.update(dict.fromkeys(names, _common_count(topology, names, counts)))
        tasks[each.subtopology_id] = max(counts[name] for name in each.inputs)
        for topic in each.changelogs:
            counts[topic.name] = max(counts.get(topic.name, 0), tasks[each.subtopology_id])
    for name in topology.internal_topics:
        if present.get(name, counts[name]) != counts[name]:
            raise _MispartitionedError(
                f"Existing topic {name} has different number of partitions: expected {counts[name]}, found {present[name]}"
            )
    return counts, tasks


def _propagated(topology: Topology, sources: Mapping[str, int]) -> dict[str, int]:
    """Propagate partition counts downstream, largest first: a repartition topic without its own count gets the largest
    upstream.
    """
    counts = {name: topic.partitions for name, topic in topology.internal_topics.items() if topic.partitions > 0}
    counts.update(sources)
    stack = sorted(counts, key=counts.__getitem__)
    unvisited = {each.subtopology_id for each in topology.subtopologies}
    while stack:
        name = stack.pop()
        reader = topology.readers.get(name)
        if reader is not None and reader.subtopology_id in unvisited:
            unvisited.remove(reader.subtopology_id)
            sinks = [sink for sink in reader.repartition_sinks if sink not in counts]
            counts.update(dict.fromkeys(sinks, counts[name]))
            stack += sinks
    return counts


def _common_count(topology: Topology, names: tuple[str, ...], counts: Mapping[str, int]) -> int:
    fixed = [name for name in names if name in topology.sources or topology.internal_topics[name].partitions > 0]
    if len({counts[name] for name in fixed}) > 1:
        found = listed([f"{name}={counts[name]}" for name in fixed])
        raise _MispartitionedError(f"Following topics do not have the same number of partitions: [{{{found}}}]")
    return max(counts[name] for name in fixed or names)
