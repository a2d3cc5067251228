"""Convergence under spec changes and failures: once they end, every desired broker is up to date and has partitions."""

import random

import pytest
from automq_operator.decide.model import FailoverPolicy, Policy
from automq_operator.decide.plan import plan
from automq_operator.persisted_state import Memory
from automq_operator.world import InstanceState, Status
from fakes.kubernetes.fake_cluster import FakeCluster
from unit_operator.decide.support import happen, heal

EVENTS = (
    "kill",
    "kill host",
    "host back",
    "freeze",
    "thaw",
    "fail adopters",
    "hide",
    "show",
    "leave",
    "stay",
)
BY_USERS = ("scale", "scale", "revision", "clock", "drain", "cancel", "forget")


class Scenario:
    """A cluster of up to six brokers, with the history of its random events."""

    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.fake = FakeCluster.of(6, self.chance.choice((("",), ("a", "b"))))
        self.fake.is_releasing_needed = self.chance.random() < 0.5
        self.all = list(self.fake.slots)
        self.policy = Policy(failover=FailoverPolicy(restart_grace_s=self.chance.choice((0, 30))))
        self.history: list[str] = []
        self.drained: set[int] = set()
        """Brokers that an administrator cordoned and wants to stay cordoned."""

    def event(self) -> None:
        what, node = self.chance.choice((*EVENTS, *BY_USERS)), self.chance.randint(1, 6)
        match what:
            case "scale":
                node = self.chance.randint(1, 6)
                self.fake.slots = self.all[:node]
            case "revision":
                self.fake.revision = f"r{node}"
            case "clock":
                self.fake.now += self.chance.choice((-3600, 3600))
            case "drain":
                self.fake.cordon(node)
                self.drained.add(node)
            case "cancel":
                self.fake.uncordon(node)
                self.drained.discard(node)
            case "forget":
                # The resource is deleted and applied again.
                self.fake.memory = Memory()
            case _:
                happen(self.fake, what, node)
        self.history.append(f"{what} {node}")

    def turn(self) -> bool:
        """Reconcile once, and return whether nothing was left to do."""
        planned = plan(self.fake.world(), self.fake.now, self.policy)
        self.fake.memory = planned.memory
        for step in planned.steps:
            self.fake.carry_out(step)
        self.fake.pass_time()
        self.blocked = planned.deferrals
        return not planned.steps

    def is_as_wanted(self) -> bool:
        for slot in self.all:
            broker, instance = self.fake.brokers[slot.node_id], self.fake.instances[slot.node_id]
            is_up = broker.status is Status.ACTIVE and instance.state is InstanceState.RUNNING
            if slot not in self.fake.slots:
                if is_up or broker.partitions_open:
                    return False
            elif not is_up or instance.revision != self.fake.revision:
                return False
            if slot in self.fake.slots and broker.is_cordoned != (slot.node_id in self.drained):
                return False
        return not self.fake.adopters


def play(seed: int, events: tuple[int, int], turns_between: int) -> None:
    story = Scenario(seed)
    for _ in range(story.chance.randint(*events)):
        story.event()
        for _ in range(story.chance.randint(0, turns_between)):
            story.turn()
    heal(story.fake)
    turns = 0
    while not (story.turn() and story.is_as_wanted()):
        turns += 1
        assert turns < 900, (seed, story.history, story.blocked, story.fake.memory, story.fake.brokers)
    assert story.fake.harmed == []


@pytest.mark.thorough
@pytest.mark.parametrize("first", range(0, 400, 50))
def test_cluster_converges_from_every_state(first: int) -> None:
    for seed in range(first, first + 50):
        play(seed, (3, 12), 12)


@pytest.mark.sampled(8)
@pytest.mark.parametrize("seed", range(926_000, 926_020))
def test_cluster_converges_after_events_in_quick_succession(seed: int) -> None:
    """In seed 926018 an administrator drains an old-release broker right after the operator lifted its own cordon."""
    play(seed, (10, 40), 6)
