"""A record is bad only if the registry confirms that it has no such schema. Other failures make the table wait."""

import socket
from types import SimpleNamespace

import pytest
from automq_broker.tables.errors import HaltedError, UnavailableError
from automq_broker.tables.rows.converter import RowConverter
from unit_broker.tables.rows.support import outcome, record_type, rows_of


@pytest.fixture
def clock(monkeypatch):
    fake = SimpleNamespace(now=100, monotonic=lambda: fake.now)
    monkeypatch.setattr("automq_broker.schemas.registry.time", fake)
    return fake


@pytest.mark.parametrize("value_type", ["by_schema_id", "by_latest_schema"])
@pytest.mark.parametrize("status", [302, 401, 403, 404, 429, 500, 503])
def test_a_registry_that_fails_makes_the_table_wait_until_it_works(topic, clock, monkeypatch, status, value_type):
    prefix, converter = topic.register("int"), topic.converter(value_type)
    value = prefix + b"\x0e" if value_type == "by_schema_id" else b"\x0e"
    monkeypatch.setattr(topic.registry, "outage", status)
    with pytest.raises(UnavailableError, match=str(status)):
        rows_of(converter, [value])
    topic.registry.outage, clock.now = None, 106
    assert rows_of(converter, [value])[0]["value"] == 7


def test_wrong_settings_make_the_table_wait(topic, tmp_path):
    value = topic.register("int") + b"\x0e"
    (tmp_path / "binary").write_bytes(b"\xff\xfe\x00")
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        for changes, words in [
            ({"credentials_file": None}, "401"),
            ({"credentials_file": str(tmp_path / "absent")}, "absent"),
            ({"credentials_file": str(tmp_path / "binary")}, "."),
            ({"ca_file": str(tmp_path / "absent")}, "cannot reach"),
            ({"url": f"http://127.0.0.1:{unused.getsockname()[1]}"}, "cannot reach"),
            ({"url": topic.address.url + "wrong"}, "check the schema registry's URL"),
        ]:
            with pytest.raises(UnavailableError, match=words):
                rows_of(topic.converter(**changes), [value])


@pytest.mark.parametrize("response", [["a list"], {"schema": "x", "references": [{}]}, {"schema": "message M {}", "schemaType": "PROTOBUF"}])  # fmt: skip
def test_a_server_that_responds_with_something_else_makes_the_table_wait(topic, monkeypatch, response):
    monkeypatch.setattr(topic.registry, "find", lambda *_: response)
    with pytest.raises(UnavailableError):
        topic.rows([b"\0\0\0\0\1\0"])


def test_without_a_registry_the_table_halts():
    with pytest.raises(HaltedError, match="--schema-registry"):
        rows_of(RowConverter("t", "by_schema_id", keeps_bad_records=True, registry=None), [b"\0\0\0\0\1\0"])


def test_an_unknown_id_is_bad_until_a_schema_gets_that_id(topic):
    future = (int.from_bytes(topic.register("int")) + 1).to_bytes(5)
    topic.registry.asked.clear()
    assert all("is unknown" in each for each in topic.outcomes(future, [b"\x0e"] * 50))
    assert len(topic.registry.asked) == 3
    assert topic.register("long") == future
    assert topic.outcomes(future, [b"\x0e"]) == [{"value": 7}]


def test_a_known_schema_needs_no_registry(topic, monkeypatch):
    prefix = topic.register("int")
    topic.outcomes(prefix, [b"\x0e"])
    monkeypatch.setattr(topic.registry, "outage", 503)
    assert topic.outcomes(prefix, [b"\x0e"]) == [{"value": 7}]
    assert "no schema id" in topic.outcomes(b"\0\xff\xff\xff\xff", [b"\x0e"])[0]


def doubling(levels):
    schema = record_type("L0", a="null")
    for level in range(1, levels):
        schema = record_type(f"L{level}", a=schema, b=f"L{level - 1}")
    return schema


@pytest.mark.parametrize(
    ("schema", "schema_type", "words"),
    [
        ("Absent", "AVRO", "Absent"),
        (doubling(25), "AVRO", "more than 5000 fields"),
        (doubling(40), "AVRO", "more than 30 levels"),
        ({"properties": ["a"]}, "JSON", "cannot be used"),
        ("a", "XML", "XML is not supported"),
    ],
)
def test_a_schema_that_cannot_be_used_gives_bad_rows(topic, schema, schema_type, words):
    assert words in topic.outcomes(topic.register(schema, schema_type), [b"{}"])[0]


def test_plain_json_gets_the_columns_of_the_latest_schema(topic):
    converter, value = topic.converter("by_latest_schema"), b'{"a": 1, "b": "x"}'
    with pytest.raises(UnavailableError, match=f"register a schema for the subject {topic.name}-value"):
        rows_of(converter, [value])
    topic.register({"properties": {"a": {"type": "integer"}}}, "JSON")
    assert outcome(rows_of(converter, [value])[0]) == {"a": 1, "_extra": '{"b":"x"}'}
    topic.register({"properties": {"a": {"type": "integer"}, "b": {"type": "string"}}}, "JSON")
    assert outcome(rows_of(converter, [value])[0]) == {"a": 1, "b": "x", "_extra": None}
