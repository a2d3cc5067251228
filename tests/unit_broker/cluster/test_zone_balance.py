"""The balancer spreads each topic's leaders over the zones, and neither flaps nor undoes the load goals."""

from collections import Counter
from dataclasses import replace
from random import Random
from uuid import UUID

import pytest
from automq_broker.assembly.config import balancer_config
from automq_broker.cluster.balance import Goal, Node, Partition, plan
from automq_broker.cluster.placement import Candidate, place
from automq_broker.groups.consumer import assignors, racks
from automq_broker.kernel.steps import finish
from automq_broker.settings import load_settings

MIB = 1 << 20
RULES = balancer_config(load_settings()).rules


def brokers(zones):
    return [Node(node_id, rack=zone) for node_id, zone in enumerate(zones)]


def topics_on(owners, rate=MIB):
    """{topic: [broker of each partition]} as partitions of equal load."""
    rows = [(topic, index, node_id) for topic, ids in owners.items() for index, node_id in enumerate(ids)]
    return [
        Partition(number, f"{topic}-{index}", node_id, rate, 3 * rate, topic=topic)
        for number, (topic, index, node_id) in enumerate(rows)
    ]


def created_on(nodes, sizes):
    candidates = [Candidate(node_id=node.node_id, rack=node.rack) for node in nodes]
    return topics_on({f"t{at}": place(size, candidates, UUID(int=at)) for at, size in enumerate(sizes)})


def carried_out(partitions, made):
    targets = {move.partition.stream_id: move.target for move in made.moves}
    assert len(targets) == len(made.moves)
    return [each._replace(node_id=targets.get(each.stream_id, each.node_id)) for each in partitions]


def settled(nodes, partitions, rules=RULES):
    """Return the partitions when the balancer has no more moves, and the outcome of each goal."""
    for _ in range(40):
        made = plan(nodes, partitions, rules)
        assert len(made.moves) <= max(rules.moves_max, 2)
        if not made.moves:
            return partitions, {each.subject: each.kind for each in made.refusals}
        partitions = carried_out(partitions, made)
    raise AssertionError("the balancer does not stop")


def by_zone(nodes, partitions, topic):
    zones = {node.node_id: node.rack for node in nodes}
    return Counter(zones[each.node_id] for each in partitions if each.topic == topic)


def remote_share(nodes, partitions, topic):
    """The share of a topic's partitions that a group with one member in each zone reads from another zone."""
    zones, topic_id = {node.node_id: node.rack for node in nodes}, UUID(int=1)
    leaders = [zones[each.node_id] for each in partitions if each.topic == topic]
    members = [assignors.Candidate(zone, None, frozenset({topic_id}), {}, zone) for zone in "abc"]
    targets = finish(assignors.assign_uniformly(members, {topic_id: len(leaders)}))
    targets = finish(racks.localize("uniform", targets, members, {topic_id: leaders}))
    return sum(leaders[index] != zone for zone in targets for index in targets[zone][topic_id]) / len(leaders)


def moved_off(partitions, gone, left, rng):
    return [each._replace(node_id=rng.choice(left).node_id) if each.node_id in gone else each for each in partitions]


@pytest.mark.parametrize("seed", range(3))
def test_every_zone_leads_a_third_after_scale_out_scale_in_and_a_zones_return(seed):
    rng, three, six = Random(seed), brokers("abc"), brokers("abcabc")
    partitions = created_on(three, [3, 6, 12, 12, 24, 48])
    without_c = [node for node in six if node.rack != "c"]
    for nodes, gone in ((six, ()), (without_c, (2, 5)), (six, ()), (three, (3, 4, 5))):
        partitions, outcomes = settled(nodes, moved_off(partitions, gone, nodes, rng))
        assert set(outcomes.values()) == {"met"}
        if nodes is not without_c:
            assert [remote_share(nodes, partitions, f"t{at}") for at in range(6)] == [0] * 6


