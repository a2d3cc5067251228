"""Tests topics whose batches are validated or recompressed: what is rejected, what is stored, and in which order."""

import asyncio
import dataclasses
import random
import tracemalloc
import uuid
from collections.abc import Sequence

import pytest
from automq_broker.engine.partition import Appended, Partition
from automq_broker.kernel.errors import ClientFault
from automq_broker.log.record_validation import RecordFaults
from automq_broker.metadata.commands import CreateTopic, SetConfigs
from automq_broker.metadata.rows import ResourceType
from automq_broker.wire import records
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.records import Record
from fakes.engine.engine_world import ENGINE_CONFIG, Life, World
from fakes.metadata.deletions import delete_without_trash
from fakes.virtual_time import run_virtual

NOW = 1_700_000_000_000
LIMITS = {"limit_bytes": 64 << 20}
SMALL_BUDGET = dataclasses.replace(ENGINE_CONFIG, grown_bytes_max=1 << 20)


async def topic(life: Life, **configs: str) -> Partition:
    await life.start()
    given = {name.replace("_", "."): value for name, value in configs.items()}
    await life.control.submit(CreateTopic(name="t", topic_id=uuid.UUID(int=1), partitions=1, configs=given))
    while life.running.engine.open_partitions.named("t", 0) is None:
        await asyncio.sleep(0.01)
    return life.running.engine.partition("t", 0)


def batch(*values: bytes, key: bytes | None = b"k", **fields: int) -> bytes:
    return records.encode_batch([Record(timestamp=NOW, key=key, value=value) for value in values], **fields)


async def stored(partition: Partition) -> list[tuple[records.BatchHeader, list[Record]]]:
    found = []
    data = memoryview(b"".join(await partition.read(0, 64 << 20))) if partition.log.high_watermark else memoryview(b"")
    for position, header in records.iter_headers(data):
        whole = data[position : position + header.size_bytes]
        assert records.crc_is_valid(whole)
        found.append((header, records.decode_records(whole, **LIMITS)))
    return found


async def outcomes(appends: Sequence["asyncio.Future[Appended]"]) -> list[int]:
    """Return the offset of each append, or its negated error code."""
    answers = await asyncio.gather(*appends, return_exceptions=True)
    return [a.base_offset if isinstance(a, Appended) else -a.code for a in answers]  # type: ignore[union-attr]


def test_a_compacted_topic_refuses_records_without_keys_and_names_them() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            partition = await topic(life, cleanup_policy="compact")
            for codec in (0, 1, 4):
                mixed = records.encode_batch(
                    [Record(timestamp=NOW, key=b"k"), Record(timestamp=NOW), Record(timestamp=NOW)], compression=codec
                )
                with pytest.raises(RecordFaults) as caught:
                    await partition.append(mixed)
                assert caught.value.code == ErrorCode.INVALID_RECORD
                assert [index for index, _ in caught.value.faults] == [1, 2]
            assert (await partition.append(batch(b"v"))).base_offset == 0

    run_virtual(scenario())


def test_the_limit_for_decompressed_records_applies_to_each_record_of_compressed_batches():
    async def scenario():
        async with World().life() as life:
            partition = await topic(life, max_decompressed_message_bytes="100")
            small, large = [b"v" * 80] * 3, [b"v", b"v" * 100]
            sent = [batch(*small, compression=4), batch(*large, compression=4), batch(*large)]
            assert await outcomes([partition.append(each) for each in sent]) == [0, -ErrorCode.INVALID_RECORD, 3]

    run_virtual(scenario())


def test_batches_keep_their_order_however_long_each_validation_takes() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            partition = await topic(life, cleanup_policy="compact")
            appends = []
            for number in range(60):
                key = None if number % 7 == 3 else b"k"
                appends.append(partition.append(batch(b"%d" % number, key=key, compression=number % 5)))
            # Small batches without keys are rejected immediately, without entering the queue.
            refused = [number for number in range(60) if number % 7 == 3]
            found = await outcomes(appends)
            assert [number for number, outcome in enumerate(found) if outcome < 0] == refused
            assert [outcome for outcome in found if outcome >= 0] == list(range(60 - len(refused)))
            values = [record.value for _, rows in await stored(partition) for record in rows]
            assert values == [b"%d" % number for number in range(60) if number not in refused]

    run_virtual(scenario())


