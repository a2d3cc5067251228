"""Every metric of a broker: name, kind, labels, meaning. Dashboards and the operator rely on exactly these.

docs/metrics.md is generated from this table. A component hands out Samples of these metrics when the admin page
is scraped; nothing is pushed, so counting on the hot path is an integer addition. Every name without an underscore is public.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import NamedTuple


class Kind(StrEnum):
    """What a metric's values mean; Prometheus' own words."""

    COUNTER = "counter"
    """Only grows, from 0 at the start of the process."""

    GAUGE = "gauge"
    """How it is now."""

    HISTOGRAM = "histogram"
    """A Histogram of observations."""

    SUMMARY = "summary"
    """How often and the sum, as a Total; their rates divide to an average."""


@dataclass(frozen=True, slots=True)
class Metric:
    """One row of the contract. Base units only: seconds, bytes."""

    name: str
    kind: Kind
    meaning: str
    labels: tuple[str, ...] = ()


class Total(NamedTuple):
    """How often something happened, and the sum of what was measured."""

    times: float
    sum: float


class Distribution(NamedTuple):
    """A histogram at one moment: counts per bucket (the last one is above all bounds), and the sum."""

    bounds: Sequence[float]
    counts: Sequence[int]
    sum: float


class Sample(NamedTuple):
    """One value of a metric; `labels` in the metric's order."""

    metric: Metric
    value: float | Total | Distribution
    labels: tuple[str, ...] = ()


def _counter(name: str, meaning: str, *labels: str) -> Metric:
    return Metric(name, Kind.COUNTER, meaning, labels)


def _gauge(name: str, meaning: str, *labels: str) -> Metric:
    return Metric(name, Kind.GAUGE, meaning, labels)


# --- the process and its loop
BUILD_INFO = _gauge("automq_build_info", "Always 1; the version is in the label.", "version")
READY = _gauge("automq_ready", "1 while /readyz says 200.")
LOOP_DELAY = Metric(
    "automq_loop_delay_seconds", Kind.HISTOGRAM, "How late the event loop runs a timer: its queueing delay."
)
UTILISATION = _counter(
    "automq_utilisation_seconds_total",
    "Its rate is the utilisation of a resource, 1 at its limit: processing, and wal where s3.wal.bandwidth is set.",
    "resource",
)
PROCESSING, WAL = "processing", "wal"
"""Its resources."""
CPU_SHARE = _counter(
    "automq_cpu_share_seconds_total",
    "Its rate is the used share of the CPU time that the broker can get: one core for the event loop, or its CPU limit.",
)

# --- requests and connections
REQUESTS = _counter("automq_requests_total", "Requests answered.", "api")
REQUEST_ERRORS = _counter(
    "automq_request_errors_total", "Requests that ended their connection, by reason.", "api", "reason"
)
REQUEST_DURATION = Metric(
    "automq_request_duration_seconds",
    Kind.HISTOGRAM,
    "From a request's last byte read to its answer handed to the socket; Fetch, JoinGroup and SyncGroup include waiting.",
    ("api",),
)
REQUEST_BYTES = _counter("automq_request_bytes_total", "Bytes of requests that were answered.", "api")
RESPONSE_BYTES = _counter("automq_response_bytes_total", "Bytes of answers.", "api")
NETWORK_BYTES = _counter(
    "automq_network_bytes_total", "Bytes of requests and answers of all APIs; direction is in or out.", "direction"
)
CONNECTIONS = _gauge("automq_connections", "Open client connections.", "listener")
CONNECTIONS_OPENED = _counter("automq_connections_opened_total", "Connections accepted.", "listener")
CONNECTIONS_CLOSED = _counter("automq_connections_closed_total", "Connections ended, by reason.", "listener", "reason")
CONNECTIONS_REFUSED = _counter(
    "automq_connections_refused_total", "Connections turned away: limits, failed handshakes.", "listener", "reason"
)
THROTTLED = Metric(
    "automq_throttled_seconds",
    Kind.SUMMARY,
    "How often clients were told to wait because of a quota, by Kafka's name of the quota, and for how long.",
    ("quota",),
)
INTER_BROKER_SECRETS = _gauge(
    "automq_inter_broker_secrets", "Inter-broker secrets that this broker accepts: 1, and 2 during a rotation."
)
IN_FLIGHT_BYTES = _gauge("automq_in_flight_bytes", "Memory that unanswered requests hold.")
IN_FLIGHT_LIMIT = _gauge("automq_in_flight_limit_bytes", "Its limit, queued.max.request.bytes.")
MEMORY_WAITERS = _gauge("automq_connections_waiting_for_memory", "Connections not read because of that limit.")

