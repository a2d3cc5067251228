"""Fields whose names compete for one column keep their columns when a later schema has them in another order."""

import json
from contextlib import closing

import pyarrow as pa
import pytest
from fakes.storage.lake import sqlite_lake
from fakes.storage.table_rig import TableRig, write
from unit_broker.tables.rows.support import avro_bytes, message, record_type


@pytest.fixture
def rig(tmp_path):
    with closing(TableRig(sqlite_lake(tmp_path), "default")) as made:
        yield made


def commit(rig, topic, values):
    """Commit the values with a new writer, which knows only what the table stores."""
    writer = rig.writer("[]")
    start = writer.position.get(0, 0)
    for table in topic.converter().convert([message(at, each) for at, each in enumerate(values, start)]):
        writer.append(table)
    assert writer.commit({0: start + len(values)})


def json_value(topic, *names):
    """Return a value that has the names as properties at the top level, in a list and in a map. Each holds its name."""
    fields = {"properties": {name: {"type": "string"} for name in names}}
    nested = {"l": {"type": "array", "items": fields}, "m": {"type": "object", "additionalProperties": fields}}
    prefix = topic.register({"properties": fields["properties"] | nested}, "JSON")
    own = {name: name for name in names}
    return prefix + json.dumps(own | {"l": [own], "m": {"k": own}}).encode()


def filled_columns(rig):
    """Return the columns that are not null for each row, after checking that the nested structs have the same ones."""
    found = []
    for (row,) in rig.query('SELECT t FROM (SELECT * EXCLUDE (_kafka) FROM t ORDER BY _kafka."offset") t'):
        nested = [*(row.pop("l") or ()), *(row.pop("m") or {}).values()]
        top, *others = ({name: each for name, each in struct.items() if each} for struct in (row, *nested))
        assert all(each == top for each in others)
        found.append(top)
    return found


@pytest.mark.parametrize(
    ("versions", "columns"),
    [
        (["a.b a_b", "a_b a.b", "a_b", "a.b"], {"a.b": "a_b", "a_b": "a_b_"}),
        (["a_b", "a.b a_b", "a_b a.b"], {"a_b": "a_b", "a.b": "a_b_"}),
        (["a.b", "a_b a.b"], {"a.b": "a_b", "a_b": "a_b_"}),
        (["id ID", "ID id", "Id id"], {"id": "id", "ID": "ID_", "Id": "Id__"}),
        (["_extra _extra_", "_extra_ _extra"], {"_extra": "_extra_", "_extra_": "_extra__"}),
    ],
    ids=["reordered and removed", "added in front", "added with the column's name", "case", "reserved"],
)
def test_each_property_stays_in_its_column(rig, topic, versions, columns):
    first, *later = (json_value(topic, *each.split()) for each in versions)
    commit(rig, topic, [first])
    commit(rig, topic, later)
    assert filled_columns(rig) == [{columns[name]: name for name in each.split()} for each in versions]


def test_members_of_a_union_that_differ_only_in_namespace_stay_in_their_columns(rig, topic):
    values = []
    for namespaces in (("v1", "v2"), ("v2", "v1")):
        schema = record_type(u=[record_type(f"{each}.Event", of="string") for each in namespaces])
        prefix = topic.register(schema)
        values += [prefix + avro_bytes(schema, {"u": (f"{each}.Event", {"of": each})}) for each in ("v1", "v2")]
    commit(rig, topic, values)
    assert (
        rig.query('SELECT u.Event.of, u.Event_.of FROM t ORDER BY _kafka."offset"') == [("v1", None), (None, "v2")] * 2
    )
    assert rig.table().schema().find_field("u.Event_").doc == 'Event_ holds the field "v2.Event"'


def test_a_table_whose_columns_have_no_docs_keeps_them(rig, topic):
    assert write(rig.writer("[]"), 0, 1, {"a_b": pa.array(["a.b"]), "a_b_": pa.array(["a_b"])})
    commit(rig, topic, [json_value(topic, "a.b", "a_b"), json_value(topic, "a_b", "a.b")])
    assert filled_columns(rig) == [{"a_b": "a.b", "a_b_": "a_b"}] * 3


def test_a_field_whose_column_is_renamed_gets_a_new_one(rig, topic):
    value = topic.register({"properties": {"a.b": {"type": "string"}}}, "JSON") + b'{"a.b": "x"}'
    commit(rig, topic, [value])
    rig.table().update_schema().rename_column("a_b", "old").commit()
    commit(rig, topic, [value])
    assert rig.query('SELECT old, a_b FROM t ORDER BY _kafka."offset"') == [("x", None), (None, "x")]
