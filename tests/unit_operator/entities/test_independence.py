"""AutoMQTopics and AutoMQUsers are independent: one resource blocks no other, and none waits for something impossible."""

from typing import Any

import pytest
from automq_broker.security.acls import Operation
from automq_operator import kube, names
from fakes.metadata.meta_world import MetaWorld
from fakes.virtual_time import run_virtual
from unit_operator.entities.support import READS, Topics, Users, relabel
from unit_operator.kubernetes.secrets.support import MUTUAL, running, with_user


@pytest.mark.parametrize("kind", [Topics, Users])
@pytest.mark.parametrize("sign", ["its node", "its pod"])
def test_a_broker_on_a_dead_node_is_not_waited_for(kind: type[Topics | Users], sign: str) -> None:
    kafka = kind()
    pod = kafka.world.pod(0)
    kafka.world.controllers.kill_node(pod["spec"]["nodeName"])
    if sign == "its pod":
        kafka.world.api.forbidden = frozenset({"Node"})
        pod["status"]["conditions"][0]["status"] = "False"
    kafka.apply("payments")
    kafka.reconcile()
    assert (kafka.ready_condition("payments")[0], kafka.world.waited_for) == ("True", [])


def test_rejected_secret_is_reported_and_blocks_no_other_user() -> None:
    kafka = Users()
    kafka.apply("leaver")
    kafka.reconcile()
    password = kafka.secret("leaver")["password"]
    kafka.refuse(kube.SECRET, "new")
    kafka.apply("new")
    kafka.delete("leaver")
    kafka.reconcile()
    assert not kafka.logs_in("leaver", password)
    assert kafka.ready_condition("new")[1] == "SecretRefused"
    assert "denied by a policy" in kafka.ready_condition("new")[2]
    kafka.world.api.before_write = None
    kafka.reconcile()
    assert kafka.logs_in("new", kafka.secret("new")["password"])


def test_while_its_secret_cannot_be_changed_a_user_keeps_the_password_and_loses_rights() -> None:
    kafka = Users()
    kafka.apply("app", allow=READS)
    kafka.reconcile()
    kafka.refuse(kube.SECRET, "app")
    kafka.resource("app")["metadata"]["annotations"] = {names.NEW_PASSWORD: "today"}
    kafka.apply("app")
    kafka.reconcile()
    assert kafka.ready_condition("app")[1] == "SecretRefused"
    assert kafka.logs_in("app", kafka.secret("app")["password"])
    assert not kafka.may("app", Operation.READ, "orders-eu")


@pytest.mark.parametrize("made", [Topics, Users])
def test_unwritable_resource_blocks_no_other(made: Any) -> None:
    kafka = made()
    spec = {"deletionPolicy": "Delete"} if made is Topics else {}
    for name in ("odd", "other"):
        kafka.apply(name, **spec)
    kafka.refuse(kafka.kind, "odd")
    for _ in range(3):
        kafka.reconcile()
    assert kafka.ready_condition("other")[0] == "True"
    reported = [each.partition(":")[0] for each in kafka.notes() if "denied by a policy" in each]
    assert reported == ["its finalizers cannot be written", "its status cannot be written"]


@pytest.mark.parametrize("made", [Topics, Users])
def test_resource_too_large_for_brokers_blocks_no_other(made: Any) -> None:
    kafka = made()
    long_names = [f"{'ü' * 240}{number}" for number in range(50)]
    rules = {"allow": [{"groups": long_names, "to": ["Read", "Describe", "Delete"]}]}
    configs = {"config": {f"note.{number}": "ü" * 4000 for number in range(10)}}
    kafka.apply("huge", **(configs if made is Topics else rules))
    kafka.apply("other")
    kafka.reconcile()
    assert [kafka.ready_condition(each)[1] for each in ("huge", "other")] == ["SpecNotUnderstood", "AsWanted"]


def test_deleted_user_is_removed_even_if_its_last_spec_was_invalid() -> None:
    kafka = Users()
    kafka.apply("app", allow=READS)
    kafka.reconcile()
    password = kafka.secret("app")["password"]
    kafka.apply("app", allow=[{"topics": [f"t{number}" for number in range(50)], "to": ["Read", "Write"]}] * 3)
    kafka.reconcile()
    assert kafka.ready_condition("app")[1] == "SpecNotUnderstood"
    kafka.delete("app")
    kafka.claim_reconciler = kafka.make()
    kafka.reconcile()
    assert (kafka.resource("app"), kafka.logs_in("app", password)) == (None, False)


@pytest.mark.parametrize("labels", [{}, {names.CLUSTER_LABEL: "ordres"}], ids=["no label", "another cluster"])
def test_last_user_relabelled_away_from_a_cluster_is_removed_there_and_can_be_deleted(labels: dict[str, str]) -> None:
    kafka = Users()

    async def go() -> None:
        async with kafka.watched():
            kafka.apply("app", allow=READS)
            await kafka.live(3)
            password = kafka.secret("app")["password"]
            relabel(kafka, "app", labels)
            await kafka.live(3)
            assert not kafka.logs_in("app", password)
            assert kafka.ready_condition("app")[1] == "NoCluster"
            kafka.delete("app")
            await kafka.live(3)
            assert kafka.resource("app") is None

    run_virtual(go())


