"""Tests the broker-wide limit on producer state: during produce, during replay, and when loading checkpoints."""

import asyncio
import dataclasses
import logging
import uuid
from collections.abc import Iterable, Sequence
from random import Random

import pytest
from automq_broker.assembly.adopter import _within_its_memory
from automq_broker.engine.partition import Partition
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.ids import Offset
from automq_broker.log.partition import Isolation
from automq_broker.log.producer_budget import PRODUCER_BYTES, ProducerBudget
from automq_broker.log.producers import ProducerStates
from automq_broker.metadata.commands import DeleteTopic
from automq_broker.wire import records
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.markers import Marker
from automq_broker.wire.records import BatchHeader, Record
from fakes.engine.engine_world import ENGINE_CONFIG, Life, World
from fakes.engine.producing import NOW, partitions
from fakes.engine.transactions import marker, transactional
from fakes.heap import traced_heap
from fakes.virtual_time import run_virtual
from unit_broker.engine.produce.txn_verification_support import FakeCoordinator

BOUND = 200
SMALL = dataclasses.replace(ENGINE_CONFIG, producers_max=BOUND)


def batch(producer: int, sequence: int = 0) -> bytes:
    record = Record(timestamp=NOW, key=None, value=b"v")
    return records.encode_batch([record], producer_id=producer, producer_epoch=0, base_sequence=sequence)


def remembered(held: Iterable[Partition]) -> int:
    return sum(len(each.log.producers) for each in held)


async def come_and_go(held: Sequence[Partition], producers: range, pause_s: float = 0.01) -> None:
    """Let each producer write once to every partition."""
    for producer in producers:
        await asyncio.gather(*(each.append(batch(producer)) for each in held))
        await asyncio.sleep(pause_s)


def test_short_lived_producers_evict_the_longest_idle_and_never_an_active_one() -> None:
    async def scenario() -> None:
        async with World().life(config=SMALL) as life:
            quiet, steady, *busy = held = await partitions(life, 12)
            await quiet.append(batch(1))
            for turn in range(20):
                await steady.append(batch(2, turn))
                await come_and_go(busy, range(100 + 5 * turn, 105 + 5 * turn))
                assert remembered(held) <= BOUND
                assert (await steady.append(batch(2, turn))).is_duplicate
            assert remembered(held) > BOUND * 3 // 4
            assert life.running.engine.producer_budget.forgotten_total == 1002 - remembered(held)
            assert all([(await each.append(batch(190))).is_duplicate for each in busy])
            assert quiet.log.producers.find(1) is None
            assert (await quiet.append(batch(1, 1))).base_offset == 1

    run_virtual(scenario())


def test_open_transaction_is_kept_however_long_it_is_idle() -> None:
    async def scenario() -> None:
        world = World()
        async with world.life(config=SMALL) as life:
            held = await partitions(life, 10)
            await held[0].append(transactional(7, 0, 0, b"open"))
            await come_and_go(held, range(100, 160))
            await life.running.engine.uploader.upload_all()
            await come_and_go(held, range(160, 220))
        async with world.life(config=SMALL) as life:
            held = await partitions(life, 10)
            await life.running.engine.producers.load(held[0])
            assert await life.running.engine.reader.readable_end(held[0], Isolation.READ_COMMITTED) == 0
            assert (await held[0].append(transactional(7, 0, 0, b"open"))).is_duplicate
            await held[0].append(marker(7, 0, is_commit=True))
            assert held[0].log.last_stable_offset == held[0].log.high_watermark

    run_virtual(scenario())


@pytest.mark.parametrize("is_uploaded", [False, True], ids=["in the log", "in checkpoints"])
def test_startup_with_too_many_producers_keeps_the_latest_within_the_limit(is_uploaded: bool) -> None:
    async def scenario() -> None:
        world = World()
        async with world.life() as life:
            lone, *busy = await partitions(life, 11)
            await come_and_go(busy, range(100, 200))
            await lone.append(batch(1))
            if is_uploaded:
                await life.running.engine.uploader.upload_all()
        async with world.life(config=SMALL) as life:
            lone, *busy = held = await partitions(life, 11)
            for each in held:
                assert remembered(held) <= BOUND
                await life.running.engine.producers.load(each)
            assert remembered(held) <= BOUND
            assert (await lone.append(batch(1))).is_duplicate
            assert all([(await each.append(batch(199))).is_duplicate for each in busy])

    run_virtual(scenario())


