"""Runs the steps of a restore in order, and resumes or recognises an earlier run."""

import zlib
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from random import Random

from automq_broker.bucket_client.checksum_retry import read_intact
from automq_broker.contract.durability import Durability
from automq_broker.contract.offset_gaps import gap_size
from automq_broker.controller.config import ControllerConfig
from automq_broker.controller.log.head_store import HeadConflict, HeadStore
from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.kernel.ids import BrokerEpoch, ObjectId
from automq_broker.metadata import features, json_rows, links, points, restored
from automq_broker.metadata.durability import Policy
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.metadata.keyspaces import RestoreOrigin
from automq_broker.metadata.rows import NO_NODE, NO_UUID, UNPLACED, ObjectRow, RangeRow
from automq_broker.metadata.serde import head as heads
from automq_broker.metadata.serde.snapshots import encode_snapshot
from automq_broker.metadata.state import State
from automq_broker.objects import keys
from automq_broker.objects.encoder import ObjectHeader, ObjectKind
from automq_broker.offline.backup.target import list_backups
from automq_broker.offline.bucket import DeadlineBucket
from automq_broker.offline.damage import Loss, joined, summary
from automq_broker.offline.metadata import read_cluster
from automq_broker.offline.object_copy import ObjectCopier
from automq_broker.offline.points import ListedPoint, read_point
from automq_broker.offline.restore import gaps, new_metadata, next_offsets
from automq_broker.offline.restore.extraction import extract
from automq_broker.offline.restore.log_ends import LogEnds
from automq_broker.offline.restore.selection import objects_of, selected_topics
from automq_broker.offline.restore.storage import exists, put_if_absent
from automq_broker.offline.restore.users import take_newest_users
from automq_broker.offline.survey import list_all
from automq_broker.ports import Buffer, NotFound

_NONCE = "restore"
_SNAPSHOT_KEY = keys.snapshot_key(1, _NONCE)
_START_AGAIN = "To restore another point, empty the new prefix first"


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreRequest:
    """What a user asks to restore. Without `point` it is the newest, and without `topics` all."""

    source: str
    """See `RestoreOrigin.source`."""
    point: int | None = None
    topics: tuple[str, ...] = ()
    """Sorted, and without repeats."""
    has_users_of_point: bool = False
    """Whether the cluster gets the point's users and ACLs, and not the newest that the source knows."""
    accepts_loss: bool = False
    """Whether the records in damaged objects are left out. Otherwise they fail the restore."""
    has_gap: bool = True
    """Whether new records get offsets beyond those that the source may have used since the point."""

    def matches(self, origin: RestoreOrigin) -> bool:
        """Whether an earlier run had this request."""
        return (self.source, self.topics) == (origin.source, origin.topics) and self.point in (None, origin.point)


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreResult:
    """A restored cluster's origin and present size. `is_repeat` means that an earlier run had completed it."""

    origin: RestoreOrigin
    topics: int
    regional_topics: int
    has_copies: bool
    """Whether the restored feature levels allow second copies."""
    objects: int
    size_bytes: int
    is_repeat: bool
    losses: tuple[Loss, ...] = ()
    """The records that this run has left out."""
    gap_offsets: int = 0
    """The least number of offsets that this run makes each partition skip."""


class DamagedPoint(Refused):
    """Raised when a restore point is damaged, so that another run would fail too. `losses` is empty if all of it is lost."""

    def __init__(self, message: str, losses: tuple[Loss, ...] = ()) -> None:
        super().__init__(message)
        self.losses = losses


async def finished(target: DeadlineBucket, request: RestoreRequest, rng: Random) -> RestoreResult | None:
    """Return the result of this request if it is complete, or None if `target` has no head.

    Raises Refused if it holds another cluster.
    """
    if not await exists(target, keys.HEAD_KEY):
        return None
    _, state = await read_cluster(target, rng)
    origin = restored.origin(state)
    if origin is None or not request.matches(origin):
        which = "" if origin is None else f", restored from {_describe(origin)}"
        raise Refused(f"the new prefix is not empty: it holds cluster {state.cluster_id}{which}")
    if await exists(target, keys.RESTORE_KEY):
        await _delete_plan(target)
    return _result(state, origin, is_repeat=True)


