"""The client's side of a login. Source: RFC 5802 (SCRAM), RFC 4616 (PLAIN), RFC 7628 (OAUTHBEARER)."""

import asyncio
import hmac
import json
import secrets
import time
from base64 import b64decode, b64encode, urlsafe_b64decode
from dataclasses import dataclass, field
from typing import Any, Final

from automq_broker.console.kafka.connection import Connection, checked
from automq_broker.kernel.errors import ClientFault
from automq_broker.security import scram
from automq_broker.security.oauth import OAUTHBEARER
from automq_broker.wire.apis.k17_sasl_handshake import SaslHandshakeRequest
from automq_broker.wire.apis.k36_sasl_authenticate import SaslAuthenticateRequest
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.frames import WireError

_SCRAM: Final = {each.name: each for each in (scram.SCRAM_SHA_512, scram.SCRAM_SHA_256)}
MECHANISMS: Final = (*_SCRAM, "PLAIN")
"""Those with a password, the strongest first."""


@dataclass(frozen=True, slots=True)
class Login:
    """What a user logs in with. The `password` of OAUTHBEARER is the access token."""

    mechanism: str
    user: str
    password: str = field(repr=False)


async def log_in(connection: Connection, login: Login) -> float:
    """The seconds that the login holds. Raises ClientFault if the broker refuses it."""
    checked(await connection.ask(SaslHandshakeRequest(mechanism=login.mechanism)))
    if login.mechanism in _SCRAM:
        answer = await _scram(connection, _SCRAM[login.mechanism], login)
    elif login.mechanism == OAUTHBEARER:
        answer = await _bearer(connection, login.password)
    else:
        answer = await _send(connection, f"\0{login.user}\0{login.password}".encode())
    return float(answer.session_lifetime_ms / 1000 or "inf")


async def _send(connection: Connection, token: bytes) -> Any:
    return checked(await connection.ask(SaslAuthenticateRequest(auth_bytes=token)))


async def _bearer(connection: Connection, token: str) -> Any:
    try:
        answer = await _send(connection, f"n,,\x01auth=Bearer {token}\x01\x01".encode())
    except (EOFError, ConnectionError):
        # The broker hangs up so that clients come back with their next token. A visitor has to sign in again.
        if _has_expired(token):
            raise ClientFault(ErrorCode.SASL_AUTHENTICATION_FAILED, "the access token has expired") from None
        raise
    if answer.auth_bytes:  # a refusal, which the broker turns into an error once the client confirms it
        await _send(connection, b"\x01")
    return answer


def unverified_claims(token: str) -> Any:
    """What an access token says; its signature is not looked at."""
    return json.loads(urlsafe_b64decode(token.split(".")[1] + "=="))


def _has_expired(token: str) -> bool:
    try:
        return bool(unverified_claims(token)["exp"] <= time.time())
    except (LookupError, TypeError, ValueError, RecursionError):
        return False


async def _scram(connection: Connection, mechanism: scram.Mechanism, login: Login) -> Any:
    own_nonce = secrets.token_hex(16).encode()
    first = b"n=%s,r=%s" % (login.user.replace("=", "=3D").replace(",", "=2C").encode(), own_nonce)
    challenge = bytes((await _send(connection, b"n,," + first)).auth_bytes)
    nonce, salt, iterations = _parsed(challenge, own_nonce)
    salted = await asyncio.to_thread(scram.salted, mechanism, login.password, salt, iterations)
    keys = scram.verifier_of(mechanism, salted, salt, iterations)
    final = b"c=biws,r=" + nonce
    transcript = b",".join((first, challenge, final))
    client_key, signature = mechanism.mac(salted, b"Client Key"), mechanism.mac(keys.stored_key, transcript)
    proof = bytes(a ^ b for a, b in zip(client_key, signature, strict=True))
    answer = await _send(connection, final + b",p=" + b64encode(proof))
    if not hmac.compare_digest(bytes(answer.auth_bytes), b"v=" + b64encode(mechanism.mac(keys.server_key, transcript))):
        raise WireError("the broker did not prove that it knows the user")
    return answer


def _parsed(challenge: bytes, own_nonce: bytes) -> tuple[bytes, bytes, int]:
    fields = {part[:2]: part[2:] for part in challenge.split(b",")}
    try:
        nonce, salt, iterations = fields[b"r="], b64decode(fields[b"s="]), int(fields[b"i="])
    except (KeyError, ValueError):
        raise WireError("a malformed SCRAM challenge") from None
    if not nonce.startswith(own_nonce) or not scram.ITERATIONS_MIN <= iterations <= scram.ITERATIONS_MAX:
        raise WireError("a SCRAM challenge with a foreign nonce, or with iterations out of bounds")
    return nonce, salt, iterations
