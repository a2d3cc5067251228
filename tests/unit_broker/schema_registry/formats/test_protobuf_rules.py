"""Which changes of a Protobuf schema are compatible, in each direction."""

import pytest
from automq_broker.schema_registry.formats import protobuf
from automq_broker.schema_registry.formats.model import SchemaType, Source

PROTO2, PROTO3, EDITION = 'syntax = "proto2";', 'syntax = "proto3";', 'edition = "2023";'


def problems(reader, writer, reader_references=None, writer_references=None):
    return protobuf.incompatibilities(
        Source(SchemaType.PROTOBUF, reader, reader_references or {}),
        Source(SchemaType.PROTOBUF, writer, writer_references or {}),
    )


def file(body, syntax=PROTO3):
    return f"{syntax} message M {{ {body} }} message A {{}} message B {{}} enum E {{ ZERO = 0; }}"


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("int32 a = 1;", "int32 a = 1; string b = 2;"),
        ("int32 a = 1;", "reserved 1;"),
        ("int32 a = 1;", "int32 renamed = 1;"),
        ("int32 a = 1;", "optional int32 a = 1;"),
        ("int32 a = 1;", "uint64 a = 1;"),
        ("int32 a = 1;", "E a = 1;"),
        ("sint32 a = 1;", "sint64 a = 1;"),
        ("fixed64 a = 1;", "sfixed64 a = 1;"),
        ("string a = 1;", "bytes a = 1;"),
        ("string a = 1;", "repeated string a = 1;"),
        ("A a = 1;", "repeated A a = 1;"),
        ("M next = 1;", "M next = 1; M previous = 2;"),
        ("int32 a = 1;", "oneof o { int32 a = 1; }"),
        ("oneof o { int32 a = 1; int32 b = 2; }", "oneof renamed { int32 a = 1; int32 b = 2; }"),
        ("map<string, int32> a = 1;", "map<string, int64> renamed = 1;"),
        ("map<string, A> a = 1;", "map<string, A> a = 1; map<string, B> b = 2;"),
        ("enum N { X = 0; } N a = 1;", "enum N { X = 0; Y = 1; } N a = 1;"),
    ],
)
def test_a_change_is_compatible_in_both_directions(old, new):
    assert problems(file(new), file(old)) == problems(file(old), file(new)) == []


@pytest.mark.parametrize(
    ("old", "new", "syntax"),
    [
        ("int32 a = 1;", "string a = 1;", PROTO3),
        ("int32 a = 1;", "sint32 a = 1;", PROTO3),
        ("float a = 1;", "double a = 1;", PROTO3),
        ("fixed32 a = 1;", "fixed64 a = 1;", PROTO3),
        ("A a = 1;", "B a = 1;", PROTO3),
        ("A a = 1;", "bytes a = 1;", PROTO3),
        ("map<string, int32> a = 1;", "map<string, string> a = 1;", PROTO3),
        ("map<string, A> a = 1;", "map<string, B> a = 1;", PROTO3),
        ("", "required int32 a = 1;", PROTO2),
        ("", "int32 a = 1 [features.field_presence = LEGACY_REQUIRED];", EDITION),
        ("A a = 1;", "A a = 1 [features.message_encoding = DELIMITED];", EDITION),
    ],
)
def test_a_change_is_refused_in_both_directions_with_the_fields_name(old, new, syntax):
    for reader, writer in ((new, old), (old, new)):
        (problem,) = problems(file(reader, syntax), file(writer, syntax))
        assert problem.startswith("field M.a (number 1): ")


@pytest.mark.parametrize(
    ("reader", "writer", "syntax", "message"),
    [
        ("int32 a = 1;", "repeated int32 a = 1;", PROTO3, "repeated only in the writer"),
        ("E a = 1;", "repeated E a = 1;", PROTO3, "repeated only in the writer"),
        ("oneof o { int32 a = 1; int32 b = 2; }", "oneof o { int32 a = 1; } int32 b = 2;", PROTO3, "may set a and b"),
        ("", "message N {}", PROTO3, "message M.N: the writer declares it"),
        ("required int32 a = 1;", "optional int32 a = 1;", PROTO2, "the reader requires it"),
        ("oneof o { int32 a = 1; int32 b = 2; }", "int32 a = 1; int32 b = 2;", PROTO3, "may set a and b together"),
        ("oneof o { int32 a = 1; }", "oneof o { int32 a = 1; int32 b = 2; }", PROTO3, "M.b (number 2): it is in the"),
    ],
)
def test_a_change_is_refused_in_one_direction(reader, writer, syntax, message):
    (problem,) = problems(file(reader, syntax), file(writer, syntax))
    assert message in problem
    assert problems(file(writer, syntax), file(reader, syntax)) == []


def test_an_imported_type_may_move_to_another_package_if_its_fields_stay():
    def importing(package, kind):
        text = f'{PROTO3} import "r.proto"; message M {{ {package}.Money a = 1; }}'
        return text, {"r.proto": f"{PROTO3} package {package}; message Money {{ {kind} cents = 1; }}"}

    old, old_references = importing("v1", "int32")
    for kind, count in (("int64", 0), ("string", 1)):
        new, references = importing("v2", kind)
        assert len(problems(new, old, references, old_references)) == count


def test_the_package_must_stay():
    assert problems("package a;", "package b;") == ["the reader's package is 'a', but the writer's is 'b'"]


def test_messages_may_move_because_each_record_names_its_writers_schema():
    assert problems("message A {} message B {}", "message B {} message A {}") == []


def test_a_reference_is_compared_where_a_field_uses_it():
    text = f'{PROTO3} import "r.proto"; message M {{ map<string, Used> a = 1; }}'

    def references(used, unused):
        return {"r.proto": f"{PROTO3} message Used {{ {used} n = 1; }} message Unused {{ {unused} n = 1; }}"}

    assert problems(text, text, references("int32", "string"), references("int32", "int32")) == []
    assert problems(text, text, references("string", "int32"), references("int32", "int32")) == [
        "field Used.n (number 1): the reader's type is string, but the writer's is int32"
    ]


def test_a_schema_that_only_exports_another_is_compared_by_its_messages():
    text = 'import public "r.proto";'
    assert len(problems(text, text, {"r.proto": file("int32 a = 1;")}, {"r.proto": file("string a = 1;")})) == 1


def test_maps_that_contain_their_own_message_are_compared_once():
    text = file("map<string, M> children = 1;")
    assert problems(text, text) == []
