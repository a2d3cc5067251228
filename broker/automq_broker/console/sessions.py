"""Signs users in to the web console and keeps their sessions until they expire.

A session is identified by a random key that the page sends as a bearer token. It ends with its credential:
`Sessions.verified` checks that before each call.

The console uses no cookies, because browsers send them to every port of a host, and with requests that other pages
trigger.
"""

import asyncio
import logging
import secrets
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from pydantic import Field

from automq_broker.console.kafka.client import Client
from automq_broker.contract.admin import Question
from automq_broker.contract.http_hosts import is_loopback
from automq_broker.kafka_client.properties import ClusterEndpoint
from automq_broker.kafka_client.sasl import Login, unverified_claims
from automq_broker.kernel.errors import ClientFault, Refused
from automq_broker.kernel.rate_limited_log import RateLimitedLog
from automq_broker.security.oauth import OAUTHBEARER
from automq_broker.wire.codes import ErrorCode

audit = logging.getLogger("automq.audit")

SESSIONS_MAX: Final = 100
IDLE_S: Final = 30 * 60
LIFETIME_S: Final = 8 * 3600
_FAILED_DELAY_S: Final = 0.5


@dataclass(frozen=True, slots=True, kw_only=True)
class AccessPolicy:
    """A console's access policy: which clients it serves and how users can sign in."""

    target: ClusterEndpoint
    is_local: bool
    """Whether only browsers on this machine are served."""
    is_open: bool = False
    """Whether the console can be used without signing in."""
    shared: Client | None = None
    """The Kafka client for visitors without Kafka credentials. None if the listener requires authentication."""
    mechanisms: Sequence[str] = ()
    oauth_name_claim: str | None = None
    """The token claim that holds the user name. None if the listener does not offer OAUTHBEARER."""
    takes_remote_passwords: bool = False
    """Whether users may sign in from other machines, and not only from loopback (which includes a port-forward).

    The admin port is often reachable from networks that cannot reach the Kafka listener.
    """
    admits: Callable[[str], bool] | None = None
    """Checks whether an Authorization header carries the admin token. None if no token is configured."""
    is_bound_to_hosts: Callable[[str], bool] = lambda _: False
    """Checks whether a user has host-specific ACLs.

    Brokers would match them against the console's address, not the browser's.
    """
    credentials_of: Callable[[str], object] | None = None
    """Returns a value that changes whenever the listener may accept other passwords for a user."""


class Credentials(Question):
    """A sign-in request: a user name and password, an OAuth access token, or the admin token."""

    user: str = Field(default="", max_length=1024, pattern=r"^[^\x00]*$")
    password: str = Field(default="", max_length=4096, pattern=r"^[^\x00]*$", repr=False)
    access_token: str = Field(default="", max_length=32_768, pattern=r"^[^\x00\x01]*$", repr=False)
    token: str = Field(default="", max_length=4096, repr=False)


@dataclass(frozen=True, slots=True)
class Visitor:
    """A user of the web console, with the Kafka client that acts with that user's credentials.

    `authorization` is set if the user signed in with the admin token. It is checked again on each call, because the
    token may be rotated.
    """

    client: Client | None
    user: str = "ANONYMOUS"
    authorization: str = field(default="", repr=False)


@dataclass(slots=True)
class _Session:
    """The session of a signed-in console user."""

    visitor: Visitor
    ends_at: float
    expiry: asyncio.TimerHandle
    has_password: bool
    accepted_for: object = field(default=None, repr=False)
    """The result of `AccessPolicy.credentials_of` when the broker last accepted the password."""


