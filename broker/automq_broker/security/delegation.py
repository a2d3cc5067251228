"""Delegation tokens (KIP-48, KIP-373): short-lived SCRAM credentials that authenticate as their owner.

A token's password is the HMAC of its id under `delegation.token.secret.key`, and is not stored. The metadata holds two
entries per token, keyed by a digest of that HMAC: the immutable fields, and the expiry time. A renewal writes only the
expiry time, so a renewal that races with the token's removal on another broker cannot restore the token.
"""

import base64
import hashlib
import hmac
import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields, replace
from typing import Final

from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import Steps
from automq_broker.security.credentials import Credentials, key_of, salt_of, text_of
from automq_broker.security.scram import ITERATIONS_MIN, MECHANISMS, Account, Mechanism, salted, verifier_of
from automq_broker.wire.codes import ErrorCode

TOKENS_MAX: Final = 10_000
PRINCIPALS_LENGTH_MAX: Final = 2048
"""The maximum total characters of a token's owner and renewers."""

_EXPIRY: Final = "expiry:"
_TIMESTAMP_MAX: Final = 2**63 - 1
_ENTRY_COST: Final = 15


@dataclass(frozen=True, slots=True, kw_only=True)
class Token:
    """A Kafka delegation token's id, owner, renewers, expiry times and SCRAM credentials.

    Principals are written `User:name`, and times are milliseconds since 1970.
    """

    token_id: str
    owner: str
    requester: str
    renewers: list[str]
    issued_ms: int
    max_ms: int
    expiry_ms: int
    credentials: dict[str, str] = field(repr=False)
    """SCRAM verifiers, computed once so that a login costs the broker no key derivation."""

    @property
    def managers(self) -> tuple[str, ...]:
        """The principals that may describe, renew and expire the token without an ACL."""
        return (self.owner, self.requester, *self.renewers)


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenPolicy:
    """The secret key, maximum lifetime and renewal period of delegation tokens (the `delegation.token.*` settings)."""

    secret: bytes = field(repr=False)
    max_lifetime_ms: int
    renewal_ms: int
    kept_ms: int = 3_600_000
    """An expired token is listed and reported as expired for this long. After that it is unknown."""

    def hmac_of(self, token_id: str) -> bytes:
        """Return the token's HMAC, whose base64 encoding is the password."""
        return hmac.digest(self.secret, token_id.encode(), "sha512")


