"""A forked `automq` behaves in tests like one in a new interpreter."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from fakes.processes import forked
from fakes.processes.broker_process import BrokerProcess
from fakes.system import needs_linux

pytestmark = needs_linux("forked commands")

SMALL = {"s3.wal.capacity": str(64 << 20)}


@pytest.fixture(autouse=True)
def _forked_in_every_part(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("TEST_FORK", raising=False)


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[BrokerProcess]:
    broker = BrokerProcess(tmp_path, settings=SMALL)
    yield broker
    broker.kill()


def is_forked(pid: int) -> bool:
    return b"fork_server.py" in Path(f"/proc/{pid}/cmdline").read_bytes()


@pytest.mark.parametrize("name", forked.COMMANDS)
def test_each_command_imports_and_prints_the_same_in_a_new_interpreter(name: str) -> None:
    command = [*forked.AUTOMQ, name, "--no-such-option"]
    fork, new = (forked.run(command, environment=os.environ | more) for more in ({}, forked.NOT_FORKED))
    assert (fork.returncode, fork.stdout, fork.stderr) == (2, new.stdout, new.stderr)


def test_the_broker_is_imported_before_the_fork() -> None:
    """Otherwise each of several hundred brokers in a test run takes six times the CPU time to start."""
    program = f"import sys, {', '.join(forked.preloaded('serve'))}; print(*sys.modules)"
    imported = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert "automq_broker.engine.engine" in imported


def test_fork_gets_the_current_environment_and_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("first", "second"):
        (tmp_path / name).mkdir()
        monkeypatch.chdir(tmp_path / name)
        monkeypatch.setenv("AUTOMQ_CONFIG", name)
        (tmp_path / name / name).write_text(f"num.partitions={name}\n")
        assert f"num.partitions={name}".encode() in forked.run([*forked.AUTOMQ, "verify"]).stderr


def test_fork_leads_a_session_and_reports_a_signal_as_its_exit_code(broker: BrokerProcess) -> None:
    process = broker.spawn()
    assert (is_forked(process.pid), os.getsid(process.pid), process.exit_code) == (True, process.pid, None)
    process.kill()
    assert process.exit_code == -signal.SIGKILL


@pytest.mark.parametrize("environment", [forked.NOT_FORKED, {"PYTHONHASHSEED": "77"}])
def test_a_broker_that_needs_an_interpreter_of_its_own_gets_one(tmp_path: Path, environment: dict[str, str]) -> None:
    process = BrokerProcess(tmp_path, settings=SMALL, environment=environment).spawn()
    assert not is_forked(process.pid)
    process.kill()


def test_fork_is_killed_at_its_timeout_or_when_the_tests_end(broker: BrokerProcess) -> None:
    with forked.forking():
        with pytest.raises(subprocess.TimeoutExpired):
            forked.run(broker.command(), timeout_s=0.1)
        pid = broker.spawn().pid
    assert not Path(f"/proc/{pid}").exists()
