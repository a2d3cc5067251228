"""New brokers serve a restored cluster, with its transactions aborted and its work on hold."""

import asyncio
import uuid
from collections import Counter
from dataclasses import replace

import pytest
from automq_broker.cluster_jobs import restore_holds
from automq_broker.contract import durability, tables
from automq_broker.contract.admin import links as api
from automq_broker.contract.admin.restore import ReleaseClusterHoldsRequest
from automq_broker.contract.restore import Hold
from automq_broker.coordinators.log_reader import SkippedRecords, read_latest
from automq_broker.coordinators.topic_metadata import TrashView
from automq_broker.engine.dependencies import TopicSettings
from automq_broker.engine.retention.trash_purger import TrashPurger
from automq_broker.engine.txn_index.index import AbortedTransactions
from automq_broker.groups.config import GroupConfig
from automq_broker.groups.coordinator import Coordinator
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.groups.record_values import CommittedOffset, OffsetRecord
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.state_machine import Append, Now
from automq_broker.log.epochs import end_offset_for_epoch
from automq_broker.log.transactions import Aborted
from automq_broker.metadata import json_rows, keyspaces, links, restored
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.durability import Policy
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.metadata.links import Link, LinkedTopic, TopicState
from automq_broker.metadata.records import ConfigsChanged
from automq_broker.metadata.rows import LINK_CONFIG, UNPLACED, ResourceType
from automq_broker.metadata.trash import RestoreTopic
from automq_broker.tables.worker.cluster import Topic
from automq_broker.tables.worker.table import job_of
from automq_broker.wire.codes import ErrorCode
from fakes.engine.engine_world import config_of, log_settings_of
from fakes.engine.moves_world import one_batch
from fakes.engine.transactions import transactional
from fakes.metadata.cluster_world import ClusterWorld
from fakes.metadata.link_control import Unconnected, link_control_of
from fakes.virtual_time import LoopClock, run_virtual
from unit_broker.offline.restore.restore_support import (
    IDEMPOTENT,
    POINT_KEY,
    TRANSACTIONAL,
    backup,
    in_restored_cluster,
    point_in,
    point_of,
    restoring,
)


async def started(cluster, node_id=8):
    """Return the engine of a new broker, once it serves all partitions."""
    node = cluster.node(node_id)
    node.topics = TopicSettings(settings_of=log_settings_of, config_of=config_of)
    await node.run(node.start())
    await node.serves([each for each, stream in cluster.control.state.streams.items() if not stream.is_settled])
    return node


async def release(cluster, *holds):
    return (await restore_holds.release(cluster.control, ReleaseClusterHoldsRequest(holds=holds))).holds


def topic_config(topic, name, value):
    return ConfigsChanged(resource_type=ResourceType.TOPIC, resource_name=topic, upserts=(name, value), deletes=())


async def append_after_retry(partition, batch):
    """Append as a client does, which retries once if a new leader asks for its earlier batches first."""
    try:
        return await partition.append(batch)
    except ClientFault as fault:
        if fault.code != ErrorCode.NOT_LEADER_OR_FOLLOWER:
            raise
        return await partition.append(batch)


@pytest.mark.parametrize("topics", [(), ("orders", "trashed")])
def test_transactions_that_no_coordinator_knows_are_aborted_also_in_the_trash(topics):
    async def scenario(cluster):
        node, topic_id = await started(cluster), uuid.UUID(int=5)
        await cluster.control.submit(RestoreTopic(topic_id=topic_id, name="trashed", new_topic_id=topic_id, now_ms=1))
        await node.serves(list(cluster.control.state.stored_topics[topic_id].streams))
        engine = node.running.engine
        for name in ("orders", "trashed"):
            partition = engine.partition(name, 0)
            await engine.producers.load(partition)
            assert (await node.read_back(name, 0))[:3] == [f"{name} 0".encode(), f"{name} 1".encode(), b"uncommitted"]
            assert partition.log.last_stable_offset == partition.log.high_watermark == 4
            aborted = AbortedTransactions(store=engine.store, metadata=engine.metadata, cold=engine.cold)
            assert await aborted.among(partition, 0, 4) == [Aborted(TRANSACTIONAL, 2, 3)]
        latest, size_bytes = await read_latest(engine.partition(TRANSACTIONS_TOPIC, 0), SkippedRecords())
        assert size_bytes
        assert latest.values == {}

    in_restored_cluster(scenario, topics=topics)


