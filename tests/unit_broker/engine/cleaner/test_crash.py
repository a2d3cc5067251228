"""Crashes the broker at every side effect while log compaction, uploads and object compaction are running.

A pass must be able to stop anywhere. It replaces each object in one commit, oldest first, so that no deleted key
returns and no aborted record becomes visible, whichever broker continues.
"""

import asyncio
import dataclasses
import random
import uuid
from dataclasses import dataclass, field

import pytest
from automq_broker.engine.partition import Partition
from automq_broker.kernel.ids import Offset
from automq_broker.log.partition import Isolation
from automq_broker.metadata.commands import CreateTopic
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.object_plans.log_cleaning_plan import CleaningConfig
from automq_broker.object_plans.object_compaction import CompactionConfig
from automq_broker.offline.verify import ProgressCallbacks, verify
from automq_broker.wire import records
from automq_broker.wire.markers import read_marker
from automq_broker.wire.records import Record
from fakes.engine.engine_world import ENGINE_CONFIG, Fate, Life, World
from fakes.engine.transactions import committed_only, marker
from fakes.storage.memory_bucket import MemoryBucket
from fakes.virtual_time import LoopClock, run_virtual

RAPID = dataclasses.replace(
    ENGINE_CONFIG,
    upload_interval_s=0.7,
    compaction_interval_s=2.3,
    delete_interval_s=0.9,
    delete_grace_ms=1500,
    compaction=CompactionConfig(own_bytes=2500, force_age_ms=2000, merge_count_min=3),
    cleaning=CleaningConfig(interval_s=1.0, piece_bytes=600, map_bytes_max=1),
    block_size_bytes=300,
)
TOPICS = {
    TRANSACTIONS_TOPIC: {},
    "kv": {
        "cleanup.policy": "compact",
        "segment.ms": "1",
        "delete.retention.ms": "1000",
        "min.cleanable.dirty.ratio": "0",
    },
    "other": {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "1"},
}
KEYS, TURNS, FIRST, EFFECTS = 4, 9, 25, 115
"""An upper bound of the side effects in one run, checked by `test_crash_points_cover_all_side_effects`."""


@dataclass
class Writer:
    """Writes values, tombstones and transactions, and resends unacknowledged batches after a restart."""

    rng: random.Random = field(default_factory=lambda: random.Random(5))
    state: dict[bytes, bytes] = field(default_factory=dict)
    sequences: dict[int, int] = field(default_factory=lambda: {7: 0, 8: 0})
    under_way: tuple[int, list[Record], bool] | None = None
    stage: int = 0

    async def turn(self, partition: Partition) -> None:
        """Write one batch, which may be a whole transaction."""
        if self.under_way is None:
            made = [
                Record(timestamp=LoopClock().now_ms(), key=b"%d" % self.rng.randrange(KEYS), value=value)
                for value in (self.rng.randbytes(60), self.rng.choice((None, self.rng.randbytes(60))))
            ]
            self.under_way, self.stage = (self.rng.choice((7, 8)), made, self.rng.random() < 0.6), 0
        producer, made, is_commit = self.under_way
        if self.stage == 0:
            batch = records.encode_batch(
                made, producer_id=producer, producer_epoch=0, base_sequence=self.sequences[producer],
                is_transactional=producer == 8,
            )  # fmt: skip
            await partition.append(bytearray(batch))
            self.sequences[producer] += len(made)
            self.stage = 1
        if producer == 8:
            await partition.append(marker(8, 0, is_commit=is_commit))
        if producer == 7 or is_commit:
            for each in made:
                self.state.pop(each.key, None)
                if each.value is not None:
                    self.state[each.key] = each.value
        self.under_way = None


async def ready(life: Life) -> tuple[Partition, Partition]:
    if not hasattr(life, "running"):
        await life.start()
    for number, (name, configs) in enumerate(TOPICS.items(), 1):
        if life.control.state.topic(name) is None:
            topic_id = uuid.UUID(int=number)
            await life.control.submit(CreateTopic(name=name, topic_id=topic_id, partitions=1, configs=configs))
    engine = life.running.engine
    while not all(engine.open_partitions.named(name, 0) for name in ("kv", "other")):
        await asyncio.sleep(0.01)
    return engine.partition("kv", 0), engine.partition("other", 0)


