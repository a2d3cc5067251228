"""Rewrites files in `replace` snapshots, which change no row.

It joins the small data files of a partition. In an upsert table it also rewrites data files without their deleted rows, and
manifests without their removed files, and joins delete files.
"""

import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.manifest import DataFile, DataFileContent, ManifestContent, ManifestFile
from pyiceberg.table.snapshots import Operation

from automq_broker.tables.iceberg.data_files import read_rows
from automq_broker.tables.iceberg.deletes import partition_of, read_deletes, write_deletes
from automq_broker.tables.iceberg.layout import FileLayout
from automq_broker.tables.iceberg.partitioning import PartitionKey
from automq_broker.tables.iceberg.snapshots import SnapshotBuilder, can_write
from automq_broker.tables.iceberg.staging import Staging
from automq_broker.tables.iceberg.table import OwnedTable

LARGE_FILE_BYTES = 32 << 20
LARGE_FILE_ROWS = 500_000
QUIET_AFTER_S = 3600
MAX_DELETED_SHARE = 0.2
"""A data file is rewritten when this share of its rows is deleted. So each update causes at most four rows to be copied."""

_MAX_FILES = 50
_CHECK_INTERVAL_S = 600


class Erasure(NamedTuple):
    """The ages at which files and manifests are rewritten if they hold anything deleted, and how often that is checked."""

    file_age_s: float
    manifest_age_s: float
    check_s: float


@dataclass(slots=True, eq=False)
class _File:
    """A data file or a delete file. `entry` has no statistics."""

    entry: DataFile
    manifest: str
    written_at: int | None
    """None for another program's file."""
    deleted: int = 0
    """The number of a data file's rows that are deleted."""

    @property
    def deleted_share(self) -> float:
        return min(1.0, self.deleted / max(1, self.entry.record_count))

    @property
    def weight(self) -> float:
        """The live rows' share of a large file, by bytes or by rows."""
        whole = max(self.entry.file_size_in_bytes / LARGE_FILE_BYTES, self.entry.record_count / LARGE_FILE_ROWS)
        return whole * (1 - self.deleted_share)


