"""The leaders of a trashed topic keep every acknowledged record and transaction outcome, and serve them after a restore."""

import asyncio
import uuid

import pytest
from automq_broker.engine.dependencies import TopicSettings
from automq_broker.engine.produce.marker_writer import MarkerRequest
from automq_broker.kernel.errors import ClientFault
from automq_broker.metadata import trash
from automq_broker.metadata.commands import CreateTopic, DeleteTopic
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.metadata.trash import ReleaseHold, RestoreTopic
from automq_broker.wire import records
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.markers import Marker
from fakes.engine.engine_world import Fate, config_of, log_settings_of
from fakes.engine.moves_world import Cluster, Node, in_cluster, one_batch
from fakes.engine.transactions import transactional
from fakes.virtual_time import LoopClock, run_virtual

TOPIC = "orders"
TOPIC_ID = uuid.uuid5(uuid.NAMESPACE_OID, TOPIC)
PRODUCER = 7


async def led_by_one(cluster: Cluster, fate: Fate | None = None) -> tuple[Node, list[int]]:
    """Return broker 1 and the stream of TOPIC, whose records a and b are only in the WAL."""
    node = await cluster.start(1, fate)
    await cluster.make_topic(TRANSACTIONS_TOPIC, 1, owner=1)
    streams = await cluster.make_topic(TOPIC, 1, owner=1)
    await node.serves(streams)
    for sequence, value in enumerate((b"a", b"b")):
        await append(node, one_batch(value, producer=3, sequence=sequence))
    return node, streams


async def append(node: Node, batch: bytes, topic: str = TOPIC):
    return await node.running.engine.partition(topic, 0).append(batch)


async def send(node: Node, batch: bytes) -> None:
    """Append as a client does, which retries once if a new leader asks for its earlier batches first."""
    try:
        await append(node, batch)
    except ClientFault as fault:
        if fault.code != ErrorCode.NOT_LEADER_OR_FOLLOWER:
            raise
        await append(node, batch)


async def delete(cluster: Cluster) -> None:
    await cluster.control.submit(DeleteTopic(topic_id=TOPIC_ID, now_ms=LoopClock().now_ms()))


async def restore(cluster: Cluster, name: str = TOPIC, *, swaps: bool = False) -> None:
    now_ms = LoopClock().now_ms()
    await cluster.control.submit(
        RestoreTopic(topic_id=TOPIC_ID, name=name, new_topic_id=uuid.UUID(int=99), swaps=swaps, now_ms=now_ms)
    )


async def settled(cluster: Cluster) -> None:
    async with asyncio.timeout(2):
        while not trash.is_settled(cluster.control.state, TOPIC_ID):
            await asyncio.sleep(0.01)


async def served(node: Node, streams: list[int]) -> None:
    await asyncio.wait_for(node.serves(streams), 2)


async def begin_transaction(node: Node) -> None:
    partition = node.running.engine.partition(TOPIC, 0)
    await partition.append(transactional(PRODUCER, 0, 0, b"in a transaction"))


async def mark(node: Node, stream_id: int, *, is_commit: bool, number: int = 1) -> ErrorCode:
    """Send a marker request as a coordinator does, until the leader has loaded its producer state."""
    while True:
        result = asyncio.get_running_loop().create_future()
        epoch = node.link.state.streams[stream_id].epoch
        request = MarkerRequest(stream_id, epoch, PRODUCER, 0, Marker(is_commit=is_commit, coordinator_epoch=0), number)
        node.running.engine.marker_writer.take(request, result.set_result)
        if (code := await result) != ErrorCode.COORDINATOR_LOAD_IN_PROGRESS:
            return code
        await asyncio.sleep(0.1)


def test_records_that_were_only_in_the_wal_are_uploaded_promptly_and_the_partition_is_dropped() -> None:
    async def scenario(cluster: Cluster) -> None:
        node, streams = await led_by_one(cluster)
        partition = node.running.engine.partition(TOPIC, 0)
        await delete(cluster)
        with pytest.raises(ClientFault) as refused:
            await append(node, one_batch(b"late"))
        assert refused.value.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        with pytest.raises(ClientFault):
            partition.append(one_batch(b"late"))
        await settled(cluster)
        await asyncio.wait_for(node.gave_up(streams), 1)
        assert cluster.control.state.streams[streams[0]].committed_end == 2
        await restore(cluster)
        await served(node, streams)
        assert await node.read_back(TOPIC, 0) == [b"a", b"b"]

    run_virtual(in_cluster(scenario))


