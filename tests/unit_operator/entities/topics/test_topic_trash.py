"""AutoMQTopics whose topics are in the trash or protected, against the broker's real topic code."""

from uuid import UUID

import pytest
from automq_broker.contract import admin
from automq_broker.contract.trash import PROTECTION_CONFIG
from automq_broker.metadata.commands import DeleteTopic
from automq_broker.metadata.trash import PurgeTopic
from automq_operator.broker_api import NoAnswerError
from automq_operator.entities.reconciler import IDLE_S, SOON_S
from automq_operator.entities.topics.trash import id_text
from automq_operator.kube import TOPIC
from fakes.kubernetes.namespaces import Teams, entry
from fakes.kubernetes.world import Brokers
from fakes.virtual_time import run_virtual
from unit_operator.entities.support import Topics, as_new_cluster, fail

SPEC = {"partitions": 2, "config": {"retention.ms": 1000}}
NEW_YEAR_MS = 1_767_225_600_000
HOUR_MS = 3_600_000


def delete(kafka: Topics | Teams, name: str = "payments", hours: int = 0) -> UUID:
    """Delete a topic as a client does, some hours after 2026 began."""
    topic_id = kafka.meta.state.topic_ids[name]
    kafka.meta.do(DeleteTopic(topic_id=topic_id, now_ms=NEW_YEAR_MS + hours * HOUR_MS))
    return topic_id


def status(kafka: Topics) -> dict:
    return kafka.resource("payments")["status"]


def trash_ids(kafka: Topics) -> list[str]:
    return [each["topicId"] for each in status(kafka).get("trash", ())]


def events(kafka: Topics) -> list[str]:
    found = (each for each in kafka.world.api.of("Event") if each["regarding"]["kind"] == "AutoMQTopic")
    return [each["reason"] for each in found if each["reason"] != "Changed"]


def live_id(kafka: Topics | Teams, name: str = "payments") -> UUID | None:
    return kafka.meta.state.topic_ids.get(name)


def assert_rests(kafka: Topics) -> None:
    """Assert that further reconciles are a minute apart, and write nothing to Kubernetes or to the metadata."""
    before = len(kafka.world.api.writes), len(kafka.meta.records)
    assert [kafka.reconcile(), kafka.reconcile()] == [IDLE_S, IDLE_S]
    assert (len(kafka.world.api.writes), len(kafka.meta.records)) == before


@pytest.fixture
def kafka() -> Topics:
    kafka = Topics()
    as_new_cluster(kafka.meta)
    kafka.apply("payments", **SPEC)
    kafka.reconcile()
    return kafka


@pytest.fixture
def lost(kafka: Topics) -> UUID:
    topic_id = delete(kafka)
    kafka.reconcile()
    return topic_id


def test_deleted_topic_shows_its_deadline_and_is_restored_only_on_request(kafka: Topics, lost: UUID) -> None:
    assert status(kafka)["trash"] == [
        {"topicId": id_text(lost), "deletedAt": "2026-01-01T00:00:00Z", "purgeAt": "2026-01-02T00:00:00Z"}
    ]
    advice = f"it is in the trash until 2026-01-02T00:00:00Z; to restore it, set spec.restoreFrom to {id_text(lost)}"
    assert kafka.ready_condition("payments")[:2] == ("False", "TopicLost")
    assert advice in kafka.ready_condition("payments")[2]
    assert advice in kafka.notes()[-1]
    assert_rests(kafka)
    assert live_id(kafka) is None

    kafka.apply("payments", **SPEC, restoreFrom=id_text(lost))
    kafka.reconcile()
    assert live_id(kafka) == lost
    assert kafka.ready_condition("payments")[:2] == ("True", "AsWanted")
    assert (trash_ids(kafka), status(kafka)["config"]) == ([], ["retention.ms"])
    assert status(kafka)["restore"] == {"topicId": id_text(lost), "state": "Done"}
    assert events(kafka) == ["TopicLost", "TopicRestored"]
    assert_rests(kafka)


def test_trash_is_read_only_while_a_topic_is_lost(kafka: Topics) -> None:
    def requests() -> list[str]:
        kafka.world.read.clear()
        kafka.reconcile()
        return kafka.world.read

    assert requests() == ["topics"]
    lost = delete(kafka)
    assert requests() == ["topics", "trash"]
    kafka.meta.topic("payments", 2, configs={"retention.ms": "1000"})
    assert requests() == ["topics", "trash"]
    kafka.meta.do(PurgeTopic(topic_id=lost, now_ms=NEW_YEAR_MS))
    kafka.reconcile()
    assert requests() == ["topics"]