async def restore(
    source: DeadlineBucket,
    target: DeadlineBucket,
    request: RestoreRequest,
    *,
    rng: Random,
    now_ms: int,
    total: Callable[[float], None] = lambda _: None,
    advance: Callable[[float], None] = lambda _: None,
) -> RestoreResult:
    """Create the cluster in `target`, or complete an earlier run. `total` and `advance` get the progress in bytes.

    Raises Refused or DamagedPoint. Unless the head was written, brokers then refuse the prefix, or it is still empty.
    """
    if (done := await finished(target, request, rng)) is not None:
        return done
    try:
        if (origin := await _stored_plan(target)) is None:
            await _check_keys(target, is_resumed=False)
            origin = await _new_plan(source, request, rng, now_ms)
            await put_if_absent(target, keys.RESTORE_KEY, [_encode_plan(origin)])
            origin = await _stored_plan(target)  # another run may have been faster
        # ORDER: a broker or another run may have written a head before the plan was stored.
        if (done := await finished(target, request, rng)) is not None:
            return done
        if origin is None or not request.matches(origin):
            which = "" if origin is None else f" of {_describe(origin)}"
            raise Refused(
                f"the new prefix holds an unfinished restore{which}: repeat that command, or empty the prefix"
            )
        await _check_keys(target, is_resumed=True)
        state, losses = await _write_data(source, target, origin, request, rng=rng, total=total, advance=advance)
        if request.has_gap:
            await next_offsets.add_gaps(state, source, origin, rng)
        if not request.has_users_of_point:
            await take_newest_users(state, source, origin.source_cluster_id, rng)
    except NotFound as error:
        raise Refused(f"{error}: the restore point has expired, or was deleted or pruned. {_START_AGAIN}") from error
    except Corrupt as error:
        raise DamagedPoint(f"the restore point is damaged: {error}. {_START_AGAIN}") from error
    await _write_head(target, state, rng)
    await _delete_plan(target)
    gap_offsets = gap_size(origin.restored_ms - origin.point_ms) if request.has_gap else 0
    return replace(_result(state, origin, is_repeat=False), losses=losses, gap_offsets=gap_offsets)


async def _stored_plan(target: DeadlineBucket) -> RestoreOrigin | None:
    try:
        return await read_intact(partial(target.get, keys.RESTORE_KEY), _decode_plan)
    except NotFound:
        return None


def _encode_plan(origin: RestoreOrigin) -> bytes:
    """Return one line of JSON, and a line with its CRC-32."""
    text = json_rows.encode(origin).encode()
    return b"%s\n%08x" % (text, zlib.crc32(text))


def _decode_plan(data: Buffer) -> RestoreOrigin:
    text, _, crc = bytes(data).partition(b"\n")
    if crc != b"%08x" % zlib.crc32(text):
        raise Refused(f"the new prefix has a damaged object {keys.RESTORE_KEY}: empty the prefix and start again")
    return json_rows.decode(RestoreOrigin, text.decode())


async def _delete_plan(target: DeadlineBucket) -> None:
    await target.with_retries(lambda: target.bucket.delete_many([keys.RESTORE_KEY]))


async def _check_keys(target: DeadlineBucket, *, is_resumed: bool) -> None:
    """Raise Refused if the prefix has an object that is not from this restore, or from a refused broker's startup check.

    SAFETY: a plan may outlive its restore. If the cluster has run and lost its head since, it needs a rescue instead.
    """
    own = (keys.SELFTEST_PREFIX, keys.RESTORE_KEY, *((keys.DATA_PREFIX, _SNAPSHOT_KEY) if is_resumed else ()))
    async for stat in list_all(target, ""):
        if not stat.key.startswith(own):
            raise Refused(f"the new prefix is not empty: it has the object {stat.key}")


async def _new_plan(source: DeadlineBucket, request: RestoreRequest, rng: Random, now_ms: int) -> RestoreOrigin:
    stored = await read_point(source, await _point_key(source, request, rng))
    point = stored.state()
    selected_topics(point, request.topics)  # refuses a mistyped name before anything is written
    return RestoreOrigin(
        source=request.source,
        source_cluster_id=stored.cluster_id,
        point=stored.number,
        point_ms=stored.created_ms,
        cluster_id=heads.new_cluster_id(rng.randbytes(16)),
        restored_ms=now_ms,
        topics=request.topics,
        # A link would copy all of its source's other topics
        links={} if request.topics else {link.name: link.is_paused for link in links.all_links(point)},
    )


async def _points(source: DeadlineBucket, rng: Random) -> list[ListedPoint]:
    """Return the source's points. If it has readable metadata, only its confirmed points count."""
    listed = await list_backups(source)
    with suppress(Refused, Corrupt):  # a backup has none, and a cluster may have lost it
        _, state = await read_cluster(source, rng)
        confirmed = {(each.number, each.created_ms) for each in points.confirmed(state)}
        listed = [each for each in listed if (each.number, each.created_ms) in confirmed]
    return listed


async def _point_key(source: DeadlineBucket, request: RestoreRequest, rng: Random) -> str:
    listed = await _points(source, rng)
    if not listed:
        raise Refused(
            f"{request.source} has no restore point or backup: wrong bucket or prefix? If its objects were deleted, a "
            "bucket with versioning may still have them"
        )
    if not (matching := [each for each in listed if request.point in (None, each.number)]):
        numbers = ", ".join(str(each.number) for each in listed[-20:])
        raise Refused(f"{request.source} has no restore point {request.point}; its latest are {numbers}")
    return max(matching, key=lambda each: (each.number, each.created_ms)).key


