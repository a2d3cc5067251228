"""Tests objects whose GETs hang. Each such GET occupies a thread until its timeout, even if no caller is waiting."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import Future
from itertools import count
from random import Random
from unittest.mock import Mock, patch

import pytest
from automq_broker.adapters.bucket.s3.bucket import S3Bucket
from automq_broker.adapters.bucket.s3.location import S3Location
from automq_broker.adapters.process import io_threads
from automq_broker.adapters.process.io_threads import OBJECT_CONCURRENCY
from automq_broker.engine.producer_state import checkpoint_reader
from automq_broker.engine.producer_state.checkpoint_reader import LIMIT_S, PRESSED_LIMIT_S
from automq_broker.kernel.errors import AutomqError, ClientFault
from automq_broker.objects.keys import HEAD_KEY
from automq_broker.ports import BucketUnavailable, Buffer
from fakes.engine.moves_world import one_batch
from fakes.storage.memory_bucket import Faults
from fakes.virtual_time import run_virtual
from unit_broker.engine.remote.per_object_limits_support import SOUND, WIDE, Wide, wide


class VirtualThreads:
    """A ThreadPoolExecutor for work that waits on virtual time."""

    def __init__(self, max_workers: int, thread_name_prefix: str, initializer: object = None) -> None:
        self._free = asyncio.Semaphore(max_workers)
        self._tasks: set[asyncio.Task[None]] = set()

    def submit(self, work: Callable[[], Awaitable[Buffer]]) -> Future[Buffer]:
        future: Future[Buffer] = Future()
        self._tasks.add(asyncio.create_task(self._run(work, future)))
        return future

    async def _run(self, work: Callable[[], Awaitable[Buffer]], future: Future[Buffer]) -> None:
        async with self._free:
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(await work())
                except AutomqError as error:
                    future.set_exception(error)


@contextlib.asynccontextmanager
async def hanging(dead_connections: int = 0, objects: int = 1) -> AsyncIterator[Wide]:
    """Route reads through the S3 adapter's thread pool to the fake. With dead connections, the first GETs hang instead."""
    async with wide(objects) as w:
        answered, numbers = w.life.bucket.get, count()

        async def get(key: str, start: int, end: int | None) -> Buffer:
            if next(numbers) < dead_connections if dead_connections else key in (w.key, *w.more_keys):
                await asyncio.sleep(OBJECT_CONCURRENCY.timeout_s)
                raise BucketUnavailable("timed out")
            return await answered(key, start, end)

        with patch.object(io_threads, "ThreadPoolExecutor", VirtualThreads):
            s3 = S3Bucket(S3Location(bucket="b"), Mock(), part_bytes=1, single_put_bytes=1)
        s3._get = get
        w.life.bucket.get = s3.get
        yield w


async def keep_producing(w: Wide, partition: int) -> None:
    """Retry until one idempotent batch is accepted."""
    while True:
        with contextlib.suppress(ClientFault):
            await w.life.running.engine.partition("wide", partition).append(one_batch(b"v", sequence=0, producer=7))
            return
        await asyncio.sleep(1)  # as clients back off


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("objects", "readers"), [(1, 2), (1, 40), (2, 40), (8, 120)])
def test_hanging_object_leaves_threads_for_other_objects(objects: int, readers: int) -> None:
    async def scenario() -> None:
        async with hanging(objects=objects) as w:
            waiting = w.readers(range(readers))
            for offset in range(SOUND):
                await asyncio.sleep(25)
                await asyncio.wait_for(w.read(WIDE, offset), 1)
            waiting.cancel()
            await asyncio.wait([waiting])

    run_virtual(scenario())


@pytest.mark.parametrize(("objects", "partitions"), [(1, 4), (1, 100), (2, 24), (8, 24)])
@pytest.mark.sampled(0, ci=1)
def test_hanging_producer_state_blocks_no_other_and_is_eventually_given_up(objects: int, partitions: int) -> None:
    async def scenario() -> None:
        async with hanging(objects=objects) as w:
            waiting = asyncio.gather(*(keep_producing(w, each) for each in range(partitions)))
            await asyncio.sleep(100)
            await asyncio.wait_for(keep_producing(w, WIDE), 1)
            await asyncio.wait_for(w.read(WIDE), 1)
            await asyncio.wait_for(waiting, LIMIT_S)

    run_virtual(scenario())


@pytest.mark.thorough
@pytest.mark.skip_in_ci
def test_hundreds_of_partitions_give_up_as_quickly_as_a_few(monkeypatch: pytest.MonkeyPatch) -> None:
    """A takeover has a deadline, and commits nothing of a partition until its state is loaded or given up."""
    monkeypatch.setattr(checkpoint_reader, "LIMIT_S", PRESSED_LIMIT_S)

    async def scenario() -> None:
        async with hanging() as w:
            await asyncio.wait_for(asyncio.gather(*(keep_producing(w, each) for each in range(WIDE))), 120)

    run_virtual(scenario())


