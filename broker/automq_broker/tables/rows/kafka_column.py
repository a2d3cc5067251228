"""The column `_kafka`, which holds everything of a record except its value."""

from collections.abc import Sequence
from typing import Any, Final, Protocol

import pyarrow as pa
import pyarrow.compute as pc

from automq_broker.kernel.message_headers import headers_of
from automq_broker.tables.rows.columns import SECONDS, TIMESTAMP

Headers = Sequence[tuple[str, bytes | None]]

_HEADERS: Final = pa.list_(pa.struct([("key", pa.string()), ("value", pa.binary())]))
_KAFKA: Final = pa.struct(
    [
        ("partition", pa.int32()),
        ("offset", pa.int64()),
        ("timestamp", TIMESTAMP),
        ("key", pa.binary()),
        ("headers", _HEADERS),
        ("schema_id", pa.string()),
        ("invalid_timestamp", pa.int64()),
    ]
)
_NO_TIMESTAMP: Final = -1
_LAST_MS: Final = SECONDS.stop * 1000 - 1


class KafkaRecord(Protocol):
    """A consumed record. `confluent_kafka.Message` implements this protocol."""

    def partition(self) -> int: ...
    def offset(self) -> int: ...
    def timestamp(self) -> tuple[int, int]: ...
    def key(self) -> bytes | None: ...
    def value(self) -> bytes | None: ...
    def headers(self) -> Headers | None: ...
    def set_headers(self, headers: Any, /) -> None: ...


def read_headers(records: Sequence[KafkaRecord]) -> list[Headers | None]:
    """Return the headers of each record, or None for a record that has a header key which is not UTF-8."""
    return list(map(headers_of, records))


def kafka_column(records: Sequence[KafkaRecord], headers: Sequence[Headers | None], schema_id: str | None) -> Any:
    """Return the column for records that have the same schema.

    A timestamp before 1970 or after 9999 is stored as a number in `invalid_timestamp`, because readers and partition
    transforms fail on some of them.
    """
    milliseconds = pa.array([each.timestamp()[1] for each in records], pa.int64())
    is_valid = pc.and_(pc.greater_equal(milliseconds, 0), pc.less_equal(milliseconds, _LAST_MS))
    arrays = [
        pa.array([each.partition() for each in records], pa.int32()),
        pa.array([each.offset() for each in records], pa.int64()),
        pc.multiply(pc.if_else(is_valid, milliseconds, None), 1000).view(TIMESTAMP),
        pa.array([each.key() for each in records], pa.binary()),
        pa.array(headers, _HEADERS),
        pa.repeat(pa.scalar(schema_id, pa.string()), len(records)),
        pc.if_else(pc.or_(is_valid, pc.equal(milliseconds, _NO_TIMESTAMP)), None, milliseconds),
    ]
    return pa.StructArray.from_arrays(arrays, fields=list(_KAFKA))
