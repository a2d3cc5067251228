"""The fast paths of Produce and Fetch against the general ones: the same seeded traffic, the same bytes everywhere."""

import asyncio
import dataclasses
import inspect
import random
import uuid
from collections import Counter
from types import SimpleNamespace

import pytest
from automq_broker.engine.produce.fast_path import FastAppender
from automq_broker.engine.txn_verification import TransactionalAppends, VerificationResult
from automq_broker.handlers import produce
from automq_broker.handlers.context import TransactionServices
from automq_broker.handlers.fetch import fast_path as fast_fetch
from automq_broker.handlers.fetch import fetch
from automq_broker.handlers.fetch.partition_response import permitted_names
from automq_broker.kernel.deferred import Deferred
from automq_broker.kernel.errors import ClientFault, CloseConnection
from automq_broker.log.partition import PartitionLog
from automq_broker.metadata.commands import CreateTopic, DeleteTopic
from automq_broker.wire import records
from automq_broker.wire.apis.k00_produce import PartitionProduceData, ProduceRequest, TopicProduceData
from automq_broker.wire.apis.k01_fetch import FetchPartition, FetchRequest, FetchTopic
from automq_broker.wire.batches import HEADER
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.frames import RequestHeader, encode_response
from automq_broker.wire.records import Record
from fakes.engine.engine_world import World
from fakes.engine.handler_context import PEER, context_of
from fakes.engine.log_figures import log_figures
from fakes.engine.transactions import marker
from fakes.virtual_time import LoopClock, run_virtual

PARTITIONS = 4
TOPICS = {
    "plain": {},
    "compacted": {"cleanup.policy": "compact"},
    "stamped": {"message.timestamp.type": "LogAppendTime"},
    "recompressed": {"compression.type": "lz4"},
    "internal": {},
}
IDS = {name: uuid.UUID(int=number) for number, name in enumerate([*TOPICS, "missing"], 1)}
TOPIC_CHOICES = ["plain"] * 12 + ["compacted"] * 6 + [*IDS]
TRANSACTIONAL_PRODUCER = 9
WRONG_FIELDS = {
    "base_offset": [1],
    "batch_length": [20, 49, 10**6],
    "magic": [1, 3],
    "attributes": [5, 0x08, 0x10, 0x20, 0x40, 0x100],
    "last_offset_delta": [-1, 7],
    "base_timestamp": [-1, 0, 2**62],
    "max_timestamp": [-1, 5, 2**62],
    "producer_epoch": [-1],
    "base_sequence": [-1],
    "records_count": [0, 7, 2**31 - 1],
}


async def started(life):
    """A broker with all the topics, whose transaction coordinator agrees after a moment."""
    await life.start()
    engine = life.running.engine
    for name, configs in TOPICS.items():
        await life.control.submit(
            CreateTopic(
                name=name, topic_id=IDS[name], partitions=PARTITIONS, configs=configs, is_internal=name == "internal"
            )
        )
    while len(engine.open_partitions.by_stream) < len(TOPICS) * PARTITIONS:
        await asyncio.sleep(0.01)

    async def agree(*_):
        await asyncio.sleep(0.003)
        return VerificationResult(ErrorCode.NONE, 0)

    context = context_of(life)
    appends = TransactionalAppends(engine, LoopClock(), agree, engine.supervisor.start)
    context.services.transactions = TransactionServices(coordinators=None, appends=appends, apis={})
    return context


def encoded(key, version, response):
    return b"".join(encode_response(RequestHeader(key, version, 1, None), response))


