"""A link's consumer groups follow the source's offsets, and move here so that no record is read twice or skipped."""

import asyncio
import uuid
from dataclasses import replace

import pytest
from automq_broker.groups.messages import CopiedOffsets, OffsetToCommit
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.link.replication.groups.service import SYNC_INTERVAL_S
from automq_broker.link.rules.groups import GroupStatus
from automq_broker.link.source import LINK_CLIENT_ID, Committed, SourceUnavailable, TopicPartition
from automq_broker.metadata import links
from automq_broker.metadata.commands import CreateTopic, DeleteTopic
from automq_broker.metadata.links import Reason, TopicState
from automq_broker.wire.codes import ErrorCode
from fakes.engine.link_group_world import HELD, GroupWorld
from fakes.engine.moves_world import in_cluster
from fakes.virtual_time import LoopClock, run_virtual

T0, T1 = TopicPartition("t", 0), TopicPartition("t", 1)


def run(work, seed=0):
    async def scenario(cluster):
        world = GroupWorld(cluster, seed, partitions=2)
        await world.prepare()
        await work(world)
        assert not world.node.supervisor.has_failed, await world.node.supervisor.wait_failed()

    run_virtual(in_cluster(scenario))


def test_offsets_follow_the_source_without_its_epoch_and_never_pass_the_copy():
    async def work(world):
        await world.pause_copy()
        world.log.write([b"y"] * 5)
        world.group.commit("t", 0, 14, "note")
        world.group.commit("elsewhere", 0, 5)
        world.source.groups["other"].commit("t", 0, 5)
        await world.synced()
        (topic,) = (await world.fetch(is_named=False)).topics
        assert [(row.committed_offset, row.committed_leader_epoch, row.metadata) for row in topic.partitions] == [
            (10, -1, "note")
        ]
        await world.change(TopicState.FOLLOWING)
        await world.synced()
        assert (world.stored(), world.stored("other")) == ({0: 14}, {0: 5})
        assert await world.statuses() == [GroupStatus(name=name, state="followed") for name in ("g", "other")]

    run(work)


@pytest.mark.parametrize("protocol", ["classic", "static", "consumer", "streams"])
def test_a_member_waits_until_the_group_is_empty_at_the_source_and_starts_at_its_last_commit(protocol):
    async def work(world):
        assert not await world.keeps_trying(lambda: world.join(protocol))
        assert await world.detail() == "a client waits here, but it has 1 member at the source"
        world.group.commit("t", 0, 7)
        world.group.commit("t", 1, 10)
        world.group.members = 0
        assert await world.keeps_trying(lambda: world.join(protocol))
        assert world.stored() == {0: 7, 1: 10}
        assert await world.statuses() == [GroupStatus(name="g", state="moved")]

    run(work)


def test_a_group_waits_for_the_copy_for_new_topics_and_for_open_transactions():
    async def work(world):
        await world.pause_copy()
        world.log.write([b"y"])
        world.group.commit("t", 0, 11)
        world.group.members = 0
        assert not await world.keeps_trying(world.join)
        assert "offset 11 in t-0, and the copy ends at 10" in await world.detail()
        world.source.create_topic("t-new").logs[0].write([b"z"])
        world.group.commit("t-new", 0, 1)
        await world.change(TopicState.FOLLOWING)
        assert not await world.keeps_trying(world.join)
        assert "does not copy that topic yet" in await world.detail()
        del world.group.offsets["t-new", 0]
        for pending in (T0, T1):  # T1 has no commit yet, so the source does not list it
            world.group.pending = {pending}
            assert not await world.keeps_trying(world.join)
            assert "open transaction" in await world.detail()
        world.group.pending = set()
        world.group.commit("t", 1, 4)
        assert await world.keeps_trying(world.join)
        assert world.stored() == {0: 11, 1: 4}

    run(work)


def test_an_error_of_the_source_is_never_taken_for_an_empty_group():
    async def work(world):
        world.group.members, world.group.error = 0, ErrorCode.GROUP_AUTHORIZATION_FAILED
        assert not await world.keeps_trying(world.join, 8)
        assert "lacks an ACL" in await world.detail()
        world.group.error, world.source.error = 0, SourceUnavailable("the source is away")
        assert not await world.keeps_trying(world.join)
        assert "the source is away" in await world.detail()
        assert next(world.groups.samples()).value > 10
        assert await world.groups.move("old", ["g"]) == {"g": "the source is away"}
        assert await world.groups.move("old", ["g"], force=True) == {}
        assert (await world.join(), world.stored()) == (0, {0: 3})

    run(work)


