"""Tables of release 0.2.0 keep the columns and values that the release gave them."""

import json
from datetime import time

import pytest
from automq_broker.tables import TableVersion
from unit_broker.tables.rows.support import avro_bytes, record_type

DECIMAL = {"title": "org.apache.kafka.connect.data.Decimal", "connect.parameters": {"scale": "2"}}
VARIABLE = record_type("io.debezium.data.VariableScaleDecimal", scale="int", value="bytes")


@pytest.fixture
def old(topic):
    topic.configure(version=TableVersion.V1)
    return topic


@pytest.mark.parametrize(
    ("avro_type", "datum"),
    [
        ({"type": "int", "logicalType": "time-millis"}, time(1)),
        ({"type": "long", "logicalType": "timestamp-nanos"}, 5),
        ({"type": "int", "connect.name": "io.debezium.time.Date"}, 20_000),
        ({"type": "bytes", "connect.name": DECIMAL["title"]}, b"\1"),
        ({"type": "fixed", "name": "U", "size": 16, "logicalType": "uuid"}, bytes(16)),
        (VARIABLE, {"scale": 1, "value": b"\1"}),
        ("null", None),
        ({"type": "array", "items": "null"}, [None]),
    ],
)
def test_avro(old, avro_type, datum):
    assert old.outcomes(old.register(record_type(a=avro_type)), [avro_bytes(avro_type, datum)]) == [{"a": datum}]


@pytest.mark.parametrize(
    ("schema", "text", "stored"),
    [
        ({"type": "string", "format": "date-time"}, '"2026-01-02T03:04:05+02:00"', "2026-01-02T03:04:05+02:00"),
        ({"type": "integer", "title": "io.debezium.time.Date"}, "5", 5),
        ({"type": "string", "connect.type": "bytes"}, '"AA=="', "AA=="),
        ({"oneOf": [{"const": "open"}, {"const": "paid"}]}, '"paid"', '"paid"'),
        ({"oneOf": [{"properties": {"b": {}}}, {"properties": {"c": {}}}]}, '{"b": 1}', '{"b":1}'),
        ({"allOf": [{"type": "null"}, {"properties": {"b": {}}}]}, "null", None),
        (DECIMAL, '"BNI="', "12.34"),
        (DECIMAL, "12.50", "12.5"),
        (DECIMAL, "1234.123456789012345678", "1234.123456789012345678"),
    ],
)
def test_json_schema(old, schema, text, stored):
    prefix = old.register({"properties": {"a": schema}, "additionalProperties": False}, "JSON")
    assert json.dumps(old.outcomes(prefix, [f'{{"a": {text}}}'.encode()])) == json.dumps([{"a": stored}])