async def write(life: Life, writer: Writer) -> None:
    kv, other = await ready(life)
    for _ in range(TURNS):
        await writer.turn(kv)
        await other.append(records.encode_batch([Record(key=b"so that objects are shared", value=b"")]))
        await asyncio.sleep(0.8)


async def read(life: Life, partition: Partition, isolation: Isolation = Isolation.READ_COMMITTED) -> list[Record]:
    """Return the records that a consumer would deliver."""
    found: list[Record] = []
    offset = partition.log.start_offset
    while offset < partition.log.readable_end(isolation):
        answer = await life.running.engine.reader.read(partition, offset, 300, isolation=isolation)
        data = memoryview(b"".join(answer.segments))
        batches = {header: data[at : at + header.size_bytes] for at, header in records.iter_headers(data)}
        seen = [
            (header, (how := read_marker(batch)) is not None and not how.is_commit) for header, batch in batches.items()
        ]
        for header in committed_only(seen, answer.aborted):
            whole = records.decode_records(batches[header], limit_bytes=1 << 20)
            found += [each for each in whole if each.offset >= offset]
        offset = Offset(next(reversed(batches)).last_offset + 1)
    return found


async def check(life: Life, writer: Writer) -> list[Record]:
    partition = life.running.engine.partition("kv", 0)
    await life.running.engine.reader.readable_end(partition, Isolation.READ_COMMITTED)
    found = await read(life, partition)
    known: dict[bytes, bytes] = {}
    for each in found:
        known.pop(each.key, None)
        if each.value is not None:
            known[each.key] = each.value
    assert known == writer.state
    return found


async def check_settled(life: Life, writer: Writer) -> None:
    """Check that the cleaner finishes an interrupted pass once the writes have stopped."""
    await check(life, writer)
    await asyncio.sleep(10)
    found = await check(life, writer)
    assert len(found) == len({each.key for each in found}), "one record a key"
    partition = life.running.engine.partition("kv", 0)
    assert await read(life, partition, Isolation.READ_UNCOMMITTED) == found, "nothing is left that was aborted"


async def live_and_die(world: World, fate: Fate, writer: Writer) -> None:
    async with world.life(fate, config=RAPID) as life:
        life.bucket.faults.latency_s = (0.0, 0.03)
        ends = [asyncio.create_task(write(life, writer)), asyncio.create_task(fate.died.wait())]
        done, _ = await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        await done.pop()
        assert fate.is_dead or not life.running.engine.supervisor.has_failed


async def check_after(world: World, writer: Writer) -> None:
    async with world.life(config=RAPID) as life:
        kv, _ = await ready(life)
        if writer.under_way is not None:
            await writer.turn(kv)
        await check_settled(life, writer)
        await write(life, writer)
        await check_settled(life, writer)
        assert life.running.engine.cleaner.passes_total > 3
        assert not life.running.engine.supervisor.has_failed
    watching = ProgressCallbacks(total=lambda _: None, advance=lambda _: None)
    bucket = MemoryBucket(world.store)
    report = await verify(bucket, random.Random(1), now_ms=LoopClock().now_ms(), is_deep=True, watching=watching)
    assert report.is_clean, report.findings


def test_crash_points_cover_all_side_effects() -> None:
    async def scenario() -> int:
        fate, writer, world = Fate(), Writer(), World()
        await live_and_die(world, fate, writer)
        await check_after(world, writer)
        return fate.count

    assert 0.8 * EFFECTS < run_virtual(scenario()) <= EFFECTS


@pytest.mark.sampled(1)
@pytest.mark.parametrize("dies_at", range(FIRST, EFFECTS + 1))
def test_the_last_values_stay_and_what_was_deleted_or_aborted_does_not_return(dies_at: int) -> None:
    """Crash points alternate between applying and dropping the effect. Other tests cover the effects before any record."""

    async def scenario() -> None:
        world, writer = World(), Writer()
        await live_and_die(world, Fate(dies_at=dies_at, applied=dies_at % 2 == 0), writer)
        await check_after(world, writer)

    run_virtual(scenario())