def test_second_deletion_is_not_undone_until_the_field_is_set_again(kafka: Topics, lost: UUID) -> None:
    kafka.apply("payments", **SPEC, restoreFrom=id_text(lost))
    kafka.reconcile()
    delete(kafka, hours=1)
    kafka.reconcile()
    kafka.apply("payments", partitions=3, restoreFrom=id_text(lost))
    kafka.claim_reconciler = kafka.make()
    kafka.reconcile()
    assert live_id(kafka) is None
    assert kafka.ready_condition("payments")[1] == "TopicLost"
    assert "remove spec.restoreFrom" in kafka.ready_condition("payments")[2]

    kafka.apply("payments", **SPEC)
    kafka.reconcile()
    assert "restore" not in status(kafka)
    kafka.apply("payments", **SPEC, restoreFrom=id_text(lost))
    kafka.reconcile()
    assert live_id(kafka) == lost


def test_field_that_is_set_in_advance_restores_nothing(kafka: Topics) -> None:
    kafka.apply("payments", **SPEC, restoreFrom=status(kafka)["topicId"])
    kafka.reconcile()
    delete(kafka)
    kafka.reconcile()
    assert (live_id(kafka), kafka.ready_condition("payments")[1]) == (None, "TopicLost")


def test_operator_that_stops_after_a_restore_does_not_undo_the_next_deletion(kafka, lost, monkeypatch) -> None:
    change = Brokers.change

    async def change_and_stop(*arguments):
        await change(*arguments)
        raise InterruptedError

    kafka.apply("payments", **SPEC, restoreFrom=id_text(lost))
    with monkeypatch.context() as patch:
        patch.setattr(Brokers, "change", change_and_stop)
        with pytest.raises(InterruptedError):
            kafka.reconcile()
    assert delete(kafka, hours=1) == lost
    kafka.claim_reconciler = kafka.make()
    kafka.reconcile()
    assert (live_id(kafka), kafka.ready_condition("payments")[1]) == (None, "TopicLost")


def test_nothing_is_restored_while_the_status_cannot_be_written(kafka: Topics, lost: UUID) -> None:
    kafka.apply("payments", **SPEC, restoreFrom=id_text(lost))
    fail(kafka, TOPIC, "payments")
    assert (kafka.reconcile(), live_id(kafka)) == (SOON_S, None)
    kafka.world.api.before_write = lambda *_: None
    kafka.reconcile()
    assert live_id(kafka) == lost


def test_name_that_auto_creation_took_is_swapped_only_on_request(kafka: Topics) -> None:
    lost = delete(kafka)
    newcomer = kafka.meta.topic("payments").topic_id
    kafka.reconcile()
    assert (status(kafka)["topicId"], trash_ids(kafka)) == (id_text(newcomer), [id_text(lost)])
    assert f"spec.restoreFrom to {id_text(lost)} and spec.restoreSwap" in kafka.ready_condition("payments")[2]

    kafka.apply("payments", **SPEC, restoreFrom=id_text(lost))
    kafka.reconcile()
    assert kafka.ready_condition("payments")[:2] == ("False", "RestoreRefused")
    assert "spec.restoreSwap" in kafka.ready_condition("payments")[2]
    assert_rests(kafka)
    assert live_id(kafka) == newcomer

    kafka.apply("payments", **SPEC, restoreFrom=id_text(lost), restoreSwap=True)
    kafka.reconcile()
    assert (live_id(kafka), trash_ids(kafka)) == (lost, [id_text(newcomer)])
    assert events(kafka) == ["TopicReplaced", "RestoreRefused", "TopicRestored"]
    assert_rests(kafka)


def test_first_deleted_topic_stays_listed_however_many_follow(kafka: Topics, lost: UUID) -> None:
    for hours in range(1, 13):
        kafka.meta.topic("payments")
        kafka.reconcile()
        last = delete(kafka, hours=hours)
    kafka.reconcile()
    listed = trash_ids(kafka)
    assert (len(listed), listed[0], listed[-1]) == (10, id_text(lost), id_text(last))


