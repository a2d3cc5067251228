"""An object of a running coordinator's log is lost: the loss is reported, work continues, and recovery is possible."""

import pytest
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.topics import delete_records
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.objects.keys import data_key
from automq_broker.wire.apis import k21_delete_records as deleting
from automq_broker.wire.codes import ErrorCode as E
from fakes.engine.engine_world import Life, World
from fakes.engine.handler_context import response_of
from fakes.virtual_time import run_virtual
from unit_broker.engine.cleaner.internal_support import compact_now
from unit_broker.handlers.transactions.transacting_support import Producer, joined, position, with_groups
from unit_broker.transactions.losses_support import commit, delivered, new_producer_commits, restarted


async def accept_loss(context: RequestContext) -> E:
    """As `automq group accept-loss` asks."""
    partitions = [deleting.DeleteRecordsPartition(partition_index=0, offset=-1)]
    topics = [deleting.DeleteRecordsTopic(name=TRANSACTIONS_TOPIC, partitions=partitions)]
    answer = await response_of(
        delete_records.handle(deleting.DeleteRecordsRequest(timeout_ms=60_000, topics=topics), context)
    )
    return E(answer.topics[0].partitions[0].error_code)


async def lose_newest(world: World, life: Life, topic: str) -> str:
    """What the topic has not uploaded goes into an object of its own, which is deleted; its key."""
    engine = life.running.engine
    stream_id = engine.partition(topic, 0).stream_id
    await engine.trimmer.upload_with_others(stream_id)
    key = data_key(life.control.state.stream(stream_id).ranges[-1].object_id)
    del world.store.objects[key]
    return key


@pytest.mark.parametrize("topic", [TRANSACTIONS_TOPIC, GROUPS_TOPIC])
def test_running_coordinators_go_on_and_the_object_is_named(topic: str, caplog: pytest.LogCaptureFixture) -> None:
    async def transact(producer: Producer, number: int) -> None:
        assert await producer.commit_offset(number) is E.NONE
        assert await commit(producer, b"%d" % number, 0) is E.NONE

    async def scenario() -> None:
        world = World()
        async with world.life() as life:
            context = await joined(life)
            await with_groups(life, context)
            engine = life.running.engine
            producer = Producer(context, has_own_epochs=True)
            await producer.init()
            await transact(producer, 1)
            key = await lose_newest(world, life, topic)
            await transact(producer, 2)
            assert await compact_now(engine) == 1, "the other coordinator's log is compacted"
            progress = engine.internal_cleaner.cleaner.progress.values()
            assert [each.partition.topic for each in progress if each.is_failing] == [topic]
            assert any(key in getattr(line, "reason", "") for line in caplog.records if line.levelname == "ERROR")
            await transact(producer, 3)
            await engine.uploader.upload_all()
            assert await delivered(life) == [b"1", b"2", b"3"]
            assert await position(context) == (3, E.NONE)
            assert not engine.supervisor.has_failed

    run_virtual(scenario())


def test_the_next_coordinator_names_the_fix_and_gives_no_epoch_twice() -> None:
    async def scenario() -> None:
        world = World()
        async with world.life() as life:
            context = await joined(life)
            await new_producer_commits(context, b"first")
            await life.running.engine.uploader.upload_all()
            await new_producer_commits(context, b"second")
            key = await lose_newest(world, life, TRANSACTIONS_TOPIC)
        async with world.life() as life:
            context = await restarted(life)
            coordinators = context.services.transactions.coordinators
            assert await Producer(context, has_own_epochs=False).init() is E.COORDINATOR_NOT_AVAILABLE
            assert key in coordinators.trouble
            assert "automq group accept-loss" in coordinators.trouble
            assert await accept_loss(context) is E.NONE
            assert coordinators.trouble is None
            await new_producer_commits(context, b"third")
            assert await compact_now(life.running.engine) == 1
        async with world.life() as life:
            await new_producer_commits(await restarted(life), b"fourth")
            assert await delivered(life) == [b"first", b"second", b"third", b"fourth"]

    run_virtual(scenario())


def test_a_coordinator_that_misses_nothing_retires_no_producer() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            context = await joined(life)
            producer = Producer(context, has_own_epochs=True)
            await producer.init()
            assert await accept_loss(context) is E.INVALID_TOPIC_EXCEPTION
            assert [await commit(producer, b"v", 0) for _ in range(2)] == [E.NONE] * 2

    run_virtual(scenario())
