"""Collects a running broker's metric samples, with one function per component.

Functions that visit every partition or offset run in steps, so their samples are not all from the same instant.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from itertools import chain, islice
from operator import attrgetter
from typing import Protocol

from automq_broker.admin import cluster_views
from automq_broker.admin.exposition import in_steps
from automq_broker.cluster.balance import Goal
from automq_broker.contract import metrics
from automq_broker.contract.metrics import Sample, Total
from automq_broker.contract.offset_gaps import Gaps, distance
from automq_broker.contract.restore import Hold
from automq_broker.controller.balancing.balancer import Balancer
from automq_broker.controller.balancing.recovery_times import RecoveryTimes
from automq_broker.controller.balancing.takeover_log import TakeoverLog
from automq_broker.controller.clock import ClusterClock
from automq_broker.controller.config import Role
from automq_broker.controller.node import MetadataNode
from automq_broker.engine.engine import Engine
from automq_broker.engine.produce.backpressure import WalBackpressure
from automq_broker.groups.lag import lag_of
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import Steps, mapped
from automq_broker.metadata import hidden, offset_gaps, points, restored, trash
from automq_broker.metadata.rows import NodeStatus, ResourceType
from automq_broker.metadata.state import State
from automq_broker.metadata.state_tables import StateTables

LAG_ROWS_MAX = 20_000
_GROUPS = "groups_"
_TRANSACTIONS = "transactions_"


class NetworkServer(Protocol):
    """The interface through which metrics collection reads the statistics of the Kafka socket server."""

    @property
    def in_flight_bytes(self) -> int:
        """Bytes held by requests in flight."""

    @property
    def in_flight_limit_bytes(self) -> int:
        """The limit of `in_flight_bytes`."""

    @property
    def waiting_for_memory(self) -> int:
        """The number of connections that are paused because of that limit."""

    @property
    def throttled(self) -> Mapping[str, tuple[int, float]]:
        """For each quota, how often clients were throttled, and for how many seconds in total."""


class Groups(Protocol):
    """The interface through which metrics collection reads the statistics and offsets of the group coordinators."""

    def committed_offsets(self) -> Iterator[tuple[str, str, int, int]]:
        """Yield (group, topic, partition, offset) for every committed offset. Groups may change between two items."""

    def statistics(self) -> dict[str, int]:
        """Return counts by name."""


class Transactions(Protocol):
    """The interface through which metrics collection reads the statistics of the transaction coordinators."""

    def statistics(self) -> dict[str, int]:
        """Return counts by name."""

    def oldest_ms(self) -> int | None:
        """Return the start time of the oldest transaction that has not ended on all its partitions."""


def network_samples(server: NetworkServer) -> Iterator[Sample]:
    """Yield the samples for request memory and throttling."""
    yield Sample(metrics.IN_FLIGHT_BYTES, server.in_flight_bytes)
    yield Sample(metrics.IN_FLIGHT_LIMIT, server.in_flight_limit_bytes)
    yield Sample(metrics.MEMORY_WAITERS, server.waiting_for_memory)
    for quota, (times, seconds) in server.throttled.items():
        yield Sample(metrics.THROTTLED, Total(times, seconds), (quota,))


def engine_samples(engine: Engine) -> Iterator[Sample]:
    """Yield the samples for the WAL, back-pressure, uploads, caches, reads and erasure."""
    yield from _wal(engine)
    yield from _backpressure(engine.admission)
    yield from _upload(engine)
    yield from _reads(engine)
    yield from _erasure(engine)


def _erasure(engine: Engine) -> Iterator[Sample]:
    yield Sample(metrics.ERASURE_REWRITTEN, engine.compactor.erasure_bytes_total)
    ages_ms = engine.object_eraser.oldest_age_ms(), engine.cleaner.oldest_ms(), engine.wal_eraser.oldest_ms()
    yield Sample(metrics.ERASURE_OLDEST_AGE, max(ages_ms) / 1000)
    yield Sample(metrics.ERASURE_DEADLINE, engine.object_eraser.deadline_ms / 1000)
    yield Sample(metrics.ORPHANS_HELD_BACK, engine.sweeper.held_back_bytes)


def _wal(engine: Engine) -> Iterator[Sample]:
    figures = engine.appender.statistics()
    yield Sample(metrics.WAL_CAPACITY, engine.admission.capacity_bytes)
    yield Sample(metrics.WAL_USED, engine.admission.used_bytes)
    yield Sample(metrics.WAL_WRITES, engine.appender.write_seconds.distribution())
    yield Sample(metrics.WAL_BATCHES, figures["batches"])
    yield Sample(metrics.WAL_BYTES, figures["bytes"])
    yield Sample(metrics.WAL_IN_FLIGHT, figures["in_flight_bytes"])


def _backpressure(admission: WalBackpressure) -> Iterator[Sample]:
    yield Sample(metrics.BACKPRESSURE, 2 if admission.is_full else int(admission.is_slowing))
    yield Sample(metrics.BACKPRESSURE_WAITING, admission.waiting)
    yield Sample(metrics.BACKPRESSURE_WAITED, admission.waited_total)
    yield Sample(metrics.BACKPRESSURE_TIMED_OUT, admission.timed_out_total)


def _upload(engine: Engine) -> Iterator[Sample]:
    uploader = engine.uploader
    yield Sample(metrics.UPLOAD_OBJECTS, uploader.writer.objects_total)
    yield Sample(metrics.UPLOAD_BYTES, uploader.writer.bytes_total)
    yield Sample(metrics.UPLOAD_ROUNDS, uploader.rounds_total)
    yield Sample(metrics.UPLOAD_ROUND_SECONDS, uploader.last_round_s)
    yield Sample(metrics.UPLOAD_LAG, uploader.waiting_bytes)


def _reads(engine: Engine) -> Iterator[Sample]:
    tail, blocks, reader = engine.cache.statistics(), engine.blocks.statistics(), engine.reader
    yield Sample(metrics.CACHE_LIMIT, tail.budget_bytes, ("tail",))
    yield Sample(metrics.CACHE_LIMIT, blocks.budget_bytes, ("block",))
    yield Sample(metrics.CACHE_USED, tail.used_bytes, ("tail",))
    yield Sample(metrics.CACHE_USED, blocks.used_bytes, ("block",))
    yield Sample(metrics.CACHE_EVICTED, tail.evicted_blocks, ("tail",))
    yield Sample(metrics.CACHE_EVICTED, blocks.evictions, ("block",))
    yield Sample(metrics.CACHE_HITS, blocks.hits)
    yield Sample(metrics.CACHE_MISSES, blocks.misses)
    yield Sample(metrics.READ_BYTES, reader.tail_bytes_total, ("tail",))
    yield Sample(metrics.READ_BYTES, reader.ring.bytes_total, ("ring",))
    yield Sample(metrics.READ_BYTES, engine.cold.bytes_total, ("bucket",))
    yield Sample(metrics.STORAGE_ERRORS, reader.storage_errors_total + engine.producers.errors_total)
    yield Sample(metrics.FETCH_WAITERS, engine.waiters.waiting)
    yield Sample(metrics.PARTITIONS, len(engine.open_partitions.by_stream))
    yield Sample(metrics.PRODUCERS_FORGOTTEN, engine.producer_budget.forgotten_total)


def control_samples(control: MetadataNode) -> Iterator[Sample]:
    """Yield the samples for the controller and the size of the metadata."""
    figures = control.statistics()
    yield Sample(metrics.CONTROLLER_ACTIVE, int(figures.role is Role.ACTIVE))
    yield Sample(metrics.CONTROLLER_EPOCH, figures.epoch)
    yield Sample(metrics.CONTROLLER_COMMITS, figures.commits)
    yield Sample(metrics.CONTROLLER_COMMANDS, figures.commands)
    yield Sample(metrics.CONTROLLER_RENEWALS, figures.renewals)
    yield Sample(metrics.CONTROLLER_SNAPSHOTS, figures.snapshots)
    yield Sample(metrics.CONTROLLER_UNKNOWN, figures.unknown_outcomes)
    yield Sample(metrics.CONTROLLER_COMMIT_SECONDS, figures.last_commit_s)
    yield Sample(metrics.CONTROLLER_WAITING, figures.waiting)
    yield Sample(metrics.CONTROLLER_COMMIT_DURATION, Total(figures.batches, figures.commit_s))
    yield Sample(metrics.CONTROLLER_BATCH, Total(figures.batches, figures.commands))
    controller = control.controller
    yield Sample(metrics.CONTROLLER_HOLDER, -1 if controller is None else controller.node_id)
    yield from _metadata(control.state)
    yield Sample(metrics.METADATA_OWN_RANGES, control.state.range_counts.get(control.identity.node_id, 0))
    yield Sample(metrics.METADATA_SEQ, figures.seq)
    yield Sample(metrics.METADATA_UNFOLDED, figures.bytes_since_snapshot)


def _metadata(state: State) -> Iterator[Sample]:
    yield Sample(metrics.TOPICS, len(state.topic_ids))
    yield Sample(metrics.METADATA_STREAMS, len(state.streams))
    yield Sample(metrics.METADATA_OBJECTS, len(state.objects))
    yield Sample(metrics.METADATA_RANGES, sum(state.range_counts.values()))
    statuses = Counter(node.status for node in state.nodes.values())
    for status in NodeStatus:
        yield Sample(metrics.BROKERS, statuses[status], (status.name,))


def clock_samples(clock: ClusterClock) -> list[Sample]:
    """Return by how much the local clock differs from the trusted time."""
    return [Sample(metrics.CLOCK_SKEW, clock.skew_ms / 1000)]


def trash_samples(engine: Engine) -> Steps[list[Sample]]:
    """Return the size of the trash, and how many topics its limits have pushed out."""
    entries = yield from trash.entries(engine.metadata.state)
    return [
        Sample(metrics.TRASH_TOPICS, len(entries)),
        Sample(metrics.TRASH_BYTES, sum(map(attrgetter("size_bytes"), entries))),
        Sample(metrics.TRASH_PURGED_EARLY, engine.trash_purger.purged_early_total),
    ]


def hold_samples(state: State, now_ms: int) -> Steps[list[Sample]]:
    """Return the age of the cluster's retention hold, and of the oldest hold of a topic."""
    oldest_ms = now_ms
    for name in list(state.topic_ids):
        if (since_ms := trash.held_since_ms(state.configs(ResourceType.TOPIC, name))) is not None:
            oldest_ms = min(oldest_ms, since_ms)
        yield 2
    since = {"cluster": restored.held_since_ms(state).get(Hold.RETENTION, now_ms), "topic": oldest_ms}
    return [Sample(metrics.HOLD_AGE, max(0, now_ms - each) / 1000, (scope,)) for scope, each in since.items()]


