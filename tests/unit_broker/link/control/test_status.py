"""The status admits every part of a link that makes no progress, and `verify` and `promote` say what they cannot do."""

import asyncio
from types import SimpleNamespace

import pytest
from automq_broker.commands.link import client, command
from automq_broker.console.problems import link_problems
from automq_broker.contract.admin import links as api
from automq_broker.link.control.fence import deny_rule
from automq_broker.link.rules.notes import Notes
from automq_broker.link.source import SourceDenied, SourceUnavailable, SourceUnsupported
from automq_broker.metadata import links
from automq_broker.metadata.links import TopicState
from automq_broker.security.acls import Acl, Kind, Operation, Pattern, Permission
from automq_broker.wire.codes import ErrorCode
from click.testing import CliRunner
from fakes.engine.link_control_world import ControlWorld, reasons, run
from fakes.engine.link_group_world import GroupWorld
from fakes.engine.moves_world import one_batch


class World(ControlWorld, GroupWorld):
    """A ControlWorld with real groups."""

    @property
    def parts(self):
        return {"groups": SimpleNamespace(report=self.groups.report, move=self.groups.move)}

    async def stalled(self):
        """Return what a broker other than the controller reports, which the metric and the console must confirm."""
        link = (await self.status()).link
        found = reasons(link.stalled)
        assert [each.runbook for each in link_problems([link])] == ["AutoMQLinkStalled"] * bool(found)
        assert {key[1] for key in self.gauges() if key[0] == "automq_link_stalled"} == {each for _, each in found}
        return found


def refuse(world, error, *calls):
    def on_call(name):
        if name in calls:
            raise error

    world.source.on_call = on_call


def run_with_group(work, **settings):
    async def scenario(world):
        world.log.write([b"x"] * 10)
        world.group = world.source.groups["g"]
        world.group.commit("t", 0, 3)
        await world.create(groups=("g.*",), **settings)
        await world.until(lambda: world.stored() == {0: 3})
        await work(world)

    run(scenario, World)


