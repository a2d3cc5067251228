"""Tests of redirects to read replicas: which consumers are redirected, what they get, and how they return."""

import asyncio
import uuid
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any

import pytest
from automq_broker.handlers.fetch.read_replica import ReadReplicaFetch
from automq_broker.handlers.topics import metadata
from automq_broker.metadata.commands import CreateTopic, DeleteTopic
from automq_broker.objects.keys import data_key
from automq_broker.wire.apis.k01_fetch import FetchTopic
from automq_broker.wire.apis.k03_metadata import MetadataRequest
from automq_broker.wire.codes import ErrorCode
from fakes.engine.handler_context import context_of, received
from fakes.engine.moves_world import Cluster, in_cluster, one_batch
from fakes.engine.transactions import marker, transactional
from fakes.metadata.meta_world import TRASH_OFF
from fakes.storage.memory_bucket import Faults
from fakes.virtual_time import run_virtual
from unit_broker.handlers.fetch.cold_fetch_support import BATCH, catch_up

LEADER, REPLICA = 1, 2
RACKS = {LEADER: "far", REPLICA: "near"}
SERVED, LATER = (ErrorCode.NONE, -1, True), (ErrorCode.NONE, -1, False)
TO_REPLICA, TO_LEADER = (ErrorCode.NONE, REPLICA, False), (ErrorCode.NONE, LEADER, False)
REFUSED = (ErrorCode.NOT_LEADER_OR_FOLLOWER, -1, False)


