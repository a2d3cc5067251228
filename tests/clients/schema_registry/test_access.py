"""The registry uses the TLS, logins and ACLs of a client listener."""

import http.client
import ssl
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace

import pytest
from clients.java.guide_support import blocks
from clients.schema_registry.java_calls import LOGIN_PAGE, java_calls
from clients.schema_registry.rest_support import Rest, basic, enable_registry, record, referring
from confluent_kafka import admin as kafka
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import wait_until
from fakes.security.certificates import Authority
from fakes.security.issuer import Issuer, issuing
from fakes.security.secured import PASSWORD, Secured, secured

DENIED = (403, 40301)
UNAUTHORIZED = (401, 401)
PLAIN_MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule"


@dataclass
class Site:
    """A broker whose registry follows SASL_SSL. Ann may use all topics, but may not alter the cluster."""

    secured: Secured
    anonymous: Rest
    admin: kafka.AdminClient

    def login(self, user: str, password: str = PASSWORD) -> Rest:
        return replace(self.anonymous, headers=basic(user, password))

    def set_password(self, user: str, password: str = PASSWORD) -> Rest:
        info = kafka.ScramCredentialInfo(kafka.ScramMechanism.SCRAM_SHA_512, 4096)
        change = kafka.UserScramCredentialUpsertion(user, info, password.encode())
        self.admin.alter_user_scram_credentials([change])[user].result(30)
        return self.login(user, password)

    def allow(self, user: str, operation: str, topic: str | None) -> None:
        """Allow an operation on a topic, or on the cluster."""
        resource = (kafka.ResourceType.TOPIC, topic) if topic else (kafka.ResourceType.BROKER, "kafka-cluster")
        what = (kafka.AclOperation[operation], kafka.AclPermissionType.ALLOW)
        rule = kafka.AclBinding(*resource, kafka.ResourcePatternType.LITERAL, f"User:{user}", "*", *what)
        self.admin.create_acls([rule])[rule].result(30)


@pytest.fixture(scope="module")
def issuer(tmp_path_factory) -> Iterator[Issuer]:
    with issuing(tmp_path_factory.mktemp("issuer")) as started:
        yield started


@pytest.fixture(scope="module")
def site(tmp_path_factory, issuer) -> Iterator[Site]:
    broker = BrokerProcess(tmp_path_factory.mktemp("site"))
    port = enable_registry(broker).port
    settings = {
        "automq.schema.registry.listener": "SASL_SSL",
        "automq.log.level": "debug",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER,PLAIN",
        "listener.name.sasl_ssl.plain.sasl.jaas.config": f'{PLAIN_MODULE} required user_pat="{PASSWORD}";',
        "sasl.oauthbearer.clock.skew.seconds": "0",
        "sasl.oauthbearer.jwks.endpoint.url": issuer.url,
        "sasl.oauthbearer.expected.issuer": "https://issuer",
        "sasl.oauthbearer.expected.audience": "kafka",
        "automq.sasl.oauthbearer.ca.file": str(issuer.ca_file),
    }
    with secured(broker, settings) as started:
        tls = ssl.create_default_context(cafile=started.authority.file)
        yield Site(started, Rest(port, tls), kafka.AdminClient({"bootstrap.servers": broker.bootstrap, "log_level": 0}))
    log = broker.process.log()
    assert [each for each in ("Traceback", PASSWORD, basic("ann", PASSWORD)["Authorization"]) if each in log] == []


def test_the_python_client_logs_in_with_a_password(site):
    login = {"basic.auth.user.info": f"ann:{PASSWORD}", "ssl.ca.location": str(site.secured.authority.file)}
    client = SchemaRegistryClient({"url": site.anonymous.url, **login})
    schema_id = client.register_schema("anns-value", Schema('"string"'))
    assert client.get_latest_version("anns-value").schema_id == schema_id


@pytest.mark.parametrize(
    "headers",
    [{}, basic("ann", "wrong"), basic("ann", ""), basic("nobody", PASSWORD), basic("", "")]
    + [{"Authorization": each} for each in ("Basic", "Basic !", "Basic /w==", "Basic é", "Bearer a.b.c", "Digest a")],
)
def test_a_missing_or_wrong_login_gets_401(site, headers):
    reply = site.anonymous.send("GET", "/subjects", headers=headers)
    assert reply.error == UNAUTHORIZED
    assert reply.headers["WWW-Authenticate"].startswith("Basic ")


def test_a_plain_user_of_the_listeners_jaas_config_logs_in(site):
    assert site.login("pat").get("/subjects") == []
    assert site.login("pat", "wrong").send("GET", "/subjects").error == UNAUTHORIZED


