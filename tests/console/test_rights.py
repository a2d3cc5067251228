"""The console is no way round logins and ACLs, and of no use to another web page."""

import asyncio
import json
import ssl
import time
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest
from automq_broker.console.app import Console
from automq_broker.console.calls import KAFKA_CALLS
from automq_broker.console.sessions import AccessPolicy
from automq_broker.kafka_client.connection import Connection
from automq_broker.kafka_client.properties import ClusterEndpoint
from confluent_kafka.admin import ScramMechanism, UserScramCredentialDeletion
from console.secured import PASSWORD, TOKEN, SecuredBroker
from console.visiting import Visit, post
from fakes.processes.broker_process import BrokerProcess

LISTS = {"brokers", "topics", "groups", "trash", "deleted-groups"}
ACL = {
    "principal": "User:secret",
    "host": "*",
    "resource_type": 2,
    "resource_name": "secret",
    "pattern_type": 3,
    "operation": 3,
    "permission": 3,
}
GUARDED = {
    "partitions": {"topic": "secret"},
    "configs": {"topic": "secret"},
    "create-topic": {"topic": "another", "partitions": 1, "configs": {}},
    "grow-topic": {"topic": "secret", "partitions": 2},
    "configure-topic": {"topic": "secret", "configs": {"retention.ms": "1"}},
    "delete-topic": {"topic": "secret"},
    "topic-safeguards": {"topic": "secret"},
    "restore-topic": {"topic": "secret", "topic_id": str(UUID(int=7)), "name": "secret"},
    "purge-topic": {"topic": "secret", "topic_id": str(UUID(int=7))},
    "release-effect": {"topic": "secret"},
    "release-hold": {"topic": "secret"},
    "removed-records": {"topic": "secret"},
    "undelete-records": {"topic": "secret"},
    "records": {"topic": "secret", "ranges": [[0, 0, 1]]},
    "send": {"topic": "secret", "value": "x"},
    "group": {"group": "secret"},
    "reset-preview": {"group": "secret", "topic": "secret", "to": "start"},
    "reset-offsets": {"group": "secret", "topic": "secret", "offsets": [[0, 0]]},
    "topic-groups": {"topic": "secret"},
    "topic-durability": {"topic": "secret"},
    "topic-table": {"topic": "secret"},
    "delete-group": {"group": "secret"},
    "undo-plan": {"group": "secret"},
    "undo-reset": {"group": "secret"},
    "missed-records": {"topic": "secret"},
    "broker-configs": {"node_id": 1},
    "users": {},
    "create-user": {"user": "another", "mechanism": "SCRAM-SHA-512", "password": "x"},
    "set-password": {"user": "secret", "password": "x"},
    "delete-user": {"user": "secret"},
    "create-acls": {"acls": [ACL]},
    "delete-acl": ACL,
    "set-quotas": {"entity": {"user": "secret"}, "quotas": {"producer_byte_rate": 1}},
    "cluster": {"view": "overview"},
}
EVERY_CALL = GUARDED.keys() | LISTS
BROWSER = {"Accept": "text/html,application/xhtml+xml,*/*;q=0.8"}


def answered_with(status: int, visit: Visit) -> set[str]:
    return {call for call in EVERY_CALL if visit.status(call, **GUARDED.get(call, {})) == status}


def test_without_a_session_no_call_is_answered(secured: SecuredBroker) -> None:
    assert {*KAFKA_CALLS, "cluster"} == EVERY_CALL
    assert answered_with(401, secured.visit) == EVERY_CALL
    assert answered_with(401, Visit(secured.admin_port, "Bearer made-up")) == EVERY_CALL
    assert secured.visit.ask("session") == {
        "takes_password": True,
        "takes_oauth": True,
        "takes_token": True,
        "visitor": None,
    }


