"""AutoMQLinks: the operator creates links, delivers their logins, reports their state and promotes their topics."""

import asyncio
import copy
from pathlib import Path

import pytest
from automq_broker.adapters.source.logins import LoginFiles
from automq_broker.contract.admin import links as api
from automq_broker.link.control.context import source_problem
from automq_broker.link.source import SourceLoginFailed, SourceUnavailable
from automq_operator import kube, names
from automq_operator.entities.links import planner
from fakes.kubernetes.admission import admit
from fakes.kubernetes.links import SOURCE, TOPICS, Links
from unit_operator.entities.support import Topics

WITH_LOGIN = SOURCE | {"secretName": "login"}
LOGIN = {"client.properties": b"security.protocol=SSL\n", "truststore.jks": b"\xfe\xed\xfe\xed"}


def events(kafka):
    found = (each for each in kafka.world.api.of("Event") if each["regarding"]["kind"] == "AutoMQLink")
    return [(each["type"], each["reason"]) for each in found]


def topics_beside(kafka):
    topics = Topics(kafka.world)
    topics.meta = kafka.world.meta = kafka.meta
    return topics


def test_a_link_gets_the_settings_of_its_spec_and_reports_its_progress():
    kafka = Links()
    kafka.lag = 25
    spec = {"groups": {"include": [".*"]}, "bytesPerSecond": "1Mi", "startTime": "2026-01-31T01:00:00+01:00"}
    kafka.linked(**spec)
    link, status = kafka.link(), kafka.status()
    assert (link.groups, link.bytes_per_second, link.from_ms, link.login) == ((".*",), 1 << 20, 1769817600000, "")
    assert (status["topics"]["following"], status["copiedPercent"], status["lagOffsets"]) == (2, 75, 50)
    assert status["sourceClusterId"] == kafka.source.cluster_id
    assert kafka.reasons() == {"Ready": "AsWanted", "SourceReachable": "Answering", "CaughtUp": "!Copying"}
    assert admit(kafka.resource("old"))[1] == []
    kafka.lag = 0
    kafka.reconcile()
    assert (kafka.reasons()["CaughtUp"], kafka.changes) == ("InStep", ["apply-links"])

    kafka.command(api.ChangeLinkRequest(link="old", action="pause"))
    kafka.reconcile()
    assert not kafka.link().is_paused
    kafka.apply(**spec, paused=True)
    kafka.reconcile()
    assert (kafka.link().is_paused, kafka.reasons()["Ready"]) == (True, "LinkPaused")


def test_a_new_link_is_not_caught_up_before_its_topics_are_linked():
    kafka = Links()
    kafka.apply()
    assert kafka.reconcile() < 5
    assert (kafka.reasons()["CaughtUp"], kafka.status()["failed"]) == ("!Pending", [])


@pytest.mark.parametrize(
    ("directory", "reason"), [(Path(__file__).parent, "LoginPending"), (None, "SourceLoginFailed")]
)
def test_only_missing_login_files_are_reported_as_pending(directory, reason):
    with pytest.raises(SourceLoginFailed) as raised:
        asyncio.run(LoginFiles(directory, names.login("old")).current())
    assert planner.condition_of(source_problem(raised.value)).reason == reason


def test_a_login_reaches_the_brokers_and_is_rotated_without_a_restart():
    kafka = Links()
    api_server = kafka.world.api
    before = copy.deepcopy([api_server.of(kind) for kind in ("Pod", "StatefulSet", "ConfigMap")])
    kafka.apply(source=WITH_LOGIN)
    kafka.reconcile()
    assert (kafka.reasons(), kafka.link()) == ({"Ready": "!SecretMissing"}, None)
    kafka.put_secret("login", LOGIN)
    kafka.reconcile()
    assert kafka.reasons() == {"Ready": "!LoginPending"}
    assert kafka.mount() == {f"link-old.{name}": content for name, content in LOGIN.items()}
    kafka.reconcile()
    assert (kafka.link().login, kafka.reasons()["Ready"]) == ("link-old", "AsWanted")

    kafka.put_secret("login", {"client.properties": b"rotated"})
    kafka.reconcile()
    assert kafka.mount() == {"link-old.client.properties": b"rotated"}
    api_server.remove(api_server.objects["Secret", "shop", "login"])
    kafka.apply(source=WITH_LOGIN, paused=True)
    kafka.reconcile()
    assert (len(kafka.mount()), kafka.link().is_paused, kafka.reasons()["Ready"]) == (1, True, "!SecretMissing")
    kafka.world.settle(kafka.world.operator())
    assert [api_server.of(kind) for kind in ("Pod", "StatefulSet", "ConfigMap")] == before
    assert len(kafka.mount()) == 1


