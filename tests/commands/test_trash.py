"""`automq topic trash`, `restore`, `purge` and `release` against a real broker."""

import base64
import json
import os
import pty
import subprocess
import sys
import uuid
from collections.abc import Iterator

import pytest
from commands.world import Shell, consume, produce, started
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource
from fakes.processes.broker_process import BrokerProcess

pytestmark = pytest.mark.thorough


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    running = started(tmp_path_factory.mktemp("broker"))
    yield running
    running.stop()


@pytest.fixture
def shell(broker: BrokerProcess) -> Shell:
    return Shell(broker.bootstrap)


def deleted(broker: BrokerProcess, name: str, *values: str) -> str:
    """Create a topic with these records and delete it. Return its id in the trash."""
    shell = Shell(broker.bootstrap)
    produce(broker, name, values)
    ended = shell("topic", "delete", name, "--yes")
    assert ended.out == f"deleted topic {name}\n"
    assert f"`automq topic restore {name}` restores it until 20" in ended.err
    return shell("topic", "trash", name, "--json").json[-1]["topic_id"]


def test_a_restored_topic_has_its_records_and_a_hold_that_only_a_release_ends(broker, shell):
    deleted(broker, "orders", "a", "b")
    assert "(in 23 h 59 min)" in shell("topic", "trash").out
    ended = shell("topic", "restore", "orders")
    assert (ended.code, ended.out.splitlines()[0]) == (0, "restored topic orders")
    assert "consumers" in ended.out
    assert consume(broker, "orders") == {0: "a", 1: "b"}
    assert shell("topic", "trash", "orders", "--json").json == []

    assert shell("topic", "configs", "orders", "--set", "automq.retention.hold=true").code == 0
    for change in (("--set", "automq.retention.hold=false"), ("--delete", "automq.retention.hold")):
        ended = shell("topic", "configs", "orders", *change)
        assert (ended.code, "automq topic release" in ended.err) == (1, True)
    assert "Hold: retention and compaction are paused" in shell("topic", "describe", "orders").out

    assert shell("topic", "configs", "orders", "--set", "retention.bytes=0").code == 0
    refused = shell("topic", "release", "orders").err
    assert "Retention deletes up to 2 records" in refused
    assert "confirm with --yes" in refused
    assert shell("topic", "release", "orders", "--yes").out.startswith("released the hold of topic orders")
    assert shell("topic", "release", "orders", "--yes").out.startswith("topic orders has no hold")
    assert not shell("topic", "describe", "orders", "--json").json[0]["is_held"]
    assert shell("topic", "configs", "orders", "--set", "automq.retention.hold=true").code == 1


def test_deleting_a_protected_topic_prints_the_command_that_allows_it(shell):
    assert shell("topic", "create", "guarded", "--config", "automq.deletion.protection=true").code == 0
    refused = shell("topic", "delete", "guarded", "--yes")
    assert (refused.code, "protected from deletion" in refused.err) == (1, True)
    assert shell(*refused.err.split("`")[1].split()[1:]).code == 0
    assert shell("topic", "delete", "guarded", "--yes").code == 0


def test_a_taken_name_needs_another_name_or_a_confirmed_swap(broker, shell):
    deleted(broker, "taken", "old")
    produce(broker, "taken", ["new"])
    ended = shell("topic", "restore", "taken")
    assert (ended.code, "--as NEW_NAME, or with --swap" in ended.err) == (1, True)
    assert "confirm with --yes" in shell("topic", "restore", "taken", "--swap").err
    assert shell("topic", "restore", "taken", "--swap", "--yes").code == 0
    assert consume(broker, "taken") == {0: "old"}
    assert "is invalid" in shell("topic", "restore", "taken", "--as", "a/b").err
    assert shell("topic", "restore", "taken", "--as", "newcomer").out.startswith("restored topic taken as newcomer\n")
    assert consume(broker, "newcomer") == {0: "new"}


