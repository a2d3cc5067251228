"""The end of `automq up`: no process is left, and the exit code tells whether every log is flushed."""

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from twins.child_process import wait_until
from twins.up_process import UpProcess

UNFLUSHED = "automq: the log of broker 1 is not flushed"


@pytest.fixture
def up(tmp_path: Path) -> Iterator[UpProcess]:
    up = UpProcess(tmp_path)
    up.brokers = 1
    try:
        yield up
    finally:
        up.end_leftovers()


def serve(up: UpProcess) -> int:
    """The pid of `automq up`, once it has seen its broker serve."""
    process = up.spawn()
    process.wait_ready(lambda: "1 of 1 brokers serve" in process.log(), 60)
    return process.pid


def exit_code(up: UpProcess) -> int | None:
    process = up.process
    assert process is not None
    wait_until(lambda: not process.is_running, 60, "automq up ends")
    return process.exit_code


def test_a_frozen_broker_that_has_to_be_killed_is_named_with_what_to_do(up: UpProcess) -> None:
    pid = serve(up)
    up.signal(1, signal.SIGSTOP)
    os.kill(pid, signal.SIGINT)
    os.kill(pid, signal.SIGTERM)
    assert exit_code(up) == 1
    assert up.log().splitlines()[-1].startswith(UNFLUSHED)
    assert f"run `automq up` on {up.data} again" in up.log()
    assert up.alive() == []


@pytest.mark.parametrize("is_inherited", [False, True], ids=["its own", "of an earlier run"])
def test_a_broker_that_dies_during_the_stop_is_named_too(up: UpProcess, is_inherited: bool) -> None:
    pid = serve(up)
    if is_inherited:
        up.kill()
        pid = serve(up)
    up.signal(1, signal.SIGSTOP)
    os.kill(pid, signal.SIGTERM)
    up.wait_told("stopping 1 broker", 60)
    up.signal(1, signal.SIGKILL)
    assert exit_code(up) == 1
    assert UNFLUSHED in up.log()
