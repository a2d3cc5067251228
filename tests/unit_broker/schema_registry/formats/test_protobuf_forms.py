"""The forms of a Protobuf schema: its text, its descriptor, its identity, and the files that it may import."""

import asyncio
import contextlib
import importlib
import importlib.resources
import re
import sys
import tempfile
from base64 import b64decode, b64encode
from pathlib import Path

import pytest
from automq_broker.schema_registry.formats import protobuf
from automq_broker.schema_registry.formats.checker import Checker
from automq_broker.schema_registry.formats.model import REFERENCES_MAX, InvalidSchema, LimitExceeded, SchemaType, Source
from automq_broker.schema_registry.formats.protobuf import dialect
from automq_broker.schema_registry.formats.protobuf.built_in import built_in_files
from automq_broker.schema_registry.proto_source import confluent_params
from automq_broker.schema_registry.protobuf import ProtobufFile
from automq_broker.schema_registry.registry import Schema
from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto, FileDescriptorSet
from grpc_tools import protoc

WELL_KNOWN = Path(str(importlib.resources.files("grpc_tools"))) / "_proto"
COMMON = Path(importlib.import_module("google.type.date_pb2").__file__).parents[2]
PUBLIC_FILES = {
    path.relative_to(root).as_posix(): path.read_text(encoding="utf-8")
    for root in (WELL_KNOWN, COMMON)
    for path in sorted((root / "google").rglob("*.proto"))
}
SOURCES = {
    "proto3": """\ufeff// A comment.\r
        syntax = "proto3"; package shop.v1;
        import "google/protobuf/timestamp.proto"; import "google/protobuf/descriptor.proto";
        import "google/type/money.proto";
        option java_package = "a;b}//c\\"é";
        extend google.protobuf.FieldOptions { Order.Line note = 50000; repeated float weights = 50001; }
        service Shop { rpc Get (Order) returns (stream Order) { option deprecated = true; } }
        enum State { option allow_alias = true; NEW = 0; FRESH = 0 [deprecated = true]; OLD = -16; reserved 5 to max; }
        message Order {
          reserved 20, 30 to 40; reserved "gone";
          optional string import = 2 [json_name = "m", (note) = { n: 1 }, (weights) = 0.1, (weights) = -inf];
          message Before {}
          map<string, Line> by_sku = 8;
          message Line { sint64 n = 1; State state = 2; }
          oneof payment { fixed32 card = 4; google.type.Money cash = 5; }
          google.protobuf.Timestamp at = 6;
          map<int64, State> states_2 = 9;
          message After {}
        }
        message Alpha {}""",
    "proto2": """message Order {
          required int32 id = 1; optional double price = 2 [default = -1.5e-3]; extensions 100 to max;
          repeated group Line = 3 { optional bytes sku = 1 [default = "\\001;\\""]; }
          message Note { optional string text = 1 [default = "é\\n'"]; }
          oneof kind { group Gift = 5 {} int32 plain = 6; }
          map<bool, string> flags = 4;
          extend Order { repeated int32 more = 100 [packed = true]; }
        }""",
    "editions": """edition = "2023"; option features.field_presence = IMPLICIT;
        message Order {
          int32 a = 1; int32 b = 2 [features.field_presence = EXPLICIT]; reserved gone;
          Order c = 3 [features = { message_encoding: DELIMITED }];
        }""",
}


def source(text, references=None, **more):
    return Source(SchemaType.PROTOBUF, text, references or {}, **more)


def parse(text, references=None, **more):
    return protobuf.parse(source(text, references, **more))


def descriptor(text, references=None, **more):
    return FileDescriptorProto.FromString(b64decode(protobuf.serialized(source(text, references, **more))))


def identities(parsed):
    return parsed.identity, parsed.normal_identity


def encoded(file):
    return b64encode(file.SerializeToString()).decode()


def from_protoc(directory, text):
    """Return the descriptor that a user's own run of protoc produces."""
    (directory / "a.proto").write_text(text, encoding="utf-8")
    includes = [f"-I{each}" for each in (directory, WELL_KNOWN, COMMON)]
    assert protoc.main(["protoc", *includes, f"-o{directory / 'a.pb'}", "a.proto"]) == 0
    return FileDescriptorSet.FromString((directory / "a.pb").read_bytes()).file[0]