@pytest.mark.parametrize(
    ("files", "reason"),
    [({"password": b"x"}, "SecretMissing"), (LOGIN | {"large": bytes(400 * 1024)}, "SecretRefused")],
)
def test_an_unusable_secret_is_reported_and_other_links_go_on(files, reason):
    kafka = Links()
    kafka.put_secret("login", files)
    kafka.apply("broken", source=WITH_LOGIN, topics={"include": ["other"]})
    kafka.linked()
    assert (kafka.reasons("broken"), kafka.reasons()["Ready"]) == ({"Ready": f"!{reason}"}, "AsWanted")
    assert not any("broken" in key for key in kafka.mount())


def test_failures_of_topics_of_the_source_and_of_the_brokers_are_reported():
    kafka = Links().linked()
    kafka.force("orders", "failed", reason="Diverged", detail="The source ends at 7.")
    kafka.reconcile()
    kafka.reconcile()
    assert kafka.status()["failed"] == [{"topic": "orders", "reason": "Diverged", "message": "The source ends at 7."}]
    assert (kafka.reasons()["Ready"], kafka.reasons()["CaughtUp"]) == ("!TopicsFailed", "!TopicsFailed")
    assert events(kafka) == [("Normal", "AsWanted"), ("Warning", "Diverged")]

    kafka.force("orders", "promoted", cut_offsets=(97,))
    kafka.reconcile()
    assert (kafka.reasons()["StrayWrites"], events(kafka)[-1]) == ("WrittenAtSource", ("Warning", "WrittenAtSource"))
    kafka.source.error = SourceUnavailable("connection refused")
    kafka.reconcile()
    assert {kafka.reasons()[each] for each in ("Ready", "SourceReachable", "CaughtUp")} == {"!SourceUnreachable"}
    kafka.silent_brokers = {0, 1, 2}
    kafka.reconcile()
    assert (kafka.reasons(), "lagSeconds" in kafka.status()) == ({"Ready": "!NoBrokerAnswers"}, False)


@pytest.mark.parametrize(
    ("spec", "reason"),
    [
        ({"topics": {"include": ["orders("]}}, "InvalidLink"),
        ({"source": {"bootstrap": "nowhere:9092"}}, "SourceUnreachable"),
        ({"startTime": "1960-01-01T00:00:00Z"}, "SpecNotUnderstood"),
        ({"promote": [f"{number:0249}" for number in range(300)]}, "SpecNotUnderstood"),
    ],
)
def test_a_link_that_cannot_be_created_says_why(spec, reason):
    kafka = Links().linked(**spec)
    assert (kafka.reasons(), kafka.link(), events(kafka)) == ({"Ready": f"!{reason}"}, None, [("Warning", reason)])


def test_a_cluster_without_links_gets_no_call_and_its_reconciler_ends():
    kafka = Links()
    kafka.silent_brokers = {0, 1, 2}
    kafka.reconcile()
    assert kafka.reconcile() is None


def test_topics_are_promoted_together_once_the_brokers_allow_it_and_only_once():
    kafka = Links().linked()
    kafka.lag = 60
    spec = {"promote": ["orders", "orders-eu", "typo"]}
    kafka.apply(**spec)
    kafka.reconcile()
    assert kafka.reasons()["Promoted"] == "!Lagging"
    kafka.lag = 0
    kafka.reconcile()
    assert (kafka.reasons()["Promoted"], kafka.state_of("orders")) == ("!NoFence", "following")
    kafka.apply(**spec, producersStopped=True)
    assert kafka.reconcile() < 5
    assert (kafka.reasons()["Promoted"], kafka.state_of("orders-eu")) == ("!Draining", "draining")
    for name in ("orders", "orders-eu"):
        kafka.force(name, "promoted", cut_offsets=(100,))
    kafka.reconcile()
    assert (kafka.status()["promoted"], kafka.reasons()["Promoted"]) == (["orders", "orders-eu"], "!NotLinked")

    kafka.force("orders", "following")
    kafka.claim_reconciler = kafka.make()
    kafka.reconcile()
    assert kafka.state_of("orders") == "following"


def test_a_cut_over_that_was_given_up_is_repeated_after_five_minutes_unless_the_link_is_paused():
    spec = {"promote": ["orders"], "producersStopped": True}
    kafka = Links().linked(**spec)
    for wait_s, state in ((300, "following"), (60, "draining")):
        kafka.force("orders", "following", reason="Timeout", detail="Not copied to the end in time.")
        kafka.world.api.now += wait_s
        kafka.reconcile()
        assert kafka.state_of("orders") == state
    assert any("Not copied to the end in time." in each for each in kafka.notes())
    kafka.force("orders", "following")
    kafka.apply(**spec, paused=True)
    kafka.reconcile()
    assert (kafka.state_of("orders"), kafka.reasons()["Promoted"]) == ("following", "!LinkPaused")


