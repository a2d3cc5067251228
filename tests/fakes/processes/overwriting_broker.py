"""`automq` in a test mode that overwrites every buffer as soon as the broker considers it free.

    python overwriting_broker.py serve ...

Normally a buffer that is released too early is damaged only if another request happens to take it. In this mode it is
always damaged. At its end the program logs how many buffers of each kind it has overwritten.
"""

import mmap
import sys
from collections import Counter

from automq_broker import __main__ as program
from automq_broker import cli
from automq_broker.adapters.process import buffer_pool
from automq_broker.kernel import mappings
from automq_broker.network.connection.request_reader import RequestReader
from automq_broker.network.limits import receive_buffers

_GARBAGE = b"\xdb"
_overwritten: Counter[str] = Counter()


def _overwrite(memory: mmap.mmap | memoryview, kind: str) -> None:
    memory[:] = _GARBAGE * len(memory)
    _overwritten[kind] += 1


def _overwrite_when_unused(pool_module, kind: str) -> None:
    def is_unused(memory: mmap.mmap) -> bool:
        if unused := mappings.is_unused(memory):
            _overwrite(memory, kind)
        return unused

    pool_module.is_unused = is_unused


def _overwrite_the_shared_buffer_after_each_read() -> None:
    process = RequestReader.buffer_updated

    def buffer_updated(reader: RequestReader, nbytes: int) -> None:
        process(reader, nbytes)
        _overwrite(reader._shared.buffers.slab, "shared")

    RequestReader.buffer_updated = buffer_updated


def _log_counts_at_exit() -> None:
    leave = cli.leave

    def log_and_leave(code: int) -> None:
        print("overwritten:", *(f"{kind}={count}" for kind, count in _overwritten.items()), file=sys.stderr, flush=True)
        leave(code)

    cli.leave = log_and_leave


if __name__ == "__main__":
    _overwrite_when_unused(receive_buffers, "request")
    _overwrite_when_unused(buffer_pool, "wal")
    _overwrite_the_shared_buffer_after_each_read()
    _log_counts_at_exit()
    program.main()
