"""Each kind of login reaches a real listener, follows changed files, and fails with a message that has no secret."""

import asyncio
import shutil
from contextlib import closing

import pytest
from automq_broker.adapters.source import KafkaSources, logins
from automq_broker.kernel.errors import Refused
from automq_broker.link.source import SourceDenied, SourceError, SourceLoginFailed, SourceUnavailable, WrongCluster
from clients.link.link_support import sasl_properties, write_login
from fakes.processes.child_process import free_ports
from fakes.security.certificates import Authority
from fakes.security.key_stores import STORE_PASSWORD, TRUST_PASSWORD, Stores
from fakes.security.secured import PASSWORD

pytestmark = [pytest.mark.clients, pytest.mark.thorough]

_TLS = "ssl.truststore.type=PEM\nssl.truststore.location=ca.pem\n"
_OAUTH = f"security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\n{_TLS}"
_MODULE = "sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required"


async def user_of(client):
    """Return who the client is: only bob may list ACLs."""
    try:
        await client.acls()
    except SourceDenied:
        return "ann"
    return "bob"


def log_in(directory, port, login="old", cluster_id="", host="localhost"):
    async def attempt():
        with closing(KafkaSources(directory).open(f"{host}:{port}", login, cluster_id)) as client:
            return await user_of(client)

    return asyncio.run(attempt())


@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"])
def test_a_password_login_works_and_a_wrong_password_is_named(own_source, tmp_path, mechanism):
    write_login(tmp_path, own_source, sasl_properties("bob", mechanism))
    assert log_in(tmp_path, own_source.sasl_port) == "bob"
    write_login(tmp_path, own_source, sasl_properties("bob", mechanism, "hunter2"))
    with pytest.raises(SourceLoginFailed, match="rejects the login") as raised:
        log_in(tmp_path, own_source.sasl_port)
    assert "hunter2" not in str(raised.value)


def test_files_from_librdkafka_and_from_windows_work_in_a_directory(own_source, tmp_path):
    (tmp_path / "old").mkdir()
    shutil.copy(own_source.authority.file, tmp_path / "old")
    lines = ["security.protocol=sasl_ssl ", "sasl.mechanisms=PLAIN", "sasl.username=bob", f"sasl.password={PASSWORD}"]
    lines += [r"ssl.ca.location=C:\\kafka\\ca.pem", "bootstrap.servers=ignored:1", "acks=all"]
    (tmp_path / "old" / "client.properties").write_bytes("\r\n".join(lines).encode("utf-16"))
    with pytest.raises(SourceLoginFailed, match=r"client\.properties: it is UTF-16"):
        log_in(tmp_path, own_source.sasl_port)
    (tmp_path / "old" / "client.properties").write_bytes("\r\n".join(lines).encode("utf-8-sig"))
    assert log_in(tmp_path, own_source.sasl_port) == "bob"


def test_a_client_certificate_works_from_pem_and_from_java_stores(own_source, tmp_path):
    key = own_source.authority.issue("bob")
    write_login(tmp_path, own_source, f"security.protocol=SSL\n{_TLS}ssl.keystore.location=bob.pem", key)
    assert log_in(tmp_path, own_source.mutual_port) == "bob"
    stores = Stores(tmp_path)
    stores.export("old.bob.p12", "-in old.bob.pem")
    stores.trust_store("old.trust.jks", "JKS", "old.ca.pem")
    properties = (
        f"security.protocol=SSL\nssl.keystore.location=/a/bob.p12\nssl.keystore.password={STORE_PASSWORD}\n"
        f"ssl.truststore.location=/a/trust.jks\nssl.truststore.password={TRUST_PASSWORD}"
    )
    write_login(tmp_path, own_source, properties)
    assert log_in(tmp_path, own_source.mutual_port) == "bob"
    write_login(tmp_path, own_source, f"security.protocol=SSL\n{_TLS}")
    with pytest.raises(SourceError, match=r"client certificate|TLS handshake"):
        log_in(tmp_path, own_source.mutual_port)


def test_a_broker_with_an_unknown_ca_is_refused(own_source, tmp_path):
    write_login(tmp_path, own_source, sasl_properties("bob", ca="other.pem"), Authority(tmp_path, "other").file)
    with pytest.raises(SourceLoginFailed, match="is not trusted"):
        log_in(tmp_path, own_source.sasl_port)


