"""Seeds that import the transactional workload's topic from restore points, with an importer that is killed at any time.

- P6: An imported topic has the point's batches from its visible start on, and the same records are committed. Its
  partitions have no open transaction.
- P7: After the heal, an import succeeds.
"""

import asyncio
from collections import Counter
from contextlib import suppress
from functools import partial
from typing import Any
from unittest.mock import patch
from uuid import UUID

from automq_broker.admin.import_calls import ImportCalls
from automq_broker.kernel.errors import ClientFault, Corrupt, Refused, Retry
from automq_broker.metadata import hidden
from automq_broker.offline.bucket import DeadlineBucket
from automq_broker.offline.metadata import read_cluster
from automq_broker.offline.topic_import import source as sources
from automq_broker.offline.topic_import.run import Importer
from automq_broker.ports import NotFound
from automq_broker.wire import records
from fakes.metadata.import_calls import NoSettings, send_to
from fakes.storage.memory_bucket import Faults, MemoryBucket

from sim.checks.history import Violation
from sim.environment.process import Gone
from sim.options import Options
from sim.points.contents import read_logs, stored_batches
from sim.points.run import PointsRun
from sim.run import LIVENESS_S, Outcome
from sim.trace import Trace
from sim.transactions.calls import PAYMENTS
from sim.workload.clients import Client, Scene

_FAULTS = {"unavailable": 0.05, "timeout_applied": 0.01, "conflict": 0.02, "corrupt_read": 0.02, "short_read": 0.02}
_CALL_S, _LIFE_S, _PAUSE_S = 5.0, 3.0, 2.0


class ImportAdmin(Client):
    """Imports the latest point, one import after the other. It resumes each until it is finished."""

    def __init__(self, scene: Scene) -> None:
        super().__init__(scene, "imports")
        bucket = MemoryBucket(scene.world.store, faults=Faults(latency_s=(0.01, 0.1), **_FAULTS))
        self._bucket = DeadlineBucket(bucket, self.rng, LIVENESS_S)
        self._source: sources.Source | None = None
        self.counts = Counter({"imports": 0, "imports killed": 0, "imported aborts": 0})

    async def run(self) -> None:
        """Import until the workload ends."""
        while not self.scene.is_ending:
            await asyncio.sleep(self.rng.expovariate(1 / _PAUSE_S))
            await self.attempt(self.rng.expovariate(1 / _LIFE_S))

    async def attempt(self, life_s: float) -> bool:
        """Run the importer for at most this time. Return whether it has finished."""
        name = f"imported-{self.counts['imports']}"
        try:
            async with asyncio.timeout(life_s):
                _, cluster = await read_cluster(self._bucket, self.rng)
                source = self._source or await sources.open_source(self._bucket, PAYMENTS.name, None, own=cluster)
                self._source = source
                await Importer(
                    source=source, bucket=self._bucket, cluster=cluster, send=self._send, name=name, rng=self.rng
                ).run()
        except TimeoutError:
            self.counts["imports killed"] += 1
            return False
        except (Refused, NotFound, Corrupt) as error:  # there is no point yet, or it has expired
            self.note(f"no import: {error!r}")
            self._source = None
            return False
        self._check(source, name)
        self._source = None
        self.counts["imports"] += 1
        return True

    async def finish(self) -> bool:
        """Resume the import until it has finished. Return False if two attempts in a row have copied nothing."""
        idle_attempts = 0
        while idle_attempts < 2:
            before = self._copied_offsets()
            if await self.attempt(LIVENESS_S):
                return True
            idle_attempts = 0 if self._copied_offsets() > before else idle_attempts + 1
        return False

    def _copied_offsets(self) -> int:
        """An import fills its topic in the trash."""
        state = self.scene.world.truth.state
        return sum(each.committed_end for each in state.streams.values() if each.topic_id in state.trash)

    async def _send(self, request: Any) -> Any:
        if brokers := self.scene.world.answering():
            process = self.rng.choice(brokers)
            calls = ImportCalls(
                process.control, process.clock, NoSettings(), lambda: UUID(bytes=self.rng.randbytes(16))
            )
            try:
                with suppress(Gone, TimeoutError):
                    return await process.call(partial(send_to, calls, request), _CALL_S)
            except ClientFault as fault:
                if getattr(request, "point", 0):
                    raise Refused(str(fault)) from fault
                raise
        raise Retry("no broker answers", 0)

    def _check(self, source: sources.Source, name: str) -> None:
        state, store = self.scene.world.truth.state, self.scene.world.store
        before, after, topic = read_logs(source.state, store), read_logs(state, store), state.topic(name)
        for index, stream in enumerate(source.streams):
            old, new = before[source.topic.topic_id, index], after[topic.topic_id, index]
            start = hidden.visible_start(source.state, stream.stream_id)
            if new.start != start or any(new.crcs.get(at) != crc for at, crc in old.crcs.items() if at >= start):
                raise Violation(f"P6: {name}-{index} begins at {new.start}, or lacks batches from {start} on")
            if set(new.visible) != {at for at in old.visible if at >= start}:
                raise Violation(f"P6: {name}-{index} has other committed records than its point")
            last: dict[int, records.BatchHeader] = {}
            for header, _ in stored_batches(state.stream(topic.partitions[index].stream_id), store):
                if header.is_transactional and header.records_count and header.last_offset >= start:
                    last[header.producer_id] = header
            if not all(header.is_control for header in last.values()):
                raise Violation(f"P6: {name}-{index} has an open transaction")
            self.counts["imported aborts"] += new.end - old.end
        self.note(f"checked {name}")


class ImportsRun(PointsRun):
    """A run with restore points that are also imported."""

    def __init__(self, options: Options, trace: Trace) -> None:
        super().__init__(options, trace)
        self._imports = ImportAdmin(self._scene)

    async def outcome(self) -> Outcome:
        """Use small objects, so that an import takes several commits."""
        with patch.object(sources, "OBJECT_BYTES", 1000):
            return await super().outcome()

    def _make_clients(self) -> list[Client]:
        return [*super()._make_clients(), self._imports]

    def _counts(self) -> dict[str, int]:
        return super()._counts() | self._imports.counts

    async def _end(self) -> None:
        await super()._end()
        if not await self._imports.finish():
            raise Violation("P7: no import succeeds after the heal")
