"""Tests the S3 WAL: ordered acks, fencing by claim and seal, trimming by whole segments, and retries."""

import asyncio
import gc
import random
import re
from dataclasses import replace

import pytest
from automq_broker.adapters.wal.s3 import segment_store
from automq_broker.assembly.wal import _closing
from automq_broker.kernel.errors import Corrupt, Fenced
from automq_broker.objects.keys import wal_claim_key, wal_segment_key
from automq_broker.ports import BucketDenied, PartialDeleteDenied, WalWriteFailed
from automq_broker.wal.segments import HEADER_BYTES, decode_header, encode_header
from fakes.storage.memory_bucket import Faults, MemoryBucket, MemoryStore
from fakes.storage.s3_wal_world import (
    NODE,
    A,
    B,
    C,
    Chooser,
    Process,
    RequestScheduler,
    SteppedBucket,
    appended,
    every_order,
    segments_in,
    settled,
)
from fakes.virtual_time import run_virtual


async def started(store: MemoryStore, epoch: int = 1, **faults: float) -> Process:
    process = Process(MemoryBucket(store, seed=epoch, faults=Faults(**faults)), epoch)
    await process.start()
    return process


# ordering and segments


@pytest.mark.parametrize("order", [(0, 1, 2), (2, 1, 0), (1, 2, 0), (2, 0, 1)])
def test_acks_are_in_log_order_whatever_order_the_puts_complete_in(order):
    async def scenario():
        turns = RequestScheduler()
        owner = Process(SteppedBucket("Z", MemoryStore(), turns), 1)
        await owner.start()
        await appended(owner, b"opening")
        await settled()
        assert owner.acked == [b"opening"]
        turns.begin()
        await appended(owner, A, B, C)
        await settled()
        stored: set[int] = set()
        for number in order:
            (lane,) = [lane for lane in turns.lanes if lane.endswith(f"{number + 1:020d}")]
            await turns.let(lane)
            await turns.let(f"{lane}, hears of it")
            stored.add(number)
            whole = next((count for count in range(3) if count not in stored), 3)
            assert owner.acked == [b"opening", A, B, C][: 1 + whole]

    run_virtual(scenario())


def test_each_loop_iteration_makes_one_segment_and_many_are_in_flight():
    async def scenario():
        store = MemoryStore()
        owner = await started(store, latency_s=(1.0, 1.0))
        for value in (A, B, C):
            owner.append(value)
        await asyncio.sleep(0.1)
        for _ in range(9):
            await appended(owner, A)
        begun = asyncio.get_running_loop().time()
        while len(owner.acked) < 12:
            await asyncio.sleep(0.1)
        assert asyncio.get_running_loop().time() - begun < 1.2
        assert segments_in(store) == [(1, number) for number in range(10)]

    run_virtual(scenario())


def test_at_most_fifty_segments_are_in_flight():
    async def scenario():
        store = MemoryStore()
        owner = await started(store)
        owner.bucket.faults = Faults(latency_s=(1.0, 1.0))
        await appended(owner, *[b"%d" % number for number in range(120)])
        await asyncio.sleep(1.01)
        assert len(segments_in(store)) == 50
        await asyncio.sleep(2)
        assert owner.acked == [b"%d" % number for number in range(120)]

    run_virtual(scenario())


def test_restart_recovers_every_record_and_continues_in_a_new_log():
    async def scenario():
        store = MemoryStore()
        first = await started(store)
        await appended(first, A, B)
        await asyncio.sleep(1)
        second = await started(store, 2)
        assert second.recovered == [A, B]
        await appended(second, C)
        await asyncio.sleep(1)
        third = await started(store, 3)
        assert third.recovered == [A, B, C]
        assert segments_in(store) == [(1, 0), (1, 1), (2, 0)]

    run_virtual(scenario())


