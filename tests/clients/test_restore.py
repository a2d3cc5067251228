"""Java, librdkafka and kafka-python clients on a topic that is deleted and restored from the trash."""

import os
import re
import signal
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from uuid import UUID

import pytest
from automq_broker.contract import admin
from automq_broker.contract.admin.trash import Restored, RestoreRequest, Trash
from clients.confluent import create_topic
from clients.takeover_support import TOKEN, adopt, api_of, grant
from clients.tooling import require_kafka_jars, run
from confluent_kafka import ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.brokers import cluster_processes
from fakes.processes.child_process import ChildProcess, wait_until
from fakes.processes.kafka_peer import client_command, java_command

pytestmark = pytest.mark.clients

TOPIC = "orders"
WAIT_S = 120
HERE = Path(__file__).parent

Row = tuple[int, int, str]
"""A record's partition, offset and value."""


class Cluster:
    """Brokers and client processes, which `stack` ends."""

    def __init__(self, stack: ExitStack, directory: Path, count: int, settings: dict[str, str]) -> None:
        self._stack, self._directory = stack, directory
        (token := directory / "token").write_text(TOKEN)
        self.brokers = cluster_processes(directory, count, settings={"automq.admin.token.file": str(token), **settings})
        processes = [broker.spawn() for broker in self.brokers]
        for process in processes:
            stack.callback(process.kill)
        for broker, process in zip(self.brokers, processes, strict=True):
            process.wait_ready(broker.is_ready, WAIT_S)
        self.bootstrap = ",".join(broker.bootstrap for broker in self.brokers)
        self.admin = AdminClient({"bootstrap.servers": self.bootstrap})

    def start(self, name: str, command: list[str]) -> ChildProcess:
        process = ChildProcess(command, log_path=self._directory / f"{name}.log")
        self._stack.callback(process.kill)
        return process

    def consumer(self, name: str, configs: dict[str, str], offset: int | None = None) -> ChildProcess:
        """Start a consumer of the library that its name begins with.

        It joins the group with its name, or with `offset` assigns itself partition 0.
        """
        library, group = name.partition("-")[0], {"group.id": name} if offset is None else {}
        pairs = [f"{key}={value}" for key, value in (group | configs).items()]
        if library != "java":
            script, start = str(HERE / "printing_consumer.py"), "subscribe" if offset is None else str(offset)
            pairs.append(f"bootstrap.servers={self.bootstrap}")
            return self.start(name, [sys.executable, script, library, TOPIC, start, *pairs])
        options = ["--bootstrap-server", self.bootstrap, "--topic", TOPIC]
        options += [] if offset is None else ["--partition", "0", "--offset", str(offset)]
        options += [part for pair in pairs for part in ("--command-property", pair)]
        options += ["--formatter-property", "print.partition=true", "--formatter-property", "print.offset=true"]
        return self.start(name, java_command("org.apache.kafka.tools.consumer.ConsoleConsumer", *options))

    def set_offsets(self, group: str, offsets: dict[int, int]) -> None:
        """Commit offsets. librdkafka does not retry the errors of a coordinator that is still loading."""
        request = ConsumerGroupTopicPartitions(group, [TopicPartition(TOPIC, *each) for each in offsets.items()])

        def is_stored() -> bool:
            result = self.admin.alter_consumer_group_offsets([request])[group].result(WAIT_S)
            return not any(each.error for each in result.topic_partitions)

        wait_until(is_stored, WAIT_S, f"{group} has offsets", every_s=0.2)

    def offsets(self, group: str) -> dict[int, int]:
        found = self.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result(WAIT_S)
        return {each.partition: each.offset for each in found.topic_partitions}

    def delete(self) -> UUID:
        self.admin.delete_topics([TOPIC])[TOPIC].result(WAIT_S)
        api = api_of(self.brokers[0])
        wait_until(lambda: bool(api.send_request(admin.TRASH, Trash).topics), WAIT_S, "the topic is in the trash")
        return api.send_request(admin.TRASH, Trash).topics[0].topic_id