def test_oauth_gets_one_token_for_many_connections_and_hides_a_wrong_secret(own_source, issuer, tmp_path):
    def write(secret):
        options = f'clientId="link" clientSecret="{secret}" scope="a b" ssl.truststore.location="issuer-ca.pem"'
        text = f"{_OAUTH}sasl.oauthbearer.token.endpoint.url={issuer.url}\n{_MODULE} {options} extension_pool=x;"
        write_login(tmp_path, own_source, text, issuer.ca_file)

    async def several():
        with closing(KafkaSources(tmp_path).open(f"localhost:{own_source.sasl_port}", "old")) as client:
            await client.metadata([])
            return await asyncio.gather(*(user_of(client) for _ in range(3)))

    write("issuer-hunter2")
    assert asyncio.run(several()) == ["ann"] * 3
    assert issuer.forms == ["grant_type=client_credentials&scope=a+b"]
    write("wrong-hunter2")
    with pytest.raises(SourceLoginFailed, match=r"refuses the client link with status 401 \(invalid_client\)$"):
        log_in(tmp_path, own_source.sasl_port)


def test_oauth_reads_a_token_file(own_source, issuer, tmp_path):
    write_login(tmp_path, own_source, f"{_OAUTH}sasl.oauthbearer.token.endpoint.url=file:///run/token\n{_MODULE};")
    (tmp_path / "old.token").write_text(issuer.token(sub="bob") + "\n")
    assert log_in(tmp_path, own_source.sasl_port) == "bob"
    (tmp_path / "old.token").write_text(issuer.token(aud="another"))
    with pytest.raises(SourceLoginFailed, match="rejects the login"):
        log_in(tmp_path, own_source.sasl_port)


def test_a_client_outlives_its_sasl_sessions_and_follows_changed_files(own_source, tmp_path, monkeypatch):
    async def work():
        with closing(KafkaSources(tmp_path).open(f"localhost:{own_source.sasl_port}", "old")) as client:
            with pytest.raises(SourceLoginFailed, match=r"^the login old does not exist"):
                await client.metadata([])
            write_login(tmp_path, own_source, sasl_properties("bob"))
            for _ in range(25):
                assert await user_of(client) == "bob"
                await asyncio.sleep(0.1)
            write_login(tmp_path, own_source, sasl_properties("ann"))
            assert await user_of(client) == "ann"

    monkeypatch.setattr(logins, "_CHECK_S", 0)
    asyncio.run(work())


@pytest.mark.parametrize(
    ("properties", "words"),
    [
        ("security.protocl=SSL", "did you mean security.protocol?"),
        ("security.protocol=SASL_SSL\nsasl.mechanism=GSSAPI", "sasl.mechanism must be one of"),
        (
            'security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.jaas.config=x required password="hunter2',
            "not closed",
        ),
        ("security.protocol=SSL\nssl.keystore.key=-----BEGIN PRIVATE KEY-----\nhunter2", "is cut off"),
        ("security.protocol=SSL\nssl.truststore.location=../admin.token", "has neither old/admin.token nor"),
        (f"{_OAUTH}sasl.oauthbearer.token.endpoint.url=file:DIR/admin.token", "has neither old/admin.token nor"),
        (f"{_OAUTH}sasl.oauthbearer.token.endpoint.url=https://a:hunter2@localhost/", "without a user name"),
    ],
)
def test_a_login_that_cannot_work_is_refused_by_its_cause(own_source, tmp_path, properties, words):
    (tmp_path / "admin.token").write_text("hunter2")
    write_login(tmp_path, own_source, properties.replace("DIR", str(tmp_path)))
    with pytest.raises(SourceLoginFailed, match=r"^the login old cannot be used") as raised:
        log_in(tmp_path, own_source.sasl_port)
    assert words in str(raised.value)
    assert "hunter2" not in str(raised.value)


def test_a_wrong_address_protocol_cluster_or_login_name_is_explained(own_source, tmp_path):
    write_login(tmp_path, own_source, f"security.protocol=SSL\n{_TLS}")
    for login, hint in (("", "give the link a login"), ("old", r"check security\.protocol")):
        with pytest.raises(SourceUnavailable, match=hint):
            log_in(tmp_path, own_source.sasl_port, login)
    with pytest.raises(WrongCluster, match="not to another"):
        log_in(tmp_path, own_source.server.port, "", "another")
    with pytest.raises(Refused, match="is not a login name"):
        log_in(tmp_path, own_source.sasl_port, "../old")
    (closed,) = free_ports(1)
    assert log_in(tmp_path, own_source.server.port, "", host=f"127.0.0.1:{closed},127.0.0.1") == "bob"
