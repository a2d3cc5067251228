"""A record is bad only if the registry confirms that it has no such schema. Otherwise the table waits or halts."""

import json
import socket
import uuid
from types import SimpleNamespace

import pytest
from automq_broker.tables import TableVersion
from automq_broker.tables.errors import HaltedError, UnavailableError
from automq_broker.tables.rows.converter import RowConverter
from unit_broker.tables.rows.support import avro_bytes, outcome, record_type, rows_of


@pytest.fixture
def clock(monkeypatch):
    fake = SimpleNamespace(now=100, monotonic=lambda: fake.now)
    monkeypatch.setattr("automq_broker.schema_registry.registry.time", fake)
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
            ({"credentials_file": str(tmp_path / "binary")}, "save it as UTF-8.*binary"),
            ({"ca_file": str(tmp_path / "absent")}, "cannot reach"),
            ({"url": f"http://127.0.0.1:{unused.getsockname()[1]}"}, "cannot reach"),
            ({"url": topic.address.url + "wrong"}, "check the schema registry's URL"),
        ]:
            with pytest.raises(UnavailableError, match=words):
                rows_of(topic.converter(**changes), [value])


@pytest.mark.parametrize("response", [["a list"], {"schema": "x", "references": [{}]}])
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
        ("message M { Absent a = 1; }", "PROTOBUF", "Absent"),
        ("message M { optional group G = 1 {} }", "PROTOBUF", "is a group"),
        ("message M { string a", "PROTOBUF", "ends inside a statement"),
    ],
)
@pytest.mark.parametrize("value_type", ["by_schema_id", "by_latest_schema"])
def test_a_schema_that_cannot_be_used_halts_the_table_unless_it_tolerates_all(
    topic, value_type, schema, schema_type, words
):
    prefix = topic.register(schema, schema_type)
    topic.configure({"convert.value.type": value_type})
    with pytest.raises(HaltedError, match=f"{words}.*errors.tolerance=all"):
        topic.outcomes(prefix, [b"\0"])
    topic.configure({"convert.value.type": value_type, "errors.tolerance": "all"})
    assert words in topic.outcomes(prefix, [b"\0"])[0]


def test_a_missing_reference_halts_the_table_until_it_is_restored(topic):
    references = [{"name": "Address", "subject": f"{topic.name}-address", "version": 7}]
    prefix = topic.register(record_type(address="Address"), references=references)
    with pytest.raises(HaltedError, match=f"version 7 of the subject {topic.name}-address"):
        topic.outcomes(prefix, [b"\x02x"])
    address = json.dumps(record_type("Address", city="string"))
    topic.registry.register(f"{topic.name}-address", {"schema": address})["version"] = 7
    assert topic.outcomes(prefix, [b"\x02x"]) == [{"address": {"city": "x"}}]


def test_values_that_are_encrypted_or_framed_by_glue_halt_the_table(topic):
    rule = {"type": "ENCRYPT_PAYLOAD"}
    with pytest.raises(HaltedError, match="ENCRYPT_PAYLOAD"):
        topic.outcomes(topic.register("int", ruleSet={"encodingRules": [rule]}), [b"\x0e"])
    disabled = topic.register("int", ruleSet={"encodingRules": [rule | {"disabled": True}]})
    assert topic.outcomes(disabled, [b"\x0e"]) == [{"value": 7}]
    with pytest.raises(HaltedError, match="Glue Schema Registry"):
        topic.outcomes(b"\3\0" + uuid.UUID(int=1, version=4).bytes, [b"\x0e"])
    assert "no schema id" in topic.outcomes(b"\3\0" + bytes(16), [b"\x0e"])[0]


LATEST = {"convert.value.type": "by_latest_schema"}
MESSAGE = "convert.value.by_latest_schema.message.full.name"
TWO_MESSAGES = """syntax = "proto3"; package shop;
    message Customer { string email = 1; }
    message Order { string order_id = 1; int64 cents = 2; message Line { string sku = 1; } }"""
ORDER = b"\x0a\x03o-1\x10\x63"


@pytest.mark.parametrize("version", TableVersion)
def test_the_protobuf_message_and_the_subject_can_be_named(topic, version):
    topic.registry.register(f"{topic.name}.proto", {"schema": TWO_MESSAGES, "schemaType": "PROTOBUF"})
    configs = LATEST | {"convert.value.by_latest_schema.subject": f"{topic.name}.proto"}
    topic.configure(configs | {MESSAGE: "shop.Order"}, version)
    assert topic.outcomes(b"", [ORDER]) == [{"order_id": "o-1", "cents": 99}]
    topic.configure(configs | {MESSAGE: "shop.Order.Line"}, version)
    assert topic.outcomes(b"", [ORDER[:5]]) == [{"sku": "o-1"}]
    topic.configure(configs | {MESSAGE: "Order", "errors.tolerance": "all"}, version)
    with pytest.raises(HaltedError, match=r"has no message Order; .*: shop\.Customer, shop\.Order"):
        topic.outcomes(b"", [ORDER])


