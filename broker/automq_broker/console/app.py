"""The console's HTTP handler for /console/: GET serves static files, and POST api/NAME serves JSON calls."""

import contextlib
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from http import HTTPStatus
from typing import Final

from pydantic import ValidationError

from automq_broker.admin.http import CONSOLE_PATH, Request, Response, problem, text
from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.console import guard
from automq_broker.console.assets import Assets
from automq_broker.console.calls import CallDispatcher, Views
from automq_broker.console.schemas.subjects import RegistryReader
from automq_broker.console.sessions import AccessPolicy, Credentials, Sessions, Visitor
from automq_broker.console.values import Json, json_text, validation_message
from automq_broker.kernel.addresses import host_and_port
from automq_broker.kernel.errors import ClientFault, Refused, Retry
from automq_broker.schema_registry.registry import Registry
from automq_broker.wire.codes import ErrorCode

SESSION_CALLS: Final = ("login", "logout", "session")
"""The calls that need no sign-in. `calls` serves all others."""

_CONCURRENCY_LIMITS: Final = {"logins": 4, "searches": 8, "calls": 19}
"""Concurrency limits by kind of call.

Their sum is below half of the admin listener's connection limit, so probes and the operator can always connect.
"""
_KINDS: Final = {"login": "logins", "records": "searches"}
"""Calls that have their own limit. Searches pile up when a schema registry or the bucket hangs."""
_STATUSES: Final[dict[int, HTTPStatus]] = {
    ErrorCode.SASL_AUTHENTICATION_FAILED: HTTPStatus.UNAUTHORIZED,
    ErrorCode.TOPIC_AUTHORIZATION_FAILED: HTTPStatus.FORBIDDEN,
    ErrorCode.GROUP_AUTHORIZATION_FAILED: HTTPStatus.FORBIDDEN,
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED: HTTPStatus.FORBIDDEN,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: HTTPStatus.NOT_FOUND,
    ErrorCode.UNKNOWN_TOPIC_ID: HTTPStatus.NOT_FOUND,
    ErrorCode.GROUP_ID_NOT_FOUND: HTTPStatus.NOT_FOUND,
    ErrorCode.RESOURCE_NOT_FOUND: HTTPStatus.NOT_FOUND,
}
_NOT_DIRECT: Final = (
    "this console serves only localhost. To use it through a proxy, set automq.console.mode=login on the broker"
)


class Console:
    """Serves the web console's static files, sign-ins and JSON API calls over HTTP.

    Every console request passes through `handle`.
    """

    def __init__(
        self,
        access: AccessPolicy,
        views: Views | None,
        external: Registry | None,
        reader: RegistryReader | None = None,
        consoles: Callable[[], Awaitable[Json]] | None = None,
    ) -> None:
        """`consoles` returns the addresses of the brokers' consoles. It is None unless a broker serves this one."""
        self._consoles = consoles
        self._access = access
        self._assets = Assets()
        self._sessions = Sessions(access)
        self._calls = CallDispatcher(access, views, external, reader)
        self._in_progress: Counter[str] = Counter()

    async def handle(self, request: Request) -> Response:
        """Handle a request below /console/."""
        name = request.path.removeprefix(CONSOLE_PATH)
        if self._access.is_local and not guard.is_direct(request):
            return problem(HTTPStatus.FORBIDDEN, _NOT_DIRECT)
        if request.method == "GET":
            return self._assets.get(name)
        if request.method != "POST" or not name.startswith("api/"):
            return text(
                "method not allowed: the console accepts GET, and POST below api/", HTTPStatus.METHOD_NOT_ALLOWED
            )
        if not guard.is_same_origin(request):
            return problem(
                HTTPStatus.FORBIDDEN,
                "cross-origin request refused: calls must send JSON from the console's own page, and a proxy "
                "must preserve the Host header",
            )
        return await self._respond(name.removeprefix("api/"), request)

    async def _respond(self, name: str, request: Request) -> Response:
        try:
            with self._counted(_KINDS.get(name, "calls")):
                body = await run_sliced(json_text(await self._answer(name, request)), Priority.HIGH)
        except ValidationError as error:
            return problem(HTTPStatus.BAD_REQUEST, validation_message(error))
        except ClientFault as fault:
            if fault.code == ErrorCode.SASL_AUTHENTICATION_FAILED:
                self._sessions.end(request.headers.get("authorization", ""))
            return problem(_STATUSES.get(fault.code, HTTPStatus.BAD_REQUEST), str(fault))
        except Refused as error:
            return problem(HTTPStatus.CONFLICT, str(error))
        except Retry as error:
            return problem(HTTPStatus.SERVICE_UNAVAILABLE, str(error))
        return Response(body=body.encode(), content_type="application/json")

    async def _answer(self, name: str, request: Request) -> Json:
        authorization = request.headers.get("authorization", "")
        if name in SESSION_CALLS:
            return await self._session_call(name, request, authorization)
        if (visitor := await self._sessions.verified(authorization)) is None:
            raise ClientFault(ErrorCode.SASL_AUTHENTICATION_FAILED, "sign in first")
        return await self._calls.answer(name, request.body, visitor)

    async def _session_call(self, name: str, request: Request, authorization: str) -> Json:
        if name == "login":
            given = Credentials.model_validate_json(request.body)
            return {"authorization": await self._sessions.log_in(given, request.peer)}
        if name == "logout":
            self._sessions.end(authorization)
            return {}
        visitor = await self._sessions.verified(authorization)
        return {
            "takes_password": bool(self._access.mechanisms),
            "takes_oauth": self._access.oauth_name_claim is not None,
            "takes_token": self._access.admits is not None,
            "visitor": visitor and await self._described(visitor),
        }

    async def _described(self, visitor: Visitor) -> Json:
        target = self._access.target
        return {
            "name": "Token" if visitor.authorization else visitor.user,
            "is_signed_in": bool(visitor.authorization) or not self._access.is_open,
            "bootstrap": ",".join(host_and_port(host, port) for host, port in target.bootstrap),
            "needs_properties": bool(target.tls or (visitor.client and visitor.client.has_login)),
            "has_subjects": self._calls.has_subjects,
            "why_no_kafka": self._calls.why_no_kafka(visitor),
            "why_no_cluster": await self._calls.why_no_cluster(visitor),
            "consoles": self._consoles and await self._consoles(),
        }

    @contextlib.contextmanager
    def _counted(self, kind: str) -> Iterator[None]:
        if self._in_progress[kind] >= _CONCURRENCY_LIMITS[kind]:
            raise Retry(f"the console has too many {kind} in progress; try again")
        self._in_progress[kind] += 1
        try:
            yield
        finally:
            self._in_progress[kind] -= 1
