"""Ordinary applications: Java clients at their defaults send keyed 1 KB records to many partitions, and groups read them.

The latency rows `java_defaults` and `java_many_partitions` give both brokers a disk with a cloud disk's latency.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace

from bench import cloud_disk
from bench.comparison import (
    Figures,
    Rounds,
    both_lanes,
    broker_cpu_seconds,
    by_round,
    figure_row,
    interleave,
    jit_seconds,
    new_broker,
    ratio_row,
    scaled_ms,
    warm_up,
    write_wal_lap,
)
from bench.lanes import Bench, Lane, kafka_peer
from bench.outcome import Demand, Row
from bench.warm_memory import warm_memory
from confluent_kafka import admin as kafka_admin
from fakes.processes.child_process import cpu_seconds_of
from fakes.security.secured import PASSWORD, Secured, secured
from fakes.storage.seaweed import seaweed

_RECORD_BYTES = 1000
_WARM_S = 2.0
WINDOW_S = 7.0
_DRAIN_MS = 1000
_ALL_READ = Demand(must=99)
_ACK_P50 = Demand(must=2.0, aim=1.0, is_least=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class Load:
    """A load, and by the name of a lane the client properties that replace its plaintext address."""

    megabytes_per_s: float
    groups: int
    partitions: int = 100
    producers: int = 4
    logins: Mapping[str, Mapping[str, str]] = field(default_factory=dict)

    @property
    def records_per_s(self) -> int:
        return round(self.megabytes_per_s * 1_000_000 / _RECORD_BYTES)

    def __str__(self) -> str:
        groups = f"{self.groups} groups" if self.groups > 1 else "1 group"
        return f"Java{', secured' if self.logins else ''}, {self.partitions} partitions, {self.megabytes_per_s} MB/s to {groups}"


_THREE_GROUPS = Load(megabytes_per_s=20, groups=3)
_ONE_GROUP = Load(megabytes_per_s=40, groups=1)


def java_defaults(bench: Bench) -> list[Row]:
    """100 partitions: 20 MB/s to three groups, and 40 MB/s to one."""
    with cloud_disk.latency(bench.directory), both_lanes(bench) as lanes:
        note = warm(bench, lanes, _THREE_GROUPS)
        return [row for load in (_THREE_GROUPS, _ONE_GROUP) for row in _rows(load, _rounds(bench, lanes, load), note)]


def java_many_partitions(bench: Bench) -> list[Row]:
    """1000 partitions: 5 MB/s to one group."""
    load = Load(megabytes_per_s=5, groups=1, partitions=1000)
    with cloud_disk.latency(bench.directory), both_lanes(bench) as lanes:
        note = warm(bench, lanes, _THREE_GROUPS)
        return _rows(load, _rounds(bench, lanes, load), note)


def java_secured(bench: Bench) -> list[Row]:
    """20 MB/s to three groups through TLS, SCRAM and ACLs; our broker uploads to SeaweedFS.

    Kafka is a process of its own here, because an authorizer would slow the other rows' Kafka.
    """
    with ExitStack() as stack:
        store = stack.enter_context(seaweed(bench.new_directory()))
        stack.enter_context(store.environment())
        servers = {"ours": stack.enter_context(secured(new_broker(bench, store.uri())))}
        if bench.has_kafka:
            servers["kafka"] = stack.enter_context(secured(kafka_peer(bench.new_directory())))
        lanes = [Lane(name=name, server=each.server) for name, each in servers.items()]
        load = replace(_THREE_GROUPS, logins={name: _login(each) for name, each in servers.items()})
        write_wal_lap(bench, lanes[0])
        note = warm(bench, lanes, load)
        rounds = _rounds(bench, lanes, load)
    return [
        _read_row(load, rounds, note),
        ratio_row(f"{load}: broker CPU / Kafka", "cores", rounds, "broker_cores", Demand(aim=1.0, is_least=False)),
        ratio_row(f"{load}: ack p50 / Kafka", "ms", rounds, "ack_p50"),
    ]


def _login(server: Secured) -> dict[str, str]:
    """Allow the user ann to join groups, and return her client properties."""
    groups = (kafka_admin.ResourceType.GROUP, "*", kafka_admin.ResourcePatternType.LITERAL)
    allowed = (kafka_admin.AclOperation.READ, kafka_admin.AclPermissionType.ALLOW)
    rule = kafka_admin.AclBinding(*groups, "User:ann", "*", *allowed)
    admin = kafka_admin.AdminClient({"bootstrap.servers": server.server.bootstrap, "log_level": 2})
    admin.create_acls([rule])[rule].result(30)
    module = "org.apache.kafka.common.security.scram.ScramLoginModule"
    return {
        "bootstrap.servers": f"localhost:{server.sasl_port}",
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.jaas.config": f'{module} required username="ann" password="{PASSWORD}";',
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": str(server.authority.file),
    }


def warm(bench: Bench, lanes: Sequence[Lane], load: Load) -> str:
    """Warm the clients and Kafka together, once for each kind of listener. Returns a note for the row."""
    clients, kind = bench.java_clients(), "secured" if load.logins else "plaintext"
    if kind not in clients.warm_ups:
        pids = [clients.pid, lanes[-1].process.pid]
        clients.warm_ups[kind] = warm_up(bench, pids, lambda: measure(bench, lanes[-1], load))
    # Our broker sends other responses than Kafka, such as those without a fetch session, and sets up its group coordinator.
    measure(bench, lanes[0], load, window_s=1.0)
    return clients.warm_ups[kind]


def _rounds(bench: Bench, lanes: Sequence[Lane], load: Load) -> Rounds:
    return interleave(bench, lanes, lambda lane: measure(bench, lane, load))


def measure(
    bench: Bench,
    lane: Lane,
    load: Load,
    *,
    window_s: float = WINDOW_S,
    at_window_start: Callable[[], None] = lambda: None,
) -> Figures:
    """Run a load on a new topic, and return its shares, latencies and CPU use."""
    clients = bench.java_clients()
    properties = load.logins.get(lane.name, {"bootstrap.servers": lane.server.bootstrap})
    cpu: list[tuple[float, float, float]] = []

    def at_window_edge() -> None:
        if not cpu:
            at_window_start()
        cpu.append((broker_cpu_seconds(lane), cpu_seconds_of(clients.pid), jit_seconds(clients.pid)))

    with bench.topic(lane, partitions=load.partitions) as topic:
        figures = run_clients(bench, load, topic, properties, window_s=window_s, at_window_edge=at_window_edge)
    cores = ((end - start) / figures["seconds"] for start, end in zip(*cpu, strict=True))
    return {**figures, **dict(zip(("broker_cores", "client_cores", "client_jit_cores"), cores, strict=True))}


def run_clients(
    bench: Bench,
    load: Load,
    topic: str,
    properties: Mapping[str, str],
    *,
    window_s: float,
    at_window_edge: Callable[[], None],
    replicas: int = 1,
    cool_ms: int = 0,
) -> Figures:
    """Run a load on an empty topic, and return what the clients measured. The load continues for `cool_ms` afterwards."""
    warm_ms, window_ms = scaled_ms(bench, _WARM_S), scaled_ms(bench, window_s)
    options = {
        "topic": topic, "partitions": load.partitions, "producers": load.producers, "groups": load.groups,
        "rate": load.records_per_s, "size": _RECORD_BYTES, "warm.ms": warm_ms, "window.ms": window_ms,
        "cool.ms": cool_ms, "drain.ms": _DRAIN_MS,
        **{f"client.{key}": value for key, value in properties.items()},
    }  # fmt: skip
    with warm_memory(int(1.2 * replicas * load.megabytes_per_s * 1000 * (warm_ms + window_ms))):
        result = bench.java_clients().run(options, at_window_edge=at_window_edge)
    offered = load.records_per_s * result["seconds"]
    return {
        "seconds": result["seconds"],
        "acked_bytes": result["acked"] * _RECORD_BYTES,
        "all_acked_bytes": result["all_acked"] * _RECORD_BYTES,
        "acked_percent": 100 * result["acked"] / offered,
        "read_percent": 100 * result["read_by_slowest"] / offered,
        "ack_p50": result["ack_ms"]["p50"],
        "ack_p99": result["ack_ms"]["p99"],
        "delivery_p99": result["delivery_ms"]["p99"],
    }


def _read_row(load: Load, rounds: Rounds, note: str) -> Row:
    """The share is of the offered load, so a broker cannot meet the demand by slowing its producers."""
    acked = f"acknowledged: {by_round(rounds, 'acked_percent')}"
    return figure_row(f"{load}: read by the slowest group", "%", rounds, "read_percent", _ALL_READ, acked, note)


def _rows(load: Load, rounds: Rounds, note: str) -> list[Row]:
    clients = f"cores of the clients: {by_round(rounds, 'client_cores')}"
    return [
        _read_row(load, rounds, note),
        ratio_row(f"{load}: ack p50 / Kafka", "ms", rounds, "ack_p50", _ACK_P50),
        ratio_row(f"{load}: ack p99 / Kafka", "ms", rounds, "ack_p99", Demand(aim=1.0, is_least=False)),
        ratio_row(f"{load}: delivery p99 / Kafka", "ms", rounds, "delivery_p99"),
        ratio_row(f"{load}: broker CPU / Kafka", "cores", rounds, "broker_cores", None, clients),
    ]
