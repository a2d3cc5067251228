"""Reads a restore point's records from the bucket, as a read_committed consumer would find them after a restore."""

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from automq_broker.metadata.rows import StreamRow
from automq_broker.metadata.state import State
from automq_broker.objects.keys import data_key
from automq_broker.wire import records
from automq_broker.wire.markers import read_marker
from fakes.storage.memory_bucket import MemoryStore

from sim.checks.history import Key


class StoredLog(NamedTuple):
    """One partition of a point."""

    start: int
    end: int
    crcs: dict[int, int]
    """The CRC of each batch, by base offset."""
    visible: dict[int, records.Record]
    """The records outside of transactions and those of committed transactions, by offset and in order."""
    hidden: set[int]
    """The offsets of records whose transaction is aborted or open."""


def read_logs(state: State, store: MemoryStore) -> dict[Key, StoredLog]:
    """Return all partitions of a point."""
    return {
        (topic.topic_id, index): _read(state.stream(row.stream_id), store)
        for topic in state.topics()
        for index, row in enumerate(topic.partitions)
    }


def _read(stream: StreamRow, store: MemoryStore) -> StoredLog:
    crcs, visible, hidden = {}, {}, set()
    open_offsets: dict[int, list[int]] = defaultdict(list)
    for header, batch in stored_batches(stream, store):
        crcs[header.base_offset] = header.crc
        if header.is_control:
            ended = open_offsets.pop(header.producer_id, [])
            if header.records_count and not read_marker(batch).is_commit:
                hidden.update(ended)
            continue
        for record in records.iter_records(batch, limit_bytes=1 << 24):
            visible[record.offset] = record
            if header.is_transactional:
                open_offsets[header.producer_id].append(record.offset)
    hidden.update(*open_offsets.values())
    visible = {at: record for at, record in visible.items() if at >= stream.start_offset and at not in hidden}
    return StoredLog(stream.start_offset, stream.committed_end, crcs, visible, hidden)


def stored_batches(stream: StreamRow, store: MemoryStore) -> Iterator[tuple[records.BatchHeader, memoryview]]:
    """Yield all batches of a stream's ranges."""
    for span in stream.ranges:
        data = memoryview(store.data(data_key(span.object_id)))[span.position : span.position + span.length]
        for at, header in records.iter_headers(data):
            yield header, data[at : at + header.size_bytes]
