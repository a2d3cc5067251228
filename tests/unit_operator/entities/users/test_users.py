"""AutoMQUsers against the broker's real login and ACL code: the Secret works, and removed ACLs are revoked."""

import base64

import pytest
from automq_broker.metadata import keyspaces
from automq_broker.metadata.rows import ResourceType
from automq_broker.security.acls import Operation
from automq_broker.security.jaas import parse_jaas
from automq_operator import kube, names
from automq_operator.kube import InvalidError, Object
from unit_operator.entities.support import CLOSED, READS, Users


@pytest.fixture
def kafka() -> Users:
    return Users()


def test_a_pod_that_mounts_the_secret_can_log_in_and_do_what_the_resource_allows(kafka: Users) -> None:
    kafka.apply("app", allow=READS)
    kafka.reconcile()
    secret = kafka.secret("app")
    assert kafka.logs_in("app", secret["password"])
    assert secret["bootstrap.servers"] == "orders-bootstrap.shop.svc:9092"
    assert (secret["security.protocol"], secret["sasl.mechanism"]) == ("SASL_SSL", "SCRAM-SHA-512")
    login = parse_jaas(secret["sasl.jaas.config"])
    assert (login.name, login.options["username"], login.options["password"]) == (
        "ScramLoginModule", "app", secret["password"],
    )  # fmt: skip
    assert secret["ca.crt"].startswith("-----BEGIN CERTIFICATE-----")
    file = dict(line.split("=", 1) for line in secret["client.properties"].splitlines())
    assert file["ssl.truststore.certificates"].replace("\\n", "\n") == secret["ca.crt"]
    assert kafka.ready_condition("app")[:2] == ("True", "AsWanted")
    assert kafka.resource("app")["status"]["secret"] == "app"
    assert kafka.may("app", Operation.READ, "orders-eu")
    assert not kafka.may("app", Operation.WRITE, "orders-eu")
    assert not kafka.may("app", Operation.READ, "payments")


def test_acls_and_users_are_removed_as_the_resource_says(kafka: Users) -> None:
    kafka.apply("app", allow=READS)
    kafka.reconcile()
    password = kafka.secret("app")["password"]
    kafka.apply("app")
    kafka.reconcile()
    assert not kafka.may("app", Operation.READ, "orders-eu")
    assert kafka.logs_in("app", password)
    kafka.delete("app")
    kafka.reconcile()
    assert not kafka.logs_in("app", password)
    assert (kafka.resource("app"), kafka.secret("app")) == (None, {})


def test_password_stays_until_a_rotation_is_requested(kafka: Users) -> None:
    resource = kafka.apply("app")
    kafka.reconcile()
    first = kafka.secret("app")["password"]
    kafka.claim_reconciler = kafka.make()
    writes = len(kafka.world.api.writes)
    assert kafka.reconcile() == 60
    assert len(kafka.world.api.writes) == writes
    resource = kafka.resource("app")
    kafka.world.api.put(resource | {"metadata": resource["metadata"] | {"annotations": {names.NEW_PASSWORD: "today"}}})
    for _ in range(3):
        kafka.reconcile()
    second = kafka.secret("app")["password"]
    assert (first != second, kafka.logs_in("app", first), kafka.logs_in("app", second)) == (True, True, True)
    resource = kafka.resource("app")
    kafka.world.api.put(resource | {"metadata": resource["metadata"] | {"annotations": {}}})
    kafka.world.api.now += 3600
    kafka.reconcile()
    assert (kafka.logs_in("app", first), kafka.logs_in("app", second)) == (False, True)
    assert kafka.secret("app")["password"] == second, "taking the annotation away asks for nothing"
    assert first not in str(kafka.secret("app"))


def test_leaked_password_is_revoked_at_once(kafka: Users) -> None:
    for seconds, password in ((60, "leaked"), (0, "\ufefffresh\r\n")):
        kafka.put("mine", password=password)
        kafka.apply("app", authentication={"passwordSecret": {"name": "mine"}, "previousPasswordSeconds": seconds})
        kafka.reconcile()
    assert (kafka.logs_in("app", "leaked"), kafka.logs_in("app", "fresh")) == (False, True)


