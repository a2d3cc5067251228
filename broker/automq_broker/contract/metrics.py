"""The name, type, labels and description of every broker metric. Dashboards and the operator depend on them.

docs/reference/metrics.md is generated from this module. Components produce Samples only when /metrics is scraped, so
counting on the hot path is one integer addition. Every name without a leading underscore is public.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import NamedTuple


class Kind(StrEnum):
    """A Prometheus metric type."""

    COUNTER = "counter"
    """Only increases, starting from 0 when the process starts."""

    GAUGE = "gauge"
    """A current value."""

    HISTOGRAM = "histogram"
    """A Distribution of observations."""

    SUMMARY = "summary"
    """A count and a sum, as a Total. The ratio of their rates is the average."""


@dataclass(frozen=True, slots=True)
class Metric:
    """The name, Prometheus type, description and label names of one broker metric.

    Metrics use base units only: seconds and bytes.
    """

    name: str
    kind: Kind
    meaning: str
    labels: tuple[str, ...] = ()


class Total(NamedTuple):
    """The value of a summary metric: the number of observations and their sum."""

    times: float
    sum: float


class Distribution(NamedTuple):
    """A snapshot of a histogram: the count in each bucket (the last is above all bounds) and the sum."""

    bounds: Sequence[float]
    counts: Sequence[int]
    sum: float


class Sample(NamedTuple):
    """One value of a metric, with label values in the order of the metric's labels."""

    metric: Metric
    value: float | Total | Distribution
    labels: tuple[str, ...] = ()


def _counter(name: str, meaning: str, *labels: str) -> Metric:
    return Metric(name, Kind.COUNTER, meaning, labels)


def _gauge(name: str, meaning: str, *labels: str) -> Metric:
    return Metric(name, Kind.GAUGE, meaning, labels)


# --- process and event loop
BUILD_INFO = _gauge("automq_build_info", "Always 1. The label holds the version.", "version")
READY = _gauge("automq_ready", "1 while /readyz returns 200.")
LOOP_DELAY = Metric(
    "automq_loop_delay_seconds",
    Kind.HISTOGRAM,
    "Delay with which the event loop runs a timer, which is its queueing delay.",
)
LOOP_WAIT = _counter(
    "automq_loop_wait_seconds_total", "Sampled waits of a ready request. Causes: work, scheduler, gil.", "cause"
)
LOOP_WAIT_SAMPLES = _counter("automq_loop_wait_samples_total", "Samples of those waits.")
LOOP_WAIT_PAGE_FAULTS = _counter(
    "automq_loop_wait_page_faults_total", "The event loop's page faults during those waits."
)
UTILISATION = _counter(
    "automq_utilisation_seconds_total",
    "The rate is a resource's utilisation, 1 at its limit. Resources: processing, and wal if s3.wal.bandwidth is set.",
    "resource",
)
PROCESSING, WAL = "processing", "wal"
"""Values of the `resource` label."""
CPU_SHARE = _counter(
    "automq_cpu_share_seconds_total",
    "The rate is the fraction used of the broker's available CPU: one core for the event loop, or its CPU limit.",
)
NODE_CPU_WAIT = _counter(
    "automq_node_cpu_wait_seconds_total",
    "The time that the event loop waited because the node's CPUs ran other threads. It does not count as utilisation.",
)

