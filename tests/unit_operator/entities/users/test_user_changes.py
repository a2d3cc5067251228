"""AutoMQUsers changed or deleted at awkward moments: no client is locked out, no user is left over, and reasons are
accurate."""

import asyncio

import pytest
from automq_broker.admin import user_actions
from automq_broker.contract import admin
from automq_broker.security.acls import Operation
from automq_operator import kube, names
from automq_operator.entities.reconciler import SOON_S
from automq_operator.entities.users.actions import credential
from automq_operator.kube import InvalidError
from fakes.kubernetes.admission import with_defaults
from fakes.kubernetes.api import FakeKubeApi
from fakes.metadata.meta_port import MetaPort
from fakes.virtual_time import run_virtual
from unit_operator.entities.support import CLOSED, READS, Users, relabel
from unit_operator.kubernetes.secrets.support import MUTUAL, running, with_user


def start_operator(kafka: Users) -> None:
    async def go() -> None:
        async with kafka.watched():
            await kafka.live(10)

    run_virtual(go())


@pytest.mark.parametrize("how", ["finalizer removed", "label removed", "another cluster"])
def test_last_user_is_removed_even_if_it_was_deleted_while_no_operator_ran(how: str) -> None:
    kafka = Users()
    kafka.apply("app", allow=READS)
    kafka.reconcile()
    password = kafka.secret("app")["password"]
    if how == "finalizer removed":
        kafka.resource("app")["metadata"]["finalizers"] = []
    else:
        relabel(kafka, "app", {names.CLUSTER_LABEL: "other"} if how == "another cluster" else {})
    kafka.delete("app")
    start_operator(kafka)
    assert kafka.resource("app") is None
    assert not kafka.logs_in("app", password)
    assert not kafka.may("app", Operation.READ, "orders-eu")


@pytest.mark.parametrize("has_resource", [False, True])
def test_users_of_another_program_stay(has_resource: bool) -> None:
    kafka = Users()
    user = admin.WantedUser(
        owner="terraform-1", name="etl", credential=credential("ScramSha512", "sesame", b"salt" * 6)
    )
    asyncio.run(user_actions.apply(admin.UsersRequest(wanted=(user,)), MetaPort(kafka.meta)))
    if has_resource:
        kafka.apply("app")
    start_operator(kafka)
    assert kafka.logs_in("etl", "sesame")


def test_cluster_without_users_is_queried_once() -> None:
    kafka = Users()
    assert [kafka.reconcile() for _ in range(2)] == [60, None]


def test_installation_without_the_user_crd_is_left_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    async def knows(_: object, kind: kube.Kind) -> bool:
        return kind is not kube.USER

    kafka = Users()
    monkeypatch.setattr(type(kafka.world.api), "knows", knows)
    assert kafka.reconcile() is None


def test_acls_follow_the_resource_while_its_secret_has_another_owner() -> None:
    kafka = Users()
    kafka.apply("app", allow=READS)
    kafka.reconcile()
    password = kafka.secret("app")["password"]
    kafka.world.api.objects["Secret", "shop", "app"]["metadata"] |= {"ownerReferences": [], "labels": {}}
    kafka.apply("app", allow=[{"topics": ["payments"], "to": ["Read"]}])
    kafka.claim_reconciler = kafka.make()
    kafka.reconcile()
    assert kafka.ready_condition("app")[1] == "SecretMissing"
    assert not kafka.may("app", Operation.READ, "orders-eu")
    assert kafka.may("app", Operation.READ, "payments")
    assert kafka.logs_in("app", password)


def test_acl_only_updates_create_no_user_and_change_no_foreign_user() -> None:
    kafka = Users()
    kafka.apply("app")
    kafka.reconcile()
    rules = (admin.Rule(kind="topic", operation="read"),)
    wanted = tuple(admin.WantedUser(owner=name, name=name, rules=rules, is_rights_only=True) for name in ("app", "new"))
    answer = asyncio.run(user_actions.apply(admin.UsersRequest(wanted=wanted), MetaPort(kafka.meta)))
    assert list(answer.owners.values()) == ["app"]
    assert not any(kafka.may(name, Operation.READ, "orders-eu") for name in ("app", "new"))


