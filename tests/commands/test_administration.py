"""The commands that replace Kafka's tools: ACLs, quotas, configs, deleting records, moves and transactions."""

import subprocess
import sys

import pytest
from commands.world import Shell, automq, consume, produce, started
from confluent_kafka import KafkaException, Producer
from confluent_kafka.admin import AclBinding, AdminClient
from fakes.processes.child_process import wait_until

pytestmark = pytest.mark.thorough

SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
    "transaction.state.log.num.partitions": "1",
}


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    running = started(tmp_path_factory.mktemp("broker"), **SETTINGS)
    yield running
    running.stop()


@pytest.fixture
def run(broker):
    return runner(broker)


def runner(broker):
    """Return a function that runs a command line, and checks its exit code."""

    def run(line, code=0, text=""):
        ended = Shell(broker.bootstrap)(*line.split(), text=text)
        assert ended.code == code, ended
        return ended

    return run


def acls(ended):
    return sorted(" ".join(row.values()) for row in ended.json)


def test_a_removal_shows_its_acls_and_takes_no_others(run):
    run("acl add --principal User:ann --producer --topic shop- --prefixed")
    run("acl add --principal User:ann --principal User:bob --consumer --topic shop-eu --group billing")
    run("acl add --principal User:ann --deny --operation write --topic shop-eu --host 10.0.0.0/8")
    assert "TOPIC_AUTHORIZATION_FAILED" in run("topic configs shop-us", 1).err
    assert acls(run("acl list --topic shop-eu --operation Write --json")) == [
        "User:ann allow Write topic shop- prefixed *",
        "User:ann deny Write topic shop-eu literal 10.0.0.0/8",
    ]
    assert "--prefixed" in run("acl remove --topic shop- --yes", 1).err
    assert "ALLOW User:bob from *: READ on LITERAL GROUP billing" in run("acl remove --principal User:bob", 1).err
    assert acls(run("acl remove --principal User:ann --topic shop-eu --json", text="y\n")) == [
        "User:ann allow Describe topic shop-eu literal *",
        "User:ann allow Read topic shop-eu literal *",
    ]
    assert len(run("acl list --json").json) == 8


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("--principal User:a --operation Read --topic shop-*", "Use the prefix 'shop-'"),
        ("--principal User:a --operation Read --topic t --host example.com", "matches no client"),
        ("--principal a --operation Read --topic t", "write User:NAME"),
        ("--principal User:a --principal User:temp-* --deny --operation Read --topic t", "not a wildcard"),
        ("--principal User:a --operation Write --group g", "--group needs an --operation from Read"),
        ("--principal User:a --consumer --topic t", "--consumer needs --group"),
    ],
)
def test_an_acl_without_effect_is_refused(run, words, advice):
    assert advice in run(f"acl add {words}", 2).err


def test_an_acl_without_effect_can_be_removed(broker, run):
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    (added,) = admin.create_acls(
        [AclBinding("topic", "old-*", "literal", "User:cy*", "nowhere", "read", "allow")]
    ).values()
    added.result(30)
    assert len(run("acl list --principal User:cy* --json").json) == 1
    assert len(run("acl remove --principal User:cy* --topic old-* --host nowhere --yes --json").json) == 1
    assert run("acl list --principal User:cy* --json").json == []


def test_quotas_of_one_entity_leave_the_others_alone(run):
    run("quota set --user shop producer_byte_rate=10Mi,request_percentage=12.5")
    run("quota set --user shop --default client-id consumer_byte_rate=5")
    assert "must be greater than 0" in run("quota set --user shop producer_byte_rate=0", 1).err
    assert "producer_byte_rate" in run("quota set --user shop producer_rate=1", 2).err
    assert "not a wildcard" in run("quota set --user shop-* producer_byte_rate=1", 2).err
    assert "extra User:" in run("quota set --user User:shop producer_byte_rate=1", 2).err
    shown = " ".join(run("quota list").out.split())
    assert "shop producer_byte_rate 10485760 shop request_percentage 12.5 shop (default) consumer_byte_rate 5" in shown
    run("quota remove --user shop request_percentage")
    assert run("quota remove --user shop --json").json[0]["quotas"] == {"producer_byte_rate": 10485760}
    assert run("quota list --user shop --json").json == [
        {"entity": {"user": "shop", "client-id": None}, "quotas": {"consumer_byte_rate": 5}}
    ]
    run("quota remove --user shop", 1)


@pytest.mark.parametrize(
    ("resource", "name", "value", "source"),
    [
        ("", "automq.zone.cidr.blocks", "a@10.0.0.0/19,2001:db8:a::/56<>b@10.0.32.0/19", "cluster"),
        ("--broker {id}", "automq.log.level", "warning", "broker"),
        ("--group workers", "share.auto.offset.reset", "earliest", "group"),
        ("--client-metrics producers", "interval.ms", "30000", "subscription"),
    ],
)
def test_a_dynamic_config_is_set_and_deleted(broker, run, resource, name, value, source):
    command, row = (
        f"cluster configs {resource.format(id=node_id(broker))} --json",
        {"name": name, "value": value, "source": source},
    )
    assert row in run(f"{command} --set {name}={value}").json
    if source == "subscription":
        assert run("cluster configs --client-metrics --json").json == ["producers"]
    assert row not in run(f"{command} --delete {name}").json


def node_id(broker):
    (only,) = AdminClient({"bootstrap.servers": broker.bootstrap}).list_topics(timeout=30).brokers
    return only


