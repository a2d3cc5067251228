"""A cut delays only commits and DeleteRecords, ends its hold in every case, and says why it fails."""

import asyncio
import functools
from array import array
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from automq_broker.assembly.point_cut import CutService
from automq_broker.assembly.transactions import Transactions
from automq_broker.cluster_jobs.point_cut import CutFailed
from automq_broker.coordinators.transactions import TransactionCoordinatorConfig
from automq_broker.engine.point_hold import HOLD_S, HOLD_S_MAX, CutStep
from automq_broker.kernel.errors import Retry
from automq_broker.kernel.ids import NodeId, Offset
from automq_broker.metadata import keyspaces
from automq_broker.metadata.commands import CATCH_UP, FenceNode, NodeStopped
from automq_broker.metadata.internal_topics import OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from automq_broker.metadata.records import StreamClosed, StreamsAssigned
from automq_broker.ports import PeerUnavailable
from automq_broker.transactions.messages import AddRequest, EndRequest, InitRequest
from automq_broker.transactions.transaction import TopicPartition
from automq_broker.wire.apis.k20014_cut_step import CutStepRequest
from automq_broker.wire.codes import ErrorCode
from fakes.engine.moves_world import Cluster, Node, in_cluster, one_batch
from fakes.storage.memory_bucket import Faults
from fakes.virtual_time import LoopClock, run_virtual

DATA = "data"
LEADERS = {DATA: 1, OFFSETS_TOPIC: 2, SHARE_STATE_TOPIC: 2, TRANSACTIONS_TOPIC: 2}


class Brokers:
    """Two brokers. The first leads the data and takes the cuts, and the second has all coordinators."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.nodes: dict[int, Node] = {}
        self.transactions: dict[int, Transactions] = {}
        self.cuts: dict[int, CutService] = {}
        self.streams: dict[str, int] = {}
        self.sent: list[CutStepRequest] = []
        self.unreachable_at: CutStep | None = None

    async def start(self) -> None:
        for node_id in (1, 2):
            node = self.nodes[node_id] = await self.cluster.start(node_id)
            config = TransactionCoordinatorConfig()
            own = Transactions(node.running, LoopClock(), node.supervisor, self._send, config)
            self.transactions[node_id] = own
            self.cuts[node_id] = CutService(node.running.engine, own.coordinators, self._send)
        for name, leader in LEADERS.items():
            (self.streams[name],) = await self.cluster.make_topic(name, 1, leader)
            await self.nodes[leader].serves([self.streams[name]])
        await asyncio.sleep(1)

    async def _send(self, node_id: NodeId, request: Any) -> Any:
        if not isinstance(request, CutStepRequest):
            return await self.transactions[node_id].answer(request)
        self.sent.append(request)
        if request.step == self.unreachable_at:
            raise PeerUnavailable("connection refused")
        return await self.cuts[node_id].answer(request)

    async def take(self, meanwhile: Callable[[], Awaitable[object]] | None = None) -> dict[str, int]:
        """Take a cut, with `meanwhile` just before its snapshot. Return the snapshot's end offsets."""

        async def pin() -> dict[str, int]:
            if meanwhile is not None:
                await meanwhile()
            await self.cluster.control.submit(CATCH_UP)
            return self.ends()

        return await self.cuts[1].cut.take(pin)

    def ends(self) -> dict[str, int]:
        state = self.cluster.control.state
        return {name: state.stream_head(stream).committed_end for name, stream in self.streams.items()}

    async def append(self, topic: str) -> None:
        await self.nodes[LEADERS[topic]].running.engine.partition(topic, 0).append(one_batch(b"x"))

    async def commit(self, timeout_ms: int = 1000) -> float:
        """Commit a transaction, and return how long that took."""
        coordinators, began = self.transactions[2].coordinators, asyncio.get_running_loop().time()
        who = (await coordinators.init(InitRequest("id", timeout_ms, None), _same)).who
        await coordinators.add(AddRequest("id", who, frozenset({TopicPartition(DATA, 0)}), 0), _same)
        assert (await coordinators.end(EndRequest("id", who, True, 0), _same)).error is ErrorCode.NONE
        return asyncio.get_running_loop().time() - began


