"""Tests of usage by topic, by prefix and by user, in the cost report and in metrics."""

import asyncio
from collections import defaultdict
from dataclasses import dataclass

import pytest
from automq_broker.admin.cost import ClusterCost
from automq_broker.admin.cost_metrics import CostMetrics
from automq_broker.admin.topic_prefixes import TopicPrefixes
from automq_broker.admin.usage import Requests, UsageMeter
from automq_broker.admin.usage_counts import SERIES_MAX
from automq_broker.cluster.user_traffic import UserTraffic
from automq_broker.commands.cost.views import show_cost, show_grouping
from automq_broker.contract import metrics
from automq_broker.contract.admin import OTHER_NAME, Grouping
from automq_broker.cost.prices import Prices
from automq_broker.kernel.steps import finish
from automq_broker.metadata.commands import FenceNode
from automq_broker.metadata.copies import SetFollower
from automq_broker.metadata.keyspaces import FEATURE_LEVELS, TOPIC_POLICIES, TopicLimits
from fakes.metadata.meta_port import MetaPort
from fakes.metadata.meta_world import MetaWorld
from fakes.virtual_time import LoopClock, run_virtual


@dataclass(eq=False)
class Partition:
    topic: str
    stream_id: int
    bytes_in: int = 0
    bytes_out: int = 0
    is_copied: bool = False


