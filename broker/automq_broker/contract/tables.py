"""The topic configs, status reports, port and metrics of the table worker (`automq tables run`).

The worker publishes each table's offsets to the consumer group GROUP, with a `Report` as the metadata of partition 0.
It never resumes from these offsets: the table holds the position. So a Kafka connection is enough to show the status.
"""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Final, NamedTuple

from pydantic import BaseModel, ConfigDict, ValidationError

from automq_broker.contract.metrics import Kind, Metric
from automq_broker.contract.offset_gaps import Gaps, distance
from automq_broker.contract.table_partitioning import DEFAULT_PARTITION_BY, PartitionTerm, parse_partition_by

CONFIG_PREFIX: Final = "automq.table.topic."
ENABLE: Final = "automq.table.topic.enable"
NAMESPACE: Final = "automq.table.topic.namespace"
NAME: Final = "automq.table.topic.name"
COMMIT_INTERVAL_MS: Final = "automq.table.topic.commit.interval.ms"
PARTITION_BY: Final = "automq.table.topic.partition.by"
VALUE_TYPE: Final = "automq.table.topic.convert.value.type"
JSON_SCHEMA: Final = "automq.table.topic.convert.value.json_schema"
SUBJECT: Final = "automq.table.topic.convert.value.by_latest_schema.subject"
MESSAGE_NAME: Final = "automq.table.topic.convert.value.by_latest_schema.message.full.name"
TRANSFORM: Final = "automq.table.topic.transform.value.type"
UPSERT: Final = "automq.table.topic.upsert.enable"
ERRORS_TOLERANCE: Final = "automq.table.topic.errors.tolerance"

HOLD: Final = "automq.table.topic.hold"
"""A read-only config, which brokers describe for each topic with a table while a restored cluster's tables are on hold."""
ERASURE_DEADLINE_MS: Final = "automq.table.topic.erasure.deadline.ms"
ERASURE_REQUESTED_MS: Final = "automq.table.topic.erasure.requested.ms"
"""Read-only configs of each topic with an upsert table: the cluster's erasure deadline, and the time of its last erasure.

The worker may not describe the brokers' configs.
"""
ERASURE_DEADLINE_MS_DEFAULT: Final = 7 * 86_400_000
"""Applies while the brokers are of a release that does not describe the deadline."""
ERASURE_CHECKS: Final = 50
"""The least number of times that the upkeep of an upsert table runs within the deadline."""
READ_ONLY_ENTRIES: Final = (HOLD, ERASURE_DEADLINE_MS, ERASURE_REQUESTED_MS)

GAPS_PREFIX: Final = "gaps:"
"""DescribeConfigs serves the topic resource `gaps:NAME`, alone in a request. An older broker refuses it.

Each entry has a partition's number as its name, and an offset as its value. From that offset on, the log has a record or a
transaction marker at every offset, so compaction has removed nothing there.
"""

DEFAULTS: Final[Mapping[str, str]] = {
    ENABLE: "false",
    NAMESPACE: "",
    NAME: "",
    COMMIT_INTERVAL_MS: "300000",
    PARTITION_BY: DEFAULT_PARTITION_BY,
    VALUE_TYPE: "raw",
    JSON_SCHEMA: "",
    SUBJECT: "",
    MESSAGE_NAME: "",
    TRANSFORM: "none",
    UPSERT: "false",
    ERRORS_TOLERANCE: "invalid_data",
}
"""The default of each topic config. An empty namespace is the worker's first, and an empty name follows the topic's."""

