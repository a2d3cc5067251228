"""The files that `automq up` writes to its data directory, from which other commands find the local cluster."""

from pathlib import Path
from typing import Final

from pydantic import BaseModel, ConfigDict

CLUSTER_FILE: Final = "cluster.json"
UP_LOCK_FILE: Final = "up/up.lock"
"""A file that is locked while `automq up` runs."""
TOKEN_FILE: Final = "admin.token"
LINK_TOKEN_FILE: Final = "link.token"
"""The token that `automq link` creates in the data directory of a single broker that has no admin token."""
DEFAULT_ADMIN_URL: Final = "http://127.0.0.1:9644"
"""Default admin URL of a standalone broker."""


def broker_directory(data: Path, node_id: int) -> Path:
    """Return the directory of one broker's files."""
    return data / "brokers" / str(node_id)


def properties_file(data: Path, node_id: int) -> Path:
    """Return the path of a broker's properties file, which its adopters and other commands also read."""
    return broker_directory(data, node_id) / "server.properties"


class LocalCluster(BaseModel):
    """The JSON file from which commands learn the addresses of the local brokers that `automq up` runs.

    CLUSTER_FILE names the file. Any of the brokers may be down.
    """

    model_config = ConfigDict(frozen=True, extra="ignore")

    admin: tuple[str, ...]
    """URLs of the brokers' admin APIs."""

    bootstrap: str
    """Bootstrap servers for Kafka clients, as comma-separated host:port pairs."""

    token_file: str
    """Path of the file with the admin token."""
