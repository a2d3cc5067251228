"""AutoMQUsers and AutoMQTopics outside their cluster's namespace: they get what the cluster allows there, and nothing else."""

import base64
from typing import Any

import pytest
from automq_broker.metadata import keyspaces
from automq_broker.security.acls import Operation
from automq_operator import names
from automq_operator.entities.namespace_policy import NamespacePolicy
from automq_operator.entities.users import actions
from automq_operator.kube import CLUSTER, SECRET, TOPIC, USER, InvalidError
from automq_operator.spec import AutoMQUserSpec
from fakes.kubernetes.api import copied
from fakes.kubernetes.namespaces import Teams, entry
from fakes.kubernetes.world import Brokers
from fakes.virtual_time import run_virtual

OWN = {"topics": ["web-*"], "groups": ["web-app"], "transactionalIds": ["web-*"], "to": ["All"]}


@pytest.fixture
def teams() -> Teams:
    return Teams(entry("web"), entry("pay"))


def settle(teams: Teams, seconds: int = 0) -> None:
    """Run a new operator for a while."""

    async def go() -> None:
        async with teams.operator():
            await teams.live(seconds)

    run_virtual(go())


def annotate(teams: Teams, kind: Any, title: str, annotations: dict[str, str]) -> None:
    found = copied(teams.find(kind, title))
    found["metadata"]["annotations"] = found["metadata"].get("annotations", {}) | annotations
    teams.api.put(found)


def put_secret(teams: Teams, title: str, data: dict[str, str]) -> None:
    namespace, name = title.split("/")
    new = {"apiVersion": "v1", "kind": "Secret", "metadata": {"namespace": namespace, "name": name}, "data": {}}
    found = copied(teams.find(SECRET, title) or new)
    found["data"] |= {key: base64.b64encode(each.encode()).decode() for key, each in data.items()}
    teams.api.put(found)


def test_application_namespaces_are_off_by_default() -> None:
    teams = Teams()
    teams.apply(USER, "web/web-app", allow=[OWN])
    teams.apply(TOPIC, "web/web-clicks", deletionPolicy="Delete")
    settle(teams)
    why = "AutoMQCluster shop/orders does not list namespace web in spec.applicationNamespaces"
    assert teams.ready(USER, "web/web-app") == teams.ready(TOPIC, "web/web-clicks") == ("NotAllowed", why)
    assert (teams.secret("web/web-app"), teams.stored(keyspaces.USER_OWNERS.name)) == ({}, {})
    assert teams.meta.state.topic("web-clicks") is None
    assert [each["note"] for each in teams.api.of("Event") if each["metadata"]["namespace"] == "web"] == [why, why]


def test_the_secret_is_created_beside_the_user_and_follows_password_and_ca(teams: Teams) -> None:
    teams.apply(USER, "web/web-app", allow=[OWN])
    teams.apply(TOPIC, "web/web-clicks", partitions=3)
    settle(teams)
    first = teams.secret("web/web-app")
    assert teams.ready(USER, "web/web-app")[0] == teams.ready(TOPIC, "web/web-clicks")[0] == "AsWanted"
    assert first["bootstrap.servers"] == "orders-bootstrap.shop.svc:9092"
    assert teams.may("web-app", Operation.WRITE, "web-clicks")
    assert teams.secret("shop/web-app") == {}
    policy = teams.api.objects["NetworkPolicy", "shop", "orders-broker"]["spec"]["ingress"]
    assert [each.get("from") for each in policy if {"port": 9092, "protocol": "TCP"} in each["ports"]] == [None]

    annotate(teams, USER, "web/web-app", {names.NEW_PASSWORD: "today"})
    annotate(teams, CLUSTER, "shop/orders", {names.ROTATE_CA: "prepare"})
    teams.world.run(teams.world.operator(), 3)
    settle(teams)
    second = teams.secret("web/web-app")
    assert first["password"] != second["password"]
    assert [teams.logs_in("web-app", each["password"]) for each in (first, second)] == [True, True]
    assert second["ca.crt"].count("BEGIN CERTIFICATE") == 2


