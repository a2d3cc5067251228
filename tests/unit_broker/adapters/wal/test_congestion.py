"""Tests the S3 WAL over a network link that is too slow for all of its segments at once."""

import asyncio
from random import Random

import pytest
from automq_broker.adapters.process.io_threads import WAL_CONCURRENCY
from automq_broker.adapters.wal.s3.segment_reader import SegmentReader
from automq_broker.adapters.wal.s3.segment_store import SegmentStore
from automq_broker.ports import BucketUnavailable
from automq_broker.wal.segments import WalSegment
from crc32c import crc32c
from fakes.virtual_time import run_virtual

MIB = 1 << 20
TICK_S = 0.25
ZEROS = memoryview(bytes(8 * MIB))


class SharedLink:
    """A bucket of zeros whose calls share a network link evenly, with the timeout of the S3 adapter."""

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
            await asyncio.sleep(WAL_CONCURRENCY.timeout_s)
            raise BucketUnavailable("timed out")
        self._under_way += 1
        self.most_at_once = max(self.most_at_once, self._under_way)
        try:
            for _ in range(int(WAL_CONCURRENCY.timeout_s / TICK_S)):
                await asyncio.sleep(TICK_S)
                left -= self.mib_per_s * MIB * TICK_S / self._under_way
                if left <= 0:
                    return
            raise BucketUnavailable("timed out")
        finally:
            self._under_way -= 1


def bulk_of(number, size, crc=0):
    return WalSegment(
        node_id=7, epoch=1, number=number, generation=1, lsn=number * size, length=size, confirmed=0, crc=crc
    )


def put(store, size):
    return store.put_segment(bulk_of(0, size), [ZEROS[:size]])


def read(store, size):
    return store.read(bulk_of(0, size), 0, size)


