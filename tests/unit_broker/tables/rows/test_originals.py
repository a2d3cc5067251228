"""A row has its record's value in `_raw` if its columns do not hold that exactly, and only then."""

import json
import random
from decimal import Decimal

import pytest
from automq_broker.tables import TableVersion
from fakes.table_records import FORMATS, encoder
from unit_broker.tables.rows.support import avro_bytes, record_type

NUMBER, TIME = {"type": "number"}, {"type": "string", "format": "date-time"}
DATE = {"type": "string", "format": "date"}


def assert_kept(topic, prefix, exact, inexact):
    """Convert the payloads together in both orders, beside a bad record, and each alone."""
    cases = [(prefix + each, each in inexact) for each in (*exact, *inexact)]
    for batch in (cases, cases[::-1], [(prefix + b"\xff", True), *cases], *([each] for each in cases)):
        rows = topic.rows([value for value, _ in batch])
        assert [row["_raw"] for row in rows] == [value if is_kept else None for value, is_kept in batch]
        assert all(row["_error"] is None or row["_raw"] == prefix + b"\xff" for row in rows)


@pytest.mark.parametrize(
    ("schema", "exact", "inexact"),
    [
        (
            NUMBER,
            ["0.1", "0.30000000000000004", "-1.2345678901234568E-5", "2.50000000000000000000", "1e300", "NaN"],
            ["90071992547409.93", "-0.10000000000000000001", "1e400", "1.5E-400", "1e99999999999999999999"],
        ),
        ({"type": "integer"}, ["9007199254740993", "1.0"], ["1.00000000000000000001"]),
        ({"type": "string"}, ['"90071992547409.93"', '"0, 090071992547409.93 1e400 "'], ['"\\ud83d"']),
        ({}, ['{"b": [0.5]}'], ['{"b": [90071992547409.93]}']),
        (NUMBER | {"format": "decimal"}, ["90071992547409.93", "1.5"], []),
        (
            TIME,
            [
                '"2026-03-04T12:00:00.123456Z"',
                '"2026-03-04T12:00:00.123456000+02:00"',
                '"9999-12-31T23:59:59Z"',
                "null",
            ],
            ['"2026-03-04T12:00:00.123456789Z"', '"0000-00-00 00:00:00"', '"infinity"', '"+30000-01-01T00:00:00Z"'],
        ),
        (DATE, ['"2026-03-04"', '"9999-12-31"'], ['"0000-00-00"', '"2026-03-00"', '"-infinity"', '""']),
        ({"type": "array", "items": DATE}, ["[]", '["2026-03-04", null]', "null"], ['["2026-03-04", "0000-00-00"]']),
        (
            {"type": "object", "additionalProperties": {"type": "array", "items": DATE}},
            ["{}", '{"x": [], "y": ["2026-03-04"]}'],
            ['{"x": [], "y": ["infinity"]}'],
        ),
    ],
    ids=["number", "integer", "string", "text", "decimal", "timestamp", "date", "list", "map"],
)
def test_json(topic, schema, exact, inexact):
    prefix = topic.register({"properties": {"a": schema}, "additionalProperties": False}, "JSON")
    assert_kept(topic, prefix, *([f'{{"a": {each}}}'.encode() for each in texts] for texts in (exact, inexact)))


@pytest.mark.parametrize("version", TableVersion)
def test_a_rounded_number_is_kept_in_any_table_and_also_if_it_is_undeclared(topic, version):
    topic.configure(version=version)
    rounded = [b'{"a":90071992547409.93}', b'{"b":90071992547409.93}', '{"a":90071992547409.93}'.encode("utf-16")]
    assert_kept(topic, topic.register({"properties": {"a": NUMBER}}, "JSON"), [b'{"a":1.5,"b":1.5}'], rounded)


def test_a_long_string_of_digits_is_no_number(topic):
    assert_kept(topic, topic.register({"type": "string"}, "JSON"), [b'"%b"' % (b"1" * 500_000)], [])


def test_numbers_of_every_length(topic):
    rng, prefix = random.Random(0), topic.register(NUMBER, "JSON")
    texts = [
        rng.choice(["{:f}", "{:e}"]).format(Decimal(rng.randrange(10**digits) * 10 + 1).scaleb(-rng.randrange(1, 25)))
        for digits in range(8, 22)
        for _ in range(50)
    ]
    for text, row in zip(texts, topic.rows([prefix + each.encode() for each in texts]), strict=True):
        assert (row["_raw"] is None) == (Decimal(json.dumps(row["value"])) == Decimal(text)), text


@pytest.mark.parametrize("version", TableVersion)
def test_avro_times_beyond_the_years_of_a_table(topic, version):
    times = {"type": "array", "items": {"type": "long", "logicalType": "timestamp-millis"}}
    topic.configure(version=version)
    prefix = topic.register(record_type(day={"type": "int", "logicalType": "date"}, times=times))

    def value(day, *times):
        return avro_bytes(
            record_type(day="int", times={"type": "array", "items": "long"}), {"day": day, "times": times}
        )

    assert_kept(topic, prefix, [value(0), value(1, 2, 3)], [value(2**31 - 1), value(0, 1, 2**63 - 1)])


def test_nanoseconds_that_have_a_second_column_need_no_original(topic):
    prefix = topic.register(record_type(at={"type": "long", "logicalType": "timestamp-nanos"}))
    assert_kept(topic, prefix, [avro_bytes("long", each) for each in (1_760_000_000_123_456_789, 2**63 - 1)], [])


PROTO = """syntax = "proto3"; import "google/protobuf/timestamp.proto";
    message M {
        google.protobuf.Timestamp at = 1; repeated Inner list = 2; map<string, Inner> by_name = 3; M next = 4;
        oneof either { Inner left = 5; int32 right = 6; }
        message Inner { google.protobuf.Timestamp at = 1; }
    }"""


def field(number, body):
    return bytes([number << 3 | 2, len(body)]) + body


@pytest.mark.parametrize("version", TableVersion)
def test_protobufs_undeclared_fields_and_nanoseconds(topic, version):
    topic.configure(version=version)
    micros, nanos, undeclared = field(1, b"\x10\xe8\x07"), field(1, b"\x10\xe9\x07"), field(9, b"x")

    def places(inner):
        entry = field(1, b"k") + field(2, inner)
        return [inner, field(2, b"") + field(2, inner), field(3, entry), field(5, inner)]

    exact = [b"", b"\x30\x01", field(4, nanos), *places(micros)]
    inexact = [*places(nanos), *places(undeclared), field(4, undeclared)]
    assert_kept(topic, topic.register(PROTO, "PROTOBUF") + b"\0", exact, inexact)


@pytest.mark.parametrize("value_format", FORMATS)
def test_usual_records_have_no_original(topic, value_format):
    values = map(encoder(value_format, topic.registry, topic.name), range(50))
    assert {row["_raw"] for row in topic.rows(list(values))} == {None}