def test_allowing_a_namespace_restarts_no_broker(teams: Teams) -> None:
    before = [each["metadata"]["uid"] for each in teams.api.of("Pod")]
    teams.world.settle(teams.world.operator())
    assert [each["metadata"]["uid"] for each in teams.api.of("Pod")] == before


def test_the_cluster_refuses_a_policy_that_would_protect_nothing(teams: Teams) -> None:
    for prefix in ("", "*", "web-*", "__", "CN="):
        with pytest.raises(InvalidError, match="does not match"):
            teams.allow(entry("web", topicPrefixes=[prefix]))
    with pytest.raises(InvalidError, match=r"applicationNamespaces needs security\.authorization"):
        teams.world.change(security={"tls": {"generated": {}}})


POLICY = NamespacePolicy(
    {
        "metadata": {"namespace": "shop", "name": "orders"},
        "spec": {
            "applicationNamespaces": [
                entry("web", readOnlyTopicPrefixes=["pay-public-"]),
                entry("pay"),
                {"name": "eu", "topicPrefixes": ["web-eu-"]},
                {"name": "wider", "groupPrefixes": ["pa"]},
                {"name": "both", "topicPrefixes": ["web-"]},
            ]
        },
    }
)


@pytest.mark.parametrize(
    ("namespace", "rule", "refusal"),
    [
        ("web", {"topics": ["web-clicks", "web-us-*"]}, ""),
        ("web", {"topics": ["*"]}, "topic * is outside the topicPrefixes of namespace web (web-)"),
        ("web", {"topics": ["web*"]}, "topic web* is outside"),
        ("web", {"topics": ["pay-cards"]}, "topic pay-cards is outside"),
        ("web", {"topics": ["__consumer_offsets"]}, "is outside"),
        ("web", {"groups": ["pay-*"]}, "group pay-* is outside the groupPrefixes"),
        ("web", {"groups": ["pay-public-a"]}, "is outside the groupPrefixes"),
        ("web", {"transactionalIds": ["*"]}, "is outside the transactionalIdPrefixes"),
        ("web", {"cluster": True}, "ACLs on the cluster"),
        ("web", {"topics": ["pay-public-*"], "to": ["Read", "DescribeConfigs"]}, ""),
        ("web", {"topics": ["pay-public*"]}, "is outside"),
        ("web", {"topics": ["pay-public-a"], "to": ["Read", "Write"]}, "allows only Read"),
        ("web", {"topics": ["pay-public-a"], "to": ["All"]}, "allows only Read"),
        ("web", {"topics": ["web-*"]}, ""),
        ("both", {"groups": ["web-a"]}, "of namespace both (none)"),
        ("both", {"topics": ["web-*"]}, ""),
    ],
)
def test_an_acl_stays_within_the_prefixes(namespace: str, rule: dict[str, Any], refusal: str) -> None:
    spec = AutoMQUserSpec.model_validate({"allow": [{"to": ["Read"]} | rule]})
    restricted, refusals = POLICY.restrict(namespace, spec)
    sent = actions.wanted("uid", "name", restricted).rules
    if refusal:
        assert (sent, len(refusals)) == ((), 1)
        assert refusal in refusals[0]
    else:
        assert (sent, refusals) == (actions.wanted("uid", "name", spec).rules, [])


def test_an_entry_whose_prefix_is_nested_with_an_earlier_one_is_refused() -> None:
    assert POLICY.namespaces == {"web", "pay", "both"}
    assert "web-eu- in topicPrefixes overlaps the prefix web- of namespace web" in POLICY.namespace_refusal("eu")
    assert "pa in groupPrefixes overlaps the prefix pay- of namespace pay" in POLICY.namespace_refusal("wider")


def test_a_certificate_cannot_have_a_super_users_name() -> None:
    spec = {"applicationNamespaces": [entry("web")], "security": {"authorization": {"superUsers": ["web-admin"]}}}
    policy = NamespacePolicy({"metadata": {"namespace": "shop", "name": "orders"}, "spec": spec})
    user = AutoMQUserSpec.model_validate({"authentication": {"type": "Tls"}})
    assert "is a super user" in policy.user_refusal("web", "CN=web-admin", user)


