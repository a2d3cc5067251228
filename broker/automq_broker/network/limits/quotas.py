"""Enforces client quotas on this broker.

A client that exceeds a quota gets a throttle time in its response, and its connection is not read for that long
(KIP-219). `Connection` charges every response, including those that are not sent (acks=0). If the cluster has no
quotas, nothing is counted.
"""

import logging
import math
from collections.abc import Callable, Mapping
from operator import attrgetter
from typing import Any, Final, Protocol, TypeVar

from automq_broker.kernel.lru import LruCache
from automq_broker.kernel.rate_limited_log import RateLimitedLog
from automq_broker.kernel.recent_time import RecentTime
from automq_broker.network.config import FETCH, PRODUCE, SHARE_FETCH
from automq_broker.network.limits.request_timer import timed
from automq_broker.ports import Clock
from automq_broker.security.quotas import (
    CREATE_PARTITIONS,
    CREATE_TOPICS,
    DELETE_TOPICS,
    NAME_MAX,
    STRICT_SINCE,
    EffectiveQuota,
    Quota,
    QuotaTable,
)
from automq_broker.security.token_buckets import TokenBuckets
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.frames import RequestHeader

log = logging.getLogger("automq.front")

_MUTATION_ROWS: Final = {CREATE_TOPICS: "topics", DELETE_TOPICS: "responses", CREATE_PARTITIONS: "results"}
"""The response field with the topics' results, for each API that the mutation quota covers."""
_QUOTA_OF: Final = {
    PRODUCE: Quota.PRODUCE,
    FETCH: Quota.FETCH,
    SHARE_FETCH: Quota.FETCH,
    **dict.fromkeys(_MUTATION_ROWS, Quota.MUTATION),
}
"""The quota that each API is charged to, besides the request time quota."""

_BURST_S: Final = dict.fromkeys(Quota, 10.0) | {Quota.MUTATION: 11.0}
"""The burst size of each quota, in seconds of its rate. It equals the total of Kafka's quota windows."""
_MEMORY_S: Final = dict.fromkeys(Quota, math.inf) | {Quota.PRODUCE: 10.0, Quota.REQUEST: 10.0, Quota.FETCH: 60.0}
"""The debt, in seconds of the quota's rate, above which a debt decays exponentially.

Clients that reconnect, or many clients that share a quota, exceed the byte and request quotas for as long as their load
lasts. Kafka forgets that excess with its windows; a permanent debt would throttle those clients for hours afterwards. A
consumer's debt is exact up to the wait after which consumers reconnect.
"""
_LONGEST_S: Final = dict.fromkeys(Quota, 3600.0) | {Quota.REQUEST: 1.0, Quota.CONNECTION: 1.0}
"""The longest single throttle time, in seconds.

Kafka has no such cap for byte rates: clients that got a throttle time of days before a quota was corrected would stay
away until they are restarted.
"""

_ROOM_LEAST_S: Final = 0.5
"""The smallest allowance for one response, in seconds of the quota's rate.

COST: less would cause many small responses, each with its own bucket requests.
"""

_PERCENT: Final = 100.0
_SHARES_MAX: Final = 10_000
NO_LIMIT: Final = 1 << 31

_THROTTLED_MAX: Final = 2000
_LOG_EVERY_S: Final = 60.0
_THROTTLED_SHARE: Final = 0.2
"""A client that waits for a smaller share of its time is not said to lag because of a quota."""


class _Throttled:
    """The recent throttle times of one client under one quota, and when the log may name it again."""

    __slots__ = ("log_at", "waits")

    def __init__(self) -> None:
        self.waits = RecentTime()
        self.log_at = -math.inf


class QuotaClient(Protocol):
    """The interface that gives a connection's principal and client id, which select its client quotas."""

    principal: str | None
    client_id: str | None


C = TypeVar("C", bound=QuotaClient)


def _is_throttled_mutation(header: RequestHeader, response: Any) -> bool:
    """Whether a client over its mutation quota must wait after this response.

    A client that can be refused waits only after a refusal, as in Kafka.
    """
    if header.api_version < STRICT_SINCE[header.api_key]:
        return True
    rows = getattr(response, _MUTATION_ROWS[header.api_key])
    return ErrorCode.THROTTLING_QUOTA_EXCEEDED in map(attrgetter("error_code"), rows)


