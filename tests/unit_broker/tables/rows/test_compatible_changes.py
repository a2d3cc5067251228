"""A compatible change of a schema neither halts the table nor moves a value to another column."""

import json
from contextlib import closing

import pytest
from automq_broker.contract.table_partitioning import DEFAULT_PARTITION_BY
from automq_broker.tables.errors import UnfitSchemaError
from fakes.storage.lake import sqlite_lake
from fakes.storage.table_rig import TableRig
from unit_broker.tables.rows.support import avro_bytes, message, record_type

CARD, CASH, GIFT = (record_type(f"shop.{name}", cents="int") for name in ("Card", "Cash", "Gift"))
COLOR = {"type": "enum", "name": "Color", "symbols": ["red"]}
STRING = {"type": "string"}
DATE_TIME = STRING | {"format": "date-time"}


@pytest.fixture
def commit(topic, tmp_path):
    """A function that commits values with a new writer, and returns the table's rows without nulls."""

    def commit_values(*values, partition_by="[]"):
        writer = rig.writer(partition_by)
        start = writer.position.get(0, 0)
        for table in topic.converter().convert([message(at, each) for at, each in enumerate(values, start)]):
            writer.append(table)
        assert writer.commit({0: start + len(values)})
        rows = 'SELECT * EXCLUDE (_kafka, _kafka_timestamp) FROM t ORDER BY _kafka."offset"'
        return [without_nulls(json.loads(row)) for (row,) in rig.query(f"SELECT to_json(t) FROM ({rows}) t")]

    with closing(TableRig(sqlite_lake(tmp_path), "default")) as rig:
        yield commit_values


def without_nulls(value):
    if isinstance(value, dict):
        return {name: without_nulls(each) for name, each in value.items() if each is not None}
    return list(map(without_nulls, value)) if isinstance(value, list) else value


def avro(topic, schema, datum):
    return topic.register(schema) + avro_bytes(schema, datum)


def field(topic, avro_type, datum):
    return avro(topic, record_type(paidBy=avro_type), {"paidBy": datum})


def document(topic, schema, value):
    return topic.register({"properties": {"a": schema}}, "JSON") + json.dumps({"a": value}).encode()


def paid(name, cents):
    return f"shop.{name}", {"cents": cents}


def test_a_record_keeps_its_column_wherever_a_union_gains_members_with_the_same_fields(topic, commit):
    commit(field(topic, ["null", CARD], {"cents": 1}))
    commit(field(topic, ["null", CASH, CARD], paid("Card", 2)), field(topic, ["null", CASH, CARD], paid("Cash", 3)))
    three = ["null", GIFT, CARD, CASH]
    later = [field(topic, three, paid(name, 4)) for name in ("Gift", "Card", "Cash")]
    assert commit(*later, field(topic, three, None), field(topic, CASH, {"cents": 5})) == [
        {"paidby": {"cents": 1}},
        {"paidby": {"cents": 2}},
        {"paidby_cash": {"cents": 3}},
        {"paidby_gift": {"cents": 4}},
        {"paidby": {"cents": 4}},
        {"paidby_cash": {"cents": 4}},
        {},
        {"paidby_cash": {"cents": 5}},
    ]


def test_a_table_that_began_with_the_union_puts_a_single_type_in_its_member(topic, commit):
    status = record_type("Status", Status="string")
    union = ["null", CARD, "string", status]
    singles = [
        field(topic, ["null", CARD], {"cents": 2}),
        field(topic, "string", "x"),
        field(topic, ["null", CARD], None),
    ]
    commit(field(topic, union, paid("Card", 1)))
    assert commit(*singles, field(topic, union, {"Status": "ok"})) == [
        {"paidby": {"card": {"cents": 1}}},
        {"paidby": {"card": {"cents": 2}}},
        {"paidby": {"string": "x"}},
        {},
        {"paidby": {"status": {"status": "ok"}}},
    ]


@pytest.mark.parametrize(
    ("single", "union", "kept", "other", "column"),
    [
        ("string", ["long", "string"], "x", 5, "paidby_long"),
        ("int", ["string", "long"], 5, "x", "paidby_string"),
        ("string", [COLOR, "string"], "x", "red", "paidby_color"),
        (COLOR, [COLOR, "string"], "red", "x", "paidby_string"),
        ({"type": "array", "items": "int"}, ["string", {"type": "array", "items": "int"}], [1], "x", "paidby_string"),
    ],
)
def test_any_type_keeps_its_column_within_one_commit(topic, commit, single, union, kept, other, column):
    found = commit(field(topic, single, kept), field(topic, union, kept), field(topic, union, other))
    assert found == [{"paidby": kept}, {"paidby": kept}, {column: other}]


