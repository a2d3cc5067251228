"""A topic of a backup is imported into a running cluster of real engines."""

import asyncio
import contextlib
import logging
import uuid
from dataclasses import replace
from functools import partial
from random import Random
from types import SimpleNamespace

import pytest
from automq_broker.admin.import_calls import ImportCalls
from automq_broker.admin.trash_calls import TrashRefused
from automq_broker.contract.admin.imports import ROWS_MAX, AddToImportRequest, BeginImportRequest, ImportedObject
from automq_broker.contract.offset_gaps import GAP_OFFSETS
from automq_broker.contract.trash import HOLD_CONFIG, PROTECTION_CONFIG
from automq_broker.engine.txn_index.index import AbortedTransactions
from automq_broker.kernel.errors import ClientFault, Corrupt, NotMine, Refused
from automq_broker.log.transactions import Aborted
from automq_broker.metadata import durability, features, hidden, imports, keyspaces, offset_gaps
from automq_broker.metadata.commands import CreateTopic, DeleteTopic, RetireBlock
from automq_broker.metadata.default_replicas import default_min_insync
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.metadata.invariants import findings
from automq_broker.metadata.records import ConfigsChanged, StartAdvanced, object_added
from automq_broker.metadata.rows import (
    DEFAULT_MIN_INSYNC_CONFIG,
    REPLICATION_CONFIG,
    ResourceType,
    is_hidden_config,
    original_name,
)
from automq_broker.metadata.trash import PurgeTopic, RestoreTopic
from automq_broker.objects.encoder import decode_index
from automq_broker.objects.keys import DATA_PREFIX, HEAD_KEY, data_key
from automq_broker.offline.topic_import import source as sources
from automq_broker.offline.topic_import import writer
from automq_broker.offline.topic_import.run import Importer
from fakes.engine.engine_world import World
from fakes.engine.moves_world import in_cluster, one_batch
from fakes.metadata.import_calls import NoSettings, send_to
from fakes.metadata.meta_world import MetaWorld, object_of
from fakes.virtual_time import LoopClock, run_virtual
from unit_broker.offline.point_support import take_point
from unit_broker.offline.rescue.holes_support import rescued
from unit_broker.offline.restore.restore_support import (
    IDEMPOTENT,
    TRANSACTIONAL,
    backup,
    offline,
    point_in,
    state_of,
)

ORDERS = [b"orders 0", b"orders 1", b"uncommitted"]


class Killed(Exception):
    """Ends a run."""


@pytest.fixture(autouse=True)
def one_range_per_object(monkeypatch):
    monkeypatch.setattr(sources, "OBJECT_BYTES", 1)


def sender(cluster):
    return partial(send_to, ImportCalls(cluster.control, LoopClock(), NoSettings()))


async def importer_of(cluster, store, topic="orders", *, with_hidden=False, **options):
    source = await sources.open_source(offline(store), topic, None, with_hidden=with_hidden)
    defaults = {"bucket": offline(cluster.store), "send": sender(cluster), "name": "copy", "rng": Random(0)}
    return Importer(source=source, cluster=await state_of(cluster.store), **defaults | options)


async def imported(cluster, store, topic="orders", **options):
    await (await importer_of(cluster, store, topic, **options)).run()


async def killed_after(cluster, store, calls, **options):
    """Run an import that gets no answer to its call with this number."""
    send, sent = sender(cluster), []

    async def until_killed(request):
        answer = await send(request)
        sent.append(request)
        if len(sent) == calls:
            raise Killed
        return answer

    with pytest.raises(Killed):
        await imported(cluster, store, send=until_killed, **options)


async def served(node, name="copy"):
    state = node.link.state
    assert not findings(state)
    await node.serves([each.stream_id for each in state.topic(name).partitions])
    return node.running.engine.partition(name, 0)


async def check_orders(node, name="copy"):
    partition, engine = await served(node, name), node.running.engine
    assert (await node.read_back(name, 0))[:3] == ORDERS
    assert partition.log.last_stable_offset == partition.log.high_watermark == 4
    aborted = AbortedTransactions(store=engine.store, metadata=engine.metadata, cold=engine.cold)
    assert await aborted.among(partition, 0, 4) == [Aborted(TRANSACTIONAL, 2, 3)]
    return partition


