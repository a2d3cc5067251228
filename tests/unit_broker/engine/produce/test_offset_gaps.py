"""New records skip the offsets of a lost WAL, and a leader keeps the bound that makes this safe."""

import asyncio
import dataclasses
import inspect
import uuid
from collections import Counter
from types import SimpleNamespace

import pytest
from automq_broker.contract import offset_gaps as sizes
from automq_broker.contract.durability import FEATURE
from automq_broker.contract.offset_gaps import GAP_OFFSETS, distance, offset_before
from automq_broker.contract.tables import PartitionOffsets
from automq_broker.engine.txn_index import marker_scan
from automq_broker.handlers.configs import gaps_resource
from automq_broker.handlers.fetch import fetch
from automq_broker.handlers.groups.offset_fetch import offset_fetch
from automq_broker.handlers.groups.offsets import offset_commit
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import finish
from automq_broker.metadata import json_rows, links, offset_gaps
from automq_broker.metadata.commands import CreateTopic, DeleteTopic
from automq_broker.metadata.keyspaces import FEATURE_LEVELS, OFFSET_GAPS
from automq_broker.metadata.rows import LINK_CONFIG, ResourceType
from automq_broker.shares import batches as share_batches
from automq_broker.shares.acquisition import Acquisition
from automq_broker.shares.config import DeliveryConfig
from automq_broker.shares.messages import ShareState
from automq_broker.shares.partition import SharePartition
from automq_broker.wire import records
from automq_broker.wire.apis import k08_offset_commit as k08
from automq_broker.wire.apis import k09_offset_fetch as k09
from automq_broker.wire.apis.k00_produce import PartitionProduceData
from automq_broker.wire.apis.k01_fetch import FetchPartition, FetchRequest, FetchTopic
from automq_broker.wire.batches import empty_batch
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.produce import AcceptedRows, as_batches
from fakes.engine import handler_context
from fakes.engine.engine_world import CAPACITY_BYTES, World
from fakes.engine.moves_world import one_batch
from fakes.engine.transactions import marker
from fakes.storage.memory_wal import Platter
from fakes.virtual_time import run_virtual
from unit_broker.engine.cleaner.cleaner_support import SMALL, opened, put, read, upload
from unit_broker.handlers.fetch.cold_fetch_support import context_of
from unit_broker.handlers.transactions.transacting_support import with_groups

NEXT = 1 + GAP_OFFSETS
"""The offset after the gap of a partition that had uploaded one record."""


def after_a_loss(work, *, before=None, **configs):
    """Upload one record, lose the two after it, and call `work` with the world, the next process and its partition."""

    async def scenario():
        world = World()
        async with world.life(config=SMALL) as life:
            (partition,) = await opened(life, **{"cleanup_policy": "delete", **configs})
            await put(life, partition, {b"k": b"kept"})
            await upload(life)
            await put(life, partition, {b"k": b"lost", b"other": b"lost"})
            if before:
                await before(life)
        world.platter = Platter(CAPACITY_BYTES)
        async with world.life(config=SMALL) as life:
            await life.start(accept_wal_loss=True)
            await work(world, life, life.running.engine.partition("t", 0))

    run_virtual(scenario())


async def refusal(partition, batch):
    with pytest.raises(ClientFault) as refused:
        await partition.append(batch)
    return refused.value.code


async def fetched(life, offset, max_bytes=1 << 20):
    """Return the error of a long poll, and the first offset and the number of records of each of its batches."""
    want = FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=max_bytes)
    topics = [FetchTopic(topic="t", partitions=[want])]
    request = FetchRequest(max_bytes=1 << 20, max_wait_ms=400, min_bytes=1, topics=topics)
    response = fetch.handle(request, dataclasses.replace(context_of(life), api_version=11))
    row = (await response if inspect.isawaitable(response) else response).responses[0].partitions[0]
    headers = records.iter_headers(b"".join(row.records or ()))
    return row.error_code, [(header.base_offset, header.records_count) for _, header in headers]


def test_new_records_continue_beyond_the_gap_in_a_new_leader_epoch():
    async def work(_, life, partition):
        await put(life, partition, {b"k": b"new"})
        assert await read(partition) == {0: (b"k", b"kept"), NEXT: (b"k", b"new")}
        assert life.running.engine.end_offset_for_epoch(partition, partition.stream_epoch - 1)[1] == 1
        assert records.read_batch_header(b"".join(await partition.read(3, 1))).partition_leader_epoch == 1

    after_a_loss(work)


