"""The names of the trash for deleted topics and of deletion protection, which are configs."""

from typing import Final

RETENTION_CONFIG: Final = "automq.trash.retention.ms"
"""How long a deleted topic stays in the trash: a cluster-wide dynamic config, and a topic config that can shorten it."""
PROTECTION_CONFIG: Final = "automq.deletion.protection"
"""The topic config that forbids the topic's deletion while it is true."""
HOLD_CONFIG: Final = "automq.retention.hold"
"""The hidden topic config that pauses retention and the log cleaner after a restore. Its value is the restore's time in ms."""
DEFAULT_RETENTION_MS: Final = 24 * 3_600_000
"""The trash's retention, unless RETENTION_CONFIG sets another."""