def test_recreated_resource_restores_and_creates_nothing_and_takes_over_what_an_administrator_restores(kafka) -> None:
    kafka.apply("payments", **SPEC, deletionPolicy="Delete")
    kafka.reconcile()
    lost = live_id(kafka)
    kafka.delete("payments")
    kafka.reconcile()
    kafka.reconcile()
    assert (kafka.resource("payments"), live_id(kafka)) == (None, None)
    assert f"its id in the trash is {id_text(lost)}" in kafka.notes()[-1]

    kafka.apply("payments", **SPEC, restoreFrom=id_text(lost))
    kafka.reconcile()
    assert (live_id(kafka), trash_ids(kafka), kafka.ready_condition("payments")[1]) == (None, [], "RestoreRefused")
    assert "automq topic restore" in kafka.ready_condition("payments")[2]
    kafka.post(admin.RESTORE_TOPIC, topic_id=lost)
    kafka.reconcile()
    assert (status(kafka)["topicId"], kafka.ready_condition("payments")[1]) == (id_text(lost), "AsWanted")


def test_restore_after_the_deadline_is_refused_and_creates_no_empty_topic(kafka: Topics, lost: UUID) -> None:
    kafka.meta.do(PurgeTopic(topic_id=lost, now_ms=NEW_YEAR_MS + 24 * HOUR_MS))
    kafka.reconcile()
    assert trash_ids(kafka) == []
    assert "restoreFrom" not in kafka.ready_condition("payments")[2]
    kafka.apply("payments", **SPEC, restoreFrom=id_text(lost))
    kafka.reconcile()
    assert (live_id(kafka), kafka.ready_condition("payments")[1]) == (None, "RestoreRefused")
    assert "purged" in kafka.ready_condition("payments")[2]
    assert_rests(kafka)


def test_swap_of_a_protected_topic_is_refused_until_the_protection_is_removed(kafka: Topics, lost: UUID) -> None:
    newcomer = kafka.meta.topic("payments", configs={PROTECTION_CONFIG: "true"}).topic_id
    kafka.apply("payments", **SPEC, restoreFrom=id_text(lost), restoreSwap=True)
    kafka.reconcile()
    assert (live_id(kafka), kafka.ready_condition("payments")[1]) == (newcomer, "RestoreRefused")
    assert PROTECTION_CONFIG in kafka.ready_condition("payments")[2]
    assert_rests(kafka)
    kafka.configure("payments", automq_deletion_protection="false")
    kafka.reconcile()
    assert live_id(kafka) == lost


def test_policy_refuses_a_restore_and_a_new_topic_with_its_reason(kafka: Topics, lost: UUID) -> None:
    kafka.post(admin.APPLY_TOPIC_POLICIES, set=({"prefix": "pay", "max_partitions": 1},))
    kafka.apply("payments", **SPEC, restoreFrom=id_text(lost))
    kafka.apply("payouts", partitions=5)
    kafka.apply("other", partitions=5)
    kafka.reconcile()
    reasons = [kafka.ready_condition(each)[1] for each in ("payments", "payouts", "other")]
    assert reasons == ["RestoreRefused", "PolicyViolation", "AsWanted"]
    assert all("'pay'" in kafka.ready_condition(each)[2] for each in ("payments", "payouts"))
    assert_rests(kafka)
    assert sorted(events(kafka)) == ["PolicyViolation", "RestoreRefused", "TopicLost"]

    kafka.post(admin.APPLY_TOPIC_POLICIES, delete=("pay",))
    kafka.reconcile()
    assert [kafka.ready_condition(each)[1] for each in ("payments", "payouts")] == ["AsWanted"] * 2


def test_retention_that_a_policy_gives_a_new_topic_is_left_alone(kafka: Topics) -> None:
    kafka.post(admin.APPLY_TOPIC_POLICIES, set=({"prefix": "logs", "max_retention_ms": 5000},))
    kafka.apply("logs")
    kafka.reconcile()
    assert_rests(kafka)
    assert (kafka.topic("logs"), kafka.ready_condition("logs")[1]) == ((1, {"retention.ms": "5000"}), "AsWanted")


def test_restore_without_a_response_is_retried_soon_and_delays_no_other_topic(kafka, lost, monkeypatch) -> None:
    change = Brokers.change

    async def change_or_fail(self, node_ids, call, *rest):
        if call is admin.RESTORE_TOPIC:
            raise NoAnswerError("no broker answers")
        return await change(self, node_ids, call, *rest)

    kafka.apply("payments", **SPEC, restoreFrom=id_text(lost))
    kafka.apply("other")
    with monkeypatch.context() as patch:
        patch.setattr(Brokers, "change", change_or_fail)
        assert kafka.reconcile() == SOON_S
    assert [kafka.ready_condition(each)[1] for each in ("payments", "other")] == ["Restoring", "AsWanted"]
    kafka.reconcile()
    assert live_id(kafka) == lost


