"""JSON schemas: which ones are equal, which are invalid, and which changes are compatible."""

import json
import random

import pytest
from automq_broker.schema_registry.formats import json_schema
from automq_broker.schema_registry.formats.model import InvalidSchema, SchemaType, Source
from jsonschema import Draft202012Validator

STRING, INTEGER, NUMBER = {"type": "string"}, {"type": "integer"}, {"type": "number"}
DRAFT_4 = {"$schema": "http://json-schema.org/draft-04/schema#"}
DRAFT_2020 = {"$schema": "https://json-schema.org/draft/2020-12/schema"}


def source(schema, references=None, *, is_stored=False):
    texts = {name: json.dumps(each) for name, each in (references or {}).items()}
    return Source(SchemaType.JSON, json.dumps(schema), texts, is_stored)


def problems(reader, writer):
    return json_schema.incompatibilities(source(reader), source(writer))


def opened(**properties):
    return {"type": "object", "properties": properties}


def closed(**properties):
    return opened(**properties) | {"additionalProperties": False}


def tree(value):
    return closed(value=value, children={"type": "array", "items": {"$ref": "#"}})


def test_whitespace_does_not_change_a_schema():
    saved = "\ufeff" + json.dumps(closed(a=STRING), indent="\t").replace("\n", "\r\n")
    assert json_schema.parse(Source(SchemaType.JSON, saved, is_stored=True)) == json_schema.parse(
        source(closed(a=STRING))
    )


def test_the_order_of_keys_matters_only_without_normalization():
    one, other = (json_schema.parse(source(each)) for each in (opened(a=STRING, b=NUMBER), opened(b=NUMBER, a=STRING)))
    assert one.identity != other.identity
    assert (one.normal_text, one.normal_identity) == (other.normal_text, other.normal_identity)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('{"type": "object",\n}', "not valid JSON: .*line"),
        ("", "not valid JSON"),
        ('{"maximum": NaN}', "NaN is not a number"),
        ('{"properties": {"a": {"type": "text"}}}', "#/properties/a/type: 'text'"),
        ('{"required": "a"}', "#/required: "),
        ('{"$ref": "#/definitions/a"}', "#/definitions/a is neither in the schema nor in its references"),
        ('{"$ref": "#/title", "title": "a"}', "does not point to a schema"),
        ("[]", "not of type"),
    ],
)
def test_an_invalid_schema_is_rejected_with_its_cause(text, message):
    with pytest.raises(InvalidSchema, match=message):
        json_schema.parse(Source(SchemaType.JSON, text))


def test_an_invalid_stored_schema_loads_and_a_change_of_it_is_rejected():
    stored = source({"properties": ["a"]}, is_stored=True)
    assert json_schema.parse(stored).text == '{"properties":["a"]}'
    [found] = json_schema.incompatibilities(source(closed(a=STRING)), stored)
    assert "cannot be decided" in found


def test_a_property_can_be_added_only_to_a_closed_object():
    assert problems(closed(a=STRING, b=STRING), closed(a=STRING)) == []
    assert problems(opened(a=STRING, b=STRING), opened(a=STRING)) == [
        "$.b: the reader adds this property, but the writer's open content model allows any value for it"
    ]


def test_a_property_can_be_removed_only_from_an_open_object():
    assert problems(opened(a=STRING), opened(a=STRING, b=STRING)) == []
    assert problems(closed(a=STRING), closed(a=STRING, b=STRING)) == [
        "$.b: the writer has this property, but the reader's closed content model does not allow it"
    ]


def test_a_required_property_can_be_added_only_with_a_default():
    assert problems(closed(a=STRING | {"default": ""}) | {"required": ["a"]}, closed()) == []
    assert problems(closed(a=STRING) | {"required": ["a"]}, closed()) == [
        "$.a: the reader requires this property and has no default, but the writer may omit it"
    ]


