"""Reads the status of the tables from the brokers, for `automq tables status`."""

import contextlib
from collections.abc import Collection

from automq_broker.contract.tables import PartitionOffsets, TableStatus, is_enabled, table_status
from automq_broker.kernel.errors import Refused
from automq_broker.tables.errors import UnavailableError
from automq_broker.tables.worker.cluster import Cluster, Offsets, Published, Topic


def read_statuses(cluster: Cluster, names: Collection[str], now_ms: int) -> list[TableStatus]:
    """Return the status of the named topics, or of all that have a table. Raises Refused or UnavailableError."""
    _, topics = cluster.topics(names or None)
    published = cluster.published()
    found = []
    for name in sorted(names or topics):
        topic, last = topics.get(name), published.get(name, Published({}, None))
        status = None
        if topic is not None and (is_enabled(topic.configs) or last.report):
            status = table_status(name, topic.configs, last.report, _lag(cluster, topic, last.offsets), now_ms)
        if status is not None:
            found.append(status)
        elif names and topic is None:
            raise Refused(f"there is no topic {name!r}, or this user may not describe it and its configs")
        elif names:
            raise Refused(f"the topic {name!r} has no table; set automq.table.topic.enable=true on it")
    return found


def _lag(cluster: Cluster, topic: Topic, published: Offsets) -> int | None:
    with contextlib.suppress(UnavailableError):
        starts = cluster.start_offsets(topic.name, topic.leaders)
        ends = cluster.end_offsets(topic.name, topic.leaders, stable=True)
        gaps = cluster.skipped(topic.name, published, ends)
        return sum(PartitionOffsets(starts[n], ends[n], published.get(n), gaps.get(n, ())).lag for n in topic.leaders)
    return None
