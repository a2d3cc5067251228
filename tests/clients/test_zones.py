"""Real clients on three zones: what the brokers count as crossing, and the settings that keep traffic in its zone."""

import re
from collections import Counter
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from automq_broker.cli import OK
from automq_broker.cli import run as automq
from automq_broker.contract.zones import ZONE_MAP_CONFIG
from automq_broker.metadata.rows import ResourceType
from automq_broker.wire.apis import k44_incremental_alter_configs as k44
from clients.confluent import create_topic
from clients.differential.world import World
from clients.tooling import require, run
from confluent_kafka import Consumer, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import AdminClient
from fakes.processes.brokers import cluster_processes
from fakes.processes.child_process import wait_until

pytestmark = [pytest.mark.clients, pytest.mark.thorough]

SETTINGS = {
    "offsets.topic.num.partitions": "1",
    "share.coordinator.state.topic.num.partitions": "1",
    "group.consumer.min.heartbeat.interval.ms": "200",
    "group.consumer.heartbeat.interval.ms": "200",
    "group.share.min.heartbeat.interval.ms": "200",
    "group.share.heartbeat.interval.ms": "200",
    "autobalancer.controller.enable": "false",
}
BY_EACH_SOURCE = {"a": {"client.rack": "a", "client.id": "automq_az=b"}, "b": {"client.id": "app&automq_az=b"}, "c": {}}
"""Client settings for each zone. The CIDR map puts the loopback address into zone c."""


class Zones:
    """Three brokers in the zones a, b and c."""

    def __init__(self, brokers):
        self.brokers = brokers
        self.config = {"bootstrap.servers": brokers[0].bootstrap}
        self.admin = AdminClient(self.config)

    def set_map(self, text):
        """Change the CIDR map of all brokers, and return the error message or None."""
        configs = [k44.AlterableConfig(name=ZONE_MAP_CONFIG, value=text)]
        resource = k44.AlterConfigsResource(resource_type=ResourceType.BROKER, resource_name="", configs=configs)
        request = k44.IncrementalAlterConfigsRequest(resources=[resource])
        (result,) = World(host="127.0.0.1", port=self.brokers[0].port).aside(request).responses
        return result.error_message if result.error_code else None

    def create(self, topic):
        """Create a topic of six partitions, and return the partitions that each zone leads."""
        create_topic(self.config["bootstrap.servers"], topic, partitions=6)

        def leaders():
            return [
                each.leader for _, each in sorted(self.admin.list_topics(topic, 30).topics[topic].partitions.items())
            ]

        wait_until(lambda: min(leaders(), default=-1) >= 0, 30, "a leader for each partition")
        racks = {node.id: node.rack for node in self.admin.describe_cluster().result(30).nodes}
        return {zone: {index for index, each in enumerate(leaders()) if racks[each] == zone} for zone in "abc"}

    def counted(self):
        """Return the record bytes of all brokers by direction and route."""
        found, pattern = Counter(), r'automq_zone_bytes_total\{direction="(\w+)",route="(\w+)"\} (\S+)'
        for broker in self.brokers:
            found += {
                (direction, route): float(size) for direction, route, size in re.findall(pattern, broker.metrics())
            }
        return found

    def fill(self, topic, client_id):
        """Write 10 kB into each partition."""
        producer = Producer({**self.config, "client.id": client_id})
        for index in range(6):
            producer.produce(topic, bytes(10_000), partition=index)
        assert producer.flush(30) == 0


@pytest.fixture(scope="module")
def zones(tmp_path_factory):
    brokers = cluster_processes(tmp_path_factory.mktemp("zones"), 3, settings=SETTINGS)
    try:
        for broker, zone in zip(brokers, "abc", strict=True):
            broker.settings["broker.rack"] = zone
            broker.start()
        cluster = Zones(brokers)
        assert not cluster.set_map("a@192.0.2.0/24<>c@127.0.0.0/8,::1/128")
        yield cluster
    finally:
        for broker in brokers:
            broker.stop()