@pytest.mark.parametrize("seed", range(20))
def test_repeated_corruption_in_transit_delays_recovery_but_loses_no_record(seed):
    async def scenario():
        store = MemoryStore()
        owner = await started(store)
        values = [bytes([65 + number]) * 5000 for number in range(6)]
        await appended(owner, *values)
        await asyncio.sleep(1)
        assert owner.acked == values
        after = Process(MemoryBucket(store, seed=seed, faults=Faults(corrupt_read=0.5)), 2)
        await after.start()
        assert after.recovered == values

    run_virtual(scenario())


def test_blocks_corrupted_at_rest_are_not_taken_for_a_torn_tail():
    async def scenario():
        store = MemoryStore()
        owner = await started(store)
        await appended(owner, A, B)
        await asyncio.sleep(1)
        key = wal_segment_key(NODE, 1, 1)
        data = bytearray(store.data(key))
        data[-1] ^= 1
        store.plant(key, bytes(data))
        with pytest.raises(Corrupt, match="do not fit their CRC"):
            await started(store, 2)

    run_virtual(scenario())


def test_record_spanning_several_segments_is_recovered_whole_or_not_at_all():
    async def scenario():
        large = random.Random(1).randbytes(1_700_000)
        store = MemoryStore()
        first = await started(store)
        await appended(first, large)
        await asyncio.sleep(1)
        second = await started(store, 2)
        assert second.recovered == [large]
        await appended(second, A)
        await asyncio.sleep(1)
        assert (await started(store, 3)).recovered == [large, A]

    run_virtual(scenario())


# fencing


def test_an_owner_that_meets_a_seal_stops_and_acknowledges_nothing_more():
    async def scenario():
        store = MemoryStore()
        owner = await started(store)
        await appended(owner, A)
        await asyncio.sleep(1)
        adopter = await started(store, 2)
        await appended(owner, B, C)
        await asyncio.sleep(1)
        assert owner.acked == [A]
        assert isinstance(owner.failure, Fenced)
        assert re.search("wal/.* holds a seal of another process", str(owner.failure))
        assert adopter.recovered == [A]
        await appended(owner, b"later")
        await asyncio.sleep(1)
        assert owner.acked == [A]

    run_virtual(scenario())


def test_idle_owner_detects_a_takeover_at_its_next_superblock_write():
    async def scenario():
        store = MemoryStore()
        owner = await started(store)
        await started(store, 2)
        owner.write_superblock()
        await asyncio.sleep(1)
        assert isinstance(owner.failure, Fenced)
        # No emergency upload: the records belong to the next owner
        assert not isinstance(owner.failure, WalWriteFailed)
        assert "taken over by another process at broker epoch 2" in str(owner.failure)

    run_virtual(scenario())


def test_owner_reading_segments_deleted_by_a_takeover_is_fenced_not_corrupt():
    async def scenario():
        store = MemoryStore()
        owner = await started(store)
        lsns = await appended(owner, A)
        await asyncio.sleep(1)
        plan = owner.writer.read_plan(lsns[0], len(A))
        adopter = await started(store, 2)
        later = await appended(adopter, B)
        await asyncio.sleep(1)
        adopter.trim(later[0])
        await asyncio.sleep(1)
        assert segments_in(store) == [(2, 0)]
        with pytest.raises(Fenced, match="taken over by another process at broker epoch 2"):
            await owner.device.read(plan[0].position, plan[0].length)

    run_virtual(scenario())


def test_externally_deleted_segment_is_corruption_for_its_owner():
    async def scenario():
        store = MemoryStore()
        owner = await started(store)
        lsns = await appended(owner, A)
        await asyncio.sleep(1)
        plan = owner.writer.read_plan(lsns[0], len(A))
        del store.objects[wal_segment_key(NODE, 1, 0)]
        with pytest.raises(Corrupt, match="is missing"):
            await owner.device.read(plan[0].position, plan[0].length)

    run_virtual(scenario())


