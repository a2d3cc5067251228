"""Reads and describes a topic's removed records, with the user's Kafka login (`contract.removed_resource`)."""

import time
from typing import Any

from automq_broker.commands.common.kafka_client import Cluster
from automq_broker.commands.common.output import age_text, counted, size_text, time_text
from automq_broker.commands.common.special_resources import read_resource
from automq_broker.contract.removed_resource import PREFIX, RemovedRecords, parse


def removed_records(cluster: Cluster, admin: Any, name: str, since_ms: int = 0) -> RemovedRecords:
    """Return what can be brought back of the records that were removed from a time on. Raises Refused."""
    return parse(read_resource(cluster, admin, f"{PREFIX}{name}:{since_ms}").items())


def amount_text(removed: RemovedRecords) -> str:
    """Format how much was removed: `up to 5 records (1.2 KiB) in 2 partitions`."""
    where = counted(len(removed.partitions), "partition")
    return f"up to {counted(removed.records_max, 'record')} ({size_text(removed.size_bytes)}) in {where}"


def deadline_text(time_ms: int) -> str:
    """Format a time in the future, with the time that is left."""
    return f"{second_text(time_ms)} (in {age_text(time_ms - time.time() * 1000)})"


def second_text(time_ms: int) -> str:
    """Format a time without its milliseconds."""
    return time_text(time_ms // 1000 * 1000).replace(".000Z", "Z")
