"""Six clients log in by every mechanism, rightly and wrongly; Kafka's tools manage users, ACLs, quotas and tokens.

Only ann may write, so a record that arrives proves the principal too. Programs read one attempt a line, with tabs between the
fields, and print "written" or their error for each.
"""

import asyncio
import http.client
import json
import re
import ssl
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from clients.confluent import create_topic
from clients.libraries.kafkajs_support import installed
from clients.logins.python_clients import Attempt, by_librdkafka
from clients.security.logins_support import client_properties, java
from clients.tooling import require, run
from fakes.processes.broker_process import BrokerProcess
from fakes.protocol.network_client import Client
from fakes.security.certificates import Authority
from fakes.security.issuer import Issuer, issuing
from fakes.security.secured import PASSWORD, Secured, secured

pytestmark = pytest.mark.clients

PROGRAMS = Path(__file__).parents[1] / "logins"
TOPIC = "anns"
ADMIN_TOKEN = "a-token-of-sixteen-characters"
WRITTEN, REFUSED, DENIED = "^written$", "(?i)authentication", "(?i)authoriz"
BY_PASSWORD = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")

Attempts = dict[Attempt, str]
"""With a pattern for the outcome of each."""


@pytest.fixture(scope="module")
def issuer(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Issuer]:
    with issuing(tmp_path_factory.mktemp("issuer")) as started:
        yield started


@pytest.fixture(scope="module")
def closed(tmp_path_factory: pytest.TempPathFactory, issuer: Issuer) -> Iterator[Secured]:
    token_file = tmp_path_factory.mktemp("admin") / "token"
    token_file.write_text(ADMIN_TOKEN)
    settings = {
        "automq.admin.token.file": str(token_file),
        "automq.log.level": "debug",
        "automq.slow.request.ms": "1",
        "sasl.enabled.mechanisms": ",".join((*BY_PASSWORD, "OAUTHBEARER")),
        "sasl.oauthbearer.jwks.endpoint.url": issuer.url,
        "sasl.oauthbearer.expected.issuer": "https://issuer",
        "sasl.oauthbearer.expected.audience": "kafka",
        "automq.sasl.oauthbearer.ca.file": str(issuer.ca_file),
    }
    with secured(BrokerProcess(tmp_path_factory.mktemp("closed")), settings) as started:
        create_topic(started.server.bootstrap, TOPIC)
        yield started


@pytest.fixture
def attempts(closed: Secured, issuer: Issuer, tmp_path: Path) -> Attempts:
    sasl, mutual = f"localhost:{closed.sasl_port}", f"localhost:{closed.mutual_port}"
    found = {}
    for mechanism in BY_PASSWORD:
        found[Attempt(sasl, mechanism, "ann", PASSWORD)] = WRITTEN
        found[Attempt(sasl, mechanism, "ann", "wrong")] = REFUSED
    # Some clients take the broker's explanation of a bad token for a success, and then meet a closed connection.
    for audience, outcome in (("kafka", WRITTEN), ("other", f"{REFUSED}|invalid_token|oauth|connection")):
        (tmp_path / audience).write_text(issuer.token(aud=audience, exp=int(time.time()) + 3600))
        found[Attempt(sasl, "OAUTHBEARER", "ann", str(tmp_path / audience))] = outcome
    for name, outcome in (("Ann", WRITTEN), ("Bob", DENIED)):
        found[Attempt(mutual, "TLS", name, str(closed.authority.issue(name)))] = outcome
    return found


def unexpected(attempts: Attempts, outcomes: list[str]) -> list[tuple[Attempt, str]]:
    return [(each, told) for each, told in zip(attempts, outcomes, strict=True) if not re.search(attempts[each], told)]


PYTHON = [sys.executable, str(PROGRAMS / "python_clients.py")]
COMMANDS = {
    "librdkafka": lambda: [*PYTHON, "librdkafka"],
    "kafka-python": lambda: [*PYTHON, "kafka-python"],
    "aiokafka": lambda: [*PYTHON, "aiokafka"],
    "java": lambda: java(PROGRAMS / "Logins.java"),
    "kafkajs": lambda: [require("node"), "--dns-result-order=ipv4first", str(installed("logins.js"))],
    "franz-go": lambda: ["env", "CGO_ENABLED=0", require("go"), "-C", str(PROGRAMS), "run", "-trimpath", "."],
}


