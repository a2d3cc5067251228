"""The cluster clock through steps, stops and restarts, on a store with its own clock and on a directory."""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator
from dataclasses import replace
from random import Random
from uuid import UUID, uuid4

import pytest
from automq_broker.controller.clock import ClusterClock
from automq_broker.controller.config import ClusterConfig, ControllerConfig, Identity
from automq_broker.controller.node import MetadataNode
from automq_broker.metadata.serde import head as heads
from automq_broker.objects.keys import HEAD_KEY
from fakes.storage.memory_bucket import MemoryBucket
from fakes.virtual_time import LoopClock, SteppedClock, run_virtual

MINUTE, HOUR, DAY = 60, 3600, 86_400
WEEK = 7 * DAY
both_buckets = pytest.mark.parametrize("has_clock", [True, False], ids=["store", "directory"])


class Machine:
    """A machine whose wall clock can be wrong, and its bucket."""

    def __init__(self, has_clock: bool) -> None:
        self.right = LoopClock()
        self.local = SteppedClock(self.right)
        self.has_clock = has_clock
        self.bucket = MemoryBucket(now_ms=(self.right if has_clock else self.local).now_ms)

    @contextlib.asynccontextmanager
    async def broker(self, **options: int) -> AsyncIterator[ClusterClock]:
        self.clock = clock = ClusterClock(self.local, **options)
        await clock.load(self.bucket, Random(1), has_clock=self.has_clock)
        async with self.controller(clock):
            await clock.synchronize()
            running = asyncio.create_task(clock.run())
            yield clock
            running.cancel()

    @contextlib.asynccontextmanager
    async def controller(self, clock: ClusterClock) -> AsyncIterator[None]:
        identity = Identity(node_id=1, incarnation=uuid4(), endpoint="a:1", volume_uuid=UUID(int=1))
        config = ClusterConfig(control=ControllerConfig(renew_interval_s=30))
        control = MetadataNode(self.bucket, clock, identity, config=config, rng=Random(1))
        await control.start()
        yield
        await control.stop()

    def set_error(self, seconds: int) -> None:
        self.local.step_ms = seconds * 1000

    def pass_time(self, seconds: int) -> None:
        """Advance every wall clock but not the monotonic clock, as a stop or sleep does."""
        self.right.offset_ms += seconds * 1000

    def errors(self) -> tuple[int, int]:
        """Return by how many minutes the time for deletions and the time for storing are ahead."""
        times = self.clock.deletion_ms(), self.clock.now_ms()
        deletion, stored = (round((each - self.right.now_ms()) / 60_000) for each in times)
        return deletion, stored


def minutes(seconds: int) -> int:
    return seconds // MINUTE


def play(scenario, has_clock: bool) -> None:
    async def run() -> None:
        machine = Machine(has_clock)
        async with machine.broker():
            pass
        await scenario(machine)

    run_virtual(run())


@both_buckets
@pytest.mark.parametrize("error_s", [8 * DAY, 2 * MINUTE, -2 * MINUTE, -25 * HOUR])
@pytest.mark.parametrize("is_wrong_at_start", [False, True])
def test_wrong_clock_only_delays_deletions_also_through_restarts(has_clock, error_s, is_wrong_at_start):
    async def scenario(machine):
        machine.set_error(error_s if is_wrong_at_start else 0)
        for _ in range(5):
            async with machine.broker():
                machine.set_error(error_s)
                assert machine.errors() == (minutes(min(error_s, 0)), minutes(max(error_s, 0)))
                await asyncio.sleep(10 * MINUTE)
        async with machine.broker():
            machine.set_error(0)
            assert machine.errors() == (0, 0)

    play(scenario, has_clock)


@pytest.mark.parametrize("error_s", [8 * DAY, -8 * DAY])
def test_clock_that_the_store_contradicts_never_counts_even_if_it_created_the_cluster(error_s):
    async def scenario():
        machine = Machine(has_clock=True)
        machine.set_error(error_s)
        async with machine.broker() as clock:
            await asyncio.sleep(3 * HOUR)
            assert machine.errors() == (minutes(min(error_s, 0)), minutes(max(error_s, 0)))
            assert round(clock.skew_ms / 1000) == error_s

    run_virtual(scenario())