def as_python_sends(file):
    """Return the schema and the references that Confluent's Python serializer registers for a generated file."""
    references = {}
    for each in file.dependencies:
        if not each.name.startswith(("confluent/", "google/protobuf/", "google/type/")):
            references[each.name], indirect = as_python_sends(each)
            references |= indirect
    return b64encode(file.serialized_pb).decode(), references


@pytest.mark.parametrize("syntax", SOURCES)
def test_a_text_and_its_descriptor_are_one_schema(tmp_path, syntax):
    file = from_protoc(tmp_path, SOURCES[syntax])
    parsed = parse(SOURCES[syntax])
    assert parse(parsed.text) == parsed
    sent = parse(encoded(file))
    assert (identities(sent) == identities(parsed)) == (syntax != "proto3")  # there, maps precede nested messages
    assert parse(sent.text, is_stored=True) == sent
    for field in file.message_type[0].field:  # Python's generated code lacks the default JSON names
        if field.json_name != "m":
            field.ClearField("json_name")
    assert parse(encoded(file)) == sent


@pytest.mark.parametrize("syntax", SOURCES)
def test_the_printed_text_has_the_descriptor_of_the_original(tmp_path, syntax):
    assert from_protoc(tmp_path, dialect.for_protoc(parse(SOURCES[syntax]).text)) == from_protoc(
        tmp_path, SOURCES[syntax]
    )


@pytest.mark.parametrize("form", ["text", "normal_text"])
def test_messages_keep_the_order_that_records_index(form):
    file = descriptor(getattr(parse(SOURCES["proto3"]), form))
    assert [each.name for each in file.message_type] == ["Order", "Alpha"]
    nested = [each.name for each in file.message_type[0].nested_type]
    assert nested == ["Before", "Line", "After", "BySkuEntry", "States2Entry"]


def test_the_map_entries_of_a_descriptor_keep_their_indexes_in_both_served_forms(tmp_path):
    text = parse(encoded(from_protoc(tmp_path, SOURCES["proto3"]))).text
    expected = ["Before", "BySkuEntry", "Line", "States2Entry", "After"]
    assert re.findall(r"^  message (\w+)", text, re.MULTILINE) == expected
    assert [each.name for each in descriptor(text).message_type[0].nested_type] == expected


def test_a_map_is_printed_as_a_map_if_no_index_depends_on_it(tmp_path):
    assert "map<string, int32> tags = 1;" in parse(encoded(from_protoc(tmp_path, ORIGINAL))).text


@pytest.mark.parametrize("path", PUBLIC_FILES)
def test_a_public_file_is_printed_without_loss(path):
    for module in ("annotations", "client"):  # options are compared by value once their definitions are loaded
        importlib.import_module(f"google.api.{module}_pb2")
    text, references = PUBLIC_FILES[path], PUBLIC_FILES
    parsed, original = parse(text, references), descriptor(text, references)
    printed = descriptor(parsed.text, references)
    for method in (method for service in original.service for method in service.method):
        if not method.options.ByteSize():  # `rpc ... {}` is printed as `rpc ...;`
            method.ClearField("options")
    assert printed == original
    assert parse(encoded(original), references).normal_identity == parsed.normal_identity
    assert parse(parsed.normal_text, references).normal_identity == parsed.normal_identity


@pytest.mark.parametrize(
    "module",
    [
        "opentelemetry.proto.collector.trace.v1.trace_service_pb2",
        "opentelemetry.proto.metrics.v1.metrics_pb2",
        "opentelemetry.proto.logs.v1.logs_pb2",
        "google.longrunning.operations_proto_pb2",
        "google.api.service_pb2",
        "google.protobuf.descriptor_pb2",
        "google.protobuf.struct_pb2",
    ],
)
def test_generated_code_is_found_again_after_its_text_is_stored(module):
    text, references = as_python_sends(importlib.import_module(module).DESCRIPTOR)
    parsed = parse(text, references)
    stored = {name: parse(each, references).text for name, each in references.items()}
    assert parse(parsed.text, stored, is_stored=True) == parsed
    assert parse(text, stored) == parsed


