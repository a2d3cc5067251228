"""Tests of the admin HTTP server on a real socket: responses, refusals and malformed input."""

import asyncio
import json
import logging
import socket
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from typing import Any

import pytest
from automq_broker.admin.http import Request, Response, json_response, text
from automq_broker.admin.server import AdminServer
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.steps import finish
from fakes.processes.child_process import free_ports
from fakes.processes.stalled_browser import ANSWER_BYTES, stall_until_cut_off
from fakes.system import needs_loopback_range


async def _later(request: Request) -> Response:
    await asyncio.sleep(0)
    return finish(json_response({"path": request.path, "query": dict(request.query), "body": request.body.decode()}))


def _fails(_: Request) -> Response:
    raise ZeroDivisionError


HALF_A_BODY = b"POST /later HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n\r\nbo"
ROUTES = {
    ("GET", "/ok"): lambda _: text("fine"),
    ("GET", "/later"): _later,
    ("POST", "/later"): _later,
    ("GET", "/fails"): _fails,
    ("GET", "/large"): lambda _: Response(body=bytes(ANSWER_BYTES)),
}


def _with_server(scenario: Callable[[int], Awaitable[None]]) -> None:
    async def run() -> None:
        server = AdminServer(ROUTES, host="127.0.0.1", port=0)
        port = await server.start()
        try:
            await scenario(port)
        finally:
            await server.stop()

    asyncio.run(run())


async def _ask(port: int, data: bytes) -> bytes:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(data)
    with closing(writer):
        return await asyncio.wait_for(reader.read(), 5)


def _status(answer: bytes) -> int:
    return int(answer.split(b" ", 2)[1])


@pytest.mark.parametrize(
    ("request_bytes", "status"),
    [
        (b"GET /ok HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n", 200),
        (b"GET /ok HTTP/1.0\r\n\r\n", 200),
        (b"GET /ok?x=1 HTTP/1.0\r\n\r\n", 200),
        (b"GET /none HTTP/1.1\r\nHost: a\r\n\r\n", 404),
        (b"POST /ok HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n", 405),
        (b"DELETE /ok HTTP/1.1\r\nHost: a\r\n\r\n", 405),
        (b"GET /fails HTTP/1.0\r\n\r\n", 500),
        (b"POST /later HTTP/1.1\r\nHost: a\r\nOrigin: http://evil\r\n\r\n", 403),
        (b"nonsense\r\n\r\n", 400),
        (b"GET /ok HTTP/1.1\r\n\r\n", 400),
        (b"GET /\xff HTTP/1.0\r\n\r\n", 400),
        (b"GET /ok HTTP/1.0\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n", 400),
        (b"POST /later HTTP/1.0\r\nContent-Length: 65537\r\n\r\n" + bytes(65537), 413),
        (
            b"POST /later HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n10001\r\n%s\r\n0\r\n\r\n"
            % bytes(65537),
            413,
        ),
        (b"GET /ok HTTP/1.0\r\nAuthorization: " + b"x" * 15_000 + b"\r\n\r\n", 200),
        (b"GET /ok HTTP/1.0\r\nX: " + b"x" * 20_000 + b"\r\n\r\n", 400),
        (b"GET /ok HTTP/1.0\r\n" + b"X: y\r\n" * 5000 + b"\r\n", 400),
    ],
    ids=lambda value: repr(value)[:80],
)
def test_each_request_gets_its_status(request_bytes: bytes, status: int) -> None:
    async def scenario(port: int) -> None:
        assert _status(await _ask(port, request_bytes)) == status

    _with_server(scenario)


