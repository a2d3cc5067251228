"""Keeps the index of an S3 object's blocks of records compactly in memory, and decodes its entries on demand."""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Sequence
from itertools import chain, repeat
from operator import attrgetter, itemgetter
from typing import Any, Final

from automq_broker.kernel.errors import Corrupt
from automq_broker.kernel.ids import Offset, StreamEpoch, StreamId
from automq_broker.objects.index import checked_index, packed_slices
from automq_broker.objects.layout import BLOCK_ROW
from automq_broker.objects.object_types import Buffer, IndexEntry

_OWN_WEIGHT: Final = 8
_STREAM_ID, _EPOCH, _BLOCK_COUNT = itemgetter(0), itemgetter(1), itemgetter(-1)
"""The columns of a slice's row in the index."""


class BlockTable:
    """The index of the blocks of records in one S3 object, packed to take little memory in the cache.

    COST: 60 bytes per block. An IndexEntry in a per-stream list takes 400 bytes, and four times as long to load.
    """

    __slots__ = ("_epochs", "_object_id", "_rows", "_streams")

    def __init__(self, tail: Buffer) -> None:
        """Parse the index in `tail`, with the same input and errors as `decode_index`. Keeps no reference to `tail`."""
        with checked_index(tail) as (view, trailer):
            slices = sorted(packed_slices(view), key=lambda each: each.row[0])
        self._object_id = trailer.object_id
        self._rows = b"".join(map(attrgetter("blocks"), slices))
        rows = list(map(attrgetter("row"), slices))
        self._streams, self._epochs = _per_block(rows, _STREAM_ID), _per_block(rows, _EPOCH)

    @property
    def weight(self) -> int:
        """The table's memory use, in blocks."""
        return len(self._streams) + _OWN_WEIGHT

    def streams(self) -> list[StreamId]:
        """Return the streams that have blocks in the object."""
        return [StreamId(each) for each in dict.fromkeys(self._streams)]

    def blocks(self, stream_id: StreamId, offset: Offset) -> Iterator[IndexEntry]:
        """Return a stream's blocks in offset order, from the last that starts at or before `offset`.

        Raises Corrupt if it has none.
        """
        first, end = bisect_left(self._streams, stream_id), bisect_right(self._streams, stream_id)
        if first == end:
            raise Corrupt(f"object {self._object_id}: the index has no block of stream {stream_id}")
        behind = bisect_right(range(end), offset, first, key=lambda place: self._entry(place).first_offset)
        return map(self._entry, range(max(first, behind - 1), end))

    def _entry(self, place: int) -> IndexEntry:
        row = BLOCK_ROW.unpack_from(self._rows, place * BLOCK_ROW.size)
        return IndexEntry(StreamId(self._streams[place]), StreamEpoch(self._epochs[place]), *row)


def _per_block(rows: Sequence[Any], column: Callable[[Any], int]) -> "array[int]":
    """Return a column of the slices' rows, with each value repeated for every block of its slice."""
    return array("q", chain.from_iterable(map(repeat, map(column, rows), map(_BLOCK_COUNT, rows))))
