"""Collects the metric samples of share groups."""

from collections.abc import Iterator
from itertools import islice

from automq_broker.admin.broker_samples import LAG_ROWS_MAX
from automq_broker.contract import metrics
from automq_broker.contract.metrics import Sample
from automq_broker.handlers.context import ShareServices
from automq_broker.metadata import offset_gaps

_EVENTS = (
    "delivered",
    "accept",
    "release",
    "reject",
    "renew",
    "gap",
    "lock_expired",
    "delivery_limit",
    "dead_letter",
    "dead_letter_dropped",
)


def share_samples(shares: ShareServices) -> Iterator[Sample]:
    """Yield sessions, locks and lag from the partition leaders, and start offsets from the share coordinators.

    State may change between two samples.
    """
    sessions = shares.sessions
    yield Sample(metrics.SHARE_SESSIONS, sessions.count)
    for event in _EVENTS:
        yield Sample(metrics.SHARE_RECORDS, sessions.around.outcomes[event], (event,))
    loaded = [(leader, leader.state) for leader in sessions.leaders() if leader.state is not None]
    locks = 0
    for row, (leader, state) in enumerate(loaded):
        locks += sum(run.end - run.first for run in state.acquired())
        if row < LAG_ROWS_MAX:
            partition = leader.partition
            gaps = offset_gaps.of_stream(sessions.around.metadata.state, partition.stream_id)
            labels = (leader.group_id, partition.topic, str(partition.index))
            yield Sample(metrics.SHARE_LAG, state.snapshot().lag(partition.log.high_watermark, gaps), labels)
    yield Sample(metrics.SHARE_LOCKS, locks)
    for group_id, topic, index, offset in islice(shares.coordinators.start_offsets(), LAG_ROWS_MAX):
        yield Sample(metrics.SHARE_START_OFFSET, offset, (group_id, topic, str(index)))
    figures = shares.coordinators.runtime.statistics()
    for name in ("active", "loading", "failed"):
        yield Sample(metrics.SHARE_STATE_PARTITIONS, figures.get(f"shards_{name}", 0), (name,))