def test_dead_connections_do_not_make_intact_producer_state_look_unreadable() -> None:
    async def scenario() -> None:
        async with hanging(dead_connections=26) as w:
            await asyncio.wait_for(asyncio.gather(*(keep_producing(w, each) for each in range(100))), 30)

    run_virtual(scenario())


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("faults", "readers", "partitions"),
    [
        pytest.param(Faults(latency_s=(4, 6), unavailable=0.2), 0, WIDE, id="a 503 after a long wait for a place"),
        pytest.param(Faults(latency_s=(6, 9)), 40, 60, id="timeouts beside consumers"),
    ],
)
def test_slow_bucket_does_not_make_intact_producer_state_look_unreadable(
    faults: Faults, readers: int, partitions: int, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(checkpoint_reader, "LIMIT_S", PRESSED_LIMIT_S)

    async def scenario() -> None:
        async with hanging() as w:
            w.key, w.life.bucket.faults = "none", faults
            waiting = asyncio.gather(
                w.readers(range(readers)), *(keep_producing(w, each) for each in range(partitions))
            )
            await asyncio.sleep(150)
            w.life.bucket.faults = Faults()
            await asyncio.wait_for(waiting, 20)
            assert "producer state is lost" not in caplog.text

    run_virtual(scenario())


@pytest.mark.sampled(1)
@pytest.mark.parametrize("hangs_s", [15, 40, 140, 290])
def test_gets_that_still_hang_do_not_keep_an_object_that_is_back_from_its_readers(
    hangs_s: int, caplog: pytest.LogCaptureFixture
) -> None:
    async def scenario() -> None:
        async with hanging() as w:
            waiting = asyncio.gather(*(keep_producing(w, each) for each in range(30)))
            await asyncio.sleep(hangs_s)
            w.key = "none"
            await asyncio.wait_for(waiting, 30)
            assert "producer state is lost" not in caplog.text

    run_virtual(scenario())


@pytest.mark.thorough
@pytest.mark.parametrize(("objects", "hangs_s", "limit_s"), [(4, 40, 20), (40, 50, 120), (40, 130, 120)])
def test_gets_still_hanging_after_an_outage_lose_no_producer_state(
    objects: int, hangs_s: int, limit_s: int, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """The GETs of many objects also fill the reserved threads, and have to time out."""
    monkeypatch.setattr(checkpoint_reader, "LIMIT_S", PRESSED_LIMIT_S)

    async def scenario() -> None:
        async with hanging(objects=objects) as w:
            w.more_keys.append(HEAD_KEY)
            waiting = asyncio.gather(w.readers(range(40)), *(keep_producing(w, each) for each in range(80)))
            await asyncio.sleep(hangs_s)
            w.key, w.more_keys = "none", []
            await asyncio.wait_for(waiting, limit_s)
            assert "producer state is lost" not in caplog.text

    run_virtual(scenario())


@pytest.mark.thorough
def test_unreadable_part_is_given_up_although_other_partitions_load_their_state() -> None:
    async def scenario() -> None:
        async with wide() as w:
            faults, last = w.life.bucket.faults, w.life.running.engine.partition("wide", WIDE - 1)
            faults.withheld = frozenset([w.key])
            faults.spared_bytes = w.life.control.state.stream(last.stream_id).ranges[-1].checkpoint_position
            waiting = asyncio.create_task(keep_producing(w, WIDE - 1))
            for each in range(10):
                await asyncio.wait_for(keep_producing(w, each), 1)
                assert not waiting.done()
                await asyncio.sleep(LIMIT_S / 10)
            await asyncio.wait_for(waiting, 10)

    run_virtual(scenario())


@pytest.mark.thorough
def test_throttled_state_is_waited_for_although_the_head_is_never_throttled(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """S3 throttles by prefix."""
    monkeypatch.setattr(checkpoint_reader, "LIMIT_S", PRESSED_LIMIT_S)

    async def scenario() -> None:
        async with wide() as w:
            answered, next_at, loop = w.life.bucket.get, 0.0, asyncio.get_running_loop()

            async def get(key: str, start: int = 0, end: int | None = None) -> Buffer:
                nonlocal next_at
                if key == w.key:
                    if loop.time() < next_at:
                        raise BucketUnavailable("503 SlowDown")
                    next_at = loop.time() + 10
                return await answered(key, start, end)

            w.life.bucket.get = get
            await asyncio.gather(*(keep_producing(w, each) for each in range(20)))
            assert "producer state is lost" not in caplog.text

    run_virtual(scenario())


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("more_s", "refused", "partitions", "is_given_up"),
    [
        pytest.param(6, 0, 1, False, id="too slow for the state"),
        pytest.param(0, 0.5, WIDE, False, id="every other read refused"),
        pytest.param(0, 1, 1, True, id="withheld"),
    ],
)
def test_with_a_slow_but_readable_head_only_unreadable_state_is_given_up(
    more_s: float,
    refused: float,
    partitions: int,
    is_given_up: bool,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(checkpoint_reader, "LIMIT_S", PRESSED_LIMIT_S)

    async def scenario() -> None:
        async with wide() as w:
            answered, rng = w.life.bucket.get, Random(1)

            async def get(key: str, start: int = 0, end: int | None = None) -> Buffer:
                await asyncio.sleep(5 + (more_s if key == w.key else 0))
                if key == w.key and rng.random() < refused:
                    raise BucketUnavailable("503 SlowDown")
                return await answered(key, start, end)

            w.life.bucket.get = get
            await asyncio.wait(
                [asyncio.create_task(keep_producing(w, each)) for each in range(partitions)], timeout=200
            )
            assert ("producer state is lost" in caplog.text) == is_given_up

    run_virtual(scenario())