@pytest.mark.parametrize("module", ["meta_pb2", "type.decimal_pb2", "type.variant_pb2", "types.decimal_pb2"])
def test_the_built_in_files_have_the_messages_of_confluents_client(module):
    theirs = pytest.importorskip(f"confluent_kafka.schema_registry.confluent.{module}").DESCRIPTOR
    ours = ProtobufFile(Schema("PROTOBUF", built_in_files()[theirs.name], {}))
    parse(f'import "{theirs.name}";')
    for message in theirs.message_types_by_name.values():
        assert [(each.name, each.number, each.type) for each in ours.named(message.full_name).fields] == [
            (each.name, each.number, each.type) for each in message.fields
        ]


MIGRATED = """syntax = "proto3";
package shop;

import "google/protobuf/timestamp.proto";

message Order {
  repeated .shop.Order.TagsEntry tags = 1;
  .google.protobuf.Timestamp at = 4;

  oneof payment {
    string card = 2;
  }

  message Line {}
  message TagsEntry {
    option map_entry = true;

    string key = 1;
    int32 value = 2;
  }
}
"""
ORIGINAL = """syntax = "proto3"; package shop; import "google/protobuf/timestamp.proto";
    message Order {
      message Line {} map<string, int32> tags = 1; oneof payment { string card = 2; } google.protobuf.Timestamp at = 4;
    }"""


def test_a_migrated_text_has_the_identity_of_the_clients_descriptor(tmp_path):
    stored, sent = parse(MIGRATED, is_stored=True), parse(encoded(from_protoc(tmp_path, ORIGINAL)))
    assert identities(stored) == identities(sent)


def test_a_migrated_text_that_was_normalized_is_found_with_normalization():
    maps_first = ORIGINAL.replace("message Line {} ", "").replace("at = 4;", "at = 4; message Line {}")
    stored, sent = parse(maps_first, is_stored=True), parse(ORIGINAL)
    assert identities(stored) == identities(sent)  # neither text counts the map


def test_schemas_in_which_an_index_selects_different_messages_are_never_equal(tmp_path):
    in_file = 'syntax = "proto3"; message Order { map<string, string> tags = 1; message Line {} message Refund {} }'
    generated = encoded(from_protoc(tmp_path, in_file))
    from_java = parse(generated).text
    assert not {*identities(parse(in_file, is_stored=True))} & {*identities(parse(generated))}
    assert identities(parse(parse(generated).normal_text, is_stored=True)) == identities(parse(generated))
    # A Java serializer that normalizes does not count the map.
    assert parse(in_file, is_stored=True).normal_identity == parse(from_java).normal_identity
    assert parse(from_java, is_stored=True).normal_identity != parse(from_java).normal_identity


CONNECT = """syntax = "proto3"; package my-db.2024.orders; import "shared.proto";
    message Value {
      string line1 = 1; optional string line_1 = 2; State state = 3; Inner inner = 4; .my-db.shared.Source source = 5;
      message Inner { double x = 1; } enum State { active = 0; ACTIVE = 1; }
    }"""
SHARED = {"shared.proto": 'syntax = "proto3"; package my-db.shared; message Source { string db = 1; }'}


def test_names_that_only_java_accepts_are_kept_and_their_records_are_decoded():
    parsed = parse(CONNECT, SHARED)
    assert "package my-db.2024.orders;" in parsed.text
    assert "  optional string line_1 = 2;\n  .my-db.2024.orders.Value.State state = 3;" in parsed.text
    serialized = encoded(descriptor(CONNECT, SHARED))
    assert parse(parsed.text, SHARED) == parse(serialized, SHARED) == parsed
    for text in (CONNECT, parsed.text, serialized):
        file = ProtobufFile(Schema("PROTOBUF", text, SHARED))
        assert file.message_names == ["my-db.2024.orders.Value"]
        message, payload = file.select(b"\0\x0a\x01a\x12\x01b\x18\x01\x2a\x03\x0a\x01c")
        assert message == file.named("my-db.2024.orders.Value")
        assert file.fields_of(message, payload) == {
            "line1": "a",
            "line_1": "b",
            "state": "ACTIVE",
            "source": {"db": "c"},
        }


def test_such_names_can_be_combined_with_confluents_options_and_a_oneof():
    text = """syntax = "proto3"; package pg-prod;
        message M { int32 line1 = 1 [(confluent.field_meta) = { doc: "d" }]; oneof o { int32 line_1 = 2; } }"""
    assert [each.name for each in descriptor(text).message_type[0].field] == ["line1", "line_1"]


