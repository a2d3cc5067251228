"""Simulated producers: unique payloads, several batches in flight, and retries after errors and unknown outcomes."""

import asyncio
from functools import partial

from automq_broker.engine.engine import Engine
from automq_broker.engine.partition import Appended, Partition
from automq_broker.engine.produce.appender import Done
from automq_broker.kernel.errors import ClientFault
from automq_broker.wire import records
from automq_broker.wire.apis.k00_produce import PartitionProduceData
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.produce import AcceptedRows, as_batches
from sim.checks.history import Key, Sent, Violation
from sim.environment.process import BrokerProcess, Gone
from sim.workload.clients import TRY_AGAIN, Client, Scene, find

_IN_FLIGHT_MAX = 5
_OUTCOME_UNKNOWN = object()
_LACKS_COPY = (ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND)


def _append(engine: Engine, partition: Partition, batch: bytes, done: Done, timeout_s: float) -> None:
    """Append as the Produce handler does: on the fast path if that takes the batch."""
    batches, rows = as_batches([PartitionProduceData(index=partition.index, records=batch)]), AcceptedRows()
    is_named = engine.open_partitions.named(partition.topic, partition.index) is partition
    if not is_named or not engine.fast_appender.append(partition.topic, batches, 0, rows, frozenset(range(5)), None):
        engine.append(partition, bytearray(batch), done, timeout_s=timeout_s)
    else:
        appended = Appended(rows[0].base_offset, -1, rows[0].log_start_offset)
        engine.appender.when_durable(partial(done, appended), partition.is_copied)


class Producer(Client):
    """A producer. With a producer id >= 0 it is idempotent, and resends the same bytes until they are acknowledged."""

    def __init__(self, scene: Scene, name: str, producer_id: int) -> None:
        super().__init__(scene, name)
        self._producer_id = producer_id
        self._sequences: dict[Key, int] = {}
        self._epochs: dict[Key, int] = {}
        self._made = 0

    async def round(self) -> None:
        """Send a few batches to one partition."""
        key = self.choose_key()
        if key is None:
            return
        await self.deliver(key, [self._batch(key) for _ in range(self.rng.randint(1, _IN_FLIGHT_MAX))])

    async def deliver(self, key: Key, pending: list[Sent]) -> bool:
        """Retry until all batches are acknowledged. Return False if the topic is deleted or a plain producer gives up."""
        while pending and not self.scene.is_ending and not self.scene.history.of(key).is_deleted:
            process = await self._leader(key)
            outcomes: dict[int, object] = {}
            for sent in pending:
                self.scene.history.sends(sent)
            try:
                await process.call(partial(self._send, process, key, pending, outcomes), self.rng.uniform(2.0, 40.0))
            except (Gone, TimeoutError):
                self.scene.history.unknown_outcomes += 1
            self._judge(key, pending, outcomes)
            pending = [sent for sent in pending if sent.base_offset is None]
            if pending and self._producer_id < 0:
                if self.rng.random() < 0.3:
                    return False
                pending = [self._batch(key) for _ in pending]
            if self._is_stranded(pending, outcomes):
                self._epochs[key] = self._epochs.get(key, 0) + 1
                self._sequences[key] = 0
                pending = [self._batch(key) for _ in pending]
            if pending:
                await asyncio.sleep(self.rng.uniform(0.02, 0.3))
        return not pending

    async def _leader(self, key: Key) -> BrokerProcess:
        return await self.scene.world.leader(key)

    async def _send(self, process: BrokerProcess, key: Key, pending: list[Sent], outcomes: dict[int, object]) -> None:
        """Append all batches in one loop iteration of the process, as from one connection, and collect their outcomes."""
        futures = []
        for sent in pending:
            future = asyncio.get_running_loop().create_future()
            futures.append(future)
            done = partial(self._told, process, sent, outcomes, future)
            try:
                partition = find(process, key)
                sent.is_copied |= partition.is_copied
                self._append(process, partition, sent.data, done, self.rng.uniform(0.5, 20.0))
            except ClientFault as fault:
                done(fault)
        await asyncio.gather(*futures)

    def _append(self, process: BrokerProcess, partition: Partition, batch: bytes, done: Done, timeout_s: float) -> None:
        _append(process.running.engine, partition, batch, done, timeout_s)

    def _told(
        self, process: BrokerProcess, sent: Sent, outcomes: dict[int, object], future: "asyncio.Future[None]",
        outcome: Appended | BaseException,
    ) -> None:  # fmt: skip
        """Record the response at the moment when it leaves the process."""
        if process.is_dead:
            return
        outcomes[sent.crc] = outcome
        if isinstance(outcome, Appended):
            self.note(f"acked {sent.key[0].int}-{sent.key[1]}@{outcome.base_offset} +{sent.count}")
            try:
                self.scene.history.acked(sent, outcome.base_offset)
            except Violation as violation:
                self.scene.world.checker.fail(violation)
        if not future.done():
            future.set_result(None)

    def _judge(self, key: Key, pending: list[Sent], outcomes: dict[int, object]) -> None:
        is_first_unacked = True
        for sent in pending:
            outcome = outcomes.get(sent.crc, _OUTCOME_UNKNOWN)
            if isinstance(outcome, ClientFault):
                self.note(f"refused {key[0].int}-{key[1]} {ErrorCode(outcome.code).name}")
                is_gap = outcome.code == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
                is_behind = is_gap and (not is_first_unacked or self.scene.history.may_pass_for_new(sent))
                lacks_copy = sent.is_copied and outcome.code in _LACKS_COPY
                if not is_behind and not lacks_copy and not self.scene.history.of(key).is_deleted:
                    self.scene.check_fault("produce", key, outcome)
            elif isinstance(outcome, BaseException) and not isinstance(outcome, TRY_AGAIN):
                raise Violation(f"a producer was told {outcome!r}")
            is_first_unacked = is_first_unacked and sent.base_offset is not None

    def _is_stranded(self, pending: list[Sent], outcomes: dict[int, object]) -> bool:
        """Whether the log knows later batches but has lost the state for this one. Clients then bump their epoch."""
        first = outcomes.get(pending[0].crc) if pending and self.scene.history.may_pass_for_new(pending[0]) else None
        return isinstance(first, ClientFault) and first.code == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER

    def _batch(self, key: Key) -> Sent:
        work = self.scene.world.options.work
        count = self.rng.randint(1, work.batch_records_max)
        self._made += 1
        now_ms = self.scene.world.hosts[0].clock.now_ms()
        made = [
            records.Record(
                index, now_ms, None,
                f"{self.name} {self._made} {index} ".encode() + bytes(self.rng.randint(0, work.record_bytes_max)), (),
            )
            for index in range(count)
        ]  # fmt: skip
        sequence = -1
        if self._producer_id >= 0:
            sequence = self._sequences.get(key, 0)
            self._sequences[key] = sequence + count
        data = records.encode_batch(
            made,
            producer_id=self._producer_id,
            producer_epoch=self._epochs.get(key, 0) if self._producer_id >= 0 else -1,
            base_sequence=sequence,
        )
        crc = records.read_batch_header(data).crc
        return Sent(key=key, data=data, crc=crc, count=count, producer_id=self._producer_id)
