"""The worker that writes topics to Apache Iceberg tables (`automq tables run`).

The worker is a Kafka consumer in a process of its own. `worker` reads the topics, `rows` converts records to Arrow, and
`iceberg` commits the rows together with their offsets. Only this package imports pyarrow and pyiceberg.
"""

from enum import IntEnum
from typing import Final, NamedTuple

SOURCE_FIELD: Final = b"automq.source"
"""The key of the Arrow field metadata in which `rows` tells `iceberg` a field's name in its schema, as a JSON string."""
AVRO_TYPE: Final = b"automq.avro.type"
"""The key for the name of an Avro field's type, inside any arrays and maps. It is `union` for a union of several types."""
AVRO_PARENT: Final = b"automq.avro.parent"
"""The key for the name of the whole schema's type. Only top-level fields have it."""

KEY_COLUMN: Final = "_key"
"""The column of an upsert table that identifies a row."""

KEY_SEPARATOR: Final = b"\0"
"""If a key's fields as JSON could be another key's too, `_key` has them, this byte, and the key without its schema id.

Rows that release 0.5.0 wrote have only the fields.
"""

SCHEMA_ID_BYTES: Final = 5
"""The length of the prefix that names a key's schema."""

CHANGE_COLUMN: Final = "_change"
"""The last column of the rows for an upsert table, which is not stored. It is a struct with these fields:

- `is_delete`: whether the key is deleted. An Arrow table holds either only deletes or none.
- `new_key`: the key that the row got instead of this deleted one, or null.
- `old_key`: the key that the row had before this change, or null.
"""


class CaughtUp(NamedTuple):
    """An upsert table has all records that its topic had at `time_ms`. See `worker.tombstones`."""

    time_ms: int
    retention_ms: int | None
    """The topic's `delete.retention.ms` at that time, or None if that is unknown or the topic was not compacted."""


class TableVersion(IntEnum):
    """The rules by which records become a table's columns. A table keeps the version with which it was created.

    It is stored as `version` in the table's position. A worker halts on a version that it does not know.
    """

    V1 = 1
    """The tables of release 0.2.0. They keep these rules, also for new fields:

    - Names keep their spelling, except that a dot becomes `_`. A new field that differs from an earlier one only in
      case halts the table.
    - Debezium's and Connect's own types, JSON Schema's formats, and Avro's nanosecond timestamps, `big-decimal` and
      `uuid` on a `fixed` keep their underlying type.
    - Avro's times are of the type `time`, which Spark cannot read.
    - Connect's decimals in JSON, Confluent's in Protobuf, and fields that are always null are strings. `google.type`
      messages and `VariableScaleDecimal` are structs.
    - JSON of several types is a string with JSON, in which strings have quotes. `_extra` holds only undeclared
      properties.
    - If an Avro field becomes a union, a record's values move to its member's field, and other types halt the table.
    - A Protobuf timestamp outside the years 1 to 9999 makes the record bad.
    """

    V2 = 2
    """All new tables."""
