"""Tests the leader that clients see during a move: the current leader, and never an epoch that may not come to exist."""

import asyncio
import uuid

import pytest
from automq_broker.kernel.errors import ClientFault
from automq_broker.metadata.commands import CloseStream, CreateTopic, DeleteTopic, FenceNode
from automq_broker.wire.codes import ErrorCode
from fakes.engine.moves_world import Cluster, DelayedResponses, Node, in_cluster, one_batch
from fakes.storage.memory_bucket import Faults
from fakes.virtual_time import run_virtual

TOPIC = "t"


def reported_by(node: Node) -> tuple[int, int] | None:
    """Return the leader and epoch that this broker reports in NOT_LEADER errors and in FindCoordinator."""
    leader = node.running.engine.leader(TOPIC, uuid.UUID(int=0), 0, "PLAINTEXT")
    return None if leader is None else (leader.node_id, leader.leader_epoch)


async def three_nodes(cluster: Cluster) -> tuple[list[Node], list[int]]:
    nodes = [await cluster.start(node_id) for node_id in (1, 2, 3)]
    streams = await cluster.make_topic(TOPIC, 1, owner=1)
    await nodes[0].serves(streams)
    return nodes, streams


async def silence(cluster: Cluster, node: Node) -> None:
    await cluster.control.submit(FenceNode(node_id=node.node_id, broker_epoch=node.running.engine.broker_epoch))


def test_partition_waiting_for_its_next_owner_reports_its_current_leader() -> None:
    async def scenario(cluster: Cluster) -> None:
        nodes, streams = await three_nodes(cluster)
        await silence(cluster, nodes[1])
        await cluster.assign(streams, 2)
        await asyncio.sleep(1)
        assert [reported_by(node) for node in nodes] == [(1, 0)] * 3
        await cluster.assign(streams, 1)  # cancel the move, so that a later epoch never comes to exist
        await asyncio.sleep(1)
        assert [reported_by(node) for node in nodes] == [(1, 0)] * 3

    run_virtual(in_cluster(scenario))


def test_partition_uploading_before_its_move_reports_its_current_leader() -> None:
    async def scenario(cluster: Cluster) -> None:
        nodes, streams = await three_nodes(cluster)
        nodes[0].bucket.faults = Faults(outage=True)
        await nodes[0].running.engine.partition(TOPIC, 0).append(one_batch(b"a"))
        under_way = asyncio.create_task(nodes[0].running.engine.uploader.upload_round())
        await asyncio.sleep(0.5)
        await cluster.assign(streams, 2)
        await asyncio.sleep(0.5)
        assert [reported_by(node) for node in nodes] == [(1, 0)] * 3
        nodes[0].bucket.faults = Faults()
        await under_way
        await nodes[1].serves(streams)
        assert [reported_by(node) for node in nodes] == [(2, 1)] * 3

    run_virtual(in_cluster(scenario))


def test_former_owner_awaiting_its_close_response_knows_the_current_epoch() -> None:
    async def scenario(cluster: Cluster) -> None:
        first = cluster.node(1)
        first.link = link = DelayedResponses(cluster.control, first.fate)
        link.late = CloseStream
        await first.run(first.start())
        second = await cluster.start(2)
        streams = await cluster.make_topic(TOPIC, 1, owner=1)
        await first.serves(streams)
        await cluster.assign(streams, 2)
        await second.serves(streams)
        assert reported_by(first) == reported_by(second) == (2, 1)

    run_virtual(in_cluster(scenario))


def test_no_client_is_sent_to_a_broker_that_is_considered_dead() -> None:
    async def scenario(cluster: Cluster) -> None:
        nodes, _ = await three_nodes(cluster)
        await silence(cluster, nodes[0])
        assert [reported_by(node) for node in nodes] == [None] * 3
        row = cluster.control.state.topic(TOPIC).partitions[0]
        assert nodes[1].running.engine.leadership(row) == (-1, 0)

    run_virtual(in_cluster(scenario))


def test_deleted_topic_takes_no_record_for_its_successor_on_a_busy_broker() -> None:
    async def scenario(cluster: Cluster) -> None:
        node = cluster.node(1)
        node.link = link = DelayedResponses(cluster.control, node.fate)
        link.released.set()
        await node.run(node.start())
        streams = await cluster.make_topic(TOPIC, 1, owner=1)
        await node.serves(streams)
        engine = node.running.engine
        deleted = engine.partition(TOPIC, 0)
        link.released.clear()
        await cluster.make_topic("other", 1, owner=1)  # its open takes a while
        await cluster.control.submit(DeleteTopic(topic_id=deleted.topic_id, now_ms=0))
        again = CreateTopic(name=TOPIC, topic_id=uuid.UUID(int=9), partitions=1)
        await cluster.control.submit(again)
        with pytest.raises(ClientFault) as refusal:
            engine.partition(TOPIC, 0)
        assert refusal.value.code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        link.released.set()
        while (engine.open_partitions.named(TOPIC, 0) or deleted).topic_id != again.topic_id:
            await asyncio.sleep(0.01)
        assert engine.partition(TOPIC, 0).log.end_offset == 0

    run_virtual(in_cluster(scenario))


def test_topic_whose_deletion_was_missed_is_closed_after_a_metadata_reload() -> None:
    async def scenario(cluster: Cluster) -> None:
        nodes, _ = await three_nodes(cluster)
        engine = nodes[0].running.engine
        deleted = engine.partition(TOPIC, 0)
        nodes[0].link.freeze()
        await cluster.control.submit(DeleteTopic(topic_id=deleted.topic_id, now_ms=0))
        assert deleted.is_open
        engine.open_partitions.reloaded(None)
        assert not deleted.is_open

    run_virtual(in_cluster(scenario))
