"""The supervisor's handle of one table process, which it restarts when it dies or hangs."""

import asyncio
import contextlib
import logging
import os
import pickle
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from automq_broker.concurrency.backoff import Backoff
from automq_broker.tables.worker.messages import LENGTH_BYTES, Connections, Job, Progress, frame

log = logging.getLogger("automq.tables")

COMMAND: Final = (sys.executable, "-P", "-m", "automq_broker.tables.worker.child")
_ENVIRONMENT: Final = {
    "ARROW_DEFAULT_MEMORY_POOL": "system",  # Arrow's own allocator keeps freed memory per thread
    "MALLOC_ARENA_MAX": "2",
    "OMP_NUM_THREADS": "1",  # the size of Arrow's thread pool: a table process is meant to use one core
    "OPENBLAS_NUM_THREADS": "1",
}
_SILENT_CHECKS_MAX: Final = 60
"""A process that sends no report during this many checks is killed. A freeze of the whole machine counts as one."""
_STABLE_S: Final = 10.0
"""A process that has run for this long is restarted without backoff."""
_STOP_S: Final = 15.0


class TableProcess:
    """Keeps one child process running, with the tables in `jobs`."""

    def __init__(
        self,
        connections: Connections,
        on_progress: Callable[["TableProcess", Mapping[str, Progress]], None],
        on_death: Callable[["TableProcess", str], None],
        command: Sequence[str] = COMMAND,
        check_s: float = 1.0,
    ) -> None:
        self.jobs: Mapping[str, Job] = {}
        self._connections = connections
        self._on_progress = on_progress
        self._on_death = on_death
        self._command = command
        self._check_s = check_s
        self._child: asyncio.subprocess.Process | None = None
        self._silent_checks = 0
        self._stopping = asyncio.Event()
        self._task = asyncio.create_task(self._keep_running())

    def assign(self, jobs: Mapping[str, Job]) -> None:
        """Replace the tables of the process."""
        if jobs != self.jobs:
            self.jobs = jobs
            self._send(jobs)

    async def stop(self) -> None:
        """Let the process commit and exit. Kill it if that takes too long."""
        self._stopping.set()
        self._send(None)
        if not (await asyncio.wait([self._task], timeout=_STOP_S))[0]:
            log.warning("a table process did not stop in time; its buffered rows will be read again")
            self._kill()
        await self._task

    async def _keep_running(self) -> None:
        backoff = Backoff(0.25, 30.0)
        while not self._stopping.is_set():
            started_at = time.monotonic()
            cause = await self._run_once()
            if self._stopping.is_set():
                return
            if time.monotonic() - started_at > _STABLE_S:
                backoff.reset()
            log.error("a table process has ended", extra={"cause": cause, "topics": ",".join(self.jobs)})
            self._on_death(self, cause)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(backoff.next_s()):
                    await self._stopping.wait()

    async def _run_once(self) -> str:
        """Run the child until it ends, and return the cause."""
        pipe = asyncio.subprocess.PIPE
        try:
            child = await asyncio.create_subprocess_exec(
                *self._command, stdin=pipe, stdout=pipe, env=_ENVIRONMENT | dict(os.environ)
            )
        except OSError as error:
            return f"it could not be started: {error}"
        assert child.stdout is not None
        self._child, self._silent_checks = child, 0
        self._send(self._connections)
        self._send(None if self._stopping.is_set() else self.jobs)
        watchdog = asyncio.create_task(self._kill_if_silent())
        try:
            with contextlib.suppress(asyncio.IncompleteReadError):
                while True:
                    size = int.from_bytes(await child.stdout.readexactly(LENGTH_BYTES))
                    progress = pickle.loads(await child.stdout.readexactly(size))
                    self._silent_checks = 0
                    self._on_progress(self, progress)
            status = await child.wait()
        finally:
            watchdog.cancel()
            self._kill()
            self._child = None
        if self._silent_checks >= _SILENT_CHECKS_MAX:
            return "it hung and was killed"
        return f"it was ended by signal {-status}" if status < 0 else f"it exited with status {status}"

    async def _kill_if_silent(self) -> None:
        while self._silent_checks < _SILENT_CHECKS_MAX:
            await asyncio.sleep(self._check_s)
            self._silent_checks += 1
        self._kill()

    def _send(self, value: object) -> None:
        if self._child is not None and self._child.stdin is not None and not self._child.stdin.is_closing():
            self._child.stdin.write(frame(value))

    def _kill(self) -> None:
        if self._child is not None and self._child.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                self._child.kill()
