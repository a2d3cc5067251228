"""Three brokers beside three Kafka brokers with three replicas, under the same load of default Java clients.

Kafka's topics have `min.insync.replicas=2`, and its first broker is also the controller. Both clusters have disks with a
cloud disk's latency. Our brokers upload to `delayed_s3` every 5 s instead of every minute, so that each round includes
its share of uploads. A round is too short for object compaction, which the rows of `uploads` measure.

In `three_brokers`, our topic is zonal, and only the group's offset commits are copied. In `three_brokers_copied`, it has a
factor of 3, and the brokers of both clusters are 1 ms apart (`bench.three_zones`).

CPU time and bytes sent are sums over the brokers. The bytes go to clients, to other brokers and to the bucket, and are
relative to the bytes of the produced values. The rate leaves CPU time free on a host with two CPUs.
"""

import itertools
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from unittest import mock
from urllib.parse import parse_qs, urlsplit

from bench import cloud_disk, machine, programs
from bench.cluster import Cluster, cluster_of
from bench.comparison import (
    Figures,
    Rounds,
    broker_cpu_seconds,
    by_round,
    figure_row,
    interleave,
    ratio_row,
    wait_uploaded,
    warm_up,
)
from bench.delayed_s3 import ENVIRONMENT, delayed_s3
from bench.lanes import Bench, Lane, create_topic, delete_topic, kafka_peer, wait_zeroed
from bench.outcome import Demand, Row, middle
from bench.rows.applications import Load, run_clients
from bench.socket_bytes import Socket, sent_bytes
from bench.three_zones import three_zones, zone_distance
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import free_ports
from fakes.processes.zoned_cluster import metric

LOAD = Load(megabytes_per_s=5, groups=1, producers=2)
FIGURES = {
    "ack_p50": "three brokers: ack p50 / Kafka",
    "ack_p99": "three brokers: ack p99 / Kafka",
    "cores": "three brokers: CPU of all brokers / Kafka",
    "sent": "three brokers: bytes sent by all brokers / Kafka",
}
"""The titles of the rows that `bench.chart` draws."""

_WAL_BYTES = 256 << 20
WAL = {"s3.wal.capacity": str(_WAL_BYTES)}
"""The setting that `write_wal_laps` expects."""

_COPIED_LOAD = replace(LOAD, megabytes_per_s=0.4)
"""Each record is a request. At 2 MB/s, Kafka and the proxies between the zones saturate two CPUs, which hides the CPU time that Kafka would use."""

_BROKERS = 3
_WINDOW_S, _COPIED_WINDOW_S = 20.0, 10.0
_SETTINGS = WAL | {"s3.wal.upload.interval.ms": "5000"}
_BUSY_PERCENT_MAX = 85
_topic_numbers = itertools.count()


@dataclass(frozen=True, slots=True, kw_only=True)
class _Cluster:
    brokers: Sequence[Lane]
    replicas: int = 1
    bucket_port: int | None = None

    @property
    def bootstrap(self) -> str:
        return ",".join(broker.server.bootstrap for broker in self.brokers)

    def cpu_seconds(self) -> float:
        return sum(map(broker_cpu_seconds, self.brokers))

    def sent_to_clients_and_brokers(self) -> dict[Socket, int]:
        pids = {broker.process.pid for broker in self.brokers}
        return {
            end: sent for end, sent in sent_bytes().items() if end.pid in pids and end.peer_port != self.bucket_port
        }

    def sent_to_bucket(self) -> float:
        """Wait for all uploads, and return the brokers' counters. The kernel's would omit closed connections."""
        sent = 0.0
        for broker in self.brokers:
            if isinstance(broker.server, BrokerProcess):
                wait_uploaded(broker)
                sent += metric(broker.server.metrics(), "automq_bucket_bytes_total", 'direction="out"')
        return sent


