"""Checks the invariants that clients cannot see: metadata, bucket, caches and process exits. Raises Violation."""

import asyncio
import struct
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from automq_broker.controller.config import Role
from automq_broker.controller.log.head_store import HeadStore
from automq_broker.controller.log.loader import load_state
from automq_broker.engine.engine import Engine
from automq_broker.engine.partition import Partition
from automq_broker.engine.produce.appender import Appender
from automq_broker.engine.produce.copy_queue import NO_LSN, STREAM_ID
from automq_broker.kernel.errors import Bug, Refused
from automq_broker.kernel.ids import StreamId
from automq_broker.metadata.invariants import findings
from automq_broker.metadata.serde import head as heads
from automq_broker.metadata.serde.snapshots import decode_snapshot, encode_snapshot
from automq_broker.metadata.state import State
from automq_broker.objects.keys import DATA_PREFIX, DELTA_PREFIX, HEAD_KEY, SNAPSHOT_PREFIX, data_key, parse_data_key
from automq_broker.ports import BucketDenied, NotFound, WalWriteFailed
from automq_broker.wire.batches import BATCH_HEADER_BYTES, BatchHeader, read_batch_header
from fakes.storage.memory_bucket import MemoryBucket, MemoryStore
from sim.checks.history import History, Violation
from sim.losses import Losses

if TYPE_CHECKING:
    from random import Random

    from sim.environment.process import BrokerProcess
    from sim.world import Host


def is_snapshot_of(state: State, snapshot: bytes) -> bool:
    """Whether the snapshot has this state. Loading orders the streams by topic, which a replay of a restore does not."""

    def reordered(data: bytes) -> bytes:
        return b"".join(encode_snapshot(decode_snapshot(data, state.cluster_id)))

    own = b"".join(encode_snapshot(state))
    return own == snapshot or reordered(own) == reordered(snapshot)


def entries_of(data: bytes | bytearray) -> Iterator[tuple[StreamId, BatchHeader]]:
    """Yield the whole entries among the bytes that a leader sends its follower, without the proofs."""
    at = 0
    while (start := at + STREAM_ID.size) + BATCH_HEADER_BYTES <= len(data):
        (stream_id,), at = STREAM_ID.unpack_from(data, at), start
        if stream_id:
            header = read_batch_header(data, start)
            at += header.size_bytes
            if at <= len(data):
                yield StreamId(stream_id), header


