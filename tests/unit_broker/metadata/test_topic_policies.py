"""The controller's rules for topic policies and deletion protection."""

from random import Random
from uuid import uuid4

import pytest
from automq_broker.contract.trash import PROTECTION_CONFIG, RETENTION_CONFIG
from automq_broker.kernel.errors import ClientFault
from automq_broker.metadata import trash
from automq_broker.metadata.commands import CreatePartitions, CreateTopic, DeleteTopic, SetConfigs
from automq_broker.metadata.keyspaces import MIN_RETENTIONS, STATIC_TOPIC_DEFAULTS, TOPIC_POLICIES, TopicLimits
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.tables import Table
from automq_broker.wire.codes import ErrorCode
from fakes.metadata.meta_world import MetaWorld

DAY = 86_400_000


@pytest.fixture
def world():
    world = MetaWorld(nodes=2)
    configure(world, "", {RETENTION_CONFIG: str(DAY)}, kind=ResourceType.BROKER)
    return world


def limit(world, prefix, owner="", **limits):
    world.do(TOPIC_POLICIES.command({(prefix, owner): TopicLimits(**limits)}))


def configure(world, name, upserts=None, deletes=(), kind=ResourceType.TOPIC):
    world.do(SetConfigs(resource_type=kind, resource_name=name, upserts=upserts or {}, deletes=deletes))


def delete(world, name):
    topic_id = world.state.topic_ids[name]
    world.do(DeleteTopic(topic_id=topic_id, now_ms=0))
    return topic_id


def restore(world, topic_id, name, swaps=False):
    world.do(trash.RestoreTopic(topic_id=topic_id, name=name, new_topic_id=uuid4(), swaps=swaps, now_ms=0))


def grow(world, name, total):
    world.do(CreatePartitions(topic_id=world.state.topic_ids[name], total=total))


def refused(text, code=ErrorCode.POLICY_VIOLATION):
    return pytest.raises(ClientFault, match=text, check=lambda fault: fault.code == code)


def test_the_topics_of_a_prefix_share_its_partitions(world):
    world.topic("shop.old", 4)
    limit(world, "shop.", partitions=10)
    world.topic("shop.a", 3)
    world.topic("shopping", 50)
    with refused(r"start with 'shop\.' allows 10 partitions in all. 7 are in use, and 'shop.b' needs 4 more"):
        world.topic("shop.b", 4)
    with refused("needs 4 more"):
        grow(world, "shop.a", 7)
    grow(world, "shop.a", 6)
    delete(world, "shop.old")
    world.topic("shop.b", 4)
    with refused("10 are in use"):
        world.topic("shop.c")


def require(world, prefix, minimum_ms, **limits):
    world.do(MIN_RETENTIONS.command({(prefix, ""): minimum_ms}))
    limit(world, prefix, **limits)


def test_no_change_takes_a_topic_further_below_the_minimum_retention(world):
    world.topic("shop.old", configs={"retention.ms": "5"})
    moved = world.topic("other", configs={"retention.ms": "5"}).name
    require(world, "shop.", DAY)
    with refused(f"requires a retention.ms of at least {DAY}. 'shop.a' would have 1"):
        world.topic("shop.a", configs={"retention.ms": "1"})
    world.topic("shop.a", configs={"retention.ms": "-1"})
    for name in ("shop.a", "shop.old"):
        with refused("at least"):
            configure(world, name, {"retention.ms": "0"})
    configure(world, "shop.old", {"retention.ms": "6", "segment.ms": "9"})
    with refused("at least"):
        restore(world, delete(world, moved), "shop.moved")
    configure(world, "", {"log.retention.ms": "7"}, kind=ResourceType.BROKER)
    with refused("would inherit the cluster's default, 7"):
        configure(world, "shop.a", deletes=("retention.ms",))
    world.topic("shop.b")
    assert world.state.configs(ResourceType.TOPIC, "shop.b")["retention.ms"] == str(DAY)


def test_a_size_limit_cannot_defeat_the_minimum_retention(world):
    require(world, "shop.", DAY)
    world.topic("shop.a")
    with refused(r"allows no retention.bytes limit. 'shop.a' would have 1000"):
        configure(world, "shop.a", {"retention.bytes": "1000"})
    limit(world, "", retention_bytes=1000)
    configure(world, "shop.a", {"retention.bytes": "1000"})
    world.topic("shop.b")
    with refused("no retention.bytes below 1000"):
        world.topic("shop.c", configs={"retention.bytes": "999"})


def test_a_minimum_ends_when_0_4_0_deletes_its_policy(world):
    require(world, "shop.", DAY)
    limit(world, "other.", partitions=1)
    world.do(TOPIC_POLICIES.command(deletes=[("shop.", "")]))
    assert world.topic("shop.a", configs={"retention.ms": "1"}).configs["retention.ms"] == "1"


