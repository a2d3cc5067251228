"""Share group members get the partitions that are led in their zone, unless that would overload them."""

import random
from uuid import UUID

from automq_broker.groups.config import ShareGroupConfig
from automq_broker.groups.share import heartbeats
from automq_broker.groups.share.assignor import Racks, assign
from automq_broker.groups.share.messages import ShareHeartbeat
from automq_broker.groups.topic_metadata import Topic
from automq_broker.kernel.steps import finish
from fakes.coordinators.group_log import Bench
from fakes.coordinators.topic_facts import TopicFacts

A = UUID(int=1)


def assigned(members, leaders, former=None):
    """`members` and `leaders` have a letter for each zone; `-` is a member without one."""
    zones = {f"m{number}": zone for number, zone in enumerate(members)}
    racks = Racks({name: zone for name, zone in zones.items() if zone != "-"}, {A: leaders})
    return finish(assign({name: [Topic(A, len(leaders))] for name in zones}, former or {}, racks))


def zones_read(members, leaders):
    return ["".join(sorted(leaders[index] for index in each[A])) for each in assigned(members, leaders).values()]


def test_members_read_their_own_zone_also_if_their_numbers_differ():
    assert zones_read("xyz", "xyzxyz") == ["xx", "yy", "zz"]
    assert zones_read("xxxyyz", "xyzxyz") == ["xx", "x", "x", "y", "y", "zz"]


def test_all_members_share_a_zone_with_too_few_members():
    assert zones_read("xy", "xyzxyz") == ["xxz", "yyz"]
    assert zones_read("xxxxxxxy", "xy") == ["xy"] * 7 + ["y"]


def test_a_member_without_a_local_leader_still_gets_work():
    assert zones_read("xy-", "xy") == ["x", "y", "xy"]


def test_every_member_and_partition_is_assigned_and_the_result_is_stable():
    for rng in map(random.Random, range(200)):
        members, leaders = rng.choices("xyz-", k=rng.randint(1, 9)), rng.choices(["x", "y", ""], k=rng.randint(1, 12))
        targets = assigned(members, leaders)
        assert all(targets.values())
        assert set().union(*(each[A] for each in targets.values())) == set(range(len(leaders)))
        assert assigned(members, leaders, targets) == targets


def test_the_assignment_follows_partitions_to_another_zone():
    bench = Bench(TopicFacts(a=2), share=ShareGroupConfig(assignment_interval_ms=0))

    def join(member, **said):
        beat = ShareHeartbeat(group_id="g", member_id=member, epoch=0, topics=frozenset("a"), **said)
        return bench.ask("request", heartbeats.on_heartbeat, "g", beat).assignment

    bench.topics.place("a", "yx")
    join("one", rack_id="x", zone="y")
    assert (join("two", zone="y"), join("one", zone="y")) == ({A: {0}}, {A: {1}})
    bench.topics.place("a", "xy")
    assert join("two", zone="y") == {A: {1}}