def annotate(kafka: Users, key: str, value: str) -> None:
    resource = kafka.resource("app")
    annotations = (resource["metadata"].get("annotations") or {}) | {key: value}
    kafka.world.api.put(resource | {"metadata": resource["metadata"] | {"annotations": annotations}})
    for _ in range(2):
        kafka.reconcile()


def test_a_revocation_ends_all_earlier_passwords_and_leaves_later_rotations_their_overlap(kafka: Users) -> None:
    kafka.apply("app")
    kafka.reconcile()
    passwords = [kafka.secret("app")["password"]]
    for key, value, expected in (
        (names.NEW_PASSWORD, "1", [True, True]),
        (names.REVOKE_PASSWORD, "1", [False, False, True]),
        (names.NEW_PASSWORD, "2", [False, False, True, True]),
    ):
        annotate(kafka, key, value)
        passwords.append(kafka.secret("app")["password"])
        assert [kafka.logs_in("app", each) for each in passwords] == expected


@pytest.mark.parametrize("seconds_later", [0, 120])
def test_a_revocation_ends_a_supplied_password_that_was_replaced(kafka: Users, seconds_later: int) -> None:
    kafka.put("mine", password="leaked")
    kafka.apply("app", authentication={"passwordSecret": {"name": "mine"}})
    kafka.reconcile()
    kafka.put("mine", password="fresh")
    kafka.world.api.now += seconds_later
    kafka.reconcile()
    annotate(kafka, names.REVOKE_PASSWORD, "1")
    assert (kafka.logs_in("app", "leaked"), kafka.logs_in("app", "fresh")) == (False, True)


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "latin-1"])
def test_a_supplied_password_in_another_encoding_is_refused_and_the_login_stays(kafka: Users, encoding: str) -> None:
    supplied = {"passwordSecret": {"name": "mine"}}
    kafka.put("mine", password="sésame")
    kafka.apply("app", authentication=supplied)
    kafka.reconcile()
    kafka.put("mine", encoding, password="sésame\r\n")
    kafka.apply("app", authentication=supplied, allow=READS)
    kafka.apply("new", authentication=supplied)
    kafka.world.api.now += 7200
    kafka.reconcile()
    for user in ("app", "new"):
        _, reason, message = kafka.ready_condition(user)
        assert (reason, "Secret mine" in message, "save it as UTF-8" in message) == ("SecretMissing", True, True)
    assert (kafka.secret("app")["password"], kafka.secret("new")) == ("sésame", {})
    assert kafka.logs_in("app", "sésame")
    assert kafka.may("app", Operation.READ, "orders-eu")
    kafka.put("mine", password="barley")
    kafka.reconcile()
    assert kafka.logs_in("new", "barley")


def test_a_generated_password_that_is_overwritten_in_utf16_is_refused_and_the_login_stays(kafka: Users) -> None:
    kafka.apply("app")
    kafka.reconcile()
    password = kafka.secret("app")["password"]
    kafka.put("app", "utf-16", password="sesame")
    kafka.world.api.now += 7200
    kafka.reconcile()
    assert "save it as UTF-8" in kafka.ready_condition("app")[2]
    assert kafka.logs_in("app", password)