def test_deleting_the_resource_pauses_its_link_after_a_running_cut_over_and_spares_other_links():
    kafka = Links()
    kafka.put_secret("login", LOGIN)
    kafka.linked(source=WITH_LOGIN).mount()
    kafka.linked(source=WITH_LOGIN)
    kafka.command(api.LinksRequest(apply=(api.WantedLink(name="manual", bootstrap="old:9092", topics=("other",)),)))
    kafka.force("orders", "draining")
    kafka.delete("old")
    assert kafka.resource("old") is None
    kafka.claim_reconciler = kafka.make()
    kafka.reconcile()
    assert (kafka.link().is_paused, len(kafka.mount())) == (False, 2)
    kafka.force("orders", "following")
    kafka.reconcile()
    assert (kafka.link().is_paused, kafka.link("manual").is_paused, kafka.mount()) == (True, False, {})
    assert kafka.state_of("orders") == "following"
    assert not kafka.linked().link().is_paused


def test_a_link_that_a_command_deleted_is_not_created_again():
    kafka = Links().linked()
    for name in ("orders", "orders-eu"):
        kafka.force(name, "promoted", cut_offsets=(100,))
    assert kafka.command(api.LinksRequest(delete=("old",))).refused == {}
    kafka.reconcile()
    kafka.reconcile()
    assert (kafka.link(), kafka.reasons()) == (None, {"Ready": "!LinkDeleted"})


def test_a_link_in_an_application_namespace_has_no_effect():
    allowed = [{"name": "web", "topicPrefixes": ["orders"]}]
    kafka = Links(applicationNamespaces=allowed, security={"authorization": {}})
    labels = {names.CLUSTER_LABEL: "orders", names.CLUSTER_NAMESPACE_LABEL: "shop"}
    metadata = {"name": "old", "namespace": "web", "labels": labels}
    link = {"apiVersion": kube.LINK.api_version, "kind": "AutoMQLink", "spec": {"source": SOURCE, "topics": TOPICS}}
    kafka.world.api.put(link | {"metadata": metadata})
    kafka.reconcile()
    (ready,) = kafka.world.api.objects["AutoMQLink", "web", "old"]["status"]["conditions"]
    assert (ready["reason"], kafka.changes, kafka.mount()) == ("NotAllowed", [], {})
    topics = topics_beside(kafka)
    topics.apply("orders")
    topics.reconcile()
    assert topics.ready_condition("orders")[1] == "AsWanted"


def test_an_automqtopic_waits_for_a_link_until_its_topic_is_promoted():
    kafka = Links()
    topics = topics_beside(kafka)
    kafka.apply()
    for name in ("orders", "orders-new", "payments"):
        topics.apply(name, partitions=3)

    def reasons():
        topics.reconcile()
        return [topics.ready_condition(name)[1] for name in ("orders", "orders-new", "payments")]

    assert (reasons(), topics.topic("orders")) == (["Linked", "Linked", "AsWanted"], None)
    kafka.linked()
    assert (reasons(), topics.topic("orders")[0]) == (["Linked", "Linked", "AsWanted"], 1)
    kafka.force("orders", "promoted", cut_offsets=(100,))
    kafka.linked(topics=TOPICS | {"exclude": ["orders-new"]})
    assert (reasons(), topics.topic("orders")[0]) == (["AsWanted"] * 3, 3)
    assert not [each for each in kafka.world.api.of("Event") if each["type"] == "Warning"]


def test_an_installation_without_the_crd_still_manages_topics(monkeypatch):
    kafka = Links()
    kafka.apply()

    async def knows(_, kind):
        return kind is not kube.LINK

    monkeypatch.setattr(type(kafka.world.api), "knows", knows)
    assert kafka.reconcile() is None
    topics = topics_beside(kafka)
    topics.apply("orders")
    topics.reconcile()
    assert topics.ready_condition("orders")[1] == "AsWanted"


def test_the_crd_lets_promote_only_grow_and_has_the_limits_of_the_admin_api():
    def link(name="old", **spec):
        spec = {"source": SOURCE, "topics": TOPICS, **spec}
        return {"apiVersion": "automq.io/v1alpha2", "kind": "AutoMQLink", "metadata": {"name": name}, "spec": spec}

    stored, _ = admit(link(promote=["a"]))
    assert admit(link(promote=["b", "a"]), stored)[1] == []
    assert admit(link(), stored)[1] == ["names cannot be removed from promote, because a promotion cannot be undone"]
    for wrong in (link(failover=True), link("a.b"), link(source={"bootstrap": "SSL://old:9092"})):
        assert admit(wrong)[1]


def test_a_stalled_link_is_not_ready_and_warnings_become_a_condition_and_an_event():
    kafka = Links().linked(acls=True)
    assert (kafka.reasons()["Ready"], kafka.reasons()["Warnings"]) == ("AsWanted", "NoAuthorizer")
    kafka.report = {"forwarding_error": "the source answers TOPIC_AUTHORIZATION_FAILED"}
    kafka.reconcile()
    assert (kafka.reasons()["Ready"], kafka.reasons()["CaughtUp"]) == ("!Stalled", "!Stalled")
    assert "NoAuthorizer" in str(events(kafka))
    kafka.report = {}
    kafka.apply()
    kafka.reconcile()
    assert kafka.reasons() == {"Ready": "AsWanted", "SourceReachable": "Answering", "CaughtUp": "InStep"}