@pytest.mark.parametrize("first", [2, 3])
def test_later_epoch_wins_concurrent_claims_in_either_order(first):
    async def scenario():
        store = MemoryStore()
        await started(store)
        rivals = {epoch: Process(MemoryBucket(store), epoch) for epoch in (2, 3)}
        for rival in rivals.values():
            await rival.open()
        claim = await rivals[first].claim()
        if first == 3:
            with pytest.raises(Fenced, match="taken over by another process at broker epoch 3"):
                await rivals[2].claim()
            return
        await rivals[3].claim()
        with pytest.raises(Fenced, match="taken over by another process at broker epoch 3"):
            await rivals[2].recover(claim)

    run_virtual(scenario())


def test_first_claim_wins_between_equal_epochs():
    async def scenario():
        store = MemoryStore()
        await started(store)
        first, second = Process(MemoryBucket(store), 2), Process(MemoryBucket(store), 2)
        await second.open()
        await first.start()
        with pytest.raises(Fenced, match="taken over by another process at broker epoch 2"):
            await second.claim()

    run_virtual(scenario())


def test_foreign_segment_under_the_same_key_is_not_taken_for_a_retry():
    async def scenario():
        store = MemoryStore()
        owner = await started(store)
        await appended(owner, A)
        await asyncio.sleep(1)
        key, stored = wal_segment_key(NODE, 1, 1), store.data(wal_segment_key(NODE, 1, 0))
        store.plant(key, encode_header(replace(decode_header(stored, key), number=1)) + stored[HEADER_BYTES:])
        await appended(owner, B)
        await asyncio.sleep(1)
        assert owner.acked == [A]
        assert isinstance(owner.failure, Fenced)

    run_virtual(scenario())


def test_empty_log_is_sealed_too_even_after_a_failed_takeover():
    """Z2 has claimed and its first segment is in flight. Z3 claims and dies. Z4 must seal Z2's log, which is unlisted."""

    async def scenario():
        store, turns = MemoryStore(), RequestScheduler()
        await started(store)
        second = Process(SteppedBucket("Z2", store, turns), 2)
        await second.start()
        turns.begin()
        await appended(second, A)
        for lane in [lane for lane in turns.lanes if "swaps" in lane]:
            await turns.let(lane)
            await turns.let(f"{lane}, hears of it")
        third = Process(MemoryBucket(store), 3)
        await third.open()
        await third.claim()
        fourth = await started(store, 4)
        for _ in range(10):
            for lane in turns.lanes:
                await turns.let(lane)
        assert isinstance(second.failure, Fenced)
        assert second.acked == fourth.recovered == []

    run_virtual(scenario())


def test_owner_trimming_during_a_takeover_neither_stops_it_nor_loses_records():
    async def scenario():
        store = MemoryStore()
        owner = await started(store)
        lsns = await appended(owner, A, B, C)
        await asyncio.sleep(1)
        adopter = Process(MemoryBucket(store), 2)
        await adopter.open()
        owner.trim(lsns[2])
        await asyncio.sleep(1)
        assert segments_in(store) == [(1, 2)]
        await take_over(adopter)
        assert adopter.recovered == [C]
        owner.write_superblock()
        await asyncio.sleep(1)
        assert isinstance(owner.failure, Fenced)

    run_virtual(scenario())


async def race(chooser: Chooser, *, values: int, answers_wait: bool, has_heartbeat: bool) -> None:
    """Race a takeover against an owner with segments and a heartbeat in flight, one request at a time."""
    store, turns = MemoryStore(), RequestScheduler()
    owner = Process(SteppedBucket("Z", store, turns, answers_wait=answers_wait), 1)
    await owner.start()
    await appended(owner, b"first")
    await settled()
    adopter = Process(SteppedBucket("adopter", store, turns, answers_wait=answers_wait), 2)
    await adopter.open()
    turns.begin()
    if has_heartbeat:
        owner.write_superblock()
    await appended(owner, *[b"%d" % number for number in range(values)])
    adopting = asyncio.ensure_future(take_over(adopter))
    await settled()
    while turns.lanes:
        await turns.let(chooser.choose(turns.lanes))
        if not turns.lanes:
            await asyncio.sleep(6)  # let the retries run after their backoff
            await settled()
    assert adopting.done()
    adopting.result()
    assert owner.acked == adopter.recovered[: len(owner.acked)], "an acknowledged record is not in the log"
    assert adopter.recovered == [b"first", *[b"%d" % number for number in range(values)]][: len(adopter.recovered)]
    assert owner.failure is None or isinstance(owner.failure, Fenced)
    turns.is_on = False
    await appended(owner, b"late")
    await asyncio.sleep(1)
    assert isinstance(owner.failure, Fenced), "a zombie goes on"
    assert b"late" not in owner.acked