def test_two_thirds_cross_for_clients_that_ignore_zones_and_the_command_names_them(zones, capsys):
    zones.create("keyed")
    before = zones.counted()
    zones.fill("keyed", "orders\x1b[2J")
    with closing(Consumer({**zones.config, "group.id": "all", "client.id": "reader", "client.rack": "a"})) as consumer:
        consumer.assign([TopicPartition("keyed", index, 0) for index in range(6)])
        assert len(consumer.consume(6, 30)) == 6
    expected = {
        (direction, route): size
        for direction in ("produce", "fetch")
        for route, size in (("same_zone", 20_000), ("cross_zone", 40_000))
    }
    assert dict(zones.counted() - before) == pytest.approx(expected, rel=0.02)
    assert automq(["cost", "--admin", f"http://127.0.0.1:{zones.brokers[0].admin_port}"]) == OK
    out = capsys.readouterr().out
    assert re.search(r"orders\\x1b\[2J +User:ANONYMOUS +127.0.0.1 +c +produce", out), out
    assert re.search(r"reader +User:ANONYMOUS +127.0.0.1 +a +fetch", out), out
    assert "rack-aware partitioning (KIP-1123)" in out


def test_an_overlapping_map_is_refused(zones):
    assert "10.0.0.0/8 of zone 'a' overlaps 10.1.0.0/16 of zone 'b'" in zones.set_map("a@10.0.0.0/8<>b@10.1.0.0/16")


def wait_for_local_partitions(members, led):
    def is_assigned():
        assert [member.poll(0.02) for member in members.values()] == [None] * 3
        return {zone: {each.partition for each in member.assignment()} for zone, member in members.items()} == led

    wait_until(is_assigned, 60, "each member has the partitions of its zone")


def test_a_classic_group_with_client_rack_gets_the_partitions_of_its_zones(zones):
    led = zones.create("classic")
    with ExitStack() as stack:
        config = {**zones.config, "group.id": "classic"}
        members = {zone: stack.enter_context(closing(Consumer({**config, "client.rack": zone}))) for zone in "abc"}
        for member in members.values():
            member.subscribe(["classic"])
        wait_for_local_partitions(members, led)


@pytest.mark.timeout(400)
def test_nothing_crosses_between_rack_aware_producers_and_a_group_in_every_zone(zones):
    led = zones.create("events")
    config = {**zones.config, "group.id": "local", "group.protocol": "consumer", "auto.offset.reset": "earliest"}
    with ExitStack() as stack:
        members = {zone: stack.enter_context(closing(Consumer(config | own))) for zone, own in BY_EACH_SOURCE.items()}
        for member in members.values():
            member.subscribe(["events"])
        wait_for_local_partitions(members, led)
        before, here = zones.counted(), Path(__file__).parent
        go = ["env", "CGO_ENABLED=0", require("go"), "-C", str(here / "logins"), "run", "-trimpath"]
        program = [str(here / "go" / "rack_producer.go"), zones.config["bootstrap.servers"], "events", "1000", *"abc"]
        written = [line.split() for line in run([*go, *program], timeout_s=300).splitlines()]
        assert [(zone, index) for zone, index in written if int(index) not in led[zone]] == []
        assert [len(member.consume(1000, 30)) for member in members.values()] == [1000] * 3
    assert set(zones.counted() - before) == {("produce", "same_zone"), ("fetch", "same_zone")}


def test_share_consumers_read_the_partitions_of_their_zone(zones):
    led = zones.create("jobs")
    read = {zone: set() for zone in "abc"}
    with ExitStack() as stack:
        config = {**zones.config, "group.id": "workers"}
        members = {
            zone: stack.enter_context(closing(ShareConsumer({**config, "client.id": f"automq_az={zone}"})))
            for zone in read
        }
        for member in members.values():
            member.subscribe(["jobs"])

        def reads_locally():
            zones.fill("jobs", "filler")
            for zone, member in members.items():
                read[zone] = {record.partition() for _ in range(3) for record in member.poll(0.1)}
            return read == led

        wait_until(reads_locally, 60, "each member reads the partitions of its zone")
        before = zones.counted()
        wait_until(reads_locally, 60, "the members go on")
        assert {route for direction, route in zones.counted() - before if direction == "fetch"} == {"same_zone"}