@pytest.mark.parametrize(
    "rest",
    [
        b"Connection: close\r\nContent-Length: 4\r\n\r\nbody",
        b"Connection: close\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nbody\r\n0\r\n\r\n",
        b"Connection: close, Upgrade\r\nUpgrade: h2c\r\nContent-Length: 4\r\n\r\nbody",
    ],
    ids=["plain", "chunked", "with the upgrade that Java offers"],
)
def test_a_post_with_a_body_and_a_query_arrives_whole(rest: bytes) -> None:
    async def scenario(port: int) -> None:
        answer = await _ask(port, b"POST /later?a=%20b HTTP/1.1\r\nHost: a\r\n" + rest)
        assert json.loads(answer.split(b"\r\n\r\n")[1]) == {"path": "/later", "query": {"a": " b"}, "body": "body"}

    _with_server(scenario)


def test_a_connection_is_kept_and_pipelined_requests_are_answered_in_order() -> None:
    async def scenario(port: int) -> None:
        data = b"GET /ok HTTP/1.1\r\nHost: a\r\n\r\nGET /later HTTP/1.1\r\nHost: a\r\n\r\nGET /ok HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"
        answer = await _ask(port, data)
        assert answer.count(b"HTTP/1.1 200 OK") == 3
        assert answer.index(b"fine") < answer.index(b"/later") < answer.rindex(b"fine")

    _with_server(scenario)


@pytest.mark.parametrize("leaving", [0, 10])
def test_too_many_connections_are_closed_and_the_others_go_on(monkeypatch: pytest.MonkeyPatch, leaving: int) -> None:
    """A request counts until it is answered, or clients that time out and retry would pile up work."""

    async def scenario(port: int) -> None:
        held = [asyncio.create_task(_ask(port, b"GET /held HTTP/1.0\r\n\r\n")) for _ in range(64)]
        for _ in held:
            await begun.acquire()
        for _ in range(leaving):
            held.pop().cancel()
        await asyncio.sleep(0.01)
        assert await _ask(port, b"") == b""
        released.set()
        assert [_status(await each) for each in held] == [200] * len(held)
        assert _status(await _ask(port, b"GET /ok HTTP/1.0\r\n\r\n")) == 200

    async def hold(_: Request) -> Response:
        begun.release()
        await released.wait()
        return text("at last")

    begun, released = asyncio.Semaphore(0), asyncio.Event()
    monkeypatch.setitem(ROUTES, ("GET", "/held"), hold)
    _with_server(scenario)


@pytest.mark.parametrize(
    "sent",
    [
        b"",
        b"GET /ok HTTP/1.1\r\nHost: a\r\n",
        b"GET /ok HTTP/1.1\r\nHost: a\r\n\r\n",
        b"GET /large HTTP/1.1\r\nHost: a\r\n\r\n",
        HALF_A_BODY,
    ],
    ids=["never used", "in the question", "kept alive", "in the answer", "in the body"],
)
def test_a_probe_evicts_the_connection_that_has_stalled_longest(monkeypatch: pytest.MonkeyPatch, sent: bytes) -> None:
    async def scenario(port: int) -> None:
        held = []
        for data in (sent, sent, b"GET /ok HTTP/1.1\r\nHost: a\r\n\r\n"):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            held.append((reader, writer))
            writer.write(data)
            if data.endswith(b"\r\n\r\n"):
                await reader.readuntil(b"\r\n\r\n")
            await asyncio.sleep(0.01)
        assert _status(await _ask(port, b"GET /ok HTTP/1.0\r\n\r\n")) == 200
        assert len(await asyncio.wait_for(held[0][0].read(), 5)) < ANSWER_BYTES
        reader, writer = held[-1]
        writer.write(b"GET /ok HTTP/1.0\r\n\r\n")
        assert b"200 OK" in await reader.read()
        for _, writer in held:
            writer.close()

    monkeypatch.setattr("automq_broker.admin.server._CONNECTIONS_MAX", 3)
    _with_server(scenario)


