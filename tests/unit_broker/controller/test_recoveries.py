"""How long brokers are out of service: real metadata and sessions in virtual time, the figures as Prometheus reads them."""

import asyncio
from uuid import UUID

import pytest
from automq_broker.admin.broker_samples import recovery_samples, takeover_samples
from automq_broker.contract import metrics
from automq_broker.contract.metrics import Total
from automq_broker.contract.takeover import Survivor
from automq_broker.controller.balancing.decision_log import DecisionLog
from automq_broker.controller.balancing.recovery_times import RecoveryTimes
from automq_broker.controller.balancing.takeover_log import TakeoverLog
from automq_broker.metadata.commands import TakeoverDone, TakeOverNode
from automq_broker.metadata.control import failovers
from automq_broker.metadata.rows import NodeStatus
from fakes.metadata.cluster_world import ClusterWorld, Member
from fakes.virtual_time import run_virtual


def figures(recoveries: RecoveryTimes, member: Member) -> dict[tuple[str, ...], object]:
    """(metric, labels...) -> value."""
    return {
        (sample.metric.name, *sample.labels): sample.value for sample in recovery_samples(recoveries, member.node.state)
    }


def test_a_dead_broker_is_counted_stage_by_stage_with_the_seconds_of_each():
    async def scenario():
        world = ClusterWorld()
        first, second, _ = await world.cluster(3)
        seen = RecoveryTimes(first.node, world.clock)
        assert set(figures(seen, first).values()) == {Total(0, 0)}
        world.kill(second)
        while not seen.under_way():
            await asyncio.sleep(0.1)
        await asyncio.sleep(4)
        epoch = (
            await first.node.submit(TakeOverNode(node_id=1, expected_epoch=second.broker_epoch, takeover=UUID(int=5)))
        ).broker_epoch
        await asyncio.sleep(7)
        now = figures(seen, first)
        assert now[metrics.RECOVERY_AGE.name, "1", "RESCUING"] == pytest.approx(7, abs=0.5)
        assert now[metrics.RECOVERY_LEFT.name, "1"] == 0
        await first.node.submit(TakeoverDone(node_id=1, broker_epoch=epoch))
        after = figures(seen, first)
        assert (metrics.RECOVERY_AGE.name, "1", "RESCUING") not in after
        fenced, drained = (after[metrics.RECOVERY_STAGES.name, stage] for stage in ("FENCED", "RESCUING"))
        assert fenced == Total(1, pytest.approx(4, abs=0.5))
        assert drained == Total(1, pytest.approx(7, abs=0.5))

    run_virtual(scenario())


def test_a_failover_keeps_its_start_and_cause_when_the_controller_changes_meanwhile():
    async def scenario():
        world = ClusterWorld()
        first, second, third, *_ = await world.cluster(5)
        world.kill(second)
        while world.status_of(1, third) is not NodeStatus.FENCED:
            await asyncio.sleep(0.1)
        fenced_ms = world.clock.now_ms()
        world.kill(first)
        await asyncio.sleep(30)
        grant = TakeOverNode(
            node_id=1, expected_epoch=second.broker_epoch, takeover=Survivor(2, third.broker_epoch).key
        )
        await third.node.submit(TakeoverDone(node_id=1, broker_epoch=(await third.node.submit(grant)).broker_epoch))
        (stored,) = failovers.newest_first(await world.truth())
        assert (stored.node_id, stored.cause, stored.method, stored.taken_by) == (1, "silent", "survivor", 2)
        assert (stored.began_ms - fenced_ms, stored.duration_ms) == pytest.approx((0, 30_000), abs=1000)

    run_virtual(scenario())


def test_a_silence_that_ends_is_counted_by_every_broker_from_when_it_saw_it():
    async def scenario():
        world = ClusterWorld()
        first, second, third = await world.cluster(3)
        seen = RecoveryTimes(third.node, world.clock)
        world.network.isolate(second.endpoint, [first.endpoint])
        while not seen.under_way():
            await asyncio.sleep(0.1)
        await asyncio.sleep(5)
        late = RecoveryTimes(third.node, world.clock)
        world.network.heal()
        while seen.under_way():
            await asyncio.sleep(0.1)
        whole, rest = seen.ended[NodeStatus.FENCED], late.ended[NodeStatus.FENCED]
        assert (whole.times, rest.times) == (1, 1)
        assert whole.seconds - rest.seconds == pytest.approx(5, abs=0.2)
        await world.settle()

    run_virtual(scenario())


def test_only_the_controller_counts_a_takeover_and_names_the_survivor_in_its_decisions():
    async def scenario():
        world = ClusterWorld()
        first, second, third = await world.cluster(3)
        decisions = DecisionLog(world.clock)
        logs = [TakeoverLog(each.node, decisions) for each in (first, third)]
        world.kill(second)
        epoch = second.broker_epoch
        for key in (Survivor(2, third.broker_epoch).key, UUID(int=5), UUID(int=6)):
            epoch = (await third.node.submit(TakeOverNode(node_id=1, expected_epoch=epoch, takeover=key))).broker_epoch
        assert [{each.labels[0]: each.value for each in takeover_samples(log)} for log in logs] == [
            {"survivor": 1, "adopter": 2},
            {"survivor": 0, "adopter": 0},
        ]
        (entry,) = decisions.newest_first()
        assert (entry.subject, entry.decision) == ("broker 1", f"broker 2 takes over 0 partitions at epoch {epoch - 2}")

    run_virtual(scenario())