def test_hold_outlasts_config_changes_and_is_released_only_by_its_own_value(kafka: Topics, lost: UUID) -> None:
    kafka.apply("payments", **SPEC, restoreFrom=id_text(lost))
    kafka.reconcile()
    since = status(kafka)["heldSince"]
    assert f"spec.releaseHold to {since}" in kafka.ready_condition("payments")[2]
    for spec in (
        {"config": {"segment.ms": 5}},
        {"config": {"automq.retention.hold": "false"}},
        {},
        {"releaseHold": "true"},
    ):
        kafka.apply("payments", **spec)
        kafka.reconcile()
        assert status(kafka)["heldSince"] == since, spec

    kafka.apply("payments", releaseHold=since)
    kafka.reconcile()
    assert "heldSince" not in status(kafka)
    assert "automq.retention.hold" not in kafka.topic("payments")[1]
    assert events(kafka)[-1] == "HoldReleased"

    delete(kafka, hours=1)
    kafka.reconcile()
    kafka.apply("payments", releaseHold=since, restoreFrom=id_text(lost))
    kafka.reconcile()
    assert_rests(kafka)
    assert status(kafka)["heldSince"] > since


@pytest.mark.parametrize("by", ["the resource", "a client", "a spec that was not applied yet"])
def test_deleted_resource_leaves_its_protected_topic_for_good(kafka: Topics, by: str) -> None:
    protected = {"deletionPolicy": "Delete", "config": {PROTECTION_CONFIG: True}}
    kafka.apply("payments", **(protected if by == "the resource" else {"deletionPolicy": "Delete"}))
    kafka.reconcile()
    if by == "a client":
        kafka.configure("payments", automq_deletion_protection="TRUE")
    else:
        kafka.apply("payments", **protected)
    kafka.delete("payments")
    kafka.reconcile()
    assert (kafka.resource("payments"), events(kafka)) == (None, ["DeletionProtected"])
    kafka.configure("payments", automq_deletion_protection="false")
    assert kafka.reconcile() is None
    assert live_id(kafka) is not None


def settle(teams: Teams) -> None:
    async def go() -> None:
        async with teams.operator():
            await teams.live()

    run_virtual(go())


@pytest.fixture
def teams() -> Teams:
    teams = Teams(entry("web"), entry("pay"))
    as_new_cluster(teams.meta)
    teams.apply(TOPIC, "pay/pay-cards")
    settle(teams)
    return teams


@pytest.mark.parametrize("has_edited_status", [False, True])
def test_a_resource_cannot_restore_the_topic_of_another_namespace(teams: Teams, has_edited_status: bool) -> None:
    teams.apply(TOPIC, "web/web-clicks")
    settle(teams)
    foreign, own = delete(teams, "pay-cards"), delete(teams, "web-clicks")
    teams.apply(TOPIC, "web/web-clicks", restoreFrom=id_text(foreign), restoreSwap=True)
    if has_edited_status:
        teams.find(TOPIC, "web/web-clicks")["status"]["topicId"] = id_text(foreign)
    settle(teams)
    assert teams.ready(TOPIC, "web/web-clicks")[0] == "RestoreRefused"
    assert id_text(foreign) not in str(teams.find(TOPIC, "web/web-clicks")["status"].get("trash"))
    assert set(teams.meta.state.trash) == {foreign, own}


def test_a_namespace_that_inherits_a_prefix_cannot_restore_the_previous_teams_topic(teams: Teams) -> None:
    lost = delete(teams, "pay-cards")
    settle(teams)
    teams.allow(entry("web", topicPrefixes=["pay-"]))
    for title in ("web/pay-cards", "pay/pay-cards"):
        teams.apply(TOPIC, title, restoreFrom=id_text(lost))
    settle(teams)
    assert [teams.ready(TOPIC, f"{each}/pay-cards")[0] for each in ("web", "pay")] == ["RestoreRefused", "NotAllowed"]
    assert live_id(teams, "pay-cards") is None


def test_a_protected_topic_does_not_block_the_deletion_of_its_namespace(teams: Teams) -> None:
    teams.apply(TOPIC, "pay/pay-cards", deletionPolicy="Delete", config={PROTECTION_CONFIG: True})
    settle(teams)
    teams.api.end_namespace("pay")
    settle(teams)
    assert teams.find(TOPIC, "pay/pay-cards") is None
    assert live_id(teams, "pay-cards") is not None
