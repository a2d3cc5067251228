"""What the console's calls tell of a real broker, beside what a real client did there."""

import contextlib
import time

import pytest
from automq_broker.wire.apis.k88_streams_group_heartbeat import StreamsGroupHeartbeatRequest, Subtopology, Topology
from clients.differential.world import World, batch
from confluent_kafka import Consumer, Producer, TopicPartition
from console.visiting import Visit
from fakes.coordinators.share_requests import ACCEPT, ShareRequests, acquired
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import wait_until

KEPT = {"retention.ms": "-1"}
"""The timestamps of `batch` are old: retention would delete its records at its next check."""


def test_a_default_is_the_value_that_a_config_goes_back_to(visit: Visit) -> None:
    configs = {"retention.ms": "1000000", "segment.ms": "1000000", "max.message.bytes": "5000"}
    visit.ask("create-topic", topic="configured", partitions=1, configs=configs)
    defaults = {row["name"]: row["default"] for row in visit.ask("configs", topic="configured")["configs"]}
    visit.ask("configure-topic", topic="configured", configs=dict.fromkeys(configs))
    assert defaults == {row["name"]: row["value"] for row in visit.ask("configs", topic="configured")["configs"]}
    assert defaults["retention.ms"] == "7200000"


@pytest.mark.parametrize(
    ("call", "question", "status"),
    [
        ("partitions", {"topic": "absent"}, 404),
        ("send", {"topic": "absent"}, 404),
        ("partitions", {"topic": "no name"}, 400),
        ("send", {"topic": "absent", "value": "\ud800"}, 400),
        ("records", {"topic": "absent", "ranges": [[0, -1, 2**63]]}, 400),
        ("create-topic", {"topic": "absent", "partitions": 2**31 - 1, "configs": {}}, 400),
        ("cluster", {"view": "dry-run"}, 409),
        ("unknown", {}, 404),
    ],
)
def test_a_wrong_question_is_refused_and_creates_nothing(
    visit: Visit, call: str, question: dict[str, object], status: int
) -> None:
    assert visit.status(call, **question) == status
    assert "absent" not in {topic["name"] for topic in visit.ask("topics")["topics"]}


@pytest.mark.parametrize(
    ("call", "question", "words"),
    [
        *((call, {}, 'there is no topic "ordres"') for call in ("partitions", "configs", "send", "delete-topic")),
        ("grow-topic", {"partitions": 2}, 'there is no topic "ordres"'),
        ("configure-topic", {"configs": KEPT}, 'there is no topic "ordres"'),
        ("create-topic", {"partitions": 2**31, "configs": {}}, "partitions: this number is too large"),
        ("grow-topic", {"partitions": -1}, "partitions: must be at least 0"),
        ("partitions", {"topic": "x" * 250}, "topic: must have at most 249 characters"),
    ],
)
def test_a_typing_error_is_told_in_plain_words(
    visit: Visit, call: str, question: dict[str, object], words: str
) -> None:
    assert visit.attempt(call, **{"topic": "ordres", **question})[1]["detail"] == words


def test_the_lag_of_a_share_group_leaves_out_what_was_acknowledged_out_of_order(world: World, visit: Visit) -> None:
    topic, group = world.topic(configs=KEPT), world.group()
    world.append(topic, batch(10))
    reset = {"group": group, "topic": topic, "offsets": [[0, 2]], "is_share": True}
    wait_until(lambda: visit.status("reset-offsets", **reset) == 200, 30, "the share coordinator is loaded")
    member = ShareRequests(group, topic, world.topic_id(topic))
    world.aside(member.beat(0))
    wait_until(lambda: acquired(world.aside(member.fetch())), 30, "the member has the records")
    world.aside(member.acknowledge((5, 7, ACCEPT)))
    described = visit.ask("group", group=group)
    (row,) = described["partitions"]
    assert row.items() >= {"topic": topic, "partition": 0, "committed": 2, "end": 10, "lag": 5}.items()
    assert [each["assignment"] for each in described["members"]] == [[[topic, [0]]]]
    assert [each["lag"] for each in visit.ask("groups")["groups"] if each["name"] == group] == [5]
    assert "has members" in visit.attempt("reset-offsets", **reset)[1]["detail"]


def test_a_streams_group_has_tasks_and_lag(world: World, visit: Visit) -> None:
    topic, group = world.topic(configs=KEPT), world.group()
    world.append(topic, batch(5))
    visit.ask("reset-offsets", group=group, topic=topic, offsets=[[0, 2]])
    topology = Topology(subtopologies=[Subtopology(subtopology_id="7", source_topics=[topic])])
    tasks = {"active_tasks": [], "standby_tasks": [], "warmup_tasks": []}
    world.aside(
        StreamsGroupHeartbeatRequest(
            group_id=group, member_id="m", rebalance_timeout_ms=60_000, topology=topology, **tasks
        )
    )
    described = visit.ask("group", group=group)
    assert (described["type"], described["lag"]) == ("streams", 3)
    assert [each["assignment"] for each in described["members"]] == [[["active", ["7_0"]]]]


