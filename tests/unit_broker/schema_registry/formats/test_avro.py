"""Avro schemas: which ones are equal, which are invalid, and which changes are compatible."""

import json

import pytest
from automq_broker.schema_registry.formats import avro
from automq_broker.schema_registry.formats.model import InvalidSchema, SchemaType, Source


def source(schema, references=None, *, is_stored=False):
    texts = {name: json.dumps(each) for name, each in (references or {}).items()}
    return Source(SchemaType.AVRO, json.dumps(schema), texts, is_stored)


def record(*fields, name="shop.Order", **attributes):
    return {"type": "record", "name": name, "fields": list(fields), **attributes}


def field(name, kind, **attributes):
    return {"name": name, "type": kind, **attributes}


def enum(*symbols, **attributes):
    return {"type": "enum", "name": "State", "symbols": list(symbols), **attributes}


def holding(kind):
    return record(field("a", kind))


def test_a_primitive_type_equals_its_object_form():
    assert avro.parse(source({"type": "string"})) == avro.parse(source("string"))
    assert avro.parse(source(holding(["null", {"type": "string"}]))) == avro.parse(source(holding(["null", "string"])))
    assert avro.parse(source({"type": "string"})).text == '"string"'


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (field("a", "int", default=1), field("a", "int", default=2)),
        (field("a", "int", default=1), field("a", "int", default=True)),
        (field("a", ["null", "int"], default=None), field("a", ["null", "int"])),
        (field("a", "int", doc="cents"), field("a", "int", doc="euros")),
        (field("a", {"type": "int", "logicalType": "date"}), field("a", "int")),
        (field("a", "int", aliases=["b"]), field("a", "int")),
    ],
)
def test_schemas_that_differ_in_a_default_or_another_attribute_stay_distinct(one, other):
    first, second = avro.parse(source(record(one))), avro.parse(source(record(other)))
    assert first.identity != second.identity
    assert first.normal_identity != second.normal_identity


@pytest.mark.parametrize(
    "text",
    [
        '{\r\n\t"fields": [{"type": "string", "name": "a"}],\r\n\t"name": "shop.Order",\r\n\t"type": "record"\r\n}\r\n',
        '\ufeff{"type":"record","name":"Order","namespace":"shop","fields":[{"name":"a","type":"string"}]}',
        '/* licence */ {"type":"record","name":"shop.Order", // why\n"fields":[{"name":"\\u0061","type":"string"}]}',
        '{"type":"record","name":"shop.Order","fields":[{"name":"a","type":"string","order":"ascending"}]}',
    ],
)
@pytest.mark.parametrize("is_stored", [False, True])
def test_formatting_does_not_change_a_schema(text, is_stored):
    assert avro.parse(Source(SchemaType.AVRO, text, is_stored=is_stored)) == avro.parse(source(holding("string")))


def test_normalization_sorts_aliases_and_custom_attributes_but_not_fields():
    a, b = field("a", "int"), field("b", "int")
    one = avro.parse(source(record(a, b, aliases=["X", "Y"], owner="sales", group="eu")))
    other = avro.parse(source(record(a, b, group="eu", owner="sales", aliases=["Y", "X"])))
    assert one.text != other.text
    assert (one.normal_text, one.normal_identity) == (other.normal_text, other.normal_identity)
    assert avro.parse(source(record(a, b))).normal_identity != avro.parse(source(record(b, a))).normal_identity


def test_the_stored_text_keeps_long_numbers_and_comment_marks_in_strings():
    text = '{"type":"record","name":"R","doc":"a://b /* ü */","fields":[{"name":"a","type":"double","default":0.10000000000000000001}]}'
    assert avro.parse(Source(SchemaType.AVRO, text)).text == text


@pytest.mark.parametrize(
    "invalid",
    [
        field("a", "int", default="none"),
        field("a", ["string", "null"], default=None),
        field("a", {"type": "bytes", "logicalType": "decimal", "precision": 2, "scale": 5}),
        field("a", {"type": "bytes", "logicalType": "decimal", "precision": "64"}, default="0.00"),
        field("a", {"type": "fixed", "name": "F", "size": 1, "logicalType": "decimal", "precision": 38}),
        field("a", enum("NEW", default="GONE")),
        field("first-name", enum("in progress")),
    ],
)
def test_a_stored_schema_with_an_invalid_default_decimal_or_name_loads_and_can_evolve(invalid):
    stored = source(record(invalid), is_stored=True)
    assert json.loads(avro.parse(stored).text)["fields"] == [invalid]
    assert avro.incompatibilities(source(record(invalid, field("b", "int", default=0)), is_stored=True), stored) == []
    assert avro.incompatibilities(source(record(invalid, field("b", "int")), is_stored=True), stored) != []


