"""A log in the bucket is written and read over a line that is too slow for all its bulks at once."""

import asyncio
from random import Random

import pytest
from automq_broker.adapters.bucket_threads import LOG_LANES
from automq_broker.adapters.bulk_reads import BulkReads
from automq_broker.adapters.bulk_store import BulkStore
from automq_broker.ports import BucketUnavailable
from automq_broker.wal.bulks import Bulk
from crc32c import crc32c
from twins.virtual_time import run_virtual

MIB = 1 << 20
TICK_S = 0.25
ZEROS = memoryview(bytes(8 * MIB))


class Line:
    """A bucket of zeros whose calls share a line evenly, with the timeout of the S3 adapter."""

    def __init__(self, mib_per_s):
        self.mib_per_s = mib_per_s
        self.is_silent = False
        self.most_at_once = 0
        self._under_way = 0

    async def put(self, key, segments, *, if_absent):
        await self._carry(sum(map(len, segments)))
        return "etag"

    async def get(self, key, start, end):
        await self._carry(end - start)
        return ZEROS[: end - start]

    async def _carry(self, left):
        if self.is_silent:
            await asyncio.sleep(LOG_LANES.timeout_s)
            raise BucketUnavailable("timed out")
        self._under_way += 1
        self.most_at_once = max(self.most_at_once, self._under_way)
        try:
            for _ in range(int(LOG_LANES.timeout_s / TICK_S)):
                await asyncio.sleep(TICK_S)
                left -= self.mib_per_s * MIB * TICK_S / self._under_way
                if left <= 0:
                    return
            raise BucketUnavailable("timed out")
        finally:
            self._under_way -= 1


def bulk_of(number, size, crc=0):
    return Bulk(node_id=7, epoch=1, number=number, generation=1, lsn=number * size, length=size, confirmed=0, crc=crc)


def put(store, size):
    return store.put_bulk(bulk_of(0, size), [ZEROS[:size]])


def read(store, size):
    return store.read(bulk_of(0, size), 0, size)


async def move(store, call, size, rounds=1):
    """Rounds of 64 MiB, which is what the engine keeps on its way."""

    async def one_after_the_other():
        for _ in range(rounds):
            await call(store, size)

    await asyncio.gather(*(one_after_the_other() for _ in range(64 * MIB // size)))


@pytest.mark.parametrize("mib_per_s", [0.6, 1.0, 2.0])
@pytest.mark.parametrize(("call", "size"), [(put, 8 * MIB), (put, 2 * MIB), (read, MIB)])
def test_a_busy_log_gets_at_least_half_of_a_line_that_has_become_slow(mib_per_s, call, size):
    async def scenario():
        line = Line(1000)
        store = BulkStore(line, 7, Random(1))
        await move(store, call, size, rounds=2)
        line.mib_per_s = mib_per_s
        async with asyncio.timeout(2 * 512 / mib_per_s):
            await move(store, call, size, rounds=8)

    run_virtual(scenario())


@pytest.mark.parametrize("mib_per_s", [0.6, 1.0, 2.0])
def test_a_recovery_gets_at_least_half_of_a_slow_line(mib_per_s):
    async def scenario():
        reads, crc = BulkReads(BulkStore(Line(mib_per_s), 7, Random(1))), crc32c(ZEROS)
        bulks = [bulk_of(number, len(ZEROS), crc) for number in range(32)]
        async with asyncio.timeout(2 * 256 / mib_per_s):
            for bulk in bulks:
                await reads.read(bulk, bulks[bulk.number + 1 :])

    run_virtual(scenario())


@pytest.mark.parametrize("silent_s", [70, 95, 610])
def test_full_bulks_go_on_soon_after_a_long_silence_and_side_by_side(silent_s):
    async def scenario():
        line = Line(1000)
        store = BulkStore(line, 7, Random(1))
        await move(store, put, 8 * MIB, rounds=2)
        line.is_silent, line.most_at_once = True, 0
        asyncio.get_running_loop().call_later(silent_s, setattr, line, "is_silent", False)
        async with asyncio.timeout(silent_s + 30):
            await move(store, put, 8 * MIB, rounds=4)
        assert line.most_at_once >= 6

    run_virtual(scenario())


def test_a_recovery_keeps_only_the_last_bulks_in_memory():
    async def scenario():
        reads, crc = BulkReads(BulkStore(Line(1000), 7, Random(1)), bytes_max=16 * MIB), crc32c(ZEROS)
        bulks = [bulk_of(number, len(ZEROS), crc) for number in range(6)]
        for bulk in bulks:
            await reads.read(bulk)
        assert [bulk.number for bulk in bulks if reads.is_near(bulk)] == [4, 5]

    run_virtual(scenario())