def test_producer_evicted_in_replay_is_not_restored_with_old_sequences() -> None:
    async def scenario() -> None:
        world = World()
        async with world.life() as life:
            first, *busy = await partitions(life, 11)
            await first.append(batch(1, 0))
            await life.running.engine.uploader.upload_all()
            await first.append(batch(1, 1))
            await come_and_go(busy, range(100, 150))
        async with world.life(config=SMALL) as life:
            first, *_ = await partitions(life, 11)
            await life.running.engine.producers.load(first)
            assert first.log.producers.find(1) is None

    run_virtual(scenario())


def test_partitions_that_leave_give_their_share_back() -> None:
    async def scenario() -> None:
        async with World().life(config=SMALL) as life:
            await come_and_go(await partitions(life, 10), range(100, 130))
            await life.control.submit(DeleteTopic(topic_id=uuid.UUID(int=1), now_ms=NOW))
            await asyncio.sleep(1)
            assert life.running.engine.producer_budget.count == 0

    run_virtual(scenario())


def test_an_eviction_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    async def scenario() -> None:
        async with World().life(config=SMALL) as life:
            await come_and_go(await partitions(life, 10), range(100, 130), 1.0)

    with caplog.at_level(logging.INFO, "automq.producers"):
        run_virtual(scenario())
    assert {each.levelno for each in caplog.records if "forgotten" in each.message} == {logging.INFO}


def tables(budget: ProducerBudget, count: int, each_max: int = 20_000) -> list[ProducerStates]:
    return [ProducerStates(expiration_ms=2000, producers_max=each_max, budget=budget) for _ in range(count)]


PLAIN: BatchHeader = records.read_batch_header(batch(0))
IN_TRANSACTION: BatchHeader = records.read_batch_header(transactional(0, 0, 0, b"v"))


@pytest.mark.sampled(1)
@pytest.mark.parametrize("seed", range(5))
def test_count_stays_exact_and_excludes_open_transactions(seed: int) -> None:
    chance, budget = Random(seed), ProducerBudget(60, lambda _: None)
    held = tables(budget, 6, each_max=16)
    still_open: set[tuple[ProducerStates, int]] = set()
    for now in range(5000):
        states, producer, what = chance.choice(held), chance.randrange(40), chance.random()
        if what < 0.6:
            states.update(PLAIN._replace(producer_id=producer), now, NOW, now)
        elif what < 0.7:
            states.update(IN_TRANSACTION._replace(producer_id=producer), now, NOW, now)
            still_open.add((states, producer))
        elif what < 0.98:
            states.end(PLAIN._replace(producer_id=producer), Marker(0, is_commit=True), now, now)
            still_open.discard((states, producer))
        elif what < 0.99:
            states.expire(now + 1950)
        elif not any(each is states for each, _ in still_open):
            held.remove(states)
            budget.leave(states)
            held.append(ProducerStates(expiration_ms=2000, producers_max=16, is_complete=False, budget=budget))
            held[-1].restore(states.snapshot(Offset(now)), Offset(now))
        assert budget.count == sum(map(len, held)) - len(still_open) <= 60
        assert all(each.find(key).is_open for each, key in still_open)