async def take_over(adopter: Process) -> None:
    await adopter.recover(await adopter.claim())


@pytest.mark.thorough
def test_no_order_of_owner_and_takeover_requests_loses_an_acked_record():
    async def scenario():
        assert await every_order(lambda chooser: race(chooser, values=2, answers_wait=False, has_heartbeat=False)) > 100

    run_virtual(scenario())


@pytest.mark.sampled(23)
@pytest.mark.parametrize("seed", range(150))
def test_larger_races_in_random_orders(seed):
    class Chance(Chooser):
        def __init__(self) -> None:
            super().__init__([])
            self._random = random.Random(seed)

        def choose(self, options):
            return self._random.choice(options)

    run_virtual(race(Chance(), values=4, answers_wait=True, has_heartbeat=True))


# store failures


@pytest.mark.sampled(7)
@pytest.mark.parametrize("seed", range(20))
def test_throttling_lost_responses_and_conflicts_only_cost_time(seed):
    async def scenario():
        store = MemoryStore()
        owner = Process(MemoryBucket(store, seed=seed), 1)
        await owner.start()
        owner.bucket.faults = Faults(
            unavailable=0.3, timeout_applied=0.2, timeout_lost=0.2, conflict=0.2, conflict_applied=0.2, timeout_s=2.0
        )
        values = [b"%d" % number for number in range(40)]
        for value in values:
            await appended(owner, value)
            if random.Random(value).random() < 0.2 and not owner.writer._superblock_in_flight:
                owner.write_superblock()
            await asyncio.sleep(0.3)
        await asyncio.sleep(600)
        assert owner.failure is None
        assert owner.acked == values
        assert (await started(store, 2)).recovered == values

    run_virtual(scenario())


def test_an_outage_is_waited_out_and_the_very_same_bytes_are_stored():
    async def scenario():
        store = MemoryStore()
        owner = await started(store)
        await appended(owner, A)
        await asyncio.sleep(1)
        owner.bucket.faults = Faults(outage=True)
        await appended(owner, B)
        owner.write_superblock()
        await asyncio.sleep(900)
        assert owner.acked == [A]
        assert owner.failure is None
        owner.bucket.faults = Faults()
        await asyncio.sleep(6)
        assert owner.acked == [A, B]

    run_virtual(scenario())


def test_an_access_that_is_denied_is_waited_out_too():
    async def scenario():
        owner = await started(MemoryStore())
        owner.bucket.faults = Faults(denied=True)
        await appended(owner, A)
        await asyncio.sleep(60)
        owner.bucket.faults = Faults()
        await asyncio.sleep(6)
        assert owner.acked == [A]

    run_virtual(scenario())


# trim


def test_segments_are_deleted_only_after_the_trimming_superblock_is_durable():
    async def scenario():
        store = MemoryStore()
        owner = await started(store)
        lsns = await appended(owner, A, B, C)
        await asyncio.sleep(1)
        owner.bucket.faults = Faults(outage=True)
        owner.trim(lsns[2])
        await asyncio.sleep(60)
        assert segments_in(store) == [(1, 0), (1, 1), (1, 2)]
        owner.bucket.faults = Faults()
        await asyncio.sleep(10)
        assert segments_in(store) == [(1, 2)]
        assert (await started(store, 2)).recovered == [C]

    run_virtual(scenario())