def test_passwords_appear_only_in_secrets(kafka: Users, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("DEBUG")
    kafka.apply("made")
    for own in ("open sesame", "open barley"):
        kafka.put("mine", password=own)
        kafka.apply("own", authentication={"passwordSecret": {"name": "mine"}})
        kafka.world.api.now += 300
        kafka.reconcile()
        assert kafka.logs_in("own", own)
    assert kafka.notes()
    shown = [each for each in kafka.world.api.objects.values() if each["kind"] != "Secret"]
    stored = dict(kafka.meta.state.configs(ResourceType.BROKER, keyspaces.SCRAM_CREDENTIALS.name))
    reported = str([shown, stored, [vars(each) for each in caplog.records]])
    for password in ("open sesame", "open barley", kafka.secret("made")["password"]):
        assert password not in reported
        assert base64.b64encode(password.encode()).decode() not in reported


def test_acls_are_revoked_while_the_password_is_missing(kafka: Users) -> None:
    kafka.put("mine", password="open sesame")
    kafka.apply("app", authentication={"passwordSecret": {"name": "mine"}}, allow=READS)
    kafka.reconcile()
    kafka.put("mine")
    kafka.apply("app", authentication={"passwordSecret": {"name": "mine"}})
    kafka.reconcile()
    assert kafka.ready_condition("app")[1] == "SecretMissing"
    assert not kafka.may("app", Operation.READ, "orders-eu")
    assert kafka.logs_in("app", "open sesame")


def test_user_supplied_password_is_waited_for_and_followed(kafka: Users) -> None:
    kafka.apply("app", authentication={"passwordSecret": {"name": "mine"}}, secretName="app-kafka")
    kafka.reconcile()
    assert kafka.ready_condition("app") == (
        "False", "SecretMissing", "waiting for Secret mine with a password in its key password",
    )  # fmt: skip
    kafka.put("mine", password="open sesame")
    kafka.reconcile()
    assert kafka.logs_in("app", "open sesame")
    assert kafka.secret("app-kafka")["password"] == "open sesame"
    kafka.put("mine", password="close sesame")
    kafka.world.api.now += 300
    kafka.reconcile()
    assert kafka.logs_in("app", "close sesame")


def test_foreign_secret_is_never_overwritten(kafka: Users) -> None:
    kafka.put("app", token="precious")
    kafka.apply("app")
    kafka.reconcile()
    assert kafka.secret("app") == {"token": "precious"}
    assert "set another name in secretName" in kafka.ready_condition("app")[2]


def test_manually_created_users_are_adopted_only_on_request(kafka: Users) -> None:
    kafka.apply("first", username="ann@example.com")
    kafka.world.api.now += 5
    kafka.apply("second", username="ann@example.com")
    kafka.reconcile()
    assert kafka.ready_condition("second")[1:] == (
        "Conflict", "AutoMQUser first already defines user ann@example.com, and is older",
    )  # fmt: skip
    assert kafka.ready_condition("first")[0] == "True"


def test_recreated_cluster_recognises_its_users(kafka: Users) -> None:
    """The recreated resources have new uids, so the users that they owned before have no owner."""
    kafka.apply("app", allow=READS)
    kafka.apply("other")
    kafka.reconcile()
    for name in ("app", "other"):
        resource = kafka.resource(name)
        resource["metadata"]["finalizers"] = []
        kafka.delete(name)
    kafka.apply("app")
    for _ in range(3):
        kafka.reconcile()
    assert kafka.logs_in("app", kafka.secret("app")["password"])
    assert not kafka.may("app", Operation.READ, "orders-eu")
    assert kafka.meta.state.configs(ResourceType.BROKER, "user-owners").keys() == {"app"}


def test_user_reports_that_the_cluster_requires_no_login() -> None:
    kafka = Users(listeners=[{"name": "plain"}])
    kafka.apply("app")
    kafka.reconcile()
    assert kafka.ready_condition("app")[:2] == ("False", "NoListener")
    assert not kafka.meta.state.configs(ResourceType.BROKER, keyspaces.SCRAM_CREDENTIALS.name), (
        "no password that no Secret holds"
    )


@pytest.mark.parametrize(
    ("listener", "reason"),
    [
        ({"authentication": ["ScramSha512"]}, "NoListener"),
        ({"authentication": ["ScramSha512"], "clientAuthentication": "Tls"}, "NoListener"),
        ({"clientAuthentication": "Tls"}, "AsWanted"),
    ],
)
def test_external_certificate_needs_a_listener_that_accepts_its_name(listener: Object, reason: str) -> None:
    kafka = Users(listeners=[{"name": "secure", "tls": True} | listener], security=CLOSED["security"])
    kafka.apply("app", username="CN=app", authentication={"type": "Certificate"}, allow=READS)
    kafka.reconcile()
    assert kafka.ready_condition("app")[1] == reason
    assert ("clientAuthentication: Tls" in kafka.ready_condition("app")[2]) == (reason == "NoListener")
    assert kafka.may("CN=app", Operation.READ, "orders-eu")


@pytest.mark.parametrize(
    ("kind", "name", "reason"),
    [
        ("Certificate", "CN=app, O=Example", "InvalidUsername"),
        ("OAuth", "temp-*", "InvalidUsername"),
        ("ScramSha512", "temp-*", "AsWanted"),
    ],
)
def test_a_name_that_matches_nobody_is_reported_unless_the_operator_creates_its_login(
    kafka: Users, kind: str, name: str, reason: str
) -> None:
    kafka.apply("app", username=name, authentication={"type": kind}, allow=READS)
    kafka.reconcile()
    assert kafka.ready_condition("app")[1] == reason
    assert kafka.may(name, Operation.READ, "orders-eu")


@pytest.mark.thorough
@pytest.mark.skip_in_ci
def test_two_hundred_idle_users_cost_no_write_and_few_requests(kafka: Users) -> None:
    for number in range(200):
        kafka.apply(f"u{number}", allow=READS, quotas={"producerByteRate": "10Mi"})
    kafka.reconcile()
    assert all(kafka.ready_condition(f"u{number}")[0] == "True" for number in range(200))
    writes = len(kafka.world.api.writes)
    assert kafka.reconcile() == 60
    assert len(kafka.world.api.writes) == writes


def test_invalid_user_is_refused_at_admission(kafka: Users) -> None:
    for spec, message in (
        ({"allow": [{"to": ["Read"]}]}, "name topics"),
        ({"allow": [{"topics": ["a"], "to": ["Eat"]}]}, "Eat"),
        ({"authentication": {"type": "Certificate", "passwordSecret": {"name": "x"}}}, "has no password"),
        ({"quotas": {"producerByteRate": "10MB"}}, "does not match"),
    ):
        with pytest.raises(InvalidError, match=message):
            kafka.apply("app", **spec)
    assert kube.USER.plural == "automqusers"


def test_oauth_user_has_acls_and_no_password() -> None:
    oauth = {"issuer": "https://issuer", "jwksUrl": "https://issuer/keys", "audiences": ["kafka"]}
    tokens = {"name": "tokens", "port": 9093, "tls": True, "authentication": ["OAuth"]}
    kafka = Users(listeners=[*CLOSED["listeners"], tokens], security=CLOSED["security"] | {"oauth": oauth})
    kafka.apply("ann", username="ann@example.com", authentication={"type": "OAuth"}, allow=READS)
    kafka.apply("bob", authentication={"type": "OAuth"}, listener="secure")
    for _ in range(2):
        kafka.reconcile()
    assert kafka.may("ann@example.com", Operation.READ, "orders-eu")
    assert (kafka.secret("ann"), kafka.resource("ann")["status"]["secret"]) == ({}, "")
    assert [kafka.ready_condition(each)[1] for each in ("ann", "bob")] == ["AsWanted", "NoListener"]
    assert sorted(kafka.notes()) == [kafka.ready_condition(each)[2] for each in ("ann", "bob")], (
        "an Event for each change"
    )


@pytest.mark.parametrize(("spec", "port"), [({}, 9092), ({"listener": "both"}, 9095)])
def test_a_password_user_prefers_a_listener_that_needs_no_certificate(spec: Object, port: int) -> None:
    secure = {"name": "secure", "tls": True, "authentication": ["ScramSha512"]}
    both = secure | {"name": "both", "port": 9095, "clientAuthentication": "Tls"}
    kafka = Users(**CLOSED | {"listeners": [both, secure]})
    kafka.apply("app", **spec)
    kafka.reconcile()
    assert kafka.secret("app")["bootstrap.servers"] == f"orders-bootstrap.shop.svc:{port}"
