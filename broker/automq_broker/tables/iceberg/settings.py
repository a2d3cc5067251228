"""The settings of the catalog and of table upkeep. This module imports neither pyiceberg nor pyarrow."""

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import unquote, urlsplit

from automq_broker.adapters.filesystem.files import sync_directory
from automq_broker.contract.private_files import private_directory_mode
from automq_broker.contract.tables import ERASURE_DEADLINE_MS_DEFAULT
from automq_broker.contract.text import read_text
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.properties import parse_properties

BASE_LOCATION = "automq.base-location"
"""The catalog property that places each new table at BASE/NAMESPACE/TABLE."""

_SECRET_NAME = re.compile(r"(^|[.-])(token|credential|password|secret|secret-access-key|authorization)$", re.IGNORECASE)
_RELATIVE_PATH_HINT = "For a relative path, write the catalog as sqlite:lake/catalog.db and the warehouse as lake"


@dataclass(frozen=True, slots=True, kw_only=True)
class UpkeepSettings:
    """What upkeep keeps, and for how long."""

    enabled: bool = True
    snapshots: int = 20
    """The number of newest snapshots that do not expire, except for the erasure deadline."""
    delete_delay_s: float = 3600.0
    """How long a file outlives its last snapshot, so that running queries can finish."""
    orphan_age_s: float = 3 * 86400.0
    """The age at which a file that was never committed is removed."""
    join_files: int = 10
    """The number of small files in a partition at which they are joined."""
    erasure_deadline_s: float = ERASURE_DEADLINE_MS_DEFAULT / 1000
    """The time within which a row that an upsert table has deleted or replaced leaves the warehouse. See `upkeep`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CatalogSettings:
    """Where the catalog and the warehouse are, and how to log in.

    `uri` is a REST catalog's URL or `sqlite:PATH`. `properties` are Iceberg catalog properties. Secret ones must come from
    `property_files`, which take precedence. Each is a file of `key=value` lines, or a directory with one file per property,
    such as a mounted Secret. `timeout_s` applies to every request.
    """

    uri: str
    warehouse: str = ""
    properties: Mapping[str, str] = field(default_factory=dict)
    property_files: tuple[Path, ...] = ()
    ca_file: Path | None = None
    timeout_s: float = 30.0

    @property
    def sqlite_file(self) -> Path | None:
        """The absolute path of a SQLite catalog, or None for a REST catalog."""
        return _local_path(self.uri, "sqlite") if self.uri.startswith("sqlite:") else None

    @property
    def warehouse_location(self) -> str:
        """The warehouse as the catalog gets it. For SQLite, a directory becomes an absolute `file://` location."""
        if self.sqlite_file is None or self.warehouse.startswith("s3://"):
            return self.warehouse
        return f"file://{_local_path(self.warehouse, 'file') if self.warehouse else self.sqlite_file.parent}"

    def check(self) -> None:
        """Validate the settings without using the network, and create the local directories. Raises ValueError."""
        base = self.read_properties().get(BASE_LOCATION)
        if base is not None and not re.fullmatch(r"(s3://[^/?#]|file:///)[^?#]*", base):
            raise ValueError(
                f"the catalog property {BASE_LOCATION} must be an s3:// or file:/// URL, such as s3://lake/tables"
            )
        if self.ca_file is not None and not self.ca_file.is_file():
            raise ValueError(f"the catalog's CA file {self.ca_file} does not exist")
        if self.sqlite_file is None:
            url = urlsplit(self.uri)
            if url.scheme not in ("http", "https") or not url.hostname:
                raise ValueError("the catalog must be the http:// or https:// URL of a REST catalog, or sqlite:PATH")
            if "@" in url.netloc:
                raise ValueError("the catalog's URL must not contain a login: put `credential=ID:SECRET` in a file")
            return
        if self.sqlite_file.is_dir() or self.sqlite_file.name == ":memory:":
            raise ValueError(f"the catalog {self.uri} must name a file, such as sqlite:lake/catalog.db")
        if "://" in self.warehouse and not self.warehouse.startswith(("s3://", "file://")):
            raise ValueError("the warehouse of a SQLite catalog must be a directory, a file:// URL or an s3:// URL")
        directories = [self.sqlite_file.parent]
        if self.warehouse_location.startswith("file://"):
            directories.append(Path(self.warehouse_location.removeprefix("file://")))
        for directory in directories:
            _prepare_directory(directory)

    def read_properties(self) -> dict[str, str]:
        """Return `properties` together with those in the files. Raises ValueError, whose message holds no value."""
        for name in self.properties:
            if is_secret(name):
                raise ValueError(f"the catalog property {name} is a secret: put it in a file")
        found = dict(self.properties)
        for path in self.property_files:
            try:
                found |= _read_directory(path) if path.is_dir() else _read_file(path)
            except OSError as error:
                file = error.filename or path
                raise ValueError(f"cannot read the catalog properties in {file}: {error.strerror}") from None
        return found


def is_secret(name: str) -> bool:
    """Return whether the catalog property `name` holds a secret."""
    return _SECRET_NAME.search(name) is not None


def make_directories(path: Path, *, is_private: bool = False) -> None:
    """Create a directory and its missing parents so that they survive a power failure."""
    missing = [each for each in (path, *path.parents) if not each.is_dir()]
    for directory in reversed(missing):
        directory.mkdir(private_directory_mode(directory.parent) if is_private else 0o777, exist_ok=True)
        sync_directory(directory.parent)


def _read_file(path: Path) -> dict[str, str]:
    try:
        entries = parse_properties(read_text(path, or_latin1=True))
    except Refused:
        raise ValueError(f"{path} has an invalid escape: write a backslash as two") from None
    for entry in entries:
        if not entry.value.strip():
            raise ValueError(f"line {entry.line} of {path} must have the form key=value, such as token=...")
    return {entry.key: entry.value.strip() for entry in entries}


def _read_directory(path: Path) -> dict[str, str]:
    files = [each for each in path.iterdir() if each.is_file() and not each.name.startswith(".")]
    return {each.name: read_text(each).strip() for each in files}


def _prepare_directory(directory: Path) -> None:
    if re.search(r"[?#]", str(directory)):
        raise ValueError(f"the path {directory} contains ? or #, which Iceberg locations cannot hold")
    try:
        make_directories(directory, is_private=True)
    except OSError as error:
        raise ValueError(f"cannot create the directory {directory}: {error.strerror}. {_RELATIVE_PATH_HINT}") from None
    if not os.access(directory, os.W_OK):
        raise ValueError(f"cannot write to the directory {directory}. {_RELATIVE_PATH_HINT}")


def _local_path(text: str, scheme: str) -> Path:
    """Return the absolute path that a URL or a plain path names.

    `sqlite:///lake/catalog.db` is absolute, like `file:///lake`, so that both name the same directory. SQLAlchemy would read
    it as relative. Its spelling with four slashes is accepted too.
    """
    if text.startswith(f"{scheme}:"):
        text = unquote(text.removeprefix(f"{scheme}:").removeprefix("//"))
        text = re.sub(r"^/+(?=(\.\.?|~)/)", "", re.sub(r"^/+", "/", text))
    return Path(os.path.abspath(os.path.expanduser(text)))
