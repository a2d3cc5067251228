"""Loading of an Avro schema with its references."""

import json
from typing import Any, NamedTuple

import fastavro
from fastavro.schema import SchemaParseException

from automq_broker.schemas.registry import Schema


class AvroSchema(NamedTuple):
    """A parsed Avro schema. `named` maps the full name of each record, enum and fixed type to its definition.

    `envelope` is a record whose only field, `datum`, has the schema's type. fastavro keeps named types only for a record
    schema, and this schema may be a union of references.
    """

    envelope: Any
    named: dict[str, Any]

    @property
    def type(self) -> Any:
        """The type of a record's key or value."""
        return self.envelope["fields"][0]["type"]

    @property
    def is_bytes(self) -> bool:
        """Whether the payload is the datum itself. Confluent's serializers write no length prefix for `bytes`."""
        is_plain = isinstance(self.type, dict) and "logicalType" not in self.type
        return bool((self.type["type"] if is_plain else self.type) == "bytes")


def load_avro(schema: Schema) -> AvroSchema:
    """Parse a schema. Raises ValueError if it is invalid."""
    named: dict[str, Any] = {}
    try:
        # Registries accept defaults of the wrong type, and reading does not need defaults.
        for text in schema.references.values():
            fastavro.parse_schema(json.loads(text), named, _ignore_default_error=True)
        envelope = {"type": "record", "name": "_", "fields": [{"name": "datum", "type": json.loads(schema.text)}]}
        return AvroSchema(fastavro.parse_schema(envelope, named, _ignore_default_error=True), named)
    except SchemaParseException as error:
        raise ValueError(str(error)) from error
