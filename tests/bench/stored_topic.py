"""A backlog of keyed records on our broker or on Kafka. Our broker keeps it in a bucket with the latency of S3."""

import math
import os
import random
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from unittest import mock

from confluent_kafka import Producer
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import die_with_parent, wait_until
from fakes.processes.zoned_cluster import metric

from bench import programs
from bench.comparison import on_simulated_s3, progress, raw_load
from bench.lanes import Bench, Lane, create_topic, wait_zeroed

VALUE_BYTES = 1024
_RECORDS = 1_000_000
_RAW_LOAD = {"producers": 4, "batches": 25, "records": 4, "size": VALUE_BYTES}
_FILL_BATCHES_PER_S = 10_000
"""41 MB/s. The rate decides how large the uploaded objects are."""
_TRANSACTION_RECORDS = 4000
POD_CACHES = {"s3.wal.cache.size": str(512 << 20), "s3.block.cache.size": str(256 << 20)}
"""The operator's defaults. The tail cache also limits an upload, and so the size of each partition's ranges."""
COMPACT_OBJECTS_SOON = {
    "s3.stream.set.object.compaction.interval.minutes": "1",
    "s3.stream.set.object.compaction.force.split.minutes": "1",
}
_PATIENCE_S = 600


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredTopic:
    """A topic of one lane."""

    lane: Lane
    name: str
    partitions: int

    def records(self) -> int:
        """The sum of the end offsets. Waits until every partition is open."""
        return int(
            raw_load(self.lane, self.name, partitions=self.partitions, producers=0, window_ms=0)["records_before"]
        )

    def metric(self, name: str, labels: str = "") -> float:
        """The sum of a metric of our broker; 0 for Kafka."""
        server = self.lane.server
        return metric(server.metrics(), name, labels) if isinstance(server, BrokerProcess) else 0.0

    def loop_waits(self) -> dict[str, float]:
        """Our broker's sampled waits of ready requests since its start: milliseconds by cause, and page faults."""
        causes = ("work", "scheduler", "gil")
        waits = {each: 1000 * self.metric("automq_loop_wait_seconds_total", f'cause="{each}"') for each in causes}
        return waits | {"page_faults": self.metric("automq_loop_wait_page_faults_total")}

    def empty_caches(self, settings: Mapping[str, str] | None = None) -> None:
        """Restart our broker, with `settings` until the next restart. Kafka keeps its page cache."""
        if not isinstance(broker := self.lane.server, BrokerProcess):
            return
        assert broker.terminate(120) == 0, "the graceful stop failed"
        with mock.patch.dict(broker.settings, settings or {}):
            broker.start()
        self.records()
        wait_zeroed(broker)

    @contextmanager
    def written_to(self, megabytes_per_s: int) -> Iterator[None]:
        """Producers add records at this rate meanwhile. Raises LoadFailed if they fail."""
        host, _, port = self.lane.server.bootstrap.rpartition(":")
        rate = megabytes_per_s * 1_000_000 // (_RAW_LOAD["records"] * VALUE_BYTES)
        line = programs.command(
            "small_batches", host, port, self.name, partitions=self.partitions, rate=rate,
            window_ms=1000 * _PATIENCE_S, **_RAW_LOAD,
        )  # fmt: skip
        with subprocess.Popen([*die_with_parent(), *line], stdin=subprocess.DEVNULL) as producers:
            try:
                yield
                if producers.poll() is not None:
                    raise programs.LoadFailed(f"the producers exited with {producers.returncode}")
            finally:
                producers.kill()


Fill = Callable[[StoredTopic, int], None]
"""Writes so many records to a topic."""


def fill_plain(topic: StoredTopic, records: int) -> None:
    """Batches of four records, as keyed Java producers send them at this rate."""
    requests = math.ceil(records / (_RAW_LOAD["producers"] * _RAW_LOAD["batches"] * _RAW_LOAD["records"]))
    raw_load(
        topic.lane, topic.name, partitions=topic.partitions, rate=_FILL_BATCHES_PER_S, requests=requests,
        window_ms=1000 * _PATIENCE_S, **_RAW_LOAD,
    )  # fmt: skip


def fill_in_small_uploads(topic: StoredTopic, records: int) -> None:
    """Like `fill_plain`, with a laptop's tail cache. A pod's few ranges per partition would not be worth a merge."""
    topic.empty_caches({"s3.wal.cache.size": str(128 << 20)})
    fill_plain(topic, records)


def fill_transactions(topic: StoredTopic, records: int) -> None:
    """Transactions of 4 MB over all partitions, of which one in fifty is aborted."""
    producer = Producer(
        {"bootstrap.servers": topic.lane.server.bootstrap, "transactional.id": topic.name, "log_level": 3}
    )
    producer.init_transactions(60)
    rng = random.Random(1)
    for number in range(math.ceil(records / _TRANSACTION_RECORDS)):
        producer.begin_transaction()
        _send(producer, topic, rng, _TRANSACTION_RECORDS)
        if number % 50 == 10:
            producer.abort_transaction()
        else:
            producer.commit_transaction()


def _send(producer: Producer, topic: StoredTopic, rng: random.Random, records: int) -> None:
    value = rng.randbytes(VALUE_BYTES)
    for _ in range(records):
        producer.produce(topic.name, value, b"%d" % rng.getrandbits(60))
    assert producer.flush(120) == 0, "records were not acknowledged"


def compact_objects(topic: StoredTopic) -> None:
    """Let object compaction join the ranges of each partition, as it does by default after two hours."""
    topic.empty_caches(COMPACT_OBJECTS_SOON)
    before = topic.metric("automq_metadata_ranges")
    wait_until(
        lambda: topic.metric("automq_metadata_ranges") <= before / 2, _PATIENCE_S, "object compaction", every_s=1
    )


@contextmanager
def on_our_broker(bench: Bench, partitions: int, fill: Fill) -> Iterator[StoredTopic]:
    """A new broker with a default pod's caches, and a bucket with one filled topic."""
    with on_simulated_s3(bench, {**POD_CACHES, **bench.settings}) as lane:
        create_topic(lane.server.bootstrap, "backlog", partitions=partitions)
        yield _filled(bench, StoredTopic(lane=lane, name="backlog", partitions=partitions), fill)


@contextmanager
def on_kafka(bench: Bench, partitions: int, fill: Fill) -> Iterator[StoredTopic]:
    """A filled topic on the run's Kafka."""
    lane = Lane(name="kafka", server=bench.kafka())
    with bench.topic(lane, partitions=partitions) as name:
        yield _filled(bench, StoredTopic(lane=lane, name=name, partitions=partitions), fill)


def _filled(bench: Bench, topic: StoredTopic, fill: Fill) -> StoredTopic:
    started = time.monotonic()
    fill(topic, bench.messages(_RECORDS))
    os.sync()
    progress(f"{topic.lane.name}: {topic.partitions} partitions filled in {time.monotonic() - started:.0f} s")
    return topic
