"""Derives a partition log's settings from its topic's configs and the broker's defaults."""

from automq_broker.engine.dependencies import TopicSettings
from automq_broker.handlers.common.config_entries import effective
from automq_broker.kernel.errors import ClientFault
from automq_broker.log.batch_validation import LogSettings
from automq_broker.metadata.configs.topic import TOPIC_CONFIGS, parse, validated_parts, validates_record_subjects
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS
from automq_broker.metadata.rows import TopicRow
from automq_broker.settings import Settings
from automq_broker.settings.live import LiveConfigs


def topic_settings(configs: LiveConfigs) -> TopicSettings:
    """Return a topic settings lookup that always uses the broker's current configs."""
    topics = _Topics(configs)
    return TopicSettings(settings_of=topics.settings_of, config_of=topics.config_of)


class _Topics:
    """Derives each topic's log settings from its configs and the broker's defaults."""

    def __init__(self, configs: LiveConfigs) -> None:
        self._configs = configs
        self._last: tuple[TopicRow, Settings, LogSettings] | None = None
        """The last result. COST: a topic's partitions open one after another, thousands of them at startup."""

    def config_of(self, topic: TopicRow, name: str) -> str:
        return effective(topic.configs, name, self._configs)

    def settings_of(self, topic: TopicRow) -> LogSettings:
        broker = self._configs.settings
        if self._last is None or self._last[0] is not topic or self._last[1] is not broker:
            self._last = topic, broker, self._made(topic, broker.topics.producer_id_expiration_ms)
        return self._last[2]

    def _made(self, topic: TopicRow, producer_id_expiration_ms: int) -> LogSettings:
        limit = int(self.config_of(topic, "max.message.bytes"))
        # Coordinators put many requests into one batch, and a share state is one record, so a rejection would repeat
        # forever.
        if topic.name in INTERNAL_TOPICS:
            limit = max(limit, LogSettings().max_message_bytes)
        if topic.is_internal:  # written by this broker: nothing to check and, as in Kafka, never recompressed
            return LogSettings(max_message_bytes=limit, producer_id_expiration_ms=producer_id_expiration_ms)
        compression_type = self.config_of(topic, "compression.type")
        level = f"compression.{compression_type}.level"
        return LogSettings(
            max_message_bytes=limit,
            max_record_bytes=int(self.config_of(topic, "max.decompressed.message.bytes")),
            timestamp_type=self.config_of(topic, "message.timestamp.type"),
            timestamp_before_max_ms=int(self.config_of(topic, "message.timestamp.before.max.ms")),
            timestamp_after_max_ms=int(self.config_of(topic, "message.timestamp.after.max.ms")),
            compression_type=compression_type,
            compression_level=_level(level, self.config_of(topic, level)) if level in TOPIC_CONFIGS else None,
            is_compacted="compact" in self.config_of(topic, "cleanup.policy").split(","),
            schema_parts=validated_parts(topic.configs),
            has_record_subjects=validates_record_subjects(topic.configs),
            producer_id_expiration_ms=producer_id_expiration_ms,
        )


def _level(name: str, text: str) -> int | None:
    """Return the level, or None for the codec's default.

    An invalid level gives None too, because startup does not validate it.
    """
    try:
        parse(name, text)
    except ClientFault:
        return None
    return None if int(text) == int(TOPIC_CONFIGS[name].default) else int(text)