def test_users_stay_while_their_allowed_namespace_is_not_watched(teams: Teams) -> None:
    for name in ("web", "pay"):
        teams.apply(USER, f"{name}/{name}-app")

    async def users_after(*watched: str) -> list[str]:
        async with teams.operator(("shop",), watched):
            await teams.live(10)
        return sorted(teams.stored(keyspaces.USER_OWNERS.name))

    assert run_virtual(users_after("web", "pay")) == ["pay-app", "web-app"]
    teams.api.remove(teams.find(USER, "pay/pay-app"))
    assert run_virtual(users_after("pay")) == ["web-app"]
    teams.allow(entry("pay"))
    teams.apply(USER, "pay/pay-new")
    assert run_virtual(users_after("pay")) == ["pay-new"]


def test_a_refused_acl_is_left_out_and_the_rest_of_the_user_works(teams: Teams) -> None:
    teams.apply(USER, "web/web-app", allow=[{"topics": ["web-*", "pay-cards"], "to": ["Read"]}])
    settle(teams)
    reason, message = teams.ready(USER, "web/web-app")
    assert (reason, "topic pay-cards is outside" in message) == ("NotAllowed", True)
    assert teams.find(USER, "web/web-app")["status"]["secret"] == "web-app"
    assert teams.logs_in("web-app", teams.secret("web/web-app")["password"])
    assert [teams.may("web-app", Operation.READ, each) for each in ("web-clicks", "pay-cards")] == [True, False]


def test_a_team_gets_no_login_for_a_name_that_is_not_its_own(teams: Teams) -> None:
    tls, external = {"type": "Tls"}, {"type": "Certificate"}
    specs = [
        {"username": "pay-app"},
        {"username": "*", "authentication": {"type": "OAuth"}},
        {"username": "ANONYMOUS"},
        {"username": "web-root"},
        {"username": "CN=web-app"},
        {"username": "web-ops", "authentication": tls},
        {"username": "pay-app", "authentication": tls},
        {"username": "CN=pay-app,O=web-", "authentication": external},
    ]
    for number, spec in enumerate(specs):
        teams.apply(USER, f"web/web-{number}", allow=[OWN], **spec)
    teams.apply(USER, "web/web-mutual", authentication=tls)
    teams.apply(USER, "web/web-external", username="CN=web-external,O=Example", authentication=external)
    teams.api.now += 10
    teams.apply(USER, "pay/pay-app")  # younger than the resource that wanted its name
    settle(teams)
    for number in range(len(specs)):
        assert (teams.ready(USER, f"web/web-{number}")[0], teams.secret(f"web/web-{number}")) == ("NotAllowed", {})
    assert set(teams.stored(keyspaces.USER_OWNERS.name)) == {"pay-app", "CN=web-mutual", "CN=web-external,O=Example"}
    assert teams.stored(keyspaces.ACLS.name) == {}
    assert "tls.key" in teams.secret("web/web-mutual")


def test_no_certificate_is_signed_for_a_name_that_another_owner_has(teams: Teams) -> None:
    theirs = actions.wanted("terraform", "CN=web-billing", AutoMQUserSpec())
    run_virtual(actions.apply(Brokers(teams.world, (0, 1, 2)), (0, 1, 2), [theirs], ()))
    teams.apply(USER, "web/web-billing", authentication={"type": "Tls"})
    teams.apply(USER, "shop/web-audit", authentication={"type": "Tls"})
    teams.api.now += 10
    teams.apply(USER, "web/web-audit", authentication={"type": "Tls"})
    settle(teams)
    for title in ("web/web-billing", "web/web-audit"):
        assert (teams.ready(USER, title)[0], teams.secret(title)) == ("Conflict", {})


def test_adopt_is_not_for_application_namespaces() -> None:
    restricted, refusals = POLICY.restrict("web", AutoMQUserSpec(adopt=True))
    assert not actions.wanted("uid", "web-app", restricted).is_adopted
    assert refusals == ["adopt is allowed only in the cluster's namespace"]