def test_a_member_that_has_given_up_does_not_move_the_group_later():
    async def work(world):
        assert await world.join() == HELD
        await asyncio.sleep(1)
        world.group.members = 0
        await world.synced()
        assert not world.is_moved()

    run(work)


def test_a_moved_group_keeps_its_own_offsets_while_it_is_empty_and_after_a_restart():
    async def work(world):
        world.group.members = 0
        assert await world.groups.move("old", ["g", "other"]) == {"other": "the link does not cover it"}
        assert await world.commit(9) == 0
        world.group.commit("t", 0, 4)
        world.group.members = 1
        await world.restart()
        await world.synced()
        assert world.stored() == {0: 9}
        assert await world.detail() == "it runs here, and also has members at the source"

    run(work)


def test_consumers_that_assign_partitions_wait_for_move_group():
    async def work(world):
        world.group.members = 0
        assert not await world.keeps_trying(world.commit)
        assert "use move-group" in await world.detail()
        assert (await world.fetch(is_named=True)).error_code == HELD
        assert (await world.fetch(is_named=True, client_id=LINK_CLIENT_ID)).error_code == 0
        world.group.commit("t", 0, 8)
        assert await world.groups.move("old", ["g"]) == {}
        assert (await world.fetch(is_named=True)).topics[0].partitions[0].committed_offset == 8

    run(work)


def test_groups_that_the_source_lacks_start_at_once_and_are_forgotten_once_they_are_gone():
    async def work(world):
        assert await world.join(name="other") == 0
        assert await world.keeps_trying(lambda: world.join(name="g-new"), 1)
        assert await world.keeps_trying(lambda: world.commit(name="g-simple"), 1)
        await world.cluster.control.submit(links.moving_groups("old", ["g", "g-new", "g-gone"], now_ms=0))
        await world.synced()
        assert set(links.moved_groups(world.cluster.control.state, "old")) == {"g", "g-new", "g-simple"}

    run(work)


def test_a_group_that_already_runs_here_is_neither_held_nor_overwritten():
    async def work(world):
        assert await world.join(name="other") == 0
        world.source.groups["other"].commit("t", 0, 5)
        await world.change_link(groups=(".*",))
        await world.synced()
        assert (await world.join(name="other"), world.stored("other")) == (0, {})

    run(work)


def test_a_copied_offset_goes_back_with_the_source_also_while_its_coordinator_restarts():
    async def work(world):
        world.group.members = 0
        world.group.commit("t", 0, 1)
        await world.synced()
        assert world.stored() == {0: 1}, "a reset at the source"
        world.group.commit("t", 0, 9)
        await world.synced()
        await world.node.die()
        world.group.commit("t", 0, 5)
        await world.start()
        await world.synced()
        assert world.stored() == {0: 5}

    run(work)


@pytest.mark.parametrize("then", ["move", "source catches up"])
def test_an_offset_of_this_cluster_does_not_go_back_to_the_sources_older_copy(then):
    async def work(world):
        config = world.node.groups.config
        world.node.groups.config = replace(config, groups=replace(config.groups, offsets_retention_ms=40_000))
        world.group.members = 0
        assert await world.groups.move("old", ["g"]) == {}
        assert await world.commit(9) == 0
        await world.groups.follow_again("old")
        await asyncio.sleep(20)  # the link renews the offset
        await world.restart()
        await world.synced()
        assert world.stored() == {0: 9}
        if then == "move":
            assert await world.keeps_trying(world.join)
        else:
            world.group.commit("t", 0, 9)
            await world.synced()
            await world.node.die()
            world.group.commit("t", 0, 3)
            await world.start()
            await world.synced()
        assert world.stored() == {0: 3}

    run(work)


