"""How Kafka clients reach a topic's hold: through the topic resource `hold:NAME` of the config APIs, alone in a request.

- DescribeConfigs returns the entry EXPIRY if the topic has a hold.
- IncrementalAlterConfigs sets the entry SET_HOLD, which puts the topic on hold. `trash_resource` has the release.

An older broker refuses both with INVALID_TOPIC_EXCEPTION.
"""

from typing import Final

from automq_broker.contract.admin.restore import TopicExpiry

PREFIX: Final = "hold:"

EXPIRY: Final = "expiry"
"""The entry that says what a release would delete. Its value is a `TopicExpiry` as JSON."""
SET_HOLD: Final = "set"
"""The entry that sets the hold. Its value is ignored."""


def release_effect(expiry: TopicExpiry) -> str:
    """Return what the release of a topic's hold deletes, as sentences for its user."""
    count = f"up to {expiry.records} records" if expiry.records else "no record now"
    compaction = " Compaction removes the older values of each key." if expiry.is_compacted else ""
    return f"Retention deletes {count}.{compaction}"
