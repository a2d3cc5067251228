"""Benchmarks the schema registry with 20 000 versions in 5 000 subjects, and the CPU cost of validating schema ids.

Three brokers have disk WALs and a bucket with S3's latency. The subjects are split evenly between Avro, Protobuf and JSON
Schema, and a schema has about 20 fields. The client uses TLS and a password, under ACLs.

Loading is timed from the request that moves `_schemas` to another broker until that broker answers. So it includes the
handover, but not the detection of a failure. Memory is the growth of the leader's RSS over an idle broker without the
registry. It includes the block cache, which the load fills, and the child process that checks schemas.
"""

import base64
import http.client
import json
import os
import random
import ssl
import time
from bisect import bisect
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median, quantiles
from typing import Any
from unittest.mock import patch

from automq_broker.schema_registry.formats.model import SCHEMA_BYTES_MAX
from automq_broker.schema_registry.store.model import VERSIONS_MAX
from automq_broker.wire.apis import k45_alter_partition_reassignments as k45
from bench.cluster import Cluster, cluster_of
from bench.comparison import (
    Figures,
    by_round,
    figure_row,
    form_of,
    interleave,
    our_lane,
    ratio_row,
    raw_load,
    repeat,
    wait_uploaded,
    worst_row,
)
from bench.delayed_s3 import ENVIRONMENT, delayed_s3
from bench.lanes import Bench, Lane
from bench.outcome import Demand, Row
from bench.rows.batches import PARTITIONS, PROMPT_UPLOADS, load_with_cpu
from bench.rows.cluster import _ask
from bench.ticker import Ticker
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import free_ports, wait_until
from fakes.security.secured import PASSWORD, Secured, secured

_SUBJECTS, _VERSIONS, _FIELDS = 5000, 4, 18
_LOOKUPS, _REGISTRATIONS = 2000, 30
_FORMATS = {"AVRO": "Avro", "PROTOBUF": "Protobuf", "JSON": "JSON Schema"}
_BATCHES_OF_16_KIB = {"1 KB": {"records": 16, "size": 1000}, "100 B": {"records": 138, "size": 100}}
_PROTOCOLS = "PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,SASL_SSL:SASL_SSL,SSL:SSL"
_BLOCK_CACHE = 'automq_cache_used_bytes{cache="block"}'
_HEADERS = {
    "Authorization": "Basic " + base64.b64encode(f"ann:{PASSWORD}".encode()).decode(),
    "Content-Type": "application/vnd.schemaregistry.v1+json",
}
_at_most = partial(Demand, is_least=False)
_Version = tuple[str, str, int, str]
"""The format, the topic, the number and the text of a version."""


def schema_registry(bench: Bench) -> list[Row]:
    """Run all rows of the registry."""
    with _registry(bench, _usual_versions()) as registry:
        usual = repeat(bench, registry.move_and_use)
        large = repeat(bench, registry.check_largest_schemas)
    parts = f"child process: {by_round(usual, 'child_mib')}; block cache: {by_round(usual, 'cache_mib')}"
    rows = [
        figure_row("registry: loading on a new leader", "s", usual, "load_s", _at_most(must=5, aim=1)),
        worst_row("registry: memory of its leader", "MiB", usual, "memory_mib", _at_most(must=100, aim=30), parts),
    ]
    for key, where in (("leader_ms", "at the leader"), ("forwarded_ms", "at another broker")):
        rows.append(figure_row(f"lookup by id {where}, p99", "ms", usual, key, _at_most(must=10, aim=2)))
    for kind, name in _FORMATS.items():
        rows.append(figure_row(f"registration, {name}, p50", "ms", usual, f"{kind}_ms", _at_most(must=100, aim=20)))
    figure = "longest ack while schemas of the maximum size are checked"
    return [
        *rows,
        worst_row(figure, "ms", large, "ack_ms", _at_most(must=250, aim=50)),
        *_at_the_limit(bench),
        *_validation(bench),
    ]


