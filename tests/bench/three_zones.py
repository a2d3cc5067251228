"""Three brokers in three zones, with a round trip of 1 ms between them and a bucket with the latency of S3.

Each broker advertises a proxy (`loader/zone_distance.c`) as its inter-broker listener. The proxy is a process of its own,
so no broker is charged for its CPU time. Clients and the bucket are reached without it.

The rows `copies`, `three_brokers_copied` and `copy_*` use this cluster:

- Bytes between brokers are the kernel's counters of all their connections, in both directions, divided by the bytes of
  the batches. They include heartbeats and metadata. The target excludes TCP/IP headers, which a row's note adds.
- A frozen follower is stopped for 0.8 s of every 0.9 s, because its leader would replace it after a second.
- Faults are silent: iptables drops the lost broker's packets in a network namespace. No operator runs.
- Failover is timed by running Java clients with `request.timeout.ms=5000` and `socket.connection.setup.timeout.ms=2000`.
  A group works once it has read and committed, in every partition, a record that was sent after the fault.
- Leaders avoid the controller as a follower, so `copy_controller_loss` first freezes another follower.
"""

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from unittest import mock
from urllib.parse import parse_qs, urlsplit

from automq_broker.contract import admin
from fakes.processes.child_process import ChildProcess, free_ports, wait_until
from fakes.processes.zoned_cluster import ZONES

from bench import firewall, programs
from bench.cluster import Cluster, cluster_of
from bench.delayed_s3 import ENVIRONMENT, delayed_s3
from bench.lanes import Bench

NODE_IDS = (1, 2, 3)
_ONE_WAY_US = 500


@dataclass(frozen=True, slots=True, kw_only=True)
class ThreeZones:
    """The running cluster, and the ports of 127.0.0.1 behind it."""

    cluster: Cluster
    bucket_port: int
    inter_broker_ports: Mapping[int, tuple[int, int]]
    """By node id, the port that the other brokers call, and the one to which the proxy forwards."""

    def process(self, node_id: int) -> ChildProcess:
        """A broker's process."""
        process = self.cluster.brokers[node_id - 1].process
        assert process is not None
        return process

    def followers(self) -> dict[int, int | None]:
        """Return the follower of each leader that has chosen one."""
        found = self.cluster.api(1).send_request(admin.CLUSTER, admin.Cluster).durability
        assert found is not None
        return {each.leader: each.follower for each in found.followers}

    def make_copied_topic(self, name: str, leaders: list[int]) -> None:
        """Create a topic with a factor of 3 and one partition for each entry, and wait until they have followers."""
        self.cluster.make_topic(name, leaders, {"min.insync.replicas": "2"}, replicas=len(NODE_IDS))
        wait_until(lambda: all(map(self.followers().get, leaders)), 60, "every leader has a follower", every_s=0.1)


@contextmanager
def zone_distance(bench: Bench, routes: Mapping[int, int]) -> Iterator[None]:
    """Forward the connections to each key's port to its value's, with the round-trip time between zones."""
    command = programs.command("zone_distance", str(_ONE_WAY_US), *(f"{port}:{to}" for port, to in routes.items()))
    proxy = ChildProcess(command, log_path=bench.new_directory() / "proxy.log")
    try:
        proxy.wait_ready(lambda: "ready" in proxy.log(), 30)
        yield
    finally:
        proxy.kill()


@contextmanager
def three_zones(bench: Bench, settings: Mapping[str, str]) -> Iterator[ThreeZones]:
    """Start the cluster, and kill it at the end."""
    given = {**settings, **bench.settings}
    with (
        delayed_s3(bench.new_directory()) as uri_of,
        mock.patch.dict(os.environ, ENVIRONMENT),
        cluster_of(bench, len(ZONES), running=0, bucket=(uri := uri_of("data")), settings=given) as cluster,
    ):
        ports = {}
        for node_id, zone, broker, proxy in zip(NODE_IDS, ZONES, cluster.brokers, free_ports(3), strict=True):
            ports[node_id] = proxy, int(broker.settings["listeners"].rpartition(":")[2])
            broker.settings["advertised.listeners"] = f"PLAINTEXT://{broker.bootstrap},INTERNAL://127.0.0.1:{proxy}"
            broker.settings["broker.rack"] = zone
        with zone_distance(bench, dict(ports.values())):
            for node_id, broker in zip(NODE_IDS, cluster.brokers, strict=True):
                with firewall.own_group(node_id):
                    broker.spawn()
            (endpoint,) = parse_qs(urlsplit(uri).query)["endpoint"]
            zones = ThreeZones(cluster=cluster, bucket_port=int(endpoint.rpartition(":")[2]), inter_broker_ports=ports)
            for node_id, broker in zip(NODE_IDS, cluster.brokers, strict=True):
                zones.process(node_id).wait_ready(broker.is_ready, 120)
            yield zones