def test_an_incomplete_list_syncs_the_listed_groups_and_deletes_nothing():
    async def work(world):
        groups, control = world.source.groups, world.cluster.control
        for name in ("g-offline", "g-deleted", "g-moved"):
            groups[name].commit("t", 0, 2)
        await world.synced()
        await control.submit(links.moving_groups("old", ["g-moved", "g-gone"], now_ms=0))
        assert await world.commit(7, "local") == 0
        groups["local"].commit("t", 0, 1)
        del groups["g-deleted"]
        world.source.unlisted_groups = {"g-offline", "g-moved", "local"}
        groups["g-offline"].error = ErrorCode.COORDINATOR_NOT_AVAILABLE
        await world.change_link(groups=(".*",))
        world.group.commit("t", 0, 8)
        groups["g-new"].commit("t", 0, 4)
        await asyncio.sleep(30)
        names = ("g", "g-new", "g-offline", "g-deleted", "local")
        assert [world.stored(name) for name in names] == [{0: 8}, {0: 4}, {0: 2}, {0: 2}, {0: 7}]
        assert (world.is_moved("g-gone"), world.is_moved("local")) == (True, False)
        report = await world.groups.report("old")
        assert {each.name: each.reason for each in report.groups if each.reason} == {"g-offline": "GroupsNotCopied"}
        assert "some groups may not have been copied" in report.stalls[0]

        world.source.unlisted_groups, groups["g-offline"].error = set(), 0
        await asyncio.sleep(2 * SYNC_INTERVAL_S + 1)
        assert (world.stored("g-deleted"), world.is_moved("g-gone")) == ({}, False)
        report = await world.groups.report("old")
        assert (report.stalls, [each for each in report.groups if each.reason]) == ([], [])

    run(work)


def test_a_stopped_group_of_this_cluster_keeps_its_offsets_if_it_was_not_loaded_when_the_link_began_to_cover_it():
    async def work(world):
        assert await world.commit(7, "local") == 0
        await world.node.die()
        await world.change_link(groups=(".*",))
        await world.start()
        await asyncio.sleep(20)
        assert world.stored("local") == {0: 7}
        assert await world.keeps_trying(lambda: world.join(name="local"))
        assert world.stored("local") == {0: 7}

    run(work)


def test_the_offsets_of_an_idle_group_are_renewed_before_they_expire():
    async def work(world):
        config = world.node.groups.config
        world.node.groups.config = replace(config, groups=replace(config.groups, offsets_retention_ms=40_000))
        await asyncio.sleep(45)
        assert LoopClock().now_ms() - world.node.groups.find("g").offsets.get("t", 0).commit_ms < 20_000

    run(work)


def test_a_sync_that_read_the_source_before_a_move_does_not_overwrite_the_final_offsets():
    async def work(world):
        source, submit = (
            world.node.linking.source_of(links.link_named(world.node.link.state, "old")),
            world.node.link.submit,
        )
        read, has_read, may_store = source.group_offsets, asyncio.Event(), asyncio.Event()

        async def slow_read(*arguments):
            source.group_offsets, found = read, await read(*arguments)
            has_read.set()
            await may_store.wait()
            return found

        async def slow_submit(command):
            if "g" in getattr(command, "upserts", ()):
                may_store.set()
                await asyncio.sleep(1)
            return await submit(command)

        world.group.commit("t", 0, 5)
        source.group_offsets, world.node.link.submit = slow_read, slow_submit
        await has_read.wait()
        world.group.commit("t", 0, 8)
        world.group.members = 0
        assert await world.keeps_trying(world.join)
        assert world.stored() == {0: 8}

    run(work)


def test_a_group_that_starts_after_the_promotion_gets_its_last_commit_up_to_the_cut():
    async def work(world):
        await world.promote()
        world.log.write([b"stray"])
        world.group.commit("t", 0, 11)
        world.group.commit("t", 1, 6)
        world.group.members = 0
        assert await world.keeps_trying(world.join)
        assert world.stored() == {0: 10, 1: 6}

    run(work)


def test_a_failover_releases_all_groups_without_the_source_and_ends_the_sync():
    async def work(world):
        world.source.latency_s = 1000
        assert await world.join() == HELD
        await world.fail_over()
        assert await world.keeps_trying(world.join, 1)
        assert await world.keeps_trying(lambda: world.join(name="g-unknown"), 1)
        assert world.stored() == {0: 3}

    run(work)


@pytest.mark.parametrize("is_paused", [False, True])
def test_groups_start_without_a_source_that_was_switched_off_after_the_last_promotion(is_paused):
    async def work(world):
        await world.promote()
        await world.change_link(is_paused=is_paused)
        world.source.error = SourceUnavailable("connection refused")
        assert not await world.keeps_trying(world.join, 10), "the source may only be restarting"
        await asyncio.sleep(40)
        assert await world.keeps_trying(lambda: world.join(name="g-new"), 1)
        assert not world.is_moved(), "a group without a client keeps following"
        world.source.error = None
        await world.synced()
        assert not await world.keeps_trying(world.join), "it has a member at the source, which is back"
        world.source.error = SourceUnavailable("connection refused")
        await world.cluster.control.submit(links.moving_groups("old", ["g-gone"], now_ms=0))
        assert await world.keeps_trying(world.join, 60)
        assert (world.stored(), world.is_moved("g-gone")) == ({0: 3}, False)

    run(work)


