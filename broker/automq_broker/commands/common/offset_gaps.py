"""Asks a running cluster for the offsets that a topic's partitions have skipped. See `contract.offset_gaps`."""

from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from automq_broker.commands.common.kafka_client import Cluster
from automq_broker.commands.common.special_resources import read_resource
from automq_broker.contract.offset_gaps import PREFIX, Gaps, decode, may_have_gap
from automq_broker.kernel.errors import Refused


def all_gaps(cluster: Cluster, admin: Any, topic: str) -> defaultdict[int, Gaps]:
    """Return the gaps by partition. Raises Refused."""
    entries = read_resource(cluster, admin, PREFIX + topic)
    return defaultdict(tuple, {int(number): decode(text) for number, text in entries.items()})


def gaps_between(cluster: Cluster, admin: Any, topic: str, spans: Iterable[tuple[int, int]]) -> defaultdict[int, Gaps]:
    """Return the gaps by partition, if one of these (start, end) pairs may contain one and the broker can tell."""
    if any(may_have_gap(*each) for each in spans):
        with suppress(Refused):  # Kafka lacks the resource
            return all_gaps(cluster, admin, topic)
    return defaultdict(tuple)
