"""Runs CPU-heavy Python work, such as log compaction, in child processes so that it does not slow the event loop.

In a thread, the work would compete with the event loop for the GIL.
"""

import asyncio
import contextlib
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar

from automq_broker.adapters.process import worker_main
from automq_broker.kernel.errors import AutomqError
from automq_broker.ports import Helper, HelperLost

S = TypeVar("S")
R = TypeVar("R")
P = ParamSpec("P")

_COMMAND = (sys.executable, "-P", "-m", worker_main.__name__)

_POLL_S = 1.0
_IDLE_POLLS_MAX = 60
"""A helper that is idle during a call for this many polls counts as lost.

This is not a timeout: a yielding helper may legitimately take hours, and a freeze of the whole machine counts as one
poll.
"""


class HelperProcesses:
    """Starts child processes that run CPU-heavy work such as log compaction.

    It implements `ports.Helpers`. With `is_urgent` they keep the broker's CPU priority.
    """

    def __init__(self, *, is_urgent: bool = False) -> None:
        self._is_urgent = is_urgent

    def start(self, make: type[S]) -> AbstractAsyncContextManager[Helper[S]]:
        """Start a process that holds the object `make()`."""
        return _started(make, self._is_urgent)


@contextlib.asynccontextmanager
async def _started(make: type[S], is_urgent: bool) -> AsyncIterator[Helper[S]]:
    helper = HelperProcess[S](is_urgent=is_urgent)
    try:
        await helper.hold(make)
        yield helper
    finally:
        helper.close()


class HelperProcess(Generic[S]):
    """A child process that holds one Python object and runs CPU-heavy calls on it for the broker.

    It implements `ports.Helper`. A dedicated thread waits for its responses.
    """

    def __init__(self, *, is_urgent: bool = False) -> None:
        self._command = (*_COMMAND, worker_main.URGENT) if is_urgent else _COMMAND
        self.gives_way = False
        self._process: subprocess.Popen[bytes] | None = None
        self._thread = ThreadPoolExecutor(1, "helper")

    async def hold(self, make: type[S]) -> None:
        """Create the object in the child process."""
        await self._request(make, ())

    async def call(self, method: Callable[Concatenate[S, P], R], /, *arguments: P.args, **named: P.kwargs) -> R:
        """See ports.Helper."""
        assert not named, "only positional arguments are supported"
        answer: R = await self._request(method, arguments)
        return answer

    async def _request(self, method: object, arguments: tuple[Any, ...]) -> Any:
        answer = asyncio.get_running_loop().run_in_executor(self._thread, self._exchange, (method, arguments))
        try:
            await self._watch(answer)
            return answer.result()
        finally:
            answer.cancel()

    async def _watch(self, answer: asyncio.Future[Any]) -> None:
        """Wait for the response. Raises HelperLost if the process is stopped or blocked indefinitely."""
        before, idle_polls = None, 0
        while not (await asyncio.wait([answer], timeout=_POLL_S))[0]:
            if self._process is None:
                continue
            ticks = _ticks_if_idle(self._process.pid)
            before, idle_polls = ticks, idle_polls + 1 if ticks is not None and ticks == before else 0
            if idle_polls >= _IDLE_POLLS_MAX:
                self._process.kill()
                raise HelperLost(
                    f"the helper's process made no progress for {idle_polls * _POLL_S:.0f} s, and was killed"
                )

    def _exchange(self, request: object) -> Any:
        try:
            if self._process is None:
                self._process = subprocess.Popen(
                    self._command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
                )
            calls, answers = self._process.stdin, self._process.stdout
            assert calls is not None
            assert answers is not None
            worker_main.send(calls, request, gives_way=self.gives_way)
            (is_error, answer), _ = worker_main.receive(answers)
        except (OSError, EOFError, ValueError) as error:
            raise HelperLost(f"the helper's process ended or did not start: {error}") from error
        if is_error and isinstance(answer, AutomqError):
            raise answer
        if is_error:  # such as MemoryError, which would terminate the broker again after each restart
            raise HelperLost(f"the helper failed: {answer!r}") from answer
        return answer

    def has_exited(self) -> bool:
        """Return whether the process was started and has ended."""
        return self._process is not None and self._process.poll() is not None

    async def exit_status(self) -> int | None:
        """Wait for a closed process to exit, and return its status. A signal is negative, and None means no start."""
        return None if self._process is None else await asyncio.to_thread(self._process.wait)

    def close(self) -> None:
        """Kill the process without waiting for it to exit."""
        if self._process is not None:
            self._process.kill()
        self._thread.submit(self._reap)
        self._thread.shutdown(wait=False)

    def _reap(self) -> None:
        if self._process is None:
            return
        self._process.kill()  # in case it was still starting when `close` was called
        with self._process:
            pass


def _ticks_if_idle(pid: int) -> int | None:
    """Return the CPU time of a process that is not runnable; None if it is runnable, or if the system does not report it."""
    try:
        state, *fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return None
    user_ticks, system_ticks = fields[10:12]
    return None if state == b"R" else int(user_ticks) + int(system_ticks)
