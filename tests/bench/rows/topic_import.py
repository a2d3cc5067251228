"""Benchmarks `automq topic import` with S3's latency: its rate, its memory, and the acks of another producer."""

import json
import os
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any
from unittest.mock import patch

from automq_broker.commands.common.points import take_point
from automq_broker.contract import admin
from automq_broker.contract.admin.points import DEFAULT_KEEP_MS
from bench import programs
from bench.cluster import Cluster, cluster_of
from bench.delayed_s3 import ENVIRONMENT, delayed_s3
from bench.lanes import Bench, wait_zeroed
from bench.outcome import Demand, Row, middle, spread
from confluent_kafka import Producer
from fakes.processes.child_process import ServerFailed, rss_peak_bytes_of, wait_until

_RECORDS, _RECORD_BYTES, _PARTITIONS = 100_000, 10_000, 1000
_TOPIC, _OTHER_TOPIC = "orders", "other"
_PATIENCE_S = 60


def topic_import(bench: Bench) -> list[Row]:
    """Three brokers have a point with 1 GB in 1 000 partitions. Each round imports it under another name.

    The rate counts the whole command. The other producer is timed until the new partitions are open.
    """
    rates, peaks, acks = [], [], []
    with (
        patch.dict(os.environ, ENVIRONMENT),
        delayed_s3(bench.new_directory()) as uri_of,
        cluster_of(bench, bucket=uri_of("cluster")) as cluster,
        ThreadPoolExecutor(1) as threads,
    ):
        cluster.make_topic(_TOPIC, [1 + index % 3 for index in range(_PARTITIONS)])
        cluster.make_topic(_OTHER_TOPIC, [1, 2, 3])
        programs.run(
            "rdkafka_load", "produce", cluster.bootstrap, _TOPIC, messages=bench.messages(_RECORDS),
            size=_RECORD_BYTES, partitions=_PARTITIONS, acks="all", linger_ms=100, batch_size=262144,
        )  # fmt: skip
        take_point(cluster.api(cluster.controller() or 1), DEFAULT_KEEP_MS)
        for broker in cluster.brokers:
            wait_zeroed(broker)
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 3, "linger.ms": 0})
        for partition in range(3):
            _ack_ms(producer, partition)
        for number in range(bench.rounds):
            longest = threads.submit(_longest_ack_ms, producer, stop := threading.Event())
            try:
                result, seconds, peak = _run(cluster, uri_of("cluster"), f"imported-{number}")
                wait_until(lambda: _is_open(cluster), _PATIENCE_S, "all partitions are open", every_s=0.2)
            finally:
                stop.set()
            rates.append(result["bytes"] / 1e6 / seconds)
            peaks.append(peak / (1 << 20))
            acks.append(longest.result())
    return [
        Row(figure=figure, unit=unit, ours=value, value=value, demand=demand, notes=[spread(samples)])
        for figure, unit, samples, value, demand in (
            ("topic import: rate", "MB/s", rates, middle(rates), Demand(must=100, aim=300)),
            ("topic import: peak RSS", "MiB", peaks, max(peaks), Demand(must=512, is_least=False)),
            ("topic import: longest ack meanwhile", "ms", acks, max(acks), Demand(must=250, aim=50, is_least=False)),
        )
    ]


def _is_open(cluster: Cluster) -> bool:
    found = cluster.api(1).send_request(admin.CLUSTER, admin.Cluster)
    return found.partitions_open == found.partitions


def _run(cluster: Cluster, bucket: str, name: str) -> tuple[dict[str, Any], float, int]:
    """Run one import. Return its result, its duration and its peak resident memory."""
    command = [sys.executable, "-m", "automq_broker", "topic", "import", _TOPIC, "--as", name, "--json"]
    command += [f"--admin=http://127.0.0.1:{each.admin_port}" for each in cluster.brokers]
    command += [f"--bucket={bucket}", f"--token-file={cluster.directory / 'token'}"]
    peak, began = 0, time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        while process.poll() is None:
            with suppress(OSError, ServerFailed):  # it has just ended
                peak = rss_peak_bytes_of(process.pid)
            time.sleep(0.05)
        output, _ = process.communicate()
    assert process.returncode == 0, f"automq topic import ended with {process.returncode}"
    return json.loads(output), time.monotonic() - began, peak


def _longest_ack_ms(producer: Producer, stop: threading.Event) -> float:
    """Send one record at a time, to each broker in turn."""
    times_ms: list[float] = []
    while not stop.wait(0.005):
        times_ms.append(_ack_ms(producer, len(times_ms) % 3))
    return max(times_ms)


def _ack_ms(producer: Producer, partition: int) -> float:
    errors: list[object] = []
    began = time.monotonic()
    producer.produce(_OTHER_TOPIC, b"x", partition=partition, on_delivery=lambda error, _: errors.append(error))
    while not errors:
        producer.poll(_PATIENCE_S)
    assert errors == [None], errors
    return 1000 * (time.monotonic() - began)
