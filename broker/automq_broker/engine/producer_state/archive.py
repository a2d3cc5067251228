"""Preserves a partition's producer state when its last records are deleted.

The state is stored next to the records, in the range that DeleteRecords or retention removes. Without it the next
leader would append a retried batch twice, and Kafka Streams empties its repartition topics twice a minute. So before
the log start offset moves to the log end, the state is written to `producers/<node>/<broker epoch>`. A broker that
opens an empty partition searches these objects. Partitions share objects (see `archive_writer`), since many are emptied
at the same time.

Once a partition has new records, its state is next to them again and its archive entry is obsolete. A release without
this module ignores the objects, and opens an empty partition without state. The controller deletes them once no client
can still retry (see `engine.retention.object_gc`).
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Generic, TypeVar

from automq_broker.bucket_client.checksum_retry import read_intact
from automq_broker.engine.data_store import DataStore
from automq_broker.engine.partition import Partition
from automq_broker.engine.producer_state.archive_writer import ArchiveWriter
from automq_broker.kernel.errors import ClientFault, Corrupt, Refused
from automq_broker.kernel.ids import BrokerEpoch, NodeId, Offset, StreamId
from automq_broker.log.checkpoint_set import Valid, decode_set
from automq_broker.objects import keys
from automq_broker.ports import Bucket, BucketDenied, BucketUnavailable, Buffer, Clock, Metadata, NotFound, ObjectStat
from automq_broker.wire.codes import ErrorCode

R = TypeVar("R")
log = logging.getLogger("automq.producers")

ARCHIVE_KEPT_MS = 86_400_000
"""Minimum time to keep an archive object after its last change. Matches producer.id.expiration.ms."""
_READS_AT_ONCE = 8
_READ_S_MAX = 10.0
"""Timeout for one archive object. The whole search has none: a thousand brokers have thousands of objects."""


class _SharedJob(Generic[R]):
    """Lets concurrent callers share one run of an async job.

    A caller that arrives during a run waits for the next run.
    """

    def __init__(self, name: str, work: Callable[[], Awaitable[R]]) -> None:
        self._name = name
        self._work = work
        self._one_at_a_time = asyncio.Lock()
        self._next: asyncio.Task[R] | None = None

    async def done(self) -> R:
        """Wait for the next run, and return its result or raise its error."""
        if self._next is None:
            self._next = asyncio.get_running_loop().create_task(self._run(), name=self._name)
            # Retrieve the error here, because all callers may have stopped waiting.
            self._next.add_done_callback(lambda task: task.cancelled() or task.exception())
        return await asyncio.shield(self._next)

    async def _run(self) -> R:
        async with self._one_at_a_time:
            self._next = None
            return await self._work()


class ProducerArchive:
    """Keeps a partition's producer state in S3 after all its records are deleted, and reads it back when needed.

    `load` completes a partition's state or raises ClientFault.
    """

    def __init__(
        self,
        *,
        bucket: Bucket,
        store: DataStore,
        metadata: Metadata,
        load: Callable[[Partition], Awaitable[None]],
        clock: Clock,
        node_id: NodeId,
        broker_epoch: BrokerEpoch,
    ) -> None:
        self._bucket = bucket
        self._metadata = metadata
        self._load = load
        self._clock = clock
        self._parts = ArchiveWriter(keys.producers_key(node_id, broker_epoch), store, metadata, clock)
        self._unwritten: dict[StreamId, Valid] = {}
        self._writing = _SharedJob("keep producers of emptied partitions", self._write)
        self._wanted: dict[StreamId, Offset] = {}
        self._reading = _SharedJob("find producers of emptied partitions", self._read)

    async def keep(self, partition: Partition, start_offset: Offset) -> None:
        """Archive the partition's producer state if `start_offset` deletes its last records.

        ORDER: call this before the log start offset moves. Raises ClientFault if the state is still being loaded, or if
        this broker no longer leads the partition.
        """
        head = self._metadata.state.stream_head(partition.stream_id)
        if partition.is_internal or head is None or start_offset < head.committed_end:
            return
        await self._load(partition)
        if not partition.is_open:
            # SAFETY: a load ends without the state once the partition has moved, and the next leader still needs it.
            raise ClientFault(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        producers = partition.log.producers
        producers.expire(self._clock.deletion_ms())
        if len(producers):
            self._unwritten[partition.stream_id] = head.committed_end, producers.snapshot(head.committed_end)
            await self._writing.done()

    async def find(self, partition: Partition) -> Buffer | None:
        """Return the archived checkpoint of a partition that was empty when it was opened, or None.

        Raises the bucket's errors, and TimeoutError.
        """
        self._wanted[partition.stream_id] = partition.replay_from
        found, failure = await self._reading.done()
        if failure is not None and partition.stream_id not in found:
            raise failure
        return found.get(partition.stream_id)

    async def _write(self) -> None:
        entries, self._unwritten = self._unwritten, {}
        await self._parts.add(entries)

    async def _read(self) -> tuple[Mapping[StreamId, Buffer], Exception | None]:
        """Search all archives. Return the checkpoints found, and the error of an unread archive that may hold the rest."""
        wanted, self._wanted = self._wanted, {}
        found: dict[StreamId, Buffer] = {}
        failure: Exception | None = None
        last = ""
        while page := await self._list(last):
            last = page[-1].key
            names = [stat.key for stat in page if keys.first_producers_key(stat.key) is not None]
            failure = await self._search(names, wanted, found) or failure
        return found, failure

    async def _search(
        self, names: list[str], wanted: Mapping[StreamId, Offset], found: dict[StreamId, Buffer]
    ) -> Exception | None:
        """Add matching checkpoints to `found`.

        Retry while the failures get fewer: a throttling store always fails some reads.
        """
        while True:
            failures: dict[str, Exception] = {}
            for first in range(0, len(names), _READS_AT_ONCE):
                some = names[first : first + _READS_AT_ONCE]
                for checkpoints in await asyncio.gather(*(self._get(name, failures) for name in some)):
                    found |= {
                        each: bytes(data) for each, (offset, data) in checkpoints.items() if wanted.get(each) == offset
                    }
            if len(failures) in (0, len(names)) or len(found) == len(wanted):
                return next(iter(failures.values()), None)
            names = sorted(failures)

    async def _list(self, last: str) -> list[ObjectStat]:
        async with asyncio.timeout(_READ_S_MAX):
            return await self._bucket.list(keys.PRODUCERS_PREFIX, last)

    async def _get(self, key: str, failures: dict[str, Exception]) -> dict[StreamId, Valid]:
        try:
            return await self._get_intact(key)
        except NotFound:
            pass  # deleted since it was listed
        except (BucketUnavailable, BucketDenied, TimeoutError) as failure:
            failures[key] = failure
        except (Corrupt, Refused) as damage:
            log.error("archived producer state cannot be read", extra={"object": key, "reason": str(damage)})
        return {}

    async def _get_intact(self, key: str) -> dict[StreamId, Valid]:
        async def read() -> Buffer:
            async with asyncio.timeout(_READ_S_MAX):
                return await self._bucket.get(key)

        return await read_intact(read, decode_set)