class Cluster:
    """Broker 0 leads every partition. Broker 1, in another zone, is idle."""

    def __init__(self):
        self.world, self.users = MetaWorld(), UserTraffic()
        for node_id in range(2):
            self.world.start(node_id, rack=f"zone{node_id}")
        self.by_stream, self.by_topic = {}, {}
        self.metadata = MetaPort(self.world)
        self.meter = UsageMeter(
            self, lambda: Requests(0, 0, 0), 10**9, LoopClock(), users=self.users, metadata=self.metadata
        )
        self.task = asyncio.ensure_future(self.meter.run())
        self.cost = ClusterCost(self.metadata, self._ask, Prices)

    def on_closed(self, callback):
        pass

    async def _ask(self, node_id, request):
        response = await self.meter.describe(request)
        return type(response)(window_ms=response.window_ms, wal_disk_bytes=1) if node_id else response

    def lead(self, topic, stream_id=None):
        if topic not in self.by_topic:
            self.by_stream[topic] = Partition(topic, stream_id)
            self.by_topic[topic] = {0: self.by_stream[topic]}
        return self.by_stream[topic]

    def store(self, topic, size):
        stream_id = self.world.topic(topic, owners=(0,)).partitions[0].stream_id
        self.world.open(stream_id)
        self.world.append(stream_id, size // 100)
        self.lead(topic, stream_id)

    def produce(self, user, topic, size):
        self.lead(topic).bytes_in += size
        self.users.count_produced(user, topic, size)

    def fetch(self, user, topic, size):
        self.lead(topic).bytes_out += size
        self.users.fetched[user] += size


def table(cost, grouping):
    """Return the bytes in, bytes out and stored bytes by name, after checking that the rows add up to the totals."""
    rows, usage = cost.breakdown[grouping], cost.usage
    for field in ("bytes_in_per_s", "bytes_out_per_s", "stored_bytes"):
        assert sum(getattr(row, field) for row in rows) == pytest.approx(getattr(usage, field))
    assert sum(row.per_month for row in rows) == pytest.approx(cost.bills[0].per_month)
    return {row.name: (round(row.bytes_in_per_s), round(row.bytes_out_per_s), row.stored_bytes) for row in rows}


@pytest.mark.parametrize(
    ("topic", "prefix"),
    [
        ("shop.orders.v1", "shop."),
        ("shop.eu.orders", "shop.eu."),
        ("payments-eu.cards", "pay"),
        ("logs-app_1", "logs-"),
        ("clicks", "clicks"),
        ("__consumer_offsets", "_"),
    ],
)
def test_a_prefix_is_the_longest_of_a_policy_or_ends_at_the_first_separator(topic, prefix):
    world = MetaWorld()
    world.do(TOPIC_POLICIES.command({(each, ""): TopicLimits() for each in ("", "pay", "shop.", "shop.eu.", "__c")}))
    assert TopicPrefixes(world.state).of(topic) == prefix


def test_prefixes_and_users_include_ten_thousand_small_topics():
    async def scenario():
        cluster = Cluster()
        for number in range(10_000):
            cluster.produce(f"User:u{number % 2}", f"team{number % 4}.t{number}", 100)
        await asyncio.sleep(100)
        return await cluster.cost.report()

    cost = run_virtual(scenario())
    rest = {OTHER_NAME: (0, 0, 0)}
    assert table(cost, Grouping.PREFIX) == {f"team{number}.": (2500, 0, 0) for number in range(4)} | rest
    assert table(cost, Grouping.USER) == {"User:u0": (5000, 0, 0), "User:u1": (5000, 0, 0)} | rest
    assert table(cost, Grouping.TOPIC) == {OTHER_NAME: (10_000, 0, 0)}


def test_storage_is_divided_among_a_topics_producers_and_exported_by_one_broker(capsys):
    async def scenario():
        cluster = Cluster()
        cluster.store("shop.orders", 8000)
        cluster.store("shop.archive", 500)
        cluster.produce("User:ann", "shop.orders", 3000)
        cluster.produce("User:bob", "shop.orders", 1000)
        cluster.fetch("User:eve", "shop.orders", 4000)
        exporters = [CostMetrics(node_id, cluster.metadata, cluster.cost) for node_id in range(2)]
        await asyncio.sleep(90)
        assert [each.samples() for each in exporters] == [[], []]
        await asyncio.sleep(10)
        return await cluster.cost.report(), [each.samples() for each in exporters]

    cost, (samples, of_other_broker) = run_virtual(scenario())
    users = {"User:ann": (30, 0, 6000), "User:bob": (10, 0, 2000), "User:eve": (0, 40, 0), OTHER_NAME: (0, 0, 500)}
    assert table(cost, Grouping.USER) == users
    assert table(cost, Grouping.PREFIX)["shop."] == (40, 40, 8500)
    assert cost.breakdown[Grouping.TOPIC][0].per_month == pytest.approx(cost.topics[0].per_month["automq"])
    assert (metrics.USER_STORED, 6000, ("User:ann",)) in samples
    assert sum(each.value for each in samples if each.metric is metrics.PREFIX_COST) == pytest.approx(
        cost.bills[0].per_month
    )
    assert of_other_broker == []
    show_grouping(cost, Grouping.USER)
    notice, *lines = capsys.readouterr().out.splitlines()
    assert "from a short sample" in notice
    assert [line.split()[0] for line in lines[4:-1]] == [row.name for row in cost.breakdown[Grouping.USER]]


def test_copies_between_zones_are_paid_by_the_prefix_and_the_user_that_cause_them():
    async def scenario():
        cluster = Cluster()
        world = cluster.world
        world.do(FEATURE_LEVELS.command({"durability.version": 2}))
        chosen = {"follower_id": 1, "follower_epoch": world.epochs[1], "has_waited": True}
        world.do(SetFollower(node_id=0, broker_epoch=world.epochs[0], number=1, **chosen))
        cluster.lead("bank.payments").is_copied = True
        cluster.produce("User:bank", "bank.payments", 10**8)
        cluster.produce("User:logs", "logs.app", 10**8)
        await asyncio.sleep(100)
        return await cluster.cost.report()

    cost = run_virtual(scenario())
    for grouping in (Grouping.PREFIX, Grouping.USER):
        bank, logs, other = cost.breakdown[grouping]
        assert "bank" in bank.name
        assert (bank.per_month - logs.per_month, other.per_month) == pytest.approx((52.56, 0))


def test_counters_are_bounded_never_decrease_and_admit_a_busy_newcomer():
    async def scenario():
        cluster, before = Cluster(), {}
        await asyncio.sleep(30)
        for minute in range(4):
            sent = {f"n{number}": 10 for number in range(3 * SERIES_MAX)} | ({"busy": 1000} if minute else {})
            for name, size in sent.items():
                cluster.produce(name, name, size)
            now = {each[::2]: each.value for each in finish(cluster.meter.named_samples())}
            increases = defaultdict(list)
            for series, value in now.items():
                increases[series[0]].append(value - before.get(series, 0))
            for each in increases.values():
                assert (len(each), min(each), sum(each)) == (2 * (SERIES_MAX + 1), 0, sum(sent.values()))
            assert len(now.keys() - before.keys()) == [len(now), 0, 6, 0][minute]
            before = now
            await asyncio.sleep(60)
        assert [value for (_, labels), value in before.items() if labels == ("produce", "busy")] == [2000] * 3

    run_virtual(scenario())


def test_a_missing_broker_makes_the_report_incomplete_and_omits_the_cost_metrics(capsys):
    async def scenario():
        cluster = Cluster()
        cluster.produce("User:ann", "orders", 10**9)
        cluster.world.do(FenceNode(node_id=1, broker_epoch=cluster.world.epochs[1]))
        exporter = CostMetrics(0, cluster.metadata, cluster.cost)
        exporter.samples()
        await asyncio.sleep(10)
        assert exporter.samples() == []
        return await cluster.cost.report()

    cost = run_virtual(scenario())
    assert (cost.is_complete, cost.usage.silent_brokers, cost.bills[0].brokers) == (False, (1,), 2)
    show_cost(cost, as_json=False, explain=False)
    out = capsys.readouterr().out
    assert out.startswith("Incomplete: no response from broker 1.")
    assert [words for words in ("this /", "/ this", "save another") if words in out] == []