def test_an_unsigned_option_that_java_prints_as_negative_has_its_value():
    rules = """import "google/protobuf/descriptor.proto";
        message Rules { optional uint32 a = 1; optional uint64 b = 2; optional fixed32 c = 3; optional int32 d = 4; }
        extend google.protobuf.FieldOptions { optional Rules rules = 50000; }"""
    text = 'import "rules.proto"; message M {{ optional int32 f = 1 [(rules) = {{ a: {} b: {} c: {} d: -1 }}]; }}'
    in_file = parse(text.format(2**32 - 1, 2**64 - 2, 2**31), {"rules.proto": rules})
    assert parse(text.format(-1, -2, -(2**31)), {"rules.proto": rules}) == in_file


def test_an_error_has_the_real_names_and_none_of_protocs_log():
    with pytest.raises(InvalidSchema, match=r'^\(schema\):1:\d+: "line_1" is already defined in "my-db\.M"\.$'):
        parse(
            "package my-db; message M { optional int32 line1 = 1; optional int32 line_1 = 2; optional int32 line_1 = 3; }"
        )


@pytest.mark.parametrize(
    ("edition", "option"), [("2023", ""), ("2024", "option features.enforce_naming_style = STYLE_LEGACY; export")]
)
def test_a_file_with_an_edition_equals_the_text_of_its_java_class(edition, option):
    if edition == "2024" and "visibility" not in DescriptorProto.DESCRIPTOR.fields_by_name:
        pytest.skip("the lowest supported protoc is older than edition 2024")
    in_file = f"""edition = "{edition}"; option features.field_presence = IMPLICIT; {option}
        message M {{ reserved gone; string s = 1; M m = 2 [features.message_encoding = DELIMITED]; }}"""
    from_java = """option features = { field_presence: IMPLICIT };
        message M {
          reserved "gone";
          optional string s = 1 [json_name = "s"];
          optional .M m = 2 [features = { message_encoding: DELIMITED }, json_name = "m"];
        }"""
    parsed = parse(in_file)
    assert identities(parse(from_java)) == identities(parsed)
    assert descriptor(parsed.text) == descriptor(in_file)
    file = ProtobufFile(Schema("PROTOBUF", from_java, {}))
    assert file.fields_of(*file.select(b"\0\x13\x0a\x01a\x14")) == {"s": "", "m": {"s": "a"}}


def test_normalization_ignores_the_order_of_fields_but_not_of_messages():
    first, second = (
        parse(f'syntax = "proto3"; message A {{ {fields} }}')
        for fields in ("int32 a = 1; int32 b = 2;", "int32 b = 2; int32 a = 1;")
    )
    assert first.identity != second.identity
    assert (first.normal_text, first.normal_identity) == (second.normal_text, second.normal_identity)
    assert parse("message A {} message B {}").normal_identity != parse("message B {} message A {}").normal_identity


@pytest.mark.parametrize(
    "changed", ["[default = 2]", "[default = 1, deprecated = true]", '[default = 1, json_name = "b"]']
)
def test_schemas_that_differ_in_an_option_stay_distinct(changed):
    text = "message A { optional int32 a = 1 [default = 1]; }"
    assert parse(text).normal_identity != parse(text.replace("[default = 1]", changed)).normal_identity


@pytest.mark.parametrize("imports", ["", 'import "confluent/meta.proto";'])
def test_confluents_options_need_no_import(imports):
    text = f"""syntax = "proto3"; {imports} import "confluent/type/decimal.proto";
        message Row {{
          confluent.type.Decimal price = 1 [(confluent.field_meta) = {{ params: [{{ value: "2", key: "scale" }}] }}];
        }} // The end."""
    parsed = parse(text)
    assert parse(parsed.text) == parsed
    assert parse(encoded(descriptor(text))) == parsed
    file = ProtobufFile(Schema("PROTOBUF", encoded(descriptor(text)), {}))
    assert confluent_params(file.named("Row").fields[0].GetOptions()) == {"scale": "2"}


def test_a_stored_schema_with_an_undefined_option_is_still_served_and_compared():
    text = 'syntax = "proto3"; import "validate.proto"; message A { int32 a = 1 [(validate.rules).int32.gt = 0]; }'
    with pytest.raises(InvalidSchema, match="no reference has that name"):
        parse(text)
    assert parse(text, is_stored=True).text == text
    assert [each.name for each in descriptor(text, is_stored=True).message_type[0].field] == ["a"]
    changed = source('syntax = "proto3"; message A { string a = 1; }')
    assert len(protobuf.incompatibilities(changed, source(text, is_stored=True))) == 1


