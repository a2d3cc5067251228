"""Tests requests that are served in slices: they give the same results, whatever happens between two slices."""

import asyncio
import dataclasses
from itertools import count
from types import SimpleNamespace

import pytest
from automq_broker.concurrency.many_tasks import run_each
from automq_broker.engine.remote import cursors
from automq_broker.handlers import produce
from automq_broker.handlers.common import request_parts
from automq_broker.handlers.configs import alter_configs
from automq_broker.handlers.fetch import fast_path, fetch
from automq_broker.handlers.topics import create_topics
from automq_broker.kernel.native import GENERATOR_TYPES
from automq_broker.kernel.steps import finish
from automq_broker.metadata.commands import DeleteTopic
from automq_broker.wire import frames
from automq_broker.wire.apis import k33_alter_configs as k33
from automq_broker.wire.apis.k00_produce import PartitionProduceData, ProduceRequest, TopicProduceData
from automq_broker.wire.apis.k01_fetch import FetchPartition, FetchRequest, FetchTopic
from automq_broker.wire.apis.k19_create_topics import CreatableTopic, CreateTopicsRequest
from automq_broker.wire.codes import ErrorCode
from fakes.coordinators.group_broker import story
from fakes.engine.engine_world import World
from fakes.engine.handler_context import PEER, context_of, response_of
from fakes.engine.producing import batch
from fakes.virtual_time import LoopClock, run_virtual
from unit_broker.engine.cleaner.cleaner_support import opened

WIDTHS = {"narrow": 1, "wide": 7, "last": 2}
GENERAL, FAST = 10, 12


@pytest.fixture(autouse=True)
def small_parts(monkeypatch):
    for module in produce, fetch:
        monkeypatch.setattr(module, "WHOLE_PARTITIONS_MAX", 2)
    for module in request_parts, fetch:
        monkeypatch.setattr(module, "PART_PARTITIONS", 2)


async def all_opened(life):
    return [
        each
        for name, width in WIDTHS.items()
        for each in await opened(life, width, name, cleanup_policy="delete", retention_ms="-1")
    ]


def client_of(life, version):
    peer = SimpleNamespace(**vars(PEER) | {"next_fetch_start": None})
    return dataclasses.replace(context_of(life, api_version=version), peer=peer)


def fetch_of(life, min_bytes=1):
    topics = [
        FetchTopic(
            topic=name,
            topic_id=life.control.state.topic_ids[name],
            partitions=[FetchPartition(partition=index, partition_max_bytes=9999) for index in range(width)],
        )
        for name, width in WIDTHS.items()
    ]
    return FetchRequest(max_wait_ms=30_000, min_bytes=min_bytes, max_bytes=1 << 20, topics=topics)


def rows_of(response):
    return [row for topic in response.responses for row in topic.partitions]


def sent(key, version, response):
    encoded = frames.encode_response(frames.RequestHeader(key, version, 0, None), response, in_steps=True)
    return b"".join(finish(encoded) if type(encoded) in GENERATOR_TYPES else encoded)


def between_parts(monkeypatch, number, change):
    """Await `change()` at a fetch's pause with this number. The returned list is empty until then."""
    pauses, changed = count(), []

    async def next_part(*_):
        if next(pauses) == number:
            changed.append(await change())

    for module in fetch, fast_path:
        monkeypatch.setattr(module, "next_part", next_part)
    return changed