# --- requests and connections
REQUESTS = _counter("automq_requests_total", "Completed requests.", "api")
REQUEST_ERRORS = _counter(
    "automq_request_errors_total", "Requests that caused their connection to be closed, by reason.", "api", "reason"
)
REQUEST_DURATION = Metric(
    "automq_request_duration_seconds",
    Kind.HISTOGRAM,
    "Time from reading a request's last byte to writing its response. Fetch, JoinGroup and SyncGroup include waiting.",
    ("api",),
)
REQUEST_BYTES = _counter("automq_request_bytes_total", "Bytes of completed requests.", "api")
RESPONSE_BYTES = _counter("automq_response_bytes_total", "Bytes of responses.", "api")
NETWORK_BYTES = _counter(
    "automq_network_bytes_total",
    "Bytes of requests (direction in) and responses (direction out) of all APIs.",
    "direction",
)
CONNECTIONS = _gauge("automq_connections", "Open client connections.", "listener")
CONNECTIONS_OPENED = _counter("automq_connections_opened_total", "Connections accepted.", "listener")
CONNECTIONS_CLOSED = _counter("automq_connections_closed_total", "Connections closed, by reason.", "listener", "reason")
CONNECTIONS_REFUSED = _counter(
    "automq_connections_refused_total",
    "Connections refused because of a limit or a failed handshake.",
    "listener",
    "reason",
)
THROTTLED = Metric(
    "automq_throttled_seconds",
    Kind.SUMMARY,
    "Number and duration of client throttles, by Kafka's quota name.",
    ("quota",),
)
INTER_BROKER_SECRETS = _gauge(
    "automq_inter_broker_secrets", "Inter-broker secrets that this broker accepts: 1, or 2 during a rotation."
)
IN_FLIGHT_BYTES = _gauge("automq_in_flight_bytes", "Memory held by requests in flight.")
IN_FLIGHT_LIMIT = _gauge(
    "automq_in_flight_limit_bytes", "Limit of the memory for requests in flight (queued.max.request.bytes)."
)
MEMORY_WAITERS = _gauge(
    "automq_connections_waiting_for_memory", "Connections that are paused because of queued.max.request.bytes."
)

# --- write-ahead log and back-pressure
WAL_CAPACITY = _gauge("automq_wal_capacity_bytes", "Capacity of the WAL.")
WAL_USED = _gauge("automq_wal_used_bytes", "WAL space that is not free for new records.")
WAL_WRITES = Metric("automq_wal_write_seconds", Kind.HISTOGRAM, "Time from submitting a WAL write until it is durable.")
WAL_BATCHES = _counter(
    "automq_wal_batches_total",
    "Record batches written durably to the WAL. Divided by writes, this is the group commit size.",
)
WAL_BYTES = _counter("automq_wal_bytes_total", "Bytes of record batches written durably to the WAL.")
WAL_IN_FLIGHT = _gauge("automq_wal_in_flight_bytes", "Bytes submitted to the WAL device that are not durable yet.")
BACKPRESSURE = _gauge(
    "automq_backpressure_state",
    "0: none. 1: producers are throttled because the WAL is filling. 2: only internal topics may write.",
)
BACKPRESSURE_WAITING = _gauge("automq_backpressure_waiting", "Produced batches that are waiting for WAL space.")
BACKPRESSURE_WAITED = _counter("automq_backpressure_waited_total", "Batches that had to wait for WAL space.")
BACKPRESSURE_TIMED_OUT = _counter(
    "automq_backpressure_timed_out_total", "Batches that failed with REQUEST_TIMED_OUT while waiting for WAL space."
)

# --- second copies
COPY_PARTITIONS = _gauge("automq_copy_partitions", "Partitions that this broker leads, and copies to its follower.")
COPY_FOLLOWER = _gauge("automq_copy_follower", "Broker id of this broker's follower, or -1.")
COPY_PROTECTION = _gauge(
    "automq_copy_protection",
    "Which loss this broker's copied partitions survive. 0: none, as it has no follower. 1: a broker's. 2: a zone's.",
)
COPY_PROTECTION_WANTED = _gauge(
    "automq_copy_protection_wanted",
    "What automq_copy_protection should be. 0 without copied partitions. 2 if one of them is regional, or if the "
    "cluster has a broker in another zone, even a failed one. Otherwise 1.",
)
TOPIC_COPIES = _gauge(
    "automq_topic_copies",
    "Copies of a copied topic's newest records, 1 or 2, in the partitions that this broker leads. Limited to 1000 topics.",
    "topic",
)
TOPIC_COPIES_OMITTED = _gauge(
    "automq_topic_copies_omitted", "Series of automq_topic_copies omitted because there are too many."
)
COPY_SENT = _counter("automq_copy_sent_bytes_total", "Bytes of batches sent to followers, including repeats.")
COPY_CONFIRMATIONS = Metric(
    "automq_copy_confirmation_seconds",
    Kind.HISTOGRAM,
    "Time from submitting a WAL write until both the WAL and the follower have its copied batches.",
)
COPY_WAITING = _gauge("automq_copy_waiting_bytes", "Bytes of copied batches that wait for the WAL or the follower.")
COPY_REFUSED = _counter(
    "automq_copy_refused_total", "Batches refused with NOT_ENOUGH_REPLICAS, because they could not get their copy."
)
COPY_FOLLOWER_CHANGES = _counter(
    "automq_copy_follower_changes_total", "Times that this broker chose a follower, or to go on without one."
)
COPY_HELD = _gauge(
    "automq_copy_held_bytes", "Bytes that this broker holds as a follower, by place: memory or spilled.", "place"
)
COPY_TAKEOVERS = _counter(
    "automq_copy_takeovers_total", "Times that this broker took over a leader's partitions from its copy."
)

