"""A damaged object costs only the offsets that the restore names, and consumers read across them."""

import asyncio
import uuid
from functools import cache
from random import Random

import pytest
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.kernel.errors import Refused
from automq_broker.metadata.commands import CreateTopic
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.metadata.serde.head import build_backup_marker
from automq_broker.metadata.tables import Stream
from automq_broker.objects.keys import DATA_PREFIX, HEAD_KEY, data_key
from automq_broker.offline.damage import Loss
from automq_broker.offline.restore.run import DamagedPoint
from automq_broker.offline.verify import ProgressCallbacks, verify
from fakes.engine.moves_world import Cluster, in_cluster, one_batch
from fakes.engine.transactions import marker, transactional
from fakes.storage.memory_bucket import MemoryStore
from fakes.virtual_time import run_virtual
from unit_broker.engine.txn_index.transactions_support import committed
from unit_broker.offline.restore.restore_support import (
    POINT_KEY,
    backup,
    contents,
    in_restored_cluster,
    offline,
    point_in,
    point_of,
    restoring,
)

SILENT = ProgressCallbacks(total=lambda _: None, advance=lambda _: None)


def verified(store):
    return run_virtual(verify(offline(store), Random(0), now_ms=0, is_deep=True, watching=SILENT))


def flip(store, key, position):
    data = bytearray(store.data(key))
    data[position] ^= 1
    store.plant(key, bytes(data))


def damage(store, topic, index, place):
    """Flip a bit in the records or the checkpoint of a topic's range."""
    point = point_in(store)
    span = point.streams[point.topic(topic).partitions[0].stream_id].row().ranges[index]
    flip(store, data_key(span.object_id), span.position if place == "records" else span.checkpoint_position)


async def serving(cluster):
    node = await cluster.start(8)
    await node.serves([each for each, stream in cluster.control.state.streams.items() if not stream.is_settled])
    return node


@cache
def history(seed):
    """Return a backup of overlapping transactions in many objects, and the offsets of the committed records."""

    async def write(cluster):
        rng, node = Random(seed), await cluster.start(1)
        for number, name in enumerate((TRANSACTIONS_TOPIC, "t"), 1):
            await cluster.control.submit(CreateTopic(name=name, topic_id=uuid.UUID(int=number), partitions=1))
        await node.serves(list(cluster.control.state.streams))
        partition = node.running.engine.partition("t", 0)
        kept, opened, sequences = set(), {}, [0] * 4
        for offset in range(80):
            producer, value = rng.randrange(4), b"%d" % offset
            if producer == 0:
                await partition.append(one_batch(value))
                kept.add(offset)
            elif producer in opened and rng.random() < 0.4:
                is_commit, offsets = rng.random() < 0.5, opened.pop(producer)
                await partition.append(marker(producer, 0, is_commit=is_commit))
                kept.update(offsets if is_commit else ())
            else:
                await partition.append(transactional(producer, 0, sequences[producer], value))
                sequences[producer] += 1
                opened.setdefault(producer, []).append(offset)
            if rng.random() < 0.25 or offset == 79:
                await node.running.engine.uploader.upload_all()
        state = cluster.control.state
        objects = {key: cluster.store.data(key) for key in cluster.store.keys(DATA_PREFIX)}
        return objects | {POINT_KEY: point_of(state), HEAD_KEY: build_backup_marker(state.cluster_id)}, kept

    return run_virtual(in_cluster(write))


@pytest.mark.parametrize("seed", range(30))
def test_no_aborted_record_is_delivered_and_every_committed_one_is_unless_it_is_named(seed):
    rng, source, cluster = Random(seed), MemoryStore(), Cluster()
    objects, kept = history(seed % 5)
    for key, data in objects.items():
        source.plant(key, data)
    for key in rng.sample(source.keys(DATA_PREFIX), rng.randint(1, 6)):
        if rng.random() < 0.5:
            del source.objects[key]
        else:
            flip(source, key, rng.choice([0, rng.randrange(len(objects[key]))]))

    async def scenario():
        losses = (await restoring(source, cluster.store, accepts_loss=True)).losses
        named = {offset for each in losses for offset in range(each.first_offset, each.last_offset + 1)}
        async with cluster.running():
            engine = (await serving(cluster)).running.engine
            partition = engine.partition("t", 0)
            await engine.producers.load(partition)
            assert partition.log.last_stable_offset == partition.log.high_watermark
            for size in (100, 1 << 20):
                assert kept - named <= set(map(int, await committed(engine, partition, 0, size))) <= kept

    run_virtual(scenario())
    assert verified(cluster.store).is_clean


