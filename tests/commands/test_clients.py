"""Tests of `automq topic`, `produce`, `consume` and `group` against a real broker."""

import fcntl
import os
import signal
import socket
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from automq_broker import cli
from automq_broker.commands.common.local_cluster import local_bootstrap
from automq_broker.contract.local import CLUSTER_FILE, UP_LOCK_FILE, LocalCluster
from click.testing import CliRunner
from commands.world import Shell, automq, started
from confluent_kafka import Producer
from fakes.processes.child_process import wait_until

MISSING = "automq: this command needs confluent-kafka: pip install confluent-kafka\n"


@pytest.fixture(scope="module")
def bootstrap(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    broker = started(tmp_path_factory.mktemp("broker"), **{"group.min.session.timeout.ms": "1000"})
    yield broker.bootstrap
    broker.stop()


@pytest.fixture
def shell(bootstrap: str) -> Shell:
    return Shell(bootstrap)


@pytest.fixture
def topic(shell: Shell) -> str:
    name = f"topic-{uuid.uuid4().hex[:8]}"
    assert shell("topic", "create", name, "--partitions", 2)[:2] == (0, f"created topic {name}\n")
    return name


def test_a_topic_is_created_once_described_grown_configured_and_deleted(shell: Shell, topic: str) -> None:
    ended = shell("topic", "create", topic)
    assert (ended.code, ended.err) == (1, f"automq: Topic '{topic}' already exists. (TOPIC_ALREADY_EXISTS)\n")
    assert shell("topic", "create", topic, "--if-not-exists").out == f"topic {topic} exists already\n"
    assert {"topic": topic, "partitions": 2} in shell("topic", "list", "--json").json
    assert shell("topic", "alter", topic, "--partitions", 3).code == 0
    ended = shell("topic", "alter", topic, "--partitions", 1)
    assert (ended.code, "INVALID_PARTITIONS" in ended.err) == (1, True)
    changed = shell("topic", "configs", topic, "--set", "retention.ms=5000", "--json").json
    assert {"name": "retention.ms", "value": "5000", "is_default": False} in changed
    (described,) = shell("topic", "describe", topic, "--json").json
    assert (len(described["partitions"]), described["configs"]) == (3, {"retention.ms": "5000"})
    assert shell("topic", "configs", topic, "--delete", "retention.ms").code == 0
    assert shell("topic", "describe", topic, "--json").json[0]["configs"] == {}
    ended = shell("topic", "configs", topic, "--set", "no.such=1")
    assert (ended.code, ended.err.count("\n")) == (1, 1)
    ended = shell("topic", "delete", topic)
    assert (ended.code, ended.err) == (1, f"automq: this would delete {topic} with all records: confirm with --yes\n")
    assert shell("topic", "delete", topic, "--yes").out == f"deleted topic {topic}\n"
    ended = shell("topic", "describe", topic)
    assert (ended.code, ended.err) == (
        1,
        f"automq: no topic '{topic}'; `automq topic list` shows the existing topics\n",
    )


@pytest.mark.thorough
def test_lines_become_records_with_keys_and_headers_and_come_back(shell: Shell, topic: str) -> None:
    ended = shell(
        "produce", topic, "--key-separator", ":", "--header", "source=shell", "--partition", 1, text="a:1\nb:2:3\nc:\n"
    )
    assert (ended.code, ended.err.startswith("3 records, ")) == (0, True)
    rows = shell.rows("consume", topic, "--from-beginning", "--until-end", "--format", "json")
    assert [(row["partition"], row["offset"], row["key"], row["value"]) for row in rows] == [
        (1, 0, "a", "1"),
        (1, 1, "b", "2:3"),
        (1, 2, "c", ""),
    ]
    assert all(row["headers"] == [{"name": "source", "value": "shell"}] for row in rows)
    text = shell("consume", topic, "--partition", 1, "--offset", 1, "--max-messages", 1, "--with", "offset,key,headers")
    assert text.out == "1\tb\tsource=shell\t2:3\n"
    ended = shell("produce", topic, "--key-separator", ":", text="no key here\n")
    assert (ended.code, ended.err.splitlines()[-1]) == (1, "automq: line 1 has no key: it does not contain ':'")
    ended = shell("produce", topic, "--key-separator", ":", text="d:4\ne:5\n\nf:6\n")
    assert ended.code == 1
    assert ended.err.splitlines()[-1].endswith(
        "line 3 has no key: it does not contain ':'; 2 records before it are in the topic"
    )
    assert "; 1 record before it is in" in shell("produce", topic, "--key-separator", ":", text="g:7\nh\n").err
    assert shell("produce", topic, text="one\n").err.startswith("1 record, ")


def test_a_file_as_windows_saves_it_gives_the_same_records_or_a_reason(
    shell: Shell, topic: str, tmp_path: Path
) -> None:
    file = tmp_path / "lines"
    file.write_text("a:1\r\nb:2\r\n", encoding="utf-8-sig")
    assert shell("produce", topic, "--file", file, "--key-separator", ":", "--partition", 0).code == 0
    rows = shell.rows("consume", topic, "--from-beginning", "--until-end", "--format", "json")
    assert [(row["key"], row["value"]) for row in rows] == [("a", "1"), ("b", "2")]
    file.write_text("a:1\n", encoding="utf-16")
    ended = shell("produce", topic, "--file", file)
    assert (ended.code, "the input is UTF-16" in ended.err) == (1, True)


@pytest.mark.thorough
def test_consume_reports_a_lost_object(tmp_path: Path) -> None:
    broker = started(tmp_path)
    shell = Shell(broker.bootstrap)
    shell("topic", "create", "holed", "--partitions", 1)
    shell("produce", "holed", text="a\nb\nc\n")
    assert broker.terminate() == 0
    for each in (tmp_path / "data/bucket/data").rglob("*"):
        if each.is_file():
            each.unlink()
    broker = started(tmp_path)
    ended = Shell(broker.bootstrap)("consume", "holed", "--from-beginning", "--until-end", "--timeout", 1)
    broker.stop()
    assert (ended.code, ended.out) == (1, "")
    assert ended.err.startswith(
        "automq: no records arrived for 1 s: partition 0 is at offset 0 of 3; the brokers' logs "
    )


def test_consume_reports_that_an_open_transaction_blocks_it(shell: Shell, topic: str) -> None:
    producer = Producer({"bootstrap.servers": shell.bootstrap, "transactional.id": topic})
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce(topic, b"open", partition=0)
    assert producer.flush(30) == 0
    for timeout_s in (1, 4, 16):  # on a busy machine the first fetch may outlast a short timeout
        ended = shell("consume", topic, "--from-beginning", "--until-end", "--timeout", timeout_s)
        if "automq verify" not in ended.err:
            break
    producer.abort_transaction(30)
    assert (ended.code, ended.out) == (1, "")
    assert "partition 0 is at offset 0 of 1; an open transaction holds back the rest" in ended.err


def test_a_record_without_a_key_for_a_compacted_topic_is_refused_with_the_cause(shell: Shell) -> None:
    shell("topic", "create", "keyed", "--config", "cleanup.policy=compact")
    ended = shell("produce", "keyed", text="no key\n")
    assert ended.code == 1
    assert "a compacted topic takes only records with a key" in ended.err


@pytest.mark.sampled(3)
@pytest.mark.parametrize("compression", ["none", "gzip", "snappy", "lz4", "zstd"])
def test_a_file_is_sent_whole_with_every_compression(
    shell: Shell, topic: str, tmp_path: Path, compression: str
) -> None:
    file = tmp_path / "lines"
    file.write_text("".join(f"line {number}\n" for number in range(5000)))
    ended = shell("produce", topic, "--file", file, "--partition", 0, "--compression", compression, "--json")
    assert (ended.json["records"], ended.json["failed"]) == (5000, 0)
    ended = shell("consume", topic, "--from-beginning", "--until-end")
    assert ended.out == file.read_text()


def test_what_a_broker_refuses_is_counted_and_ends_with_1(shell: Shell, topic: str) -> None:
    shell("topic", "configs", topic, "--set", "max.message.bytes=100")
    ended = shell("produce", topic, "--acks", "1", text="x" * 1000 + "\n")
    assert ended.code == 1
    assert "automq: 1 record was not acknowledged: " in ended.err
    assert "MSG_SIZE_TOO_LARGE" in ended.err
    assert "1000 bytes exceeds the topic's max.message.bytes" in ended.err


def test_a_record_above_the_client_limit_names_the_setting_to_raise(shell: Shell, topic: str, tmp_path: Path) -> None:
    shell("topic", "configs", topic, "--set", "max.message.bytes=9000000")
    line = "x" * 2_000_000 + "\n"
    ended = shell("produce", topic, text=line)
    assert (ended.code, "2000000 bytes" in ended.err, "raise message.max.bytes in" in ended.err) == (1, True, True)
    (config := tmp_path / "client.properties").write_text("message.max.bytes=9000000\n")
    assert shell("produce", topic, "--command-config", config, text=line).code == 0


def test_a_group_resumes_at_its_offsets_and_they_can_be_reset(shell: Shell, topic: str) -> None:
    group = f"group-{topic}"
    shell("produce", topic, "--partition", 0, text="".join(f"{n}\n" for n in range(10)))
    first = shell("consume", topic, "--group", group, "--from-beginning", "--max-messages", 4, "--timeout", 20)
    assert first.out.split() == ["0", "1", "2", "3"]
    described = shell("group", "describe", group, "--json").json
    assert [(row["partition"], row["offset"], row["lag"]) for row in described["partitions"]] == [(0, 4, 6), (1, 0, 0)]
    again = shell("consume", topic, "--group", group, "--max-messages", 6, "--timeout", 20)
    assert again.out.split() == ["4", "5", "6", "7", "8", "9"]
    move = ("group", "reset-offsets", group, "--topic", topic, "--partition", 0, "--to", 2)
    plan = shell(*move, "--json").json
    assert (plan["is_done"], plan["partitions"][0]["before"], plan["partitions"][0]["after"]) == (False, 10, 2)
    assert shell("group", "describe", group, "--json").json["partitions"][0]["offset"] == 10
    assert shell(*move, "--execute").out.endswith("Done.\n")
    assert shell("group", "describe", group, "--json").json["partitions"][0]["lag"] == 8
    listed = {"group": group, "state": "EMPTY", "protocol": "classic", "lag": 8, "lag_at_least": None}
    assert listed in shell("group", "list", "--json").json
    assert shell("group", "delete", group, "--yes").out == f"deleted group {group}\n"
    ended = shell("group", "describe", group)
    assert (ended.code, ended.err) == (
        1,
        f"automq: no group '{group}'; `automq group list` shows the existing groups, and `undo-reset` restores one\n",
    )


@pytest.mark.thorough
def test_users_come_and_go_while_the_broker_runs(shell: Shell) -> None:
    assert shell("users", "add", "ann", text="wonderland\n").out == "user ann can log in by SCRAM-SHA-512\n"
    assert shell("users", "list", "--json").json == [{"user": "ann", "mechanism": "SCRAM-SHA-512", "iterations": 4096}]
    assert shell("users", "delete", "ann").code == 0
    ended = shell("users", "delete", "ann")
    assert (ended.code, "RESOURCE_NOT_FOUND" in ended.err) == (1, True)


def test_too_few_records_in_time_is_exit_code_1(shell: Shell, topic: str) -> None:
    ended = shell("consume", topic, "--from-beginning", "--max-messages", 3, "--timeout", 1)
    assert (ended.code, ended.err) == (1, "automq: received 0 of 3 records, then none for 1 s\n")


def _as_in_a_terminal() -> None:
    """A shell's background job ignores SIGINT, nohup SIGHUP, and children inherit that: tests may run in either."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)


def test_ctrl_c_ends_a_member_quietly_and_commits_what_it_printed(shell: Shell, topic: str) -> None:
    group = f"group-{topic}"
    shell("produce", topic, "--partition", 0, text="one\ntwo\n")
    command = [sys.executable, "-m", "automq_broker", "consume", topic, "--group", group, "--from-beginning"]
    member = subprocess.Popen(
        [*command, "--bootstrap-server", shell.bootstrap],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        preexec_fn=_as_in_a_terminal,  # noqa: PLW1509 - no other thread here holds a lock that it needs
    )
    assert member.stdout is not None
    assert [member.stdout.readline(), member.stdout.readline()] == [b"one\n", b"two\n"]
    member.send_signal(signal.SIGINT)
    out, err = member.communicate(timeout=20)
    assert (member.returncode, out, err.strip()) == (130, b"", b"")
    assert shell("group", "describe", group, "--json").json["partitions"][0]["lag"] == 0


def test_ctrl_c_ends_produce_with_the_number_of_records_that_it_sent(shell: Shell, topic: str) -> None:
    command = [sys.executable, "-m", "automq_broker", "produce", topic, "--bootstrap-server", shell.bootstrap]
    with subprocess.Popen(
        command,
        stdin=subprocess.PIPE,
        stderr=subprocess.PIPE,
        preexec_fn=_as_in_a_terminal,  # noqa: PLW1509 - no other thread here holds a lock that it needs
    ) as producer:
        producer.stdin.write(b"one\ntwo\n")
        producer.stdin.flush()
        assert shell("consume", topic, "--from-beginning", "--max-messages", 2, "--timeout", 30).code == 0
        producer.send_signal(signal.SIGINT)
        assert producer.wait(timeout=20) == 130
        assert producer.stderr.read().startswith(b"2 records, ")


@contextmanager
def _member(shell: Shell, topic: str, *options: str) -> Iterator[subprocess.Popen[bytes]]:
    """`automq consume` in the group that is named like the topic."""
    command = [sys.executable, "-m", "automq_broker", "consume", topic, "--group", topic, *options]
    with subprocess.Popen(
        [*command, "--bootstrap-server", shell.bootstrap],
        stdout=subprocess.PIPE,
        bufsize=0,
        preexec_fn=_as_in_a_terminal,  # noqa: PLW1509 - no other thread here holds a lock that it needs
    ) as member:
        try:
            yield member
        finally:
            member.kill()


def _committed(shell: Shell, group: str) -> list[int | None]:
    ended = shell("group", "describe", group, "--json")
    return [] if ended.code else [row["offset"] for row in ended.json["partitions"]]


def test_a_group_misses_nothing_of_partitions_that_its_last_run_did_not_print(shell: Shell, topic: str) -> None:
    shell("produce", topic, "--partition", 0, text="before\n")
    with _member(shell, topic) as member:
        wait_until(lambda: _committed(shell, topic) == [1, 0], 30, "the group's start is committed")
        member.send_signal(signal.SIGINT)
        assert member.communicate(timeout=20)[0] == b""
    for partition in (0, 1):
        shell("produce", topic, "--partition", partition, text=f"{partition}\n")
    again = shell("consume", topic, "--group", topic, "--max-messages", 2, "--timeout", 20)
    assert sorted(again.out.split()) == ["0", "1"]


def test_a_member_commits_while_it_runs(shell: Shell, topic: str) -> None:
    shell("produce", topic, "--partition", 0, text="one\ntwo\n")
    with _member(shell, topic, "--from-beginning"):
        wait_until(lambda: _committed(shell, topic) == [2, 0], 30, "what was printed is committed")


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("which", "times"),
    [(signal.SIGINT, 1), (signal.SIGTERM, 1), (signal.SIGHUP, 1), pytest.param(signal.SIGTERM, 2, id="by timeout")],
)
def test_a_member_stopped_while_output_stalls_commits_exactly_what_it_printed(
    shell: Shell, topic: str, which: signal.Signals, times: int
) -> None:
    shell("produce", topic, "--partition", 0, text="".join(f"{n:0100}\n" for n in range(5000)))
    with _member(shell, topic, "--from-beginning") as member:
        assert member.stdout is not None
        first = member.stdout.read(1)
        time.sleep(0.5)  # for the pipe to fill; what follows must hold either way
        for _ in range(times):
            member.send_signal(which)
            time.sleep(0.02)  # the kernel merges signals that are pending together
        printed = (first + member.communicate(timeout=20)[0]).split()
    assert member.returncode == 128 + which
    assert list(map(int, printed)) == list(range(len(printed)))
    assert _committed(shell, topic) == [len(printed), 0]
    assert shell("group", "describe", topic, "--json").json["state"] == "EMPTY"


@pytest.mark.thorough
def test_a_second_signal_ends_a_member_whose_broker_is_gone(tmp_path: Path) -> None:
    broker = started(tmp_path)
    shell = Shell(broker.bootstrap)
    try:
        shell("produce", "t", text="one\n")
        with _member(shell, "t", "--from-beginning") as member:
            assert member.stdout is not None
            assert member.stdout.readline() == b"one\n"
            broker.kill()
            for _ in range(2):
                member.terminate()
                time.sleep(2)
            member.wait(10)
    finally:
        broker.kill()


@pytest.mark.thorough
def test_an_absent_broker_is_one_line(tmp_path: Path) -> None:
    ended = automq("topic", "list", "--bootstrap-server", "127.0.0.1:1")
    assert (ended.code, ended.out, ended.err.count("\n")) == (1, "", 1)
    assert ended.err.startswith("automq: cannot connect to 127.0.0.1:1 (")
    assert ended.err.endswith(". Check that the broker is running, or set --bootstrap-server.\n")


def test_client_properties_are_read_and_wrong_ones_are_one_line(shell: Shell, topic: str, tmp_path: Path) -> None:
    file = tmp_path / "client.properties"
    file.write_text("client.id=reader\nkey.serializer=org.example.Any\n")
    assert shell("topic", "list", "--command-config", file).code == 0
    file.write_text("no.such.property=1\n")
    ended = shell("topic", "list", "--command-config", file)
    assert (ended.code, "no.such.property" in ended.err, ended.err.count("\n")) == (0, True, 1)
    file.write_text("socket.timeout.ms=never\n")
    ended = shell("topic", "list", "--command-config", file)
    assert (ended.code, "socket.timeout.ms" in ended.err, ended.err.count("\n")) == (1, True, 1)
    ended = shell("topic", "list", "--command-config", tmp_path / "absent")
    assert (ended.code, ended.err.count("\n")) == (1, 1)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("arguments", [("topic", "list"), ("produce", "t"), ("consume", "t"), ("group", "list")])
def test_without_the_client_library_one_line_names_the_command_that_brings_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, arguments: tuple[str, ...]
) -> None:
    (tmp_path / "confluent_kafka.py").write_text("raise ImportError('not installed')\n")
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join([str(tmp_path), os.environ.get("PYTHONPATH", "")]))
    ended = automq(*arguments)
    assert (ended.code, ended.out, ended.err) == (1, "", MISSING)


@pytest.mark.parametrize(
    "arguments",
    [
        ("consume", "t", "--offset", "1"),
        ("consume", "t", "--group", "g", "--partition", "1"),
        ("consume", "t", "--with", "colour"),
        ("produce", "t", "--header", "novalue"),
        ("topic", "create", "t", "--config", "novalue"),
        ("group", "reset-offsets", "g", "--topic", "t"),
    ],
)
def test_wrong_usage_is_exit_code_2_and_needs_no_broker(arguments: tuple[str, ...]) -> None:
    ended = automq(*arguments, "--bootstrap-server", "127.0.0.1:1")
    assert (ended.code, "Usage: automq " in ended.err) == (2, True)


def test_the_other_brokers_of_automq_up_are_asked_while_the_first_is_frozen(
    bootstrap: str, topic: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = tmp_path / "data"
    (data / UP_LOCK_FILE).parent.mkdir(parents=True)
    monkeypatch.chdir(tmp_path)
    with socket.create_server(("127.0.0.1", 0)) as frozen, (data / UP_LOCK_FILE).open("w") as lock:
        port = frozen.getsockname()[1]
        first = f"localhost:{port}"
        monkeypatch.setattr("automq_broker.commands.common.kafka_client.DEFAULT_BOOTSTRAP", first)
        local = LocalCluster(admin=(), bootstrap=f"127.0.0.1:{port},{bootstrap}", token_file="")
        (data / CLUSTER_FILE).write_text(local.to_json())
        assert local_bootstrap(first, data) == first, "it has ended, so its ports may be another cluster's"
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert local_bootstrap("localhost:1", data) == "localhost:1", "that is no broker of this cluster"
        assert topic in CliRunner().invoke(cli.automq, ["topic", "list"]).output
