"""Generates and recognizes topic ids that mark a topic as created by the operator.

The mark survives the loss of the resource or its status.

Half of the id is random, and the other half is a hash of that half and the topic's name. Other ids practically never
match.
"""

import hashlib
from typing import Final
from uuid import UUID

_HALF: Final = 8


def new_id(topic: str, seed: bytes) -> UUID:
    """Return an id that no topic had before, provided that the seed is new."""
    half = bytearray(hashlib.sha256(seed + topic.encode()).digest()[:_HALF])
    half[0] &= 0x7F  # the id's base64 text must not begin with "-", which tools take for an option
    return UUID(bytes=bytes(half) + _proof(topic, bytes(half)))


def is_made_by_operator(topic: str, topic_id: UUID) -> bool:
    """Whether `new_id` generated this id for this topic."""
    return topic_id.bytes[_HALF:] == _proof(topic, topic_id.bytes[:_HALF])


def _proof(topic: str, half: bytes) -> bytes:
    return hashlib.sha256(b"automq-operator/" + half + topic.encode()).digest()[:_HALF]
