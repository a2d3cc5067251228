"""The operator leaves a cluster alone whose brokers are too old for it, and says why."""

from fakes.kubernetes.world import KubeWorld
from unit_operator.entities.support import Topics
from unit_operator.kubernetes.rollout.support import uids


def with_old_brokers():
    world = KubeWorld.of()
    world.create(image="broker:1")
    world.settle(world.operator())
    world.old_images = {"broker:1"}
    return world, world.operator()


def written_since(world, count):
    return {kind for _, kind, _ in world.api.writes[count:]} - {"AutoMQCluster", "Event"}


def test_no_change_of_the_spec_reaches_old_brokers_and_the_conditions_say_why():
    world, reconciler = with_old_brokers()
    before, count = uids(world), len(world.api.writes)
    world.change(image="broker:2", schemaRegistry={}, brokers={"replicas": 2, "config": {"log.retention.ms": "1"}})
    world.run(reconciler, 10)
    assert (uids(world), written_since(world, count), world.configured) == (before, set(), [])
    assert not any(each.cordoned for each in world.brokers.values())
    for each in map(world.condition, ("Ready", "ReconciliationPaused")):
        assert each["reason"] == "BrokersTooOld"
        assert "roll the operator back" in each["message"]


def test_the_operator_also_waits_while_old_brokers_do_not_respond():
    world, reconciler = with_old_brokers()
    world.run(reconciler, 1)
    count = len(world.api.writes)
    world.hung |= set(uids(world).values())
    world.change(image="broker:2")
    world.run(reconciler, 10, seconds=30)
    assert (written_since(world, count), world.condition("Ready")["reason"]) == (set(), "BrokersTooOld")


def test_topics_wait_until_the_brokers_are_new_enough():
    world, reconciler = with_old_brokers()
    kafka = Topics(world)
    world.run(reconciler, 1)
    kafka.apply("payments")
    kafka.reconcile()
    assert "too old" in kafka.ready_condition("payments")[2]
    world.old_images = set()
    world.settle(reconciler)
    kafka.reconcile()
    assert (world.condition("Ready")["status"], kafka.ready_condition("payments")[1]) == ("True", "AsWanted")