def test_topic_configs_are_described_and_those_without_effect_are_marked(world: World, visit: Visit) -> None:
    configs = visit.ask("configs", topic=world.topic())["configs"]
    assert all(row["description"] for row in configs)
    without_effect = {row["name"] for row in configs if not row["has_effect"]}
    assert {"remote.storage.enable", "local.retention.ms", "preallocate"} <= without_effect
    assert not {"retention.ms", "cleanup.policy", "segment.bytes", "min.insync.replicas"} & without_effect


def test_broker_configs_have_their_source_and_no_sensitive_value(visit: Visit) -> None:
    configs = {row["name"]: row for row in visit.ask("broker-configs", node_id=1)["configs"]}
    assert (configs["log.retention.hours"]["value"], configs["log.retention.hours"]["source"]) == ("2", "Static")
    assert (configs["num.partitions"]["source"], bool(configs["num.partitions"]["description"])) == ("Default", True)
    assert {row["value"] for row in configs.values() if row["is_sensitive"]} == {None}
    assert visit.status("broker-configs", node_id=99) == 404


def test_a_topic_lists_its_groups_with_their_lag_in_it_until_they_are_deleted(world: World, visit: Visit) -> None:
    group, topics = world.group(), ["read-first", "read-second", "unread"]
    for topic, records in zip(topics, (5, 9, 1), strict=True):
        visit.ask("create-topic", topic=topic, partitions=1, configs=KEPT)
        world.append(topic, batch(records))
    for topic in topics[:2]:
        reset = {"group": group, "topic": topic, "offsets": [[0, 2]]}
        wait_until(lambda reset=reset: visit.status("reset-offsets", **reset) == 200, 30, "the coordinator is loaded")

    def lags() -> list[dict[str, int]]:
        return [{row["name"]: row["lag"] for row in visit.ask("topic-groups", topic=each)["groups"]} for each in topics]

    assert lags() == [{group: 3}, {group: 7}, {}]
    visit.ask("delete-group", group=group)
    assert lags() == [{}, {}, {}]
    assert visit.status("delete-group", group=group) == 404


def history(visit: Visit, since_s: int) -> list[list[float]]:
    return visit.ask("cluster", view="overview", since_s=since_s)["brokers"][0]["load"]["history"]


@pytest.mark.thorough
def test_sizes_rates_and_members_are_those_of_the_clients(lone: BrokerProcess, visit: Visit) -> None:
    began_s = int(time.time())
    visit.ask("create-topic", topic="loaded", partitions=1, configs={})
    # The step that holds what earlier tests sent ends first.
    wait_until(lambda: bool(history(visit, began_s + 1)), 60, "a step has ended", every_s=0.5)
    began_s = int(history(visit, began_s)[-1][0]) + 1
    producer = Producer({"bootstrap.servers": lone.bootstrap})
    for _ in range(20):
        producer.produce("loaded", bytes(100_000))
    assert producer.flush(30) == 0
    config = {
        "group.id": "new",
        "enable.auto.commit": False,
        "group.protocol": "consumer",
        "auto.offset.reset": "earliest",
    }
    with contextlib.closing(Consumer({"bootstrap.servers": lone.bootstrap, **config})) as consumer:
        consumer.subscribe(["loaded"])
        assert len(consumer.consume(20, 60)) == 20
        described = visit.ask("group", group="new")
        assert described["members"][0]["assignment"] == [["loaded", [0]]]
        assert described["partitions"] == [
            {"topic": "loaded", "partition": 0, "committed": None, "end": 20, "lag": None, "member": "rdkafka"}
            | {"lag_seconds": None, "lag_seconds_at_least": None, "problem": "no_commit", "note": "no commit"}
        ]
        consumer.commit(offsets=[TopicPartition("loaded", 0, 25)], asynchronous=False)
        described = visit.ask("group", group="new")
        assert (described["partitions"][0]["problem"], described["lag"]) == ("beyond_end", None)
    size, _, bytes_in, bytes_out, offsets = dict(visit.ask("cluster", view="sizes")["reports"]["1"]["rows"])["loaded"]
    assert [size, bytes_in, bytes_out, offsets] == pytest.approx([2e6, 2e6, 2e6, 20], rel=0.01)

    def charted() -> list[float]:
        return [sum(point[field] for point in history(visit, began_s)) for field in (1, 2)]

    # Bytes a second, of steps that take at least 2.5 s, and on a busy machine much longer than their 5 s.
    wait_until(lambda: all(2e6 / 60 < rate < 2e6 / 2 for rate in charted()), 60, "the chart has both", every_s=0.5)
