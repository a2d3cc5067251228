"""A child process with memory and time limits that decodes records for the console's searches."""

import asyncio
import contextlib
import resource
from concurrent.futures import Future, ThreadPoolExecutor
from functools import lru_cache
from queue import SimpleQueue
from typing import Final

from automq_broker.adapters.process.worker_process import HelperProcess
from automq_broker.console.scan import Scan
from automq_broker.console.schemas.decoder import Decoder
from automq_broker.console.schemas.subjects import RegistryReader
from automq_broker.ports import HelperLost
from automq_broker.schema_registry.registry import Registry

_LIMITS: Final = {resource.RLIMIT_DATA: 256 << 20, resource.RLIMIT_CORE: 0}
_USERS_MAX: Final = 4
_TIMEOUT_S: Final = 20.0
_LIFETIME_S: Final = 60.0
"""Lifetime of the child process.

It ends so that a closed page leaves no process, and missing schemas are looked up again.
"""


_Progress = tuple[Scan, int] | str
"""A finished scan with its position, or the path in the built-in registry that the scan waits for."""


class _Child:
    """Decodes Avro, Protobuf and JSON Schema records for the web console's search, inside a child process.

    Only the broker can query the built-in registry on behalf of a user. So a scan runs in a thread, which waits while
    the broker fetches a path for it.
    """

    def start(self, external: Registry | None, is_shared: bool) -> None:
        for which, limit in _LIMITS.items():
            with contextlib.suppress(ValueError):  # a lower limit applies, or the system lacks this limit
                resource.setrlimit(which, (limit, limit))
        # SAFETY: a decoder caches schemas, so users do not share one.
        self._decoder_of = lru_cache(_USERS_MAX)(lambda _user: Decoder(external or self._exchange, is_shared=is_shared))
        self._thread = ThreadPoolExecutor(1)
        self._events = SimpleQueue[Future[tuple[Scan, int]] | str]()
        self._responses = SimpleQueue[tuple[int, bytes]]()

    def read(self, user: str, scan: Scan, partition: int, batches: memoryview, start: int, end: int) -> _Progress:
        decode = self._decoder_of(user).decode
        running = self._thread.submit(lambda: (scan, scan.read(partition, batches, start, end, decode)))
        running.add_done_callback(self._events.put)
        return self._progress()

    def resume(self, response: tuple[int, bytes]) -> _Progress:
        self._responses.put(response)
        return self._progress()

    def _progress(self) -> _Progress:
        event = self._events.get()
        return event if isinstance(event, str) else event.result()

    def _exchange(self, path: str) -> tuple[int, bytes]:
        self._events.put(path)
        return self._responses.get()


class DecodingProcess:
    """Runs the web console's record searches that need schema decoding in a child process, one at a time.

    The process starts with the first scan. For `is_shared`, see `Decoder`.
    """

    def __init__(self, registry: Registry | RegistryReader, *, is_shared: bool = False) -> None:
        self._is_shared = is_shared
        self._registry = registry
        self._lock = asyncio.Lock()
        self._helper: HelperProcess[_Child] | None = None
        self._expiry: asyncio.TimerHandle | None = None

    async def read(self, user: str, scan: Scan, partition: int, batches: memoryview, start: int, end: int) -> int:
        """Run `Scan.read` in the child process, with the schemas that the user may read.

        If the process fails, read the records as bytes, add a note and end the step.
        """
        async with self._lock:
            try:
                async with asyncio.timeout(_TIMEOUT_S):
                    part, position = await self._read(user, scan.fork(), partition, batches, start, end)
            except asyncio.CancelledError:
                self.close()  # the unfinished scan must not answer the next user
                raise
            except (HelperLost, TimeoutError) as error:
                self.close()
                reason = str(error) or f"no result within {_TIMEOUT_S:.0f} s"
            else:
                scan.join(part)
                return position
        position = await asyncio.to_thread(scan.read, partition, batches, start, end)
        scan.stop(f"offsets {start} to {position - 1} of partition {partition} could not be decoded: {reason}")
        return position

    async def _read(
        self, user: str, scan: Scan, partition: int, batches: memoryview, start: int, end: int
    ) -> tuple[Scan, int]:
        helper = self._helper or await self._start()
        progress = await helper.call(_Child.read, user, scan, partition, batches, start, end)
        while isinstance(progress, str):
            assert not isinstance(self._registry, Registry)
            progress = await helper.call(_Child.resume, await self._registry(user, progress))
        return progress

    async def _start(self) -> HelperProcess[_Child]:
        self._helper = HelperProcess[_Child]()
        self._expiry = asyncio.get_running_loop().call_later(_LIFETIME_S, self._expire)
        await self._helper.hold(_Child)
        external = self._registry if isinstance(self._registry, Registry) else None
        await self._helper.call(_Child.start, external, self._is_shared)
        return self._helper

    def _expire(self) -> None:
        if self._lock.locked():
            self._expiry = asyncio.get_running_loop().call_later(1, self._expire)
        else:
            self.close()

    def close(self) -> None:
        """Stop the child process. The next scan starts a new one."""
        if self._helper is not None and self._expiry is not None:
            self._expiry.cancel()
            self._helper.close()
        self._helper = None