def test_fully_trimmed_log_leaves_the_claim_but_keeps_its_seal():
    async def scenario():
        store = MemoryStore()
        await appended(await started(store), A)
        await asyncio.sleep(1)
        second = await started(store, 2)
        lsns = await appended(second, B)
        await asyncio.sleep(1)
        second.trim(lsns[0])
        await asyncio.sleep(1)
        assert segments_in(store) == [(2, 0)]
        seal = wal_segment_key(NODE, 1, 1)
        assert decode_header(store.data(seal), seal).is_seal
        third = Process(MemoryBucket(store), 3)
        await third.open()
        assert [log.epoch for log in third.device._unsealed] == [2]

    run_virtual(scenario())


def test_startup_deletes_segments_orphaned_by_a_crash_but_keeps_seals():
    async def scenario():
        store = MemoryStore()
        await appended(await started(store), A)
        await asyncio.sleep(1)
        orphans = [wal_segment_key(NODE, 1, 5), wal_segment_key(NODE, 1, 40)]
        stored = store.data(wal_segment_key(NODE, 1, 0))
        for key in orphans:  # stored by an owner that died while earlier segments were in flight
            bulk = replace(decode_header(stored, key), number=int(key[-20:]))
            store.plant(key, encode_header(bulk) + stored[HEADER_BYTES:])
        second = await started(store, 2)
        await asyncio.sleep(1)
        assert second.recovered == [A]
        assert segments_in(store) == [(1, 0)]
        assert wal_segment_key(NODE, 1, 1) in store.objects

    run_virtual(scenario())


async def trimmed_log(store: MemoryStore, monkeypatch, leftovers: range) -> None:
    """Store a log whose segments below 20 are trimmed, and of which a start sweeps the last two at once."""
    monkeypatch.setattr(segment_store, "_RECENT_SEGMENTS", 2)
    owner = await started(store)
    lsns = await appended(owner, *[A] * 21)
    await asyncio.sleep(1)
    kept = {key: store.data(key) for key in (wal_segment_key(NODE, 1, number) for number in leftovers)}
    owner.trim(lsns[20])
    await owner.device.close()
    for key, data in kept.items():
        store.plant(key, data)


def test_a_takeover_deletes_a_long_trail_of_leftovers_without_listing_across_the_deleted_segments(monkeypatch):
    async def scenario():
        store = MemoryStore()
        await trimmed_log(store, monkeypatch, range(13, 20))
        store.slow_to_list.add(wal_segment_key(NODE, 1, 0))
        adopter = await started(store, 2)
        await asyncio.wait_for(adopter.device.close(), 10)
        assert adopter.recovered == [A]
        assert segments_in(store) == [(1, 20)]

    run_virtual(scenario())


@pytest.mark.parametrize("is_erasure", [False, True])
def test_a_leftover_among_the_deleted_segments_is_deleted_later_or_by_an_erasure(monkeypatch, is_erasure):
    async def scenario():
        store = MemoryStore()
        await trimmed_log(store, monkeypatch, range(3, 4))
        owner = await started(store, 2)
        await asyncio.sleep(10)
        assert segments_in(store) == [(1, 3), (1, 20)]
        await (asyncio.wait_for(owner.device.wait_deleted(), 10) if is_erasure else asyncio.sleep(300))
        assert segments_in(store) == [(1, 20)]

    run_virtual(scenario())


def test_late_cleanup_keeps_segments_that_its_own_process_has_written():
    class LateListings(MemoryBucket):
        async def list(self, prefix, start_after=""):
            await asyncio.sleep(1)
            return await super().list(prefix, start_after)

    async def scenario():
        store = MemoryStore()
        owner = Process(LateListings(store), 1)
        await owner.start()
        await appended(owner, A)
        await asyncio.sleep(10)
        assert (await started(store, 2)).recovered == owner.acked == [A]

    run_virtual(scenario())


def test_repeated_crashes_during_startup_do_not_grow_the_claim():
    async def scenario():
        store = MemoryStore()
        await appended(await started(store), A)
        await asyncio.sleep(1)
        for epoch in range(2, 40):
            assert (await started(store, epoch)).recovered == [A]
        assert len(store.data(wal_claim_key(NODE))) < 4096 + HEADER_BYTES + 100

    run_virtual(scenario())


# corruption


