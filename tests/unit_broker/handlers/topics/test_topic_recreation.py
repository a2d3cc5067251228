"""A topic is recreated while no broker has its groups loaded: their old offsets must not apply to the new topic."""

import asyncio
import dataclasses
import uuid
from typing import Any

import pytest
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.groups import offsets
from automq_broker.handlers.groups.offset_fetch import offset_fetch
from automq_broker.metadata.commands import CreateTopic, DeleteTopic
from automq_broker.wire.apis import k08_offset_commit as committing
from automq_broker.wire.apis.k09_offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup
from automq_broker.wire.codes import ErrorCode as E
from fakes.engine.engine_world import Life, World
from fakes.engine.handler_context import received_now, response_of
from fakes.virtual_time import run_virtual
from unit_broker.handlers.transactions.transacting_support import Producer, joined, position, with_groups


async def commit_plainly(context: RequestContext, offset: int) -> None:
    row = committing.OffsetCommitRequestPartition(partition_index=0, committed_offset=offset)
    topic = committing.OffsetCommitRequestTopic(name="t", partitions=[row])
    answer: Any = offsets.offset_commit(committing.OffsetCommitRequest(group_id="g", topics=[topic]), context)
    assert (await response_of(answer)).topics[0].partitions[0].error_code == E.NONE


async def commit_in_a_transaction(context: RequestContext, offset: int) -> None:
    producer = Producer(context, has_own_epochs=True)
    assert [await producer.init(), await producer.commit_offset(offset), await producer.end()] == [E.NONE] * 3
    await asyncio.sleep(1)


async def all_positions(context: RequestContext) -> dict[str, list[int]]:
    """What admin clients ask for, to show a group's lag or to copy its positions."""
    request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id="g", topics=None)])
    answer = received_now(offset_fetch, request, dataclasses.replace(context, api_version=9))
    return {topic.name: [row.committed_offset for row in topic.partitions] for topic in answer.groups[0].topics}


async def recreate_unseen(life: Life, context: RequestContext) -> None:
    """As while the groups' partition moves, or its broker is dead."""
    groups, partition = context.services.groups, life.running.engine.partition(GROUPS_TOPIC, 0)
    groups.closed(partition)
    await life.control.submit(DeleteTopic(topic_id=life.control.state.topic_ids["t"], now_ms=0))
    await life.control.submit(CreateTopic(name="t", topic_id=uuid.UUID(int=77), partitions=1))
    groups.opened(partition)
    await asyncio.sleep(1)


@pytest.mark.parametrize("commit", [commit_plainly, commit_in_a_transaction])
def test_old_offsets_do_not_skip_the_first_records_of_the_new_topic(commit: Any) -> None:
    async def scenario() -> None:
        async with World().life() as life:
            context = await joined(life)
            await with_groups(life, context)
            await commit(context, 500)
            await recreate_unseen(life, context)
            assert await position(context) == (-1, E.NONE)
            assert await all_positions(context) == {}
            await commit(context, 3)
            assert await position(context) == (3, E.NONE)
            assert await all_positions(context) == {"t": [3]}

    run_virtual(scenario())