@pytest.fixture
def cluster_of(tmp_path: Path) -> Iterator[Callable[[int, dict[str, str]], Cluster]]:
    require_kafka_jars()
    with ExitStack() as stack:
        yield lambda count, settings: Cluster(stack, tmp_path, count, settings)


def restore(broker: BrokerProcess, topic_id: UUID, *, swap: bool = False) -> None:
    api_of(broker).send_request(admin.RESTORE_TOPIC, Restored, RestoreRequest(topic_id=topic_id, swap=swap))


def rows_of(consumer: ChildProcess) -> list[Row]:
    found = re.findall(r"^Partition:(\d+)\tOffset:(\d+)\t(\S+)\n", consumer.log(), re.MULTILINE)
    return [(int(partition), int(offset), value) for partition, offset, value in found]


def produce(producer: Producer, values: list[str], partitions: int = 1) -> list[Row]:
    """Write each value to each partition, and return the acknowledged records."""
    rows: list[Row] = []

    def acknowledged(error, record) -> None:
        assert error is None
        rows.append((record.partition(), record.offset(), record.value().decode()))

    for value in values:
        for partition in range(partitions):
            producer.produce(TOPIC, value.encode(), partition=partition, on_delivery=acknowledged)
    assert producer.flush(WAIT_S) == 0
    return rows


@pytest.mark.thorough
def test_a_topic_that_is_deleted_during_transactions_is_restored_exactly(cluster_of, tmp_path: Path) -> None:
    """The transactions that are open at the deletion end while a leader is dead, or after the restore."""
    cluster, partitions = cluster_of(3, {"auto.create.topics.enable": "false"}), 3
    create_topic(cluster.bootstrap, TOPIC, partitions=partitions)

    def begin(name: str) -> tuple[Producer, list[Row]]:
        configs = {"bootstrap.servers": cluster.bootstrap, "transactional.id": name, "transaction.timeout.ms": 600_000}
        producer = Producer(configs)
        producer.init_transactions(WAIT_S)
        producer.begin_transaction()
        return producer, produce(producer, [f"{name}-1", f"{name}-2"], partitions)

    producer, expected = begin("committed")
    producer.commit_transaction(WAIT_S)
    begin("aborted")[0].abort_transaction(WAIT_S)
    resumes_at = dict.fromkeys(range(partitions), 1)
    for group in ("java-resuming", "librdkafka-resuming"):
        cluster.set_offsets(group, resumes_at)
    committing, rows = begin("commits-in-trash")
    expected += rows
    aborting, _ = begin("aborts-in-trash")
    committing_late, rows = begin("commits-after-restore")
    expected += rows
    source, go = HERE / "java" / "OpenTransaction.java", tmp_path / "go"
    java = cluster.start(
        "java", client_command("4.3.0", source, cluster.bootstrap, TOPIC, "java-resuming", "2", str(go))
    )
    java.wait_ready(lambda: "transaction is open" in java.log(), WAIT_S)
    expected += [(partition, offset + 1, "java") for partition, offset, value in rows if value.endswith("2")]
    leader = cluster.admin.list_topics(timeout=WAIT_S).topics[TOPIC].partitions[0].leader

    assert cluster.offsets("java-resuming") == resumes_at
    topic_id = cluster.delete()
    dead = cluster.brokers.pop(leader - 1)
    wait_until(lambda: not cluster.offsets("java-resuming"), WAIT_S, "the group's offsets are gone")
    dead.kill()
    go.touch()
    with ThreadPoolExecutor() as pool:
        ends = [pool.submit(committing.commit_transaction, WAIT_S), pool.submit(aborting.abort_transaction, WAIT_S)]
        code, _, errors = adopt(dead, grant(cluster.brokers[0], leader), tmp_path / "report.json")
        assert code == 0, errors
        for end in ends:
            end.result()
    wait_until(lambda: not java.is_running, WAIT_S, "the Java producer has committed")
    assert java.exit_code == 0, java.log()
    restore(cluster.brokers[0], topic_id)
    committing_late.commit_transaction(WAIT_S)
    cluster.bootstrap = ",".join(broker.bootstrap for broker in cluster.brokers)
    expected += produce(Producer({"bootstrap.servers": cluster.bootstrap}), ["last"], partitions)

    starts = {
        "java-new": dict.fromkeys(resumes_at, 0),
        "librdkafka-new": dict.fromkeys(resumes_at, 0),
        "java-resuming": resumes_at | {0: 2},
        "librdkafka-resuming": resumes_at,
    }
    configs = {"isolation.level": "read_committed", "auto.offset.reset": "earliest"}
    consumers = {group: cluster.consumer(group, configs) for group in starts}
    for group, consumer in consumers.items():
        consumer.wait_ready(lambda each=consumer: each.log().count("\tlast\n") == partitions, WAIT_S)
        assert sorted(rows_of(consumer)) == sorted(row for row in expected if row[1] >= starts[group][row[0]]), group
    tool = java_command("org.apache.kafka.tools.TransactionsCommand", "--bootstrap-server", cluster.bootstrap)
    hanging = run([*tool, "find-hanging", "--topic", TOPIC, "--max-transaction-timeout", "0"], timeout_s=WAIT_S)
    assert len(hanging.splitlines()) == 1, hanging