@pytest.mark.parametrize("version", [10, 11, 12, 18])
def test_responses_in_parts_equal_whole_ones(version, monkeypatch):
    async def scenario():
        async with World().life() as life:
            await all_opened(life)
            batches = [
                PartitionProduceData(index=index % 5, records=memoryview(batch(index // 5))) for index in range(8)
            ]
            data = [TopicProduceData(name=name, partition_data=batches) for name in WIDTHS]
            request = ProduceRequest(acks=-1, timeout_ms=1000, topic_data=data)
            produced = await response_of(produce.handle(request, client_of(life, 9)))
            fetched = await response_of(fetch.handle(fetch_of(life), client_of(life, version)))
            assert sum(bool(row.records) for row in rows_of(fetched)) == 8
            counted = [each.bytes_out for each in await all_opened(life)]
            return sent(0, 9, produced), sent(1, version, fetched), counted

    in_parts = run_virtual(scenario())
    monkeypatch.undo()
    assert in_parts == run_virtual(scenario())


@pytest.mark.parametrize("version", [GENERAL, FAST])
@pytest.mark.parametrize("pause", range(8))
@pytest.mark.parametrize("change", ["append", "delete", "end"])
def test_long_poll_misses_no_change_between_two_parts(version, pause, change, monkeypatch):
    async def scenario():
        async with World().life() as life:
            first, *_, last = await all_opened(life)
            await last.append(batch(0))
            context, began = client_of(life, version), LoopClock().monotonic()

            async def end():
                context.peer.end_long_poll()

            changes = {
                "append": lambda: first.append(batch(0)),
                "delete": lambda: life.control.submit(DeleteTopic(topic_id=first.topic_id, now_ms=0)),
                "end": end,
            }
            changed = between_parts(monkeypatch, pause, changes[change])
            row, *_ = rows_of(await fetch.handle(fetch_of(life, min_bytes=2 * len(batch(0))), context))
            assert changed
            assert LoopClock().monotonic() - began < 1
            assert bool(row.records) == (change == "append")
            assert row.error_code == (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if change == "delete" else 0)
            assert life.running.engine.waiters.waiting == 0

    run_virtual(scenario())


@pytest.mark.parametrize("version", [GENERAL, FAST])
def test_idle_long_poll_waits_until_its_deadline(version):
    async def scenario():
        async with World().life() as life:
            await all_opened(life)
            began = LoopClock().monotonic()
            await fetch.handle(fetch_of(life), client_of(life, version))
            assert LoopClock().monotonic() - began == pytest.approx(30)

    run_virtual(scenario())


def test_successive_fetches_read_every_partition_from_the_bucket_without_a_plan(monkeypatch):
    async def scenario():
        async with (world := World()).life() as life:
            for partition in await all_opened(life):
                await partition.append(batch(0))
            await life.running.engine.uploader.upload_all()
        async with world.life() as life:
            await all_opened(life)
            context = client_of(life, FAST)
            responses = [await fetch.handle(fetch_of(life), context) for _ in range(3)]
            return [[place for place, row in enumerate(rows_of(each)) if row.records] for each in responses]

    monkeypatch.setattr(cursors, "_CURSORS_MAX", 0)
    monkeypatch.setattr(fetch, "_READS_ENOUGH", 4)
    assert run_virtual(scenario()) == [[0, 1, 2, 3], [4, 5, 6, 7], [0, 1, 8, 9]]


@story
async def test_many_topics_are_changed_in_order_and_in_few_commits():
    async with World().life() as life:
        await life.start()
        life.bucket.faults.latency_s = (0.1, 0.1)
        names, before = [f"t{number}" for number in range(300)], life.control.seq
        topics = [CreatableTopic(name=name, num_partitions=1, replication_factor=1) for name in names]
        await response_of(create_topics.handle(CreateTopicsRequest(topics=topics, timeout_ms=9000), context_of(life)))
        streams = [life.running.engine.partition(name, 0).stream_id for name in names]
        assert streams == sorted(streams)
        assert life.control.seq - before <= 5
        configs, before = [k33.AlterableConfig(name="retention.ms", value="5")], life.control.seq
        resources = [k33.AlterConfigsResource(resource_type=2, resource_name=name, configs=configs) for name in names]
        await alter_configs.handle(k33.AlterConfigsRequest(resources=resources), context_of(life))
        assert all(life.control.state.topic(name).configs["retention.ms"] == "5" for name in names)
        assert life.control.seq - before <= 2


@pytest.mark.parametrize("iterations", [2, 100])
def test_cancelled_caller_leaves_no_tasks(iterations):
    async def scenario():
        before = asyncio.all_tasks()
        async with asyncio.TaskGroup() as tasks:
            caller = tasks.create_task(run_each(asyncio.sleep(99) for _ in range(200)))
            for _ in range(iterations):
                await asyncio.sleep(0)
            caller.cancel()
        await asyncio.sleep(1)
        assert asyncio.all_tasks() == before

    run_virtual(scenario())


@pytest.mark.parametrize(("key", "version"), [(0, 7), (0, 9), (1, 4), (1, 11), (1, 12)])
def test_request_for_thousands_of_partitions_is_decoded_in_steps(key, version):
    batches = [PartitionProduceData(index=index, records=b"records") for index in range(2100)]
    requests = (
        ProduceRequest(topic_data=[TopicProduceData(name="t", partition_data=batches)]),
        FetchRequest(topics=[FetchTopic(topic="t", partitions=[FetchPartition()] * 2100)]),
    )
    frame = memoryview(frames.encode_request(key, version, 0, None, requests[key]))[4:]
    header, position = frames.decode_request_header(frame)
    assert finish(frames.decode_request(header, frame, position, in_steps=True)) == frames.decode_request(
        header, frame, position
    )
    with pytest.raises(frames.WireError):
        finish(frames.decode_request(header, frame[:-9], position, in_steps=True))
