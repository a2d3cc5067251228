"""Tests backups and pruning on fake buckets: with seeded faults, kills, concurrent runs and locked objects."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from random import Random

import pytest
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.steps import finish
from automq_broker.metadata import commands
from automq_broker.metadata.serde.point import StoredPoint, decode_point, encode_point
from automq_broker.metadata.serde.snapshots import encode_snapshot
from automq_broker.objects.encoder import encode_object
from automq_broker.objects.keys import HEAD_KEY, data_key, point_key
from automq_broker.offline.backup import read_back
from automq_broker.offline.backup.copy import back_up
from automq_broker.offline.backup.prune import prune
from automq_broker.offline.bucket import DeadlineBucket
from automq_broker.ports import BucketUnavailable
from fakes.metadata.meta_world import MetaWorld
from fakes.storage.memory_bucket import Faults, MemoryBucket, MemoryStore
from fakes.storage.stored_objects import header, joined, slice_of
from fakes.storage.write_once_bucket import WriteOnceBucket
from fakes.virtual_time import run_virtual

DAY_MS = 86_400_000
FAULTS = Faults(
    unavailable=0.05, timeout_applied=0.05, timeout_lost=0.05, conflict_applied=0.05, corrupt_read=0.02,
    latency_s=(0.01, 0.5), slow=0.05, timeout_s=1,
)  # fmt: skip


class Source:
    """A cluster's metadata and bucket. Each point has two new objects, and the last object of the point before."""

    def __init__(self, points=0):
        self.world, self.bucket, self.keys = MetaWorld(), MemoryBucket(), {}
        self.world.start(1)
        self.stream = self.world.topic("orders").partitions[0].stream_id
        self.world.open(self.stream)
        for number in range(1, points + 1):
            self.advance()
            self.take(number)

    def advance(self):
        end = self.world.state.streams[self.stream].committed_end
        self.commit(self.upload(end))
        self.commit(self.upload(end + 10))
        self.world.do(commands.AdvanceStart(stream_id=self.stream, start_offset=max(0, end - 10), now_ms=1))

    def upload(self, start):
        row = self.world.new_object(1, (self.stream, start, start + 10))
        encoded = encode_object(header(row.object_id), [slice_of(self.stream, start, [(10, 1000, 1)])])
        self.bucket.store.plant(data_key(row.object_id), joined(encoded))
        return replace(row, size=encoded.size, crc=encoded.crc)

    def commit(self, row):
        self.world.do(commands.CommitObject(node_id=1, broker_epoch=self.world.epochs[1], object=row))
        self.world.do(commands.RetireBlock(first=row.object_id))

    def take(self, number, created_ms=None, cluster_id="one"):
        snapshot = list(encode_snapshot(self.world.state))
        point = StoredPoint(cluster_id=cluster_id, number=number, created_ms=created_ms or number, snapshot=snapshot)
        self.keys[number] = point_key(number, point.created_ms)
        self.bucket.store.plant(self.keys[number], b"".join(finish(encode_point(point))))

    async def run(self, target, number, keep=None, **options):
        source, target = (DeadlineBucket(each, Random(0), 60) for each in (self.bucket, target))
        backup = await back_up(source, target, self.keys[number], keep=keep, **{"now_ms": 0} | options)
        return backup if keep is None else (await prune(target, keep, number)).after(backup.pruning)

    def back_up(self, target, *numbers, **options):
        return [run_virtual(self.run(target, number, **options)) for number in numbers][-1]

    def whole_backups(self, store, floor=0):
        """Return the numbers of the target's backups from `floor` on, after checking all their objects."""
        points = [decode_point(store.data(key)) for key in store.keys("points/")]
        points = [point for point in points if point.number >= floor]
        for key in {data_key(number) for point in points for number in point.state().objects}:
            assert store.data(key) == self.bucket.store.data(key)
        return [point.number for point in points]


def flip(store, key, position=0):
    data = bytearray(store.data(key))
    data[position] ^= 1
    store.plant(key, bytes(data))


def test_later_backup_copies_only_new_objects_and_pruning_leaves_foreign_keys():
    source, target = Source(3), MemoryBucket()
    assert source.back_up(target, 1).copied_objects == 2
    foreign = ["data/00/notes", "data/ff/00000000000000000001", "points/readme", "backup/floor/9", "other"]
    for key in foreign:
        target.store.plant(key, b"x")
    second = source.back_up(target, 2)
    assert (second.objects, second.copied_objects) == (3, 2)
    assert source.back_up(target, 2).copied_objects == 0
    pruning = source.back_up(target, 3, keep=1)
    assert (pruning.pruned, pruning.deleted_objects) == ((1, 2), 5)
    assert all(target.store.objects.pop(key) for key in foreign)
    assert source.whole_backups(target.store) == [3]
    assert len(target.store.keys("data/")) == 3
    with pytest.raises(Refused, match="too old"):
        source.back_up(target, 2)