class Compaction:
    """Finds and rewrites files. One commit writes at most two large files' worth, or one file of another program."""

    def __init__(self, table: OwnedTable, join_files: int, erasure: Erasure, *, is_upsert: bool) -> None:
        self._table = table
        self._join_files = max(2, join_files)
        self._is_upsert = is_upsert
        self._erasure = erasure
        self._requested_s = 0.0
        self._files: dict[str, list[_File]] = {}
        """The files that may be rewritten, by manifest. In an append table, those are the small ones that we wrote."""
        self._counts: dict[DataFile, dict[str, int]] = {}
        """How many rows of which data files each delete file lists."""
        self._due_at_sequence_number = 0
        self._due_at_s = 0.0

    def erase_before(self, time_s: float) -> None:
        """Rewrite the data files from before this time as soon as they have a deleted row. A future time waits."""
        if self._requested_s != time_s <= time.time():
            self._requested_s, self._due_at_s = time_s, 0.0

    def steps(self) -> Iterator[None]:
        """Make commits until no files are worth rewriting. The table may change whenever the generator yields."""
        table = self._table
        if table.metadata.next_sequence_number() < self._due_at_sequence_number and time.monotonic() < self._due_at_s:
            return
        self._due_at_sequence_number = table.metadata.next_sequence_number() + (
            1 if self._is_upsert else self._join_files
        )
        self._due_at_s = time.monotonic() + min(_CHECK_INTERVAL_S, self._erasure.check_s)
        while True:
            for manifest in table.manifests(table.metadata.current_snapshot()):
                if manifest.manifest_path not in self._files:
                    self._read(manifest)
                    yield
            if not (self._rewrite_some() or self._rewrite_old_manifests()):
                return

    def _rewrite_old_manifests(self) -> bool:
        """Commit the old manifests without their entries for removed files. Returns whether a commit was made."""
        table, cutoff_s = self._table, time.time() - self._erasure.manifest_age_s
        old = [
            each.manifest_path
            for each in table.manifests(table.metadata.current_snapshot())
            if each.deleted_files_count
            and (table.written_at(each.manifest_path) or 0) < cutoff_s
            and can_write(table.metadata.specs()[each.partition_spec_id], table.metadata.schema())
        ]
        if not old:
            return False
        builder = SnapshotBuilder(table)
        builder.remove({path: set() for path in old[:_MAX_FILES]})
        return table.commit(builder.finish(Operation.REPLACE, table.position()))

    def _rewrite_some(self) -> bool:
        """Make at most one commit, and return whether another should follow.

        SAFETY: this does not yield, so the commit is conditional on the snapshot in which the files were chosen.
        """
        table = self._table
        manifests = table.manifests(table.metadata.current_snapshot())
        manifests = [each for each in manifests if each.has_added_files() or each.has_existing_files()]
        if not self._is_upsert and any(each.content == ManifestContent.DELETES for each in manifests):
            return False  # the program that deletes rows manages the files
        self._files = {each.manifest_path: self._read(each) for each in manifests}
        files = [file for each in self._files.values() for file in each]
        data = {file.entry.file_path: file for file in files if file.entry.content == DataFileContent.DATA}
        deletes = [file for file in files if file.entry.content != DataFileContent.DATA]
        writable = {
            number for number, spec in table.metadata.specs().items() if can_write(spec, table.metadata.schema())
        }
        if any(file.entry.content == DataFileContent.EQUALITY_DELETES for file in deletes):
            return False  # a rewritten file would bring back the rows that they remove
        if deletes and any(file.entry.spec_id not in writable for file in files):
            return False
        self._count_deleted(data.values(), deletes)
        groups, is_all = self._choose_data(file for file in data.values() if file.entry.spec_id in writable)
        remaining = data.keys() - {file.entry.file_path for group in groups for file in group}
        deletes = self._choose_deletes(deletes, remaining)
        if not (groups or deletes):
            return False
        return self._rewrite(groups, deletes, [data[path].entry for path in remaining]) and (
            self._is_upsert or not is_all
        )

    def _read(self, manifest: ManifestFile) -> list[_File]:
        path = manifest.manifest_path
        if path not in self._files:
            entries = (_without_statistics(each.data_file) for each in self._table.entries(manifest))
            files = (_File(each, path, self._table.written_at(each.file_path)) for each in entries)
            self._files[path] = [file for file in files if self._is_upsert or _is_small(file)]
        return self._files[path]

    def _count_deleted(self, data: Iterable[_File], deletes: list[_File]) -> None:
        known, self._counts = self._counts, {}
        total: Counter[str] = Counter()
        for file in deletes:
            counts = known.get(file.entry)
            if counts is None:
                counts = {path: len(each) for path, each in read_deletes(self._table, [file.entry]).items()}
            self._counts[file.entry] = counts
            total.update(counts)
        for file in data:
            file.deleted = total[file.entry.file_path]

    def _choose_data(self, files: Iterable[_File]) -> tuple[list[list[_File]], bool]:
        """Return the groups of data files to rewrite now, and whether no others are waiting."""
        groups: list[list[_File]] = []
        chosen: list[_File] = []
        cutoff_s = max(time.time() - self._erasure.file_age_s, self._requested_s)
        for of_partition in _by_partition(files):
            small = list(filter(_is_small, of_partition))
            if group := _to_lose_deleted_rows(of_partition, cutoff_s) or self._worth_joining(small):
                chosen += group
                if groups and (_weight(chosen) > 2 or len(chosen) > _MAX_FILES):
                    return groups, False
                groups.append(group)
        return groups, len(chosen) < _MAX_FILES and _weight(chosen) < 1

    def _worth_joining(self, files: list[_File]) -> list[_File]:
        group = sorted(files, key=lambda file: (file.weight, file.entry.file_path))[:_MAX_FILES]
        while _weight(group) > 2:
            group.pop()
        if all((file.written_at or 0) < time.time() - QUIET_AFTER_S for file in files):
            return group if len(group) > 1 else []
        # A file is rewritten only if it about doubles, which bounds how often a row is rewritten.
        while group and group[-1].weight > 0.6 * _weight(group):
            group.pop()
        return group if len(group) >= self._join_files or _weight(group) >= 1 else []

    def _choose_deletes(self, files: list[_File], remaining: set[str]) -> list[_File]:
        """Return the delete files that name a data file which is not `remaining`, and those that are worth joining."""
        crowded: list[_File] = []
        for of_partition in _by_partition(files):
            if len(of_partition) >= self._join_files and len(crowded) < _MAX_FILES:
                crowded += of_partition
        return list({*crowded, *(file for file in files if not remaining.issuperset(self._counts[file.entry]))})

    def _rewrite(self, groups: list[list[_File]], deletes: list[_File], remaining: list[DataFile]) -> bool:
        """Commit one data file in place of each group. `deletes` must include all delete files that name a group's file."""
        table = self._table
        schema, position = table.metadata.schema(), table.position()
        deleted = read_deletes(table, (file.entry for file in deletes))
        with closing(Staging()) as staging:
            for group in groups:
                spec_id, partition = partition_of(group[0].entry)
                spec = table.metadata.specs()[spec_id]
                layout = FileLayout(schema, spec, spec)
                for file in sorted(group, key=lambda file: file.written_at or 0):
                    for rows in self._live_rows(file.entry, deleted.get(file.entry.file_path)):
                        staging.add(rows, layout, partition)
            added = [staging.upload(each, table) for each in staging.finish()]
        added += write_deletes(
            table, {file: deleted[file.file_path] for file in remaining if file.file_path in deleted}
        )
        removed: dict[str, set[str]] = defaultdict(set)
        for file in (*deletes, *(file for group in groups for file in group)):
            removed[file.manifest].add(file.entry.file_path)
        builder = SnapshotBuilder(table)
        builder.add(added)
        builder.remove(removed)
        return table.commit(builder.finish(Operation.REPLACE, position))

    def _live_rows(self, file: DataFile, deleted: pa.ChunkedArray | None) -> Iterator[pa.Table]:
        is_live = None if deleted is None else pc.invert(pc.is_in(pa.arange(0, file.record_count), deleted))
        start = 0
        for rows in read_rows(self._table.warehouse, file, self._table.metadata.schema()):
            live = rows if is_live is None else rows.filter(is_live.slice(start, len(rows)))
            start += len(rows)
            if len(live):
                yield live