async def _write_data(
    source: DeadlineBucket,
    target: DeadlineBucket,
    origin: RestoreOrigin,
    request: RestoreRequest,
    *,
    rng: Random,
    total: Callable[[float], None],
    advance: Callable[[float], None],
) -> tuple[State, tuple[Loss, ...]]:
    """Write all data objects. Return the state that refers to them, and the records that it lacks."""
    point = (await read_point(source, keys.point_key(origin.point, origin.point_ms))).state()
    topics = new_metadata.topic_rows(point, selected_topics(point, origin.topics), origin)
    rows = objects_of(point, topics)
    total(sum(row.size for row in rows))
    # A restore deletes every transactional id, so damage to their log costs nothing.
    unneeded = {each.stream_id for topic in topics if topic.name == TRANSACTIONS_TOPIC for each in topic.partitions}
    objects, lost = await _copy(
        source, target, rows, origin, lambda each: request.accepts_loss or each.stream_id in unneeded, advance
    )
    if lost:
        await _check_not_removed(source, origin, rng)
    planned = await gaps.plan_gaps(source, point, lost)
    losses = joined(each for gap in planned if gap.filler.stream_id not in unneeded for each in gap.losses)
    if losses and not request.accepts_loss:
        raise DamagedPoint(
            f"point {origin.point} has damaged or missing objects, with {summary(losses)}. Add --accept-loss to restore "
            f"all other records. {_START_AGAIN}",
            losses,
        )
    epoch = new_metadata.first_epoch(point, origin.restored_ms)
    header = ObjectHeader(
        cluster_id=origin.cluster_id,
        node_id=UNPLACED,
        broker_epoch=BrokerEpoch(epoch),
        object_id=ObjectId(point.next_object_id),
        created_ms=origin.restored_ms,
        kind=ObjectKind.STREAM_SET,
    )
    objects, fillers = await gaps.fill(target, objects, planned, header)
    objects += fillers
    header = replace(header, object_id=ObjectId(header.object_id + len(fillers)))
    ends = LogEnds(
        target=target, point=point, objects={row.object_id: row for row in objects}, header=header, epoch=epoch
    )
    objects += await ends.append(topics, new_metadata.stream_rows(point, topics, objects, epoch))
    return new_metadata.build(point, origin, topics, objects), losses


async def _copy(
    source: DeadlineBucket,
    target: DeadlineBucket,
    rows: list[ObjectRow],
    origin: RestoreOrigin,
    may_lose: Callable[[RangeRow], bool],
    advance: Callable[[float], None],
) -> tuple[list[ObjectRow], list[RangeRow]]:
    """Copy whole objects, and extract the ranges of shared or damaged ones. Return the new rows and the lost ranges."""
    sizes = {stat.key: stat.size async for stat in list_all(target, keys.DATA_PREFIX)}
    whole = {
        row.object_id: row
        for row in rows
        if not origin.topics or row.kind == ObjectKind.STREAM
        if sizes.get(keys.data_key(row.object_id), row.size) == row.size  # otherwise an earlier run has extracted it
    }
    crcs = (
        await ObjectCopier(source, target, new_cluster_id=origin.cluster_id, advance=advance).copy(whole.values())
    ).crcs
    extracted, lost = await extract(
        source,
        target,
        [row for row in rows if row.object_id not in crcs],
        origin.cluster_id,
        may_lose=may_lose,
        advance=lambda row: advance(0 if row.object_id in whole else row.size),
    )
    return [*(replace(row, crc=crcs[number]) for number, row in whole.items() if number in crcs), *extracted], lost


async def _check_not_removed(source: DeadlineBucket, origin: RestoreOrigin, rng: Random) -> None:
    """Raise NotFound if the point was removed during the restore. Its objects are then missing, but not lost."""
    if (origin.point, origin.point_ms) not in {(each.number, each.created_ms) for each in await _points(source, rng)}:
        raise NotFound(f"the source no longer has point {origin.point}")


async def _write_head(target: DeadlineBucket, state: State, rng: Random) -> None:
    await put_if_absent(target, _SNAPSHOT_KEY, list(encode_snapshot(state)))
    head = heads.Head(
        cluster_id=state.cluster_id,
        epoch=0,
        controller=heads.ActiveController(node_id=NO_NODE, endpoint="", volume_uuid=NO_UUID, incarnation=NO_UUID),
        seq=1,
        nonce=_NONCE,
        renew_s=0.0,
        is_released=True,
        snapshot=_SNAPSHOT_KEY,
        snapshot_seq=1,
    )
    try:
        await HeadStore(target, rng, ControllerConfig()).swap_head(head, None)
    except HeadConflict as other:
        if other.found.head.cluster_id != state.cluster_id:  # otherwise its brokers have started already
            raise Refused(f"a broker has created cluster {other.found.head.cluster_id} in the new prefix") from other


def _describe(origin: RestoreOrigin) -> str:
    topics = f" with --topics {','.join(origin.topics)}" if origin.topics else ""
    return f"point {origin.point} in {origin.source}{topics}"


def _result(state: State, origin: RestoreOrigin, *, is_repeat: bool) -> RestoreResult:
    policy = Policy(state)
    return RestoreResult(
        origin=origin,
        topics=sum(not state.stored_topics[each].is_internal for each in state.topic_ids.values()),
        regional_topics=sum(policy.wanted(name) is Durability.REGIONAL for name in state.topic_ids),
        has_copies=features.has_copies(state),
        objects=len(state.objects),
        size_bytes=sum(row.size for row in state.objects.values()),
        is_repeat=is_repeat,
    )
