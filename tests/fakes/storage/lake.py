"""Real Iceberg catalogs for tests, and DuckDB as an independent reader of their tables.

    lake = sqlite_lake(tmp_path)            # or: with rest_lake(tmp_path) as lake
    catalog = open_catalog(lake.settings)
    lake.query(("default", "clicks"), "SELECT count(*) FROM t")

The REST catalog is SeaweedFS, which takes about five seconds to start. Share one, and give each test its own namespace.
"""

import atexit
import gc
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import cache
from importlib.resources import files
from pathlib import Path
from typing import Any

import duckdb
from automq_broker.tables.iceberg.catalog import TableName, open_catalog
from automq_broker.tables.iceberg.settings import CatalogSettings
from fakes.storage.seaweed import ACCESS_KEY, SECRET_KEY, SeaweedServer, seaweed

# DuckDB releases its Python objects when its module is collected. If the tests' `gc.freeze` prevents that, a C++
# destructor releases them after the interpreter has ended, and Python 3.14 aborts.
atexit.register(gc.unfreeze)


@dataclass(frozen=True, slots=True)
class Lake:
    """A catalog with its warehouse. `server` is None for SQLite."""

    settings: CatalogSettings
    server: SeaweedServer | None = None

    def query(self, name: TableName, sql: str) -> list[tuple[Any, ...]]:
        """Run `sql` in DuckDB, where `t` is the table. DuckDB finds it as users do: by its directory, or in the catalog."""
        with _shared_duckdb().cursor() as connection:
            if self.server is None:
                directory = f"{self.settings.warehouse_location.removeprefix('file://')}/{name[0]}/{name[1]}"
                return _run(connection, f"iceberg_scan('{directory}')", sql)
            connection.execute(
                f"CREATE OR REPLACE SECRET files (TYPE s3, KEY_ID '{ACCESS_KEY}', SECRET '{SECRET_KEY}', REGION 'us-east-1',"
                f" ENDPOINT '{self.server.endpoint.removeprefix('http://')}', URL_STYLE 'path', USE_SSL false);"
                f"ATTACH '{self.settings.warehouse}' AS lake (TYPE iceberg, ENDPOINT '{self.settings.uri}',"
                f" CLIENT_ID '{ACCESS_KEY}', CLIENT_SECRET '{SECRET_KEY}', ACCESS_DELEGATION_MODE 'none',"
                f" OAUTH2_SERVER_URI '{self.settings.uri}/v1/oauth/tokens')"
            )
            try:
                return _run(connection, f'lake."{name[0]}"."{name[1]}"', sql)
            finally:
                connection.execute("DETACH lake")

    def offsets(self, name: TableName) -> list[tuple[int, int]]:
        """Return the partition and offset of every row, sorted."""
        return self.query(name, 'SELECT _kafka.partition, _kafka."offset" FROM t ORDER BY ALL')

    def metadata_location(self, name: TableName) -> str | None:
        """Return the table's current metadata file, or None if there is no table."""
        with closing(open_catalog(self.settings)) as catalog:
            table = catalog.load(name)
        return None if table is None else table.metadata_location


def sqlite_lake(directory: Path) -> Lake:
    """Return a SQLite catalog with its warehouse in `directory`."""
    return Lake(CatalogSettings(uri=f"sqlite://{directory}/catalog.db", warehouse=f"file://{directory}"))


@contextmanager
def rest_lake(directory: Path) -> Iterator[Lake]:
    """Start SeaweedFS as a REST catalog and an S3 warehouse."""
    with seaweed(directory, iceberg=True) as server:
        login = directory / "catalog.properties"
        login.write_text(
            f"credential={ACCESS_KEY}:{SECRET_KEY}\ns3.access-key-id={ACCESS_KEY}\ns3.secret-access-key={SECRET_KEY}\n"
        )
        settings = CatalogSettings(
            uri=server.catalog,
            warehouse=server.make_table_bucket(),
            properties={"s3.endpoint": server.endpoint, "s3.region": "us-east-1"},
            property_files=(login,),
        )
        yield Lake(settings, server)


def duckdb_connection() -> duckdb.DuckDBPyConnection:
    """Return a DuckDB connection with the Iceberg extension from the installed wheels. It never downloads an extension."""
    connection = duckdb.connect(
        config={"autoinstall_known_extensions": False, "autoload_known_extensions": False, "threads": 1}
    )
    for name in ("avro", "httpfs", "iceberg"):
        extension = (
            files(f"duckdb_extension_{name}") / "extensions" / f"v{duckdb.__version__}" / f"{name}.duckdb_extension"
        )
        connection.execute(f"LOAD '{extension}'")
    connection.execute("SET GLOBAL TimeZone = 'UTC'; SET enable_external_file_cache = false")
    return connection


_shared_duckdb = cache(duckdb_connection)


def _run(connection: duckdb.DuckDBPyConnection, table: str, sql: str) -> list[tuple[Any, ...]]:
    connection.execute(f"CREATE TEMPORARY VIEW t AS SELECT * FROM {table}")
    return connection.execute(sql).fetchall()
