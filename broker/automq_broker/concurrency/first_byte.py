"""Tells a TLS client from a plaintext one, on a port that accepts both."""

import asyncio
import socket

_TLS_HANDSHAKE = b"\x16"
"""The first byte of every TLS connection. No HTTP method starts with it, and a Kafka request would have over 350 MiB."""


async def starts_with_tls(peer: socket.socket) -> bool:
    """Wait for the first byte on a non-blocking socket, and leave it unread. Raises OSError if the peer disconnects."""
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(peer.fileno(), readable.set)
    try:
        await readable.wait()
    finally:
        loop.remove_reader(peer.fileno())
    if not (first := peer.recv(1, socket.MSG_PEEK)):
        raise ConnectionResetError("closed by the peer")
    return first == _TLS_HANDSHAKE
