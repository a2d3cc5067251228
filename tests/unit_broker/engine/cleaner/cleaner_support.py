"""Shared setup for the log cleaner tests: small configs, compacted topics, keyed writes and cleaner passes."""

import asyncio
import dataclasses
import uuid
from collections.abc import Awaitable, Callable, Mapping

from automq_broker.engine.config import EngineConfig
from automq_broker.engine.dependencies import TopicSettings
from automq_broker.engine.partition import Partition
from automq_broker.kernel.ids import Offset
from automq_broker.log.batch_validation import LogSettings
from automq_broker.metadata.commands import CreateTopic
from automq_broker.object_plans.log_cleaning_plan import CleaningConfig
from automq_broker.wire import records
from automq_broker.wire.records import Record
from fakes.engine.engine_world import ENGINE_CONFIG, Life, World, config_of
from fakes.virtual_time import LoopClock, run_virtual

HOUR_S = 3600
SMALL = dataclasses.replace(
    ENGINE_CONFIG, cleaning=CleaningConfig(interval_s=1e6, head_ms=0, worth_bytes=1000, piece_bytes=900)
)


async def opened(life: Life, partitions: int = 1, name: str = "t", **configs: str) -> list[Partition]:
    """Create a topic, compacted by default, and return its open partitions."""
    if not hasattr(life, "running"):
        await life.start()
    named = {"cleanup.policy": "compact"} | {key.replace("_", "."): value for key, value in configs.items()}
    if life.control.state.topic(name) is None:
        topic_id = uuid.uuid5(uuid.NAMESPACE_OID, name)
        await life.control.submit(CreateTopic(name=name, topic_id=topic_id, partitions=partitions, configs=named))
    engine = life.running.engine
    while not all(engine.open_partitions.named(name, index) for index in range(partitions)):
        await asyncio.sleep(0.01)
    return [engine.partition(name, index) for index in range(partitions)]


async def put(life: Life, partition: Partition, values: Mapping[bytes, bytes | None]) -> None:
    """Append one batch with these keys and values."""
    made = [Record(timestamp=LoopClock().now_ms(), key=key, value=value) for key, value in values.items()]
    await partition.append(records.encode_batch(made, compression=3))


async def upload(life: Life) -> None:
    await life.running.engine.uploader.upload_all()


async def read(partition: Partition) -> dict[int, tuple[bytes, bytes | None]]:
    """Return the remaining records by offset, and assert that the batches leave no offset gap."""
    found, offset = {}, partition.log.start_offset
    while offset < partition.log.high_watermark:
        data = memoryview(b"".join(await partition.read(offset, 1 << 20)))
        for position, header in records.iter_headers(data):
            assert header.base_offset <= offset <= header.last_offset
            batch = data[position : position + header.size_bytes]
            for each in records.decode_records(batch, limit_bytes=1 << 20):
                found[each.offset] = (each.key, each.value)
            offset = Offset(header.last_offset + 1)
    return found


def last_of(written: list[Mapping[bytes, bytes | None]]) -> dict[int, tuple[bytes, bytes | None]]:
    """The last record of each key, by offset."""
    flat = [pair for values in written for pair in values.items()]
    latest = {key: offset for offset, (key, _) in enumerate(flat)}
    return {offset: flat[offset] for offset in sorted(latest.values())}


SLOW = dataclasses.replace(SMALL.cleaning, bytes_per_s=1.0)
SMALL_BLOCKS = dataclasses.replace(SMALL, block_size_bytes=100)


def play(scenario: Callable[[Life, Partition], Awaitable[None]], config: EngineConfig = SMALL, **configs: str) -> None:
    """Run the scenario with one partition, which is due for cleaning after every upload."""

    async def whole() -> None:
        async with World().life(config=config) as life:
            (partition,) = await opened(life, min_cleanable_dirty_ratio="0", **configs)
            await scenario(life, partition)
            assert not life.running.engine.supervisor.has_failed

    config = dataclasses.replace(config, cleaning=dataclasses.replace(config.cleaning, worth_bytes=1))
    run_virtual(whole())


async def store(life: Life, partition: Partition, *values: bytes | None) -> None:
    """Write values for one key, and upload each in its own object."""
    for value in values:
        await put(life, partition, {b"k": value})
        await upload(life)


async def begin_transaction(life: Life, partition: Partition) -> None:
    made = [Record(timestamp=LoopClock().now_ms(), key=b"k", value=b"open")]
    batch = records.encode_batch(made, producer_id=8, producer_epoch=0, base_sequence=0, is_transactional=True)
    await partition.append(bytearray(batch))
    await upload(life)


async def slow_round(life: Life) -> "asyncio.Future[int]":
    """Start a cleaner round that is throttled to one byte per second."""
    cleaner = life.running.engine.cleaner
    cleaner.configure(dataclasses.replace(SLOW, worth_bytes=1))
    look = asyncio.ensure_future(cleaner.run_once())
    await asyncio.sleep(10)
    return look


CONFIGS = {"cleanup.policy": "compact", "delete.retention.ms": "1000", "min.cleanable.dirty.ratio": "0.01"}
TOPICS = TopicSettings(
    settings_of=lambda _: LogSettings(is_compacted=True),
    config_of=lambda topic, name: CONFIGS.get(name) or config_of(topic, name),
)