def test_a_full_prefix_does_not_change_the_result_for_an_existing_topic(world):
    """Applications create their topics at every start, and brokers repeat a command after a lost response."""
    limit(world, "", partitions=1)
    topic = world.topic("a")
    assert world.do(CreateTopic(name="a", topic_id=topic.topic_id, partitions=1)).topic == topic
    with refused("already exists", ErrorCode.TOPIC_ALREADY_EXISTS):
        world.topic("a")


def test_all_overlapping_policies_apply(world):
    limit(world, "", partitions=12)
    limit(world, "shop.", partitions=100, retention_ms=3 * DAY)
    limit(world, "shop.", "operator", partitions=8)
    limit(world, "shop.eu.", partitions=3, retention_ms=5 * DAY)
    with refused(r"'shop\.eu\.' allows 3"):
        world.topic("shop.eu.a", 4)
    assert world.topic("shop.eu.a", 3).configs == {"retention.ms": str(3 * DAY)}
    with refused(r"'shop\.' allows 8"):
        world.topic("shop.us.a", 6)
    with refused("all topics allows 12"):
        world.topic("other", 10)


def test_internal_topics_are_exempt_and_do_not_count(world):
    world.topic("__consumer_offsets", 50)
    limit(world, "", partitions=1, retention_ms=DAY)
    assert world.topic("__share_group_state", 50).configs["retention.ms"] == "-1"
    with refused("0 are in use"):
        world.topic("__mine", 2)
    world.topic("a")


@pytest.mark.parametrize("config", ["retention.ms", "retention.bytes"])
@pytest.mark.parametrize("value", ["1001", "-1", " +2000 "])
def test_a_retention_above_the_maximum_is_refused(world, config, value):
    limit(world, "t", retention_ms=1000, retention_bytes=1000)
    with refused(f"{config} of at most 1000"):
        world.topic("t", configs={config: value})
    world.topic("t", configs={config: "1000"})
    with refused(f"{config} of at most 1000"):
        configure(world, "t", {config: value})


def test_a_new_topic_inherits_only_a_default_within_the_maximum(world):
    limit(world, "t", retention_ms=3 * DAY, retention_bytes=1000)
    assert world.topic("t1").configs == {"retention.ms": str(3 * DAY), "retention.bytes": "1000"}
    with refused("would inherit the cluster's default, 604800000"):
        configure(world, "t1", deletes=("retention.ms",))
    world.do(STATIC_TOPIC_DEFAULTS.command({"retention.ms": str(DAY)}))
    assert world.topic("t2").configs == {"retention.bytes": "1000"}
    configure(world, "t1", deletes=("retention.ms",))
    configure(world, "", {"log.retention.ms": "-1", "log.retention.bytes": "999"}, kind=ResourceType.BROKER)
    assert world.topic("t3").configs == {"retention.ms": str(3 * DAY)}


def test_an_empty_cleanup_policy_cannot_turn_retention_off(world):
    world.topic("t.old", configs={"cleanup.policy": ""})
    limit(world, "t", retention_ms=DAY)
    with refused("empty cleanup.policy"):
        world.topic("t", configs={"cleanup.policy": " "})
    world.topic("t", configs={"cleanup.policy": "compact"})
    with refused("empty cleanup.policy"):
        configure(world, "t", {"cleanup.policy": ""})
    configure(world, "t.old", {"segment.ms": "5"})


def test_only_the_unlimited_retention_of_a_repartition_topic_is_lowered(world):
    limit(world, "app", retention_ms=30 * DAY)
    unlimited = {"retention.ms": "-1"}
    assert world.topic("app-a-repartition", configs=unlimited).configs == {"retention.ms": str(30 * DAY)}
    assert world.topic("other-a-repartition", configs=unlimited).configs == unlimited
    with refused("at most"):
        world.topic("app-b-repartition", configs={"retention.ms": str(31 * DAY)})


def test_an_existing_violation_can_stay_or_shrink_but_not_grow(world):
    world.topic("t.own", 5, configs={"retention.ms": "-1"})
    world.topic("t.inherits", 5)
    before = list(world.state.topics())
    limit(world, "t.", partitions=4, retention_ms=DAY, retention_bytes=1000)
    assert list(world.state.topics()) == before
    for name in ("t.own", "t.inherits"):
        configure(world, name, {"compression.type": "zstd"})
        configure(world, name, {"retention.ms": str(5 * DAY), "retention.bytes": "5000"})
        configure(world, name, {"retention.ms": str(5 * DAY), "segment.ms": "5"})
        with refused("retention.ms"):
            configure(world, name, {"retention.ms": str(6 * DAY)})
        with refused(r"-1 \(unlimited\)"):
            configure(world, name, deletes=("retention.bytes",))
        with refused("10 are in use"):
            grow(world, name, 6)