def ask_for_password(kafka: Users, value: str) -> None:
    resource = kafka.resource("app")
    kafka.world.api.put(resource | {"metadata": resource["metadata"] | {"annotations": {names.NEW_PASSWORD: value}}})


def rename(kafka: Users, name: str, **spec: object) -> dict[str, str]:
    """Change the Secret's name under a new operator, and return the data of the new Secret."""
    kafka.apply("app", secretName=name, **spec)
    for _ in range(2):
        kafka.claim_reconciler = kafka.make()
        kafka.reconcile()
    return kafka.secret(name)


def test_renaming_the_secret_keeps_the_current_and_the_previous_password() -> None:
    kafka = Users()
    first = rename(kafka, "one")["password"]
    ask_for_password(kafka, "today")
    kafka.reconcile()
    before = kafka.secret("one")
    assert rename(kafka, "two") == before == kafka.secret("one")
    assert (kafka.logs_in("app", first), kafka.logs_in("app", before["password"])) == (True, True)
    assert kafka.resource("app")["status"]["secret"] == "two"


def test_renaming_the_secret_keeps_the_certificate() -> None:
    kafka = with_user(running(listeners=MUTUAL)[0])
    assert rename(kafka, "two", authentication={"type": "Tls"}) == kafka.secret("app")


def test_an_earlier_secret_name_does_not_bring_back_a_password_that_was_replaced() -> None:
    kafka = Users()
    leaked = rename(kafka, "one")["password"]
    rename(kafka, "two")
    ask_for_password(kafka, "today")
    fresh = rename(kafka, "two", authentication={"previousPasswordSeconds": 0})["password"]
    assert rename(kafka, "one")["password"] == fresh
    assert (kafka.logs_in("app", leaked), kafka.logs_in("app", fresh)) == (False, True)


def test_nothing_is_copied_from_a_secret_that_now_has_another_owner() -> None:
    kafka = Users()
    rename(kafka, "one")
    kafka.world.api.remove(kafka.world.api.objects["Secret", "shop", "one"])
    kafka.put("one", password="foreign", token="precious")
    secret = rename(kafka, "two")
    assert "token" not in secret
    assert (kafka.logs_in("app", "foreign"), kafka.logs_in("app", secret["password"])) == (False, True)


def test_simultaneous_rename_and_rotation_make_one_overlapping_password() -> None:
    kafka = Users()
    first = rename(kafka, "one")["password"]
    ask_for_password(kafka, "today")
    kafka.refuse(kube.USER, "app")
    second = rename(kafka, "two")["password"]
    kafka.reconcile()
    assert first != second == kafka.secret("two")["password"]
    assert (kafka.logs_in("app", first), kafka.logs_in("app", second)) == (True, True)


@pytest.mark.parametrize("reason", ["SecretMissing", "SecretRefused"])
def test_unusable_secret_name_loses_no_password_and_keeps_no_removed_acl(reason: str) -> None:
    kafka = Users()
    password = rename(kafka, "one", allow=READS)["password"]
    if reason == "SecretMissing":
        kafka.put("two", token="precious")
    else:
        kafka.refuse(kube.SECRET, "two")
    rename(kafka, "two")
    assert (kafka.ready_condition("app")[1], kafka.logs_in("app", password)) == (reason, True)
    assert not kafka.may("app", Operation.READ, "orders-eu")
    assert rename(kafka, "three")["password"] == password


def from_host(host: str) -> dict[str, object]:
    return {"allow": [{"topics": ["orders"], "to": ["Read"], "host": host}]}


def with_rate(rate: object) -> dict[str, object]:
    return {"quotas": {"producerByteRate": rate}}


REFUSED = [
    *map(from_host, ("10.0.0.0/8", "app.example.com", "", "10.0.0.256", "10.0.0.01", "10.0.0.1:9092")),
    *map(with_rate, (0, -1, "0", "0Mi", "0.0e3", "10m", "500m", "5000m", "10u", "10n", "0.5", "1.5", "1e-3")),
]


