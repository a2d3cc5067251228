"""Looks up the topic configs that affect how S3 objects are merged: `cleanup.policy` and the retention limits."""

import uuid
from collections.abc import Callable, Iterable

from automq_broker.kernel.ids import StreamId
from automq_broker.kernel.steps import Steps
from automq_broker.metadata.rows import TopicRow
from automq_broker.metadata.topic_policies import min_retention_ms
from automq_broker.object_plans.retention import Limits
from automq_broker.ports import Metadata

_SPANS_IN_RETENTION_MAX = 100
"""Most block spans per retention period, so that a tiny segment.ms does not make a block of each batch."""


class CompactedTopics:
    """Finds the partitions, on any broker, whose topics are compacted by key.

    `config_of` returns an effective topic config.
    """

    def __init__(self, metadata: Metadata, config_of: Callable[[TopicRow, str], str]) -> None:
        self._metadata = metadata
        self._config_of = config_of

    def among(self, streams: Iterable[StreamId]) -> Steps[set[StreamId]]:
        """Return the streams of compacted topics.

        Internal topics are excluded: most are too quiet for objects of their own.
        """
        return self._among(streams, self._is_compacted)

    def cleaned_among(self, streams: Iterable[StreamId]) -> Steps[set[StreamId]]:
        """Return the streams whose objects a log cleaner may replace: those of compacted and of internal topics."""
        return self._among(streams, lambda topic: topic.is_internal or self._is_compacted(topic))

    def _among(self, streams: Iterable[StreamId], is_wanted: Callable[[TopicRow], bool]) -> Steps[set[StreamId]]:
        known: dict[uuid.UUID, bool] = {}
        found = set()
        for stream_id in streams:
            yield 5
            state = self._metadata.state
            head = state.stream_head(stream_id)
            if head is None:
                continue
            if head.topic_id not in known:
                topic = state.stored_topic(head.topic_id)
                known[head.topic_id] = topic is not None and is_wanted(topic)
            if known[head.topic_id]:
                found.add(stream_id)
        return found

    def block_span_ms(self, stream_id: StreamId) -> int:
        """Return the time span that one block of a rewritten object may cover; 0 (no limit) if records do not expire by
        age.
        """
        head = self._metadata.state.stream_head(stream_id)
        topic = None if head is None else self._metadata.state.stored_topic(head.topic_id)
        if topic is None or topic.is_internal or "delete" not in self._config_of(topic, "cleanup.policy").split(","):
            return 0
        retention_ms = int(self._config_of(topic, "retention.ms"))
        if retention_ms < 0:
            return 0
        return max(int(self._config_of(topic, "segment.ms")), retention_ms // _SPANS_IN_RETENTION_MAX)

    def retention_limits(self, topic_id: uuid.UUID) -> Limits | None:
        """Return the limits of a topic that loses records only by retention; None for any other topic."""
        topic = self._metadata.state.stored_topic(topic_id)
        if topic is None or topic.is_internal or self._config_of(topic, "cleanup.policy") != "delete":
            return None
        minimum_ms = min_retention_ms(self._metadata.state, topic.name)
        return Limits.of(lambda name: self._config_of(topic, name)).with_minimum(minimum_ms)

    def _is_compacted(self, topic: TopicRow) -> bool:
        return not topic.is_internal and "compact" in self._config_of(topic, "cleanup.policy").split(",")