def test_an_outage_of_the_source_holds_its_groups_but_not_one_that_ran_here_before_the_link_covered_it():
    async def work(world):
        assert await world.join(name="local") == 0
        await world.change_link(groups=(".*",))
        await world.synced()
        world.source.error = SourceUnavailable("connection refused")
        await world.until(lambda: not getattr(world.node.groups.find("local"), "size", 0), 120)
        assert await world.join(name="local") == 0
        assert not await world.keeps_trying(world.join, 40)

    run(work)


def test_a_group_does_not_wait_for_a_dropped_topic_or_for_a_local_topic_that_it_already_reads():
    async def work(world):
        control = world.cluster.control
        await control.submit(links.leaving_out("old", ["t-dropped"]))
        await control.submit(CreateTopic(name="t-local", topic_id=uuid.uuid4(), partitions=1, created_ms=0))
        for name in ("t-dropped", "t-local"):
            world.source.create_topic(name).logs[0].write([b"x"] * 10)
        for name in ("g", "g-here"):
            world.source.groups[name].members = 0
            world.source.groups[name].commit("t-dropped", 0, 5)
            world.source.groups[name].commit("t-local", 0, 5)
        offset = OffsetToCommit("t-local", 0, 8, -1, "", control.state.topic_ids["t-local"])
        await world.node.groups.commit_copied(CopiedOffsets(group_id="g-here", offsets=(offset,)))
        assert await world.groups.move("old", ["g", "g-here"]) == {
            "g": "it has an offset in t-local-0, and the link does not copy that topic yet"
        }
        assert world.stored("g-here", "t-local") == {0: 8}

    run(work)


@pytest.mark.parametrize(("reason", "returned"), [(Reason.OVERRUN, 9), (Reason.DIVERGED, 3)])
def test_a_group_returns_with_its_offsets_in_a_failed_topic_unless_the_logs_differ(reason, returned):
    async def work(world):
        world.group.members = 0
        assert await world.groups.move("old", ["g"]) == {}
        assert await world.commit(9) == 0
        await world.change(TopicState.FAILED, reason=reason)
        assert await world.groups.move_back("old", ["g"]) == {}
        assert world.group.offsets[T0] == Committed(returned)

    run(work)


def test_a_returned_group_continues_at_its_offset_after_its_topic_is_copied_again():
    async def work(world):
        world.group.members = 0
        assert await world.groups.move("old", ["g"]) == {}
        assert await world.commit(9) == 0
        await world.change(TopicState.FAILED, reason=Reason.TOO_LATE)
        assert await world.groups.move_back("old", ["g"]) == {}
        await world.cluster.control.submit(DeleteTopic(topic_id=world.topic.topic_id, now_ms=0))
        await asyncio.sleep(1)
        world.node.groups.topics_changed(frozenset(), is_any_gone=True)
        assert not await world.keeps_trying(world.join)
        assert world.stored() == {}, "a group that had not returned would have lost its offset"
        again = links.NewLinkedTopic(name="t", topic_id=uuid.uuid4(), partitions=2)
        await world.cluster.control.submit(links.LinkTopics(link="old", topics=(again,), now_ms=0))
        await world.node.serves(world.streams)
        assert await world.keeps_trying(world.join)
        assert world.stored() == {0: 9}

    run(work)


def test_a_group_returns_with_its_offsets_unless_it_has_read_past_the_cut():
    async def work(world):
        world.group.members = 0
        assert await world.groups.move("old", ["g"]) == {}
        await world.promote()
        assert await world.commit(12) == 0
        assert "records of t-0 that the source does not have" in (await world.groups.move_back("old", ["g"]))["g"]
        assert await world.commit(9) == 0
        assert await world.groups.move_back("old", ["g"]) == {}
        assert (world.group.offsets[T0], world.is_moved()) == (Committed(9), False)

    run(work)


