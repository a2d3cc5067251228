"""No offset gets two records across a failover, the link back to the old primary, or the switch back."""

import asyncio

import pytest
from automq_broker.contract import durability
from automq_broker.contract.admin import links as api
from automq_broker.contract.offset_gaps import GAP_OFFSETS, OFFSETS_PER_S
from automq_broker.link.source import SourceUnavailable
from automq_broker.metadata import keyspaces, offset_gaps
from automq_broker.metadata.links import TopicState
from automq_broker.wire.batches import empty_batch
from fakes.engine.link_control_world import ControlWorld, reasons, run
from fakes.engine.moves_world import one_batch


class Standby(ControlWorld):
    async def follow(self, level=durability.SAFE_LEVEL):
        """Copy ten records from a cluster of this broker."""
        self.source.is_automq = True
        await self.cluster.control.submit(keyspaces.FEATURE_LEVELS.command({durability.FEATURE: level}))
        for number in range(10):
            self.log.write([(b"%d" % number, b"old")])
        await self.create()

    async def fail_over(self):
        self.source.error = SourceUnavailable("the source is gone")
        acted = await self.other.act(api.FailoverRequest(link="old", pattern=".*", accept_loss=True))
        await self.reaches(t="promoted")
        return acted

    async def write(self):
        """Return the offset of a new record."""
        answer = await self.send(one_batch(b"new"))
        assert answer.error_code == 0
        return answer.base_offset

    def gaps(self):
        return offset_gaps.of_stream(self.state, self.streams[0])

    def skip_at_source(self, start):
        """Let the source continue after a gap, as if it had failed over with the records below `start`."""
        self.log.truncate(start)
        self.log.gaps = ((start, start + GAP_OFFSETS),)
        self.log.append(empty_batch(start, GAP_OFFSETS, 0, -1))
        self.log.write([(b"key", b"new")])


@pytest.mark.parametrize("restarts", [False, True])
def test_a_consumer_that_has_read_lost_records_gets_the_first_new_one(restarts):
    async def scenario(world):
        await world.follow()
        assert ("", "OffsetsSkipped") in reasons((await world.fail_over()).warnings)
        if restarts:
            await world.restart()
        assert world.copy.high_watermark == 10
        assert (await world.engine.reader.read(world.engine.partition("t", 0), 15, 1000)).segments == []
        assert await world.write() >= 10 + GAP_OFFSETS
        read = await world.engine.reader.read(world.engine.partition("t", 0), 15, 1000)
        assert b"new" in b"".join(read.segments)

    run(scenario, Standby)


def test_a_batch_that_waits_for_the_failover_follows_the_gap():
    async def scenario(world):
        await world.follow()
        await world.change(TopicState.FAILING_OVER)
        assert await world.write() >= 10 + GAP_OFFSETS

    run(scenario, Standby)


def test_the_gap_ends_beyond_the_last_known_end_and_grows_with_the_outage():
    async def scenario(world):
        await world.follow()
        await world.act("pause", "t")
        await asyncio.sleep(1)
        world.log.skip(10**13)
        world.log.write([b"not copied"])
        await asyncio.sleep(20)
        world.source.error = SourceUnavailable("the source is gone")
        await asyncio.sleep(100)
        await world.restart()
        await world.elect()
        await world.fail_over()
        [(start, end)] = world.gaps()
        assert (start, end > world.log.end + GAP_OFFSETS + 100 * OFFSETS_PER_S) == (10, True)

    run(scenario, Standby)


def test_before_the_upgrade_is_finished_a_failover_says_that_it_reuses_offsets():
    async def scenario(world):
        await world.follow(durability.COPY_LEVEL)
        assert ("", "OffsetsReused") in reasons((await world.fail_over()).warnings)
        assert await world.write() == 10

    run(scenario, Standby)


@pytest.mark.parametrize("source", ["delete", "compact", "delete, and has deleted the gap"])
@pytest.mark.parametrize("copied", [10, 7], ids=["all copied", "three never copied"])
def test_a_link_back_continues_unless_it_has_records_in_the_gap(copied, source):
    async def scenario(world):
        world.source_topic.configs["cleanup.policy"] = source.partition(",")[0]
        await world.follow()
        await world.act("pause", "t")
        await asyncio.sleep(1)
        world.skip_at_source(copied)
        if "deleted" in source:
            world.log.delete_before(world.log.end - 1)
        await world.act("resume", "t")
        if copied == 10:
            await world.assert_equal()
        else:
            await world.reaches(t="failed Diverged")
            assert await world.values() == [b"old"] * 10

    run(scenario, Standby)


def test_a_second_failover_continues_beyond_the_gap_of_the_first():
    async def scenario(world):
        await world.follow()
        world.log.gaps = ((10, 10**13),)
        await asyncio.sleep(70)
        await world.fail_over()
        [(start, end)] = world.gaps()
        assert (start, end > 10**13 + GAP_OFFSETS) == (10, True)

    run(scenario, Standby)


def test_the_progress_of_a_link_leaves_out_the_sources_gaps():
    async def scenario(world):
        async def counts():
            progress = (await world.status()).link.progress
            return progress.copied_offsets, progress.lag_offsets

        await world.follow()
        await world.act("pause", "t")
        await asyncio.sleep(1)
        world.skip_at_source(10)
        await asyncio.sleep(70)
        assert await counts() == (10, 1)
        await world.act("resume", "t")
        await world.caught_up()
        assert await counts() == (11, 0)

    run(scenario, Standby)


def test_a_promotion_takes_over_the_gap_at_the_sources_end():
    async def scenario(world):
        await world.follow()
        world.log.gaps = ((10, 10 + GAP_OFFSETS),)
        assert (await world.start_promotion(producers_stopped=True)).is_done
        await world.reaches(t="promoted")
        assert await world.write() == 10 + GAP_OFFSETS
        assert not keyspaces.LINK_SOURCE_GAPS.of("old").read(world.state)

    run(scenario, Standby)


def test_a_topic_that_follows_again_loses_the_gap_at_its_end():
    async def scenario(world):
        await world.follow()
        await world.fail_over()
        world.source.error = None
        await world.act("pause")
        await world.other.act(api.ReverseRequest(link="old", topics=("t",)))
        await world.sealed()
        assert world.gaps()
        await world.act("resume")
        world.log.write([b"in the former gap"])
        await world.assert_equal()
        assert (world.gaps(), world.copy.gap) == ((), range(0))

    run(scenario, Standby)
