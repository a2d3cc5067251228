"""Loads a partition's producer state from the bucket when the first idempotent batch or the next upload needs it.

Opening ten thousand partitions must not wait for ten thousand checkpoints. A partition therefore opens with only the
state of its batches in the WAL. The checkpoint is merged in before the first idempotent batch is validated; otherwise a
retry of an uploaded batch would be appended twice. `preloader` loads the state of idle partitions.

Waiting appends are bounded in time and in bytes, so that one slow partition cannot use up the connections and memory
that the other partitions need.
"""

import asyncio
import logging
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass, field
from itertools import dropwhile
from typing import Any

from automq_broker.concurrency.time_slicer import Priority, TimeSlicer
from automq_broker.engine.partition import Partition
from automq_broker.engine.partitions.manager import OpenPartitions
from automq_broker.engine.produce.appender import Appender, Done
from automq_broker.engine.produce.header_check import checked_header
from automq_broker.engine.produce.sender import Sender, has_hung_up
from automq_broker.engine.producer_state.checkpoint_reader import ProducerStateReader
from automq_broker.kernel.errors import ClientFault
from automq_broker.log.batch_validation import check_batch
from automq_broker.ports import Buffer, Clock
from automq_broker.wire import records
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.markers import Marker

_log = logging.getLogger("automq.producers")

_UPLOAD_WAIT_S = 2.0
"""Time that an upload waits for a loading state before it continues with the other partitions."""
_HELD_S = 10.0
"""Requests wait until the oldest load has run this long. With a limit per partition, the waits would add up."""
_HELD_EACH_S = 1.0
"""A request also waits until its own partition's load has run this long, since that object may be readable."""
_HELD_S_MIN = 0.1
"""Minimum wait, so that a client that retries at once does not spin.

Each wait occupies one of librdkafka's five requests.
"""
_PARTITIONS_PER_SLICE = 100
"""Partitions checked per loop iteration. The cost of each grows with its number of producers."""


@dataclass(slots=True, eq=False)
class _QueuedAppend:
    """An append that waits for its partition's producer state."""

    batch: bytes
    header: records.BatchHeader
    done: Done
    deadline: float
    sender: Sender | None
    timer: asyncio.TimerHandle | None = None


@dataclass(slots=True, eq=False)
class _Load:
    """A running load of one partition's producer state from S3, and the appends that wait for it.

    They are listed in arrival order: all together, and by producer id.
    """

    since: float
    task: asyncio.Task[None]
    queue: dict[_QueuedAppend, None] = field(default_factory=dict)
    by_producer: dict[int, dict[_QueuedAppend, None]] = field(default_factory=dict)


