"""A standby hides what its primary hides, follows an undeletion and a purge, and admits what it cannot bring back."""

import asyncio
from uuid import UUID

import pytest
from automq_broker.contract import durability
from automq_broker.contract.admin import links as api
from automq_broker.contract.trash import RETENTION_CONFIG
from automq_broker.kernel.errors import NotMine
from automq_broker.link.replication import upkeep
from automq_broker.link.replication.starts import COMPARISON_S
from automq_broker.link.source import SourceUnavailable
from automq_broker.metadata import hidden, keyspaces
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.links import TopicState
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.serde.command_codec import decode_command, encode_command
from fakes.engine.link_control_world import ControlWorld, reasons, run
from fakes.virtual_time import LoopClock

SETTLED_S = 3 * COMPARISON_S


class Standby(ControlWorld):
    async def follow(self, level=durability.SAFE_LEVEL):
        """Copy ten records of each partition from a cluster of this broker."""
        self.source.is_automq = True
        await self.cluster.control.submit(keyspaces.FEATURE_LEVELS.command({durability.FEATURE: level}))
        for log in self.source_topic.logs:
            for _ in range(10):
                log.write([b"record"])
        await self.create()
        await self.until(lambda: self.row.caught_up_ms and all(self.row.caught_up_ms))

    def hidden(self, index=0):
        return hidden.offsets_of(self.state, self.streams[index])

    async def hide_before(self, offset):
        self.log.hide_before(offset)
        await self.until(lambda: self.copy.start_offset == offset)

    async def stalled(self):
        return reasons((await self.status()).link.stalled)


@pytest.mark.parametrize("event", ["restart", "move"])
def test_the_copy_follows_an_undeletion_under_a_later_leader(event):
    async def scenario(world):
        await world.follow()
        await world.hide_before(10)
        await getattr(world, event)()
        await asyncio.sleep(SETTLED_S)
        assert (world.hidden(), await world.values()) == (range(10), [])
        world.log.undelete()
        await world.until(lambda: world.copy.start_offset == 0)
        await world.assert_equal()
        assert await world.stalled() == []

    run(scenario, Standby)


def test_an_undeletion_of_some_records_shows_no_others():
    async def scenario(world):
        await world.follow()
        world.source.log("t", 1).hide_before(5)
        await world.hide_before(8)
        world.log.undelete(3)
        await world.until(lambda: world.copy.start_offset != 8)
        assert (world.hidden(0), world.hidden(1)) == (range(3), range(5))

    run(scenario, Standby, partitions=2)


def test_what_the_source_has_deleted_for_good_or_purged_is_deleted_here():
    async def scenario(world):
        await world.follow()
        world.log.delete_before(3)
        await world.hide_before(7)
        await asyncio.sleep(SETTLED_S)
        assert world.hidden() == range(3, 7)
        world.log.purge()
        await asyncio.sleep(SETTLED_S)
        assert (world.hidden().start, world.hidden().stop) == (7, 7)

    run(scenario, Standby)


def test_one_answer_that_finds_records_neither_hidden_nor_visible_deletes_nothing():
    async def scenario(world):
        await world.follow()
        await world.hide_before(10)
        await asyncio.sleep(SETTLED_S)
        asked = world.source.calls["undeletable_starts"]
        world.log.stored_start = 10
        await world.until(lambda: world.source.calls["undeletable_starts"] > asked)
        world.log.stored_start = 0
        await asyncio.sleep(SETTLED_S)
        assert world.hidden() == range(10)

    run(scenario, Standby)


def test_hidden_records_can_be_undeleted_after_a_failover():
    async def scenario(world):
        await world.follow()
        await world.hide_before(10)
        world.source.error = SourceUnavailable("the source is gone")
        await world.other.act(api.FailoverRequest(link="old", pattern=".*", accept_loss=True))
        await world.until(lambda: world.row.state is TopicState.PROMOTED)
        topic_id = world.topic.topic_id
        late = hidden.LowerStarts(topic_id=topic_id, stream_ids=tuple(world.streams), start_offsets=(0,))
        with pytest.raises(NotMine):
            await world.cluster.control.submit(late)
        await world.cluster.control.submit(
            hidden.UndeleteRecords(topic_id=topic_id, since_ms=0, sets_hold=False, now_ms=0)
        )
        await world.until(lambda: world.copy.start_offset == 0)
        assert len(await world.values()) == 10

    run(scenario, Standby)