def test_any_broker_moves_a_group_through_its_coordinator():
    async def work(world):
        coordinator = world.node
        await world.start(2)
        await asyncio.sleep(1)  # with a second broker, the offsets topic is reopened as a copied one
        world.group.commit("t", 0, 6)
        assert await world.groups.move("old", ["g"]) == {"g": "it has 1 member at the source"}
        assert await world.statuses() == [GroupStatus(name="g", state="followed")]
        world.group.members = 0
        assert await world.groups.move("old", ["g"]) == {}
        world.node = coordinator
        assert (world.is_moved(), world.stored()) == (True, {0: 6})

    run(work)


@pytest.mark.parametrize("seed", range(4))
def test_a_group_moves_at_its_last_commit_despite_source_faults_and_restarts(seed):
    async def work(world):
        rng, world.source.failure_rate, world.source.latency_s = world.source.rng, 0.2, 0.2
        for _ in range(8):
            world.log.write([b"y"] * 3)
            world.group.commit("t", 0, world.log.end)
            assert not await world.keeps_trying(world.join, 1)
        world.group.members = 0
        for _ in range(2):
            await world.join()
            await asyncio.sleep(rng.random())
            await world.restart()
        assert await world.keeps_trying(world.join, 60)
        assert world.stored() == {0: world.log.end}

    run(work, seed)


def test_requests_are_not_checked_and_no_topic_is_created_if_a_link_excludes_all_groups():
    async def scenario(cluster):
        world = GroupWorld(cluster)
        await world.start()
        world.source.groups["g"].commit("t", 0, 0)
        await world.link(excluded_groups=(".*",))
        await world.synced()
        assert (world.node.groups.hold, cluster.control.state.topic(GROUPS_TOPIC)) == (None, None)
        assert not world.source.calls["list_groups"]

    run_virtual(in_cluster(scenario))


async def link_later(world, name="payments"):
    """Add a topic of the source to the link, as its controller would."""
    await asyncio.sleep(0.01)
    await world.change_link(topics=("t.*", name))
    new = links.NewLinkedTopic(name=name, topic_id=uuid.uuid4(), partitions=1)
    await world.cluster.control.submit(links.LinkTopics(link="old", topics=(new,), now_ms=LoopClock().now_ms()))


async def move_with_payments(world):
    """Let g run here, while it has the offset 60 at the source in a topic that the link does not select."""
    world.source.create_topic("payments").logs[0].write([b"p"] * 100)
    world.group.commit("payments", 0, 60)
    world.group.members = 0
    assert await world.keeps_trying(world.join)


async def fetch_payments(world):
    return (await world.fetch(is_named=True, topic="payments")).error_code


def test_a_running_group_gets_its_offsets_in_a_topic_that_is_linked_later_before_it_reads_there():
    async def work(world):
        await move_with_payments(world)
        world.group.commit("t", 0, 9)
        world.group.members, world.group.topics = 1, {"payments"}
        await link_later(world)
        assert not await world.keeps_trying(lambda: fetch_payments(world))
        assert await world.detail() == "a client waits here, but it has 1 member at the source"
        assert await world.commit(5, topic="payments") == HELD
        assert (await world.fetch(is_named=True)).error_code == 0, "its other topics are not held"
        world.group.commit("payments", 0, 70)
        world.group.topics = {"elsewhere"}
        assert await world.keeps_trying(lambda: fetch_payments(world))
        assert (world.stored(topic="payments"), world.stored()) == ({0: 70}, {0: 3})

        world.group.commit("payments", 0, 80)
        await world.restart()
        await world.synced()
        world.source.error = SourceUnavailable("connection refused")
        assert (await fetch_payments(world), world.stored(topic="payments")) == (0, {0: 70})

    run(work)


def test_move_group_is_effective_after_a_lag_exporter_has_made_the_offsets_in_a_later_topic_final():
    async def work(world):
        await move_with_payments(world)
        await link_later(world)
        assert await world.keeps_trying(lambda: fetch_payments(world))
        world.group.commit("payments", 0, 80)
        await asyncio.sleep(2 * SYNC_INTERVAL_S + 1)
        assert "committed at the source since it moved" in await world.detail()
        assert "it has members here" in (await world.groups.move("old", ["g"]))["g"]
        await asyncio.sleep(60)  # the member's session ends
        assert await world.groups.move("old", ["g"]) == {}
        assert (world.stored(topic="payments"), await world.detail()) == ({0: 80}, "")

    run(work)