@pytest.mark.parametrize("place", ["records", "checkpoint"])
@pytest.mark.parametrize("topics", [(), ("orders", "secrets")])
def test_damage_needs_the_flag_and_spares_other_topics_in_the_same_object(place, topics):
    source, cluster = backup(), Cluster()
    damage(source, "secrets", 0, place)
    lost = (Loss(topic="secrets", partition=0, first_offset=0, last_offset=0),)

    async def scenario():
        for _ in range(2):
            with pytest.raises(DamagedPoint, match=r"secrets-0 offsets 0\.\.0") as refused:
                await restoring(source, cluster.store, topics=topics)
            assert (refused.value.losses, HEAD_KEY in cluster.store.objects) == (lost, False)
        assert (await restoring(source, cluster.store, topics=topics, accepts_loss=True)).losses == lost
        async with cluster.running():
            node = await serving(cluster)
            assert await node.read_back("secrets", 0) == [b"secrets 1"]
            assert (await node.read_back("orders", 0))[:2] == [b"orders 0", b"orders 1"]

    run_virtual(scenario())
    assert verified(cluster.store).findings == ()


def test_an_interrupted_restore_with_loss_is_resumed():
    source, target = backup(), MemoryStore()
    damage(source, "secrets", 0, "records")
    first = run_virtual(restoring(source, target, accepts_loss=True))
    again = MemoryStore()
    with pytest.raises(DamagedPoint):
        run_virtual(restoring(source, again))
    for key in target.keys(DATA_PREFIX):
        again.plant(key, target.data(key))
    assert run_virtual(restoring(source, again, accepts_loss=True)).losses == first.losses
    assert contents(again).keys() == contents(target).keys()


@pytest.mark.parametrize("topic", ["secrets", TRANSACTIONS_TOPIC])
def test_damage_that_the_selected_topics_do_not_need_takes_no_flag(topic):
    source, target = backup(), MemoryStore()
    damage(source, topic, 0, "records")
    assert run_virtual(restoring(source, target, topics=("orders",))).losses == ()
    assert verified(target).findings == ()


def test_lost_group_offsets_are_named_and_their_coordinator_loads():
    source = backup()
    damage(source, GROUPS_TOPIC, 0, "records")
    with pytest.raises(DamagedPoint, match=GROUPS_TOPIC):
        run_virtual(restoring(source, MemoryStore(), topics=("orders",)))

    async def scenario(cluster):
        node = await serving(cluster)
        while not node.groups.is_ready(GROUPS_TOPIC, 0):
            await asyncio.sleep(0.01)

    in_restored_cluster(scenario, source, topics=("orders",), accepts_loss=True)


def test_a_point_that_is_pruned_during_the_restore_is_not_taken_for_damage():
    class Pruned(dict):
        def get(self, key, default=None):
            if key.startswith(DATA_PREFIX):
                self.clear()
            return super().get(key, default)

    source = backup()
    source.objects = Pruned(source.objects)
    with pytest.raises(Refused, match="has expired, or was deleted or pruned"):
        run_virtual(restoring(source, MemoryStore(), accepts_loss=True))


@pytest.mark.parametrize("is_missing", [False, True])
def test_the_second_copy_replaces_a_damaged_point_and_the_marker_is_not_needed(is_missing):
    source = backup()
    source.plant(f"backup/{POINT_KEY}", source.data(POINT_KEY))
    flip(source, POINT_KEY, -1)
    flip(source, HEAD_KEY, 0)
    if is_missing:
        del source.objects[POINT_KEY]
    assert run_virtual(restoring(source, MemoryStore())).origin.point == 4


def test_verify_reads_a_target_and_names_the_offsets_of_each_backup():
    source = backup()
    report = verified(source)
    assert (report.findings, report.points, report.objects) == ((), 1, len(source.keys(DATA_PREFIX)))
    damage(source, "secrets", 1, "records")
    report = verified(source)
    assert not report.is_clean
    assert Loss(topic="secrets", partition=0, first_offset=1, last_offset=1) in report.losses[4]
    flip(source, POINT_KEY, -1)
    assert [each.subject for each in verified(source).findings] == [POINT_KEY]


def test_verify_walks_the_ranges_equally_often_however_many_objects_are_damaged(monkeypatch):
    source, target, walks = MemoryStore(), MemoryStore(), []
    for key, data in history(0)[0].items():
        source.plant(key, data)
    run_virtual(restoring(source, target))
    row = Stream.row
    monkeypatch.setattr(Stream, "row", lambda stream: walks.append(stream) or row(stream))
    counts = []
    for keys in (target.keys(DATA_PREFIX)[:1], target.keys(DATA_PREFIX)[1:]):
        for key in keys:
            flip(target, key, 0)
        walks.clear()
        losses = verified(target).losses[None]
        counts.append(len(walks))
    assert counts[0] == counts[1]
    assert [(each.topic, each.first_offset) for each in losses] == [("t", 0)]
