"""Conversion of Avro to JSON: unions without wrappers, logical types as strings, and bytes in hex."""

import json
from io import BytesIO
from typing import Any

import fastavro
from fastavro.schema import SchemaParseException
from pydantic_core import to_json

from automq_broker.schemas.registry import Schema


class AvroReader:
    """Decodes the records of one Avro schema to JSON."""

    def __init__(self, schema: Schema) -> None:
        named: dict[str, Any] = {}
        try:
            for text in schema.references.values():
                fastavro.parse_schema(json.loads(text), named, _ignore_default_error=True)
            # fastavro keeps named types only for a record schema, and this schema may be a union of references.
            envelope = {"type": "record", "name": "_", "fields": [{"name": "datum", "type": json.loads(schema.text)}]}
            # Registries accept defaults of the wrong type, and reading does not need defaults.
            self._schema = fastavro.parse_schema(envelope, named, _ignore_default_error=True)
        except SchemaParseException as error:
            raise ValueError(str(error)) from error

    def __call__(self, payload: bytes) -> bytes:
        """Decode one datum, which must fill the whole payload."""
        if self._schema["fields"][0]["type"] == "bytes":  # Confluent's serializers write no length prefix
            return to_json(payload.hex())
        stream = BytesIO(payload)
        datum = fastavro.schemaless_reader(stream, self._schema, None)["datum"]
        if stream.read(1):
            raise ValueError("the record is longer than its schema says")
        return to_json(datum, bytes_mode="hex", inf_nan_mode="strings")
