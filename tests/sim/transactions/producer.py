"""A transactional producer that commits, aborts, hangs and crashes, and whose requests may arrive twice and late."""

import asyncio
from collections import Counter
from contextlib import suppress
from functools import partial
from typing import Any

from automq_broker.kernel.errors import ClientFault
from automq_broker.transactions.transaction import NO_PRODUCER, Identity
from automq_broker.wire.codes import ErrorCode as E

from sim.checks.history import Violation
from sim.environment.process import Gone
from sim.transactions.calls import PAYMENTS, TIMEOUT_S, Call, Calls
from sim.transactions.ledger import Attempt, Fate, Ledger
from sim.workload.clients import Client, Scene, TopicModel

_REQUEST_TIMEOUT_S = 5.0
_RETRIABLE = {
    E.CONCURRENT_TRANSACTIONS,
    E.COORDINATOR_LOAD_IN_PROGRESS,
    E.COORDINATOR_NOT_AVAILABLE,
    E.NOT_COORDINATOR,
    E.NOT_ENOUGH_REPLICAS,
    E.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    E.NOT_LEADER_OR_FOLLOWER,
    E.REQUEST_TIMED_OUT,
    E.UNKNOWN_TOPIC_OR_PARTITION,
    E.UNSTABLE_OFFSET_COMMIT,
}


class Restart(Exception):
    """The application restarts and sends InitProducerId again."""


class TransactionalProducer(Client):
    """A transactional producer. Before transaction.version 2, it restarts if a late request could hit its next transaction.

    Kafka has the same flaw in those versions.
    """

    def __init__(self, scene: Scene, name: str, ledger: Ledger, *, is_v2: bool, topic: TopicModel = PAYMENTS) -> None:
        super().__init__(scene, name)
        self._ledger = ledger
        self._is_v2 = is_v2
        self._calls = Calls(name, is_v2, topic)
        self._who = NO_PRODUCER
        self._sequences: Counter[int] = Counter()

    async def round(self) -> None:
        """Run a few transactions back to back, so that each begins while the previous markers are in flight."""
        try:
            if self._who == NO_PRODUCER:
                self._become(await self._ask(self._calls.init()))
            for _ in range(self.rng.randint(1, 3)):
                await self._transact(self._ledger.begin(self.name))
            await self.check_offset()
        except Restart:
            self._who = NO_PRODUCER
        except ClientFault as fault:
            with suppress(Restart):
                await self._check_fenced(fault)
            self._who = NO_PRODUCER

    async def check_offset(self) -> None:
        """Check the offset at which a consumer of the group would start."""
        row = await self._ask(self._calls.fetch_offset(), is_look=True)
        self._ledger.saw_offset(self.name, row.committed_offset)

    async def _transact(self, attempt: Attempt) -> None:
        if self._is_v2 and self.rng.random() < 0.05:
            await self._abort_in_flight(attempt, 0)
            return
        for _ in range(self.rng.randint(1, 4)):
            await self._produce(attempt, partition := self.rng.randrange(self._calls.topic.partitions))
            await asyncio.sleep(self.rng.expovariate(20.0))
        if self.rng.random() < 0.5:
            await self._commit_offset(attempt)
        match self.rng.choices(("commit", "abort", "abort in flight", "crash", "hang"), (60, 20, 12, 6, 2))[0]:
            case "crash":
                raise Restart
            case "abort in flight":
                await self._abort_in_flight(attempt, partition)
            case ending:
                await asyncio.sleep(TIMEOUT_S if ending == "hang" else 0)
                await self._end(attempt, is_commit=ending != "abort")

    async def _produce(self, attempt: Attempt, partition: int) -> None:
        if not self._is_v2:
            await self._ask(self._calls.add_partition(self._who, partition))
        value = self._ledger.new_value(attempt)
        row = await self._ask(self._calls.produce(self._who, partition, self._sequences[partition], value))
        self._sequences[partition] += 1
        self._ledger.placed(value, (partition, row.base_offset))

    async def _commit_offset(self, attempt: Attempt) -> None:
        if not self._is_v2:
            await self._ask(self._calls.add_offsets(self._who))
        attempt.has_offset = True
        await self._ask(self._calls.commit_offset(self._who, attempt.number))

    async def _abort_in_flight(self, attempt: Attempt, partition: int) -> None:
        """Abort so that a batch races with the marker of its own transaction."""
        call = self._calls.produce(self._who, partition, self._sequences[partition], self._ledger.new_value(attempt))
        self.scene.world.start(self._send_late(call))
        await self._end(attempt, is_commit=False)
        if not self._is_v2:
            raise Restart

    async def _end(self, attempt: Attempt, *, is_commit: bool) -> None:
        attempt.fate = Fate.UNKNOWN if is_commit else Fate.UNCOMMITTED
        row = await self._ask(self._calls.end(self._who, is_commit=is_commit))
        attempt.fate = Fate.COMMITTED if is_commit else Fate.UNCOMMITTED
        self.note(f"ended {attempt}")
        if self._is_v2:
            self._become(row)

    def _become(self, row: Any) -> None:
        self._who = Identity(row.producer_id, row.producer_epoch)
        self._sequences.clear()

    async def _check_fenced(self, fault: ClientFault) -> None:
        """Check that the coordinator really fenced this producer, because a fatal error ends an application."""
        while (row := await self._ask(self._calls.describe(), is_look=True)).transaction_state.startswith("Prepare"):
            await asyncio.sleep(0.1)
        if self._who in (NO_PRODUCER, (row.producer_id, row.producer_epoch)):
            raise Violation(f"T6: {self.name} is {self._who} and not fenced, and was told {fault.message}")

    async def _ask(self, call: Call, *, is_look: bool = False) -> Any:
        """Send with retries, and raise ClientFault for a fatal error. With `is_look`, use only the real leader."""
        world = self.scene.world
        if self._is_v2 and not is_look and self._who != NO_PRODUCER and self.rng.random() < 0.2:
            world.start(self._send_late(call))
        while not self.scene.is_ending:
            process = await world.leader(call.key)
            try:
                if not is_look or world.is_current(process, call.key):
                    return await self._send(process, call)
            except ClientFault as fault:
                if fault.code not in _RETRIABLE:
                    raise
            except (Gone, TimeoutError) as unknown:
                if isinstance(unknown, TimeoutError) and not self._is_v2 and not is_look:
                    break
            await asyncio.sleep(self.rng.uniform(0.02, 0.3))
        raise Restart

    async def _send_late(self, call: Call) -> None:
        await asyncio.sleep(self.rng.expovariate(self.rng.choice((3.0, 100.0))))
        with suppress(ClientFault, Gone, TimeoutError, Restart):
            await self._send(await self.scene.world.leader(call.key), call)

    async def _send(self, process: Any, call: Call) -> Any:
        row = call.row(await process.call(partial(self._handle, process, call), _REQUEST_TIMEOUT_S))
        description = f"{E(row.error_code).name} for {type(call.request).__name__} by {process.endpoint}"
        self.note(description)
        if row.error_code:
            raise ClientFault(row.error_code, description)
        return row

    async def _handle(self, process: Any, call: Call) -> Any:
        return await process.handle(call.handler, call.request, call.version)
