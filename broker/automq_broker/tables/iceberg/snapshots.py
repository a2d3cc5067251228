"""Builds a snapshot: its manifests, its manifest list, and the updates that make it current."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from pyiceberg.manifest import (
    DataFile,
    DataFileContent,
    ManifestContent,
    ManifestEntry,
    ManifestEntryStatus,
    ManifestFile,
    ManifestWriter,
    ManifestWriterV2,
    write_manifest_list,
)
from pyiceberg.partitioning import PartitionSpec
from pyiceberg.schema import Schema, index_by_id
from pyiceberg.table.refs import SnapshotRefType
from pyiceberg.table.snapshots import Operation, Snapshot, Summary, UpdateMetrics, update_snapshot_summaries
from pyiceberg.table.update import AddSnapshotUpdate, SetPropertiesUpdate, SetSnapshotRefUpdate, TableUpdate
from typing_extensions import override

from automq_broker.tables.errors import HaltedError
from automq_broker.tables.iceberg.position import POSITION_KEY, Position
from automq_broker.tables.iceberg.table import OwnedTable

_MERGE_COUNT = 10
_FINAL_MANIFEST_FILES = 100
"""A manifest with this many files is not merged again, so a merge takes no longer in a large table."""


class _Kind(NamedTuple):
    """What the files of one manifest have in common."""

    spec_id: int
    content: ManifestContent


class _DeleteManifestWriter(ManifestWriterV2):
    """Writes a manifest of delete files, which pyiceberg cannot do."""

    @override
    def content(self) -> ManifestContent:
        return ManifestContent.DELETES

    @property
    @override
    def _meta(self) -> dict[str, str]:
        return {**super()._meta, "content": "deletes"}


class SnapshotBuilder:
    """The next snapshot of a table's last known state. The methods write to the warehouse, and raise OSError."""

    def __init__(
        self, table: OwnedTable, schema: Schema | None = None, specs: Mapping[int, PartitionSpec] | None = None
    ) -> None:
        self._table = table
        self._schema = table.metadata.schema() if schema is None else schema
        self._specs = specs or table.metadata.specs()
        self._id = table.metadata.new_snapshot_id()
        self._sequence_number = table.metadata.next_sequence_number()
        self._parent = table.metadata.current_snapshot()
        self._inherited = [
            each for each in table.manifests(self._parent) if each.has_added_files() or each.has_existing_files()
        ]
        self._written: list[ManifestFile] = []
        self._metrics = UpdateMetrics()

    def add(self, files: Sequence[DataFile]) -> None:
        """Add data files and delete files."""
        kinds = defaultdict(list)
        for file in files:
            content = ManifestContent.DATA if file.content == DataFileContent.DATA else ManifestContent.DELETES
            kinds[_Kind(file.spec_id, content)].append(file)
        for kind, of_kind in kinds.items():
            if not can_write(self._specs[kind.spec_id], self._schema):
                raise HaltedError(
                    f"the table {self._table.name} has files that are partitioned by a dropped column, so their rows "
                    "cannot be replaced. Rewrite the table's files with a query engine"
                )
            with self._manifest(kind) as writer:
                for file in of_kind:
                    writer.add(ManifestEntry.from_args(status=ManifestEntryStatus.ADDED, data_file=file))
                    self._metrics.add_file(file)

    def remove(self, files: Mapping[str, set[str]]) -> None:
        """Remove files, given as their locations by the location of their manifest."""
        affected = [each for each in self._inherited if each.manifest_path in files]
        for kind in set(map(_kind, affected)):
            of_kind = [each for each in affected if _kind(each) == kind]
            small = [each for each in of_kind if _file_count(each) < _FINAL_MANIFEST_FILES]
            for manifests in filter(None, [small, *([each] for each in of_kind if each not in small)]):
                self._rewrite(manifests, files)

    def finish(self, operation: Operation, position: Position) -> list[TableUpdate]:
        """Write the manifest list, and return the updates that commit the snapshot together with `position`."""
        self._merge_manifests()
        table, manifests = self._table, [*self._written, *self._inherited]
        location = table.new_location("_list.avro")
        parent_id = None if self._parent is None else self._parent.snapshot_id
        output = table.warehouse.new_output(location)
        with write_manifest_list(2, output, self._id, parent_id, self._sequence_number, "deflate") as writer:
            if manifests:  # some readers reject an empty Avro block
                writer.add_manifests(manifests)
        table.manifest_lists[location] = manifests
        stored = {POSITION_KEY: position.encode(self._sequence_number, table.version)}
        # pyiceberg computes the totals only for some operations, though they are the same for all.
        totals = update_snapshot_summaries(
            Summary(Operation.OVERWRITE, **self._metrics.to_dict()),
            None if self._parent is None else self._parent.summary,
        )
        snapshot = Snapshot(
            snapshot_id=self._id,
            parent_snapshot_id=parent_id,
            sequence_number=self._sequence_number,
            manifest_list=location,
            summary=Summary(operation, **totals.additional_properties, **stored),
            schema_id=self._schema.schema_id,
        )
        main = table.metadata.refs.get("main")
        retention = {} if main is None else main.model_dump(include={"min_snapshots_to_keep", "max_snapshot_age_ms"})
        return [
            AddSnapshotUpdate(snapshot=snapshot),
            SetSnapshotRefUpdate(ref_name="main", type=SnapshotRefType.BRANCH, snapshot_id=self._id, **retention),
            SetPropertiesUpdate(updates=stored),
        ]

    def _merge_manifests(self) -> None:
        """Merge ten manifests of the same order of magnitude, so that each entry is rewritten at most twice."""
        tiers: dict[tuple[_Kind, int], list[ManifestFile]] = defaultdict(list)
        for manifest in self._inherited:
            count = _file_count(manifest)
            if count < _FINAL_MANIFEST_FILES and self._table.written_at(manifest.manifest_path) is not None:
                tiers[_kind(manifest), len(str(count))].append(manifest)
        for (kind, _), manifests in tiers.items():
            if len(manifests) >= _MERGE_COUNT and can_write(self._specs[kind.spec_id], self._schema):
                self._rewrite(manifests, {})

    def _rewrite(self, manifests: list[ManifestFile], removed: Mapping[str, set[str]]) -> None:
        with self._manifest(_kind(manifests[0])) as writer:
            for manifest in manifests:
                for entry in self._table.entries(manifest):
                    if entry.data_file.file_path in removed.get(manifest.manifest_path, ()):
                        writer.delete(entry)
                        self._metrics.remove_file(entry.data_file)
                    else:
                        writer.existing(entry)
        replaced = set(manifests)
        self._inherited = [each for each in self._inherited if each not in replaced]

    @contextmanager
    def _manifest(self, kind: _Kind) -> Iterator[ManifestWriter]:
        output = self._table.warehouse.new_output(self._table.new_location(".avro"))
        writer_type = ManifestWriterV2 if kind.content == ManifestContent.DATA else _DeleteManifestWriter
        writer = writer_type(self._specs[kind.spec_id], self._schema, output, self._id, "deflate")
        # A `with` statement would replace an OSError before the first entry by pyiceberg's error for an empty manifest.
        writer.__enter__()
        yield writer
        writer.__exit__(None, None, None)
        manifest = writer.to_manifest_file()
        manifest.sequence_number = self._sequence_number
        if manifest.min_sequence_number < 0:
            manifest.min_sequence_number = self._sequence_number
        self._written.append(manifest)


def can_write(spec: PartitionSpec, schema: Schema) -> bool:
    """Return whether a manifest of `spec` can be written, which needs all its source columns."""
    columns = index_by_id(schema)
    return all(field.source_id in columns for field in spec.fields)


def _kind(manifest: ManifestFile) -> _Kind:
    return _Kind(manifest.partition_spec_id, ManifestContent(manifest.content))


def _file_count(manifest: ManifestFile) -> int:
    return (manifest.added_files_count or 0) + (manifest.existing_files_count or 0)