def test_one_of_several_topics_with_a_name_must_be_chosen(broker, shell):
    first, second, third = (deleted(broker, "again", value) for value in ("1", "2", "3"))
    for command in (("restore",), ("purge", "--yes")):
        ended = shell("topic", *command, "again")
        assert (ended.code, ended.err) == (
            1,
            "automq: 3 topics in the trash had the name again: choose one with --id\n",
        )
        assert all(each in ended.out for each in (first, second, third))
    assert shell("topic", "restore", "again", "--id", "nonsense").code == 2
    assert shell("topic", "restore", "again", "--id", uuid.uuid4()).code == 1
    as_kafka_prints_it = base64.urlsafe_b64encode(uuid.UUID(second).bytes).decode().rstrip("=")
    assert shell("topic", "restore", "again", f"--id={as_kafka_prints_it}").code == 0
    assert "confirm with --yes" in shell("topic", "purge", "again", "--all").err
    assert shell("topic", "purge", "again", "--all", "--yes").out.count("purged topic again") == 2
    assert "no topic 'again' is in the trash" in shell("topic", "restore", "again").err
    assert consume(broker, "again") == {0: "2"}


def test_delete_does_not_promise_to_restore_a_topic_that_skips_the_trash(broker, shell):
    deleted(broker, "scratch", "kept")
    assert shell("topic", "create", "scratch", "--config", "automq.trash.retention.ms=0").code == 0
    ended = shell("topic", "delete", "scratch", "--yes")
    assert ended.err == "topic scratch is not listed in the trash, so you cannot restore it\n"


def test_a_protected_topic_is_shown_and_is_not_swapped_out(broker, shell):
    deleted(broker, "safe", "old")
    assert shell("topic", "create", "safe", "--config", "automq.deletion.protection=true").code == 0
    assert "Protection: the topic cannot be deleted" in shell("topic", "describe", "safe").out
    ended = shell("topic", "restore", "safe", "--swap", "--yes")
    assert (ended.code, "automq.deletion.protection" in ended.err) == (1, True)


def test_a_malformed_or_validate_only_request_changes_nothing(broker, shell):
    def code_of(*entries, others=(), **options):
        configs = [ConfigEntry(*each, incremental_operation=AlterConfigOpType.SET) for each in entries]
        resources = [ConfigResource("topic", name, incremental_configs=configs) for name in ("trash:kept", *others)]
        return admin.incremental_alter_configs(resources, **options)[resources[0]].exception(30).args[0].name()

    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    purge = ("purge", json.dumps({"topic_id": deleted(broker, "kept", "a")}))
    assert code_of(purge, validate_only=True) == "INVALID_REQUEST"
    assert code_of(purge, ("release", "")) == code_of(("purge", "{")) == code_of(("other", "")) == "INVALID_REQUEST"
    assert code_of(purge, others=["trash:other"]) == "TOPIC_EXCEPTION"
    assert len(shell("topic", "trash", "kept", "--json").json) == 1


def test_a_purge_is_refused_if_the_topic_was_restored_and_deleted_again_during_the_question(broker, shell):
    topic_id = deleted(broker, "asked", "a")
    keyboard, terminal = pty.openpty()
    command = [sys.executable, "-m", "automq_broker", "topic", "purge", "asked", "--bootstrap-server", broker.bootstrap]
    with subprocess.Popen(command, stdin=terminal, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as purge:
        try:
            assert purge.stdout.read(4) == b"This"
            assert shell("topic", "restore", "asked").code == 0
            assert deleted(broker, "asked", "b") == topic_id
        finally:
            os.write(keyboard, b"y\n")
        assert b"nothing was purged" in purge.communicate()[1]
    os.close(keyboard)
    os.close(terminal)
    assert purge.returncode == 1
    assert shell("topic", "restore", "asked").code == 0
    assert consume(broker, "asked") == {0: "a", 1: "b"}
