"""Derives new cluster metadata from the S3 objects and WALs that remain after the metadata was lost.

This is the planning stage of `automq rescue`, which also lists every loss. Does no I/O.

Ranges come from the objects alone, because only those can be read. Surviving older metadata adds what objects do not
contain: empty topics and partitions, trims, deletions and configs. The WALs reveal streams whose records were never
uploaded. A stream that belongs to no known partition becomes a topic of its own, so that its records are not lost.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from itertools import pairwise
from uuid import UUID

from automq_broker.contract.durability import DEFAULT_CONFIG
from automq_broker.contract.restore import RELEASE_COMMAND
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.ids import NodeId, Offset, StreamEpoch, StreamId
from automq_broker.metadata import durability
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from automq_broker.metadata.rebuild import EPOCH_MARGIN
from automq_broker.metadata.rows import NO_NODE, UNPLACED, StreamRow, TrashedTopic, is_trash_name, original_name
from automq_broker.metadata.serde.head import new_cluster_id
from automq_broker.object_plans.rebuild import LeftOut, RescuedRange, RescuedStream, rebuild
from automq_broker.offline.diverged_histories import choose_tails, contested_ids, known_streams, without_replaced_topics
from automq_broker.offline.rebuild_plan import Filler, PlannedStream, PlannedTopic, RescuePlan, WalTail
from automq_broker.offline.rescued_points import POINT_DAYS
from automq_broker.offline.restored_topics import CurrentNames
from automq_broker.offline.survey import Survey

ID_MARGIN = 1_000_000
"""The margin added to object and stream ids, to skip ids that left no trace but may still be in use."""

TRASH_DAYS = 7
"""The least time that a rescue leaves a topic in the trash, because it may have been restored without a later upload."""

UNNAMED_TOPIC = "rescued-stream-{}"

PARTITIONS_SETTINGS = {
    "__consumer_offsets": "offsets.topic.num.partitions",
    TRANSACTIONS_TOPIC: "transaction.state.log.num.partitions",
    SHARE_STATE_TOPIC: "share.coordinator.state.topic.num.partitions",
}

_DELETED_OR_UNSEEN = "their topic was deleted, or an earlier rescue did not see this log: then add --objects-only"


def plan_rescue(
    survey: Survey,
    *,
    cluster_id: str | None,
    wal_tails: Sequence[WalTail],
    node_id: NodeId,
    partitions_of: Mapping[str, int],
    new_ids: Iterable[UUID],
    now_ms: int,
) -> RescuePlan:
    """Return the rescue plan, which is deterministic. `partitions_of` sets the partition counts of internal topics.

    Raises Refused if nothing is left, or if the cluster id is unknown.
    """
    return _Planner(survey, cluster_id, wal_tails, node_id, partitions_of, new_ids, now_ms).plan()


class _Planner:
    """Derives replacement cluster metadata from the data objects in S3 and any older metadata that still loads."""

    def __init__(
        self,
        survey: Survey,
        cluster_id: str | None,
        wal_tails: Sequence[WalTail],
        node_id: NodeId,
        partitions_of: Mapping[str, int],
        new_ids: Iterable[UUID],
        now_ms: int,
    ) -> None:
        named = cluster_id or (survey.head.head.cluster_id if survey.head and survey.head.head else None)
        self._new_ids = iter(new_ids)
        names = CurrentNames(survey, named, self._new_ids, now_ms)
        self._survey = survey = names.survey
        self._older = None if survey.older is None else survey.older.state
        self._node_id = node_id
        self._partitions_of = partitions_of
        self._now_ms = now_ms
        rebuilt = rebuild(survey.objects, cluster_id=named, known=known_streams(self._older))
        self._rescued = without_replaced_topics(rebuilt, self._older)
        self._cluster_id = named or self._rescued.cluster_id
        self._found = {stream.stream_id: stream for stream in self._rescued.streams}
        self._seen = {piece.stream_id for _, index, _ in survey.objects for piece in index.slices}
        self._topics: dict[UUID, PlannedTopic] = {}
        self._left_out = [*survey.unreadable, *self._rescued.left_out]
        self._tails, self._losses = choose_tails(wal_tails, self._rescued, self._older)
        self._contested = contested_ids(self._rescued, self._older)
        self._last_logged_epoch = max((tail.stream_epoch for tail in wal_tails), default=0)
        self._notes = names.notes
        older_next = self._older.next_stream_id if self._older else 0
        self._known_end = max([older_next, self._rescued.next_stream_id, 1, *(each + 1 for each in self._tails)])
        self._fresh_stream_id = self._known_end + ID_MARGIN

    def plan(self) -> RescuePlan:
        if not self._cluster_id and self._survey.is_newborn:
            self._cluster_id = new_cluster_id(next(self._new_ids).bytes)
        if not self._cluster_id:
            raise Refused("the cluster id is unknown, because there is no head and no object: give --cluster-id")
        if not self._found and self._older is None and not self._tails and not self._survey.is_newborn:
            raise Refused("nothing is left to rebuild from: no object and no snapshot can be read")
        self._take_older_topics()
        self._take_found_topics()
        self._add_transactions_topic()
        taken = {stream_id for each in self._topics.values() for stream_id in each.streams.values()}
        for topic in self._topics.values():
            self._fill_partitions(topic, taken)
        self._take_unnamed_tails()
        self._suspend_cleanup()
        self._keep_trash()
        streams = {
            stream_id: self._stream(topic, partition, stream_id)
            for topic in self._topics.values()
            for partition, stream_id in topic.streams.items()
        }
        used = {piece.object_id for stream in streams.values() for piece in stream.ranges}
        self._note_unknowns()
        self._note_owners(streams.values())
        self._note_displaced()
        return RescuePlan(
            cluster_id=self._cluster_id,
            source=self._survey.older.source if self._survey.older else "objects alone",
            older=self._older,
            topics=tuple(sorted(self._topics.values(), key=lambda topic: topic.name)),
            streams=streams,
            objects=tuple(index for index in self._rescued.objects if index.header.object_id in used),
            left_out=tuple(self._left_out),
            losses=tuple(dict.fromkeys(self._losses)),
            notes=tuple(self._notes),
            last_epoch=self._last_epoch() + EPOCH_MARGIN,
            next_stream_id=self._fresh_stream_id,
            next_object_id=self._next_object_id() + ID_MARGIN,
            points=self._survey.points,
        )

    def _last_epoch(self) -> int:
        older = self._older.last_epoch if self._older else 0
        return max(self._rescued.next_epoch, self._survey.last_wal_epoch, older)

    def _next_object_id(self) -> int:
        older = self._older.next_object_id if self._older else 0
        return max(self._survey.next_object_id, self._rescued.next_object_id, older, 1)

    # topics

    def _take_older_topics(self) -> None:
        older = self._older
        for row in map(older.topic_row, older.stored_topics.values()) if older else ():
            self._topics[row.topic_id] = PlannedTopic(
                topic_id=row.topic_id,
                name=row.name,
                is_internal=row.is_internal,
                created_ms=row.created_ms,
                configs=row.configs,
                streams={
                    each.index: self._fresh_stream() if each.stream_id in self._contested else each.stream_id
                    for each in row.partitions
                },
            )

    def _take_found_topics(self) -> None:
        """Add the topics and partitions that only objects know.

        They are newer than the older metadata, unless it shows them deleted.
        """
        known = {key: topic for topic in self._topics.values() for key in topic.streams.values()}
        made_again = {each.topic_id: known[key] for key, each in self._found.items() if key in known}
        by_name = {topic.name: topic for topic in self._topics.values()}
        for stream in sorted(self._found.values(), key=lambda one: one.stream_id):
            if stream.stream_id in known:
                continue
            if self._was_given(stream.stream_id) and stream.stream_id not in self._contested:
                del self._found[stream.stream_id]
                reason = f"topic {stream.topic} was deleted before {self._survey.older and self._survey.older.source}"
                self._left_out.append(LeftOut(subject=f"stream {stream.stream_id}", reason=reason))
                continue
            topic = self._topics.get(stream.topic_id) or made_again.get(stream.topic_id)
            if topic is None:
                if stream.topic in by_name:
                    self._remove_replaced(by_name[stream.topic])
                topic = by_name[stream.topic] = self._topics[stream.topic_id] = PlannedTopic(
                    topic_id=stream.topic_id,
                    name=stream.topic,
                    is_internal=stream.topic in INTERNAL_TOPICS,
                    created_ms=stream.created_ms,
                )
            topic.streams[stream.partition] = stream.stream_id

    def _add_transactions_topic(self) -> None:
        """Add `__transaction_state` for copied transactions. SAFETY: without it, aborted records would be served."""
        if self._survey.has_copied_transactions:
            topic_id = next(self._new_ids)
            self._topics[topic_id] = PlannedTopic(
                topic_id=topic_id,
                name=TRANSACTIONS_TOPIC,
                is_internal=True,
                created_ms=self._now_ms,
                streams={0: self._fresh_stream()},
            )

    def _was_given(self, stream_id: int) -> bool:
        return self._older is not None and stream_id < self._older.next_stream_id

    def _remove_replaced(self, topic: PlannedTopic) -> None:
        """Remove a topic whose name a stream has with another id. One of the two was deleted or lost, and then recreated."""
        del self._topics[topic.topic_id]
        self._notes.append(f"topic {topic.name} of id {topic.topic_id} is replaced by another topic of that name")

    def _fill_partitions(self, topic: PlannedTopic, used: set[StreamId]) -> None:
        """Add the partitions that have no uploaded records, as far as the other partitions imply them.

        `used` has the stream ids of all topics, and gets the new ones.

        SAFETY: an internal topic's partition count comes from the older metadata if possible. Another count would map
        groups to other partitions.
        """
        is_known = self._older is not None and topic.topic_id in self._older.stored_topics
        least = 0 if is_known else self._partitions_of.get(topic.name, 0)
        count = max([*(index + 1 for index in topic.streams), least])
        if least:
            self._notes.append(
                f"objects do not know how many partitions {topic.name} had; unless it was {count}, its coordinators "
                f"will not find their state: rescue with --set {PARTITIONS_SETTINGS[topic.name]}=N"
            )
        missing = [partition for partition in range(count) if partition not in topic.streams]
        for partition in missing:
            topic.streams[partition] = self._likely_stream(topic, partition, used)
            used.add(topic.streams[partition])
        guessed = ", ".join(str(each) for each in missing if topic.streams[each] in self._tails)
        if guessed and not topic.is_internal:
            self._notes.append(
                f"topic {topic.name}, partition {guessed}: records in a WAL were matched by neighbouring stream ids; "
                "if partitions were ever added to the topic, check that these records are its own"
            )
        topic.streams = dict(sorted(topic.streams.items()))

    def _likely_stream(self, topic: PlannedTopic, partition: int, used: set[StreamId]) -> StreamId:
        """Guess a partition's stream id, for records that only a WAL holds.

        Partitions created together have consecutive ids.
        """
        nearest = min(topic.streams, key=lambda known: abs(known - partition))
        likely = StreamId(topic.streams[nearest] - nearest + partition)
        is_taken = likely in used or likely in self._seen or self._was_given(likely)
        return likely if 0 < likely < self._known_end and not is_taken else self._fresh_stream()

    def _fresh_stream(self) -> StreamId:
        self._fresh_stream_id += 1
        return StreamId(self._fresh_stream_id - 1)

    def _take_unnamed_tails(self) -> None:
        """Create a topic for each WAL tail that belongs to no partition.

        SAFETY: this includes tails of a topic that another of its name replaced. After an old head it may be the newer
        of the two.
        """
        live = self._older.streams if self._older else ()
        used = {stream_id for topic in self._topics.values() for stream_id in topic.streams.values()}
        for tail in self._tails.values():
            if tail.stream_id in used:
                continue
            subject = f"records {tail.first_offset}..{tail.end_offset - 1} of stream {tail.stream_id} in the WAL"
            is_deleted = self._was_given(tail.stream_id) and tail.stream_id not in live
            if tail.stream_id in self._seen:
                if not is_deleted and tail.first_offset < tail.end_offset:
                    self._losses.append(f"{subject}: their topic is replaced by another topic of that name")
                continue
            if is_deleted:
                self._left_out.append(LeftOut(subject=subject, reason=_DELETED_OR_UNSEEN))
                continue
            name = UNNAMED_TOPIC.format(tail.stream_id)
            topic_id = next(self._new_ids)
            self._topics[topic_id] = PlannedTopic(
                topic_id=topic_id,
                name=name,
                is_internal=False,
                created_ms=self._now_ms,
                streams={0: tail.stream_id},
            )
            self._notes.append(
                f"stream {tail.stream_id} has records {tail.first_offset}..{tail.end_offset - 1} in the WAL, and no "
                f"partition is left for them: they come back as topic {name}"
            )

    def _suspend_cleanup(self) -> None:
        """Disable cleanup for topics whose configs are lost.

        SAFETY: the broker's defaults could delete records that they should keep.
        """
        known = self._older.stored_topics if self._older else ()
        unknown = [each for each in self._topics.values() if not each.is_internal and each.topic_id not in known]
        for topic in unknown:
            topic.configs = {"cleanup.policy": ""}
        if unknown:
            names = ", ".join(sorted(topic.name for topic in unknown))
            self._notes.append(f"these topics keep every record until their cleanup.policy is set again: {names}")

    def _keep_trash(self) -> None:
        """Put the topics with a stored name into the trash, with time for the user to look at them."""
        known = self._older.trash if self._older else {}
        least_ms = self._now_ms + TRASH_DAYS * 24 * 3_600_000
        trashed = [topic for topic in self._topics.values() if is_trash_name(topic.name)]
        for topic in trashed:
            before = known.get(topic.topic_id)
            topic.trashed = TrashedTopic(
                name=original_name(topic.name),
                deleted_ms=before.deleted_ms if before else self._now_ms,
                purge_ms=max(least_ms, before.purge_ms) if before else least_ms,
            )
        if trashed:
            self._notes.append(
                f"{len(trashed)} topics stay in the trash for at least {TRASH_DAYS} days: "
                "list them with `automq topic trash`, and restore or purge them"
            )

    # streams

    def _stream(self, topic: PlannedTopic, partition: int, stream_id: StreamId) -> PlannedStream:
        found = self._found.get(stream_id)
        older = self._older_stream(topic, partition, stream_id)
        tail = self._tails.get(stream_id)
        name = f"{topic.name}-{partition}"
        trim = older.start_offset if older else Offset(0)
        ranges = tuple(piece for piece in found.ranges if piece.end > trim) if found else ()
        if ranges and ranges[0].start > trim and older is not None:
            self._lose(name, trim, ranges[0].start)
        end = ranges[-1].end if ranges else trim
        fillers = [
            self._fill(name, ranges, before.end, after.start)
            for before, after in pairwise(ranges)
            if before.end < after.start
        ]
        target = self._end(name, end, older, tail)
        if target > end and ranges:
            fillers.append(self._fill(name, ranges, end, target))
        elif target > end and older is not None:
            self._lose(name, end, target)
        # SAFETY: use the last epoch of all objects and WALs. An idle stream's own epochs do not show an earlier rescue.
        known = [self._last_epoch(), self._last_logged_epoch, *([older.epoch] if older else [])]
        epoch = StreamEpoch(max(known) + EPOCH_MARGIN)
        start = max(trim, ranges[0].start) if ranges else target
        owner = tail.node_id if tail and tail.end_offset > end else self._last_owner(found, older)
        if owner == NO_NODE and (
            fillers or topic.trashed is None
        ):  # only a settled stream in the trash needs no broker
            owner = self._last_owner(found, None)
        return PlannedStream(
            stream_id=stream_id,
            owner=owner,
            epoch=epoch,
            start_offset=start,
            committed_end=target,
            opens=_opens(older, epoch, max(target, tail.end_offset) if tail else target),
            ranges=ranges,
            fillers=tuple(fillers),
        )

    def _older_stream(self, topic: PlannedTopic, partition: int, stream_id: StreamId) -> StreamRow | None:
        """Return the partition's stream in the older metadata.

        A partition that lost its stream id keeps the offsets and epochs that its consumers know.
        """
        known = self._older.stored_topics.get(topic.topic_id) if self._older else None
        if self._older is None or known is None or partition >= len(known.streams):
            return None
        former = StreamId(known.streams[partition])
        return self._older.stream(former) if former == stream_id or stream_id not in self._found else None

    def _last_owner(self, found: RescuedStream | None, older: StreamRow | None) -> NodeId:
        """Return the stream's last owner. If that is unknown, use the node that wrote the most streams, or else this node.

        SAFETY: at startup a broker skips the records in its WAL that belong to other brokers' streams.
        """
        if older is not None and self._older is not None and (found is None or older.epoch >= found.stream_epoch):
            stream = self._older.streams[older.stream_id]
            return NodeId(stream.owner if stream.is_open else stream.assigned)
        return self._usual_writer if found is None else found.node_id

    @cached_property
    def _usual_writer(self) -> NodeId:
        writers = Counter(stream.node_id for stream in self._found.values())
        return writers.most_common(1)[0][0] if writers else self._node_id

    def _end(self, name: str, end: Offset, older: StreamRow | None, tail: WalTail | None) -> Offset:
        """Return the stream's end offset, chosen so that the WAL continues there and no lost offset is reused."""
        committed = max(end, older.committed_end if older else end)
        if tail is None or tail.end_offset <= end:
            return committed
        if tail.end_offset < committed:
            self._lose(name, tail.end_offset, committed)
        return max(end, tail.first_offset)

    def _fill(self, name: str, ranges: Sequence[RescuedRange], start: Offset, end: Offset) -> Filler:
        self._lose(name, start, end)
        before = next(piece for piece in reversed(ranges) if piece.end <= start)
        return Filler(
            stream_id=before.stream_id,
            epoch=before.stream_epoch,
            start=start,
            end=end,
            max_timestamp=before.max_timestamp if before.max_timestamp >= 0 else self._now_ms,  # see is_cleaned_out
        )

    def _lose(self, name: str, start: int, end: int) -> None:
        self._losses.append(f"{name} offsets {start}..{end - 1}")

    def _note_displaced(self) -> None:
        for stream in self._rescued.displaced:
            if stream.ranges:
                self._lose(stream.name, stream.ranges[0].start, stream.ranges[-1].end)

    def _note_owners(self, streams: Iterable[PlannedStream]) -> None:
        """Note the brokers that partitions wait for.

        No other broker may take them over, because the owner's WAL may hold newer records.
        """
        if owners := sorted({stream.owner for stream in streams} - {NO_NODE, UNPLACED}):
            self._notes.append(
                f"partitions wait for broker {', '.join(map(str, owners))}: start each; one that has left the cluster "
                "once on an empty log, and stop it when the others serve"
            )

    def _note_unknowns(self) -> None:
        if self._topics:
            self._notes.append(f"retention and compaction are on hold: check the configs, then run `{RELEASE_COMMAND}`")
        if count := len(self._survey.points):
            self._notes.append(f"{count} restore points stay for at least {POINT_DAYS} days: see `automq point list`")
        if self._older is not None and (older := self._survey.older) is not None:
            source = f"commit {older.seq} ({older.source})" if older.seq else older.source
            self._notes.append(f"configs, ACLs, credentials, quotas, trims and deletions are those of {source}")
            if durability.kept_default(self._older):
                default = durability.Policy(self._older).default
                self._notes.append(f"{DEFAULT_CONFIG} is set to {default}, which was in effect without that config")
        else:
            self._notes += [
                "objects do not know configs of topics, brokers and groups, ACLs, credentials and quotas: set them again",
                f"objects do not know durabilities: with two pools, set {DEFAULT_CONFIG} and those of topics again",
                "objects do not know replication factors: for second copies, "
                "set min.insync.replicas=2 or automq.durability=regional on those topics",
                "objects do not know deletion protection, topic policies and the trash's retention: set them again",
                "objects do not know trims: records that retention or DeleteRecords had removed may be back",
                "objects do not know deletions: topics that were in the trash or deleted in the last minutes may be back",
                "objects do not know empty partitions: compare the number of partitions of each topic",
                "objects do not know feature levels: all are at their highest, so only brokers of this release start, "
                "and internal and new topics get second copies, which `automq cost` prices",
            ]
        self._notes.append(
            "nodes, their volumes and leases are forgotten: each broker registers again at its next start"
        )


def _opens(older: StreamRow | None, epoch: StreamEpoch, end: Offset) -> tuple[tuple[StreamEpoch, Offset], ...]:
    """Return the known leader epoch history, followed by the rescue's own epoch after the records that a WAL still holds.

    Ranges do not show the epochs in between. `leader_epochs` reads those when the plan is carried out.
    """
    history = [pair for pair in older.opens if pair[1] < end] if older else []
    return (*history, (epoch, end))
