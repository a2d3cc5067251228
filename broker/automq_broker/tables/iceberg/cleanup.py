"""Expires snapshots, and deletes the files that no snapshot needs.

A file is deleted only if three things hold:

1. No snapshot in the table's metadata refers to it, on any branch or tag.
2. No commit under way can add it. Either an expired snapshot held it, or it is an orphan that was listed before a later
   commit. A writer uploads its files again whenever the current snapshot has changed, so that commit fences it.
3. The first two have held for `delete_delay_s`, so that queries which started earlier can finish.

The files that wait for their deletion are kept in memory. After a restart they are orphans.
"""

import json
import time
from collections import deque
from collections.abc import Iterable, Iterator

from pyiceberg.manifest import ManifestEntryStatus
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.refs import SnapshotRefType
from pyiceberg.table.snapshots import Operation, Snapshot, ancestors_of
from pyiceberg.table.update import AssertRefSnapshotId, RemoveSnapshotsUpdate

from automq_broker.tables.iceberg.position import newest_with_position
from automq_broker.tables.iceberg.settings import UpkeepSettings
from automq_broker.tables.iceberg.snapshots import SnapshotBuilder
from automq_broker.tables.iceberg.table import OwnedTable

_MAX_EXPIRED = 200


class Cleanup:
    """The jobs that remove things from a table. Each is a generator, and the table may change whenever it yields."""

    def __init__(self, table: OwnedTable, settings: UpkeepSettings, snapshot_age_s: float) -> None:
        """A snapshot that is older than `snapshot_age_s` also expires if it is among the newest."""
        self._table = table
        self._snapshot_age_s = snapshot_age_s
        self._settings = settings
        self._waiting: deque[tuple[float, str]] = deque()
        self._next_sweep_s = 0.0

    def expire_snapshots(self) -> Iterator[None]:
        """Remove old snapshots from the metadata, and schedule the deletion of the files that only they held."""
        table, cutoff_ms = self._table, (time.time() - self._snapshot_age_s) * 1000
        found = _expirable(table.metadata, self._settings, cutoff_ms)
        if len(found) < max(1, self._settings.snapshots // 2) and all(each.timestamp_ms > cutoff_ms for each in found):
            return
        table.reload()
        before = table.metadata
        expired = _expirable(before, self._settings, cutoff_ms)[:_MAX_EXPIRED]
        refs = [
            AssertRefSnapshotId(ref=name, snapshot_id=ref.snapshot_id)
            for name, ref in before.refs.items()
            if name != "main"
        ]
        # Catalogs that are built on Iceberg's Java library up to 1.8 accept only one id in each update.
        updates = [RemoveSnapshotsUpdate(snapshot_ids=[each.snapshot_id]) for each in expired]
        if not expired or not table.commit(updates, refs):
            return
        on_main = {each.snapshot_id for each in ancestors_of(before.current_snapshot(), before)}
        metadata_files: set[str] = set()
        data_files: set[str] = set()
        for snapshot in expired:
            metadata_files.add(snapshot.manifest_list)
            for manifest in table.manifests(snapshot):
                metadata_files.add(manifest.manifest_path)
                # A data file loses its last snapshot if a snapshot removed it, or if its own snapshot was rolled back.
                rolled_back = snapshot.snapshot_id not in on_main
                if manifest.added_snapshot_id == snapshot.snapshot_id and (rolled_back or manifest.deleted_files_count):
                    entries = manifest.fetch_manifest_entry(table.warehouse, discard_deleted=False)
                    data_files.update(
                        each.data_file.file_path
                        for each in entries
                        if rolled_back or each.status == ManifestEntryStatus.DELETED
                    )
            yield
        yield from self._discard_needed(metadata_files, data_files)
        inside = tuple(f"{directory}/" for directory in (before.location, *table.directories))
        self._schedule(each for each in metadata_files | data_files if each.startswith(inside) and "/../" not in each)

    def find_orphans(self) -> Iterator[None]:
        """Schedule the deletion of old files that were written for this table and that nothing refers to.

        The names of the files tell them from those of other programs, and of a renamed table in the same directory.
        """
        table = self._table
        if time.monotonic() < self._next_sweep_s:
            return
        self._next_sweep_s = time.monotonic() + self._settings.orphan_age_s / 3
        cutoff = time.time() - self._settings.orphan_age_s
        old_data, old_metadata = (table.warehouse.files_before(directory, cutoff) for directory in table.directories)
        waiting = {location for _, location in self._waiting}
        data_files = {each for each in old_data if table.written_at(each) is not None} - waiting
        metadata_files = set()
        for location in set(old_metadata) - waiting - table.metadata_files:
            if table.written_at(location) is not None or self._is_own_metadata(location):
                metadata_files.add(location)
            yield
        yield from self._discard_needed(metadata_files, data_files)
        if not (metadata_files or data_files):
            return
        table.reload()
        if table.commit(SnapshotBuilder(table).finish(Operation.APPEND, table.position())):  # the fence
            yield from self._discard_needed(metadata_files, data_files)
            self._schedule(metadata_files | data_files)

    def delete_files(self) -> Iterator[None]:
        """Delete the files whose delay has passed."""
        while self._waiting and self._waiting[0][0] <= time.monotonic():
            _, location = self._waiting.popleft()
            if location not in self._table.metadata_files:  # some catalogs use the name of a failed commit again
                self._table.warehouse.remove(location)
            yield

    def _schedule(self, locations: Iterable[str]) -> None:
        due = time.monotonic() + self._settings.delete_delay_s
        self._waiting.extend((due, location) for location in locations)

    def _discard_needed(self, metadata_files: set[str], data_files: set[str]) -> Iterator[None]:
        """Take the files that any snapshot needs out of both sets."""
        table = self._table
        metadata_files -= table.metadata_files
        seen: set[str] = set()
        for snapshot in table.metadata.snapshots:
            if not (metadata_files or data_files):
                return
            metadata_files.discard(snapshot.manifest_list)
            for manifest in table.manifests(snapshot):
                if manifest.manifest_path in seen:
                    continue
                seen.add(manifest.manifest_path)
                metadata_files.discard(manifest.manifest_path)
                if data_files:
                    data_files.difference_update(table.live_files(manifest))
                    yield
            yield

    def _is_own_metadata(self, location: str) -> bool:
        if not location.endswith(".metadata.json"):
            return False
        try:
            return bool(
                json.loads(self._table.warehouse.read(location))["table-uuid"] == str(self._table.metadata.table_uuid)
            )
        except (FileNotFoundError, ValueError, KeyError, TypeError):
            return False


def _expirable(metadata: TableMetadata, settings: UpkeepSettings, cutoff_ms: float) -> list[Snapshot]:
    """Return the snapshots that may expire, the oldest first. The table's own retention settings can only keep more."""
    main = metadata.refs.get("main")
    if main is None:
        return []
    ancestors = list(ancestors_of(metadata.current_snapshot(), metadata))
    recent = sum(each.timestamp_ms > cutoff_ms for each in ancestors[: settings.snapshots])
    count = max(1, recent, main.min_snapshots_to_keep or 0, _number(metadata, "min-snapshots-to-keep"))
    age_ms = max(main.max_snapshot_age_ms or 0, _number(metadata, "max-snapshot-age-ms"))
    history = [each.snapshot_id for each in ancestors]
    if (ours := newest_with_position(metadata)) is not None:
        count = max(count, history.index(ours.snapshot_id) + 1)
    kept = set(history[:count])
    for name, ref in metadata.refs.items():
        kept.add(ref.snapshot_id)
        if name != "main" and ref.snapshot_ref_type == SnapshotRefType.BRANCH:
            kept.update(each.snapshot_id for each in ancestors_of(metadata.snapshot_by_id(ref.snapshot_id), metadata))
    on_main, now_ms = set(history), time.time() * 1000

    def is_old(snapshot: Snapshot) -> bool:
        # A snapshot outside every branch was rolled back or is staged. Its author gets time to use it.
        least_ms = age_ms if snapshot.snapshot_id in on_main else max(age_ms, settings.orphan_age_s * 1000)
        return not least_ms or snapshot.timestamp_ms <= now_ms - least_ms

    found = [each for each in metadata.snapshots if each.snapshot_id not in kept and is_old(each)]
    return sorted(found, key=lambda each: each.sequence_number or 0)


def _number(metadata: TableMetadata, name: str) -> int:
    value = metadata.properties.get(f"history.expire.{name}", "").strip()
    return int(value) if value.isdecimal() else 0
