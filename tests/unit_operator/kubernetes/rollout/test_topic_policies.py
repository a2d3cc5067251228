"""An AutoMQCluster's topic policies, trash retention and erasure deadline. The policies use the broker's real code."""

import pytest
from automq_broker.contract import admin
from automq_broker.metadata import topic_policies
from unit_operator.entities.support import Topics, as_new_cluster
from unit_operator.kubernetes.rollout.support import pods_of

SHOP = {"prefix": "shop-", "maxPartitions": 10, "minRetentionMs": 1, "maxRetentionMs": 5000}
CONFIGS = {"automq.trash.retention.ms": "60000", "automq.erasure.deadline.ms": "3600000", "log.retention.ms": "1"}


@pytest.fixture
def kafka() -> Topics:
    kafka = Topics()
    as_new_cluster(kafka.meta)
    return kafka


def policies(kafka: Topics) -> set[tuple[str, str, int | None]]:
    return {(each.owner, each.prefix, each.limits.partitions) for each in topic_policies.all_policies(kafka.meta.state)}


def reported(kafka: Topics, kind: str = "TopicPoliciesReady") -> tuple[str, ...]:
    found = kafka.world.condition(kind)
    return (found["status"], found["reason"], found["message"]) if found else ()


def test_policies_follow_the_spec_without_a_restart_and_those_of_commands_stay(kafka: Topics) -> None:
    world, reconciler = kafka.world, kafka.world.operator()
    before = pods_of(world)
    kafka.post(admin.APPLY_TOPIC_POLICIES, set=({"prefix": "shop-", "max_partitions": 99},))
    world.change(topicPolicies=[SHOP, {"prefix": "", "maxPartitions": 1000}])
    world.settle(reconciler)
    assert policies(kafka) == {("", "shop-", 99), ("operator", "shop-", 10), ("operator", "", 1000)}
    assert reported(kafka)[:2] == ("True", "Applied")
    world.change(topicPolicies=[SHOP | {"maxPartitions": 20}])
    world.settle(reconciler)
    assert policies(kafka) == {("", "shop-", 99), ("operator", "shop-", 20)}
    world.change(topicPolicies=[])
    world.settle(world.operator())
    assert (policies(kafka), reported(kafka)) == ({("", "shop-", 99)}, ()), "also by an operator that did not set them"
    assert pods_of(world) == before


def test_policy_that_is_removed_right_after_it_was_applied_does_not_stay(kafka: Topics) -> None:
    world, reconciler = kafka.world, kafka.world.operator()
    world.change(topicPolicies=[SHOP])
    world.run(reconciler, 1)
    assert policies(kafka)
    world.change(topicPolicies=[])
    world.run(reconciler, 1)
    assert not policies(kafka)


def test_policy_that_someone_deleted_is_set_again(kafka: Topics) -> None:
    world, reconciler = kafka.world, kafka.world.operator()
    world.change(topicPolicies=[SHOP])
    world.settle(reconciler)
    kafka.post(admin.APPLY_TOPIC_POLICIES, owner="operator", is_complete=True)
    world.run(reconciler, 3, seconds=31.0)
    assert policies(kafka) == {("operator", "shop-", 10)}


def test_existing_topics_are_reported_briefly_and_not_changed(kafka: Topics) -> None:
    world, reconciler = kafka.world, kafka.world.operator()
    for number in range(30):
        kafka.meta.topic(f"shop-{number:02}", configs={"retention.ms": "9000"})
    world.change(topicPolicies=[SHOP])
    world.settle(reconciler)
    assert reported(kafka) == (
        "True",
        "TopicsViolate",
        'prefix "shop-": 30 partitions exceed the limit of 10, topic shop-00 has retention.ms=9000 (and 29 more); '
        "see automq policy list",
    )
    assert kafka.topic("shop-00") == (1, {"retention.ms": "9000"})
    assert world.condition("Ready")["status"] == "True"


@pytest.mark.parametrize(("wanted", "reads"), [([], 0), ([SHOP], 2)])
def test_idle_cluster_is_asked_once_a_minute_and_only_if_it_has_policies(kafka: Topics, wanted, reads) -> None:
    world, reconciler = kafka.world, kafka.world.operator()
    world.change(topicPolicies=wanted)
    world.settle(reconciler)
    world.read.clear()
    records = len(kafka.meta.records)
    world.run(reconciler, 13, seconds=10.0)
    assert (world.read, len(kafka.meta.records)) == (["topic-policies"] * reads, records)


def test_refusal_of_the_brokers_is_quoted(monkeypatch: pytest.MonkeyPatch) -> None:
    kafka = Topics()
    monkeypatch.setattr("automq_broker.admin.policy_actions.admin.PAGE_ROWS_MAX", 0)
    kafka.world.change(topicPolicies=[SHOP])
    kafka.world.run(kafka.world.operator(), 2)
    assert reported(kafka)[:2] == ("False", "Refused")
    assert "at most 0 topic policies" in reported(kafka)[2]