def _without_statistics(file: DataFile) -> DataFile:
    names = ("content", "file_path", "file_format", "partition", "record_count", "file_size_in_bytes")
    entry = DataFile.from_args(**{name: getattr(file, name) for name in names})
    entry.spec_id = file.spec_id
    return entry


def _by_partition(files: Iterable[_File]) -> list[list[_File]]:
    """Return the files of each partition, beginning with the partition that has the most."""
    partitions: dict[tuple[int, PartitionKey], list[_File]] = defaultdict(list)
    for file in files:
        partitions[partition_of(file.entry)].append(file)
    return sorted(partitions.values(), key=len, reverse=True)


def _to_lose_deleted_rows(files: list[_File], cutoff_s: float) -> list[_File]:
    """Return files that have many deleted rows, or that have any and were written before the cutoff."""
    group = [
        file
        for file in files
        if file.deleted_share >= MAX_DELETED_SHARE or (file.deleted and (file.written_at or 0) <= cutoff_s)
    ]
    group = sorted(group, key=lambda file: file.deleted_share, reverse=True)[:_MAX_FILES]
    while len(group) > 1 and _weight(group) > 2:
        group.pop()
    return group


def _is_small(file: _File) -> bool:
    return file.weight < 1 and file.written_at is not None


def _weight(files: list[_File]) -> float:
    return sum(file.weight for file in files)
