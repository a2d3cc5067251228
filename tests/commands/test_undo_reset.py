"""`automq group undo-reset`, and the rewind of groups that have missed removed records, against a real broker."""

import contextlib
import shlex

import pytest
from automq_broker.commands.common.kafka_client import Cluster
from automq_broker.commands.group.missed import missed_before_undeletion, print_missed
from automq_broker.commands.topic.removed import removed_records
from clients.differential.world import World
from commands.world import Shell, automq, produce, started
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, TopicPartition
from confluent_kafka.admin import AdminClient
from fakes.coordinators.share_requests import ShareRequests
from fakes.processes.child_process import wait_until

pytestmark = pytest.mark.thorough


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    settings = {
        "offsets.topic.num.partitions": "2",
        "group.initial.rebalance.delay.ms": "0",
        "share.coordinator.state.topic.num.partitions": "1",
    }
    running = started(tmp_path_factory.mktemp("broker"), **settings)
    yield running
    running.stop()


def commit(broker, group, topic, *offsets):
    """Commit with a new admin client."""
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    request = ConsumerGroupTopicPartitions(group, [TopicPartition(topic, *each) for each in enumerate(offsets)])

    def is_stored():
        done = admin.alter_consumer_group_offsets([request])[group]
        return not done.exception(30) and not any(each.error for each in done.result().topic_partitions)

    wait_until(is_stored, 30, "the offsets are committed")


def committed(shell, group):
    return [row["offset"] for row in shell("group", "describe", group, "--json").json["partitions"]]


def test_a_reset_and_a_deletion_are_undone_once_the_group_has_no_members(broker):
    shell, group = Shell(broker.bootstrap), "ledger:eu"
    produce(broker, "payments", ["x"] * 50)
    assert "no former offsets" in shell("group", "undo-reset", group).err
    commit(broker, group, "payments", 17)
    assert shell("group", "reset-offsets", group, "--topic", "payments", "--to", "40", "--execute").code == 0
    assert 'offsets="payments: 0:17->40 1:none->0"' in broker.process.log()

    member = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": group, "enable.auto.commit": False})
    try:
        member.subscribe(["payments"])
        member.commit(member.poll(30), asynchronous=False)
        assert "stop its consumers first" in shell("group", "undo-reset", group).err
    finally:
        member.close()
    (row,) = shell("group", "undo-reset", group, "--dry-run", "--json").json["partitions"]
    assert (row["current"], row["offset"]) == (41, 17)
    assert "up to 23 records that it has missed, and repeats up to 1." in shell("group", "undo-reset", group).out
    again = shell("group", "undo-reset", group)
    assert (again.code, "--since" in again.err) == (1, True)

    assert shell("group", "delete", group, "--yes").code == 0
    assert shell("group", "undo-reset", group).code == 0
    assert committed(shell, group) == [17, 0]
    first_undo = [line for line in again.out.splitlines() if " undo " in line]
    assert shell("group", "undo-reset", group, "--since", first_undo[0].split()[0]).code == 0
    assert committed(shell, group) == [41, 0]


def test_a_share_groups_reset_is_only_audited(broker):
    shell = Shell(broker.bootstrap)
    produce(broker, "jobs", ["x"] * 5)
    with contextlib.closing(World("127.0.0.1", broker.port)) as world:
        world.aside(ShareRequests("workers", "jobs", world.topic_id("jobs")).create_group())
    for offset in (1, 4):
        assert (
            shell("group", "reset-offsets", "workers", "--topic", "jobs", "--offsets", f"0={offset}", "--execute").code
            == 0
        )
    assert 'share group offsets altered group=workers partitions=1 offsets="jobs: 0:1->4"' in broker.process.log()
    assert "share group" in shell("group", "undo-reset", "workers").err


def test_the_printed_command_rewinds_exactly_the_missed_partitions_after_the_undeletion(broker, capsys):
    shell, cluster = Shell(broker.bootstrap), Cluster(bootstrap=broker.bootstrap, properties={})
    for partition in (0, 1):
        produce(broker, "orders", ["x"] * 50, partition)
    for group, offsets in {"-jumped; x": (10, 45), "slow": (45, 20), "ahead": (40, 50)}.items():
        commit(broker, group, "orders", *offsets)
    admin = cluster.admin()
    for done in admin.delete_records([TopicPartition("orders", each, 40) for each in (0, 1)]).values():
        done.result(30)
    commit(broker, "-jumped; x", "orders", 48, 49)

    found = missed_before_undeletion(cluster, removed_records(cluster, admin, "orders"))
    assert found.notes == []
    assert {each["group"]: [tuple(row.values()) for row in each["partitions"]] for each in found.groups} == {
        "-jumped; x": [(0, 10, 40, 30, 48, True)],
        "slow": [(1, 20, 40, 20, 20, False)],
    }
    print_missed(found)
    assert "Group slow may have passed up to 20 removed records in 1 partition." in capsys.readouterr().out

    assert shell("topic", "undelete", "orders").code == 0
    assert shell("topic", "missed", "orders", "--json").json["groups"][0]["partitions"] == found.groups[0]["partitions"]
    commit(broker, "slow", "orders", 46, 50)
    for each in found.groups:
        words = shlex.split(each["command"])[1:]
        ended = automq(*words[:2], "--bootstrap-server", broker.bootstrap, "--json", *words[2:])
        assert [(row["partition"], row["after"]) for row in ended.json["partitions"]] == [
            (row["partition"], row["start_offset"]) for row in each["partitions"]
        ]
    assert committed(shell, "slow") == [46, 20]
    assert "No group's commits show" in shell("topic", "missed", "orders").out
    assert shell("group", "reset-offsets", "slow", "--topic", "orders", "--offsets", "0:1").code == 2


def test_an_undo_names_what_it_leaves(broker):
    shell = Shell(broker.bootstrap)
    for partition in (0, 1):
        produce(broker, "left", ["x"] * 9, partition)
    for offset in (1, 8, 5):
        commit(broker, "twice", "left", offset)
    *_, line = shell("group", "undo-reset", "twice").out.splitlines()
    assert automq(*shlex.split(line.partition("To undo all: automq ")[2])).code == 0
    assert committed(shell, "twice") == [1, None]

    assert shell("group", "delete", "twice", "--yes").code == 0
    commit(broker, "twice", "left", 9, 9)
    *_, line = shell("group", "undo-reset", "twice").out.splitlines()
    assert automq(*shlex.split(line)[1:]).code == 0
    assert committed(shell, "twice") == [1, 0]


def test_an_undo_keeps_a_first_commit_and_offers_the_earliest_offset(broker):
    shell = Shell(broker.bootstrap)
    for partition in (0, 1):
        produce(broker, "partly", ["x"] * 9, partition)
    commit(broker, "partly", "partly", 3)
    assert shell("group", "reset-offsets", "partly", "--topic", "partly", "--to", "latest", "--execute").code == 0
    *_, warning, line = shell("group", "undo-reset", "partly").out.splitlines()
    assert all(words in warning for words in ("no commit in 1 partition", "auto.offset.reset", "up to 9 records"))
    assert committed(shell, "partly") == [3, 9]
    assert automq(*shlex.split(line)[1:]).code == 0
    assert committed(shell, "partly") == [3, 0]