def with_broker(work):
    async def scenario(cluster):
        await asyncio.wait_for(work(cluster, await cluster.start(1)), 600)

    run_virtual(in_cluster(scenario))


def orders_stream(store):
    state = point_in(store)
    return state.streams[state.topic("orders").partitions[0].stream_id]


@pytest.mark.parametrize("name", ["copy", "orders"])
def test_records_keep_their_offsets_without_the_sources_producers_users_and_open_transactions(name, caplog):
    store = backup()
    caplog.set_level(logging.INFO, "automq.audit")

    async def scenario(cluster, node):
        await imported(cluster, store, name=name)
        partition, state = await check_orders(node, name), cluster.control.state
        assert set(state.topic_ids) == {name, TRANSACTIONS_TOPIC}
        assert not keyspaces.SCRAM_CREDENTIALS.read(state)
        assert partition.stream_epoch > orders_stream(store).epoch
        assert state.streams[partition.stream_id].epochs()[0] == orders_stream(store).epochs()[0]
        same_id = one_batch(b"another producer", producer=IDEMPOTENT, sequence=0)
        assert (await partition.append(same_id)).base_offset == 4
        assert await (await importer_of(cluster, store, name=name)).check()

    with_broker(scenario)
    assert [each.message for each in caplog.records if each.name == "automq.audit"] == [
        "topic import started",
        "topic imported",
    ]


def test_the_topic_keeps_its_default_of_min_insync_replicas():
    safe = (REPLICATION_CONFIG, "3", DEFAULT_MIN_INSYNC_CONFIG, "2")
    store = backup(ConfigsChanged(resource_type=ResourceType.TOPIC, resource_name="secrets", upserts=safe, deletes=()))

    async def scenario(cluster, node):
        await imported(cluster, store, "secrets")
        assert default_min_insync(cluster.control.state.topic("copy").configs, None) == "2"

    with_broker(scenario)


def test_the_topic_keeps_its_configs_except_for_its_table_and_no_other_topic_is_copied():
    kept = (PROTECTION_CONFIG, "true", "automq.durability", "zonal", REPLICATION_CONFIG, "3")
    store = backup(ConfigsChanged(resource_type=ResourceType.TOPIC, resource_name="secrets", upserts=kept, deletes=()))

    async def scenario(cluster, node):
        await imported(cluster, store, "secrets", overrides={"segment.ms": "7"})
        await served(node)
        topic = cluster.control.state.topic("copy")
        assert {key: value for key, value in topic.configs.items() if not is_hidden_config(key)} == {
            PROTECTION_CONFIG: "true",
            "automq.durability": "zonal",
            "retention.ms": "1",
            "segment.ms": "7",
        }
        assert (topic.replication_factor, HOLD_CONFIG in topic.configs) == (3, True)
        for key in cluster.store.keys(DATA_PREFIX):
            assert b"orders" not in cluster.store.data(key)
        for row in cluster.control.state.objects.values():
            index = decode_index(cluster.store.data(data_key(row.object_id))[row.index_position :])
            assert index.header.cluster_id == cluster.control.state.cluster_id
            assert {(each.topic_id, each.stream_id) for each in index.slices} == {
                (topic.topic_id, topic.partitions[0].stream_id)
            }

    with_broker(scenario)


@pytest.mark.parametrize(("with_hidden", "visible", "start"), [(False, 2, 2), (True, 2, 1), (False, 3, 3)])
def test_the_copy_begins_at_the_visible_start_unless_hidden_records_are_wanted(with_hidden, visible, start):
    stream = orders_stream(backup())
    steps = hidden.keyspace_of(point_in(backup()).stored_topics[stream.topic_id])
    store = backup(
        StartAdvanced(stream_id=stream.stream_id, start_offset=1, since_ms=1),
        steps.record({stream.stream_id: (keyspaces.HidingStep(visible, 1, 2),)}),
    )

    async def scenario(cluster, node):
        await imported(cluster, store, with_hidden=with_hidden)
        log = (await served(node)).log
        assert (log.start_offset, log.high_watermark) == (start, 3 if start == 3 else 4)
        stored = b"".join(map(cluster.store.data, cluster.store.keys(DATA_PREFIX)))
        assert [value in stored for value in ORDERS] == [offset >= start for offset in range(3)]
        assert not cluster.control.state.deleting

    with_broker(scenario)


