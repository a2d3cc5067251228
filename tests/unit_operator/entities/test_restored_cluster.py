"""AutoMQUsers, AutoMQTopics and AutoMQLinks in a cluster whose metadata came from another cluster's restore point."""

import pytest
from automq_broker.security.acls import Operation
from automq_operator import names
from fakes.kubernetes import jobs
from fakes.kubernetes.entities import EntityFixture
from fakes.kubernetes.links import Links
from unit_operator.entities.support import READS, Topics, with_two_users

WRITES = [{"topics": ["orders-*"], "to": ["Write"]}]


def restore(kafka: EntityFixture, cluster_id: str = "restored", *, lost: tuple[str, ...] = ()) -> None:
    """Give the metadata to a new cluster with a new operator. The `lost` resources are gone, with their Secrets."""
    world = kafka.world
    for name in lost:
        kafka.resource(name)["metadata"]["finalizers"] = []
        kafka.delete(name)
    world.clusters.append(cluster_id)
    world.restored_from = jobs.ORIGIN
    del world.resource["status"]["clusterId"]
    world.settle(world.operator())
    kafka.claim_reconciler = kafka.make()


def settle(kafka: EntityFixture) -> None:
    for _ in range(3):
        kafka.reconcile()


def test_users_without_a_resource_stay_and_adopted_ones_are_managed_again() -> None:
    kafka, passwords = with_two_users()
    for cluster_id, lost in (("first", ("leaver",)), ("second", ())):
        restore(kafka, cluster_id, lost=lost)
        settle(kafka)
        assert all(
            kafka.logs_in(*each) and kafka.may(each[0], Operation.READ, "orders-1") for each in passwords.items()
        )
        assert (kafka.ready_condition("app")[0], kafka.secret("app")["password"]) == ("True", passwords["app"])

    kafka.apply("app", allow=WRITES)
    kafka.reconcile()
    assert (kafka.may("app", Operation.READ, "orders-1"), kafka.may("app", Operation.WRITE, "orders-1")) == (
        False,
        True,
    )
    kafka.delete("app")
    settle(kafka)
    assert (kafka.logs_in("app", passwords["app"]), kafka.logs_in("leaver", passwords["leaver"])) == (False, True)


@pytest.mark.parametrize("remedy", ["saved Secret", "passwordSecret", "annotation"])
def test_new_resource_keeps_the_restored_password_until_it_is_given_or_a_new_one_is_requested(remedy: str) -> None:
    kafka, passwords = with_two_users()
    saved = kafka.world.api.objects["Secret", "shop", "app"]
    restore(kafka, lost=("app", "leaver"))
    kafka.apply("app", allow=WRITES)
    annotations = kafka.resource("app")["metadata"]["annotations"] = {names.NEW_PASSWORD: "an earlier rotation"}
    settle(kafka)
    assert kafka.ready_condition("app")[:2] == ("False", "PasswordUnknown")
    assert kafka.logs_in("app", passwords["app"])
    assert (kafka.may("app", Operation.READ, "orders-1"), kafka.secret("app")) == (True, {})

    if remedy == "annotation":
        annotations = kafka.resource("app")["metadata"]["annotations"]
        annotations[names.NEW_PASSWORD] = "restored"
    elif remedy == "passwordSecret":
        kafka.put("given", password=passwords["app"])
        kafka.apply("app", allow=WRITES, authentication={"passwordSecret": {"name": "given"}})
    else:
        metadata = {"name": "app", "namespace": "shop", "labels": saved["metadata"]["labels"]}
        kafka.world.api.put(saved | {"metadata": metadata | {"annotations": annotations}})
    kafka.reconcile()
    assert kafka.ready_condition("app")[0] == "True"
    assert kafka.logs_in("app", kafka.secret("app")["password"])
    assert kafka.logs_in("app", passwords["app"]) == (remedy != "annotation")
    assert (kafka.may("app", Operation.READ, "orders-1"), kafka.may("app", Operation.WRITE, "orders-1")) == (
        False,
        True,
    )


def test_spec_that_brokers_reject_does_not_delete_the_restored_user() -> None:
    kafka, passwords = with_two_users()
    restore(kafka)
    kafka.apply("app", allow=[READS[0] | {"host": "1:2:3"}])
    settle(kafka)
    assert kafka.ready_condition("app")[0] == "False"
    assert kafka.logs_in("app", passwords["app"])
    assert kafka.may("app", Operation.READ, "orders-1")


def test_topics_are_adopted_with_their_ids_and_other_configs() -> None:
    kafka, topics = Topics(), ("kept", "applied-again", "without-resource")
    for name in topics:
        kafka.apply(name, partitions=3, config={"retention.ms": "86400000"}, deletionPolicy="Delete")
    kafka.reconcile()
    before = [(kafka.meta.state.topic(name).topic_id, kafka.topic(name)) for name in topics]
    restore(kafka, lost=topics[1:])
    kafka.apply("applied-again", deletionPolicy="Delete")
    settle(kafka)
    assert [(kafka.meta.state.topic(name).topic_id, kafka.topic(name)) for name in topics] == before
    assert [kafka.ready_condition(name)[0] for name in topics[:2]] == ["True", "True"]


def test_links_are_left_alone_until_their_hold_is_released() -> None:
    kafka = Links()
    restore(kafka)
    kafka.apply(promote=["orders"])
    settle(kafka)
    assert (kafka.reasons(), kafka.changes) == ({"Ready": "!Held"}, [])

    kafka.world.restored_from = jobs.ORIGIN.model_copy(update={"holds": ("retention",)})
    kafka.world.settle(kafka.world.operator())
    settle(kafka)
    assert kafka.link() is not None


def test_restored_users_stay_after_a_rollback_to_brokers_that_do_not_report_the_restore() -> None:
    kafka, passwords = with_two_users()
    restore(kafka, lost=("leaver",))
    settle(kafka)
    kafka.world.restored_from = None
    kafka.world.old_images.add(kafka.world.pod(0)["spec"]["containers"][0]["image"])
    kafka.world.run(kafka.world.operator(), 3)
    assert kafka.world.status["restore"]["phase"] == "Complete"
    settle(kafka)
    assert all(kafka.logs_in(*each) for each in passwords.items())
