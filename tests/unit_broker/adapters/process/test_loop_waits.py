"""The broker names the cause for which a ready request waits, and its readers of the bucket have a low priority."""

import asyncio
import os
import sys
import time
from pathlib import Path

import pytest
from automq_broker.adapters.process.io_threads import ReaderThreads
from automq_broker.adapters.process.loop_waits import LoopWaits
from automq_broker.contract import metrics

DELAY_S = 0.1


def compute():
    end = time.thread_time() + DELAY_S
    while time.thread_time() < end:
        pass


@pytest.mark.skipif(not Path("/proc/thread-self/schedstat").exists(), reason="needs Linux's scheduler statistics")
@pytest.mark.parametrize(("delay", "cause"), [(compute, "work"), (lambda: time.sleep(DELAY_S), "gil")])
def test_a_wait_is_counted_for_its_cause(delay, cause):
    waits = LoopWaits()

    async def sample_during_delay():
        asyncio.get_running_loop().call_soon(delay)
        await waits.sample()

    asyncio.run(sample_during_delay())
    seconds = {each.labels[0]: each.value for each in waits.samples() if each.metric is metrics.LOOP_WAIT}
    del seconds["scheduler"]  # that depends on the other tests
    assert seconds.pop(cause) > 0.8 * DELAY_S
    assert seconds.popitem()[1] < 0.8 * DELAY_S


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has a priority for each thread")
@pytest.mark.parametrize(("is_low_priority", "added"), [(True, 15), (False, 0)])
def test_only_the_readers_lose_priority(is_low_priority, added):
    own, threads = os.nice(0), ReaderThreads("get", 1, is_low_priority=is_low_priority)
    assert asyncio.run(threads.read("key", lambda: os.nice(0))) == min(19, own + added)
    assert os.nice(0) == own
    threads.close()
