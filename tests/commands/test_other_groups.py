"""`automq group` with groups that its client library does not describe, and with typing errors."""

import re
from collections.abc import Iterator

import pytest
from automq_broker import cli
from automq_broker.contract import lag_resource
from automq_broker.kernel.errors import Refused
from automq_broker.wire.apis.k11_join_group import JoinGroupRequest, JoinGroupRequestProtocol
from automq_broker.wire.apis.k68_consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from automq_broker.wire.apis.k88_streams_group_heartbeat import StreamsGroupHeartbeatRequest, Subtopology, Topology
from clients.dead_letters_support import use_dead_letters
from clients.differential.world import World, batch
from commands.world import Shell, started
from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition
from confluent_kafka.admin import AdminClient
from fakes.coordinators.share_requests import ACCEPT, ShareRequests, acquired

SETTINGS = {
    "group.consumer.max.session.timeout.ms": "600000",
    "group.consumer.session.timeout.ms": "600000",
    "group.consumer.assignment.interval.ms": "0",
    "offsets.topic.num.partitions": "1",
    "share.coordinator.state.topic.num.partitions": "1",
    "group.streams.initial.rebalance.delay.ms": "0",
    "group.initial.rebalance.delay.ms": "0",
}


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    broker = started(tmp_path_factory.mktemp("broker"), **SETTINGS)
    try:
        assert Shell(broker.bootstrap)("group", "list", "--json").json == []
        yield World(host="127.0.0.1", port=broker.port)
    finally:
        broker.stop()


@pytest.fixture(scope="module")
def topic(world: World) -> str:
    name = world.topic()
    world.append(name, batch(5))
    return name


@pytest.fixture
def shell(world: World) -> Shell:
    return Shell(f"{world.host}:{world.port}")


def test_a_streams_group_is_shown_with_its_tasks_and_lag(shell: Shell, world: World, topic: str) -> None:
    group = world.group("streams")
    reset = ("group", "reset-offsets", group, "--topic", topic, "--execute", "--to")
    shell(*reset, 2)
    topology = Topology(subtopologies=[Subtopology(subtopology_id="0", source_topics=[topic])])
    said = {"group_id": group, "member_id": "m", "active_tasks": [], "standby_tasks": [], "warmup_tasks": []}
    world.aside(StreamsGroupHeartbeatRequest(rebalance_timeout_ms=1, topology=topology, **said))
    assert {"group": group, "state": "STABLE", "protocol": "streams", "lag": 3, "lag_at_least": None} in shell(
        "group", "list", "--json"
    ).json
    described = shell("group", "describe", group, "--json").json
    assert (described["members"][0]["tasks"], described["partitions"][0]["lag"]) == ({"active": ["0_0"]}, 3)
    assert "0_0" in shell("group", "describe", group).out
    assert "has members; stop them first" in shell(*reset, 0).err
    assert "NON_EMPTY_GROUP" in shell("group", "delete", group, "--yes").err
    world.aside(StreamsGroupHeartbeatRequest(member_epoch=-1, **said))
    shell(*reset, "latest")
    assert shell("group", "describe", group, "--json").json["partitions"][0]["lag"] == 0
    assert shell("group", "delete", group, "--yes").out == f"deleted group {group}\n"


def test_a_share_group_is_shown_reset_and_deleted(shell: Shell, world: World, topic: str) -> None:
    group = world.group("share")
    member = ShareRequests(group, topic, world.topic_id(topic))
    world.aside(member.create_group())
    reset = ("group", "reset-offsets", group, "--topic", topic, "--to", 1, "--json")
    assert shell(*reset, "--execute").json["partitions"][0]["before"] is None
    world.aside(member.beat(0))
    assert acquired(world.aside(member.fetch(max_wait_ms=10_000))) == [(1, 4, 1)]
    world.aside(member.acknowledge((1, 1, ACCEPT), (3, 3, ACCEPT)))
    assert {"group": group, "state": "STABLE", "protocol": "share", "lag": 2, "lag_at_least": None} in shell(
        "group", "list", "--json"
    ).json
    (row,) = shell("group", "describe", group, "--json").json["partitions"]
    expected = {"topic": topic, "partition": 0, "offset": 2, "end_offset": 5, "lag": 2, "client": "differential"}
    assert row.items() >= expected.items()
    assert shell(*reset).json["partitions"][0]["before"] == 2
    assert "NON_EMPTY_GROUP" in shell(*reset, "--execute").err
    world.aside(member.beat(-1))
    assert shell("group", "delete", group, "--yes").out == f"deleted group {group}\n"


def test_a_share_groups_dead_letter_topic_is_shown(shell: Shell, world: World, topic: str) -> None:
    group = world.group("letters")
    world.aside(ShareRequests(group, topic, world.topic_id(topic)).create_group())
    assert "dead_letters" not in shell("group", "describe", group, "--json").json
    use_dead_letters(world, group, letters := f"dlq.{topic}")
    shown = shell("group", "describe", group).out
    assert f"Dead-letter topic: {letters} (with key and value)\nThe topic does not exist" in shown
    shell("topic", "create", letters, "--config", "errors.deadletterqueue.group.enable=true")
    described = shell("group", "describe", group, "--json").json
    assert described["dead_letters"] == {"topic": letters, "copies_records": True}
    use_dead_letters(world, group, topic)
    assert "does not have errors.deadletterqueue.group.enable=true" in shell("group", "describe", group).out