@pytest.mark.parametrize("offset", [1, 3, NEXT])
@pytest.mark.parametrize("max_bytes", [1, 1 << 20])
def test_a_consumer_in_the_gap_waits_and_never_gets_only_empty_batches(offset, max_bytes):
    async def work(_, life, partition):
        assert await fetched(life, offset) == (0, [])
        assert await fetched(life, NEXT + 1) == (ErrorCode.OFFSET_OUT_OF_RANGE, [])
        waiting = asyncio.ensure_future(fetched(life, offset, max_bytes))
        await asyncio.sleep(0.1)
        assert not waiting.done()
        await put(life, partition, {b"k": b"new"})
        assert await waiting == (0, [(1, 0), (NEXT, 1)][offset == NEXT :])

    after_a_loss(work)


@pytest.mark.parametrize("topics", [None, [k09.OffsetFetchRequestTopics(name="t", partition_indexes=[0])]])
def test_a_commit_at_the_start_of_a_passed_gap_is_served_as_its_end_and_stays_stored(topics):
    async def work(_, life, partition):
        context = dataclasses.replace(handler_context.context_of(life), api_version=9)
        await with_groups(life, context)

        async def commit(offset):
            row = k08.OffsetCommitRequestPartition(
                committed_offset=offset, committed_leader_epoch=0, committed_metadata="own"
            )
            topic = k08.OffsetCommitRequestTopic(name="t", partitions=[row])
            request = k08.OffsetCommitRequest(group_id="g", generation_id_or_member_epoch=-1, topics=[topic])
            await handler_context.response_of(offset_commit(request, context))

        def served():
            request = k09.OffsetFetchRequest(groups=[k09.OffsetFetchRequestGroup(group_id="g", topics=topics)])
            (row,) = handler_context.received_now(offset_fetch, request, context).groups[0].topics[0].partitions
            return row.committed_offset, row.committed_leader_epoch, row.metadata

        await commit(1)
        assert served() == (1, 0, "own")
        await put(life, partition, {b"k": b"new"})
        await asyncio.sleep(3)  # the leader uploads the gap at once
        assert served() == (NEXT, -1, "own")
        assert list(context.services.groups.committed_offsets()) == [("g", "t", 0, 1)]
        for offset in (0, 3, NEXT, NEXT + 1):
            await commit(offset)
            assert served() == (offset, 0, "own")

    after_a_loss(work)


def test_a_refused_batch_leaves_no_empty_batch_at_the_end_and_a_marker_skips_the_gap():
    async def work(_, life, partition):
        assert await refusal(partition, one_batch(b"v", producer=5, sequence=9)) == ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert partition.log.end_offset == 1
        assert (await partition.append(marker(5, 0, is_commit=False))).base_offset == NEXT

    after_a_loss(work)


@pytest.mark.parametrize(("loses_wal", "expected"), [(False, NEXT + 1), (True, NEXT + GAP_OFFSETS)])
def test_a_crash_before_the_gap_is_uploaded(loses_wal, expected):
    async def scenario():
        world = World()
        for is_lost in (False, True, loses_wal):
            world.platter = Platter(CAPACITY_BYTES) if is_lost else world.platter
            async with world.life() as life:
                await life.start(accept_wal_loss=True)
                (partition,) = await opened(life, cleanup_policy="delete")
                offset = (await partition.append(one_batch(b"v"))).base_offset
                if not offset:
                    await upload(life)
                gaps = offset_gaps.of_stream(life.control.state, partition.stream_id)
        assert (offset, gaps) == (expected, ((1, expected - (not loses_wal)),))

    run_virtual(scenario())


def test_offsets_are_reused_until_the_upgrade_is_finished():
    async def work(_, life, partition):
        assert (await partition.append(one_batch(b"v"))).base_offset == 1
        assert not OFFSET_GAPS.read(life.control.state)

    after_a_loss(work, before=lambda life: life.control.submit(FEATURE_LEVELS.command({FEATURE: 1})))


def test_internal_and_linked_topics_get_no_gap_and_those_of_deleted_topics_are_dropped():
    async def work(_, life, partition):
        for number, name in enumerate(("__consumer_offsets", "linked"), 1):
            topic = CreateTopic(name=name, topic_id=uuid.UUID(int=number), partitions=1, is_internal=number == 1)
            await life.control.submit(topic)
        state = life.control.state.draft()
        row = links.LinkedTopic(link="old", state=links.TopicState.FOLLOWING)
        state.config_rows[ResourceType.TOPIC, "linked"] = {LINK_CONFIG: json_rows.encode(row)}
        (record,) = offset_gaps.after_wal_loss(state, state.streams.values())
        assert record.upserts[::2] == (str(partition.stream_id),)
        await life.control.submit(DeleteTopic(topic_id=partition.topic_id, now_ms=1))
        assert offset_gaps.added(life.control.state, {})[0].deletes == (str(partition.stream_id),)

    after_a_loss(work, automq_trash_retention_ms="0")


