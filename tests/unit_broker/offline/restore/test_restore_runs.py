"""A restore survives faults, kills and repeats, refuses mistakes, and leaves a bucket that verify and rescue accept."""

import asyncio
import uuid
from contextlib import suppress
from random import Random

import pytest
from automq_broker.kernel.errors import Refused
from automq_broker.metadata import keyspaces, restored
from automq_broker.metadata.rows import ResourceType
from automq_broker.objects.keys import DATA_PREFIX, HEAD_KEY, RESTORE_KEY, point_key
from automq_broker.offline.rebuild import carry_out
from automq_broker.offline.rebuild_planner import plan_rescue
from automq_broker.offline.survey import survey
from automq_broker.offline.verify import ProgressCallbacks, verify
from fakes.engine.engine_world import CrashableBucket, Fate
from fakes.metadata.cluster_world import ClusterWorld
from fakes.storage.memory_bucket import Faults, MemoryBucket, MemoryStore
from fakes.virtual_time import LoopClock, run_virtual
from unit_broker.offline.restore.restore_support import (
    POINT_KEY,
    POINT_MS,
    backup,
    contents,
    offline,
    point_in,
    point_of,
    restoring,
    state_of,
)

FAULTS = Faults(
    unavailable=0.1, timeout_applied=0.1, timeout_lost=0.1, conflict=0.1, conflict_applied=0.1, corrupt_read=0.05
)
SELECTIONS = [(), ("orders",)]


async def assert_verifies(store):
    silent = ProgressCallbacks(total=lambda _: None, advance=lambda _: None)
    report = await verify(offline(store), Random(0), now_ms=LoopClock().now_ms(), is_deep=True, watching=silent)
    assert report.findings == ()
    assert report.objects


async def killed_at(effect, source, target, *, applied=False, **request):
    """Run a restore until it dies at a write, and return whether it did."""
    bucket = CrashableBucket(target)
    bucket.fate = Fate(dies_at=effect, applied=applied)
    with suppress(TimeoutError):
        await asyncio.wait_for(restoring(source, bucket, **request), 3600)
    return bucket.fate.is_dead


def ends(state):
    return {stream_id: stream.committed_end for stream_id, stream in state.streams.items()}


def test_the_new_cluster_has_the_sources_topics_and_users_but_none_of_its_brokers():
    source, target = backup(), MemoryStore()
    result = run_virtual(restoring(source, target))
    old, new = point_in(source), run_virtual(state_of(target))
    assert new.cluster_id == result.origin.cluster_id != old.cluster_id == result.origin.source_cluster_id
    assert (dict(new.topic_ids), dict(new.trash)) == (dict(old.topic_ids), dict(old.trash))
    assert [each.configs for each in new.topics()] == [each.configs for each in old.topics()]
    assert keyspaces.SCRAM_CREDENTIALS.read(new) == {"alice": "verifier"}
    assert new.configs(ResourceType.BROKER, "") == {"log.retention.ms": "5"}
    assert (len(new.nodes), new.is_cordoned(1), len(keyspaces.ERASED_UNTIL.read(new))) == (0, False, 0)
    assert not keyspaces.FAILOVERS.read(new)
    assert set(restored.holds(new)) == {"retention", "links", "tables"}
    assert new.next_producer_id > result.origin.restored_ms * 1000
    assert min(each.epoch for each in new.streams.values()) > 100_000


@pytest.mark.parametrize("topics", SELECTIONS)
@pytest.mark.parametrize("seed", range(8))
def test_faults_in_both_buckets_change_nothing_and_the_source_is_only_read(seed, topics):
    source, target, expected = backup(), MemoryStore(), MemoryStore()
    reader = MemoryBucket(source, faults=FAULTS, seed=seed)
    run_virtual(restoring(reader, MemoryBucket(target, faults=FAULTS, seed=seed), topics=topics))
    run_virtual(restoring(source, expected, topics=topics))
    assert set(reader.requests) <= {"get", "head", "list"}
    assert target.keys() == expected.keys()
    assert ends(run_virtual(state_of(target))) == ends(run_virtual(state_of(expected)))
    run_virtual(assert_verifies(target))


@pytest.mark.parametrize("topics", SELECTIONS)
@pytest.mark.parametrize("applied", [False, True])
def test_after_a_kill_at_any_write_brokers_refuse_the_prefix_and_the_same_point_is_resumed(applied, topics):
    async def scenario(source, effect):
        world = ClusterWorld()
        if not await killed_at(effect, source, world.store, applied=applied, topics=topics):
            return False
        if world.store.keys() and HEAD_KEY not in world.store.objects:
            with pytest.raises(Refused, match="unfinished restore"):
                await world.started(0)
            with pytest.raises(Refused, match="unfinished restore"):
                await survey(offline(world.store), Random(0), use_metadata=True, cluster_id=None, advance=print)
            source.plant(point_key(5, POINT_MS + 1), point_of(point_in(source), 5, POINT_MS + 1))
        assert (await restoring(source, world.store, seed=2, topics=topics)).origin.point == 4
        assert RESTORE_KEY not in world.store.objects
        await assert_verifies(world.store)
        return True

    effect = 1
    while run_virtual(scenario(backup(), effect)):
        effect += 1
    assert effect > 7


@pytest.mark.parametrize("seed", range(5))
def test_two_runs_at_once_create_one_cluster(seed):
    source, target = backup(), MemoryStore()

    async def scenario():
        buckets = [MemoryBucket(target, faults=Faults(latency_s=(0.01, 0.5)), seed=2 * seed + n) for n in (0, 1)]
        first, second = await asyncio.gather(*(restoring(source, each, seed=n) for n, each in enumerate(buckets)))
        assert first.origin == second.origin
        await assert_verifies(target)

    run_virtual(scenario())