# --- write-ahead log and back-pressure
WAL_CAPACITY = _gauge("automq_wal_capacity_bytes", "Size of the write-ahead log's ring.")
WAL_USED = _gauge("automq_wal_used_bytes", "Bytes of the ring that are not free for new records.")
WAL_WRITES = Metric("automq_wal_write_seconds", Kind.HISTOGRAM, "Durable writes of groups, from hand-over to durable.")
WAL_BATCHES = _counter("automq_wal_batches_total", "Record batches made durable; per write: the group size.")
WAL_BYTES = _counter("automq_wal_bytes_total", "Bytes of those batches.")
WAL_IN_FLIGHT = _gauge("automq_wal_in_flight_bytes", "Bytes handed to the device and not durable yet.")
BACKPRESSURE = _gauge(
    "automq_backpressure_state", "0 free; 1 produce is slowed because the ring fills; 2 only internal topics may write."
)
BACKPRESSURE_WAITING = _gauge("automq_backpressure_waiting", "Produce batches that wait for room in the ring.")
BACKPRESSURE_WAITED = _counter("automq_backpressure_waited_total", "Batches that had to wait.")
BACKPRESSURE_TIMED_OUT = _counter("automq_backpressure_timed_out_total", "Batches answered REQUEST_TIMED_OUT.")

# --- upload, caches, bucket
UPLOAD_OBJECTS = _counter("automq_upload_objects_total", "Objects uploaded from the write-ahead log.")
UPLOAD_BYTES = _counter("automq_upload_bytes_total", "Bytes of those objects.")
UPLOAD_ROUNDS = _counter("automq_upload_rounds_total", "Rounds of uploading.")
UPLOAD_ROUND_SECONDS = _gauge("automq_upload_last_round_seconds", "How long the last round took.")
UPLOAD_LAG = _gauge("automq_upload_lag_bytes", "Durable bytes that are not committed to the bucket yet.")
CACHE_LIMIT = _gauge("automq_cache_limit_bytes", "Budget of a cache: tail (newest records) or block.", "cache")
CACHE_USED = _gauge("automq_cache_used_bytes", "Bytes in a cache.", "cache")
CACHE_HITS = _counter("automq_cache_hits_total", "Blocks found in the block cache.")
CACHE_MISSES = _counter("automq_cache_misses_total", "Blocks that had to be read from the bucket.")
CACHE_EVICTED = _counter("automq_cache_evicted_total", "Blocks pushed out of a cache.", "cache")
READ_BYTES = _counter(
    "automq_read_bytes_total", "Bytes read for consumers, by where they were: tail, ring or bucket.", "source"
)
STORAGE_ERRORS = _counter(
    "automq_storage_errors_total",
    "Reads that ended in KAFKA_STORAGE_ERROR, and words in the log on producer state that is lost. Above 0 is an alert.",
)
BUCKET_REQUESTS = _counter(
    "automq_bucket_requests_total", "Calls of the bucket by kind; result is ok or the error's name.", "kind", "result"
)
BILLED_AS_PUT, BILLED_AS_GET = ("put", "put_if_match", "list"), ("get", "head")
"""Its kinds by their price; deletes are free."""
BUCKET_DURATION = Metric(
    "automq_bucket_request_duration_seconds", Kind.HISTOGRAM, "Time of the calls that succeeded.", ("kind",)
)
BUCKET_BYTES = _counter(
    "automq_bucket_bytes_total", "Bytes moved, also by a WAL in a bucket; direction is in (read) or out.", "direction"
)
BUCKET_TROUBLE = _gauge("automq_bucket_trouble", "1 while the bucket refuses or does not answer. An alert if it stays.")
WAL_DENIED = _gauge("automq_wal_denied", "1 while the bucket of a log without a disk denies its writes.")

