"""The catalog in a SQLite file, which several processes on one machine may share."""

from pathlib import Path
from typing import Any
from urllib.parse import quote

from pyiceberg.catalog.sql import IcebergTables, SqlCatalog
from pyiceberg.exceptions import CommitFailedException, NamespaceAlreadyExistsError
from pyiceberg.table import CommitTableResponse, StagedTable, Table
from pyiceberg.typedef import EMPTY_DICT, Identifier, Properties
from sqlalchemy import event
from sqlalchemy.exc import IntegrityError, OperationalError, SQLAlchemyError

from automq_broker.tables.iceberg.warehouse import Warehouse

__all__ = ["SQLAlchemyError", "SqliteClient"]


class SqliteClient(SqlCatalog):
    """pyiceberg's SQL catalog with durable commits, which fail if the table has changed at all since it was loaded."""

    def __init__(self, name: str, file: Path, timeout_s: float, properties: dict[str, str]) -> None:
        self._committing: Table | None = None
        uri = f"sqlite:///file:{quote(quote(str(file)))}?uri=true&timeout={timeout_s}"
        super().__init__(name, **{**properties, "uri": uri})

    def create_namespace(self, namespace: str | Identifier, properties: Properties = EMPTY_DICT) -> None:
        try:
            super().create_namespace(namespace, properties)
        except IntegrityError:
            raise NamespaceAlreadyExistsError(namespace) from None

    def commit_table(self, table: Table, requirements: Any, updates: Any) -> CommitTableResponse:
        self._committing = table
        try:
            return super().commit_table(table, requirements, updates)
        finally:
            self._committing = None

    def _convert_orm_to_iceberg(self, orm_table: IcebergTables) -> Table:
        if self._committing is not None and orm_table.metadata_location == self._committing.metadata_location:
            return self._committing
        return super()._convert_orm_to_iceberg(orm_table)

    def _update_and_stage_table(self, current_table: Table | None, *arguments: Any, **options: Any) -> StagedTable:
        if current_table is not self._committing:
            raise CommitFailedException("the table has changed")
        return super()._update_and_stage_table(current_table, *arguments, **options)

    def _init_catalog(self) -> None:
        # With the default, FULL, a power failure can bring back the journal and undo the last commit.
        event.listen(self.engine, "connect", lambda connection, _: connection.execute("PRAGMA synchronous=EXTRA"))
        # Another process may create each of the catalog's two tables between the check and the CREATE statement.
        for _ in range(2):
            try:
                return super()._init_catalog()
            except OperationalError as error:
                if "already exists" not in str(error):
                    raise
        return super()._init_catalog()

    def _load_file_io(self, properties: Properties = EMPTY_DICT, location: str | None = None) -> Warehouse:
        return Warehouse(self.properties)