# --- upload, caches, bucket
UPLOAD_OBJECTS = _counter("automq_upload_objects_total", "Objects uploaded from the WAL.")
UPLOAD_BYTES = _counter("automq_upload_bytes_total", "Bytes of objects uploaded from the WAL.")
UPLOAD_ROUNDS = _counter("automq_upload_rounds_total", "Upload rounds.")
UPLOAD_ROUND_SECONDS = _gauge("automq_upload_last_round_seconds", "Duration of the last upload round.")
UPLOAD_LAG = _gauge("automq_upload_lag_bytes", "Durable bytes that are not committed to the bucket yet.")
CACHE_LIMIT = _gauge("automq_cache_limit_bytes", "Size limit of a cache: tail (newest records) or block.", "cache")
CACHE_USED = _gauge("automq_cache_used_bytes", "Bytes in a cache.", "cache")
CACHE_HITS = _counter("automq_cache_hits_total", "Blocks found in the block cache.")
CACHE_MISSES = _counter("automq_cache_misses_total", "Blocks that had to be read from the bucket.")
CACHE_EVICTED = _counter("automq_cache_evicted_total", "Blocks evicted from a cache.", "cache")
READ_BYTES = _counter(
    "automq_read_bytes_total", "Bytes read for consumers, by source: tail (cache), ring (WAL) or bucket.", "source"
)
STORAGE_ERRORS = _counter(
    "automq_storage_errors_total",
    "Reads that failed with KAFKA_STORAGE_ERROR, plus logged losses of producer state. Alert if above 0.",
)
ORPHANS_HELD_BACK = _gauge(
    "automq_orphans_held_back_bytes", "Size of the orphaned objects that wait for `automq cluster sweep-orphans`."
)
BUCKET_REQUESTS = _counter(
    "automq_bucket_requests_total",
    "Bucket requests by kind. The result is ok or the name of the error.",
    "kind",
    "result",
)
BILLED_AS_PUT, BILLED_AS_GET = ("put", "put_if_match", "compose", "list"), ("get", "head")
"""Values of the `kind` label by price class. Deletes are free."""
BUCKET_DURATION = Metric(
    "automq_bucket_request_duration_seconds", Kind.HISTOGRAM, "Duration of successful bucket requests.", ("kind",)
)
BUCKET_BYTES = _counter(
    "automq_bucket_bytes_total",
    "Bytes read from (direction in) and written to (out) the bucket, including an S3 WAL.",
    "direction",
)
BUCKET_TROUBLE = _gauge(
    "automq_bucket_trouble", "1 while the bucket denies requests or does not respond. Alert if it persists."
)
WAL_DENIED = _gauge("automq_wal_denied", "1 while the bucket of an S3 WAL denies writes.")

