"""How far the leaders of linked partitions have copied from the source."""

from dataclasses import dataclass
from typing import Final

UNKNOWN: Final = -1
"""An offset that the source has not reported yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PartitionProgress:
    """What the leader of one linked partition reports. Counters begin at 0 when the broker becomes the leader."""

    link: str
    topic: str
    partition: int
    copied_end: int
    """The end of the copy that is durable here."""
    source_start: int = UNKNOWN
    source_end: int = UNKNOWN
    """The source's high watermark in its last response."""
    lag_seconds: float = 0.0
    """The age of the newest source end that the copy has reached. It grows while the source is unreachable."""
    copied_bytes: int = 0
    bytes_per_second: float = 0.0
    offsets_per_second: float = 0.0
    """The recent rate at which `copied_end` grows."""
    open_transactions: int = 0
    is_verified: bool = True
    """False if the last copied batch could not be compared with the source, which no longer has it."""
    error: str = ""
    """Why the last fetch failed, or what a seal waits for. The leader keeps trying."""
    stalled_seconds: float = 0.0
    """How long the leader has tried to copy without success; see `error`. A wait for the rate limit does not count."""
    forwarding_error: str = ""
    """Why a local producer's batch was recently not forwarded, unless a later one was."""
    is_unchecked: bool = False
    """Whether a compacted partition may have missed a tombstone. Its leader seals only after it has checked that."""

    @property
    def lag_offsets(self) -> int | None:
        """The offsets that remain to be copied, or None if the source has not reported its end."""
        if self.source_end == UNKNOWN:
            return None
        return max(0, self.source_end - max(self.copied_end, self.source_start))