def _at_the_limit(bench: Bench) -> list[Row]:
    """Measure subjects whose versions all have the same fields, which is the worst case for finding an equal one."""

    def measure() -> Figures:
        versions = ((kind, kind, n, revision(kind, n)) for kind in _FORMATS for n in range(1, VERSIONS_MAX))
        with _registry(bench, versions) as registry:
            return registry.fill_and_delete()

    rounds, full = repeat(bench, measure), f"a subject with {VERSIONS_MAX} versions"
    return [
        *(
            figure_row(f"first registration in {full}, {name}", "ms", rounds, kind, _at_most(must=2000, aim=500))
            for kind, name in _FORMATS.items()
        ),
        worst_row(f"longest ack while {full} is deleted", "ms", rounds, "ack_ms", _at_most(must=250, aim=50)),
    ]


def revision(kind: str, number: int) -> str:
    """Return one of many schemas that differ only in a description."""
    text = _schema(kind, "Order", _FIELDS)
    if kind == "PROTOBUF":
        return f'{text}option java_package = "shop.v{number}";'
    return _json(json.loads(text) | {"doc" if kind == "AVRO" else "description": f"revision {number}"})


def _schema(kind: str, name: str, fields: int) -> str:
    """Return a schema that is backward compatible with those of the same name and fewer fields."""
    names = [f"customer_field_{index:06}" for index in range(fields)]
    if kind == "PROTOBUF":  # the library limits a message to a few thousand fields
        lines = [f"  string {each} = {index % 1000 + 1};\n" for index, each in enumerate(names)]
        messages = (f"message {name}Part{at} {{\n{''.join(lines[at : at + 1000])}}}\n" for at in range(0, fields, 1000))
        return 'syntax = "proto3";\npackage shop;\n' + "".join(messages)
    if kind == "JSON":
        properties = {each: {"type": ["null", "string"]} for each in names}
        return _json({"title": name, "type": "object", "properties": properties, "additionalProperties": False})
    listed = [{"name": each, "type": ["null", "string"], "default": None} for each in names]
    return _json({"type": "record", "name": name, "namespace": "shop", "fields": listed})


def _fields_max(kind: str, name: str) -> int:
    """Return the most fields that fit into a schema of the maximum size."""
    return bisect(range(50_000), SCHEMA_BYTES_MAX, key=lambda fields: len(_schema(kind, name, fields))) - 1


