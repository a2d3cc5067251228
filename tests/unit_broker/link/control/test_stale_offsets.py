"""The commands warn before a group reads records twice, and about clients that a cut-over cannot see."""

import asyncio
from types import SimpleNamespace

import pytest
from automq_broker.commands.link import client, command
from automq_broker.contract.admin import links as api
from automq_broker.link.source import SourceUnavailable
from automq_broker.metadata import links
from click.testing import CliRunner
from fakes.engine.link_control_world import ControlWorld, reasons, run, wanted
from fakes.engine.link_group_world import GroupWorld

LATE = [("", "GroupCommitsAtSource")]


class World(ControlWorld, GroupWorld):
    """A ControlWorld with real groups."""

    @property
    def parts(self):
        return {"groups": SimpleNamespace(report=self.groups.report, move=self.groups.move)}

    async def warnings(self):
        """Return the warnings of the status after two syncs. A dry run must have the same."""
        await asyncio.sleep(11)
        found = reasons((await self.status()).link.warnings)
        assert reasons((await self.start_promotion(dry_run=True, producers_stopped=True)).warnings) == found
        return found

    async def move_group(self, **selection):
        return await self.other.act(api.ChangeLinkRequest(link="old", action="move-group", **selection))

    async def promote(self):
        assert (await self.start_promotion(producers_stopped=True)).is_done
        await self.reaches(t="promoted")

    async def delete(self, **options):
        """Delete the link, and return the reason of a refusal or None."""
        refused = (await self.other.act(api.LinksRequest(delete=("old",), **options))).refused
        assert links.has_links(self.state) == bool(refused)
        return next((each.reason for each in refused.values()), None)


def run_with_group(work):
    async def scenario(world):
        world.log.write([b"x"] * 10)
        world.group = world.source.groups["g"]
        world.group.commit("t", 0, 3)
        await world.create(groups=("g.*",))
        await world.until(lambda: world.stored() == {0: 3})
        await work(world)

    run(scenario, World)


@pytest.mark.parametrize(("here", "expected"), [(4, 6), (9, 9)])
def test_a_moved_group_that_commits_at_the_source_is_named_until_move_group_takes_the_higher_offset(here, expected):
    async def work(world):
        await world.move_group(groups=("g",))
        assert await world.commit(1) == 0
        assert await world.warnings() == [], "a reset here is no commit at the source"
        assert await world.commit(here) == 0
        world.group.commit("t", 0, 6)
        assert await world.warnings() == LATE
        await world.move_group(all_groups=True)
        assert (await world.warnings(), world.stored()) == (LATE, {0: here})
        assert (await world.move_group(groups=("g",))).is_done
        assert (await world.warnings(), world.stored()) == ([], {0: expected})

    run_with_group(work)


def test_neither_a_return_nor_the_copy_of_a_reversed_link_is_a_late_commit():
    async def work(world):
        await world.move_group(groups=("g",))
        assert await world.commit(5) == 0
        assert await world.groups.move_back("old", ["g"]) == {}
        await world.move_group(groups=("g",))
        assert await world.warnings() == []
        world.source.is_automq = True
        assert await world.commit(7) == 0
        world.group.commit("t", 0, 7)
        assert await world.warnings() == []
        world.group.commit("t", 0, 8)
        assert await world.warnings() == LATE
        del world.source.groups["g"]
        assert await world.warnings() == []

    run_with_group(work)


@pytest.mark.parametrize("settings", [{"exclude_groups": (".*",)}, {"groups": ("g.*",), "exclude_groups": ("g",)}])
def test_a_followed_group_that_the_link_now_excludes_is_named_until_it_is_selected_again(settings):
    async def work(world):
        await world.synced()
        assert await world.apply(**settings) is None
        assert await world.warnings() == [("", "GroupsDeselected")]
        assert await world.apply(groups=("g.*",)) is None
        assert await world.warnings() == []

    run_with_group(work)


def test_a_dry_run_warns_about_running_connect_workers():
    async def work(world):
        workers = world.source.groups["connect-cluster"]
        workers.is_connect = True
        assert await world.warnings() == []
        workers.members = 2
        acted = await world.start_promotion(dry_run=True, producers_stopped=True)
        assert (acted.problems, reasons(acted.warnings)) == ((), [("connect-cluster", "ConnectActive")])

    run_with_group(work)


def test_check_suggests_a_regular_expression_for_a_list_with_commas():
    async def scenario(world):
        checked = await world.other.act(api.CheckLinkRequest(link=wanted(topics=("t, u",))))
        assert any(each.message.endswith("'t|u'") for each in checked.warnings)

    run(scenario)


