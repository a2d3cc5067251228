"""Tests of the admin HTTP server on a real socket: responses, refusals and malformed input."""

import asyncio
import json
import socket
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from automq_broker.admin.http import AdminServer, Request, Response, json_response, text
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.steps import finish
from fakes.processes.child_process import free_ports
from fakes.processes.stalled_browser import ANSWER_BYTES, stall_until_cut_off


async def _later(request: Request) -> Response:
    await asyncio.sleep(0)
    return finish(json_response({"path": request.path, "query": dict(request.query), "body": request.body.decode()}))


def _fails(_: Request) -> Response:
    raise ZeroDivisionError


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
    answer = await asyncio.wait_for(reader.read(), 5)
    writer.close()
    return answer


def _status(answer: bytes) -> int:
    return int(answer.split(b" ", 2)[1])


@pytest.mark.parametrize(
    ("request_bytes", "status"),
    [
        (b"GET /ok HTTP/1.1\r\nConnection: close\r\n\r\n", 200),
        (b"GET /ok HTTP/1.0\r\n\r\n", 200),
        (b"GET /ok?x=1 HTTP/1.0\r\n\r\n", 200),
        (b"GET /none HTTP/1.1\r\n\r\n", 404),
        (b"POST /ok HTTP/1.1\r\nContent-Length: 0\r\n\r\n", 405),
        (b"DELETE /ok HTTP/1.1\r\n\r\n", 405),
        (b"GET /fails HTTP/1.0\r\n\r\n", 500),
        (b"POST /later HTTP/1.1\r\nOrigin: http://evil\r\n\r\n", 403),
        (b"nonsense\r\n\r\n", 400),
        (b"GET /ok HTTP/2.0\r\n\r\n", 400),
        (b"GET ok HTTP/1.1\r\n\r\n", 400),
        (b"GET /ok HTTP/1.1\r\nbad header\r\n\r\n", 400),
        (b"GET /ok HTTP/1.1\r\nContent-Length : 1\r\n\r\n", 400),
        (b"GET /ok HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n", 400),
        (b"POST /later HTTP/1.1\r\nContent-Length: -1\r\n\r\n", 400),
        (b"POST /later HTTP/1.1\r\nContent-Length: 99999999999999999999\r\n\r\n", 413),
        (b"POST /later HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n", 411),
        (b"GET /ok HTTP/1.1\r\nX: " + b"x" * 20_000 + b"\r\n\r\n", 431),
        (b"GET /ok HTTP/1.1\r\n" + b"X: y\r\n" * 5000 + b"\r\n", 431),
    ],
)
def test_each_request_gets_its_status(request_bytes: bytes, status: int) -> None:
    async def scenario(port: int) -> None:
        assert _status(await _ask(port, request_bytes)) == status

    _with_server(scenario)


def test_a_post_with_a_body_and_a_query_arrives_whole() -> None:
    async def scenario(port: int) -> None:
        answer = await _ask(port, b"POST /later?a=%20b HTTP/1.1\r\nConnection: close\r\nContent-Length: 4\r\n\r\nbody")
        assert json.loads(answer.split(b"\r\n\r\n")[1]) == {"path": "/later", "query": {"a": " b"}, "body": "body"}

    _with_server(scenario)


def test_a_connection_is_kept_and_pipelined_requests_are_answered_in_order() -> None:
    async def scenario(port: int) -> None:
        data = b"GET /ok HTTP/1.1\r\n\r\nGET /later HTTP/1.1\r\n\r\nGET /ok HTTP/1.1\r\nConnection: close\r\n\r\n"
        answer = await _ask(port, data)
        assert answer.count(b"HTTP/1.1 200 OK") == 3
        assert answer.index(b"fine") < answer.index(b"/later") < answer.rindex(b"fine")

    _with_server(scenario)


def test_too_many_connections_are_closed_and_the_others_go_on(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(port: int) -> None:
        held = [asyncio.create_task(_ask(port, b"GET /held HTTP/1.0\r\n\r\n")) for _ in range(64)]
        for _ in held:
            await begun.acquire()
        assert await _ask(port, b"") == b""
        released.set()
        assert [_status(await each) for each in held] == [200] * 64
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
    [b"", b"GET /ok HTTP/1.1\r\n", b"GET /ok HTTP/1.1\r\n\r\n", b"GET /large HTTP/1.1\r\n\r\n"],
    ids=["never used", "in the question", "kept alive", "in the answer"],
)
def test_a_probe_evicts_the_connection_that_has_stalled_longest(monkeypatch: pytest.MonkeyPatch, sent: bytes) -> None:
    async def scenario(port: int) -> None:
        held = []
        for data in (sent, sent, b"GET /ok HTTP/1.1\r\n\r\n"):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            held.append((reader, writer))
            writer.write(data)
            if data.endswith(b"\r\n\r\n"):
                await reader.readuntil(b"\r\n\r\n")
        assert _status(await _ask(port, b"GET /ok HTTP/1.0\r\n\r\n")) == 200
        assert len(await asyncio.wait_for(held[0][0].read(), 5)) < ANSWER_BYTES
        reader, writer = held[-1]
        writer.write(b"GET /ok HTTP/1.0\r\n\r\n")
        assert b"200 OK" in await reader.read()
        for _, writer in held:
            writer.close()

    monkeypatch.setattr("automq_broker.admin.http._CONNECTIONS_MAX", 3)
    _with_server(scenario)


def test_simultaneous_probes_are_all_accepted_even_after_peers_have_left(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(port: int) -> None:
        for _ in range(2):
            await _ask(port, b"GET /ok HTTP/1.0\r\n\r\n")
        held = [await asyncio.open_connection("127.0.0.1", port) for _ in range(2)]
        for reader, writer in held:
            writer.write(b"GET /ok HTTP/1.1\r\n\r\n")
            await reader.readuntil(b"fine")
        for probe in [socket.create_connection(("127.0.0.1", port)) for _ in range(2)]:  # within one loop iteration
            reader, writer = await asyncio.open_connection(sock=probe)
            held.append((reader, writer))
            writer.write(b"GET /ok HTTP/1.1\r\n\r\n")
            await reader.readuntil(b"fine")
        for _, writer in held:
            writer.close()

    monkeypatch.setattr("automq_broker.admin.http._CONNECTIONS_MAX", 2)
    _with_server(scenario)


def test_a_peer_that_never_reads_its_response_is_disconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("automq_broker.admin.http._REQUEST_S", 0.1)
    monkeypatch.setattr("automq_broker.admin.http._IDLE_S", 0.5)
    _with_server(lambda port: stall_until_cut_off(port, b"GET /large HTTP/1.0\r\n\r\n"))


def test_a_slow_peer_gets_its_whole_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(port: int) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"GET /large HTTP/1.1\r\n\r\n")
        await reader.readuntil(b"\r\n\r\n")
        assert len(await reader.read()) == ANSWER_BYTES
        writer.close()

    monkeypatch.setattr("automq_broker.admin.http._REQUEST_S", 0)
    _with_server(scenario)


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
