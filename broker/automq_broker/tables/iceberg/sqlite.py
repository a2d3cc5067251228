"""The catalog in a SQLite file, which several processes on one machine may share."""

from pathlib import Path
from urllib.parse import quote

from pyiceberg.catalog.sql import IcebergTables, SqlCatalog
from pyiceberg.exceptions import CommitFailedException, NamespaceAlreadyExistsError
from pyiceberg.table import CommitTableResponse, Table
from pyiceberg.table.update import TableRequirement, TableUpdate
from pyiceberg.typedef import EMPTY_DICT, Identifier, Properties
from sqlalchemy import event, select
from sqlalchemy.exc import IntegrityError, OperationalError, SQLAlchemyError
from typing_extensions import override

from automq_broker.tables.iceberg.warehouse import Warehouse

__all__ = ["SQLAlchemyError", "SqliteClient"]


class SqliteClient(SqlCatalog):
    """pyiceberg's SQL catalog with durable commits, which fail if the table has changed at all since it was loaded."""

    def __init__(self, name: str, file: Path, timeout_s: float, properties: dict[str, str]) -> None:
        self._committing: Table | None = None
        uri = f"sqlite:///file:{quote(quote(str(file)))}?uri=true&timeout={timeout_s}"
        super().__init__(name, **{**properties, "uri": uri})
        # With the default, FULL, a power failure can bring back the journal and undo the last commit.
        event.listen(self.engine, "connect", lambda connection, _: connection.execute("PRAGMA synchronous=EXTRA"))
        self.engine.dispose()  # closes the connection that pyiceberg has opened without the pragma

    @override
    def create_tables(self) -> None:
        # Another process may create each of the catalog's two tables between the check and the CREATE statement.
        for _ in range(2):
            try:
                return super().create_tables()
            except OperationalError as error:
                if "already exists" not in str(error):
                    raise
        return super().create_tables()

    @override
    def create_namespace(self, namespace: str | Identifier, properties: Properties = EMPTY_DICT) -> None:
        try:
            super().create_namespace(namespace, properties)
        except IntegrityError:
            raise NamespaceAlreadyExistsError(namespace) from None

    @override
    def commit_table(
        self, table: Table, requirements: tuple[TableRequirement, ...], updates: tuple[TableUpdate, ...]
    ) -> CommitTableResponse:
        if self._metadata_location(table.name()) != table.metadata_location:
            raise CommitFailedException("the table has changed")
        self._committing = table
        try:
            return super().commit_table(table, requirements, updates)
        finally:
            self._committing = None

    @override
    def load_table(self, identifier: str | Identifier) -> Table:
        """Load a table. During a commit, return the caller's table instead.

        SAFETY: pyiceberg loads the table in each commit, and makes its UPDATE conditional on that table's metadata file.
        """
        return super().load_table(identifier) if self._committing is None else self._committing

    @override
    def _load_file_io(self, properties: Properties = EMPTY_DICT, location: str | None = None) -> Warehouse:
        """Ignore the table's properties. With `py-io-impl` alone, they could replace the FileIO or its endpoint."""
        return Warehouse(self.properties)

    def _metadata_location(self, identifier: Identifier) -> str | None:
        query = select(IcebergTables.metadata_location).where(
            IcebergTables.catalog_name == self.name,
            IcebergTables.table_namespace == self.namespace_to_string(self.namespace_from(identifier)),
            IcebergTables.table_name == self.table_name_from(identifier),
        )
        with self.engine.connect() as connection:
            return connection.scalar(query)
