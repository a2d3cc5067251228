"""Reads what is left of a cluster in S3, so that `automq rescue` can rebuild its lost metadata.

It reads the head, the newest metadata that still loads, and every object's index.

This module changes nothing and decides nothing. `rebuild_planner` makes the decisions.
"""

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from random import Random

from automq_broker.bucket_client.checksum_retry import read_intact
from automq_broker.contract.restore import UNFINISHED_RESTORE
from automq_broker.controller.config import ControllerConfig
from automq_broker.controller.log.head_store import HeadStore, MetadataLost
from automq_broker.controller.log.loader import batches_of_delta, load_state
from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.kernel.ids import ObjectId
from automq_broker.log import checkpoint
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.metadata.points import last_number
from automq_broker.metadata.records import NodeRegistered, PartitionsAdded, Record, TopicAdded
from automq_broker.metadata.rows import StreamRow
from automq_broker.metadata.serde import head as heads
from automq_broker.metadata.serde.head import Head
from automq_broker.metadata.serde.record_codec import Batch
from automq_broker.metadata.serde.snapshots import decode_snapshot
from automq_broker.metadata.state import State
from automq_broker.object_plans.rebuild import LeftOut
from automq_broker.objects.encoder import ObjectIndex
from automq_broker.objects.keys import (
    DATA_PREFIX,
    DELTA_PREFIX,
    HEAD_KEY,
    RESTORE_KEY,
    SNAPSHOT_PREFIX,
    WAL_PREFIX,
    data_key,
    parse_data_key,
    parse_meta_key,
    parse_wal_segment_key,
)
from automq_broker.offline.objects import read_index
from automq_broker.offline.rescued_points import FoundPoint, FoundPoints, find_points
from automq_broker.ports import Bucket, Buffer, NotFound, ObjectStat

READS_AT_ONCE = 16


