"""The Checker with its real child process: limits, a process that dies or hangs, and access to files and addresses."""

import asyncio
import json
import os
import resource
import select
import signal
import socket
import sys
from contextlib import closing

import pytest
from automq_broker.schema_registry.formats import checker as checker_module
from automq_broker.schema_registry.formats import model
from automq_broker.schema_registry.formats.checker import Checker
from automq_broker.schema_registry.formats.model import (
    CheckerUnavailable,
    Directions,
    InvalidSchema,
    LimitExceeded,
    SchemaType,
    Source,
)

AVRO, JSON = SchemaType.AVRO, SchemaType.JSON
SMALL = Source(AVRO, '"int"')
SLOW = (
    Source(JSON, '{"patternProperties": {"^(a+)+$": false}}'),
    Source(JSON, json.dumps({"properties": {"a" * 60 + "!": {}}})),
)
"""A reader and a writer whose comparison does not end, because the pattern backtracks."""


async def compare(checker, reader, writer):
    [conflicts] = await checker.conflicts(reader, [writer], Directions(backward=True, forward=False))
    return conflicts.backward


@pytest.fixture(scope="module")
def run():
    with asyncio.Runner() as runner:
        yield runner.run


@pytest.fixture(scope="module")
def checker(run):
    with closing(Checker()) as shared:
        yield shared


def source(schema_type, schema, references=None):
    return Source(schema_type, json.dumps(schema, separators=(",", ":")), references or {})


def record(name, kinds):
    return {"type": "record", "name": name, "fields": [{"name": f"f{n}", "type": kind} for n, kind in enumerate(kinds)]}


async def started_process(checker):
    await checker.parse(SMALL)
    return checker._helper._process


@pytest.mark.parametrize("schema_type", SchemaType)
@pytest.mark.parametrize(
    ("text", "references", "message"),
    [
        ("ü" * 500_001, {}, "has 1000002 bytes, and the limit is 1000000"),
        ("{}", {str(n): "{}" for n in range(501)}, "more than 500 direct and indirect references"),
        ("{}", {str(n): "ü" * 400_000 for n in range(5)}, "more than 4000000 bytes"),
    ],
    ids=["size", "references", "total size"],
)
def test_a_schema_beyond_a_size_limit_is_rejected_before_a_process_starts(run, schema_type, text, references, message):
    with closing(Checker()) as unused:
        with pytest.raises(LimitExceeded, match=message):
            run(unused.parse(Source(schema_type, text, references)))
        with pytest.raises(LimitExceeded, match=message):
            run(compare(unused, Source(schema_type, ""), Source(schema_type, text, references)))
        assert unused._helper is None


@pytest.mark.parametrize("schema_type", [AVRO, JSON])
def test_schemas_near_the_size_limit_are_parsed_and_compared(run, checker, schema_type):
    def wide(last):
        if schema_type is AVRO:
            return source(AVRO, record("R", ["string"] * 28_000 + [last]))
        return source(
            JSON,
            {"properties": {f"property{n}": {"type": "string"} for n in range(28_000)} | {"f28000": {"type": last}}},
        )

    old, new = wide("string"), wide("boolean")
    assert 0.9 < len(new.text) / model.SCHEMA_BYTES_MAX < 1
    assert run(checker.parse(new)).text == new.text
    [found] = run(compare(checker, new, old))
    assert ".f28000: " in found


def nested(schema_type, depth, leaf):
    return Source(schema_type, '{"type":"array","items":' * (depth - 2) + f'{{"type":"{leaf}"}}' + "}" * (depth - 2))


@pytest.mark.parametrize("schema_type", [AVRO, JSON])
def test_a_schema_at_the_depth_limit_is_parsed_and_compared(run, checker, schema_type):
    old, new = (nested(schema_type, model.DEPTH_MAX, leaf) for leaf in ("string", "boolean"))
    assert run(checker.parse(old)).identity != run(checker.parse(new)).identity
    assert "[][][]: " in run(compare(checker, new, old))[0]


@pytest.mark.parametrize("schema_type", [AVRO, JSON])
@pytest.mark.parametrize("depth", [model.DEPTH_MAX + 1, 30_000])
def test_a_deeper_schema_is_rejected(run, checker, schema_type, depth):
    with pytest.raises(LimitExceeded, match="nested more than 200 levels"):
        run(checker.parse(nested(schema_type, depth, "string")))


@pytest.mark.parametrize("schema_type", [AVRO, JSON])
def test_a_schema_with_the_most_references_is_parsed_and_compared(run, checker, schema_type):
    def schema(leaf):
        names = [f"R{n}" for n in range(model.REFERENCES_MAX)]
        if schema_type is AVRO:
            return source(AVRO, record("All", names), {name: json.dumps(record(name, [leaf])) for name in names})
        properties = {name: {"$ref": name} for name in names}
        return source(JSON, {"properties": properties}, dict.fromkeys(names, json.dumps({"type": leaf})))

    run(checker.parse(schema("string")))
    found = run(compare(checker, schema("string"), schema("boolean")))
    assert len(found) == 21
    assert found[-1].endswith(" more")


def linked(schema_type, count, leaf):
    """Return a flat schema whose types each use the one before twice, so that it has 2 ** count paths."""
    if schema_type is AVRO:
        return source(AVRO, [record("T0", [leaf]), *(record(f"T{n + 1}", [f"T{n}"] * 2) for n in range(count))])
    types = {f"T{n + 1}": {"properties": {name: {"$ref": f"#/$defs/T{n}"} for name in "ab"}} for n in range(count)}
    return source(JSON, {"$ref": f"#/$defs/T{count}", "$defs": {"T0": {"type": leaf}} | types})


