"""Resets, deletions and rewinds by time, and their counts across an offset gap."""

import asyncio
import shutil
import time
import uuid
from collections.abc import Iterator
from contextlib import closing

import pytest
from aiokafka import AIOKafkaConsumer
from automq_broker.contract.offset_gaps import GAP_OFFSETS
from automq_broker.kernel.times import utc_text
from automq_broker.wire.records import Record, encode_batch
from clients.differential.world import World
from commands.world import SETTINGS, Shell, produce
from confluent_kafka import Producer
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import wait_until

pytestmark = pytest.mark.thorough

HOUR_MS = 3_600_000
NOW_MS = int(time.time()) * 1000
KEPT = 3
GAP_END = KEPT + GAP_OFFSETS


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    """The topics `counted` and `passed` have KEPT records, and then a gap that they have not reached."""
    directory = tmp_path_factory.mktemp("broker")
    settings = {
        **SETTINGS,
        "offsets.topic.num.partitions": "1",
        "transaction.state.log.num.partitions": "1",
        "group.initial.rebalance.delay.ms": "0",
        "broker.session.timeout.ms": "2000",
    }
    broker = BrokerProcess(directory, settings=settings, arguments=["--accept-wal-loss"])
    try:
        broker.start()
        for topic in ("counted", "passed"):
            produce(broker, topic, ["kept"] * KEPT)
        broker.stop()
        broker.start()
        for topic in ("counted", "passed"):
            produce(broker, topic, ["lost"])
        broker.kill()
        shutil.rmtree(directory / "data" / "wal")
        broker.start()
        yield broker
    finally:
        broker.kill()


@pytest.fixture
def shell(broker: BrokerProcess) -> Shell:
    return Shell(broker.bootstrap)


@pytest.fixture
def world(broker: BrokerProcess) -> Iterator[World]:
    with closing(World(host="127.0.0.1", port=broker.port, scope=uuid.uuid4().hex)) as opened:
        yield opened


def topic_with(world: World, *batches: list[int | None], **configs: str) -> str:
    """Each record is given by its age in hours, or None if it has no timestamp."""
    topic = world.topic(configs={"retention.ms": "-1", **configs})
    for ages in batches:
        stamps = [-1 if age is None else NOW_MS - age * HOUR_MS for age in ages]
        records = [Record(offset=index, timestamp=each, key=b"k", value=b"v") for index, each in enumerate(stamps)]
        world.append(topic, encode_batch(records))
    return topic


def test_a_reset_takes_only_what_is_clearly_a_time_or_an_offset(shell: Shell, world: World) -> None:
    topic = topic_with(world, [8, 6], [4, 2])
    reset = ("group", "reset-offsets", world.group(), "--topic", topic, "--execute", "--to")
    assert "ends before offset 9" in shell(*reset, 9).err
    time_ms = NOW_MS - 7 * HOUR_MS
    refused = shell(*reset, time_ms)
    assert (refused.code, f"give the time {utc_text(time_ms)}" in refused.err) == (1, True)
    assert shell(*reset, utc_text(time_ms).removesuffix("Z")).code == 2
    printed = shell(*reset, utc_text(time_ms)).out
    assert f"from {utc_text(time_ms)} on" in printed
    assert "skips up to 0 records, and repeats up to 3" in printed
    moved = {"topic": topic, "partition": 0, "before": 1, "after": 3, "skipped": 2, "repeated": 0}
    assert shell(*reset, "3h", "--json").json["partitions"] == [moved]


@pytest.mark.parametrize(
    ("batches", "end"),
    [([[None, None]], None), ([[9], [None], [1]], None), ([[None, 1]], None), ([[None], [9], [1], [None]], 2)],
)
def test_records_without_a_timestamp_are_old_only_before_an_old_record(
    shell: Shell, world: World, batches: list[list[int | None]], end: int | None
) -> None:
    ended = shell("topic", "delete-records", topic_with(world, *batches), "--before", "5h", "--yes", "--json")
    if end is None:
        assert (ended.code, "have no timestamp" in ended.err) == (1, True)
    else:
        assert ended.json["partitions"] == [{"partition": 0, "start_offset": 0, "end_offset": end}]


def test_a_reset_and_a_rewind_see_records_without_a_timestamp_before_a_marker(
    shell: Shell, world: World, broker: BrokerProcess
) -> None:
    topic = topic_with(world, [9], **{"cleanup.policy": "compact"})
    producer = Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": world.name()})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(topic, b"v", b"k", timestamp=NOW_MS - 8 * HOUR_MS)
    assert producer.flush(60) == 0
    world.append(topic, encode_batch([Record(timestamp=-1, key=b"k", value=b"v")]))
    producer.commit_transaction(60)
    reset = ("group", "reset-offsets", world.group(), "--topic", topic)
    wait_until(lambda: shell(*reset, "--to", "latest", "--json").json["partitions"][0]["after"] == 4, 60, "the marker")
    assert "have no timestamp, so they may be newer than that time; use --offsets" in shell(*reset, "--to", "0s").err
    assert "use --to-offsets" in shell("topic", "rewind", topic, "--to", "0s", "--yes").err
    assert not shell("topic", "describe", topic, "--json").json[0]["is_held"]


def test_resets_deletions_and_their_undos_do_not_count_a_gap(shell: Shell, broker: BrokerProcess) -> None:
    produce(broker, "counted", ["new"] * 2)
    reset = ("group", "reset-offsets", "counting", "--topic", "counted", "--partition", 0, "--execute", "--to")
    assert "skips up to 5 records" in shell(*reset, "latest").out
    assert "repeats up to 2." in shell(*reset, GAP_END - 10).out
    assert "Lag: 2 records" in shell("group", "describe", "counting").out
    assert shell(*reset, "latest").code == 0
    assert "repeats up to 5." in shell(*reset, "earliest").out
    assert shell(*reset, "latest").code == 0
    assert "reads up to 5 records that it has missed" in shell("group", "undo-reset", "counting").out
    plan = shell("topic", "delete-records", "counted", "--all", "--dry-run").out
    assert plan.split()[-2:] == [str(GAP_END + 1), "5"]
    assert "deleted up to 5 records in 1 partition" in shell("topic", "delete-records", "counted", "--all", "--yes").out
    assert "passed up to 5 removed records" in shell("topic", "undelete", "counted", "--dry-run").out


def test_a_consumer_that_was_moved_past_a_gap_sees_no_missing_offset(shell: Shell, broker: BrokerProcess) -> None:
    """Faust reads through aiokafka, and lists the offsets between its position and the next record."""
    reset = ("group", "reset-offsets", "billing", "--topic", "passed", "--partition", 0, "--execute", "--to")
    assert "skips up to 3 records" in shell(*reset[:-2], "--to", "after-gap").out
    assert shell(*reset, "latest").code == 0
    assert "skips up to 0 records" in shell(*reset, "after-gap").out
    assert "No offset gap of passed lies ahead" in shell(*reset, "after-gap").out

    async def position_and_next_offset() -> tuple[int, int]:
        settings = {"bootstrap_servers": broker.bootstrap, "group_id": "billing", "auto_offset_reset": "earliest"}
        async with AIOKafkaConsumer("passed", **settings) as consumer, asyncio.timeout(60):
            assert not await consumer.getmany(timeout_ms=300)
            position = await consumer.position(min(consumer.assignment()))
            await asyncio.to_thread(produce, broker, "passed", ["new"])
            return position, (await consumer.getone()).offset

    assert asyncio.run(position_and_next_offset()) == (GAP_END, GAP_END)