@pytest.mark.sampled(6)
@pytest.mark.parametrize("spec", REFUSED, ids=str)
def test_a_host_or_a_rate_that_brokers_refuse_is_refused_at_apply(spec: dict[str, object]) -> None:
    with pytest.raises(InvalidError):
        Users().apply("app", **spec)


@pytest.mark.thorough
def test_stored_invalid_host_or_rate_is_no_conflict_and_can_be_deleted() -> None:
    kafka = Users()
    for spec in (*REFUSED, from_host("1::2::3"), with_rate("8Ei"), with_rate("0.0001k")):
        stored = kafka.apply("app")
        kafka.reconcile()
        kafka.resource("app")["spec"] = with_defaults(stored | {"spec": spec})["spec"]
        kafka.reconcile()
        assert kafka.ready_condition("app")[1] == "SpecNotUnderstood", spec
        kafka.delete("app")
        kafka.reconcile()
        assert kafka.resource("app") is None


def test_hosts_and_rates_that_brokers_take_pass() -> None:
    kafka = Users()
    hosts = map(from_host, ("*", "10.0.0.1", "255.249.199.0", "::1", "2001:DB8::1", "::ffff:10.0.0.1", "fe80::1%eth0"))
    for spec in (*hosts, *map(with_rate, (1, "1", "100.0", "010Mi", "0.5Gi", ".05k", "+1e6", "500M", "7Ei"))):
        kafka.apply("app", **spec)
        kafka.reconcile()
        assert kafka.ready_condition("app")[1] == "AsWanted", spec


@pytest.mark.parametrize("kind", ["ScramSha512", "Tls"])
def test_deleted_secret_is_restored_in_the_next_idle_round_with_an_event(kind: str) -> None:
    kafka = with_user(running(listeners=MUTUAL)[0]) if kind == "Tls" else Users()
    kafka.apply("app", authentication={"type": kind})

    async def go() -> None:
        async with kafka.watched():
            await kafka.live(3)
            assert not [each for each in kafka.notes() if "has been recreated" in each]
            kafka.world.api.remove(kafka.world.api.objects["Secret", "shop", "app"])
            await kafka.live(60)
            assert kafka.secret("app")
            await kafka.live(60)

    run_virtual(go())
    assert kind == "Tls" or kafka.logs_in("app", kafka.secret("app")["password"])
    (reported,) = [each for each in kafka.world.api.of("Event") if each["reason"] == "SecretMadeAnew"]
    assert (reported["type"], reported["regarding"]["name"]) == ("Warning", "app")


def test_rounds_that_follow_each_other_closely_read_no_secret_again(monkeypatch: pytest.MonkeyPatch) -> None:
    kafka, asked = Users(), []
    kafka.apply("app")
    kafka.reconcile()
    get = type(kafka.world.api).get

    async def noting(api: FakeKubeApi, kind: kube.Kind, namespace: str, name: str) -> kube.Object:
        asked.append(kind)
        return await get(api, kind, namespace, name)

    monkeypatch.setattr(type(kafka.world.api), "get", noting)
    for _ in range(4):
        kafka.reconcile()
    assert kube.SECRET not in asked


def test_a_user_that_comes_together_with_its_listener_is_never_ready_without_an_address() -> None:
    kafka = Users()
    second = {"name": "second", "port": 9094, "tls": True, "authentication": ["ScramSha512"]}
    kafka.world.change(listeners=[*CLOSED["listeners"], second])
    kafka.apply("app", listener="second")
    kafka.reconcile()
    assert kafka.secret("app")["bootstrap.servers"] == "orders-bootstrap.shop.svc:9094"


