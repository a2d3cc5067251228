"""Reads the topic names from a consumer's subscription bytes without decoding the rest.

The format is Kafka's ConsumerProtocolSubscription. Every version starts with the version and the topics.
"""

import struct
from collections import deque

_REMEMBERED_MAX = 8


def subscribed_topics(*subscriptions: bytes) -> frozenset[str] | None:
    """Return the topic names in all subscriptions, or None for invalid bytes (a client may send anything)."""
    topics: set[str] = set()
    # COST: hundreds of members may send the same list of thousands of names, followed by data of their own.
    parsed: deque[bytes] = deque(maxlen=_REMEMBERED_MAX)
    for metadata in subscriptions:
        if not metadata.startswith(tuple(parsed)):
            if (end := _read_names(metadata, topics)) is None:
                return None
            parsed.append(metadata[:end])
    return frozenset(topics)


def _read_names(metadata: bytes, topics: set[str]) -> int | None:
    """Add a subscription's names to `topics`, and return the position after them, or None for invalid bytes."""
    try:
        (count,) = struct.unpack_from(">i", metadata, 2)
        if count < 0 or count * 2 > len(metadata):
            return None
        position = 6
        for _ in range(count):
            (length,) = struct.unpack_from(">h", metadata, position)
            position += 2
            name = metadata[position : position + length]
            if length < 0 or len(name) != length:
                return None
            topics.add(name.decode())
            position += length
    except (struct.error, UnicodeDecodeError):
        return None
    return position
