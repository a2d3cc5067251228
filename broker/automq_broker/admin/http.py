"""The requests and responses that the handlers of the admin HTTP server take and return."""

import json
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from http import HTTPStatus
from itertools import islice
from typing import Any

from pydantic import ValidationError

from automq_broker.contract import admin
from automq_broker.kernel.steps import Steps

CONSOLE_PATH = "/console/"

_JSON_TOKENS_PER_STEP = 200


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """The method, path, query, headers and body of a request to the admin HTTP server.

    Header names are in lower case; `path` is decoded and has no query.
    """

    method: str
    path: str
    query: Mapping[str, str]
    headers: Mapping[str, str]
    body: bytes = b""
    peer: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Response:
    """The status, headers and body of a response from the admin HTTP server."""

    status: int = 200
    body: bytes = b""
    content_type: str = "text/plain; charset=utf-8"
    headers: Mapping[str, str] = field(default_factory=dict)


def text(message: str, status: int = 200) -> Response:
    """Return a one-line plain text response."""
    return Response(status=status, body=message.encode() + b"\n")


def json_response(value: Any) -> Steps[Response]:
    """Return a JSON response, indented because people read it too. The value must not change until the last step."""
    tokens, body = json.JSONEncoder(indent=2, default=str).iterencode(value), bytearray()
    while some := "".join(islice(tokens, _JSON_TOKENS_PER_STEP)):
        body += some.encode()
        yield _JSON_TOKENS_PER_STEP
    return Response(body=bytes(body) + b"\n", content_type="application/json")


def problem(status: HTTPStatus, detail: str, headers: Mapping[str, str] | None = None, *, code: str = "") -> Response:
    """Return an error response in the format of RFC 9457. `contract.admin.refusals` has the codes."""
    body = admin.Problem(title=status.phrase, status=int(status), detail=detail, code=code)
    return Response(
        status=status,
        body=body.model_dump_json(indent=2).encode() + b"\n",
        content_type=admin.PROBLEM_TYPE,
        headers=headers or {},
    )


def describe_validation_error(error: ValidationError) -> str:
    """Describe the first five validation errors in one line.

    The input values are left out, because they may be anything.
    """
    faults: list[Any] = error.errors(include_url=False, include_input=False, include_context=False)[:5]
    return "; ".join(f"{'.'.join(map(str, fault['loc'])) or 'body'}: {fault['msg']}" for fault in faults)


Handler = Callable[[Request], Response | Awaitable[Response]]
Routes = Mapping[tuple[str, str], Handler]