# --- metadata and partitions
CONTROLLER_ACTIVE = _gauge("automq_controller_active", "1 if this process is the active controller.")
CONTROLLER_EPOCH = _gauge("automq_controller_epoch", "The controller's epoch.")
CONTROLLER_COMMITS = _counter(
    "automq_controller_commits_total", "Commits to the head object that changed the metadata."
)
CONTROLLER_COMMANDS = _counter("automq_controller_commands_total", "Commands in metadata commits.")
CONTROLLER_RENEWALS = _counter(
    "automq_controller_renewals_total", "Commits that only renewed the controller's leadership."
)
CONTROLLER_SNAPSHOTS = _counter("automq_controller_snapshots_total", "Metadata snapshots written.")
CONTROLLER_UNKNOWN = _counter(
    "automq_controller_unknown_outcomes_total", "Conditional writes whose outcome had to be read back."
)
CONTROLLER_COMMIT_SECONDS = _gauge("automq_controller_last_commit_seconds", "Duration of the last metadata commit.")
CONTROLLER_WAITING = _gauge(
    "automq_controller_waiting", "Commands that are in the current metadata commit or queued behind it."
)
CONTROLLER_COMMIT_DURATION = Metric(
    "automq_controller_commit_seconds",
    Kind.SUMMARY,
    "Time from deciding the first command of a batch to its confirmed commit.",
)
CONTROLLER_BATCH = Metric("automq_controller_batch_commands", Kind.SUMMARY, "Number of commands per metadata commit.")
CONTROLLER_HOLDER = _gauge(
    "automq_controller_holder", "Broker id of the active controller as this broker knows it, or -1."
)
CONTROLLER_SESSIONS = _gauge(
    "automq_controller_sessions", "Active brokers whose heartbeats this controller tracks. 0 on other brokers."
)
BROKERS = _gauge(
    "automq_brokers", "Brokers in the cluster, by status. Alert if FENCED or RESCUING is above 0.", "status"
)
METADATA_SEQ = _gauge(
    "automq_metadata_seq", "Sequence number of the latest metadata commit that this broker has applied."
)
METADATA_STREAMS = _gauge("automq_metadata_streams", "Streams in the metadata, one for each partition.")
METADATA_OBJECTS = _gauge("automq_metadata_objects", "Live objects in the metadata.")
METADATA_RANGES = _gauge(
    "automq_metadata_ranges",
    "Ranges: the parts of partitions in live objects. Each takes 80 bytes of memory on every broker.",
)
METADATA_OWN_RANGES = _gauge(
    "automq_metadata_own_ranges", "Ranges in objects that this broker wrote. Its object compaction merges them."
)
METADATA_UNFOLDED = _gauge(
    "automq_metadata_bytes_since_snapshot",
    "Bytes of commits that a starting broker must read after the newest snapshot.",
)
TOPICS = _gauge("automq_topics", "Topics of the cluster.")
CLOCK_SKEW = _gauge(
    "automq_clock_skew_seconds", "Local clock minus the cluster's time; 0 within a minute. Deletions wait that long."
)
TRASH_TOPICS = _gauge("automq_trash_topics", "Deleted topics that can still be restored.")
TRASH_BYTES = _gauge("automq_trash_bytes", "Size in the bucket of the topics in the trash.")
TRASH_PURGED_EARLY = _counter(
    "automq_trash_purged_early_total",
    "Topics that this broker purged before their deadline, because the trash was full.",
)
HOLD_AGE = _gauge(
    "automq_retention_hold_age_seconds", "Age of the oldest hold of the cluster or a topic, or 0.", "scope"
)
RESTORE_POINTS = _gauge("automq_restore_points", "Restore points of the cluster.")
RESTORE_POINT_AGE = _gauge("automq_restore_point_age_seconds", "Age of the newest restore point. Absent without one.")
RESTORE_POINT_PINNED = _gauge("automq_restore_point_pinned_bytes", "Size of the objects that only restore points keep.")
PARTITIONS = _gauge("automq_partitions_open", "Partitions that this broker serves.")
PARTITION_END = _gauge(
    "automq_partition_end_offset", "High watermark of a partition that this broker serves.", "topic", "partition"
)
PARTITION_END_OMITTED = _gauge(
    "automq_partition_end_omitted", "Series of automq_partition_end_offset omitted because there are too many."
)
PRODUCERS = _gauge(
    "automq_remembered_producers",
    "Idempotent producers with state, counted once per partition. Each takes about 450 bytes.",
)
PRODUCERS_FORGOTTEN = _counter(
    "automq_forgotten_producers_total",
    "Producer states evicted early, because of automq.producer.state.memory.size or the limit of 20 000 per partition.",
)
FETCH_WAITERS = _gauge(
    "automq_fetch_waited_partitions", "Partitions on which a Fetch request is waiting for new records."
)

