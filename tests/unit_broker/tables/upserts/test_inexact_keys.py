"""Keys that convert to the same fields keep rows of their own."""

import json

import pytest
from automq_broker.tables import losses
from unit_broker.tables.upserts.support import PLAIN, Feed

TIME = {"type": "string", "format": "date-time"}
TIMES = [f"2027-01-05T10:00:00.000000{nanos}Z" for nanos in (100, 200, 300)]


class Keyed:
    """An upsert table whose keys have a JSON Schema."""

    def __init__(self, rig, topic):
        self._topic = topic
        self._value = topic.register({"type": "object", "properties": {"n": {"type": "integer"}}}, "JSON")
        self.feed = Feed(rig, PLAIN | {"convert.value.type": "by_schema_id"}, registry=topic.address, topic=topic.name)

    def use(self, schema):
        body = {"schemaType": "JSON", "schema": json.dumps(schema)}
        self._key = self._topic.registry.register(f"{self._topic.name}-key", body)["id"].to_bytes(5)

    def commit(self, *changes):
        for key, number in changes:
            value = None if number is None else self._value + b'{"n":%d}' % number
            self.feed.send(self._key + json.dumps(key).encode(), value)
        self.feed.commit()
        return [number for (number,) in self.feed.rows("n")]


def object_with(field):
    return {"type": "object", "properties": {"at": field}}


@pytest.mark.parametrize(
    ("schema", "keys"),
    [
        pytest.param(object_with(TIME), [{"at": TIMES[0]}, {"at": "2027-01-05T10:00:00Z"}], id="a nanosecond"),
        pytest.param(object_with({"type": "array", "items": TIME}), [{"at": [each]} for each in TIMES[:2]], id="list"),
        pytest.param(object_with({}), [{"at": "1"}, {"at": 1}], id="a field of any type"),
        pytest.param({}, ["true", True], id="a key of any type"),
    ],
)
def test_they_stay_apart_also_when_the_schema_id_changes(rig, topic, schema, keys):
    table = Keyed(rig, topic)
    table.use(schema)
    first, second = keys
    assert table.commit((first, 1), (second, 2)) == [1, 2]
    table.use(schema | {"description": "the second version"})
    assert table.commit((first, 3)) == [2, 3]
    assert table.commit((first, None)) == [2]


@pytest.mark.parametrize("number", [4, None], ids=["update", "tombstone"])
def test_a_row_with_only_the_fields_is_found_by_its_own_key_alone(rig, topic, monkeypatch, number):
    table = Keyed(rig, topic)
    table.use(object_with(TIME))
    first, second, third = ({"at": each} for each in TIMES)
    with monkeypatch.context() as release_0_5_0:
        release_0_5_0.setattr(losses, "note", lambda _: None)
        assert table.commit((first, 1), (second, 2)) == [2]
    assert table.commit((first, None), (third, 3)) == [2, 3]
    assert table.commit((second, number)) == ([3, 4] if number else [3])