@pytest.mark.parametrize(
    ("wide", "narrow", "message"),
    [
        (opened(a=STRING), closed(a=STRING), "$: the writer allows additional properties"),
        ({"additionalProperties": NUMBER}, closed(a=INTEGER), "$"),
        ({"patternProperties": {"^x-": NUMBER}}, {"patternProperties": {"^x-": INTEGER}}, "$.*: "),
        (opened(a=NUMBER), opened(a=INTEGER), "$.a: the writer allows number, but the reader only integer"),
        ({"type": ["string", "null"]}, STRING, "the writer allows null"),
        ({"oneOf": [STRING, {"type": "null"}]}, STRING, "the writer allows null"),
        ({"anyOf": [closed(a=STRING), closed(b=STRING)]}, {"anyOf": [closed(a=STRING)]}, "$.b: "),
        ({"allOf": [STRING]}, {"allOf": [STRING, {"minLength": 1}]}, "minLength is 1, but the writer's is not set"),
        ({"enum": ["a", "b"]}, {"enum": ["a"]}, 'the writer\'s values ["b"]'),
        ({"enum": [1, True]}, {"const": 1}, "the writer's values [true]"),
        (STRING, {"enum": ["a"]}, "other values"),
        ({"maxLength": 9}, {"maxLength": 8}, "maxLength is 8, but the writer's is 9"),
        (STRING, STRING | {"pattern": "^a"}, "pattern"),
        ({"maximum": 5}, {"exclusiveMaximum": 5}, "exclusiveMaximum"),
        (DRAFT_4 | {"minimum": 5}, DRAFT_4 | {"minimum": 5, "exclusiveMinimum": True}, "exclusiveMinimum"),
        ({"multipleOf": 0.01}, {"multipleOf": 0.07}, "multipleOf"),
        ({"items": NUMBER}, {"items": INTEGER}, "$[]: "),
        ({"items": [STRING, NUMBER]}, DRAFT_2020 | {"prefixItems": [STRING, INTEGER]}, "$[1]: "),
        ({}, {"uniqueItems": True}, "uniqueItems"),
        ({}, {"dependencies": {"a": ["b"]}}, "$.a: the reader requires b with it"),
        ({"not": INTEGER}, {"not": NUMBER}, "cannot be decided"),
        ({"if": STRING, "then": {"maxLength": 9}}, {"if": STRING, "then": {"maxLength": 8}}, '"then"'),
        (tree(NUMBER), tree(INTEGER), "$.value: "),
    ],
)
def test_a_schema_can_be_widened_but_not_narrowed(wide, narrow, message):
    assert problems(wide, narrow) == []
    assert message in "\n".join(problems(narrow, wide))


def test_annotations_and_moving_a_schema_into_a_definition_are_compatible():
    old = closed(a=STRING)
    new = closed(a={"$ref": "#/$defs/a"}) | {"title": "Order", "$defs": {"a": STRING | {"format": "email"}}}
    assert problems(new, old) == problems(old, new) == []


@pytest.mark.parametrize("base", [{}, {"$id": "https://shop.example/schemas/order.json"}])
def test_a_change_in_an_indirect_reference_is_found(base):
    def order(zip_type):
        references = {
            "customer.json": closed(address={"$ref": "types.json#/definitions/address"}),
            "types.json": {"definitions": {"address": closed(zip=zip_type)}},
        }
        return source(base | closed(customer={"$ref": "customer.json"}), references)

    assert "zip" not in json_schema.parse(order(NUMBER)).text
    assert json_schema.incompatibilities(order(NUMBER), order(INTEGER)) == []
    [found] = json_schema.incompatibilities(order(INTEGER), order(NUMBER))
    assert found.startswith("$.customer.address.zip: ")


