"""Batches whose bytes the tail cache let go, read back from the WAL's device in runs instead of one by one.

A read per batch would cost a thread hand-over and a memory mapping each: an upload of a ring full of small batches took
minutes, and died of the system's limit of mappings.
"""

import asyncio
from collections import deque
from collections.abc import Iterator, Sequence
from itertools import accumulate, islice, pairwise

from automq_broker.cache.tail import Entry
from automq_broker.engine.upload_cut import DENSE
from automq_broker.engine.upload_turns import UploadTurns
from automq_broker.kernel.errors import Corrupt
from automq_broker.ports import WalDevice
from automq_broker.store.damage import Damage
from automq_broker.wal.format import BLOCK_HEADER_BYTES, RECORD_HEADER_BYTES
from automq_broker.wal.writer import WalWriter

_RUN_BYTES_MAX = 1 << 20
_RUN_BATCHES_MAX = 200
"""One read; also what is taken apart in one turn of the loop, in a millisecond or so."""

_GAP_BYTES_MAX = 64 * 1024
"""Other streams' batches up to here between two wanted ones are read along: cheaper than another read."""


class RingReads:
    """Reads of one broker's WAL by LSN."""

    def __init__(self, writer: WalWriter, device: WalDevice) -> None:
        self._writer = writer
        self._device = device
        self.bytes_total = 0

    async def batches(self, entries: Sequence[Entry], turns: UploadTurns | None = None) -> list[memoryview]:
        """The batches of these entries, which ascend in LSN, in their order; for an upload, at the pace of its `turns`.

        Raises Retry if one was trimmed meanwhile (it is in the bucket), Corrupt if its bytes are stored wrong.
        """
        found: list[memoryview] = []
        runs = _runs(entries)
        under_way = deque(
            (run, asyncio.ensure_future(self._read(run))) for run in islice(runs, self._device.reads_at_once)
        )
        try:
            while under_way:
                run, read = under_way[0]
                found += await self._take_apart(run, await read)
                under_way.popleft()
                if turns is not None:  # ORDER: before the next read begins, which shares the disk with the log's writes
                    await turns.after(len(run), summed_bytes=sum(entry.size_bytes for entry in run))
                under_way += ((run, asyncio.ensure_future(self._read(run))) for run in islice(runs, 1))
                if under_way:
                    await asyncio.sleep(0)  # the next run may be there already, and others want their turn
        finally:
            for _, read in under_way:
                read.cancel()
            await asyncio.gather(*(read for _, read in under_way), return_exceptions=True)
        return found

    async def _read(self, run: Sequence[Entry]) -> memoryview:
        """The ring from the first to the last of them."""
        plan = self._writer.read_plan(run[-1].lsn, run[-1].size_bytes, first_lsn=run[0].lsn)
        parts = [await self._device.read(position, length) for position, length in plan]
        return parts[0] if len(parts) == 1 else memoryview(b"".join(parts))

    async def _take_apart(self, run: Sequence[Entry], whole: memoryview) -> list[memoryview]:
        damage = Damage()
        while True:
            try:
                found = [self._writer.extract(entry.lsn, [whole], first_lsn=run[0].lsn)[1] for entry in run]
                break
            except Corrupt:  # a log in the bucket comes over a line
                if damage.is_stored(whole):
                    raise
                whole = await self._read(run)
        wanted = sum(entry.size_bytes for entry in run)
        self.bytes_total += wanted
        # Views keep the whole run alive, with padding and other streams' bytes, and callers count only the batches.
        return found if wanted >= len(whole) * DENSE else _copies(found)


def _copies(batches: Sequence[memoryview]) -> list[memoryview]:
    joined = memoryview(b"".join(batches))
    return [joined[start:end] for start, end in pairwise(accumulate(map(len, batches), initial=0))]


def _runs(entries: Sequence[Entry]) -> Iterator[Sequence[Entry]]:
    """Cut where the gap or the run grows too large; a larger batch is a run of its own."""
    start = 0
    for i in range(1, len(entries)):
        before, entry = entries[i - 1], entries[i]
        gap = entry.lsn - before.lsn - before.size_bytes
        end = entry.lsn + RECORD_HEADER_BYTES + entry.size_bytes + BLOCK_HEADER_BYTES
        if gap > _GAP_BYTES_MAX or end - entries[start].lsn > _RUN_BYTES_MAX or i - start >= _RUN_BATCHES_MAX:
            yield entries[start:i]
            start = i
    if entries:
        yield entries[start:]


__all__ = ["RingReads"]