@pytest.mark.parametrize(
    ("text", "references", "message"),
    [
        (" \n", {}, "the schema is empty"),
        ('syntax = "proto3";\nmessage A { Missing a = 1; }', {}, r'^\(schema\):2:13: "Missing" is not defined'),
        ('import "a.proto";', {"a.proto": "message {"}, r"a\.proto:1:9: Expected message name"),
        ('import "a.proto";', {"a.proto": 'import "a.proto";'}, "imports itself"),
        ("message A {} // \ud800", {}, "not valid Unicode"),
        ("notaschema", {}, "neither a .proto file nor a FileDescriptorProto"),
        (encoded(FileDescriptorProto(message_type=[{"name": "A {} message B"}])), {}, "invalid name"),
    ],
)
def test_an_invalid_schema_is_refused_with_its_cause(text, references, message):
    with pytest.raises(InvalidSchema, match=message):
        parse(text, references)


def test_a_damaged_descriptor_is_parsed_or_refused():
    data, refused = descriptor(SOURCES["proto2"]).SerializeToString(), 0
    for index in range(len(data)):
        for mask in (0x01, 0x80):
            try:
                parse(b64encode(data[:index] + bytes([data[index] ^ mask]) + data[index + 1 :]).decode())
            except InvalidSchema:
                refused += 1
    assert refused > len(data)


def test_the_size_limit_applies_to_the_text_that_is_stored():
    fields = "".join(f"B f{n} = {n};" for n in range(1, 3000))
    text = f'syntax = "proto3"; package {"p" * 400}; message B {{ {fields} }}'
    with pytest.raises(LimitExceeded, match="once it is formatted"):
        parse(text)
    assert parse(text, is_stored=True).identity


def test_deep_nesting_is_refused():
    with pytest.raises(LimitExceeded, match="nested more than"):
        parse("message A { " * 10_000 + "}" * 10_000)


@pytest.mark.parametrize("as_descriptor", [False, True])
@pytest.mark.parametrize("path", ["local.proto", "./local.proto", "../{name}/local.proto", "{directory}/local.proto"])
def test_an_import_reads_no_file(tmp_path, monkeypatch, path, as_descriptor):
    (tmp_path / "local.proto").write_text("message Local {}")
    monkeypatch.chdir(tmp_path)
    path = path.format(name=tmp_path.name, directory=tmp_path)
    text = encoded(FileDescriptorProto(dependency=[path])) if as_descriptor else f'import /* */ public "{path}";'
    with pytest.raises(InvalidSchema, match=r"not a plain relative path|no reference has that name"):
        parse(text)


@pytest.mark.parametrize(
    "name", ["../a.proto", "/a.proto", "a=b.proto", "a:b.proto", "https://registry.invalid/a.proto"]
)
def test_the_name_of_a_reference_is_never_a_location(name):
    with pytest.raises(InvalidSchema, match="not a plain relative path"):
        parse(f'import "{name}";', {name: "message A {}"})


@pytest.mark.skipif(sys.platform != "linux", reason="other systems have no files in memory")
def test_compilation_needs_no_writable_directory(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    assert "message Order" in parse(SOURCES["proto3"]).text


def test_the_child_process_compiles_a_schema_with_the_most_references():
    references = {f"r{n}.proto": f"message R{n} {{}}" for n in range(REFERENCES_MAX)}
    text = "".join(f'import "{name}";' for name in references) + "message A { optional R7 r = 1; }"

    async def check():
        with contextlib.closing(Checker()) as checker:
            return await checker.parse(source(text, references))

    assert "optional .R7 r = 1;" in asyncio.run(check()).text


@pytest.mark.parametrize("index", [b"\4\0\0", b"\4\0\2"], ids=["Node", "Python"])
def test_a_nested_message_is_selected_whether_or_not_the_client_counts_map_entries(tmp_path, index):
    file = from_protoc(tmp_path, 'syntax = "proto3"; message Order { map<string, int32> tags = 1; message Line {} }')
    assert ProtobufFile(Schema("PROTOBUF", encoded(file), {})).select(index)[0].name == "Line"