async def move(store, call, size, rounds=1):
    """Transfer rounds of 64 MiB, the amount that the engine keeps in flight."""

    async def one_after_the_other():
        for _ in range(rounds):
            await call(store, size)

    await asyncio.gather(*(one_after_the_other() for _ in range(64 * MIB // size)))


@pytest.mark.sampled(0, ci=1)
@pytest.mark.parametrize("mib_per_s", [0.6, 1.0, 2.0])
@pytest.mark.parametrize(("call", "size"), [(put, 8 * MIB), (put, 2 * MIB), (read, MIB)])
def test_busy_wal_uses_at_least_half_of_a_link_that_has_become_slow(mib_per_s, call, size):
    async def scenario():
        line = SharedLink(1000)
        store = SegmentStore(line, 7, Random(1))
        await move(store, call, size, rounds=2)
        line.mib_per_s = mib_per_s
        async with asyncio.timeout(2 * 512 / mib_per_s):
            await move(store, call, size, rounds=8)

    run_virtual(scenario())


@pytest.mark.parametrize("mib_per_s", [0.6, 1.0, 2.0])
def test_recovery_uses_at_least_half_of_a_slow_link(mib_per_s):
    async def scenario():
        reads, crc = SegmentReader(SegmentStore(SharedLink(mib_per_s), 7, Random(1))), crc32c(ZEROS)
        bulks = [bulk_of(number, len(ZEROS), crc) for number in range(32)]
        async with asyncio.timeout(2 * 256 / mib_per_s):
            for bulk in bulks:
                await reads.read(bulk, bulks[bulk.number + 1 :])

    run_virtual(scenario())


@pytest.mark.parametrize("silent_s", [70, 95, 610])
def test_full_segments_resume_in_parallel_soon_after_a_long_outage(silent_s):
    async def scenario():
        line = SharedLink(1000)
        store = SegmentStore(line, 7, Random(1))
        await move(store, put, 8 * MIB, rounds=2)
        line.is_silent, line.most_at_once = True, 0
        asyncio.get_running_loop().call_later(silent_s, setattr, line, "is_silent", False)
        async with asyncio.timeout(silent_s + 30):
            await move(store, put, 8 * MIB, rounds=4)
        assert line.most_at_once >= 6

    run_virtual(scenario())


def test_recovery_keeps_only_the_last_segments_in_memory():
    async def scenario():
        reads, crc = SegmentReader(SegmentStore(SharedLink(1000), 7, Random(1)), bytes_max=16 * MIB), crc32c(ZEROS)
        bulks = [bulk_of(number, len(ZEROS), crc) for number in range(6)]
        for bulk in bulks:
            await reads.read(bulk)
        assert [bulk.number for bulk in bulks if reads.is_cached_or_loading(bulk)] == [4, 5]

    run_virtual(scenario())


SILENT = (WAL_CONCURRENCY.timeout_s, BucketUnavailable("timed out"))
THROTTLED = (0.02, BucketUnavailable("503 SlowDown"))


class UncontendedLink(SharedLink):
    """A link without contention. The next calls follow `fates` (seconds, error), and all others take `usual_s`."""

    def __init__(self, usual_s, *fates):
        super().__init__(None)
        self.usual_s = usual_s
        self.fates = list(fates)

    async def _carry(self, left):
        takes_s, error = self.fates.pop(0) if self.fates else (self.usual_s, None)
        await asyncio.sleep(takes_s)
        if error is not None:
            raise error


@pytest.mark.parametrize("call", [put, read])
def test_dead_connection_costs_two_seconds_after_a_late_response_too(call):
    async def scenario():
        line = UncontendedLink(0.1, (6, None))
        store = SegmentStore(line, 7, Random(1))
        await call(store, MIB)
        await asyncio.sleep(10)
        line.fates = [SILENT]
        async with asyncio.timeout(2.5):
            await call(store, MIB)

    run_virtual(scenario())


def test_one_call_with_all_copies_late_does_not_disable_hedging():
    async def scenario():
        store = SegmentStore(UncontendedLink(0.1, (6, None), SILENT, SILENT, SILENT), 7, Random(1))
        await put(store, MIB)
        async with asyncio.timeout(15):
            await put(store, MIB)

    run_virtual(scenario())


def test_single_dead_connection_does_not_reduce_concurrency():
    async def scenario():
        line = UncontendedLink(1)
        store = SegmentStore(line, 7, Random(1))
        await move(store, put, 8 * MIB)
        line.fates = [SILENT]
        await put(store, 8 * MIB)
        await asyncio.sleep(WAL_CONCURRENCY.timeout_s)
        async with asyncio.timeout(1.5):
            await move(store, put, 8 * MIB)

    run_virtual(scenario())


@pytest.mark.parametrize("call", [put, read])
def test_dead_connection_costs_two_seconds_after_an_error_response_too(call):
    async def scenario():
        async with asyncio.timeout(2.5):
            await call(SegmentStore(UncontendedLink(0.1, THROTTLED, SILENT), 7, Random(1)), MIB)

    run_virtual(scenario())


@pytest.mark.parametrize("call", [put, read])
def test_full_segments_are_sent_in_parallel_if_only_each_connection_is_slow(call):
    async def scenario():
        store = SegmentStore(UncontendedLink(8), 7, Random(1))
        await move(store, call, 8 * MIB)
        async with asyncio.timeout(9):
            await move(store, call, 8 * MIB)

    run_virtual(scenario())


def test_dead_connection_costs_two_seconds_again_once_the_link_recovers():
    async def scenario():
        line = UncontendedLink(20)
        store = SegmentStore(line, 7, Random(1))
        await move(store, put, 8 * MIB)
        line.usual_s = 0.1
        await move(store, put, MIB)
        line.fates = [SILENT]
        async with asyncio.timeout(2.5):
            await put(store, MIB)

    run_virtual(scenario())


def test_link_that_starts_slow_carries_full_segments_one_at_a_time():
    async def scenario():
        line = SharedLink(0.6)
        store = SegmentStore(line, 7, Random(1))
        async with asyncio.timeout(WAL_CONCURRENCY.timeout_s):
            busy = [asyncio.ensure_future(put(store, 8 * MIB)) for _ in range(8)]
            await busy[0]
        await asyncio.gather(*busy)
        line.most_at_once = 0
        await move(store, put, 8 * MIB)
        assert line.most_at_once == 1

    run_virtual(scenario())


@pytest.mark.parametrize(("call", "size"), [(put, 1024), (read, 8 * MIB)])
def test_small_calls_and_reads_wait_for_no_full_segment_or_dead_connection(call, size):
    async def scenario():
        line = UncontendedLink(50)
        store = SegmentStore(line, 7, Random(1))
        busy = asyncio.ensure_future(move(store, put, 8 * MIB))
        await asyncio.sleep(5)
        line.usual_s, line.fates = 0.1, [SILENT]
        async with asyncio.timeout(2):
            await call(store, size)
        assert not busy.done()
        await busy

    run_virtual(scenario())


def test_calls_cancelled_in_flight_or_in_the_queue_release_their_capacity():
    async def scenario():
        store = SegmentStore(UncontendedLink(0.1, SILENT), 7, Random(1))
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(move(store, read, 8 * MIB), 1)
        async with asyncio.timeout(0.2):
            await read(store, 8 * MIB)

    run_virtual(scenario())
