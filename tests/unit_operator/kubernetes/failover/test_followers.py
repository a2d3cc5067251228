"""A dead broker whose follower takes over its copied partitions, beside the operator's own failover."""

import pytest
from unit_operator.kubernetes.failover.support import in_three_zones, node_of, running, until_recovered


def cluster():
    world, reconciler = running(failover={"unattended": True})
    world.controllers.not_ready_after_s = 50.0
    world.controllers.delay_like_ebs()
    return world, reconciler


def claim(world):
    return world.api.objects["PersistentVolumeClaim", "shop", "wal-orders-broker-1"]


def take_over(world, node_id=1, left=0):
    """Close partitions as the follower does, which changes neither the broker's status nor its epoch."""
    world.brokers[node_id].open = world.brokers[node_id].assigned = left


@pytest.mark.parametrize(("turns", "left"), [(1, 0), (1, 2), (5, 0), (5, 2)])
def test_failover_ends_whether_the_follower_acts_before_or_after_the_grant(turns, left):
    world, reconciler = cluster()
    before = claim(world)["spec"]["volumeName"]
    world.controllers.kill_node(node_of(world, 1))
    world.run(reconciler, turns)
    assert world.brokers[1].status == ("FENCED" if turns == 1 else "RESCUING")
    take_over(world, left=left)
    world.run(reconciler, 1)
    assert world.condition("Available")["message"].startswith(f"{left} of 100" if left else "all partitions are served")
    until_recovered(world, reconciler)
    assert (claim(world)["spec"]["volumeName"], world.harmed) == (before, [])


def test_a_lost_zone_needs_no_decision_about_copied_partitions():
    world, reconciler = in_three_zones()
    world.copies_across_zones = True
    for node in ("n3", "n6"):
        world.controllers.freeze_node(node)
    world.run(reconciler, 3, seconds=60.0)
    assert "a copy in another zone loses no record" in world.condition("ZoneUnreachable")["message"]
    take_over(world, 2000)
    world.run(reconciler, 3)
    outage = world.condition("ZoneUnreachable")
    assert (outage["reason"], world.condition("Available")["status"]) == ("PartitionsServed", "True")
