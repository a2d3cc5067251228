"""A broker's storage engine, through which request handlers and coordinators append and read records."""

import uuid
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, partial

from automq_broker.cache.blocks import BlockCache
from automq_broker.cache.tail import TailCache
from automq_broker.engine.change_notifier import ChangeNotifier
from automq_broker.engine.cleaner.cleaner import Cleaner
from automq_broker.engine.cleaner.cleaning_pass import CleanerPass
from automq_broker.engine.cleaner.dirty_range import DirtyRangeFinder, topic_policy
from automq_broker.engine.cleaner.forced_uploads import CleanerUploads
from automq_broker.engine.cleaner.internal_topics import (
    ROUND,
    InternalCleaner,
    internal_policy,
    is_coordinator_partition,
)
from automq_broker.engine.cleaner.object_split import ObjectSplitter
from automq_broker.engine.cleaner.throttle import CleanerThrottle
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.copies.backlog import CopyBacklog
from automq_broker.engine.copies.leader import CopyLeader
from automq_broker.engine.copies.store import CopyStore
from automq_broker.engine.data_store import DataStore
from automq_broker.engine.dependencies import Budgets, EngineDependencies, Identity, TopicSettings
from automq_broker.engine.erasure import BrokerEraser
from automq_broker.engine.fetch.offset_for_time import TimeLookup
from automq_broker.engine.fetch.pending_reads import PendingReads
from automq_broker.engine.fetch.reader import Reader
from automq_broker.engine.fetch.rewinds import Rewinds
from automq_broker.engine.object_compaction.compacted_topics import CompactedTopics
from automq_broker.engine.object_compaction.compactor import Compactor
from automq_broker.engine.object_compaction.copier import Copier
from automq_broker.engine.object_compaction.eraser import ObjectEraser
from automq_broker.engine.object_compaction.executor import PlanExecutor
from automq_broker.engine.object_compaction.input_reader import InputReader
from automq_broker.engine.object_compaction.quarantine import Quarantine
from automq_broker.engine.partition import Partition
from automq_broker.engine.partition_closer import PartitionCloser
from automq_broker.engine.partitions.fetch_purgatory import FetchPurgatory
from automq_broker.engine.partitions.leadership import Leader, Leadership, leader_endpoint, leadership
from automq_broker.engine.partitions.manager import OpenPartitions
from automq_broker.engine.point_contents import PointContents
from automq_broker.engine.produce.appender import Appender, Done
from automq_broker.engine.produce.backpressure import WalBackpressure
from automq_broker.engine.produce.copy_queue import CopyQueue
from automq_broker.engine.produce.fast_path import FastAppender
from automq_broker.engine.produce.marker_writer import MarkerWriter
from automq_broker.engine.produce.offset_limit import OffsetLimits
from automq_broker.engine.produce.promises import Promises
from automq_broker.engine.produce.sender import Sender
from automq_broker.engine.produce.validator import Validator
from automq_broker.engine.producer_state.archive import ProducerArchive
from automq_broker.engine.producer_state.checkpoint_reader import ProducerStateReader
from automq_broker.engine.producer_state.id_allocator import ProducerIdAllocator
from automq_broker.engine.producer_state.loader import ProducerLoader, log_producer_eviction
from automq_broker.engine.producer_state.preloader import ProducerPreloader
from automq_broker.engine.remote.reader import ColdReader
from automq_broker.engine.retention.delete_records import RecordDeleter
from automq_broker.engine.retention.enforcer import Retention
from automq_broker.engine.retention.forecast import ExpiryForecast
from automq_broker.engine.retention.hidden_records import HiddenRecords
from automq_broker.engine.retention.object_gc import ObjectGarbageCollector
from automq_broker.engine.retention.point_gc import PointCollector
from automq_broker.engine.retention.recent_changes import RecentChanges
from automq_broker.engine.retention.trash_purger import TrashPurger
from automq_broker.engine.saved_copies import SavedCopies
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.engine.txn_index.index import AbortedTransactions
from automq_broker.engine.upload.id_allocator import ObjectIds
from automq_broker.engine.upload.object_buffers import BatchGatherer
from automq_broker.engine.upload.object_writer import ObjectWriter
from automq_broker.engine.upload.pacing import UploadPacer
from automq_broker.engine.upload.rate_estimate import AppendRateEstimator
from automq_broker.engine.upload.uploader import Uploader
from automq_broker.engine.wal.eraser import WalEraser
from automq_broker.engine.wal.recovery import WalContents
from automq_broker.engine.wal.trimmer import WalTrimmer
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.ids import BrokerEpoch, NodeId, Offset, StreamId
from automq_broker.log import epochs
from automq_broker.log.batch_validation import TimestampFault, lacks_max_timestamp
from automq_broker.log.producer_budget import ProducerBudget
from automq_broker.metadata.rows import PartitionRow
from automq_broker.metadata.topic_policies import min_retention_ms
from automq_broker.object_plans.log_cleaning_plan import CleaningConfig, CleaningPolicy
from automq_broker.ports import Buffer, Metadata
from automq_broker.wal import superblock as superblocks
from automq_broker.wal.format import BLOCK_HEADER_BYTES, RECORD_HEADER_BYTES
from automq_broker.wal.writer import WalWriter
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.markers import Marker

