"""A fake broker with group coordinators on one in-memory partition, with shortcuts for client requests."""

import asyncio
import functools
from collections.abc import Callable, Coroutine
from typing import Any

import pytest
from automq_broker.coordinators.groups import GroupCoordinatorConfig, GroupCoordinators
from automq_broker.groups.config import GroupConfig
from automq_broker.groups.messages import CommitRequest, FetchRequest, HeartbeatRequest, OffsetToCommit, SyncRequest
from automq_broker.kernel.errors import ClientFault
from automq_broker.wire.codes import ErrorCode as E
from fakes.coordinators.group_log import join_request
from fakes.coordinators.group_partition import GroupPartition, GroupStream, Tasks, counting_ids
from fakes.virtual_time import LoopClock, run_virtual

GROUPS = GroupConfig(initial_rebalance_delay_ms=0)


class Broker:
    """The group coordinators of one process, on one partition."""

    def __init__(self, stream: GroupStream, *, delay_s: float = 0.001, **config: Any) -> None:
        self.tasks = Tasks()
        fields = {"groups": GROUPS, "partitions": 1, **config}
        self.deleted: set[str] = set()
        """Topics that do not exist; all others do."""
        self.groups = GroupCoordinators(
            LoopClock(),
            GroupCoordinatorConfig(**fields),
            counting_ids(),
            start_task=self.tasks.start,
            is_topic=lambda name: name not in self.deleted,
        )
        self.handle = GroupPartition(stream, delay_s=delay_s)

    async def open(self) -> "Broker":
        self.groups.opened(self.handle)
        while self.statistics.get("shards_loading"):
            await asyncio.sleep(0.001)
        return self

    def delete(self, *topics: str) -> None:
        """Topics are deleted, and one commit of the metadata says so."""
        self.deleted.update(topics)
        self.groups.topics_changed(frozenset(), is_any_gone=True)

    def close(self) -> None:
        self.handle.is_open = False
        self.groups.closed(self.handle)
        self.tasks.stop()

    @property
    def statistics(self) -> dict[str, int]:
        return self.groups.statistics()

    @property
    def shard(self) -> Any:
        return self.groups._runtime.shard(0)

    @property
    def coordinator(self) -> Any:
        return self.shard.machine

    def commit(self, group_id: str, offset: int, *, topic: str = "t", partition: int = 0) -> Any:
        asked = OffsetToCommit(topic, partition, offset)
        return self.groups.commit(CommitRequest(group_id=group_id, offsets=(asked,)), lambda answer: answer.error)

    async def committed(self, group_id: str) -> dict[tuple[str, int], int]:
        answer = await waited(self.groups.fetch(FetchRequest(group_id), lambda answer: answer))
        return {(name, p): value.offset for name, offsets in answer.offsets.items() for p, value in offsets.items()}

    async def stable(self, group_id: str = "g") -> str:
        first = await waited(self.groups.join(join_request(group_id=group_id, fresh_id="m"), lambda a: a))
        joined = await waited(self.groups.join(join_request(first.member_id, group_id), lambda a: a))
        sync = SyncRequest(group_id=group_id, member_id=joined.member_id, generation=joined.generation)
        assert (await waited(self.groups.sync(sync, lambda a: a))).error is E.NONE
        member_id: str = joined.member_id
        return member_id

    def heartbeat(self, member_id: str, generation: int = 1, group_id: str = "g") -> Any:
        asked = HeartbeatRequest(group_id=group_id, member_id=member_id, generation=generation)
        return self.groups.heartbeat(asked, lambda answer: answer.error)


async def waited(answer: Any) -> Any:
    return await answer if isinstance(answer, asyncio.Future) else answer


def told(call: Callable[[], Any]) -> int:
    with pytest.raises(ClientFault) as fault:
        call()
    return fault.value.code


def story(work: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    @functools.wraps(work)
    def run(**parameters: Any) -> None:
        run_virtual(work(**parameters))

    return run