def test_batches_after_a_config_change_stay_behind_those_being_validated() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            partition = await topic(life, cleanup_policy="compact")
            first = partition.append(batch(b"first", compression=1))
            partition.log.configure(partition.log.settings.__class__())
            second = partition.append(batch(b"second"))
            assert await outcomes([first, second]) == [0, 1]
            assert not life.running.engine.validator.is_busy(partition)

    run_virtual(scenario())


@pytest.mark.parametrize(("name", "codec"), [("uncompressed", 0), ("gzip", 1), ("snappy", 2), ("lz4", 3), ("zstd", 4)])
def test_compression_type_decides_what_is_stored_and_nothing_else_changes(name: str, codec: int) -> None:
    async def scenario() -> None:
        async with World().life() as life:
            partition = await topic(life, compression_type=name)
            for sequence in range(5):
                sent = batch(
                    b"v" * 500, b"w", compression=sequence, producer_id=9, producer_epoch=1, base_sequence=2 * sequence
                )
                await partition.append(sent)
            for number, (header, rows) in enumerate(await stored(partition)):
                assert header.compression == codec
                assert (header.base_offset, header.base_sequence) == (2 * number, 2 * number)
                assert [(row.key, row.value, row.timestamp) for row in rows] == [
                    (b"k", b"v" * 500, NOW), (b"k", b"w", NOW)
                ]  # fmt: skip
            assert len(await stored(partition)) == 5

    run_virtual(scenario())


def test_a_batch_that_grows_above_the_limit_by_recompressing_is_too_large() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            partition = await topic(life, compression_type="uncompressed")
            with pytest.raises(ClientFault) as caught:
                await partition.append(batch(random.Random(1).randbytes(20_000) * 60, compression=4))
            assert caught.value.code == ErrorCode.MESSAGE_TOO_LARGE
            assert await outcomes([partition.append(batch(b"v"))]) == [0]

    run_virtual(scenario())


@pytest.mark.sampled(0, ci=1)
@pytest.mark.parametrize("codec", [1, 2, 3, 4])
def test_broken_and_bomb_batches_are_refused_and_the_next_one_is_taken(codec: int) -> None:
    async def scenario() -> None:
        async with World().life() as life:
            partition = await topic(life, cleanup_policy="compact")
            good = batch(b"v" * 100, compression=codec)
            broken = bytearray(good)
            broken[70:] = b"\xff" * (len(broken) - 70)
            records.batches.stamp_crc(broken)
            bomb = batch(bytes(65 << 20), compression=codec)
            assert len(bomb) < 6 << 20
            found = await outcomes([partition.append(data) for data in (bytes(broken), good)])
            assert found == [-ErrorCode.INVALID_RECORD, 0]
            partition.log.configure(partition.log.settings.__class__(is_compacted=True, max_message_bytes=8 << 20))
            assert await outcomes([partition.append(bomb)]) == [-ErrorCode.INVALID_RECORD]

    run_virtual(scenario())


@pytest.mark.parametrize("configs", [{"cleanup_policy": "compact"}, {"compression_type": "gzip"}, {}])
def test_records_that_shrink_a_thousandfold_are_taken_and_found_by_time(configs: dict[str, str]) -> None:
    async def scenario() -> None:
        async with World().life() as life:
            partition = await topic(life, **configs)
            rows = [Record(timestamp=NOW + number, key=b"k", value=bytes(4 << 20)) for number in range(3)]
            sent = records.encode_batch(rows, compression=4)
            assert len(sent) < 10_000
            assert await outcomes([partition.append(sent)]) == [0]
            found = await life.running.engine.timestamps.first_at_or_after(partition, NOW + 1)
            assert found is not None
            assert (found.timestamp, found.offset) == (NOW + 1, 1)

    run_virtual(scenario())


def test_batch_too_large_to_decompress_is_found_by_time_as_a_whole() -> None:
    async def scenario() -> None:
        async with World().life(config=dataclasses.replace(ENGINE_CONFIG, decompress_limit_bytes=1 << 20)) as life:
            partition = await topic(life)
            for first in (0, 3):
                rows = [Record(timestamp=NOW + first + number, value=bytes(1 << 20)) for number in range(3)]
                await partition.append(records.encode_batch(rows, compression=4))
            found = await life.running.engine.timestamps.first_at_or_after(partition, NOW + 4)
            assert found is not None
            assert found.offset == 3

    run_virtual(scenario())


