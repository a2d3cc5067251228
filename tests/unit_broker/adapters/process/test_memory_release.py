"""Tests that the memory of failed calls is freed without waiting for Python's garbage collection threshold."""

import asyncio
import ctypes
import gc
import re
import weakref
from pathlib import Path
from types import SimpleNamespace

import pytest
from automq_broker.adapters.bucket.directory.bucket import DirectoryBucket
from automq_broker.adapters.process import buffer_pool, memory_trim
from automq_broker.adapters.process.buffer_pool import SlabPool
from automq_broker.adapters.process.memory_trim import release_idle_memory, trim_memory_periodically
from automq_broker.bucket_client.hedging import Hedge
from automq_broker.ports import PreconditionFailed
from fakes.system import needs_buffer_reuse


@pytest.fixture(autouse=True)
def _without_collections():
    gc.disable()
    yield
    gc.enable()


async def until_gone(seen):
    async with asyncio.timeout(20):
        while seen() is not None:
            await asyncio.sleep(0.01)


def test_rejected_put_releases_its_buffers_immediately(tmp_path):
    async def refused(bucket):
        segment = memoryview(bytearray(1000))
        try:
            await Hedge().send(lambda: bucket.put("data/a", [segment], if_absent=True))
        except PreconditionFailed:
            return weakref.ref(segment)

    async def scenario():
        bucket = DirectoryBucket(tmp_path)
        await bucket.put("data/a", [b"first"])
        await until_gone(await refused(bucket))
        await bucket.close()

    asyncio.run(scenario())


def test_slabs_that_only_a_cycle_holds_go_back_to_the_system():
    async def scenario():
        slabs = SlabPool(size_bytes=4096)
        cycle = [slabs.take()]
        cycle.append(cycle)
        seen = weakref.ref(cycle[0].obj)
        del cycle
        care = asyncio.create_task(trim_memory_periodically(slabs, interval_s=0.01))
        await until_gone(seen)
        care.cancel()

    asyncio.run(scenario())


@needs_buffer_reuse
def test_overgrown_pool_shrinks_to_its_size_once_slabs_are_free():
    slabs = SlabPool(size_bytes=4096, max_bytes=4 * 4096)
    held = [slabs.take() for _ in range(6)]
    mappings = weakref.WeakSet(each.obj for each in held)
    del held[:4]
    held.append(slabs.take())
    assert len(mappings) == 4
    assert held[-1].obj in mappings


@pytest.mark.parametrize(
    ("wanted", "left", "is_heap_trimmed"), [(0.5, 6, False), (3, 3, False), (4, 2, False), (5, 2, True)]
)
@needs_buffer_reuse
def test_idle_memory_is_released_to_make_room_for_a_read(monkeypatch, wanted, left, is_heap_trimmed):
    async def scenario():
        release_idle_memory(slabs, int(wanted * 4096))

    slabs, trims = SlabPool(size_bytes=4096), []
    monkeypatch.setattr(memory_trim, "release_free_pages", lambda: trims.append(True))
    held = [slabs.take() for _ in range(6)]
    mappings = weakref.WeakSet(each.obj for each in held)
    del held[1:5]
    asyncio.run(scenario())
    assert (len(mappings), slabs.pooled_bytes, bool(trims)) == (left, left * 4096, is_heap_trimmed)
    assert [bytes(each) for each in held] == [bytes(4096)] * 2


def _asks_for_huge_pages(view: memoryview) -> bool:
    address, is_inside = ctypes.addressof(ctypes.c_char.from_buffer(view)), False
    for line in Path("/proc/self/smaps").read_text().splitlines():
        if bounds := re.match(r"([0-9a-f]+)-([0-9a-f]+) ", line):
            is_inside = int(bounds[1], 16) <= address < int(bounds[2], 16)
        elif is_inside and line.startswith("VmFlags:"):
            return "hg" in line.split()
    raise AssertionError("the slab is not mapped")


@pytest.mark.skipif(not Path("/sys/kernel/mm/transparent_hugepage").exists(), reason="needs transparent huge pages")
def test_only_slabs_that_are_taken_in_quick_succession_get_huge_pages(monkeypatch):
    monkeypatch.setattr(buffer_pool, "time", SimpleNamespace(monotonic=iter([0.0, 1.0, 1.01, 2.0]).__next__))
    slabs = SlabPool()
    held = [slabs.take() for _ in range(4)]
    assert list(map(_asks_for_huge_pages, held)) == [False, False, True, False]


class Cycle:
    def __init__(self):
        self.itself = self


def test_survivors_of_a_long_collection_are_skipped_for_an_hour(monkeypatch):
    monkeypatch.setattr(memory_trim, "_LONG_PAUSE_S", -1.0)
    cycles, survivor = memory_trim.CycleCollector(), Cycle()
    cycles.collect(0.0)
    old, new = weakref.ref(survivor), weakref.ref(Cycle())
    del survivor
    cycles.collect(3590.0)
    assert (old() is None, new() is None) == (False, True)
    cycles.collect(3600.0)
    assert old() is None
