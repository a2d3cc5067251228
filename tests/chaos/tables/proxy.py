"""An HTTP proxy on loopback that reports each request before the server sees it, and can lose a response."""

import contextlib
import re
import socket
import threading
import time
from collections.abc import Callable
from enum import StrEnum
from urllib.parse import urlsplit

_REQUEST_LINE = re.compile(rb"([A-Z]+) (/\S*) HTTP/1\.1\r\n")
_CONTENT_LENGTH = re.compile(rb"\r\ncontent-length: *([0-9]+)", re.IGNORECASE)
_GAP = b"\r\n\r\n"
_CHUNK_BYTES = 1 << 16
_LATE_S = 1.5


class Loss(StrEnum):
    """How the response to a request gets lost. In each case the server receives the whole request."""

    DROPPED = "not answered"
    """The connection closes instead of responding."""

    BAD_GATEWAY = "answered with 502"

    REPEATED = "sent twice"
    """The client gets the response to a second copy of its request, as from a gateway that retries."""

    LATE = "delivered late"
    """The connection closes, and the server gets the request when the client may have sent another."""


class HttpProxy:
    """Forwards bytes unchanged, so signatures stay valid. `on_request` gets the method, the path and a JSON body."""

    def __init__(self, target_url: str, on_request: Callable[[str, str, bytes], Loss | None]) -> None:
        self._target = "127.0.0.1", urlsplit(target_url).port
        self._on_request = on_request
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        _start(self._accept)

    def close(self) -> None:
        """Stop accepting. Connections end with their clients."""
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        while True:
            _start(self._serve, self._listener.accept()[0])

    def _serve(self, client: socket.socket) -> None:
        with client, socket.create_connection(self._target) as server:
            for each in (client, server):
                each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            _start(_copy, server, client)
            try:
                while chunk := client.recv(_CHUNK_BYTES):
                    if line := _REQUEST_LINE.match(chunk):
                        chunk += _rest_of_json(client, chunk)
                        if loss := self._on_request(line[1].decode(), line[2].decode(), chunk.partition(_GAP)[2]):
                            return self._lose(loss, client, chunk)
                    server.sendall(chunk)
            finally:
                server.shutdown(socket.SHUT_RDWR)

    def _lose(self, loss: Loss, client: socket.socket, request: bytes) -> None:
        if loss is Loss.LATE:
            client.shutdown(socket.SHUT_RDWR)
            time.sleep(_LATE_S)
        self._send(request)
        if loss is Loss.BAD_GATEWAY:
            client.sendall(b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
        elif loss is Loss.REPEATED:
            client.sendall(self._send(request))

    def _send(self, request: bytes) -> bytes:
        with socket.create_connection(self._target) as server:
            server.sendall(request.replace(b"Connection: keep-alive", b"Connection: close"))
            return b"".join(iter(lambda: server.recv(_CHUNK_BYTES), b""))


def _rest_of_json(source: socket.socket, start: bytes) -> bytes:
    """Read the rest of a request whose head is in `start`, if its body is JSON."""
    head, _, body = start.partition(_GAP)
    length = _CONTENT_LENGTH.search(head) if b"application/json" in head else None
    missing = int(length[1]) - len(body) if length else 0
    return source.recv(missing, socket.MSG_WAITALL) if missing > 0 else b""


def _copy(source: socket.socket, sink: socket.socket) -> None:
    while chunk := source.recv(_CHUNK_BYTES):
        sink.sendall(chunk)
    sink.shutdown(socket.SHUT_RDWR)


def _start(work: Callable[..., None], *arguments: object) -> None:
    def run() -> None:
        with contextlib.suppress(OSError):  # a peer was killed, or the proxy was closed
            work(*arguments)

    threading.Thread(target=run, daemon=True).start()
