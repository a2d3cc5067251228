"""A cluster of one size for the row `interfaces`, and the means to fill it and to call it."""

import http.client
import json
import random
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from typing import Any

from automq_broker.security.acls import Kind, Operation
from confluent_kafka import Producer
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import free_ports
from large.large_broker import Client, allow, errors, until

from bench.cluster import TOKEN, Cluster, cluster_of
from bench.comparison import bucket_in_memory
from bench.interfaces.meter import EntryFailed
from bench.lanes import Bench
from bench.large_cluster.client import chunks
from bench.large_cluster.setup import credential
from bench.rows.schema_registry import fill_schemas, revision

GROWTH = 8
SMALL = {"topics": 250, "groups": 100, "users": 200, "wide": 50, "records": 20_000, "versions": 250, "few": 25}
"""The small cluster. `wide` counts the partitions of one topic, and `few` what one request changes or a link copies."""
FORMATS = ("AVRO", "PROTOBUF", "JSON")

_SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "s3.wal.upload.threshold": str(1 << 20),
}


class Site:
    """Broker 1 of a filled cluster, whose broker 2 is not started. `values` fills the placeholders of entries."""

    def __init__(self, bench: Bench, stack: ExitStack, factor: float) -> None:
        self.sizes = {name: max(4, round(count * factor)) for name, count in SMALL.items()}
        self._bench, self._stack = bench, stack
        self.cluster, bucket = self.new_cluster(2)
        self.broker, self.second = self.cluster.brokers
        self.directory = self.cluster.directory
        self.kafka = self.connect(self.broker)
        self.last: Any = None
        """The last JSON response."""
        self.values: dict[str, Any] = {
            **self.sizes,
            "directory": self.directory,
            "bucket": bucket,
            "admin": f"http://127.0.0.1:{self.broker.admin_port}",
            "bootstrap": self.broker.bootstrap,
        }

    def new_cluster(self, brokers: int) -> tuple[Cluster, str]:
        """Start the first broker of a cluster. Also return its bucket, which is in memory."""
        bucket, settings = str(self._stack.enter_context(bucket_in_memory())), {**_SETTINGS, **self._bench.settings}
        started = cluster_of(self._bench, brokers, running=1, bucket=bucket, settings=settings)
        return self._stack.enter_context(started), bucket

    def connect(self, broker: BrokerProcess) -> Client:
        """Return a Kafka connection that lasts as long as the site."""
        return self._stack.enter_context(closing(Client(broker.port, set())))

    def names(self, prefix: str, size: str) -> list[str]:
        """Return as many names as a size says."""
        return [f"{prefix}{number}" for number in range(self.sizes[size])]

    def request(self, method: str, path: str, body: object = None, *, is_registry: bool = False) -> Any:
        """Send an HTTP request, and return the response if it is JSON. Raises EntryFailed."""
        port = int(self.broker.settings["automq.schema.registry.port"]) if is_registry else self.broker.admin_port
        headers = {"Content-Type": "application/json"}
        if not is_registry and not path.startswith("/console"):
            headers["Authorization"] = f"Bearer {TOKEN}"
        with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=120)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body, default=str), headers)
            response = connection.getresponse()
            content = response.read()
        if response.status != http.client.OK:
            raise EntryFailed(f"status {response.status}: {content[:600]!r}")
        return json.loads(content) if content.startswith((b"{", b"[")) else None

    def settle(self) -> None:
        """Wait until every partition is open."""
        until(self.cluster.is_settled)

    def fill(self) -> None:
        """Create topics with records, groups that read three topics each, and users with ACLs."""
        topics = self.names("app.events.v", "topics")
        create_topics(self.kafka, topics)
        create_topics(self.kafka, ["wide"], self.sizes["wide"])
        create_topics(self.kafka, ["log"])
        self.settle()
        write(self.broker, ((topics[n], n % 3, line) for n, line in enumerate(lines(len(topics)))))
        write(self.broker, (("wide", n, line) for n, line in enumerate(lines(self.sizes["wide"]))))
        write(self.broker, (("log", n % 3, line) for n, line in enumerate(lines(self.sizes["records"]))))
        for number, group in enumerate(self.names("reader", "groups")):
            commit(self.kafka, group, topics[2 * number : 2 * number + 3])
        commit(self.kafka, "wide-reader", ["wide"], self.sizes["wide"])
        for users in chunks(self.names("user", "users"), 500):
            self.kafka.ok("AlterUserScramCredentials", upsertions=list(map(credential, users)))
            self.kafka.ok("CreateAcls", creations=[allow(each, Kind.TOPIC, each, Operation.READ) for each in users])

    def start_registry(self) -> None:
        """Restart with the registry on. It has a long subject in each format, and many subjects that share one schema."""
        create_topics(self.kafka, ["_schemas"], 1, {"cleanup.policy": "compact"})
        numbers = range(1, self.sizes["versions"] + 1)
        long = [(kind, kind, number, revision(kind, number)) for kind in FORMATS for number in numbers]
        fill_schemas(self.broker.bootstrap, [*long, *(("AVRO", f"s{n}", 1, revision("AVRO", 0)) for n in numbers)])
        self.broker.stop()
        (port,) = free_ports(1)
        self.broker.settings |= {"automq.schema.registry.enable": "true", "automq.schema.registry.port": str(port)}
        self.broker.start()
        self.kafka = self.connect(self.broker)
        self.settle()