def test_clients_that_kept_running_get_errors_and_only_a_true_retry_is_a_duplicate():
    async def scenario(cluster):
        partition = (await started(cluster)).running.engine.partition("orders", 0)
        assert (await partition.append(one_batch(b"orders 1", producer=IDEMPOTENT, sequence=1))).base_offset == 1
        for batch, code in (
            (one_batch(b"after lost ones", producer=IDEMPOTENT, sequence=50), ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER),
            (transactional(TRANSACTIONAL, 2, 0, b"uncommitted"), ErrorCode.INVALID_PRODUCER_EPOCH),
        ):
            with pytest.raises(ClientFault) as refused:
                await append_after_retry(partition, batch)
            assert refused.value.code == code
        # A consumer that has read further in the source, at a later epoch, finds where the logs diverge.
        history = cluster.control.state.leader_epochs(partition.stream_id)
        assert end_offset_for_epoch(history, 50_000, partition.log.end_offset).end_offset == 3

    in_restored_cluster(scenario)


def test_groups_are_empty_and_have_no_uncommitted_offset_and_none_beyond_the_end():
    async def scenario(cluster):
        node = await started(cluster)
        while not node.groups.is_ready(GROUPS_TOPIC, 0):
            await asyncio.sleep(0.01)
        (shard,) = node.groups._runtime.shards()
        groups = shard.machine.groups
        offsets = {name: dict(each) for name in ("classic", "ahead") for _, each in groups[name].offsets.topics()}
        assert (offsets["classic"][0].offset, offsets["ahead"][0].offset) == (1, 3)
        assert not groups["classic"].offsets.has_pending
        assert (groups["classic"].members, groups["classic"].generation) == ({}, 6)
        assert groups["modern"].is_idle
        assert groups["modern"].emptied_ms == restored.origin(cluster.control.state).restored_ms
        groups["modern"].check()

    in_restored_cluster(scenario)


def test_records_offsets_and_the_trash_do_not_expire_until_the_release():
    async def scenario(cluster):
        engine, state = (await started(cluster)).running.engine, cluster.control.state
        purger = asyncio.create_task(TrashPurger(cluster.control, engine.config, LoopClock()).run())

        async def what_is_left():
            await asyncio.sleep(120)
            await engine.retention.run_once()
            coordinator = Coordinator(GroupConfig(), trash=TrashView(lambda: state))
            coordinator.load([OffsetRecord("g", "orders", 0, CommittedOffset(1, commit_ms=1))])
            coordinator.on_loaded(Now(0, LoopClock().now_ms()))
            expired = any(isinstance(each, Append) for each in coordinator.on_tick(Now(10**9, LoopClock().now_ms())))
            return engine.partition("secrets", 0).log.start_offset == 0, bool(state.trash), not expired

        assert await what_is_left() == (True, True, True)
        effects = await restore_holds.release_effects(engine)
        assert ([each.topic for each in effects.topics], effects.purged, effects.tables) == (
            ["secrets"],
            ("trashed",),
            1,
        )
        assert await release(cluster, Hold.TABLES, Hold.LINKS) == ("retention",)
        assert await what_is_left() == (True, True, True)
        assert await release(cluster, *Hold) == await release(cluster, *Hold) == ()
        assert await what_is_left() == (False, False, False)
        purger.cancel()

    source = backup()
    point = point_in(source)
    for topic_id, trashed in point.trash.items():
        point.trash[topic_id] = replace(trashed, deleted_ms=1, purge_ms=2)
    source.plant(POINT_KEY, point_of(point))
    in_restored_cluster(scenario, source)


def test_the_worker_halts_a_table_that_the_broker_describes_as_held():
    configs = {tables.ENABLE: "true", tables.HOLD: "true"}
    with pytest.raises(ValueError, match="release-holds --only tables"):
        job_of("c", Topic("t", {0: None}, configs), "id", ["lake"])


