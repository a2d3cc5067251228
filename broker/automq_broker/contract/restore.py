"""The holds with which a restored cluster starts, and the limits and messages that several programs share."""

from enum import StrEnum
from typing import Final

POINTS_MAX: Final = 100
"""The most restore points that a cluster can have."""

FORECAST_S: Final = 30.0
"""The longest time for which a broker reads the indexes of objects to predict what a release deletes."""

RELEASE_COMMAND: Final = "automq cluster release-holds"

CLUSTER_HOLD_ENTRY: Final = "automq.cluster.retention.hold"
"""A read-only entry of every topic's configs while the cluster's retention is on hold. A link then holds its copies."""

UNFINISHED_RESTORE: Final = (
    "the bucket prefix holds an unfinished restore: wait for `automq restore`, or run it again if it was stopped"
)

EXIT_DAMAGED: Final = 3
"""The exit code of `automq backup` and `automq restore` for damaged objects. Another run would find them too."""
EXIT_NOT_PRUNED: Final = 4
"""The exit code of `automq backup` if the backup is complete, but old backups could not be deleted."""
EXIT_RESTORED_WITH_LOSS: Final = 4
"""The exit code of `automq restore --accept-loss` if it has left out records. Another run succeeds."""


class Hold(StrEnum):
    """Work that a recovered cluster does not do until a user releases it."""

    RETENTION = "retention"
    """Retention, the log cleaner, the trash's purges and the expiry of group offsets."""
    LINKS = "links"
    """The links that the restore point had. They stay paused."""
    TABLES = "tables"
    """The table workers. They halt every table."""
