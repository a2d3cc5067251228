"""Only a process with the inter-broker secret can open a link or state a client's address."""

import asyncio
import contextlib
import socket

import pytest
from automq_broker.cluster.authentication import Secret
from automq_broker.relay import channel, handshake
from automq_broker.relay.handshake import Claim
from unit_broker.relay.support import on_real_loop

OLD, NEW, WRONG = (Secret(text * 16) for text in (b"o", b"n", b"w"))
CLAIM = Claim(handshake.CLIENT, 1, 1, "PLAINTEXT", "10.0.0.7", 4711)


@contextlib.asynccontextmanager
async def called(known):
    """Yield the port of node 1, and the list of the claims that it accepts. It keeps their connections open."""
    claims = []
    with contextlib.ExitStack() as sockets:

        async def accept(sock, claim):
            sockets.enter_context(sock)
            claims.append(claim)

        listening = sockets.enter_context(socket.create_server(("127.0.0.1", 0)))
        listening.setblocking(False)
        serving = asyncio.create_task(handshake.serve(listening, 1, lambda: known, accept))
        try:
            yield listening.getsockname()[1], claims
        finally:
            serving.cancel()
            await asyncio.wait([serving])


@pytest.mark.parametrize(
    ("caller", "known"), [([OLD], [OLD]), ([NEW, OLD], [OLD]), ([OLD], [NEW, OLD]), ([NEW, OLD], [NEW])]
)
@on_real_loop
async def test_a_shared_secret_is_accepted_at_every_step_of_a_rotation(caller, known):
    async with called(known) as (port, claims):
        (await handshake.call("127.0.0.1", port, CLAIM, lambda: caller)).close()
    assert claims == [CLAIM]


@pytest.mark.parametrize(("caller", "claim"), [([WRONG], CLAIM), ([OLD], CLAIM._replace(called_id=2))])
@on_real_loop
async def test_a_wrong_secret_or_node_is_refused(caller, claim):
    async with called([OLD]) as (port, claims):
        with pytest.raises(ConnectionError):
            await handshake.call("127.0.0.1", port, claim, lambda: caller)
    assert claims == []


@on_real_loop
async def test_a_listener_without_the_secret_is_refused_and_cannot_replay_the_proof():
    recorded = []

    async def pretend(reader, writer):
        writer.write(b"AMQRLY01" + bytes(16))
        recorded.append(await reader.read(4096))
        writer.write(bytes(32))
        writer.close()

    async with await asyncio.start_server(pretend, "127.0.0.1", 0) as server:
        with pytest.raises(PermissionError):
            await handshake.call("127.0.0.1", server.sockets[0].getsockname()[1], CLAIM, lambda: [OLD])
    async with called([OLD]) as (port, claims):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        await reader.readexactly(24)
        writer.write(recorded[0])
        assert await reader.read() == b""
        writer.close()
    assert claims == []


@on_real_loop
async def test_a_channel_closes_when_the_other_end_is_silent(monkeypatch):
    monkeypatch.setattr(channel, "_HEARTBEAT_S", 0.01)
    async with called([OLD]) as (port, _):
        opened = channel.Channel()
        await opened.attach(await handshake.call("127.0.0.1", port, CLAIM, lambda: [OLD]))
        async with asyncio.timeout(30):
            await opened.closed.wait()
    assert opened.reason.startswith("silent")