# --- log compaction
CLEANER_PASSES = Metric("automq_cleaner_pass_seconds", Kind.SUMMARY, "Number and duration of log cleaner passes.")
CLEANER_BYTES = _counter("automq_cleaner_bytes_total", "Bytes of dirty log that the cleaner has processed.")
CLEANER_DELAY = _gauge(
    "automq_cleaner_max_delay_seconds",
    "Longest time that a partition has been due for compaction without a finished pass.",
)
CLEANER_UNCLEANABLE = _gauge(
    "automq_cleaner_uncleanable_partitions",
    "Partitions whose last compaction pass failed. The broker's logs name them.",
)
CLEANER_OFFSET = _gauge(
    "automq_cleaner_first_dirty_offset",
    "Offset below which a partition is compacted. Limited to the broker's 5000 partitions with the most dirty bytes.",
    "topic",
    "partition",
)
CLEANER_DIRTY = _gauge(
    "automq_cleaner_dirty_bytes",
    "Bytes above the first dirty offset that are old enough to be compacted.",
    "topic",
    "partition",
)

# --- erasure
ERASURE_REWRITTEN = _counter(
    "automq_erasure_rewritten_bytes_total", "Bytes of objects that were written only to remove deleted records."
)
ERASURE_OLDEST_AGE = _gauge(
    "automq_erasure_oldest_age_seconds",
    "Upper bound for the time since the oldest deletion whose records this broker has not erased yet, or 0.",
)
ERASURE_DEADLINE = _gauge("automq_erasure_deadline_seconds", "The effective automq.erasure.deadline.ms.")

# --- moves and balance
MOVES_WAITING = _gauge("automq_moves_waiting", "Partitions open on this broker that are assigned to another.")
MOVES_CLOSED = _counter("automq_moves_closed_total", "Partitions that this broker closed for a move.")
MOVES_WAVES = _counter(
    "automq_moves_waves_total",
    "Rounds in which this broker closed partitions for moves, with shared uploads and commits.",
)
BALANCER_LOOKS = _counter("automq_balancer_looks_total", "Balancer runs on this broker while it was the controller.")
BALANCER_MOVES = _counter("automq_balancer_moves_total", "Partitions that the balancer moved, by goal.", "goal")
BALANCER_UNDER_WAY = _gauge("automq_balancer_under_way", "Moves of the balancer's last batch that have not finished.")
BALANCER_UNEVEN = _gauge(
    "automq_balancer_uneven",
    "1 for a goal that the last balancer run could not meet. /v1/decisions gives the reason.",
    "goal",
)

# --- usage
TOPIC_BYTES = _counter(
    "automq_topic_bytes_total",
    "Record bytes of 100 busy topics, and of (other). Directions: produce, fetch.",
    "direction",
    "topic",
)
PREFIX_BYTES = _counter("automq_prefix_bytes_total", "Record bytes by topic prefix.", "direction", "prefix")
USER_BYTES = _counter("automq_user_bytes_total", "Record bytes by principal.", "direction", "user")
TOPIC_STORED = _gauge("automq_topic_stored_bytes", "The cluster's storage by topic.", "topic")
PREFIX_STORED = _gauge("automq_prefix_stored_bytes", "The cluster's storage by prefix.", "prefix")
USER_STORED = _gauge("automq_user_stored_bytes", "The cluster's storage by principal.", "user")
TOPIC_COST = _gauge("automq_topic_monthly_cost_dollars", "Estimated cost by topic.", "topic")
PREFIX_COST = _gauge("automq_prefix_monthly_cost_dollars", "Estimated cost by prefix.", "prefix")
USER_COST = _gauge("automq_user_monthly_cost_dollars", "Estimated cost by principal.", "user")

# --- traffic between zones
ZONE_BYTES = _counter(
    "automq_zone_bytes_total",
    "Record bytes exchanged with clients, if broker.rack is set. Directions: produce, fetch. "
    "Routes: same_zone, cross_zone, relayed, unknown_zone.",
    "direction",
    "route",
)
CROSS_ZONE_TOPIC_RATE = _gauge(
    "automq_cross_zone_topic_bytes_per_second",
    "Record bytes that crossed zones in the last one to two minutes, for the 20 highest rates.",
    "direction",
    "topic",
)
CROSS_ZONE_CLIENT_RATE = _gauge(
    "automq_cross_zone_client_bytes_per_second",
    "Record bytes that crossed zones in the last one to two minutes, for the 20 highest rates.",
    "direction",
    "client_id",
    "client_zone",
)

