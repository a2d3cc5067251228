"""`automq` as a process that is forked from one which has imported its modules (`fakes.processes.fork_server`).

Imports take four fifths of the processor time of a broker that lives for one test. A fork is a process like any other:
it has its own pid, session, environment and streams, takes signals, and ends with an exit code.

A new interpreter is started instead outside of pytest, on other systems than Linux, with TEST_FORK=0 in the command's
environment, and where that environment has variables of its own for the interpreter, such as PYTHONPATH.

`ps` shows a fork as `fork_server.py`. A test that measures a broker's memory gives it the environment `NOT_FORKED`. When a
command's imports move, update the list of modules here, or every fork imports them again.
"""

import itertools
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
import weakref
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO

AUTOMQ = (sys.executable, "-m", "automq_broker")
NOT_FORKED = {"TEST_FORK": "0"}
"""Environment for a process whose memory is measured: a fork's memory grows as it touches inherited pages."""

_PROGRAM = Path(__file__).with_name("fork_server.py")
_READ_AT_START = ("PYTHON", "LD_", "MALLOC_", "LC_", "LANG", "TZ")
_UNBUFFERED = "PYTHONUNBUFFERED"
_CLIENT = ("confluent_kafka.admin",)
_OFFLINE = ("automq_broker.offline.bucket", "automq_broker.adapters.bucket.uri", "uvloop")
_IMPORTED_LATE = {
    "serve": ("automq_broker.assembly.run", "automq_broker.admin.server", "uvloop"),
    "relay": ("automq_broker.assembly.relay", "uvloop"),
    "topic": (*_CLIENT, "automq_broker.commands.topic.describe", "automq_broker.commands.topic.delete"),
    "produce": _CLIENT,
    "consume": _CLIENT,
    "group": _CLIENT,
    "verify": (*_OFFLINE, "automq_broker.offline.verify"),
    "rescue": (*_OFFLINE, "automq_broker.offline.rebuild", "automq_broker.commands.wal"),
    "meta": (*_OFFLINE, "automq_broker.offline.metadata"),
    "object": (*_OFFLINE, "automq_broker.offline.objects"),
    "wal": ("automq_broker.adapters.wal.factory", "automq_broker.wal.inspect"),
}
"""The commands that tests run often, and the most expensive of what each imports when it has read its options."""
COMMANDS = tuple(_IMPORTED_LATE)
_BROKER_SERVERS = 2
"""Forks of one server share a hash seed. Neither different brokers nor restarts of one broker may rely on that."""


def preloaded(name: str) -> tuple[str, ...]:
    """Return the modules that are imported before this command is forked."""
    return "automq_broker.cli", f"automq_broker.commands.{name}", *_IMPORTED_LATE[name]


class ForkedProcess:
    """`pid`, `poll` and `wait` as subprocess.Popen has them. The process is killed if this object goes before it."""

    def __init__(self, command: Sequence[str], watcher: socket.socket) -> None:
        self._command = command
        self._watcher = watcher
        self._lock = threading.Lock()
        self._exit_code: int | None = None
        self._close = weakref.finalize(self, watcher.close)
        self.pid = self._next_number()

    def poll(self) -> int | None:
        """The exit code, or the negative signal number; None while it runs."""
        with suppress(subprocess.TimeoutExpired):
            return self.wait(0)
        return None

    def wait(self, timeout: float | None = None) -> int:
        """The same when it has ended; raises TimeoutExpired."""
        if self._exit_code is None:
            news = select.poll()
            with suppress(ValueError):  # closed by another thread, which has the exit code
                news.register(self._watcher, select.POLLIN)
                news.poll(None if timeout is None else timeout * 1000)
            self._take_exit_code()
        if self._exit_code is None:
            raise subprocess.TimeoutExpired(self._command, timeout or 0)
        return self._exit_code

    def give_up(self) -> None:
        """Have the watcher kill it, unless it has ended."""
        with self._lock:
            if self._exit_code is None:
                self._exit_code = -signal.SIGKILL
                self._close()

    def _take_exit_code(self) -> None:
        with self._lock, suppress(BlockingIOError):
            if self._exit_code is None:
                self._exit_code = self._next_number(socket.MSG_DONTWAIT)
                self._close()

    def _next_number(self, flags: int = 0) -> int:
        told = self._watcher.recv(32, flags)
        assert told, "the fork server has failed; its standard error is that of the tests"
        return int(told)


