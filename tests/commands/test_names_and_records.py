"""What the commands do with names and records that clients chose: they stay text, and keys keep their partitions."""

import os
import pty
import shlex
import subprocess
import sys
import zlib
from collections.abc import Iterator

import pytest
from aiokafka.partitioner import DefaultPartitioner
from commands.world import Shell, started
from confluent_kafka import Consumer, Producer, TopicPartition
from fakes.processes import forked
from fakes.processes.child_process import wait_until

NAME = "audit\x1b[2J\x9b\nforged row"
VALUE = b"\x1b]0;title\x07 \xff\r\n\tcaf\xc3\xa9"


@pytest.fixture(scope="module")
def shell(tmp_path_factory) -> Iterator[Shell]:
    settings = {"offsets.topic.num.partitions": "1", "group.initial.rebalance.delay.ms": "0"}
    broker = started(tmp_path_factory.mktemp("broker"), **settings)
    try:
        producer = Producer({"bootstrap.servers": broker.bootstrap})
        producer.produce("raw", VALUE, b"k\x1b", partition=0)
        assert producer.flush(20) == 0
        yield Shell(broker.bootstrap)
    finally:
        broker.stop()


def test_group_ids_and_client_ids_add_no_control_character_and_no_row(shell):
    member = Consumer({"bootstrap.servers": shell.bootstrap, "group.id": NAME, "client.id": NAME})
    try:
        member.subscribe(["raw"])
        wait_until(lambda: member.poll(0.1) is None and bool(member.assignment()), 30, "the member joins")
        member.commit(offsets=[TopicPartition("raw", 0, 1)], asynchronous=False)
        outputs = [shell("group", "list").out, shell("group", "describe", NAME).out]
    finally:
        member.close()
    outputs += [shell("group", "ahead", "raw:0:0").out, shell("group", "delete", NAME, "--yes").out]
    for output in outputs:
        assert "audit" in output
        assert all(line.isprintable() and not line.startswith("forged") for line in output.split("\n"))


def test_consume_gives_a_pipe_the_exact_bytes_and_a_terminal_only_text(shell):
    arguments = f"consume raw --from-beginning --until-end --with key --bootstrap-server {shell.bootstrap}".split()
    assert forked.run([*forked.AUTOMQ, *arguments]).stdout == b"k\x1b\t" + VALUE + b"\n"
    screen, terminal = pty.openpty()
    try:
        subprocess.run([sys.executable, "-m", "automq_broker", *arguments], stdout=terminal, timeout=60, check=True)
        assert os.read(screen, 1000).decode() == "k\\x1b\t\\x1b]0;title\\x07 \\xff\\r\\n\\tcafé\r\n"
    finally:
        os.close(screen)
        os.close(terminal)


def test_a_suggested_command_works_for_a_topic_that_begins_with_a_dash(shell):
    def run(*words):
        return forked.run([*forked.AUTOMQ, *words[:2], "--bootstrap-server", shell.bootstrap, *words[2:]])

    assert run("topic", "create", "--", "-h").returncode == 0
    suggested = run("topic", "delete", "--yes", "--", "-h").stderr.decode().split("`")[1]
    assert b"restored topic -h" in run(*shlex.split(suggested)[1:]).stdout


def test_produce_puts_a_key_into_the_partition_that_java_chooses(shell):
    assert shell("topic", "create", "prices", "--partitions", 12).code == 0
    keys = ["", "ключ", *(f"key-{number}" for number in range(50))]
    assert shell("produce", "prices", "--key-separator", ":", text="".join(f"{key}:1\n" for key in keys)).code == 0
    rows = shell.rows("consume", "prices", "--from-beginning", "--until-end", "--format", "json")
    partitions = list(range(12))
    expected = {key: DefaultPartitioner()(key.encode(), partitions, partitions) for key in keys}
    assert {row["key"]: row["partition"] for row in rows} == expected


def test_produce_takes_another_partitioner_from_the_properties(shell, tmp_path):
    (properties := tmp_path / "client.properties").write_text("partitioner=consistent_random\n")
    assert shell("topic", "create", "earlier", "--partitions", 12).code == 0
    lines = "".join(f"key-{number}:1\n" for number in range(20))
    assert shell("produce", "earlier", "--key-separator", ":", "--command-config", properties, text=lines).code == 0
    rows = shell.rows("consume", "earlier", "--from-beginning", "--until-end", "--format", "json")
    assert [row["partition"] for row in rows] == [zlib.crc32(row["key"].encode()) % 12 for row in rows] != []
