"""Keeps the set of partitions that this broker serves in line with the assignments in the metadata.

Reconciliation is level-triggered: for every metadata record, the affected topics are compared with the open partitions,
so a missed or repeated notification changes nothing. Each stream is opened with one command (epoch + 1), and served
only after that is confirmed. A partition assigned to another node is `unwanted` until `engine.partition_closer` closes
it. So is a partition that must begin or stop being copied, which is then opened here again.

A partition of a trashed topic is `withdrawn`: clients cannot use it, but it takes transaction markers until the closer
settles it. If the topic is restored first, the partition is closed, and opened again like any other.
"""

import asyncio
import uuid
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from operator import attrgetter

from automq_broker.cache.tail import TailCache
from automq_broker.concurrency.many_tasks import run_each
from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.contract.restore import Hold
from automq_broker.engine.partition import Partition
from automq_broker.engine.partitions.fetch_purgatory import FetchPurgatory
from automq_broker.engine.txn_index.index import has_transactions
from automq_broker.kernel.errors import ClientFault, NotMine
from automq_broker.kernel.ids import BrokerEpoch, NodeId, Offset, StreamEpoch, StreamId
from automq_broker.kernel.steps import Steps, mapped
from automq_broker.log.batch_validation import LogSettings
from automq_broker.log.partition import PartitionLog
from automq_broker.log.producer_budget import ProducerBudget
from automq_broker.metadata import copies, durability, hidden, links, offset_gaps, restored, trash
from automq_broker.metadata import records as meta_records
from automq_broker.metadata.commands import CloseStream, Opened, OpenStream
from automq_broker.metadata.keyspace import is_keyspace
from automq_broker.metadata.keyspaces import AWAITED_BROKERS, FEATURE_LEVELS, SCHEMA_REGISTRIES, STATIC_TOPIC_DEFAULTS
from automq_broker.metadata.rows import NO_NODE, NodeStatus, PartitionRow, ResourceType, StreamRow, TopicRow
from automq_broker.metadata.tables import Stream
from automq_broker.ports import Metadata

_OPENS_AT_ONCE = 20_000
"""The number of streams opened concurrently. The controller batches their commands into a few commits."""

_TOPIC_COST, _COMPARISON_COST, _CALLBACKS_COST = 20, 4, 5

_COPY_KEYSPACES = frozenset(
    each.resource for each in (AWAITED_BROKERS, FEATURE_LEVELS, SCHEMA_REGISTRIES, STATIC_TOPIC_DEFAULTS)
)
_RESOURCE = attrgetter("resource_type", "resource_name")
_BROKER_CHANGES = meta_records.NodeRegistered, meta_records.NodeForgotten, meta_records.VolumeGivenUp

LogSettingsOf = Callable[[TopicRow], LogSettings]
"""Resolves a topic's log settings: its own configs override the broker's."""


@dataclass(frozen=True, slots=True)
class RecoveredStream:
    """The end offset of one partition's records that were found in the WAL at a restart."""

    end_offset: Offset