def test_simultaneous_probes_are_all_accepted_even_after_peers_have_left(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(port: int) -> None:
        for _ in range(2):
            await _ask(port, b"GET /ok HTTP/1.0\r\n\r\n")
        held = [await asyncio.open_connection("127.0.0.1", port) for _ in range(2)]
        for reader, writer in held:
            writer.write(b"GET /ok HTTP/1.1\r\nHost: a\r\n\r\n")
            await reader.readuntil(b"fine")
        for probe in [socket.create_connection(("127.0.0.1", port)) for _ in range(2)]:  # within one loop iteration
            reader, writer = await asyncio.open_connection(sock=probe)
            held.append((reader, writer))
            writer.write(b"GET /ok HTTP/1.1\r\nHost: a\r\n\r\n")
            await reader.readuntil(b"fine")
        for _, writer in held:
            writer.close()

    monkeypatch.setattr("automq_broker.admin.server._CONNECTIONS_MAX", 2)
    _with_server(scenario)


def test_a_peer_that_never_reads_its_response_is_disconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("automq_broker.admin.server._RESPONSE_S", 0.5)
    _with_server(lambda port: stall_until_cut_off(port, b"GET /large HTTP/1.0\r\n\r\n"))


def test_a_slow_peer_gets_its_whole_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(port: int) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"GET /large HTTP/1.0\r\n\r\n")
        await reader.readuntil(b"\r\n\r\n")
        await asyncio.sleep(0.1)
        assert len(await reader.read()) == ANSWER_BYTES
        writer.close()

    monkeypatch.setattr("automq_broker.admin.server._BODY_S", 0.01)
    _with_server(scenario)


@pytest.mark.parametrize(
    ("sent", "statuses"),
    [(b"", []), (b"GET /ok HTTP/1.1\r\n", []), (b"GET /slow HTTP/1.1\r\nHost: a\r\n\r\n", [200]), (HALF_A_BODY, [408])],
    ids=["never used", "in the question", "after a slow handler", "in the body"],
)
def test_a_silent_peer_is_disconnected(monkeypatch: pytest.MonkeyPatch, sent: bytes, statuses: list[int]) -> None:
    async def scenario(port: int) -> None:
        answer = await _ask(port, sent)
        assert ([_status(answer)] if answer else []) == statuses

    monkeypatch.setitem(ROUTES, ("GET", "/slow"), lambda _: asyncio.sleep(0.4, text("fine")))
    monkeypatch.setattr("automq_broker.admin.server._BODY_S", 0.01)
    monkeypatch.setattr("automq_broker.network.http.connections._IDLE_S", 0.3)
    _with_server(scenario)


def test_headers_that_are_too_large_together_close_the_connection() -> None:
    async def scenario(port: int) -> None:
        with suppress(ConnectionError):
            assert await _ask(port, b"GET /ok HTTP/1.0\r\n" + b"X: %s\r\n" % (b"x" * 10_000) * 100 + b"\r\n") == b""

    _with_server(scenario)


def test_requests_are_not_logged_even_if_they_are_malformed(caplog: pytest.LogCaptureFixture) -> None:
    async def scenario(port: int) -> None:
        for name, status in ((b"Authorization:", 200), (b"Authorization", 400)):
            assert _status(await _ask(port, b"GET /ok HTTP/1.0\r\n%s Bearer secret\r\n\r\n" % name)) == status

    caplog.set_level(logging.DEBUG)
    _with_server(scenario)
    assert [each for each in caplog.records if each.name != "asyncio"] == []


@pytest.mark.parametrize("has_left", [False, True])
def test_a_stop_cancels_the_requests_in_progress(has_left: bool) -> None:
    async def hang(_: Request) -> Response:
        begun.set()
        return await asyncio.Future()

    async def run() -> None:
        server = AdminServer({("GET", "/"): hang}, host="127.0.0.1", port=0)
        _, writer = await asyncio.open_connection("127.0.0.1", await server.start())
        writer.write(b"GET / HTTP/1.0\r\n\r\n")
        await begun.wait()
        if has_left:
            writer.close()
            await asyncio.sleep(0.01)
        await asyncio.wait_for(server.stop(), 5)
        await asyncio.sleep(0)
        assert asyncio.all_tasks() == {asyncio.current_task()}
        writer.close()

    begun = asyncio.Event()
    asyncio.run(run())


