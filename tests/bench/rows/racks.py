"""Benchmarks of read replicas (KIP-392): cross-rack traffic of a catch-up, and the cost of reading through a replica."""

import re
import time
from contextlib import closing

from automq_broker.contract.durability import TOPIC_CONFIG
from bench import programs
from bench.cluster import Cluster, cluster_of
from bench.lanes import Bench, create_topic, wait_zeroed
from bench.outcome import Demand, Row, middle, spread
from confluent_kafka import Consumer, TopicPartition
from fakes.processes.broker_process import BrokerProcess

_RECORDS, _RECORD_BYTES, _PARTITIONS = 400_000, 1000, 4
_SETTINGS = {"automq.read.replica.min.lag.bytes": str(1 << 20), "s3.block.cache.size": str(64 << 20)}
_TOPIC = "backlog"
_READ_S_MAX = 120


def read_replica(bench: Bench) -> list[Row]:
    """librdkafka reads a backlog from the bucket, in turns from the leader's rack and from another."""
    count = bench.messages(_RECORDS)
    rates: dict[str, list[float]] = {"leader": [], "replica": []}
    crossing = []
    with cluster_of(bench, 2, running=0, settings=_SETTINGS) as cluster:
        leader = _start_with_backlog(cluster, count)
        for rack in [*rates] * bench.rounds:
            before, start = _fetched_bytes(leader), time.monotonic()
            _read(leader.bootstrap, rack, count)
            rates[rack].append(count * _RECORD_BYTES / 1e6 / (time.monotonic() - start))
            if rack == "replica":
                crossing.append(100 * (_fetched_bytes(leader) - before) / (count * _RECORD_BYTES))
    return [
        Row(
            figure="catch-up through a read replica: bytes from the leader", unit="%", ours=max(crossing),
            value=max(crossing), demand=Demand(must=1, is_least=False), samples=rates,
            notes=[f"through the {rack} {middle(each):.0f} MB/s ({spread(each)})" for rack, each in rates.items()],
        )
    ]  # fmt: skip


def _read(bootstrap: str, rack: str, count: int) -> None:
    """Read with confluent-kafka: the load program's librdkafka may send no leader epoch, and then stays with the leader."""
    settings = {"bootstrap.servers": bootstrap, "group.id": "unused", "enable.auto.commit": False, "client.rack": rack}
    deadline = time.monotonic() + _READ_S_MAX
    with closing(Consumer({**settings, "queued.max.messages.kbytes": 262144, "fetch.queue.backoff.ms": 1})) as consumer:
        consumer.assign([TopicPartition(_TOPIC, index, 0) for index in range(_PARTITIONS)])
        while count > 0:
            assert time.monotonic() < deadline, f"{count} records did not come"
            count -= sum(record.error() is None for record in consumer.consume(min(count, 10_000), 1))


def _start_with_backlog(cluster: Cluster, count: int) -> BrokerProcess:
    leader, replica = cluster.brokers
    leader.settings["broker.rack"], replica.settings["broker.rack"] = "leader", "replica"
    leader.start()
    create_topic(leader.bootstrap, _TOPIC, partitions=_PARTITIONS, replicas=2, configs={TOPIC_CONFIG: "zonal"})
    programs.run(
        "rdkafka_load", "produce", leader.bootstrap, _TOPIC, messages=count, size=_RECORD_BYTES, partitions=_PARTITIONS,
        acks="all", linger_ms=5, batch_size=262144,
    )  # fmt: skip
    leader.terminate()  # uploads everything
    for broker in cluster.brokers:
        broker.start()
        wait_zeroed(broker)
    return leader


def _fetched_bytes(broker: BrokerProcess) -> float:
    return sum(map(float, re.findall(r'automq_response_bytes_total\{api="Fetch"\} (\S+)', broker.metrics())))