class ClientQuotas:
    """Tracks each client's quota usage on this broker and computes throttle times. Use it only on the event loop."""

    def __init__(self, clock: Clock) -> None:
        self.is_on = False
        """Whether any quota is configured. If not, callers skip all other calls."""

        self.changes = 0
        """The version of the quotas. A connection that was throttled under an older version may resume."""

        self.waits: dict[str, tuple[int, float]] = dict.fromkeys(Quota, (0, 0.0))
        """For each quota, the number of throttles and their total seconds."""

        self._now = clock.monotonic
        self.table = QuotaTable({})
        self._shares: dict[tuple[Quota, str, str], EffectiveQuota | None] = {}
        self._buckets = {quota: TokenBuckets(burst_s, _MEMORY_S[quota]) for quota, burst_s in _BURST_S.items()}
        self._throttled: LruCache[tuple[Quota, str, str], _Throttled] = LruCache(_THROTTLED_MAX)
        """By quota, principal and client id. Under the connection quota, the host takes the principal's place."""
        self._log = RateLimitedLog(log, "client throttled")

    def hold(self, stored: Mapping[str, str]) -> None:
        """Apply the stored quotas from now on. The recorded usage is kept."""
        if self.table.update(stored):
            self.is_on = bool(stored)
            self._shares.clear()
            self._throttled.clear()
            self.changes += 1

    def serve(self, serve: Callable[[RequestHeader, Any, C], Any], header: RequestHeader, request: Any, view: C) -> Any:
        """Serve a request, and charge its event loop time to the request quota."""

        def worked(seconds: float) -> None:
            self._take(Quota.REQUEST, view.principal, header.client_id, seconds * _PERCENT)

        began = self._now()
        response = serve(header, request, view)
        worked(self._now() - began)
        return timed(response, worked, self._now)

    def wait_s(self, header: RequestHeader, view: QuotaClient, response: Any, bytes_in: int, bytes_out: int) -> float:
        """Charge a response that is ready to be sent, and return the client's throttle time in seconds."""
        client_id = header.client_id
        waits = {Quota.REQUEST: self._take(Quota.REQUEST, view.principal, client_id, 0.0)}
        quota = _QUOTA_OF.get(header.api_key)
        if quota is not None and (quota is not Quota.MUTATION or _is_throttled_mutation(header, response)):
            amount = {Quota.PRODUCE: bytes_in, Quota.FETCH: bytes_out}.get(quota, 0)
            waits[quota] = self._take(quota, view.principal, client_id, amount)
        longest = max(waits, key=waits.__getitem__)
        if waits[longest] > 0:
            self._note(longest, waits[longest], view.principal or "", (client_id or "")[:NAME_MAX])
        return waits[longest]

    def room(self, view: QuotaClient, quota: Quota = Quota.FETCH) -> int:
        """Return how many record bytes the client may fetch, or produce, at once now."""
        share = self._share(quota, view.principal, view.client_id)
        if share is None:
            return NO_LIMIT
        left = self._buckets[quota].left(share.holder, share.limit, self._now())
        return int(max(left, share.limit * _ROOM_LEAST_S))

    def throttling_fetches(self, principal: str, client_id: str) -> str | None:
        """Return the quota that has delayed a client's fetches for much of the last seconds, or None."""
        for quota in (Quota.FETCH, Quota.REQUEST):
            found = self._throttled.peek((quota, principal, client_id[:NAME_MAX]))
            if found is not None and found.waits.share(self._now()) >= _THROTTLED_SHARE:
                return quota
        return None

    def try_charge_mutations(self, principal: str, client_id: str, partitions: int, *, is_strict: bool) -> bool:
        """Charge partitions that are to be created or deleted.

        Returns False if `is_strict` and the client is over its quota.
        """
        share = self._share(Quota.MUTATION, principal, client_id)
        if share is None:
            return True
        bucket, now = self._buckets[Quota.MUTATION], self._now()
        if is_strict and bucket.left(share.holder, share.limit, now) < 0:
            return False
        bucket.take(share.holder, share.limit, partitions, now)
        return True

    def connection_wait_s(self, host: str) -> float:
        """Charge a new connection and return 0, or return the seconds to wait. A rejected connection is not charged."""
        limit = self.table.of_address(host)
        if limit is None:
            return 0.0
        bucket, now = self._buckets[Quota.CONNECTION], self._now()
        missing = 1 - bucket.left(host, limit, now)
        if missing <= 0:
            bucket.take(host, limit, 1, now)
            return 0.0
        wait_s = min(missing / limit, _LONGEST_S[Quota.CONNECTION])
        self._note(Quota.CONNECTION, wait_s, host)
        return wait_s

    def _take(self, quota: Quota, principal: str | None, client_id: str | None, amount: float) -> float:
        share = self._share(quota, principal, client_id)
        if share is None:
            return 0.0
        wait_s = self._buckets[quota].take(share.holder, share.limit, amount, self._now())
        return min(wait_s, _LONGEST_S[quota])

    def _share(self, quota: Quota, principal: str | None, client_id: str | None) -> EffectiveQuota | None:
        """Return the quota that applies to a client, or None if it has none or is not authenticated yet."""
        if principal is None:
            return None
        client_id = (client_id or "")[:NAME_MAX]
        requested = quota, principal, client_id
        if requested not in self._shares:
            if len(self._shares) >= _SHARES_MAX:
                self._shares.clear()
            self._shares[requested] = self.table.of_client(quota, principal.partition(":")[2], client_id)
        return self._shares[requested]

    def _note(self, quota: Quota, wait_s: float, who: str, client_id: str = "") -> None:
        """Count a throttle, and name the client in the log once a minute."""
        times, seconds = self.waits[quota]
        self.waits[quota] = times + 1, seconds + wait_s
        throttled, now = self._throttled.setdefault((quota, who, client_id), _Throttled()), self._now()
        throttled.waits.add(now, now + wait_s)
        if now >= throttled.log_at:
            throttled.log_at = now + _LOG_EVERY_S
            client = {"peer": who} if quota is Quota.CONNECTION else {"user": who, "client_id": client_id}
            self._log.log(now, logging.INFO, **client, quota=quota.value, ms=round(wait_s * 1000))
