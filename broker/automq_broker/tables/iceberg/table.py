"""One table in a catalog: its last known state, the names of its new files, and commits to it."""

import secrets
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import cast

from pyiceberg.manifest import ManifestEntry, ManifestFile, read_manifest_list
from pyiceberg.table import Table
from pyiceberg.table.locations import SimpleLocationProvider
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import Snapshot
from pyiceberg.table.update import AssertRefSnapshotId, AssertTableUUID, TableRequirement, TableUpdate

from automq_broker.kernel.lru import LruCache
from automq_broker.tables import TableVersion
from automq_broker.tables.errors import HaltedError, UnavailableError
from automq_broker.tables.iceberg.catalog import Catalog, TableName
from automq_broker.tables.iceberg.position import POSITION_KEY, Position, Source, position_of, source_of, version_of
from automq_broker.tables.iceberg.schema import INITIAL_SCHEMA
from automq_broker.tables.iceberg.warehouse import Warehouse

_PROPERTIES = {
    "format-version": "2",
    "write.parquet.compression-codec": "zstd",
    "write.metadata.previous-versions-max": "10",
    "write.metadata.delete-after-commit.enabled": "true",
}


class OwnedTable:
    """A table that `automq tables` created for a topic. The constructor creates it if it does not exist."""

    def __init__(self, catalog: Catalog, name: TableName, source: Source) -> None:
        self.catalog = catalog
        self.name = ".".join(name)
        self.source = source
        self.manifest_lists: LruCache[str, list[ManifestFile]] = LruCache(10_000, lambda manifests: len(manifests) + 1)
        self._live_files: LruCache[str, list[str]] = LruCache(50_000, lambda files: len(files) + 1)
        self._name = name
        self._table = self._load()

    @property
    def metadata(self) -> TableMetadata:
        """The state at the last reload or commit."""
        return self._table.metadata

    @property
    def version(self) -> TableVersion:
        """The version with which the table was created."""
        return version_of(self.metadata, self.name)

    @property
    def warehouse(self) -> Warehouse:
        """Access to the files, with the credentials of the last reload."""
        return cast(Warehouse, self._table.io)

    @property
    def directories(self) -> tuple[str, str]:
        """The locations of new data files and of new metadata files."""
        provider = SimpleLocationProvider(self.metadata.location, self.metadata.properties)
        return provider.data_path, provider.metadata_path

    @property
    def metadata_files(self) -> set[str]:
        """The current metadata file and the earlier ones that it lists."""
        return {self._table.metadata_location, *(entry.metadata_file for entry in self.metadata.metadata_log)}

    def reload(self) -> None:
        """Load the current state. A table that was dropped is created again, with another UUID."""
        self._table = self._load()

    def position(self) -> Position:
        """Return the position at the last reload or commit. Raises HaltedError if it is unknown."""
        return position_of(self.metadata, self.name)

    def manifests(self, snapshot: Snapshot | None) -> list[ManifestFile]:
        """Return a snapshot's manifests. Raises OSError."""
        if snapshot is None:
            return []
        manifests = self.manifest_lists.get(snapshot.manifest_list)
        if manifests is None:
            manifests = list(read_manifest_list(self.warehouse.new_input(snapshot.manifest_list)))
            self.manifest_lists[snapshot.manifest_list] = manifests
        return manifests

    def live_files(self, manifest: ManifestFile) -> list[str]:
        """Return the locations of the files that a manifest adds or keeps. Raises OSError."""
        if manifest.manifest_path not in self._live_files:
            self.entries(manifest)
        return self._live_files.get(manifest.manifest_path) or []

    def entries(self, manifest: ManifestFile) -> list[ManifestEntry]:
        """Read the entries of the files that a manifest adds or keeps. Raises OSError."""
        entries = manifest.fetch_manifest_entry(self.warehouse)
        self._live_files[manifest.manifest_path] = [entry.data_file.file_path for entry in entries]
        return entries

    def new_location(self, suffix: str) -> str:
        """Return a location that was never used. The name holds the table's UUID and the time."""
        directory = self.directories[0 if suffix == ".parquet" else 1]
        return f"{directory}/{self.metadata.table_uuid.hex}-{int(time.time())}-{secrets.token_hex(8)}{suffix}"

    def written_at(self, location: str) -> int | None:
        """Return when `new_location` made this name, or None if another program or table wrote the file."""
        parts = location.rpartition("/")[2].split("-")
        is_ours = len(parts) == 3 and parts[0] == self.metadata.table_uuid.hex and parts[1].isdecimal()
        return int(parts[1]) if is_ours else None

    def commit(self, updates: Sequence[TableUpdate], requirements: Sequence[TableRequirement] = ()) -> bool:
        """Apply `updates` if the table still has the last known current snapshot. Returns False for a conflict."""
        before = self.metadata
        fence = (
            AssertTableUUID(uuid=before.table_uuid),
            AssertRefSnapshotId(ref="main", snapshot_id=before.current_snapshot_id),
        )
        table = self.catalog.commit(self._table, (*fence, *requirements), updates)
        if table is None:
            return False
        self._table = table
        self.write_version_hint()
        if (
            not self.catalog.does_own_upkeep
            and before.properties.get("write.metadata.delete-after-commit.enabled") == "true"
        ):
            for location in {entry.metadata_file for entry in before.metadata_log} - self.metadata_files:
                with suppress(OSError):  # the file becomes an orphan
                    self.warehouse.remove(location)
        return True

    def write_version_hint(self) -> None:
        """Name the current metadata file in `version-hint.text`, by which DuckDB reads a table without its catalog."""
        if not self.catalog.is_sqlite:
            return
        directory, _, file = self._table.metadata_location.rpartition("/")
        location, hint = f"{directory}/version-hint.text", file.removesuffix(".metadata.json").encode()
        with suppress(OSError):  # the next commit tries again
            with suppress(FileNotFoundError):
                if self.warehouse.read(location) == hint:
                    return
            self.warehouse.replace(location, hint)

    def _load(self) -> Table:
        table = self.catalog.load(self._name)
        if table is None:
            properties = {**_PROPERTIES, POSITION_KEY: Position(self.source, {}).encode(0, TableVersion.V2)}
            self.catalog.create(self._name, INITIAL_SCHEMA, properties)
            table = self.catalog.load(self._name)
        if table is None:
            raise UnavailableError(f"the catalog does not list the table {self.name} after creating it")
        topic = source_of(table.metadata, self.name).topic
        if topic != self.source.topic:
            raise HaltedError(
                f"the table {self.name} belongs to the topic {topic}. Set another automq.table.topic.name"
            )
        if table.metadata.format_version != 2:
            version = table.metadata.format_version
            raise HaltedError(
                f"the table {self.name} has Iceberg format version {version}; only version 2 can be written"
            )
        return table
