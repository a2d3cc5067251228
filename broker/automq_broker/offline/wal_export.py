"""Selects the records of a given-up WAL that their partitions have lost, and labels them for export to another topic.

After the loss was accepted, each partition continued at its committed end under a new leader epoch. So a batch is lost
exactly if it lies beyond the end of its own leader epoch, however many records have reused its offsets since. The same
holds in a cluster that was restored after the WAL's bucket was lost, and in the metadata of a backup.

An export scans the WAL twice: `Markers` collects the transactions' outcomes, and `lost_records` then labels the
records. Only the markers are kept in memory.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator
from random import Random
from typing import Final, NamedTuple

from automq_broker.controller.log.head_store import MetadataLost
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.ids import NodeId, StreamId
from automq_broker.metadata import restored
from automq_broker.metadata.rows import original_name
from automq_broker.metadata.state import State
from automq_broker.metadata.tables import Stream
from automq_broker.offline.last_state import last_state
from automq_broker.offline.metadata import read_cluster
from automq_broker.ports import Bucket
from automq_broker.wal.blocks import BlockRecords
from automq_broker.wal.format import RecordHeader, RecordKind
from automq_broker.wal.superblock import Superblock
from automq_broker.wire.batches import CONTROL, TRANSACTIONAL, BatchHeader, read_batch_header
from automq_broker.wire.markers import read_marker
from automq_broker.wire.records import iter_records

_DECOMPRESSED_BYTES_MAX: Final = 1 << 30


class LostRecord(NamedTuple):
    """A record to export. `topic` and `partition` are None if the metadata lacks its topic."""

    topic: str | None
    partition: int | None
    stream_id: int
    offset: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]
    """The record's own headers, followed by those that describe its origin."""


async def metadata_for(bucket: Bucket, superblock: Superblock, rng: Random) -> State:
    """Return the metadata by which a WAL's records count as lost. Raises Refused if a broker still uses the WAL.

    The bucket holds the WAL's cluster, a cluster that was restored from it, or its backups.
    """
    try:
        _, state = await read_cluster(bucket, rng)
    except (Refused, MetadataLost):
        if (last := await last_state(bucket, superblock.cluster_id, rng)) is None:
            raise
        return last
    if (origin := restored.origin(state)) is not None and origin.source_cluster_id == superblock.cluster_id:
        return state
    if superblock.cluster_id != state.cluster_id:
        raise Refused(f"this WAL belongs to cluster {superblock.cluster_id}, the bucket to cluster {state.cluster_id}")
    node = state.nodes.get(NodeId(superblock.node_id))
    if node is not None and node.volume.uuid == superblock.volume_uuid:
        raise Refused(
            f"broker {node.node_id} still uses this WAL, so its records are not lost: start the broker on it. "
            "Only a WAL that `automq cluster accept-wal-loss` gave up can be exported"
        )
    return state


def _first_unknown_stream(state: State, cluster_id: str) -> int:
    """Return the id from which on the metadata knows nothing about the streams of the cluster `cluster_id`.

    SAFETY: a restored cluster gives the ids that its source issued after the point to other partitions. Restored streams
    belong to older topics, and their epochs are at least the time of the restore in minutes.
    """
    origin = restored.origin(state)
    if origin is None or state.cluster_id == cluster_id:
        return state.next_stream_id
    older = (each for each in state.stored_topics.values() if each.created_ms < origin.restored_ms)
    ids = (stream_id for topic in older for stream_id in topic.streams)
    return 1 + max((each for each in ids if state.streams[each].epoch >= origin.restored_ms // 60_000), default=0)


def surviving_end(stream: Stream, epoch: int) -> int:
    """Return the offset from which the partition lacks the batches of this leader epoch.

    If retention has removed the epoch from the history, nothing is known to survive: a repeat is better than a loss.
    """
    history = stream.epochs()
    if history and history[0][0] > epoch + 1:
        return 0
    return min([stream.committed_end, *(start for each, start in history if each > epoch)])


class Markers:
    """The transaction markers of one WAL."""

    def __init__(self) -> None:
        self._found: dict[tuple[StreamId, int], list[tuple[int, bool]]] = {}
        """The offset and outcome of each marker, ascending, by stream and producer id."""

    def note(self, block: BlockRecords) -> None:
        """Record the markers of the next block."""
        for about, batch in _batches(block):
            if (marker := read_marker(batch)) is not None:
                key = about.stream_id, read_batch_header(batch).producer_id
                self._found.setdefault(key, []).append((about.base_offset, marker.is_commit))

    def outcome(self, about: RecordHeader, header: BatchHeader) -> str:
        """Return the outcome that the producer's next marker in this partition gives the batch."""
        if not header.attributes & TRANSACTIONAL:
            return "none"
        markers = self._found.get((about.stream_id, header.producer_id), [])
        index = bisect_left(markers, (about.base_offset, False))
        if index == len(markers):
            return "unknown"
        return "committed" if markers[index][1] else "aborted"


class WalExport:
    """Turns the blocks of a WAL of the cluster `cluster_id` into the records to export."""

    def __init__(self, state: State, cluster_id: str, markers: Markers, *, with_deleted_topics: bool) -> None:
        self._state = state
        self._first_unknown = _first_unknown_stream(state, cluster_id)
        self._markers = markers
        self._with_deleted_topics = with_deleted_topics
        self._ends: dict[tuple[StreamId, int], int] = {}
        self.skipped: Counter[str] = Counter()
        """The offsets that were left out, by the reason: uploaded, internal, trashed or deleted."""

    def lost_records(self, block: BlockRecords) -> Iterator[LostRecord]:
        """Yield the block's lost records in order. Raises ClientFault for a batch that cannot be decoded."""
        for about, batch in _batches(block):
            header = read_batch_header(batch)
            if header.attributes & CONTROL:
                continue
            stream = self._state.streams.get(about.stream_id) if about.stream_id < self._first_unknown else None
            if reason := self._why_skipped(stream, about):
                self.skipped[reason] += about.count
                continue
            topic = None if stream is None else original_name(self._state.stored_topics[stream.topic_id].name)
            partition = None if stream is None else stream.partition
            origin = {
                "topic": topic,
                "partition": partition,
                "stream": about.stream_id,
                "leader.epoch": about.stream_epoch,
                "transaction": self._markers.outcome(about, header),
            }
            for record in iter_records(batch, limit_bytes=_DECOMPRESSED_BYTES_MAX):
                offset = about.base_offset + record.offset - header.base_offset
                labels = origin | {"offset": offset, "timestamp": record.timestamp}
                added = [(f"automq.{name}", str(each).encode()) for name, each in labels.items() if each is not None]
                headers = [*record.headers, *added]
                yield LostRecord(topic, partition, about.stream_id, offset, record.key, record.value, headers)

    def _why_skipped(self, stream: Stream | None, about: RecordHeader) -> str:
        if stream is None:
            return "" if self._with_deleted_topics or about.stream_id >= self._first_unknown else "deleted"
        if self._state.stored_topics[stream.topic_id].is_internal:
            return "internal"
        key = about.stream_id, about.stream_epoch
        if key not in self._ends:
            self._ends[key] = surviving_end(stream, about.stream_epoch)
        if about.base_offset + about.count <= self._ends[key]:
            return "uploaded"
        return "trashed" if stream.topic_id in self._state.trash and not self._with_deleted_topics else ""


def _batches(block: BlockRecords) -> Iterator[tuple[RecordHeader, memoryview]]:
    for record in block:
        if record.header.kind is RecordKind.BATCH:
            parts = record.segments
            yield record.header, parts[0] if len(parts) == 1 else memoryview(b"".join(parts))