def test_batch_claiming_append_time_keeps_its_timestamps_on_a_create_time_topic() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            partition = await topic(life)
            assert await outcomes([partition.append(batch(b"v", timestamp_type=1))]) == [0]
            ((header, rows),) = await stored(partition)
            assert not header.is_log_append_time
            assert [row.timestamp for row in rows] == [NOW]

    run_virtual(scenario())


@pytest.mark.thorough
def test_batches_that_grow_by_recompressing_wait_for_a_full_log_within_a_budget() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            partition = await topic(life, compression_type="uncompressed")
            life.bucket.faults.outage = True
            sent = [
                batch(bytes(500_000), compression=4, producer_id=7, producer_epoch=0, base_sequence=n)
                for n in range(200)
            ]
            tracemalloc.start()
            try:
                appends = [partition.append(each) for each in sent]
                await asyncio.sleep(10)
                held_bytes, _ = tracemalloc.get_traced_memory()
            finally:
                tracemalloc.stop()
            assert held_bytes < 48 << 20
            async with asyncio.timeout(21):
                answers = await outcomes(appends)
            taken = partition.log.high_watermark
            assert answers == [*range(taken), *[-ErrorCode.REQUEST_TIMED_OUT] * (200 - taken)]
            life.bucket.faults.outage = False
            assert await outcomes([partition.append(each) for each in sent[taken:80]]) == list(range(taken, 80))

    run_virtual(scenario())


async def fill_log_and_budget(life: Life, partition: Partition) -> list["asyncio.Future[Appended]"]:
    """Fill both with batches that time out after 30 s unless the bucket recovers."""
    life.bucket.faults.outage = True
    appends = [partition.append(batch(bytes(500_000), compression=4)) for _ in range(40)]
    await asyncio.sleep(1)
    assert life.running.engine.admission.waiting
    return appends


def test_no_batch_of_a_new_producer_overtakes_one_that_timed_out_on_the_budget() -> None:
    async def scenario() -> None:
        async with World().life(config=SMALL_BUDGET) as life:
            partition = await topic(life, compression_type="uncompressed")
            others = await fill_log_and_budget(life, partition)
            sent = [batch(b"v", compression=4, producer_id=7, producer_epoch=0, base_sequence=n) for n in range(2)]
            first = asyncio.get_running_loop().create_future()
            life.running.engine.append(partition, sent[0], first.set_result, timeout_s=1)
            second = partition.append(sent[1])
            await asyncio.sleep(2)
            life.bucket.faults.outage = False
            assert await outcomes([*others, second]) == [*range(40), -ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER]
            assert (await first).code == ErrorCode.REQUEST_TIMED_OUT
            assert await outcomes([partition.append(each) for each in sent]) == [40, 41]

    run_virtual(scenario())


def test_recompressed_batches_that_the_log_refuses_give_their_budget_back() -> None:
    async def scenario() -> None:
        async with World().life(config=SMALL_BUDGET) as life:
            partition = await topic(life, compression_type="uncompressed")
            await partition.append(batch(b"v", producer_id=7, producer_epoch=1, base_sequence=0))
            fenced = batch(bytes(500_000), compression=4, producer_id=7, producer_epoch=0, base_sequence=0)
            for _ in range(5):
                assert await outcomes([partition.append(fenced)]) == [-ErrorCode.INVALID_PRODUCER_EPOCH]

    run_virtual(scenario())


async def other_topic(life: Life, codec: str, number: int = 2) -> Partition:
    name, configs = f"t{number}", {"compression.type": codec}
    await life.control.submit(CreateTopic(name=name, topic_id=uuid.UUID(int=number), partitions=1, configs=configs))
    await asyncio.sleep(1)
    return life.running.engine.partition(name, 0)


def test_batches_waiting_for_the_budget_fail_at_once_when_their_partition_moves() -> None:
    async def scenario() -> None:
        async with World().life(config=SMALL_BUDGET) as life:
            leaving = await topic(life, compression_type="uncompressed")
            staying = await other_topic(life, "uncompressed")
            others = await fill_log_and_budget(life, staying)
            appends = [leaving.append(batch(bytes(500_000), compression=4)) for _ in range(40)]
            await asyncio.sleep(1)
            life.running.engine.open_partitions.stop_serving(leaving)
            async with asyncio.timeout(0.1):
                assert await outcomes(appends) == [-ErrorCode.NOT_LEADER_OR_FOLLOWER] * 40
            life.bucket.faults.outage = False
            assert await outcomes(others) == list(range(40))

    run_virtual(scenario())