@pytest.mark.sampled(0, ci=1)
@pytest.mark.parametrize(("newcomer_records", "start"), [(20, 0), (50, 0), (50, 100), (0, 0)])
def test_consumers_that_keep_running_skip_no_restored_record(cluster_of, newcomer_records: int, start: int) -> None:
    """Consumers at their defaults have read 10 of 30 records.

    Their position in the newcomer is within these records, beyond them, or below the restored topic's start offset.
    """
    cluster = cluster_of(1, {"auto.create.topics.enable": str(bool(newcomer_records)).lower()})
    create_topic(cluster.bootstrap, TOPIC)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    produce(producer, ["expired"] * start)
    for deleted in cluster.admin.delete_records([TopicPartition(TOPIC, 0, start)]).values():
        deleted.result(WAIT_S)
    groups = {
        f"{library}-{protocol}": {"group.protocol": protocol}
        for library in ("java", "librdkafka")
        for protocol in ("classic", "consumer")
    } | {"python-classic": {}}
    for group in groups:
        cluster.set_offsets(group, {0: start})
    consumers = {group: cluster.consumer(group, configs) for group, configs in groups.items()}
    for library in ("java", "librdkafka", "python"):
        consumers[f"{library}-assigned"] = cluster.consumer(f"{library}-assigned", {}, start)

    def have_committed(count: int) -> bool:
        return all(cluster.offsets(group) == {0: start + count} for group in groups)

    def wait_until_read(rows: list[Row]) -> None:
        for name, consumer in consumers.items():
            wait_until(lambda each=consumer: set(rows) <= set(rows_of(each)), WAIT_S, f"{name} has read all records")

    def signal_all(number: int) -> None:
        for consumer in consumers.values():
            os.kill(consumer.pid, number)

    wait_until_read(produce(producer, ["read"] * 10))
    wait_until(lambda: have_committed(10), WAIT_S, "the consumers have committed", every_s=0.5)
    signal_all(signal.SIGSTOP)
    time.sleep(2)  # their last fetches end empty
    unread = produce(producer, ["unread"] * 20)
    topic_id = cluster.delete()
    signal_all(signal.SIGCONT)

    if newcomer_records:
        producer = Producer({"bootstrap.servers": cluster.bootstrap})
        produce(producer, ["newcomer"] * newcomer_records)
        wait_until(lambda: any(cluster.offsets(group) for group in groups), WAIT_S, "a commit", every_s=0.5)
    time.sleep(12)  # two auto-commit intervals
    assert not any(set(unread) & set(rows_of(consumer)) for consumer in consumers.values())
    restore(cluster.brokers[0], topic_id, swap=bool(newcomer_records))
    unread += produce(Producer({"bootstrap.servers": cluster.bootstrap}), ["last"])

    wait_until_read(unread)
    wait_until(lambda: have_committed(31), WAIT_S, "the consumers have committed", every_s=0.5)
    for group in groups:
        assert sum(value == "read" for _, _, value in rows_of(consumers[group])) == 10, f"{group} read records again"