def test_the_commands_of_one_commit_count_each_other_and_a_failed_commit_counts_nothing(world):
    limit(world, "t", partitions=5)
    draft = world.state.draft()
    for name in ("t1", "t2"):
        for record in draft.decide(CreateTopic(name=name, topic_id=uuid4(), partitions=2)).records:
            draft.replay(record)
    with refused("4 are in use"):
        draft.draft().decide(CreateTopic(name="t3", topic_id=uuid4(), partitions=2))
    world.topic("t3", 5)


def test_the_topics_are_scanned_once_for_any_number_of_commits(world, monkeypatch):
    limit(world, "t", partitions=1000)
    scans, iterate = [], Table.__iter__
    monkeypatch.setattr(Table, "__iter__", lambda table: scans.append(table) or iterate(table))
    for number in range(50):
        world.topic(f"t{number}")
    assert sum(table is world.state.topic_ids or table is world.state.stored_topics for table in scans) == 1


def test_the_counts_follow_random_changes(world):
    rng, prefixes = Random(1), ["", "a", "ab", "b"]
    for _ in range(300):
        name = "".join(rng.choices("ab", k=3))
        if world.state.trash and rng.random() < 0.3:
            topic_id = rng.choice(list(world.state.trash))
            if rng.random() < 0.5:
                restore(world, topic_id, name, swaps=True)
            else:
                world.do(trash.PurgeTopic(topic_id=topic_id, now_ms=0))
        elif (topic := world.state.topic(name)) is None:
            world.topic(name, rng.randint(1, 3), configs={RETENTION_CONFIG: rng.choice(["0", "1000"])})
        elif rng.random() < 0.5:
            grow(world, name, len(topic.partitions) + 2)
        else:
            delete(world, name)
        prefix = rng.choice(prefixes)
        expected = sum(len(each.partitions) for each in world.state.topics() if each.name.startswith(prefix))
        assert world.state.prefix_counts.count(prefix) == expected


def test_a_restore_needs_room_for_the_partitions(world):
    limit(world, "t", partitions=5)
    world.topic("t", 4)
    topic_id = delete(world, "t")
    world.topic("t", 2)
    world.topic("t.other", 2)
    with refused("4 are in use"):
        restore(world, topic_id, "t.old")
    with refused("2 are in use"):
        restore(world, topic_id, "t", swaps=True)
    delete(world, "t.other")
    restore(world, topic_id, "t", swaps=True)
    assert world.state.prefix_counts.count("t") == 4


def test_a_restore_keeps_an_old_violation_only_under_the_old_name(world):
    world.topic("a", configs={"retention.ms": "-1"})
    topic_id = delete(world, "a")
    limit(world, "a", retention_ms=DAY)
    limit(world, "b", retention_ms=DAY)
    with refused("start with 'b' allows a retention.ms"):
        restore(world, topic_id, "b")
    with refused("start with 'a' allows a retention.ms"):
        restore(world, topic_id, "a2")
    restore(world, topic_id, "a")
    assert world.state.topic("a").configs["retention.ms"] == "-1"


def test_a_topic_that_is_restored_under_a_policy_gets_its_maximum_like_a_new_topic(world):
    world.topic("a")
    limit(world, "b", retention_ms=DAY)
    restore(world, delete(world, "a"), "b")
    assert world.state.topic("b").configs["retention.ms"] == str(DAY)


def test_a_protected_topic_cannot_be_swapped_out(world):
    world.topic("t")
    topic_id = delete(world, "t")
    newcomer = world.topic("t", configs={PROTECTION_CONFIG: "true"})
    with refused("protected", ErrorCode.TOPIC_DELETION_DISABLED):
        restore(world, topic_id, "t", swaps=True)
    assert world.state.topic("t") == newcomer


@pytest.mark.parametrize("value", ["true", " TRUE "])
def test_a_protected_topic_is_deleted_only_after_its_config_changes(world, value):
    for name in ("a", "b"):
        world.topic(name, configs={PROTECTION_CONFIG: value})
        with refused(f"topic configs {name} --set {PROTECTION_CONFIG}=false", ErrorCode.TOPIC_DELETION_DISABLED):
            delete(world, name)
    configure(world, "a", {PROTECTION_CONFIG: "false"})
    configure(world, "b", deletes=(PROTECTION_CONFIG,))
    delete(world, "a")
    delete(world, "b")
    assert list(world.state.topics()) == []
