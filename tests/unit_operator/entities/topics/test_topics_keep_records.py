"""AutoMQTopics with slow brokers, late watches, clock skew and typos: no record is deleted unintentionally."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from itertools import count
from typing import Any

import pytest
from automq_broker.metadata.rows import REPLICATION_CONFIG
from automq_operator import kube, names
from automq_operator.observe.api.snapshot import PollingReader
from fakes.kubernetes.world import Brokers
from unit_operator.entities.support import Topics


def deleted() -> Topics:
    """Return a fixture in which the operator has seen the deletion of `payments`, whose policy also deletes the topic."""
    kafka = Topics()
    kafka.apply("payments", deletionPolicy="Delete")
    kafka.reconcile()
    kafka.delete("payments")
    asyncio.run(kafka.claim_reconciler.reconcile())
    return kafka


def think_better(kafka: Topics, how: str) -> None:
    if how == "renamed":
        kafka.apply("renamed", topicName="payments")
    else:
        kafka.apply("payments", deletionPolicy="Retain")


def ends_with_the_same_topic(kafka: Topics, before: Any) -> bool:
    for _ in range(3):
        kafka.reconcile()
    return kafka.resource("payments") is None and kafka.meta.state.topic("payments") == before


@pytest.mark.parametrize("how", ["renamed", "retained"])
def test_topic_wanted_again_during_a_slow_broker_call_is_kept(how: str, monkeypatch: pytest.MonkeyPatch) -> None:
    kafka, read = deleted(), Brokers.read
    before = kafka.meta.state.topic("payments")

    async def slowly(*arguments: Any, **query: Any) -> Any:
        think_better(kafka, how)
        kafka.world.api.now += 10
        return await read(*arguments, **query)

    with monkeypatch.context() as patch:
        patch.setattr(Brokers, "read", slowly)
        asyncio.run(kafka.claim_reconciler.reconcile())
    assert ends_with_the_same_topic(kafka, before)


@pytest.mark.parametrize("how", ["renamed", "retained"])
def test_topic_wanted_again_is_kept_before_the_watch_reports_it(how: str, monkeypatch: pytest.MonkeyPatch) -> None:
    kafka, of = deleted(), PollingReader.of
    before = kafka.meta.state.topic("payments")
    seen = asyncio.run(kafka.world.api.list_all(kube.TOPIC))
    think_better(kafka, how)

    async def late(views: PollingReader, kind: kube.Kind, *where: str) -> list[kube.Object]:
        return seen if kind is kube.TOPIC else await of(views, kind, *where)

    with monkeypatch.context() as patch:
        patch.setattr(PollingReader, "of", late)
        kafka.reconcile()
    assert ends_with_the_same_topic(kafka, before)


@pytest.mark.parametrize("ahead_s", [-30, 30])
def test_topic_deletion_waits_ten_seconds_whatever_the_api_servers_clock(ahead_s: int) -> None:
    kafka = Topics()
    kafka.apply("payments", deletionPolicy="Delete")
    kafka.reconcile()
    kafka.world.api.now += ahead_s
    kafka.delete("payments")
    kafka.world.api.now -= ahead_s
    asyncio.run(kafka.claim_reconciler.reconcile())
    assert kafka.topic("payments") is not None
    kafka.reconcile()
    assert (kafka.resource("payments"), kafka.topic("payments")) == (None, None)


@pytest.mark.parametrize("config", [{"retention.ms": "30d"}, {"retention.ms": 5, "segment.mss": 5}], ids=str)
def test_rejected_and_then_removed_config_keeps_its_manual_value(config: dict[str, object]) -> None:
    kafka = Topics()
    kafka.meta.topic("ledger", 1)
    kafka.configure("ledger", retention_ms="-1")
    kafka.apply("ledger", config=config)
    kafka.reconcile()
    assert kafka.ready_condition("ledger")[1] == "Refused"
    kafka.apply("ledger")
    kafka.reconcile()
    assert kafka.topic("ledger") == (1, {"retention.ms": "-1"})
    assert kafka.resource("ledger")["status"]["otherConfig"] == ["retention.ms"]


def test_config_set_before_a_typo_is_unset_when_the_typo_is_removed() -> None:
    kafka = Topics()
    for config in ({"retention.ms": 5}, {"retention.ms": "30d"}, {}):
        kafka.apply("ledger", config=config)
        kafka.reconcile()
    assert kafka.topic("ledger") == (1, {})


def test_resource_moved_to_another_cluster_and_deleted_deletes_no_topic_there() -> None:
    kafka = Topics()
    kafka.apply("retained", topicName="payments")
    kafka.reconcile()
    kafka.delete("retained")
    kafka.apply("payments", cluster="staging", deletionPolicy="Delete")
    kafka.resource("payments")["metadata"]["finalizers"] = [names.TOPIC_FINALIZER]
    kafka.resource("payments")["status"] = {"clusterId": "of-staging", "topicId": "A" * 22, "conditions": []}
    before = kafka.meta.state.topic("payments")
    kafka.apply("payments", deletionPolicy="Delete")
    kafka.delete("payments")
    assert ends_with_the_same_topic(kafka, before)


def test_moved_resource_does_not_unset_its_former_configs_in_the_new_cluster() -> None:
    kafka = Topics()
    kafka.meta.topic("ledger", 1)
    kafka.configure("ledger", retention_ms="-1")
    kafka.apply("ledger", cluster="staging", config={"retention.ms": 5})
    kafka.resource("ledger")["status"] = {"clusterId": "of-staging", "topicId": "A" * 22, "config": ["retention.ms"]}
    kafka.apply("ledger")
    for _ in range(2):
        kafka.reconcile()
    assert kafka.topic("ledger") == (1, {"retention.ms": "-1"})


@pytest.mark.parametrize("value", [3, "three"])
def test_internal_replica_count_config_is_refused(value: object) -> None:
    kafka = Topics()
    kafka.meta.topic("payments", 1)
    kafka.apply("payments", config={REPLICATION_CONFIG: value})
    pause_s = kafka.reconcile()
    assert kafka.meta.state.topic("payments").replication_factor == 1
    assert (kafka.ready_condition("payments")[1], pause_s) == ("Refused", 60)


def test_topic_with_a_non_numeric_stored_replica_count_has_one_replica() -> None:
    kafka = Topics()
    kafka.meta.topic("payments", 1)
    assert replace(kafka.meta.state.topic("payments"), configs={REPLICATION_CONFIG: "three"}).replication_factor == 1


def test_refusal_longer_than_a_condition_message_is_reported_once() -> None:
    kafka = Topics()
    kafka.apply("payments", config={"retention.ms": "9" * 2000})
    for _ in range(3):
        kafka.reconcile()
    assert len(kafka.notes()) == 1


@pytest.mark.parametrize("is_new", [False, True])
def test_config_is_unset_even_if_the_operator_died_just_after_setting_it(
    is_new: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    kafka, change = Topics(), Brokers.change
    if not is_new:
        kafka.apply("payments", partitions=1)
        kafka.reconcile()

    async def change_and_end(*arguments: Any, **options: Any) -> None:
        await change(*arguments, **options)
        raise EOFError

    kafka.apply("payments", partitions=1, config={"retention.ms": 5})
    with monkeypatch.context() as patch, pytest.raises(EOFError):
        patch.setattr(Brokers, "change", change_and_end)
        kafka.reconcile()
    assert kafka.topic("payments") == (1, {"retention.ms": "5"})
    kafka.claim_reconciler = kafka.make()
    kafka.apply("payments", partitions=1)
    kafka.reconcile()
    assert kafka.topic("payments") == (1, {})


@pytest.mark.parametrize("why", ["the namespace ends", "a policy refuses Events", "nothing"])
def test_unreadable_namespace_deletes_no_topic_before_its_cluster_is_deleted(why: str) -> None:
    kafka = deleted()
    api = kafka.world.api
    api.forbidden = frozenset({"Namespace"})
    api.ending_namespaces = {"shop"} if why == "the namespace ends" else set()
    api.denied = frozenset({("create", "Event")} if why == "a policy refuses Events" else ())
    kafka.reconcile()
    assert kafka.resource("payments") is None
    assert (kafka.topic("payments") is not None) == (why == "the namespace ends")


def test_no_topic_is_deleted_if_the_role_is_deleted_just_before_the_event() -> None:
    kafka = deleted()
    api = kafka.world.api
    api.forbidden, api.denied = frozenset({"Namespace"}), frozenset({("create", "Event")})
    api.before_create = lambda _: setattr(api, "forbidden", frozenset({"Namespace", "AutoMQCluster"}))
    with pytest.raises(kube.ForbiddenError):
        kafka.reconcile()
    assert kafka.topic("payments") is not None


@pytest.mark.parametrize(("unanswered", "is_ending"), [(3, True), (10**6, False)])
def test_unanswered_event_is_retried_for_a_while(unanswered: int, is_ending: bool) -> None:
    kafka, tries = deleted(), count(1)
    api = kafka.world.api

    def admit(_: kube.Object) -> None:
        if next(tries) <= unanswered:
            raise kube.UnavailableError("too many requests")

    api.forbidden, api.before_create = frozenset({"Namespace"}), admit
    api.ending_namespaces = {"shop"} if is_ending else set()
    for _ in range(30):
        with suppress(kube.UnavailableError):
            kafka.reconcile()
    assert kafka.resource("payments") is None
    assert (kafka.topic("payments") is not None) == is_ending


def test_deleting_the_crd_deletes_no_topic() -> None:
    kafka = deleted()
    kafka.world.api.ending_kinds = {kube.TOPIC.kind}
    assert ends_with_the_same_topic(kafka, kafka.meta.state.topic("payments"))


def without_answers() -> Topics:
    """Like `deleted`, but the operator may not read its namespace and its Events reach a busy API server."""

    def admit(_: kube.Object) -> None:
        raise kube.UnavailableError("too many requests")

    kafka = deleted()
    kafka.world.api.forbidden, kafka.world.api.before_create = frozenset({"Namespace"}), admit
    return kafka


def test_waiting_for_an_event_response_blocks_no_other_topic() -> None:
    kafka = without_answers()
    kafka.apply("refunds")
    kafka.reconcile()
    assert None not in (kafka.topic("refunds"), kafka.topic("payments"))


def test_outage_before_the_first_event_does_not_count_towards_the_wait() -> None:
    kafka = without_answers()
    kafka.world.api.now += 200
    kafka.reconcile()
    assert kafka.topic("payments") is not None


def test_each_topic_gets_the_full_wait() -> None:
    kafka = without_answers()
    kafka.apply("refunds", deletionPolicy="Delete")
    for turn in range(14):
        if turn == 10:
            kafka.delete("refunds")
        with suppress(kube.UnavailableError):
            kafka.reconcile()
    assert (kafka.topic("payments"), kafka.topic("refunds")) == (None, (1, {}))


def test_cluster_deleted_during_the_wait_for_the_event_deletes_no_topic() -> None:
    kafka = deleted()
    api = kafka.world.api
    api.forbidden = frozenset({"Namespace"})
    api.before_create = lambda _: api.remove(kafka.world.resource)
    kafka.reconcile()
    assert kafka.topic("payments") is not None