def point_samples(state: State, now_ms: int) -> Steps[list[Sample]]:
    """Return the number of restore points, the bytes that only they keep, and the newest point's age if there is one."""
    pinned, present = (yield from points.pinned_bytes(state)), points.confirmed(state)
    return [
        Sample(metrics.RESTORE_POINTS, len(present)),
        Sample(metrics.RESTORE_POINT_PINNED, pinned.total),
        *(Sample(metrics.RESTORE_POINT_AGE, max(0, now_ms - newest.created_ms) / 1000) for newest in present[-1:]),
    ]


def move_samples(engine: Engine) -> Iterator[Sample]:
    """Yield the samples for partitions that are moving to other brokers."""
    yield Sample(metrics.MOVES_WAITING, len(engine.open_partitions.unwanted))
    yield Sample(metrics.MOVES_CLOSED, engine.closer.closed_total)
    yield Sample(metrics.MOVES_WAVES, engine.closer.waves_total)


def balancer_samples(balancer: Balancer) -> Iterator[Sample]:
    """Yield the balancer's activity, and the goals that its last run could not meet."""
    yield Sample(metrics.CONTROLLER_SESSIONS, balancer.sessions)
    yield Sample(metrics.BALANCER_LOOKS, balancer.looks_total)
    yield Sample(metrics.BALANCER_UNDER_WAY, balancer.under_way)
    stuck = {each.subject for each in balancer.latest.refusals if each.kind == "stuck"} if balancer.latest else set()
    for goal in Goal:
        yield Sample(metrics.BALANCER_MOVES, balancer.moves_total[goal], (goal,))
        yield Sample(metrics.BALANCER_UNEVEN, int(goal in stuck), (goal,))