FAULTS = {
    "no leader": (lambda world: world.log.elect(-1), ("t", "CopyStalled")),
    "groups": (lambda world: refuse(world, SourceUnavailable("timed out"), "group_offsets"), ("", "GroupsNotCopied")),
    "one group": (
        lambda world: setattr(world.group, "error", ErrorCode.GROUP_AUTHORIZATION_FAILED),
        ("", "GroupsNotCopied"),
    ),
    "ACLs": (lambda world: refuse(world, SourceDenied("denied"), "acls"), ("", "AclSyncFailed")),
    "configs": (lambda world: refuse(world, SourceUnsupported("no"), "topic_configs"), ("", "TopicSyncFailed")),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_part_that_makes_no_progress_is_reported_until_it_recovers(fault):
    async def work(world):
        cause, expected = FAULTS[fault]
        cause(world)
        await asyncio.sleep(2)
        assert await world.stalled() == [], "a short fault is normal"
        await asyncio.sleep(40)
        assert await world.stalled() == [expected]
        world.source.on_call, world.group.error = lambda _: None, 0
        world.log.elect(1)
        await asyncio.sleep(20)
        assert await world.stalled() == []

    run_with_group(work, acls=True)


def test_neither_a_slow_first_copy_nor_a_pause_is_a_stall():
    async def work(world):
        for log in [world.source.create_topic(f"t{number}").logs[0] for number in range(3)] * 20:
            log.write([bytes(100_000)])
        await asyncio.sleep(30)
        assert ((await world.status()).link.progress.lag_offsets > 0, await world.stalled()) == (True, [])
        await world.act("pause")
        await asyncio.sleep(70)
        await world.act("resume")
        assert await world.stalled() == []

    run_with_group(work, bytes_per_second=50_000)


def test_refused_forwarding_makes_the_command_fail(monkeypatch, tmp_path):
    async def work(world):
        world.source.acls = [Acl(Kind.TOPIC, "t", Pattern.LITERAL, "User:link", "*", Operation.READ, Permission.ALLOW)]
        assert (await world.send(one_batch(b"lost"))).error_code
        await asyncio.sleep(6)
        assert await world.stalled() == [("t", "ForwardingFailed")]
        status = await world.status()
        monkeypatch.setattr(client.LinkClient, "status", lambda *_: status)

    run_with_group(work)
    result = CliRunner().invoke(command, ["status", "old", "--admin", "http://127.0.0.1:1", "--data", str(tmp_path)])
    assert (result.exit_code, "No progress:\n  t: writes to partition 0 fail" in result.output) == (3, True)


def test_a_fence_that_cannot_be_lifted_is_reported():
    async def work(world):
        world.source.acls, world.source.super_users = [], {"User:link"}
        world.log.write([b"open"], producer_id=7, is_transactional=True)
        await world.start_promotion(timeout_seconds=2)
        refuse(world, SourceDenied("the login needs Alter on the cluster"), "delete_acls")
        await asyncio.sleep(40)
        assert (world.source.acls, await world.stalled()) == ([deny_rule("t")], [("", "CutoverStalled")])

    run_with_group(work)


def test_the_command_that_promote_suggests_quotes_the_group_id():
    async def work(world):
        group = world.source.groups["g-billing; echo $HOME"]
        group.is_simple = True
        group.commit("t", 0, 4)
        await world.synced()
        (warning,) = (await world.start_promotion(producers_stopped=True)).warnings
        assert "`automq link move-group old 'g-billing; echo $HOME'`" in warning.message

    run_with_group(work)


@pytest.mark.parametrize("is_simple", [True, False], ids=["never had members", "commits without members"])
def test_groups_that_need_move_group_are_named_by_promote_and_status(is_simple):
    async def work(world):
        world.group.is_simple = is_simple
        world.group.commit("t", 0, 4)
        world.source.groups["g-idle"].commit("t", 0, 1)
        await world.synced()
        assert reasons((await world.start_promotion(producers_stopped=True)).warnings) == [("g", "NeedsMoveGroup")]
        await world.reaches(t="promoted")
        status = await world.status()
        assert [(each.name, each.reason) for each in status.groups] == [("g", "NeedsMoveGroup"), ("g-idle", "")]
        assert (status.link.warnings[0].message.endswith(": g"), status.link.stalled) == (True, ())
        assert not await world.keeps_trying(world.commit, 7)
        assert await world.stalled() == [("", "GroupBlocked")]
        await world.other.act(api.ChangeLinkRequest(link="old", action="move-group", groups=("g",)))
        await world.synced()
        assert (await world.stalled(), (await world.status()).link.warnings) == ([], ())

    run_with_group(work)


@pytest.mark.parametrize("start", [200, 1010], ids=["some left", "none left"])
def test_a_gap_and_the_groups_that_needed_it_are_reported_and_the_topic_is_verified_and_promoted(start):
    async def work(world):
        assert await world.groups.move("old", ["g"]) == {}
        await world.act("pause")
        await asyncio.sleep(1)
        for _ in range(10):
            world.log.write([b"y"] * 100)
        world.log.delete_before(start)
        world.source.groups["g-behind"].commit("t", 0, 150)
        world.source.groups["g-ahead"].commit("t", 0, start)
        await world.act("resume")
        verified = await world.other.act(api.VerifyLinkRequest(link="old", full=True))
        assert (verified.differences, verified.skipped_offsets["Missed"]) == ((), start - 10)
        assert verified.batches == len(world.log.batches), "including the batch in which the gap ends"
        assert await world.commit(start) == 0, "the moved group has passed the gap before the next sync"
        await world.synced()
        status = await world.status()
        assert [each.name for each in status.groups if each.reason == "GroupMissedRecords"] == ["g", "g-behind"]
        assert reasons(status.link.warnings) == [("", "GroupMissedRecords"), ("t", "RecordsMissed")]
        assert status.topics[0].missed_offsets == world.gauges()["automq_link_missed_offsets",] == start - 10
        assert reasons((await world.start_promotion(producers_stopped=True)).warnings) == [("t", "RecordsMissed")]
        await world.reaches(t="promoted")
        assert (await world.other.act(api.VerifyLinkRequest(link="old", full=True))).differences == ()
        assert (await world.send(one_batch(b"new"))).base_offset == 1010
        await world.other.act(api.LinksRequest(delete=("old",)))
        assert not Notes.GROUPS_IN_GAPS.of(world.state, "old")

    run_with_group(work)


def test_a_topic_that_an_earlier_release_has_failed_at_a_gap_resumes_only_by_name():
    async def scenario(world):
        await world.create()
        await world.change(TopicState.FAILED, reason="Overrun", detail="deleted")
        await world.act("resume")
        assert "`automq link resume old t`" in (await world.status()).link.problems[0].message
        assert (await world.act("resume", "t")).is_done
        assert world.states() == {"t": "following"}
        await world.change(TopicState.FAILED, reason="Diverged")
        assert not (await world.act("resume", "t")).is_done

    run(scenario)


def test_verify_waits_for_the_sources_tiered_storage():
    async def scenario(world):
        world.source.topics["t"].configs["remote.storage.enable"] = "true"
        world.log.write([b"x"])
        await world.create()
        world.source.remote_read_s = 1.5
        verified = await world.other.act(api.VerifyLinkRequest(link="old", full=True))
        assert (verified.batches, verified.differences) == (1, ())

    run(scenario)


def test_a_cut_over_says_what_its_fence_covers_and_has_none_on_amazon_msk_or_without_the_sources_acls():
    async def scenario(world):
        world.source.acls = []
        await world.create()
        assert "AWS IAM" in (await world.start_promotion(dry_run=True)).fence_scope
        refuse(world, SourceUnsupported("no such API"), "acls")
        assert reasons((await world.start_promotion()).problems) == [("", "NoFence")]
        world.source.on_call, world.source.is_msk = lambda _: None, True
        (refusal,) = (await world.start_promotion()).problems
        assert (refusal.reason, "kafka-cluster:WriteData" in refusal.message) == ("NoFence", True)
        assert (await world.start_promotion(producers_stopped=True)).fence_scope == ""
        await world.reaches(t="promoted")
        assert world.source.acls == []

    run(scenario)


def test_a_topic_is_linked_after_every_move_even_if_the_controllers_clock_is_behind():
    async def work(world):
        future_ms = world.topic.created_ms + 3_600_000
        await world.cluster.control.submit(links.moving_groups("old", ["g"], future_ms))
        world.source.create_topic("t2").logs[0].write([b"x"] * 10)
        world.group.commit("t2", 0, 6)
        await world.until(lambda: world.stored(topic="t2") == {0: 6})

    run_with_group(work)