def _same(answer: Any) -> Any:
    return answer


def with_brokers(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Run an asynchronous test with started `Brokers`, on virtual time."""

    def run() -> None:
        async def scenario(cluster: Cluster) -> None:
            brokers = Brokers(cluster)
            await brokers.start()
            async with asyncio.timeout(120):
                await test(brokers)

        run_virtual(in_cluster(scenario))

    functools.update_wrapper(run, test)
    del run.__wrapped__
    return run


@with_brokers
async def test_appends_continue_and_later_offsets_stay_out_of_the_snapshot(brokers: Brokers) -> None:
    topics = (DATA, OFFSETS_TOPIC, SHARE_STATE_TOPIC)

    async def append_and_upload() -> None:
        for topic in topics:
            await brokers.append(topic)
        for node in brokers.nodes.values():
            await node.running.engine.uploader.upload_round()

    for topic in topics:
        await brokers.append(topic)
    ends = await brokers.take(append_and_upload)
    assert [ends[each] for each in topics] == [2, 1, 1]
    ends = await brokers.take()
    assert [ends[each] for each in topics] == [2, 2, 2]


@with_brokers
async def test_commits_and_deletions_wait_until_after_the_snapshot(brokers: Brokers) -> None:
    engine, waiting = brokers.nodes[1].running.engine, []

    async def start_both() -> None:
        deletion = engine.trimmer.advance_start(engine.partition(DATA, 0), Offset(1))
        waiting.extend(map(asyncio.ensure_future, (brokers.commit(), deletion)))
        await asyncio.sleep(2)  # longer than the transaction's timeout
        assert not any(each.done() for each in waiting)

    await brokers.append(DATA)
    await brokers.take(start_both)
    commit_s, _ = await asyncio.gather(*waiting)
    assert commit_s < HOLD_S


@with_brokers
async def test_the_hold_ends_by_itself_when_the_taker_disappears(brokers: Brokers) -> None:
    is_held = asyncio.Event()

    async def hang() -> None:
        is_held.set()
        await asyncio.Event().wait()

    taking = asyncio.ensure_future(brokers.take(hang))
    await is_held.wait()
    taking.cancel()
    assert 1 < await brokers.commit() < 3
    await brokers.take()


@with_brokers
async def test_a_long_hold_ends_before_a_waiting_commit_misses_its_timeout(brokers: Brokers) -> None:
    async def commit_as_kafka_streams() -> None:
        assert HOLD_S < await brokers.commit(timeout_ms=10_000) < 9

    with pytest.raises(CutFailed, match="its hold ended"):
        await brokers.take(commit_as_kafka_streams)


@pytest.mark.parametrize(("has_disks", "timeout_ms"), [(True, 10_000), (False, 60_000)])
def test_points_succeed_beside_transactions_if_each_request_takes_a_second(has_disks: bool, timeout_ms: int) -> None:
    async def scenario(cluster: Cluster) -> None:
        brokers = Brokers(cluster)
        await brokers.start()
        for bucket in (cluster.bucket, *(node.bucket for node in brokers.nodes.values())):
            bucket.faults = Faults(latency_s=(0.9, 1.1))

        async def change_metadata() -> None:
            await cluster.control.submit(keyspaces.ERASED_UNTIL.command({1: len(brokers.sent)}))

        for delay_s in range(8):
            await brokers.append(DATA)
            taking = asyncio.ensure_future(brokers.take(change_metadata))
            await asyncio.sleep(delay_s)
            while not taking.done():
                await brokers.append(OFFSETS_TOPIC)
                assert await brokers.commit(timeout_ms) < timeout_ms / 1000
                await asyncio.sleep(3)
            await taking

    run_virtual(in_cluster(scenario, has_disks=has_disks))


@with_brokers
async def test_an_expired_hold_fails_the_point_also_if_its_requests_are_repeated(brokers: Brokers) -> None:
    async def expire_and_repeat() -> None:
        await asyncio.sleep(HOLD_S_MAX + 0.2)
        for request in list(brokers.sent):
            await brokers.cuts[2].answer(request)
        assert await brokers.commit() < 1

    with pytest.raises(CutFailed, match="its hold ended"):
        await brokers.take(expire_and_repeat)


@with_brokers
async def test_a_failure_releases_the_commits_at_once(brokers: Brokers) -> None:
    async def fail() -> None:
        raise Retry("no controller", 1.0)

    with pytest.raises(Retry):
        await brokers.take(fail)
    brokers.unreachable_at = CutStep.UPLOAD
    with pytest.raises(CutFailed, match="broker 2 did not answer: connection refused"):
        await brokers.take()
    assert await brokers.commit() < 1


@with_brokers
async def test_a_coordinator_moves_without_delay_and_fails_the_point(brokers: Brokers) -> None:
    async def move() -> None:
        await brokers.append(OFFSETS_TOPIC)
        await brokers.cluster.assign([brokers.streams[OFFSETS_TOPIC]], 1)
        await brokers.nodes[1].serves([brokers.streams[OFFSETS_TOPIC]])

    with pytest.raises(CutFailed, match="broker 2: the coordinator of __consumer_offsets-0 moved"):
        await brokers.take(move)


@with_brokers
async def test_other_partitions_may_move_and_topics_may_be_created(brokers: Brokers) -> None:
    async def change() -> None:
        await brokers.cluster.assign([brokers.streams[DATA]], 2)
        await brokers.nodes[2].serves([brokers.streams[DATA], *await brokers.cluster.make_topic("new", 1, 2)])

    await brokers.append(DATA)
    assert (await brokers.take(change))[DATA] == 1


@with_brokers
async def test_a_replaced_broker_that_still_answers_fails_the_point(brokers: Brokers) -> None:
    async def replace() -> None:
        brokers.nodes[2].link.freeze()
        await brokers.cluster.take_over(2)

    with pytest.raises(CutFailed, match="broker 2 started or was replaced"):
        await brokers.take(replace)


@with_brokers
async def test_a_missing_broker_fails_the_point_before_anything_is_held(brokers: Brokers) -> None:
    own = {"node_id": NodeId(2), "broker_epoch": brokers.nodes[2].running.engine.broker_epoch}
    await brokers.nodes[2].die()
    for command, reason in ((FenceNode(**own), "FENCED"), (NodeStopped(**own, clean=False), "stopped")):
        await brokers.cluster.control.submit(command)
        with pytest.raises(CutFailed, match=f"broker 2 is {reason}"):
            await brokers.take()
    assert not brokers.sent


@with_brokers
async def test_a_partition_that_waits_for_its_broker_after_a_rescue_fails_the_point(brokers: Brokers) -> None:
    (stream_id,) = await brokers.cluster.make_topic("rescued", 1, 1)
    await brokers.nodes[1].serves([stream_id])
    for record in (StreamClosed(stream_id=stream_id), StreamsAssigned(node_id=9, stream_ids=array("q", [stream_id]))):
        brokers.nodes[1].running.engine.metadata.state.replay(record)
    with pytest.raises(CutFailed, match="broker 9 has not started since the rescue"):
        await brokers.take()


@with_brokers
async def test_an_upload_of_later_offsets_during_the_hold_fails_the_point(brokers: Brokers) -> None:
    async def upload_everything() -> None:
        await brokers.append(OFFSETS_TOPIC)
        await brokers.nodes[2].running.engine.uploader.upload_all()

    with pytest.raises(CutFailed, match="broker 2: it had to upload group offsets early"):
        await brokers.take(upload_everything)


@with_brokers
async def test_a_transaction_coordinator_that_starts_during_the_hold_fails_the_point(brokers: Brokers) -> None:
    async def add_coordinator() -> None:
        await brokers.cluster.assign([brokers.streams[TRANSACTIONS_TOPIC]], 1)
        await brokers.nodes[1].serves([brokers.streams[TRANSACTIONS_TOPIC]])
        await asyncio.sleep(1)

    with pytest.raises(CutFailed, match="broker 1: a transaction coordinator moved or was reloaded"):
        await brokers.take(add_coordinator)