class Tokens:
    """Looks up, issues, renews and expires delegation tokens, based on one version of the cluster metadata.

    The tokens are evaluated at the time `now_ms`.
    """

    def __init__(self, stored: Mapping[str, str], policy: TokenPolicy, now_ms: int) -> None:
        self.policy = policy
        self.now_ms = now_ms
        self._stored = stored

    def all(self) -> Steps[list[Token]]:
        """Return every token that was issued under the current secret key."""
        found = []
        for key in self._stored:
            if (token := self._read(key)) is not None and self._key(token.token_id) == key:
                found.append(token)
            yield _ENTRY_COST
        return found

    def account(self, mechanism: Mechanism, token_id: str) -> Account:
        """Return the account to check a login against.

        An unknown or expired token gets a decoy that no password matches.
        """
        token = self._read(self._key(token_id))
        if token is None or token.expiry_ms <= self.now_ms:
            # SAFETY: a decoy's salt is sent to unauthenticated clients, so it is not derived under the key of the
            # passwords.
            decoys = Credentials({}, hashlib.sha256(b"decoys:" + self.policy.secret).digest())
            return Account(decoys.verifier(mechanism, token_id), "")
        verifier = Credentials(token.credentials, b"").verifier(mechanism, token_id)
        return Account(verifier, token.owner.partition(":")[2], token.expiry_ms / 1000)

    def issue(self, token_id: str, owner: str, requester: str, renewers: list[str], lifetime_ms: int) -> Token:
        """Create a token. Raises ClientFault above a limit. COST: milliseconds, for one key derivation per mechanism."""
        if len(self._stored) - len(self.outdated(self.now_ms)) >= 2 * TOKENS_MAX:
            raise ClientFault(ErrorCode.POLICY_VIOLATION)
        if sum(map(len, (owner, *renewers))) > PRINCIPALS_LENGTH_MAX:
            raise ClientFault(ErrorCode.INVALID_REQUEST)
        max_ms = min(self.now_ms + _capped(lifetime_ms, self.policy.max_lifetime_ms), _TIMESTAMP_MAX)
        return Token(
            token_id=token_id,
            owner=owner,
            requester=requester,
            renewers=renewers,
            issued_ms=self.now_ms,
            max_ms=max_ms,
            expiry_ms=min(max_ms, self.now_ms + self.policy.renewal_ms),
            credentials={key_of(each, token_id): self._credential(each, token_id) for each in MECHANISMS},
        )

    def managed(self, token_hmac: bytes, principal: str) -> Token:
        """Return the token with this HMAC, if the principal may change it. Raises ClientFault."""
        token = self._read(_digest(token_hmac))
        if token is None or not hmac.compare_digest(self.policy.hmac_of(token.token_id), token_hmac):
            raise ClientFault(ErrorCode.DELEGATION_TOKEN_NOT_FOUND)
        if principal not in token.managers:
            raise ClientFault(ErrorCode.DELEGATION_TOKEN_OWNER_MISMATCH)
        return token

    def renewed(self, token: Token, period_ms: int) -> Token:
        """Return the token extended by `period_ms`, at most by the configured renewal period. See `expiring`."""
        return self.expiring(token, _capped(period_ms, self.policy.renewal_ms))

    def expiring(self, token: Token, period_ms: int) -> Token:
        """Return the token set to expire in `period_ms`, within its maximum lifetime.

        Raises ClientFault if it has expired.
        """
        if token.expiry_ms <= self.now_ms:
            raise ClientFault(ErrorCode.DELEGATION_TOKEN_EXPIRED)
        return replace(token, expiry_ms=min(token.max_ms, self.now_ms + period_ms))

    def entries(self, token: Token) -> dict[str, str]:
        """Return both metadata entries of a token."""
        fixed = {name: value for name, value in asdict(token).items() if name != "expiry_ms"}
        return {self._key(token.token_id): json.dumps(fixed), **self.expiry_entry(token)}

    def expiry_entry(self, token: Token) -> dict[str, str]:
        """Return the metadata entry with the token's expiry time."""
        return {_EXPIRY + self._key(token.token_id): str(token.expiry_ms)}

    def outdated(self, deletion_ms: int) -> tuple[str, ...]:
        """Return the metadata keys of the tokens that have been expired for longer than `kept_ms` at that time."""
        limit_ms = deletion_ms - self.policy.kept_ms
        ended = [key for key, text in self._stored.items() if key.startswith(_EXPIRY) and int(text) < limit_ms]
        return (*ended, *(key.removeprefix(_EXPIRY) for key in ended))

    def _credential(self, mechanism: Mechanism, token_id: str) -> str:
        password = base64.b64encode(self.policy.hmac_of(token_id)).decode()
        salt = salt_of(mechanism.hash(token_id.encode()))
        return text_of(verifier_of(mechanism, salted(mechanism, password, salt, ITERATIONS_MIN), salt, ITERATIONS_MIN))

    def _key(self, token_id: str) -> str:
        return _digest(self.policy.hmac_of(token_id))

    def _read(self, key: str) -> Token | None:
        """Parse a stored token, or return None if it is missing or outdated. Fields of later releases are ignored."""
        if key not in self._stored or _EXPIRY + key not in self._stored:
            return None
        expiry_ms = int(self._stored[_EXPIRY + key])
        if expiry_ms < self.now_ms - self.policy.kept_ms:
            return None
        found = json.loads(self._stored[key]) | {"expiry_ms": expiry_ms}
        return Token(**{each.name: found[each.name] for each in fields(Token)})


def _digest(token_hmac: bytes) -> str:
    return hashlib.sha256(token_hmac).hexdigest()


def _capped(requested_ms: int, most_ms: int) -> int:
    """Cap a requested period at `most_ms`. A period of zero or less requests the default, which is `most_ms`."""
    return min(requested_ms, most_ms) if requested_ms > 0 else most_ms