# --- metadata and partitions
CONTROLLER_ACTIVE = _gauge("automq_controller_active", "1 if this process is the active controller.")
CONTROLLER_EPOCH = _gauge("automq_controller_epoch", "The controller's epoch.")
CONTROLLER_COMMITS = _counter("automq_controller_commits_total", "Commits to the head object that changed anything.")
CONTROLLER_COMMANDS = _counter("automq_controller_commands_total", "Commands inside those commits.")
CONTROLLER_RENEWALS = _counter("automq_controller_renewals_total", "Commits that only renewed leadership.")
CONTROLLER_SNAPSHOTS = _counter("automq_controller_snapshots_total", "Snapshots of the metadata written.")
CONTROLLER_UNKNOWN = _counter(
    "automq_controller_unknown_outcomes_total", "Conditional writes whose outcome had to be read back."
)
CONTROLLER_COMMIT_SECONDS = _gauge("automq_controller_last_commit_seconds", "How long the last commit took.")
CONTROLLER_WAITING = _gauge(
    "automq_controller_waiting", "Commands without an answer: in the commit under way or behind it."
)
CONTROLLER_COMMIT_DURATION = Metric(
    "automq_controller_commit_seconds", Kind.SUMMARY, "Batches of commands, from their first decision to confirmed."
)
CONTROLLER_BATCH = Metric("automq_controller_batch_commands", Kind.SUMMARY, "Commands that were committed together.")
CONTROLLER_HOLDER = _gauge("automq_controller_holder", "Broker id of the controller as known here; -1 if it is not.")
CONTROLLER_SESSIONS = _gauge(
    "automq_controller_sessions", "Active brokers whose heartbeats this controller watches; 0 at the others."
)
BROKERS = _gauge(
    "automq_brokers", "Brokers of the cluster by status; FENCED or RESCUING above 0 is an alert.", "status"
)
METADATA_SEQ = _gauge("automq_metadata_seq", "Commit up to which this broker knows the metadata.")
METADATA_STREAMS = _gauge("automq_metadata_streams", "Streams in the metadata: partitions of all topics.")
METADATA_OBJECTS = _gauge("automq_metadata_objects", "Live objects in the metadata.")
METADATA_RANGES = _gauge(
    "automq_metadata_ranges", "Pieces of partitions in those objects. Each takes 80 bytes of every broker's memory."
)
METADATA_OWN_RANGES = _gauge(
    "automq_metadata_own_ranges", "Those in objects that this broker wrote; its object compaction joins them."
)
METADATA_UNFOLDED = _gauge(
    "automq_metadata_bytes_since_snapshot", "Commits that a start has to read on top of the newest snapshot."
)
TOPICS = _gauge("automq_topics", "Topics of the cluster.")
PARTITIONS = _gauge("automq_partitions_open", "Partitions that this broker serves.")
PARTITION_END = _gauge(
    "automq_partition_end_offset", "High watermark of a partition that this broker serves.", "topic", "partition"
)
PARTITION_END_OMITTED = _gauge(
    "automq_partition_end_omitted", "Rows of it that were left out because there are too many."
)
PRODUCERS = _gauge(
    "automq_remembered_producers",
    "Idempotent producers, counted once for each partition that knows them. Each takes some 450 bytes.",
)
PRODUCERS_FORGOTTEN = _counter(
    "automq_forgotten_producers_total",
    "Those that were forgotten ahead of their time: for automq.producer.state.memory.size, or a partition's 20 000.",
)
FETCH_WAITERS = _gauge("automq_fetch_waited_partitions", "Partitions for whose next records a Fetch waits.")

# --- compaction by key
CLEANER_PASSES = Metric("automq_cleaner_pass_seconds", Kind.SUMMARY, "Passes of the log cleaner, and their duration.")
CLEANER_BYTES = _counter("automq_cleaner_bytes_total", "Bytes of dirty log that the cleaner went through.")
CLEANER_DELAY = _gauge(
    "automq_cleaner_max_delay_seconds", "Longest time for which a partition has been due without a finished pass."
)
CLEANER_UNCLEANABLE = _gauge(
    "automq_cleaner_uncleanable_partitions", "Partitions whose last pass failed; the broker's log names them."
)
CLEANER_OFFSET = _gauge(
    "automq_cleaner_first_dirty_offset",
    "A partition is compacted below this offset. For the 5000 partitions of a broker with the most dirty bytes.",
    "topic",
    "partition",
)
CLEANER_DIRTY = _gauge(
    "automq_cleaner_dirty_bytes", "Bytes above it that are old enough to be compacted.", "topic", "partition"
)

# --- moves and balance
MOVES_WAITING = _gauge("automq_moves_waiting", "Partitions that this broker serves and is to give up.")
MOVES_CLOSED = _counter("automq_moves_closed_total", "Partitions that this broker gave up.")
MOVES_WAVES = _counter("automq_moves_waves_total", "Waves in which it did so: uploads and commits they had in common.")
BALANCER_LOOKS = _counter(
    "automq_balancer_looks_total", "How often this broker, as the controller, evened out the load."
)
BALANCER_MOVES = _counter("automq_balancer_moves_total", "Partitions that it gave to others, by goal.", "goal")
BALANCER_UNDER_WAY = _gauge("automq_balancer_under_way", "Moves of the last batch that are not carried out yet.")
BALANCER_UNEVEN = _gauge(
    "automq_balancer_uneven", "1 for a goal that the last look could not meet; its reason is in /v1/decisions.", "goal"
)

