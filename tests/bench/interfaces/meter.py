"""Measures the CPU time and the memory of a command, and of the broker that serves it."""

import multiprocessing
import os
import pkgutil
import resource
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache
from multiprocessing.connection import Connection
from multiprocessing.context import ForkServerContext
from pathlib import Path
from typing import NamedTuple

import automq_broker
from automq_broker import cli
from fakes.processes.child_process import rss_peak_bytes_of

_PRELOADED = ("commands", "offline", "adapters.bucket", "adapters.wal", "assembly")
_COMMAND_S_MAX = 120
_IDLE_WINDOW_S, _IDLE_SHARE, _AFTERMATH_S_MAX = 0.03, 0.1, 5.0


class Usage(NamedTuple):
    """CPU time, and the growth of the peak resident memory."""

    cpu_ms: float = 0.0
    mib: float = 0.0


class EntryFailed(Exception):
    """Raised when a command or a request does not succeed. The message has its output."""


def cpu_ms_of(pid: int) -> float:
    """Return the CPU time of a process and its running children, without the rounding to ticks of /proc."""
    total = 1000 * time.clock_gettime(~pid << 3 | 2)  # the id that clock_getcpuclockid returns
    for file in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(OSError):  # the thread or the child has ended
            total += sum(cpu_ms_of(int(child)) for child in file.read_text().split())
    return total


def wait_idle(pid: int) -> float:
    """Wait until a process is nearly idle, and return its CPU time before the idle period."""
    deadline, spent = time.monotonic() + _AFTERMATH_S_MAX, cpu_ms_of(pid)
    while time.monotonic() < deadline:
        time.sleep(_IDLE_WINDOW_S)
        before, spent = spent, cpu_ms_of(pid)
        if spent - before < 1000 * _IDLE_WINDOW_S * _IDLE_SHARE:
            return before
    return spent


def beside_broker(pid: int, work: Callable[[], Usage]) -> tuple[Usage, Usage]:
    """Run work, and return its own usage and the broker's."""
    memory, cpu_ms = _reset_peak(pid), cpu_ms_of(pid)
    own = work()
    return own, Usage(max(0, wait_idle(pid) - cpu_ms), max(0, rss_peak_bytes_of(pid) - memory) / 2**20)


def run_command(words: Sequence[str], output: Path, exit_code: int = 0) -> Usage:
    """Run `automq` with both output streams in a file. Raises EntryFailed."""
    receiving, sending = _forks().Pipe(duplex=False)
    process = _forks().Process(target=_command, args=(words, output, sending))
    process.start()
    with receiving, sending:
        process.join(_COMMAND_S_MAX)
        process.kill()
        if process.exitcode != exit_code or not receiving.poll():
            raise EntryFailed(f"exit code {process.exitcode}: {output.read_text()[-600:]}")
        return Usage(*receiving.recv())


def run_program(words: Sequence[str], output: Path) -> Usage:
    """Like `run_command`, for another program. Its memory is not measured."""
    redirect = [(os.POSIX_SPAWN_OPEN, 1, str(output), os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)]
    _, status, used = os.wait4(os.posix_spawnp(words[0], words, os.environ, file_actions=redirect), 0)
    if status:
        raise EntryFailed(f"exit code {os.waitstatus_to_exitcode(status)}")
    return Usage(1000 * (used.ru_utime + used.ru_stime))


@cache
def _forks() -> ForkServerContext:
    root, names = Path(automq_broker.__path__[0]), ["uvloop"]
    names += [name for name in sys.modules if name.startswith("bench.")]  # each fork imports the main module again
    for package in _PRELOADED:
        found = pkgutil.walk_packages([str(root / package.replace(".", "/"))], f"automq_broker.{package}.")
        names += [each.name for each in found]
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload(names)
    return context


def _command(words: Sequence[str], output: Path, results: Connection) -> None:
    with output.open("wb") as file:
        for descriptor in (1, 2):
            os.dup2(file.fileno(), descriptor)
    memory, cpu_s = _reset_peak(os.getpid()), time.process_time()
    code = cli.run(words)
    sys.stdout.flush()
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    cpu_s = time.process_time() - cpu_s + children.ru_utime + children.ru_stime
    results.send((1000 * cpu_s, (rss_peak_bytes_of(os.getpid()) - memory) / 2**20))
    os._exit(code)


def _reset_peak(pid: int) -> int:
    """Lower a process's peak resident memory to the current one, and return it."""
    Path(f"/proc/{pid}/clear_refs").write_text("5")
    return rss_peak_bytes_of(pid)