@pytest.mark.parametrize(
    ("schema", "message"),
    [
        (holding("Customer"), "shop.Order.a: the type Customer is not defined"),
        (holding(["int", "int"]), "shop.Order.a: the union has the same type twice"),
        (holding([["int"]]), "shop.Order.a: .*[Uu]nion"),
        (holding({"type": "array"}), 'shop.Order.a: the array has no "items"'),
        (holding({"type": "fixed", "name": "F", "size": "big"}), "shop.F: .*size"),
        (holding(record()), "shop.Order is already defined"),
        (holding(enum("A", default="B")), "'B' is not one of the symbols"),
        (record(field("a", "int"), field("a", "long")), "the name a occurs twice"),
        (record(field("first-name", "string")), "'first-name' is not a name"),
        (record({"name": "a"}), "shop.Order.a: a type must be"),
        (record("a"), '"fields" must be a list of objects'),
        (None, "a type must be"),
    ],
)
def test_an_invalid_schema_is_rejected_with_its_cause(schema, message):
    with pytest.raises(InvalidSchema, match=message):
        avro.parse(source(schema))


@pytest.mark.parametrize(
    ("reader", "writer"),
    [
        (record(field("a", "int"), field("b", "int", default=0)), holding("int")),
        (record(), holding("int")),
        (record(field("b", "int", aliases=["a"])), holding("int")),
        (record(name="shop.Purchase", aliases=["Order"]), record()),
        (record(name="store.Order"), record()),
        (holding("double"), holding(["int", "long"])),
        (holding("bytes"), holding("string")),
        (holding(["null", "long"]), holding("int")),
        (holding(enum("A", "B")), holding(enum("A"))),
        (holding(enum("A", default="A")), holding(enum("A", "B"))),
        (record(field("a", ["null", "Order"]), field("b", "int", default=0)), holding(["null", "Order"])),
    ],
)
def test_a_compatible_change_is_accepted(reader, writer):
    assert avro.incompatibilities(source(reader), source(writer)) == []


@pytest.mark.parametrize(
    ("reader", "writer", "message"),
    [
        (holding("int"), record(), "Order.a: the reader's field has no valid default"),
        (holding("int"), holding("long"), "Order.a: the reader's type int cannot read the writer's type long"),
        (holding("int"), holding(["null", "int"]), "Order.a: the reader's type int cannot read the writer's type null"),
        (holding(["null", "int"]), holding("string"), "Order.a: the reader's union lacks the writer's type string"),
        (holding(enum("A")), holding(enum("A", "B")), "Order.a: the reader's enum has no default"),
        (holding({"type": "map", "values": "int"}), holding({"type": "map", "values": "long"}), "Order.a.*: "),
        (holding({"type": "array", "items": "int"}), holding({"type": "array", "items": "long"}), "Order.a[]: "),
        (record(name="shop.Purchase"), record(), "has no alias"),
        ({"type": "fixed", "name": "F", "size": 4}, {"type": "fixed", "name": "F", "size": 8}, "F: the reader's size"),
        (record(field("a", ["null", "Order"]), field("b", "int")), holding(["null", "Order"]), "Order.b: "),
    ],
)
def test_an_incompatible_change_names_the_field_and_the_reason(reader, writer, message):
    [found] = avro.incompatibilities(source(reader), source(writer))
    assert message in found


def test_a_change_in_an_indirect_reference_is_found():
    def order(zip_type):
        customer = record(field("address", "Address"), name="crm.Customer")
        address = record(field("zip", zip_type), name="crm.Address")
        return source(holding("crm.Customer"), {"crm.Customer": customer, "crm.Address": address})

    assert "Address" not in avro.parse(order("int")).text
    assert avro.incompatibilities(order("long"), order("int")) == []
    [found] = avro.incompatibilities(order("int"), order("long"))
    assert found.startswith("Order.a.address.zip: ")


@pytest.mark.parametrize(
    ("text", "ending"),
    [
        ('// Orders\nsyntax = "proto3";\nmessage Order {}', 'did you mean "schemaType": "PROTOBUF"?'),
        ('{"type": "object", "properties": {}}', 'did you mean "schemaType": "JSON"?'),
        ('{"$schema": "http://json-schema.org/draft-07/schema#", "anyOf": []}', 'did you mean "schemaType": "JSON"?'),
        ('{"type": "record", "name": "Order"}', 'the record has no "fields"'),
    ],
)
def test_the_error_for_a_schema_of_another_format_names_its_schema_type(text, ending):
    with pytest.raises(InvalidSchema) as raised:
        avro.parse(Source(SchemaType.AVRO, text))
    assert str(raised.value).endswith(ending)
