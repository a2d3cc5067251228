"""Encodes the topic rows of an OffsetFetch response without building messages.

COST: a lag exporter asks for every partition of the cluster, for each group, and nearly all of them have no offset.
"""

from collections.abc import Collection, Container, Mapping
from functools import cache
from struct import Struct
from typing import Any, Final
from uuid import UUID

from automq_broker.groups.record_values import CommittedOffset
from automq_broker.kernel.steps import Steps, mapped
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.primitives import encoded_string, length_functions

TOPIC_IDS_FROM: Final = 10
_LEADER_EPOCH_FROM: Final = 5
_FLEXIBLE_FROM: Final = 6

_SHORT: Final = 256
"""Smaller name lengths, partition counts and partition indexes are encoded in advance."""

_PARTITION_COST: Final = 3
_INDEX_AND_OFFSET: Final = Struct(">iq")
_LEADER_EPOCH: Final = Struct(">i")
_ERROR_CODE: Final = Struct(">h")

_NOTHING: Final = CommittedOffset(-1)
"""The value that is returned for a partition without a committed offset."""


class OffsetRowEncoder:
    """Encodes topic rows in one version of OffsetFetch. A row is the result of `topic` followed by its partitions."""

    def __init__(self, version: int) -> None:
        self._version = version
        self._is_flexible = version >= _FLEXIBLE_FROM
        self._no_tags = b"\0" if self._is_flexible else b""
        self._name_lengths = [self._length("string", each) for each in range(_SHORT)]
        self._counts = [self._length("array", each) for each in range(_SHORT)]
        self._empty_partitions = [self._partition(each, _NOTHING, ErrorCode.NONE) for each in range(_SHORT)]

    def topic(self, name: str, topic_id: UUID) -> bytes:
        """Encode the field that identifies a topic."""
        return topic_id.bytes if self._version >= TOPIC_IDS_FROM else encoded_string(name, self._is_flexible)

    def usual_rows(self, topics: list[Any], excepted: set[str]) -> list[bytes]:
        """Encode the whole rows of requested topics that have neither offsets nor errors.

        The row is empty for a topic in `excepted`, and for one with a long name, many partitions or a high index.
        """
        rows = []
        for topic in topics:
            name, indexes = topic.name, topic.partition_indexes
            data = name.encode()
            if name in excepted or len(data) >= _SHORT or len(indexes) >= _SHORT:
                rows.append(b"")
                continue
            if self._version >= TOPIC_IDS_FROM:
                parts = [topic.topic_id.bytes, self._counts[len(indexes)]]
            else:
                parts = [self._name_lengths[len(data)], data, self._counts[len(indexes)]]
            for index in indexes:
                if not 0 <= index < _SHORT:
                    rows.append(b"")
                    break
                parts.append(self._empty_partitions[index])
            else:
                parts.append(self._no_tags)
                rows.append(b"".join(parts))
        return rows

    def partitions(
        self,
        indexes: Collection[int],
        offsets: Mapping[int, CommittedOffset],
        topic_id: UUID,
        unstable: Container[int],
    ) -> Steps[bytes]:
        """Encode partitions with their offsets. Offsets of a deleted topic of the same name are not returned."""

        def encode(index: int) -> bytes:
            if index in unstable:
                return self._partition(index, _NOTHING, ErrorCode.UNSTABLE_OFFSET_COMMIT)
            value = offsets.get(index)
            return self._partition(index, value if value and value.is_of(topic_id) else _NOTHING, ErrorCode.NONE)

        return self._array((yield from mapped(encode, indexes, _PARTITION_COST)))

    def without_offsets(self, indexes: Collection[int], code: int) -> Steps[bytes]:
        """Encode partitions that have no offset, all with the same error code."""
        rows = yield from mapped(lambda index: self._partition(index, _NOTHING, code), indexes, _PARTITION_COST)
        return self._array(rows)

    def _partition(self, index: int, value: CommittedOffset, code: int) -> bytes:
        epoch = _LEADER_EPOCH.pack(value.leader_epoch) if self._version >= _LEADER_EPOCH_FROM else b""
        metadata = encoded_string(value.metadata, self._is_flexible)
        return _INDEX_AND_OFFSET.pack(index, value.offset) + epoch + metadata + _ERROR_CODE.pack(code) + self._no_tags

    def _array(self, rows: list[bytes]) -> bytes:
        return b"".join((self._length("array", len(rows)), *rows, self._no_tags))

    def _length(self, kind: str, length: int) -> bytes:
        encoded = bytearray()
        _, write = length_functions(kind, self._is_flexible)
        write(encoded, length)
        return bytes(encoded)


@cache
def row_encoder(version: int) -> OffsetRowEncoder:
    """Return the encoder of a version."""
    return OffsetRowEncoder(version)