def linked_backup():
    """Return a backup in which `orders` is in the middle of a cut-over, and a second link is paused."""
    row = LinkedTopic(link="running", state=TopicState.DRAINING, may_seal=True, has_fenced_source=True)
    stored = {
        name: Link(name=name, bootstrap="old:9092", version=1, topics=(".*",), is_paused=name == "paused")
        for name in ("running", "paused")
    }
    return backup(
        keyspaces.LINKS.record(stored),
        topic_config("orders", LINK_CONFIG, json_rows.encode(row)),
    )


def test_links_stay_paused_until_the_release_and_their_topics_keep_the_sources_offsets():
    async def scenario(cluster):
        state = cluster.control.state
        control = link_control_of(cluster.control, LoopClock(), Unconnected())
        assert links.linked(state.topic("orders").configs) == LinkedTopic(link="running", state=TopicState.FOLLOWING)
        assert state.stream_head(state.topic("orders").partitions[0].stream_id).committed_end == 3
        wanted = api.WantedLink(name="running", bootstrap="old:9092", topics=(".*",), paused=False)
        assert (await control.act(api.LinksRequest(apply=(wanted,)))).refused == {}
        assert not (await control.act(api.ChangeLinkRequest(link="running", action="resume"))).is_done
        assert [each.is_paused for each in links.all_links(state)] == [True, True]
        assert (await restore_holds.release_effects((await started(cluster)).running.engine)).links == ("running",)
        await release(cluster, Hold.LINKS)
        assert {each.name: each.is_paused for each in links.all_links(state)} == {"running": False, "paused": True}

    in_restored_cluster(scenario, linked_backup())


def test_a_selected_topic_leaves_its_link():
    async def scenario(cluster):
        state = cluster.control.state
        assert not links.has_links(state)
        assert links.linked(state.topic("orders").configs) is None
        assert state.stream_head(state.topic("orders").partitions[0].stream_id).committed_end == 4

    in_restored_cluster(scenario, linked_backup(), topics=("orders",))


def test_a_regional_topic_is_restored_to_zonal_brokers_that_make_copies():
    source = backup(topic_config("orders", durability.TOPIC_CONFIG, "regional"))

    async def scenario():
        world = ClusterWorld()
        assert (await restoring(source, world.store)).has_copies
        members = [await world.joined(node_id) for node_id in (5, 6)]
        await asyncio.sleep(15)
        state = members[0].node.state
        assert Policy(state).is_copied(state.topic("orders").partitions[0].owner, "orders")
        assert restore_holds.restored_from(state).partitions_unplaced == 0

    run_virtual(scenario())


def test_partitions_are_spread_over_new_brokers_and_regional_ones_wait_for_a_regional_broker():
    regional = topic_config("orders", durability.TOPIC_CONFIG, "regional")
    without_copies = keyspaces.FEATURE_LEVELS.record({durability.FEATURE: 1})
    source = backup(regional, without_copies)

    async def scenario():
        world = ClusterWorld()
        assert (await restoring(source, world.store)).regional_topics == 1
        for node_id in (5, 6, 7):
            member = await world.joined(node_id)
            await asyncio.sleep(1.5)
        await asyncio.sleep(10)
        state = member.node.state
        assert Counter(each.owner for each in state.topic("empty").partitions) == {5: 2, 6: 2, 7: 2}
        assert state.topic("orders").partitions[0].owner == UNPLACED
        assert restore_holds.restored_from(state).partitions_unplaced == 1
        assert restore_holds.restored_from(state).lacks_regional_broker
        zonal = {durability.TOPIC_CONFIG: "zonal"}
        await member.node.submit(SetConfigs(resource_type=ResourceType.TOPIC, resource_name="orders", upserts=zonal))
        await asyncio.sleep(10)
        assert restore_holds.restored_from(state).partitions_unplaced == 0

    run_virtual(scenario())


def test_partitions_that_only_wait_for_their_placement_are_not_blamed_on_durability():
    async def scenario(cluster):
        found = restore_holds.restored_from(cluster.control.state)
        assert (bool(found.partitions_unplaced), found.lacks_regional_broker) == (True, False)

    in_restored_cluster(scenario)