# --- recoveries
RECOVERY_STAGES = Metric(
    "automq_recovery_stage_seconds",
    Kind.SUMMARY,
    "Time that brokers were out of service, by stage: FENCED (no heartbeats), RESCUING (an adopter recovers "
    "the WAL) or RECOVERING (replaying the WAL, also on a normal start). Counts stages that ended since this "
    "process started.",
    ("stage",),
)
RECOVERY_AGE = _gauge(
    "automq_recovery_stage_age_seconds",
    "Time that a broker has spent in its current recovery stage.",
    "broker",
    "stage",
)
RECOVERY_LEFT = _gauge(
    "automq_recovery_partitions_left", "Partitions still open on a dead broker whose WAL is being recovered.", "broker"
)
TAKEOVERS_GRANTED = _counter(
    "automq_takeovers_granted_total",
    "Takeovers that this broker granted while it was the controller, by recipient: survivor or adopter.",
    "recipient",
)

# --- consumer groups
GROUPS = _gauge("automq_groups", "Consumer groups that this broker coordinates, by state.", "state")
GROUP_PARTITIONS = _gauge(
    "automq_group_partitions",
    "Partitions of __consumer_offsets that this broker leads, by state. Only active ones serve their groups.",
    "state",
)
GROUP_MEMBERS = _gauge("automq_group_members", "Members of the groups that this broker coordinates.")
GROUP_OFFSET = _gauge(
    "automq_group_committed_offset", "Offset committed by a consumer group.", "group", "topic", "partition"
)
GROUP_ADJUSTED_OFFSET = _gauge(
    "automq_group_adjusted_offset",
    "The committed offset plus any deleted records and offset gaps after it. Use it instead to compute the lag.",
    "group",
    "topic",
    "partition",
)
GROUP_LAG = _gauge(
    "automq_group_lag_records",
    "Records between the committed offset and the high watermark, if the coordinator also leads the "
    "partition. Otherwise subtract the committed offset from the leader's automq_partition_end_offset. "
    "Absent without a commit, or with one beyond the end.",
    "group",
    "topic",
    "partition",
)
GROUP_LAG_OMITTED = _gauge(
    "automq_group_lag_omitted", "Series of committed offsets and lag omitted because there are too many."
)

# --- share groups
SHARE_SESSIONS = _gauge("automq_share_sessions", "Share consumers that fetch from this broker.")
SHARE_RECORDS = _counter(
    "automq_share_records_total",
    "Share group records by event: delivered; acknowledged with accept, release, reject, renew or as a gap; "
    "lock_expired; archived at the delivery_limit; dead_letter written; dead_letter_dropped, because the dead-letter "
    "topic is missing or refuses it.",
    "event",
)
SHARE_LOCKS = _gauge("automq_share_acquired_records", "Records that share consumers hold locks on.")
SHARE_LAG = _gauge(
    "automq_share_lag_records",
    "Records that a share group has not finished. Reported by the partition's leader while a member fetches from it.",
    "group",
    "topic",
    "partition",
)
SHARE_START_OFFSET = _gauge(
    "automq_share_start_offset",
    "Oldest offset that a share group has not finished. Reported by its share coordinator, also without members.",
    "group",
    "topic",
    "partition",
)
SHARE_STATE_PARTITIONS = _gauge(
    "automq_share_state_partitions",
    "Partitions of __share_group_state that this broker leads, by state. Only active ones store acknowledgements.",
    "state",
)

# --- transactions
TRANSACTIONS = _gauge(
    "automq_transactions",
    "Transactional ids that this broker coordinates, by the state of their last transaction.",
    "state",
)
TRANSACTION_PARTITIONS = _gauge(
    "automq_transaction_partitions",
    "Partitions of __transaction_state that this broker leads, by state. Only active ones serve their "
    "transactional ids.",
    "state",
)
TRANSACTION_MARKERS = _gauge(
    "automq_transaction_markers_unconfirmed", "Partitions that have not yet confirmed a transaction marker."
)
STABLE_OFFSET_HELD = _gauge(
    "automq_last_stable_offset_held_seconds",
    "Age of the oldest transaction, hanging or not, that holds back the last stable offset of a partition on "
    "this broker.",
)
TRANSACTION_AGE = _gauge(
    "automq_transaction_oldest_seconds",
    "Age of the oldest transaction that is open or completing. read_committed consumers wait for it.",
)