def three_brokers(bench: Bench) -> list[Row]:
    """Latency, CPU time and bytes sent at 5 MB/s from two producers on 100 partitions, with one consumer group."""
    with cloud_disk.latency(bench.directory), ExitStack() as stack:
        clusters = {"ours": stack.enter_context(_our_cluster(bench))}
        if bench.has_kafka:
            clusters["kafka"] = stack.enter_context(_kafka_cluster(bench))
        rounds, note = _compare(bench, clusters, LOAD, _WINDOW_S)
    return [
        _read_row("three brokers", rounds, note),
        ratio_row(FIGURES["ack_p50"], "ms", rounds, "ack_p50", Demand(must=2.0, aim=1.0, is_least=False)),
        ratio_row(FIGURES["ack_p99"], "ms", rounds, "ack_p99", Demand(aim=1.0, is_least=False)),
        ratio_row("three brokers: delivery p99 / Kafka", "ms", rounds, "delivery_p99"),
        ratio_row(FIGURES["cores"], "cores", rounds, "cores", Demand(must=1.0, aim=0.5, is_least=False)),
        # Each cluster sends a byte once to the group. Kafka adds two replicas and we add one upload, which makes 2 / 3.
        ratio_row(FIGURES["sent"], "per byte", rounds, "sent", Demand(must=0.75, aim=0.67, is_least=False)),
    ]


def three_brokers_copied(bench: Bench) -> list[Row]:
    """The same clients at 0.4 MB/s on a topic with a factor of 3, in three zones."""
    with cloud_disk.latency(bench.directory), ExitStack() as stack:
        zones = stack.enter_context(three_zones(bench, _SETTINGS))
        write_wal_laps(bench, zones.cluster)
        lanes = [Lane(name="ours", server=broker) for broker in zones.cluster.brokers]
        clusters = {"ours": _Cluster(brokers=lanes, replicas=_BROKERS, bucket_port=zones.bucket_port)}
        if bench.has_kafka:
            clusters["kafka"] = stack.enter_context(_kafka_cluster(bench, is_in_zones=True))
        rounds, note = _compare(bench, clusters, _COPIED_LOAD, _COPIED_WINDOW_S)
    title, as_good = "three brokers, copied", Demand(aim=1.0, is_least=False)
    cpu = Demand(must=0.8, aim=0.5, is_least=False)
    return [
        _read_row(title, rounds, note),
        ratio_row(f"{title}: ack p50 / Kafka", "ms", rounds, "ack_p50", as_good),
        ratio_row(f"{title}: ack p99 / Kafka", "ms", rounds, "ack_p99", as_good),
        ratio_row(f"{title}: delivery p99 / Kafka", "ms", rounds, "delivery_p99"),
        ratio_row(f"{title}: CPU of all brokers / Kafka", "cores", rounds, "cores", cpu),
        ratio_row(f"{title}: bytes sent by all brokers / Kafka", "per byte", rounds, "sent"),
    ]


def busy_note(rounds: Rounds) -> str:
    """Return a note on the rounds' `busy_percent`, which calls them doubtful if the host was nearly saturated."""
    busy = f"busy share of the host's CPUs in %: {by_round(rounds, 'busy_percent')}"
    medians = (middle([each["busy_percent"] for each in found]) for found in rounds.values())
    return f"doubtful: {busy}" if max(medians) > _BUSY_PERCENT_MAX else busy


