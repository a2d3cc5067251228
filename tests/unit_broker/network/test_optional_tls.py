"""Tests the inter-broker and admin listeners that accept both TLS and plaintext, on real sockets."""

import asyncio
import contextlib
import ssl
from dataclasses import replace
from random import Random
from unittest.mock import Mock
from urllib.parse import urlsplit

import pytest
import uvloop
from automq_broker.adapters.clock import SystemClock
from automq_broker.adapters.peers import WirePeers
from automq_broker.admin.http import text
from automq_broker.admin.server import AdminServer
from automq_broker.admin.tls import Plaintext
from automq_broker.assembly.inter_broker import caller_tls
from automq_broker.assembly.listeners import admin_tls, client_listeners, inter_broker_listeners
from automq_broker.cluster.authentication import Secret
from automq_broker.commands.common.admin_client import AdminClient
from automq_broker.contract import admin
from automq_broker.handlers.controller_rpc import ACCEPTED, BEFORE_PROOF, PrivateServices, SharedSecretAuthenticator
from automq_broker.network.config import Limits
from automq_broker.network.server import Server
from automq_broker.settings import from_assignments, load_settings
from fakes.metadata.admin_api import TOKEN, serving
from fakes.metadata.meta_world import MetaWorld
from fakes.security.certificates import Authority

SECRETS = [Secret(b"a secret of the tests, long enough")]


def settings_of(mode, authority, **more):
    """Return the settings of a broker whose TLS is "off", "optional" or "required"."""
    protocol = "PLAINTEXT" if mode == "off" else "SSL"
    given = {
        "listeners": "CLIENT://localhost:0,INTERNAL://localhost:0",
        "listener.security.protocol.map": f"CLIENT:SSL,INTERNAL:{protocol}",
        "inter.broker.listener.name": "INTERNAL",
        "automq.inter.broker.secret.file": "secret",
        "admin.listener.security.protocol": protocol,
        "ssl.keystore.location": str(authority.issue(f"{authority.name}-{mode}")),
        "ssl.truststore.location": str(authority.file),
        "automq.tls.allow.plaintext": str(mode == "optional").lower(),
    }
    return load_settings(flags=from_assignments([f"{key}={value}" for key, value in (given | more).items()]))


async def call(caller, called):
    """Return whether a connection between two brokers uses TLS, or None if they cannot connect."""
    services = PrivateServices(service=Mock(), shared_secrets=lambda: SECRETS, node_id=2, cluster_id=lambda: "c")
    seen = []

    def serve(header, request, view):
        seen.append(view.is_tls)
        return services.serve(header, request, view)

    server = Server(
        listeners=inter_broker_listeners(called),
        serve=serve,
        accepted=ACCEPTED,
        unsupported_api_versions=lambda: None,
        limits=Limits(before_authentication=BEFORE_PROOF),
        clock=SystemClock(),
        authenticator=SharedSecretAuthenticator(),
    )
    (bound,) = server.bind()
    await server.start()
    peers = WirePeers(
        node_id=1,
        cluster_id=lambda: "c",
        shared_secrets=lambda: SECRETS,
        rng=Random(1),
        tls=caller_tls(caller),
        allows_plaintext=caller.cluster.allows_plaintext,
    )
    try:
        return seen[-1] if await peers.node_at(f"localhost:{bound.port}") == 2 else None
    finally:
        await server.stop(0)


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
@pytest.mark.parametrize(
    ("caller", "called", "is_tls"),
    [
        ("off", "optional", False),
        ("optional", "off", False),
        ("optional", "optional", True),
        ("optional", "required", True),
        ("required", "optional", True),
        ("required", "off", None),
        ("off", "required", None),
    ],
)
def test_brokers_use_tls_if_both_have_it_and_plaintext_only_if_both_allow_it(tmp_path, run, caller, called, is_tls):
    authority = Authority(tmp_path, "ca")
    assert run(call(settings_of(caller, authority), settings_of(called, authority))) is is_tls


def test_a_certificate_of_another_ca_is_no_reason_to_use_plaintext(tmp_path):
    caller, called = (settings_of("optional", Authority(tmp_path, name)) for name in ("ours", "other"))
    assert uvloop.run(call(caller, called)) is None


def test_client_listeners_never_allow_plaintext(tmp_path):
    (listener,) = client_listeners(settings_of("optional", Authority(tmp_path, "ca")))
    assert not listener.allows_plaintext