def recovery_samples(recoveries: RecoveryTimes, state: State) -> Iterator[Sample]:
    """Yield the duration of each finished recovery stage, and the brokers that are in a stage now."""
    for stage, spent in recoveries.ended.items():
        yield Sample(metrics.RECOVERY_STAGES, Total(spent.times, spent.seconds), (stage.name,))
    under_way = recoveries.under_way()
    for node_id, stage, seconds in under_way:
        yield Sample(metrics.RECOVERY_AGE, seconds, (str(node_id), stage.name))
    if any(stage is NodeStatus.RESCUING for _, stage, _ in under_way):
        for each in cluster_views.recoveries(state).recoveries:
            yield Sample(metrics.RECOVERY_LEFT, each.partitions_left, (str(each.node_id),))


def takeover_samples(takeovers: TakeoverLog) -> Iterator[Sample]:
    """Yield the number of takeovers that this broker has granted."""
    for recipient, count in takeovers.granted.items():
        yield Sample(metrics.TAKEOVERS_GRANTED, count, (recipient,))


def end_samples(ends: Collection[tuple[str, int, int]]) -> Iterator[Sample]:
    """Yield the end offset of each partition served here, from which the lag of any group can be computed.

    `ends` holds (topic, partition, high watermark). Rows beyond LAG_ROWS_MAX are omitted and counted.
    """
    for topic, partition, end in islice(ends, LAG_ROWS_MAX):
        yield Sample(metrics.PARTITION_END, end, (topic, str(partition)))
    yield Sample(metrics.PARTITION_END_OMITTED, max(0, len(ends) - LAG_ROWS_MAX))


