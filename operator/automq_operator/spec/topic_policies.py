"""The AutoMQCluster spec's section that limits the partitions and the retention of topics by name prefix."""

from typing import Annotated

from automq_broker.contract.admin.topic_policies import PREFIX_PATTERN
from pydantic import Field

from automq_operator.spec.base import Part, with_rules

_Limit = Annotated[int, Field(ge=1, le=1 << 53)]


class TopicPolicy(Part):
    """The limits for the topics whose names start with a prefix."""

    prefix: Annotated[str, Field(pattern=PREFIX_PATTERN, max_length=128)]
    """Start of the topics' names, without *. An empty prefix matches all topics."""
    max_partitions: Annotated[int, Field(ge=0, le=(1 << 31) - 1)] | None = None
    """Maximum number of partitions of all matching topics together."""
    min_retention_ms: _Limit | None = None
    """Minimum retention.ms of each matching topic."""
    max_retention_ms: _Limit | None = None
    """Maximum retention.ms of each matching topic."""
    max_retention_bytes: _Limit | None = None
    """Maximum retention.bytes of each matching topic. As in Kafka, it applies to each partition."""

    model_config = with_rules(
        (
            "has(self.maxPartitions) || has(self.minRetentionMs) || has(self.maxRetentionMs) || has(self.maxRetentionBytes)",
            "a topic policy needs maxPartitions, minRetentionMs, maxRetentionMs or maxRetentionBytes",
        ),
        (
            "!has(self.minRetentionMs) || !has(self.maxRetentionMs) || self.minRetentionMs <= self.maxRetentionMs",
            "minRetentionMs must not exceed maxRetentionMs",
        ),
    )
