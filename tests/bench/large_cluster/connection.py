"""A Kafka connection that takes little CPU from the brokers: requests are encoded beforehand, and decoding is optional."""

import asyncio
import ssl
from typing import Any, NamedTuple

from automq_broker.wire.frames import decode_response, encode_request
from automq_broker.wire.index import APIS, request_class
from fakes.security.scram_client import ScramClient
from large.large_broker import errors, message

USER, PASSWORD = "tool", "a password of the benchmark"
_KEYS = {api.name: key for key, api in APIS.items()}


class Request(NamedTuple):
    """An encoded request. Several requests can share a large piece."""

    api: str
    version: int
    pieces: tuple[bytes, ...]

    def decoded(self, frame: bytes) -> Any:
        """Decode a response to this request."""
        return decode_response(_KEYS[self.api], self.version, memoryview(frame))[1]

    def checked(self, frame: bytes) -> Any:
        """Decode a response that must not contain any error code."""
        response = self.decoded(frame)
        assert not errors(response), f"{self.api} returned the error codes {errors(response)}"
        return response


def request(api: str, version: int, /, **fields: Any) -> Request:
    """Encode a request, with a dict in place of each nested struct."""
    key = _KEYS[api]
    return Request(api, version, (encode_request(key, version, 0, "bench", message(request_class(key), **fields)),))


class Connection(NamedTuple):
    """A connection to one broker."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    def send(self, sent: Request) -> None:
        """Send a request without waiting."""
        self.writer.writelines(sent.pieces)

    async def receive(self) -> bytes:
        """Return the next response's frame."""
        return await self.reader.readexactly(int.from_bytes(await self.reader.readexactly(4)))

    async def ask(self, sent: Request) -> Any:
        """Return the decoded response to a request."""
        self.send(sent)
        return sent.decoded(await self.receive())

    async def ok(self, sent: Request) -> Any:
        """Like `ask`, for a response without any error code."""
        self.send(sent)
        return sent.checked(await self.receive())

    async def log_in(self) -> None:
        """Authenticate as USER with SCRAM."""
        scram = ScramClient(USER, PASSWORD)
        await self.ok(request("SaslHandshake", 1, mechanism="SCRAM-SHA-256"))
        challenge = await self.ok(request("SaslAuthenticate", 2, auth_bytes=scram.first()))
        await self.ok(request("SaslAuthenticate", 2, auth_bytes=scram.final(bytes(challenge.auth_bytes))))


async def connect(port: int, tls: ssl.SSLContext | None = None) -> Connection:
    """Connect to a port of this machine."""
    name = "localhost" if tls else None
    return Connection(*await asyncio.open_connection("127.0.0.1", port, ssl=tls, server_hostname=name, limit=1 << 20))