class Racks:
    """Two partitions of the leader with two batches each in the bucket, and a consumer in the replica's rack."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.nodes: dict[int, Any] = {}
        self._handle = ReadReplicaFetch(len(BATCH) * 3 // 2)

    async def start(self) -> None:
        await self._start_node(LEADER)
        zonal = {"automq.durability": "zonal"}  # these brokers cannot call a follower
        create = CreateTopic(name="t", topic_id=uuid.UUID(int=1), partitions=2, replication_factor=3, configs=zonal)
        self.streams = [row.stream_id for row in (await self.cluster.control.submit(create)).topic.partitions]
        await self.nodes[LEADER].serves(self.streams)
        await self._start_node(REPLICA)
        self.engine = self.nodes[LEADER].running.engine
        for index in range(2):
            await self.store(index, BATCH, BATCH)

    async def _start_node(self, node_id: int) -> None:
        node = self.nodes[node_id] = self.cluster.node(node_id)
        node.control, node.rack = node.link, RACKS[node_id]
        await node.run(node.start())

    async def store(self, index: int, *batches: bytes) -> None:
        for batch in batches:
            await self.engine.partition("t", index).append(batch)
        await self.engine.uploader.upload_all()

    def context(self, at: int, version: int = 12) -> Any:
        context = context_of(self.nodes[at], api_version=version, node_id=at, rack=RACKS[at], read_replica_lag_bytes=1)
        return replace(context, services=replace(context.services, rng=self.nodes[at].rng))

    async def rows(self, at: int, *offsets: int, version: int = 12, epoch: int = 0, **fields: Any) -> list[Any]:
        request = catch_up(list(range(len(offsets))), list(offsets), 1 << 20)
        for name, value in {"rack_id": "near", "max_wait_ms": 500, **fields}.items():
            setattr(request, name, value)
        request.topics[0].partitions[0].current_leader_epoch = epoch
        (topic,) = (await self._handle(request, self.context(at, version))).responses
        return sorted(topic.partitions, key=lambda row: row.partition_index)

    async def fetch(self, at: int, *offsets: int, **options: Any) -> list[tuple[int, int, bool]]:
        """For each partition its error, the preferred replica, and whether records came."""
        rows = await self.rows(at, *offsets, **options)
        return [(row.error_code, row.preferred_read_replica, bool(row.records)) for row in rows]


def in_racks(scenario: Callable[[Racks], Awaitable[None]]) -> None:
    async def play(cluster: Cluster) -> None:
        racks = Racks(cluster)
        await racks.start()
        await scenario(racks)

    run_virtual(in_cluster(play))


def test_a_consumer_far_behind_is_sent_to_a_replica_of_the_metadata_once_a_minute() -> None:
    async def scenario(racks: Racks) -> None:
        (topic,) = (await received(metadata.handle, MetadataRequest(topics=None), racks.context(LEADER))).topics
        assert topic.partitions[0].replica_nodes == [LEADER, LEADER, REPLICA]
        for _ in range(2):
            assert [await racks.fetch(LEADER, offset) for offset in (1, 0, 0)] == [[SERVED], [TO_REPLICA], [SERVED]]
            await asyncio.sleep(61)

    in_racks(scenario)


def test_a_topic_is_answered_once_if_only_some_of_its_partitions_are_sent_away() -> None:
    async def scenario(racks: Racks) -> None:
        async with asyncio.timeout(0.1):
            assert await racks.fetch(LEADER, 0, 2) == [TO_REPLICA, LATER]

    in_racks(scenario)


def test_a_consumer_that_asks_like_kafkajs_stays_with_the_leader() -> None:
    async def scenario(racks: Racks) -> None:
        assert await racks.fetch(LEADER, 0, version=11, epoch=-1) == [SERVED]
        assert await racks.fetch(LEADER, 0, version=11) == [TO_REPLICA]

    in_racks(scenario)


def test_a_replica_names_the_leader_for_all_that_it_cannot_serve() -> None:
    async def scenario(racks: Racks) -> None:
        racks.nodes[REPLICA].bucket.faults = Faults(latency_s=(5, 5))
        assert await racks.fetch(REPLICA, 0) == [TO_LEADER]
        racks.nodes[REPLICA].bucket.faults = Faults()
        await asyncio.sleep(10)
        await racks.engine.trimmer.advance_start(racks.engine.partition("t", 0), 1)
        assert [await racks.fetch(REPLICA, offset) for offset in range(3)] == [[TO_LEADER], [SERVED], [TO_LEADER]]

    in_racks(scenario)


def test_a_replica_at_another_epoch_neither_serves_nor_names_a_leader() -> None:
    async def scenario(racks: Racks) -> None:
        assert await racks.fetch(REPLICA, 0, epoch=1) == [REFUSED]

    in_racks(scenario)


def test_a_replica_lists_aborted_transactions_and_stops_at_an_open_one() -> None:
    async def scenario(racks: Racks) -> None:
        aborted = transactional(7, 0, 0, b"aborted"), marker(7, 0, is_commit=False)
        await racks.store(0, *aborted, transactional(8, 0, 0, b"open"))
        (row,) = await racks.rows(REPLICA, 2, isolation_level=1)
        assert sum(map(len, row.records)) == sum(map(len, aborted))
        assert [(each.producer_id, each.first_offset) for each in row.aborted_transactions] == [(7, 2)]
        assert (row.last_stable_offset, row.high_watermark) == (4, 5)
        assert await racks.fetch(REPLICA, 4, isolation_level=1) == [TO_LEADER]

    in_racks(scenario)


def test_a_partition_that_does_not_fit_a_replicas_response_is_served_later() -> None:
    async def scenario(racks: Racks) -> None:
        answers = {tuple(await racks.fetch(REPLICA, 0, 0, max_bytes=1)) for _ in range(12)}
        assert answers == {(LATER, SERVED), (SERVED, LATER)}

    in_racks(scenario)


def test_only_the_first_batch_of_a_response_may_exceed_its_limit() -> None:
    async def scenario(racks: Racks) -> None:
        for index in range(2):
            await racks.store(index, one_batch(bytes(9 * len(BATCH))))
        assert sorted(await racks.fetch(REPLICA, 2, 2, max_bytes=16 * len(BATCH))) == [LATER, SERVED]

    in_racks(scenario)


def test_an_object_that_is_gone_sends_only_its_partition_back() -> None:
    async def scenario(racks: Racks) -> None:
        (span,) = racks.cluster.control.state.ranges_from(racks.streams[0], 0, 1)
        await racks.cluster.bucket.delete_many([data_key(span.object_id)])
        assert await racks.fetch(REPLICA, 0, 0) == [TO_LEADER, SERVED]

    in_racks(scenario)


@pytest.mark.parametrize("spare_bytes", [0, 1])
def test_a_partition_crowded_out_by_the_replicas_own_returns_to_its_leader(spare_bytes: int) -> None:
    async def scenario(racks: Racks) -> None:
        await racks.cluster.assign(racks.streams[1:], REPLICA)
        await racks.nodes[REPLICA].serves(racks.streams[1:])
        rows = await racks.fetch(REPLICA, 0, 0, max_bytes=len(BATCH) + spare_bytes)
        assert rows == [TO_LEADER, SERVED]

    in_racks(scenario)


def test_a_consumer_that_prefers_the_old_leader_is_sent_on_without_an_error() -> None:
    async def scenario(racks: Racks) -> None:
        await racks.cluster.assign(racks.streams, REPLICA)
        await racks.nodes[REPLICA].serves(racks.streams)
        assert await racks.fetch(LEADER, 2, epoch=1) == [TO_REPLICA]

    in_racks(scenario)


@pytest.mark.parametrize("rack", RACKS.values())
def test_a_consumer_that_missed_a_topic_recreation_is_made_to_refresh_metadata(rack: str) -> None:
    async def scenario(racks: Racks) -> None:
        await racks.cluster.control.submit(TRASH_OFF)  # both topics then have the same leader epoch
        await racks.cluster.control.submit(DeleteTopic(topic_id=uuid.UUID(int=1), now_ms=0))
        made = await racks.cluster.control.submit(CreateTopic(name="t", topic_id=uuid.UUID(int=2), partitions=1))
        await asyncio.sleep(1)
        (elsewhere,) = RACKS.keys() - racks.cluster.owners([made.topic.partitions[0].stream_id])
        for _ in range(2):
            answers = {(await racks.fetch(elsewhere, 2, rack_id=rack))[0] for _ in range(4)}
            assert answers == {TO_LEADER if elsewhere == REPLICA else TO_REPLICA, REFUSED}

    in_racks(scenario)


def test_a_leader_that_has_yet_to_open_its_partition_does_not_send_consumers_to_itself() -> None:
    async def scenario(racks: Racks) -> None:
        racks.nodes[REPLICA].link.freeze()
        await racks.cluster.assign(racks.streams, REPLICA)
        await racks.nodes[LEADER].gave_up(racks.streams)
        assert await racks.fetch(REPLICA, 2, epoch=1) == [REFUSED]

    in_racks(scenario)


def test_a_redirect_stays_with_its_topic_where_topics_have_ids_and_no_names() -> None:
    async def scenario(racks: Racks) -> None:
        request = catch_up([0], [0], 1 << 20)
        request.rack_id = "near"
        request.topics = [
            FetchTopic(topic_id=uuid.UUID(int=number), partitions=request.topics[0].partitions) for number in (1, 2)
        ]
        topics = (await ReadReplicaFetch(1)(request, racks.context(LEADER, 16))).responses
        found = {topic.topic_id.int: [row.preferred_read_replica for row in topic.partitions] for topic in topics}
        assert found == {1: [REPLICA], 2: [-1]}

    in_racks(scenario)
