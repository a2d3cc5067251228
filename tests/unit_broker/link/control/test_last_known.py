"""A link whose source is down reports what it last knew, also after a restart, and never a lag of 0."""

import asyncio

import pytest
from automq_broker.commands.link.status import _progress_cells
from automq_broker.contract.admin import links as api
from automq_broker.link.source import SourceUnavailable
from automq_broker.metadata import keyspaces, links
from automq_broker.metadata.links import TopicState
from fakes.engine.link_control_world import run


async def forget(world, event="restart"):
    """Replace the leader and the controller."""
    await getattr(world, event)()
    await world.elect()
    await asyncio.sleep(6)


async def loss(world):
    preview = await world.other.act(api.FailoverRequest(link="old", pattern=".*"))
    return next(each.message for each in preview.warnings if each.reason == "RecordsLost")


@pytest.mark.parametrize("event", ["restart", "move"])
def test_a_backlog_is_remembered(event):
    async def scenario(world):
        await world.create(bytes_per_second=1000)
        for _ in range(100):
            world.log.write([bytes(50_000)])
        await asyncio.sleep(3)
        world.source.error = SourceUnavailable("the source is gone")
        await asyncio.sleep(100)
        before = (await world.status()).link.progress
        await forget(world, event)
        link = (await world.status()).link
        lag = 100 - world.copy.high_watermark
        assert (before.lag_offsets, link.progress.lag_offsets, link.progress.is_current) == (lag, lag, False)
        assert link.progress.lag_seconds > before.lag_seconds > 100
        assert world.gauges()["automq_link_lag_offsets",] == lag > 50
        assert _progress_cells(link)[:2] == (f"at most {100 - lag}%", f"at least {lag}")
        assert (await loss(world)).startswith(f"loses at least {lag} offsets")

    run(scenario)


def test_the_lag_of_a_copy_that_kept_up_is_unknown_and_keeps_its_age():
    async def scenario(world):
        world.log.write([b"copied"])
        await world.create()
        await asyncio.sleep(200)
        world.source.error = SourceUnavailable("the source is gone")
        await asyncio.sleep(100)
        await forget(world)
        status = await world.status()
        assert (status.link.progress, status.topics[0].progress) == (None, None)
        assert _progress_cells(status.topics[0])[:2] == ("?", "?")
        gauges = world.gauges()
        assert 100 < gauges["automq_link_lag_seconds",] < 180
        assert gauges.keys().isdisjoint({("automq_link_lag_offsets",), ("automq_link_stray_offsets",)})
        assert (await loss(world)).startswith("loses an unknown number of offsets: whatever the source accepted")

    run(scenario)


def test_a_link_whose_topics_have_all_failed_is_not_complete():
    async def scenario(world):
        await world.create()
        await world.change(TopicState.FAILED, reason=links.Reason.DIVERGED)
        assert (await world.status()).link.progress is None

    run(scenario)


def test_only_topics_that_are_behind_are_stored_and_an_outage_makes_no_commits():
    async def scenario(world):
        keyspace, commits = keyspaces.LINK_LAST_KNOWN.of("old"), []
        await world.create()
        world.cluster.control.subscribe(lambda records: commits.extend(filter(keyspace.is_changed_by, records)), print)
        for _ in range(30):
            world.log.write([b"copied"])
            await asyncio.sleep(6)
        assert (len(commits) <= 4, list(keyspace.read(world.state))) == (True, [links.ALL_TOPICS])
        await world.act("pause", "t")
        world.log.write([b"not copied"])
        await asyncio.sleep(20)
        assert keyspace.get(world.state, world.topic.topic_id).ends == (31,)
        world.source.error = SourceUnavailable("the source is gone")
        commits.clear()
        await asyncio.sleep(100)
        assert commits == []
        world.source.error = None
        await world.act("resume", "t")
        await asyncio.sleep(70)
        assert list(keyspace.read(world.state)) == [links.ALL_TOPICS]

    run(scenario)
