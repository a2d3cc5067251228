"""Objects that live in processes of their own: work in Python that a thread would take from the event loop."""

import asyncio
import contextlib
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar

from automq_broker.adapters import helper_child
from automq_broker.kernel.errors import AutomqError
from automq_broker.ports import Helper, HelperLost

S = TypeVar("S")
R = TypeVar("R")
P = ParamSpec("P")

_COMMAND = (sys.executable, "-P", "-m", helper_child.__name__)


class HelperProcesses:
    """See ports.Helpers."""

    def start(self, make: type[S]) -> AbstractAsyncContextManager[Helper[S]]:
        """A process that holds `make()`."""
        return _started(make)


@contextlib.asynccontextmanager
async def _started(make: type[S]) -> AsyncIterator[Helper[S]]:
    helper = HelperProcess[S]()
    try:
        await helper.hold(make)
        yield helper
    finally:
        helper.close()


class HelperProcess(Generic[S]):
    """See ports.Helper. A thread of its own waits for the answers."""

    def __init__(self) -> None:
        self.gives_way = False
        self._process: subprocess.Popen[bytes] | None = None
        self._thread = ThreadPoolExecutor(1, "helper")

    async def hold(self, make: type[S]) -> None:
        """Have the process make its object."""
        await self._ask(make, ())

    async def call(self, method: Callable[Concatenate[S, P], R], /, *arguments: P.args, **named: P.kwargs) -> R:
        """See ports.Helper."""
        assert not named, "arguments travel by their places"
        answer: R = await self._ask(method, arguments)
        return answer

    async def _ask(self, method: object, arguments: tuple[Any, ...]) -> Any:
        return await asyncio.get_running_loop().run_in_executor(self._thread, self._exchange, (method, arguments))

    def _exchange(self, request: object) -> Any:
        try:
            if self._process is None:
                self._process = subprocess.Popen(_COMMAND, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
            calls, answers = self._process.stdin, self._process.stdout
            assert calls is not None
            assert answers is not None
            helper_child.send(calls, request, gives_way=self.gives_way)
            (is_error, answer), _ = helper_child.receive(answers)
        except (OSError, EOFError, ValueError) as error:
            raise HelperLost(f"the helper's process ended or did not start: {error}") from error
        if is_error and isinstance(answer, AutomqError):
            raise answer
        if is_error:  # such as MemoryError: it would end the broker, and again after each start
            raise HelperLost(f"the helper failed: {answer!r}") from answer
        return answer

    def close(self) -> None:
        """End the process, whatever it does; the caller does not wait for that."""
        if self._process is not None:
            self._process.kill()
        self._thread.submit(self._reap)
        self._thread.shutdown(wait=False)

    def _reap(self) -> None:
        if self._process is None:
            return
        self._process.kill()  # if it was just being started when it was closed
        with self._process:
            pass


__all__ = ["HelperProcess", "HelperProcesses"]
