"""Records that name a schema, and what the console says where it cannot decode them."""

import asyncio
import json
from base64 import b64decode, b64encode
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from uuid import UUID

import pytest
from automq_broker.console.scan import Filter, Scan
from automq_broker.console.schemas import process
from automq_broker.console.schemas.decoder import Decoder
from automq_broker.kernel.errors import Refused
from automq_broker.schema_registry.registry import Registry
from automq_broker.settings import load_settings
from automq_broker.wire.records import Record, encode_batch
from fakes.processes.schema_registry import SchemaRegistry, schema_registry
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from pydantic_core import to_json

LINKED = {"type": "record", "name": "Link", "fields": [{"name": "next", "type": ["null", "Link"]}]}
WRONG_DEFAULT = {"type": "record", "name": "R", "fields": [{"name": "a", "type": "int", "default": None}]}


@pytest.fixture(scope="module")
def registry(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SchemaRegistry]:
    with schema_registry(tmp_path_factory.mktemp("registry")) as running:
        yield running


@pytest.fixture
def address(registry: SchemaRegistry) -> Registry:
    return Registry(registry.url, str(registry.credentials_file), str(registry.authority.file))


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """A busy machine must not pass for a registry or a decoder that hangs."""
    monkeypatch.setattr("automq_broker.schema_registry.registry._TIMEOUT_S", 120)
    monkeypatch.setattr(process, "_TIMEOUT_S", 120)


def prefix(registry: SchemaRegistry, avro: object = None, **more: object) -> bytes:
    return registry.register("s", {"schema": json.dumps(avro), **more})["id"].to_bytes(5)


@pytest.mark.parametrize(
    ("schema", "payload", "shown"),
    [
        ("string", b"\x04\xc3\xa4", '"ä"'),
        ("bytes", b"\xff\x00", '"ff00"'),
        ({"type": "bytes"}, b"\xff\x00", '"ff00"'),
        (["null", "bytes"], b"\x02\x02\xff", '"ff"'),
        ("float", b"\x00\x00\xc0\x7f", '"NaN"'),
        (["null", {"type": "map", "values": "float"}], b"\x02\x02\x02a\xcd\xcc\xcc\x3d\x00", '{"a":0.1}'),
        ({"type": "array", "items": {"type": "float"}}, b"\x02\xff\xff\x7f\x7f\x00", to_json([3.4028235e38]).decode()),
        ({"type": "bytes", "logicalType": "decimal", "precision": 2, "scale": 1}, b"\x04\xfb\x2e", '"-123.4"'),
        ({"type": "int", "logicalType": "time-millis"}, b"\xfe\xff\xff\xff\x0f", "2147483647"),
        (LINKED, b"\x02\x00", '{"next":{"next":null}}'),
        (WRONG_DEFAULT, b"\x02", '{"a":1}'),
    ],
)
def test_avro_becomes_json(
    registry: SchemaRegistry, address: Registry, schema: object, payload: bytes, shown: str
) -> None:
    assert Decoder(address).decode(prefix(registry, schema) + payload, None).json == shown.encode()


def test_a_topic_of_several_event_types_is_a_union_of_references(registry: SchemaRegistry, address: Registry) -> None:
    references = [{"name": "Link", "subject": "s", "version": int.from_bytes(prefix(registry, LINKED))}]
    record = prefix(registry, ["int", "Link"], references=references) + b"\x02\x00"
    assert Decoder(address).decode(record, None).json == b'{"next":null}'


def test_an_id_is_looked_up_in_the_context_of_the_records_subject_first(
    registry: SchemaRegistry, address: Registry
) -> None:
    start = prefix(registry, "long")
    registry.register("my.orders-value", {"schema": '"string"'})["id"] = int.from_bytes(start)
    scan = Scan(Filter(), "my.orders")
    batch = encode_batch([Record(key=start + b"\x0e", value=start + b"\x02a")])
    scan.read(0, memoryview(batch), 0, 1, Decoder(address).decode)
    assert [b64decode(scan.records[0][part]["json"]["base64"]) for part in ("key", "value")] == [b"7", b'"a"']


def test_a_guid_may_precede_the_payload_and_other_bytes_that_begin_with_1_stay_bytes(
    registry: SchemaRegistry, address: Registry
) -> None:
    decoder, record = (
        Decoder(address),
        b"\1" + UUID(registry.register("s", {"schema": '"int"'})["guid"]).bytes + b"\x0e",
    )
    registry.asked.clear()
    assert {decoder.decode(b"\1" + bytes([each]) * 20, None, "binary-value") for each in range(1, 100)} == {None}
    assert len(registry.asked) == 8
    assert decoder.decode(record, None, "orders-value").json == b"7"


def test_protobuf_imports_what_registries_have_built_in(registry: SchemaRegistry, address: Registry) -> None:
    types = {"day": ".google.type.Date", "price": ".confluent.type.Decimal"}
    fields = [{"name": name, "number": at, "type": 11, "label": 1, "type_name": types[name]} for at, name in enumerate(types, 1)]  # fmt: skip
    imports = ["google/type/date.proto", "confluent/type/decimal.proto", "confluent/meta.proto"]
    file = FileDescriptorProto(syntax="proto3", dependency=imports, message_type=[{"name": "M", "field": fields}])
    start = prefix(registry, schemaType="PROTOBUF", schema=b64encode(file.SerializeToString()).decode())
    decoder = Decoder(address)
    assert json.loads(decoder.decode(start + b"\x00\x0a\x02\x10\x05\x12\x02\x18\x02", None).json) == {
        "day": {"year": 0, "month": 5, "day": 0},
        "price": {"value": "", "precision": 0, "scale": 2},
    }
    for payload in (b"", b"\x01", b"\x02\x08", b"\x00\x0a\x7f"):
        assert "does not match" in decoder.decode(start + payload, None).error


