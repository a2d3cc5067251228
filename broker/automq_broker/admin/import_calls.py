"""The admin API calls of `automq topic import`. `metadata.imports` tells the protocol."""

import logging
from collections.abc import Callable
from dataclasses import dataclass, fields
from itertools import chain
from typing import Any, Final
from uuid import UUID, uuid4

from automq_broker.admin.trash_calls import refusal_of
from automq_broker.contract.admin.imports import (
    AddToImportRequest,
    BeginImportRequest,
    FinishImportRequest,
    ImportedObject,
    ImportState,
)
from automq_broker.handlers.common.schema_validation import check_registry_is_on
from automq_broker.handlers.context import BrokerConfigs
from automq_broker.kernel.errors import ClientFault, Refused
from automq_broker.kernel.ids import ObjectId
from automq_broker.metadata import imports
from automq_broker.metadata.commands import CATCH_UP, CreateTopic
from automq_broker.metadata.imports import AddToImport, BeginImport
from automq_broker.metadata.internal_topics import INTERNAL_PARTITIONS, TRANSACTIONS_TOPIC
from automq_broker.metadata.keyspaces import POINTS
from automq_broker.metadata.points import KeepPoint
from automq_broker.metadata.rows import UNPLACED, ObjectRow, RangeRow
from automq_broker.metadata.trash import FinishImport
from automq_broker.objects.object_types import ObjectKind
from automq_broker.ports import Clock, Metadata
from automq_broker.wire.codes import ErrorCode

audit = logging.getLogger("automq.audit")

ImportRequest = BeginImportRequest | AddToImportRequest | FinishImportRequest

_BY: Final = {"by": "(admin token)"}
_POINT_KEPT_MS: Final = 2 * 3_600_000
"""An importer begins again well within this time."""
_RANGE_FIELDS: Final = tuple(each.name for each in fields(RangeRow) if each.name != "object_id")


@dataclass(frozen=True, slots=True)
class ImportCalls:
    """Carries out the requests of importers."""

    metadata: Metadata
    clock: Clock
    configs: BrokerConfigs
    new_id: Callable[[], UUID] = uuid4

    async def change(self, request: ImportRequest) -> ImportState:
        """Carry out a request. Raises as `trash_calls.change_trash` does, or NotMine if the importer must begin again."""
        try:
            if isinstance(request, AddToImportRequest):
                return await self._add(request)
            await self.metadata.submit(CATCH_UP)
            return await (self._begin(request) if isinstance(request, BeginImportRequest) else self._finish(request))
        except ClientFault as fault:
            if (refusal := refusal_of(fault)) is not None:
                raise refusal from fault
            raise

    async def _begin(self, request: BeginImportRequest) -> ImportState:
        state, now_ms = self.metadata.state, self.clock.now_ms()
        if request.cluster_id != state.cluster_id:
            raise Refused(f"the bucket holds cluster {request.cluster_id}, but this broker is of {state.cluster_id}")
        earlier = imports.find(state, request.name, request.origin)
        if earlier is not None and earlier.topic_id not in state.trash:
            return ImportState(is_finished=True, now_ms=now_ms)
        check_registry_is_on(request.configs, self.configs)
        command = BeginImport(
            topic_id=self.new_id(),
            name=request.name,
            origin=request.origin,
            partitions=request.partitions,
            configs=request.configs,
            replication_factor=request.replication_factor,
            now_ms=now_ms,
        )
        state.decide(command)  # refuses before anything is changed
        if request.is_dry_run:
            return ImportState(now_ms=now_ms)
        point, until_ms = POINTS.get(state, request.point), now_ms + _POINT_KEPT_MS
        if point is not None and point.expires_ms < until_ms:
            await self.metadata.submit(KeepPoint(number=point.number, until_ms=until_ms))
        if request.has_transactions:
            await self._create_transactions_topic()
        ids = await self.metadata.submit(command)
        if earlier is None:
            audit.info("topic import started", extra={"topic": request.name, "origin": request.origin, **_BY})
        return ImportState(now_ms=now_ms, first_object_id=ids.first, end_object_id=ids.end)

    async def _create_transactions_topic(self) -> None:
        """SAFETY: the engine looks for aborted transactions only if this topic exists."""
        if TRANSACTIONS_TOPIC in self.metadata.state.topic_ids:
            return
        row = self.configs.row("transaction.state.log.num.partitions")
        partitions = int(row.value) if row is not None and row.value else INTERNAL_PARTITIONS
        now_ms = self.clock.now_ms()
        create = CreateTopic(name=TRANSACTIONS_TOPIC, topic_id=self.new_id(), partitions=partitions, created_ms=now_ms)
        try:
            await self.metadata.submit(create)
        except ClientFault as fault:
            if fault.code != ErrorCode.TOPIC_ALREADY_EXISTS:
                raise

    async def _add(self, request: AddToImportRequest) -> ImportState:
        command = AddToImport(
            topic_id=request.topic_id,
            epochs=tuple(chain.from_iterable(request.epochs)),
            starts=tuple(chain.from_iterable(request.starts)),
            gaps=tuple(chain.from_iterable(request.gaps)),
            objects=tuple(map(_row, request.objects)),
            now_ms=self.clock.now_ms(),
        )
        await self.metadata.submit(command)
        return ImportState(now_ms=command.now_ms)

    async def _finish(self, request: FinishImportRequest) -> ImportState:
        state, topic_id, now_ms = self.metadata.state, request.topic_id, self.clock.now_ms()
        if state.live_topic(topic_id) is None:
            name = trashed.name if (trashed := state.trash.get(topic_id)) else ""
            await self.metadata.submit(FinishImport(topic_id=topic_id, name=name, new_topic_id=topic_id, now_ms=now_ms))
            audit.info("topic imported", extra={"topic": name, "topic_id": topic_id, **_BY})
        return ImportState(is_finished=True, now_ms=now_ms)


def _row(given: ImportedObject) -> ObjectRow:
    columns: list[dict[str, Any]] = [dict(zip(_RANGE_FIELDS, each, strict=True)) for each in given.ranges]
    return ObjectRow(
        object_id=ObjectId(given.object_id),
        size=given.size,
        crc=given.crc,
        node_id=UNPLACED,
        kind=ObjectKind.STREAM if len(columns) == 1 else ObjectKind.STREAM_SET,
        created_ms=given.created_ms,
        index_position=given.index_position,
        ranges=tuple(RangeRow(**each) for each in columns),
    )
