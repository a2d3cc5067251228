"""The committed offsets of one group. Every group type has them, and they survive a change of type."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from automq_broker.groups.history import GroupHistory
from automq_broker.groups.record_values import NO_TOPIC_ID, CommittedOffset, OffsetRecord

_Key = tuple[str, int]
"""Topic and partition."""


class _Pending(NamedTuple):
    """An offset that was committed in a transaction that is still open.

    `number` gives the log order of this group's records.
    """

    number: int
    value: CommittedOffset


class OffsetVersion(NamedTuple):
    """A partition's committed offset, or a pending one with the id of its producer."""

    producer_id: int | None
    value: CommittedOffset


class CommittedOffsets:
    """The durable committed offsets of one group, by topic and partition.

    Transactional offsets stay pending until the transaction ends. They take effect on commit unless a newer offset was
    written.
    """

    __slots__ = ("_number", "_pending", "_topics", "group_id", "history", "restored")

    def __init__(self, group_id: str) -> None:
        self.group_id = group_id
        self._topics: dict[str, dict[int, CommittedOffset]] = {}
        self._pending: dict[int, dict[_Key, _Pending]] = {}
        """The pending offsets by producer id."""
        self._number = 0
        self.restored: frozenset[str] = frozenset()
        """The topics whose offsets this coordinator has restored, until their next commit."""
        self.history = GroupHistory()
        """It is kept here because it belongs to the group id, whatever the group's type."""

    def __len__(self) -> int:
        return sum(map(len, self._topics.values()))

    def __bool__(self) -> bool:
        return bool(self._topics)

    def apply(self, record: OffsetRecord) -> None:
        """Apply an offset record or tombstone, from a live commit or a load."""
        if self._pending:
            self._drop_older((record.topic, record.partition), self._number + 1)
        if record.value is not None:
            self._topics.setdefault(record.topic, {})[record.partition] = record.value
            return
        partitions = self._topics.get(record.topic)
        if partitions is not None:
            partitions.pop(record.partition, None)
            if not partitions:
                del self._topics[record.topic]

    @property
    def has_pending(self) -> bool:
        """Whether an open transaction has pending offsets."""
        return bool(self._pending)

    def is_pending(self, topic: str, partition: int) -> bool:
        """Whether an open transaction has a pending offset for this partition."""
        return any((topic, partition) in positions for positions in self._pending.values())

    def pending_partitions(self) -> frozenset[_Key]:
        """Return the partitions for which an open transaction has a pending offset."""
        return frozenset().union(*self._pending.values())

    def pend(self, producer_id: int, record: OffsetRecord) -> None:
        """Add an offset that takes effect when the producer's transaction commits."""
        assert record.value is not None
        self._number += 1
        positions = self._pending.setdefault(producer_id, {})
        positions[record.topic, record.partition] = _Pending(self._number, record.value)

    def settle(self, producer_id: int, *, is_commit: bool) -> None:
        """Commit or discard the producer's pending offsets."""
        for key, (number, value) in self._pending.pop(producer_id, {}).items() if is_commit else ():
            self._drop_older(key, number)
            self._topics.setdefault(key[0], {})[key[1]] = value
        self._pending.pop(producer_id, None)

    def _drop_older(self, key: _Key, number: int) -> None:
        """Discard the pending offsets of a partition that precede record `number`, which supersedes them."""
        for producer_id, positions in list(self._pending.items()):
            if key in positions and positions[key].number < number:
                del positions[key]
                if not positions:
                    del self._pending[producer_id]

    def get(self, topic: str, partition: int) -> CommittedOffset | None:
        """Return the committed offset, or None."""
        return self._topics.get(topic, {}).get(partition)

    def topics(self) -> Iterator[tuple[str, tuple[tuple[int, CommittedOffset], ...]]]:
        """Yield each topic with its offsets, in the order of their first commit."""
        return ((topic, tuple(partitions.items())) for topic, partitions in self._topics.items())

    def versions(self, topic: str) -> Iterator[tuple[int, list[OffsetVersion]]]:
        """Yield each partition of a topic with its committed offset and then its pending ones, in log order."""
        pending: dict[int, list[OffsetVersion]] = {}
        rows = [(each, key, owner) for owner, keys in self._pending.items() for key, each in keys.items()]
        for each, (name, partition), owner in sorted(rows, key=lambda row: row[0].number):
            if name == topic:
                pending.setdefault(partition, []).append(OffsetVersion(owner, each.value))
        for partition, value in self._topics.get(topic, {}).items():
            yield partition, [OffsetVersion(None, value), *pending.pop(partition, ())]
        yield from pending.items()

    def samples(self) -> Iterator[tuple[str, CommittedOffset]]:
        """Yield (topic, offset) for all pending offsets, and for each topic's committed ones up to one with a topic id."""
        for topic, partitions in self._topics.items():
            for value in partitions.values():
                yield topic, value
                if value.topic_id != NO_TOPIC_ID:
                    break
        for positions in self._pending.values():
            yield from ((topic, each.value) for (topic, _), each in positions.items())

    def covers(self, copy: OffsetRecord, producer_id: int | None) -> bool:
        """Whether an earlier attempt has stored this copy, or its transaction has since committed a higher offset."""
        assert copy.value is not None
        if producer_id is not None:
            pending = self._pending.get(producer_id, {}).get((copy.topic, copy.partition))
            return pending is not None and pending.value.offset == copy.value.offset
        value = self.get(copy.topic, copy.partition)
        return value is not None and value.topic_id == copy.value.topic_id and value.offset >= copy.value.offset

    def snapshot(self, topics: frozenset[str] | None = None) -> dict[str, dict[int, CommittedOffset]]:
        """Return a copy of the offsets in `topics`, or of all offsets in the order of their first commit."""
        names: Iterable[str] = self._topics
        if topics is not None:
            names = topics.intersection(names) if len(self._topics) < len(topics) else self._topics.keys() & set(topics)
        return {name: self._topics[name].copy() for name in names}

    def has_topic(self, topic: str) -> bool:
        """Whether a topic has a committed or a pending offset."""
        return topic in self._topics or any(name == topic for pending in self._pending.values() for name, _ in pending)

    def topic_names(self) -> set[str]:
        """Topics with a committed or a pending offset."""
        return {*self._topics, *(topic for pending in self._pending.values() for topic, _ in pending)}

    def tombstones(self, topics: Iterable[str] | None = None) -> tuple[OffsetRecord, ...]:
        """Return tombstones for all offsets, or those in `topics`.

        Pending offsets are included, or their commit would restore them.
        """
        named = self._topics if topics is None else dict.fromkeys(topics)
        keys = [(topic, partition) for topic in named for partition in self._topics.get(topic, ())]
        keys += [key for pending in self._pending.values() for key in pending if topics is None or key[0] in named]
        return tuple(OffsetRecord(self.group_id, *key, None) for key in dict.fromkeys(keys))

    def clear(self) -> None:
        """Remove all offsets."""
        self._topics.clear()
        self._pending.clear()
