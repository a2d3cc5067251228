"""One reconcile: progress is recorded before steps run, and a failing step does not affect the others."""

import asyncio
from dataclasses import replace

from automq_operator.decide.model import FailoverPolicy, Plan, Policy
from automq_operator.loop import StepFailedError, reconcile, run
from automq_operator.persisted_state import Memory
from automq_operator.steps import GrantRescue, StartBroker, Step, StepFailure
from automq_operator.world import World
from fakes.kubernetes.fake_cluster import FakeCluster


class FakePlatform:
    """A platform backed by the fake cluster. `fails` names the kinds of steps that fail."""

    def __init__(self, fake: FakeCluster, *fails: type) -> None:
        self.fake = fake
        self.fails = fails
        self.events: list[object] = []

    async def observe(self) -> World:
        return self.fake.world()

    async def remember(self, memory: Memory) -> None:
        self.events.append(memory)
        self.fake.memory = memory

    async def act(self, step: Step) -> None:
        self.events.append(step)
        if isinstance(step, self.fails):
            raise StepFailedError("not now")
        self.fake.carry_out(step)


class Reports:
    """A reporter that keeps the latest report."""

    failures: dict[Step, StepFailure]

    def __init__(self, events: list[object] | None = None) -> None:
        self.events = events

    def decided(self, world: World, planned: Plan) -> None:
        if self.events is not None:
            self.events.append(planned)

    def reconciled(self, world: World, planned: Plan, failures: dict[Step, StepFailure]) -> None:
        self.failures = failures


def run_turn(platform: FakePlatform, reported: Reports) -> Plan:
    policy = Policy(failover=FailoverPolicy(restart_grace_s=0))
    return asyncio.run(reconcile(platform, reported, policy, lambda: platform.fake.now))


def test_progress_is_remembered_before_the_first_step_is_tried() -> None:
    platform = FakePlatform(FakeCluster.of(3))
    platform.fake.kill(2)
    run_turn(platform, Reports())
    assert [type(event) for event in platform.events] == [Memory, GrantRescue]


def test_observed_state_is_reported_before_a_slow_step() -> None:
    platform = FakePlatform(FakeCluster.of(3))
    platform.fake.kill(2)
    run_turn(platform, Reports(platform.events))
    assert [type(event) for event in platform.events] == [Memory, Plan, GrantRescue]


def test_failed_step_is_reported_and_blocks_no_other() -> None:
    platform = FakePlatform(FakeCluster.of(12), GrantRescue)
    platform.fake.kill(2)
    platform.fake.kill(3)
    platform.fake.brokers[3] = replace(platform.fake.brokers[3], partitions_open=0)
    reported = Reports()
    planned = run_turn(platform, reported)
    assert {type(step) for step in planned.steps} == {GrantRescue, StartBroker}
    assert list(reported.failures.values()) == [StepFailure("StepFailed", "not now")]
    assert platform.fake.instances[3].state == "running"


def test_nothing_is_written_while_nothing_changes() -> None:
    platform = FakePlatform(FakeCluster.of(3))
    run_turn(platform, Reports())
    assert platform.events == []


def test_reconcile_aborted_by_an_error_is_reported_and_the_next_one_runs() -> None:
    platform, reported = FakePlatform(FakeCluster.of(3)), []
    platform.fake.kill(2)

    class Strange(FakePlatform):
        async def observe(self) -> World:
            if not reported:
                raise OSError("too many open files")
            return await super().observe()

    async def go() -> None:
        strange = Strange(platform.fake)
        policy = Policy(failover=FailoverPolicy(restart_grace_s=0))
        running = run(
            strange,
            Reports(),
            policy,
            now=lambda: platform.fake.now,
            wake=asyncio.Event(),
            interval_s=0.001,
            failed=reported.append,
        )
        task = asyncio.create_task(running)
        while not platform.fake.brokers[2].takeover:
            assert not task.done()
            await asyncio.sleep(0.001)
        task.cancel()

    asyncio.run(go())
    assert [str(error) for error in reported] == ["too many open files"]
