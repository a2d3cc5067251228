"""Tests compaction around a transaction that is missing from the checkpoints and whose marker is in another plan.

Compaction must continue, and the aborted records must stay hidden.
"""

import asyncio
import dataclasses
import uuid

import pytest
from automq_broker.metadata.commands import CreateTopic
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.wire.records import Record, encode_batch
from fakes.engine import moves_world
from fakes.engine.engine_world import World
from fakes.engine.moves_world import Cluster, in_cluster, one_batch
from fakes.engine.transactions import NOW, marker
from fakes.metadata.earlier_controller import refuse_openings_of_adopters
from fakes.virtual_time import run_virtual
from unit_broker.engine.cleaner.cleaner_support import TOPICS, opened
from unit_broker.engine.txn_index.marker_scan_support import (
    CONFIG,
    NEW,
    OLD,
    adopted,
    forgotten,
    joined,
    keyed,
    left_open,
    newest_object_away,
    plain,
    stored,
    together,
)
from unit_broker.engine.txn_index.transactions_support import committed, started

ABORT = marker(1, 0, is_commit=False)


@pytest.fixture(autouse=True)
def clusters_compact(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(moves_world, "TOPICS", TOPICS)


@pytest.fixture(params=["present", "earlier"])
def any_controller(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "earlier":
        refuse_openings_of_adopters(monkeypatch)


async def forgotten_beside_a_neighbour(world: World, count: int, *, is_due: bool = True) -> None:
    """Put both sides of the writer-epoch boundary in objects that are shared with the compacted topic `neighbour`."""
    async with world.life(config=CONFIG) as life:
        some = await opened(life, count, delete_retention_ms="0", min_cleanable_dirty_ratio="0" if is_due else "1")
        (neighbour,) = await opened(life, name="neighbour")
        await life.control.submit(CreateTopic(name=TRANSACTIONS_TOPIC, topic_id=uuid.UUID(int=1), partitions=1))
        await together(life.running.engine, dict.fromkeys(some, keyed(0, b"aborted")) | {neighbour: plain(OLD)})
    async with world.life(config=CONFIG) as life:
        some = await opened(life, count) + await opened(life, name="neighbour")
        with newest_object_away(world.store, life.control.state, some[0].stream_id):
            await together(life.running.engine, dict.fromkeys(some, plain(NEW)))


@pytest.mark.sampled(0, ci=1)
@pytest.mark.parametrize("count", [1, 25])
@pytest.mark.parametrize("is_due", [False, True])
def test_restored_object_is_compacted_although_the_marker_is_elsewhere(count, is_due) -> None:
    async def scenario() -> None:
        world = World()
        await forgotten_beside_a_neighbour(world, count, is_due=is_due)
        async with world.life(config=CONFIG) as life:
            for each in await opened(life, count):
                await stored(life.running.engine, each, ABORT, keyed(0, b"kept"), marker(1, 0, is_commit=True))
        wanted = [NEW, b"kept"]
        for number in range(3):  # until the marker is cleaned away too
            async with world.life(config=CONFIG) as life:
                some, (neighbour,) = await opened(life, count), await opened(life, name="neighbour")
                engine = life.running.engine
                assert await engine.cleaner.run_once() == count * is_due + (number == 0)
                assert await committed(engine, neighbour, 0, 1) == [NEW]
                for each in some:
                    assert await committed(engine, each, 0, 1) == await committed(engine, each, 0, 1 << 20) == wanted
                await engine.compactor.compact()
                assert not engine.compactor.unreadable(life.control.state.objects)
                await together(engine, dict.fromkeys(some, plain(OLD, b"%d" % number)))
                wanted.append(OLD)
                await asyncio.sleep(1)

    run_virtual(scenario())


@pytest.mark.parametrize("is_commit", [False, True])
@pytest.mark.parametrize("is_lost", [False, True])
def test_a_marker_that_is_lost_or_still_to_come_holds_up_no_neighbour(is_commit: bool, is_lost: bool) -> None:
    async def scenario() -> None:
        world, end = World(), marker(1, 0, is_commit=is_commit)
        await forgotten_beside_a_neighbour(world, 1)
        async with world.life(config=CONFIG) as life:
            (partition,), (neighbour,) = await opened(life), await opened(life, name="neighbour")
            engine = life.running.engine
            if is_lost:
                await stored(engine, partition, end)
                with newest_object_away(world.store, life.control.state, partition.stream_id):
                    assert await engine.cleaner.run_once() == 1
            else:
                assert await engine.cleaner.run_once() == 1
                await stored(engine, partition, end)
            assert await committed(engine, neighbour, 0, 1) == [NEW]
            await asyncio.sleep(61)
            assert await engine.cleaner.run_once() == 1
            assert await committed(engine, partition, 0, 1) == [b"aborted"] * is_commit + [NEW]

    run_virtual(scenario())


def test_merge_that_an_epoch_boundary_leaves_empty_writes_nothing() -> None:
    async def scenario() -> None:
        world = World()
        await left_open(world)
        await forgotten(world, [one_batch(b"plain")], [ABORT])
        async with world.life(config=CONFIG) as life:
            partition, _ = await started(life)
            engine, before = life.running.engine, set(life.control.state.objects)
            await joined(engine, partition, slice(1, 3))
            assert set(life.control.state.objects) == before
            assert not engine.compactor.unreadable(before)

    run_virtual(scenario())


@pytest.mark.parametrize("is_marker_adopted", [False, True])
@pytest.mark.usefixtures("any_controller")
def test_object_that_was_missing_during_a_takeover_is_compacted(is_marker_adopted: bool) -> None:
    async def scenario(cluster: Cluster) -> None:
        in_wal = [plain(OLD)] + [ABORT] * is_marker_adopted
        engine = await adopted(cluster, [keyed(0, b"aborted")], in_wal, is_shared=True)
        partition, neighbour = (engine.partition("t", index) for index in range(2))
        for batch in [plain(NEW)] + [ABORT] * (not is_marker_adopted):
            await stored(engine, partition, batch)
        assert await engine.cleaner.run_once() == 2
        assert await committed(engine, partition, 0, 1) == await committed(engine, neighbour, 0, 1) == [NEW]

    run_virtual(in_cluster(scenario))


@pytest.mark.usefixtures("any_controller")
def test_pass_ending_before_a_transaction_unknown_to_a_takeover_keeps_it_hidden() -> None:
    async def scenario(cluster: Cluster) -> None:
        values = [b"%d" % number for number in range(3000)]
        many = [Record(timestamp=NOW, key=value, value=value) for value in values]
        lost = [encode_batch(many[:1] + many[:500]), encode_batch(many[500:]), keyed(0, b"aborted")]
        engine = await adopted(cluster, lost, [ABORT], is_shared=False)
        partition = engine.partition("t", 0)
        await joined(engine, partition, slice(1, 2))  # the pass will give both sides the same writer
        engine.cleaner.configure(dataclasses.replace(CONFIG.cleaning, map_bytes_max=1000))
        assert await engine.cleaner.run_once() == 1
        assert engine.cleaner.progress[partition.stream_id].compacted_to == 501
        assert await committed(engine, partition, 0, 1 << 20) == values

    run_virtual(in_cluster(scenario))


@pytest.mark.parametrize("is_restored", [False, True])
@pytest.mark.usefixtures("any_controller")
def test_writer_of_the_lost_object_does_not_hide_a_takeover_boundary(is_restored: bool) -> None:
    async def scenario(cluster: Cluster) -> None:
        node, survivor = await cluster.start(1, config=CONFIG), await cluster.start(2, config=CONFIG)
        await cluster.make_topic(TRANSACTIONS_TOPIC, 1, owner=1)
        streams = await cluster.make_topic("t", 2, owner=1)
        await node.serves(streams)
        partition, neighbour = (node.running.engine.partition("t", index) for index in range(2))
        engine = survivor.running.engine
        await stored(node.running.engine, partition, keyed(0, b"aborted"))
        await asyncio.sleep(1)
        await joined(engine, partition)
        await partition.append(ABORT)
        for value in OLD, NEW:
            await neighbour.append(plain(value))
        await node.die()
        adopter = cluster.node(1)
        with newest_object_away(cluster.store, cluster.control.state, partition.stream_id):
            await adopter.run(adopter.adopt(await cluster.take_over(1)))
            await adopter.die()
            await survivor.serves(streams)
            if not is_restored:
                await engine.cleaner.run_once()
        await asyncio.sleep(61)
        await engine.cleaner.run_once()
        assert await committed(engine, engine.partition("t", 0), 0, 1) == []
        assert await committed(engine, engine.partition("t", 1), 0, 1) == [NEW]

    run_virtual(in_cluster(scenario))


def test_range_before_a_takeover_boundary_is_not_rewritten_without_its_marker(monkeypatch) -> None:
    refuse_openings_of_adopters(monkeypatch)

    async def scenario(cluster: Cluster) -> None:
        engine = await adopted(cluster, [keyed(0, b"aborted")], [ABORT], is_shared=False)
        before = set(cluster.control.state.objects)
        await joined(engine, engine.partition("t", 0), slice(1))
        assert set(cluster.control.state.objects) == before

    run_virtual(in_cluster(scenario))


def test_bridge_over_a_takeover_boundary_is_bounded_in_bytes(monkeypatch) -> None:
    refuse_openings_of_adopters(monkeypatch)

    async def scenario(cluster: Cluster) -> None:
        engine = await adopted(cluster, [keyed(0, b"aborted")], [ABORT], is_shared=False)
        ranges = cluster.control.state.stream(engine.partition("t", 0).stream_id).ranges
        both, txn_boundaries = {each.object_id for each in ranges}, engine.compactor.reads.txn_boundaries()
        assert await txn_boundaries.bridges([ranges], both, ranges[0].length + 1) == both
        assert await txn_boundaries.bridges([ranges], both, ranges[0].length) == set()

    run_virtual(in_cluster(scenario))


def test_scan_overtaken_by_a_merge_skips_markers_before_the_boundary() -> None:
    async def scenario() -> None:
        world = World()
        await left_open(world)
        await forgotten(world, [ABORT])
        async with world.life() as life:  # its blocks are large enough for the whole log
            partition, _ = await started(life)
            span = life.control.state.stream(partition.stream_id).ranges[1]
            await joined(life.running.engine, partition)
            assert await life.running.engine.reader.aborted.forgotten.aborted(span, {1: 2}) == [(1, 2, 4)]

    run_virtual(scenario())
