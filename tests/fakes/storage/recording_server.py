"""A loopback HTTP server that records requests, and an environment in which the AWS libraries can reach nothing else."""

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple

import pytest

_SHUTDOWN_POLL_S = 0.01


class Request(NamedTuple):
    """A request. As a proxy, the server sees the whole URL as `target`, or only HOST:PORT for HTTPS."""

    method: str
    target: str
    headers: Message


class RecordingServer(ThreadingHTTPServer):
    """Answers each request with the status and the body from `respond`. As a proxy, it forwards nothing."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.requests: list[Request] = []
        self.respond: Callable[[], tuple[int, bytes]] = lambda: (200, b"")


class _Handler(BaseHTTPRequestHandler):
    server: RecordingServer
    protocol_version = "HTTP/1.1"  # boto3 waits for a 100 Continue

    def _answer(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests.append(Request(self.command, self.path, self.headers))
        status, body = (502, b"") if self.command == "CONNECT" else self.server.respond()
        with suppress(ConnectionError):  # the client has timed out
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.send_header("ETag", '"e"')
            self.end_headers()
            self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_CONNECT = _answer  # noqa: N815 - http.server's names

    def log_message(self, format: str, *args: Any) -> None:
        """Discard the message."""


@contextmanager
def recording_server() -> Iterator[RecordingServer]:
    """Serve on a free loopback port."""
    with RecordingServer() as server:
        threading.Thread(target=server.serve_forever, args=(_SHUTDOWN_POLL_S,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


def confine_aws(monkeypatch: pytest.MonkeyPatch, proxy: RecordingServer) -> None:
    """Remove the machine's AWS settings and CAs, disable instance metadata, and send all but loopback to `proxy`."""
    for name in list(os.environ):
        if name.startswith(("AWS_", "SSL_CERT_", "REQUESTS_CA_")) or name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("AWS_CONFIG_FILE", os.devnull)
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", os.devnull)
    monkeypatch.setenv("http_proxy", proxy.url)
    monkeypatch.setenv("https_proxy", proxy.url)
    monkeypatch.setenv("no_proxy", "127.0.0.1,localhost")