@pytest.mark.parametrize("seed", range(20))
def test_runs_that_overlap_or_are_killed_never_harm_a_kept_backup(seed):
    rng, source, store = Random(seed), Source(8), MemoryStore()
    source.bucket.faults = FAULTS

    def floor():
        return max((int(key[-20:]) for key in store.keys("backup/floor/")), default=0)

    async def run(number):
        await asyncio.sleep(3 * number + rng.uniform(0, 15))
        target = MemoryBucket(store, faults=FAULTS, seed=rng.random())
        with suppress(TimeoutError, Refused):
            await asyncio.wait_for(source.run(target, number, keep=rng.choice([1, 2])), rng.uniform(0, 60))

    async def scenario():
        runs = asyncio.gather(*map(run, [*range(1, 8)] * 2))
        before = None
        while not runs.done():
            await asyncio.sleep(0.01)
            if before != store.keys():
                before = store.keys()
                assert source.whole_backups(store, floor()) or not floor()
        await runs
        await source.run(MemoryBucket(store), 7)
        await source.run(MemoryBucket(store), 8, keep=1)

    run_virtual(scenario())
    assert source.whole_backups(store) == [8]
    assert len(store.keys("data/")) == 3


def test_pruning_spares_what_a_running_backup_has_copied_under_an_old_lease():
    source, target = Source(1), MemoryBucket()
    late = source.upload(20)
    source.take(2)
    source.commit(late)
    source.take(3)
    source.back_up(target, 1, 3)
    del target.store.objects[source.keys[3]]
    assert source.back_up(target, 2, keep=1).pruned == (1,)
    assert data_key(late.object_id) in target.store.objects


def test_locked_backup_stays_whole_until_a_later_run_can_delete_it():
    source, target = Source(4), WriteOnceBucket()
    target.is_locked = lambda key: key == source.keys[2]
    source.back_up(target, 1, 2)
    pruning = source.back_up(target, 3, keep=1)
    assert (pruning.pruned, pruning.locked_objects) == ((1,), 1)
    assert source.whole_backups(target.store) == [2, 3]
    target.is_locked = lambda key: key.startswith("data/")
    assert source.back_up(target, 3, keep=1).locked_objects == 2
    target.is_locked = lambda _: False
    source.back_up(target, 4, keep=1)
    assert source.whole_backups(target.store) == [4]
    assert len(target.store.keys("data/")) == 3


def test_expired_point_makes_no_backup():
    source, target = Source(1), MemoryBucket()
    with pytest.raises(Refused, match="expired or was deleted during the copy"):
        source.back_up(target, 1, total=lambda _: source.bucket.store.objects.clear())
    assert target.store.keys() == [HEAD_KEY]


@pytest.mark.parametrize("kind", ["flipped", "missing", "unreadable"])
def test_damage_in_the_source_costs_only_its_records_and_a_later_run_repairs_the_backup(kind):
    source, target = Source(1), MemoryBucket()
    first, second = source.bucket.store.keys("data/")
    intact = source.bucket.store.data(first)
    flip(source.bucket.store, first)
    if kind == "missing":
        del source.bucket.store.objects[first]
    if kind == "unreadable":
        source.bucket.faults = Faults(withheld=frozenset({first}), withheld_as=BucketUnavailable)
    backup = source.back_up(target, 1)
    assert (list(backup.damaged), list(map(str, backup.losses))) == ([first], ["orders-0 offsets 0..9"])
    assert (target.store.keys("data/"), target.store.keys("points/")) == ([second], [source.keys[1]])
    source.bucket.faults = Faults()
    source.bucket.store.plant(first, intact)
    source.advance()
    source.take(2)
    assert source.back_up(target, 2).damaged == {}
    assert (source.whole_backups(target.store), target.store.keys("backup/damaged/")) == ([1, 2], [])


def test_the_last_intact_backup_is_kept_until_a_newer_one_is_intact():
    source, target = Source(1), MemoryBucket()
    source.back_up(target, 1)
    for number in (2, 3, 4):
        source.advance()
        source.take(number)
        flip(source.bucket.store, data_key(max(source.world.state.objects)))
        assert source.back_up(target, number, keep=1).last_intact == 1
        assert target.store.keys("points/") == [source.keys[1], source.keys[number]]
        assert source.whole_backups(without(target.store, source.keys[number])) == [1]
    for _ in range(2):
        source.advance()
    source.take(5)
    assert source.back_up(target, 5, keep=1).pruned == (1, 4)
    assert len(target.store.keys("data/")) == 3
    assert target.store.keys("backup/points/") == [f"backup/{source.keys[5]}"]


def without(store, key):
    return MemoryStore({name: each for name, each in store.objects.items() if name != key})


