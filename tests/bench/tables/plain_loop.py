"""The peer of the table worker: a consumer loop that decodes each record and calls pyiceberg's `append`.

    python -m bench.tables.plain_loop BOOTSTRAP TOPIC RECORDS FORMAT SCHEMA DIRECTORY

It prints its CPU seconds, without those of its start. It is not exactly once, checks no types, and does not partition.
"""

import json
import sys
import time
from base64 import b64decode
from collections.abc import Callable
from io import BytesIO
from typing import Any

import fastavro
import pyarrow as pa
from confluent_kafka import Consumer
from google.protobuf import descriptor_pool, message_factory, timestamp_pb2
from google.protobuf.json_format import MessageToDict
from pyiceberg.catalog.sql import SqlCatalog

_APPEND_ROWS = 50_000


def _decoder(value_format: str, schema: str) -> Callable[[bytes], dict[str, Any]]:
    if value_format == "json":
        return lambda value: json.loads(value[5:])
    if value_format == "avro":
        parsed = fastavro.parse_schema(json.loads(schema))
        return lambda value: fastavro.schemaless_reader(BytesIO(value[5:]), parsed)
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
    message = message_factory.GetMessageClass(pool.AddSerializedFile(b64decode(schema)).message_types_by_name["Event"])
    return lambda value: MessageToDict(
        message.FromString(value[6:]), preserving_proto_field_name=True, always_print_fields_with_no_presence=True
    )


def main(bootstrap: str, topic: str, records: str, value_format: str, schema: str, directory: str) -> None:
    """Copy the topic's records to a new table."""
    decode = _decoder(value_format, schema)
    catalog = SqlCatalog("peer", uri=f"sqlite:///{directory}/catalog.db", warehouse=f"file://{directory}")
    catalog.create_namespace("default")
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": directory, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    started, left, rows, table = time.process_time(), int(records), [], None
    while left:
        for message in consumer.consume(1000, 1):
            place = {"partition": message.partition(), "offset": message.offset(), "time": message.timestamp()[1]}
            rows.append(decode(message.value()) | place | {"key": message.key()})
        if len(rows) >= min(left, _APPEND_ROWS):
            data = pa.Table.from_pylist(rows)
            table = table or catalog.create_table(("default", topic), data.schema)
            table.append(data)
            left, rows = left - len(rows), []
    print(time.process_time() - started)
    consumer.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
