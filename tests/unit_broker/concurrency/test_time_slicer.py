"""Cooperative yielding in long loops."""

import asyncio

from automq_broker.concurrency.time_slicer import SLICE_COST, Priority, TimeSlicer, run_sliced
from fakes.virtual_time import run_virtual


def test_other_work_runs_exactly_when_a_slice_is_used_up() -> None:
    async def scenario() -> list[bool]:
        slicer, has_yielded = TimeSlicer(3), []
        for units in (1, 0, 1, 7, 2, 1):
            other = asyncio.Event()
            asyncio.get_running_loop().call_soon(other.set)
            await slicer.spend(units)
            has_yielded.append(other.is_set())
        return has_yielded

    assert run_virtual(scenario()) == [False, False, True, True, False, True]


def job(name, slices, log):
    for _ in range(slices):
        log.append(name)
        yield SLICE_COST
    return name


def test_long_jobs_together_leave_most_iterations_to_other_work():
    async def scenario():
        log = []
        jobs = asyncio.gather(*(run_sliced(job("x", 5, log), has_begun=True) for _ in range(20)))
        while not jobs.done():
            log.append(".")
            await asyncio.sleep(0)
        return "".join(log)

    gaps = run_virtual(scenario()).split("x")
    assert len(gaps) == 101
    assert min(map(len, gaps)) >= 5


def test_four_jobs_take_turns_while_the_others_wait_in_order():
    async def scenario():
        log = []
        await asyncio.gather(*(run_sliced(job(name, 3, log), has_begun=True) for name in "abcdef"))
        return "".join(log)

    assert run_virtual(scenario()) == "abcd" * 3 + "ef" * 3


def test_small_urgent_and_finishing_jobs_overtake_the_queue():
    async def scenario():
        log = []
        jobs = [run_sliced(job("long", 20, log)) for _ in range(8)]
        jobs += [run_sliced(job(each.name, 10, log), each) for each in (Priority.HIGH, Priority.URGENT)]
        jobs.append(run_sliced(job("small", 0, log)))
        return [await each for each in asyncio.as_completed(map(asyncio.create_task, jobs))]

    assert run_virtual(scenario()) == ["small", "URGENT", "HIGH", *["long"] * 8]


def test_jobs_that_are_cancelled_or_wait_for_something_else_block_no_other():
    async def waits_for_ever():
        await TimeSlicer().spend(SLICE_COST)
        await asyncio.Event().wait()

    async def scenario():
        others = [asyncio.create_task(waits_for_ever()) for _ in range(10)]
        await asyncio.sleep(0)
        for task in others[::2]:
            task.cancel()
        return await run_sliced(job("last", 3, []))

    assert run_virtual(scenario()) == "last"


def test_a_steady_stream_of_finishing_jobs_does_not_block_the_queue():
    async def encode_responses():
        for _ in range(50):
            await run_sliced(job("response", 3, []), Priority.HIGH)

    async def scenario():
        clients = [asyncio.create_task(encode_responses()) for _ in range(8)]
        await run_sliced(job("queued", 3, []))
        return any(each.done() for each in clients)

    assert not run_virtual(scenario())