@pytest.mark.parametrize("is_taken_over", [False, True], ids=["restart", "takeover"])
@pytest.mark.parametrize("applied", [False, True], ids=["before", "after"])
@pytest.mark.parametrize("effect", range(1, 6))
def test_leader_that_crashes_while_it_settles_loses_nothing(effect: int, applied: bool, is_taken_over: bool) -> None:
    async def scenario(cluster: Cluster) -> None:
        node, streams = await led_by_one(cluster)
        node.fate.dies_at, node.fate.applied = node.fate.count + effect, applied
        await delete(cluster)
        await asyncio.sleep(1)
        await node.die()
        if is_taken_over:
            leader, adopter = await cluster.start(2), cluster.node(1)
            await adopter.run(adopter.adopt(await cluster.take_over(1)))
        else:
            leader = await cluster.start(1)
        await settled(cluster)
        await restore(cluster, "copy")
        await served(leader, streams)
        assert await leader.read_back("copy", 0) == [b"a", b"b"]

    run_virtual(in_cluster(scenario))


@pytest.mark.parametrize("pause_s", [0, 0.001, 0.01, 0.05])
def test_restore_right_after_the_deletion_reopens_the_partition_and_still_detects_retries(pause_s: float) -> None:
    async def scenario(cluster: Cluster) -> None:
        node, streams = await led_by_one(cluster)
        deleting = asyncio.create_task(delete(cluster))
        await asyncio.sleep(pause_s)
        await asyncio.gather(deleting, restore(cluster))
        await served(node, streams)
        assert node.running.engine.partition(TOPIC, 0).stream_epoch > 0
        assert (await append(node, one_batch(b"b", producer=3, sequence=1))).is_duplicate
        assert await node.read_back(TOPIC, 0) == [b"a", b"b"]

    run_virtual(in_cluster(scenario))


def test_restore_while_the_leader_is_dead_brings_the_records_of_its_wal() -> None:
    async def scenario(cluster: Cluster) -> None:
        node, streams = await led_by_one(cluster)
        await node.die()
        await delete(cluster)
        await restore(cluster)
        node = await cluster.start(1)
        await served(node, streams)
        assert await node.read_back(TOPIC, 0) == [b"a", b"b"]

    run_virtual(in_cluster(scenario))


@pytest.mark.parametrize("is_restored", [False, True])
def test_broker_that_missed_the_records_follows_a_reloaded_snapshot(is_restored: bool) -> None:
    async def scenario(cluster: Cluster) -> None:
        node, streams = await led_by_one(cluster)
        partition = node.running.engine.partition(TOPIC, 0)
        node.link.freeze()
        await delete(cluster)
        if is_restored:
            await restore(cluster)
        node.link._unheard.clear()  # a reload delivers no records
        node.running.engine.open_partitions.reloaded(cluster.control.state)
        node.link.thaw()
        assert not partition.is_open
        if not is_restored:
            await settled(cluster)
            await restore(cluster)
        await served(node, streams)
        assert await node.read_back(TOPIC, 0) == [b"a", b"b"]

    run_virtual(in_cluster(scenario))


@pytest.mark.parametrize("is_commit", [True, False])
@pytest.mark.parametrize("event", ["nothing", "restart", "move"])
def test_partition_takes_its_marker_before_it_settles(event: str, is_commit: bool) -> None:
    async def scenario(cluster: Cluster) -> None:
        node, streams = await led_by_one(cluster)
        await begin_transaction(node)
        await delete(cluster)
        await asyncio.sleep(2)
        assert cluster.control.state.streams[streams[0]].committed_end == 3, "the upload does not wait for the marker"
        if event == "restart":
            await node.die()
            node = await cluster.start(1)
        elif event == "move":
            node = await cluster.start(2)
            await cluster.assign(streams, 2)
        await asyncio.sleep(60)
        assert cluster.owners(streams) == {node.node_id}
        assert event == "nothing" or streams[0] not in node.announced
        assert await mark(node, streams[0], is_commit=is_commit) == ErrorCode.NONE
        await settled(cluster)
        await restore(cluster, "copy")
        await cluster.assign(streams, node.node_id)
        await asyncio.sleep(1)
        await served(node, streams)
        partition = node.running.engine.partition("copy", 0)
        assert partition.log.last_stable_offset == 4
        aborted = await node.running.engine.reader.aborted.among(partition, 0, 4)
        assert [each.first_offset for each in aborted] == ([] if is_commit else [2])

    run_virtual(in_cluster(scenario))


