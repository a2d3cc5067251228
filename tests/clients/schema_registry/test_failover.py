"""Three brokers serve one registry, also while the broker that leads `_schemas` is killed or stopped."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest
from clients.confluent import create_topic, read_partition
from clients.schema_registry.rest_support import Rest, enable_registry, record
from clients.schema_registry.serdes import FORMATS, Job, PythonSerdes, node_serdes
from clients.takeover_support import TOKEN, adopt, grant
from commands.world import automq
from confluent_kafka import Producer
from confluent_kafka import admin as kafka
from fakes.processes.brokers import cluster_processes
from fakes.processes.child_process import wait_until


class Cluster:
    """`brokers` and `rests` start with the leader of `_schemas`."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        (directory / "token").write_text(TOKEN)
        settings = {
            "automq.admin.token.file": str(directory / "token"),
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "allow.everyone.if.no.acl.found": "true",
        }
        self.brokers = cluster_processes(directory, 3, settings=settings)
        self.rests: list[Rest] = [enable_registry(each) for each in self.brokers]
        self.bootstrap = ",".join(each.bootstrap for each in self.brokers)

    def start(self) -> None:
        for broker in self.brokers:
            broker.spawn()
        for broker in self.brokers:
            broker.process.wait_ready(broker.is_ready, 60)
        assert [each.get("/subjects") for each in self.rests] == [[], [], []]
        with ThreadPoolExecutor(3) as pool:  # the first change creates the topic
            list(pool.map(lambda each: each.ok("PUT", "/config", {"compatibility": "BACKWARD"}), self.rests))
        self.admin = kafka.AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 0})
        index = self.admin.list_topics(timeout=30).topics["_schemas"].partitions[0].leader - 1
        for each in (self.brokers, self.rests):
            each.insert(0, each.pop(index))

    def take_over(self) -> None:
        """Recover the WAL of the killed leader, as the operator does."""
        dead, survivor, _ = self.brokers
        code, _, errors = adopt(dead, grant(survivor, int(dead.settings["node.id"])), self._directory / "report.json")
        assert code == 0, errors


@pytest.fixture
def cluster(tmp_path) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path)
    try:
        cluster.start()
        yield cluster
    finally:
        for broker in cluster.brokers:
            broker.kill()
    assert [each.directory for each in cluster.brokers if "Traceback" in each.process.log()] == []


def test_every_broker_serves_the_same_registry_also_while_the_leader_stops(cluster):
    leader, second, third = cluster.rests
    with ThreadPoolExecutor(6) as pool:
        ids = list(pool.map(lambda n: cluster.rests[n % 3].register(f"s{n // 2}", record(f"R{n // 2}")), range(24)))
    assert ids[::2] == ids[1::2]
    assert len(set(ids)) == 12
    assert third.send("GET", f"/schemas/ids/{max(ids) + 1}").error == (404, 40403)
    assert second.register("a%2Fb", record("New")) == max(ids) + 1
    assert third.get(f"/schemas/ids/{max(ids) + 1}/subjects") == ["a/b"], "a 404 is not cached"
    assert second.send("POST", "/subjects/s0/versions", record("R0", required="a")).error == (409, 40901)
    assert second.ok("DELETE", "/subjects/s1") == [1]
    assert leader.send("GET", "/subjects/s1/versions").error == (404, 40401)

    assert third.get(f"/schemas/ids/{ids[4]}")
    topic = (kafka.ResourceType.TOPIC, "s2", kafka.ResourcePatternType.LITERAL)
    rule = kafka.AclBinding(*topic, "User:*", "*", kafka.AclOperation.ALL, kafka.AclPermissionType.DENY)
    cluster.admin.create_acls([rule])[rule].result(30)
    wait_until(lambda: third.send("GET", f"/schemas/ids/{ids[4]}").status == 403, 10, "the ACL applies to the cache")
    assert third.send("DELETE", "/subjects/s2").error == (403, 40301)

    with ThreadPoolExecutor(1) as pool:
        stopping, later = pool.submit(cluster.brokers[0].stop), []
        while not stopping.done():
            later.append(second.register(f"later{len(later)}", record(f"Later{len(later)}")))
        stopping.result()
    assert later == sorted(set(later))
    assert [third.get(f"/subjects/later{n}/versions/1")["id"] for n in range(len(later))] == later


