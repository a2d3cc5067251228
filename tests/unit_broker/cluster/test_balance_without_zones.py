"""The zone goal does not restrict the balancing of a cluster without zones."""

from automq_broker.assembly.config import balancer_config
from automq_broker.cluster.balance import Node, Partition, plan
from automq_broker.settings import from_assignments, load_settings


def test_a_move_for_the_leader_count_may_use_the_whole_range_of_a_traffic_goal():
    rules = balancer_config(load_settings(flags=from_assignments([]))).rules
    partitions = [
        Partition(0, "movable", 0, 9e6),
        Partition(1, "busy", 0, 91e6, stays="pinned"),
        Partition(2, "busy", 1, 100e6, stays="pinned"),
        *(Partition(number, "idle", 0, stays="pinned") for number in range(3, 10)),
    ]
    planned = plan([Node(node_id=0), Node(node_id=1)], partitions, rules)
    assert [(move.partition.name, move.target) for move in planned.moves] == [("movable", 1)]