SCALARS = [None, True, False, 0, 1, 2, 3, 1.5, "", "a", "ab", "abc"]
VALUES = [
    *SCALARS, [], {}, [1, 1], [1, "a"], ["a", 1, None], {"a": 1, "b": "a"}, {"a": "a", "b": 1}, {"a": {"a": 1}},
    *([each] for each in SCALARS), *({name: each} for name in ("a", "b", "ab", "c") for each in SCALARS),
]  # fmt: skip


def random_keyword(rng, depth):
    """Return one keyword with its value. It avoids `default` and `oneOf`, whose rules are not those of validation."""

    def child():
        return random_schema(rng, depth - 1) if rng.random() < 0.8 else rng.random() < 0.5

    plain = {
        "type": lambda: rng.sample(["null", "boolean", "integer", "number", "string", "array", "object"], 2),
        "enum": lambda: rng.sample(VALUES[:16], 2),
        "const": lambda: rng.choice(SCALARS),
        "required": lambda: [rng.choice("ab")],
        "dependentRequired": lambda: {"a": [rng.choice("bc")]},
        "pattern": lambda: rng.choice(["^a", "b$"]),
        "uniqueItems": lambda: True,
    }
    for name in ("minimum", "exclusiveMaximum", "multipleOf", "maxLength", "minItems", "maxItems", "maxProperties"):
        plain[name] = lambda: rng.randint(1, 2)
    nested = {
        "properties": lambda: {rng.choice("ab"): child()},
        "patternProperties": lambda: {rng.choice(["^a", "b$"]): child()},
        "dependentSchemas": lambda: {rng.choice("ab"): child()},
        **dict.fromkeys(("allOf", "anyOf", "prefixItems"), lambda: [child(), child()]),
        **dict.fromkeys(("additionalProperties", "items", "not", "if", "then", "else", "contains"), child),
        **dict.fromkeys(("propertyNames", "unevaluatedProperties", "unevaluatedItems"), child),
    }
    name, make = rng.choice(list((plain | nested if depth else plain).items()))
    return name, make()


def random_schema(rng, depth):
    return dict(random_keyword(rng, depth) for _ in range(rng.randint(1, 2 + depth)))


def test_a_reader_that_is_called_compatible_accepts_the_values_of_the_writer():
    rng, accepted = random.Random(94), 0
    for _ in range(1000):
        one = random_schema(rng, 2)
        other = dict(rng.sample(list(one.items()), len(one) - rng.randint(0, 1))) | dict([random_keyword(rng, 2)])
        for reader, writer in ((one, other), (other, one)):
            if not problems(DRAFT_2020 | reader, DRAFT_2020 | writer):
                accepted += 1
                reading, writing = Draft202012Validator(reader), Draft202012Validator(writer)
                rejected = [each for each in VALUES if not reading.is_valid(each) and writing.is_valid(each)]
                assert not rejected, (reader, writer)
    assert accepted > 500


def test_a_reader_may_need_fewer_matching_items_and_allow_more():
    def containing(**counts):
        return DRAFT_2020 | {"type": "array", "contains": STRING, **counts}

    writer = containing(minContains=3, maxContains=5)
    for reader in (containing(minContains=2, maxContains=6), containing()):
        assert problems(reader, writer) == []
        assert problems(writer, reader)


@pytest.mark.parametrize(
    "pattern", [r"^(?!x)\p{L}+$", r"(?<id>[\w-.]+)\k<id>", r"(?i)a{1,2}+\Q(\E", r"(?<=a+)[(]\)", "^*a{2}{3}$?"]
)
def test_a_pattern_that_only_java_can_compile_is_accepted(pattern):
    assert json_schema.parse(source({"pattern": pattern, "patternProperties": {pattern: STRING}})).text


@pytest.mark.parametrize("pattern", ["(a", "a)", "[a", "*a"])
def test_a_pattern_that_java_cannot_compile_is_refused(pattern):
    with pytest.raises(InvalidSchema, match=r"the pattern .* is invalid"):
        json_schema.parse(source(opened(a={"pattern": pattern})))
