"""Answers registry requests on any broker, by running them here or forwarding them to the leader of `_schemas`.

Clients at their defaults retry for only a few seconds, which is less than a failover takes. So a request waits here for
the next leader.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import Any, Final, NamedTuple
from urllib.parse import quote

from automq_broker.kernel.ids import NodeId
from automq_broker.kernel.lru import LruCache
from automq_broker.ports import PeerDenied, PeerUnavailable
from automq_broker.schema_registry.rest.api import Api, answer_without_store
from automq_broker.schema_registry.rest.messages import BROKER, Caller, Request, Response, error_response
from automq_broker.schema_registry.rest.rights import Rights
from automq_broker.schema_registry.store.errors import Code, Unavailable
from automq_broker.wire.apis.k20040_read_schemas import ReadSchemasRequest, ReadSchemasResponse
from automq_broker.wire.apis.k20041_submit_schemas import SubmitSchemasRequest, SubmitSchemasResponse
from automq_broker.wire.schema import Message

HOLD_S: Final = 20.0
"""How long a request waits for a leader. Confluent's Java client waits 60 s for a response."""

_PAUSE_FIRST_S: Final = 0.02
_PAUSE_MAX_S: Final = 0.5
_CACHE_S: Final = 60.0
"""How long a cached schema stays readable after its permanent deletion through another broker."""
_CACHE_BYTES: Final = 8 << 20
_ENTRY_BYTES: Final = 400
_PROBE: Final = Request(method="GET", target="/mode", caller=BROKER)


class _Cached(NamedTuple):
    """The leader's response to a lookup by id or GUID."""

    response: Response
    expires_at: float
    size: int


class RegistryService:
    """Answers the registry requests of HTTP clients, of this broker's components and of other brokers.

    `leader` returns the leader's node id, or None. `send` calls another broker, and is None for a single broker.
    """

    def __init__(
        self,
        api: Api,
        rights: Rights,
        node_id: int,
        leader: Callable[[], int | None],
        send: Callable[[NodeId, Message], Awaitable[Any]] | None,
    ) -> None:
        self._api = api
        self._rights = rights
        self._node_id = node_id
        self._leader = leader
        self._send = send
        self._cache: LruCache[str, _Cached] = LruCache(_CACHE_BYTES, lambda entry: entry.size)
        self._calls: set[asyncio.Task[Any]] = set()

    async def request(self, request: Request, hold_s: float = HOLD_S) -> Response:
        """Return the response to any request of the REST API. It is a 503 if no leader answers within `hold_s`."""
        if (response := answer_without_store(request)) is not None:
            return response
        try:
            if request.method == "GET":
                return await self._read(request, hold_s)
            if request.method == "DELETE":
                return await self._delete(request, hold_s)
            return await self._repeat(request, hold_s)
        except Unavailable as error:
            return error_response(Code.UNAVAILABLE, error.message)

    async def ids_of(self, subject: str) -> list[tuple[int, str]]:
        """Return the ids and GUIDs of all versions of a subject, in one attempt. Raises Unavailable."""
        target = f"/subjects/{quote(subject, safe='')}/ids"
        response = await self._attempt(Request(method="GET", target=target, caller=BROKER))
        found = json.loads(response.body)
        if response.status != HTTPStatus.OK:
            raise Unavailable(found["message"])
        return list(map(tuple, found))

    async def answer_peer(self, message: ReadSchemasRequest | SubmitSchemasRequest) -> Message:
        """Run a request that another broker has authenticated and forwarded. It is never forwarded again."""
        is_read = isinstance(message, ReadSchemasRequest)
        reply: Callable[..., Message] = ReadSchemasResponse if is_read else SubmitSchemasResponse
        caller = Caller(message.principal, message.host)
        request = Request(method=message.method, target=message.target, caller=caller, body=bytes(message.body))
        try:
            response = await self._api.handle(request)
        except Unavailable as error:
            return reply(unavailable=error.message)
        return reply(unavailable=None, status=response.status, body=response.body, subjects=list(response.subjects))

    async def _read(self, request: Request, hold_s: float) -> Response:
        """Answer from the cache if possible. An expired entry still serves while no leader answers."""
        now = asyncio.get_running_loop().time()
        cached = self._cache.get(request.target)
        if cached and not any(self._rights.may_read(request.caller, each) for each in cached.response.subjects):
            cached = None  # the schema may have gained a subject, so only the leader denies
        if cached and now < cached.expires_at and self._leader() != self._node_id:
            return cached.response
        try:
            response = await self._repeat(request, 0 if cached else hold_s)
        except Unavailable:
            if cached is None:
                raise
            return cached.response
        if response.subjects:
            size = _ENTRY_BYTES + len(request.target) + len(response.body) + sum(map(len, response.subjects))
            self._cache[request.target] = _Cached(response, now + _CACHE_S, size)
        elif response.status == HTTPStatus.NOT_FOUND:
            self._cache.pop(request.target, None)
        return response

    async def _delete(self, request: Request, hold_s: float) -> Response:
        """Wait for a leader, then send the deletion once.

        SAFETY: a failed attempt may have taken effect, and a second deletion of `latest` would remove another version.
        """
        await self._repeat(_PROBE, hold_s)
        response = await self._attempt(request)
        if response.status == HTTPStatus.OK:
            self._cache.clear()
        return response

    async def _repeat(self, request: Request, hold_s: float) -> Response:
        """Repeat an idempotent request until a leader answers. Raises Unavailable after `hold_s`."""
        loop = asyncio.get_running_loop()
        deadline, pause_s = loop.time() + hold_s, _PAUSE_FIRST_S
        while True:
            try:
                return await self._attempt(request)
            except Unavailable:
                if loop.time() + pause_s > deadline:
                    raise
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, _PAUSE_MAX_S)

    async def _attempt(self, request: Request) -> Response:
        leader = self._leader()
        if leader is None or leader == self._node_id or self._send is None:
            return await self._api.handle(request)
        # Cancelling a call would close the connection that all forwarded requests share.
        call = asyncio.ensure_future(self._send(NodeId(leader), _forwarded(request)))
        self._calls.add(call)
        call.add_done_callback(self._forget)
        await asyncio.wait([call])
        try:
            reply = call.result()
        except (PeerUnavailable, PeerDenied) as error:
            raise Unavailable(f"Broker {leader} leads the schema registry, but does not answer") from error
        if reply.unavailable is not None:
            raise Unavailable(reply.unavailable)
        return Response(reply.status, bytes(reply.body), tuple(reply.subjects))

    def _forget(self, call: "asyncio.Task[Any]") -> None:
        self._calls.discard(call)
        if not call.cancelled():
            call.exception()  # marks it as retrieved, in case the caller has left


def _forwarded(request: Request) -> Message:
    """Return the inter-broker request.

    Each API has its own connection, whose responses come in order. Requests that may wait for the WAL or for a schema's
    check use SubmitSchemas, so that they do not delay reads.
    """
    is_read = request.method == "GET" and "format=" not in request.target
    principal, host = request.caller
    message: Callable[..., Message] = ReadSchemasRequest if is_read else SubmitSchemasRequest
    return message(principal=principal, host=host, method=request.method, target=request.target, body=request.body)