_RANGES_COUNTED = 32
"""A reader with this many ranges ahead of it counts as having enough data, however small the ranges are."""


@dataclass(frozen=True, kw_only=True, eq=False)
class Engine:
    """The storage engine of one broker: appends, reads, uploads and background maintenance.

    Each component is a cached property, created on first use from the fields and from other components.
    `engine.lifecycle.startup` starts their tasks. Every method runs on the event loop that owns the partitions.
    """

    identity: Identity
    broker_epoch: BrokerEpoch
    contents: WalContents
    outside: EngineDependencies
    metadata: Metadata
    supervisor: Supervisor
    config: EngineConfig
    budgets: Budgets
    topics: TopicSettings

    def __post_init__(self) -> None:
        self.metadata.subscribe(self.changes.notify)
        self.open_partitions.on_opened(self._opened, also_withdrawn=True)
        self.open_partitions.on_opened(self.rewinds.opened)

    @cached_property
    def changes(self) -> ChangeNotifier:
        """Notifies waiters of every metadata commit and every opened partition."""
        return ChangeNotifier()

    def _opened(self, partition: Partition) -> None:
        partition.engine = self
        self.changes.notify(partition)

    # --- operations for handlers and coordinators

    def partition(self, topic: str, index: int) -> Partition:
        """The open partition; raises ClientFault UNKNOWN_TOPIC_OR_PARTITION or NOT_LEADER_OR_FOLLOWER."""
        found = self.open_partitions.named(topic, index)
        if found is not None and found.is_open:
            return found
        row = self.metadata.state.topic(topic)
        if row is None or index < 0 or index >= len(row.partitions):
            raise ClientFault(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        raise ClientFault(ErrorCode.NOT_LEADER_OR_FOLLOWER)

    def append(
        self,
        partition: Partition,
        batch: Buffer,
        done: Done,
        *,
        timeout_s: float = 30.0,
        marker: Marker | None = None,
        sender: Sender | None = None,
    ) -> None:
        """Append one batch; see `Appender.append`.

        The batch first waits for record validation, if its topic or header needs that, and then for producer state from
        the bucket. Raises ClientFault NOT_LEADER_OR_FOLLOWER once the partition has begun to close.
        """
        if not (partition.is_open if marker is None else partition.takes_markers):
            raise ClientFault(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        partition.bytes_in += len(batch)
        log = partition.log
        if marker is not None:
            # ORDER: the marker must follow earlier records. After it, they would open a transaction that no coordinator
            # ends.
            enter = partial(self.producers.append_marker, partition, marker=marker, done=done)
            self.validator.follow(partition, batch, enter, done)
            return
        needs_timestamp = lacks_max_timestamp(batch) and not log.settings.is_log_append_time
        if log.needs_validation or needs_timestamp or self.validator.is_busy(partition):
            self.validator.append(partition, batch, done, timeout_s, sender)
            return
        try:
            if log.producers.is_complete:
                self.appender.append(partition, batch, done, timeout_s=timeout_s, sender=sender)
            else:
                self.producers.append_when_loaded(partition, batch, done, timeout_s, sender)
        except TimestampFault:
            self.validator.append(partition, batch, done, timeout_s, sender)

    def when_ownership_confirmed(self, partition: Partition, notify: Callable[[], None]) -> None:
        """Call `notify` once it is certain that no other broker could have opened the partition at the time of this call."""
        self.wal_trimmer.when_ownership_confirmed(
            partial(self.copy_queue.when_proven, notify) if partition.is_copied else notify
        )

    def end_offset_for_epoch(self, partition: Partition, epoch: int) -> tuple[int, int]:
        """Kafka's OffsetForLeaderEpoch: (largest known epoch <= the asked one, its end offset), or (-1, -1)."""
        log = partition.log
        return epochs.end_offset_for_epoch(self._opens(partition), epoch, log.high_watermark, log.start_offset)

    def epoch_of_offset(self, partition: Partition, offset: Offset) -> int:
        """The epoch of the leader that wrote (or will write) this offset."""
        written = [epoch for epoch, first in self._opens(partition) if first <= offset]
        return written[-1] if written else partition.log.leader_epoch

    def size_bytes(self, partition: Partition) -> int:
        """Bytes of the partition's live ranges in the bucket without hidden records, and of what only the WAL holds."""
        state, stream_id = self.metadata.state, partition.stream_id
        stream = state.streams.get(stream_id) if stream_id in self.open_partitions.with_hidden else None
        stored = state.stored_bytes(stream_id) if stream is None else stream.bytes_from(partition.log.start_offset)
        return stored + self.uploader.waiting_bytes_of(stream_id)

    def bytes_from(self, partition: Partition, offset: int, limit: int) -> int:
        """Return an upper bound of the bytes available from `offset`, capped at `limit`, without reading any."""
        spans = self.metadata.state.ranges_from(partition.stream_id, offset, _RANGES_COUNTED)
        if len(spans) == _RANGES_COUNTED:
            return limit
        return min(limit, sum(span.length for span in spans) + self.uploader.waiting_bytes_of(partition.stream_id))

    def _opens(self, partition: Partition) -> Sequence[tuple[int, int]]:
        return self.metadata.state.leader_epochs(partition.stream_id)

    def leadership(self, row: PartitionRow) -> Leadership:
        """Return a partition's leader and leader epoch; see `engine.partitions.leadership`."""
        return leadership(self.metadata.state, row, self.partition_of(row.stream_id))

    def leader(self, topic: str, topic_id: uuid.UUID, index: int, listener: str) -> Leader | None:
        """Return the address of a partition's leader, or None if it has no leader on that listener."""
        state = self.metadata.state
        row = state.topic(topic) if topic else state.topic_by_id(topic_id)
        if row is None or not 0 <= index < len(row.partitions):
            return None
        return leader_endpoint(state, self.leadership(row.partitions[index]), listener)

    def partition_of(self, stream_id: StreamId) -> Partition | None:
        """The open partition of a stream, if this broker serves it."""
        return self.open_partitions.by_stream.get(stream_id)

    # --- identity and recovery

    @property
    def node_id(self) -> NodeId:
        """The id of this broker, or of the dead broker during a takeover."""
        return self.identity.node_id

    @property
    def torn(self) -> str | None:
        """A description of the torn write at the end of the recovered WAL, or None."""
        torn = self.contents.scan.torn
        return None if torn is None else str(torn)

    @property
    def zeroing_from(self) -> int:
        """The device position from which a WAL file may still be zero-filled. No recovered data lies above it."""
        return superblocks.zeroing_start(self.contents.scan.superblock, self.contents.scan.end_lsn)

    # --- store and caches

    @cached_property
    def store(self) -> DataStore:
        """The bucket client, with retries."""
        return DataStore(self.outside.bucket, self.outside.rng)

    @cached_property
    def cache(self) -> TailCache:
        """The cache of recently appended batches."""
        return TailCache(
            self.budgets.tail_cache_bytes,
            record_header_bytes=RECORD_HEADER_BYTES,
            block_header_bytes=BLOCK_HEADER_BYTES,
        )

    @cached_property
    def blocks(self) -> BlockCache:
        """The cache of blocks read from the bucket."""
        return BlockCache(self.budgets.block_cache_bytes)

    # --- reads

    @cached_property
    def waiters(self) -> FetchPurgatory:
        """The fetches that wait for new records."""
        return FetchPurgatory()

    @cached_property
    def cold(self) -> ColdReader:
        """Reads records from the bucket."""
        return ColdReader(
            store=self.store,
            metadata=self.metadata,
            cache=self.blocks,
            tail_start=self.cache.tail_start,
            config=self.config,
            start_task=self.supervisor.start,
        )

    @cached_property
    def rewinds(self) -> Rewinds:
        """Sends consumers to the log start if their positions are from another topic with the same name."""
        return Rewinds(metadata=self.metadata, open_partitions=self.open_partitions, clock=self.outside.clock)

    @cached_property
    def reader(self) -> Reader:
        """Reads records from the tail cache, the WAL or the bucket."""
        return Reader(
            cache=self.cache,
            cold=self.cold,
            aborted=AbortedTransactions(store=self.store, metadata=self.metadata, cold=self.cold),
            load_producers=lambda partition: self.producers.load(partition),  # noqa: PLW0108 - it needs what needs this
            writer=self.writer,
            device=self.outside.device,
            when_ownership_confirmed=self.when_ownership_confirmed,
        )

    @cached_property
    def pending_reads(self) -> PendingReads:
        """The reads from the WAL or the bucket that fetches have started."""
        table = PendingReads(self.reader, self.metadata)
        self.supervisor.at_stop(table.close)
        return table

    @cached_property
    def timestamps(self) -> TimeLookup:
        """Finds offsets by timestamp."""
        return TimeLookup(
            cache=self.cache,
            cold=self.cold,
            reader=self.reader,
            metadata=self.metadata,
            workers=self.outside.workers,
            config=self.config,
        )

    # --- appends

    @cached_property
    def writer(self) -> WalWriter:
        """Builds WAL blocks, continuing after the recovered data."""
        return WalWriter(self.contents.scan.ring, self.broker_epoch, self.outside.allocate)

    @cached_property
    def admission(self) -> WalBackpressure:
        """Applies backpressure to appends, and requests uploads when the WAL fills up."""
        return WalBackpressure(
            config=self.config,
            capacity_bytes=self.contents.scan.superblock.capacity_bytes,
            free_bytes=lambda: self.writer.free_bytes,
            waiting_batches=lambda: self.cache.uncommitted_batches,
            press=lambda: self.uploader.press(),  # noqa: PLW0108 - the uploader needs what needs this
        )

    @cached_property
    def appender(self) -> Appender:
        """Writes validated batches to the WAL and acknowledges them."""
        return Appender(
            writer=self.writer,
            device=self.outside.device,
            cache=self.cache,
            admission=self.admission,
            offset_limits=OffsetLimits(self.metadata, lambda: self.uploader.press()),  # noqa: PLW0108 - it needs this
            copies=self.copy_queue,
            config=self.config,
            clock=self.outside.clock,
            waiters=self.waiters,
            on_durable=lambda: self.uploader.trigger.wake(),  # noqa: PLW0108 - it needs what needs this
            send_responses=self.outside.send_responses,
            when_ownership_confirmed=self.when_ownership_confirmed,
            fail=self.supervisor.fail,
        )

    @cached_property
    def fast_appender(self) -> FastAppender:
        """Appends the usual batches of a Produce request in one loop."""
        return FastAppender(
            open_partitions=self.open_partitions,
            admission=self.admission,
            validator=self.validator,
            appender=self.appender,
            copies=self.copy_queue,
            promises=self.promises,
            clock=self.outside.clock,
        )

    @cached_property
    def producer_reader(self) -> ProducerStateReader:
        """Reads producer checkpoints from the bucket."""
        return ProducerStateReader(
            bucket=self.outside.bucket,
            metadata=self.metadata,
            find_archived=lambda partition: self.producer_archive.find(partition),  # noqa: PLW0108 - it needs what needs this
            on_lost=self.reader.aborted.forgotten.lost,
            is_pressed=lambda partition: (
                not partition.is_open
                or partition.stream_id in self.open_partitions.unwanted
                or self.admission.is_slowing
                or self.uploader.is_draining
            ),
        )

    @cached_property
    def producers(self) -> ProducerLoader:
        """Loads a partition's producer state before idempotent producers append to it."""
        return ProducerLoader(
            reader=self.producer_reader,
            appender=self.appender,
            clock=self.outside.clock,
            waiting_bytes_max=self.config.producer_waiting_bytes_max,
            start_task=self.supervisor.start,
            on_late=lambda: self.uploader.press(),  # noqa: PLW0108 - the uploader needs what needs this
        )

    @cached_property
    def producer_budget(self) -> ProducerBudget:
        """Limits the producer state of all partitions together."""
        return ProducerBudget(self.config.producers_max, partial(log_producer_eviction, self.outside.clock))

    @cached_property
    def producer_ids(self) -> ProducerIdAllocator:
        """Allocates producer ids from leased blocks."""
        return ProducerIdAllocator(metadata=self.metadata, node_id=self.node_id, broker_epoch=self.broker_epoch)

    @cached_property
    def producer_archive(self) -> ProducerArchive:
        """Stores the producer state of partitions whose records are all deleted."""
        return ProducerArchive(
            bucket=self.outside.bucket,
            store=self.store,
            metadata=self.metadata,
            load=self.producers.load,
            clock=self.outside.clock,
            node_id=self.node_id,
            broker_epoch=self.broker_epoch,
        )

    @cached_property
    def validator(self) -> Validator:
        """Validates the batches whose records must be decoded."""
        return Validator(
            workers=self.outside.workers,
            config=self.config,
            clock=self.outside.clock,
            onward=self.producers.append,
            start_task=self.supervisor.start,
        )

    @cached_property
    def open_partitions(self) -> OpenPartitions:
        """The partitions that this broker leads."""
        return OpenPartitions(
            metadata=self.metadata,
            cache=self.cache,
            waiters=self.waiters,
            producer_budget=self.producer_budget,
            node_id=self.node_id,
            broker_epoch=self.broker_epoch,
            settings_of=self.topics.settings_of,
            config_of=self.topics.config_of,
            on_deleted=lambda: self.wal_trimmer.committed(),  # noqa: PLW0108 - it needs what needs this
        )

    @cached_property
    def marker_writer(self) -> MarkerWriter:
        """Writes the markers that transaction coordinators request."""
        return MarkerWriter(self.open_partitions, self.promises, self.outside.clock, self.config.producers_max)

    # --- second copies

    @cached_property
    def copy_queue(self) -> CopyQueue:
        """The batches that wait for this broker's follower."""
        return CopyQueue(self.config.copy_waiting_bytes_max)

    @cached_property
    def promises(self) -> Promises:
        """Holds back the writes that were promised a copy while there is no follower."""
        return Promises(self.metadata, self.topics.config_of, self.config.copy_waiting_bytes_max)

    @cached_property
    def copy_leader(self) -> CopyLeader:
        """Chooses this broker's follower, and sends it the batches of copied partitions."""
        return CopyLeader(
            metadata=self.metadata,
            changes=self.changes,
            brokers=self.outside.brokers,
            queue=self.copy_queue,
            backlog=CopyBacklog(
                metadata=self.metadata,
                queue=self.copy_queue,
                partitions=self.open_partitions.copied,
                cache=self.cache,
                wal=self.reader.ring,
                uploader=self.uploader,
                trimmer=self.wal_trimmer,
                upload_bytes=self.config.copy_upload_bytes,
            ),
            promises=self.promises,
            start_task=self.supervisor.start,
            rng=self.outside.rng,
            node_id=self.node_id,
            broker_epoch=self.broker_epoch,
        )

    @cached_property
    def copy_store(self) -> CopyStore:
        """The copies that this broker holds as the follower of others."""
        return CopyStore(
            metadata=self.metadata,
            cache=self.cache,
            spill=self.outside.spill,
            spill_bytes_max=self.config.copy_spill_bytes_max,
            saved=self.saved_copies,
            broker_epoch=self.broker_epoch,
        )

    @cached_property
    def saved_copies(self) -> SavedCopies:
        """The copies that stopping followers have left in the bucket."""
        return SavedCopies(self.store, self.metadata)

    # --- uploads

    @cached_property
    def wal_trimmer(self) -> WalTrimmer:
        """Trims the WAL after commits."""
        keeper = WalTrimmer(
            writer=self.writer,
            device=self.outside.device,
            cache=self.cache,
            appender=self.appender,
            admission=self.admission,
            copies=self.copy_queue,
            config=self.config,
            last_upload=lambda: self.uploader.last_upload,
        )
        self.supervisor.at_stop(keeper.halt)
        return keeper

    @cached_property
    def ids(self) -> ObjectIds:
        """Allocates object ids from leased blocks."""
        return ObjectIds(
            metadata=self.metadata,
            node_id=self.node_id,
            broker_epoch=self.broker_epoch,
            config=self.config,
            clock=self.outside.clock,
        )

    @cached_property
    def uploader(self) -> Uploader:
        """Uploads batches from the WAL to the bucket."""
        turns = UploadPacer(lambda: self.uploader.is_hurried)
        return Uploader(
            writer=ObjectWriter(
                store=self.store,
                metadata=self.metadata,
                bodies=BatchGatherer(
                    cache=self.cache,
                    ring=self.reader.ring,
                    turns=turns,
                    allocate=self.outside.allocate,
                    make_room=self.outside.make_room,
                    block_bytes=self.config.block_size_bytes,
                ),
                turns=turns,
                config=self.config,
                clock=self.outside.clock,
                node_id=self.node_id,
                broker_epoch=self.broker_epoch,
            ),
            metadata=self.metadata,
            cache=self.cache,
            ids=self.ids,
            pace=AppendRateEstimator(
                cache=self.cache,
                config=self.config,
                clock=self.outside.clock,
                appended_bytes=lambda: self.appender.bytes_total,
                can_copy=lambda: self.copier.is_supported,
            ),
            config=self.config,
            clock=self.outside.clock,
            node_id=self.node_id,
            broker_epoch=self.broker_epoch,
            partition_of=self.open_partitions.by_stream.get,
            prepare_producers=self.producers.prepare,
            on_committed=self.wal_trimmer.committed,
            is_room_needed=lambda: self.admission.waiting > 0,
            start_lsn=self.contents.scan.superblock.trim_lsn,
        )

    @cached_property
    def trimmer(self) -> RecordDeleter:
        """Advances log start offsets on request, as for DeleteRecords."""
        return RecordDeleter(
            metadata=self.metadata,
            uploader=self.uploader,
            hidden_records=self.hidden_records,
            keep_producers=self.producer_archive.keep,
            clock=self.outside.clock,
            start_task=self.supervisor.start,
        )

    @cached_property
    def closer(self) -> PartitionCloser:
        """Closes partitions that move to another broker."""
        return PartitionCloser(
            open_partitions=self.open_partitions,
            appender=self.appender,
            admission=self.admission,
            producers=self.producers,
            validator=self.validator,
            uploader=self.uploader,
        )

    # --- background maintenance

    @cached_property
    def retention(self) -> Retention:
        """Applies time and size retention."""
        return Retention(
            metadata=self.metadata,
            open_partitions=self.open_partitions,
            uploader=self.uploader,
            changes=self.recent_changes,
            hidden_records=self.hidden_records,
            keep_producers=self.producer_archive.keep,
            cold=self.cold,
            config=self.config,
            clock=self.outside.clock,
            rng=self.outside.rng,
        )

    @cached_property
    def recent_changes(self) -> RecentChanges:
        """Knows the recent changes of configs that make topics lose records."""
        return RecentChanges(
            metadata=self.metadata,
            config_of=self.topics.config_of,
            kept_ms_max=lambda: self.object_eraser.hidden_ms_max,
            clock=self.outside.clock,
            node_id=self.node_id,
        )

    @cached_property
    def hidden_records(self) -> HiddenRecords:
        """Hides removed records, and deletes them at their deadline."""
        return HiddenRecords(
            metadata=self.metadata,
            open_partitions=self.open_partitions,
            changes=self.recent_changes,
            keep_producers=self.producer_archive.keep,
            clock=self.outside.clock,
        )

    def expiry_forecast(self, reads_s: float) -> ExpiryForecast:
        """Return a new prediction of what retention would delete without its holds."""
        config_of, clock = self.topics.config_of, self.outside.clock
        return ExpiryForecast(metadata=self.metadata, config_of=config_of, cold=self.cold, clock=clock, reads_s=reads_s)

    @cached_property
    def compactor(self) -> Compactor:
        """Merges small objects into large objects."""
        compacted, aside = CompactedTopics(self.metadata, self.topics.config_of), Quarantine(self.outside.clock)
        reads = self._compaction_reads(compacted)
        return Compactor(
            metadata=self.metadata,
            reads=reads,
            work=self._compaction_work(reads, compacted, aside),
            aside=aside,
            compacted=compacted,
            ids=self.ids,
            workers=self.outside.workers,
            config=self.config,
            clock=self.outside.clock,
            rng=self.outside.rng,
            node_id=self.node_id,
        )

    @cached_property
    def copier(self) -> Copier:
        """Stores merged objects by server-side copy."""
        return Copier(
            store=self.store,
            workers=self.outside.workers,
            clock=self.outside.clock,
            part_bytes_min=self.config.compaction.part_bytes_min,
        )

    @cached_property
    def object_eraser(self) -> ObjectEraser:
        """Removes deleted records from objects that also hold live ones."""
        return ObjectEraser(
            metadata=self.metadata,
            compactor=self.compactor,
            workers=self.outside.workers,
            config=self.config,
            clock=self.outside.clock,
            node_id=self.node_id,
        )

    def _compaction_reads(self, compacted: CompactedTopics) -> InputReader:
        return InputReader(
            store=self.store,
            metadata=self.metadata,
            cold=self.cold,
            aborted=self.reader.aborted,
            compacted=compacted,
            make_room=self.outside.make_room,
            workers=self.outside.workers,
            config=self.config,
        )

    def _compaction_work(self, reads: InputReader, compacted: CompactedTopics, aside: Quarantine) -> PlanExecutor:
        return PlanExecutor(
            store=self.store,
            metadata=self.metadata,
            cold=self.cold,
            reads=reads,
            copier=self.copier,
            compacted=compacted,
            ids=self.ids,
            aside=aside,
            workers=self.outside.workers,
            config=self.config,
            clock=self.outside.clock,
            node_id=self.node_id,
            broker_epoch=self.broker_epoch,
        )

    @cached_property
    def cleaner(self) -> Cleaner:
        """The log cleaner for compacted topics."""
        return self._cleaner(
            self.config.cleaning,
            takes=lambda partition: (
                partition.log.settings.is_compacted
                and not partition.is_internal
                and not self.open_partitions.is_on_hold(partition)
            ),
            policy_of=self._cleaning_policy,
            is_pressed=lambda: self.admission.is_slowing,
            period_ms=self._forced_cleaning_period_ms,
        )

    def _cleaning_policy(self, partition: Partition) -> CleaningPolicy:
        is_copy = bool(partition.log.link)  # SAFETY: its older records may still be at the source
        had_records = is_copy or partition.stream_id not in self.open_partitions.compacted_while_empty
        topic = self.metadata.state.topic(partition.topic) if had_records else None
        is_deferred = topic is not None and self.recent_changes.compacted_from_ms(topic) is not None
        minimum_ms = min_retention_ms(self.metadata.state, partition.topic)
        return topic_policy(self.open_partitions, partition, is_deferred=is_deferred, minimum_ms=minimum_ms)

    def _forced_cleaning_period_ms(self) -> int:
        """Return the time between forced passes. It leaves time for the passes, and for deleting what they replace."""
        return (self.object_eraser.deadline_ms - self.object_eraser.delete_delay_ms) * 4 // 5

    @cached_property
    def internal_cleaner(self) -> InternalCleaner:
        """The log cleaner for the coordinators' internal topics."""
        cleaner = self._cleaner(
            ROUND,
            takes=lambda partition: is_coordinator_partition(self.metadata.state, partition),
            policy_of=internal_policy,
            is_pressed=lambda: False,
        )
        config = self.config.internal_cleaning
        return InternalCleaner(
            cleaner=cleaner, uploader=self.uploader, trimmer=self.trimmer, config=config, clock=self.outside.clock
        )

    def _cleaner(
        self,
        config: CleaningConfig,
        *,
        takes: Callable[[Partition], bool],
        policy_of: Callable[[Partition], CleaningPolicy],
        is_pressed: Callable[[], bool],
        period_ms: Callable[[], int] | None = None,
    ) -> Cleaner:
        finder = DirtyRangeFinder(
            takes=takes,
            policy_of=policy_of,
            metadata=self.metadata,
            open_partitions=self.open_partitions,
            reader=self.reader,
            cold=self.cold,
            reads=self.compactor.reads,
            clock=self.outside.clock,
        )
        return Cleaner(
            finder=finder,
            uploads=CleanerUploads(
                finder=finder, uploader=self.uploader, trimmer=self.trimmer, interval_s=self.config.upload_interval_s
            ),
            shared=ObjectSplitter(
                metadata=self.metadata,
                compactor=self.compactor,
                workers=self.outside.workers,
                config=self.config.compaction,
            ),
            cleaner_pass=CleanerPass(
                metadata=self.metadata,
                cache=self.cache,
                reads=self.compactor.reads,
                compacted=self.compactor.compacted,
                work=self.compactor.work,
                aborted=self.reader.aborted,
                policy_of=finder.policy,
                workers=self.outside.workers,
                is_pressed=is_pressed,
                throttle=CleanerThrottle(self.outside.clock, self.appender),
                config=replace(self.config, cleaning=config),
                clock=self.outside.clock,
            ),
            helpers=self.outside.helpers,
            period_ms=period_ms,
            config=config,
            clock=self.outside.clock,
        )

    @cached_property
    def sweeper(self) -> ObjectGarbageCollector:
        """Deletes objects that the metadata no longer references."""
        return ObjectGarbageCollector(
            store=self.store,
            bucket=self.outside.bucket,
            metadata=self.metadata,
            config=self.config,
            clock=self.outside.clock,
            rng=self.outside.rng,
            forget=self.cold.forget,
        )

    @cached_property
    def point_collector(self) -> PointCollector:
        """Expires restore points, and unpins their objects."""
        outside = self.outside
        return PointCollector(
            bucket=outside.bucket, metadata=self.metadata, config=self.config, clock=outside.clock, rng=outside.rng
        )

    @cached_property
    def point_contents(self) -> PointContents:
        """Finds the deleted records in restore points."""
        return PointContents(metadata=self.metadata, store=self.store, reads=self.compactor.reads)

    @cached_property
    def wal_eraser(self) -> WalEraser:
        """Erases trimmed records from the WAL."""
        return WalEraser(
            device=self.outside.device,
            ring=self.contents.scan.ring,
            writer=self.writer,
            trimmer=self.wal_trimmer,
            allocate=self.outside.allocate,
            deadline_ms=lambda: self.object_eraser.deadline_ms,
            clock=self.outside.clock,
        )

    @cached_property
    def eraser(self) -> BrokerEraser:
        """Runs this broker's steps of an erasure that an administrator has requested."""
        return BrokerEraser(
            metadata=self.metadata,
            appender=self.appender,
            uploader=self.uploader,
            trimmer=self.wal_trimmer,
            wal=self.wal_eraser,
            retention=self.retention,
            hidden_records=self.hidden_records,
            cleaner=self.cleaner,
            objects=self.object_eraser,
            ids=self.ids,
        )

    @cached_property
    def trash_purger(self) -> TrashPurger:
        """Purges trashed topics at their deadlines."""
        return TrashPurger(self.metadata, self.config, self.outside.clock)

    @cached_property
    def producer_preloader(self) -> ProducerPreloader:
        """Loads the producer state of idle partitions in the background."""
        return ProducerPreloader(
            bucket=self.outside.bucket,
            metadata=self.metadata,
            partitions=self.open_partitions.by_stream,
            budget=self.producer_budget,
            reader=self.producer_reader,
            is_loading=self.producers.is_loading,
        )
