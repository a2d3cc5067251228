"""The settings, the port and the subjects of the built-in schema registry, and the client properties that name a registry."""

from typing import Final

ENABLE_SETTING: Final = "automq.schema.registry.enable"
PORT_SETTING: Final = "automq.schema.registry.port"
LISTENER_SETTING: Final = "automq.schema.registry.listener"

PORT: Final = 8081
"""The default port of the REST API."""

CLIENT_PREFIX: Final = "schema.registry."
"""The prefix under which Confluent's Java serializers read a Kafka client's `ssl.` properties for the registry."""
CLIENT_URL: Final = f"{CLIENT_PREFIX}url"
CLIENT_USER_INFO: Final = "basic.auth.user.info"
"""The client property with USER:PASSWORD, in Java and in Python."""
CLIENT_CREDENTIALS_SOURCE: Final = "basic.auth.credentials.source"

WITH_RECORD_NAMES: Final = "*"
"""After `TOPIC-key` or `TOPIC-value` in a broker's request for ids, it adds the topic's `is_record_subject` subjects."""


def is_record_subject(topic: str, subject: str) -> bool:
    """Whether a subject is `TOPIC-RECORD`, as TopicRecordNameStrategy names it. A record's name has no dash."""
    own, _, record = subject.rpartition("-")
    return own == topic and record not in ("key", "value")
