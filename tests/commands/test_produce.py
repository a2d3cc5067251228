"""Tests of `automq produce` when Ctrl-C arrives while records are queued or in flight, and when its input pauses."""

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from commands.world import automq, consume, produce, started
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    NewTopic,
    ResourcePatternType,
    ResourceType,
)

_AMONG_THE_LINES = """
import signal, sys
from automq_broker import cli

steps = 0

def trace(frame, event, argument):
    global steps
    if frame.f_code.co_name == "_queue":
        steps += 1
        if steps == 1000:
            sys.settrace(None)
            signal.raise_signal(signal.SIGINT)
        return trace

signal.signal(signal.SIGINT, signal.default_int_handler)
sys.settrace(trace)
sys.exit(cli.run(sys.argv[1:]))
"""

_BEHIND_THE_LAST_LINE = """
import os, signal, sys
from automq_broker import cli

def trace(frame, event, argument):
    if frame.f_code.co_name == "finish":
        sys.settrace(None)
        signal.raise_signal(signal.SIGINT)
    elif frame.f_code.co_name == "_send_lines":
        os.kill(int(sys.argv[1]), signal.SIGSTOP)

signal.signal(signal.SIGINT, signal.default_int_handler)
sys.settrace(trace)
sys.exit(cli.run(sys.argv[2:]))
"""


def test_the_summary_counts_every_record_that_is_in_the_topic(tmp_path: Path) -> None:
    broker = started(tmp_path)
    command = [sys.executable, "-c", _AMONG_THE_LINES, "produce", "t", "--partition", "0"]
    command += ["--bootstrap-server", broker.bootstrap]
    try:
        assert automq("topic", "create", "t", "--bootstrap-server", broker.bootstrap).code == 0
        ended = subprocess.run(command, input="x\n" * 200_000, capture_output=True, text=True, timeout=40, check=False)
        stored = len(consume(broker, "t"))
    finally:
        broker.stop()
    assert (ended.returncode, ended.stderr.split()[:2]) == (130, [str(stored), "records,"])


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("is_given_up", "counts"), [(False, (3, 0)), (True, (0, 3))])
def test_records_in_flight_are_awaited_or_reported(tmp_path: Path, is_given_up: bool, counts: tuple[int, int]) -> None:
    (lines := tmp_path / "lines").write_text("a\nb\nc\n")
    broker = started(tmp_path)
    produce(broker, "t", ["first"])
    assert broker.process is not None
    pid = broker.process.pid
    command = [sys.executable, "-c", _BEHIND_THE_LAST_LINE, str(pid), "produce", "t", "--json", "--file", str(lines)]
    command += ["--bootstrap-server", broker.bootstrap]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as sender:
        try:
            assert sender.stderr is not None
            assert "3 still in flight" in sender.stderr.readline()
            if is_given_up:
                sender.send_signal(signal.SIGINT)
            else:
                os.kill(pid, signal.SIGCONT)
            summary = json.loads(sender.communicate(timeout=20)[0])
        finally:
            sender.kill()
            os.kill(pid, signal.SIGCONT)
            broker.stop()
    assert (sender.returncode, (summary["records"], summary["failed"])) == (130, counts)


# `automq produce` on an input that pauses.


def test_no_line_is_sent_behind_a_record_that_failed_during_the_pause(tmp_path: Path) -> None:
    broker = started(tmp_path, **{"message.max.bytes": "1000"})
    produce(broker, "t", ["first"])
    command = [sys.executable, "-m", "automq_broker", "produce", "t", "--partition", "0", "--acks", "1"]
    command += ["--bootstrap-server", broker.bootstrap]
    try:
        with subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0) as sender:
            assert sender.stdin is not None
            sender.stdin.write(b"x" * 200_000 + b"\n")  # more than a pipe takes: the command is reading by then
            time.sleep(2)
            sender.communicate(b"behind\n", timeout=20)
        assert (sender.returncode, consume(broker, "t")) == (1, {0: "first"})
    finally:
        broker.stop()


def test_a_denied_producer_id_is_reported_as_the_reason(tmp_path: Path) -> None:
    rights = [
        (ResourceType.TOPIC, "orders", AclOperation.DESCRIBE, AclPermissionType.ALLOW),
        (ResourceType.TOPIC, "*", AclOperation.WRITE, AclPermissionType.DENY),
        (ResourceType.BROKER, "kafka-cluster", AclOperation.IDEMPOTENT_WRITE, AclPermissionType.DENY),
    ]
    acls = [AclBinding(kind, name, ResourcePatternType.LITERAL, "User:*", "*", *rest) for kind, name, *rest in rights]
    settings = {"authorizer.class.name": "StandardAuthorizer", "allow.everyone.if.no.acl.found": "true"}
    broker = started(tmp_path, **settings)
    try:
        admin = AdminClient({"bootstrap.servers": broker.bootstrap})
        admin.create_topics([NewTopic("orders", 1)])["orders"].result(20)
        for created in admin.create_acls(acls).values():
            created.result(20)
        ended = automq("produce", "orders", "--bootstrap-server", broker.bootstrap, text="one\n")
    finally:
        broker.stop()
    assert ended.code == 1
    assert "1 record was not acknowledged" in ended.err
    assert "CLUSTER_AUTHORIZATION_FAILED" in ended.err
