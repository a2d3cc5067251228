"""The seven compatibility levels in all three formats, and lookup of another registry's text, with the real Checker."""

import asyncio
import json
from contextlib import closing
from unittest import mock

import pytest
from automq_broker.schema_registry.formats.checker import Checker
from automq_broker.schema_registry.store.model import Config, Level, Schema, Version
from automq_broker.schema_registry.store.records import Key, Kind, Record, Stored, encode_key
from automq_broker.schema_registry.store.rules import COMPARED_MAX, Rules
from automq_broker.schema_registry.store.state import State


@pytest.fixture(scope="module")
def run():
    with asyncio.Runner() as runner:
        yield runner.run


@pytest.fixture(scope="module")
def checker(run):
    with closing(Checker()) as shared:
        yield shared


def avro(names):
    return Schema("AVRO", json.dumps({"type": "enum", "name": "E", "symbols": list(names)}))


def json_schema(names):
    return Schema("JSON", json.dumps({"properties": dict.fromkeys(names, True), "additionalProperties": False}))


def protobuf(names):
    return Schema("PROTOBUF", 'syntax = "proto3";' + "".join(f"message {name} {{}}" for name in names))


def state_with(level, *schemas):
    state = State()
    values = {Key(Kind.CONFIG, "s"): Config(level)}
    values |= {Key(Kind.SCHEMA, "s", n): Stored(Version("s", n, n, each)) for n, each in enumerate(schemas, 1)}
    for key, value in values.items():
        state.apply(Record(key, encode_key(key), value))
    return state


@pytest.mark.parametrize("make", [avro, json_schema, protobuf])
@pytest.mark.parametrize(
    ("level", "accepted"),
    [
        (Level.NONE, ["A", "AC", "ACD", "ABC", "C", "D"]),
        (Level.BACKWARD, ["AC", "ACD", "ABC"]),
        (Level.BACKWARD_TRANSITIVE, ["ABC"]),
        (Level.FORWARD, ["A", "AC", "C"]),
        (Level.FORWARD_TRANSITIVE, ["A"]),
        (Level.FULL, ["AC"]),
        (Level.FULL_TRANSITIVE, []),
    ],
)
def test_each_level_checks_its_directions_and_versions(run, checker, make, level, accepted):
    """A schema can read another if it has all of the other's names."""
    rules = Rules(state_with(level, make("AB"), make("AC")), checker)
    changes = ["A", "AC", "ACD", "ABC", "C", "D"]
    assert [names for names in changes if not run(rules.incompatibilities("s", make(names)))] == accepted


@pytest.mark.parametrize("make", [avro, json_schema, protobuf])
def test_full_transitive_accepts_a_schema_that_is_compatible_with_every_version(run, checker, make):
    rules = Rules(state_with(Level.FULL_TRANSITIVE, make("ABC"), make("BCA")), checker)
    assert run(rules.incompatibilities("s", make("CAB"))) == []


@pytest.mark.parametrize("normalize", [False, True])
@pytest.mark.parametrize("make", [avro, json_schema, protobuf])
def test_lookup_finds_a_migrated_schema_despite_its_formatting(run, checker, make, normalize):
    migrated = make("AB").with_text(make("AB").text.replace(" ", "\r\n\t"))
    state = state_with(Level.NONE, migrated, make("AC"))
    rules = Rules(state, checker)

    def find(schema):
        return run(
            rules.equal(run(rules.candidate("s", schema, normalize=normalize)), state.versions("s"), inherits=False)
        )

    assert find(make("AB")).schema == migrated
    assert find(make("AD")) is None


@pytest.mark.parametrize("make", [avro, json_schema, protobuf])
def test_a_transitive_level_finds_the_highest_conflict_among_many_versions(run, checker, make):
    schemas = [make("AB"), make("AC"), *[make("A")] * (COMPARED_MAX + 5)]
    rules = Rules(state_with(Level.BACKWARD_TRANSITIVE, *schemas), checker)
    with mock.patch.object(checker, "conflicts", wraps=checker.conflicts) as conflicts:
        [reason] = run(rules.incompatibilities("s", make("A")))
    assert reason.startswith("The new schema cannot read data of version 2: ")
    assert len(conflicts.call_args_list[0].args[1]) == COMPARED_MAX
