"""Caches the OAuth issuer's signing keys and validates tokens with them.

SAFETY: a client's token never decides where keys are read from. Only asymmetric algorithms are accepted, so that a client
cannot sign with a public key. If the issuer does not respond, the old keys stay in use.
"""

import asyncio
import http.client
import logging
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from joserfc import errors, jws, jwt
from joserfc.jwk import KeySet

from automq_broker.adapters.credentials.key_sources import KeySource
from automq_broker.concurrency.backoff import Backoff
from automq_broker.kernel.rate_limited_log import RateLimitedLog
from automq_broker.ports import LocalClock
from automq_broker.security.oauth import ExpectedClaims, Identity, UnknownSigningKey, identity_of

log = logging.getLogger("automq.front")

_ALGORITHMS: Final = tuple(f"{family}{size}" for family in ("RS", "PS", "ES") for size in (256, 384, 512))
_HEADER_BYTES_MAX: Final = 16 << 10
"""Some issuers put their certificate chain into each token; joserfc allows 512 bytes."""
REFETCH_WAIT_S: Final = 2.0
"""How long a login waits for keys."""
_REFETCH_INTERVAL_S: Final = 10.0
"""Minimum seconds between fetches caused by unknown key ids, because any client can send a token with an unknown key."""
_RETRY_S: Final = (2.0, 60.0)


class IssuerKeys:
    """A cache of the OAuth issuer's signing keys that validates tokens.

    `identity` may be called from any thread, one at a time. All other methods run on the event loop.
    """

    own_token_check = None
    """The broker has no token from an OAuth issuer."""

    def __init__(self, source: KeySource, expected: ExpectedClaims, refresh_s: float, clock: LocalClock) -> None:
        self.source = source
        self.failure: str | None = None
        """Why the last fetch failed; None if it succeeded."""
        self._expected = expected
        self._refresh_s = refresh_s
        self._clock = clock
        self._registry = jws.JWSRegistry(algorithms=_ALGORITHMS, strict_check_header=False)
        self._registry.max_header_length = _HEADER_BYTES_MAX
        self._refusals = RateLimitedLog(log, "token refused")
        self._keys: KeySet | None = None
        self._fetched_at = float("-inf")
        self._reading: asyncio.Task[bool] | None = None

    def identity(self, token: str) -> Identity:
        """Validate a token and return its identity. Raises ValueError if it is invalid, or KeyNotKnown. COST: 0.1 ms."""
        if self._keys is None:
            raise UnknownSigningKey
        try:
            claims = jwt.decode(token, self._keys, algorithms=_ALGORITHMS, registry=self._registry).claims
            return identity_of(claims, self._expected, self._clock.now_ms() / 1000)
        except errors.InvalidKeyIdError:
            raise UnknownSigningKey from None
        except (errors.JoseError, TypeError, RecursionError) as error:  # joserfc uses a header before it checks it
            self._log_refusal(getattr(error, "error", "malformed header"))
            raise ValueError("invalid token") from None
        except ValueError as error:
            self._log_refusal(str(error))
            raise

    def verifies(self, token: str) -> bool:
        """Whether one of the cached keys has signed the token. Its claims are not checked."""
        if self._keys is None:
            return False
        try:
            jwt.decode(token, self._keys, algorithms=_ALGORITHMS, registry=self._registry)
        except (errors.JoseError, ValueError):
            return False
        return True

    def _log_refusal(self, reason: str) -> None:
        self._refusals.log(self._clock.monotonic(), logging.INFO, reason=reason)

    async def refresh_keys(self) -> bool:
        """Fetch the keys again and wait briefly.

        Return False if the issuer has not responded, or the last fetch was too recent.
        """
        if self._reading is None and self._clock.monotonic() - self._fetched_at < _REFETCH_INTERVAL_S:
            return False
        reading = self.fetch()
        await asyncio.wait([reading], timeout=REFETCH_WAIT_S)
        return reading.done() and reading.result()

    async def run(self) -> None:
        """Refresh the keys periodically, until cancelled."""
        backoff = Backoff(*_RETRY_S)
        while True:
            is_read = await asyncio.shield(self.fetch())
            if is_read:
                backoff.reset()
            await asyncio.sleep(self._refresh_s if is_read else backoff.next_s())

    def fetch(self) -> "asyncio.Task[bool]":
        """Return the running fetch, or start one. All callers share it, and its result says whether it succeeded."""
        if self._reading is None:
            self._fetched_at = self._clock.monotonic()
            self._reading = asyncio.get_running_loop().create_task(self._take(), name="keys of the tokens' issuer")
        return self._reading

    async def _take(self) -> bool:
        # Not the loop's executor, because a stopping broker would wait for a source that does not respond.
        thread = ThreadPoolExecutor(1, "signing keys")
        try:
            self._keys = await asyncio.get_running_loop().run_in_executor(thread, self.source.fetch)
        except (OSError, ValueError, http.client.HTTPException, errors.JoseError) as error:
            self.failure = str(error) or repr(error)
            log.warning("cannot fetch the OAuth issuer's keys", extra={"url": self.source.url, "reason": self.failure})
            return False
        finally:
            thread.shutdown(wait=False)
            self._reading = None
        self.failure = None
        return True
