"""The controller has given a takeover to a surviving broker: the operator waits for it, and steps in if it fails."""

from dataclasses import replace

import pytest
from automq_broker.contract.takeover import Survivor
from automq_operator.decide.model import Policy
from automq_operator.decide.plan import plan
from automq_operator.persisted_state import Stage
from automq_operator.steps import CreateAdopter, GrantRescue
from automq_operator.world import Status
from fakes.kubernetes.fake_cluster import FakeCluster

START = 2000.0


def changed(world, node_id, **fields):
    brokers = (replace(each, **fields) if each.node_id == node_id else each for each in world.brokers)
    return replace(world, brokers=tuple(brokers))


def reconcile(world, seconds):
    planned = plan(world, START + seconds, Policy())
    steps = [each for each in planned.steps if isinstance(each, GrantRescue | CreateAdopter)]
    return replace(world, memory=planned.memory), steps


def given_to_broker_2():
    """Broker 3 of five was fenced at START, and its takeover has the epoch 50."""
    world = FakeCluster.of(5).world()
    volumes = tuple(replace(each, holder=None, is_in_bucket=True) for each in world.volumes)
    world = replace(world, controller=1, responding=frozenset({1, 2, 4, 5}), volumes=volumes)
    world, _ = reconcile(changed(world, 3, status=Status.FENCED), 0)
    key = Survivor(2, world.broker(2).broker_epoch).key
    world, _ = reconcile(changed(world, 3, status=Status.RESCUING, broker_epoch=50, takeover=key), 1)
    return world


def test_the_operator_starts_no_adopter_beside_a_survivor():
    world, steps = reconcile(given_to_broker_2(), 60)
    (recovery,) = world.memory.recoveries
    assert (steps, recovery.stage) == ([], Stage.DRAINING)
    assert recovery.reason.startswith("broker 2 uploads its WAL")


@pytest.mark.parametrize(
    "seen", [{"unstuck": frozenset({2})}, {"responding": frozenset({1, 4, 5})}], ids=["says so", "misses a query"]
)
def test_a_survivor_that_progresses_has_no_deadline(seen):
    assert reconcile(replace(given_to_broker_2(), **seen), 3600)[1] == []


def test_a_survivor_that_cannot_be_asked_and_has_no_controller_is_replaced():
    _, steps = reconcile(replace(given_to_broker_2(), responding=frozenset({4, 5})), 90)
    assert [type(each) for each in steps] == [GrantRescue]


@pytest.mark.parametrize(
    ("survivor", "seconds"),
    [({}, 90), ({"broker_epoch": 51}, 31), ({"status": Status.STOPPED, "partitions_open": 0}, 31)],
    ids=["stuck, or of 0.3.0", "restarted", "stopped"],
)
def test_the_operator_replaces_the_survivors_grant_before_it_starts_an_adopter(survivor, seconds):
    world, (grant,) = reconcile(changed(given_to_broker_2(), 2, **survivor), seconds)
    assert (type(grant), grant.key.node_id, grant.key.broker_epoch) == (GrantRescue, 3, 50)
    _, (adopter,) = reconcile(changed(world, 3, broker_epoch=52, takeover=grant.key.takeover), seconds + 1)
    assert (type(adopter), adopter.granted_epoch) == (CreateAdopter, 52)


def test_a_takeover_that_ended_between_two_observations_is_recorded():
    fake = FakeCluster.of(5)
    fake.freeze(3)
    world = fake.world()
    world = replace(world, volumes=tuple(replace(each, holder=None, is_in_bucket=True) for each in world.volumes))
    world, _ = reconcile(changed(world, 3, status=Status.STOPPED, partitions_open=0, partitions_assigned=0), 0)
    assert [(each.key.node_id, each.stage) for each in world.memory.recoveries] == [(3, Stage.REPLACEMENT)]

    world, _ = reconcile(replace(FakeCluster.of(5).world(), memory=world.memory), 20)
    assert [(each.key.node_id, each.is_done) for each in world.memory.recoveries] == [(3, True)]