def test_a_user_may_do_what_acls_allow_and_no_more(secured: SecuredBroker) -> None:
    alice = secured.user("alice,=ä", ScramMechanism.SCRAM_SHA_256)
    assert answered_with(403, alice) == GUARDED.keys()
    assert alice.ask("topics") == {"topics": []}
    secured.allow("alice,=ä", "DESCRIBE", "TOPIC", "secret")
    secured.allow("alice,=ä", "DESCRIBE", "BROKER", "kafka-cluster")
    assert answered_with(403, alice) == GUARDED.keys() - {
        "partitions",
        "topic-groups",
        "missed-records",
        "removed-records",
        "users",
        "cluster",
    }
    secured.allow("alice,=ä", "ALL", "TOPIC", "open")
    offset = alice.ask("send", topic="open", value="mine")["offset"]
    (record,) = alice.ask("records", topic="open", ranges=[[0, offset, offset + 1]])["records"]
    assert record["value"] == {"size": 4, "base64": "bWluZQ=="}


def test_an_access_token_has_the_rights_of_its_user(secured: SecuredBroker) -> None:
    token = secured.issuer.token(sub="ivan")
    ivan = secured.visit.signed_in(access_token=f"Bearer {token}\n")
    assert answered_with(403, ivan) == GUARDED.keys()
    secured.allow("ivan", "DESCRIBE", "TOPIC", "secret")
    assert ivan.status("partitions", topic="secret") == 200
    assert ivan.ask("session")["visitor"]["name"] == "ivan"
    for expiry in (1, int(time.time()) - 1):
        assert secured.visit.status("login", access_token=secured.issuer.token(sub="ivan", exp=expiry)) == 401
    assert token not in secured.process.log()


def test_a_rule_for_the_brokers_own_host_is_not_lent_to_a_browser(secured: SecuredBroker) -> None:
    bob = secured.user("bob")
    secured.allow("bob", "ALL", "TOPIC", "secret", host="127.0.0.1")
    assert answered_with(403, bob) == EVERY_CALL


def test_the_token_shows_the_cluster_and_no_record_until_it_is_replaced(secured: SecuredBroker) -> None:
    holder = secured.visit.signed_in(token=TOKEN)
    assert answered_with(403, holder) == KAFKA_CALLS.keys()
    assert holder.ask("cluster", view="overview")["brokers"][0]["status"] == "ACTIVE"
    secured.token_file.write_text("another-token-of-the-tests")
    status = holder.status("cluster", view="overview")
    secured.token_file.write_text(TOKEN)
    assert status == 401


def test_a_failed_login_tells_nothing_and_no_secret_is_logged(secured: SecuredBroker) -> None:
    session = secured.user("carol").authorization
    wrong = secured.visit.attempt("login", user="carol", password="not-her-password")
    assert wrong[0] == 401
    assert wrong == secured.visit.attempt("login", user="unknown", password=PASSWORD) == secured.visit.attempt("login")
    assert secured.visit.status("login", token="wrong") == 401
    assert secured.visit.status("login", user="not-her-password", password="carol") == 401
    log = secured.process.log()
    assert "console login failed" in log
    assert not any(secret in log for secret in ("not-her-password", "with = signs", TOKEN, session.split()[1]))


def test_a_session_ends_with_its_logout(secured: SecuredBroker) -> None:
    first, second = secured.user("dave"), secured.visit.signed_in(user="dave", password=PASSWORD)
    first.ask("logout")
    assert (first.status("topics"), second.status("topics")) == (401, 200)


def access_to(secured: SecuredBroker) -> AccessPolicy:
    """For a console in the test's own process."""
    tls = ssl.create_default_context(cafile=secured.authority.file)
    target = ClusterEndpoint(bootstrap=[("localhost", int(secured.secure.partition(":")[2]))], tls=lambda: tls)
    return AccessPolicy(target=target, is_local=False, mechanisms=["SCRAM-SHA-512"])