VALUE_TYPES_WITH_FIELDS: Final = ("by_schema_id", "by_latest_schema", "json_schema", "connect_json")
"""The value types that give a column for each field.

JSON_SCHEMA has a value type of its own because brokers of earlier releases do not describe that config. After their
rollback the table halts, where it would otherwise go on without its columns.
"""
VALUE_TYPES: Final = ("raw", "string", "json", *VALUE_TYPES_WITH_FIELDS)
TRANSFORMS: Final = ("none", "flatten", "flatten_debezium")
"""`none` and `flatten` are the same here: a value's fields always become columns."""
JSON_SCHEMA_BYTES_MAX: Final = 32_767
"""The longest string that every version of Kafka's config APIs can carry."""
TOLERANCES: Final = ("none", "invalid_data", "all")
COMMIT_INTERVAL_MS_MIN: Final = 100
COMMIT_INTERVAL_MS_MAX: Final = 3_600_000
IDENTIFIER: Final = re.compile(r"[a-z0-9_]{1,255}")
"""Matches a whole namespace or table name. Every catalog and query engine keeps such names apart."""
_MESSAGE_NAME: Final = re.compile(r"\.?[A-Za-z_]\w*(\.[A-Za-z_]\w*)*", re.ASCII)

DEFAULT_NAMESPACE: Final = "default"
ANY_NAMESPACE: Final = "*"

GROUP: Final = "automq-tables"
"""The consumer group in which the worker publishes offsets and reports."""

REPORT_INTERVAL_S: Final = 30
REPORT_LIFETIME_S: Final = 120
"""The age after which a report no longer shows that a worker runs."""

PORT: Final = 9647
"""The default port of the worker's /healthz, /readyz and /metrics."""

STOP_SECONDS: Final = 25
"""The longest time that the worker takes to commit and exit after SIGTERM."""

PROCESS_MEMORY_BYTES: Final = 512 << 20
"""The memory to plan for each table process. The supervisor needs another SUPERVISOR_MEMORY_BYTES."""
SUPERVISOR_MEMORY_BYTES: Final = 128 << 20

VARIABLE_PREFIX: Final = "AUTOMQ_TABLES_"
"""The prefix of the variables that stand in for options: --catalog is AUTOMQ_TABLES_CATALOG. None holds a secret."""

REQUIRED_MODULES: Final = ("pyiceberg", "pyarrow", "confluent_kafka")
INSTALL_HINT: Final = "Iceberg tables need the extra `tables`: run pip install '.[tables]' in the checkout"

LOCAL_CATALOG: Final = "tables/catalog.db"
LOCAL_WAREHOUSE: Final = "tables/warehouse"
"""The SQLite catalog and the warehouse of `automq up --tables`, relative to its data directory."""


def table_name_of(topic: str) -> str:
    """Return the default name of a topic's table: lower case, with underscores in place of dots and dashes.

    If two topics get the same name, the second table halts until NAME or NAMESPACE tells them apart.
    """
    return re.sub(r"[^a-z0-9_]", "_", topic.lower())


def is_enabled(configs: Mapping[str, str | None]) -> bool:
    """Whether a topic with these configs has its table switched on."""
    return (configs.get(ENABLE) or "").strip().lower() == "true"


def is_upsert(configs: Mapping[str, str | None]) -> bool:
    """Whether a topic with these configs asks for an upsert table."""
    return (configs.get(UPSERT) or "").strip().lower() == "true"