@pytest.mark.parametrize(
    ("mode", "more", "allowed"),
    [
        ("required", {"admin.listener": "0.0.0.0:9644"}, Plaintext.LOOPBACK),
        ("required", {"admin.listener": ":9644"}, Plaintext.LOOPBACK),
        ("required", {"admin.listener": "127.0.0.1:9644"}, Plaintext.NONE),
        ("required", {"admin.listener": "0.0.0.0:9644", "ssl.client.auth": "required"}, Plaintext.NONE),
        ("optional", {"admin.listener": "0.0.0.0:9644"}, Plaintext.ALL),
    ],
)
def test_the_settings_decide_where_the_admin_listener_allows_plaintext(tmp_path, mode, more, allowed):
    assert admin_tls(settings_of(mode, Authority(tmp_path, "ca"), **more)).plaintext is allowed


@contextlib.asynccontextmanager
async def admin_listener(authority, plaintext):
    """Yield the port of an admin listener, and a function that returns the status of a request; None for no response."""
    tls = replace(admin_tls(settings_of("required", authority)), plaintext=plaintext)
    server = AdminServer({("GET", "/ok"): lambda _: text("fine")}, host="127.0.0.1", port=0, tls=tls)
    port = await server.start()

    async def status(*, uses_tls, host="localhost"):
        context = ssl.create_default_context(cafile=authority.file) if uses_tls else None
        reader, writer = await asyncio.open_connection("localhost", port, ssl=context)
        with contextlib.closing(writer), contextlib.suppress(OSError, IndexError):
            writer.write(f"GET /ok HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode())
            return int((await reader.readline()).split()[1])

    try:
        yield port, status
    finally:
        await server.stop()


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
@pytest.mark.parametrize(
    ("plaintext", "expected"), [(Plaintext.NONE, None), (Plaintext.LOOPBACK, 200), (Plaintext.ALL, 200)]
)
def test_the_admin_listener_serves_tls_and_plaintext_on_one_port(tmp_path, run, plaintext, expected):
    async def scenario():
        async with admin_listener(Authority(tmp_path, "ca"), plaintext) as (_, status):
            assert await status(uses_tls=False) == expected
            assert await status(uses_tls=True, host="orders-brokers.shop.svc") == 200
            assert await status(uses_tls=False, host="rebound.example.com") == (expected and 403)

    run(scenario())


def test_plaintext_to_the_address_of_a_pod_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr("automq_broker.network.http.connections.is_loopback", lambda _: False)

    async def scenario():
        async with admin_listener(Authority(tmp_path, "ca"), Plaintext.LOOPBACK) as (_, status):
            assert (await status(uses_tls=False), await status(uses_tls=True)) == (None, 200)

    uvloop.run(scenario())


@pytest.mark.parametrize(("own", "controllers"), [("required", "required"), ("optional", "off")])
def test_a_command_on_loopback_calls_the_controller_with_tls_if_its_broker_requires_that(tmp_path, own, controllers):
    authority, world, token = Authority(tmp_path, "ca"), MetaWorld(nodes=2), tmp_path / "admin.token"
    token.write_text(TOKEN)
    shared = {"token_file": token, "controller_host": "localhost"}
    # The controller refuses plaintext even on loopback, as it does from another pod.
    at_controller = settings_of(controllers, authority, **{"admin.listener": "127.0.0.1:9644"})
    in_pod = settings_of(own, authority, **{"admin.listener": "0.0.0.0:9644"})
    with (
        serving(world, settings=at_controller, **shared) as url,
        serving(world, settings=in_pod, node_id=2, other_host="127.0.0.2", port=urlsplit(url).port, **shared) as near,
    ):
        controller = AdminClient([near], token=TOKEN).at_controller()
        assert controller.send_request(admin.CLUSTER, admin.Cluster).answered_by == 1


@pytest.mark.parametrize("plaintext", [Plaintext.NONE, Plaintext.ALL])
def test_silent_peers_do_not_keep_a_probe_out(tmp_path, plaintext):
    async def scenario():
        async with admin_listener(Authority(tmp_path, "ca"), plaintext) as (port, status):
            silent = [await asyncio.open_connection("127.0.0.1", port) for _ in range(80)]
            assert await status(uses_tls=True) == 200
            assert await asyncio.wait_for(silent[0][0].read(), 5) == b"", "the oldest has made room"
            for _, writer in silent:
                writer.close()

    uvloop.run(scenario())