@pytest.mark.parametrize("topic", ["empty", "trashed"])
def test_empty_and_deleted_topics_are_imported(topic):
    store = backup()

    async def scenario(cluster, node):
        await imported(cluster, store, topic)
        found = (await served(node)).log.high_watermark, len(cluster.control.state.topic("copy").partitions)
        assert found == {"empty": (0, 6), "trashed": (4, 1)}[topic]

    with_broker(scenario)


@pytest.mark.parametrize("calls", [1, 2, 3, 4])
def test_a_killed_import_is_resumed_and_copies_no_committed_range_again(calls, monkeypatch):
    monkeypatch.setattr("automq_broker.offline.topic_import.run._OBJECTS_AT_ONCE", 1)
    store, progress = backup(), []

    async def scenario(cluster, node):
        await killed_after(cluster, store, calls)
        ((topic_id, trashed),) = cluster.control.state.trash.items()
        with pytest.raises(ClientFault, match="not finished"):
            await cluster.control.submit(RestoreTopic(topic_id=topic_id, name="x", new_topic_id=uuid.uuid4(), now_ms=1))
        await asyncio.sleep(5)
        await killed_after(cluster, store, 1)
        assert cluster.control.state.trash[topic_id].purge_ms > trashed.purge_ms
        importer = await importer_of(cluster, store, advance=progress.append)
        await importer.run()
        assert (await check_orders(node)).topic_id == topic_id
        assert len(cluster.store.keys(DATA_PREFIX)) == 4
        assert sum(progress) == importer.size_bytes

    with_broker(scenario)


def test_overlapping_runs_and_a_retired_lease_add_each_range_once():
    store = backup()

    async def scenario(cluster, node):
        send, retired = sender(cluster), []

        async def retiring(request):
            if getattr(request, "objects", ()) and not retired:
                retired.append(cluster.control.state.find_block(request.objects[0].object_id).first)
                await cluster.control.submit(RetireBlock(first=retired[0]))
            return await send(request)

        await asyncio.gather(imported(cluster, store, send=retiring), imported(cluster, store))
        await check_orders(node)
        assert retired
        assert not cluster.control.state.trash

    with_broker(scenario)


def test_a_large_range_is_streamed(monkeypatch):
    monkeypatch.setattr(writer, "OBJECT_BYTES", 1)
    monkeypatch.setattr(writer, "_PART_BYTES", 30)
    store = backup()

    async def scenario(cluster, node):
        await imported(cluster, store)
        await check_orders(node)

    with_broker(scenario)


def test_a_finished_import_is_deleted_and_restored_like_any_topic():
    store = backup()

    async def scenario(cluster, node):
        await imported(cluster, store)
        topic_id = (await served(node)).topic_id
        await cluster.control.submit(DeleteTopic(topic_id=topic_id, now_ms=LoopClock().now_ms()))
        assert not await (await importer_of(cluster, store)).check()
        await cluster.control.submit(RestoreTopic(topic_id=topic_id, name="copy", new_topic_id=topic_id, now_ms=1))
        assert "copy" in cluster.control.state.topic_ids

    with_broker(scenario)


def test_refusals_change_nothing():
    store = backup()

    async def scenario(cluster, _):
        await cluster.control.submit(CreateTopic(name="taken", topic_id=uuid.uuid4(), partitions=1))
        for options, error, text in (
            ({"name": "taken"}, TrashRefused, "already exists"),
            ({"name": "__consumer_offsets"}, ClientFault, "internal"),
            ({"topic": TRANSACTIONS_TOPIC}, Refused, "internal"),
            ({"topic": "nothing"}, Refused, "no topic"),
            ({"overrides": {"retention.ms": "x"}}, ClientFault, "retention.ms"),
        ):
            with pytest.raises(error, match=text):
                await imported(cluster, store, **options)
        importer = await importer_of(cluster, store)
        assert not await importer.check()
        importer.cluster.cluster_id = "another"
        with pytest.raises(Refused, match="holds cluster another"):
            await importer.run()
        await cluster.control.submit(keyspaces.FEATURE_LEVELS.command(deletes=[durability.FEATURE]))
        with pytest.raises(ClientFault, match="Finish the upgrade"):
            await imported(cluster, store)
        assert len(cluster.control.state.stored_topics) == 1

    with_broker(scenario)


