"""What is reported about second copies: a topic's durability, its config entries, and the metrics behind the alert."""

import asyncio

from automq_broker.admin import copy_samples
from automq_broker.contract import admin, durability_report, metrics
from automq_broker.contract.durability import INTERNAL_CONFIG, TOPIC_CONFIG
from automq_broker.handlers.configs.durability_entries import DurabilityEntries
from automq_broker.kernel.steps import finish
from automq_broker.metadata import features
from automq_broker.metadata.commands import FenceNode, SetConfigs
from automq_broker.metadata.copies import SetFollower
from automq_broker.metadata.queries import durability_status
from automq_broker.metadata.rows import ResourceType
from fakes.engine.copy_world import batch, scenario
from fakes.metadata.meta_world import MetaWorld


class Zones(MetaWorld):
    """A new cluster with a broker in each of `zones`, with ids from 1."""

    def __init__(self, *zones):
        super().__init__()
        self.state.replay(features.of_new_cluster())
        for node_id, zone in enumerate(zones, 1):
            self.start(node_id, rack=zone)

    def served(self, name, *owners, factor=3, **changes):
        for each in self.topic(name, len(owners), owners=owners, replication_factor=factor, **changes).partitions:
            self.open(each.stream_id)

    def pair(self, leader, follower):
        epochs = {"broker_epoch": self.epochs[leader], "follower_epoch": self.epochs[follower]}
        self.do(SetFollower(node_id=leader, number=self.unique(), follower_id=follower, has_waited=True, **epochs))

    def durability(self, topic):
        return finish(durability_status.of_topic(self.state, topic))

    def status(self, topic):
        found = self.durability(topic)
        return found.effective, found.copies, found.partitions_pending

    def protection(self, node_id, *topics):
        """Return the two sides of the alert's comparison."""
        samples = finish(copy_samples.protection_samples(self.state, node_id, topics))
        values = {each.metric: each.value for each in samples}
        return values[metrics.COPY_PROTECTION], values[metrics.COPY_PROTECTION_WANTED]


def test_a_replicated_topic_is_as_durable_as_its_least_protected_partition():
    world = Zones("a", "b", "a")
    world.served("t", 1, 2)
    world.pair(2, 1)
    assert (world.status("t"), world.protection(1, "t")) == (("zonal", 1, 0), (0, 2))
    assert "broker 1 has no follower" in durability_report.meaning(world.durability("t"))
    world.pair(1, 3)
    assert (world.status("t"), world.protection(1, "t")) == (("zonal", 2, 0), (1, 2))
    assert "not in another zone" in durability_report.meaning(world.durability("t"))
    world.pair(1, 2)
    assert (world.status("t"), world.protection(1, "t")) == (("regional", 2, 0), (2, 2))
    assert durability_report.warning_for(3, world.durability("t")) == ""
    world.do(FenceNode(node_id=2, broker_epoch=world.epochs[2]))
    assert (world.status("t"), world.protection(1, "t")) == (("zonal", 1, 0), (0, 2))


def test_a_copy_in_the_only_zone_raises_no_alert():
    world = Zones("a", "a")
    world.served("t", 1)
    world.pair(1, 2)
    assert (world.protection(1, "t"), world.protection(2)) == ((1, 1), (0, 0))


def test_a_topic_that_asks_for_a_copy_has_it_only_once_its_partitions_are_reopened():
    world = Zones("a", "b")
    world.pair(1, 2)
    world.served("t", 1, factor=1)
    world.served("opted-out", 1, configs={TOPIC_CONFIG: "zonal"})
    assert world.status("t") == world.status("opted-out") == ("zonal", 1, 0)
    assert "makes no copy" in durability_report.warning_for(3, world.durability("opted-out"))
    world.do(SetConfigs(resource_type=ResourceType.TOPIC, resource_name="t", upserts={TOPIC_CONFIG: "regional"}))
    assert world.status("t") == ("zonal", 1, 1)
    (partition,) = world.state.topic("t").partitions
    world.close(partition.stream_id)
    world.open(partition.stream_id)
    assert world.status("t") == ("regional", 2, 0)


def test_the_entries_carry_any_zone_name_and_list_a_leader_without_a_follower_first():
    world = Zones("eu, 1@>%", *"bcdefgh")
    world.served("t", *range(1, 9))
    for leader in range(1, 8):
        world.pair(leader, leader + 1)
    found = world.durability("t")
    assert [each.leader for each in found.followers] == [8, *range(1, admin.TOPIC_FOLLOWERS_MAX)]
    assert durability_report.from_entries(durability_report.to_entries(found)) == found


def test_a_tool_that_writes_back_all_configs_does_not_turn_off_a_copy():
    world = Zones("a", "b")
    world.do(SetConfigs(resource_type=ResourceType.BROKER, resource_name="", upserts={INTERNAL_CONFIG: "regional"}))
    world.served("t", 1)
    listed = dict(finish(DurabilityEntries(world.state).of("t", ())))
    assert listed.keys() == durability_report.READ_ONLY_ENTRIES


@scenario()
async def test_the_metrics_follow_a_batch_from_the_leader_to_a_takeover(world):
    def values(broker):
        samples = copy_samples.traffic_samples(broker.engine, broker.running.copy_takeovers)
        return {(each.metric, *each.labels): each.value for each in samples}

    await world.topic("copied", 1)
    leader, follower = world.brokers[1], world.follower(1)
    await leader.produce("copied", batch(bytes(1000)))
    assert values(leader)[metrics.COPY_SENT,] == values(follower)[metrics.COPY_HELD, "memory"] > 1000
    assert sum(values(leader)[metrics.COPY_CONFIRMATIONS,].counts) == 1
    assert list(copy_samples.copied_topics(leader.engine)) == ["copied"]
    await world.crash(1)
    await world.leader("copied", not_on=1)
    await asyncio.sleep(1)
    assert values(follower)[metrics.COPY_TAKEOVERS,] == 1