def test_the_port_speaks_only_tls(site):
    with pytest.raises((ConnectionError, http.client.BadStatusLine)):
        replace(site.login("ann"), tls=None).send("GET", "/subjects")


def test_a_changed_or_deleted_password_stops_working_at_once(site):
    old = site.set_password("cat", "first:pässword")
    assert old.get("/subjects") == []
    new = site.set_password("cat", "second")
    assert old.send("GET", "/subjects").error == UNAUTHORIZED
    assert new.get("/subjects") == []
    deletion = kafka.UserScramCredentialDeletion("cat", kafka.ScramMechanism.SCRAM_SHA_512)
    site.admin.alter_user_scram_credentials([deletion])["cat"].result(30)
    assert new.send("GET", "/subjects").error == UNAUTHORIZED


@pytest.mark.clients
@pytest.mark.timeout(300)  # the first run downloads the libraries
def test_java_logs_in_with_a_token_file_as_the_manual_says(site, issuer, tmp_path):
    (settings,) = blocks(LOGIN_PAGE, "properties")
    (tmp_path / "ca.crt").write_bytes(site.secured.authority.file.read_bytes())
    with java_calls(tmp_path, site.anonymous.url, *settings.replace("/etc/kafka", str(tmp_path)).split()) as java:
        (tmp_path / "token").write_text(issuer.token())
        assert java("register", subject="java-value", text='"string"') > 0
        (tmp_path / "token").write_text(issuer.token(sub="bob"))
        assert java("getId", subject="java-value", text='"string"') == {"error": DENIED[1]}


def test_the_resolved_format_needs_the_right_to_read_the_references(site, issuer):
    ann, eve = (
        replace(site.anonymous, headers={"Authorization": f"Bearer {issuer.token(sub=each)}"})
        for each in ("ann", "eve")
    )
    ann.register("salary", record("Salary", "amount"))
    target = f"/schemas/ids/{ann.register('staff-value', referring('Staff', 'Salary', 'salary'))}"
    site.allow("eve", "READ", "staff")
    assert "amount" in ann.get(f"{target}?format=resolved")["schema"]
    assert "amount" not in eve.get(target)["schema"]
    for each in (target, "/subjects/staff-value/versions/1"):
        assert eve.send("GET", f"{each}?format=resolved").error == DENIED


def test_a_bearer_token_has_the_rights_of_its_user(site, issuer):
    def bearer(**claims) -> Rest:
        return replace(site.anonymous, headers={"Authorization": f"Bearer {issuer.token(**claims)}"})

    assert bearer().register("tokens-value", record("Token"))
    assert bearer(groups=["a-group"] * 800).get("/subjects/tokens-value/versions") == [1]
    assert bearer(sub="bob").send("GET", "/subjects/tokens-value/versions").error == DENIED
    for claims in ({"aud": "other"}, {"iss": "https://other"}, {"exp": int(time.time()) - 3600}):
        assert bearer(**claims).send("GET", "/subjects").error == UNAUTHORIZED


def test_a_cached_token_stops_working_when_it_expires(site, issuer):
    user = replace(site.anonymous, headers={"Authorization": f"Bearer {issuer.token(exp=int(time.time()) + 4)}"})
    assert user.send("GET", "/config").status == 200
    wait_until(lambda: user.send("GET", "/config").status == 401, 15, "the token is refused", every_s=0.5)


def test_associations_are_404_for_a_user_without_any_rights(site):
    """Confluent's serializers ask for them first, and use the topic's name only after a 404."""
    target = "/associations/resources/-/orders?resourceType=topic&associationType=value"
    assert site.login("bob").send("GET", target).error == (404, 404)
    assert site.anonymous.send("GET", target).error == UNAUTHORIZED