@pytest.mark.parametrize("schema_type", [AVRO, JSON])
def test_a_type_that_many_paths_reach_is_compared_once(run, checker, schema_type):
    assert run(compare(checker, linked(schema_type, 60, "string"), linked(schema_type, 60, "boolean")))


def test_a_long_chain_of_types_is_rejected(run, checker):
    with pytest.raises(LimitExceeded, match="nested too deeply"):
        run(compare(checker, linked(JSON, 3000, "string"), linked(JSON, 3000, "boolean")))


def test_an_error_does_not_repeat_a_large_schema(run, checker):
    with pytest.raises(InvalidSchema) as raised:
        run(checker.parse(source(JSON, {"type": "x" * 100_000})))
    assert len(str(raised.value)) <= 1000


def test_schemas_of_different_types_are_incompatible(run, checker):
    assert run(compare(checker, SMALL, Source(JSON, "{}"))) == [
        "the reader's schema type is AVRO, but the writer's is JSON"
    ]


def test_a_slow_check_is_stopped_and_the_next_call_gets_its_own_time(run):
    async def scenario(checker):
        process = await started_process(checker)
        checker._cpu_max_s = 0.2
        slow, waiting = asyncio.create_task(compare(checker, *SLOW)), asyncio.create_task(checker.parse(SMALL))
        await asyncio.sleep(0)
        checker._cpu_max_s = model.CPU_MAX_S
        with pytest.raises(LimitExceeded, match="s of CPU time"):
            await slow
        assert process.wait(30) == -signal.SIGPROF
        assert (await waiting).text == '"int"'

    with closing(Checker()) as checker:
        run(scenario(checker))


def test_time_without_the_cpu_does_not_make_a_schema_invalid(run):
    async def scenario(checker):
        process = await started_process(checker)
        checker._cpu_max_s = 0.1
        process.send_signal(signal.SIGSTOP)
        asyncio.get_running_loop().call_later(0.3, process.send_signal, signal.SIGCONT)
        return await checker.parse(SMALL)

    with closing(Checker()) as checker:
        assert run(scenario(checker)).text == '"int"'


def test_a_process_that_hangs_is_replaced(run):
    with closing(Checker(wait_max_s=3)) as checker:
        process = run(started_process(checker))
        process.send_signal(signal.SIGSTOP)
        with pytest.raises(CheckerUnavailable, match="did not respond within 3 s"):
            run(checker.parse(Source(AVRO, '"int"' + " " * 900_000)))
        assert process.wait(30) == -signal.SIGKILL
        assert run(checker.parse(SMALL)).text == '"int"'


@pytest.mark.skipif(sys.platform != "linux", reason="needs prlimit")
def test_a_schema_that_needs_too_much_memory_is_rejected(run):
    with closing(Checker()) as checker:
        process = run(started_process(checker))
        assert resource.prlimit(process.pid, resource.RLIMIT_DATA) == (model.MEMORY_BYTES_MAX,) * 2
        resource.prlimit(process.pid, resource.RLIMIT_DATA, (64 << 20,) * 2)
        with pytest.raises(LimitExceeded, match="MiB of memory"):
            run(checker.parse(source(AVRO, {"type": "int", "samples": [0.5] * 240_000})))
        assert run(checker.parse(SMALL)).text == '"int"'


def test_a_process_that_dies_fails_only_the_running_call(run, checker):
    async def scenario():
        process = await started_process(checker)
        slow, waiting = asyncio.create_task(compare(checker, *SLOW)), asyncio.create_task(checker.parse(SMALL))
        await asyncio.sleep(0.1)
        process.kill()
        with pytest.raises(CheckerUnavailable):
            await slow
        assert (await waiting).text == '"int"'

    run(scenario())


def test_a_process_that_died_while_idle_is_replaced_without_an_error(run, checker):
    process = run(started_process(checker))
    process.kill()
    os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
    assert run(checker.parse(SMALL)).text == '"int"'


def test_a_cancelled_call_does_not_delay_the_next(run, checker):
    async def scenario():
        await checker.parse(SMALL)
        slow = asyncio.create_task(compare(checker, *SLOW))
        await asyncio.sleep(0.1)
        slow.cancel()
        assert (await checker.parse(SMALL)).text == '"int"'

    run(scenario())


def test_an_idle_process_ends(run, checker, monkeypatch):
    monkeypatch.setattr(checker_module, "_IDLE_S", 0.01)
    process = run(started_process(checker))
    run(asyncio.sleep(0.05))
    assert process.wait(30) == -signal.SIGKILL


@pytest.mark.parametrize("keyword", ["$ref", "$dynamicRef", "$schema", "$id"])
def test_a_json_schema_reads_no_file_and_no_address(run, checker, tmp_path, keyword):
    file = tmp_path / "other.json"
    os.mkfifo(file)  # opening it blocks, so a read would exceed the time limit
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = f"http://127.0.0.1:{server.getsockname()[1]}/other.json"
        for target in (address, file.as_uri(), str(file), os.path.relpath(file)):
            schema = source(JSON, {"properties": {"a": {"$ref": "other.json", keyword: target}}})
            with pytest.raises(InvalidSchema, match="neither in the schema nor in its references"):
                run(checker.parse(schema))
            for writer in ({}, {"enum": [{"a": 1}]}):  # the library's validator tests the values of an enum
                [found] = run(compare(checker, schema, source(JSON, writer)))
                assert "cannot be decided" in found
        assert select.select([server], [], [], 0)[0] == []