def write_wal_laps(bench: Bench, cluster: Cluster) -> None:
    """Write once around each broker's WAL, because the brokers zero-fill them during the first lap."""
    cluster.make_topic("lap", range(1, _BROKERS + 1))
    records = bench.messages(_BROKERS * _WAL_BYTES // 1000)
    programs.run("rdkafka_load", "produce", cluster.bootstrap, "lap", messages=records, size=1000, partitions=_BROKERS)
    delete_topic(cluster.bootstrap, "lap")
    for broker in cluster.brokers:
        wait_zeroed(broker)


def _read_row(title: str, rounds: Rounds, note: str) -> Row:
    figure = f"{title}: read by the group"
    return figure_row(figure, "%", rounds, "read_percent", Demand(must=99), note, busy_note(rounds))


def _compare(bench: Bench, clusters: Mapping[str, _Cluster], load: Load, window_s: float) -> tuple[Rounds, str]:
    """Warm the JVMs up and measure the clusters in turns. Return the rounds, and a note on the warm-up."""
    *_, last = clusters.values()
    jvms = [bench.java_clients().pid, *(broker.process.pid for broker in last.brokers)]
    note = warm_up(bench, jvms, lambda: _measure(bench, last, LOAD), limit_s=150)
    _measure(bench, clusters["ours"], load, window_s=1)
    lanes = [cluster.brokers[0] for cluster in clusters.values()]
    return interleave(bench, lanes, lambda lane: _measure(bench, clusters[lane.name], load, window_s)), note


@contextmanager
def _our_cluster(bench: Bench) -> Iterator[_Cluster]:
    with (
        delayed_s3(bench.new_directory()) as uri_of,
        mock.patch.dict(os.environ, ENVIRONMENT),
        cluster_of(bench, _BROKERS, bucket=(uri := uri_of("data")), settings=_SETTINGS | dict(bench.settings)) as ours,
    ):
        write_wal_laps(bench, ours)
        (endpoint,) = parse_qs(urlsplit(uri).query)["endpoint"]
        lanes = [Lane(name="ours", server=broker) for broker in ours.brokers]
        yield _Cluster(brokers=lanes, bucket_port=urlsplit(endpoint).port)


@contextmanager
def _kafka_cluster(bench: Bench, *, is_in_zones: bool = False) -> Iterator[_Cluster]:
    first = kafka_peer(bench.new_directory())
    peers = [first, *(kafka_peer(bench.new_directory(), joins=first) for _ in range(_BROKERS - 1))]
    with ExitStack() as stack:
        for peer in peers:
            peer.settings |= {"offsets.topic.replication.factor": str(_BROKERS), "min.insync.replicas": "2"}
            if is_in_zones:
                proxy, port = free_ports(2)
                stack.enter_context(zone_distance(bench, {proxy: port}))
                peer.settings["inter.broker.listener.name"] = "INTERNAL"
                peer.settings["listener.security.protocol.map"] += ",INTERNAL:PLAINTEXT"
                peer.settings["listeners"] += f",INTERNAL://127.0.0.1:{port}"
                peer.settings["advertised.listeners"] += f",INTERNAL://127.0.0.1:{proxy}"
            stack.callback(peer.stop)
            peer.start(120)
        yield _Cluster(brokers=[Lane(name="kafka", server=peer) for peer in peers], replicas=_BROKERS)


def _measure(bench: Bench, cluster: _Cluster, load: Load, window_s: float = _WINDOW_S) -> Figures:
    cpu_s: list[float] = []
    sent: list[dict[Socket, int]] = []
    busy, busy_percent = machine.Busy(), 0.0

    def at_window_edge() -> None:
        nonlocal busy, busy_percent
        busy, busy_percent = machine.Busy(), busy.percent()
        cpu_s.append(cluster.cpu_seconds())
        sent.append(cluster.sent_to_clients_and_brokers())

    topic = f"spread-{next(_topic_numbers)}"
    create_topic(cluster.bootstrap, topic, partitions=load.partitions, replicas=cluster.replicas)
    uploaded_before = cluster.sent_to_bucket()
    figures = run_clients(
        bench, load, topic, {"bootstrap.servers": cluster.bootstrap}, window_s=window_s, at_window_edge=at_window_edge,
        replicas=cluster.replicas, cool_ms=1000,
    )  # fmt: skip
    uploaded = cluster.sent_to_bucket() - uploaded_before
    delete_topic(cluster.bootstrap, topic)
    sent_in_window = sum(count - sent[0].get(end, 0) for end, count in sent[1].items())
    return {
        **figures,
        "cores": (cpu_s[1] - cpu_s[0]) / figures["seconds"],
        "sent": sent_in_window / figures["acked_bytes"] + uploaded / figures["all_acked_bytes"],
        "busy_percent": busy_percent,
    }