def test_a_session_ends_with_its_user(secured: SecuredBroker, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        console = Console(access_to(secured), None, None)
        session = (await post(console, "login", user="judy", password=PASSWORD))[1]["authorization"]
        assert (await post(console, "topics", session))[0] == 200
        secured.change(
            "alter_user_scram_credentials", UserScramCredentialDeletion("judy", ScramMechanism.SCRAM_SHA_512)
        )
        assert (await post(console, "topics", session))[0] == 401
        assert (await post(console, "session", session))[1]["visitor"] is None

    monkeypatch.setattr("automq_broker.console.kafka.client._REUSE_S", 0)
    secured.user("judy")
    asyncio.run(scenario())


def test_a_session_that_ends_leaves_no_connection(secured: SecuredBroker, monkeypatch: pytest.MonkeyPatch) -> None:
    async def recorded(*arguments: Any) -> Connection:
        opened.append(await connect(*arguments))
        return opened[-1]

    async def scenario() -> None:
        console = Console(access_to(secured), None, None)
        session = (await post(console, "login", user="karl", password=PASSWORD))[1]["authorization"]
        await post(console, "logout", session)
        assert [each.is_open for each in opened] == [False]

    connect, opened = Connection.open, []
    monkeypatch.setattr(Connection, "open", recorded)
    secured.user("karl")
    asyncio.run(scenario())


@pytest.mark.parametrize(
    "headers",
    [
        {"Origin": "http://other.example"},
        {"Origin": "null"},
        {"Origin": "http://127.0.0.1:1"},
        {"Sec-Fetch-Site": "same-site"},
        {"Content-Type": "text/plain"},
        {"Host": "rebound.example", "Origin": "http://rebound.example"},
        {"Host": "127.0.0.1.rebound.example"},
        {"Host": ""},
        {"X-Forwarded-For": "192.0.2.1"},
    ],
    ids=str,
)
def test_loopback_needs_no_login_but_is_closed_to_other_pages(lone: BrokerProcess, headers: dict[str, str]) -> None:
    visit = Visit(lone.admin_port)
    assert visit.status("topics") == 200
    assert visit.request("POST", "/console/api/topics", "{}", headers)[0].status == 403


def test_every_call_is_closed_to_other_pages(lone: BrokerProcess) -> None:
    visit, origin = Visit(lone.admin_port), {"Origin": "http://other.example"}
    for call, request in GUARDED.items():
        response, body = visit.request("POST", f"/console/api/{call}", json.dumps(request), origin)
        assert (response.status, b"cross-origin" in body) == (403, True), call


def test_only_the_consoles_own_files_are_served_and_no_preflight(lone: BrokerProcess) -> None:
    visit = Visit(lone.admin_port)
    for path in ("../app.py", "%2e%2e/static/main.js", "api/topics", "%00"):
        assert visit.request("GET", f"/console/{path}")[0].status == 404
    assert visit.request("OPTIONS", "/console/api/topics")[0].status == 405
    response, _ = visit.request("GET", "/console/")
    policy = response.headers["Content-Security-Policy"]
    assert "frame-ancestors 'none'" in policy
    assert "unsafe" not in policy
    assert response.will_close


def test_programs_keep_the_list_of_routes_and_a_session_is_no_token(secured: SecuredBroker) -> None:
    visit = secured.visit.signed_in(token=TOKEN)
    for accept in ("*/*", "text/html, image/gif, image/jpeg, */*; q=0.2"):
        assert b"GET /healthz\n" in visit.request("GET", "/", headers={"Accept": accept})[1]
    assert visit.request("GET", "/", headers=BROWSER)[0].headers["Location"] == "./console/"
    assert visit.request("GET", "/v1/cluster")[0].status == 401


@pytest.mark.thorough
@pytest.mark.parametrize(("mode", "status"), [("auto", 200), ("off", 404)])
def test_the_console_is_loaded_at_the_first_visit_unless_it_is_off(tmp_path: Path, mode: str, status: int) -> None:
    settings = {"automq.console.mode": mode, "s3.wal.capacity": "134217728"}
    broker = BrokerProcess(tmp_path, settings=settings, environment={"PYTHONPROFILEIMPORTTIME": "1"})
    broker.start()
    try:
        assert "console.values" not in broker.process.log()
        assert Visit(broker.admin_port).request("GET", "/console/")[0].status == status
        assert ("console.values" in broker.process.log()) == (status == 200)
        assert not any(library in broker.process.log() for library in ("fastavro", "google.protobuf"))
    finally:
        broker.stop()