def test_replace_prints_what_it_changes_and_warns_about_what_it_removes(monkeypatch, tmp_path):
    async def work(world):
        await world.apply(groups=("g.*",), bytes_per_second=5000, start_time_ms=0, acls=True)
        status, listed = await world.status(), await world.other.views.links()
        monkeypatch.setattr(client.LinkClient, "status", lambda *_: status)
        monkeypatch.setattr(client.LinkClient, "send_request", lambda *_: listed)

    run_with_group(work)
    monkeypatch.setattr(client.LinkClient, "apply", lambda *_: None)
    options = ["--source", "old:9092", "--topics", "t.*", "--exclude-topics", "t2", "--replace"]
    where = ["--admin", "http://127.0.0.1:1", "--data", str(tmp_path)]
    result = CliRunner().invoke(command, ["create", "old", *options, *where])
    assert (result.exit_code, result.stdout.splitlines()[0]) == (0, "Set --exclude-topics t2.")
    assert [line.partition(". --replace")[0] for line in result.stderr.splitlines()] == [
        "Warning: removed --groups 'g.*'",
        "Warning: removed --acls",
        "Warning: removed --from 1970-01-01T00:00:00.000Z",
        "Warning: removed --rate 5000",
    ]


def test_deleting_a_link_copies_the_offsets_of_a_group_that_no_sync_has_found():
    async def work(world):
        await world.start_promotion(producers_stopped=True)
        await world.reaches(t="promoted")
        for name in ("g-new", "unnamed"):
            world.source.groups[name].commit("t", 0, 7)
        assert (await world.other.act(api.LinksRequest(delete=("old",)))).refused == {}
        assert [world.stored(name) for name in ("g", "g-new", "unnamed")] == [{0: 3}, {0: 7}, {0: 7}]

    run_with_group(work)


def test_a_promotion_waits_until_a_new_reader_has_its_offsets():
    async def work(world):
        await world.synced()
        world.source.groups["new"].commit("t", 0, 4)
        (refusal,) = (await world.start_promotion(producers_stopped=True)).problems
        assert (refusal.reason, refusal.message) == ("Lagging", "the offsets of new are not copied yet")
        await asyncio.sleep(11)
        await world.promote()
        assert world.stored("new") == {0: 4}

    run_with_group(work)


def test_only_groups_from_the_source_count_as_moved():
    async def work(world):
        for name in ("g", "g-local"):
            assert await world.keeps_trying(lambda name=name: world.join(name=name))
        await world.restart()
        await asyncio.sleep(11)
        await world.elect()
        status = await world.status()
        assert (status.link.group_states, [each.name for each in status.groups]) == ({"moved": 1}, ["g"])

    run_with_group(work)


def test_excluding_all_groups_keeps_those_that_the_link_selects():
    async def scenario(world):
        world.log.write([b"x"] * 10)
        for name in ("g", "console-consumer-1"):
            world.source.groups[name].commit("t", 0, 3)
        await world.create(groups=("g",), exclude_groups=(".*",))
        await world.promote()
        assert (await world.delete(), world.stored(), world.stored("console-consumer-1")) == (None, {0: 3}, {})

    run(scenario, World)


def test_after_the_failover_of_a_link_without_group_patterns_a_group_continues_at_its_offset():
    async def scenario(world):
        world.log.write([b"x"] * 10)
        world.source.groups["g"].commit("t", 0, 3)
        world.source.groups["elsewhere"].commit("other", 0, 3)
        await world.create()
        await world.synced()
        link = (await world.status()).link
        assert (link.stalled, link.group_states) == ((), {"followed": 1})
        world.source.error = SourceUnavailable("down")
        await world.other.act(api.FailoverRequest(link="old", topics=("t",), accept_loss=True))
        await world.reaches(t="promoted")
        assert await world.keeps_trying(world.join)
        assert world.stored() == {0: 3}
        assert await world.delete() is None

    run(scenario, World)


def test_a_link_is_deleted_without_the_final_offsets_of_its_groups_only_by_force():
    async def work(world):
        await world.promote()
        elsewhere = world.source.groups["g-elsewhere"]
        elsewhere.members, elsewhere.topics = 1, {"other"}
        world.group.members = 1
        assert await world.delete() == "GroupNotReady"
        world.group.members, world.source.error = 0, SourceUnavailable("down")
        assert await world.delete() == "SourceUnreachable"
        world.source.error = None
        world.group.commit("t", 0, 7)
        assert (await world.delete(), world.stored()) == (None, {0: 7})

    async def forced(world):
        await world.promote()
        world.source.error = SourceUnavailable("down")
        assert (await world.delete(force=True), world.stored()) == (None, {0: 3})

    run_with_group(work)
    run_with_group(forced)
