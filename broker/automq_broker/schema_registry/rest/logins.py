"""Authenticates HTTP requests against the users and the OAuth issuer of a SASL listener.

HTTP repeats the credentials in every request, and checking them takes milliseconds. So a success is cached: a password
until the user's credential changes, and a token for a minute at most. Checks run on the broker's login thread, and only
one is queued there at a time, so a flood delays neither Kafka logins nor clients whose login is cached.
"""

import asyncio
import base64
import hmac
import logging
import math
import secrets
from collections.abc import Awaitable, Callable
from functools import partial
from http import HTTPStatus
from typing import Final, NamedTuple

from automq_broker.handlers.listener_auth import SaslLogins
from automq_broker.kernel.lru import LruCache
from automq_broker.ports import LocalClock
from automq_broker.schema_registry.rest.messages import HttpError
from automq_broker.security.oauth import OAUTHBEARER, UnknownSigningKey

_CACHED_MAX: Final = 10_000
_WAITING_MAX: Final = 256
_TOKEN_CACHE_S: Final = 60.0
"""How long a token stays accepted after its issuer has withdrawn the signing key."""


class _Login(NamedTuple):
    """A successful check. It holds while `SaslLogins.credentials_of` returns the same, until `expires_at` (Unix time)."""

    user: str
    credentials: object
    expires_at: float


_Check = Callable[[], Awaitable[_Login | None]]


class HttpLogins:
    """Turns the Authorization header of a request into a principal."""

    def __init__(self, logins: SaslLogins, listener: str, clock: LocalClock) -> None:
        self._logins = logins
        self._listener = listener
        self._clock = clock
        self._secret = secrets.token_bytes(32)
        self._cache: LruCache[bytes, _Login] = LruCache(_CACHED_MAX)
        self._checking = asyncio.Lock()
        self._waiting = 0

    async def principal(self, authorization: str, host: str) -> str:
        """Return the principal of the header's Basic or Bearer credentials. Raises HttpError."""
        if not authorization:
            raise HttpError(HTTPStatus.UNAUTHORIZED, "Unauthorized: the schema registry needs a login")
        key = hmac.digest(self._secret, authorization.encode(errors="surrogateescape"), "sha256")
        login = self._cached(key) or await self._check(key, authorization)
        if login is None:
            # The log names no user, because people sometimes type the password in place of the user name.
            self._logins.failures.log(self._clock.monotonic(), logging.INFO, peer=host, listener="schema registry")
            await asyncio.sleep(self._logins.failed_delay_s)
            raise HttpError(HTTPStatus.UNAUTHORIZED, "Unauthorized: invalid user name, password or token")
        return f"User:{login.user}"

    def _cached(self, key: bytes) -> _Login | None:
        login = self._cache.get(key)
        if login is None or login.expires_at <= self._clock.now_ms() / 1000:
            return None
        return login if login.credentials == self._logins.credentials_of(self._listener, login.user) else None

    async def _check(self, key: bytes, authorization: str) -> _Login | None:
        if self._waiting >= _WAITING_MAX:
            await asyncio.sleep(self._logins.failed_delay_s)
            raise HttpError(HTTPStatus.TOO_MANY_REQUESTS, "Too many logins are in progress")
        scheme, _, value = authorization.partition(" ")
        check = {"basic": self._check_password, "bearer": self._check_token}.get(scheme.lower())
        if check is None:
            return None
        self._waiting += 1
        try:
            return await self._with_keys(partial(self._in_turn, key, partial(check, value.strip())))
        finally:
            self._waiting -= 1

    async def _with_keys(self, check: _Check) -> _Login | None:
        """Run a check, and run it again with the issuer's newest keys if a token names an unknown one."""
        try:
            return await check()
        except UnknownSigningKey:
            is_certain = await self._logins.issuers[self._listener].refresh_keys()
        try:
            return await check()
        except UnknownSigningKey:
            if is_certain:
                return None
            raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, "The keys of the token's issuer are unavailable") from None

    async def _in_turn(self, key: bytes, check: _Check) -> _Login | None:
        async with self._checking:
            # The instances of an application start together, with one password.
            if login := self._cached(key) or await check():
                self._cache[key] = login
            return login

    async def _check_password(self, encoded: str) -> _Login | None:
        try:
            user, _, password = base64.b64decode(encoded, validate=True).decode().partition(":")
        except ValueError:
            return None
        # SAFETY: this is read before the check, so that a change during the check invalidates the result.
        credentials = self._logins.credentials_of(self._listener, user)
        is_valid = user and password and await self._logins.check_password(self._listener, user, password)
        return _Login(user, credentials, math.inf) if is_valid else None

    async def _check_token(self, token: str) -> _Login | None:
        issuer = self._logins.issuers.get(self._listener)
        if issuer is None or OAUTHBEARER not in self._logins.mechanisms(self._listener) or not token.isascii():
            return None
        try:
            user, expires_at = await self._logins.run_in_worker(partial(issuer.identity, token))
        except ValueError:
            return None
        expires_at = min(expires_at, self._clock.now_ms() / 1000 + _TOKEN_CACHE_S)
        return _Login(user, self._logins.credentials_of(self._listener, user), expires_at)
