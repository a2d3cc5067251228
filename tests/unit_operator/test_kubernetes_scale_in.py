"""A broker that is no longer wanted, and is not gone yet."""

from automq_operator import names
from twins.kube_world import KubeWorld
from unit_operator.test_kubernetes_corrections import lose_node_of
from unit_operator.test_kubernetes_untried_form import CLOSED, FAULTS


def test_a_dead_one_is_not_taken_for_a_new_one_while_a_change_waits() -> None:
    world = KubeWorld.of(4, ("a", "b"))
    world.create(maintenanceWindows=CLOSED, zones=["a", "b"], brokers={"replicas": 2})
    world.settle(reconciler := world.operator())
    last = max(world.brokers)
    form = world.pod(last)["metadata"]["annotations"][names.REVISION]
    world.change(brokers=FAULTS["pool"]["brokers"] | {"replicas": 2})
    world.run(reconciler, 3)
    world.controllers.full = {each["metadata"]["name"] for each in world.api.of("Node")}
    lose_node_of(world, last)
    world.run(reconciler, 6, seconds=10.0)
    world.change(brokers=FAULTS["pool"]["brokers"] | {"replicas": 1})
    world.run(reconciler, 6, seconds=10.0)
    assert world.pod(last)["metadata"]["annotations"][names.REVISION] == form
    world.controllers.full.clear()
    world.run(reconciler, 14)
    assert world.brokers[last].clean
    assert world.pod(last) is None
    assert world.harmed == []
