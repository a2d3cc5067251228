"""Tests transactions in continuously compacted partitions while they move and their brokers stop or crash.

A read_committed consumer gets no aborted record, no duplicate, and the last committed value of every key.
"""

import asyncio
import random
from collections import Counter
from dataclasses import replace

import pytest
from automq_broker.engine.lifecycle import startup as engine_start
from automq_broker.kernel.errors import ClientFault
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.object_plans.log_cleaning_plan import CleaningConfig
from automq_broker.object_plans.object_compaction import CompactionConfig
from automq_broker.wire.records import Record, encode_batch
from fakes.engine import moves_world
from fakes.engine.engine_world import ENGINE_CONFIG
from fakes.engine.moves_world import Cluster, Node, in_cluster
from fakes.engine.transactions import NOW, marker
from fakes.storage.memory_bucket import Faults
from fakes.virtual_time import run_virtual
from unit_broker.engine.cleaner.cleaner_support import TOPICS
from unit_broker.engine.txn_index.transactions_support import committed

NODES = (1, 2)
PARTITIONS = 2
STEPS = 150
PATIENCE_S = 120


class WriteHistory:
    """The writes to one partition. Values are numbered in log order."""

    def __init__(self) -> None:
        self.records: list[tuple[bytes, bytes | None]] = []
        self.open: dict[int, list[int]] = {}
        self.aborted: set[int] = set()
        self.sequences: Counter[int] = Counter()

    def check(self, values: list[bytes]) -> None:
        """Check the `values` that a consumer read from the start."""
        stable = min((numbers[0] for numbers in self.open.values()), default=len(self.records))
        readable = [number for number in range(stable) if number not in self.aborted]
        found = [int(value) for value in values if value]
        assert found == sorted(set(found)), "once each, in order"
        assert set(found) <= set(readable), "committed ones only"
        latest = {self.records[number][0]: number for number in readable}
        table = {self.records[number][0]: number for number in found}
        for key, number in latest.items():
            if self.records[number][1] is not None:
                assert table.get(key) == number, "the last value of a key"
            elif key in table:
                assert b"" in values[values.index(b"%d" % table[key]) :], "a deleted key came back"