@pytest.mark.sampled(0, ci=1)
@pytest.mark.parametrize("producers", [19, 20, 21, 40])
def test_a_sample_finds_the_oldest_also_where_all_partitions_know_the_same_producers(producers: int) -> None:
    limits: list[int] = []
    budget = ProducerBudget(20_000, limits.append)
    held = tables(budget, 20_000 // producers)
    for now in range(3 * producers):
        for states in held:
            states.update(PLAIN._replace(producer_id=now), now, NOW, now)
        assert budget.count <= 20_000
        assert max(limits, default=now - producers) <= now - producers * 3 // 4
    assert limits


def test_once_rejected_retry_does_not_block_its_producer_after_eviction() -> None:
    async def scenario() -> None:
        async with World().life(config=SMALL) as life:
            quiet, *busy = await partitions(life, 11)
            for sequence in range(2):
                await quiet.append(batch(1, sequence))
            quiet.log.producers.resends.skip(records.read_batch_header(batch(1, 0)), NOW)  # as a full WAL does
            assert all([(await quiet.append(batch(1, sequence))).is_duplicate for sequence in range(2)])
            await come_and_go(busy, range(100, 150))
            assert quiet.log.producers.find(1) is None
            with pytest.raises(ClientFault):
                await quiet.append(batch(1, 3))  # 2 may have been refused with the retry
            assert (await quiet.append(batch(1, 2))).base_offset == 2

    run_virtual(scenario())


@pytest.mark.parametrize("then", ["goes on", "is replayed", "is loaded"])
def test_marker_does_not_make_an_evicted_producer_restart_at_sequence_0(then: str) -> None:
    """It keeps its epoch, and aborts a transaction that has written nothing here."""

    async def go_on(life: Life, quiet: Partition) -> None:
        coordinator = FakeCoordinator(life)
        responses = [await coordinator.send(quiet, transactional(7, 0, 2, b"next")) for _ in range(2)]
        assert responses[-1] is ErrorCode.NONE

    async def scenario() -> None:
        world = World()
        async with world.life(config=SMALL) as life:
            quiet, *busy = await partitions(life, 11)
            await quiet.append(transactional(7, 0, 0, b"stored"))
            await quiet.append(marker(7, 0, is_commit=True))
            await life.running.engine.uploader.upload_all()
            await quiet.append(transactional(7, 0, 1, b"in the log"))
            await quiet.append(marker(7, 0, is_commit=True))
            await come_and_go(busy, range(100, 150))
            assert quiet.log.producers.find(7) is None
            await quiet.append(marker(7, 0, is_commit=False))
            if then == "goes on":
                await go_on(life, quiet)
                return
            if then == "is loaded":
                await life.running.engine.uploader.upload_all()
        async with world.life(config=SMALL) as life:
            await go_on(life, (await partitions(life, 11))[0])

    run_virtual(scenario())


def test_closed_partition_is_excluded_from_the_running_eviction_round() -> None:
    """It would stay in memory, and evicting its producers would free no capacity."""
    budget = ProducerBudget(4, lambda _: None)
    leaving, staying = tables(budget, 2)
    leaving.update(PLAIN._replace(producer_id=1), 0, NOW, 0)
    for producer in range(10):
        staying.update(PLAIN._replace(producer_id=producer), producer, NOW, producer)
        if producer == 3:
            assert budget.forgotten_total == 1
            budget.leave(leaving)
    assert leaving.find(1) is not None


def test_takeover_keeps_no_more_producers_than_its_pod_has_memory_for() -> None:
    large = dataclasses.replace(ENGINE_CONFIG, producers_max=3_000_000)
    assert _within_its_memory(large).producers_max * PRODUCER_BYTES < 70 << 20
    assert _within_its_memory(SMALL).producers_max == BOUND


@pytest.mark.thorough
@pytest.mark.skip_in_ci
def test_busy_producers_take_no_more_than_the_budget_counts_for_them() -> None:
    states, count = ProducerStates(expiration_ms=1, producers_max=20_000), 5000
    with traced_heap() as kept_bytes:
        for producer in range(10**15, 10**15 + count):
            for sequence in range(1000, 1008):
                header = PLAIN._replace(producer_id=producer, base_sequence=sequence)
                states.update(header, sequence, NOW, NOW + sequence)
        taken = kept_bytes()
    assert PRODUCER_BYTES * 0.8 < taken / count <= PRODUCER_BYTES


def test_late_marker_does_not_make_an_evicted_producer_restart_at_sequence_0() -> None:
    async def scenario() -> None:
        async with World().life(config=SMALL) as life:
            quiet, *busy = await partitions(life, 11)
            await quiet.append(transactional(7, 3, 0, b"first"))
            await quiet.append(marker(7, 3, is_commit=True))
            await come_and_go(busy, range(100, 150))
            await quiet.append(marker(7, 2, is_commit=False))
            send, following = FakeCoordinator(life).send, transactional(7, 3, 1, b"next")
            assert await send(quiet, following, version=2) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
            assert await send(quiet, following) is ErrorCode.NONE

    run_virtual(scenario())


def test_without_evictions_a_fenced_producers_successor_must_start_at_sequence_0() -> None:
    async def scenario() -> None:
        async with World().life(config=SMALL) as life:
            (partition,) = await partitions(life, 1)
            await partition.append(transactional(7, 1, 0, b"fenced"))
            await partition.append(marker(7, 2, is_commit=False))
            send = FakeCoordinator(life).send
            assert await send(partition, transactional(7, 3, 1, b"second")) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
            assert await send(partition, transactional(7, 3, 0, b"first")) is ErrorCode.NONE

    run_virtual(scenario())


def test_fenced_producer_stays_fenced_when_others_are_evicted() -> None:
    async def scenario() -> None:
        async with World().life(config=SMALL) as life:
            quiet, *busy = await partitions(life, 11)
            await come_and_go([quiet, *busy], range(100, 150))
            assert quiet.log.producers.evicted
            await quiet.append(marker(7, 2, is_commit=False))
            with pytest.raises(ClientFault, match="smaller than the last seen epoch"):
                await quiet.append(transactional(7, 1, 0, b"fenced"))

    run_virtual(scenario())
