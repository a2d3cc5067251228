"""KIP-392: consumers catch up through a broker of their own rack, and read the tail from the leader."""

import re
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
from automq_broker.wire.apis import k45_alter_partition_reassignments as k45
from automq_broker.wire.apis.k01_fetch import FetchPartition, FetchRequest, FetchTopic
from automq_broker.wire.codes import ErrorCode as E
from clients.differential.world import World
from clients.tooling import require_kafka_jars, run
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.brokers import cluster_processes
from fakes.processes.child_process import wait_until
from fakes.processes.kafka_peer import java_command

pytestmark = [pytest.mark.clients, pytest.mark.thorough]

BULK = [f"{number:01000}" for number in range(2000)]
COMMITTED = [*BULK, "tail"]
SETTINGS = {
    "automq.read.replica.min.lag.bytes": "100000",
    "autobalancer.controller.enable": "false",
    "s3.wal.upload.interval.ms": "3600000",
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
}


@pytest.fixture(scope="module")
def brokers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[BrokerProcess]]:
    """The leader in rack "far" and a broker in "near". The bucket ends within a transaction that is aborted in the tail."""
    started = leader, near = cluster_processes(tmp_path_factory.mktemp("racks"), 2, settings=SETTINGS)
    leader.settings |= {"broker.rack": "far", "default.replication.factor": "3"}
    near.settings["broker.rack"] = "near"
    try:
        leader.start()
        producer = Producer(
            {
                "bootstrap.servers": leader.bootstrap,
                "transactional.id": "t",
                "transaction.timeout.ms": 300_000,
                "batch.size": 50_000,
            }
        )
        producer.init_transactions(60)
        for values, end in ((["aborted"], producer.abort_transaction), (BULK, producer.commit_transaction)):
            write(producer, values)
            end(60)
        write(producer, ["open"])
        leader.terminate()  # uploads everything
        leader.start()
        near.start()
        producer.abort_transaction(60)
        write(producer, ["tail"])
        producer.commit_transaction(60)
        yield started
    finally:
        for broker in started:
            broker.stop()


def write(producer: Producer, values: list[str]) -> None:
    producer.begin_transaction()
    for value in values:
        producer.produce("orders", value)
    assert producer.flush(60) == 0


def fetched_bytes(broker: BrokerProcess) -> float:
    return sum(map(float, re.findall(r'automq_response_bytes_total\{api="Fetch"\} (\S+)', broker.metrics())))


def with_librdkafka(bootstrap: str) -> list[str]:
    settings = {"group.id": "g", "client.rack": "near", "enable.partition.eof": True, "enable.auto.commit": False}
    with closing(Consumer({"bootstrap.servers": bootstrap, **settings})) as consumer:
        consumer.assign([TopicPartition("orders", 0, 0)])
        values = []
        while (message := consumer.poll(60)).error() is None:
            values.append(message.value().decode())
        return values


def with_java(bootstrap: str) -> list[str]:
    require_kafka_jars()
    options = (
        f"--bootstrap-server {bootstrap} --topic orders --partition 0 --offset 0 --max-messages {len(COMMITTED)} "
        "--isolation-level read_committed --command-property client.rack=near"
    )
    return re.findall(
        r"(?m)^\w+$", run(java_command("org.apache.kafka.tools.consumer.ConsoleConsumer", *options.split()))
    )


@pytest.mark.parametrize("consume", [with_librdkafka, with_java])
def test_only_the_tail_crosses_racks(brokers: list[BrokerProcess], consume: Any) -> None:
    before = list(map(fetched_bytes, brokers))
    assert consume(brokers[0].bootstrap) == COMMITTED
    far, near = (fetched_bytes(broker) - bytes_before for broker, bytes_before in zip(brokers, before, strict=True))
    assert far < 20_000 < 2_000_000 < near


def test_a_read_replica_counts_its_bytes_for_the_topic_and_the_user(brokers: list[BrokerProcess]) -> None:
    assert with_librdkafka(brokers[0].bootstrap) == COMMITTED
    topic, user = re.findall(
        r'_bytes_total\{direction="fetch",(?:topic="orders"|user="User:ANONYMOUS")\} (\S+)', brokers[1].metrics()
    )
    assert float(topic) == float(user) > 2_000_000