def test_a_copy_of_the_bucket_gets_no_objects():
    store, copy = backup(), backup()

    async def scenario(cluster, _):
        for key in cluster.store.keys():  # noqa: SIM118
            copy.plant(key, cluster.store.data(key))
        before = copy.keys()
        with pytest.raises(Refused, match="a copy of the cluster's bucket"):
            await imported(cluster, store, bucket=offline(copy))
        assert copy.keys() == before

    with_broker(scenario)


@pytest.mark.parametrize("place", ["position", "checkpoint_position"])
def test_damage_fails_the_import_and_a_purge_removes_it(place):
    store = backup()
    last = orders_stream(store).row().ranges[-1]
    data = bytearray(store.data(data_key(last.object_id)))
    data[getattr(last, place) + 5] ^= 1
    store.plant(data_key(last.object_id), bytes(data))

    async def scenario(cluster, _):
        with pytest.raises(Corrupt):
            await imported(cluster, store)
        (topic_id,) = cluster.control.state.trash
        await cluster.control.submit(PurgeTopic(topic_id=topic_id, now_ms=1))
        assert not cluster.control.state.objects
        with pytest.raises(TrashRefused, match="purged"):
            await sender(cluster)(AddToImportRequest(topic_id=topic_id))

    with_broker(scenario)


def test_the_controller_refuses_objects_that_would_break_a_log():
    async def scenario(cluster, _):
        (other,) = await cluster.make_topic("other", 1, 1)
        calls, state = ImportCalls(cluster.control, LoopClock(), NoSettings()), cluster.control.state
        begun = await calls.change(BeginImportRequest(cluster_id=state.cluster_id, name="t", origin="o", partitions=1))
        topic, first = imports.find(cluster.control.state, "t", "o"), begun.first_object_id
        own = topic.streams[0]

        async def add(object_id, stream_id, epoch, start, end):
            ranges = ((stream_id, epoch, start, end, 0, 1, 0, -1, 0, 0),)
            row = ImportedObject(object_id=object_id, size=9, crc=0, created_ms=1, index_position=1, ranges=ranges)
            await calls.change(AddToImportRequest(topic_id=topic.topic_id, objects=(row,)))

        await calls.change(AddToImportRequest(topic_id=topic.topic_id, epochs=((own, 2, 0),), starts=((own, 5),)))
        for refused in ((first, own, 2, 6, 9), (first, own, 2, 0, 5), (first, own, 3, 5, 9), (first - 1, own, 2, 5, 9)):
            with pytest.raises(NotMine):
                await add(*refused)
        with pytest.raises(ClientFault, match="does not belong"):
            await add(first, other, 0, 0, 1)
        for _ in range(2):
            await add(first, own, 2, 3, 1 << 27)  # like the filler of a gap, it has no records and no timestamp
        for refused in ((first + 1, own, 2, 3, 1 << 28), (first + 1, own, 1, 1 << 27, 1 << 28)):
            with pytest.raises(NotMine):
                await add(*refused)
        assert cluster.control.state.streams[own].committed_end == 1 << 27
        with pytest.raises(ValueError, match="at most"):
            AddToImportRequest(topic_id=topic.topic_id, starts=((own, 1),) * (ROWS_MAX + 1))

    with_broker(scenario)