@pytest.mark.slow
def test_the_follower_of_a_dead_leader_saves_the_schemas(cluster):
    leader, second, _ = cluster.rests
    registered = leader.register("Saved", record("Saved"))
    cluster.brokers[0].kill()
    wait_until(lambda: second.send("GET", f"/schemas/ids/{registered}").status == 200, 60, "the schema is served")
    assert second.register("New", record("New")) > registered


@pytest.mark.slow
def test_without_a_leader_cached_schemas_are_served_and_all_else_gets_503(cluster):
    leader, second, third = cluster.rests
    without_copy = ["--set", "automq.durability=zonal", "--wait", "30", "--bootstrap-server", cluster.bootstrap]
    assert automq("topic", "configs", "_schemas", *without_copy).code == 0
    cached, uncached = (leader.register(name, record(name)) for name in ("Cached", "Uncached"))
    schema = second.get(f"/schemas/ids/{cached}")
    cluster.brokers[0].kill()
    requests = [
        ("GET", f"/schemas/ids/{uncached}"),
        ("GET", "/schemas/ids/999"),
        ("GET", "/subjects"),
        ("GET", "/subjects/missing/versions/latest"),
        ("POST", "/subjects/Cached", record("Cached")),
        ("POST", "/subjects/New/versions", record("New")),
        ("DELETE", "/subjects/Cached"),
    ]
    with ThreadPoolExecutor(len(requests)) as pool:
        assert {each.error for each in pool.map(lambda each: second.send(*each), requests)} == {(503, 50301)}
    assert second.get(f"/schemas/ids/{cached}") == schema
    assert second.send("GET", "/associations/resources/-/orders").error == (404, 404)
    cluster.take_over()
    assert third.get("/subjects") == ["Cached", "Uncached"]
    assert second.register("New", record("New")) > uncached


@pytest.mark.clients
@pytest.mark.timeout(600)
def test_confluents_python_and_node_clients_write_and_read_all_formats_through_a_kill(cluster):
    urls = [each.url for each in cluster.rests[1:]]  # a Service also routes only to running brokers
    topics = {name: {each: f"{name}-{each.lower()}" for each in FORMATS} for name in ("python", "node")}
    other = {"python": "node", "node": "python"}
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "log_level": 0})
    written: dict[tuple[str, int], bytes] = {}

    def step(name: str, version: int) -> None:
        """Write a new version in each format, and read the previous one of the other language."""
        writes = [Job(each, topic, version) for each, topic in topics[name].items()]
        earlier = topics[other[name]].items() if version > 1 else ()
        reads = [Job(each, topic, version - 1, written[topic, version - 1]) for each, topic in earlier]
        results = serdes[name].run(writes + reads)
        assert results[len(writes) :] == [each.value for each in reads]
        for job, data in zip(writes, results, strict=False):
            written[job.topic, version] = data
            producer.produce(job.topic, data)
        assert producer.flush(60) == 0

    for by_format in topics.values():
        for topic in by_format.values():
            create_topic(cluster.bootstrap, topic)
    with node_serdes(urls) as node, ThreadPoolExecutor(2) as pool:
        serdes = {"python": PythonSerdes(urls), "node": node}
        for version in (1, 2, 3):
            if version == 2:
                cluster.brokers[0].kill()
            steps = [pool.submit(step, name, version) for name in serdes]
            if version == 2:
                assert not wait(steps, timeout=3).done, "the clients wait for the next leader"
                cluster.take_over()
            for each in steps:
                each.result()

        stored = [
            Job(each, topic, version, message.value())
            for by_format in topics.values()
            for each, topic in by_format.items()
            for version, message in enumerate(read_partition(cluster.brokers[1].bootstrap, topic, 0), 1)
        ]
        assert len(stored) == len({job.data[:5] for job in stored}) == 18
        for client in serdes.values():
            assert client.run(stored) == [job.value for job in stored]