class Producers:
    """Clients whose batches are mostly good; `wrong` is the chance of each kind of mistake."""

    def __init__(self, seed, context, wrong):
        self.rng = random.Random(seed)
        self.context = context
        self.engine = context.services.engine
        self.wrong = wrong
        self.epochs = Counter()
        self.sent = {}
        self.responses = {}
        self.requests = 0

    def is_wrong(self):
        return self.rng.random() < self.wrong

    def send(self, value_bytes=300):
        rng = self.rng
        producer = rng.choice([-1, 1, 2, 3, TRANSACTIONAL_PRODUCER])
        topics = []
        for name in rng.sample(TOPIC_CHOICES, rng.randint(1, 2)):
            indexes = [rng.randrange(PARTITIONS + self.is_wrong()) for _ in range(rng.randint(1, 6))]
            data = [PartitionProduceData(index=i, records=self.batch(name, i, producer, value_bytes)) for i in indexes]
            topics.append(TopicProduceData(name=name, topic_id=IDS[name], partition_data=data))
        has_id = (producer == TRANSACTIONAL_PRODUCER) != self.is_wrong()
        request = ProduceRequest(
            transactional_id="t" if has_id else None, acks=rng.choice([-1, -1, 1, 0]), timeout_ms=50, topic_data=topics
        )
        version = rng.choice([3, 6, 7, 8, 9, 11, 12, 13])
        context = dataclasses.replace(self.context, api_version=version, connection_id=producer + self.is_wrong())
        self.requests += 1
        number = self.requests

        def answered(response):
            watermarks = [each.log.high_watermark for each in self.engine.open_partitions.by_stream.values()]
            self.responses[number] = response and encoded(0, version, response), LoopClock().monotonic(), watermarks

        try:
            answer = produce.handle(request, context)
        except CloseConnection:
            self.responses[number] = "closed"
            return
        if isinstance(answer, Deferred):
            answer.then(answered)
        else:
            answered(answer)

    def batch(self, topic, index, producer, value_bytes):
        rng, earlier = self.rng, self.sent.setdefault((topic, index, producer), [])
        if earlier and self.is_wrong():
            return memoryview(rng.choice(earlier[-7:]))
        if producer != TRANSACTIONAL_PRODUCER and rng.random() < self.wrong / 10:
            self.epochs[producer] += 1
        now = LoopClock().now_ms()
        contents = [
            Record(
                timestamp=now + rng.choice([0, 0, 1, 100, 10**6] + [-3] * self.is_wrong()),
                key=None if self.is_wrong() else rng.randbytes(rng.choice([0, 8, 70])),
                value=rng.randbytes(rng.randrange(value_bytes)),
            )
            for _ in range(rng.choice([1, 1, 1, 2, 5, 40 if self.is_wrong() else 3]))
        ]
        batch = records.encode_batch(
            contents,
            producer_id=producer,
            producer_epoch=self.epochs[producer],
            base_sequence=(self.next_sequence(topic, index, producer) + self.is_wrong()) % 2**31,
            compression=rng.choice([0] * 8 + [3, 4]),
            is_transactional=(producer == TRANSACTIONAL_PRODUCER) != self.is_wrong(),
        )
        earlier.append(batch)
        return self.damaged(batch) if self.is_wrong() or self.is_wrong() else memoryview(batch)

    def next_sequence(self, topic, index, producer):
        partition = self.engine.open_partitions.named(topic, index)
        known = partition and partition.log.producers.find(producer)
        if known is None:
            return 2**31 - 6 if producer == 3 else 0
        earlier = self.sent[topic, index, producer]
        if earlier and self.rng.random() < 0.3:  # behind a batch that may be in this request, or may have been refused
            return records.read_batch_header(earlier[-1]).last_sequence + 1
        return known.last_sequence + 1 if known.epoch == self.epochs[producer] else 0

    def damaged(self, batch):
        rng, changed = self.rng, bytearray(batch)
        kind = rng.choice(["header", "header", "record", "crc", "length"])
        if kind == "length":
            return rng.choice([None, *map(memoryview, (b"", batch[:40], batch[:-1], batch + b"x", batch * 2))])
        if kind == "header":
            name = rng.choice(list(WRONG_FIELDS))
            header = records.read_batch_header(batch)._replace(**{name: rng.choice(WRONG_FIELDS[name])})
            HEADER.pack_into(changed, 0, *header)
        else:
            changed[HEADER.size + rng.randrange(7)] ^= 1 << rng.randrange(8)
        if kind != "crc":
            records.stamp_crc(changed)
        return memoryview(changed)

    def end_a_transaction(self):
        partition = self.engine.partition(self.rng.choice(["plain", "compacted"]), self.rng.randrange(PARTITIONS))
        partition.append(marker(TRANSACTIONAL_PRODUCER, 0, is_commit=self.rng.random() < 0.7))

    async def step(self, value_bytes=300):
        self.send(value_bytes)
        if self.rng.random() < 0.1:
            self.end_a_transaction()
        if self.rng.random() < 0.6:
            await asyncio.sleep(self.rng.choice([0, 0.001, 0.004, 0.02]))


