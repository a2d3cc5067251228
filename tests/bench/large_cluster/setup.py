"""Three brokers with thousands of topics, groups and ACLs, and the measurement of the probe's acks during a scenario."""

import asyncio
import hashlib
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

from automq_broker.security.acls import Kind, Operation, Pattern
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import free_ports
from fakes.security.certificates import Authority
from large.large_broker import allow

from bench.cluster import cluster_of
from bench.lanes import Bench
from bench.large_cluster.client import Client, chunks
from bench.large_cluster.connection import PASSWORD, USER, connect, request
from bench.large_cluster.probe import TOPIC, Probe, percentile
from bench.outcome import Demand, Row

LONGEST_ACK = Demand(must=250, aim=50, is_least=False)
_AFTERMATH_S = 0.3
"""A measurement continues this long, because a broker frees memory and applies changes after its response."""
_SALT, _ITERATIONS = bytes(16), 4096
_SALTED = hashlib.pbkdf2_hmac("sha256", PASSWORD.encode(), _SALT, _ITERATIONS)
_SETTINGS = {
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,SASL:SASL_PLAINTEXT,TLS:SASL_SSL",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256",
    "ssl.keystore.type": "PEM",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "autobalancer.controller.enable": "true",
    "autobalancer.controller.exclude.topics": TOPIC,
    "group.initial.rebalance.delay.ms": "3000",
    "s3.wal.upload.interval.ms": "10000",
}


def scaled(bench: Bench, count: int) -> int:
    """Return a number of topics, groups or clients at the run's scale."""
    return max(4, round(count * bench.scale))


def credential(user: str) -> dict[str, Any]:
    """Return the fields that give a user a SCRAM-SHA-256 credential."""
    return {"name": user, "mechanism": 1, "iterations": _ITERATIONS, "salt": _SALT, "salted_password": _SALTED}


def printed(row: Row) -> Row:
    """Print a row to standard error at once, and return it."""
    value = "" if row.value is None else f"{row.value:.4g} {row.value_unit or row.unit}, "
    print(f"#   {row.figure}: {value}{'; '.join([row.verdict(), *row.notes])}", file=sys.stderr, flush=True)
    return row


@dataclass(kw_only=True)
class LargeCluster:
    """The running cluster, its clients, and the rows that its scenarios have produced."""

    bench: Bench
    brokers: list[BrokerProcess]
    client: Client
    probe: Probe
    authority: Authority
    tls_port: int
    rows: list[Row] = field(default_factory=list)
    sasl_ports: list[int]
    members_expired: int = 0
    records_refused: int = 0
    brokers_killed: int = 0

    async def probe_only(self, count: int) -> None:
        """Replace the probe with one for the first `count` brokers."""
        self.probe.process.kill()
        self.members_expired += self.probe.count("expired")
        self.records_refused += self.probe.count("refused")
        self.probe = Probe(self.bench.new_directory(), self.sasl_ports[:count])
        await self.probe.acks_ms(0, 0)

    def report(self, figure: str, value: float, unit: str, demand: Demand | None, *notes: str) -> None:
        """Add a row."""
        self.rows.append(printed(Row(figure=figure, unit=unit, ours=value, value=value, demand=demand, notes=[*notes])))

    def cpu_seconds(self) -> float:
        """Return the CPU time of all running brokers so far."""
        return sum(broker.process.cpu_seconds() for broker in self.brokers if broker.process.is_running)

    @asynccontextmanager
    async def measuring(self, title: str) -> AsyncIterator[list[str]]:
        """Add a row with the probe's longest ack during the block, which may add notes to the yielded list."""
        notes: list[str] = []
        began, cpu_s = time.monotonic(), self.cpu_seconds()
        yield notes
        ended, cpu_s = time.monotonic(), self.cpu_seconds() - cpu_s
        await asyncio.sleep(_AFTERMATH_S)
        acks = await self.probe.acks_ms(began, ended + _AFTERMATH_S)
        self.client.check()
        notes.append(f"took {ended - began:.2f} s and {cpu_s:.2f} s of the brokers' CPU")
        notes.append(f"ack p50 {percentile(acks, 0.5):.1f} ms, p99 {percentile(acks, 0.99):.1f} ms")
        self.report(f"longest ack: {title}", acks[-1], "ms", LONGEST_ACK, "; ".join(notes))


@asynccontextmanager
async def large_cluster_of(bench: Bench) -> AsyncIterator[LargeCluster]:
    """Start and fill the cluster, and start the probe."""
    with cluster_of(bench, running=0, settings=_SETTINGS) as cluster:
        authority, brokers = Authority(cluster.directory, "ca"), cluster.brokers
        keystore, sasl_ports, tls_ports = authority.issue("localhost"), free_ports(3), free_ports(3)
        for broker, sasl_port, tls_port in zip(brokers, sasl_ports, tls_ports, strict=True):
            broker.settings["listeners"] += f",SASL://127.0.0.1:{sasl_port},TLS://127.0.0.1:{tls_port}"
            broker.settings["ssl.keystore.location"] = str(keystore)
            broker.start()
        cluster.make_topic(TOPIC, [1, 2, 3])
        await _create_user_and_acls(brokers[0].port, scaled(bench, 20_000))
        client = Client(dict(enumerate(sasl_ports, 1)), logs_in=True)
        await client.grow_to(scaled(bench, 10_000))
        await client.create_groups(scaled(bench, 3000))
        large = LargeCluster(
            bench=bench,
            brokers=brokers,
            client=client,
            probe=Probe(cluster.directory, sasl_ports),
            authority=authority,
            tls_port=tls_ports[0],
            sasl_ports=sasl_ports,
        )
        try:
            await large.probe.acks_ms(0, 0)
            yield large
        finally:
            large.probe.process.kill()


async def _create_user_and_acls(port: int, count: int) -> None:
    """Create the user, whose rights to topics come from prefixes, and two ACLs for each of many other principals."""
    acls = [allow(USER, Kind.TOPIC, prefix, pattern=Pattern.PREFIXED) for prefix in ("team", TOPIC)]
    acls.append(allow(USER, Kind.GROUP, "*"))
    acls += [allow(USER, Kind.CLUSTER, "kafka-cluster", each) for each in (Operation.ALTER, Operation.DESCRIBE_CONFIGS)]
    for n in range(count // 2):
        acls.append(allow(f"user{n}", Kind.TOPIC, f"team{n % 40}.orders.events.v{n}", Operation.WRITE))
        acls.append(allow(f"user{n}", Kind.GROUP, f"team{n % 40}.", Operation.READ, Pattern.PREFIXED))
    root = await connect(port)
    await root.ok(request("AlterUserScramCredentials", 0, upsertions=[credential(USER)]))
    for some in chunks(acls, 1000):
        await root.ok(request("CreateAcls", 3, creations=some))
    root.writer.close()
