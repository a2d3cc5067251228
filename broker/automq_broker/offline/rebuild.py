"""Writes rebuilt cluster metadata to S3 for `automq rescue`, which replaces metadata that was lost.

It writes filler objects for lost offsets, a metadata snapshot, and then the head by compare-and-swap.

Nothing changes until the head is written. A crash leaves an unused snapshot and fillers that the next rescue ignores.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, replace
from itertools import count
from random import Random

from automq_broker.bucket_client.checksum_retry import read_intact
from automq_broker.contract.durability import FEATURE
from automq_broker.contract.offset_gaps import GAP_OFFSETS
from automq_broker.controller.config import ELECTION_S, ControllerConfig
from automq_broker.controller.log.head_store import ConfirmedHead, HeadConflict, HeadStore
from automq_broker.kernel.errors import Bug, Corrupt, Refused
from automq_broker.kernel.ids import BrokerEpoch, ObjectId, Offset, StreamId
from automq_broker.log import checkpoint
from automq_broker.log.producer import NO_EPOCH, Producer
from automq_broker.metadata import durability, features, keyspaces, offset_gaps, restored, schemas_topic
from automq_broker.metadata.control import producer_id_floors, producer_ids
from automq_broker.metadata.invariants import findings
from automq_broker.metadata.rebuild import build_state
from automq_broker.metadata.rows import (
    NO_NODE,
    NO_UUID,
    ObjectRow,
    PartitionRow,
    RangeRow,
    StreamRow,
    StreamStatus,
    TopicRow,
)
from automq_broker.metadata.serde import head as heads
from automq_broker.metadata.serde.head import ActiveController, Head
from automq_broker.metadata.serde.snapshots import encode_snapshot
from automq_broker.metadata.state import State
from automq_broker.object_plans.rebuild import RescuedRange
from automq_broker.objects.encoder import (
    Batch,
    EncodedObject,
    ObjectHeader,
    ObjectIndex,
    ObjectKind,
    StreamSlice,
    encode_object,
)
from automq_broker.objects.keys import HEAD_KEY, data_key, snapshot_key
from automq_broker.offline.leader_epochs import with_leader_epochs
from automq_broker.offline.rebuild_plan import Filler, PlannedStream, PlannedTopic, RescuePlan
from automq_broker.offline.rescued_points import keep_points
from automq_broker.offline.survey import READS_AT_ONCE, SeenHead, highest_producer_id, last_commit
from automq_broker.ports import Bucket, Buffer, NotFound
from automq_broker.wire.batches import empty_batch

_CLOCKS_APART_MS = 3_600_000
"""The allowance for clock skew.

The last controller's clock may have been ahead, and no checkpoint need know its producer ids.
"""

_WATCH_S = 10
"""The minimum time to watch a head before replacing it. By default an active controller renews it every 3 s."""

_BATCH_OFFSETS_MAX = 1 << 31


@dataclass(frozen=True, slots=True)
class _Filled:
    """An S3 object of empty batches that stands in for a partition's lost offsets, with its metadata entry."""

    filler: Filler
    row: ObjectRow
    encoded: EncodedObject


def watch_seconds(seen: SeenHead) -> int:
    """Return the longest time that `watch_head` takes."""
    return _WATCH_S if seen.head is None else max(_WATCH_S, round(seen.head.expiry_s + ELECTION_S))


async def watch_head(bucket: Bucket, seen: SeenHead, waited: Callable[[float], None]) -> None:
    """Check that no controller renews the head. Raises Refused if one does.

    SAFETY: a released head is watched too. It stays released for seconds between two controllers, while brokers serve.
    """
    if seen.head is not None and seen.head.controller.node_id == NO_NODE:  # no broker has led since the last rescue
        return
    for _ in range(watch_seconds(seen)):
        await asyncio.sleep(1.0)
        waited(1.0)
        _, etag = await _head_now(bucket)
        if etag != seen.etag:
            raise Refused(
                f"a controller is at work, the head changes while it is watched: stop every broker first ({seen})"
            )


async def carry_out(
    bucket: Bucket, plan: RescuePlan, seen: SeenHead | None, *, rng: Random, now_ms: int
) -> tuple[Head, State]:
    """Store the plan's fillers, its state as a snapshot, and a head that replaces `seen` (None if there is no head).

    Returns once the head is confirmed, and is safe to repeat after a crash. Raises Refused if another process wrote a
    head meanwhile, and Bug if the state violates an invariant. In both cases only garbage was stored.
    """
    filled = await _fill(bucket, plan, now_ms)
    state = await build(bucket, await with_leader_epochs(bucket, plan), filled, now_ms)
    retrying = HeadStore(bucket, rng, ControllerConfig())
    for each in filled:
        await retrying.put(data_key(each.row.object_id), each.encoded.segments)
    nonce = f"{rng.getrandbits(128):032x}"
    seq, epoch = await last_commit(bucket) + 1, state.last_epoch
    verifiers: tuple[str, ...] = ()
    if seen is not None and seen.head is not None:
        seq, epoch = max(seq, seen.head.seq + 1), max(epoch, seen.head.epoch + 1)
        if seen.head.cluster_id == state.cluster_id:  # the cluster keeps its owner (`controller.ownership`)
            verifiers = seen.head.secret_verifiers
    key = snapshot_key(seq, nonce)
    await retrying.put(key, list(encode_snapshot(state)))
    head = Head(
        cluster_id=state.cluster_id,
        epoch=epoch,
        controller=ActiveController(node_id=NO_NODE, endpoint="", volume_uuid=NO_UUID, incarnation=NO_UUID),
        seq=seq,
        nonce=nonce,
        renew_s=0.0,
        is_released=True,
        snapshot=key,
        snapshot_seq=seq,
        secret_verifiers=verifiers,
    )
    await _put_head(bucket, retrying, head, seen)
    return head, state


