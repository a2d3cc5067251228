"""The values that the worker's processes send to each other, and their framing on a pipe."""

import pickle
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import IO, Any, Final, Literal

from automq_broker.contract.tables import ERASURE_DEADLINE_MS_DEFAULT, State, TableConfig
from automq_broker.schema_registry.registry import Registry
from automq_broker.tables.iceberg.settings import CatalogSettings, UpkeepSettings

LENGTH_BYTES: Final = 8


@dataclass(frozen=True, slots=True, kw_only=True)
class Connections:
    """How a table process reaches the brokers, the catalog and the schema registry. `kafka` is a librdkafka config."""

    kafka: Mapping[str, Any] = field(repr=False)
    catalog: CatalogSettings = field(repr=False)
    registry: Registry | None
    upkeep: UpkeepSettings
    log_level: str = "info"
    log_format: Literal["text", "json"] = "text"


@dataclass(frozen=True, slots=True, kw_only=True)
class Job:
    """One topic and the table to write it to. `config.namespace` is never empty."""

    cluster_id: str
    topic: str
    topic_id: str
    partitions: int
    config: TableConfig
    tombstone_retention_ms: int | None = None
    """The topic's `delete.retention.ms`, or None unless the topic is compacted and the table is an upsert table."""

    erasure_deadline_ms: int = ERASURE_DEADLINE_MS_DEFAULT
    erasure_requested_ms: int = 0

    @property
    def table(self) -> str:
        """The table as `namespace.name`."""
        return f"{self.config.namespace}.{self.config.name}"

    def continues(self, other: "Job") -> bool:
        """Whether both jobs write the same topic to the same table, and so have the same position."""
        return (self.topic_id, self.table) == (other.topic_id, other.table)


@dataclass(frozen=True, slots=True, kw_only=True)
class Progress:
    """The state of one table in its process. The counts begin at 0 when the process starts to write the topic."""

    job: Job
    state: State = State.STARTING
    reason: str = ""
    position: Mapping[int, int] | None = None
    """The committed next offset of each partition, or None until the table has been opened."""

    last_commit_ms: int | None = None
    location: str = ""
    stored_bad_rows: int | None = None
    """The bad rows in the table, including those of earlier processes. None if the number is unknown."""

    rows: int = 0
    bad_rows: int = 0
    commits: int = 0


def frame(value: object) -> bytes:
    """Return a value as a length and a pickle. Only the worker's own processes read it."""
    body = pickle.dumps(value)
    return len(body).to_bytes(LENGTH_BYTES) + body


def send(pipe: IO[bytes], value: object) -> None:
    """Write one value to a buffered pipe. Raises OSError if the other process has ended."""
    pipe.write(frame(value))
    pipe.flush()


def receive(pipe: IO[bytes]) -> Any:
    """Read one value from a buffered pipe. Raises EOFError if the other process has ended."""
    head = pipe.read(LENGTH_BYTES)
    body = pipe.read(size := int.from_bytes(head))
    if len(head) < LENGTH_BYTES or len(body) < size:
        raise EOFError
    return pickle.loads(body)
