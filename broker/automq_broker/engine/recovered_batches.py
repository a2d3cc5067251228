"""The batches that a scan of the WAL found, kept until their streams are open and they can be replayed.

COST: packed and compressed, they take less than their 40 bytes in the tail index. A ring of 1 GiB holds millions of small
batches; as objects they would take gigabytes, and neither a start nor an adopter would fit the memory that the broker had.
"""

import zlib
from collections import deque
from collections.abc import Iterator
from struct import Struct
from typing import Final, NamedTuple

from automq_broker.kernel.ids import Lsn, StreamId
from automq_broker.wire.batches import HEADER, BatchHeader
from automq_broker.wire.markers import Marker

_ROW: Final = Struct(f"{HEADER.format}qq?i?")
"""The batch's header, LSN, stream, whether it is a marker, and that one's coordinator epoch and outcome."""
_NO_MARKER: Final = (False, 0, False)
_PAGE_BYTES: Final = 64 << 10


class RecoveredBatch(NamedTuple):
    """One batch that the ring holds: where it lies, whose it is, its header, and how it ends a transaction if it does."""

    lsn: Lsn
    stream_id: StreamId
    header: BatchHeader
    marker: Marker | None


class RecoveredBatches:
    """First in, first out."""

    def __init__(self) -> None:
        self._pages: deque[bytes] = deque()
        self._open_page = bytearray()
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def add(self, batch: RecoveredBatch) -> None:
        """One more at the end."""
        marker = batch.marker
        ending = _NO_MARKER if marker is None else (True, marker.coordinator_epoch, marker.is_commit)
        self._open_page += _ROW.pack(*batch.header, batch.lsn, batch.stream_id, *ending)
        self._count += 1
        if len(self._open_page) >= _PAGE_BYTES:
            self._close_page()

    def drain(self) -> Iterator[RecoveredBatch]:
        """Take all out; their memory goes page by page, while the index grows."""
        self._close_page()
        while self._pages:
            page = zlib.decompress(self._pages.popleft())
            for *header, lsn, stream_id, is_marker, coordinator_epoch, is_commit in _ROW.iter_unpack(page):
                self._count -= 1
                marker = Marker(coordinator_epoch, is_commit) if is_marker else None
                yield RecoveredBatch(lsn, stream_id, BatchHeader._make(header), marker)

    def _close_page(self) -> None:
        self._pages.append(zlib.compress(self._open_page, zlib.Z_BEST_SPEED))
        self._open_page.clear()


__all__ = ["RecoveredBatch", "RecoveredBatches"]