def test_brokers_with_even_load_swap_partitions():
    nodes, before = brokers("abc"), topics_on({"x": [0] * 3, "y": [1] * 3, "z": [2] * 3})
    first = plan(nodes, before, RULES)
    assert {move.goal for move in first.moves} == {Goal.ZONES}
    assert Counter(each.node_id for each in carried_out(before, first)) == {0: 3, 1: 3, 2: 3}
    assert first.moves[0].reason == "the leaders of x are 3 in a, 0 in b, 0 in c"
    assert first.moves[1].reason.startswith("swapped with x-0, because the leaders of x")
    for moves_max in (1, 3, 50):
        after, _ = settled(nodes, before, replace(RULES, moves_max=moves_max))
        assert [by_zone(nodes, after, topic) for topic in "xyz"] == [{"a": 1, "b": 1, "c": 1}] * 3


def test_the_load_comes_first_and_the_reason_is_given():
    nodes = brokers("ab")
    partitions = [*topics_on({"x": [0] * 4}), Partition(9, "hot-0", 1, 4 * MIB, 12 * MIB, topic="hot")]
    made = plan(nodes, partitions, replace(RULES, aims=RULES.aims[:3]))
    assert made.moves == ()
    assert made.refusals[-1][:2] == (Goal.ZONES, "stuck")
    assert made.refusals[-1].reason.startswith("the leaders of x are 4 in a, 0 in b, but")


def test_an_even_spread_does_not_keep_hot_partitions_together():
    nodes = brokers("ab")
    partitions = topics_on({"x": [0, 0, 1, 1]}, rate=0)
    partitions[:2] = [each._replace(bytes_in=10 * MIB) for each in partitions[:2]]
    after, outcomes = settled(nodes, partitions)
    assert set(outcomes.values()) == {"met"}
    assert after[0].node_id != after[1].node_id


@pytest.mark.parametrize(
    ("zones", "size", "expected"),
    [("aabc", 12, {"a": 6, "b": 3, "c": 3}), ("aaaaaaaabc", 4, {"a": 2, "b": 1, "c": 1})],
)
def test_a_zone_leads_in_proportion_to_its_brokers_and_at_least_one(zones, size, expected):
    nodes = brokers(zones)
    after, _ = settled(nodes, topics_on({"x": [0] * size}, rate=0))
    assert by_zone(nodes, after, "x") == expected


@pytest.mark.parametrize(("zones", "is_on"), [("aa", True), (["", "a"], True), ("ab", False)])
def test_nothing_moves_in_one_zone_or_when_switched_off(zones, is_on):
    made = plan(brokers(zones), topics_on({"x": [0, 0], "y": [1, 1]}), replace(RULES, spreads_zones=is_on))
    assert made.moves == ()
    assert Goal.ZONES not in {each.subject for each in made.refusals}


def test_partitions_that_must_stay_are_not_swapped():
    partitions = topics_on({"x": [0, 0], "y": [1, 1]})
    partitions[2:] = [each._replace(stays="excluded") for each in partitions[2:]]
    assert plan(brokers("ab"), partitions, RULES).moves == ()


def skewed(rng, nodes):
    sizes = [rng.choice([1, 3, 6, 12]) for _ in range(10)]
    partitions = topics_on({f"t{at}": [rng.choice(nodes).node_id for _ in range(n)] for at, n in enumerate(sizes)})
    rates = {f"t{at}": rng.choice([0, MIB // 4, MIB, 2 * MIB]) for at in range(10)}
    return [each._replace(bytes_in=(rate := rates[each.topic]), bytes_out=2 * rate) for each in partitions]


@pytest.mark.parametrize("seed", range(20))
def test_spreading_breaks_no_load_goal_that_was_met(seed):
    rng = Random(seed)
    nodes = brokers(rng.choice(["ab", "abc", "aabc", "abcabc"]))
    partitions, before = settled(nodes, skewed(rng, nodes), replace(RULES, spreads_zones=False))
    _, after = settled(nodes, partitions)
    assert [goal for goal, kind in before.items() if kind == "met" and after[goal] != "met"] == []


@pytest.mark.parametrize("seed", range(4))
def test_a_noisy_load_stops_moving(seed):
    rng, nodes = Random(seed), brokers("abcabc")
    partitions, moves = skewed(rng, nodes), []
    for _ in range(40):
        seen = [each._replace(bytes_in=each.bytes_in * rng.uniform(0.97, 1.03)) for each in partitions]
        made = plan(nodes, seen, RULES)
        moves.append(len(made.moves))
        partitions = carried_out(partitions, made)
    assert moves[0] > 0
    assert sum(moves[20:]) == 0
