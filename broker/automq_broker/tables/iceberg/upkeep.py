"""Runs a table's upkeep jobs between commits, for a few seconds at a time.

A row that an upsert table has deleted leaves the warehouse within the erasure deadline, in four steps:

1. Its data file is rewritten once that is half the deadline old. So no file is rewritten for this more often.
2. The manifest that lists the file as removed still has its bounds and partition values. It is rewritten a tenth later.
3. The snapshots that have either expire when they are a tenth old.
4. Their files are deleted at most a tenth later, also as orphans after a restart.

The rest is a reserve. Each step goes by the age of a file or snapshot, so a restart delays none of the first three.
"""

import math
import time
from collections.abc import Iterator
from dataclasses import replace

from automq_broker.contract.tables import ERASURE_CHECKS
from automq_broker.tables.errors import UnavailableError
from automq_broker.tables.iceberg.cleanup import Cleanup
from automq_broker.tables.iceberg.compaction import Compaction, Erasure
from automq_broker.tables.iceberg.settings import UpkeepSettings
from automq_broker.tables.iceberg.table import OwnedTable

RUN_S = 2.0


class Upkeep:
    """The upkeep of one table. A table that is dropped and created again needs a new instance."""

    def __init__(self, table: OwnedTable, settings: UpkeepSettings, *, is_upsert: bool) -> None:
        self._table = table
        self._uuid = table.metadata.table_uuid
        self._enabled = settings.enabled and not table.catalog.does_own_upkeep
        deadline_s = settings.erasure_deadline_s if is_upsert else math.inf
        step_s = deadline_s / 10
        cleanup = Cleanup(
            table,
            replace(
                settings,
                delete_delay_s=min(settings.delete_delay_s, step_s),
                orphan_age_s=min(settings.orphan_age_s, step_s),
            ),
            snapshot_age_s=step_s,
        )
        erasure = Erasure(file_age_s=deadline_s / 2, manifest_age_s=step_s, check_s=deadline_s / ERASURE_CHECKS)
        self._compaction = compaction = Compaction(table, settings.join_files, erasure, is_upsert=is_upsert)
        self._jobs = (cleanup.delete_files, cleanup.expire_snapshots, compaction.steps, cleanup.find_orphans)
        self._running: dict[int, Iterator[None]] = {}

    def run(self, erasure_requested_s: float) -> bool:
        """Run each job for its share of `RUN_S`, and return whether one is unfinished.

        Raises UnavailableError. A job that fails does not stop the others, and starts again in a later run.
        """
        if self._running:
            self._table.reload()  # the credentials of the last load may have expired since
        if not self._enabled or self._table.metadata.properties.get("gc.enabled", "").lower() == "false":
            return False
        self._compaction.erase_before(erasure_requested_s)
        end_s, failures = time.monotonic() + RUN_S, []
        for index, job in enumerate(self._jobs):
            if self._table.metadata.table_uuid != self._uuid:
                return False
            now_s = time.monotonic()
            deadline_s = now_s + max(end_s - now_s, RUN_S / 2) / 2
            steps = self._running.pop(index, None) or job()
            try:
                with self._table.catalog.failures(f"maintain the table {self._table.name}"):
                    for _ in steps:
                        if time.monotonic() >= deadline_s:
                            self._running[index] = steps
                            break
            except UnavailableError as error:
                failures.append(error)
        if failures:
            raise failures[0]
        return bool(self._running)