async def produced(seed):
    """Everything that clients, a recovery and an upload would see of the seed's traffic."""
    world = World()
    async with world.life(loses_power=False) as life:
        life.device.faults.latency_s = 0.002
        producers = Producers(seed, await started(life), wrong=0.02)
        for _ in range(200):
            await producers.step()
        if seed % 2:  # the WAL fills, so that batches wait, time out and are retried
            life.bucket.faults.outage = True
            while producers.engine.admission.timed_out_total < 30:
                await producers.step(value_bytes=4000)
            life.bucket.faults.outage = False
            await asyncio.sleep(60)
            for _ in range(100):
                await producers.step()
        await asyncio.sleep(60)
        producers.engine.cache.check()
        partitions = [
            (each.log.producers.snapshot(each.log.end_offset), log_figures(each.log), each.bytes_in, each.batches_in)
            for each in producers.engine.open_partitions.by_stream.values()
        ]
        assert len(producers.responses) == producers.requests
    return producers.responses, (partitions, producers.context.services.user_traffic.produced), bytes(world.platter)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(6))
def test_produce_stores_and_answers_the_same_with_and_without_its_fast_path(seed, monkeypatch):
    taken, prepare_usual = Counter(), PartitionLog.prepare_usual

    def counted(log, fields, now_ms):
        offset = prepare_usual(log, fields, now_ms)
        header = records.BatchHeader(*fields)
        taken[log.is_compacted, header.is_transactional, header.producer_id >= 0] += offset >= 0
        return offset

    monkeypatch.setattr(PartitionLog, "prepare_usual", counted)
    responses, partitions, wal = run_virtual(produced(seed))
    monkeypatch.setattr(FastAppender, "append", lambda _self, _topic, _batches, first, *_: first)
    expected_responses, expected_partitions, expected_wal = run_virtual(produced(seed))
    assert responses == expected_responses
    assert partitions == expected_partitions
    assert wal == expected_wal
    kinds = [(False, False, False), (False, False, True), (False, True, True), (True, False, True)]
    assert all(taken[kind] >= 10 for kind in kinds), "plain, idempotent, transactional and compacted batches were fast"


def test_the_quick_check_of_records_passes_only_what_the_full_one_passes():
    rng, passed = random.Random(1), 0
    for _ in range(3000):
        contents = [
            Record(timestamp=1000 + rng.choice([0, 5, 9000, 10**7]), key=rng.randbytes(rng.choice([1, 99])), value=b"v")
            for _ in range(rng.randint(1, 3))
        ]
        batch = bytearray(records.encode_batch(contents))
        for _ in range(rng.randint(0, 2)):
            batch[min(len(batch) - 1, HEADER.size + rng.randrange(20))] = rng.choice([0, 1, 0x80, rng.randrange(256)])
        largest = records.largest_delta_if_keyed(batch, len(contents))
        if largest >= 0:
            header, body = records.decompress_batch(batch, limit_bytes=1 << 20)
            timestamps, has_keys, _ = zip(*records.iter_record_summaries(header, body), strict=True)
            assert all(has_keys)
            assert (min(timestamps) >= header.base_timestamp, max(timestamps)) == (
                True,
                header.base_timestamp + largest,
            )
            passed += 1
    assert passed > 500


def fetch_request(rng, engine):
    """Mostly a consumer at or near the end of its partitions."""
    topics = []
    for name in rng.sample(["plain", "compacted"] + ["missing"] * (rng.random() < 0.05), rng.randint(1, 2)):
        wants = []
        for index in rng.sample(range(PARTITIONS + (rng.random() < 0.05)), rng.randint(1, PARTITIONS)):
            partition = engine.open_partitions.named(name, index)
            end, epoch = (partition.log.high_watermark, partition.log.leader_epoch) if partition else (0, 0)
            wants.append(
                FetchPartition(
                    partition=index,
                    fetch_offset=rng.choice([end] * 40 + [max(0, end - 1), max(0, end - 6)] * 5 + [0, end + 1, -1]),
                    current_leader_epoch=rng.choice([-1, epoch] * 40 + [epoch + 1]),
                    last_fetched_epoch=rng.choice([-1, epoch] * 40 + [epoch + 1]),
                    partition_max_bytes=rng.choice([1 << 20] * 30 + [0, 500]),
                )
            )
        topics.append(FetchTopic(topic=name, topic_id=IDS[name], partitions=wants))
    return FetchRequest(
        max_wait_ms=rng.choice([0, 30, 30]),
        min_bytes=rng.choice([0, 1, 1, 1, 3000]),
        max_bytes=rng.choice([1 << 25] * 9 + [1000]),
        isolation_level=rng.randrange(2),
        topics=topics,
    )