def test_a_repeat_changes_nothing_while_brokers_run_and_the_source_is_gone():
    source = backup()

    async def scenario():
        world = ClusterWorld()
        first = await restoring(source, world.store)
        await world.joined(8)
        bucket = MemoryBucket(world.store)
        again = await restoring(MemoryStore(), bucket, seed=2, point=4)
        assert (again.is_repeat, again.origin) == (True, first.origin)
        assert set(bucket.requests) <= {"get", "head", "list"}

    run_virtual(scenario())


@pytest.mark.parametrize("is_finished", [False, True])
@pytest.mark.parametrize("other", [{"point": 3}, {"topics": ("orders",)}, {"source": "s3://other"}])
def test_another_request_is_refused_in_a_used_prefix(other, is_finished):
    source, target = backup(), MemoryStore()
    assert run_virtual(killed_at(0 if is_finished else 3, source, target)) != is_finished
    before = contents(target)
    with pytest.raises(Refused, match="point 4 in s3://backups"):
        run_virtual(restoring(source, target, **other))
    assert contents(target) == before


@pytest.mark.parametrize(
    ("request_", "key", "message"),
    [
        ({}, "notes.txt", "not empty: it has the object notes.txt"),
        ({}, f"{DATA_PREFIX}10/1", "not empty"),
        ({"point": 9}, "selftest/left", "no restore point 9; its latest are 4"),
        ({"topics": ("order",)}, "selftest/left", "no topic 'order'"),
    ],
)
def test_a_mistake_is_refused_before_anything_is_written(request_, key, message):
    source, target = backup(), MemoryStore()
    target.plant(key, b"")
    with pytest.raises(Refused, match=message):
        run_virtual(restoring(source, target, **request_))
    assert target.keys() == [key]


def test_the_source_itself_is_refused_as_the_new_prefix():
    source = backup()
    before = contents(source)
    with pytest.raises(Refused, match="holds backups"):
        run_virtual(restoring(source, source))
    assert contents(source) == before


def test_a_plan_that_outlived_its_restore_does_not_replace_a_lost_head():
    source, target = backup(), MemoryStore()
    run_virtual(killed_at(2, source, target))
    target.plant("meta/delta/00000000000000000009-a", b"")
    with pytest.raises(Refused, match="not empty"):
        run_virtual(restoring(source, target))


@pytest.mark.parametrize("topics", SELECTIONS)
@pytest.mark.parametrize("is_missing", [True, False])
def test_a_missing_or_damaged_object_fails_the_restore_until_it_is_back(is_missing, topics):
    source, target = backup(), MemoryStore()
    key = next(key for key, data in contents(source).items() if b"orders 1" in data)
    intact = source.objects.pop(key).data
    if not is_missing:
        source.plant(key, intact.replace(b"orders 1", b"orders 2"))
    with pytest.raises(Refused, match=r"damaged or missing objects, with orders-0 offsets 1\.\.1"):
        run_virtual(restoring(source, target, topics=topics))
    assert HEAD_KEY not in target.objects
    source.plant(key, intact)
    run_virtual(restoring(source, target, topics=topics))
    run_virtual(assert_verifies(target))


def test_a_damaged_point_is_refused():
    source, target = backup(), MemoryStore()
    source.plant(POINT_KEY, source.data(POINT_KEY)[:-1])
    with pytest.raises(Refused, match="is damaged"):
        run_virtual(restoring(source, target))
    assert target.keys() == []


def test_selected_topics_come_without_a_byte_of_the_other_topics_records():
    source, target = backup(), MemoryStore()
    assert any(b"orders 0" in data and b"secrets 0" in data for data in contents(source).values())
    run_virtual(restoring(source, target, topics=("orders", "trashed")))
    state = run_virtual(state_of(target))
    assert sorted(state.topic_ids) == ["__consumer_offsets", "__transaction_state", "orders"]
    assert list(state.trash_ids) == ["trashed"]
    assert not any(b"secrets" in data for data in contents(target).values())


@pytest.mark.parametrize("topics", SELECTIONS)
@pytest.mark.parametrize("lost", ["meta/head", "meta/"])
def test_a_rescue_rebuilds_the_restored_cluster(lost, topics):
    source, target = backup(), MemoryStore()

    async def scenario():
        await restoring(source, target, topics=topics)
        before, bucket, now_ms = await state_of(target), offline(target), LoopClock().now_ms()
        await bucket.delete_many(target.keys(lost))
        seen = await survey(bucket, Random(0), use_metadata=True, cluster_id=None, advance=lambda _: None)
        ids = iter(uuid.uuid4, None)
        plan = plan_rescue(seen, cluster_id=None, wal_tails=(), node_id=1, partitions_of={}, new_ids=ids, now_ms=now_ms)
        _, after = await carry_out(bucket, plan, seen.head, rng=Random(0), now_ms=now_ms)
        assert after.cluster_id == before.cluster_id
        for stream_id, end in ends(before).items():
            if end:
                assert after.streams[stream_id].committed_end == end
                assert after.streams[stream_id].epoch > before.streams[stream_id].epoch

    run_virtual(scenario())


def test_the_newest_point_is_the_one_with_the_highest_number_even_if_a_clock_was_ahead():
    source = backup()
    source.plant(point_key(5, POINT_MS - 1), point_of(point_in(source), 5, POINT_MS - 1))
    assert run_virtual(restoring(source, MemoryStore())).origin.point == 5
