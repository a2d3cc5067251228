"""SaslHandshake (key 17), versions 0-1, and SaslAuthenticate (key 36), versions 0-2: SASL authentication.

The mechanisms are PLAIN, OAUTHBEARER, SCRAM-SHA-256 and SCRAM-SHA-512. SCRAM with `tokenauth=true` accepts a delegation
token. GSSAPI is not supported.

Checks:

- A mechanism that the listener does not offer gets UNSUPPORTED_SASL_MECHANISM with the list of mechanisms, and the
  connection is closed.
- A request out of order gets ILLEGAL_SASL_STATE, as does ApiVersions between the handshake and the end of the login. A
  token before its handshake closes the connection.
- The response to a failed login is delayed, and then the connection is closed. An unknown user and a wrong password get
  the same message after the same time.

After a version 0 handshake, tokens are frames without headers, and a failure only closes the connection. With
`connections.max.reauth.ms`, and before its token expires, a client re-authenticates on its connection: as the same
user, and at most once a second (KIP-368).
"""

import asyncio
import logging
from collections.abc import Coroutine
from typing import Any, cast

from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.listener_auth import Login
from automq_broker.kernel.errors import ClientFault, CloseConnection
from automq_broker.security.scram import ScramLogin
from automq_broker.wire.apis.k17_sasl_handshake import SaslHandshakeRequest, SaslHandshakeResponse
from automq_broker.wire.apis.k36_sasl_authenticate import SaslAuthenticateRequest, SaslAuthenticateResponse
from automq_broker.wire.codes import ErrorCode

_RENEWAL_S = 1.0
"""The minimum seconds between re-authentications, for a session that expires.

A shorter session may be renewed in its second half.
"""
_LEAST_S = 0.001
"""The minimum session lifetime in seconds, because 0 would mean unlimited."""


def handshake(request: SaslHandshakeRequest, context: RequestContext) -> SaslHandshakeResponse:
    """Start a login with the mechanism that the client chose."""
    peer, logins = context.peer, context.services.logins
    if peer.principal is not None and context.services.clock.monotonic() < peer.renews_from:
        return SaslHandshakeResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE)
    if peer.login is not None:
        peer.close_reason = "a second SASL handshake"
        return SaslHandshakeResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE)
    offered = logins.mechanisms(context.listener)
    if request.mechanism not in offered:
        peer.close_reason = "SASL mechanism is not enabled"
        return SaslHandshakeResponse(error_code=ErrorCode.UNSUPPORTED_SASL_MECHANISM, mechanisms=list(offered))
    peer.login = logins.begin(context.listener, request.mechanism)
    peer.sends_bare_tokens = context.api_version == 0
    return SaslHandshakeResponse(mechanisms=list(offered))


def authenticate(request: SaslAuthenticateRequest, context: RequestContext) -> Any:
    """Process the next message of the login."""
    peer = context.peer
    if peer.principal is not None and peer.login is None:
        return SaslAuthenticateResponse(
            error_code=ErrorCode.ILLEGAL_SASL_STATE,
            error_message="SaslAuthenticate request received after successful authentication",
        )
    if peer.login is None:
        raise CloseConnection("a SASL token before its handshake")
    token, login = bytes(request.auth_bytes), cast("Login", peer.login)
    if login.is_costly:
        return _answer_later(token, login, context)
    # COST: a task would take more event loop time than the step itself.
    try:
        return _accepted(login.answer(token), login, context)
    except ClientFault as refused:
        return _refuse(refused, context)


async def _answer_later(token: bytes, login: Login, context: RequestContext) -> SaslAuthenticateResponse | None:
    try:
        return _accepted(await context.services.logins.answer(context.listener, login, token), login, context)
    except ClientFault as refused:
        return await _refuse(refused, context)


def _refuse(refused: ClientFault, context: RequestContext) -> Coroutine[Any, Any, SaslAuthenticateResponse | None]:
    """Count the failure at once, even if the client disconnects early, and return a coroutine for the delayed response."""
    context.peer.has_failed_login = True
    now = context.services.clock.monotonic()
    # The log names no user, because people sometimes type the password in place of the user name.
    context.services.logins.failures.log(now, logging.INFO, peer=context.client_host, listener=context.listener)
    return _late(SaslAuthenticateResponse(error_code=refused.code, error_message=refused.message), context)


async def _late(refusal: SaslAuthenticateResponse, context: RequestContext) -> SaslAuthenticateResponse | None:
    await asyncio.sleep(context.services.logins.failed_delay_s)
    context.peer.close_reason = "login failed"
    return None if context.peer.sends_bare_tokens else refusal


def _accepted(answer: bytes, login: Login, context: RequestContext) -> SaslAuthenticateResponse:
    """Build the response to a successful step. Raises ClientFault if the client re-authenticated as another user."""
    peer = context.peer
    if login.user is None:
        return SaslAuthenticateResponse(auth_bytes=answer)
    if peer.principal not in (None, f"User:{login.user}"):
        raise ClientFault(ErrorCode.SASL_AUTHENTICATION_FAILED, "Cannot change principals during re-authentication")
    if peer.principal is not None and isinstance(login, ScramLogin) and login.is_outdated():
        # Only the first login has a deadline. Disconnect instead of returning an error, which clients treat as fatal:
        # the password may be unchanged.
        raise CloseConnection("credential changed during the login")
    peer.principal, peer.login, peer.sends_bare_tokens = f"User:{login.user}", None, False
    peer.is_delegated = isinstance(login, ScramLogin) and login.is_delegated
    session_s = _session_s(login, context)
    if session_s:
        now = context.services.clock.monotonic()
        peer.expires_at, peer.renews_from = now + session_s, now + min(_RENEWAL_S, session_s / 2)
    else:
        peer.expires_at = float("inf")
    lifetime_ms = round(session_s * 1000) if context.api_version else 0
    return SaslAuthenticateResponse(auth_bytes=answer, session_lifetime_ms=lifetime_ms)


def _session_s(login: Login, context: RequestContext) -> float:
    """Return the session lifetime in seconds; 0 is unlimited."""
    session_s = context.services.logins.session_s(context.listener)
    if login.expires_at is None:
        return session_s
    left_s = max(login.expires_at - context.services.clock.local.now_ms() / 1000, _LEAST_S)
    return min(session_s or left_s, left_s)