def test_a_refused_request_is_forgotten_when_its_client_leaves() -> None:
    async def scenario(port: int) -> None:
        before = asyncio.all_tasks()
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"POST /later HTTP/1.0\r\nContent-Length: 100000\r\n\r\n")
        assert _status(await reader.readline()) == 413
        writer.close()
        await asyncio.wait_for(asyncio.gather(*asyncio.all_tasks() - before), 5)

    _with_server(scenario)


@needs_loopback_range
def test_a_name_is_served_on_all_of_its_addresses(monkeypatch: pytest.MonkeyPatch) -> None:
    def resolve(host: str, *rest: Any, **more: Any) -> list[Any]:
        hosts = ("127.0.0.2", "127.0.0.1") if host == "localhost" else (host,)
        return [found for each in hosts for found in original(each, *rest, **more)]

    async def run() -> None:
        (port,) = free_ports(1)
        server = AdminServer(ROUTES, host="localhost", port=port)
        await server.start()
        socket.create_connection(("127.0.0.2", port)).close()
        assert _status(await _ask(port, b"GET /ok HTTP/1.0\r\n\r\n")) == 200
        await server.stop()

    original = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    asyncio.run(run())


def test_a_port_in_use_is_one_clear_line() -> None:
    async def scenario(port: int) -> None:
        with pytest.raises(
            Refused, match=rf"admin.listener: cannot listen on 127.0.0.1:{port}: another process .* --admin-port"
        ):
            await AdminServer({}, host="127.0.0.1", port=port).start()

    _with_server(scenario)


def test_random_bytes_do_no_harm() -> None:
    import random

    async def scenario(port: int) -> None:
        rng = random.Random(7)
        for _ in range(50):
            data = bytes(rng.choices(b"GET /ok HTTP1.\r\n: \x00\xff", k=rng.randrange(200))) + b"\r\n\r\n"
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(data)
            writer.write_eof()
            await asyncio.wait_for(reader.read(), 5)
            writer.close()
        assert _status(await _ask(port, b"GET /ok HTTP/1.0\r\n\r\n")) == 200

    _with_server(scenario)


def test_values_of_any_shape_become_json() -> None:
    answer: Any = json.loads(finish(json_response({"a": [1, None], "b": {"c": 1.5}})).body)
    assert answer == {"a": [1, None], "b": {"c": 1.5}}


@pytest.mark.parametrize(
    ("bound_to", "headers", "status"),
    [
        ("127.0.0.1", "Host: page.example:9644", 403),
        ("localhost", "Host: page.example.", 403),
        ("127.0.0.1", "Host: 127.0.0.1.page.example", 403),
        ("127.0.0.1", "Host: localhost.page.example", 403),
        ("127.0.0.1", "Host: [", 403),
        ("127.0.0.1", "Host: page.example\r\nAuthorization: Bearer guessed", 403),
        ("127.0.0.1", "Host: proxy.example\r\nAuthorization: Bearer token", 200),
        ("127.0.0.1", "Host: LOCALHOST:19644", 200),  # a forwarded port
        ("127.0.0.1", "Host: 127.0.0.1:9644", 200),
        ("127.0.0.1", "Host: [::1]:9644", 200),
        ("127.0.0.1", "Host: host.docker.internal:9644", 200),
        ("127.0.0.1", "Host: broker:9644", 200),
        ("0.0.0.0", "Host: orders-0.orders-brokers.kafka.svc:9644", 200),
    ],
)
def test_a_loopback_port_refuses_the_host_name_of_a_web_page(bound_to: str, headers: str, status: int) -> None:
    async def run() -> None:
        (port,) = free_ports(1)
        server = AdminServer(ROUTES, host=bound_to, port=port, admits="Bearer token".__eq__)
        await server.start()
        try:
            assert _status(await _ask(port, f"GET /ok HTTP/1.0\r\n{headers}\r\n\r\n".encode())) == status
        finally:
            await server.stop()

    asyncio.run(run())
