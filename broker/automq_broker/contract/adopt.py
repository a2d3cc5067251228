"""The exit codes and the JSON report of `automq adopt`, which recovers a dead broker's WAL.

The full report goes to stdout. A shortened copy can go to a file, for use as a Kubernetes termination message, of which
the kubelet keeps 4096 bytes.
"""

from enum import StrEnum
from typing import Final

from pydantic import BaseModel, ConfigDict

TERMINATION_MESSAGE_BYTES_MAX: Final = 4096


class AdoptOutcome(StrEnum):
    """How an attempt of `automq adopt` to recover a dead broker's WAL ended."""

    DRAINED = "drained"
    """All records are in the bucket, all of the broker's streams are closed, and its WAL is marked clean."""
    FAILED = "failed"
    """Failed for a reason not listed below. The command can be retried."""
    NOT_PROVEN_DEAD = "not proven dead"
    """No recovery was granted for this epoch, or a process still uses the WAL."""
    SUPERSEDED = "superseded"
    """A newer adopter, or the broker itself, has taken over."""
    FOREIGN = "foreign"
    """The WAL belongs to another cluster or broker, or is not on the registered volume."""
    ROLLED_BACK = "rolled back"
    """The WAL is older than the metadata expects, as after restoring a snapshot."""
    DAMAGED = "damaged"
    """Acknowledged records in the WAL cannot be read."""


EXIT_CODES: Final[dict[AdoptOutcome, int]] = {
    AdoptOutcome.DRAINED: 0,
    AdoptOutcome.FAILED: 1,
    AdoptOutcome.NOT_PROVEN_DEAD: 3,
    AdoptOutcome.SUPERSEDED: 4,
    AdoptOutcome.FOREIGN: 5,
    AdoptOutcome.ROLLED_BACK: 6,
    AdoptOutcome.DAMAGED: 7,
}
"""Exit code by outcome. As for every command, 2 means invalid usage and 70 an internal error."""


class AdoptedStream(BaseModel):
    """One partition in the report of a dead broker's WAL recovery, with the offsets that were recovered.

    The recovery closed the partition. [start_offset, end_offset) came from the WAL; earlier records were already
    uploaded.
    """

    model_config = ConfigDict(frozen=True, extra="ignore")

    topic: str
    partition: int
    stream_id: int
    leader_epoch: int
    start_offset: int
    end_offset: int


class AdoptReport(BaseModel):
    """The JSON report that `automq adopt` prints after it has tried to recover a dead broker's WAL.

    `seconds` gives the duration of each stage in order: claim, scan, confirm, drain, close.
    """

    model_config = ConfigDict(frozen=True, extra="ignore")

    outcome: AdoptOutcome
    reason: str = ""
    node_id: int
    broker_epoch: int
    streams_closed: int = 0
    batches: int = 0
    bytes_uploaded: int = 0
    objects: int = 0
    seconds: dict[str, float] = {}
    streams: tuple[AdoptedStream, ...] = ()
    streams_unnamed: int = 0
    """Number of streams omitted from `streams` to keep the report short."""

    def within(self, size_max: int) -> str:
        """Return the report as JSON of at most `size_max` bytes. Streams that do not fit are only counted."""
        rows = [stream.model_dump_json() for stream in self.streams]
        bare = self.model_copy(update={"streams": (), "streams_unnamed": len(rows), "reason": self.reason[:1000]})
        room = size_max - len(bare.model_dump_json().encode())
        named = 0
        while named < len(rows) and room >= len(rows[named].encode()) + 1:
            room -= len(rows[named].encode()) + 1
            named += 1
        left = self.streams_unnamed + len(rows) - named
        return bare.model_copy(update={"streams": self.streams[:named], "streams_unnamed": left}).model_dump_json()
