"""Mutual authentication with the inter-broker secret, at the start of every connection to or from a relay.

    called: magic, nonce
    caller: nonce, two proofs, length, claim
    called: proof

The claim says who calls and why. A proof is an HMAC of the role, both nonces and the claim, so it cannot be replayed or
moved to another claim. The caller sends a proof for its current and its previous secret, which lets a rotation reach the
processes in any order. No byte beyond the handshake is read, so a client's TLS handshake may follow on the same socket.
"""

import asyncio
import json
import logging
import secrets
import socket
import struct
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

from automq_broker.cluster.authentication import Secret, is_same
from automq_broker.kernel.rate_limited_log import RateLimitedLog

log = logging.getLogger("automq.relay")

Secrets = Callable[[], Sequence[Secret]]

RELAY, BROKER, CLIENT = "relay", "broker", "client"
LOOPBACK: Final = "127.0.0.1"
"""The address on which a broker accepts clients from its relay."""

_MAGIC: Final = b"AMQRLY01"
_NONCE_BYTES: Final = 16
_PROOF_BYTES: Final = 32
_ANSWER: Final = struct.Struct(f">{_NONCE_BYTES}s{_PROOF_BYTES}s{_PROOF_BYTES}sH")
_CLAIM_BYTES_MAX: Final = 1024
_TIMEOUT_S: Final = 5.0
_HANDSHAKES_MAX: Final = 256
_ACCEPT_RETRY_S: Final = 0.1


class Claim(NamedTuple):
    """The purpose of a connection: a relay's link, a broker's subscription, or a relayed client with its address."""

    kind: str
    caller_id: int
    called_id: int
    listener: str = ""
    host: str = ""
    port: int = 0


async def call(host: str, port: int, claim: Claim, shared: Secrets) -> socket.socket:
    """Connect, authenticate and return the socket. Raises OSError, which includes a timeout and a wrong secret."""
    loop = asyncio.get_running_loop()
    failure = OSError(f"{host} has no address")
    async with asyncio.timeout(_TIMEOUT_S):
        try:
            found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        except UnicodeError:  # not a valid host name
            found = []
        for family, kind, _, _, address in found:
            sock, is_kept = socket.socket(family, kind), False
            try:
                sock.setblocking(False)
                await loop.sock_connect(sock, address)
                await _prove(sock, claim, shared())
                is_kept = True
                return sock
            except OSError as error:
                failure = error
            finally:
                if not is_kept:
                    sock.close()
    raise failure


async def serve(
    listening: socket.socket, node_id: int, shared: Secrets, accept: Callable[[socket.socket, Claim], Awaitable[None]]
) -> None:
    """Accept connections until cancelled, and pass each authenticated one to `accept`, which then owns the socket.

    `accept` raises OSError to refuse it.
    """
    loop = asyncio.get_running_loop()
    places = asyncio.Semaphore(_HANDSHAKES_MAX)
    refusals = RateLimitedLog(log, "a connection to a relay port was refused")

    async def greet(sock: socket.socket, peer: str) -> None:
        is_kept = False
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                claim = await _verify(sock, node_id, shared())
            await accept(sock, claim)
            is_kept = True
        except OSError as error:
            level = logging.WARNING if isinstance(error, PermissionError) else logging.DEBUG
            refusals.log(loop.time(), level, peer=peer, reason=str(error) or "timed out")
        finally:
            places.release()
            if not is_kept:
                sock.close()

    async with asyncio.TaskGroup() as greetings:
        while True:
            await places.acquire()
            try:
                sock, address = await loop.sock_accept(listening)
            except OSError:  # the caller has left, or no file descriptor is free
                places.release()
                await asyncio.sleep(_ACCEPT_RETRY_S)
            else:
                greetings.create_task(greet(sock, address[0]))


async def _prove(sock: socket.socket, claim: Claim, known: Sequence[Secret]) -> None:
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    greeting = await _read(sock, len(_MAGIC) + _NONCE_BYTES)
    if not greeting.startswith(_MAGIC):
        raise ConnectionError("the port does not speak the relay protocol")
    nonce, text = secrets.token_bytes(_NONCE_BYTES), json.dumps(claim).encode()
    proofs = [each.sign(b"relay caller", greeting, nonce, text) for each in (known[0], known[-1])]
    await asyncio.get_running_loop().sock_sendall(sock, _ANSWER.pack(nonce, *proofs, len(text)) + text)
    shown = await _read(sock, _PROOF_BYTES)
    if not any(is_same(shown, each.sign(b"relay called", greeting, nonce, text)) for each in known):
        raise PermissionError("the other side does not have the inter-broker secret")


async def _verify(sock: socket.socket, node_id: int, known: Sequence[Secret]) -> Claim:
    loop = asyncio.get_running_loop()
    sock.setblocking(False)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    greeting = _MAGIC + secrets.token_bytes(_NONCE_BYTES)
    await loop.sock_sendall(sock, greeting)
    nonce, *proofs, length = _ANSWER.unpack(await _read(sock, _ANSWER.size))
    if length > _CLAIM_BYTES_MAX:
        raise PermissionError("the caller does not speak the relay protocol")
    text = await _read(sock, length)
    for secret in known:
        if any(is_same(proof, secret.sign(b"relay caller", greeting, nonce, text)) for proof in proofs):
            claim = Claim(*json.loads(text)[: len(Claim._fields)])
            if claim.called_id != node_id:
                raise PermissionError(f"the caller wants node {claim.called_id}, but this is node {node_id}")
            await loop.sock_sendall(sock, secret.sign(b"relay called", greeting, nonce, text))
            return claim
    raise PermissionError("the caller does not have the inter-broker secret")


async def _read(sock: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        chunk = await asyncio.get_running_loop().sock_recv(sock, size - len(data))
        if not chunk:
            raise ConnectionResetError("the other side closed the connection during authentication")
        data += chunk
    return data
