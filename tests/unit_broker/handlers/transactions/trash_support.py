"""A broker with group and transaction coordinators, whose topic `t` is deleted, created again and restored."""

import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator
from typing import Any
from uuid import UUID

from automq_broker.coordinators.log_reader import SkippedRecords, read_latest
from automq_broker.groups.messages import CommitRequest, FetchRequest, OffsetToCommit
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.handlers.context import RequestContext
from automq_broker.metadata import trash
from automq_broker.metadata.commands import CreateTopic, DeleteTopic
from automq_broker.wire.codes import ErrorCode as E
from fakes.coordinators.group_broker import waited
from fakes.engine.engine_world import Life, World
from fakes.virtual_time import LoopClock
from unit_broker.engine.txn_index.transactions_support import committed
from unit_broker.handlers.transactions.transacting_support import Producer, joined, with_groups

FIRST = UUID(int=2)


class Broker:
    """The topic `t` starts with the id FIRST. The group is `g`."""

    def __init__(self, life: Life, context: RequestContext) -> None:
        self.life, self.context = life, context
        self.engine, self.groups = life.running.engine, context.services.groups
        self.log = self.engine.partition(GROUPS_TOPIC, 0)
        self._ids = (UUID(int=number << 64) for number in itertools.count(1))

    def id_of(self, name: str = "t") -> UUID:
        return self.life.control.state.topic_ids[name]

    async def create(self, name: str = "t", partitions: int = 1) -> UUID:
        created = CreateTopic(
            name=name, topic_id=next(self._ids), partitions=partitions, created_ms=LoopClock().now_ms()
        )
        await self.life.control.submit(created)
        return created.topic_id

    async def delete(self, name: str = "t") -> None:
        await self.life.control.submit(DeleteTopic(topic_id=self.id_of(name), now_ms=LoopClock().now_ms()))

    async def restore(self, topic_id: UUID = FIRST, name: str = "t") -> None:
        """Restore a topic, and swap it with the one that has the name."""
        command = trash.RestoreTopic(
            topic_id=topic_id, name=name, new_topic_id=next(self._ids), swaps=True, now_ms=LoopClock().now_ms()
        )
        await self.life.control.submit(command)

    async def purge(self, topic_id: UUID = FIRST) -> None:
        await self.life.control.submit(trash.PurgeTopic(topic_id=topic_id, now_ms=LoopClock().now_ms()))

    async def settled(self, topic_id: UUID = FIRST) -> None:
        async with asyncio.timeout(30):
            while not trash.is_settled(self.life.control.state, topic_id):
                await asyncio.sleep(0.1)

    async def records(self, name: str = "t") -> list[bytes]:
        """Return what a read_committed consumer gets."""
        await asyncio.sleep(10)
        return await committed(self.engine, self.engine.partition(name, 0), 0, 1 << 20)

    async def producer(self, *, has_own_epochs: bool = True) -> Producer:
        producer = Producer(self.context, has_own_epochs=has_own_epochs)
        assert await producer.init() is E.NONE
        return producer

    def stop_coordinator(self) -> None:
        self.groups.closed(self.log)

    async def start_coordinator(self) -> None:
        self.groups.opened(self.log)
        while not self.groups.serves("g"):
            await asyncio.sleep(0.001)

    def commit(self, offset: int, name: str = "t", partitions: int = 1, metadata: str = "", **fields: Any) -> Any:
        rows = tuple(OffsetToCommit(name, each, offset, -1, metadata, self.id_of(name)) for each in range(partitions))
        return waited(self.groups.commit(CommitRequest(group_id="g", offsets=rows, **fields), lambda each: each.error))

    async def fetch(self) -> Any:
        return await waited(self.groups.fetch(FetchRequest("g", is_stable_wanted=True), lambda answer: answer))

    async def offsets(self) -> dict[str, int]:
        """Return the group's offsets in partition 0 by topic. Each must carry its topic's id."""
        answer = await self.fetch()
        assert answer.error is E.NONE
        assert all(rows[0].is_of(self.id_of(name)) for name, rows in answer.offsets.items())
        return {name: rows[0].offset for name, rows in answer.offsets.items()}

    async def stored_keys(self) -> list[bytes]:
        """Return the keys that have a value in `__consumer_offsets`."""
        await asyncio.sleep(1)
        latest, _ = await read_latest(self.log, SkippedRecords())
        return list(latest.values)


@contextlib.asynccontextmanager
async def running(world: World | None = None) -> AsyncIterator[Broker]:
    async with (world or World()).life() as life:
        context = await joined(life)
        await with_groups(life, context)
        yield Broker(life, context)
        assert not life.supervisor.has_failed