def fetch(world: World, offset: int, rack: str = "near", epoch: int = -1, times: int = 1) -> Any:
    want = FetchPartition(partition=0, fetch_offset=offset, current_leader_epoch=epoch, partition_max_bytes=1)
    request = FetchRequest(rack_id=rack, max_bytes=1, topics=[FetchTopic(topic="orders", partitions=[want] * times)])
    rows = world.aside(request, 12).responses[0].partitions
    return sorted((row.error_code, row.preferred_read_replica, bool(row.records)) for row in rows)


def test_the_leader_serves_consumers_that_are_near_the_end_have_no_replica_or_come_back(
    brokers: list[BrokerProcess],
) -> None:
    leader, served = World(host="127.0.0.1", port=brokers[0].port), [(E.NONE, -1, True)]
    assert fetch(leader, len(BULK)) == fetch(leader, 0, "elsewhere") == fetch(leader, 0, "far") == served
    assert [fetch(leader, 0), fetch(leader, 0)] == [[(E.NONE, 2, False)], served]


def test_a_replica_keeps_limits_and_leaves_every_refusal_to_the_leader(brokers: list[BrokerProcess]) -> None:
    near = World(host="127.0.0.1", port=brokers[1].port)
    assert fetch(near, 0, times=2) == [(E.NONE, -1, False), (E.NONE, -1, True)]
    refused = [(E.NOT_LEADER_OR_FOLLOWER, -1, False)]
    assert fetch(near, 10**6) == fetch(near, -5) == fetch(near, 0, epoch=0) == fetch(near, 0, "") == refused


def test_members_of_a_group_get_the_partitions_of_their_rack(brokers: list[BrokerProcess]) -> None:
    client = {"bootstrap.servers": brokers[0].bootstrap}
    admin = AdminClient(client)
    admin.create_topics([NewTopic("spread", 4, replica_assignment=[[2], [1], [1], [2]])])["spread"].result(30)
    client |= {"group.id": "racks", "group.protocol": "consumer"}
    with (
        closing(Consumer({**client, "client.rack": "far"})) as far,
        closing(Consumer({**client, "client.rack": "near"})) as near,
    ):

        def owned(member: Consumer) -> set[int]:
            member.poll(0.05)
            return {each.partition for each in member.assignment()}

        for member in (far, near):
            member.subscribe(["spread"])
        wait_until(lambda: (owned(far), owned(near)) == ({1, 2}, {0, 3}), 60, "each has its rack's partitions")


def test_a_catch_up_misses_and_repeats_nothing_while_leader_and_replica_change_places(
    brokers: list[BrokerProcess],
) -> None:
    worlds = [World(host="127.0.0.1", port=each.port) for each in brokers]
    small = {"fetch.message.max.bytes": 1000, "queued.min.messages": 1, "fetch.queue.backoff.ms": 10}
    client = {"bootstrap.servers": brokers[0].bootstrap, "group.id": "moved", "auto.offset.reset": "error", **small}
    with closing(Consumer({**client, "client.rack": "near"})) as consumer:

        def read(count: int) -> list[str]:
            return [consumer.poll(60).value().decode() for _ in range(count)]

        consumer.assign([TopicPartition("orders", 0, 0)])
        values = []
        for leader in (2, 1, 2, 1):
            values += read(len(BULK) // 5)
            topic = k45.ReassignableTopic(
                name="orders", partitions=[k45.ReassignablePartition(replicas=[leader, 3 - leader])]
            )
            worlds[0].aside(k45.AlterPartitionReassignmentsRequest(timeout_ms=30_000, topics=[topic]), 0)
            wait_until(lambda at=worlds[leader - 1]: fetch(at, 0, "")[0][0] == E.NONE, 60, "the move is over")
        assert values + read(len(COMMITTED) - len(values)) == COMMITTED
    assert fetch(worlds[0], 0) == [(E.NONE, 2, False)], "the topic has kept its read replica"