def test_offsets_in_a_later_topic_follow_the_source_until_they_are_used_and_force_releases_them():
    async def work(world):
        await move_with_payments(world)
        await link_later(world)
        await world.until(lambda: world.stored(topic="payments") == {0: 60})
        world.group.commit("payments", 0, 20)
        await world.synced()
        world.source.error = SourceUnavailable("connection refused")
        assert not await world.keeps_trying(lambda: fetch_payments(world))
        assert await world.groups.move("old", ["g"], force=True) == {}
        assert (await fetch_payments(world), world.stored(topic="payments")) == (0, {0: 20})

    run(work)


def test_a_topic_that_is_older_than_the_move_but_adopted_later_gets_the_groups_offsets():
    async def work(world):
        control = world.cluster.control
        await control.submit(CreateTopic(name="payments", topic_id=uuid.uuid4(), partitions=1))
        await move_with_payments(world)
        await asyncio.sleep(1)
        await world.change_link(topics=("t.*", "payments"), adopts=True)
        topic_id = control.state.topic_ids["payments"]
        new = links.NewLinkedTopic(name="payments", topic_id=topic_id, partitions=1, state=TopicState.DEMOTING)
        await control.submit(links.LinkTopics(link="old", topics=(new,), now_ms=LoopClock().now_ms()))
        topic = control.state.topic("payments")
        row = links.linked(topic.configs)
        change = links.change_of(topic, row, replace(row, state=TopicState.FOLLOWING))
        await control.submit(links.ChangeLinkedTopics(changes=(change,)))
        assert await world.keeps_trying(lambda: fetch_payments(world))
        assert world.stored(topic="payments") == {0: 60}

    run(work)


def test_an_offset_that_a_group_has_committed_here_under_an_earlier_release_is_kept():
    async def work(world):
        await move_with_payments(world)
        await link_later(world)
        own = OffsetToCommit("payments", 0, 90, 0, "", world.cluster.control.state.topic_ids["payments"])
        await world.node.groups.commit_copied(CopiedOffsets(group_id="g", offsets=(own,)))
        await world.synced()
        del world.group.offsets["payments", 0]
        await asyncio.sleep(15)
        assert await world.keeps_trying(lambda: fetch_payments(world))
        assert world.stored(topic="payments") == {0: 90}

    run(work)


def test_stale_offsets_neither_hold_a_group_nor_change_and_it_can_return_with_them():
    async def work(world):
        world.group.commit("t", 1, 100)
        world.group.commit("t", 7, 5)
        world.group.commit("t-deleted", 0, 5)
        await world.synced()
        assert world.stored() == {0: 3, 1: 100}
        await world.promote()
        world.group.members = 0
        assert await world.groups.move("old", ["g"]) == {}
        assert world.stored() == {0: 3, 1: 100}
        assert await world.groups.move_back("old", ["g"]) == {}

    run(work)


@pytest.mark.parametrize("by", ["sync", "move", "sync after a restart", "move after a restart"])
@pytest.mark.parametrize("kept", [{}, {1: 4}], ids=["group", "offset"])
def test_what_is_deleted_at_the_source_is_deleted_here(kept, by):
    async def work(world):
        world.group.members = 0
        world.group.commit("t", 1, 4)
        await world.synced()
        world.group.offsets = {T1: Committed(4)} if kept else {}
        if "restart" in by:
            await world.restart()
        if "move" in by:
            assert await world.keeps_trying(world.join)
        else:
            await asyncio.sleep(2 * SYNC_INTERVAL_S + 1)
        assert world.stored() == kept

    run(work)


@pytest.mark.parametrize("cause", ["topic deleted", "topic replaced", "no right", "pending"])
def test_offsets_stay_if_the_source_only_seems_to_have_deleted_them(cause):
    async def work(world):
        await world.pause_copy()
        if cause == "pending":
            world.group.pending = {T0}
        elif cause == "no right":
            world.group.error = ErrorCode.GROUP_AUTHORIZATION_FAILED
        else:
            world.group.offsets.clear()
            (world.source.delete_topic if cause == "topic deleted" else world.source.create_topic)("t")
        await asyncio.sleep(20)
        assert world.stored() == {0: 3}

    run(work)


def test_a_stopped_group_of_this_cluster_keeps_its_offsets_when_the_link_begins_to_cover_it():
    async def work(world):
        assert await world.commit(7, "local") == 0
        await world.change_link(groups=(".*",))
        await world.synced()
        await world.restart()
        await asyncio.sleep(20)
        assert (world.stored("local"), world.is_moved("local")) == ({0: 7}, True)

    run(work)