@pytest.mark.parametrize("cause", ["gap", "hidden before the link", "no trash", "unfinished upgrade", "purged here"])
def test_a_copy_that_cannot_follow_an_undeletion_is_stalled(cause):
    async def scenario(world):
        if cause == "hidden before the link":
            world.log.write([b"never copied"] * 10)
            world.log.hide_before(10)
        if cause == "no trash":
            off = {RETENTION_CONFIG: "0"}
            await world.cluster.control.submit(
                SetConfigs(resource_type=ResourceType.BROKER, resource_name="", upserts=off)
            )
        await world.follow(durability.COPY_LEVEL if cause == "unfinished upgrade" else durability.SAFE_LEVEL)
        if cause == "gap":
            await world.hide_before(5)
            world.log.write([b"never copied"])
        start = 11 if cause == "gap" else 10
        await world.hide_before(start)
        if cause == "purged here":
            await world.cluster.control.submit(hidden.PurgeHidden(topic_id=world.topic.topic_id, now_ms=0))
        assert await world.stalled() == ([("t", "HiddenRecordsMissed")] if cause == "gap" else [])
        world.log.undelete()
        await asyncio.sleep(SETTLED_S)
        assert (world.copy.start_offset, await world.stalled()) == (start, [("t", "StartDiffers")])
        assert (await world.status()).link.progress.lag_offsets == start

    run(scenario, Standby)


def test_a_gap_stalls_a_copy_only_while_the_source_can_undelete_its_records():
    async def scenario(world):
        await world.follow()
        world.log.write([b"never copied"])
        await world.hide_before(11)
        assert await world.stalled() == [("t", "HiddenRecordsMissed")]
        world.log.purge()
        world.log.write([b"copied"])
        await world.until(lambda: world.copy.high_watermark == 12)
        await world.hide_before(12)
        await asyncio.sleep(SETTLED_S)
        assert await world.stalled() == []

    run(scenario, Standby)


@pytest.mark.parametrize(("policy", "hidden_end"), [("delete", 3), ("compact", 3), ("compact", 0)])
def test_a_later_leader_deletes_exactly_the_offsets_that_the_first_one_skipped(policy, hidden_end, monkeypatch):
    async def scenario(world):
        world.source.is_automq = True
        world.source_topic.configs["cleanup.policy"] = policy
        for _ in range(6):
            world.log.write([(b"key", b"value")])
        if policy == "compact":
            world.log.compact()
        world.log.hide_before(hidden_end)
        monkeypatch.setattr(upkeep, "_CHECK_S", 3600)  # the first leader dies before it moves the start
        assert await world.apply() is None
        await world.until(lambda: "t" in world.rows())
        await asyncio.sleep(2)
        assert world.copy.high_watermark == 6
        assert (world.copy.start_offset, world.row.caught_up_ms) == (0, ())
        await world.node.die()
        monkeypatch.undo()
        world.log.undelete()
        await world.start()
        await asyncio.sleep(SETTLED_S)
        assert world.copy.start_offset == hidden_end
        assert await world.stalled() == ([("t", "StartDiffers")] if hidden_end else [])

    run(scenario, Standby)


def test_a_copy_that_becomes_compacted_waits_for_the_trashs_time():
    async def scenario(world):
        await world.follow()
        world.source_topic.configs["cleanup.policy"] = "compact"
        await world.until(lambda: world.copy.is_compacted)
        assert world.engine.recent_changes.compacted_from_ms(world.topic) > LoopClock().now_ms() + 3_600_000

    run(scenario, Standby)


def test_the_command_that_lowers_starts_survives_its_encoding():
    command = hidden.LowerStarts(topic_id=UUID(int=1), stream_ids=(3, 4), start_offsets=(0, 1 << 40))
    assert decode_command(encode_command(command)) == command


def test_records_that_kafka_deletes_are_not_kept():
    async def scenario(world):
        await world.follow()
        world.source.is_automq = False
        await world.restart()
        await world.hide_before(10)
        assert not world.hidden()

    run(scenario, Standby)


@pytest.mark.parametrize("is_waiting", [True, False])
def test_a_new_copy_waits_with_compaction_exactly_if_its_source_does(is_waiting):
    async def scenario(world):
        world.source_topic.configs["cleanup.policy"] = "compact"
        if is_waiting:
            world.source.waiting_compactions.add("t")
        await world.follow()
        assert world.topic.configs["cleanup.policy"] == "compact"
        assert world.engine._cleaning_policy(world.engine.partition("t", 0)).is_deferred == is_waiting

    run(scenario, Standby)


def test_a_broker_whose_clock_is_behind_the_creation_of_the_link_reports_what_the_copy_lacks():
    async def scenario(world):
        await world.follow(durability.COPY_LEVEL)
        await world.hide_before(10)
        world.log.undelete()
        world.other._context.clock.offset_ms -= 600_000
        await asyncio.sleep(SETTLED_S)
        assert await world.stalled() == [("t", "StartDiffers")]

    run(scenario, Standby)
