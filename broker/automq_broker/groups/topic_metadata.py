"""The interface through which the group coordinator reads topic metadata.

`assembly` implements it.
"""

import hashlib
import struct
from collections.abc import Iterable, Sequence
from typing import NamedTuple, Protocol
from uuid import UUID

from automq_broker.kernel.steps import Steps

TOPIC_COST = 5
"""The cost of looking up or assigning one topic, for `kernel.steps`."""


class Topic(NamedTuple):
    """The id and partition count of an existing topic."""

    topic_id: UUID
    partitions: int


class Topics(Protocol):
    """The interface through which the group coordinator reads the current topic metadata to assign partitions."""

    @property
    def version(self) -> int:
        """A counter that grows with every change of topics, their partitions, and the partitions' assigned brokers."""

    def find(self, name: str) -> Topic | None:
        """Return the topic with this name."""

    def name_of(self, topic_id: UUID) -> str | None:
        """Return the name of the topic with this id."""

    def racks(self, name: str) -> Sequence[str]:
        """Return the rack of each partition's assigned broker; "" if that broker has none."""

    def names(self) -> Iterable[str]:
        """Return all topic names."""

    def created_since(self, version: int) -> frozenset[str] | None:
        """Return the topics created since `version`, some of which may be deleted; None if that is no longer known."""


class TopicLocation(NamedTuple):
    """The current id and name of a topic. The name is None while the topic is in the trash."""

    topic_id: UUID
    name: str | None


class Trash(Protocol):
    """The interface through which the group coordinator follows topics into the trash and out of it."""

    def find(self, topic_id: UUID) -> TopicLocation | None:
        """Return the topic that has or had this id; None once it is purged."""

    def former_ids(self, topic_id: UUID) -> Sequence[UUID]:
        """Return the ids that a topic had before its restores under other names."""

    def find_by_time(self, name: str, wall_ms: int) -> TopicLocation | None:
        """Return the trashed topic that had this name at that time."""

    def restored_ms(self, name: str) -> int:
        """Return when the topic with this name was restored; 0 if it was not, or its hold is released."""

    def is_expiry_held(self) -> bool:
        """Whether offsets must not expire, because the whole cluster was restored and its hold is not released."""

    def undo_ms(self) -> int:
        """Return how long the offsets that a reset replaces are kept; 0 if they must not be stored."""

    def has_hidden(self, name: str) -> bool:
        """Whether a topic has hidden records."""

    def hidden(self, topic_id: UUID, partition: int) -> range:
        """Return the offsets of a partition's hidden records."""


class NoTopics:
    """A topic metadata source without any topics, for group coordinators that assign no partitions."""

    version = 0

    def find(self, name: str) -> Topic | None:
        """Return None."""
        return None

    def name_of(self, topic_id: UUID) -> str | None:
        """Return None."""
        return None

    def racks(self, name: str) -> Sequence[str]:
        """Return no racks."""
        return ()

    def names(self) -> Iterable[str]:
        """Return no names."""
        return ()

    def created_since(self, version: int) -> frozenset[str] | None:
        """Return no names."""
        return frozenset()


def fingerprint(names: Iterable[str], topics: Topics, *, with_racks: bool = False) -> Steps[int]:
    """Return a hash that changes when a topic is created, deleted, grown or replaced, and `with_racks` when it changes
    racks.
    """
    seen = hashlib.blake2b(digest_size=8)
    for name in sorted(names):
        yield TOPIC_COST
        topic = topics.find(name)
        if topic is not None:
            seen.update(topic.topic_id.bytes + topic.partitions.to_bytes(4, "big"))
            if with_racks:
                seen.update("\0".join(topics.racks(name)).encode())
    number: int = struct.unpack(">q", seen.digest())[0]
    return number


class CachedFingerprint:
    """A group's last `fingerprint`. Most members that join or leave do not change the group's set of topics."""

    __slots__ = ("_inputs", "_value")

    def __init__(self) -> None:
        self._inputs: tuple[int, bool, set[str]] | None = None
        self._value = 0

    def of(self, names: set[str], topics: Topics, *, with_racks: bool) -> Steps[int]:
        """See `fingerprint`. The caller must not change `names` afterwards."""
        inputs = (topics.version, with_racks, names)
        if inputs != self._inputs:
            self._value = yield from fingerprint(names, topics, with_racks=with_racks)
            self._inputs = inputs
        yield len(names) // 10
        return self._value
