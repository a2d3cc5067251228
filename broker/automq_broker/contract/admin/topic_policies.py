"""Admin API models for topic policies, which limit the partitions and the retention of the topics with a name prefix."""

from typing import Annotated, Final

from pydantic import Field

from automq_broker.contract.admin.values import PAGE_ROWS_MAX, Answer, CountField, PositiveField, Question

POLICIES_MAX: Final = 200
"""Maximum number of policies in one request. A cluster holds at most `PAGE_ROWS_MAX` policies."""
PREFIX_PATTERN: Final = "^[a-zA-Z0-9._-]{0,128}$"
OWNER_PATTERN: Final = "^[a-zA-Z0-9-]{0,64}$"
VIOLATIONS_LISTED: Final = 10
"""The number of violations that are listed for each policy, unless the request names a prefix."""
OPERATOR: Final = "operator"
"""The owner of the policies of an AutoMQCluster."""

PrefixField = Annotated[
    str, Field(pattern=PREFIX_PATTERN, description="The start of the topics' names. An empty prefix matches all.")
]


class WantedTopicPolicy(Question):
    """The limits for the topics whose names start with a prefix. Null sets no limit."""

    prefix: PrefixField
    max_partitions: CountField | None = Field(default=None, description="For all matching topics together.")
    min_retention_ms: PositiveField | None = Field(default=None, description="No config removes younger records.")
    max_retention_ms: PositiveField | None = Field(default=None, description="For retention.ms.")
    max_retention_bytes: PositiveField | None = Field(
        default=None, description="For retention.bytes, which applies to each partition."
    )


class TopicPoliciesRequest(Question):
    """A request to set and delete one owner's topic policies. Other owners' policies are kept."""

    owner: str = Field(
        default="",
        pattern=OWNER_PATTERN,
        description=f"Empty for `automq policy`, and `{OPERATOR}` for the policies of an AutoMQCluster.",
    )
    set: tuple[WantedTopicPolicy, ...] = Field(
        default=(), max_length=POLICIES_MAX, description="Each replaces the owner's policy with the same prefix."
    )
    delete: tuple[PrefixField, ...] = Field(default=(), max_length=POLICIES_MAX)
    is_complete: bool = Field(default=False, description="Delete all of the owner's policies that are not in `set`.")


class TopicPoliciesChanged(Answer):
    """The prefixes whose policies a request has changed. Both lists are empty after a repeat."""

    set: tuple[str, ...]
    deleted: tuple[str, ...]


class PolicyViolation(Answer):
    """A config of an existing topic that violates a policy's limit."""

    topic: str
    config: str = Field(description="retention.ms, retention.bytes, or cleanup.policy if that is empty.")
    value: str = Field(description="The topic's own value, or else the cluster's default.")


class TopicPolicy(Answer):
    """A topic policy with its usage, and the existing topics that violate it."""

    owner: str
    prefix: str
    max_partitions: int | None = None
    min_retention_ms: int | None = None
    max_retention_ms: int | None = None
    max_retention_bytes: int | None = None
    topics: int = Field(description="The number of matching topics. Internal and deleted topics do not count.")
    partitions: int = Field(description="Their partitions. Topics that are older than the policy can exceed its limit.")
    stored_bytes: int = Field(description="Their bytes in the bucket.")
    trash_bytes: int = Field(description="The bytes of the topics in the trash whose names matched.")
    violation_count: int
    violations: tuple[PolicyViolation, ...] = Field(
        description=f"The first {VIOLATIONS_LISTED} by topic name, or {PAGE_ROWS_MAX} if the request names the prefix."
    )


class TopicPolicies(Answer):
    """The cluster's topic policies, sorted by prefix and owner."""

    policies: tuple[TopicPolicy, ...]