def test_a_user_can_only_lower_the_quotas_of_its_namespace() -> None:
    teams = Teams(entry("web", quotas={"producerByteRate": "2k"}))
    teams.apply(USER, "web/web-default")
    teams.apply(USER, "web/web-low", quotas={"producerByteRate": "1k"})
    teams.apply(USER, "web/web-high", quotas={"producerByteRate": "1G", "consumerByteRate": "1G"})
    settle(teams)
    found = sorted(
        (key.split('"')[-2], each.split(",")[0]) for key, each in teams.stored(keyspaces.QUOTAS.name).items()
    )
    assert found == [("web-default", "2000.0"), ("web-high", "2000.0"), ("web-low", "1000.0")]
    message = teams.ready(USER, "web/web-high")[1]
    assert "producerByteRate is above the namespace's 2000; quotas.consumerByteRate cannot be set" in message


def test_secrets_are_read_and_written_in_the_users_namespace_alone(teams: Teams) -> None:
    internal = teams.secret("shop/orders-internal")
    stolen = {"passwordSecret": {"name": "orders-internal", "key": names.TOKEN_KEY}}
    teams.apply(USER, "web/web-thief", authentication=stolen)
    teams.apply(USER, "web/web-writer", secretName="orders-authority")
    for team in ("web", "pay"):
        put_secret(teams, f"{team}/mine", {"password": f"of {team}"})
        teams.apply(USER, f"{team}/app", username=f"{team}-app", authentication={"passwordSecret": {"name": "mine"}})
    settle(teams)
    assert (teams.ready(USER, "web/web-thief")[0], teams.secret("web/web-thief")) == ("SecretMissing", {})
    assert teams.secret("shop/orders-internal") == internal
    assert "password" in teams.secret("web/orders-authority").keys() - teams.secret("shop/orders-authority").keys()
    assert [teams.secret(f"{team}/app")["password"] for team in ("web", "pay")] == ["of web", "of pay"]


def test_invalid_secret_of_one_team_blocks_no_other_team(teams: Teams) -> None:
    teams.apply(USER, "web/web-app")
    settle(teams)
    put_secret(teams, "web/web-app", {"previous.password.replaced": "9" * 5000})
    teams.apply(USER, "pay/pay-app")
    settle(teams)
    assert teams.logs_in("pay-app", teams.secret("pay/pay-app")["password"])


def test_a_team_can_neither_change_nor_delete_another_teams_topic(teams: Teams) -> None:
    teams.apply(TOPIC, "web/cards", topicName="pay-cards", config={"retention.ms": 1}, deletionPolicy="Delete")
    teams.api.now += 10
    teams.apply(TOPIC, "pay/pay-cards")
    teams.apply(TOPIC, "web/web-clicks", deletionPolicy="Delete")
    settle(teams)
    assert (teams.ready(TOPIC, "web/cards")[0], teams.ready(TOPIC, "pay/pay-cards")[0]) == ("NotAllowed", "AsWanted")
    assert teams.find(TOPIC, "pay/pay-cards")["status"]["otherConfig"] == []
    for title in ("pay/pay-cards", "web/cards", "web/web-clicks"):
        teams.api.remove(teams.find(TOPIC, title))
    settle(teams, 20)
    assert teams.api.of(TOPIC.kind) == []
    assert (teams.meta.state.topic("pay-cards") is not None, teams.meta.state.topic("web-clicks")) == (True, None)


def test_withdrawal_deletes_users_keeps_topics_and_can_be_undone(teams: Teams) -> None:
    teams.apply(USER, "web/web-app", allow=[OWN])
    teams.apply(TOPIC, "web/web-clicks", deletionPolicy="Delete")
    teams.apply(TOPIC, "web/web-views", deletionPolicy="Delete")

    async def go() -> None:
        async with teams.operator():
            secret = teams.secret("web/web-app")
            teams.api.remove(teams.find(TOPIC, "web/web-views"))
            await teams.live()
            teams.allow(entry("pay"))
            await teams.live()
            assert not teams.logs_in("web-app", secret["password"])
            assert teams.stored(keyspaces.ACLS.name) == {}
            assert teams.ready(USER, "web/web-app")[0] == teams.ready(TOPIC, "web/web-clicks")[0] == "NotAllowed"
            assert not teams.find(TOPIC, "web/web-clicks")["metadata"]["finalizers"]
            await teams.live(20)
            teams.allow(entry("web"))
            await teams.live()
            assert teams.secret("web/web-app") == secret
            assert teams.logs_in("web-app", secret["password"])
            assert teams.ready(TOPIC, "web/web-clicks")[0] == "AsWanted"

    run_virtual(go())
    assert all(teams.meta.state.topic(each) is not None for each in ("web-clicks", "web-views"))


