"""A leader's part of promotion, failover and demotion, the refused writes, and producer ids after promotion."""

import asyncio
from dataclasses import replace

import pytest
from automq_broker.contract.offset_gaps import GAP_OFFSETS
from automq_broker.engine.produce.marker_writer import MarkerRequest
from automq_broker.handlers.configs import config_changes
from automq_broker.handlers.topics import create_partitions, create_topics, delete_records, delete_topics
from automq_broker.handlers.topics.auto_create import create_automatically
from automq_broker.handlers.transactions import producer_apis, write_txn_markers
from automq_broker.kernel.errors import ClientFault
from automq_broker.metadata import links
from automq_broker.metadata.commands import CreatePartitions
from automq_broker.metadata.links import TopicState
from automq_broker.metadata.rows import ResourceType
from automq_broker.wire.apis import k19_create_topics as k19
from automq_broker.wire.apis import k20_delete_topics as k20
from automq_broker.wire.apis import k21_delete_records as k21
from automq_broker.wire.apis import k24_add_partitions_to_txn as k24
from automq_broker.wire.apis import k27_write_txn_markers as k27
from automq_broker.wire.apis import k37_create_partitions as k37
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.markers import Marker
from fakes.engine.engine_world import Fate
from fakes.engine.handler_context import response_of
from fakes.engine.link_world import OWN_ID, run
from fakes.engine.moves_world import one_batch
from fakes.engine.transactions import marker, transactional


def test_every_change_of_a_linked_topic_is_refused_until_promotion():
    async def codes(world):
        context = world.context(api_version=3)
        context.services.transactions = object()
        grow = k37.CreatePartitionsRequest(topics=[k37.CreatePartitionsTopic(name="t", count=2, assignments=None)])
        trim = k21.DeleteRecordsTopic(name="t", partitions=[k21.DeleteRecordsPartition(partition_index=0, offset=1)])
        end = k27.WritableTxnMarker(producer_id=1, topics=[k27.WritableTxnMarkerTopic(name="t", partition_indexes=[0])])
        ended = await write_txn_markers.handle(k27.WriteTxnMarkersRequest(markers=[end]), context)
        trimmed = await response_of(
            delete_records.handle(k21.DeleteRecordsRequest(topics=[trim], timeout_ms=1000), context)
        )
        return [
            (await world.send(one_batch(b"x"))).error_code,
            ended.markers[0].topics[0].partitions[0].error_code,
            trimmed.topics[0].partitions[0].error_code,
            (await response_of(create_partitions.handle(grow, context))).results[0].error_code,
            (await response_of(delete_topics.handle(k20.DeleteTopicsRequest(topic_names=["t"]), context)))
            .responses[0]
            .error_code,
        ]

    async def scenario(world):
        world.log.write([b"a"])
        await world.link()
        await world.caught_up()
        assert await codes(world) == [ErrorCode.NOT_ENOUGH_REPLICAS, *[ErrorCode.POLICY_VIOLATION] * 4]
        assert "link old" in (await world.send(one_batch(b"x"))).error_message
        context = world.context(api_version=3)
        change = config_changes.Change(ResourceType.TOPIC, "t", {"retention.ms": "1"}, ())
        with pytest.raises(ClientFault, match="link old copies it"):
            await config_changes.apply(change, validate_only=False, context=context)
        change = config_changes.Change(ResourceType.TOPIC, "t", {"automq.table.topic.enable": "true"}, ())
        await config_changes.apply(change, validate_only=True, context=context)
        join = k24.AddPartitionsToTxnRequest(
            v3_and_below_transactional_id="id",
            v3_and_below_topics=[k24.AddPartitionsToTxnTopic(name="t", partitions=[0])],
        )
        (joined,) = (await producer_apis.add_partitions(join, context)).results_by_topic_v3_and_below
        assert joined.results_by_partition[0].partition_error_code == ErrorCode.NOT_ENOUGH_REPLICAS
        wanted = [k19.CreatableTopic(name=name, num_partitions=1, replication_factor=1) for name in ("t", "t2")]
        created = await response_of(create_topics.handle(k19.CreateTopicsRequest(topics=wanted), context))
        assert [row.error_code for row in created.topics] == [
            ErrorCode.TOPIC_ALREADY_EXISTS,
            ErrorCode.POLICY_VIOLATION,
        ]
        with pytest.raises(ClientFault) as refused:
            await create_automatically("t2", context)
        assert refused.value.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        await world.assert_equal()
        await world.promote()
        assert await codes(world) == [0] * 5

    run(scenario)