@pytest.mark.parametrize(
    ("operation", "allowed"),
    [
        ("CREATE", set()),
        ("DESCRIBE", {"read"}),
        ("READ", {"read"}),
        ("WRITE", {"read", "register"}),
        ("DELETE", {"read", "delete"}),
        ("ALTER_CONFIGS", {"configure"}),
    ],
)
def test_a_subject_has_the_rights_of_its_topic(site, operation, allowed):
    topic = name = operation.lower()
    user = site.set_password(name)
    site.allow(name, operation, topic)
    for subject in (f"{topic}-key", f"{topic}-value", topic, f"{topic}-other"):
        schema = record(f"Of_{subject.replace('-', '_')}")
        schema_id = site.login("ann").register(subject, schema)
        requests = [
            ("read", "GET", f"/subjects/{subject}/versions", None),
            ("read", "GET", f"/subjects/{subject}/versions/1", None),
            ("read", "GET", f"/subjects/{subject}/versions/1/schema", None),
            ("read", "GET", f"/subjects/{subject}/versions/1/referencedby", None),
            ("read", "GET", f"/schemas/ids/{schema_id}", None),
            ("read", "GET", f"/schemas/ids/{schema_id}/schema", None),
            ("read", "GET", f"/config/{subject}?defaultToGlobal=true", None),
            ("read", "POST", f"/subjects/{subject}", schema),
            ("read", "POST", f"/compatibility/subjects/{subject}/versions", schema),
            ("register", "POST", f"/subjects/{subject}/versions", schema),
            ("configure", "PUT", f"/config/{subject}", {"compatibility": "FULL"}),
            ("configure", "DELETE", f"/config/{subject}", None),
            ("configure", "PUT", f"/mode/{subject}", {"mode": "READWRITE"}),
            ("configure", "DELETE", f"/mode/{subject}", None),
            ("delete", "DELETE", f"/subjects/{subject}/versions/1", None),
            ("delete", "DELETE", f"/subjects/{subject}?permanent=true", None),
        ]
        for kind, *request in requests:
            expected = 200 if kind in allowed and not subject.endswith("-other") else 403
            assert user.send(*request).status == expected, request


def test_lists_and_errors_reveal_no_other_subjects(site):
    ann, user = site.login("ann"), site.set_password("dan")
    site.allow("dan", "READ", "visible")
    shared = ann.register("visible-value", record("Shared"))
    assert ann.register("secret-value", record("Shared")) == shared
    hidden = ann.register("secret-value", record("Shared", "salary"))
    assert user.get("/subjects") == user.get(f"/schemas/ids/{shared}/subjects") == ["visible-value"]
    assert [each["subject"] for each in user.get("/schemas")] == ["visible-value"]
    assert ann.get(f"/schemas/ids/{hidden}"), "the broker now has it in its cache"
    denial = user.send("GET", f"/schemas/ids/{hidden}")
    assert denial.error == DENIED
    assert "secret" not in denial.body["message"]
    assert user.send("GET", "/subjects/missing-value/versions").error == DENIED


def test_a_reference_needs_its_own_grant(site):
    user = site.set_password("eve")
    site.allow("eve", "WRITE", "eves")
    site.login("ann").register("common", record("Common"))
    schema = referring("Eves", "Common", "common")
    denial = user.send("POST", "/subjects/eves-value/versions", schema)
    assert denial.error == DENIED
    assert "DESCRIBE on the topic common" in denial.body["message"]
    site.allow("eve", "DESCRIBE", "common")
    assert user.register("eves-value", schema)


def test_global_settings_and_imports_need_alter_on_the_cluster(site):
    user = site.set_password("fay")
    site.allow("fay", "ALL", "fays")
    requests = [
        ("PUT", "/config", {"compatibility": "BACKWARD"}),
        ("DELETE", "/config", None),
        ("PUT", "/mode", {"mode": "READWRITE"}),
        ("PUT", "/mode/fays-value", {"mode": "IMPORT"}),
        ("POST", "/subjects/fays-value/versions", {**record("Fays"), "id": 7000, "version": 1}),
    ]
    assert user.get("/config") == {"compatibilityLevel": "BACKWARD"}
    assert {user.send(*each).error for each in requests} == {DENIED}
    site.allow("fay", "ALTER", None)
    assert {user.send(*each).status for each in requests} == {200}


def test_a_client_certificate_is_the_login_on_a_listener_with_mutual_tls(tmp_path):
    broker = BrokerProcess(tmp_path)
    port = enable_registry(broker).port
    with secured(broker, {"automq.schema.registry.listener": "SSL"}) as started:

        def holder_of(certificate) -> Rest:
            tls = ssl.create_default_context(cafile=started.authority.file)
            if certificate:
                tls.load_cert_chain(certificate)
            return Rest(port, tls)

        assert holder_of(started.authority.issue("Ann")).register("orders-value", record("Order"))
        bob = holder_of(started.authority.issue("Bob"))
        assert bob.send("GET", "/subjects/orders-value/versions", headers=basic("ann", PASSWORD)).error == DENIED
        foreign = Authority(tmp_path, "other").issue("Ann", file_name="foreign.pem")
        for certificate in (None, foreign, started.authority.issue("No rule 4 this")):
            with pytest.raises((ssl.SSLError, ConnectionError)):
                holder_of(certificate).send("GET", "/subjects")
    assert "Traceback" not in broker.process.log()