class OpenPartitions:
    """Tracks the partitions that this broker has open, and opens those that the metadata assigns to it.

    `on_deleted()` is called after topics were deleted, when their records in the WAL are no longer needed.
    """

    def __init__(
        self,
        *,
        metadata: Metadata,
        cache: TailCache,
        waiters: FetchPurgatory,
        producer_budget: ProducerBudget,
        node_id: NodeId,
        broker_epoch: BrokerEpoch,
        settings_of: LogSettingsOf,
        config_of: Callable[[TopicRow, str], str],
        on_deleted: Callable[[], None],
    ) -> None:
        self._metadata = metadata
        self._cache = cache
        self._waiters = waiters
        self._producer_budget = producer_budget
        self._node_id = node_id
        self._broker_epoch = broker_epoch
        self._settings_of = settings_of
        self._config_of = config_of
        self._on_deleted = on_deleted
        self._opened_callbacks: list[tuple[Callable[[Partition], None], bool]] = []
        self._stopped_callbacks: list[Callable[[Partition], None]] = []
        self._closed_callbacks: list[Callable[[Partition], None]] = []
        self._dirty: dict[uuid.UUID, None] = {}
        self._held_back: dict[uuid.UUID, None] = {}
        """The topics with a partition that is assigned to this broker, which may not open it now."""
        self._reopening: set[StreamId] = set()
        """The unwanted partitions that must begin or stop being copied."""
        self._all_dirty = self._has_deleted = False
        self._wake = asyncio.Event()
        self._has_unwanted = asyncio.Event()
        self._has_less_leaving = asyncio.Event()
        self._is_stopping = False
        self._opening = asyncio.Lock()
        """Held while OpenStream commands may be in flight."""
        self.unwanted: dict[StreamId, Partition] = {}
        """Partitions held here but assigned elsewhere, in order of discovery. They are served until their next owner is
        active.

        An entry is removed only by a close or by reassignment to this node, so a failed wave cannot lose a move.
        """
        self.withdrawn: dict[StreamId, Partition] = {}
        """Partitions that take only transaction markers, because their topic is or was in the trash."""
        self.has_withdrawn = asyncio.Event()
        """Set when a partition is withdrawn or its topic is restored. The closer clears it."""
        self.by_topic: dict[str, dict[int, Partition]] = {}
        """The partitions that clients can name, by topic name and index. No topic's entry is empty."""
        self.by_stream: dict[StreamId, Partition] = {}
        self.copied: dict[StreamId, Partition] = {}
        self.has_had_copied = asyncio.Event()
        self.with_hidden: dict[StreamId, Partition] = {}
        """The partitions that have hidden records."""
        self.has_hidden_changed = asyncio.Event()
        self.compacted_while_empty: set[StreamId] = set()
        """The partitions that had no record when their topic became compacted."""

    def on_opened(self, callback: Callable[[Partition], None], *, also_withdrawn: bool = False) -> None:
        """Register a callback for every partition that is announced from now on. Callbacks run in registration order."""
        self._opened_callbacks.append((callback, also_withdrawn))

    def on_closed(self, callback: Callable[[Partition], None]) -> None:
        """Register a callback for the moment when a partition stops being served.

        Its last appends may still be in flight.
        """
        self._closed_callbacks.append(callback)

    def on_stopped(self, callback: Callable[[Partition], None]) -> None:
        """Register a callback for the moment when a partition stops taking transaction markers too."""
        self._stopped_callbacks.append(callback)

    def is_on_hold(self, partition: Partition) -> bool:
        """Whether retention and the log cleaner must leave the partition alone: it is in the trash, or was restored."""
        state = self._metadata.state
        if restored.is_held(state, Hold.RETENTION) and not partition.is_internal:
            return True
        configs = state.configs(ResourceType.TOPIC, partition.topic)
        return partition.stream_id in self.withdrawn or trash.held_since_ms(configs) is not None

    def is_trashed(self, partition: Partition) -> bool:
        """Whether the partition's topic is in the trash now."""
        return partition.topic_id in self._metadata.state.trash

    def effective_config(self, partition: Partition, name: str) -> str:
        """Return a topic config's effective value: the topic's own, else the broker's, else Kafka's default."""
        row = self._metadata.state.topic(partition.topic)
        if row is None:
            raise ClientFault(3)
        return self._config_of(row, name)

    async def open_all(self, recovered: dict[StreamId, RecoveredStream]) -> None:
        """Open, at startup, the partitions assigned to this node and those that its previous process left open.

        This runs before the WAL replay: a move that a crash interrupted needs those records uploaded, and continues
        afterwards. `announce_all` announces the partitions when the replay is complete.
        """
        rows = [
            (topic, row.index, row.stream_id)
            for topic in filter(None, map(self._topic_to_lead, self._all_topic_ids()))
            for row in topic.partitions
            if self._may_open(topic, row)
        ]
        for first in range(0, len(rows), _OPENS_AT_ONCE):
            await self._open(rows[first : first + _OPENS_AT_ONCE], recovered)

    def _all_topic_ids(self) -> list[uuid.UUID]:
        by_name = self._metadata.state.topic_ids
        return [*(by_name[name] for name in sorted(by_name)), *self._metadata.state.trash]

    def _topic_to_lead(self, topic_id: uuid.UUID) -> TopicRow | None:
        """Return a topic, also from the trash, unless it is settled there."""
        state = self._metadata.state
        return None if topic_id in state.trash and trash.is_settled(state, topic_id) else state.stored_topic(topic_id)

    def take_over(self) -> list[tuple[Partition, Offset]]:
        """Hold the partitions that this dead node left open, at their current epochs, and return each with its committed
        end.

        This is for a takeover: the partitions are not reopened or served, only uploaded and closed.
        """
        held = map(self.hold, self._metadata.state.open_streams_of(self._node_id))
        return [(partition, partition.replay_from) for partition in held]

    def hold(self, stream: Stream) -> Partition:
        """Hold an open stream of a dead node at its current epoch, without serving it."""
        topic = self._metadata.state.stored_topic(stream.topic_id)
        assert topic is not None  # a topic and its streams are one commit
        row = stream.row()
        opened = Opened(stream_epoch=row.epoch, start_offset=row.start_offset, committed_end=row.committed_end)
        partition = self._register(topic, row.partition, row, opened)
        partition.is_open = partition.takes_markers = False
        return partition

    def applied(self, records: Sequence[meta_records.Record]) -> None:
        """Mark the topics that committed metadata records affect. The controller's loop calls this, and it never waits."""
        self._stop_serving_deleted(records)
        self._withdraw_trashed(records)
        self._retry_held_back(records)
        self._follow_copy_rules(records)
        for record in records:
            match record:
                case meta_records.TopicAdded() | meta_records.PartitionsAdded() | meta_records.TopicRemoved():
                    self._dirty[record.topic_id] = None
                case meta_records.StreamsAssigned() if record.node_id != NO_NODE:
                    self._mark_streams(record.stream_ids)
                case meta_records.StreamClosed():
                    self._mark_streams((record.stream_id,))
                case meta_records.NodeStatusChanged() | meta_records.NodeRegistered():
                    self._has_unwanted.set()  # the target of a move may be active now
                    self._has_less_leaving.set()  # or may have stopped
                case meta_records.ConfigsChanged(resource_type=ResourceType.TOPIC):
                    row = self._metadata.state.topic(record.resource_name)
                    if row is not None:
                        self._dirty[row.topic_id] = None
                        self._follow_link(row.name, self._partitions_of(each.stream_id for each in row.partitions))
                case meta_records.ConfigsChanged(resource_type=ResourceType.BROKER, resource_name=name):
                    if not is_keyspace(name):
                        self._all_dirty = True
                    self._follow_starts(hidden.changed_streams(record))
                case meta_records.StartAdvanced() if record.stream_id in self.by_stream:
                    self._follow_starts((record.stream_id,))
                case _:
                    continue
        if self._dirty or self._all_dirty:
            self._wake.set()

    def _retry_held_back(self, records: Sequence[meta_records.Record]) -> None:
        if self._held_back and any(map(durability.affects_placement, records)):
            self._dirty.update(self._held_back)
            self._held_back.clear()

    def _follow_copy_rules(self, records: Sequence[meta_records.Record]) -> None:
        """Mark all topics if something other than their configs may have changed which of them are copied."""
        if self.copied or durability.Policy(self._metadata.state).makes_copies:
            configs = meta_records.of_kind(records, meta_records.ConfigsChanged)
            self._all_dirty |= not _COPY_KEYSPACES.isdisjoint(map(_RESOURCE, configs))
            self._all_dirty |= bool(meta_records.of_kind(records, *_BROKER_CHANGES))

    def _stop_serving_deleted(self, records: Sequence[meta_records.Record]) -> None:
        """Stop serving deleted topics.

        SAFETY: at once, however long opens take; writes for a new topic of that name would be lost.
        """
        if meta_records.of_kind(records, meta_records.TopicRemoved):
            self._has_deleted = True
            for partition in self._deleted():
                self.stop_serving(partition)

    def _withdraw_trashed(self, records: Sequence[meta_records.Record]) -> None:
        """Withdraw the partitions of trashed topics. SAFETY: at once, as for deleted topics."""
        topic_ids = [record.topic_id for record in meta_records.of_kind(records, meta_records.TopicTrashed)]
        topic_ids += [record.new_topic_id for record in meta_records.of_kind(records, meta_records.TopicRestored)]
        for topic in filter(None, map(self._metadata.state.stored_topics.get, topic_ids)):
            self._follow_trash(topic.topic_id, self._partitions_of(topic.streams))

    def _partitions_of(self, stream_ids: Iterable[int]) -> list[Partition]:
        return [self.by_stream[StreamId(each)] for each in stream_ids if each in self.by_stream]

    def _follow_trash(self, topic_id: uuid.UUID, partitions: Iterable[Partition]) -> None:
        """Withdraw these partitions of a topic if it is in the trash, or was restored since they were opened."""
        state = self._metadata.state
        name, is_trashed = state.stored_topics[topic_id].name, topic_id in state.trash
        first_epoch = trash.restored_epoch(state.configs(ResourceType.TOPIC, name))
        for partition in partitions:
            if partition.takes_markers and (is_trashed or partition.stream_epoch < first_epoch):
                self._refuse_clients(partition)
                self._remove_name(partition)
                partition.topic = name  # objects record it, so that a rescue knows a trashed topic
                self.withdrawn[partition.stream_id] = partition
                self.has_withdrawn.set()

    def _follow_link(self, topic: str, partitions: Iterable[Partition]) -> None:
        """Open or close partitions of a topic to clients' writes. SAFETY: in the loop step in which the metadata changes."""
        state = self._metadata.state
        row = links.linked(state.configs(ResourceType.TOPIC, topic))
        is_promoted = row is not None and row.state is links.TopicState.PROMOTED
        link, local_ids_from = ("", 0) if row is None or is_promoted else (row.link, links.local_ids_from(state, row))
        for partition in partitions:
            if row is not None:
                partition.log.cut_offset = max(0, row.cut_offset(partition.index)) if is_promoted else 0
            if link or partition.log.link:  # a change of the link's state may change the gap
                partition.log.gap = offset_gaps.last(state, partition.stream_id)
                if partition.log.end_offset < partition.log.gap.stop:
                    partition.log.offset_limit = partition.log.end_offset
            partition.log.set_link(link, local_ids_from)

    def reloaded(self, _: object) -> None:
        """Handle a reload of the metadata: reconcile all topics, and apply log start offsets that moved meanwhile."""
        for stream_id in list(self.by_stream):
            stream = self._metadata.state.stream(stream_id)
            if stream is None:
                self.stop_serving(self.by_stream[stream_id])
            else:
                self._follow_starts((stream_id,))
                partition = self.by_stream[stream_id]
                self._follow_trash(stream.topic_id, [partition])
                self._follow_link(partition.topic, [partition])
        self._all_dirty = self._has_deleted = True
        self._wake.set()

    async def run(self) -> None:
        """Reconcile the open partitions with the metadata, forever."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            topic_ids, self._dirty = list(self._dirty), {}
            if self._all_dirty:
                self._all_dirty = False
                topic_ids = self._all_topic_ids()
            async with self._opening:
                await self._reconcile(topic_ids)

    async def next_unwanted(self) -> list[Partition]:
        """Wait for partitions that must move to nodes that can open them now, and return all of them as one wave."""
        while not (wave := [partition for partition in self.unwanted.values() if self.is_unwanted(partition)]):
            self._has_unwanted.clear()
            await self._has_unwanted.wait()
        return wave

    async def wait_given_up(self, streams: Collection[StreamId]) -> None:
        """Wait until none of these streams is moving to another node. Only one task may wait at a time."""
        while any(map(self._is_leaving, streams)):
            self._has_less_leaving.clear()
            await self._has_less_leaving.wait()

    def _is_leaving(self, stream_id: StreamId) -> bool:
        partition = self.by_stream.get(stream_id)
        return partition is not None and (not partition.takes_markers or self.is_unwanted(partition))

    def is_unwanted(self, partition: Partition) -> bool:
        """Whether the partition is served here, and must be reopened or is assigned to a node that could open it now."""
        head = self._metadata.state.stream_head(partition.stream_id)
        if not partition.takes_markers or head is None:
            return False
        return partition.stream_id in self._reopening or self._can_take_over(head.assigned)

    def open_no_more(self) -> None:
        """Stop opening partitions, because the broker is shutting down."""
        self._is_stopping = True

    async def wait_opened(self) -> None:
        """Wait for all opens in flight. After `open_no_more` and this call, nothing is added to `by_stream`."""
        async with self._opening:
            pass

    def stop_serving(self, partition: Partition) -> None:
        """Refuse further appends and fetches, and wake waiting fetches.

        Batches already written to the WAL still complete.
        """
        if not partition.takes_markers:
            return
        partition.takes_markers = False
        self.withdrawn.pop(partition.stream_id, None)
        self._refuse_clients(partition)
        for callback in self._stopped_callbacks:
            callback(partition)

    def _refuse_clients(self, partition: Partition) -> None:
        if not partition.is_open:
            return
        partition.is_open = False
        self._waiters.closed(partition)
        for callback in self._closed_callbacks:
            callback(partition)

    async def close_stream(self, partition: Partition) -> None:
        """Commit that the stream is closed at its end; raises CommitRefused if something is not in the bucket yet."""
        is_settled = self.is_trashed(partition) and not partition.may_have_open_transaction
        await self._metadata.submit(
            (trash.SettleStream if is_settled else CloseStream)(
                stream_id=partition.stream_id,
                node_id=self._node_id,
                broker_epoch=self._broker_epoch,
                stream_epoch=partition.stream_epoch,
                final_end=partition.log.end_offset,
            ),
        )

    def closed(self, partition: Partition) -> None:
        """Drop a partition whose close is committed. If it was reassigned to this node meanwhile, it is opened again."""
        if self.by_stream.get(partition.stream_id) is partition:
            self._drop(partition)
        if (head := self._metadata.state.stream_head(partition.stream_id)) is not None:
            self._dirty[head.topic_id] = None  # a restore may have given the topic a new id
            self._wake.set()

    async def _reconcile(self, topic_ids: list[uuid.UUID]) -> None:
        missing = await run_sliced(self._compare(topic_ids), Priority.URGENT)
        opened = await self._open(missing, {})
        await run_sliced(mapped(self._announce, opened, _CALLBACKS_COST), Priority.URGENT)

    def _compare(self, topic_ids: list[uuid.UUID]) -> Steps[list[tuple[TopicRow, int, StreamId]]]:
        """Update the held partitions of these topics, drop all deleted partitions, and return the partitions to open."""
        missing: list[tuple[TopicRow, int, StreamId]] = []
        state = self._metadata.state
        policy = durability.Policy(state)
        for topic_id in topic_ids:
            topic = self._topic_to_lead(topic_id)
            if topic is None:
                yield _COMPARISON_COST
                continue
            if self._metadata.state is not state:  # it was reloaded
                state = self._metadata.state
                policy = durability.Policy(state)
            settings, is_copied = self._settings_of(topic), policy.is_copied(self._node_id, topic.name)
            for row in topic.partitions:
                partition = self.by_stream.get(row.stream_id)
                if partition is not None:
                    self._configure(partition, settings)
                    self._compare_owner(partition, row, is_copied=is_copied)
                elif not self._is_stopping and self._may_open(topic, row):
                    missing.append((topic, row.index, row.stream_id))
                yield _COMPARISON_COST  # if the topic changes meanwhile, it is marked and compared again
            yield _TOPIC_COST
        if self._has_deleted:
            self._has_deleted = False
            for partition in self._deleted():
                if partition.is_held:
                    self._drop(partition)
                yield _CALLBACKS_COST
            self._on_deleted()
        return missing

    def _configure(self, partition: Partition, settings: LogSettings) -> None:
        if not settings.is_compacted:
            self.compacted_while_empty.discard(partition.stream_id)
        elif not partition.log.end_offset:
            self.compacted_while_empty.add(partition.stream_id)
        partition.log.configure(settings)

    def _compare_owner(self, partition: Partition, row: PartitionRow, *, is_copied: bool) -> None:
        must_reopen = partition.is_copied != is_copied and partition.takes_markers
        (self._reopening.add if must_reopen else self._reopening.discard)(partition.stream_id)
        if row.owner == self._node_id and not must_reopen:
            self.unwanted.pop(partition.stream_id, None)
        else:
            self.unwanted[partition.stream_id] = partition
            self._has_unwanted.set()

    def _can_take_over(self, node_id: NodeId) -> bool:
        node = self._metadata.state.nodes.get(node_id)
        return node_id != self._node_id and node is not None and node.status is NodeStatus.ACTIVE

    def _may_open(self, topic: TopicRow, row: PartitionRow) -> bool:
        """Whether this node may open the stream: it is closed and assigned here, or an earlier process of this node left it
        open.
        """
        head = self._metadata.state.stream_head(row.stream_id)
        if head is None:
            return False
        if head.owner != NO_NODE or row.owner != self._node_id:
            return head.owner == self._node_id
        state = self._metadata.state
        is_taken = copies.is_taken(state, self._node_id, row.stream_id)
        may_lead = not is_taken and durability.Policy(state).may_lead(self._node_id, topic.name)
        if not may_lead:
            self._held_back[topic.topic_id] = None
        return may_lead

    async def _open(
        self, rows: list[tuple[TopicRow, int, StreamId]], recovered: dict[StreamId, RecoveredStream]
    ) -> list[Partition]:
        opened = await run_each((self._open_one(*row, recovered) for row in rows), Priority.URGENT)
        return [partition for partition in opened if partition is not None]

    async def _open_one(
        self, topic: TopicRow, index: int, stream_id: StreamId, recovered: dict[StreamId, RecoveredStream]
    ) -> Partition | None:
        known = self._metadata.state.streams.get(stream_id)
        if known is None:
            return None
        log_end = recovered[stream_id].end_offset if stream_id in recovered else Offset(0)
        try:
            opened = await self._metadata.submit(
                OpenStream(
                    stream_id=stream_id,
                    node_id=self._node_id,
                    broker_epoch=self._broker_epoch,
                    stream_epoch=StreamEpoch(trash.next_epoch(self._metadata.state, known)),
                    log_end=log_end,
                ),
            )
        except NotMine:
            return None  # assigned elsewhere meanwhile; the record that did it has marked the topic
        except ClientFault:  # deleted or made regional meanwhile, which may have been undone already
            self._dirty[topic.topic_id] = None
            self._wake.set()
            return None
        stream = self._metadata.state.stream(stream_id)
        current = None if stream is None else self._metadata.state.stored_topic(stream.topic_id)
        # SAFETY: if a follower has already taken the stream, the metadata no longer say that this opening was copied.
        if stream is None or current is None or (stream.owner, stream.epoch) != (self._node_id, opened.stream_epoch):
            return None
        partition = self._register(current, index, stream, opened)
        if self._metadata.state.streams[stream_id].is_copied:
            partition.is_copied = True
            self.copied[stream_id] = partition
            self.has_had_copied.set()
        self._follow_trash(partition.topic_id, [partition])
        return partition

    def _register(self, topic: TopicRow, index: int, stream: StreamRow, opened: Opened) -> Partition:
        log = PartitionLog(
            stream_id=stream.stream_id,
            leader_epoch=opened.stream_epoch,
            start_offset=max(opened.start_offset, stream.start_offset),  # may have advanced meanwhile
            end_offset=opened.committed_end,
            settings=self._settings_of(topic),
            # Under a new name, a producer that starts at sequence 0 must not pass for a retry, so the state starts empty.
            has_checkpoint=opened.committed_end > trash.renamed_at(topic.configs, index),
            has_transactions=has_transactions(self._metadata.state),
            producer_budget=self._producer_budget,
        )
        if not topic.is_internal:
            log.gap = offset_gaps.last(self._metadata.state, stream.stream_id)
            log.offset_limit = offset_gaps.first_limit(log.gap, log.end_offset)
        if first_epoch := trash.restored_epoch(topic.configs):
            log.restored_offset = next((first for epoch, first in stream.opens if epoch >= first_epoch), 0)
        partition = Partition(
            topic=topic.name,
            topic_id=topic.topic_id,
            index=index,
            stream_id=stream.stream_id,
            stream_epoch=opened.stream_epoch,
            is_internal=topic.is_internal,
            log=log,
            replay_from=opened.committed_end,
        )
        self._follow_link(partition.topic, [partition])
        self.by_stream[stream.stream_id] = partition
        self.by_topic.setdefault(topic.name, {})[index] = partition
        if log.is_compacted and not log.end_offset:
            self.compacted_while_empty.add(stream.stream_id)
        if hidden.has_any(self._metadata.state, topic):
            self._follow_starts((stream.stream_id,))
        return partition

    def announce_all(self) -> None:
        """Announce every open partition to the subscribers after the replay, and resume moves that a crash interrupted."""
        for partition in list(self.by_stream.values()):
            self._announce(partition)
            head = self._metadata.state.stream_head(partition.stream_id)
            if head is None or head.assigned != self._node_id:
                self._dirty[partition.topic_id] = None
                self._wake.set()

    def _announce(self, partition: Partition) -> None:
        for callback, also_withdrawn in self._opened_callbacks:
            if also_withdrawn or partition.stream_id not in self.withdrawn:
                callback(partition)

    def _deleted(self) -> list[Partition]:
        """Return held partitions whose stream is deleted.

        A creation retried after a deletion reuses the topic id, with new streams.
        """
        gone = set(self.by_stream).difference(self._metadata.state.streams)
        return [self.by_stream[stream_id] for stream_id in sorted(gone)]

    def _drop(self, partition: Partition) -> None:
        self.stop_serving(partition)
        partition.is_held = False
        self.unwanted.pop(partition.stream_id, None)
        self._reopening.discard(partition.stream_id)
        self.copied.pop(partition.stream_id, None)
        self.with_hidden.pop(partition.stream_id, None)
        self.compacted_while_empty.discard(partition.stream_id)
        del self.by_stream[partition.stream_id]
        self._has_less_leaving.set()
        self._remove_name(partition)
        self._cache.forget(partition.stream_id)
        self._producer_budget.leave(partition.log.producers)

    def named(self, topic: str, index: int) -> Partition | None:
        """Return the partition that clients mean by this name and index, if it is open here."""
        partitions = self.by_topic.get(topic)
        return None if partitions is None else partitions.get(index)

    def _remove_name(self, partition: Partition) -> None:
        if self.named(partition.topic, partition.index) is partition:
            del self.by_topic[partition.topic][partition.index]
            if not self.by_topic[partition.topic]:
                del self.by_topic[partition.topic]

    def _mark_streams(self, stream_ids: Iterable[int]) -> None:
        for stream_id in stream_ids:
            head = self._metadata.state.stream_head(StreamId(stream_id))
            if head is None:
                continue
            # SAFETY: an open that is committed but not yet confirmed is in the metadata and not in `by_stream`.
            if self._node_id in (head.assigned, head.owner) or stream_id in self.by_stream:
                self._dirty[head.topic_id] = None

    def _follow_starts(self, stream_ids: Iterable[int]) -> None:
        """Apply the visible starts, unless a partition has moved: its new leader may delete beyond this log's end."""
        state = self._metadata.state
        for partition in self._partitions_of(stream_ids):
            stream_id, stream = partition.stream_id, state.streams.get(partition.stream_id)
            if stream is None or stream.epoch != partition.stream_epoch or stream.owner != self._node_id:
                continue
            offsets = hidden.offsets_of(state, stream_id)
            if partition.log.advance_start(start := Offset(offsets.stop)):
                self._cache.drop_below(stream_id, start)
            partition.log.lower_start(start)
            self.with_hidden.pop(stream_id, None)
            if offsets:
                self.with_hidden[stream_id] = partition
                self.has_hidden_changed.set()
