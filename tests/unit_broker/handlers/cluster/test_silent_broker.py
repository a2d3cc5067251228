"""No response waits for a broker that is known to be down: Java's client gives up exactly at the request's timeout."""

import asyncio
import uuid

import pytest
from automq_broker.handlers.cluster import elect_leaders
from automq_broker.handlers.topics import create_partitions
from automq_broker.metadata.commands import CreateTopic, DeleteTopic
from automq_broker.wire.apis.k37_create_partitions import CreatePartitionsRequest, CreatePartitionsTopic
from automq_broker.wire.apis.k43_elect_leaders import ElectLeadersRequest
from automq_broker.wire.codes import ErrorCode
from fakes.engine.handler_context import response_of
from fakes.engine.moves_world import Cluster, in_cluster
from fakes.virtual_time import run_virtual
from unit_broker.handlers.cluster.silent_broker_support import client_of, fence

TIMEOUT_MS = 30_000


def test_a_topic_grows_at_once_while_an_older_partition_has_no_leader() -> None:
    async def scenario(cluster: Cluster) -> None:
        first, second = await cluster.start(1), await cluster.start(2)
        await second.serves(await cluster.make_topic("t", 1, 2))
        await fence(second)
        request = CreatePartitionsRequest(
            topics=[CreatePartitionsTopic(name="t", count=3, assignments=None)], timeout_ms=TIMEOUT_MS
        )
        async with asyncio.timeout(1):
            answer = await response_of(create_partitions.handle(request, client_of(first)))
        assert answer.results[0].error_code == ErrorCode.NONE
        assert all(first.running.engine.partition("t", index).is_open for index in (1, 2))

    run_virtual(in_cluster(scenario))


@pytest.mark.parametrize("silent", ["target", "source"])
def test_an_election_does_not_wait_for_a_move_that_a_silent_broker_delays(silent: str) -> None:
    async def scenario(cluster: Cluster) -> None:
        first, source, target = [await cluster.start(node_id) for node_id in (1, 2, 3)]
        streams = await cluster.make_topic("t", 1, 2)
        await source.serves(streams)
        source.link.freeze()
        await cluster.assign(streams, 3)
        request = ElectLeadersRequest(election_type=0, topic_partitions=None, timeout_ms=TIMEOUT_MS)
        election = asyncio.create_task(elect_leaders.handle(request, client_of(first)))
        await asyncio.sleep(1)
        assert not election.done()
        await fence(target if silent == "target" else source)
        (row,) = (await asyncio.wait_for(election, 1)).replica_election_results[0].partition_result
        assert row.error_code == ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE

    run_virtual(in_cluster(scenario))


def test_an_election_ends_when_its_topic_is_recreated_with_fewer_partitions() -> None:
    async def scenario(cluster: Cluster) -> None:
        first, source = await cluster.start(1), await cluster.start(2)
        streams = await cluster.make_topic("t", 2, 2)
        await source.serves(streams)
        source.link.freeze()
        await cluster.assign(streams[1:], 1)
        request = ElectLeadersRequest(election_type=0, topic_partitions=None, timeout_ms=TIMEOUT_MS)
        election = asyncio.create_task(elect_leaders.handle(request, client_of(first)))
        await asyncio.sleep(1)
        await asyncio.gather(
            cluster.control.submit(DeleteTopic(topic_id=cluster.control.state.topic_ids["t"], now_ms=1)),
            cluster.control.submit(CreateTopic(name="t", topic_id=uuid.UUID(int=7), partitions=1)),
        )
        (row,) = (await asyncio.wait_for(election, 1)).replica_election_results[0].partition_result
        assert (row.partition_id, row.error_code) == (1, ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE)

    run_virtual(in_cluster(scenario))
