"""What the metadata say about takeovers by surviving brokers: who runs one, and who can read which WAL."""

from typing import Final

from automq_broker.contract.takeover import Survivor, survivor_of
from automq_broker.metadata.rows import NodeRow, NodeStatus

DATA_BUCKET: Final = "data"
"""The name of the data bucket in the handle of a WAL."""


def survivor_for(node: NodeRow) -> Survivor | None:
    """Return the process that was given this broker's running takeover, if a survivor was."""
    return survivor_of(node.takeover) if node.status is NodeStatus.RESCUING else None


def bucket_of(node: NodeRow) -> str:
    """Return the name of the bucket that holds the broker's WAL. The WAL must be in a bucket."""
    return node.volume.handle.rpartition(":")[0]


def can_read(survivor: NodeRow, silent: NodeRow) -> bool:
    """Whether the survivor's settings name the bucket of the silent broker's WAL."""
    return bucket_of(silent) in (DATA_BUCKET, bucket_of(survivor))