@pytest.mark.parametrize("kind", ["ScramSha512", "Tls", "OAuth"])
@pytest.mark.parametrize(
    ("listener", "reported"),
    [("secrue", "has no listener 'secrue', only plain, secure"), ("plain", "listener plain takes no such login")],
)
def test_user_that_names_the_wrong_listener_reports_it(kind: str, listener: str, reported: str) -> None:
    kafka = Users(**CLOSED | {"listeners": [{"name": "plain", "port": 9093}, *CLOSED["listeners"]]})
    kafka.apply("app", listener=listener, authentication={"type": kind})
    kafka.reconcile()
    assert kafka.ready_condition("app")[1] == "NoListener"
    assert reported in kafka.ready_condition("app")[2]


@pytest.mark.thorough
@pytest.mark.skip_in_ci
def test_users_are_not_sent_to_a_new_first_listener_before_brokers_have_it() -> None:
    kafka = Users()
    kafka.apply("app")
    kafka.reconcile()
    before = kafka.secret("app")
    first = {"name": "apps", "port": 9094, "tls": True, "authentication": ["ScramSha512"]}
    kafka.world.change(listeners=[first, *CLOSED["listeners"]])
    kafka.reconcile()
    assert kafka.secret("app") == before
    old, reconciler = {each["metadata"]["uid"] for each in kafka.world.api.of("Pod")}, kafka.world.operator()
    for _ in range(60):
        kafka.world.run(reconciler, 1)
        kafka.reconcile()
        if any(each["metadata"]["uid"] in old for each in kafka.world.api.of("Pod")):
            assert kafka.secret("app") == before
    assert kafka.secret("app")["bootstrap.servers"] == "orders-bootstrap.shop.svc:9094"


# --- ACLs and logins that are removed from an AutoMQUser are revoked, even if its status names no Secret.


@pytest.mark.parametrize("before", ["no password", "killed before the status"])
def test_acls_are_revoked_before_a_users_first_secret_is_recorded(before: str) -> None:
    kafka = Users()
    kafka.apply("app", allow=READS, authentication={"type": "Certificate"} if before == "no password" else {})
    kafka.reconcile()
    assert kafka.may("app", Operation.READ, "orders-eu")
    if before == "killed before the status":
        del kafka.resource("app")["status"]
        kafka.claim_reconciler = kafka.make()
    kafka.put("taken", token="precious")
    kafka.apply("app", secretName="taken")
    for _ in range(2):
        kafka.reconcile()
    assert kafka.ready_condition("app")[1] == "SecretMissing"
    assert not kafka.may("app", Operation.READ, "orders-eu")


@pytest.mark.sampled(5)
@pytest.mark.parametrize(
    ("kind", "fault"),
    [
        ("Tls", "killed before the status"),
        ("Tls", "its Secret is another's"),
        ("Tls", "its new name is another's"),
        ("Tls", "a typo in the cluster"),
        ("Certificate", "a typo in the cluster"),
        ("OAuth", "a typo in the cluster"),
    ],
)
def test_password_is_revoked_on_a_type_change_even_if_the_new_login_is_unavailable(kind: str, fault: str) -> None:
    kafka = Users()
    kafka.apply("elder", username="CN=app" if "name" in fault else "elder", authentication={"type": "Certificate"})
    kafka.reconcile()
    kafka.apply("app", allow=READS)
    kafka.reconcile()
    password = kafka.secret("app")["password"]
    kafka.put("taken", token="precious")
    if fault == "killed before the status":
        del kafka.resource("app")["status"]
    elif fault == "its Secret is another's":
        kafka.world.api.objects["Secret", "shop", "app"]["metadata"] |= {"ownerReferences": [], "labels": {}}
    elif fault == "a typo in the cluster":
        kafka.world.resource["spec"]["brokers"]["resources"] = {"limits": {"memory": "1GB"}}
    kafka.apply("app", authentication={"type": kind}, secretName="taken")
    kafka.claim_reconciler = kafka.make()
    if kafka.reconcile() == SOON_S:
        kafka.reconcile()
    assert kafka.ready_condition("app")[0] == "False"
    assert not kafka.logs_in("app", password)
    assert not kafka.may("app", Operation.READ, "orders-eu")
