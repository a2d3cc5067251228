"""Tests of login storms: logins finish although thousands arrive at once, and stalled connections keep no client out."""

import asyncio
import math
import ssl
from dataclasses import dataclass

import pytest
import uvloop
from automq_broker.network.config import Limits
from automq_broker.network.limits import login_queue
from automq_broker.network.limits.login_queue import IN_PROGRESS_MAX, LOGIN_S, LoginQueue
from automq_broker.network.tls.context import ReloadingContext, TlsFiles
from automq_broker.wire.apis.k18_api_versions import ApiVersionsResponse
from automq_broker.wire.apis.k36_sasl_authenticate import SaslAuthenticateResponse
from fakes.protocol.network_client import PATIENCE_S, running_server
from fakes.security.certificates import Authority
from fakes.virtual_time import run_virtual


@dataclass(eq=False)
class Peer:
    principal: str | None = None
    is_closed: bool = False
    login_wait_s: float = 0.0


async def started(queue):
    peer, event = Peer(), asyncio.Event()
    if not queue.admits(peer, event.set):
        await event.wait()
    return peer


@pytest.mark.parametrize(("limit", "expected"), [(IN_PROGRESS_MAX, 1000), (math.inf, 0)], ids=["limit", "no limit"])
def test_logins_of_a_slow_client_meet_their_deadline(monkeypatch, limit, expected):
    monkeypatch.setattr(login_queue, "IN_PROGRESS_MAX", limit)
    if limit == math.inf:
        monkeypatch.setattr(login_queue, "_STARTS_PER_TICK", limit)

    async def scenario():
        now = asyncio.get_running_loop().time
        queue, cpu, began = LoginQueue(now), asyncio.Lock(), now()

        async def log_in():
            peer = await started(queue)
            for _ in range(4):
                async with cpu:
                    await asyncio.sleep(0.005)
            peer.principal = "User:ann"
            return now() - began - peer.login_wait_s < Limits().handshake_s

        assert sum(await asyncio.gather(*(log_in() for _ in range(1000)))) == expected

    run_virtual(scenario())


@pytest.mark.parametrize(("later", "longest_s"), [(0, LOGIN_S + 0.1), (5000, 7)], ids=["behind them", "among them"])
def test_thousands_of_stalled_connections_only_delay_a_login(later, longest_s):
    async def scenario():
        queue = LoginQueue(asyncio.get_running_loop().time)
        peers = [Peer() for _ in range(5001 + later)]
        for peer in peers:
            queue.admits(peer, lambda: None)
        await asyncio.sleep(longest_s)
        assert peers[5000].login_wait_s < longest_s

    run_virtual(scenario())


def test_a_saturated_broker_keeps_the_limit_and_closed_connections_do_not_start():
    async def scenario():
        queue, starts = LoginQueue(asyncio.get_running_loop().time, lambda: True), []
        peers = [Peer() for _ in range(1000)]
        for peer in peers:
            if queue.admits(peer, lambda: starts.append(None)):
                starts.append(None)
        await asyncio.sleep(4.5 * LOGIN_S)
        for peer in peers:
            peer.is_closed = True
        await asyncio.sleep(2 * LOGIN_S)
        assert len(starts) == 5 * IN_PROGRESS_MAX
        assert queue.admits(Peer(), pytest.fail)

    run_virtual(scenario())


def serve(header, _request, view):
    if header.api_key == 18:
        return ApiVersionsResponse()
    view.principal = "User:ann"
    return SaslAuthenticateResponse()


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize("is_tls", [False, True], ids=["plain", "TLS"])
def test_silent_sockets_do_not_count_and_a_queued_login_keeps_its_time(run, is_tls, tmp_path, monkeypatch):
    for name, value in {"IN_PROGRESS_MAX": 1, "LOGIN_S": math.inf, "_OVERDUE_S": math.inf}.items():
        monkeypatch.setattr(login_queue, name, value)
    monkeypatch.setattr("automq_broker.network.server._CHECK_INTERVAL_S", 0.01)
    authority, limits = Authority(tmp_path, "ca"), Limits(handshake_s=2 * PATIENCE_S)
    tls = ReloadingContext("SSL", TlsFiles(key_file=str(authority.issue("broker")))) if is_tls else None
    trust = {"ssl": ssl.create_default_context(cafile=authority.file), "server_hostname": "localhost"} if is_tls else {}

    async def scenario():
        async with running_server(serve, limits=limits, listener={"must_log_in": True, "tls": tls}) as f:

            async def begin_login():
                client = await f.client(**trust)
                client.send_versions()
                await client.answer()
                return client

            await f.client()
            stalled, queued = await begin_login(), asyncio.create_task(begin_login())
            (queue,) = (f.server._acceptor._tls_logins | f.server._shared.plaintext_logins).values()
            await f.until(lambda: queue._waiting)
            f.clock.pushed += limits.handshake_s + 1
            assert await stalled.is_closed()
            client = await queued
            await asyncio.sleep(0.05)
            client.send(36, 2)
            await client.answer(36, 2)

    run(scenario())


def test_connections_that_time_out_together_close_in_many_iterations():
    async def scenario():
        async with running_server(serve, listener={"must_log_in": True}) as f, asyncio.timeout(PATIENCE_S):
            for _ in range(100):
                await f.client()
            await f.until(lambda: f.server.connection_count == 100)
            f.clock.pushed += Limits().handshake_s
            while before := f.server.connection_count:
                await asyncio.sleep(0)
                assert before - f.server.connection_count <= 20

    asyncio.run(scenario())