@dataclass(frozen=True, slots=True)
class TableConfig:
    """The table configs of one topic, parsed and with defaults applied. `namespace` is empty if the topic names none."""

    namespace: str
    name: str
    commit_interval_ms: int
    partition_by: tuple[PartitionTerm, ...]
    value_type: str
    keeps_bad_records: bool
    keeps_unfit_records: bool
    """Whether a record becomes a bad row if its schema cannot be used or does not fit the table."""

    has_default_partitioning: bool = False
    """Whether the topic leaves PARTITION_BY unset. The default depends on the table."""

    json_schema: str = ""
    """The schema of the value type `json_schema`."""

    subject: str = ""
    """The registry's subject, or empty for `TOPIC-value`."""

    message_name: str = ""
    """The full name of the Protobuf message that `by_latest_schema` reads, without a leading dot, or empty."""

    is_upsert: bool = False
    unwraps_debezium: bool = False

    @classmethod
    def of(cls, topic: str, configs: Mapping[str, str | None]) -> "TableConfig":
        """Parse a topic's configs. Raises ValueError that names the invalid config."""
        given = {
            key: default if (value := configs.get(key)) is None else value.strip() for key, default in DEFAULTS.items()
        }
        for key, value in given.items():
            if problem := config_problem(key, value):
                raise ValueError(f"{key}={value[:200]} is invalid: {problem}")
        config = cls(
            namespace=given[NAMESPACE],
            name=given[NAME] or table_name_of(topic),
            commit_interval_ms=int(given[COMMIT_INTERVAL_MS]),
            partition_by=parse_partition_by(given[PARTITION_BY]),
            value_type=given[VALUE_TYPE].lower(),
            keeps_bad_records=given[ERRORS_TOLERANCE].lower() != "none",
            keeps_unfit_records=given[ERRORS_TOLERANCE].lower() == "all",
            has_default_partitioning=configs.get(PARTITION_BY) is None,
            json_schema=given[JSON_SCHEMA].removeprefix("\ufeff"),
            subject=given[SUBJECT],
            message_name=given[MESSAGE_NAME].removeprefix("."),
            is_upsert=is_upsert(given),
            unwraps_debezium=given[TRANSFORM].lower() == "flatten_debezium",
        )
        config._check_combination()
        return config

    def _check_combination(self) -> None:
        if self.value_type == "json_schema" and not self.json_schema:
            raise ValueError(
                f"the value type json_schema needs a schema in {JSON_SCHEMA}; `automq tables infer` proposes one. "
                "Brokers of earlier releases do not show that config"
            )
        if self.json_schema and self.value_type != "json_schema":
            raise ValueError(f"{JSON_SCHEMA} is set: set {VALUE_TYPE}=json_schema too, or delete the schema")
        if self.unwraps_debezium and self.value_type not in VALUE_TYPES_WITH_FIELDS:
            raise ValueError(
                f"{TRANSFORM}=flatten_debezium needs the value's schema: set {VALUE_TYPE} to connect_json for Kafka "
                "Connect's JsonConverter, to json_schema if that has schemas.enable=false, or to by_schema_id for a "
                "converter with a schema registry"
            )


def config_problem(key: str, value: str) -> str | None:
    """Return why `value` is not valid for the topic config `key`, or None if it is valid."""
    value = value.strip()
    choices = {ENABLE: ("true", "false"), VALUE_TYPE: VALUE_TYPES, ERRORS_TOLERANCE: TOLERANCES}.get(key)
    if key in (UPSERT, TRANSFORM) and value:  # earlier releases accepted an empty value
        choices = TRANSFORMS if key == TRANSFORM else ("true", "false")
    if choices and value.lower() not in choices:
        return f"use one of {', '.join(choices)}"
    if key in (NAMESPACE, NAME) and value and not IDENTIFIER.fullmatch(value):
        return "use at most 255 lower-case letters, digits and underscores"
    if key == COMMIT_INTERVAL_MS and not (
        re.fullmatch(r"\+?[0-9]{1,18}", value) and COMMIT_INTERVAL_MS_MIN <= int(value) <= COMMIT_INTERVAL_MS_MAX
    ):
        return f"use a number from {COMMIT_INTERVAL_MS_MIN} to {COMMIT_INTERVAL_MS_MAX}"
    if key == PARTITION_BY:
        try:
            parse_partition_by(value)
        except ValueError as error:
            return str(error)
    if key == MESSAGE_NAME and value and not _MESSAGE_NAME.fullmatch(value):
        return "use a message's name with its package, such as shop.v1.Order"
    return _json_schema_problem(value) if key == JSON_SCHEMA and value else None


