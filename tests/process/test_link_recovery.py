"""Links between two brokers, by `automq link` as users type it: a migration, and disaster recovery in both directions."""

import asyncio
from contextlib import closing

import pytest
from automq_broker import cli
from automq_broker.adapters.source import KafkaSources
from clients.confluent import create_topic, read_partition
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import wait_until

_SMALL = {
    "s3.wal.capacity": "134217728",
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
}


class Site:
    """A single broker without an admin token, and the clients of the topic `orders`."""

    def __init__(self, broker, capsys):
        self.broker = broker
        self.url, self.data = f"http://127.0.0.1:{broker.admin_port}", str(broker.directory / "data")
        self._capsys = capsys

    def link(self, *words, code=0):
        """Run `automq link`, and return what it printed."""
        ended = cli.run(["link", *words, "--admin", self.url, "--data", self.data])
        output = "".join(self._capsys.readouterr())
        assert code in (None, ended), output
        return output

    def topic(self, *words):
        """Run `automq topic`, and return its exit status."""
        return cli.run(["topic", *words, "--bootstrap-server", self.broker.bootstrap])

    def as_source(self, ask):
        """Return what a link's client learns from this broker."""

        async def main():
            with closing(KafkaSources(None).open(self.broker.bootstrap)) as client:
                return await ask(client)

        return asyncio.run(main())

    def undeletable_starts(self):
        return self.as_source(lambda client: client.undeletable_starts({"orders"}))

    def take_over_from(self, other):
        source = ("--source-admin", other.url, "--source-data", other.data)
        return self.link("reverse", "dr", *source, "--bootstrap", self.broker.bootstrap)

    def producer(self, **settings):
        return Producer(
            {"bootstrap.servers": self.broker.bootstrap, "enable.idempotence": True, "log_level": 0, **settings}
        )

    def write(self, *values, timeout_ms=20_000):
        """Return whether all values were acknowledged."""
        producer, errors = self.producer(**{"message.timeout.ms": timeout_ms}), []
        for value in values:
            producer.produce("orders", value, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(30) == 0
        return not any(errors)

    def consumer(self):
        settings = {"group.id": "billing", "enable.auto.commit": False, "enable.partition.eof": True, "log_level": 0}
        return Consumer({"bootstrap.servers": self.broker.bootstrap, "fetch.wait.max.ms": 10, **settings})

    def read(self, *, as_group=False):
        """Return the committed records: all of them, or those that the group has not read, which it then commits."""
        consumer, values = self.consumer(), []
        if as_group:
            consumer.subscribe(["orders"])
        else:
            consumer.assign([TopicPartition("orders", 0, 0)])
        while (message := consumer.poll(30)).error() is None:
            values.append(message.value())
        assert message.error().code() == KafkaError._PARTITION_EOF
        if as_group:
            consumer.commit(asynchronous=False)
        consumer.close()
        return values

    def commit(self, offset):
        consumer = self.consumer()
        consumer.commit(offsets=[TopicPartition("orders", 0, offset)], asynchronous=False)
        consumer.close()

    def committed(self):
        kafka = AdminClient({"bootstrap.servers": self.broker.bootstrap, "log_level": 0})
        found = kafka.list_consumer_group_offsets([ConsumerGroupTopicPartitions("billing")])["billing"].result(30)
        return found.topic_partitions[0].offset

    def waits_for(self, values):
        wait_until(lambda: self.read() == values, 30, f"the copy has {values}", every_s=0.2)


@pytest.fixture(scope="module")
def brokers(tmp_path_factory):
    both = [BrokerProcess(tmp_path_factory.mktemp(name), settings=_SMALL) for name in ("east", "west")]
    try:
        for each in both:
            each.spawn()
        for each in both:
            each.process.wait_ready(each.is_ready, 60)
        yield both
    finally:
        for each in both:
            each.kill()


@pytest.fixture
def sites(brokers, capsys):
    return [Site(each, capsys) for each in brokers]


def test_a_migration_from_a_start_time_keeps_all_keys_of_a_compacted_topic(sites):
    east, west = sites
    producer = east.producer()
    for topic, policy in (("events", "delete"), ("schemas", "compact")):
        create_topic(east.broker.bootstrap, topic, config={"cleanup.policy": policy, "retention.ms": "-1"})
        for key, timestamp in ((b"old", 1000), (b"new", 2 * 86_400_000)):
            producer.produce(topic, b"value", key, timestamp=timestamp)
    assert producer.flush(30) == 0

    settings = ("old", "--source", east.broker.bootstrap, "--topics", "events|schemas", "--from", "1970-01-02T00:00Z")
    checked = west.link("check", *settings)
    assert "leaves out 1 offset of events" in checked
    assert "copied whole, whatever the start time: schemas" in checked
    west.link("create", *settings)
    wait_until(lambda: west.link("status", "old").count("100%") == 2, 30, "both topics are copied", every_s=0.2)
    assert "1 offset before the link's start time" in west.link("verify", "old")
    west.link("pause", "old")
    assert "schemas: it is paused" in west.link("verify", "old", code=1)
    west.link("resume", "old")
    west.link("promote", "old", "--all", "--producers-stopped")
    west.link("delete", "old")
    for topic, keys in (("events", [b"new"]), ("schemas", [b"old", b"new"])):
        assert [each.key() for each in read_partition(west.broker.bootstrap, topic, 0)] == keys


@pytest.mark.thorough
@pytest.mark.timeout(240)
def test_two_clusters_swap_roles_fail_over_and_swap_back(sites):
    east, west = sites
    kafka = AdminClient({"bootstrap.servers": east.broker.bootstrap, "log_level": 0})
    kafka.create_topics([NewTopic("orders", 1, 1)])["orders"].result(30)
    assert east.write(b"1", b"2")
    east.commit(1)

    settings = ("dr", "--source", east.broker.bootstrap, "--topics", "orders.*")
    assert "Would copy 1 topic with 1 partition" in west.link("check", *settings)
    assert west.broker.post("/v1/apply-links") == 403
    assert "Link dr copies orders" in west.link("create", *settings)
    assert "add --replace" in west.link("create", *settings, "--rate", "1MB", code=1)
    west.waits_for([b"1", b"2"])
    assert "following" in west.link("status", "dr")
    assert "Equal at both sides" in west.link("verify", "dr")
    assert 'automq_link_topics{link="dr",state="following"} 1' in west.broker.metrics()
    assert not west.write(b"refused", timeout_ms=500)

    # A planned swap loses nothing, and the group continues where it was.
    assert east.write(b"3")
    west.take_over_from(east)
    assert "There are no links" in west.link("list")
    assert not east.write(b"refused", timeout_ms=500)
    assert west.write(b"4")
    assert west.read(as_group=True) == [b"2", b"3", b"4"]
    east.waits_for([b"1", b"2", b"3", b"4"])
    wait_until(lambda: east.committed() == 4, 30, "the group's offset is copied", every_s=0.5)

    # The new primary dies with an open transaction that was copied, and with a record that was not.
    transactional = west.producer(**{"transactional.id": "payments", "transaction.timeout.ms": 600_000})
    transactional.init_transactions(30)
    transactional.begin_transaction()
    transactional.produce("orders", b"never committed")
    assert transactional.flush(30) == 0
    wait_until(lambda: "aborts 1 open" in east.link("failover", "dr", "--all", code=1), 30, "it is copied", every_s=0.2)
    east.link("pause", "dr")
    transactional.abort_transaction(30)
    assert west.write(b"lost")
    west.broker.kill()
    assert "add --accept-loss" in east.link("failover", "dr", "--all", code=1)
    assert not east.write(b"refused", timeout_ms=500)
    said = east.link("failover", "dr", "--all", "--accept-loss")
    assert "Failed over orders" in said
    assert said.count("after-gap") == 1
    assert east.write(b"5", b"6")
    assert east.read(as_group=True) == [b"5", b"6"]
    survivors = [b"1", b"2", b"3", b"4", b"5", b"6"]

    # It comes back with its own tail, which stays readable until the user gives it up.
    west.broker.start()
    east.take_over_from(west)
    wait_until(lambda: "Diverged" in west.link("status", "dr", code=None), 30, "the tail is noticed", every_s=0.2)
    assert west.read() == [b"1", b"2", b"3", b"4", b"lost"]
    west.link("recopy", "dr", "orders", "--yes")
    wait_until(lambda: "100%" in west.link("status", "dr", code=None), 30, "the topic is copied again", every_s=0.2)
    west.waits_for(survivors)

    west.take_over_from(east)
    assert west.write(b"7")
    assert west.read(as_group=True) == [b"7"]
    east.waits_for([*survivors, b"7"])
    assert "Equal at both sides" in east.link("verify", "dr")

    # The promotion has taken over the failover's gap. Many topics are asked for in one request.
    gaps = east.as_source(lambda client: client.offset_gaps({"orders", "unknown"}))
    assert list(gaps) == [("orders", 0)]
    assert west.as_source(lambda client: client.offset_gaps({"orders", *"abcdefghij"})) == gaps

    # Only the primary can undelete, and the standby follows.
    assert west.topic("delete-records", "orders", "--all", "--yes") == 0
    for site in (west, east):
        wait_until(
            lambda site=site: site.undeletable_starts() == {("orders", 0): 0}, 30, "they are hidden", every_s=0.2
        )
    assert (east.topic("undelete", "orders"), west.topic("undelete", "orders")) == (1, 0)
    wait_until(lambda: not east.undeletable_starts(), 30, "they are visible", every_s=0.2)
    east.waits_for([*survivors, b"7"])
