"""How long `automq topic undelete` takes until every record is readable, and how long another producer waits meanwhile.

Three brokers with S3's latency have a topic with 1 000 partitions and 200 MB. In each round, `retention.ms=1` removes all
its records. The time includes the command's start, and ends when the leaders of all partitions report start offset 0.
"""

import os
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from bench import programs
from bench.cluster import cluster_of
from bench.comparison import figure_row
from bench.delayed_s3 import ENVIRONMENT, delayed_s3
from bench.lanes import Bench, wait_zeroed
from bench.outcome import Demand, Row
from bench.rows.points import OTHER_TOPIC, produce_singly
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec
from fakes.processes.child_process import wait_until

_TOPIC, _PARTITIONS = "orders", 1000
_SETTINGS = {"log.retention.check.interval.ms": "2000", "s3.wal.upload.interval.ms": "2000"}


def undelete(bench: Bench) -> list[Row]:
    """The acks cover the removal too."""
    with (
        delayed_s3(bench.new_directory()) as uri,
        mock.patch.dict(os.environ, ENVIRONMENT),
        cluster_of(bench, bucket=uri("data"), settings=_SETTINGS) as cluster,
    ):
        cluster.make_topic(_TOPIC, [1 + index % 3 for index in range(_PARTITIONS)])
        cluster.make_topic(OTHER_TOPIC, [1, 2, 3])
        messages = max(_PARTITIONS, bench.messages(200_000))
        programs.run(
            "rdkafka_load", "produce", cluster.bootstrap, _TOPIC, messages=messages, size=1000, partitions=_PARTITIONS
        )
        for broker in cluster.brokers:
            wait_zeroed(broker)
            wait_until(lambda each=broker: not each.status()["wal"]["waiting_for_upload_bytes"], 60, "the upload")
        rounds = {"ours": [_round(cluster.bootstrap) for _ in range(bench.rounds)]}
    return [
        figure_row("undelete in 1 000 partitions", "s", rounds, "seconds", Demand(must=10, aim=2, is_least=False)),
        figure_row(
            "longest ack of another producer meanwhile", "ms", rounds, "ack", Demand(must=250, aim=50, is_least=False)
        ),
    ]


def _round(bootstrap: str) -> dict[str, float]:
    admin = AdminClient({"bootstrap.servers": bootstrap})
    earliest = {TopicPartition(_TOPIC, index): OffsetSpec.earliest() for index in range(_PARTITIONS)}

    def topic(*arguments: str) -> None:
        command = [sys.executable, "-m", "automq_broker", "topic", *arguments, "--bootstrap-server", bootstrap]
        subprocess.run(command, check=True, capture_output=True)

    def starts() -> list[int]:
        return [each.result(30).offset for each in admin.list_offsets(earliest).values()]

    started, stop = threading.Barrier(2), threading.Event()
    with ThreadPoolExecutor(1) as threads:
        acks = threads.submit(produce_singly, bootstrap, started, stop)
        try:
            started.wait()
            topic("configs", _TOPIC, "--set", "retention.ms=1")
            wait_until(lambda: all(starts()), 60, "the removal", every_s=1)
            began = time.monotonic()
            topic("undelete", _TOPIC)
            wait_until(lambda: not any(starts()), 60, "the undeletion", every_s=0.1)
            seconds = time.monotonic() - began
        finally:
            stop.set()
    topic("configs", _TOPIC, "--delete", "retention.ms")
    topic("release", _TOPIC, "--yes")
    return {"seconds": seconds, "ack": 1000 * max(each.ended - each.began for each in acks.result())}