class _Server:
    """One run of `fakes.processes.fork_server`."""

    def __init__(self, modules: Sequence[str], environment: Mapping[str, str]) -> None:
        self._requests, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", str(_PROGRAM), *modules],
                stdin=theirs.fileno(),
                stdout=theirs.fileno(),  # Python notes at its start whether it can seek there, and in a pipe it cannot
                env=environment,
                start_new_session=True,
            )
        self._forked: weakref.WeakSet[ForkedProcess] = weakref.WeakSet()

    def fork(self, command: Sequence[str], environment: Mapping[str, str], streams: Sequence[int]) -> ForkedProcess:
        request = {"arguments": command[len(AUTOMQ) :], "environment": dict(environment), "directory": os.getcwd()}
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            socket.send_fds(self._requests, [json.dumps(request).encode()], [*streams, theirs.fileno()])
        process = ForkedProcess(command, ours)
        self._forked.add(process)
        return process

    def end(self) -> None:
        for process in list(self._forked):
            process.give_up()
        self._requests.close()
        self._process.wait()


class _Servers:
    """A server for each list of modules, started when it is first needed."""

    def __init__(self) -> None:
        self._usual = _read_at_start(os.environ)
        self._running: dict[object, _Server] = {}
        self._turns = itertools.cycle(range(_BROKER_SERVERS))
        self._lock = threading.Lock()

    def of(self, command: Sequence[str], environment: Mapping[str, str]) -> _Server | None:
        """None if this command needs an interpreter of its own."""
        name, *arguments = command[len(AUTOMQ) :] or [""]
        if tuple(command[: len(AUTOMQ)]) != AUTOMQ or name not in _IMPORTED_LATE:
            return None
        if NOT_FORKED.items() <= environment.items() or _read_at_start(environment) != self._usual:
            return None
        modules = preloaded(name)
        if any("s3://" in each for each in arguments):
            modules += ("automq_broker.adapters.bucket.s3.bucket",)
        with self._lock:
            key = modules, environment.get(_UNBUFFERED), next(self._turns) if name == "serve" else 0
            if key not in self._running:
                self._running[key] = _Server(modules, environment)
            return self._running[key]

    def end(self) -> None:
        for server in self._running.values():
            server.end()


_servers: list[_Servers] = []


@contextmanager
def forking() -> Iterator[None]:
    """Commands are forked within this block; those that outlive it are killed."""
    _servers.append(_Servers())
    try:
        yield
    finally:
        _servers.pop().end()


def start(command: Sequence[str], environment: Mapping[str, str], log: IO[bytes]) -> ForkedProcess | None:
    """Fork the command with empty input and both outputs in `log`; None if it cannot be forked."""
    if (server := _server_of(command, environment)) is None:
        return None
    with open(os.devnull, "rb") as nothing:
        return server.fork(command, environment, (nothing.fileno(), log.fileno(), log.fileno()))


def run(
    command: Sequence[str], *, environment: Mapping[str, str] | None = None, data: bytes = b"", timeout_s: float = 60
) -> "subprocess.CompletedProcess[bytes]":
    """Run the command to its end, forked if it can be, with pipes for all three streams; raises TimeoutExpired."""
    environment = os.environ if environment is None else environment
    if (server := _server_of(command, environment)) is None:
        return subprocess.run(command, input=data, capture_output=True, timeout=timeout_s, env=environment, check=False)
    (their_input, source), (output, their_output), (errors, their_errors) = os.pipe(), os.pipe(), os.pipe()
    theirs = their_input, their_output, their_errors
    with ThreadPoolExecutor(3) as threads:
        threads.submit(_write, source, data)
        printed = [threads.submit(_read, each) for each in (output, errors)]
        try:
            process = server.fork(command, environment, theirs)
        finally:
            for descriptor in theirs:
                os.close(descriptor)
        try:
            code = process.wait(timeout_s)
        finally:
            process.give_up()
    return subprocess.CompletedProcess(command, code, *(each.result() for each in printed))


def _server_of(command: Sequence[str], environment: Mapping[str, str]) -> _Server | None:
    # macOS has neither SOCK_SEQPACKET nor /proc, and its system libraries are not safe to use after a fork.
    return _servers[-1].of(command, environment) if _servers and sys.platform == "linux" else None


def _read_at_start(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that the interpreter reads only at its start."""
    return {
        name: value for name, value in environment.items() if name.startswith(_READ_AT_START) and name != _UNBUFFERED
    }


def _write(descriptor: int, data: bytes) -> None:
    with suppress(BrokenPipeError), open(descriptor, "wb") as pipe:
        pipe.write(data)


def _read(descriptor: int) -> bytes:
    with open(descriptor, "rb") as pipe:
        return pipe.read()