def test_late_copy_of_an_earlier_marker_does_not_end_the_open_transaction() -> None:
    async def scenario(cluster: Cluster) -> None:
        node, streams = await led_by_one(cluster)
        await begin_transaction(node)
        await mark(node, streams[0], is_commit=False)
        await append(node, transactional(PRODUCER, 0, 1, b"in the next"))
        await delete(cluster)
        assert await mark(node, streams[0], is_commit=False) == ErrorCode.NONE
        await asyncio.sleep(5)
        assert not trash.is_settled(cluster.control.state, TOPIC_ID)

    run_virtual(in_cluster(scenario))


def test_hanging_transaction_does_not_delay_a_restore_under_the_old_name() -> None:
    async def scenario(cluster: Cluster) -> None:
        node, streams = await led_by_one(cluster)
        await begin_transaction(node)
        await delete(cluster)
        await asyncio.sleep(5)
        await restore(cluster)
        await served(node, streams)
        assert await mark(node, streams[0], is_commit=True) == ErrorCode.NONE
        assert node.running.engine.partition(TOPIC, 0).log.last_stable_offset == 4

    run_virtual(in_cluster(scenario))


def test_producer_that_starts_at_sequence_zero_under_a_new_name_is_no_retry() -> None:
    async def scenario(cluster: Cluster) -> None:
        node, streams = await led_by_one(cluster)
        await delete(cluster)
        await settled(cluster)
        await restore(cluster, "copy")
        await served(node, streams)
        first = one_batch(b"c", producer=3, sequence=0)
        assert (await append(node, first, "copy")).base_offset == 2
        for is_uploaded in (False, True):  # from here on, retries are detected as usual
            if is_uploaded:
                await node.running.engine.uploader.upload_all()
            await node.die()
            node = await cluster.start(1)
            assert (await append(node, first, "copy")).base_offset == 2
        assert await node.read_back("copy", 0) == [b"a", b"b", b"c"]

    run_virtual(in_cluster(scenario))


def test_clients_of_a_swapped_newcomer_continue() -> None:
    """librdkafka treats a sequence gap as fatal, and the Java consumer ignores a leader epoch below one that it knows."""

    async def scenario(cluster: Cluster) -> None:
        node, streams = await led_by_one(cluster)
        await delete(cluster)
        created = await cluster.control.submit(CreateTopic(name=TOPIC, topic_id=uuid.UUID(int=5), partitions=1))
        await served(node, [created.topic.partitions[0].stream_id])
        await send(node, one_batch(b"for the newcomer", producer=3, sequence=2))
        for _ in range(3):
            await node.die()
            node = await cluster.start(1)
        known_epoch = node.running.engine.partition(TOPIC, 0).stream_epoch
        await restore(cluster, swaps=True)
        await served(node, streams)
        partition = node.running.engine.partition(TOPIC, 0)
        assert partition.stream_epoch > known_epoch
        assert node.running.engine.end_offset_for_epoch(partition, 0) == (0, 2)
        await send(node, one_batch(b"c", producer=3, sequence=3))
        with pytest.raises(ClientFault) as refused:
            await send(node, one_batch(b"after a real gap", producer=3, sequence=5))
        assert refused.value.code == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        assert await node.read_back(TOPIC, 0) == [b"a", b"b", b"c"]

    run_virtual(in_cluster(scenario))


@pytest.mark.parametrize(
    "configs",
    [{"retention.ms": "1000"}, {"cleanup.policy": "compact", "segment.ms": "1"}],
    ids=["retention", "cleaner"],
)
def test_restored_records_stay_until_the_hold_is_released(configs: dict[str, str]) -> None:
    async def scenario(cluster: Cluster) -> None:
        node = cluster.node(1)
        node.topics = TopicSettings(settings_of=log_settings_of, config_of=config_of)
        await node.run(node.start())
        created = await cluster.control.submit(
            CreateTopic(name=TOPIC, topic_id=TOPIC_ID, partitions=1, configs=configs)
        )
        streams, engine = [created.topic.partitions[0].stream_id], node.running.engine
        await served(node, streams)
        for _ in range(3):
            await append(node, records.encode_batch([records.Record(timestamp=LoopClock().now_ms(), key=b"k")]))

        async def records_after_cleanup() -> int:
            await asyncio.sleep(3600)
            await engine.retention.run_once()
            await engine.cleaner.run_once()
            return sum(each.records for each in cluster.control.state.stream(streams[0]).ranges)

        await delete(cluster)
        assert await records_after_cleanup() == 3
        await restore(cluster)
        assert await records_after_cleanup() == 3
        await cluster.control.submit(ReleaseHold(topic_id=TOPIC_ID))
        assert await records_after_cleanup() < 3

    run_virtual(in_cluster(scenario))
