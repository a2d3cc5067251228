"""Tests of usage metering for cost reports, while partitions and brokers change."""

import asyncio
from dataclasses import dataclass

import pytest
from automq_broker.admin.cost import ClusterCost
from automq_broker.admin.usage import TOPICS_MAX, Requests, UsageMeter
from automq_broker.admin.zone_usage import SERIES_MAX
from automq_broker.cluster.client_zones import ZoneResolver
from automq_broker.cluster.user_traffic import UserTraffic
from automq_broker.cluster.zone_traffic import ROWS_MAX, Direction, ZoneTrafficMeter
from automq_broker.commands.cost.views import show_cost
from automq_broker.contract import metrics
from automq_broker.cost.prices import Prices
from automq_broker.metadata.copies import SetFollower
from automq_broker.metadata.keyspaces import FEATURE_LEVELS
from fakes.metadata.meta_port import MetaPort
from fakes.metadata.meta_world import MetaWorld
from fakes.virtual_time import LoopClock, run_virtual


@dataclass(eq=False)
class Partition:
    topic: str
    bytes_in: int = 0
    bytes_out: int = 0
    is_copied: bool = False


class Broker:
    """Open partitions with their meter."""

    def __init__(self, zone=None, disk_bytes=10**9):
        self.zones = zone and ZoneTrafficMeter(zone, ZoneResolver())
        self.by_stream, self.by_topic = {}, {}
        self.puts = 500
        self.meter = UsageMeter(
            self,
            lambda: Requests(self.puts, 0, 0 if disk_bytes else self.puts),
            disk_bytes,
            LoopClock(),
            self.zones,
            users=UserTraffic(),
            metadata=MetaPort(MetaWorld()),
        )
        self.task = asyncio.ensure_future(self.meter.run())

    def on_closed(self, callback):
        self.closed = callback

    def receive(self, size, zone, client_id="app", topic="orders", *, is_relayed=False):
        self.zones.count((Direction.PRODUCE, topic, zone or "", client_id, "User:ann", "10.0.0.1", is_relayed), size)

    async def carry(self, seconds, topics=("orders",)):
        """1000 bytes a second into each topic, twice as many out, and a PUT."""
        for _ in range(seconds // 10):
            await asyncio.sleep(5)
            self.puts += 10
            for topic in topics:
                partition = self.by_stream.setdefault(topic, Partition(topic))
                partition.bytes_in += 10_000
                partition.bytes_out += 20_000
            await asyncio.sleep(5)


async def report(*brokers, prepare=None):
    """None stands for a broker that is frozen."""
    world = MetaWorld()
    for node_id in range(len(brokers)):
        world.start(node_id, rack=f"zone{node_id}")
    world.topic("orders")
    if prepare:
        prepare(world)

    async def ask(node_id, request):
        if brokers[node_id] is None:
            await asyncio.Future()
        return await brokers[node_id].meter.describe(request)

    return await ClusterCost(MetaPort(world), ask, Prices).report()


def test_brokers_without_a_disk_are_the_regional_pool_if_others_have_one():
    async def scenario():
        disk, bucket = Broker(), Broker(disk_bytes=0)
        await asyncio.gather(disk.carry(100, ("orders", "clicks", "views")), bucket.carry(100))
        return await report(disk, bucket), await report(bucket)

    both, alone = run_virtual(scenario())
    assert (both.bills[0].system, alone.bills[0].system) == ("automq-two-pools", "automq-s3-wal")
    assert (both.usage.wal_puts_per_s, both.usage.wal_disk_bytes) == (1, 10**9)
    assert any("1 of the 2 brokers" in note and "25 % of the ingest" in note for note in both.notes)


@pytest.mark.parametrize(("level", "follower", "crossing"), [(1, None, 1000), (2, 1, 1000), (2, 2, 0)])
def test_replicated_topics_pay_for_copies_if_the_follower_is_or_will_be_in_another_zone(
    level, follower, crossing, capsys
):
    def prepare(world):
        world.start(2, rack="zone0")
        world.do(FEATURE_LEVELS.command({"durability.version": level}))
        world.topic("payments", replication_factor=3)
        world.topic("logs", replication_factor=3, configs={"automq.durability": "zonal"})
        if follower:
            chosen = {"follower_id": follower, "follower_epoch": world.epochs[follower], "has_waited": True}
            world.do(SetFollower(node_id=0, broker_epoch=world.epochs[0], number=1, **chosen))

    async def scenario():
        brokers = Broker(), Broker(), Broker()
        await brokers[0].carry(100, ("orders", "payments", "logs"))
        return await report(*brokers, prepare=prepare)

    cost = run_virtual(scenario())
    assert tuple(cost.usage.copies.model_dump().values()) == (level == 2, 1000, crossing)
    assert {each.topic: each.cross_zone_copy_bytes_per_s for each in cost.topics} == {
        "orders": 0,
        "payments": crossing,
        "logs": 0,
    }
    show_cost(cost, as_json=False, explain=False)
    assert ("copies after the upgrade, by topic" in capsys.readouterr().out) == (level == 1)


def test_rates_are_those_of_the_last_hour():
    async def scenario():
        broker = Broker()
        await broker.carry(7200)
        usage = (await report(broker)).usage
        assert (usage.bytes_in_per_s, usage.bytes_out_per_s, usage.puts_per_s) == pytest.approx((1000, 2000, 1))
        await asyncio.sleep(1800)
        assert (await report(broker)).topics[0].bytes_in_per_s == pytest.approx(500, rel=0.02)

    run_virtual(scenario())


def test_a_partition_that_closes_and_opens_within_a_minute_counts_once():
    async def scenario():
        broker = Broker()
        await broker.carry(80)
        broker.closed(broker.by_stream.pop("orders"))
        await broker.carry(20)
        assert (await report(broker)).usage.bytes_in_per_s == pytest.approx(1000)

    run_virtual(scenario())


def test_load_that_moved_to_a_new_broker_counts_once():
    async def scenario():
        old = Broker()
        await old.carry(3000)
        new = Broker()
        await new.carry(600)
        usage = (await report(old, new)).usage
        assert (usage.bytes_in_per_s, usage.zones) == (pytest.approx(1000, rel=0.1), 2)

    run_virtual(scenario())


def test_topics_that_are_too_many_to_name_are_in_the_sums():
    async def scenario():
        broker = Broker()
        await broker.carry(130, [f"t{number}" for number in range(2 * TOPICS_MAX)])
        assert (await report(broker)).usage.bytes_in_per_s == pytest.approx(2000 * TOPICS_MAX)

    run_virtual(scenario())


def test_a_frozen_broker_is_named_and_its_machine_is_paid():
    async def scenario():
        cost = await report(Broker(), None)
        assert (cost.usage.silent_brokers, cost.bills[0].brokers) == ((1,), 2)
        assert cost.notes[0].startswith("No response from broker 1")

    run_virtual(scenario())


def test_bytes_between_zones_are_summed_over_brokers_and_minutes():
    async def scenario():
        first, second, without_rack = Broker("zone0"), Broker("zone1"), Broker()
        for _ in range(10):
            for broker in (first, second):
                broker.receive(10_000, "zone0")
                broker.receive(20_000, "zone2")
                broker.receive(40_000, "zone2", is_relayed=True)
                broker.receive(80_000, None)
            await without_rack.carry(10)
        traffic = (await report(first, second, without_rack)).usage.zone_traffic
        expected = {"same_zone": 1000, "cross_zone": 5000, "relayed": 8000, "unknown_zone": 17_000}
        assert traffic.produced.model_dump() == pytest.approx(expected)
        assert [(each.topic, round(each.bytes_in_per_s)) for each in traffic.topics] == [("orders", 5000)]
        clients = [(each.zone, round(each.bytes_per_s)) for each in traffic.clients]
        assert clients == [(None, 16_000), ("zone2", 4000), ("zone0", 1000)]
        assert (await report(without_rack)).usage.zone_traffic is None

    run_virtual(scenario())


@pytest.mark.parametrize(
    ("software", "setting"),
    [
        ("apache-kafka-java 4.3.0", "batch.size"),
        ("confluent-kafka-python 2.12.0-rdkafka-2.12.0", "enable.idempotence"),
        ("kafka-python 3.0.0", "batch_size"),
        ("kgo 1.22.5", "ProducerLinger"),
        ("", "linger.ms"),
    ],
)
def test_a_limited_client_is_named_with_its_setting_and_pays_only_while_it_goes_direct(software, setting):
    async def scenario():
        broker = Broker("zone0")
        for limited in ({}, {(Direction.PRODUCE, "app", "User:ann", "10.0.0.1"): software}, {}):
            broker.zones.use_limited(limited)
            broker.receive(30_000, "zone1", is_relayed=True)
            broker.receive(30_000, "zone1", "other", is_relayed=True)
            await asyncio.sleep(10)
        cost = await report(broker, Broker("zone1"))
        produced, (client,) = cost.usage.zone_traffic.produced, cost.zone_clients
        assert (produced.cross_zone, produced.relayed, client.bytes_per_s) == pytest.approx((1000, 5000, 1000))
        assert (client.client_id, client.is_limited) == ("app", True)
        assert setting in client.advice

    run_virtual(scenario())


def test_a_versioned_relay_bucket_is_reported():
    async def scenario():
        broker = Broker("zone0")
        broker.receive(10**9, "zone1", is_relayed=True)
        await asyncio.sleep(10)
        assert not any("versioned" in note for note in (await report(broker)).notes)
        broker.zones.is_relay_bucket_versioned = True
        assert any("versioned" in note and "automq.relay.bucket" in note for note in (await report(broker)).notes)

    run_virtual(scenario())


def test_short_lived_client_ids_neither_fill_the_memory_nor_hide_a_large_client():
    async def scenario():
        broker = Broker("zone0")
        for number in range(30 * ROWS_MAX):
            broker.receive(10, "zone1", "large")
            broker.receive(100, "zone1", f"once-{number}", f"t{number}")
        assert max(len(broker.zones.period().addresses), len(broker.zones.period().topics)) <= 5 * ROWS_MAX
        await asyncio.sleep(100)
        samples = list(broker.meter.samples())
        totals = {each.labels: each.value for each in samples if each.metric is metrics.ZONE_BYTES}
        assert totals["produce", "cross_zone"] == 30 * ROWS_MAX * 110
        assert len(samples) == len(totals) + 2 * SERIES_MAX
        assert (metrics.CROSS_ZONE_CLIENT_RATE, pytest.approx(600), ("produce", "large", "zone1")) in samples
        await asyncio.sleep(100)
        assert [each.value for each in broker.meter.samples()] == list(totals.values())

    run_virtual(scenario())
