"""Finds the rows of given keys in an upsert table, by reading the key column of its data files.

There is no index, so nothing needs recovery after a crash, and other programs may rewrite the files. The time of a scan
grows with the table, and its memory with the number of keys.

A row of release 0.5.0 may lack the second part of its identity (`KEY_SEPARATOR`). A scan for such keys therefore also reads
the key of each row's record.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.manifest import DataFile, DataFileContent
from pyiceberg.schema import Schema
from pyiceberg.table.snapshots import Snapshot, ancestors_of

from automq_broker.tables import KEY_COLUMN, KEY_SEPARATOR, SCHEMA_ID_BYTES
from automq_broker.tables.errors import HaltedError
from automq_broker.tables.iceberg.data_files import read_rows
from automq_broker.tables.iceberg.deletes import read_deletes
from automq_broker.tables.iceberg.table import OwnedTable

_RECORD = pa.struct([("partition", pa.int32()), ("offset", pa.int64()), ("timestamp", pa.timestamp("us", "UTC"))])
_COLUMNS = (KEY_COLUMN, *(f"_kafka.{field.name}" for field in _RECORD))
_RECORD_KEY = "_kafka.key"
_MATCHES = pa.schema(
    [
        ("id", pa.int32()),
        ("file", pa.int32()),
        ("position", pa.int64()),
        ("partition", pa.int32()),
        ("offset", pa.int64()),
        ("timestamp", pa.int64()),
    ]
)
_LOOKUP_BYTES = 32 << 20
"""Each lookup builds a hash table of the keys, so it is made for this much of the table at once."""


class KeyScan:
    """The files of a table's last known state. The methods raise OSError.

    A match is a row of an Arrow table: `id` is the key's index among the given keys, `file` an index into `files`, and
    `position` the row's number in that file. `partition`, `offset` and `timestamp` are those of the row's record.
    """

    def __init__(self, table: OwnedTable, schema: Schema) -> None:
        self._table = table
        self._schema = schema
        found = self._files([table.metadata.current_snapshot()])
        self.files = found[DataFileContent.DATA]
        self._deletes = found[DataFileContent.POSITION_DELETES]
        self._current = len(self.files)

    def live_rows(self, keys: pa.Array) -> pa.Table:
        """Return the matches among the rows that queries see."""
        matches = self._matches(keys, range(self._current))
        if not (len(matches) and self._deletes):
            return matches
        deleted = read_deletes(self._table, self._deletes)
        parts = []
        for file, rows in self.by_file(matches):
            positions = deleted.get(file.file_path)
            parts.append(rows if positions is None else rows.filter(pc.invert(pc.is_in(rows["position"], positions))))
        return pa.concat_tables(parts)

    def all_rows(self, keys: pa.Array) -> pa.Table:
        """Return the matches among all rows, deleted or not, of the current snapshot and its ancestors."""
        metadata, known = self._table.metadata, set(self.files)
        earlier = self._files(ancestors_of(metadata.current_snapshot(), metadata))[DataFileContent.DATA]
        self.files += [file for file in earlier if file not in known]
        return self._matches(keys, range(len(self.files)))

    def by_file(self, matches: pa.Table) -> Iterator[tuple[DataFile, pa.Table]]:
        """Yield each file with its matches."""
        runs, start = pc.run_end_encode(matches["file"].combine_chunks()), 0
        for number, end in zip(runs.values.to_pylist(), runs.run_ends.to_pylist(), strict=True):
            yield self.files[number], matches[start:end]
            start = end

    def _files(self, snapshots: Iterable[Snapshot | None]) -> dict[DataFileContent, list[DataFile]]:
        manifests = dict.fromkeys(each for snapshot in snapshots for each in self._table.manifests(snapshot))
        found = defaultdict(list)
        for file in dict.fromkeys(entry.data_file for each in manifests for entry in self._table.entries(each)):
            found[file.content].append(file)
        return found

    def _matches(self, keys: pa.Array, numbers: Sequence[int]) -> pa.Table:
        found, waiting, size = [_MATCHES.empty_table()], [], 0
        has_two_parts = pc.and_(pc.starts_with(keys, "{"), pc.match_substring(keys, b"}" + KEY_SEPARATOR))
        names = (*_COLUMNS, _RECORD_KEY) if has_two_parts.true_count else _COLUMNS
        for number in numbers if len(keys) else ():
            for rows in self._keys_of(number, names):
                waiting.append(rows)
                size += rows.nbytes
                if size >= _LOOKUP_BYTES:
                    found.append(_look_up(waiting, keys))
                    waiting, size = [], 0
        return pa.concat_tables([*found, _look_up(waiting, keys)] if waiting else found)

    def _keys_of(self, number: int, names: Sequence[str]) -> Iterator[pa.Table]:
        file, start = self.files[number], 0
        known = set(self._schema.column_names)
        for rows in read_rows(self._table.warehouse, file, self._schema, [each for each in names if each in known]):
            if not {KEY_COLUMN, "_kafka"}.issubset(rows.column_names):
                raise HaltedError(
                    f"the file {file.file_path} lacks the column {KEY_COLUMN} or _kafka, by which an upsert table finds its "
                    "rows. Undo the change to the table's columns, or set another automq.table.topic.name"
                )
            partitions, offsets, timestamps = rows["_kafka"].cast(_RECORD).flatten()
            columns = {
                "id": rows[KEY_COLUMN].cast(pa.binary()),
                "file": pa.repeat(pa.scalar(number, pa.int32()), len(rows)),
                "position": pa.arange(start, start + len(rows)),
                "partition": partitions,
                "offset": offsets,
                "timestamp": timestamps.cast(pa.int64()).fill_null(0),
            }
            if _RECORD_KEY in names:
                columns["completed"] = _completed(columns["id"], rows["_kafka"])
            yield pa.table(columns)
            start += len(rows)


def _completed(identities: pa.Array, records: pa.Array) -> pa.Array:
    """Return the rows' identities with the second part that their records' keys would give them."""
    if records.type.get_field_index("key") < 0:  # another program has dropped the field
        return pa.nulls(len(records), pa.binary())
    keys = pc.struct_field(records, "key").cast(pa.binary())
    without_ids = pc.binary_replace_slice(keys, 0, SCHEMA_ID_BYTES, "")
    return pc.binary_join_element_wise(identities, without_ids, pa.scalar(KEY_SEPARATOR))


def _look_up(parts: list[pa.Table], keys: pa.Array) -> pa.Table:
    rows = pa.concat_tables(parts)
    ids = pc.index_in(rows["id"], keys)
    if "completed" in rows.column_names:
        ids = pc.coalesce(pc.index_in(rows["completed"], keys, skip_nulls=True), ids)
        rows = rows.drop_columns("completed")
    return rows.set_column(0, "id", ids).filter(ids.is_valid()).combine_chunks()
