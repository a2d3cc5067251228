"""Implements `automq verify`: checks that the bucket and the metadata agree, also while brokers run.

Objects are committed, replaced and deleted during the check. So a suspected mismatch is checked again against metadata
that was read later, and is reported only if it persists. In a backup target, each backup is checked as a restore
point is.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from random import Random

from automq_broker.engine.txn_index.index import has_transactions
from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.kernel.ids import ObjectId
from automq_broker.kernel.steps import finish
from automq_broker.metadata import points
from automq_broker.metadata.invariants import findings as broken_invariants
from automq_broker.metadata.keyspaces import POINTS, Point
from automq_broker.metadata.rows import ObjectRow, RangeRow
from automq_broker.metadata.serde.head import Head, parse_backup_marker
from automq_broker.metadata.state import State
from automq_broker.object_plans.garbage_collection import ListedKey
from automq_broker.object_plans.verify import (
    Finding,
    Problem,
    Severity,
    check_data,
    check_listing,
    check_meta_listing,
    check_object,
    check_producers,
    check_stream,
    damaged_metadata,
    missing_object,
    unreadable_index,
    written_later,
    wrong_size,
)
from automq_broker.objects.encoder import ObjectIndex, decode_index
from automq_broker.objects.keys import (
    DATA_PREFIX,
    HEAD_KEY,
    WAL_PREFIX,
    data_key,
    parse_data_key,
    parse_wal_segment_key,
    point_key,
)
from automq_broker.offline.backup.contents import last_intact, read_contents, states_of
from automq_broker.offline.backup.target import list_backups, read_floor
from automq_broker.offline.bucket import UNREADABLE_MAX
from automq_broker.offline.damage import Loss, losses_in
from automq_broker.offline.metadata import read_cluster
from automq_broker.offline.objects import ReadRange, read_blocks, read_index
from automq_broker.offline.points import ListedPoint, read_point
from automq_broker.offline.survey import list_all
from automq_broker.ports import Bucket, BucketUnavailable, Buffer, NotFound, ObjectStat

OBJECTS_AT_ONCE = 8
_META_PREFIX = "meta/"


@dataclass(frozen=True, slots=True, kw_only=True)
class VerifyReport:
    """The result of `automq verify`: what it checked, and each mismatch between the S3 objects and the cluster metadata.

    `commit` is the last metadata commit seen. `on_the_way` objects may still be committed. Streams and objects
    include those of trashed topics.
    """

    cluster_id: str
    commit: int
    topics: int
    trashed_topics: int
    streams: int
    objects: int
    size_bytes: int
    on_the_way: int
    on_the_way_bytes: int
    findings: tuple[Finding, ...]
    points: int = 0
    is_backup_target: bool = False
    """If so, `points` counts the backups, and the topics and streams are those of the newest."""
    losses: Mapping[int | None, tuple[Loss, ...]] = field(default_factory=dict)
    """The offsets in damaged objects, by backup. None stands for the cluster itself."""

    @property
    def is_clean(self) -> bool:
        """Whether the bucket and the metadata agree. Findings that only waste space do not count."""
        return all(found.severity is Severity.NOTE for found in self.findings)


@dataclass(slots=True, kw_only=True)
class ProgressCallbacks:
    """Callbacks that report how many bytes of S3 objects `automq verify` has checked."""

    total: Callable[[float], None]
    advance: Callable[[float], None]


async def verify(
    bucket: Bucket, rng: Random, *, now_ms: int, is_deep: bool, watching: ProgressCallbacks
) -> VerifyReport:
    """Compare the bucket with the metadata. Raises Refused if the check cannot run.

    With `is_deep`, read every block. A backup target is always read so, because a pass must mean that it can be restored.
    """
    with suppress(NotFound):
        if (cluster_id := parse_backup_marker(bytes(await bucket.get(HEAD_KEY)))) is not None:
            return await _Verifier(bucket, rng, now_ms, True, watching).run_on_backups(cluster_id)
    try:
        head, state = await read_cluster(bucket, rng)
    except Corrupt as error:
        return _without_metadata(error)
    return await _Verifier(bucket, rng, now_ms, is_deep, watching).run(head, state)


def _without_metadata(error: Corrupt) -> VerifyReport:
    return VerifyReport(
        cluster_id="",
        commit=-1,
        topics=0,
        trashed_topics=0,
        streams=0,
        objects=0,
        size_bytes=0,
        on_the_way=0,
        on_the_way_bytes=0,
        findings=(damaged_metadata(_META_PREFIX, str(error)),),
    )


class _Verifier:
    """Checks that the S3 objects listed in the cluster metadata exist and match it, for `automq verify`."""

    def __init__(self, bucket: Bucket, rng: Random, now_ms: int, is_deep: bool, watching: ProgressCallbacks) -> None:
        self._bucket = bucket
        self._rng = rng
        self._now_ms = now_ms
        self._is_deep = is_deep
        self._watching = watching
        self._gate = asyncio.Semaphore(OBJECTS_AT_ONCE)
        self._unreadable: set[str] = set()
        self._total_bytes = 0

    async def run(self, head: Head, state: State) -> VerifyReport:
        listing = {stat.key: stat async for stat in list_all(self._bucket, DATA_PREFIX)}
        self._add_work(_rows(state))
        suspects = self._compare_listing(state, listing.values())
        suspects += await self._check_objects(
            state, [row for row in _rows(state) if data_key(row.object_id) in listing]
        )
        later_head, later = await read_cluster(self._bucket, self._rng) if suspects else (head, state)
        found = [
            *await self._confirm(suspects, later, listing),
            *self._streams(state),
            *await self._points(state, listing),
            *await self._later_object(later, listing.values()),
            *await self._other_keys(),
        ]
        pinned = _pinned(state) | _pinned(later)
        waiting = [
            stat
            for stat in listing.values()
            if (_is_on_the_way(stat.key, later) or _is_on_the_way(stat.key, state))
            and parse_data_key(stat.key) not in pinned
        ]
        return VerifyReport(
            cluster_id=head.cluster_id,
            commit=later_head.seq,
            topics=len(state.topic_ids),
            trashed_topics=len(state.trash),
            streams=len(state.streams),
            objects=len(state.objects),
            size_bytes=sum(row.size for row in _rows(state)),
            on_the_way=len(waiting),
            on_the_way_bytes=sum(stat.size for stat in waiting),
            findings=tuple(sorted(found, key=lambda one: (-one.severity, one.subject))),
            points=len(points.confirmed(state)),
            losses={None: losses} if (losses := losses_in(state, _damaged_keys(found))) else {},
        )

    async def run_on_backups(self, cluster_id: str) -> VerifyReport:
        """Check each backup that is not being pruned. Objects that backups share are read once."""
        listed, contents = await list_backups(self._bucket), await read_contents(self._bucket)
        if not listed:
            raise Refused(f"the backup target of cluster {cluster_id} has no backups")
        spared = await last_intact(self._bucket, listed, contents)
        checked: dict[str, list[Finding]] = {}
        suspects: dict[ListedPoint, list[Finding]] = {}
        losses: dict[ListedPoint, tuple[Loss, ...]] = {}
        topics = trashed_topics = streams = 0
        async for backup, state in states_of(self._bucket, listed):
            if state is None:
                suspects[backup] = [damaged_metadata(backup.key, f"backup {backup.number} cannot be read")]
                continue
            needed = {data_key(row.object_id): row for row in _rows(state)}
            suspects[backup] = await self._check_once(state, needed, contents.sizes, checked)
            losses[backup] = losses_in(state, _damaged_keys(suspects[backup]))
            topics, trashed_topics, streams = len(state.topic_ids), len(state.trash), len(state.streams)
        floor, left = await read_floor(self._bucket), {each.key for each in await list_backups(self._bucket)}
        kept = [each for each in suspects if each.key in left and (each.number >= floor or each == spared)]
        found = dict.fromkeys(one for each in kept for one in suspects[each])
        return VerifyReport(
            cluster_id=cluster_id,
            commit=-1,
            topics=topics,
            trashed_topics=trashed_topics,
            streams=streams,
            objects=len(checked),
            size_bytes=sum(contents.sizes.get(key, 0) for key in checked),
            on_the_way=0,
            on_the_way_bytes=0,
            findings=tuple(sorted(found, key=lambda one: (-one.severity, one.subject))),
            points=len(kept),
            is_backup_target=True,
            losses={each.number: losses[each] for each in kept if losses.get(each)},
        )

    def _add_work(self, rows: Iterable[ObjectRow]) -> None:
        self._total_bytes += sum(row.size if self._is_deep else row.size - row.index_position for row in rows)
        self._watching.total(self._total_bytes)

    async def _points(self, state: State, listing: dict[str, ObjectStat]) -> list[Finding]:
        """Check each restore point, and the objects that only points need. A point that was removed meanwhile is skipped."""
        checked: dict[str, list[Finding]] = {}
        kept, sizes = _pinned(state), {key: stat.size for key, stat in listing.items()}
        suspects = {
            point.number: await self._point(point, state, kept, sizes, checked) for point in points.confirmed(state)
        }
        if not any(suspects.values()):
            return []
        _, later = await read_cluster(self._bucket, self._rng)
        return [
            replace(
                found,
                severity=min(found.severity, Severity.WARNING),
                detail=f"restore point {number}: {found.detail}",
            )
            for number in suspects.keys() & POINTS.read(later).keys()
            for found in suspects[number]
        ]

    async def _point(
        self,
        point: Point,
        state: State,
        pinned: set[int],
        sizes: Mapping[str, int],
        checked: dict[str, list[Finding]],
    ) -> list[Finding]:
        """Check one point, and its objects that are no longer live."""
        key = point_key(point.number, point.created_ms)
        try:
            then = (await read_point(self._bucket, key)).state()
        except NotFound:
            return [
                Finding(severity=Severity.WARNING, problem=Problem.MISSING, subject=key, detail="not in the bucket")
            ]
        except Corrupt as error:
            return [damaged_metadata(key, str(error))]
        needed = {data_key(row.object_id): row for row in _rows(then) if row.object_id not in state.objects}
        loose = [
            damaged_metadata(name, "the object is not pinned")
            for name, row in needed.items()
            if row.object_id not in pinned
        ]
        return loose + await self._check_once(then, needed, sizes, checked)

    async def _check_once(
        self, state: State, needed: Mapping[str, ObjectRow], sizes: Mapping[str, int], checked: dict[str, list[Finding]]
    ) -> list[Finding]:
        """Check a point's objects. `checked` has the findings of each object that an earlier point also needs."""
        readable = []
        for name in needed.keys() - checked.keys():
            row, size, checked[name] = needed[name], sizes.get(name), []
            if size == row.size:
                readable.append(row)
            else:
                checked[name].append(missing_object(row.object_id) if size is None else wrong_size(row, size))
        self._add_work(readable)
        for found in await self._check_objects(state, readable):
            checked.setdefault(found.subject, []).append(found)
        return [found for name in needed for found in checked[name]]

    def _compare_listing(self, state: State, listing: Iterable[ObjectStat]) -> list[Finding]:
        pinned = _pinned(state)
        return list(
            check_listing(
                state.objects,
                [ListedKey(key=stat.key, size=stat.size) for stat in listing],
                is_deleting=lambda number: number in pinned or state.object_or_deleting(number) is not None,
                is_leased=lambda number: _is_leased(state, number),
            )
        )

    async def _check_objects(self, state: State, rows: Sequence[ObjectRow]) -> list[Finding]:
        """COST: this walks all ranges of the state, so call it once for all objects."""
        ranges = _ranges_by_object(state, {row.object_id for row in rows}) if rows else {}

        async def check(row: ObjectRow) -> list[Finding]:
            async with self._gate:
                try:
                    return await self._check_object(row, ranges[row.object_id], state)
                except Refused as error:
                    return [await self._blame_object(data_key(row.object_id), error)]

        found: list[Finding] = []
        for first in range(0, len(rows), 1000):
            for each in await asyncio.gather(*map(check, rows[first : first + 1000])):
                found.extend(each)
        return found

    async def _blame_object(self, key: str, error: Refused) -> Finding:
        """Report an object as unreadable, as happens if the store finds its own checksum wrong.

        Raises Refused for an outage.
        """
        self._unreadable.add(key)
        if not isinstance(error.__cause__, BucketUnavailable) or len(self._unreadable) > UNREADABLE_MAX:
            raise error
        await self._bucket.get(HEAD_KEY, 0, 1)
        detail = f"the store answers, but fails to hand this out: {error.__cause__}"
        return Finding(severity=Severity.LOSS, problem=Problem.UNREADABLE, subject=key, detail=detail)

    async def _check_object(self, row: ObjectRow, ranges: Sequence[RangeRow], state: State) -> list[Finding]:
        """Check one object's index, checkpoints and optionally data. The checkpoints lie between the data and the index."""
        key = data_key(row.object_id)

        async def read(start: int, end: int) -> Buffer:
            return await self._bucket.get(key, start, end)

        try:
            index = decode_index(await read(row.index_position, row.size))
        except Corrupt as error:
            return [unreadable_index(row.object_id, error)]
        except NotFound:
            return [missing_object(row.object_id)]
        self._watching.advance(row.size - row.index_position)
        found = list(check_object(row, index, ranges, cluster_id=state.cluster_id))
        try:
            found += await self._check_checkpoints(row, index, read, state)
            if self._is_deep:
                async for entry, data in read_blocks(read, index.entries):
                    found.extend(check_data(row, entry, data))
                    self._watching.advance(len(data))
        except NotFound:
            return [missing_object(row.object_id)]
        except Corrupt as error:
            found.append(unreadable_index(row.object_id, error))
        return found

    async def _check_checkpoints(
        self, row: ObjectRow, index: ObjectIndex, read: ReadRange, state: State
    ) -> list[Finding]:
        pieces = [piece for piece in index.slices if piece.checkpoint_length]
        if not pieces:
            return []
        start = min(piece.checkpoint_position for piece in pieces)
        data = memoryview(await read(start, row.index_position))
        found: list[Finding] = []
        for piece in pieces:
            at = piece.checkpoint_position - start
            checkpoint = data[at : at + piece.checkpoint_length]
            found.extend(check_producers(row, piece, checkpoint, has_transactions=has_transactions(state)))
        return found

    async def _confirm(self, suspects: list[Finding], state: State, listing: dict[str, ObjectStat]) -> list[Finding]:
        """Return the suspected findings that persist in metadata that was read after them."""
        confirmed: list[Finding] = []
        again: dict[ObjectId, ObjectRow] = {}
        pinned = _pinned(state)
        for found in suspects:
            number = parse_data_key(found.subject)
            if number is None:
                confirmed.append(found)
            elif found.problem is Problem.ORPHAN:
                if number not in pinned and state.object_or_deleting(number) is None and not _is_leased(state, number):
                    age_ms = self._now_ms - listing[found.subject].modified_ms
                    confirmed.append(replace(found, age_ms=max(0, age_ms)))
            elif number in state.objects:
                again[number] = state.objects[number]
        readable = []
        for row in again.values():
            confirmed += (wrong := await self._size(row))
            if not wrong:
                readable.append(row)
        return confirmed + await self._check_objects(state, readable)

    async def _size(self, row: ObjectRow) -> list[Finding]:
        try:
            stat = await self._bucket.head(data_key(row.object_id))
        except NotFound:
            return [missing_object(row.object_id)]
        return [] if stat.size == row.size else [wrong_size(row, stat.size)]

    def _streams(self, state: State) -> list[Finding]:
        found = [damaged_metadata(_META_PREFIX, f"{name}: {detail}") for name, detail in broken_invariants(state)]
        for stream_id in state.streams:
            stream = state.streams[stream_id].row()
            found.extend(check_stream(stream))
        return found

    async def _later_object(self, state: State, listing: Iterable[ObjectStat]) -> list[Finding]:
        """Report the first object whose id has not been leased yet in `state`, which was read after the listing."""
        for stat in listing:
            number = parse_data_key(stat.key)
            if number is not None and number >= state.next_object_id:
                with suppress(Corrupt, NotFound):
                    index = await read_index(partial(self._bucket.get, stat.key), stat.size)
                    if index.header.object_id == number:
                        return [written_later(stat.key)]
        return []

    async def _other_keys(self) -> list[Finding]:
        """Check the WAL and metadata keys.

        ORDER: list first and read the head afterwards, so that it knows keys written meanwhile.
        """
        segments = {stat.key: parse_wal_segment_key(stat.key) async for stat in list_all(self._bucket, WAL_PREFIX)}
        listed = [ListedKey(key=stat.key, size=stat.size) async for stat in list_all(self._bucket, _META_PREFIX)]
        head, state = await read_cluster(self._bucket, self._rng)
        later = [key for key, place in segments.items() if place is not None and place[0] > state.last_epoch]
        return [
            *map(written_later, later[:1]),
            *check_meta_listing(listed, references=head.references, committed_seq=head.seq),
        ]


def _damaged_keys(findings: Iterable[Finding]) -> set[str]:
    """Return the subjects that a restore cannot copy whole."""
    return {each.subject for each in findings if each.severity is Severity.LOSS or each.problem is Problem.CHECKPOINT}


def _pinned(state: State) -> set[int]:
    return finish(points.pinned_ids(state))


def _rows(state: State) -> list[ObjectRow]:
    return [state.objects[number] for number in sorted(state.objects)]


def _ranges_by_object(state: State, wanted: set[ObjectId]) -> dict[ObjectId, list[RangeRow]]:
    ranges: dict[ObjectId, list[RangeRow]] = defaultdict(list)
    for stream_id in state.streams:
        for piece in state.streams[stream_id].row().ranges:
            if piece.object_id in wanted:
                ranges[piece.object_id].append(piece)
    return ranges


def _is_on_the_way(key: str, state: State) -> bool:
    """Whether the object is uncommitted, and its id is still leased."""
    number = parse_data_key(key)
    return number is not None and state.object_or_deleting(number) is None and _is_leased(state, number)


def _is_leased(state: State, number: ObjectId) -> bool:
    return 0 < number < state.next_object_id and not state.is_retired(number)