def test_the_controller_refuses_an_import_that_would_overwrite_a_topic_or_an_object():
    world = MetaWorld(nodes=1)
    world.state.replay(features.of_new_cluster())
    begin = partial(imports.BeginImport, name="t", origin="o", partitions=1, configs={}, replication_factor=1, now_ms=1)
    with pytest.raises(ClientFault, match="is taken"):
        world.do(begin(topic_id=world.topic("other").topic_id))
    topic_id = uuid.UUID(int=1)
    object_id = world.do(begin(topic_id=topic_id)).first
    (stream_id,) = imports.find(world.state, "t", "o").streams
    add = partial(imports.AddToImport, topic_id=topic_id, now_ms=1)
    world.do(add(epochs=(stream_id, 0, 0)))
    first = object_of(world.state, 0, object_id, (stream_id, 0, 10))
    second = object_of(world.state, 0, object_id, (stream_id, 10, 20))
    with pytest.raises(ClientFault, match="added twice"):
        world.do(add(objects=(first, second)))
    with pytest.raises(ClientFault, match="then objects"):
        world.do(add(objects=(first,), gaps=(stream_id, 10, 20)))
    assert not world.state.objects


def test_ranges_of_one_object_stay_together_behind_younger_compacted_objects():
    async def scenario(cluster, node):
        await node.serves(streams := await cluster.make_topic("t", 3, 1))
        for _ in range(3):
            for index in range(3):
                await node.running.engine.partition("t", index).append(one_batch(b"v"))
            await node.running.engine.uploader.upload_all()
            await asyncio.sleep(1)
        state = await state_of(cluster.store)
        first = state.streams[streams[0]].row().ranges[0].object_id
        state.replay(object_added(replace(state.objects[first], created_ms=1 << 50), 0))
        source = sources.Source(
            bucket=None,
            point=None,
            state=state,
            topic=state.topic("t"),
            streams=[state.streams[each] for each in streams],
            starts=[0, 0, 0],
            with_hidden=False,
        )
        assert [each.start for each in source.ranges_after([0, 0, 1])] == [0, 0, 1, 1, 1, 2, 2, 2]

    with_broker(scenario)


@pytest.mark.parametrize("is_finished", [True, False])
def test_an_import_keeps_its_own_point_and_a_rescue_tells_it_from_its_source(is_finished):
    async def scenario():
        world = World()
        async with world.life() as life:
            await life.start()
            await life.control.submit(CreateTopic(name="orders", topic_id=uuid.uuid4(), partitions=1))
            await asyncio.sleep(1)
            partition = life.running.engine.partition("orders", 0)
            await partition.append(one_batch(b"old"))
            point = await take_point(life)
            await partition.append(one_batch(b"new"))
            await life.running.engine.uploader.upload_all()
            cluster = SimpleNamespace(control=life.control, store=world.store)
            await (imported(cluster, world.store) if is_finished else killed_after(cluster, world.store, 3))
            assert keyspaces.POINTS.get(life.control.state, point.number).expires_ms > point.expires_ms
            left = dict(world.store.objects)
        world.store.objects = {key: each for key, each in left.items() if key != HEAD_KEY}
        assert (await rescued(world.store, now_ms=LoopClock().now_ms())).losses == ()
        state = await state_of(world.store)
        ends = {
            original_name(each.name): state.streams[each.streams[0]].committed_end
            for each in state.stored_topics.values()
        }
        assert ends == {"orders": 2, "copy": 1}
        assert ("copy" in state.topic_ids) == is_finished
        assert [imports.is_unfinished(state, each) for each in state.trash] == [True] * (not is_finished)

    run_virtual(scenario())


def test_adjacent_ranges_of_several_objects_share_a_new_object(monkeypatch):
    monkeypatch.setattr(sources, "OBJECT_BYTES", 1 << 20)
    store = backup()

    async def scenario(cluster, node):
        await imported(cluster, store)
        assert len(cluster.control.state.objects) == 2  # the second has the marker
        await check_orders(node)

    with_broker(scenario)


@pytest.mark.parametrize("calls", range(5, 9))
def test_new_records_skip_the_offsets_since_the_point_also_after_a_kill(calls):
    store = backup()

    async def scenario(cluster, node):
        with contextlib.suppress(pytest.fail.Exception):  # the run had fewer calls
            await killed_after(cluster, store, calls, name="orders", has_gap=True)
        await imported(cluster, store, name="orders", has_gap=True)
        partition = await check_orders(node, "orders")
        assert (await partition.append(one_batch(b"new"))).base_offset >= 3 + GAP_OFFSETS
        assert len(offset_gaps.of_stream(cluster.control.state, partition.stream_id)) == 1

    with_broker(scenario)
