"""Stores in a broker's data directory who the broker is: a random id of the directory, and the id of its cluster.

The first is a standalone broker's proof that a bucket is its own (`controller.ownership`). The second keeps a broker
whose WAL is in the bucket from starting a new cluster in a wrong one. A WAL on a disk has the cluster id itself.
"""

import logging
import secrets
from pathlib import Path

from automq_broker.adapters.bucket.uri import DirectoryLocation, parse_bucket_uri
from automq_broker.adapters.filesystem.files import sync_directory, sync_file
from automq_broker.contract.data_directory import IDENTITY_FILE
from automq_broker.contract.private_files import make_private_directory

log = logging.getLogger("automq.broker")


class DataDirectory:
    """The ids in one data directory. Both are empty until they are stored.

    A directory that cannot be written is no error, because a broker whose bucket and WAL are elsewhere needs none.
    """

    def __init__(self, directory: Path) -> None:
        self._path = directory / IDENTITY_FILE
        try:
            lines = self._path.read_text(errors="replace").splitlines()
        except OSError:
            lines = []
        stored = dict(line.partition("=")[::2] for line in lines)
        self.directory_id = stored.get("directory.id", "")
        self.cluster_id = stored.get("cluster.id", "")

    def holds(self, bucket_uri: str) -> bool:
        """Whether this is the default bucket, inside the directory."""
        location = parse_bucket_uri(bucket_uri)
        return isinstance(location, DirectoryLocation) and location.path.absolute() == self._path.with_name("bucket")

    def create_id(self) -> None:
        """Give the directory an id, unless it has one. ORDER: it must be durable before a head has it."""
        if not self.directory_id:
            self._store(secrets.token_hex(16), self.cluster_id)

    def remember(self, cluster_id: str) -> None:
        """Store the id of the cluster that has admitted this broker."""
        if cluster_id != self.cluster_id:
            self._store(self.directory_id, cluster_id)

    def _store(self, directory_id: str, cluster_id: str) -> None:
        temporary = self._path.with_name(f"{IDENTITY_FILE}.{secrets.token_hex(4)}")
        try:
            make_private_directory(self._path.parent)
            with temporary.open("w") as file:
                file.write(f"directory.id={directory_id}\ncluster.id={cluster_id}\n")
                file.flush()
                sync_file(file.fileno())
            temporary.replace(self._path)
            sync_directory(self._path.parent)
        except OSError as error:
            log.warning("the data directory cannot store this broker's identity", extra={"reason": error})
        else:
            self.directory_id, self.cluster_id = directory_id, cluster_id
