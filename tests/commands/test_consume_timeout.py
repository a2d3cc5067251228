"""`automq consume --timeout` counts the time in which it waits for records that it wants, and no other."""

import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from commands.world import automq, produce, started
from confluent_kafka import Producer
from twins.broker_process import BrokerProcess

_MORE_THAN_A_PIPE_TAKES = [f"{number:01000}" for number in range(300)]


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    running = started(tmp_path_factory.mktemp("broker"))
    yield running
    running.stop()


@contextmanager
def reading(broker: BrokerProcess, topic: str, *options: str) -> Iterator[subprocess.Popen[bytes]]:
    """Its first line has been taken."""
    command = [sys.executable, "-m", "automq_broker", "consume", topic, "--from-beginning", "--timeout", "2", *options]
    command += ["--bootstrap-server", broker.bootstrap]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0) as reader:
        try:
            assert reader.stdout is not None
            assert reader.stdout.readline()
            yield reader
        finally:
            reader.kill()


def test_an_output_that_stalls_is_no_silence_of_the_topic(broker: BrokerProcess) -> None:
    produce(broker, "stalls", _MORE_THAN_A_PIPE_TAKES)
    with reading(broker, "stalls") as reader:
        time.sleep(2.5)
        printed, _ = reader.communicate(timeout=20)
    assert (reader.returncode, printed.decode().split()) == (0, _MORE_THAN_A_PIPE_TAKES[1:])


def test_a_process_that_was_stopped_reads_what_came_meanwhile(broker: BrokerProcess) -> None:
    produce(broker, "stopped", ["before"])
    with reading(broker, "stopped") as reader:
        reader.send_signal(signal.SIGSTOP)
        time.sleep(2.5)
        produce(broker, "stopped", ["meanwhile"])
        reader.send_signal(signal.SIGCONT)
        printed, _ = reader.communicate(timeout=20)
    assert (reader.returncode, printed) == (0, b"meanwhile\n")


def test_records_behind_the_end_do_not_prolong_the_wait_for_another_partition(broker: BrokerProcess) -> None:
    produce(broker, "busy", ["wanted"], partition=1)
    holder = Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": "holder"})
    holder.init_transactions(20)
    holder.begin_transaction()
    holder.produce("busy", b"open", partition=0)
    assert holder.flush(20) == 0
    with reading(broker, "busy", "--until-end") as reader:
        deadline = time.monotonic() + 15
        while reader.poll() is None and time.monotonic() < deadline:
            produce(broker, "busy", ["later"], partition=1)
        assert reader.poll() == 1


def test_a_timeout_of_nothing_does_not_come_between_two_records(broker: BrokerProcess) -> None:
    produce(broker, "at-once", ["one", "two", "three"])
    options = ("--from-beginning", "--partition", 0, "--timeout", 0, "--bootstrap-server", broker.bootstrap)
    assert automq("consume", "at-once", *options).out in ("", "one\ntwo\nthree\n")  # the first may be too late
