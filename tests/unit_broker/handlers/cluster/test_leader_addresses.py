"""No response names a leader without its address: kafka-python's `poll` raises for an unknown broker."""

import asyncio
from dataclasses import replace

import pytest
from automq_broker.handlers.fetch import fetch
from automq_broker.handlers.topics import metadata
from automq_broker.metadata.commands import UnfenceNode
from automq_broker.wire.apis.k01_fetch import FetchPartition, FetchRequest, FetchTopic
from automq_broker.wire.apis.k03_metadata import MetadataRequest, MetadataRequestTopic
from automq_broker.wire.codes import ErrorCode
from fakes.engine.handler_context import received
from fakes.engine.moves_world import Cluster, in_cluster
from fakes.virtual_time import run_virtual
from unit_broker.handlers.cluster.silent_broker_support import client_of, fence


@pytest.mark.parametrize(("version", "leader", "addresses"), [(12, -1, []), (15, -1, []), (16, 2, [2])])
def test_a_fetch_names_the_leader_only_with_its_address(version: int, leader: int, addresses: list[int]) -> None:
    async def scenario(cluster: Cluster) -> None:
        first, second = await cluster.start(1), await cluster.start(2)
        await second.serves(await cluster.make_topic("t", 1, 2))
        topic = FetchTopic(topic="t", topic_id=cluster.control.state.topic_ids["t"], partitions=[FetchPartition()])
        answer = fetch.handle(FetchRequest(topics=[topic]), replace(client_of(first), api_version=version))
        (row,) = answer.responses[0].partitions
        assert (row.error_code, row.current_leader.leader_id) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, leader)
        assert [each.node_id for each in answer.node_endpoints] == addresses

    run_virtual(in_cluster(scenario))


@pytest.mark.parametrize("names", [["t"], ["t", "new"]])
def test_metadata_lists_every_leader_while_a_broker_goes_and_comes(names: list[str]) -> None:
    async def scenario(cluster: Cluster) -> None:
        first, second = await cluster.start(1), await cluster.start(2)
        await second.serves(await cluster.make_topic("t", 1, 2))

        async def stumble() -> None:
            await fence(second)
            await cluster.control.submit(UnfenceNode(node_id=2, broker_epoch=second.running.engine.broker_epoch))

        request = MetadataRequest(topics=[MetadataRequestTopic(name=name) for name in names])
        client, stumbling, asked = client_of(first), asyncio.create_task(stumble()), []
        for _ in range(100):  # one per loop iteration
            asked.append(asyncio.create_task(received(metadata.handle, request, client)))
            await asyncio.sleep(0)
        await stumbling
        told = {(each.topics[0].partitions[0].leader_id, len(each.brokers)) for each in await asyncio.gather(*asked)}
        assert told == {(-1, 1), (2, 2)}

    run_virtual(in_cluster(scenario))