def lost_ends(plan: RescuePlan) -> dict[int, tuple[int, int]]:
    """Return the gaps of the streams that continue in a WAL which ends before the older metadata's committed end."""
    if (older := plan.older) is None:
        return {}
    ends = {key: each.opens[-1][1] for key, each in plan.streams.items() if key in older.streams}
    return {
        key: (end, offset_gaps.known_end(older, older.streams[key]) + GAP_OFFSETS)
        for key, end in ends.items()
        if end < older.streams[key].committed_end
    }


async def build(bucket: Bucket, plan: RescuePlan, filled: list[_Filled], now_ms: int) -> State:
    """Build the plan's metadata state, and check all its invariants."""
    places = plan.places()
    fillers: dict[StreamId, list[_Filled]] = defaultdict(list)
    for each in filled:
        fillers[each.filler.stream_id].append(each)
    rows = {
        stream_id: _stream_row(places[stream_id], stream, fillers[stream_id])
        for stream_id, stream in plan.streams.items()
    }
    older = plan.older.next_producer_id if plan.older else 0
    highest = await highest_producer_id(bucket, rows.values())
    state = build_state(
        plan.cluster_id,
        topics=[_topic_row(topic, plan.streams) for topic in plan.topics],
        streams=rows.values(),
        objects=[*map(_object_row, plan.objects), *(each.row for each in filled)],
        last_epoch=plan.last_epoch,
        next_stream_id=plan.next_stream_id,
        next_object_id=plan.next_object_id + len(filled),
        next_producer_id=max(older, highest + 1, producer_ids.first_at(now_ms + _CLOCKS_APART_MS)) + 1_000_000,
        trash={topic.topic_id: topic.trashed for topic in plan.topics if topic.trashed is not None},
        keeps=plan.older,
    )
    if plan.older is None:
        state.replay(features.of_new_cluster())
        state.replay(keyspaces.GUESSED_LEVELS.record({FEATURE: None}))
    state.replay(features.required_record(state))
    keep_points(state, plan.points, now_ms)
    for default in durability.kept_default(plan.older) if plan.older else ():
        state.replay(default)
    for gaps in offset_gaps.added(state, lost_ends(plan)):
        state.replay(gaps)
    for record in producer_id_floors.raised(state, state.streams.values()):  # nothing proves that a log is complete
        state.replay(record)
    state.replay(
        keyspaces.SCHEMA_LOSSES.record({schemas_topic.DATA_LOST_MS: now_ms})
    )  # even if the whole topic is lost
    if plan.topics:  # SAFETY: the configs may be outdated, and the records may have aged during the outage
        state.replay(restored.of_rescued_cluster(state, now_ms))
    if broken := findings(state):
        raise Bug(f"the rescued metadata breaks an invariant: {broken[0].invariant}: {broken[0].detail}")
    return state


async def _put_head(bucket: Bucket, retrying: HeadStore, head: Head, seen: SeenHead | None) -> None:
    try:
        if seen is None or seen.head is not None:
            base = None if seen is None or seen.head is None else ConfirmedHead(seen.head, seen.etag)
            await retrying.swap_head(head, base)
        else:
            await _replace_damaged(bucket, head, seen)
    except HeadConflict as other:
        raise Refused(f"nothing was changed, another process put a head meanwhile: {other}") from other


async def _replace_damaged(bucket: Bucket, head: Head, seen: SeenHead) -> None:
    """Replace an unreadable head. It cannot be identified by content, so try once by its ETag and read back the result."""
    data = heads.build(head)
    try:
        await bucket.put_if_match(HEAD_KEY, data, seen.etag)
    finally:
        now, _ = await _head_now(bucket)
    if now != data:
        raise Refused("the damaged head changed meanwhile: stop every broker, then try again")


async def _head_now(bucket: Bucket) -> tuple[bytes, str]:
    try:
        return await bucket.get_with_etag(HEAD_KEY)
    except NotFound:
        return b"", ""


async def _fill(bucket: Bucket, plan: RescuePlan, now_ms: int) -> list[_Filled]:
    places, gate = plan.places(), asyncio.Semaphore(READS_AT_ONCE)

    async def filled(filler: Filler, object_id: int) -> _Filled:
        async with gate:
            checkpoint_data = await _checkpoint_of(bucket, filler, plan.streams[filler.stream_id])
        return _filler_object(plan, places[filler.stream_id], filler, checkpoint_data, ObjectId(object_id), now_ms)

    fillers = [filler for stream in plan.streams.values() for filler in stream.fillers]
    return await asyncio.gather(*map(filled, fillers, count(plan.next_object_id)))