def test_a_partition_is_sealed_only_at_the_source_log_end_without_an_open_transaction():
    async def scenario(world):
        log = world.log
        log.write([b"a"], producer_id=1, is_transactional=True)
        await world.link()
        await world.change(TopicState.DRAINING, may_seal=True)
        await asyncio.sleep(1)
        assert (world.row.cut_offsets, world.progress.error) == ((), "the transaction of producer 1 is still open")
        log.replicated = 2
        log.end_transaction(1, commit=True)
        log.write([b"not replicated yet"])
        await asyncio.sleep(1)
        assert world.row.cut_offsets == ()
        log.replicated = None
        await world.sealed()
        log.write([b"after the seal"])
        await world.restart()
        await asyncio.sleep(2)
        assert (world.row.cut_offsets, world.copy.end_offset) == ((3,), 3)
        world.source.add_partitions("t", 1)
        world.source.log("t", 1).write([b"new partition"])
        await world.cluster.control.submit(CreatePartitions(topic_id=world.topic.topic_id, total=2))
        await world.change(TopicState.DRAINING)
        await world.sealed()
        assert world.row.cut_offsets == (4, 1)
        await world.assert_equal()

    run(scenario)


@pytest.mark.parametrize("accident", ["none", "restart", "take_over"])
@pytest.mark.parametrize("producer_id", [7, OWN_ID])
def test_a_local_producer_with_a_copied_id_is_not_taken_for_the_source_producer(producer_id, accident):
    async def scenario(world):
        log = world.log
        log.write([b"copied"], producer_id=producer_id)
        log.write([b"in a transaction"], producer_id=producer_id + 1, producer_epoch=5, is_transactional=True)
        await world.link(forwards=producer_id != OWN_ID)
        await world.caught_up()
        await world.engine.uploader.upload_all()
        log.end_transaction(producer_id + 1, commit=True, producer_epoch=6, coordinator_epoch=900)
        log.write([b"copied"], producer_id=producer_id)
        await world.caught_up()
        await world.restart()  # the replay must not bring the source's producers back
        await world.promote()
        if accident != "none":
            await getattr(world, accident)()
        assert (await world.send(one_batch(b"local", producer=producer_id, sequence=0))).base_offset == 4
        partition = world.engine.partition("t", 0)
        await partition.append(transactional(producer_id + 1, 0, 0, b"local transaction"))
        await partition.append(marker(producer_id + 1, 0, is_commit=True, coordinator_epoch=1))
        assert [each.value for each in await world.read(committed=True)][3:] == [b"local", b"local transaction"]

    run(scenario)


@pytest.mark.parametrize("dies_at", range(8))
def test_a_failover_aborts_each_open_transaction_once_without_the_source(dies_at):
    async def scenario(world):
        for producer_id in (1, 2):
            world.log.write([b"open"], producer_id=producer_id, is_transactional=True)
        world.log.write([b"plain"])
        await world.link()
        await world.caught_up()
        await asyncio.sleep(1)
        world.source.down = {1, 2}
        fate: Fate = world.node.fate
        fate.dies_at, fate.applied = dies_at and fate.count + (dies_at + 1) // 2, bool(dies_at % 2)
        await world.change(TopicState.FAILING_OVER)
        await asyncio.sleep(2)
        if dies_at:
            await world.restart()
        await world.sealed()
        await world.change(TopicState.PROMOTED)
        assert world.row.cut_offsets == (5,)
        assert (await world.send(one_batch(b"new"))).base_offset >= 5 + GAP_OFFSETS
        assert [each.value for each in await world.read(committed=True)] == [b"plain", b"new"]

    run(scenario)


def test_a_demoted_topic_ends_its_transactions_and_then_follows_from_the_same_end():
    async def end(world, producer_id, number):
        partition, result = world.engine.partition("t", 0), asyncio.get_running_loop().create_future()
        order = MarkerRequest(partition.stream_id, partition.stream_epoch, producer_id, 0, Marker(0, True), number)
        world.engine.marker_writer.take(order, result.set_result)
        return await result

    async def scenario(world):
        await world.node.serves(await world.cluster.make_topic("t", 1, owner=1))
        await world.engine.partition("t", 0).append(transactional(OWN_ID, 0, 0, b"local"))
        await world.link(state=TopicState.DEMOTING, is_paused=True)
        assert (await world.send(one_batch(b"late"))).error_code == ErrorCode.NOT_ENOUGH_REPLICAS
        await asyncio.sleep(1)
        assert world.row.cut_offsets == ()
        assert await end(world, OWN_ID, 1) == ErrorCode.NONE
        await world.sealed()
        assert await end(world, OWN_ID + 1, 2) == ErrorCode.NONE  # its transaction wrote nothing here
        assert (world.row.cut_offsets, world.copy.end_offset, world.source.calls) == ((2,), 2, {})
        for batch in await world.batches():
            world.log.append(batch)
        world.log.write([b"written at the new primary"], producer_id=OWN_ID, base_sequence=0)
        await world.change(TopicState.FOLLOWING)
        link = links.link_named(world.cluster.control.state, "old")
        await world.cluster.control.submit(links.PutLink(link=replace(link, version=2, is_paused=False)))
        await world.assert_equal()

    run(scenario)