class Sessions:
    """Signs web console users in, and finds the user of each request by its session key, which is kept in memory.

    Timers remove expired sessions, so no password outlives its session.
    """

    def __init__(self, access: AccessPolicy) -> None:
        self._access = access
        self._sessions: dict[str, _Session] = {}
        self._failures = RateLimitedLog(audit, "console login failed")

    async def verified(self, authorization: str) -> Visitor | None:
        """Like `visitor`, but first end the session if the broker no longer accepts its password or access token.

        Raises Retry if the broker does not respond.
        """
        session = self._sessions.get(authorization)
        if session is not None and (client := session.visitor.client) and client is not self._access.shared:
            # COST: a login takes a TLS handshake, so a password is checked again only after its credential has changed.
            # ORDER: read before the login, so that the next call notices a change during the login.
            credentials_of = self._access.credentials_of
            stored = credentials_of(session.visitor.user) if credentials_of and session.has_password else None
            if stored is None or stored != session.accepted_for:
                try:
                    await client.check_login()
                    session.accepted_for = stored
                except ClientFault:
                    self.end(authorization)
        return self.visitor(authorization)

    def visitor(self, authorization: str) -> Visitor | None:
        """Return the user for an Authorization header, or None if sign-in is required."""
        session = self._sessions.get(authorization)
        if session is not None and (not session.visitor.authorization or self._is_token(session.visitor.authorization)):
            session.expiry.cancel()
            session.expiry = self._expiry(authorization, session.ends_at)
            return session.visitor
        if self._is_token(authorization):
            return Visitor(self._access.shared, authorization=authorization)
        return Visitor(self._access.shared) if self._access.is_open else None

    async def log_in(self, given: Credentials, address: str) -> str:
        """Create a session and return its Authorization header.

        Raises the same ClientFault for a wrong user and a wrong secret.
        """
        if not (given.token or self._access.takes_remote_passwords or is_loopback(address)):
            raise Refused("signing in from another machine requires automq.console.mode=login")
        visitor = self._by_token(given.token) if given.token else await self._by_user(given)
        if visitor is None:
            # Do not log the user name: it may be a password typed into the wrong field.
            self._failures.log(asyncio.get_running_loop().time(), logging.INFO, address=address)
            await asyncio.sleep(_FAILED_DELAY_S)
            what = "token" if given.token or given.access_token else "user or password"
            raise ClientFault(ErrorCode.SASL_AUTHENTICATION_FAILED, f"wrong {what}")
        audit.info("console login", extra={"user": "(token)" if given.token else visitor.user, "address": address})
        self._evict_if_full()
        authorization, ends_at = f"Bearer {secrets.token_urlsafe(32)}", asyncio.get_running_loop().time() + LIFETIME_S
        expiry = self._expiry(authorization, ends_at)
        self._sessions[authorization] = _Session(visitor, ends_at, expiry, has_password=not given.access_token)
        return authorization

    def end(self, authorization: str) -> None:
        """Remove the session, if it exists, and close its idle connections."""
        if session := self._sessions.pop(authorization, None):
            session.expiry.cancel()
            if (client := session.visitor.client) and client is not self._access.shared:
                client.close()

    def _is_token(self, authorization: str) -> bool:
        return bool(authorization) and self._access.admits is not None and self._access.admits(authorization)

    def _by_token(self, token: str) -> Visitor | None:
        authorization = f"Bearer {token}"
        return Visitor(self._access.shared, authorization=authorization) if self._is_token(authorization) else None

    async def _by_user(self, given: Credentials) -> Visitor | None:
        if given.access_token:
            return await self._by_access_token(given.access_token.strip().removeprefix("Bearer "))
        for mechanism in self._access.mechanisms:  # a user may have a credential for only one of them
            if client := await self._accepted(Login(mechanism, given.user, given.password)):
                return Visitor(client, given.user)
        return None

    async def _by_access_token(self, token: str) -> Visitor | None:
        claim = self._access.oauth_name_claim
        if claim is None or not (client := await self._accepted(Login(OAUTHBEARER, "", token))):
            return None
        # SAFETY: the listener has just verified the signature of these claims.
        return Visitor(client, unverified_claims(token)[claim])

    async def _accepted(self, login: Login) -> Client | None:
        """Return a client for these credentials, or None if the broker rejects them."""
        client = Client(self._access.target, login)
        try:
            await client.metadata([])
        except ClientFault:
            return None
        return client

    def _expiry(self, authorization: str, ends_at: float) -> asyncio.TimerHandle:
        loop = asyncio.get_running_loop()
        return loop.call_at(min(loop.time() + IDLE_S, ends_at), self.end, authorization)

    def _evict_if_full(self) -> None:
        """If the store is full, end the oldest session of the user with the most sessions, so one user cannot sign others
        out.
        """
        if len(self._sessions) >= SESSIONS_MAX:
            ((user, _),) = Counter(each.visitor.user for each in self._sessions.values()).most_common(1)
            self.end(next(key for key, each in self._sessions.items() if each.visitor.user == user))