def _json(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


def _format_of(subject: int) -> str:
    return list(_FORMATS)[subject % len(_FORMATS)]


def _registration(kind: str, name: str, fields: int) -> tuple[str, bytes]:
    """Return the path and body that register a schema under the subject NAME-value."""
    return f"/subjects/{name}-value/versions", _json(
        {"schemaType": kind, "schema": _schema(kind, name, fields)}
    ).encode()


def _call(connection: http.client.HTTPConnection, path: str, body: bytes | None = None, method: str = "GET") -> bytes:
    connection.request("POST" if body else method, path, body, _HEADERS)
    response = connection.getresponse()
    content = response.read()
    assert response.status == 200, f"{path}: {response.status} {content[:500]!r}"
    return content


def _timed_ms(connection: http.client.HTTPConnection, path: str, body: bytes | None = None) -> float:
    start = time.perf_counter()
    _call(connection, path, body)
    return 1000 * (time.perf_counter() - start)


def _rss_mib(broker: BrokerProcess) -> list[float]:
    """Return the resident memory of a broker's process, followed by that of each child process."""
    assert broker.process is not None
    pids = [str(broker.process.pid)]
    pids += [each for file in Path(f"/proc/{pids[0]}/task").glob("*/children") for each in file.read_text().split()]
    pages = [int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in pids]
    return [each * os.sysconf("SC_PAGE_SIZE") / (1 << 20) for each in pages]


@dataclass(slots=True)
class _Registry:
    """A cluster with a filled registry. `numbers` gives each registration another subject."""

    cluster: Cluster
    servers: list[Secured]
    idle_mib: float
    numbers: Iterator[int]

    def connect(self, node_id: int) -> closing[http.client.HTTPSConnection]:
        server = self.servers[node_id - 1]
        port = int(server.server.settings["automq.schema.registry.port"])
        context = ssl.create_default_context(cafile=server.authority.file)
        return closing(http.client.HTTPSConnection("localhost", port, context=context, timeout=60))

    def leader(self) -> int:
        admin = AdminClient({"bootstrap.servers": self.cluster.bootstrap, "log_level": 3})
        return int(admin.list_topics("_schemas", timeout=30).topics["_schemas"].partitions[0].leader)

    def move_and_use(self) -> Figures:
        """Move the registry to the next broker, then look up ids and register new versions of existing subjects."""
        old = self.leader()
        new = old % len(self.servers) + 1
        broker = self.cluster.brokers[new - 1]
        with self.connect(new) as leader, self.connect(old) as other:
            for each in (leader, other):
                _call(each, "/mode")  # connects and logs in
            partition = k45.ReassignablePartition(partition_index=0, replicas=[new])
            topics = [k45.ReassignableTopic(name="_schemas", partitions=[partition])]
            start = time.monotonic()
            _ask(broker, 45, k45.AlterPartitionReassignmentsRequest(timeout_ms=10_000, topics=topics))
            wait_until(lambda: self.leader() == new, 60, "the move of _schemas")
            assert len(json.loads(_call(leader, "/subjects"))) == _SUBJECTS
            figures = {"load_s": time.monotonic() - start}
            for key, connection in (("leader_ms", leader), ("forwarded_ms", other)):
                ids = random.Random(next(self.numbers)).sample(range(1, _SUBJECTS * _VERSIONS + 1), _LOOKUPS)
                figures[key] = quantiles([_timed_ms(connection, f"/schemas/ids/{each}") for each in ids], n=100)[-1]
            times: dict[str, list[float]] = {f"{kind}_ms": [] for kind in _FORMATS}
            for _ in range(_REGISTRATIONS * len(_FORMATS)):
                laps, subject = divmod(next(self.numbers), _SUBJECTS)
                request = _registration(_format_of(subject), f"Orders{subject}", _FIELDS + _VERSIONS + 1 + laps)
                times[f"{_format_of(subject)}_ms"].append(_timed_ms(other, *request))
        medians = {key: median(each) for key, each in times.items()}
        own, *children = _rss_mib(broker)
        (cache,) = (line for line in broker.metrics().splitlines() if line.startswith(_BLOCK_CACHE))
        parts = {"child_mib": sum(children), "cache_mib": float(cache.split()[-1]) / (1 << 20)}
        return {**figures, **medians, **parts, "memory_mib": own + sum(children) - self.idle_mib}

    def check_largest_schemas(self) -> Figures:
        """Register two versions of the maximum size in each format, while a producer writes to the registry's leader."""
        leader, name = self.leader(), f"Large{next(self.numbers)}"
        requests = []
        for kind in _FORMATS:
            fields = _fields_max(kind, name + kind)
            requests += [_registration(kind, name + kind, each) for each in (fields - 1, fields)]
        with self.connect(leader) as connection:
            ack_ms, times = self._longest_ack_ms(name, lambda: [_timed_ms(connection, *each) for each in requests])
        return {"ack_ms": ack_ms, "longest_registration_ms": max(times)}

    def fill_and_delete(self) -> Figures:
        """Register the last version of each format's subject, and then delete the subjects softly and permanently."""
        with self.connect(self.leader()) as connection:
            _call(connection, "/subjects")  # connects, logs in and waits for the load
            figures = {}
            for kind in _FORMATS:
                body = _json({"schemaType": kind, "schema": revision(kind, VERSIONS_MAX)}).encode()
                figures[kind] = _timed_ms(connection, f"/subjects/{kind}-value/versions", body)
            paths = [f"/subjects/{kind}-value{query}" for kind in _FORMATS for query in ("", "?permanent=true")]
            ack_ms, _ = self._longest_ack_ms(
                "beside", lambda: [_call(connection, each, method="DELETE") for each in paths]
            )
        return figures | {"ack_ms": ack_ms}

    def _longest_ack_ms(self, name: str, work: Callable[[], list[Any]]) -> tuple[float, list[Any]]:
        """Run work while a producer writes to a new topic on the registry's leader. Also return its result."""
        self.cluster.make_topic(name, [self.leader()])
        ticker = Ticker(self.cluster.bootstrap, name, [0])
        try:
            wait_until(lambda: bool(ticker.answers()), 30, "the first ack")
            start = time.monotonic()
            result = work()
        finally:
            answers = ticker.stop()
        assert ticker.errors == []
        return 1000 * max(each.acked - each.sent for each in answers if each.sent >= start), result


@contextmanager
def _registry(bench: Bench, versions: Iterable[_Version]) -> Iterator[_Registry]:
    """Start a cluster, fill `_schemas` as another registry would have, and restart it with the registry on."""
    with ExitStack() as stack:
        stack.enter_context(patch.dict(os.environ, ENVIRONMENT))
        uri_of = stack.enter_context(delayed_s3(bench.new_directory()))
        cluster = stack.enter_context(cluster_of(bench, running=0, bucket=uri_of("cluster")))
        protocols = {"listener.security.protocol.map": _PROTOCOLS}
        servers = [stack.enter_context(secured(broker, protocols)) for broker in cluster.brokers]
        idle_mib = min(sum(_rss_mib(each)) for each in cluster.brokers)
        cluster.make_topic("_schemas", [1], {"cleanup.policy": "compact", "max.message.bytes": str(4 << 20)})
        fill_schemas(cluster.bootstrap, versions)
        for broker, port in zip(cluster.brokers, free_ports(len(servers)), strict=True):
            broker.stop()
            broker.settings |= {**_enabled(port), "automq.schema.registry.listener": "SASL_SSL"}
        for broker, process in [(each, each.spawn()) for each in cluster.brokers]:
            process.wait_ready(broker.is_ready, 60)
        wait_until(cluster.is_settled, 60, "_schemas is open")
        yield _Registry(cluster, servers, idle_mib, count())


def _enabled(port: int) -> dict[str, str]:
    return {"automq.schema.registry.enable": "true", "automq.schema.registry.port": str(port)}


def _usual_versions() -> Iterator[_Version]:
    for index in range(_SUBJECTS * _VERSIONS):
        earlier, subject = divmod(index, _SUBJECTS)
        kind, name = _format_of(subject), f"Orders{subject}"
        yield kind, name, earlier + 1, _schema(kind, name, _FIELDS + earlier + 1)


def fill_schemas(bootstrap: str, versions: Iterable[_Version]) -> None:
    """Write versions to `_schemas`, as another registry would."""
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    ids: dict[str, int] = {}
    for kind, name, number, schema in versions:
        named = {"subject": f"{name}-value", "version": number}
        value = {
            **named,
            "id": ids.setdefault(schema, len(ids) + 1),
            "schemaType": kind,
            "schema": schema,
            "deleted": False,
        }
        producer.produce("_schemas", _json(value), _json({"keytype": "SCHEMA", **named, "magic": 1}))
    assert producer.flush(60) == 0


def _validation(bench: Bench) -> list[Row]:
    """Compare one broker's CPU time, including the upload, for a topic with validation and one without."""
    (port,) = free_ports(1)

    def measure(lane: Lane, records: Mapping[str, int]) -> Figures:
        with (
            bench.topic(lane, partitions=PARTITIONS) as topic,
            closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection,
        ):
            _, body = _registration("AVRO", "Orders", _FIELDS)
            registered = json.loads(_call(connection, f"/subjects/{topic}-value/versions", body))
            load: dict[str, Any] = {**records, "schema_id": registered["id"]}
            raw_load(lane, topic, requests=4, **load)  # the first write to a partition opens it
            wait_uploaded(lane)
            totals, cpu_us = load_with_cpu(lane, topic, requests=160, window_ms=60_000, **load)
        return {"cpu_us": cpu_us * records["records"] / totals["acked"]}

    rows = []
    with our_lane(bench, {**PROMPT_UPLOADS, **_enabled(port)}) as lane:
        lanes = [replace(lane, topic_configs={"automq.schema.validation": "value"}), replace(lane, name="without")]
        notes = "the peer's column is the topic without validation", f"modules: {form_of(lane.server)}"
        for size, records in _BATCHES_OF_16_KIB.items():
            rounds = interleave(bench, lanes, partial(measure, records=records))
            figure = f"broker CPU per 16 KiB batch of {size} records, with validation / without"
            rows.append(ratio_row(figure, "µs", rounds, "cpu_us", _at_most(must=2, aim=1.3), *notes))
    return rows