def test_missing_acked_segment_is_corruption_not_the_end_of_the_log():
    async def scenario():
        store = MemoryStore()
        owner = await started(store)
        for value in (A, B, C):
            await appended(owner, value)
            await asyncio.sleep(1)
        del store.objects[wal_segment_key(NODE, 1, 1)]
        with pytest.raises(Corrupt, match=r"wal/0000000007/0{19}1/0{19}1 is missing, and .*2 says that it was stored"):
            await started(store, 2)
        assert wal_segment_key(NODE, 1, 1) not in store.objects, "no seal hides it"

    run_virtual(scenario())


def test_a_claim_that_was_deleted_stops_its_owner():
    async def scenario():
        store = MemoryStore()
        owner = await started(store)
        del store.objects[wal_claim_key(NODE)]
        owner.write_superblock()
        await asyncio.sleep(1)
        assert isinstance(owner.failure, Fenced)
        assert str(owner.failure).endswith("claim, was deleted")

    run_virtual(scenario())


@pytest.mark.parametrize("is_superblock", [False, True])
def test_a_write_that_is_cancelled_before_it_began_leaves_no_coroutine_unawaited(is_superblock, recwarn):
    async def scenario():
        owner = await started(MemoryStore())
        if is_superblock:
            owner.write_superblock()
        else:
            owner.append(A)
            await asyncio.sleep(0)
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)

    run_virtual(scenario())
    gc.collect()
    assert [str(each.message) for each in recwarn if "Wal" in str(each.message)] == []


# Tests the S3 WAL on a bucket that denies or delays deletes.


class KeepingBucket(MemoryBucket):
    """Denies all deletes at first, and later only the delete of the first segment."""

    is_denying = True

    async def delete_many(self, keys):
        if self.is_denying:
            self.errors["delete"] += 1
            raise BucketDenied("403 AccessDenied")
        locked = frozenset(keys) & {wal_segment_key(NODE, 1, 0)}
        await super().delete_many([key for key in keys if key not in locked])
        if locked:
            raise PartialDeleteDenied("object lock", locked)


@pytest.mark.parametrize("is_writing", [False, True])
def test_interrupted_close_is_an_error_for_writes_but_not_for_deletes(is_writing, caplog):
    async def scenario():
        bucket = KeepingBucket()
        owner = Process(bucket, 1)
        await owner.start()
        async with _closing(owner.device):
            lsns = await appended(owner, A, B, C)
            await asyncio.sleep(1)
            owner.trim(lsns[-1])
            await asyncio.sleep(1)
            assert bucket.errors["delete"]
            if is_writing:
                bucket.faults = Faults(latency_s=(60.0, 60.0))
                await appended(owner, A)

    run_virtual(scenario())
    assert ("the write-ahead log does not answer" in caplog.text) == is_writing


def test_denied_deletes_do_not_multiply_and_are_retried_later():
    async def scenario():
        bucket = KeepingBucket()
        owner = Process(bucket, 1)
        await owner.start()
        for _ in range(30):
            (lsn,) = await appended(owner, A)
            await asyncio.sleep(1)
            owner.trim(lsn)
            await asyncio.sleep(1)
        bucket.errors.clear()
        await asyncio.sleep(60)
        assert bucket.errors["delete"] <= 25
        bucket.is_denying = False
        await asyncio.sleep(10)
        assert segments_in(bucket.store) == [(1, 0), (1, 29)]

    run_virtual(scenario())


def test_a_slow_deletion_is_not_sent_twice():
    pages = []

    class SlowBucket(MemoryBucket):
        async def delete_many(self, keys):
            pages.append(keys)
            await asyncio.sleep(15)
            await super().delete_many(keys)

    async def scenario():
        owner = Process(SlowBucket(), 1)
        await owner.start()
        lsns = await appended(owner, A, B)
        await asyncio.sleep(1)
        owner.trim(lsns[-1])
        await asyncio.sleep(60)
        assert pages == [[wal_segment_key(NODE, 1, 0)]]

    run_virtual(scenario())
