"""A link copies the offsets of the readers that its patterns do not name, and keeps what they have committed here."""

import asyncio
import uuid

import pytest
from automq_broker.contract import tables
from automq_broker.link.rules.groups import GroupStatus
from automq_broker.link.source import SourceUnavailable
from automq_broker.metadata.commands import CreateTopic
from automq_broker.metadata.links import TopicState
from fakes.engine.link_group_world import HELD, GroupWorld
from fakes.engine.moves_world import in_cluster
from fakes.virtual_time import LoopClock, run_virtual


def run(work):
    """Run with the group app at the source, which has no offsets yet."""

    async def scenario(cluster):
        world = GroupWorld(cluster, partitions=2)
        await world.prepare()
        await work(world, world.source.groups["app"])
        assert not world.node.supervisor.has_failed, await world.node.supervisor.wait_failed()

    run_virtual(in_cluster(scenario))


def test_a_reader_waits_for_its_members_at_the_source_moves_with_its_last_commit_and_can_return():
    async def work(world, app):
        app.members = 1
        app.commit("t", 0, 2)
        await world.synced()
        assert not await world.keeps_trying(lambda: world.join(name="app"))
        app.commit("t", 0, 5)
        app.members = 0
        assert await world.groups.move("old", ["app"]) == {}
        assert (world.is_moved("app"), world.stored("app")) == (True, {0: 5})
        assert await world.commit(7, name="app") == 0
        assert await world.groups.move_back("old", ["app"]) == {}
        app.commit("t", 0, 9)
        await world.synced()
        assert (world.stored("app"), await world.commit(name="app")) == ({0: 9}, HELD)

    run(work)


def test_without_the_source_a_restarted_coordinator_lists_and_holds_a_reader_but_no_other_group():
    async def work(world, app):
        app.commit("t", 0, 2)
        await world.synced()
        world.source.error = SourceUnavailable("connection refused")
        await world.restart()
        await world.synced()
        assert [each.name for each in await world.statuses()] == ["app", "g"]
        assert (await world.join(name="app"), await world.join(name="new")) == (HELD, 0)

    run(work)


@pytest.mark.parametrize("offset_there", [1, 8])
def test_a_group_that_has_committed_here_keeps_that_commit_gets_the_others_and_never_waits(offset_there):
    async def work(world, app):
        assert await world.commit(4, name="app") == 0
        app.members = 1
        for offset in (5, 6):
            app.commit("t", 0, offset_there)
            app.commit("t", 1, offset)
            await world.synced()
            assert world.stored("app") == {0: 4, 1: offset}
        assert (await world.statuses())[0].reason == ("GroupAtBothSides" if offset_there > 4 else "")
        assert await world.groups.move("old", ["app"]) == {}
        assert (await world.join(name="app"), world.stored("app")) == (0, {0: 4, 1: 6})

    run(work)


def test_a_group_that_reads_a_local_topic_gets_its_offsets_and_never_waits():
    async def work(world, app):
        await world.cluster.control.submit(CreateTopic(name="own", topic_id=uuid.uuid4(), partitions=1, created_ms=0))
        await asyncio.sleep(1)
        assert await world.commit(0, name="app", topic="own") == 0
        app.members = 1
        app.commit("t", 0, 2)
        await world.synced()
        assert (world.stored("app"), await world.join(name="app")) == ({0: 2}, 0)

    run(work)


def test_an_excluded_group_and_one_that_reads_other_topics_get_nothing():
    async def work(world, app):
        await world.change_link(excluded_groups=("app",))
        app.commit("t", 0, 2)
        world.source.groups["elsewhere"].commit("other", 0, 2)
        await world.synced()
        assert (world.stored("app"), await world.statuses()) == ({}, [GroupStatus(name="g", state="followed")])

    run(work)


@pytest.mark.parametrize("patterns", [("g",), (".*",)])
def test_the_table_workers_of_both_clusters_keep_their_own_reports(patterns):
    async def work(world, _):
        await world.change_link(groups=patterns)
        world.source.groups[tables.GROUP].commit("t", 0, 2)
        await world.synced()
        assert world.stored(tables.GROUP) == {}
        assert await world.commit(1, name=tables.GROUP) == 0

    run(work)


def test_after_a_reversal_a_group_follows_the_source_from_its_last_commit_here():
    async def work(world, app):
        await world.promote()
        await world.change(TopicState.DEMOTING)
        assert await world.commit(4, name="app") == 0
        await world.sealed()
        await asyncio.sleep(1)
        await world.change(TopicState.FOLLOWING, since_ms=LoopClock().now_ms())
        app.commit("t", 0, 3)
        await world.synced()
        assert world.stored("app") == {0: 4}, "the source has only an older copy"
        app.commit("t", 0, 8)
        await world.synced()
        assert (world.stored("app"), await world.commit(name="app")) == ({0: 8}, HELD)

    run(work)