@contextmanager
def site_of(bench: Bench, factor: float) -> Iterator[Site]:
    """Start and fill a cluster with this multiple of the small sizes."""
    with ExitStack() as stack:
        site = Site(bench, stack, factor)
        site.fill()
        yield site


def create_topics(client: Client, names: Sequence[str], partitions: int = 3, configs: Mapping[str, str] = {}) -> None:
    """Create topics, without waiting for their partitions to open."""
    shape = {"num_partitions": partitions, "replication_factor": 1}
    given = [{"name": name, "value": value} for name, value in configs.items()]
    for some in chunks(names, 500):
        client.ok(
            "CreateTopics", topics=[{"name": each, "configs": given, **shape} for each in some], timeout_ms=60_000
        )


def delete_topics(client: Client, names: Sequence[str]) -> None:
    """Move topics to the trash."""
    for some in chunks(names, 500):
        client.ok("DeleteTopics", topics=[{"name": each} for each in some], timeout_ms=60_000)


def commit(client: Client, group: str, topics: Sequence[str], partitions: int = 3) -> None:
    """Commit offset 0 in the first partitions of topics. The first call waits for the coordinator."""
    offsets = [{"partition_index": index, "committed_offset": 0} for index in range(partitions)]
    fields = {"group_id": group, "topics": [{"name": each, "partitions": offsets} for each in topics]}

    def is_committed() -> bool:
        is_done = not errors(client.ask("OffsetCommit", 9, **fields))
        if not is_done:
            client.ask("FindCoordinator", coordinator_keys=[group])
        return is_done

    until(is_committed)


def lines(count: int) -> Iterator[str]:
    """Yield lines with a key, a colon and a JSON value of varying size. Each key occurs about four times."""
    rng = random.Random(count)
    for number in range(count):
        value = {"id": number, "price": rng.random(), "note": rng.randbytes(rng.randrange(60)).hex()}
        yield f"k{rng.randrange(count // 4 + 1)}:{json.dumps(value)}"


def write(broker: BrokerProcess, records: Iterable[tuple[str, int, str]]) -> None:
    """Produce each topic, partition and line."""
    producer = Producer({"bootstrap.servers": broker.bootstrap, "queue.buffering.max.messages": 0, "log_level": 3})
    producer.list_topics(timeout=60)
    for topic, partition, line in records:
        key, _, value = line.partition(":")
        producer.produce(topic, value, key, partition)
    assert producer.flush(60) == 0
