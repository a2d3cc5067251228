"""Decides under which prefix a topic's usage is counted."""

import re
from typing import Final

from automq_broker.metadata.internal_topics import INTERNAL_TOPICS
from automq_broker.metadata.state_tables import StateTables
from automq_broker.metadata.topic_policies import all_policies

_THROUGH_SEPARATOR: Final = re.compile(r"[^._-]*[._-]?")


class TopicPrefixes:
    """Gives each topic exactly one prefix, by the topic policies in `state` as they are now."""

    def __init__(self, state: StateTables) -> None:
        self._of_policies = {policy.prefix for policy in all_policies(state) if policy.prefix}
        self._lengths = sorted(set(map(len, self._of_policies)), reverse=True)

    def of(self, topic: str) -> str:
        """Return the longest prefix of a policy that applies, or else the name through its first `.`, `-` or `_`."""
        for length in () if topic in INTERNAL_TOPICS else self._lengths:
            if topic[:length] in self._of_policies:
                return topic[:length]
        found = _THROUGH_SEPARATOR.match(topic)
        assert found is not None
        return found[0]
