"""Joins the small data files of a partition in a `replace` snapshot, which changes no row."""

import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing
from typing import NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq
from pyiceberg.manifest import ManifestContent, ManifestFile
from pyiceberg.table.snapshots import Operation

from automq_broker.tables.errors import UnavailableError
from automq_broker.tables.iceberg.layout import FileLayout
from automq_broker.tables.iceberg.partitioning import PartitionKey
from automq_broker.tables.iceberg.schema import with_current_names
from automq_broker.tables.iceberg.snapshots import SnapshotBuilder, can_write
from automq_broker.tables.iceberg.staging import Staging
from automq_broker.tables.iceberg.table import OwnedTable

LARGE_FILE_BYTES = 32 << 20
LARGE_FILE_ROWS = 500_000
QUIET_AFTER_S = 3600

_MAX_FILES = 50
_CHECK_INTERVAL_S = 600


class _SmallFile(NamedTuple):
    weight: float
    """The file's share of a large file, by bytes or by rows."""
    location: str
    manifest: str
    written_at: int
    spec_id: int
    partition: PartitionKey


class Compaction:
    """Finds and joins the small files that a `TableWriter` wrote. One commit rewrites at most two large files' worth."""

    def __init__(self, table: OwnedTable, join_files: int) -> None:
        self._table = table
        self._join_files = max(2, join_files)
        self._small_files: dict[str, list[_SmallFile]] = {}
        self._due_at_sequence_number = 0
        self._due_at_s = 0.0

    def steps(self) -> Iterator[None]:
        """Make commits until no files are worth joining. The table may change whenever the generator yields."""
        table = self._table
        if table.metadata.next_sequence_number() < self._due_at_sequence_number and time.monotonic() < self._due_at_s:
            return
        self._due_at_sequence_number = table.metadata.next_sequence_number() + self._join_files
        self._due_at_s = time.monotonic() + _CHECK_INTERVAL_S
        while True:
            for manifest in table.manifests(table.metadata.current_snapshot()):
                self._read(manifest)
                yield
            if not self._join_some():
                return

    def _join_some(self) -> bool:
        """Make at most one commit, and return whether another should follow.

        SAFETY: this does not yield, so the commit is conditional on the snapshot in which the files were chosen.
        """
        table = self._table
        manifests = table.manifests(table.metadata.current_snapshot())
        if any(
            each.content == ManifestContent.DELETES and (each.has_added_files() or each.has_existing_files())
            for each in manifests
        ):
            return False  # a joined file would bring back the rows that another program's delete files remove
        self._small_files = {each.manifest_path: self._read(each) for each in manifests}
        groups, is_all = self._choose()
        return bool(groups) and self._join(groups) and not is_all

    def _read(self, manifest: ManifestFile) -> list[_SmallFile]:
        path = manifest.manifest_path
        if path not in self._small_files:
            found = []
            for entry in self._table.entries(manifest):
                file = entry.data_file
                weight = max(file.file_size_in_bytes / LARGE_FILE_BYTES, file.record_count / LARGE_FILE_ROWS)
                written_at = self._table.written_at(file.file_path)
                if weight < 1 and written_at is not None:
                    key = tuple(file.partition[index] for index in range(len(file.partition)))
                    found.append(_SmallFile(weight, file.file_path, path, written_at, file.spec_id, key))
            self._small_files[path] = found
        return self._small_files[path]

    def _choose(self) -> tuple[list[list[_SmallFile]], bool]:
        """Return the groups of files to join now, and whether no others are waiting."""
        metadata = self._table.metadata
        writable = {spec_id for spec_id, spec in metadata.specs().items() if can_write(spec, metadata.schema())}
        partitions: dict[tuple[int, PartitionKey], list[_SmallFile]] = defaultdict(list)
        for files in self._small_files.values():
            for file in files:
                if file.spec_id in writable:
                    partitions[file.spec_id, file.partition].append(file)
        groups: list[list[_SmallFile]] = []
        chosen: list[_SmallFile] = []
        for files in sorted(partitions.values(), key=len, reverse=True):
            if group := self._worth_joining(files):
                chosen += group
                if groups and (_weight(chosen) > 2 or len(chosen) > _MAX_FILES):
                    return groups, False
                groups.append(group)
        return groups, len(chosen) < _MAX_FILES and _weight(chosen) < 1

    def _worth_joining(self, files: list[_SmallFile]) -> list[_SmallFile]:
        group = sorted(files)[:_MAX_FILES]
        while _weight(group) > 2:
            group.pop()
        if max(file.written_at for file in files) < time.time() - QUIET_AFTER_S:
            return group if len(group) > 1 else []
        # A file is rewritten only if it about doubles, which bounds how often a row is rewritten.
        while group and group[-1].weight > 0.6 * _weight(group):
            group.pop()
        return group if len(group) >= self._join_files or _weight(group) >= 1 else []

    def _join(self, groups: list[list[_SmallFile]]) -> bool:
        table = self._table
        schema, position = table.metadata.schema(), table.position()
        removed: dict[str, set[str]] = defaultdict(set)
        with closing(Staging()) as staging:
            for group in groups:
                spec = table.metadata.specs()[group[0].spec_id]
                layout = FileLayout(schema, spec, spec)
                for file in sorted(group, key=lambda file: file.written_at):
                    for batch in self._batches(file.location):
                        staging.add(with_current_names(batch, schema), layout, file.partition)
                    removed[file.manifest].add(file.location)
            builder = SnapshotBuilder(table)
            outputs = ((each, table.warehouse.new_output(table.new_location(".parquet"))) for each in staging.finish())
            builder.add([staging.upload(staged, output) for staged, output in outputs])
        builder.remove(removed)
        return table.commit(builder.finish(Operation.REPLACE, position))

    def _batches(self, location: str) -> Iterator[pa.RecordBatch]:
        try:
            file = pq.ParquetFile(pa.BufferReader(self._table.warehouse.read(location)))
            for index in range(file.num_row_groups):
                yield from file.read_row_group(index, use_threads=False).to_batches()
        except pa.ArrowInvalid as error:
            raise UnavailableError(f"cannot read the data file {location}: {error}") from None


def _weight(files: list[_SmallFile]) -> float:
    return sum(file.weight for file in files)