# --- the schema registry: the leader of `_schemas` reports the sizes
SCHEMA_REGISTRY_LEADER = _gauge("automq_schema_registry_leader", "1 if this broker leads `_schemas` and has loaded it.")
SCHEMA_REGISTRY_BLOCKED = _gauge(
    "automq_schema_registry_blocked", "1 if the registry refuses to start or cannot load. The log has the reason."
)
SCHEMA_REGISTRY_SUBJECTS = _gauge("automq_schema_registry_subjects", "Subjects, including soft-deleted ones.")
SCHEMA_REGISTRY_VERSIONS = _gauge("automq_schema_registry_versions", "Versions, including soft-deleted ones.")

# --- links: the active controller reports the gauges, and each broker counts its own work
LINK_TOPICS = _gauge("automq_link_topics", "Topics of a link, by state.", "link", "state")
LINK_FAILED_TOPICS = _gauge("automq_link_failed_topics", "Failed topics of a link, by reason.", "link", "reason")
LINK_GROUPS = _gauge("automq_link_groups", "Consumer groups that a link covers, by state.", "link", "state")
LINK_PAUSED = _gauge("automq_link_paused", "1 while the whole link is paused.", "link")
LINK_SOURCE_REACHABLE = _gauge(
    "automq_link_source_reachable", "1 if the source answered the last measurement, and is the same cluster.", "link"
)
LINK_LAG = _gauge(
    "automq_link_lag_seconds",
    "Age of the newest source end offsets that all copied topics have reached. It grows while the source is away.",
    "link",
)
LINK_LAG_OFFSETS = _gauge(
    "automq_link_lag_offsets",
    "Offsets that the source has and the copy lacks. While the source is away, it is the last known lag, or absent.",
    "link",
)
LINK_RETENTION_USED = _gauge(
    "automq_link_lag_retention_ratio",
    "Largest ratio of a topic's lag to the source's retention.ms, or delete.retention.ms if it is compacted. "
    "At 1 the source deletes what was not copied.",
    "link",
)
LINK_STRAY_OFFSETS = _gauge(
    "automq_link_stray_offsets", "Offsets written at the source to topics that were already promoted.", "link"
)
LINK_STALLED = _gauge("automq_link_stalled", "Parts of a link that make no progress, by reason.", "link", "reason")
LINK_MISSED_OFFSETS = _gauge(
    "automq_link_missed_offsets", "Offsets that the source deleted before they were copied.", "link"
)
LINK_CUTOVER = _gauge(
    "automq_link_cutover_seconds", "Duration of the last cut-over that this controller completed.", "link"
)
LINK_BYTES = _counter("automq_link_bytes_total", "Bytes that this broker copied from the source.", "link")
LINK_FORWARDED_BYTES = _counter(
    "automq_link_forwarded_bytes_total", "Bytes of producers that this broker forwarded to the source.", "link"
)
LINK_SOURCE_ERRORS = _counter(
    "automq_link_source_errors_total", "Failed requests of this broker to the source.", "link", "reason"
)
LINK_GROUP_SYNC_AGE = _gauge(
    "automq_link_group_sync_age_seconds", "Time since this broker last copied the offsets of its groups.", "link"
)

# --- relays
RELAY_UP = _gauge("automq_relay_up", "1 while this broker is connected to its own relay. Absent if relays are off.")
RELAYS_HEALTHY = _gauge("automq_relays_healthy", "Relays that this broker offers to clients, by zone.", "zone")
RELAY_RECONNECTS = _counter(
    "automq_relay_reconnects_total", "Direct connections from other zones that were closed so that they use a relay."
)

# --- client metrics (KIP-714)
_OF_CLIENTS = ("client_id", "client_instance_id", "name", "attributes")
CLIENT_GAUGE = _gauge("automq_client_gauge", "Latest value of a gauge that a client pushed.", *_OF_CLIENTS)
CLIENT_COUNTER = _counter(
    "automq_client_counter_total", "Latest value of a counter that a client pushed.", *_OF_CLIENTS
)
CLIENT_PUSHES_REFUSED = _counter(
    "automq_client_pushes_refused_total", "Client metric pushes rejected as too early, unreadable or over a limit."
)

METRICS: tuple[Metric, ...] = tuple(value for value in list(globals().values()) if isinstance(value, Metric))
"""All metrics, in the order of this module."""