@both_buckets
def test_stop_of_a_week_counts_at_once_by_a_store_and_after_an_hour_in_a_directory(has_clock):
    async def scenario(machine):
        machine.pass_time(WEEK)
        for _ in range(3):  # no single run lasts an hour
            async with machine.broker():
                assert machine.errors() == (0 if has_clock else -minutes(WEEK), 0)
                await asyncio.sleep(21 * MINUTE)
        assert machine.errors() == (0, 0)

    play(scenario, has_clock)


def test_short_stops_count_at_once_in_a_directory():
    async def scenario(machine):
        for _ in range(5):
            machine.pass_time(50)
            async with machine.broker():
                assert machine.errors() == (0, 0)

    play(scenario, has_clock=False)


@both_buckets
def test_sleep_counts_after_an_hour_and_a_later_jump_waits_for_its_own_hour(has_clock):
    """A store on the same machine jumps with the broker, so its clock is no proof."""

    async def scenario(machine):
        async with machine.broker():
            machine.pass_time(10 * HOUR)
            await asyncio.sleep(59 * MINUTE)
            assert machine.errors() == (-600, 0)
            machine.pass_time(WEEK)
            await asyncio.sleep(4 * MINUTE)
            assert machine.errors()[0] in (-minutes(WEEK), -minutes(WEEK) - 1)  # the head may be 30 s old
            await asyncio.sleep(HOUR)
            assert machine.errors() == (0, 0)

    play(scenario, has_clock)


def test_corrected_jumps_do_not_add_up_to_an_hour():
    async def scenario(machine):
        async with machine.broker():
            for _ in range(3):
                machine.set_error(WEEK)
                await asyncio.sleep(40 * MINUTE)
                assert machine.errors()[0] == 0
                machine.set_error(0)
                await asyncio.sleep(5)

    play(scenario, has_clock=False)


@pytest.mark.thorough
def test_directory_recovers_within_a_day_from_a_jump_that_has_counted():
    async def scenario(machine):
        async with machine.broker():
            machine.set_error(WEEK)
            await asyncio.sleep(61 * MINUTE)
            machine.set_error(0)
            await asyncio.sleep(23 * HOUR)
            assert machine.errors() == (0, minutes(WEEK))
            await asyncio.sleep(61 * MINUTE)
            assert machine.errors() == (0, 0)

    play(scenario, has_clock=False)


def test_directory_of_an_earlier_release_continues_from_its_last_write():
    async def scenario(machine):
        head = heads.parse(machine.bucket.store.data(HEAD_KEY))
        await machine.bucket.put(HEAD_KEY, [heads.build(replace(head, clock=None))])
        machine.set_error(WEEK)
        async with machine.broker():
            assert machine.errors()[0] == 0

    play(scenario, has_clock=False)


def test_command_without_brokers_does_not_make_its_clock_trusted():
    async def scenario(machine):
        machine.set_error(WEEK)
        async with machine.controller(ClusterClock(machine.local)):
            pass
        async with machine.broker():
            assert machine.errors()[0] == 0

    play(scenario, has_clock=False)


def test_store_is_asked_only_while_the_clocks_differ_and_that_is_logged(caplog):
    async def scenario(machine):
        async with machine.broker():
            before = machine.bucket.requests["head"]
            await asyncio.sleep(HOUR)
            assert machine.bucket.requests["head"] == before
            machine.set_error(WEEK)
            machine.bucket.faults.outage = True
            await asyncio.sleep(2 * MINUTE)
            assert machine.errors()[0] == 0
            machine.bucket.faults.outage = False
            machine.set_error(0)
            await asyncio.sleep(MINUTE)

    with caplog.at_level(logging.INFO, "automq.clock"):
        play(scenario, has_clock=True)
    assert [each.levelname for each in caplog.records if each.name == "automq.clock"] == ["WARNING", "INFO"]


def test_nothing_is_old_enough_to_delete_before_the_clock_is_loaded() -> None:
    async def scenario() -> None:
        machine = Machine(has_clock=True)
        machine.set_error(WEEK)
        assert ClusterClock(machine.local).deletion_ms() == 0

    run_virtual(scenario())