@pytest.mark.parametrize("is_spec_broken", [False, True])
def test_withdrawing_a_prefix_removes_its_acls(teams: Teams, is_spec_broken: bool) -> None:
    teams.apply(USER, "web/web-app", allow=[OWN])
    settle(teams)
    if is_spec_broken:
        too_many = {
            "topics": [f"web-{each}" for each in range(50)],
            "to": ["Read", "Write", "Alter", "Create", "Delete"],
        }
        teams.apply(USER, "web/web-app", allow=[OWN, too_many])
    teams.allow(entry("web", topicPrefixes=[]))
    settle(teams, 8)
    assert not teams.may("web-app", Operation.READ, "web-clicks")
    assert teams.ready(USER, "web/web-app")[0] == ("SpecNotUnderstood" if is_spec_broken else "NotAllowed")


def test_deleted_user_is_removed_at_once_without_a_finalizer(teams: Teams) -> None:
    teams.apply(USER, "web/web-app", allow=[OWN])

    async def go() -> None:
        async with teams.operator():
            await teams.live(8)
            resource = teams.find(USER, "web/web-app")
            assert not resource["metadata"].get("finalizers")
            before = copied(resource)
            teams.api.remove(resource)
            teams.api.dropped[USER.kind, "web", "web-app"] = before  # an API server sets no deletionTimestamp on it
            await teams.live()

    run_virtual(go())
    assert teams.stored(keyspaces.USER_OWNERS.name) == {}


@pytest.mark.parametrize("cluster", ["serves", "is paused", "is deleted"])
def test_deleting_a_namespace_or_the_cluster_waits_for_no_finalizer_and_keeps_topics(
    teams: Teams, cluster: str
) -> None:
    teams.apply(USER, "web/web-app")
    for team in ("web", "pay"):
        teams.apply(TOPIC, f"{team}/{team}-a", deletionPolicy="Delete")
    settle(teams)
    teams.world.change(paused=cluster == "is paused")
    if cluster == "is deleted":
        teams.api.remove(teams.world.resource)
    teams.api.end_namespace("web")
    settle(teams, 20)
    assert [key for key in teams.api.objects if key[1] == "web"] == []
    assert teams.meta.state.topic("web-a") is not None
    assert bool(teams.find(TOPIC, "pay/pay-a")["metadata"]["finalizers"]) == (cluster != "is deleted")
    if cluster == "serves":
        assert teams.stored(keyspaces.USER_OWNERS.name) == {}


def test_labels_and_annotations_of_the_secret_follow_the_template(teams: Teams) -> None:
    reserved = {names.CLUSTER_LABEL: "other", names.MANAGER_LABEL: "me"}
    template = {"labels": {"team": "web", "tier": "a"} | reserved, "annotations": {"a/b": "1", names.NEW_PASSWORD: "x"}}
    teams.apply(USER, "web/web-app", secretTemplate=template)
    settle(teams)
    own = {names.CLUSTER_LABEL: "orders", names.MANAGER_LABEL: names.FIELD_MANAGER}
    metadata, data = teams.find(SECRET, "web/web-app")["metadata"], teams.secret("web/web-app")
    assert (metadata["labels"], metadata["annotations"]["a/b"]) == (own | {"team": "web", "tier": "a"}, "1")

    annotate(teams, SECRET, "web/web-app", {"theirs": "stays"})
    teams.apply(USER, "web/web-app", secretTemplate={"labels": {"team": "pay"}})
    settle(teams)
    metadata = teams.find(SECRET, "web/web-app")["metadata"]
    assert metadata["labels"] == own | {"team": "pay"}
    assert metadata["annotations"] == {"theirs": "stays", "automq.io/template-labels": "team"}
    assert teams.secret("web/web-app") == data
    writes = len(teams.api.writes)
    settle(teams)
    assert teams.api.writes[writes:] == []