def test_deleted_records_come_back_with_the_printed_command(broker, run):
    produce(broker, "log", ["a", "b", "c"])
    produce(broker, "log", ["d"], partition=1)
    assert "needs one --partition" in run("topic delete-records log --before-offset 2", 2).err
    assert "ends at offset 3" in run("topic delete-records log --partition 0 --before-offset 4", 1).err
    assert "has no time zone" in run("topic delete-records log --before 2026-05-01T12:00:00", 2).err
    assert "no such records" in run("topic delete-records log --before 1h").out
    assert len(run("topic delete-records log --all --dry-run --json").json["partitions"]) == 2
    assert "up to 4 records in 2 partitions" in run("topic delete-records log --all", 1).err
    ended = run("topic delete-records log --partition 0 --before-offset 2", text="y\n")
    assert (consume(broker, "log"), consume(broker, "log", 1)) == ({2: "c"}, {0: "d"})
    assert automq(*ended.out.split("`")[1].split()[1:]).code == 0
    assert consume(broker, "log") == {0: "a", 1: "b", 2: "c"}
    run("topic configs log --set cleanup.policy=compact")
    assert "cleanup.policy must include delete" in run("topic delete-records log --all --yes", 1).err
    assert "accept-loss" in run("topic delete-records __consumer_offsets --all", 1).err


def test_records_of_a_topic_that_took_the_name_during_the_question_stay(broker, run):
    produce(broker, "renamed", ["old"])
    line = [sys.executable, "-m", "automq_broker", "topic", "delete-records", "renamed", "--all"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with subprocess.Popen([*line, "--bootstrap-server", broker.bootstrap], **pipes) as asking:
        assert asking.stdout.read(1)  # the plan
        run("topic delete renamed --yes")
        produce(broker, "renamed", ["new"])
        assert "nothing was deleted" in asking.communicate("y\n")[0]
    assert consume(broker, "renamed") == {0: "new"}


def test_a_forced_marker_fences_a_producer_that_is_between_two_transactions(broker, run):
    producer = open_transaction(broker, "idle-1", "idle", ["committed"])
    producer.commit_transaction(60)
    wait_until(lambda: run("transaction describe idle-1 --json").json["state"] == "CompleteCommit", 60, "its markers")
    producer_id = run("transaction describe idle-1 --json").json["producer_id"]
    run(f"transaction abort --topic idle --partition 0 --producer-id {producer_id} --force --yes")

    def commit_another():
        producer.begin_transaction()
        producer.produce("idle", b"too late", partition=0)
        producer.commit_transaction(60)

    with pytest.raises(KafkaException, match="FENCED"):
        commit_another()
    assert run("consume idle --from-beginning --until-end").out == "committed\n"


def test_a_move_needs_a_partition_and_a_running_broker(broker, run):
    run("topic create moved")
    run(f"topic move moved 1 --to {node_id(broker)}")
    assert "no partition 2" in run(f"topic move moved 2 --to {node_id(broker)}", 1).err
    assert "broker 99 is not running" in run("topic move moved 1 --to 99", 1).err
    assert "NO_REASSIGNMENT_IN_PROGRESS" in run("topic move moved 1 --cancel", 1).err


def open_transaction(broker, name, topic, values):
    producer = Producer(
        {"bootstrap.servers": broker.bootstrap, "transactional.id": name, "transaction.timeout.ms": 900_000}
    )
    producer.init_transactions(60)
    producer.begin_transaction()
    for value in values:
        producer.produce(topic, value, partition=0)
    assert producer.flush(60) == 0
    return producer


def test_a_running_transaction_is_aborted_only_by_its_coordinator(broker, run):
    producer = open_transaction(broker, "ledger-1", "ledger", ["open"])
    (row,) = run("transaction list --json").json
    assert (row["state"], row["partitions"]) == ("Ongoing", {"ledger": [0]})
    assert "ledger: partitions 0" in run("transaction describe ledger-1").out
    assert "No hanging" in run("transaction find-hanging --topic ledger").out
    in_partition = f"transaction abort --topic ledger --partition 0 --producer-id {row['producer_id']} --force --yes"
    assert "coordinator still runs" in run(in_partition, 1).err

    run("acl add --principal User:other --operation All --transactional-id ledger- --prefixed")
    assert run("transaction find-hanging --topic ledger --json", 1).json[0]["status"] == "unknown"
    assert "may still run" in run(in_partition, 1).err
    run("acl remove --principal User:other --yes")

    assert "fences its producer" in run("transaction abort ledger-1 --yes").err
    with pytest.raises(KafkaException, match="FENCED"):
        producer.commit_transaction(60)
    assert run("transaction find-hanging --topic ledger --all --json").json == []
    assert "CompleteAbort" in run("transaction abort ledger-1 --yes", 1).err


def test_a_transaction_that_a_lost_wal_left_hanging_is_found_and_aborted(tmp_path):
    broker = started(tmp_path, **{"s3.wal.upload.interval.ms": "3600000", "transaction.state.log.num.partitions": "1"})
    try:
        run = runner(broker)
        produce(broker, "letters", ["deleted"])
        producer = open_transaction(broker, "lost", "letters", ["hangs"])
        run("topic delete-records letters --partition 0 --before-offset 1 --yes")  # uploads only that partition
        broker.kill()
        del producer
        (tmp_path / "data" / "wal" / "wal.bin").unlink()
        broker.settings["automq.accept.wal.loss"] = "true"
        broker.start()
        produce(broker, "letters", ["behind it"])
        wait_until(lambda: Shell(broker.bootstrap)("transaction", "find-hanging").code == 0, 60, "all leaders")
        abort = run("transaction find-hanging").out.splitlines()[-1].split()[1:]
        assert automq(*abort, text="y\n").code == 0
        assert run("consume letters --from-beginning --until-end").out == "behind it\n"
        assert "no open transaction" in automq(*abort, "--yes").err
        assert automq(*abort, "--yes", "--force").code == 0
    finally:
        broker.stop()
