"""AutoMQUsers of type ServiceAccount: who may name which ServiceAccount, and what the cluster and the clients get."""

from typing import Any

import pytest
from automq_broker.security.acls import Operation
from automq_operator.kube import USER, InvalidError
from fakes.kubernetes.api import copied
from fakes.kubernetes.namespaces import CLOSED, Teams, entry
from fakes.virtual_time import run_virtual

WRITES = [{"topics": ["web-*"], "to": ["Write"]}]
LISTENER = {"name": "secure", "tls": True, "authentication": ["ScramSha512", "ServiceAccount"]}


def account(**named: str) -> dict[str, Any]:
    return {"type": "ServiceAccount", **({"serviceAccount": named} if named else {})}


@pytest.fixture
def teams() -> Teams:
    made = Teams(entry("web"), entry("pay", userPrefixes=["system"]), entry("logs", userPrefixes=[]))
    cluster = copied(made.world.resource)
    cluster["spec"]["listeners"][0]["authentication"] = LISTENER["authentication"]
    made.api.put(cluster)
    return made


def settle(teams: Teams) -> None:
    async def go() -> None:
        async with teams.operator():
            pass

    run_virtual(go())


def test_the_acls_follow_the_named_service_account_and_the_secret_has_no_credential(teams: Teams) -> None:
    teams.apply(USER, "web/app", authentication=account(), allow=WRITES)
    teams.apply(USER, "shop/ledger", authentication=account(name="ledger", namespace="pay"), allow=WRITES)
    settle(teams)
    assert teams.ready(USER, "web/app")[0] == teams.ready(USER, "shop/ledger")[0] == "AsWanted"
    secret = teams.secret("web/app")
    assert (secret["audience"], secret["username"]) == ("automq.io/shop/orders", "system:serviceaccount:web:app")
    assert "password" not in secret
    assert "BEGIN CERTIFICATE" in secret["ca.crt"]

    def writers() -> list[str]:
        accounts = ("web:app", "web:worker", "pay:ledger", "shop:ledger")
        return [each for each in accounts if teams.may(f"system:serviceaccount:{each}", Operation.WRITE, "web-clicks")]

    assert writers() == ["web:app", "pay:ledger"]
    teams.apply(USER, "web/app", authentication=account(name="worker"), allow=WRITES)
    settle(teams)
    assert writers() == ["web:worker", "pay:ledger"]
    teams.allow()
    settle(teams)
    assert writers() == ["pay:ledger"]


def test_changing_to_a_service_account_ends_the_password(teams: Teams) -> None:
    teams.apply(USER, "web/web-app", allow=WRITES)
    settle(teams)
    password = teams.secret("web/web-app")["password"]
    assert teams.logs_in("web-app", password)
    teams.apply(USER, "web/web-app", authentication=account(), allow=WRITES)
    settle(teams)
    assert not teams.logs_in("web-app", password)
    assert password not in str(teams.secret("web/web-app"))


@pytest.mark.parametrize(
    ("title", "spec", "why"),
    [
        ("pay/app", {"authentication": account(name="app", namespace="web")}, "not a ServiceAccount of namespace pay"),
        ("pay/app", {"username": "system:serviceaccount:web:app"}, "needs authentication.type: ServiceAccount"),
        ("web/app", {"authentication": account(), "username": "pay-ledger"}, "has no username"),
        ("logs/app", {"authentication": account()}, "it has no userPrefixes"),
    ],
)
def test_a_namespace_cannot_claim_another_identity(teams: Teams, title: str, spec: dict[str, Any], why: str) -> None:
    teams.apply(USER, title, **spec)
    settle(teams)
    assert why in teams.ready(USER, title)[1]
    assert teams.secret(title) == {}


def test_a_namespace_keeps_a_user_of_another_type_that_is_named_after_its_own_service_account(teams: Teams) -> None:
    teams.apply(USER, "pay/app", username="system:serviceaccount:pay:app")
    settle(teams)
    assert teams.ready(USER, "pay/app")[0] == "AsWanted"


@pytest.mark.parametrize(
    ("listener", "security", "why"),
    [
        ({"tls": False}, {}, "needs tls: true"),
        ({}, {"authorization": None}, "needs security.authorization"),
        ({"authentication": ["OAuth", "ServiceAccount"]}, {}, "a listener each"),
    ],
)
def test_the_api_server_refuses_an_unsafe_listener(
    teams: Teams, listener: dict[str, Any], security: dict[str, Any], why: str
) -> None:
    oauth = {"issuer": "https://i", "jwksUrl": "https://i/k", "audiences": ["a"]}
    given = {key: each for key, each in (CLOSED["security"] | {"oauth": oauth} | security).items() if each is not None}
    cluster = copied(teams.world.resource)
    cluster["spec"] |= {"listeners": [LISTENER | listener], "security": given, "applicationNamespaces": []}
    with pytest.raises(InvalidError, match=why):
        teams.api.put(cluster)