@pytest.mark.sampled(1)
@pytest.mark.timeout(400)
@pytest.mark.parametrize(
    "client",
    [pytest.param(each, marks=[pytest.mark.thorough] if each in ("java", "franz-go") else []) for each in COMMANDS],
)
def test_clients_log_in(client: str, closed: Secured, attempts: Attempts) -> None:
    lines = "\n".join("\t".join(each) for each in attempts)
    told = run([*COMMANDS[client](), str(closed.authority.file), TOPIC], data=lines, timeout_s=300)
    assert unexpected(attempts, told.splitlines()) == []


def test_kcat_logs_in_by_scram_also_with_the_librdkafka_of_a_distribution(closed: Secured) -> None:
    login = [
        "security.protocol=SASL_SSL",
        "sasl.mechanism=SCRAM-SHA-512",
        "sasl.username=ann",
        f"sasl.password={PASSWORD}",
    ]
    options = [f"-X{each}" for each in (*login, f"ssl.ca.location={closed.authority.file}", "broker.address.family=v4")]
    assert TOPIC in run([require("kcat"), "-b", f"localhost:{closed.sasl_port}", "-L", "-m", "30", *options])


def test_certificates_that_are_foreign_expired_or_without_a_mapping_rule_get_no_answer(
    closed: Secured, tmp_path: Path
) -> None:
    async def is_answered(certificate: Path) -> bool:
        context = ssl.create_default_context(cafile=closed.authority.file)
        context.load_cert_chain(certificate)
        try:
            client = Client(*await asyncio.open_connection("localhost", closed.mutual_port, ssl=context))
            try:
                client.send_versions()
                return bool(await client.frame(30))
            finally:
                await client.close()
        except (ssl.SSLError, ConnectionError, asyncio.IncompleteReadError):
            return False

    issue = closed.authority.issue
    shown = [issue("ann"), Authority(tmp_path, "ca").issue("ann"), issue("old", days=-0.5), issue("no-rule")]
    assert [asyncio.run(is_answered(each)) for each in shown] == [True, False, False, False]


def whole_status(closed: Secured) -> str:
    with closing(http.client.HTTPConnection("127.0.0.1", closed.server.admin_port, timeout=30)) as page:
        page.request("GET", "/status", headers={"Authorization": f"Bearer {ADMIN_TOKEN}"})
        return page.getresponse().read().decode()


def test_no_password_or_token_shows_in_errors_log_metrics_or_status(closed: Secured, attempts: Attempts) -> None:
    mistyped = [Attempt(f"localhost:{closed.sasl_port}", each, PASSWORD, "ann") for each in BY_PASSWORD]
    errors = [by_librdkafka(each, str(closed.authority.file), TOPIC) for each in (*attempts, *mistyped)]
    log = closed.server.process.log()
    assert "login failed" in log
    told = "\n".join((*errors, log, closed.server.metrics(), whole_status(closed)))
    signatures = [Path(each.secret).read_text().split(".")[2] for each in attempts if each.mechanism == "OAUTHBEARER"]
    for secret in (PASSWORD, ADMIN_TOKEN, closed.server.settings["delegation.token.secret.key"], *signatures):
        assert secret not in told


def test_status_names_clients_and_topics_only_with_the_admin_token(closed: Secured) -> None:
    public, whole = closed.server.status(), json.loads(whole_status(closed))
    assert whole.keys() - public.keys() == {"balancer", "decisions", "connections"}
    assert public["state"] == "serving"
    metrics = closed.server.metrics()
    assert ("automq_prefix_bytes_total{" in metrics, 'user="' in metrics) == (True, False)


