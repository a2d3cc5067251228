"""A survivor with a default pod's caches, all full, takes over a long WAL under load within that pod's memory limit."""

import contextlib
import os
import re
import sys
import threading
import time
import zlib
from collections import Counter

import pytest
from automq_broker.settings import load_settings
from automq_operator.manifests.config import common
from automq_operator.quantity import size_bytes
from bench.cluster import TOKEN, Cluster
from bench.delayed_s3 import ENVIRONMENT, delayed_s3
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from fakes.processes import forked
from fakes.processes.brokers import cluster_processes
from fakes.processes.child_process import ServerFailed, rss_peak_bytes_of, wait_until
from fakes.processes.process_tree import descendants
from unit_operator.manifests_support import cluster as cluster_resource

MIB = 1 << 20
POD = cluster_resource("log_in_bucket")
LIMIT_BYTES = size_bytes(POD.spec.brokers.resources["limits"]["memory"])
CACHES = dict(re.findall(r"^(s3\.\w+\.cache\.size)=(\d+)$", common(POD), re.MULTILINE))
TAIL_BYTES, BLOCK_BYTES = int(CACHES["s3.wal.cache.size"]), int(CACHES["s3.block.cache.size"])
CHILD_BYTES = load_settings().cluster.takeover_memory_size

BACKLOG_BYTES, BACKLOG_BATCHES, BACKLOG_PARTITIONS = 512 * MIB, 20_000, 50
"""The dead broker's WAL has eight times the bytes at which it normally uploads, and this many small batches besides."""
LOAD_BYTES_PER_S = 20 * MIB
DEAD, SURVIVOR, CONTROLLER = 1, 2, 3
REGIONAL = {"automq.durability": "regional"}
"""Other topics would move to the broker with the disk."""

pytestmark = [
    pytest.mark.thorough,
    pytest.mark.skip_in_ci,
    pytest.mark.skipif(sys.platform != "linux", reason="reads /proc"),
]


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    """The controller has a disk, so that it chooses the other broker. The bucket has the latency of S3."""
    for name, value in {**ENVIRONMENT, **forked.NOT_FORKED}.items():
        monkeypatch.setenv(name, value)
    (tmp_path / "token").write_text(TOKEN)
    settings = {"automq.admin.token.file": str(tmp_path / "token"), "autobalancer.controller.enable": "false"}
    with delayed_s3(tmp_path) as uri, contextlib.ExitStack() as stack:
        dead, survivor, controller = brokers = cluster_processes(tmp_path, 3, bucket=uri("data"), settings=settings)
        for broker in (dead, survivor):
            broker.settings |= {**CACHES, "s3.wal.path": "s3", "s3.wal.capacity": str(10 << 30)}
        dead.settings |= {"s3.wal.upload.threshold": str(1 << 30), "s3.wal.upload.interval.ms": "3600000"}
        for name in ("s3.wal.cache.size", "automq.upload.memory.size"):  # otherwise a fast producer starts an upload
            dead.settings[name] = str(4 << 30)
        for broker in (controller, dead, survivor):
            stack.callback(broker.spawn().kill)
            broker.process.wait_ready(broker.is_ready, 120)
        yield Cluster(tmp_path, brokers)


class Writer:
    """A producer that remembers the checksum of each acknowledged record by its partition and offset."""

    def __init__(self, bootstrap, topic, partitions, **configs):
        self.topic, self.partitions = topic, partitions
        self.acked, self.errors = {}, []
        self._sent = 0
        self._producer = Producer({"bootstrap.servers": bootstrap, "log_level": 2, **configs})

    def send(self, count, size):
        padding = os.urandom(size)
        for number in range(self._sent, self._sent + count):
            while len(self._producer) * size > 64 * MIB or len(self._producer) > 2000:
                self._producer.poll(0.01)
            value = b"%d" % number + padding
            self._producer.produce(self.topic, value, partition=number % self.partitions, on_delivery=self._delivered)
        self._sent += count
        self._producer.poll(0)

    def flush(self):
        assert self._producer.flush(240) == 0
        assert self.errors == []

    def _delivered(self, error, message):
        if error is None:
            self.acked[message.partition(), message.offset()] = zlib.crc32(message.value())
        else:
            self.errors.append(error)


