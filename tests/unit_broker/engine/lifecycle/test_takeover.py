"""Tests the takeover: a dead broker's WAL is uploaded and survivors serve its partitions, despite further crashes."""

import asyncio
from dataclasses import replace
from typing import Any

import pytest
from automq_broker.contract.adopt import AdoptOutcome, AdoptReport
from automq_broker.engine.lifecycle.takeover import NotAdoptable
from automq_broker.kernel.errors import Fenced, Refused, Retry
from automq_broker.metadata.commands import Command, DeleteTopic, TakeoverDone
from automq_broker.metadata.rows import NodeStatus
from automq_broker.ports import WalWriteFailed
from automq_broker.wal import superblock as superblocks
from automq_broker.wal.format import RING_POSITION
from fakes.engine.engine_world import Fate
from fakes.engine.moves_world import Cluster, in_cluster, one_batch
from fakes.storage.memory_bucket import Faults
from fakes.virtual_time import run_virtual
from unit_broker.engine.lifecycle.takeover_support import (
    TOPIC,
    adopted,
    check_replacement,
    check_served,
    crash_broker,
    pages,
)


@pytest.mark.parametrize("has_disks", [True, False], ids=["disks", "bulks"])
def test_survivor_serves_all_acked_records_and_the_replacement_starts_clean(has_disks: bool) -> None:
    async def scenario(cluster: Cluster) -> None:
        died = await crash_broker(cluster)
        epoch = await cluster.take_over(1)
        report = await adopted(cluster, epoch)
        assert report is not None
        assert report.outcome is AdoptOutcome.DRAINED
        assert report.streams_closed == 4
        assert [(row.start_offset, row.end_offset) for row in report.streams] == [(4, 8), (4, 4), (0, 0), (2, 4)]
        assert report.batches == 6
        assert list(report.seconds) == ["claim", "scan", "confirm", "drain", "close"]
        await check_served(cluster, died, died.survivor)
        replacement = await check_replacement(cluster)
        assert not replacement.running.engine.open_partitions.by_stream

    run_virtual(in_cluster(scenario, has_disks=has_disks))