def test_a_union_may_grow_inside_records_lists_and_maps(topic, commit):
    def nested(avro_type, items):
        inner = record_type("Inner", by={"type": "map", "values": ["null", {"type": "array", "items": avro_type}]})
        return field(topic, inner, {"by": {"k": items, "none": None}})

    assert commit(nested(CARD, [{"cents": 1}]), nested([CASH, CARD], [paid("Card", 2), paid("Cash", 3)])) == [
        {"paidby": {"by": {"k": [{"cents": 1}]}}},
        {"paidby": {"by": {"k": [{"cents": 2}, None]}, "by_cash": {"k": [None, {"cents": 3}]}}},
    ]


@pytest.mark.parametrize("union_is_first", [False, True])
def test_the_whole_schema_may_become_a_union(topic, commit, union_is_first):
    order, refund = record_type("Order", id="int", item="string"), record_type("Refund", id="int")
    datum = {"id": 1, "item": "a"}
    values = [avro(topic, order, datum), avro(topic, [refund, order], ("Order", datum))]
    found = commit(*(values[::-1] if union_is_first else values), avro(topic, [refund, order], ("Refund", {"id": 2})))
    assert found == [*[{"order": datum} if union_is_first else datum] * 2, {"refund": {"id": 2}}]


def test_a_record_is_not_taken_for_a_member_of_its_own_field(topic, commit):
    value = avro(
        topic, record_type("shop.Payment", id="int", Payment=[CARD, CASH]), {"id": 1, "Payment": paid("Card", 2)}
    )
    commit(value)
    assert commit(value) == [{"id": 1, "payment": {"card": {"cents": 2}}}] * 2


@pytest.mark.parametrize("other", [{"type": "map", "values": "shop.Card"}, "string"])
def test_a_union_of_collections_keeps_its_column(topic, commit, other):
    value = field(topic, [{"type": "array", "items": CARD}, other], [{"cents": 1}])
    commit(value)
    assert commit(value) == [{"paidby": {"array": [{"cents": 1}]}}] * 2


@pytest.mark.parametrize("name", ["_kafka_timestamp", "_KAFKA_TIMESTAMP"])
def test_a_field_may_have_the_name_of_the_time_column(topic, commit, name):
    value = topic.register({"properties": {name: STRING}}, "JSON") + json.dumps({name: "noon"}).encode()
    commit(value, partition_by=DEFAULT_PARTITION_BY)
    assert commit(value, partition_by=DEFAULT_PARTITION_BY) == [{"_kafka_timestamp_": "noon"}] * 2


def test_the_column_value_stays_when_its_type_joins_a_union(topic, commit):
    values = [avro(topic, "string", "a"), avro(topic, ["long", "string"], "b"), avro(topic, ["long", "string"], 1)]
    assert commit(*values) == [{"value": "a"}, {"value": "b"}, {"long": 1}]


def test_a_field_that_was_null_may_become_an_object(topic, commit):
    milestone = {"type": ["object", "null"], "properties": {"title": STRING}}
    commit(document(topic, {"type": "null"}, None), field(topic, "null", None))
    values = [
        document(topic, milestone, {"title": "v1"}),
        field(topic, ["null", CARD], {"cents": 1}),
        document(topic, {"allOf": [{"type": "null"}, milestone]}, None),
    ]
    assert commit(*values) == [{}, {}, {"a": {"title": "v1"}}, {"paidby": {"cents": 1}}, {}]


def test_a_json_choice_may_gain_an_object(topic, commit):
    card, cash = ({"properties": {name: {"type": "integer"}}} for name in ("cents", "till"))
    values = [document(topic, {"oneOf": [{"type": "null"}, *each]}, {"cents": 5}) for each in ([card], [cash, card])]
    assert commit(*values) == [{"a": {"cents": 5}}] * 2


def test_a_string_column_takes_timestamps_as_text(topic, commit):
    values = [document(topic, STRING, "soon"), document(topic, DATE_TIME, "2026-03-04T11:20:30+01:00")]
    assert commit(*values) == [{"a": "soon"}, {"a": "2026-03-04T10:20:30Z"}]


def test_a_timestamp_column_can_be_partitioned_and_takes_strings_that_are_timestamps(topic, commit):
    texts = ["2026-03-04T10:20:30Z", "-0043-03-15T12:00:00Z", "+12345-01-01T12:00:00Z"]
    values = [document(topic, schema, text) for schema in (DATE_TIME, STRING) for text in texts]
    found = commit(*values, partition_by="[day(a)]")
    assert found[:3] == found[3:]
    assert [each["a"][:11] for each in found[1:3]] == ["0044-03-15 ", "12345-01-01"]
    with pytest.raises(UnfitSchemaError, match="the field a has the type string"):
        commit(document(topic, STRING, "soon"))
    with pytest.raises(UnfitSchemaError, match=r"cannot hold .* exactly"):
        commit(document(topic, STRING, "2026-03-04T10:20:30.123456789Z"))