class ProducerLoader:
    """Loads each partition's producer state from S3 once, and queues idempotent appends in order until it is loaded.

    `on_late()` is called when a load finishes so late that an upload may have skipped the partition.
    """

    def __init__(
        self,
        *,
        reader: ProducerStateReader,
        appender: Appender,
        clock: Clock,
        waiting_bytes_max: int,
        start_task: Callable[[str, Coroutine[Any, Any, Any]], asyncio.Task[Any]],
        on_late: Callable[[], None],
    ) -> None:
        self._reader = reader
        self._appender = appender
        self._clock = clock
        self._waiting_bytes_max = waiting_bytes_max
        self._start_task = start_task
        self._on_late = on_late
        self._loads: dict[Partition, _Load] = {}
        self.waiting_bytes = 0
        """Total size of the queued appends."""

    @property
    def errors_total(self) -> int:
        """See `ProducerStateReader.errors_total`."""
        return self._reader.errors_total

    def hold_s(self, partition: Partition) -> float:
        """Return how long a request may wait for this partition's state.

        All later responses on its connection wait with it.
        """
        now = asyncio.get_running_loop().time()
        oldest, own = next(iter(self._loads.values()), None), self._loads.get(partition)
        oldest_s, own_s = (0.0 if each is None else now - each.since for each in (oldest, own))
        return max(_HELD_S - oldest_s, _HELD_EACH_S - own_s, _HELD_S_MIN)

    def is_loading(self, partition: Partition) -> bool:
        """Whether the partition's state is being loaded on demand."""
        return partition in self._loads

    def append(self, partition: Partition, batch: Buffer, done: Done, timeout_s: float, sender: Sender | None) -> None:
        """Append now if the partition's producer state is complete; otherwise call `append_when_loaded`."""
        if partition.log.producers.is_complete:
            self._appender.append(partition, batch, done, timeout_s=timeout_s, sender=sender)
        else:
            self.append_when_loaded(partition, batch, done, timeout_s, sender)

    def append_when_loaded(
        self, partition: Partition, batch: Buffer, done: Done, timeout_s: float, sender: Sender | None
    ) -> None:
        """Append now if the batch needs no producer state. Otherwise queue it until the state is loaded or the timeout
        ends.

        A timeout is reported as REQUEST_TIMED_OUT. Raises ClientFault at once if the batch is invalid regardless of
        producer state, or with REQUEST_TIMED_OUT if the queue is full.
        """
        log = partition.log
        if len(batch) < records.BATCH_HEADER_BYTES or records.read_batch_header(batch).producer_id < 0:
            self._appender.append(partition, batch, done, timeout_s=timeout_s, sender=sender)
            return
        header = checked_header(batch, log)
        check_batch(header, log.settings, self._clock.now_ms())
        if (gap := log.producers.resends.behind_skipped(header)) is not None:
            self._appender.refuse_gap(partition, gap, done)
            return
        # ORDER: start the load before rejecting. The retry then needs no queue space, which may stay full for minutes.
        load = self._start(partition)
        if self.waiting_bytes and self.waiting_bytes + len(batch) > self._waiting_bytes_max:
            log.producers.resends.skip(header, self._clock.now_ms())
            raise ClientFault(
                ErrorCode.REQUEST_TIMED_OUT, "too many batches are waiting for producer state to load from the bucket"
            )
        log.producers.resends.take_up(header)
        loop = asyncio.get_running_loop()
        waiting = _QueuedAppend(bytes(batch), header, done, loop.time() + timeout_s, sender)
        waiting.timer = loop.call_later(min(timeout_s, self.hold_s(partition)), self._expire, partition, waiting)
        load.queue[waiting] = None
        load.by_producer.setdefault(header.producer_id, {})[waiting] = None
        self.waiting_bytes += len(batch)

    def append_marker(self, partition: Partition, batch: Buffer, marker: Marker, done: Done) -> None:
        """Append a transaction marker as soon as the producer state is loaded."""
        if partition.log.producers.is_complete:
            self._appender.append(partition, batch, done, marker=marker)
        else:
            name = f"a marker for {partition.topic}-{partition.index}"
            self._start_task(name, self._append_marker_when_loaded(partition, bytes(batch), marker, done))

    async def _append_marker_when_loaded(self, partition: Partition, batch: bytes, marker: Marker, done: Done) -> None:
        try:
            await self.load(partition)
            if not partition.takes_markers:
                raise ClientFault(ErrorCode.NOT_LEADER_OR_FOLLOWER)
            self._appender.append(partition, batch, done, marker=marker)
        except ClientFault as fault:
            done(fault)

    async def load(self, partition: Partition, timeout_s: float = 10.0) -> None:
        """Load the partition's producer state unless it is complete. Raises ClientFault with REQUEST_TIMED_OUT."""
        if not partition.log.producers.is_complete:
            await asyncio.wait({self._start(partition).task}, timeout=timeout_s)
        if not partition.log.producers.is_complete:
            raise ClientFault(ErrorCode.REQUEST_TIMED_OUT, "the partition's producer state cannot be read now")

    def start_loading(self, partition: Partition) -> None:
        """Start to load an incomplete producer state, unless that load is running."""
        self._start(partition)

    async def prepare(self, partitions: Sequence[Partition]) -> None:
        """Load the missing state of these partitions before an upload, whose checkpoints build on the previous ones.

        A slow load does not block the others, so some partitions may still be incomplete on return. If all of them are,
        the call has waited for a while first.
        """
        loads = [self._start(each) for each in partitions if not each.log.producers.is_complete]
        if not loads:
            return
        tasks = [load.task for load in loads]
        left_s = max(load.since for load in loads) + _UPLOAD_WAIT_S - asyncio.get_running_loop().time()
        if left_s > 0:
            await asyncio.wait(tasks, timeout=left_s)
        elif len(loads) == len(partitions):
            await asyncio.wait(tasks, timeout=_UPLOAD_WAIT_S, return_when=asyncio.FIRST_COMPLETED)
        for task in tasks:
            if task.done():
                task.result()

    def closed(self, partition: Partition) -> None:
        """Reject the queued appends of a partition that this broker no longer leads. A running load ends by itself."""
        load = self._loads.get(partition)
        for waiting in list(load.queue) if load is not None else ():
            self._dequeue(partition, waiting).done(ClientFault(ErrorCode.NOT_LEADER_OR_FOLLOWER))

    def _start(self, partition: Partition) -> _Load:
        load = self._loads.get(partition)
        if load is None:
            task = self._start_task(f"producers of {partition.topic}-{partition.index}", self._run_load(partition))
            load = self._loads[partition] = _Load(asyncio.get_running_loop().time(), task)
        return load

    async def _run_load(self, partition: Partition) -> None:
        await self._reader.restore(partition)
        # ORDER: new batches now go straight to the log, so the queued ones must be appended before the next await.
        loop = asyncio.get_running_loop()
        load = self._loads[partition]
        for waiting in list(load.queue):
            if waiting not in load.queue:  # it expired together with an earlier batch
                continue
            if has_hung_up(waiting.sender):
                self._expire(partition, waiting)
                continue
            self._dequeue(partition, waiting)
            timeout_s = max(0.0, waiting.deadline - loop.time())
            try:
                self._appender.append(
                    partition, waiting.batch, waiting.done, timeout_s=timeout_s, sender=waiting.sender
                )
            except ClientFault as fault:
                waiting.done(fault)
        del self._loads[partition]
        if loop.time() - load.since >= _UPLOAD_WAIT_S:
            self._on_late()

    def _dequeue(self, partition: Partition, waiting: _QueuedAppend) -> _QueuedAppend:
        load, producer_id = self._loads[partition], waiting.header.producer_id
        del load.queue[waiting], load.by_producer[producer_id][waiting]
        if not load.by_producer[producer_id]:
            del load.by_producer[producer_id]
        self.waiting_bytes -= len(waiting.batch)
        if waiting.timer is not None:
            waiting.timer.cancel()
        return waiting

    def _expire(self, partition: Partition, first: _QueuedAppend) -> None:
        """Time out an append, and all later ones of the same producer, which would have a sequence gap."""
        partition.log.producers.resends.skip(first.header, self._clock.now_ms())
        line = self._loads[partition].by_producer[first.header.producer_id]
        for waiting in list(dropwhile(lambda each: each is not first, line)):
            fault = ClientFault(ErrorCode.REQUEST_TIMED_OUT, "the partition's producer state cannot be read now")
            self._dequeue(partition, waiting).done(fault)


async def expire_producers(open_partitions: OpenPartitions, interval_s: float, clock: Clock) -> None:
    """Periodically remove producers that were idle for producer.id.expiration.ms, a few partitions per loop iteration.

    Partitions whose checkpoint is not loaded are skipped: loading it later would bring back an older state.
    """
    while True:
        await asyncio.sleep(interval_s)
        slicer = TimeSlicer(_PARTITIONS_PER_SLICE, Priority.URGENT)
        for partition in list(open_partitions.by_stream.values()):
            producers = partition.log.producers
            if producers.is_complete:
                producers.expire(clock.deletion_ms())
            await slicer.spend()


def log_producer_eviction(clock: Clock, until_ms: int) -> None:
    """Log that producers idle since `until_ms` were evicted to save memory."""
    silent_s = max(0, clock.now_ms() - until_ms) // 1000
    found = {"silent_s": silent_s, "setting": "automq.producer.state.memory.size"}
    _log.info("silent producers are forgotten to make room", extra=found)