async def _checkpoint_of(bucket: Bucket, filler: Filler, stream: PlannedStream) -> bytes:
    """Return a checkpoint of the transactions that were open at the filler's end, as far as the next range knows them.

    SAFETY: without it the log counts as stable there, and readers of earlier records never learn of a later abort.
    """
    following = next((piece for piece in stream.ranges if piece.start == filler.end), None)
    if following is None or not following.checkpoint_length:
        return b""
    key, start = data_key(following.object_id), following.checkpoint_position
    try:
        return await read_intact(
            lambda: bucket.get(key, start, start + following.checkpoint_length),
            lambda data: _open_at(filler.end, data),
        )
    except (Corrupt, Refused):  # `automq verify` reports it; it must not block the rescue
        await _head_now(bucket)  # SAFETY: raises in an outage, which must not be taken for corruption
        return b""


def _open_at(offset: Offset, later: Buffer) -> bytes:
    """Return a checkpoint of the transactions that began below `offset` and are open or aborted in the checkpoint `later`."""
    producers = {key: each for key, each in checkpoint.decode(later)[1].items() if each.is_open}
    for aborted in checkpoint.decode_aborted(later)[1]:
        if aborted.first_offset < offset:
            producers[aborted.producer_id] = Producer(NO_EPOCH, 0)
            producers[aborted.producer_id].transaction_start = aborted.first_offset
    return checkpoint.encode(offset, producers)


def _filler_object(
    plan: RescuePlan,
    place: tuple[PlannedTopic, int],
    filler: Filler,
    checkpoint_data: bytes,
    object_id: ObjectId,
    now_ms: int,
) -> _Filled:
    topic, partition = place
    stream = plan.streams[filler.stream_id]
    header = ObjectHeader(
        cluster_id=plan.cluster_id,
        node_id=stream.owner,
        broker_epoch=BrokerEpoch(plan.last_epoch),
        object_id=object_id,
        created_ms=now_ms,
        kind=ObjectKind.STREAM,
    )
    piece = StreamSlice(
        stream_id=filler.stream_id,
        topic_id=topic.topic_id,
        topic=topic.name,
        partition=partition,
        stream_epoch=filler.epoch,
        batches=_empty_batches(filler),
        checkpoint=checkpoint_data,
    )
    encoded = encode_object(header, [piece])
    row = ObjectRow(
        object_id=object_id,
        size=encoded.size,
        crc=encoded.crc,
        node_id=stream.owner,
        kind=int(ObjectKind.STREAM),
        created_ms=now_ms,
        index_position=encoded.index_position,
    )
    return _Filled(filler, row, encoded)


def _empty_batches(filler: Filler) -> list[Batch]:
    batches = []
    for start in range(filler.start, filler.end, _BATCH_OFFSETS_MAX):
        end = min(filler.end, start + _BATCH_OFFSETS_MAX)
        data = empty_batch(start, end - start, filler.epoch, filler.max_timestamp)
        batches.append(Batch(Offset(start), Offset(end - 1), 0, filler.max_timestamp, [data]))
    return batches


def _topic_row(topic: PlannedTopic, streams: Mapping[StreamId, PlannedStream]) -> TopicRow:
    return TopicRow(
        topic_id=topic.topic_id,
        name=topic.name,
        is_internal=topic.is_internal,
        created_ms=topic.created_ms,
        partitions=tuple(
            PartitionRow(index=index, stream_id=stream_id, owner=streams[stream_id].owner)
            for index, stream_id in topic.streams.items()
        ),
        configs=dict(topic.configs),
    )


def _stream_row(place: tuple[PlannedTopic, int], stream: PlannedStream, filled: list[_Filled]) -> StreamRow:
    topic, partition = place
    rows = [_range_row(piece) for piece in stream.ranges] + [_filler_row(each) for each in filled]
    return StreamRow(
        stream_id=stream.stream_id,
        topic_id=topic.topic_id,
        partition=partition,
        epoch=stream.epoch,
        status=StreamStatus.CLOSED,
        owner=NO_NODE,
        start_offset=stream.start_offset,
        committed_end=stream.committed_end,
        opens=stream.opens,
        ranges=sorted(rows, key=lambda row: row.start),
    )


def _filler_row(filled: _Filled) -> RangeRow:
    (one,) = filled.encoded.ranges
    return RangeRow(**asdict(replace(one, records=0)), object_id=filled.row.object_id)


def _range_row(piece: RescuedRange) -> RangeRow:
    return RangeRow(**asdict(piece))


def _object_row(index: ObjectIndex) -> ObjectRow:
    header = index.header
    return ObjectRow(
        object_id=header.object_id,
        size=index.size,
        crc=index.crc,
        node_id=header.node_id,
        kind=int(header.kind),
        created_ms=header.created_ms,
        index_position=index.index_position,
    )