@dataclass(frozen=True, slots=True, kw_only=True)
class SeenHead:
    """The cluster metadata's root object in S3, as `automq rescue` found it before rebuilding the metadata.

    `head` is None if it is unreadable, and `error` says why it is unusable.
    """

    etag: str
    head: Head | None
    error: str

    def __str__(self) -> str:
        if self.head is None:
            return f"meta/head exists and cannot be read ({self.error})"
        controller = self.head.controller
        leadership = "released cleanly" if self.head.is_released else f"held by node {controller.node_id}"
        state = f"but {self.error}" if self.error else "and the metadata that it names is whole"
        return (
            f"meta/head is that of cluster {self.head.cluster_id}: epoch {self.head.epoch}, commit {self.head.seq}, "
            f"{leadership} at {controller.endpoint or 'no address'}, {state}"
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class OlderMetadata:
    """The newest version of damaged cluster metadata that still loads from S3, as a basis for rebuilding it.

    It reaches up to commit `seq` (0 if that is unknown), and `source` describes where it came from.
    """

    state: State
    seq: int
    source: str
    is_of_head: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Survey:
    """The data objects and remains of metadata that `automq rescue` found in S3, from which it rebuilds the metadata.

    `next_object_id` is above the id of every key, readable or not. `cluster_id` is empty if it is unknown.
    """

    head: SeenHead | None
    older: OlderMetadata | None
    objects: tuple[tuple[str, ObjectIndex, int], ...]
    unreadable: tuple[LeftOut, ...]
    next_object_id: ObjectId
    cluster_id: str = ""
    last_wal_epoch: int = 0
    """The highest broker epoch of any WAL segment in this bucket."""
    has_copied_transactions: bool = False
    """Whether objects hold transactions although nothing else shows `__transaction_state`, as after a link's copy."""
    points: Sequence[FoundPoint] = ()

    @property
    def is_newborn(self) -> bool:
        """Whether there is an unreadable head and nothing else: the cluster was killed during its creation."""
        is_damaged = self.head is not None and self.head.head is None
        return is_damaged and self.older is None and not self.objects and not self.unreadable

    def brokers(self, cluster_id: str) -> set[int]:
        """Return the known brokers whose WALs may hold the only copy of records."""
        nodes = self.older.state.nodes.values() if self.older else ()
        if self.older is not None and self.older.is_of_head:
            return {node.node_id for node in nodes if not node.is_clean}
        writers = {index.header.node_id for _, index, _ in self.objects if index.header.cluster_id == cluster_id}
        return {*writers, *(node.node_id for node in nodes)}


async def survey(
    bucket: Bucket,
    rng: Random,
    *,
    use_metadata: bool,
    cluster_id: str | None,
    advance: Callable[[int], None],
    of_logs: Sequence[str] = (),
) -> Survey:
    """Read everything that is left. Raises Refused for a newer format.

    `advance(total)` is called for each object that is read. `of_logs` lists the cluster ids of the available WALs.
    """
    head, state = await _see_head(bucket, rng)
    if head is None and await bucket.list(RESTORE_KEY):
        raise Refused(f"{UNFINISHED_RESTORE}. If it had finished and brokers have run, delete {RESTORE_KEY}")
    listed = [stat async for stat in list_all(bucket, DATA_PREFIX)]
    objects, unreadable = await _read_indexes(bucket, listed, advance)
    of_head = head.head.cluster_id if head and head.head else ""
    name = cluster_id or _cluster_of(of_head, objects, of_logs)
    older, points = None, await find_points(bucket, name)
    # SAFETY: in another cluster's metadata, this cluster's streams would appear deleted.
    if use_metadata and of_head in ("", name):
        if state is not None and head is not None and head.head is not None:
            older = await metadata_after(bucket, head.head) or OlderMetadata(
                state=state, seq=head.head.seq, source="the head and all that it names", is_of_head=True
            )
        else:
            older = _newer_of(await metadata_without_head(bucket, name), points)
    released = points.released_ids(older.state if older else None)
    objects = [each for each in objects if parse_data_key(each[0]) not in released]
    ids = [number for stat in listed if (number := parse_data_key(stat.key)) is not None]
    indexes = [index for _, index, _ in objects if index.header.cluster_id == name]
    is_known = any(piece.topic == TRANSACTIONS_TOPIC for index in indexes for piece in index.slices) or (
        older is not None and (older.is_of_head or TRANSACTIONS_TOPIC in older.state.topic_ids)
    )
    return Survey(
        head=head,
        older=older,
        objects=tuple(objects),
        unreadable=(*unreadable, *points.unreadable),
        next_object_id=ObjectId(max(ids, default=0) + 1),
        cluster_id=name,
        last_wal_epoch=await _last_wal_epoch(bucket),
        has_copied_transactions=not is_known and await _has_transactions(bucket, indexes),
        points=points.not_removed(older.state if older else None),
    )


def _newer_of(older: OlderMetadata | None, points: FoundPoints) -> OlderMetadata | None:
    """Return the metadata of the newest restore point if `older` is from before that point."""
    if points.newest_state is None or (older is not None and last_number(older.state) >= points.readable[-1].number):
        return older
    return OlderMetadata(state=points.newest_state, seq=0, source=f"restore point {points.readable[-1].number}")


async def _has_transactions(bucket: Bucket, indexes: Sequence[ObjectIndex]) -> bool:
    """Whether a producer checkpoint has an open or aborted transaction. COST: at most one more read per object."""

    async def has_some(index: ObjectIndex) -> bool:
        pieces = [each for each in index.slices if each.checkpoint_length > checkpoint.EMPTY_BYTES]
        if not pieces:
            return False
        start = min(each.checkpoint_position for each in pieces)
        end = max(each.checkpoint_position + each.checkpoint_length for each in pieces)
        with contextlib.suppress(NotFound):
            data = memoryview(await bucket.get(data_key(index.header.object_id), start, end))
            for piece in pieces:
                with contextlib.suppress(Corrupt):
                    stored = data[piece.checkpoint_position - start :][: piece.checkpoint_length]
                    _, aborted, still_open = checkpoint.decode_transactions(stored)
                    if aborted or still_open:
                        return True
        return False

    for first in range(0, len(indexes), READS_AT_ONCE):
        if any(await asyncio.gather(*map(has_some, indexes[first : first + READS_AT_ONCE]))):
            return True
    return False


async def _last_wal_epoch(bucket: Bucket) -> int:
    places = [parse_wal_segment_key(stat.key) async for stat in list_all(bucket, WAL_PREFIX)]
    return max((epoch for epoch, _ in filter(None, places)), default=0)


async def list_all(bucket: Bucket, prefix: str) -> AsyncIterator[ObjectStat]:
    """Yield every object below `prefix`, fetching page by page."""
    last = ""
    while page := await bucket.list(prefix, last):
        for stat in page:
            yield stat
        last = page[-1].key


async def highest_producer_id(bucket: Bucket, streams: Iterable[StreamRow]) -> int:
    """Return the highest producer id in the last checkpoints of these streams, or -1."""
    gate = asyncio.Semaphore(READS_AT_ONCE)

    async def highest(stream: StreamRow) -> int:
        if not stream.ranges or not stream.ranges[-1].checkpoint_length:
            return -1
        last = stream.ranges[-1]
        async with gate:
            end = last.checkpoint_position + last.checkpoint_length
            data = await bucket.get(data_key(last.object_id), last.checkpoint_position, end)
        try:
            _, producers = checkpoint.decode(data)
        except Corrupt:
            return -1
        return max(producers, default=-1)

    return max(await asyncio.gather(*map(highest, streams)), default=-1)


async def last_commit(bucket: Bucket) -> int:
    """Return the highest commit number in any metadata key, or 0.

    New metadata must use a higher number, because the next rescue takes the newest snapshot for the newest state.
    """
    keys = [stat.key for prefix in (DELTA_PREFIX, SNAPSHOT_PREFIX) async for stat in list_all(bucket, prefix)]
    return max((parsed.seq for key in keys if (parsed := parse_meta_key(key)) is not None), default=0)


async def _see_head(bucket: Bucket, rng: Random) -> tuple[SeenHead | None, State | None]:
    etag = ""

    async def read() -> bytes:
        nonlocal etag
        data, etag = await bucket.get_with_etag(HEAD_KEY)
        return data

    try:
        head = await read_intact(read, lambda data: heads.parse(bytes(data)))
    except NotFound:
        return None, None
    except Corrupt as error:
        return SeenHead(etag=etag, head=None, error=str(error)), None
    config = ControllerConfig()
    try:
        loaded = await load_state(HeadStore(bucket, rng, config), head, config)
    except (NotFound, MetadataLost) as error:
        reason = error.what if isinstance(error, MetadataLost) else str(error)
        return SeenHead(etag=etag, head=head, error=reason), None
    return SeenHead(etag=etag, head=head, error=""), loaded.state


async def _read_indexes(
    bucket: Bucket, listed: list[ObjectStat], advance: Callable[[int], None]
) -> tuple[list[tuple[str, ObjectIndex, int]], list[LeftOut]]:
    found: list[tuple[str, ObjectIndex, int]] = []
    unreadable: list[LeftOut] = []
    gate = asyncio.Semaphore(READS_AT_ONCE)

    async def read(stat: ObjectStat) -> None:
        if parse_data_key(stat.key) is None:
            unreadable.append(LeftOut(subject=stat.key, reason="no data object of this program"))
            return
        async with gate:
            try:
                index = await read_index(lambda start, end: bucket.get(stat.key, start, end), stat.size)
            except (Corrupt, NotFound) as error:
                unreadable.append(LeftOut(subject=stat.key, reason=str(error)))
            else:
                found.append((stat.key, index, stat.size))
        advance(len(listed))

    async with asyncio.TaskGroup() as group:
        for stat in listed:
            group.create_task(read(stat))
    return found, sorted(unreadable, key=lambda one: one.subject)


def _cluster_of(of_head: str, objects: Iterable[tuple[str, ObjectIndex, int]], of_logs: Sequence[str]) -> str:
    """Choose the cluster id.

    SAFETY: a WAL may belong to any cluster, so it only chooses among those in the bucket, if there are any.
    """
    counts = Counter(sorted(index.header.cluster_id for _, index, _ in objects))
    known = [*filter(None, [of_head]), *(name for name, _ in counts.most_common())]
    return next(iter([*(name for name in of_logs if name in known), *known, *of_logs]), "")


async def metadata_after(bucket: Bucket, head: Head) -> OlderMetadata | None:
    """Return newer metadata than that of `head`, if the head is an older version and the bucket has what followed it.

    SAFETY: once brokers have run on an older head, later deltas belong to another history, and their deletions could hit
    other records. So the next delta must begin with the very batches that are inside the head.
    """
    deltas = await _deltas_after(bucket, head.seq)
    if not deltas or b"".join(each.whole for each in deltas[0][2] if each.seq <= head.seq) != head.inline:
        return None
    later = await metadata_without_head(bucket, head.cluster_id)
    return later if later is not None and later.seq > head.seq else None


async def metadata_without_head(bucket: Bucket, cluster_id: str) -> OlderMetadata | None:
    """Return the newest snapshot that loads, with as many of the following deltas as apply consistently.

    A young cluster has no snapshot yet, but has all deltas since its creation.
    """

    def checked(data: Buffer) -> bytes:
        decode_snapshot(memoryview(data), cluster_id)
        return bytes(data)

    snapshots = [stat.key async for stat in list_all(bucket, SNAPSHOT_PREFIX)]
    for key in reversed(snapshots):
        parsed = parse_meta_key(key)
        if parsed is None:
            continue
        try:
            data = await read_intact(partial(bucket.get, key), checked)
        except (Corrupt, NotFound):
            continue
        return _replayed(cluster_id, f"snapshot {key}", parsed.seq, data, await _deltas_after(bucket, parsed.seq))
    if not snapshots and cluster_id and (deltas := await _deltas_after(bucket, 0)) and _is_first(deltas[0][2]):
        return _replayed(cluster_id, "", 0, b"", deltas)
    return None


def _is_first(batches: list[Batch]) -> bool:
    """Whether these are the cluster's first commits. Otherwise they build on a lost snapshot or delta."""
    records = (record for batch in batches for record in batch.records())
    return batches[0].seq == 1 or any(isinstance(each, NodeRegistered) and each.broker_epoch == 1 for each in records)


async def _deltas_after(bucket: Bucket, seq: int) -> list[tuple[str, int, list[Batch]]]:
    """Return (key, commit, batches) for every delta above `seq`, up to the first unreadable one."""
    found: list[tuple[str, int, list[Batch]]] = []
    async for stat in list_all(bucket, DELTA_PREFIX):
        parsed = parse_meta_key(stat.key)
        if parsed is None or parsed.seq <= seq:
            continue
        try:
            batches = await read_intact(partial(bucket.get, stat.key), lambda data: list(batches_of_delta(bytes(data))))
        except (Corrupt, NotFound):
            break
        # A delta that overlaps a later one was stored by a controller that had been replaced, and was never committed.
        while found and found[-1][1] >= batches[0].seq:
            found.pop()
        found.append((stat.key, parsed.seq, batches))
    return found


def _replayed(
    cluster_id: str, base: str, seq: int, snapshot: bytes, deltas: list[tuple[str, int, list[Batch]]]
) -> OlderMetadata:
    """Replay deltas on the snapshot (b"" for none). Stop before the first that fails because earlier commits are lost."""
    state = decode_snapshot(snapshot, cluster_id) if snapshot else State(cluster_id)
    last, upto = seq, ""
    for place, (name, delta_seq, batches) in enumerate(deltas):
        try:
            for batch in batches:
                for record in batch.records() if batch.seq > last else ():
                    _check_follows(state, record)
                    state.replay(record)
        except (LookupError, AssertionError, ValueError, Corrupt):
            # SAFETY: part of this delta may have been applied, so start over with the earlier ones.
            return _replayed(cluster_id, base, seq, snapshot, deltas[:place])
        last, upto = delta_seq, f"deltas up to {name}"
    return OlderMetadata(state=state, seq=last, source=" and ".join(filter(None, (base, upto))))


def _check_follows(state: State, record: Record) -> None:
    """Raise Corrupt if the record skips stream ids.

    SAFETY: the skipped streams would appear deleted, and their objects be left out.
    """
    if isinstance(record, TopicAdded | PartitionsAdded) and record.first_stream_id != state.next_stream_id:
        raise Corrupt(f"the commits that made streams from {state.next_stream_id} on are lost")
