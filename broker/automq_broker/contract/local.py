"""The files that `automq up` writes to its data directory, from which other commands find the local cluster."""

import json
from pathlib import Path
from typing import Final, NamedTuple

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


class LocalCluster(NamedTuple):
    """The JSON file from which commands learn the addresses of the local brokers that `automq up` runs.

    CLUSTER_FILE names the file. Any of the brokers may be down. COST: this is not a pydantic model, because every
    command without --bootstrap-server looks for the file, and importing pydantic would take half of its time.
    """

    admin: tuple[str, ...]
    """URLs of the brokers' admin APIs."""

    bootstrap: str
    """Bootstrap servers for Kafka clients, as comma-separated host:port pairs."""

    token_file: str
    """Path of the file with the admin token."""

    def to_json(self) -> str:
        """Return the content of the file."""
        return json.dumps(self._asdict(), indent=2)

    @classmethod
    def from_json(cls, content: bytes) -> "LocalCluster":
        """Parse the file, and ignore unknown fields. Raises ValueError."""
        match json.loads(content):
            case {"admin": list(admin), "bootstrap": str(bootstrap), "token_file": str(token_file)}:
                return cls(tuple(map(str, admin)), bootstrap, token_file)
        raise ValueError("it needs the list admin, and the strings bootstrap and token_file")
