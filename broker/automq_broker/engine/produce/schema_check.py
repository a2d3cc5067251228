"""Checks that the schema ids of produced records belong to their topic's subjects (`automq.schema.validation`).

Ids that the broker knows accept a batch. Only an answer that the registry gave after the batch arrived rejects it, and not
while a link copies `_schemas`: a producer may have registered the id at the link's source a moment ago.
"""

import asyncio
from typing import Final

from automq_broker.contract.schema_registry import WITH_RECORD_NAMES
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.partition import Partition
from automq_broker.kernel.errors import ClientFault, Retry
from automq_broker.log.record_validation import FAULTS_MAX, invalid_records
from automq_broker.metadata.links import copying_link
from automq_broker.metadata.schemas_topic import SCHEMAS_TOPIC
from automq_broker.ports import Buffer, Clock, SchemaIds, Workers
from automq_broker.wire import compression
from automq_broker.wire.batches import BATCH_HEADER_BYTES, BatchHeader
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.schema_ids import UnknownId, decode_id, unknown_ids

_INLINE_BYTES: Final = 256 << 10
_INLINE_RECORDS: Final = 1024
_INLINE_GROWTH: Final = 16
_INLINE_RECORD_BYTES: Final = 12
"""The limits for a check on the event loop. The last two keep its cost in proportion to the bytes that were received."""

_WAIT_S: Final = 3.0
"""The longest wait for the registry. All later responses on the producer's connection wait too."""

_Allowed = dict[str, frozenset[bytes]]
"""The allowed ids of "key", "value" or both."""


class _NoRegistry:
    """The SchemaIds of a broker whose registry is off."""

    def known(self, subject: str) -> frozenset[bytes]:
        return frozenset()

    async def current(self, subject: str) -> frozenset[bytes]:
        raise Retry("automq.schema.registry.enable is false on this broker")


class SchemaCheck:
    """Checks the schema ids of a batch. The broker sets `registry` if it has one."""

    def __init__(self, *, workers: Workers, config: EngineConfig, clock: Clock) -> None:
        self._workers = workers
        self._limit_bytes = config.decompress_limit_bytes
        self._clock = clock
        self.registry: SchemaIds = _NoRegistry()

    def accepts_now(self, partition: Partition, batch: Buffer, codec: int, count: int) -> bool:
        """Whether the batch is small and has only known ids. False means only that `check` has to decide."""
        size = len(batch)
        if size > _INLINE_BYTES or not 0 < count <= _INLINE_RECORDS or count * _INLINE_RECORD_BYTES > size:
            return False
        limit_bytes = min(size * _INLINE_GROWTH, _INLINE_BYTES, self._limit_bytes) if codec else size
        return not _scan(batch, codec, count, self._known(partition), limit_bytes, 1)

    async def check(
        self, partition: Partition, batch: bytes, header: BatchHeader, deadline: float
    ) -> ClientFault | None:
        """Return the error for a batch with a valid header, or None. It is retriable if the registry is unavailable."""
        allowed = self._known(partition)
        found = await self._scan(batch, header, allowed)
        if isinstance(found, list) and any(each.schema_id for each in found):
            link = copying_link(partition.engine.metadata.state, SCHEMAS_TOPIC)  # ORDER: before the lookup
            try:
                async with asyncio.timeout_at(min(deadline, asyncio.get_running_loop().time() + _WAIT_S)):
                    fresh = {part: await self.registry.current(_subject(partition, part)) for part in allowed}
            except (Retry, TimeoutError) as error:
                reason = str(error) or "it did not respond in time"
                return self._retriable(partition, header, f"The schema registry is unavailable: {reason}")
            if fresh != allowed:
                found = await self._scan(batch, header, fresh)
            if link is not None and isinstance(found, list) and found and all(each.schema_id for each in found):
                text = f"{_explain(found[0], partition)}, but link '{link}' may still copy it"
                return self._retriable(partition, header, text)
        if isinstance(found, ClientFault):
            return found
        faults = {each.record: _explain(each, partition) for each in found}
        return invalid_records(list(faults.items())) if faults else None

    def _retriable(self, partition: Partition, header: BatchHeader, message: str) -> ClientFault:
        partition.log.producers.resends.skip(header, self._clock.now_ms())
        return ClientFault(ErrorCode.NOT_ENOUGH_REPLICAS, message)

    def _known(self, partition: Partition) -> _Allowed:
        return {part: self.registry.known(_subject(partition, part)) for part in partition.log.settings.schema_parts}

    async def _scan(self, batch: bytes, header: BatchHeader, allowed: _Allowed) -> list[UnknownId] | ClientFault:
        return await self._workers.run(
            _scan, batch, header.compression, header.records_count, allowed, self._limit_bytes, FAULTS_MAX
        )


def _scan(
    batch: Buffer, codec: int, count: int, allowed: _Allowed, limit_bytes: int, findings_max: int
) -> list[UnknownId] | ClientFault:
    """Find the unknown ids. An error is returned, because its traceback would keep the records in memory."""
    try:
        body: Buffer = memoryview(batch)[BATCH_HEADER_BYTES:]
        data = bytes(compression.decompress(codec, body, limit_bytes=limit_bytes) if codec else body)
        return unknown_ids(data, count, allowed.get("key"), allowed.get("value"), findings_max)
    except ClientFault as fault:
        return ClientFault(fault.code, fault.message)


def _subject(partition: Partition, part: str) -> str:
    return f"{partition.topic}-{part}{WITH_RECORD_NAMES if partition.log.settings.has_record_subjects else ''}"


def _explain(unknown: UnknownId, partition: Partition) -> str:
    subject = _subject(partition, unknown.part).replace(WITH_RECORD_NAMES, f" or {partition.topic}-RECORD")
    if not unknown.schema_id:
        return f"The {unknown.part} has no schema id, and the topic requires one of subject {subject}"
    return f"Schema {decode_id(unknown.schema_id)} of the {unknown.part} is not registered under subject {subject}"