def on_the_general_path(request, context):
    return fetch.fetch_from_anywhere(
        request, permitted_names(request, context), context, fetch.poll_deadline(request, context), ()
    )


async def response_of(answer):
    return await answer if inspect.isawaitable(answer) else answer


async def fetched(seed, handle):
    """The responses to the seed's fetches with their times, and how many the fast path gave."""
    async with World().life() as life:
        life.device.faults.latency_s = 0.002
        life.budgets = dataclasses.replace(life.budgets, tail_cache_bytes=300_000)
        context = await started(life)
        engine, rng = context.services.engine, random.Random(seed)
        producers, polls = Producers(seed, context, wrong=0), []

        async def poll(answer, version):
            response = await response_of(answer)
            return encoded(1, version, response), round(LoopClock().monotonic(), 5), fast_fetch.has_answered(response)

        for step in range(250):
            await producers.step()
            await asyncio.sleep(0.0001)
            # No room in between: the general path leaves the last part of a nearly full response unused.
            version, room = rng.choice([10, 11, 12, 13, 18]), rng.choice([1 << 30] * 5 + [900_000, 140])
            peer = SimpleNamespace(**{**vars(PEER), "next_fetch_start": None, "room": lambda room=room: room})
            answer = handle(fetch_request(rng, engine), dataclasses.replace(context, api_version=version, peer=peer))
            polls.append(asyncio.create_task(poll(answer, version)))
            if step % 50 == 49 and peer.end_long_poll is not None:
                peer.end_long_poll()
        results = await asyncio.gather(*polls)
        assert engine.waiters.waiting == 0
        sent = [each.bytes_out for each in engine.open_partitions.by_stream.values()]
        assert context.services.user_traffic.fetched == {context.principal: sum(sent)}
    return [result[:2] for result in results], sent, sum(result[2] for result in results)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(6))
def test_fetch_answers_the_same_at_the_same_time_with_and_without_its_fast_path(seed):
    responses, sent, fast = run_virtual(fetched(seed, fetch.handle))
    assert (responses, sent, 0) == run_virtual(fetched(seed, on_the_general_path))
    assert fast > 60


@pytest.mark.parametrize("version", [11, 13])
def test_a_fetch_that_waits_on_the_fast_path_hears_at_once_that_its_topic_was_deleted(version):
    async def scenario():
        async with World().life() as life:
            context = dataclasses.replace(await started(life), api_version=version)
            context.peer = SimpleNamespace(**{**vars(PEER), "next_fetch_start": None})
            wants = [FetchPartition(partition=0, partition_max_bytes=1000)]
            topics = [FetchTopic(topic="plain", topic_id=IDS["plain"], partitions=wants)]
            request = FetchRequest(max_wait_ms=50_000, min_bytes=1, topics=topics)
            waiting = asyncio.ensure_future(fetch.handle(request, context))
            await life.control.submit(DeleteTopic(topic_id=IDS["plain"], now_ms=0))
            async with asyncio.timeout(1):
                (row,) = (await waiting).responses[0].partitions
            assert row.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

    run_virtual(scenario())


def test_a_batch_is_not_appended_on_the_fast_path_to_a_partition_that_closes():
    async def scenario():
        async with World().life() as life:
            context = await started(life)
            engine = context.services.engine
            partition = engine.partition("plain", 0)
            engine.open_partitions.stop_serving(partition)
            batch = memoryview(records.encode_batch([Record(timestamp=LoopClock().now_ms(), value=b"v")]))
            topics = [TopicProduceData(name="plain", partition_data=[PartitionProduceData(index=0, records=batch)])]
            response = produce.handle(ProduceRequest(acks=-1, topic_data=topics), context)
            assert response.responses[0].partition_responses[0].error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
            assert partition.log.end_offset == 0
            with pytest.raises(ClientFault):
                engine.partition("plain", 0)

    run_virtual(scenario())