@pytest.mark.sampled(1)
@pytest.mark.parametrize("codec", [0, 3])
def test_a_backlog_of_batches_that_grow_holds_up_no_other_topic(codec: int) -> None:
    """Uses an S3 WAL, where a batch holds its budget for a quarter of a second."""

    async def scenario() -> None:
        config = dataclasses.replace(SMALL_BUDGET, group_interval_s=0.25)
        async with World(has_disk=False).life(config=config) as life:
            growing = await topic(life, compression_type="uncompressed")
            other = await other_topic(life, "gzip")
            backlog = [growing.append(batch(bytes(20_000), compression=4)) for _ in range(500)]
            await asyncio.sleep(0.1)
            async with asyncio.timeout(0.6):
                appends = [other.append(batch(b"v", compression=codec)) for _ in range(100)]
                assert await outcomes(appends) == list(range(100))
            assert await outcomes(backlog) == list(range(500))

    run_virtual(scenario())


def test_batches_that_may_grow_large_count_as_large_while_they_are_rewritten() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            partition = await topic(life, compression_type="uncompressed")
            partition.log.configure(dataclasses.replace(partition.log.settings, max_message_bytes=4 << 20))
            life.bucket.faults.outage = True
            sent = batch(bytes(2 << 20), compression=4)
            tracemalloc.start()
            try:
                appends = [partition.append(sent) for _ in range(40)]
                await asyncio.sleep(10)
                held_bytes, _ = tracemalloc.get_traced_memory()
            finally:
                tracemalloc.stop()
            assert held_bytes < 48 << 20
            await outcomes(appends)

    run_virtual(scenario())


def test_many_topics_whose_batches_grow_share_one_budget() -> None:
    async def scenario() -> None:
        async with World().life(config=dataclasses.replace(ENGINE_CONFIG, grown_bytes_max=8 << 20)) as life:
            partitions = [await topic(life, compression_type="uncompressed")]
            partitions += [await other_topic(life, "uncompressed", number) for number in range(2, 9)]
            life.bucket.faults.outage = True
            sent = batch(bytes(500_000), compression=4)
            tracemalloc.start()
            try:
                appends = [partition.append(sent) for partition in partitions for _ in range(20)]
                await asyncio.sleep(10)
                held_bytes, _ = tracemalloc.get_traced_memory()
            finally:
                tracemalloc.stop()
            assert held_bytes < 24 << 20
            await outcomes(appends)

    run_virtual(scenario())


def test_topics_that_are_deleted_under_load_give_the_budget_back() -> None:
    async def scenario() -> None:
        async with World().life(config=SMALL_BUDGET) as life:
            staying = await topic(life, compression_type="uncompressed")
            sent = batch(bytes(100_000), compression=4)
            for turn in range(20):
                leaving = await other_topic(life, "uncompressed")
                appends = [leaving.append(sent) for _ in range(100)]
                await asyncio.sleep(turn / 500)
                await delete_without_trash(life.control, topic_id=leaving.topic_id, now_ms=NOW)
                answers = await outcomes(appends)
                taken = sum(answer >= 0 for answer in answers)
                assert answers == [*range(taken), *[-ErrorCode.NOT_LEADER_OR_FOLLOWER] * (100 - taken)]
            assert await outcomes([staying.append(sent)]) == [0]

    run_virtual(scenario())


def test_topic_deleted_during_validation_responds_to_all_its_batches() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            partition = await topic(life, cleanup_policy="compact")
            appends = [partition.append(batch(b"v", compression=1)) for _ in range(5)]
            partition.is_open = False
            assert await outcomes(appends) == [-ErrorCode.NOT_LEADER_OR_FOLLOWER] * 5

    run_virtual(scenario())


def test_a_changed_config_holds_from_the_next_batch_on() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            partition = await topic(life)
            await partition.append(batch(b"v", key=None))
            await life.control.submit(
                SetConfigs(resource_type=ResourceType.TOPIC, resource_name="t", upserts={"cleanup.policy": "compact"})
            )
            await asyncio.sleep(1)
            with pytest.raises(RecordFaults):
                await partition.append(batch(b"v", key=None))

    run_virtual(scenario())