@pytest.mark.parametrize("kind", ["SASL_SSL", "SSL"])
@pytest.mark.parametrize("tool", ["automq", pytest.param("kafka-topics", marks=pytest.mark.thorough)])
def test_the_file_in_a_users_secret_is_all_that_a_tool_needs(
    closed: Secured, tmp_path: Path, tool: str, kind: str
) -> None:
    secret, file = client_properties(closed, kind), tmp_path / "client.properties"
    file.write_text(secret[file.name])
    command = [sys.executable, "-m", "automq_broker", "topic", "list"]
    if tool == "kafka-topics":
        command = java(
            "org.apache.kafka.tools.TopicCommand", "--list", "--bootstrap-server", secret["bootstrap.servers"]
        )
    assert TOPIC in run([*command, "--command-config", str(file)])


def test_automq_consume_without_a_group_needs_no_right_on_one(closed: Secured, tmp_path: Path) -> None:
    file = tmp_path / "client.properties"
    file.write_text(client_properties(closed, "SASL_SSL")[file.name])
    automq, options = [sys.executable, "-m", "automq_broker"], [TOPIC, "--command-config", str(file)]
    run([*automq, "produce", *options], data="hello\n")
    assert "hello" in run([*automq, "consume", *options, "--from-beginning", "--until-end"])


@pytest.mark.thorough
@pytest.mark.skip_in_ci
def test_kafkas_tools_manage_users_acls_and_quotas(closed: Secured) -> None:
    place = ("--bootstrap-server", closed.server.bootstrap)
    configs = java("org.apache.kafka.tools.ConfigCommand", *place, "--entity-type", "users", "--entity-name", "cat")
    acls = java(
        "org.apache.kafka.tools.AclCommand", *place, "--allow-principal", "User:cat", "--producer", "--topic", TOPIC
    )
    cat = Attempt(f"localhost:{closed.sasl_port}", "SCRAM-SHA-512", "cat", "purr")
    for command, outcome in (
        ([*configs, "--alter", "--add-config", "SCRAM-SHA-512=[password=purr]"], DENIED),
        ([*acls, "--add"], WRITTEN),
        ([*configs, "--alter", "--add-config", "producer_byte_rate=100000"], WRITTEN),
        ([*acls, "--remove", "--force"], DENIED),
    ):
        run(command)
        assert re.search(outcome, by_librdkafka(cat, str(closed.authority.file), TOPIC)), command
    described = run([*configs, "--describe"])
    assert "producer_byte_rate=100000" in described
    assert "SCRAM-SHA-512=iterations=4096" in described


@pytest.mark.thorough
def test_a_delegation_token_logs_in_as_its_owner_until_it_is_removed(closed: Secured) -> None:
    told = run(
        java(PROGRAMS / "Tokens.java", f"localhost:{closed.sasl_port}", str(closed.authority.file), PASSWORD),
        timeout_s=120,
    )
    assert told.splitlines() == [
        "hours: 24",
        "the token has ann's rights: ok",
        "the token asks for another: UnsupportedByAuthenticationException",
        "bob sees: 0",
        "bob renews: DelegationTokenOwnerMismatchException",
        "bob asks for one of ann: DelegationTokenAuthorizationException",
        "a group as renewer: InvalidPrincipalTypeException",
        "ann renews: ok",
        "ann removes: ok",
        "ann renews again: DelegationTokenNotFoundException",
        "the token logs in again: SaslAuthenticationException",
    ]


@pytest.mark.thorough
@pytest.mark.skip_in_ci
def test_kafkas_tool_makes_shows_and_removes_a_delegation_token(closed: Secured, tmp_path: Path) -> None:
    secret, file = client_properties(closed, "SASL_SSL"), tmp_path / "client.properties"
    file.write_text(secret[file.name])
    place = ("--bootstrap-server", secret["bootstrap.servers"], "--command-config", str(file))
    tool = java("org.apache.kafka.tools.DelegationTokenCommand", *place)
    token_id, hmac, owner, *_ = run([*tool, "--create", "--max-life-time-period", "-1"]).splitlines()[-1].split()
    assert owner == "User:ann"
    assert token_id in run([*tool, "--describe", "--owner-principal", owner])
    assert "Completed expire" in run([*tool, "--expire", "--expiry-time-period", "-1", "--hmac", hmac])
    assert hmac not in closed.server.process.log()
