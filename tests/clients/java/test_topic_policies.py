"""Topic policies and deletion protection on three brokers, against Kafka's tools, librdkafka and Kafka Streams."""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from threading import Barrier

import pytest
from automq_broker import cli
from automq_broker.commands.common.admin_client import connect
from automq_broker.contract.admin import TOPIC_POLICIES
from automq_broker.contract.admin.topic_policies import TopicPolicies
from automq_broker.wire.apis.k19_create_topics import CreatableTopic, CreateTopicsRequest
from automq_broker.wire.apis.k37_create_partitions import CreatePartitionsRequest, CreatePartitionsTopic
from automq_broker.wire.codes import ErrorCode
from clients.confluent import create_topic
from clients.differential.conversation import Conversation
from clients.tooling import require_kafka_jars
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource
from fakes.processes import kafka_peer
from fakes.processes.brokers import cluster_processes
from fakes.processes.child_process import wait_until

pytestmark = [pytest.mark.clients, pytest.mark.thorough]

HOUR = 3_600_000
TOPICS, CONFIGS = "org.apache.kafka.tools.TopicCommand", "org.apache.kafka.tools.ConfigCommand"


@pytest.fixture(scope="module")
def brokers(tmp_path_factory):
    directory = tmp_path_factory.mktemp("cluster")
    (directory / "token").write_text("a-token-of-sixteen-characters")
    settings = {
        "automq.admin.token.file": str(directory / "token"),
        "log.retention.hours": "48",
        "offsets.topic.num.partitions": "3",
        "transaction.state.log.num.partitions": "3",
    }
    started = cluster_processes(directory, 3, settings=settings)
    for broker in started:
        broker.spawn()
    for broker in started:
        broker.process.wait_ready(broker.is_ready, 40)
    yield started
    for broker in started:
        broker.stop()


def limit(brokers, arguments):
    broker = brokers[1]
    access = f"--admin http://127.0.0.1:{broker.admin_port} --token-file {broker.settings['automq.admin.token.file']}"
    assert cli.run(["policy", "set", *arguments.split(), *access.split()]) == cli.OK


def tool(broker, main, arguments):
    """Run one of Kafka's tools, and return its error output, or "" if it has succeeded."""
    require_kafka_jars()
    command = kafka_peer.java_command(main, "--bootstrap-server", broker.bootstrap, *arguments.split())
    ended = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120, check=False)
    return ended.stdout + ended.stderr if ended.returncode else ""


def admin_of(broker):
    return AdminClient({"bootstrap.servers": broker.bootstrap})


def retention_ms(broker, topic):
    client = admin_of(broker)
    wait_until(lambda: topic in client.list_topics(timeout=10).topics, 20, f"the topic {topic}")
    (future,) = client.describe_configs([ConfigResource("topic", topic)]).values()
    return int(future.result()["retention.ms"].value)


def test_kafkas_tools_show_why_they_are_refused(brokers):
    one, two, three = brokers
    limit(brokers, f"shop. --max-partitions 4 --max-retention-ms {HOUR}")
    assert "allows 4 partitions in all" in tool(one, TOPICS, "--create --topic shop.a --partitions 5")
    assert tool(two, TOPICS, "--create --topic shop.a --partitions 4") == ""
    assert "4 are in use" in tool(three, TOPICS, "--alter --topic shop.a --partitions 5")
    alter = "--alter --topic shop.a"
    assert f"retention.ms of at most {HOUR}" in tool(one, CONFIGS, f"{alter} --add-config retention.ms=-1")
    assert f"the cluster's default, {48 * HOUR}" in tool(two, CONFIGS, f"{alter} --delete-config retention.ms")
    assert tool(two, CONFIGS, f"{alter} --add-config automq.deletion.protection=true") == ""
    unprotect = f"{alter} --add-config automq.deletion.protection=false"
    refusal = tool(three, TOPICS, "--delete --topic shop.a")
    assert "automq topic configs shop.a --set automq.deletion.protection=false" in refusal
    client = admin_of(one)
    assert client.delete_topics(["shop.a"])["shop.a"].exception().args[0].code() == KafkaError.TOPIC_DELETION_DISABLED
    assert tool(one, CONFIGS, unprotect) == tool(two, TOPICS, "--delete --topic shop.a") == ""