@pytest.mark.parametrize(
    ("schema", "payload", "words"),
    [("int", b"\x02\x02", "longer than"), ("string", b"\x08a", "does not match"), ("Absent", b"", "Absent")],
)
def test_what_does_not_fit_is_named(
    registry: SchemaRegistry, address: Registry, schema: str, payload: bytes, words: str
) -> None:
    assert words in Decoder(address).decode(prefix(registry, schema) + payload, None).error


def test_the_registry_is_asked_once_for_a_schema_and_never_for_plain_records(
    registry: SchemaRegistry, address: Registry
) -> None:
    decoder = Decoder(address)
    registry.asked.clear()
    assert {decoder.decode(each, None) for each in (b"", b"\0", b"plain text", (42).to_bytes(8))} == {None}
    for _ in range(3):
        assert "404" in decoder.decode((9999).to_bytes(5), None).error
    assert registry.asked == ["/registry/schemas/ids/9999"]


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"credentials_file": None}, "401"),
        ({"credentials_file": "absent"}, "absent"),
        ({"ca_file": None}, "certificate"),
    ],
)
def test_a_search_says_why_it_could_not_decode(address: Registry, changes: dict[str, str | None], words: str) -> None:
    scan, batch = Scan(Filter(value="needle")), encode_batch([Record(value=(1).to_bytes(5))] * 3)
    scan.read(0, memoryview(batch), 0, 3, Decoder(replace(address, **changes)).decode)
    (note,) = scan.notes
    assert words in note


@pytest.mark.parametrize("status", [408, 429, 503])
def test_an_overloaded_registry_is_asked_again_after_a_pause(
    registry: SchemaRegistry, address: Registry, monkeypatch: pytest.MonkeyPatch, status: int
) -> None:
    clock, decoder, record = SimpleNamespace(monotonic=lambda: 100), Decoder(address), prefix(registry, "int") + b"\x0e"
    monkeypatch.setattr("automq_broker.schema_registry.registry.time", clock)
    monkeypatch.setattr(registry, "outage", status)
    assert str(status) in decoder.decode(record, None).error
    registry.outage = None
    assert str(status) in decoder.decode(record, None).error
    clock.monotonic = lambda: 106
    assert decoder.decode(record, None).json == b"7"


@pytest.mark.parametrize("url", ["registry:8081", "https://me:secret@registry", "http://a:1,http://b:1"])
def test_a_wrong_url_stops_the_start_and_is_not_repeated(tmp_path: Path, url: str) -> None:
    file = tmp_path / "server.properties"
    file.write_text(f"automq.console.schema.registry.url={url}")
    with pytest.raises(Refused, match="takes one URL") as refused:
        load_settings(config_file=file)
    assert "secret" not in str(refused.value)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("schema", "payload"),
    [({"type": "array", "items": {**LINKED, "fields": []}}, b"\xfe\xff\xff\xff\xff\x7f"), (LINKED, b"\x02" * 900_000)],
    ids=["endless", "deep"],
)
def test_a_record_that_exhausts_its_decoder_is_shown_as_bytes_and_the_next_is_decoded(
    registry: SchemaRegistry, address: Registry, schema: object, payload: bytes
) -> None:
    async def scenario() -> None:
        decoding = process.DecodingProcess(address)
        try:
            for scan, value in (
                (first, prefix(registry, schema) + payload),
                (second, prefix(registry, "int") + b"\x0e"),
            ):
                assert await decoding.read("alice", scan, 0, memoryview(encode_batch([Record(value=value)])), 0, 1) == 1
        finally:
            decoding.close()

    first, second = Scan(Filter()), Scan(Filter())
    asyncio.run(scenario())
    assert first.notes
    assert first.records[0]["value"]["size"] == 5 + len(payload)
    assert b64decode(second.records[0]["value"]["json"]["base64"]) == b"7"


@pytest.mark.parametrize("by_guid", [False, True])
@pytest.mark.parametrize(
    ("subject", "is_decoded"),
    [
        ("shop-value", True),
        ("shop-com.example.Order", True),
        (":.eu:shop-value", True),
        ("shop-payroll-value", False),
        ("payroll-value", False),
        ("com.example.Salary", False),
    ],
)
def test_with_a_shared_login_a_record_reveals_only_the_schemas_of_its_topic(
    registry: SchemaRegistry, address: Registry, subject: str, is_decoded: bool, by_guid: bool
) -> None:
    stored = registry.register(subject, {"schema": json.dumps(LINKED)})
    record = (b"\x01" + UUID(stored["guid"]).bytes if by_guid else stored["id"].to_bytes(5)) + b"\x00"
    decoded = Decoder(address, is_shared=True).decode(record, None, "shop-value")
    assert (decoded and decoded.json) == (b'{"next":null}' if is_decoded else None)