def test_a_topic_that_lost_its_label_can_be_deleted_and_keeps_its_records() -> None:
    kafka = Topics()
    kafka.apply("payments", deletionPolicy="Delete")
    kafka.reconcile()
    relabel(kafka, "payments", {})
    kafka.delete("payments")

    async def go() -> None:
        async with kafka.watched():
            await kafka.live(20)

    run_virtual(go())
    assert (kafka.resource("payments"), kafka.topic("payments")) == (None, (1, {}))


def test_topic_stays_while_a_resource_with_a_typo_refers_to_it() -> None:
    kafka = Topics()
    kafka.apply("payments", deletionPolicy="Delete")
    kafka.reconcile()
    kafka.apply("renamed", topicName="payments", config={"retention": {"ms": 1000}})
    kafka.delete("payments")
    for _ in range(3):
        kafka.reconcile()
    assert (kafka.resource("payments"), kafka.topic("payments")) == (None, (1, {}))


@pytest.mark.parametrize("is_same_cluster", [False, True], ids=["on another bucket", "from a backup"])
def test_topics_are_reconciled_in_a_cluster_with_fewer_topics_than_its_predecessor(is_same_cluster: bool) -> None:
    kafka = Topics()
    kafka.apply("payments", partitions=6)
    kafka.reconcile()
    kafka.world.meta = kafka.meta = MetaWorld()
    kafka.meta.start(0)
    if is_same_cluster:
        kafka.world.api.now += 300
    else:
        kafka.world.status["clusterId"] = "kafka-2"
    kafka.apply("refunds")
    kafka.reconcile()
    assert kafka.ready_condition("refunds")[1] == "AsWanted"
    assert kafka.ready_condition("payments")[1] == ("TopicLost" if is_same_cluster else "AsWanted")


def test_resource_created_before_its_cluster_stops_reporting_the_cluster_missing() -> None:
    kafka = Topics()
    cluster = kafka.world.api.objects.pop(("AutoMQCluster", "shop", "orders"))
    kafka.apply("payments")
    kafka.reconcile()
    assert kafka.ready_condition("payments")[1] == "NoCluster"
    kafka.world.api.objects["AutoMQCluster", "shop", "orders"] = cluster | {"status": {}}
    kafka.reconcile()
    assert kafka.ready_condition("payments")[1] == "NoBrokerAnswers"


def restored(kafka: Users, name: str) -> None:
    """Delete the resource and leave its Secret without an owner, like `kubectl delete --cascade=orphan` or a restored
    backup.
    """
    del kafka.world.api.objects["Secret", "shop", name]["metadata"]["ownerReferences"]
    del kafka.world.api.objects["AutoMQUser", "shop", name]
    kafka.claim_reconciler = kafka.make()


def test_a_user_that_is_restored_beside_its_certificate_keeps_it() -> None:
    kafka = with_user(running(listeners=MUTUAL)[0])
    before = kafka.secret("app")
    restored(kafka, "app")
    kafka.apply("app", authentication={"type": "Tls"})
    for _ in range(2):
        kafka.reconcile()
    assert (kafka.ready_condition("app")[1], kafka.secret("app")) == ("AsWanted", before)


def test_a_user_that_is_restored_beside_its_secret_logs_in_as_before() -> None:
    kafka = Users()
    kafka.apply("app")
    kafka.reconcile()
    password = kafka.secret("app")["password"]
    restored(kafka, "app")
    kafka.apply("app")
    for _ in range(2):
        kafka.reconcile()
    assert (kafka.ready_condition("app")[1], kafka.logs_in("app", password)) == ("AsWanted", True)
    kafka.delete("app")
    kafka.reconcile()
    assert kafka.secret("app") == {}


def test_the_secret_that_another_user_left_behind_is_not_taken() -> None:
    kafka = Users()
    kafka.apply("app")
    kafka.reconcile()
    before = kafka.secret("app")
    restored(kafka, "app")
    kafka.apply("other", secretName="app")
    kafka.reconcile()
    assert (kafka.ready_condition("other")[1], kafka.secret("app")) == ("SecretMissing", before)


def test_user_gets_its_secret_as_soon_as_a_conflicting_one_is_deleted() -> None:
    kafka = Users()
    kafka.put("app", token="of an earlier installation")
    kafka.apply("app")
    kafka.reconcile()
    del kafka.world.api.objects["Secret", "shop", "app"]
    kafka.reconcile()
    assert kafka.ready_condition("app")[1] == "AsWanted"


@pytest.mark.parametrize("is_restarted", [False, True], ids=["same operator", "next operator"])
def test_user_stays_with_its_resource_when_an_older_duplicate_is_fixed(is_restarted: bool) -> None:
    kafka = Users()
    kafka.apply("old", cluster="odrers", username="app")
    kafka.world.api.now += 5
    kafka.apply("app", allow=READS)
    kafka.reconcile()
    relabel(kafka, "old", {names.CLUSTER_LABEL: "orders"})
    kafka.apply("app")
    if is_restarted:
        kafka.claim_reconciler = kafka.make()
    kafka.reconcile()
    assert kafka.ready_condition("app")[1] == "AsWanted"
    assert kafka.ready_condition("old")[1:] == ("Conflict", "AutoMQUser app already defines user app, and had it first")
    assert kafka.logs_in("app", kafka.secret("app")["password"])
    assert not kafka.may("app", Operation.READ, "orders-eu")
    kafka.delete("app")
    kafka.reconcile()
    assert kafka.logs_in("app", kafka.secret("old")["password"])
