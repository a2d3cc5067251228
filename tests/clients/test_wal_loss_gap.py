"""Java, librdkafka and franz-go consumers that had read lost records get every new one, and our lags leave the gap out."""

import re
import shutil
import sys
import urllib.request
from contextlib import ExitStack
from pathlib import Path

import pytest
from automq_broker.commands.common.kafka_client import Cluster
from automq_broker.commands.group.non_consumer_groups import run_call
from automq_broker.console import groups
from automq_broker.contract.offset_gaps import GAP_OFFSETS
from clients.confluent import create_topic
from clients.tooling import require, require_kafka_jars, run
from commands.world import automq
from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition
from confluent_kafka.admin import AdminClient
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import ChildProcess, wait_until
from fakes.processes.kafka_peer import java_command
from process.load import produce

pytestmark = [pytest.mark.clients, pytest.mark.thorough]

TOPIC, WAIT_S, HERE = "orders", 120, Path(__file__).parent
KEPT, LOST, NEW = 3, 10, 15
SETTINGS = {
    "s3.wal.capacity": str(64 << 20),
    "offsets.topic.num.partitions": "1",
    "group.initial.rebalance.delay.ms": "0",
    "broker.session.timeout.ms": "2000",
}


def consumers(bootstrap, go_program):
    """Return the commands by name. Those with a stored offset assign themselves the partition, and the others are groups."""
    stored = str(KEPT + LOST)
    java = java_command("org.apache.kafka.tools.consumer.ConsoleConsumer", "--bootstrap-server", bootstrap)
    java += [
        "--topic",
        TOPIC,
        "--formatter-property",
        "print.partition=true",
        "--formatter-property",
        "print.offset=true",
    ]
    python = [sys.executable, str(HERE / "printing_consumer.py"), "librdkafka", TOPIC]
    return {
        "java": [*java, "--group", "java"],
        "java-stored": [*java, "--partition", "0", "--offset", stored],
        "librdkafka": [*python, "subscribe", f"bootstrap.servers={bootstrap}", "group.id=librdkafka"],
        "librdkafka-stored": [*python, stored, f"bootstrap.servers={bootstrap}"],
        "franz-go": [go_program, bootstrap, TOPIC, "franz-go"],
        "franz-go-stored": [go_program, bootstrap, TOPIC, stored],
    }


def commit(bootstrap, offsets):
    """Commit an offset and its leader epoch for each group."""
    admin = AdminClient({"bootstrap.servers": bootstrap})
    for group, (offset, epoch) in offsets.items():
        request = [ConsumerGroupTopicPartitions(group, [TopicPartition(TOPIC, 0, offset, leader_epoch=epoch)])]

        def is_stored(group=group, request=request):
            return not admin.alter_consumer_group_offsets(request)[group].result(WAIT_S).topic_partitions[0].error

        wait_until(is_stored, WAIT_S, f"{group} has an offset", every_s=0.2)


def by_group(broker, metric):
    with urllib.request.urlopen(f"http://127.0.0.1:{broker.admin_port}/metrics", timeout=WAIT_S) as response:
        found = re.findall(metric + r'\{group="(\w+)".*\} (\S+)', response.read().decode())
    return {group: float(value) for group, value in found}


def lags(broker):
    """Return the lags of the groups `behind` and `ahead`, after checking that the command, console and metrics agree."""
    listed = {
        row["name"]: row["lag"] for row in run_call(Cluster(broker.bootstrap, {}), groups.listing, None)["groups"]
    }
    metrics = by_group(broker, "automq_group_lag_records")
    for group in ("behind", "ahead"):
        described = automq("group", "describe", group, "--json", "--bootstrap-server", broker.bootstrap).json
        assert described["partitions"][0]["lag"] == listed[group] == metrics[group]
    return listed["behind"], listed["ahead"]


@pytest.mark.timeout(600)
def test_consumers_that_had_read_lost_records_get_every_new_record(tmp_path):
    require_kafka_jars()
    go_program = str(tmp_path / "consumer")
    go = ["env", "CGO_ENABLED=0", require("go"), "-C", str(HERE / "logins"), "build", "-trimpath", "-o", go_program]
    run([*go, str(HERE / "go" / "printing_consumer.go")], timeout_s=400)
    broker = BrokerProcess(tmp_path, settings=SETTINGS, arguments=["--accept-wal-loss"])
    server, ahead = ("--bootstrap-server", broker.bootstrap), (KEPT + LOST, 1)
    with ExitStack() as stack:
        stack.callback(broker.kill)
        broker.start()
        create_topic(broker.bootstrap, TOPIC)
        produce(broker.bootstrap, TOPIC, [b"kept"] * KEPT)
        commit(broker.bootstrap, {"behind": (1, 0)} | dict.fromkeys(("ahead", "java", "librdkafka", "franz-go"), ahead))
        broker.stop()
        broker.start()
        assert len(produce(broker.bootstrap, TOPIC, [b"lost"] * LOST)) == LOST
        broker.kill()
        shutil.rmtree(tmp_path / "data" / "wal")
        broker.start()
        started = {}
        for name, command in consumers(broker.bootstrap, go_program).items():
            started[name] = ChildProcess(command, log_path=tmp_path / f"{name}.log")
            stack.callback(started[name].kill)

        def have_joined():
            states = {row["group"]: row["state"] for row in automq("group", "list", "--json", *server).json}
            return all(states.get(name) == "STABLE" for name in ("java", "librdkafka", "franz-go"))

        wait_until(have_joined, WAIT_S, "the consumers wait in the gap", every_s=2)
        assert lags(broker) == (KEPT - 1, 0)
        assert len(produce(broker.bootstrap, TOPIC, [b"new"] * NEW)) == NEW

        expected = [(str(KEPT + GAP_OFFSETS + number), "new") for number in range(NEW)]
        for name, process in started.items():
            process.wait_ready(lambda each=process: f"Offset:{expected[-1][0]}\tnew" in each.log(), WAIT_S)
            assert re.findall(r"^Partition:0\tOffset:(\d+)\t(\w+)$", process.log(), re.MULTILINE) == expected, name
        assert lags(broker) == (KEPT - 1 + NEW, NEW)
        wait_until(
            lambda: by_group(broker, "automq_group_adjusted_offset").get("behind") == 1 + GAP_OFFSETS,
            WAIT_S,
            "the gap is in the bucket",
        )
        assert (
            automq("topic", "describe", TOPIC, "--json", *server).json[0]["partitions"][0]["records_max"] == KEPT + NEW
        )
        assert automq("group", "ahead", f"{TOPIC}:0:{KEPT}", "--json", *server).json["resets"] == []
        printed = automq("consume", TOPIC, "--from-beginning", "--until-end", *server).out
        assert printed.split() == ["kept"] * KEPT + ["new"] * NEW
