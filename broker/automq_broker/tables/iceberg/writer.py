"""The exactly-once writer of one table.

One commit adds the rows between two positions and stores the second position. It is conditional on the snapshot in which the
writer read the first. So each offset is added once, however many writers run and whatever happens to their requests. No
writer needs a lock or a lease.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple, Self

import pyarrow as pa
from pyiceberg.manifest import DataFile, DataFileContent
from pyiceberg.table.snapshots import Operation
from pyiceberg.table.update import SetPropertiesUpdate

from automq_broker.contract.table_partitioning import PartitionTerm
from automq_broker.contract.tables import NAME, UPSERT
from automq_broker.tables import CaughtUp, TableVersion
from automq_broker.tables.errors import HaltedError, UnavailableError
from automq_broker.tables.iceberg.bad_rows import count_bad_rows
from automq_broker.tables.iceberg.catalog import Catalog, TableName
from automq_broker.tables.iceberg.changes import FindPlaceholders, StagedChanges
from automq_broker.tables.iceberg.layout import PendingLayout
from automq_broker.tables.iceberg.merge import merge
from automq_broker.tables.iceberg.position import RESET_HINT, Position, Source, newest_with_position, position_of
from automq_broker.tables.iceberg.settings import UpkeepSettings
from automq_broker.tables.iceberg.snapshots import SnapshotBuilder
from automq_broker.tables.iceberg.staging import Staging
from automq_broker.tables.iceberg.table import OwnedTable
from automq_broker.tables.iceberg.upkeep import Upkeep

_ATTEMPTS = 4
_UPSERT_PROPERTY = "automq.upsert"
"""The table property with which the first commit marks an upsert table."""


class Upserts(NamedTuple):
    """The settings of an upsert table, whose rows need the columns `KEY_COLUMN` and `CHANGE_COLUMN`."""

    find_placeholders: FindPlaceholders | None = None


class TableWriter:
    """Writes the records of one topic to its table. All methods block, and one thread calls them.

    The caller reads the topic from `position`, passes the rows to `append`, and calls `commit` with the offsets that it
    has reached. Methods raise HaltedError if the user must act, and UnavailableError if waiting may help.
    """

    def __init__(
        self, table: OwnedTable, partitioning: Sequence[PartitionTerm], upkeep: UpkeepSettings, upserts: Upserts | None
    ) -> None:
        self._upserts = upserts
        self._table = table
        self._partitioning = partitioning
        self._upkeep_settings = upkeep
        self._upkeep = Upkeep(table, upkeep, is_upsert=upserts is not None)
        self._uuid = table.metadata.table_uuid
        self._offsets = self._stored_offsets()
        self._layout = PendingLayout(table.metadata, partitioning, table.version)
        self._staging = self._new_staging()
        self._has_rows = False
        self._uploaded: list[DataFile] = []
        self._uploaded_for: int | None = None
        table.write_version_hint()

    @classmethod
    def open(
        cls,
        catalog: Catalog,
        name: TableName,
        source: Source,
        partitioning: Sequence[PartitionTerm],
        upkeep: UpkeepSettings | None = None,
        upserts: Upserts | None = None,
    ) -> Self:
        """Load the table, or create it with its namespace."""
        return cls(OwnedTable(catalog, name, source), partitioning, upkeep or UpkeepSettings(), upserts)

    @property
    def position(self) -> dict[int, int]:
        """The offset at which each partition's uncommitted rows begin. A partition that was never read is missing."""
        return dict(self._offsets)

    @property
    def version(self) -> TableVersion:
        """The version for which rows must be converted. It can change only when `commit` returns False."""
        return self._table.version

    @property
    def is_full(self) -> bool:
        """Whether the caller should commit now, before the interval ends."""
        return self._staging.is_full

    @property
    def last_commit_ms(self) -> int | None:
        """The time of the newest snapshot that holds a position."""
        snapshot = newest_with_position(self._table.metadata)
        return None if snapshot is None else snapshot.timestamp_ms

    @property
    def caught_up(self) -> CaughtUp | None:
        """What the last commit stored, or the time of one that stored nothing. None if the table has no position yet."""
        if not self._offsets:
            return None
        return self._table.position().caught_up or CaughtUp(self.last_commit_ms or 0, None)

    @property
    def location(self) -> str:
        """The table's directory in the warehouse."""
        return self._table.metadata.location

    def append(self, rows: pa.Table) -> None:
        """Stage rows for the next commit, without using the network. New or wider fields change the schema in that commit.

        A HaltedError names the field that does not fit, and stages nothing. After an UnavailableError all staged rows are
        lost, and the next `commit` returns False.
        """
        if not len(rows):
            return
        if isinstance(self._staging, StagedChanges):
            self._staging.add(rows, self._layout)
            self._has_rows, self._uploaded = True, []
        else:
            rows, layout = self._layout.fit(rows)
            self._has_rows = True
            self._staging.add(rows, layout)

    def commit(self, next_offsets: Mapping[int, int], caught_up: CaughtUp | None = None) -> bool:
        """Commit the staged rows, which must be those from `position` up to `next_offsets`. Other partitions stay as they are.

        Returns True if the table now holds the rows. Returns False if the table has changed so that they no longer fit: the
        rows are dropped, and the caller must read again from `position`. Without new offsets or a new `caught_up`, the
        method writes nothing, but still detects such a change.

        After an UnavailableError the outcome is unknown. The caller may call the method again or open a new writer.
        """
        target = {**self._offsets, **next_offsets}
        if any(offset < self._offsets.get(partition, 0) for partition, offset in target.items()):
            raise ValueError(f"the offsets {target} lie before the position {self._offsets}")
        if self._has_rows and target == self._offsets:
            raise ValueError("rows cannot be committed without new offsets")
        for _ in range(_ATTEMPTS):
            self._table.reload()
            stored = self._stored_offsets()
            is_same_table = self._table.metadata.table_uuid == self._uuid
            is_renewal = target == self._offsets and caught_up not in (None, self._table.position().caught_up)
            if (
                is_same_table and stored == target and not is_renewal
            ):  # by an earlier attempt, or by another writer with the same records
                self._table.write_version_hint()
                self._start_at(stored)
                return True
            fits = self._staging.is_intact and (not self._has_rows or self._layout.is_based_on(self._table.metadata))
            if not (is_same_table and stored == self._offsets and fits):
                self._start_at(stored)
                return False
            if self._try_commit(Position(self._table.source, target, caught_up)):
                self._start_at(target)
                return True
        raise UnavailableError(
            f"other programs changed the table {self._table.name} during {_ATTEMPTS} attempts to commit"
        )

    def count_bad_rows(self) -> int | None:
        """Return the number of committed bad rows, or None if it is unknown. Reads all manifests."""
        return count_bad_rows(self._table)

    def upkeep(self, erasure_requested_ms: int = 0) -> bool:
        """Join small files, expire snapshots and delete unused files for a few seconds, also while rows are staged.

        In an upsert table, files from before `erasure_requested_ms` lose their deleted rows without waiting for the deadline.
        Returns whether work remains, which the next call continues.
        """
        return self._upkeep.run(erasure_requested_ms / 1000)

    def close(self) -> None:
        """Drop the staged rows."""
        self._staging.close()

    def _try_commit(self, position: Position) -> bool:
        table = self._table
        if not self._has_rows:
            self._layout = PendingLayout(table.metadata, self._partitioning, table.version)
        with table.catalog.failures(f"write to {self.location}"):
            files = self._upload()
            builder = SnapshotBuilder(table, self._layout.schema, self._layout.specs)
            builder.add(files)
            is_append = all(file.content == DataFileContent.DATA for file in files)
            updates = builder.finish(Operation.APPEND if is_append else Operation.OVERWRITE, position)
        if self._upserts is not None and _UPSERT_PROPERTY not in table.metadata.properties:
            updates.append(SetPropertiesUpdate(updates={_UPSERT_PROPERTY: "true"}))
        requirements, layout_updates = self._layout.changes()
        return table.commit([*layout_updates, *updates], requirements)

    def _upload(self) -> list[DataFile]:
        """Return the files of the commit, and upload those that an earlier attempt has not. Raises OSError."""
        table, staging = self._table, self._staging
        # SAFETY: files are committed only on the snapshot that was current before their upload. Once another snapshot
        # follows it, upkeep may delete them as orphans, and the rows that they delete may have moved.
        if self._uploaded_for != table.metadata.current_snapshot_id:
            self._uploaded, self._uploaded_for = [], table.metadata.current_snapshot_id
        if isinstance(staging, Staging):
            for staged in staging.finish()[len(self._uploaded) :]:
                self._uploaded.append(staging.upload(staged, table))
        elif self._has_rows and not self._uploaded:
            self._uploaded = merge(table, self._layout.schema, staging)
        return self._uploaded

    def _start_at(self, offsets: dict[int, int]) -> None:
        metadata = self._table.metadata
        self._staging.close()
        self._staging, self._has_rows, self._uploaded = self._new_staging(), False, []
        self._offsets = offsets
        if not self._layout.is_based_on(metadata) or self._layout.changes()[1]:
            self._layout = PendingLayout(metadata, self._partitioning, self._table.version)
        if metadata.table_uuid != self._uuid:
            self._uuid = metadata.table_uuid
            self._upkeep = Upkeep(self._table, self._upkeep_settings, is_upsert=self._upserts is not None)

    def _new_staging(self) -> Staging | StagedChanges:
        return Staging() if self._upserts is None else StagedChanges(self._upserts.find_placeholders)

    def _check_mode(self) -> None:
        """Raise HaltedError unless the table is of the kind that the topic asks for, or can still become that."""
        table, fix = self._table, f"or set another {NAME} to fill a new table"
        is_marked = _UPSERT_PROPERTY in table.metadata.properties
        if self._upserts is None and is_marked:
            raise HaltedError(f"{table.name} is an upsert table. Set {UPSERT}=true, {fix}")
        if self._upserts is not None and not is_marked:
            with table.catalog.failures(f"read the table {table.name}"):
                has_files = bool(table.manifests(table.metadata.current_snapshot()))
            if has_files or table.version == TableVersion.V1:
                raise HaltedError(f"{table.name} is an append table. Remove {UPSERT}, {fix}")

    def _stored_offsets(self) -> dict[int, int]:
        position, source, name = self._table.position(), self._table.source, self._table.name
        self._check_mode()
        if (
            self._table.metadata.current_snapshot() is None
        ):  # the first commit binds the table to a cluster and a topic id
            return {}
        if position.source.cluster_id != source.cluster_id:
            raise HaltedError(
                f"the table {name} was filled from the cluster {position.source.cluster_id}, "
                f"and this is {source.cluster_id}. {RESET_HINT}"
            )
        if position.source.topic_id != source.topic_id:
            raise HaltedError(
                f"the topic {source.topic} was deleted and created again since {name} was filled. {RESET_HINT}"
            )
        return dict(position.offsets)


def stored_position(catalog: Catalog, name: TableName) -> Position | None:
    """Return a table's position, or None if there is no table. Raises HaltedError if the position is unknown."""
    table = catalog.load(name)
    return None if table is None else position_of(table.metadata, ".".join(name))


def reset(
    catalog: Catalog, name: TableName, source: Source, offsets: Mapping[int, int], caught_up: CaughtUp | None = None
) -> None:
    """Make a table continue at `offsets` of `source`. Its rows stay, and a running writer notices at its next commit.

    Raises HaltedError if the table was not created for a topic of this name.
    """
    table, position = OwnedTable(catalog, name, source), Position(source, offsets, caught_up)
    for _ in range(_ATTEMPTS):
        with catalog.failures(f"write to {table.metadata.location}"):
            updates = SnapshotBuilder(table).finish(Operation.APPEND, position)
        if table.commit(updates):
            return
        table.reload()
        with suppress(HaltedError):
            if (stored := table.position()) == position and stored.caught_up == caught_up:
                return
    raise UnavailableError(f"other programs changed the table {table.name} during {_ATTEMPTS} attempts to commit")