def test_a_consumer_group_in_a_rebalance_is_shown_with_its_state(shell: Shell, world: World, topic: str) -> None:
    group = world.group("consumer")
    said = {"group_id": group, "rebalance_timeout_ms": 60_000, "subscribed_topic_names": [topic]}
    world.aside(ConsumerGroupHeartbeatRequest(member_id="first", topic_partitions=[], **said))
    assert "STABLE, consumer protocol, 1 member\n" in shell("group", "describe", group).out
    world.aside(ConsumerGroupHeartbeatRequest(member_id="second", topic_partitions=[], **said))
    assert {"group": group, "state": "RECONCILING", "protocol": "consumer", "lag": None, "lag_at_least": None} in shell(
        "group", "list", "--json"
    ).json
    assert "RECONCILING, consumer protocol, 2 members" in shell("group", "describe", group).out


def test_a_connect_group_is_shown_with_its_members(shell: Shell, world: World) -> None:
    group = world.group("connect")
    protocols = [JoinGroupRequestProtocol(name="default", metadata=b"")]
    timeouts = {"session_timeout_ms": 60_000, "rebalance_timeout_ms": 60_000}
    world.aside(JoinGroupRequest(group_id=group, protocol_type="connect", protocols=protocols, **timeouts), 3)
    described = shell("group", "describe", group, "--json").json
    assert (described["protocol"], len(described["members"])) == ("classic", 1)


def test_a_group_is_found_if_only_librdkafka_supports_the_login(
    shell: Shell, world: World, topic: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def unsupported(*_: object) -> None:
        raise Refused("unsupported mechanism")

    group = world.group("share")
    world.aside(ShareRequests(group, topic, world.topic_id(topic)).create_group())
    monkeypatch.setattr("automq_broker.commands.group.non_consumer_groups.login_of", unsupported)
    assert cli.run(["group", "describe", group, "--bootstrap-server", shell.bootstrap]) == 0
    assert "not a consumer group" in capsys.readouterr().out
    assert cli.run(["group", "describe", "absent", "--bootstrap-server", shell.bootstrap]) == 1
    assert "no group 'absent'" in capsys.readouterr().err


@pytest.mark.parametrize("lacking", [None, "resources", "login"])
def test_offsets_outside_the_log_and_missing_ones_are_shown_as_such(
    world: World, shell: Shell, lacking: str | None, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def unsupported(*_: object) -> None:
        raise Refused("unsupported mechanism")

    def said(*words: str) -> str:
        assert cli.run(["group", *words, "--bootstrap-server", shell.bootstrap]) == 0
        return " ".join(capsys.readouterr().out.split())

    world = World(host=world.host, port=world.port, scope=f"outside-{lacking}")
    topic, group = world.topic(partitions=3, configs={"retention.ms": "-1"}), world.group("outside")
    for partition in range(3):
        world.append(topic, batch(10), partition)
    admin = AdminClient({"bootstrap.servers": shell.bootstrap})
    offsets = ConsumerGroupTopicPartitions(group, [TopicPartition(topic, 0, 1), TopicPartition(topic, 1, 99)])
    admin.alter_consumer_group_offsets([offsets])[group].result(60)
    for deleted in admin.delete_records([TopicPartition(topic, 0, 4)]).values():
        deleted.result(60)
    if lacking == "login":
        monkeypatch.setattr("automq_broker.commands.group.non_consumer_groups.login_of", unsupported)
    elif lacking:  # Kafka takes them for invalid topic names
        for name in ("GROUPS", "LOGS", "GROUP"):
            monkeypatch.setattr(lag_resource, name, "unknown:")
    shown = said("describe", group)
    assert "Lag: at least 6 records" in shown
    assert re.search(f"{topic} 0 1 10 6 [0-9a-z ]*commit below the log start", shown)
    assert f"{topic} 1 99 10 commit beyond the end {topic} 2 10 no commit" in shown
    assert ("causes of lag" in shown) == bool(lacking)
    assert f"{group} EMPTY classic {'unknown' if lacking == 'login' else 'at least 6'}" in said("list")
    admin.delete_consumer_groups([group])[group].result(60)


def test_a_reset_says_when_it_creates_the_group(shell: Shell, world: World, topic: str) -> None:
    group = world.group("mistyped")
    reset = ("group", "reset-offsets", group, "--topic", topic, "--to", 0)
    assert "creates it as a consumer group" in shell(*reset).err
    assert "creates it as a consumer group" in shell(*reset, "--execute").err
    assert shell(*reset).err == ""


def test_what_is_named_twice_counts_once(shell: Shell, world: World, topic: str) -> None:
    group = world.group("twice")
    reset = ("group", "reset-offsets", group, "--topic", topic, "--to", 0, "--execute", "--json")
    assert len(shell(*reset, "--partition", 0, "--partition", 0).json["partitions"]) == 1
    assert shell("group", "delete", group, group, "--yes").out == f"deleted group {group}\n"


@pytest.mark.parametrize("group", ["reports[prod]", "reports[/eu]"])
def test_a_plan_shows_the_name_as_it_is(shell: Shell, topic: str, group: str) -> None:
    assert shell("group", "reset-offsets", group, "--topic", topic, "--to", 0).out.startswith(f"Group {group}\n")


def test_a_time_before_1970_is_the_start_of_the_log(shell: Shell, topic: str) -> None:
    plan = shell("group", "reset-offsets", "g", "--topic", topic, "--to", "1970-01-01T00:00:00+01:00", "--json").json
    assert plan["partitions"][0]["after"] == 0


@pytest.mark.parametrize("to", ["²", "0001-01-01"])
def test_a_target_that_is_neither_offset_nor_time_is_wrong_usage(shell: Shell, topic: str, to: str) -> None:
    assert shell("group", "reset-offsets", "g", "--topic", topic, "--to", to).code == 2
