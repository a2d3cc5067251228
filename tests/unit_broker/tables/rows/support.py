"""Helpers that convert values and check what holds for every result."""

import itertools
import json
from base64 import b64encode
from dataclasses import replace
from io import BytesIO

import fastavro
import pyarrow as pa
import pyarrow.parquet as pq
from automq_broker.contract.tables import CONFIG_PREFIX, TableConfig
from automq_broker.schema_registry.registry import Registry
from automq_broker.tables import TableVersion
from automq_broker.tables.rows.converter import RowConverter
from confluent_kafka import Message

_numbers = itertools.count()


def message(offset, value, **more):
    return Message(**{"partition": 0, "offset": offset, "value": value, "timestamp": (1, 1000), **more})


def rows_of(converter, records):
    """Convert values or messages. Return one row for each, in order, as read back from Parquet."""
    messages = [each if isinstance(each, Message) else message(at, each) for at, each in enumerate(records)]
    rows = []
    for table in converter.convert(messages):
        table.validate(full=True)
        pq.write_table(table, file := pa.BufferOutputStream())
        stored = pq.ParquetFile(pa.BufferReader(file.getvalue())).read(use_threads=False)
        rows += stored.to_pylist(maps_as_pydicts="strict")
    rows.sort(key=lambda row: row["_kafka"]["offset"])
    assert [row["_kafka"]["offset"] for row in rows] == [each.offset() for each in messages]
    for row, each in zip(rows, messages, strict=True):
        assert row["_raw"] == each.value() or row["_raw"] is row["_error"] is None
    return rows


def outcome(row):
    """Return the row's error, or else its value columns."""
    return row["_error"] or {name: each for name, each in row.items() if name not in ("_kafka", "_error", "_raw")}


def record_type(name="R", /, **fields):
    return {"type": "record", "name": name, "fields": [{"name": n, "type": t} for n, t in fields.items()]}


def avro_bytes(schema, datum):
    fastavro.schemaless_writer(stream := BytesIO(), schema, datum)
    return stream.getvalue()


class Topic:
    """Registers schemas under a topic's subject, and converts its values."""

    def __init__(self, registry):
        self.registry = registry
        self.name = f"topic-{next(_numbers)}"
        self.address = Registry(registry.url, str(registry.credentials_file), str(registry.authority.file))
        self._converter = self.converter()

    def converter(self, value_type="by_schema_id", *, keeps_bad_records=True, **changes):
        address = replace(self.address, **changes)
        return RowConverter(self.name, value_type, keeps_bad_records=keeps_bad_records, registry=address)

    def configure(self, configs=None, version=TableVersion.V2):
        """Convert from now on as a table of this version does, with topic configs that are named without their prefix."""
        given = {"convert.value.type": "by_schema_id", **(configs or {})}
        config = TableConfig.of(self.name, {CONFIG_PREFIX + name: value for name, value in given.items()})
        self._converter = RowConverter(
            self.name, config.value_type, keeps_bad_records=True, registry=self.address, version=version, config=config
        )

    def register(self, schema, schema_type="AVRO", **more):
        """Return the five bytes that precede a value of the schema."""
        if schema_type != "PROTOBUF":
            text = json.dumps(schema)
        else:
            text = schema if isinstance(schema, str) else b64encode(schema.SerializeToString()).decode()
        given = {"schema": text, "schemaType": schema_type, **more}
        return self.registry.register(f"{self.name}-value", given)["id"].to_bytes(5)

    def reference(self, name, prefix):
        return {"name": name, "subject": f"{self.name}-value", "version": int.from_bytes(prefix)}

    def rows(self, records):
        return rows_of(self._converter, records)

    def outcomes(self, prefix, payloads):
        return [outcome(row) for row in self.rows([prefix + each for each in payloads])]

    def types(self, value):
        """Return the Arrow type of each value column."""
        (table,) = self._converter.convert([message(0, value)])
        return {each.name: each.type for each in list(table.schema)[:-3]}
