"""Runs the schema formats in a child process, under the limits of `model`."""

import asyncio
import signal
from collections.abc import Callable, Sequence
from typing import Concatenate, Final, ParamSpec, TypeVar, cast

from automq_broker.adapters.process.worker_process import HelperProcess
from automq_broker.ports import HelperLost
from automq_broker.schema_registry.formats import model
from automq_broker.schema_registry.formats.child import Child
from automq_broker.schema_registry.formats.model import (
    CheckerUnavailable,
    Conflicts,
    Directions,
    LimitExceeded,
    Parsed,
    Source,
)

R = TypeVar("R")
P = ParamSpec("P")

_IDLE_S: Final = 300.0
"""The child process ends after this time without a call, which frees its memory."""

_WAIT_MAX_S: Final = 60.0
"""The longest wait for one call. The child process has a low priority, so a busy CPU can stretch a valid check a lot."""


def _bytes(text: str) -> int:
    return len(text) if text.isascii() else len(text.encode(errors="surrogatepass"))


def _check_size(source: Source) -> None:
    if len(source.references) > model.REFERENCES_MAX:
        raise LimitExceeded(f"the schema has more than {model.REFERENCES_MAX} direct and indirect references")
    size = _bytes(source.text)
    if size > model.SCHEMA_BYTES_MAX and not source.is_stored:
        raise LimitExceeded(f"the schema has {size} bytes, and the limit is {model.SCHEMA_BYTES_MAX}")
    if size + sum(map(_bytes, source.references.values())) > model.TOTAL_BYTES_MAX:
        raise LimitExceeded(f"the schema and its references have more than {model.TOTAL_BYTES_MAX} bytes")


class Checker:
    """Parses and compares schemas in a child process, one call at a time and in the order of the calls.

    The process starts with the first call. Every method raises InvalidSchema or CheckerUnavailable.
    """

    def __init__(self, cpu_max_s: float = model.CPU_MAX_S, wait_max_s: float = _WAIT_MAX_S) -> None:
        self._cpu_max_s = cpu_max_s
        self._wait_max_s = wait_max_s
        self._lock = asyncio.Lock()
        self._helper: HelperProcess[Child] | None = None
        self._expiry: asyncio.TimerHandle | None = None

    async def parse(self, source: Source) -> Parsed:
        """Validate a schema, and return its forms."""
        _check_size(source)
        return await self._call(Child.parse, source)

    async def conflicts(self, new: Source, earlier: Sequence[Source], directions: Directions) -> list[Conflicts]:
        """Compare a schema with the first of the earlier ones, and return the conflicts with each.

        It stops after the first that has any, or after a short time. The caller continues with the others.
        """
        for source in (new, *earlier):
            _check_size(source)
        return await self._call(Child.conflicts, new, earlier, directions)

    async def table_conflicts(self, new: Source, earlier: Sequence[Source]) -> list[str]:
        """Return why a schema's records would halt a table. Each column is as in the first earlier schema that has it."""
        return await self._call(Child.table_conflicts, new, earlier)

    async def resolved(self, source: Source) -> str:
        """Return an Avro schema with the types of its references written out."""
        _check_size(source)
        return await self._call(Child.resolved, source)

    async def serialized(self, source: Source) -> str:
        """Return a Protobuf schema's descriptor in base64."""
        _check_size(source)
        return await self._call(Child.serialized, source)

    async def _call(self, method: Callable[Concatenate[Child, P], R], /, *arguments: P.args, **_: P.kwargs) -> R:
        async with self._lock:
            if self._expiry is not None:
                self._expiry.cancel()
            if self._helper is not None and self._helper.has_exited():  # it is the OOM killer's first target
                self.close()
            try:
                helper = self._helper or await self._start()
                async with asyncio.timeout(self._wait_max_s):
                    return cast("R", await helper.call(Child.within, self._cpu_max_s, method, arguments))
            except TimeoutError:
                self.close()
                raise CheckerUnavailable(f"its process did not respond within {self._wait_max_s:g} s") from None
            except HelperLost as error:
                lost = self._helper
                self.close()
                if lost is not None and await lost.exit_status() == -signal.SIGPROF:
                    message = f"checking the schema took more than {self._cpu_max_s:g} s of CPU time"
                    raise LimitExceeded(message) from None
                raise CheckerUnavailable(str(error)) from error
            except asyncio.CancelledError:  # the process is still busy, and would use up the next call's time
                self.close()
                raise
            finally:
                if self._helper is not None:
                    self._expiry = asyncio.get_running_loop().call_later(_IDLE_S, self.close)

    async def _start(self) -> HelperProcess[Child]:
        helper = self._helper = HelperProcess[Child]()
        await helper.hold(Child)
        return helper

    def close(self) -> None:
        """Stop the child process. The next call starts a new one."""
        if self._expiry is not None:
            self._expiry.cancel()
        if self._helper is not None:
            self._helper.close()
        self._helper = None