class Scene:
    """A scenario with two brokers, three producers that keep their epochs, and random events."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.cluster = cluster
        self.rng = rng = random.Random(seed)
        self.config = replace(
            ENGINE_CONFIG,
            upload_interval_s=rng.choice((0.2, 2.0)),
            upload_batches_max=rng.choice((2, 1000)),
            block_size_bytes=rng.choice((200, 4096)),
            compaction_interval_s=rng.choice((0.7, 30.0)),
            compaction=CompactionConfig(own_bytes=rng.choice((400, 5000)), force_age_ms=1000, merge_count_min=2),
            cleaning=CleaningConfig(interval_s=0.3, head_ms=0, worth_bytes=1, piece_bytes=600),
        )
        self.nodes: dict[int, Node] = {}
        self.lives: list[Node] = []
        self.streams: list[int] = []
        self.books = [WriteHistory() for _ in range(PARTITIONS)]
        self.weights = {self.write: 20, self.end: 10, self.read: 5, self.move: 3, self.stop: 1, self.kill: 1}

    async def play(self) -> None:
        for node_id in NODES:
            await self.start(node_id)
        await self.cluster.make_topic(TRANSACTIONS_TOPIC, 1, owner=1)
        self.streams = await self.cluster.make_topic("t", PARTITIONS, owner=1)
        reader = asyncio.ensure_future(self.keep_reading())
        for step in self.rng.choices(list(self.weights), list(self.weights.values()), k=STEPS):
            async with asyncio.timeout(PATIENCE_S):
                await step(self.rng.randrange(PARTITIONS))
            await asyncio.sleep(self.rng.choice((0, 0.02, 0.4)))
        assert not reader.done(), reader.exception()
        reader.cancel()
        for index, book in enumerate(self.books):
            while book.open:
                await self.end(index)
            await self.read(index)
        assert not any(node.supervisor.has_failed for node in self.lives)
        assert sum(node.running.engine.cleaner.passes_total for node in self.lives) > 0

    async def start(self, node_id: int) -> None:
        node = self.nodes[node_id] = await self.cluster.start(node_id, config=self.config)
        fault_rate, latency_s = self.rng.choice((0.0, 0.03)), self.rng.choice((0.0, 0.02, 0.2))
        node.bucket.faults = Faults(
            unavailable=fault_rate, timeout_applied=fault_rate, timeout_s=1, latency_s=(0, latency_s)
        )
        self.lives.append(node)

    async def at_leader(self, index: int, work):
        """Run `work` on the partition's current leader, retrying until it is accepted."""
        while True:
            for node in self.nodes.values():
                engine = node.running.engine
                try:
                    return await node.run(work(engine, engine.partition("t", index)))
                except ClientFault:
                    await asyncio.sleep(0.01)

    async def write(self, index: int) -> None:
        book, producer = self.books[index], self.rng.randrange(3)
        number, key = len(book.records), b"%d" % self.rng.randrange(5)
        value = None if self.rng.random() < 0.2 else b"%d" % number
        batch = encode_batch(
            [Record(timestamp=NOW, key=key, value=value)],
            producer_id=producer,
            producer_epoch=0,
            base_sequence=book.sequences[producer],
            is_transactional=True,
        )
        await self.at_leader(index, lambda _, partition: _appended(partition, batch))
        book.sequences[producer] += 1
        book.records.append((key, value))
        book.open.setdefault(producer, []).append(number)

    async def end(self, index: int) -> None:
        book, is_commit = self.books[index], self.rng.random() < 0.6
        if book.open:
            producer = self.rng.choice(sorted(book.open))
            batch = marker(producer, 0, is_commit=is_commit)
            await self.at_leader(index, lambda _, partition: _appended(partition, batch))
            numbers = book.open.pop(producer)
            book.aborted.update(() if is_commit else numbers)

    async def read(self, index: int) -> None:
        size = self.rng.choice((300, 1 << 20))
        self.books[index].check(await self.at_leader(index, lambda *where: committed(*where, 0, size)))

    async def keep_reading(self) -> None:
        """Read concurrently with all steps, so that reads overlap moves and stops. Reads may include concurrent commits."""
        while True:
            index = self.rng.randrange(PARTITIONS)
            node, book = self.nodes[self.rng.choice(NODES)], self.books[index]
            if (partition := node.running.engine.open_partitions.named("t", index)) is not None:
                reading = node.run(committed(node.running.engine, partition, 0, 300))
                await asyncio.wait([reading], timeout=5)
                if (
                    not reading.cancel()
                    and not reading.cancelled()
                    and not isinstance(reading.exception(), ClientFault)
                ):
                    found = [int(value) for value in reading.result() if value]
                    assert found == sorted(set(found))
                    assert not book.aborted.intersection(found)
            await asyncio.sleep(0.3)

    async def move(self, index: int) -> None:
        await self.cluster.assign([self.streams[index]], self.rng.choice(NODES))

    async def stop(self, _: int) -> None:
        node = self.nodes[self.rng.choice(NODES)]
        await node.run(engine_start.stop(node.running, keeps_partitions=self.rng.random() < 0.5))
        await node.supervisor.stop()
        await node.die()
        await self.start(node.node_id)

    async def kill(self, _: int) -> None:
        node = self.nodes[self.rng.choice(NODES)]
        await node.die()
        if self.rng.random() < 0.7:
            adopter = self.cluster.node(node.node_id, config=self.config)
            await adopter.run(adopter.adopt(await self.cluster.take_over(node.node_id, len(self.lives))))
            await adopter.die()
        await self.start(node.node_id)


async def _appended(partition, batch) -> None:
    await partition.append(bytearray(batch))


@pytest.mark.sampled(1)
@pytest.mark.parametrize("seed", range(4))
def test_readers_get_the_last_committed_values_and_nothing_that_was_aborted(monkeypatch, seed: int) -> None:
    monkeypatch.setattr(moves_world, "TOPICS", TOPICS)
    run_virtual(in_cluster(lambda cluster: Scene(cluster, seed).play(), has_disks=seed % 4 != 3))
