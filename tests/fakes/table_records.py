"""Records of about 1 KB with 18 fields, in the three formats of a schema registry, for tests and benchmarks of tables."""

import json
import random
from base64 import b64encode
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from io import BytesIO
from typing import Any

import fastavro
from fakes.processes.schema_registry import SchemaRegistry
from google.protobuf import descriptor_pool, message_factory, timestamp_pb2
from google.protobuf.descriptor_pb2 import FileDescriptorProto

FORMATS = ("avro", "protobuf", "json")

_KINDS = ["VIEW", "CLICK", "PURCHASE"]
_START = datetime(2026, 1, 1, tzinfo=UTC)
_letters = random.Random(0)
_WORDS = ["".join(_letters.choices("etaoinshrdlucmfwyp", k=_letters.randint(3, 9))) for _ in range(2000)]

_TEXT = ("string", {"type": "TYPE_STRING"}, {"type": "string"})
_LONG = ("long", {"type": "TYPE_INT64"}, {"type": "integer"})
_DOUBLE = ("double", {"type": "TYPE_DOUBLE"}, {"type": "number"})
_DEVICE = ("os", "version")
_FIELDS: dict[str, tuple[Any, dict[str, Any], dict[str, Any]]] = {
    "id": _LONG,
    "created_at": (
        {"type": "long", "logicalType": "timestamp-millis"},
        {"type": "TYPE_MESSAGE", "type_name": ".google.protobuf.Timestamp"},
        {"type": "string", "format": "date-time"},
    ),
    "user_id": _LONG,
    "session": _TEXT,
    "kind": (
        {"type": "enum", "name": "Kind", "symbols": _KINDS},
        {"type": "TYPE_ENUM", "type_name": ".shop.Kind"},
        {"enum": _KINDS},
    ),
    "url": _TEXT,
    "referrer": (["null", "string"], {"type": "TYPE_STRING"}, {"type": ["null", "string"]}),
    "user_agent": _TEXT,
    "country": _TEXT,
    "city": _TEXT,
    "status": ("int", {"type": "TYPE_INT32"}, {"type": "integer"}),
    "bytes_sent": _LONG,
    "duration": _DOUBLE,
    "amount": _DOUBLE,
    "is_mobile": ("boolean", {"type": "TYPE_BOOL"}, {"type": "boolean"}),
    "tags": (
        {"type": "array", "items": "string"},
        {"type": "TYPE_STRING", "label": "LABEL_REPEATED"},
        {"type": "array", "items": {"type": "string"}},
    ),
    "device": (
        {"type": "record", "name": "Device", "fields": [{"name": name, "type": "string"} for name in _DEVICE]},
        {"type": "TYPE_MESSAGE", "type_name": ".shop.Device"},
        {"type": "object", "properties": {name: {"type": "string"} for name in _DEVICE}},
    ),
    "message": _TEXT,
}
"""The Avro type, the Protobuf field and the JSON Schema of each field."""

AVRO_SCHEMA = {
    "type": "record",
    "name": "shop.Event",
    "fields": [{"name": n, "type": t[0]} for n, t in _FIELDS.items()],
}
JSON_SCHEMA = {"title": "Event", "type": "object", "properties": {name: types[2] for name, types in _FIELDS.items()}}


def event(n: int) -> dict[str, Any]:
    """Return the n-th record, whose field `id` is n. Its text is drawn from 2 000 words."""
    rng = random.Random(n)
    words = rng.choices(_WORDS, k=108)
    return {
        "id": n,
        "created_at": _START + timedelta(milliseconds=n),
        "user_id": rng.getrandbits(24),
        "session": f"{rng.getrandbits(128):032x}",
        "kind": _KINDS[n % 3],
        "url": "https://shop.example/" + "/".join(words[:5]),
        "referrer": "https://search.example/?q=" + "+".join(words[5:9]),
        "user_agent": f"Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/{100 + n % 40}.0",
        "country": ("DE", "US", "JP", "BR", "IN")[n % 5],
        "city": words[9],
        "status": 404 if n % 50 == 0 else 200,
        "bytes_sent": rng.getrandbits(18),
        "duration": rng.random(),
        "amount": rng.getrandbits(16) / 100,
        "is_mobile": n % 2 == 0,
        "tags": words[10:13],
        "device": {"os": ("linux", "android", "ios")[n % 3], "version": f"{n % 17}.{n % 4}"},
        "message": " ".join(words[13:]),
    }


def encoder(value_format: str, registry: SchemaRegistry, topic: str) -> Callable[[int], bytes]:
    """Register the topic's schema, and return a function that gives the n-th record in Confluent's wire format."""
    schema_type, text, encode = {"avro": _avro, "protobuf": _protobuf, "json": _json}[value_format]()
    prefix = registry.register(f"{topic}-value", {"schemaType": schema_type, "schema": text})["id"].to_bytes(5)
    return lambda n: prefix + encode(event(n))


def _avro() -> tuple[str, str, Callable[[dict[str, Any]], bytes]]:
    schema = fastavro.parse_schema(AVRO_SCHEMA)

    def encode(fields: dict[str, Any]) -> bytes:
        fastavro.schemaless_writer(stream := BytesIO(), schema, fields)
        return stream.getvalue()

    return "AVRO", json.dumps(AVRO_SCHEMA), encode


def _json() -> tuple[str, str, Callable[[dict[str, Any]], bytes]]:
    encode = json.JSONEncoder(separators=(",", ":"), default=datetime.isoformat).encode
    return "JSON", json.dumps(JSON_SCHEMA), lambda fields: encode(fields).encode()


def _protobuf() -> tuple[str, str, Callable[[dict[str, Any]], bytes]]:
    def message(name: str, fields: dict[str, dict[str, Any]]) -> dict[str, Any]:
        numbered = enumerate(fields.items(), 1)
        return {"name": name, "field": [{"name": n, "number": at, "label": 1} | more for at, (n, more) in numbered]}

    file = FileDescriptorProto(
        name="event.proto",
        package="shop",
        syntax="proto3",
        dependency=[timestamp_pb2.DESCRIPTOR.name],
        message_type=[
            message("Event", {name: types[1] for name, types in _FIELDS.items()}),
            message("Device", dict.fromkeys(_DEVICE, _TEXT[1])),
        ],
        enum_type=[{"name": "Kind", "value": [{"name": name, "number": at} for at, name in enumerate(_KINDS)]}],
    ).SerializeToString()
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
    event_class = message_factory.GetMessageClass(pool.AddSerializedFile(file).message_types_by_name["Event"])
    return "PROTOBUF", b64encode(file).decode(), lambda fields: b"\0" + event_class(**fields).SerializeToString()
