"""A topic changes its durability under transactional load, and then survives the loss of the zone with the disk."""

import shutil
import threading
import time

import pytest
from automq_broker.contract import admin
from automq_broker.contract.durability import TOPIC_CONFIG, WAL_SETTING
from clients.confluent import create_topic
from confluent_kafka import OFFSET_BEGINNING, Consumer, ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from fakes.processes.child_process import wait_until
from fakes.processes.zoned_cluster import ZonedCluster

TOPIC, GROUP, PARTITIONS = "payments", "accounting", 4


class Transactions(threading.Thread):
    """Writes each number to every partition and as a group's offset, in one transaction. Every fifth is aborted."""

    def __init__(self, bootstrap: str) -> None:
        super().__init__(daemon=True)
        self.committed: list[int] = []
        self.is_ending = False
        self._producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "payer", "log_level": 2})
        self._consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": GROUP, "log_level": 2})

    def run(self) -> None:
        producer, group, number = self._producer, self._consumer.consumer_group_metadata(), 0
        producer.init_transactions(60)
        while not self.is_ending:
            number += 1
            producer.begin_transaction()
            for partition in range(PARTITIONS):
                producer.produce(TOPIC, str(number), partition=partition)
            producer.send_offsets_to_transaction([TopicPartition(TOPIC, 0, number)], group, 60)
            if number % 5:
                producer.commit_transaction(60)
                self.committed.append(number)
            else:
                producer.flush(60)
                producer.abort_transaction(60)
        self._consumer.close()

    def wait_for_more(self) -> None:
        wanted = len(self.committed) + 5
        wait_until(lambda: len(self.committed) >= wanted or not self.is_alive(), 90, "transactions commit")
        assert self.is_alive()


def read_committed(bootstrap: str, count: int) -> list[list[int]]:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "reader", "enable.auto.commit": False})
    consumer.assign([TopicPartition(TOPIC, each, OFFSET_BEGINNING) for each in range(PARTITIONS)])
    found: list[list[int]] = [[] for _ in range(PARTITIONS)]
    deadline = time.monotonic() + 60
    while min(map(len, found)) < count and time.monotonic() < deadline:
        if (message := consumer.poll(0.5)) is not None and message.error() is None:
            found[message.partition()].append(int(message.value()))
    consumer.close()
    return found


@pytest.mark.thorough
@pytest.mark.timeout(400)
def test_a_topic_changes_durability_both_ways_and_then_survives_a_destroyed_zone(tmp_path):
    cluster = ZonedCluster(tmp_path, has_relays=False)
    disk, *regional = cluster.brokers
    for broker in regional:
        broker.settings["s3.wal.path"] = "s3"
    survivors = ",".join(broker.bootstrap for broker in regional)

    def topic() -> admin.Topic:
        return next(
            each for each in cluster.api(2).send_request(admin.TOPICS, admin.Topics).topics if each.name == TOPIC
        )

    def leaders() -> set[int | None]:
        rows = cluster.api(2).send_request(admin.PARTITIONS, admin.Partitions).partitions
        return {each.owner for each in rows if each.topic == TOPIC}

    def change(value: str, brokers: set[int]) -> None:
        request = admin.TopicsRequest(change=(admin.TopicChange(topic_id=topic().topic_id, set={TOPIC_CONFIG: value}),))
        assert cluster.api(2).send_request(admin.APPLY_TOPICS, admin.TopicsChanged, request).refused == {}
        copies = 2 if value == "regional" else 1
        done = admin.TopicDurability(wanted=value, effective=value, partitions_pending=0, copies=copies)
        wait_until(lambda: topic().durability == done and leaders() == brokers, 30, f"the topic is {value}")
        load.wait_for_more()

    with cluster.running():
        create_topic(survivors, TOPIC, partitions=PARTITIONS)
        load = Transactions(survivors)
        load.start()
        try:
            load.wait_for_more()
            assert leaders() == {1}
            change("regional", {2, 3})
            change("zonal", {1})
            change("regional", {2, 3})
            assert cluster.api(2).send_request(admin.CLUSTER, admin.Cluster).durability.only_zonal == ()
            disk.kill()
            shutil.rmtree(disk.directory / "data")
            load.wait_for_more()
        finally:
            load.is_ending = True
            load.join(90)
        assert read_committed(survivors, len(load.committed)) == [load.committed] * PARTITIONS
        kafka = AdminClient({"bootstrap.servers": survivors, "log_level": 2})
        offsets = kafka.list_consumer_group_offsets([ConsumerGroupTopicPartitions(GROUP)], require_stable=True)
        assert [each.offset for each in offsets[GROUP].result(60).topic_partitions] == load.committed[-1:]


@pytest.mark.thorough
def test_disks_that_are_declared_regional_lead_regional_topics(tmp_path):
    cluster = ZonedCluster(tmp_path, has_relays=False)
    for broker in cluster.brokers[1:]:
        broker.settings[WAL_SETTING] = "regional"
    with cluster.running():
        brokers = cluster.api(2).send_request(admin.BROKERS, admin.Brokers).brokers
        assert [(each.wal_kind, each.durability) for each in brokers] == [
            ("disk", "zonal"),
            *[("disk", "regional")] * 2,
        ]
        client = AdminClient({"bootstrap.servers": cluster.bootstrap})
        client.create_topics([NewTopic(TOPIC, PARTITIONS, config={TOPIC_CONFIG: "regional"})])[TOPIC].result(30)

        def leaders() -> set[int | None]:
            return {each.owner for each in cluster.api(2).send_request(admin.PARTITIONS, admin.Partitions).partitions}

        wait_until(lambda: leaders() == {2, 3}, 30, "the regional brokers lead all partitions")
