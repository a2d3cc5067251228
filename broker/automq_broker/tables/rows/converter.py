"""Conversion of a list of records to Arrow tables, with a row for every record."""

from collections.abc import Sequence
from typing import Any, Final

import pyarrow as pa

from automq_broker.schemas.registry import Registry
from automq_broker.tables.errors import HaltedError
from automq_broker.tables.rows.kafka_column import Headers, KafkaRecord, kafka_column
from automq_broker.tables.rows.readers import Reader, read_bytes, read_json_text, read_text

_READERS: Final = {"raw": Reader(read_bytes), "string": Reader(read_text), "json": Reader(read_json_text)}


class RowConverter:
    """Converts the records of one topic to Arrow tables."""

    def __init__(self, topic: str, value_type: str, *, keeps_bad_records: bool, registry: Registry | None) -> None:
        self._reader = _READERS[value_type]
        self._keeps_bad_records = keeps_bad_records

    def convert(self, records: Sequence[KafkaRecord]) -> list[Any]:
        """Return tables that together have one row for each record."""
        try:
            values = self._reader.read([each.value() for each in records])
        except ValueError as error:
            if len(records) == 1:
                return [self.reject(records[0], str(error))]
            return self.convert(records[: len(records) // 2]) + self.convert(records[len(records) // 2 :])
        return [_table(records, values, [None] * len(records), [None] * len(records))] if records else []

    def reject(self, record: KafkaRecord, reason: str) -> Any:
        """Return the row of a bad record without decoding its value."""
        if not self._keeps_bad_records:
            raise HaltedError(f"offset {record.offset()} of partition {record.partition()}: {reason}")
        return _table([record], None, [reason], [record.value()])


def _table(records: Sequence[KafkaRecord], values: Any, errors: list[Any], raw: list[Any]) -> Any:
    columns = {} if values is None else dict(zip(values.type.names, values.flatten(), strict=True))
    headers: list[Headers | None] = [each.headers() or () for each in records]
    columns["_kafka"] = kafka_column(records, headers, None)
    return pa.table(columns | {"_error": pa.array(errors, pa.string()), "_raw": pa.array(raw, pa.binary())})