def test_a_partition_refuses_batches_at_the_bound_and_continues_after_an_upload(monkeypatch):
    monkeypatch.setattr(sizes, "UNCOMMITTED_OFFSETS_MAX", 10)

    async def scenario():
        async with World().life() as life:
            (partition,) = await opened(life, cleanup_policy="delete")
            engine, rows = life.running.engine, AcceptedRows()
            sent = [one_batch(b"v", producer=5, sequence=number) for number in range(12)]
            async with engine.uploader.alone():
                await partition.append(sent[0])
                data = as_batches([PartitionProduceData(index=0, records=each) for each in sent[1:]])
                assert engine.fast_appender.append("t", data, 0, rows, frozenset({0}), None) == 4
                assert partition.log.end_offset == 5
                for batch in sent[5:10]:
                    await partition.append(batch)
                assert await refusal(partition, sent[10]) == ErrorCode.REQUEST_TIMED_OUT
                assert await refusal(partition, marker(6, 0, is_commit=True)) == ErrorCode.REQUEST_TIMED_OUT
                assert (await partition.append(sent[9])).is_duplicate
            await asyncio.sleep(5)
            assert (await partition.append(sent[10])).base_offset == 10
            large = records.encode_batch([records.Record(timestamp=1, value=b"v")] * 6)
            assert await refusal(partition, large) == ErrorCode.RECORD_LIST_TOO_LARGE

    run_virtual(scenario())


def test_the_commits_of_a_later_leader_do_not_raise_the_limit():
    async def work(_, life, partition):
        life.control.state.streams[partition.stream_id].epoch += 1
        assert await refusal(partition, one_batch(b"v")) == ErrorCode.NOT_LEADER_OR_FOLLOWER

    after_a_loss(work)


def test_the_cleaner_and_a_restart_cross_the_largest_gap_of_a_restore():
    async def widen(life):
        await life.control.submit(
            OFFSET_GAPS.command({life.running.engine.partition("t", 0).stream_id: ((1, 10**12),)})
        )

    async def work(world, life, partition):
        for value in (b"new", b"newest"):
            await put(life, partition, {b"k": value})
        await upload(life)
        assert finish(gaps_resource._compacted(life.control.state, [partition.stream_id]))[0].value == "0"
        for _ in range(2):  # the map of keys spans 32 bits of offsets
            await asyncio.sleep(1)
            await life.running.engine.cleaner.run_once()
        assert await read(partition) == {10**12 + GAP_OFFSETS + 1: (b"k", b"newest")}

    after_a_loss(work, before=widen, cleanup_policy="compact", segment_ms="1", max_compaction_lag_ms="1")


def test_retention_keeps_the_gap_as_long_as_the_records_after_it():
    async def work(_, life, partition):
        await asyncio.sleep(100)
        await put(life, partition, {b"k": b"new"})
        await upload(life)
        await life.running.engine.retention.run_once()
        assert partition.log.start_offset == 1
        assert await fetched(life, 3) == (0, [(1, 0), (NEXT, 1)])
        await asyncio.sleep(100)
        await life.running.engine.retention.run_once()
        assert partition.log.start_offset == NEXT + 1

    after_a_loss(work, retention_ms="50000", segment_ms="1000")


def test_a_share_group_that_had_lost_records_gets_the_new_ones():
    async def work(_, life, partition):
        state, config = (
            SharePartition(ShareState(start_offset=3), partition.log.end_offset, Counter()),
            DeliveryConfig(),
        )
        await put(life, partition, {b"k": b"new"})
        offset = state.next_offset(config)
        acquisition = Acquisition(member_id="m", config=config, records_left=10, bytes_left=1 << 20)
        taken = acquisition.take(state, offset, share_batches.split(await partition.read(offset, 1)), 0)
        assert taken.ranges == [(NEXT, NEXT + 1, 1)]
        gaps = offset_gaps.of_stream(life.control.state, partition.stream_id)
        assert [each.lag(NEXT + 1, gaps) for each in (ShareState(0), ShareState(3), state.snapshot())] == [2, 1, 1]
        assert PartitionOffsets(0, NEXT + 1, 3, gaps).lag == 1

    after_a_loss(work)


def test_the_scan_for_an_abort_marker_passes_a_gap():
    abort = bytearray(marker(7, 0, is_commit=False))
    records.stamp(abort, 100, 1)
    pieces = [SimpleNamespace(block=empty_batch(5, 95, 1, -1) + abort)]
    assert marker_scan._ends(pieces, 5, [7], ((5, 100),)) == {7: 100}
    assert marker_scan._ends(pieces, 5, [7], ()) == {7: -1}


@pytest.mark.parametrize(
    ("start", "end", "expected"), [(0, 35, 15), (15, 25, 5), (12, 10, 0), (25, 5, -10), (0, 50, 30)]
)
def test_a_distance_leaves_out_the_gaps(start, end, expected):
    gaps = (10, 20), (25, 35)
    assert distance(gaps, start, end) == expected
    assert distance(gaps, offset_before(gaps, end, abs(expected)), end) == abs(expected)
