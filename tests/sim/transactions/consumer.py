"""A read_committed consumer that seeks randomly, and purges one partition as Kafka Streams does with repartition topics."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.ids import Offset
from automq_broker.log.partition import Isolation
from automq_broker.wire import records
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.markers import read_marker
from fakes.engine.transactions import committed_only

from sim.checks.history import Key
from sim.environment.process import BrokerProcess, Gone
from sim.transactions.calls import PAYMENTS
from sim.transactions.ledger import Ledger
from sim.workload.clients import TRY_AGAIN, Client, Scene, TopicModel, find

_TIMEOUT_S = 10.0


class CommittedConsumer(Client):
    """A read_committed consumer that reports every fetch to the ledger."""

    def __init__(self, scene: Scene, name: str, ledger: Ledger, topic: TopicModel = PAYMENTS) -> None:
        super().__init__(scene, name)
        self._ledger = ledger
        self._topic = topic
        self._positions = [0] * topic.partitions

    async def round(self) -> None:
        """Fetch once from each partition."""
        for key in self._topic.all_keys():
            if self.rng.random() < 0.2:
                self._positions[key[1]] = self.rng.randint(0, self._positions[key[1]])
            await self._fetch(key)
        if self.rng.random() < 0.05:
            await self._at_leader(self._topic.all_keys()[-1], self._purge)

    async def read_everything(self) -> None:
        """Read from the start to the high watermark, which the last stable offset must reach."""
        for key in self._topic.all_keys():
            reached = 0
            while not await self._fetch(key):
                if self._positions[key[1]] > reached:
                    reached = self._positions[key[1]]
                    self.scene.progressed()
                await asyncio.sleep(0.1)

    async def _fetch(self, key: Key) -> bool:
        """Fetch once, and return whether the real end of the partition was reached."""
        found = await self._at_leader(key, self._read)
        if found is None:
            return False
        offset, answer, is_current = found
        data = memoryview(b"".join(answer.segments))
        batches = {header: data[at : at + header.size_bytes] for at, header in records.iter_headers(data)}
        aborts = [(header, header.is_control and not read_marker(batch).is_commit) for header, batch in batches.items()]
        values = {
            record.offset: bytes(record.value)
            for header in committed_only(aborts, answer.aborted)
            for record in records.iter_records(batches[header], limit_bytes=1 << 20)
        }
        end = self._positions[key[1]] = max((header.last_offset + 1 for header in batches), default=offset)
        self.note(f"read {key[1]} {offset}..{end}, stable {answer.last_stable_offset} of {answer.high_watermark}")
        self._ledger.fetched(key[1], range(offset, end), values)
        return is_current and end == answer.high_watermark

    async def _read(self, process: BrokerProcess, key: Key) -> Any:
        partition, reader = find(process, key), process.running.engine.reader
        offset, max_bytes = (
            Offset(max(self._positions[key[1]], partition.log.start_offset)),
            self.rng.choice((1, 500, 1 << 20)),
        )
        answer = await reader.read(partition, offset, max_bytes, self.name, Isolation.READ_COMMITTED)
        return offset, answer, self.scene.world.is_current(process, key)

    async def _purge(self, process: BrokerProcess, key: Key) -> None:
        partition = find(process, key)
        end = partition.log.high_watermark
        self._ledger.deleted_below[key[1]] = max(self._ledger.deleted_below[key[1]], end)
        self.note(f"deletes records below {end}")
        await process.running.engine.trimmer.advance_start(partition, end)

    async def _at_leader(self, key: Key, work: Callable[..., Any]) -> Any:
        """Run `work` on the leader. Return None where a client would retry."""
        process = await self.scene.world.leader(key)
        try:
            return await process.call(partial(work, process, key), _TIMEOUT_S)
        except (Gone, TimeoutError, *TRY_AGAIN):
            return None
        except ClientFault as fault:
            if fault.code not in (ErrorCode.OFFSET_OUT_OF_RANGE, ErrorCode.KAFKA_STORAGE_ERROR):
                self.scene.check_fault("read", key, fault)
            return None
