"""An inferred schema gives typed columns, and every document of its sample fits them."""

import json
import math
import random
from datetime import UTC, date, datetime

import pytest
from automq_broker.tables.inference import infer_schema
from automq_broker.tables.rows.json_parser import parse_with_numbers


def stored(topic, sample, later=()):
    schema = json.dumps(infer_schema(sample))
    topic.configure({"convert.value.type": "json_schema", "convert.value.json_schema": schema})
    return topic.outcomes(b"", [json.dumps(each).encode() for each in (*sample, *later)])


def test_columns_have_the_types_of_the_sample(topic):
    plain = {"id": 2**64, "price": 1, "name": "a", "tags": ["x"], "by_user": {"17": True}}
    first = plain | {"at": "2026-03-04T12:00:00Z", "day": "2026-03-04", "code": 1, "user": {"n": 1}}
    second = {"id": 1, "price": 1.5, "name": math.nan, "at": "", "code": "x", "user": None}
    typed = {"at": datetime(2026, 3, 4, 12, tzinfo=UTC), "day": date(2026, 3, 4), "user": {"n": 1, "_extra": None}}
    assert stored(topic, [first, second]) == [
        plain | typed | {"code": "1", "_extra": None},
        dict.fromkeys(first) | {"id": 1, "price": 1.5, "code": "x", "_extra": '{"name":NaN}'},
    ]


def test_values_whose_type_the_sample_does_not_show_are_kept_in_extra(topic):
    later = {"a": {"n": 1}, "b": [1], "c": {"n": 1}, "d": 1}
    first, second = stored(topic, [{"a": None, "b": [], "c": {}}], [later])
    assert first == {"_extra": None}
    assert json.loads(second["_extra"]) == later


def test_a_number_that_a_double_would_round_becomes_a_decimal(topic):
    sample = [b'{"total": 90071992547409.93, "ratio": 0.30000000000000004}', b'{"total": 1.5, "ratio": 1}']
    schema = json.dumps(infer_schema(parse_with_numbers(sample, all_exact=False)[0]))
    topic.configure({"convert.value.type": "json_schema", "convert.value.json_schema": schema})
    found = [(row["total"], row["ratio"], row["_raw"]) for row in topic.rows(sample)]
    assert found == [("90071992547409.93", 0.30000000000000004, None), ("1.5", 1.0, None)]


def change_event(op, before=None, after=None):
    return {"before": before, "after": after, "source": {"ts_ms": 1}, "op": op}


@pytest.mark.parametrize(
    "sample",
    [
        [change_event("c", after={"id": 1, "price": 2.5})],
        [change_event("u", {"id": 1, "price": 2}, {"id": 1, "price": 2.5})],
        [change_event("d", before={"id": 1, "price": 2.5})],
    ],
    ids=["no old row", "old row with other types", "no new row"],
)
def test_old_and_new_rows_of_change_events_get_the_same_columns(topic, sample):
    row = {"id": 7, "price": 0.5}
    *_, inserted, deleted = stored(topic, sample, [change_event("c", after=row), change_event("d", before=row)])
    assert inserted["after"] == deleted["before"] == row | {"_extra": None}


def test_every_generated_sample_fits_its_schema(topic):
    def value(depth):
        if depth < 4 and rng.random() < 0.5:
            items = [value(depth + 1) for _ in range(rng.randrange(3))]
            return items if rng.random() < 0.4 else dict(zip(rng.sample("ab1", len(items)), items, strict=True))
        return rng.choice([None, None, True, 1, 2**53 + 1, 2**70, 10**40, 0.5, math.nan, "", "x", "2026-03-04"])

    for seed in range(150):
        rng = random.Random(seed)
        sample = [{"a": value(0), "b": value(0)} for _ in range(rng.randrange(1, 4))]
        assert not [each for each in stored(topic, sample) if isinstance(each, str)], sample