def _json_schema_problem(text: str) -> str | None:
    """Check only the syntax. The worker halts a table whose schema it cannot use."""
    if len(text.encode(errors="replace")) > JSON_SCHEMA_BYTES_MAX:
        return f"the schema is longer than {JSON_SCHEMA_BYTES_MAX} bytes; remove its spaces and descriptions"
    try:
        schema = json.loads(text.removeprefix("\ufeff"))
    except (ValueError, RecursionError) as error:
        return f"use the text of a JSON Schema; this is not JSON: {error}"
    return None if isinstance(schema, dict) else "use the text of a JSON Schema, which is a JSON object"


class State(StrEnum):
    """The state of one topic's table."""

    STARTING = "starting"
    """The worker is opening the table."""

    RUNNING = "running"

    WAITING = "waiting"
    """A broker, the schema registry, the catalog or the warehouse cannot be used now."""

    HALTED = "halted"
    """The cause needs a fix. The table resumes by itself once the cause is fixed."""

    NO_WORKER = "no-worker"
    """The table is switched on, but no worker has reported on it recently, or the worker has stopped."""

    DISABLED = "disabled"
    """The table is switched off. It keeps its rows and its position."""


class Report(BaseModel):
    """What the worker last said about one table. Its JSON form is the offset metadata of the topic's partition 0."""

    model_config = ConfigDict(frozen=True, extra="ignore")

    state: State
    reported_ms: int
    table: str = ""
    """The table as `namespace.name`."""

    reason: str = ""
    """Why the table is waiting or halted, and the fix."""

    last_commit_ms: int | None = None
    location: str = ""
    """The table's directory in the warehouse."""

    retention_ratio: float = 0.0
    """The value of RETENTION_RATIO."""

    bad_rows: int = 0
    """The number of bad rows that the worker has committed since it started."""

    stored_bad_rows: int | None = None
    """The number of bad rows in the table, or None if it is unknown."""

    def to_metadata(self) -> str:
        """Return the JSON form, shortened to fit Kafka's default `offset.metadata.max.bytes` of 4096."""
        report = self if len(self.location) <= 1024 else self.model_copy(update={"location": ""})
        while len((text := report.model_dump_json(exclude_defaults=True)).encode()) > 4000 and report.reason:
            report = report.model_copy(update={"reason": report.reason[: len(report.reason) * 3 // 4]})
        return text

    @classmethod
    def from_metadata(cls, text: str | None) -> "Report | None":
        """Return the report in an offset's metadata, or None if it holds anything else."""
        try:
            return cls.model_validate_json((text or "").rstrip("\0"))  # confluent-kafka appends a NUL
        except ValidationError:
            return None


class PartitionOffsets(NamedTuple):
    """The offsets of one partition. `end` is the last stable offset, and `published` is GROUP's offset, if it has one."""

    start: int
    end: int
    published: int | None
    gaps: Gaps = ()

    @property
    def lag(self) -> int:
        """The number of offsets that the table has yet to commit."""
        return max(0, distance(self.gaps, max(self.start, self.published or 0), self.end))


class TableStatus(BaseModel):
    """The status of one topic's table, as `automq tables status --json` and the console show it."""

    model_config = ConfigDict(frozen=True, extra="ignore")

    topic: str
    table: str
    state: State
    reason: str
    lag_records: int | None
    """None if a partition has no leader at the moment."""

    last_commit_ms: int | None
    reported_ms: int | None
    location: str
    retention_ratio: float | None
    """None if no worker measures it. A last value above 0 stays, as a lower bound."""

    bad_rows: int
    stored_bad_rows: int | None = None


def table_status(
    topic: str, configs: Mapping[str, str | None], report: Report | None, lag_records: int | None, now_ms: int
) -> TableStatus | None:
    """Combine a topic's configs with the worker's report. Returns None if the topic has never had a table."""
    last = report or Report(state=State.NO_WORKER, reported_ms=0)
    state, reason = last.state, last.reason
    if not is_enabled(configs):
        if report is None:
            return None
        state, reason = State.DISABLED, ""
    elif state in (State.NO_WORKER, State.DISABLED) or now_ms - last.reported_ms > REPORT_LIFETIME_S * 1000:
        state = State.NO_WORKER
        reason = (
            "no worker reports on this table; a running one finds it within seconds, and `automq tables run`, "
            "`automq up --tables` or spec.tables starts one"
        )
    elif last.table and not _is_table_of(topic, configs, last.table):  # the worker has not seen the new name yet
        last = Report(state=State.STARTING, reported_ms=last.reported_ms)
        state, reason, lag_records = last.state, "", None
    is_measured = state not in (State.NO_WORKER, State.STARTING) or last.retention_ratio > 0
    return TableStatus(
        topic=topic,
        table=last.table,
        state=state,
        reason=reason,
        lag_records=lag_records,
        last_commit_ms=last.last_commit_ms,
        reported_ms=report.reported_ms if report else None,
        location=last.location,
        retention_ratio=last.retention_ratio if is_measured else None,
        bad_rows=last.bad_rows,
        stored_bad_rows=last.stored_bad_rows,
    )


def _is_table_of(topic: str, configs: Mapping[str, str | None], table: str) -> bool:
    namespace, _, name = table.rpartition(".")
    wanted_namespace, wanted_name = ((configs.get(key) or "").strip() for key in (NAMESPACE, NAME))
    return wanted_namespace in ("", namespace) and name == (wanted_name or table_name_of(topic))


def _gauge(name: str, meaning: str) -> Metric:
    return Metric(name, Kind.GAUGE, meaning, ("topic",))


def _counter(name: str, meaning: str) -> Metric:
    return Metric(name, Kind.COUNTER, meaning, ("topic",))


LAG: Final = _gauge("automq_table_lag_records", "Offsets of the topic that are not committed to its table yet.")
LAST_COMMIT: Final = _gauge(
    "automq_table_last_commit_timestamp_seconds",
    "Time of the table's last commit. An idle append table makes no commits. Absent before the first commit.",
)
BEHIND: Final = _gauge(
    "automq_table_behind_seconds",
    "Time for which the table has had lag without committing. It is 0 for an idle topic, and normally stays below "
    "the commit interval.",
)
COMMIT_INTERVAL: Final = _gauge("automq_table_commit_interval_seconds", "The table's commit interval.")
HALTED: Final = _gauge("automq_table_halted", "1 if the table cannot continue until its cause is fixed, otherwise 0.")
WAITING: Final = _gauge(
    "automq_table_waiting",
    "1 if the table waits for a broker, the schema registry, the catalog or the warehouse, otherwise 0.",
)
RETENTION_RATIO: Final = _gauge(
    "automq_table_retention_ratio",
    "How much of the topic's retention, by time or by size, the records that are not in the table have used up, for "
    "the worst partition. At 1, retention deletes records that the table lacks.",
)
ROWS: Final = _counter("automq_table_rows_total", "Rows committed, including bad rows.")
BAD_ROWS: Final = _counter("automq_table_bad_rows_total", "Committed rows whose record could not be decoded.")
COMMITS: Final = _counter("automq_table_commits_total", "Commits to the table.")
RESTARTS: Final = Metric(
    "automq_table_process_restarts_total", Kind.COUNTER, "Table processes that died or hung and were restarted."
)
CONNECTED: Final = Metric(
    "automq_table_worker_connected",
    Kind.GAUGE,
    "1 if the worker's last attempt to list the topics succeeded, otherwise 0.",
)

METRICS: Final = (
    *(LAG, LAST_COMMIT, BEHIND, COMMIT_INTERVAL, HALTED, WAITING, RETENTION_RATIO),
    *(ROWS, BAD_ROWS, COMMITS, RESTARTS, CONNECTED),
)
"""The metrics on the worker's /metrics."""
