"""Who is visiting. A session is a random key that the page sends as a bearer token; there are no cookies.

Cookies would go to every port of the same host, and with requests that other pages cause.
"""

import asyncio
import logging
import secrets
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from pydantic import Field

from automq_broker.console.guard import is_loopback
from automq_broker.console.kafka.client import Client, Target
from automq_broker.console.kafka.sasl import Login, unverified_claims
from automq_broker.contract.admin import Question
from automq_broker.kernel.errors import ClientFault, Refused
from automq_broker.kernel.limited_log import LimitedLog
from automq_broker.security.oauth import OAUTHBEARER
from automq_broker.wire.codes import ErrorCode

audit = logging.getLogger("automq.audit")

SESSIONS_MAX: Final = 100
IDLE_S: Final = 30 * 60
LIFETIME_S: Final = 8 * 3600
_FAILED_DELAY_S: Final = 0.5


@dataclass(frozen=True, slots=True, kw_only=True)
class Access:
    """The ways into one console."""

    target: Target
    is_local: bool
    """Only browsers on this machine are served."""
    is_open: bool = False
    """Visitors need no login."""
    shared: Client | None = None
    """The Kafka client of visitors who are no user; None where the listener wants to know who they are."""
    mechanisms: Sequence[str] = ()
    oauth_name_claim: str | None = None
    """The claim that names the user; None where the listener has no OAUTHBEARER."""
    takes_remote_passwords: bool = False
    """Else only from loopback, as of a port-forward: an admin port is often open to networks that the listener is closed to."""
    admits: Callable[[str], bool] | None = None
    """Whether an Authorization header carries the token; None where there is no token."""
    is_bound_to_hosts: Callable[[str], bool] = lambda _: False
    """Whether ACLs for this user name hosts. Brokers would judge them by the console's address, not by the browser's."""


class Credentials(Question):
    """A user with a password, an OAuth access token, or the admin token."""

    user: str = Field(default="", max_length=1024, pattern=r"^[^\x00]*$")
    password: str = Field(default="", max_length=4096, pattern=r"^[^\x00]*$", repr=False)
    access_token: str = Field(default="", max_length=32_768, pattern=r"^[^\x00\x01]*$", repr=False)
    token: str = Field(default="", max_length=4096, repr=False)


@dataclass(frozen=True, slots=True)
class Visitor:
    """`authorization` is set for a holder of the token, and is checked anew at each call: the token may be replaced."""

    client: Client | None
    user: str = "ANONYMOUS"
    authorization: str = field(default="", repr=False)


@dataclass(slots=True)
class _Session:
    visitor: Visitor
    ends_at: float
    expiry: asyncio.TimerHandle


class Sessions:
    """In this process's memory alone; timers end them, so that no password outlives its session."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._sessions: dict[str, _Session] = {}
        self._failures = LimitedLog(audit, "console login failed")

    def visitor(self, authorization: str) -> Visitor | None:
        """Who sends this Authorization header; None if a login is needed."""
        session = self._sessions.get(authorization)
        if session is not None and (not session.visitor.authorization or self._is_token(session.visitor.authorization)):
            session.expiry.cancel()
            session.expiry = self._expiry(authorization, session.ends_at)
            return session.visitor
        if self._is_token(authorization):
            return Visitor(self._access.shared, authorization=authorization)
        return Visitor(self._access.shared) if self._access.is_open else None

    async def log_in(self, given: Credentials, address: str) -> str:
        """The Authorization header of a new session. Raises ClientFault, the same for every wrong user or secret."""
        if not (given.token or self._access.takes_remote_passwords or is_loopback(address)):
            raise Refused("users sign in from other machines only with automq.console.mode=login")
        visitor = self._by_token(given.token) if given.token else await self._by_user(given)
        if visitor is None:
            # No user is named: it may be a password that was typed into the wrong field.
            self._failures.log(asyncio.get_running_loop().time(), logging.INFO, address=address)
            await asyncio.sleep(_FAILED_DELAY_S)
            what = "token" if given.token or given.access_token else "user or password"
            raise ClientFault(ErrorCode.SASL_AUTHENTICATION_FAILED, f"wrong {what}")
        audit.info("console login", extra={"user": "(token)" if given.token else visitor.user, "address": address})
        self._make_room()
        authorization, ends_at = f"Bearer {secrets.token_urlsafe(32)}", asyncio.get_running_loop().time() + LIFETIME_S
        self._sessions[authorization] = _Session(visitor, ends_at, self._expiry(authorization, ends_at))
        return authorization

    def end(self, authorization: str) -> None:
        """Forget the session, if there is one, and close its idle connections."""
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
        """The broker's listener judges."""
        client = Client(self._access.target, login)
        try:
            await client.metadata([])
        except ClientFault:
            return None
        return client

    def _expiry(self, authorization: str, ends_at: float) -> asyncio.TimerHandle:
        loop = asyncio.get_running_loop()
        return loop.call_at(min(loop.time() + IDLE_S, ends_at), self.end, authorization)

    def _make_room(self) -> None:
        """The user with most sessions loses the oldest: one user cannot log the others out."""
        if len(self._sessions) >= SESSIONS_MAX:
            ((user, _),) = Counter(each.visitor.user for each in self._sessions.values()).most_common(1)
            self.end(next(key for key, each in self._sessions.items() if each.visitor.user == user))
