"""`automq produce` and `consume` handle many records at a time, and lose, double and reorder none at the boundaries."""

import io
import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from automq_broker.commands.produce.lines import lines_of
from commands.world import Shell, started
from confluent_kafka import Producer
from fakes.processes import forked
from hypothesis import given
from hypothesis import strategies as st
from kafka import KafkaProducer


@pytest.fixture(scope="module")
def shell(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shell]:
    settings = {"offsets.topic.num.partitions": "1", "group.initial.rebalance.delay.ms": "0"}
    broker = started(tmp_path_factory.mktemp("broker"), **settings)
    yield Shell(broker.bootstrap)
    broker.stop()


class _Pipe(io.BytesIO):
    """An input that gives only a few bytes at a time."""

    def __init__(self, data: bytes, most: int) -> None:
        super().__init__(data)
        self._most = most

    def read1(self, size: int | None = -1, /) -> bytes:
        return super().read1(self._most)


@given(st.lists(st.sampled_from([b"\n", b"\r", b"\r\n", b"\0", b"\x85", b"a"])).map(b"".join), st.integers(1, 8))
def test_lines_do_not_depend_on_how_the_input_arrives(data: bytes, most: int) -> None:
    found = [line for lines in lines_of(_Pipe(data, most), lambda _: None) for line in lines]
    assert found == [line.removesuffix(b"\n").removesuffix(b"\r") for line in io.BytesIO(data)]


def test_binary_and_long_lines_pass_a_full_queue_unchanged(shell: Shell, tmp_path: Path) -> None:
    (properties := tmp_path / "client.properties").write_text("queue.buffering.max.messages=700\n")
    lines = [b"%d\0\xff\r." % number for number in range(3000)]
    lines[1500:1500] = [b"", b"x" * 300_000]
    at = ["--bootstrap-server", shell.bootstrap]
    sending = ["produce", "binary", "--partition", "0", "--compression", "zstd", "--command-config", str(properties)]
    sent = forked.run([*forked.AUTOMQ, *sending, "--json", *at], data=b"\r\n".join(lines))
    summary = json.loads(sent.stdout)
    assert (sent.returncode, summary["records"], summary["bytes"]) == (0, len(lines), sum(map(len, lines)))
    read = forked.run([*forked.AUTOMQ, "consume", "binary", "--from-beginning", "--until-end", *at])
    assert read.stdout.split(b"\n") == [*lines, b""]


def test_a_late_line_without_a_key_is_named_and_all_before_it_are_sent(shell: Shell) -> None:
    ended = shell("produce", "late", "--key-separator", "::", text="key::value\n" * 9000 + "no:key\nkey::behind\n")
    assert "line 9001 has no key: it does not contain '::'; 9000 records before it are in the topic" in ended.err
    assert shell("consume", "late", "--from-beginning", "--until-end").out == "value\n" * 9000


def test_the_summary_leaves_out_the_records_that_the_broker_refuses(shell: Shell, tmp_path: Path) -> None:
    (properties := tmp_path / "client.properties").write_text("batch.num.messages=1\n")
    assert shell("topic", "create", "small", "--config", "max.message.bytes=500").code == 0
    options = ("--key-separator", ":", "--acks", "1", "--json", "--command-config", properties)
    ended = shell("produce", "small", *options, text=f"a:1\nb:{'x' * 1000}\nc:22\n")
    assert (ended.code, ended.json["records"], ended.json["bytes"], ended.json["failed"]) == (1, 2, 5, 1)


def test_a_partition_that_does_not_exist_is_named_after_the_summary(shell: Shell) -> None:
    assert shell("topic", "create", "narrow").code == 0
    ended = shell("produce", "narrow", "--partition", 9, "--json", text="a\nb\n")
    assert (ended.code, ended.json["records"]) == (1, 0)
    assert "topic narrow has no partition 9" in ended.err


class _Latin1(str):
    def encode(self, *_: object) -> bytes:
        return super().encode("latin-1")


def test_a_header_name_that_is_not_utf_8_hides_only_its_records_headers(shell: Shell) -> None:
    assert shell("produce", "latin", "--partition", 0, text="good\n" * 500).code == 0
    with closing(KafkaProducer(bootstrap_servers=shell.bootstrap)) as producer:
        producer.send("latin", b"odd", partition=0, headers=[(_Latin1("größe"), b"x")]).get(30)
    reading = ("consume", "latin", "--from-beginning", "--until-end")
    assert shell(*reading, "--with", "headers").out == "\tgood\n" * 500 + "(a header name is not UTF-8)\todd\n"
    records = map(json.loads, shell(*reading, "--format", "json").out.splitlines())
    assert [each["headers"] for each in records] == [*[[]] * 500, None]


def test_each_run_of_a_group_continues_exactly_where_the_last_one_ended(shell: Shell) -> None:
    values = [str(number) for number in range(2500)]
    assert shell("produce", "shared", "--partition", 0, text="\n".join(values)).code == 0
    reading = ("consume", "shared", "--from-beginning", "--timeout", 20, "--max-messages")
    assert shell(*reading, 1001).out.split() == values[:1001]
    assert [value for most in (1001, 1499) for value in shell(*reading, most, "--group", "g").out.split()] == values


def test_records_that_arrive_after_the_start_are_not_printed_until_the_end(shell: Shell, tmp_path: Path) -> None:
    small = "max.partition.fetch.bytes=1\nqueued.min.messages=1\nqueued.max.messages.kbytes=1\n"
    (properties := tmp_path / "client.properties").write_text(small)
    before = "".join(f"{number:0200}\n" for number in range(2500))
    assert shell("produce", "growing", "--partition", 0, text=before).code == 0
    command = [sys.executable, "-m", "automq_broker", "consume", "growing", "--from-beginning", "--until-end"]
    command += ["--command-config", str(properties), "--bootstrap-server", shell.bootstrap]
    with subprocess.Popen(command, stdout=subprocess.PIPE, bufsize=0) as reader:
        assert reader.stdout is not None
        first = reader.stdout.read(1)
        for partition in (0, 1):
            assert shell("produce", "growing", "--partition", partition, text="later\n" * 10).code == 0
        assert (first + reader.communicate(timeout=20)[0]).decode() == before


def test_json_has_every_kind_of_key_value_and_header(shell: Shell) -> None:
    text = '"\\\n\0\x7f é \U0001f600 {}'
    producer = Producer({"bootstrap.servers": shell.bootstrap})
    headers = [(text.replace("\0", ""), text.encode()), ("null", None), ("binary", b"\xff")]
    producer.produce("kinds", text.encode(), b"\xff", partition=0, timestamp=5, headers=headers)
    producer.produce("kinds", None, b"", partition=0, timestamp=6)
    assert producer.flush(20) == 0

    def line(offset: int, **fields: object) -> str:
        place = {"topic": "kinds", "partition": 0, "offset": offset, "timestamp": 5 + offset}
        return json.dumps({**place, "timestamp_type": "CreateTime", **fields}, ensure_ascii=False) + "\n"

    shown = [
        {"name": headers[0][0], "value": text},
        {"name": "null", "value": None},
        {"name": "binary", "value_base64": "/w=="},
    ]
    expected = line(0, key_base64="/w==", value=text, headers=shown) + line(1, key="", value=None, headers=[])
    assert shell("consume", "kinds", "--from-beginning", "--until-end", "--format", "json").out == expected
