"""An erasure removes records only from the topics that it selects, and none that can still be brought back."""

import asyncio

import pytest
from automq_broker.contract import tables
from automq_broker.engine.erasure import ErasureStep
from automq_broker.metadata import hidden
from automq_broker.metadata.commands import DeleteTopic
from automq_broker.metadata.trash import PurgeTopic
from automq_broker.wire.apis.k20013_erase_step import EraseStepRequest
from fakes.virtual_time import LoopClock
from unit_broker.cluster_jobs.erasure_support import erase, keys_with
from unit_broker.engine.cleaner.cleaner_support import opened, put, read, upload
from unit_broker.engine.retention.undelete_support import configure, delete_records, play, undelete

CLEAN_OF_0_5_0 = 1


async def with_two_values(life, name, **configs):
    (partition,) = await opened(life, name=name, **configs)
    for value in (f"first of {name}", "second"):
        await put(life, partition, {b"key": value.encode()})
    await upload(life)
    await asyncio.sleep(1)
    return partition


async def with_mistake(life, name, mistake):
    partition = await with_two_values(life, name, cleanup_policy="delete")
    match mistake:
        case "DeleteRecords":
            await delete_records(life, partition, 2)
        case "retention":
            await configure(life, name, retention_ms="1")
        case "compaction":
            await configure(life, name, cleanup_policy="compact")
    return partition


@pytest.mark.parametrize("mistake", ["DeleteRecords", "retention", "compaction"])
def test_what_can_be_undone_stays_and_fails_it_until_it_is_purged(mistake):
    @play()
    async def _(life):
        customers = await with_mistake(life, "customers", mistake)
        payments = await with_mistake(life, "payments", mistake)
        problems = " ".join((await erase(life)).problems)
        assert all(each in problems for each in ("customers", "payments", "automq topic purge", "--removed"))
        assert await keys_with(life, b"first of customers")

        await life.control.submit(hidden.PurgeHidden(topic_id=customers.topic_id, now_ms=LoopClock().now_ms()))
        assert (await erase(life, topics=("customers",))).problems == ()
        assert await keys_with(life, b"first of customers") == []
        await undelete(life, payments)
        assert len(await read(payments)) == 2


@pytest.mark.parametrize("selection", [{"topics": ("cust.*",)}, {"excluded": ("orders", "logs")}])
def test_it_neither_compacts_nor_expires_another_topic(selection):
    @play()
    async def _(life):
        customers = await with_two_values(life, "customers")
        orders = await with_two_values(life, "orders")
        logs = await with_two_values(life, "logs", cleanup_policy="delete", retention_ms="1")
        assert (await erase(life, **selection)).problems == ()
        assert [len(await read(each)) for each in (customers, orders, logs)] == [1, 2, 2]


def test_a_selected_topic_in_the_trash_fails_it_until_it_is_purged():
    @play()
    async def _(life):
        partition = await with_mistake(life, "customers", "DeleteRecords")
        await life.control.submit(DeleteTopic(topic_id=partition.topic_id, now_ms=LoopClock().now_ms()))
        await asyncio.sleep(1)
        answer = await erase(life, topics=("customers",))
        (problem,) = answer.problems
        assert "the trash keeps customers" in problem
        assert (answer.trashed_names, answer.unmatched_patterns) == (("customers",), ())
        assert (await erase(life, excluded=("customers",))).problems == ()
        await life.control.submit(PurgeTopic(topic_id=partition.topic_id, now_ms=LoopClock().now_ms()))
        answer = await erase(life, topics=("customers",))
        assert (answer.problems, answer.unmatched_patterns) == ((), ("customers",))
        assert await keys_with(life, b"first of customers") == []


def test_it_names_the_selected_topics_that_have_a_table():
    @play()
    async def _(life):
        for name in ("customers", "orders"):
            await opened(life, name=name, **{tables.ENABLE: "true"})
        await opened(life, name="logs")
        assert (await erase(life, excluded=("orders",))).table_topics == ("customers",)


def test_the_first_step_is_never_shared_with_a_release_that_destroys_what_can_be_undone():
    @play()
    async def _(life):
        await life.start()
        assert CLEAN_OF_0_5_0 not in set(ErasureStep)
        answer = await life.running.engine.eraser.poll(EraseStepRequest(job_id=1, step=CLEAN_OF_0_5_0))
        assert answer.is_finished
        assert "after the upgrade" in answer.problems[0]
