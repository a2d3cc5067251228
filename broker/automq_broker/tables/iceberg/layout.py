"""The schema and partition spec with which rows are written, and the updates that bring the table to them."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.io.pyarrow import schema_to_pyarrow
from pyiceberg.partitioning import PARTITION_FIELD_ID_START, PartitionField, PartitionSpec
from pyiceberg.schema import Schema
from pyiceberg.table import update
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.transforms import Transform

from automq_broker.contract.table_partitioning import PartitionTerm
from automq_broker.kernel.lru import LruCache
from automq_broker.tables import TableVersion
from automq_broker.tables.iceberg.adaptation import adapt
from automq_broker.tables.iceberg.names import TIME_COLUMN
from automq_broker.tables.iceberg.partitioning import resolve
from automq_broker.tables.iceberg.schema import evolve, match_columns, renamed

_RECORD_TIME = "_kafka.timestamp"
_AVRO_NAME = re.compile(r"[A-Za-z_]\w*", re.ASCII)


@dataclass(frozen=True)
class FileLayout:
    """The schema and spec of data files. `unpartitioned` is the spec for rows that get no file of their own partition."""

    schema: Schema
    spec: PartitionSpec
    unpartitioned: PartitionSpec

    @cached_property
    def arrow_schema(self) -> pa.Schema:
        """The schema in Arrow's types, with field ids."""
        return schema_to_pyarrow(self.schema)


class PendingLayout:
    """The changes to a table's schema and specs that the rows of the next commit need."""

    def __init__(self, metadata: TableMetadata, terms: Sequence[PartitionTerm], version: TableVersion) -> None:
        self._version = version
        self._base = metadata
        self._terms = terms
        if version is not TableVersion.V1:
            self._terms = [replace(term, column=TIME_COLUMN) if term.column == _RECORD_TIME else term for term in terms]
        self._fitting: LruCache[bytes, pa.Schema] = LruCache(64)
        self._layout: FileLayout | None = None
        self.schema = metadata.schema()
        self.specs = dict(metadata.specs())

    def is_based_on(self, metadata: TableMetadata) -> bool:
        """Return whether the table still has the schema and the specs from which the field ids were assigned."""
        return _identity(metadata) == _identity(self._base)

    def fit(self, rows: pa.Table) -> tuple[pa.Table, FileLayout]:
        """Extend the layout so that it holds `rows`. Return the rows with the names of their columns, and the layout.

        A HaltedError leaves the layout as it was.
        """
        if self._version is not TableVersion.V1:
            rows = rows.append_column(TIME_COLUMN, pc.struct_field(rows["_kafka"], "timestamp"))
        fingerprint = rows.schema.serialize().to_pybytes()
        if self._layout is not None and (known := self._fitting.get(fingerprint)) is not None:
            return renamed(rows, known), self._layout
        if self._version is not TableVersion.V1 and (adapted := adapt(rows, self.schema)) is not rows:
            rows, fingerprint = adapted, adapted.schema.serialize().to_pybytes()
            if self._layout is not None and (known := self._fitting.get(fingerprint)) is not None:
                return renamed(rows, known), self._layout
        partition_names = {field.name for spec in self.specs.values() for field in spec.fields}
        matched = match_columns(rows.schema, self.schema, self._version, partition_names)
        columns = evolve(self.schema, max(self._base.last_column_id, self.schema.highest_field_id), matched)
        schema = self.schema
        if columns != schema.fields:
            schema_id = max(each.schema_id for each in self._base.schemas) + 1
            schema = Schema(*columns, schema_id=schema_id, identifier_field_ids=schema.identifier_field_ids)
        if self._layout is None or schema is not self.schema:
            fields = resolve(self._terms, schema)
            self._layout = FileLayout(schema, self._spec(schema, fields), self._spec(schema, []))
            self.schema = schema
        self._fitting[fingerprint] = matched
        return renamed(rows, matched), self._layout

    def changes(self) -> tuple[list[update.TableRequirement], list[update.TableUpdate]]:
        """Return the conditions and the updates that belong in the commit of the rows."""
        base = self._base
        requirements: list[update.TableRequirement] = []
        updates: list[update.TableUpdate] = []
        if self._layout is None:
            return requirements, updates
        if self.schema.schema_id != base.current_schema_id:
            requirements.append(update.AssertCurrentSchemaId(current_schema_id=base.current_schema_id))
            requirements.append(update.AssertLastAssignedFieldId(last_assigned_field_id=base.last_column_id))
            updates += [update.AddSchemaUpdate(schema_=self.schema), update.SetCurrentSchemaUpdate(schema_id=-1)]
        added = [spec for spec_id, spec in self.specs.items() if spec_id not in base.specs()]
        if added or self._layout.spec.spec_id != base.default_spec_id:
            requirements.append(update.AssertDefaultSpecId(default_spec_id=base.default_spec_id))
            requirements.append(update.AssertLastAssignedPartitionId(last_assigned_partition_id=base.last_partition_id))
            updates += [update.AddPartitionSpecUpdate(spec=spec) for spec in added]
            updates.append(update.SetDefaultSpecUpdate(spec_id=self._layout.spec.spec_id))
        return requirements, updates

    def _spec(self, schema: Schema, wanted: list[tuple[PartitionTerm, int, Transform[Any, Any]]]) -> PartitionSpec:
        """Return the spec with these fields, which is added if the table never had it."""
        keys = [(source_id, str(transform)) for _, source_id, transform in wanted]
        for spec in self.specs.values():
            if [(field.source_id, str(field.transform)) for field in spec.fields] == keys:
                return spec
        known = {
            (field.source_id, str(field.transform)): field for spec in self.specs.values() for field in spec.fields
        }
        last_id = max(
            [self._base.last_partition_id or 0, PARTITION_FIELD_ID_START - 1, *(f.field_id for f in known.values())]
        )
        for key, (term, source_id, transform) in zip(keys, wanted, strict=True):
            if key not in known:
                last_id += 1
                source = replace(term, column=schema.find_column_name(source_id) or term.column)
                taken = {field.name for field in known.values()} | set(schema.column_names) - {str(source)}
                known[key] = PartitionField(source_id, last_id, transform, _field_name(source, taken, self._version))
        spec = PartitionSpec(*(known[key] for key in keys), spec_id=max(self.specs) + 1)
        self.specs[spec.spec_id] = spec
        return spec


def _field_name(term: PartitionTerm, taken: set[str], version: TableVersion) -> str:
    """Return the name of a partition field. Manifests store it as an Avro name.

    In new tables it starts with an underscore, so that a later field such as `created_day` can have a column of its name.
    """
    parts = [term.column] if term.transform == "identity" else [term.column, term.transform, term.argument]
    name = re.sub(r"\W", "_", "_".join(str(part) for part in parts if part), flags=re.ASCII)
    is_own_column = _AVRO_NAME.fullmatch(str(term))
    if version is not TableVersion.V1 and not is_own_column and not name.startswith("_"):
        name = f"_{name}"
    while name in taken:
        name += "_"
    return name


def _identity(metadata: TableMetadata) -> tuple[object, ...]:
    return (
        metadata.table_uuid,
        metadata.current_schema_id,
        metadata.last_column_id,
        metadata.default_spec_id,
        metadata.last_partition_id,
        sorted(metadata.specs()),
    )