def test_only_an_old_table_takes_the_first_of_several_protobuf_messages(topic):
    topic.register(TWO_MESSAGES, "PROTOBUF")
    topic.configure(LATEST)
    with pytest.raises(HaltedError, match=f"has 2 messages; set automq.table.topic.{MESSAGE}"):
        topic.outcomes(b"", [ORDER])
    topic.configure(LATEST, TableVersion.V1)
    assert topic.outcomes(b"", [ORDER]) == [{"email": "o-1"}]


def enum(*symbols):
    return {"type": "enum", "name": "E", "symbols": list(symbols)}


def cents(scale):
    return {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": scale}


PAYER_FIRST, PAYEE_FIRST = record_type(payer="string", payee="string"), record_type(payee="string", payer="string")
TRANSFER = b"\x0aalice\x06bob"


@pytest.mark.parametrize("version", TableVersion)
@pytest.mark.parametrize(
    ("old", "new", "value"),
    [
        (PAYER_FIRST, PAYEE_FIRST, TRANSFER),
        (record_type("Outer", a=PAYER_FIRST), record_type("Outer", a=PAYEE_FIRST), TRANSFER),
        (PAYER_FIRST, record_type(payer="string", note="string"), TRANSFER),
        (record_type(a=enum("OPEN", "PAID")), record_type(a=enum("NEW", "OPEN", "PAID")), b"\2"),
        (record_type(a=["int", "string"]), record_type(a=["string", "int"]), b"\0\0"),
        (record_type(a=cents(2)), record_type(a=cents(4)), b"\2\1"),
    ],
    ids=["fields", "nested fields", "replaced field", "symbols", "members", "scale"],
)
def test_a_value_that_two_avro_versions_read_differently_halts_the_table(topic, version, old, new, value):
    topic.register(old)
    topic.configure(LATEST, version)
    assert topic.rows([value])[0]["_error"] is None
    topic.register(new)
    with pytest.raises(HaltedError, match=r"fits both.*by_latest_schema\.subject.*errors\.tolerance=all"):
        topic.rows([value])


def test_a_table_continues_after_an_ambiguous_value_in_both_ways_that_the_halt_names(topic):
    topic.register(PAYER_FIRST)
    topic.register(PAYEE_FIRST)
    topic.configure(LATEST | {"errors.tolerance": "all"})
    assert "fits both" in topic.outcomes(b"", [TRANSFER])[0]
    topic.registry.register(f"{topic.name}-first", {"schema": json.dumps(PAYER_FIRST)})
    topic.configure(LATEST | {"convert.value.by_latest_schema.subject": f"{topic.name}-first"})
    assert topic.outcomes(b"", [TRANSFER]) == [{"payer": "alice", "payee": "bob"}]


@pytest.mark.parametrize(
    ("old", "new", "row"),
    [
        (record_type(a="string"), record_type(a="string", b=["null", "int"]), {"a": "x", "b": None}),
        (record_type(a="string"), record_type(b=["null", "int"], a="string"), {"b": 7, "a": "x"}),
        (record_type(a="int", b=enum("A")), record_type(a="long", b=enum("A", "B")), {"a": 1, "b": "A"}),
        (record_type(a=["null", "R"], b="int"), record_type(a=["null", "R"], b="long"), {"a": None, "b": 1}),
    ],
    ids=["last field", "first field", "wider types", "recursive"],
)
def test_a_value_that_has_only_one_meaning_continues_after_an_avro_change(topic, old, new, row):
    topic.register(old)
    topic.register(new)
    topic.configure(LATEST)
    assert topic.outcomes(b"", [avro_bytes(new, row)]) == [row]


def test_plain_json_gets_the_columns_of_the_latest_schema(topic):
    converter, value = topic.converter("by_latest_schema"), b'{"a": 1, "b": "x"}'
    with pytest.raises(UnavailableError, match=f"register a schema for the subject {topic.name}-value"):
        rows_of(converter, [value])
    topic.register({"properties": {"a": {"type": "integer"}}}, "JSON")
    assert outcome(rows_of(converter, [value])[0]) == {"a": 1, "_extra": '{"b":"x"}'}
    topic.register({"properties": {"a": {"type": "integer"}, "b": {"type": "string"}}}, "JSON")
    assert outcome(rows_of(converter, [value])[0]) == {"a": 1, "b": "x", "_extra": None}