def read(bootstrap, writer, count):
    """Return the checksums of the topic's first `count` records, like `Writer.acked`."""
    found, deadline = {}, time.monotonic() + 240
    configs = {"bootstrap.servers": bootstrap, "group.id": "reader", "enable.auto.commit": False, "log_level": 2}
    with contextlib.closing(Consumer(configs | {"fetch.queue.backoff.ms": 10})) as consumer:
        consumer.assign([TopicPartition(writer.topic, each, OFFSET_BEGINNING) for each in range(writer.partitions)])
        while len(found) < count and time.monotonic() < deadline:
            for message in consumer.consume(500, 0.2):
                assert message.error() is None
                found[message.partition(), message.offset()] = zlib.crc32(message.value())
    return found


@contextlib.contextmanager
def steady_load(writer):
    stop = threading.Event()

    def produce():
        while not stop.wait(0.1):
            writer.send(20, LOAD_BYTES_PER_S // 200)

    thread = threading.Thread(target=produce)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    writer.flush()


def metric(broker, name):
    return float(re.search(rf"^{re.escape(name)} (\S+)$", broker.metrics(), re.MULTILINE)[1])


@pytest.mark.timeout(900)
def test_a_survivor_with_full_caches_and_its_child_stay_within_the_default_memory_limit(cluster, capsys):
    dead, survivor, controller = cluster.brokers
    bootstrap = controller.bootstrap
    cluster.make_topic("own", [SURVIVOR] * 4, REGIONAL)
    for topic in ("large", "small"):
        cluster.make_topic(topic, [DEAD] * BACKLOG_PARTITIONS, REGIONAL)

    own = Writer(bootstrap, "own", 4)
    own.send((TAIL_BYTES + BLOCK_BYTES) // 95_000, 100_000)
    own.flush()
    read(bootstrap, own, BLOCK_BYTES // 95_000)
    assert metric(survivor, 'automq_cache_used_bytes{cache="tail"}') > 0.9 * TAIL_BYTES
    assert metric(survivor, 'automq_cache_used_bytes{cache="block"}') > 0.9 * BLOCK_BYTES

    large = Writer(bootstrap, "large", BACKLOG_PARTITIONS)
    small = Writer(bootstrap, "small", BACKLOG_PARTITIONS, **{"batch.num.messages": 1})
    large.send(BACKLOG_BYTES // 100_000, 100_000)
    large.flush()
    small.send(BACKLOG_BATCHES, 100)
    small.flush()

    children = Counter()

    def is_taken_over():
        for pid in descendants(survivor.process.pid):
            with contextlib.suppress(OSError, ServerFailed):  # it has just exited
                children[pid] = rss_peak_bytes_of(pid)
        return "takeover complete" in survivor.process.log()

    with steady_load(own):
        dead.kill()
        killed_at = time.monotonic()
        wait_until(is_taken_over, 400, "the survivor has taken over", every_s=0.1)
        took_s = time.monotonic() - killed_at
    broker_bytes, child_bytes = survivor.process.rss_peak_bytes(), max(children.values())
    with capsys.disabled():
        print(f"\npeak memory: broker {broker_bytes >> 20} MiB, child {child_bytes >> 20} MiB; after {took_s:.0f} s")
    log = survivor.process.log()
    assert "takeover failed" not in log, log[-3000:]
    assert int(re.search(r"takeover complete .*bytes=(\d+)", log)[1]) > BACKLOG_BYTES
    assert child_bytes < CHILD_BYTES
    helpers_bytes = children.total() - child_bytes
    assert broker_bytes + helpers_bytes + CHILD_BYTES < LIMIT_BYTES, "the child could not use its whole budget"
    assert metric(controller, 'automq_takeovers_granted_total{recipient="survivor"}') >= 1
    for writer in (large, small, own):
        assert read(bootstrap, writer, len(writer.acked)) == writer.acked