def test_concurrent_requests_to_all_brokers_fill_the_limit_exactly(brokers):
    limit(brokers, "race. --max-partitions 40")
    for node_id in (1, 2, 3):
        create_topic(brokers[0].bootstrap, name := f"race.grows{node_id}")
        retention_ms(brokers[node_id - 1], name)  # waits until that broker knows the topic
    together = Barrier(3)

    def compete(node_id):
        """Return the number of partitions that one broker has added."""
        topics = [CreatableTopic(name=f"race.{node_id}.{n}", num_partitions=1, replication_factor=1) for n in range(30)]
        grown = CreatePartitionsTopic(name=f"race.grows{node_id}", count=2, assignments=None)
        with closing(Conversation("127.0.0.1", brokers[node_id - 1].port)) as talk:
            together.wait(30)
            talk.send(CreatePartitionsRequest(topics=[grown], timeout_ms=30_000), 3)
            talk.send(CreateTopicsRequest(topics=topics, timeout_ms=30_000), 7)
            codes = [each.error_code for each in (*talk.receive(60).results, *talk.receive(60).topics)]
        assert set(codes) <= {ErrorCode.NONE, ErrorCode.POLICY_VIOLATION}
        return codes.count(ErrorCode.NONE)

    with ThreadPoolExecutor(3) as pool:
        assert sum(pool.map(compete, (1, 2, 3))) == 37

    def counted(broker):
        topics = admin_of(broker).list_topics(timeout=10).topics
        return sum(len(topic.partitions) for name, topic in topics.items() if name.startswith("race."))

    wait_until(lambda: list(map(counted, brokers)) == [40] * 3, 20, "40 partitions at every broker")


def test_auto_creation_stays_within_the_limits(brokers):
    limit(brokers, f"auto. --max-partitions 2 --max-retention-ms {72 * HOUR}")
    limit(brokers, f"auto.short --max-retention-ms {HOUR}")
    producer, errors = Producer({"bootstrap.servers": brokers[2].bootstrap}), []
    for topic in ("auto.short", "auto.long"):
        producer.produce(topic, b"a", callback=lambda error, _: errors.append(error and error.code()))
        assert producer.flush(60) == 0
    assert errors == [None, None]
    assert producer.list_topics("auto.third", 30).topics["auto.third"].error.code() == KafkaError.POLICY_VIOLATION
    assert [retention_ms(brokers[0], each) for each in ("auto.short", "auto.long")] == [HOUR, 48 * HOUR]


def test_kafka_streams_runs_at_its_defaults(brokers, tmp_path):
    require_kafka_jars()
    bootstrap = brokers[0].bootstrap
    limit(brokers, f"app- --max-partitions 4 --max-retention-ms {HOUR} --max-retention-bytes 1000000")
    create_topic(bootstrap, "app-lines")
    create_topic(bootstrap, "app-counts")
    producer = Producer({"bootstrap.servers": bootstrap})
    producer.produce("app-lines", "word")
    assert producer.flush(30) == 0
    command = kafka_peer.streams_command(Path(__file__).with_name("WordCount.java"), bootstrap, "app", str(tmp_path))
    with (
        subprocess.Popen(command, stdin=subprocess.PIPE, text=True) as application,
        closing(Consumer({"bootstrap.servers": bootstrap, "group.id": "reader"})) as reader,
    ):
        try:
            print("start 1", file=application.stdin, flush=True)
            reader.assign([TopicPartition("app-counts", 0, 0)])
            assert [(each.key(), each.value()) for each in reader.consume(1, 120)] == [(b"word", b"1")]
        finally:
            application.kill()
    assert retention_ms(brokers[0], "app-counts-repartition") == HOUR


def test_a_changed_static_default_counts_after_a_restart(brokers):
    limit(brokers, f"static. --max-retention-ms {72 * HOUR}")
    create_topic(brokers[0].bootstrap, "static.a")
    brokers[2].stop()
    brokers[2].settings["log.retention.hours"] = "96"
    brokers[2].start(60)
    token = brokers[0].settings["automq.admin.token.file"]
    client = connect(
        urls=[f"http://127.0.0.1:{brokers[0].admin_port}"], token_file=Path(token), ca_file=None, data=Path()
    )

    def violations():
        (policy,) = client.send_request(TOPIC_POLICIES, TopicPolicies, prefix="static.").policies
        return [(each.topic, each.value) for each in policy.violations]

    wait_until(lambda: violations() == [("static.a", str(96 * HOUR))], 30, "the violation")
