"""A workaround for librdkafka, which keeps the old address of a coordinator whose node id has not changed.

If that address belongs to a relay that has died, the client never reaches its group or transaction coordinator again. It
repeats FindCoordinator about once a second, and ignores the new address in the response. One COORDINATOR_NOT_AVAILABLE
makes it forget the coordinator. A client that repeated the request for another reason only retries once more.
"""

from typing import Final

from automq_broker.kernel.lru import LruCache

_REPEATED_AFTER_S: Final = 2.0
"""A client may ask several times while it connects."""

_FORGOTTEN_AFTER_S: Final = 60.0
"""A stuck client asks a random broker each time. A connected one asks every ten minutes."""

_LOOKUPS_MAX: Final = 10_000


def is_librdkafka(software_name: str) -> bool:
    """Whether a client's software name is that of librdkafka or one of its bindings."""
    return "rdkafka" in software_name or software_name.startswith("confluent-kafka")


class CoordinatorLookups:
    """Detects a connection that keeps asking for a coordinator which it has already been given."""

    def __init__(self) -> None:
        self._first_at: LruCache[tuple[int, int, int], float] = LruCache(_LOOKUPS_MAX)

    def is_stuck(self, connection_id: int, key: str, node_id: int, now: float) -> bool:
        """Record a lookup, and return whether to refuse it. The next one is then answered."""
        lookup = connection_id, hash(key), node_id
        first_at = self._first_at.get(lookup)
        if first_at is None or now - first_at > _FORGOTTEN_AFTER_S:
            self._first_at[lookup] = now
        elif now - first_at >= _REPEATED_AFTER_S:
            self._first_at.pop(lookup, None)
            return True
        return False
