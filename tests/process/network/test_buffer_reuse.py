"""Concurrent producers lose no record to a reused buffer, even if the broker overwrites each buffer that it releases."""

import re
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random

import pytest
from automq_broker.kernel.mappings import CAN_REUSE
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from fakes.processes import overwriting_broker
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import free_ports
from fakes.security.certificates import Authority

MIB = 1 << 20
PARTITIONS = 4
PRODUCERS = (
    {},
    {},
    {"enable.idempotence": True},
    {"enable.idempotence": True, "batch.num.messages": 1},
    {"batch.num.messages": 1},
    {"batch.num.messages": 1, "compression.type": "lz4"},
)
"""librdkafka's defaults give requests near 1 MB. With one record per batch, each request has the size of its record."""


class OverwritingBroker(BrokerProcess):
    def command(self):
        return [sys.executable, "-P", overwriting_broker.__file__, *super().command()[3:]]


@pytest.fixture(scope="module")
def listeners(tmp_path_factory):
    """Yield the client settings of each listener. The caches are small, so that WAL buffers are reused too."""
    directory: Path = tmp_path_factory.mktemp("broker")
    authority, broker, (tls_port,) = Authority(directory, "ca"), OverwritingBroker(directory), free_ports(1)
    broker.settings |= {
        "listeners": f"PLAINTEXT://127.0.0.1:{broker.port},SSL://localhost:{tls_port}",
        "ssl.keystore.location": str(authority.issue("broker")),
        "s3.wal.capacity": str(64 * MIB),
        "s3.wal.cache.size": str(8 * MIB),
        "automq.upload.memory.size": str(8 * MIB),
    }
    broker.start()
    tls = {"security.protocol": "ssl", "ssl.ca.location": str(authority.file)}
    yield {
        "plain": {"bootstrap.servers": broker.bootstrap},
        "tls": {"bootstrap.servers": f"localhost:{tls_port}", **tls},
    }
    broker.stop()
    kinds = set(re.findall(r"(\w+)=\d+", broker.process.log().rpartition("overwritten:")[2]))
    assert kinds == ({"shared", "request", "wal"} if CAN_REUSE else {"shared"}), "the test mode had no effect"


def produce(settings, topic, seed):
    """Send records of 1 KB to 1 MB, and return the acknowledged ones by partition and offset."""
    rng, acknowledged, errors = Random(seed), {}, []

    def delivered(error, record):
        if error:
            errors.append(error)
        acknowledged[record.partition(), record.offset()] = record.key(), record.value()

    producer = Producer(settings)
    for number in range(80):
        value = rng.randbytes(int(1000 * 990 ** rng.random()))
        producer.produce(topic, value, f"{seed}-{number}", partition=rng.randrange(PARTITIONS), on_delivery=delivered)
    assert producer.flush(120) == 0
    assert (errors, len(acknowledged)) == ([], 80)
    return acknowledged


def consume(settings, topic):
    """Return all records by partition and offset."""
    options = {"group.id": topic, "enable.partition.eof": True, "enable.auto.commit": False, "check.crcs": True}
    consumer, read, ended = Consumer(settings | options), {}, set()
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
    while len(ended) < PARTITIONS:
        record = consumer.poll(60)
        assert record is not None
        if record.error():
            assert record.error().name() == "_PARTITION_EOF"
            ended.add(record.partition())
        else:
            read[record.partition(), record.offset()] = record.key(), record.value()
    consumer.close()
    return read


@pytest.mark.parametrize("listener", ["plain", "tls"])
def test_each_acknowledged_offset_holds_the_record_that_was_sent(listeners, listener):
    client = listeners[listener]
    admin = AdminClient(client)
    admin.create_topics([NewTopic(listener, PARTITIONS)])[listener].result(60)
    with ThreadPoolExecutor(len(PRODUCERS)) as threads:
        runs = [threads.submit(produce, client | own, listener, seed) for seed, own in enumerate(PRODUCERS)]
    acknowledged = {place: record for run in runs for place, record in run.result().items()}
    read = consume(client, listener)
    assert len(read) == len(acknowledged) == 80 * len(PRODUCERS)
    assert [place for place, record in acknowledged.items() if read.get(place) != record] == []