def test_takeover_reports_completion_until_a_controller_responds(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(cluster: Cluster) -> None:
        died = await crash_broker(cluster)
        submit, timeouts = cluster.control.submit, [Retry("no controller has answered", 1.0) for _ in range(3)]

        async def unanswered(command: Command[Any]) -> Any:
            if isinstance(command, TakeoverDone) and timeouts:
                raise timeouts.pop()
            return await submit(command)

        monkeypatch.setattr(cluster.control, "submit", unanswered)
        assert await adopted(cluster, await cluster.take_over(1))
        assert cluster.control.state.nodes[1].status is NodeStatus.STOPPED
        await check_served(cluster, died, died.survivor)

    run_virtual(in_cluster(scenario))


def effects_of_an_adoption(*, has_disks: bool) -> int:
    async def scenario(cluster: Cluster) -> int:
        await crash_broker(cluster)
        fate = Fate()
        assert await adopted(cluster, await cluster.take_over(1), fate)
        return fate.count

    return run_virtual(in_cluster(scenario, has_disks=has_disks))


EFFECTS = 15
"""An upper bound of the side effects in a takeover, checked by `test_crash_points_cover_all_side_effects`."""


@pytest.mark.parametrize("has_disks", [True, False], ids=["disks", "bulks"])
def test_crash_points_cover_all_side_effects(has_disks: bool) -> None:
    assert 9 < effects_of_an_adoption(has_disks=has_disks) <= EFFECTS


@pytest.mark.sampled(8)
@pytest.mark.parametrize("has_disks", [True, False], ids=["disks", "bulks"])
@pytest.mark.parametrize("then", ["the same adopter", "a later adopter", "the broker itself"])
@pytest.mark.parametrize("applied", [False, True], ids=["before", "after"])
@pytest.mark.parametrize("dies_at", range(1, EFFECTS + 1))
def test_takeover_that_crashes_at_any_point_is_continued(
    dies_at: int, applied: bool, then: str, has_disks: bool
) -> None:
    async def scenario(cluster: Cluster) -> None:
        died = await crash_broker(cluster)
        epoch = await cluster.take_over(1)
        first = await adopted(cluster, epoch, Fate(dies_at=dies_at, applied=applied))
        is_over = cluster.control.state.nodes[1].status is NodeStatus.STOPPED
        assert is_over or first is None
        if then == "the broker itself" and not is_over:
            broker = await cluster.start(1)
            await cluster.assign(died.streams, 1)
            await check_served(cluster, died, broker)
            return
        if then == "a later adopter" and not is_over:
            epoch = await cluster.take_over(1, key=2)
        second = await adopted(cluster, epoch)
        assert second is not None
        assert second.outcome is AdoptOutcome.DRAINED
        await check_served(cluster, died, died.survivor)
        await check_replacement(cluster)

    run_virtual(in_cluster(scenario, has_disks=has_disks))


def test_third_takeover_process_finishes_after_two_have_crashed() -> None:
    async def scenario(dies_first: int, dies_second: int) -> None:
        async def run(cluster: Cluster) -> None:
            died = await crash_broker(cluster)
            await adopted(cluster, await cluster.take_over(1), Fate(dies_at=dies_first, applied=True))
            await adopted(cluster, await cluster.take_over(1, key=2), Fate(dies_at=dies_second))
            assert await adopted(cluster, await cluster.take_over(1, key=3))
            await check_served(cluster, died, died.survivor)

        await in_cluster(run)

    for dies_first in (1, 3, 5):
        for dies_second in (1, 2, 4, 6):
            run_virtual(scenario(dies_first, dies_second))


def test_broker_that_restarts_first_supersedes_the_takeover() -> None:
    async def scenario(cluster: Cluster) -> None:
        died = await crash_broker(cluster)
        epoch = await cluster.take_over(1)
        broker = await cluster.start(1)
        platter = bytes(broker.device.platter)
        adopter = cluster.node(1)
        with pytest.raises(NotAdoptable, match="superseded: node 1 is ACTIVE") as refused:
            await adopter.run(adopter.adopt(epoch))
        assert refused.value.outcome is AdoptOutcome.SUPERSEDED
        assert bytes(broker.device.platter) == platter
        await cluster.assign(died.streams, 1)
        await check_served(cluster, died, broker)

    run_virtual(in_cluster(scenario))


def test_paused_and_superseded_takeover_ends_at_its_next_command() -> None:
    async def scenario(cluster: Cluster) -> None:
        died = await crash_broker(cluster)
        old_epoch = await cluster.take_over(1)
        sleeper = cluster.node(1)
        sleeper.bucket.faults = Faults(outage=True)
        sleeping = sleeper.run(sleeper.adopt(old_epoch))
        await asyncio.sleep(5)
        cluster.disks[1] = bytearray(sleeper.device.platter)  # the volume is elsewhere now
        assert await adopted(cluster, await cluster.take_over(1, key=2))
        sleeper.bucket.faults = Faults()
        with pytest.raises(Fenced, match=r"EPOCH_GONE|another process"):
            await sleeping
        await check_served(cluster, died, died.survivor)

    run_virtual(in_cluster(scenario))


def test_volume_that_is_detached_during_the_scan_and_reads_as_zeros_loses_nothing() -> None:
    async def scenario(cluster: Cluster) -> None:
        died = await crash_broker(cluster)
        epoch = await cluster.take_over(1)
        adopter = cluster.node(1)
        device, read = adopter.device, adopter.device.read

        async def read_until_detached(position: int, length: int) -> memoryview:
            if position < RING_POSITION:
                return await read(position, length)
            device.is_failed = True
            return memoryview(bytes(length))

        device.read = read_until_detached
        adopter.run(adopter.adopt(epoch))
        assert isinstance(await adopter.supervisor.wait_failed(), WalWriteFailed)
        await adopter.die()
        assert await adopted(cluster, epoch)
        await check_served(cluster, died, died.survivor)

    run_virtual(in_cluster(scenario))


@pytest.mark.parametrize("has_disks", [True, False], ids=["disks", "bulks"])
def test_throttling_bucket_only_slows_the_takeover(has_disks: bool) -> None:
    async def scenario(cluster: Cluster) -> None:
        died = await crash_broker(cluster)
        epoch = await cluster.take_over(1)
        adopter = cluster.node(1)
        adopter.bucket.faults = Faults(outage=True)
        work = adopter.run(adopter.adopt(epoch))
        await asyncio.sleep(600)
        assert not work.done()
        assert cluster.control.state.nodes[1].status is NodeStatus.RESCUING
        adopter.bucket.faults = Faults(unavailable=0.5)
        assert (await work).outcome is AdoptOutcome.DRAINED
        await check_served(cluster, died, died.survivor)

    run_virtual(in_cluster(scenario, has_disks=has_disks))


@pytest.mark.parametrize("has_disks", [True, False], ids=["disks", "bulks"])
def test_topic_deletion_does_not_block_the_takeover(has_disks: bool) -> None:
    async def scenario(cluster: Cluster) -> None:
        await crash_broker(cluster)
        epoch = await cluster.take_over(1)
        adopter = cluster.node(1)
        adopter.bucket.faults = Faults(outage=True)
        work = adopter.run(adopter.adopt(epoch))
        await asyncio.sleep(5)
        topic = cluster.control.state.topic(TOPIC)
        assert topic is not None
        await cluster.control.submit(DeleteTopic(topic_id=topic.topic_id, now_ms=0))
        adopter.bucket.faults = Faults()
        assert (await work).outcome is AdoptOutcome.DRAINED
        await adopter.die()
        await check_replacement(cluster)

    run_virtual(in_cluster(scenario, has_disks=has_disks))


@pytest.mark.parametrize("has_disks", [True, False], ids=["disks", "bulks"])
def test_offline_target_opens_its_new_partitions_when_it_returns(has_disks: bool) -> None:
    async def scenario(cluster: Cluster) -> None:
        died = await crash_broker(cluster)
        await died.survivor.die()
        await adopted(cluster, await cluster.take_over(1))
        assert cluster.owners(died.streams) == {-1}
        await check_served(cluster, died, await cluster.start(2))

    run_virtual(in_cluster(scenario, has_disks=has_disks))


@pytest.mark.parametrize(
    ("wrong", "outcome"),
    [
        ("no takeover", AdoptOutcome.NOT_PROVEN_DEAD),
        ("an epoch that nobody granted", AdoptOutcome.NOT_PROVEN_DEAD),
        ("an unknown node", AdoptOutcome.NOT_PROVEN_DEAD),
        ("an older takeover", AdoptOutcome.SUPERSEDED),
        ("another node's disk", AdoptOutcome.FOREIGN),
        ("another cluster's disk", AdoptOutcome.FOREIGN),
        ("a copy of the disk", AdoptOutcome.FOREIGN),
        ("an empty disk", AdoptOutcome.FOREIGN),
        ("an old snapshot of the disk", AdoptOutcome.ROLLED_BACK),
        ("a disk that somebody wrote to", AdoptOutcome.SUPERSEDED),
    ],
)
def test_invalid_wal_is_rejected_with_the_reason_and_left_unchanged(wrong: str, outcome: AdoptOutcome) -> None:
    async def scenario(cluster: Cluster) -> None:
        early = await cluster.start(1)
        await early.die()
        snapshot = bytearray(cluster.disks[1])
        died = await crash_broker(cluster)
        state = cluster.control.state
        epoch = state.nodes[1].broker_epoch if wrong == "no takeover" else await cluster.take_over(1)
        adopter = cluster.node(1)
        match wrong:
            case "an epoch that nobody granted":
                epoch += 1
            case "an unknown node":
                adopter.node_id = 9
            case "an older takeover":
                await cluster.take_over(1, key=2)
            case "another node's disk":
                adopter.device.platter = died.survivor.device.platter
            case "another cluster's disk" | "a disk that somebody wrote to":
                page = superblocks.newest_superblock(*pages(cluster.disks[1]))
                change = {"cluster_id": "other"} if "cluster" in wrong else {"wal_epoch": epoch + 1}
                rewrite(cluster.disks[1], replace(page, counter=page.counter + 1, **change))
            case "a copy of the disk":
                adopter.device.handle = "memory:other"
            case "an empty disk":
                adopter.device.platter = bytearray(len(snapshot))
            case "an old snapshot of the disk":
                adopter.device.platter = snapshot
        before = bytes(adopter.device.platter)
        with pytest.raises(NotAdoptable) as refused:
            await adopter.run(adopter.adopt(epoch))
        assert refused.value.outcome is outcome
        assert bytes(adopter.device.platter) == before
        assert adopter.link.sent == []
        assert cluster.owners(died.streams) == {1}

    run_virtual(in_cluster(scenario))


def test_wal_rolled_back_within_its_epoch_is_rejected_and_its_newest_state_used() -> None:
    async def scenario(cluster: Cluster) -> None:
        node, survivor = await cluster.start(1), await cluster.start(2)
        streams = await cluster.make_topic(TOPIC, 1, owner=1)
        await node.serves(streams)
        partition = node.running.engine.partition(TOPIC, 0)
        await partition.append(one_batch(b"a"))
        old = bytearray(cluster.disks[1])
        await partition.append(one_batch(b"b"))
        await node.running.engine.uploader.upload_round()
        await partition.append(one_batch(b"c"))
        await node.die()
        epoch = await cluster.take_over(1)
        adopter = cluster.node(1)
        adopter.device.platter = old
        with pytest.raises(NotAdoptable, match=r"ends before what was uploaded .*-0 \(stream \d+\) at 2") as refused:
            await adopter.run(adopter.adopt(epoch))
        assert refused.value.outcome is AdoptOutcome.ROLLED_BACK
        await adopter.die()
        cluster.disks[1] = node.device.power_cut(seed=1)
        assert await adopted(cluster, epoch) is not None
        await survivor.serves(streams)
        assert await survivor.read_back(TOPIC, 0) == [b"a", b"b", b"c"]

    run_virtual(in_cluster(scenario))


def rewrite(disk: bytearray, superblock: superblocks.Superblock) -> None:
    page = superblocks.encode_superblock(superblock)
    disk[superblock.position : superblock.position + len(page)] = page


def test_a_short_report_names_as_many_partitions_as_fit() -> None:
    async def scenario(cluster: Cluster) -> AdoptReport:
        await crash_broker(cluster)
        report = await adopted(cluster, await cluster.take_over(1))
        assert report is not None
        return report

    report = run_virtual(in_cluster(scenario))
    many = report.model_copy(update={"streams": report.streams * 1000})
    text = many.within(4096)
    assert 3000 < len(text.encode()) <= 4096
    short = AdoptReport.model_validate_json(text)
    assert short.streams[0] == report.streams[0]
    assert len(short.streams) + short.streams_unnamed == 4000
    assert AdoptReport.model_validate_json(report.within(4096)) == report


# Tests which WAL a takeover requires, and which WAL the node may start with afterwards.


@pytest.mark.parametrize("has_disks", [True, False], ids=["disks", "bulks"])
def test_a_broker_that_died_before_its_first_superblock_is_taken_over_and_starts_again(has_disks: bool) -> None:
    async def scenario(cluster: Cluster) -> None:
        first = cluster.node(1, Fate(dies_at=2))
        assert not await first.lives_or_dies(first.run(first.start()))
        report = await adopted(cluster, await cluster.take_over(1))
        assert report is not None
        assert report.outcome is AdoptOutcome.DRAINED
        assert cluster.control.state.nodes[1].status is NodeStatus.STOPPED
        await cluster.start(1)

    run_virtual(in_cluster(scenario, has_disks=has_disks))


def test_copy_of_the_wal_from_before_the_takeover_is_rejected_after_it() -> None:
    async def scenario(cluster: Cluster) -> None:
        await crash_broker(cluster)
        before = bytearray(cluster.disks[1])
        assert await adopted(cluster, await cluster.take_over(1))
        cluster.disks[1] = before
        with pytest.raises(Refused, match="rolled back"):
            await cluster.start(1)

    run_virtual(in_cluster(scenario))