def partition_samples(engine: Engine) -> Steps[list[Sample]]:
    """Return the number of producers, and the end offsets, of the partitions that this broker serves."""
    partitions = engine.open_partitions
    producers = yield from mapped(lambda each: len(each.log.producers), list(partitions.by_stream.values()), 1)
    named = list(chain.from_iterable(map(dict.values, partitions.by_topic.values())))
    ends = yield from mapped(lambda each: (each.topic, each.index, each.log.high_watermark), named, 1)
    return [Sample(metrics.PRODUCERS, sum(producers)), *(yield from in_steps(end_samples(ends)))]


def group_samples(groups: Groups, end_of: Callable[[str, int], int | None], state: StateTables) -> Iterator[Sample]:
    """Yield group counts by state, and each group's offset and lag per partition.

    `end_of` returns a partition's high watermark, or None if another broker serves it; the lag is then unknown here.
    Rows beyond LAG_ROWS_MAX are omitted and counted, so that clients cannot make a scrape grow without limit.
    """
    figures = groups.statistics()
    for name, count in figures.items():
        if name.startswith(_GROUPS):
            yield Sample(metrics.GROUPS, count, (name.removeprefix(_GROUPS),))
    for name in ("active", "loading", "failed"):
        yield Sample(metrics.GROUP_PARTITIONS, figures.get(f"shards_{name}", 0), (name,))
    yield Sample(metrics.GROUP_MEMBERS, figures.get("members", 0))
    for group, topic, partition, offset in islice(groups.committed_offsets(), LAG_ROWS_MAX):
        labels = (group, topic, str(partition))
        yield Sample(metrics.GROUP_OFFSET, offset, labels)
        gaps = offset_gaps.of_partition(state, topic, partition)
        start = _start_offset(state, topic, partition)
        adjusted = max(offset, start)
        adjusted += _skipped_in_bucket(state, topic, partition, gaps, adjusted) if gaps else 0
        if adjusted != offset >= 0:
            yield Sample(metrics.GROUP_ADJUSTED_OFFSET, adjusted, labels)
        lag = lag_of(offset if offset >= 0 else None, start, end_of(topic, partition), gaps)
        if lag.records is not None:
            yield Sample(metrics.GROUP_LAG, lag.records, labels)
    yield Sample(metrics.GROUP_LAG_OMITTED, max(0, figures.get("offsets", 0) - LAG_ROWS_MAX))


def _start_offset(state: StateTables, topic: str, partition: int) -> int:
    streams = state.stored_topics[state.topic_ids[topic]].streams if topic in state.topic_ids else ()
    return hidden.visible_start(state, streams[partition]) if 0 <= partition < len(streams) else 0


def _skipped_in_bucket(state: StateTables, topic: str, partition: int, gaps: Gaps, offset: int) -> int:
    """Return the offsets of gaps from `offset` to the committed end. A leader uploads a gap as soon as it has covered it."""
    end = max(offset, state.streams[state.stored_topics[state.topic_ids[topic]].streams[partition]].committed_end)
    return end - offset - distance(gaps, offset, end)


def transaction_samples(transactions: Transactions, now_ms: int) -> Iterator[Sample]:
    """Yield counts of transactional ids by state, unconfirmed markers, and the age of the oldest transaction."""
    figures = transactions.statistics()
    for name, count in figures.items():
        if name.startswith(_TRANSACTIONS):
            yield Sample(metrics.TRANSACTIONS, count, (name.removeprefix(_TRANSACTIONS),))
    for state in ("active", "loading", "failed"):
        yield Sample(metrics.TRANSACTION_PARTITIONS, figures.get(f"shards_{state}", 0), (state,))
    yield Sample(metrics.TRANSACTION_MARKERS, figures["markers_unconfirmed"])
    oldest_ms = transactions.oldest_ms()
    yield Sample(metrics.TRANSACTION_AGE, 0 if oldest_ms is None else max(0, now_ms - oldest_ms) / 1000)


def stable_offset_samples(engine: Engine, now_ms: int) -> Steps[list[Sample]]:
    """Return how long a last stable offset has been held back.

    Partitions report it, because no coordinator knows a hanging transaction.
    """
    oldest_ms = now_ms
    for partition in list(engine.open_partitions.by_stream.values()):
        if partition.is_open and (since_ms := partition.log.producers.transactions.unstable_since_ms) is not None:
            oldest_ms = min(oldest_ms, since_ms)
        yield 1
    return [Sample(metrics.STABLE_OFFSET_HELD, (now_ms - oldest_ms) / 1000)]


def end_of_partitions(engine: Engine) -> Callable[[str, int], int | None]:
    """Return a function that looks up the high watermarks of the partitions that this broker serves."""

    def end_of(topic: str, partition: int) -> int | None:
        if engine.open_partitions.named(topic, partition) is None:
            return None
        try:
            return engine.partition(topic, partition).log.high_watermark
        except ClientFault:
            return None

    return end_of