class Checker:
    """The invariant checker of a single broker. The `broken` future resolves with the first violation from any source."""

    def __init__(self, history: History) -> None:
        self.history = history
        self.broken: asyncio.Future[Violation] = asyncio.get_running_loop().create_future()
        self.looks = 0
        self.losses = Losses(history)

    def fail(self, violation: Violation) -> None:
        """End the run with this violation."""
        if not self.broken.done():
            self.broken.set_result(violation)

    def failed(self, error: BaseException) -> None:
        """End the run after a simulator error or a violation."""
        if not isinstance(error, Violation):
            violation = Violation(f"the simulator failed: {error!r}")
            violation.__cause__ = error
            error = violation
        self.fail(error)

    def process_ended(self, host: "Host", process: "BrokerProcess", failure: BaseException | None) -> None:
        """Check a process exit. Only a failed disk write may end a process."""
        if failure is None or (isinstance(failure, WalWriteFailed) and process.device.is_failed):
            return
        if isinstance(failure, Refused) and isinstance(failure.__cause__, BucketDenied):
            return  # startup failed with a stated reason
        shown = f"{type(failure).__name__}: {failure}"
        if isinstance(failure, BaseExceptionGroup):
            shown += f" {failure.exceptions!r}"
        violation = Violation(f"law 4: the process of node {host.node_id} ended by itself: {shown}")
        violation.__cause__ = failure
        self.fail(violation)

    def deletes(self, process: "BrokerProcess", keys: Sequence[str]) -> None:
        """Check I9: the committed metadata must not reference an object that is about to be deleted."""
        state = process.control.state
        for key in keys:
            object_id = parse_data_key(key)
            if object_id is not None and object_id in state.objects:
                self.fail(Violation(f"I9: object {object_id} is live and its deletion was asked for"))

    def look(self, process: "BrokerProcess", store: MemoryStore) -> None:
        """Check a serving process between two loop iterations."""
        self.looks += 1
        state = process.control.state
        if found := findings(state):
            raise Violation(f"I7: {found[0]}")
        for object_id in state.objects:
            if data_key(object_id) not in store.objects and data_key(object_id) not in self.losses.objects:
                raise Violation(f"I9: object {object_id} is referenced and not in the bucket")
        self._look_at_memory(process)
        for partition in process.running.engine.open_partitions.by_stream.values():
            self._look_at_partition(state, partition)

    async def compare_with_store(self, process: "BrokerProcess", store: MemoryStore, rng: "Random") -> None:
        """Check I12: the in-memory metadata equals the bucket's, if the bucket's head is the last confirmed head."""
        control = process.control
        data, seq = store.data(HEAD_KEY), control.statistics().seq
        head = heads.parse(data)
        if head.seq != seq or control.role is not Role.ACTIVE:
            return
        mine = b"".join(encode_snapshot(control.state))
        bucket = HeadStore(MemoryBucket(store), rng, process.controller_config)
        try:
            loaded = await load_state(bucket, head, process.controller_config)
        except NotFound:
            return  # the head changed in the meantime
        if store.data(HEAD_KEY) == data and not is_snapshot_of(loaded.state, mine):
            raise Violation(f"I12: the controller's state at {seq} is not what the bucket holds")

    def orphans(self, process: "BrokerProcess", store: MemoryStore) -> list[str]:
        """Return the unreferenced keys, including uploads in flight."""
        state = process.control.state
        head = heads.parse(store.data(HEAD_KEY))
        known = {data_key(object_id) for object_id in (*state.objects, *state.deleting)}
        found = [key for key in store.keys(DATA_PREFIX) if key not in known]
        meta = (*store.keys(DELTA_PREFIX), *store.keys(SNAPSHOT_PREFIX))
        return found + [key for key in meta if not head.references(key)]

    def _look_at_memory(self, process: "BrokerProcess") -> None:
        running = process.running
        try:
            running.engine.cache.check()
            running.engine.blocks.check()
        except Bug as bug:
            raise Violation(f"I14: {bug}") from bug
        self.look_at_unacknowledged(running.engine)

    def look_at_unacknowledged(self, engine: Engine) -> None:
        """Check I4 for the batches that are not durable yet."""
        self._look_at_batches_under_way(engine.appender)
        self._look_at_waiting_copies(engine)

    def _look_at_batches_under_way(self, appender: Appender) -> None:
        """Check I4 directly. Clients notice a premature high watermark only if a crash loses the batch, which is rare."""
        groups = [group for group in (appender._forming, *appender._groups) if group is not None]
        for group in (*groups, *(group.copied for group in groups if group.copied is not None)):
            for partition, (offset,) in zip(group.partitions, struct.iter_unpack("<q40x", group.rows), strict=True):
                if partition.log.high_watermark > offset:
                    raise Violation(f"I4: stream {partition.stream_id} shows offset {offset}, which is not durable yet")

    def _look_at_waiting_copies(self, engine: Engine) -> None:
        """Check I4 for the batches that may be in the WAL, but still wait for the follower."""
        for frame in engine.copy_queue.frames:
            if frame.first_lsn != NO_LSN and frame.first_lsn < engine.wal_trimmer.trim_lsn:
                raise Violation(f"I4: the trim point has passed LSN {frame.first_lsn}, which waits for the follower")
            for stream_id, header in entries_of(frame.data):
                partition = engine.partition_of(stream_id)
                if partition is not None and partition.log.high_watermark > header.base_offset:
                    raise Violation(f"I4: stream {stream_id} shows offset {header.base_offset}, which has no copy yet")

    def _look_at_partition(self, state: State, partition: Partition) -> None:
        try:
            partition.log.check()
        except Bug as bug:
            raise Violation(f"I3: {bug}") from bug
        stream = state.stream(partition.stream_id)
        if stream is not None and stream.committed_end > partition.log.high_watermark:
            raise Violation(
                f"I7: stream {partition.stream_id} is committed up to {stream.committed_end}, "
                f"its high watermark is {partition.log.high_watermark}"
            )