def test_damage_that_cannot_be_repaired_is_reported_for_each_backup_that_has_it():
    source, target = Source(3), MemoryBucket()
    source.back_up(target, 1, 2)
    only_in_first, *_, in_second_and_third = target.store.keys("data/")
    for key in (only_in_first, in_second_and_third):
        flip(target.store, key)
        del source.bucket.store.objects[key]
    backup = source.back_up(target, 3)
    assert (backup.damaged_backups, list(map(str, backup.losses))) == ((1, 2), ["orders-0 offsets 30..39"])
    again = source.back_up(target, 3)
    assert (again.damaged_backups, again.losses) == ((), backup.losses)


@pytest.mark.parametrize("days", [[1] * 7, [0.25] * 28, [1, 5, 1], [30], [-1], [3, 3, 3]])
def test_every_object_is_read_back_and_repaired_within_a_week_on_any_schedule(days, monkeypatch):
    monkeypatch.setattr(read_back, "_BYTES_MIN", 0)  # as for a large target
    source, target, now_ms = Source(10), MemoryBucket(), 100 * DAY_MS
    source.back_up(target, *range(1, 11), now_ms=now_ms)
    for key in target.store.keys("data/"):
        flip(target.store, key)
    for each in days:
        now_ms += int(each * DAY_MS)
        backup = source.back_up(target, 10, now_ms=now_ms)
        assert not 0 < each <= 1 or backup.repaired_objects <= 5
    assert source.whole_backups(target.store) == [*range(1, 11)]


def test_a_target_without_second_copies_and_progress_is_read_back_whole(monkeypatch):
    monkeypatch.setattr(read_back, "_BYTES_MIN", 0)
    source, target = Source(3), MemoryBucket()
    source.back_up(target, 1, 2)
    for key in target.store.keys("backup/"):
        del target.store.objects[key]
    for key in target.store.keys("data/"):
        flip(target.store, key)
    assert source.back_up(target, 3).repaired_objects == 4
    assert source.whole_backups(target.store) == [1, 2, 3]
    assert len(target.store.keys("backup/points/")) == 3


def test_a_point_is_repaired_from_its_other_copy_and_one_without_any_is_reported_and_pruned():
    source, target = Source(4), MemoryBucket()
    source.back_up(target, 1, 2, 3)
    for number in (1, 2, 3):
        del source.bucket.store.objects[source.keys[number]]
    flip(target.store, source.keys[3], -1)
    del target.store.objects[source.keys[1]]
    for key in (source.keys[2], f"backup/{source.keys[2]}"):
        flip(target.store, key, -1)
    assert source.back_up(target, 4).damaged_backups == (2,)
    assert source.whole_backups(without(target.store, source.keys[2])) == [1, 3, 4]
    assert source.back_up(target, 4, keep=3).pruned == (1, 2)
    assert source.whole_backups(target.store) == [3, 4]


@pytest.mark.parametrize("room", [0, 100])
def test_a_full_target_is_pruned_and_then_takes_the_backup(room):
    source, target = Source(5), MemoryBucket()
    source.back_up(target, 1, 2, 3, 4)
    target.faults = Faults(quota_bytes=target.store.size_bytes() + room)
    with pytest.raises(Refused, match="QuotaExceeded"):
        source.back_up(target, 5, keep=4)
    assert source.whole_backups(target.store) == [1, 2, 3, 4]
    assert source.back_up(target, 5, keep=1).pruned == (1, 2, 3, 4)
    assert source.whole_backups(target.store) == [5]


@pytest.mark.parametrize(
    ("key", "message"),
    [(HEAD_KEY, "prefix of a cluster"), ("data/00/1", "not a backup target"), ("wal/1", "not a backup")],
)
def test_prefix_of_a_cluster_is_refused(key, message):
    target = MemoryBucket()
    target.store.plant(key, b"AMQHEAD 1")
    with pytest.raises(Refused, match=message):
        Source(1).back_up(target, 1)
    assert target.store.keys() == [key]


@pytest.mark.parametrize(
    ("point", "message"),
    [((3, 3, "two"), "belongs to cluster one"), ((1, 50), "Use a new target"), ((2, 50), "Use a new target")],
)
def test_point_of_another_cluster_or_history_is_refused(point, message):
    source, target = Source(2), MemoryBucket()
    source.back_up(target, 2)
    before = target.store.keys()
    source.take(*point)
    with pytest.raises(Refused, match=message):
        source.back_up(target, point[0])
    assert target.store.keys() == before


def test_a_run_does_not_prune_the_older_point_that_it_has_just_copied():
    source, target = Source(3), MemoryBucket()
    source.back_up(target, 1, 3)
    assert source.back_up(target, 2, keep=1).pruned == (1,)
    assert source.whole_backups(target.store) == [2, 3]
