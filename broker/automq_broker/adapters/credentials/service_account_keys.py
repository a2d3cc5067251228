"""Finds the keys that sign ServiceAccount tokens, by testing which keys verify the broker's own token.

Most API servers list them. That of EKS lists other keys, and only its public issuer has the right ones. TokenReview would
work on both, but it needs a ClusterRoleBinding for each cluster and a call to the API server for each login.

SAFETY: the issuer's URL comes from the broker's own token, and receives no token. The issuer is neither called nor trusted
while the API server's keys suffice, because a self-managed cluster's issuer may be a name that its owner does not control.
"""

import asyncio
import json
import logging
import re
from contextlib import suppress
from dataclasses import replace
from typing import Final

from joserfc import errors, jws

from automq_broker.adapters.credentials.jwks import REFETCH_WAIT_S, IssuerKeys
from automq_broker.adapters.credentials.key_sources import DiscoveredKeys, KeysAtUrl, read_token
from automq_broker.concurrency.backoff import Backoff
from automq_broker.ports import LocalClock
from automq_broker.security.oauth import ExpectedClaims, Identity, OwnTokenCheck

log = logging.getLogger("automq.front")

_HEAD_START_S: Final = 1.0
"""How long the API server may be silent before the issuer is asked too."""
_SEARCH_S: Final = 5.0
"""How long a silent source may delay the result of a check. Its fetch continues, and the next check uses it."""
_RETRY_S: Final = (2.0, 30.0)
_CHECK_S: Final = 30.0
"""Seconds between checks of the broker's token, which the kubelet replaces. A check that passes sends no request."""
_IN_CLUSTER: Final = re.compile(r"https://kubernetes(\.default(\.svc(\.[^/:]+)?)?)?(:\d+)?(/.*)?")


class ServiceAccountKeys:
    """Validates ServiceAccount tokens with the keys of the API server, or else with those of the cluster's issuer.

    `identity` may be called from any thread, one at a time. All other methods run on the event loop.
    """

    def __init__(self, url: str, directory: str, expected: ExpectedClaims, refresh_s: float, clock: LocalClock) -> None:
        """`url` has the API server's keys. `directory` has its CA and the broker's token."""
        self._token_file = f"{directory}/token"
        self._expected = expected
        self._refresh_s = refresh_s
        self._clock = clock
        self._api_server = IssuerKeys(
            KeysAtUrl(url, f"{directory}/ca.crt", self._token_file), expected, refresh_s, clock
        )
        self._issuer: IssuerKeys | None = None
        self._in_use = self._api_server
        """The last keys that verified the broker's token."""
        self._search: asyncio.Task[None] | None = None
        self.own_token_check = OwnTokenCheck()

    def identity(self, token: str) -> Identity:
        """Validate a token and return its identity. Raises ValueError if it is invalid, or UnknownSigningKey."""
        return self._in_use.identity(token)

    async def refresh_keys(self) -> bool:
        """Fetch the keys again and wait briefly. Return whether they are now known to be current and the right ones."""
        if self._search is not None and not self.own_token_check.is_verified:
            await asyncio.wait([self._search], timeout=REFETCH_WAIT_S)
            return self.own_token_check.is_verified
        return await self._in_use.refresh_keys() and self._is_verified()

    async def run(self) -> None:
        """Fetch the keys periodically, and whenever they do not verify the broker's token, until cancelled."""
        backoff, due_at = Backoff(*_RETRY_S), self._clock.monotonic()
        while True:
            if (now := self._clock.monotonic()) >= due_at or not self._is_verified():
                self._search = asyncio.create_task(self._search_keys(), name="keys of ServiceAccount tokens")
                try:
                    await self._search
                finally:
                    self._search = None
                if self._in_use.failure is None:
                    due_at = now + self._refresh_s
            if self.own_token_check.is_verified:
                backoff.reset()
            await asyncio.sleep(
                min(_CHECK_S, self._refresh_s) if self.own_token_check.is_verified else backoff.next_s()
            )

    async def _search_keys(self) -> None:
        """Fetch keys until some verify the broker's token. If none do, record why."""
        try:
            token = read_token(self._token_file)
        except (OSError, ValueError) as error:
            self._report(OwnTokenCheck(problem=str(error)))
            return
        asked = {self._api_server.fetch(): self._api_server}
        ended, _ = await asyncio.wait(asked, timeout=_HEAD_START_S)
        if not self._api_server.verifies(token) and (issuer := self._issuer_of(token)) is not None:
            asked[issuer.fetch()] = issuer
        with suppress(TimeoutError):
            async with asyncio.timeout(_SEARCH_S):
                while (pending := asked.keys() - ended) and not any(asked[each].verifies(token) for each in ended):
                    ended |= (await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED))[0]
        if not self._choose_keys(token):
            reasons = "; ".join(
                f"{keys.source.url}: {keys.failure or ('it lacks the key' if fetch.done() else 'no response')}"
                for fetch, keys in asked.items()
            )
            self._report(OwnTokenCheck(problem=f"the broker cannot verify its own token ({reasons})"))

    def _issuer_of(self, token: str) -> IssuerKeys | None:
        """Return the keys of the token's issuer, or None if the issuer is the API server or not an https URL."""
        try:
            url = json.loads(jws.extract_compact(token.encode()).payload)["iss"]
        except (errors.JoseError, ValueError, KeyError, TypeError):
            return None
        if not isinstance(url, str) or not url.startswith("https://") or _IN_CLUSTER.fullmatch(url):
            return None
        if self._issuer is None or self._issuer.source.url != url:
            # A public provider may use one key set for several issuers.
            expected = replace(self._expected, issuer=url)
            self._issuer = IssuerKeys(DiscoveredKeys(url), expected, self._refresh_s, self._clock)
        return self._issuer

    def _is_verified(self) -> bool:
        """Read the broker's token again, and return whether cached keys verify it."""
        try:
            return self._choose_keys(read_token(self._token_file))
        except (OSError, ValueError):
            return False

    def _choose_keys(self, token: str) -> bool:
        """Use the cached keys that verify the broker's token, and return whether there are any."""
        for keys in (self._api_server, self._issuer):
            if keys is not None and keys.verifies(token):
                self._in_use = keys
                self._report(OwnTokenCheck(is_verified=True))
                return True
        return False

    def _report(self, check: OwnTokenCheck) -> None:
        if check == self.own_token_check:
            return
        self.own_token_check = check
        if check.is_verified:
            log.info("ServiceAccount tokens can be verified", extra={"keys": self._in_use.source.url})
        else:
            log.error("ServiceAccount logins fail", extra={"reason": check.problem})