# --- recoveries
RECOVERY_STAGES = Metric(
    "automq_recovery_stage_seconds",
    Kind.SUMMARY,
    "Time that brokers were out of service, by stage: FENCED (silent), RESCUING (an adopter drains the log), RECOVERING "
    "(starting on the log). Stages that ended since this process began; an orderly start has a RECOVERING as well.",
    ("stage",),
)
RECOVERY_AGE = _gauge(
    "automq_recovery_stage_age_seconds", "How long a broker has been in such a stage now.", "broker", "stage"
)
RECOVERY_LEFT = _gauge(
    "automq_recovery_partitions_left", "Partitions still open in the name of a broker whose log is drained.", "broker"
)

# --- consumer groups
GROUPS = _gauge("automq_groups", "Consumer groups that this broker coordinates, by state.", "state")
GROUP_PARTITIONS = _gauge(
    "automq_group_partitions",
    "Partitions of __consumer_offsets led here: only the groups of those that are active are answered.",
    "state",
)
GROUP_MEMBERS = _gauge("automq_group_members", "Members of those groups.")
GROUP_OFFSET = _gauge(
    "automq_group_committed_offset", "Offset committed by a consumer group.", "group", "topic", "partition"
)
GROUP_LAG = _gauge(
    "automq_group_lag_records",
    "Records between the committed offset and the high watermark, where the coordinator serves the partition as well; else "
    "automq_partition_end_offset of the broker that does, less the committed offset.",
    "group",
    "topic",
    "partition",
)
GROUP_LAG_OMITTED = _gauge(
    "automq_group_lag_omitted", "Rows of the two metrics above that were left out because there are too many."
)

# --- share groups
SHARE_SESSIONS = _gauge("automq_share_sessions", "Share consumers that fetch from this broker.")
SHARE_RECORDS = _counter(
    "automq_share_records_total",
    "Records of share groups by what happened: delivered; acknowledged with accept, release, reject, renew or as a gap; "
    "lock_expired; archived at the delivery_limit.",
    "event",
)
SHARE_LOCKS = _gauge("automq_share_acquired_records", "Records that share consumers hold locks on.")
SHARE_LAG = _gauge(
    "automq_share_lag_records",
    "Records that a share group has not finished, at the partition's leader while a member fetches from it.",
    "group",
    "topic",
    "partition",
)
SHARE_START_OFFSET = _gauge(
    "automq_share_start_offset",
    "Oldest offset that a share group has not finished, at its share coordinator; also while it has no members.",
    "group",
    "topic",
    "partition",
)
SHARE_STATE_PARTITIONS = _gauge(
    "automq_share_state_partitions",
    "Partitions of __share_group_state led here: only those that are active store acknowledgements.",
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
    "Partitions of __transaction_state led here: only the transactional ids of those that are active are answered.",
    "state",
)
TRANSACTION_MARKERS = _gauge(
    "automq_transaction_markers_unconfirmed", "Partitions that have not confirmed yet how a transaction ended."
)
STABLE_OFFSET_HELD = _gauge(
    "automq_last_stable_offset_held_seconds",
    "Age of the oldest transaction that holds back the last stable offset of a partition led here, hanging ones included.",
)
TRANSACTION_AGE = _gauge(
    "automq_transaction_oldest_seconds",
    "Age of the oldest transaction that is open or being ended; consumers of committed records wait for it.",
)

# --- what clients push
_OF_CLIENTS = ("client_id", "client_instance_id", "name", "attributes")
CLIENT_GAUGE = _gauge("automq_client_gauge", "The last value that a client pushed of a gauge.", *_OF_CLIENTS)
CLIENT_COUNTER = _counter(
    "automq_client_counter_total", "The last value that a client pushed of a counter.", *_OF_CLIENTS
)
CLIENT_PUSHES_REFUSED = _counter(
    "automq_client_pushes_refused_total", "Pushes of client metrics that were early, unreadable, or beyond a limit."
)

METRICS: tuple[Metric, ...] = tuple(value for value in list(globals().values()) if isinstance(value, Metric))
"""All of them, in the order of this page."""
