"""Interfaces to the outside world: bucket, WAL device, clock, workers, peer brokers and cluster metadata.

Each interface has few methods and at least two implementations: one for production, mostly in `adapters/`, and a fake
in `tests/fakes`. Adapters translate library exceptions into those of `kernel.errors` and of this module.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Any, Concatenate, NamedTuple, ParamSpec, Protocol, TypeVar, runtime_checkable

from automq_broker.kernel.errors import AutomqError, NotMine
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.commands import Command
from automq_broker.metadata.records import Record
from automq_broker.metadata.serde.head import SavedClock
from automq_broker.metadata.state import State
from automq_broker.wire.schema import Message

T = TypeVar("T")
R = TypeVar("R")
S = TypeVar("S")
S_co = TypeVar("S_co", covariant=True)
P = ParamSpec("P")
OnRecords = Callable[[Sequence[Record]], None]
OnReload = Callable[[State], None]
Buffer = bytes | bytearray | memoryview


class NotFound(AutomqError):
    """Raised when the bucket has no object with the requested key."""


class PreconditionFailed(AutomqError):
    """Raised when a conditional S3 write fails because the key exists (`if_absent`) or its ETag differs (`put_if_match`)."""


class BucketUnavailable(AutomqError):
    """Raised when an S3 request was throttled, timed out, was reset or got a 5xx response.

    A read may be retried; a write's outcome is UNKNOWN.
    """


class BucketRateLimited(BucketUnavailable):
    """Raised when a request gets 429, which GCS and R2 send for a second write of a key within a second."""


class BucketDenied(AutomqError):
    """Raised when an S3 request gets 401 or 403, or the credentials or the bucket are invalid.

    Retries alone do not help; a write's outcome is unknown.
    """

    summary = "the bucket denies access"
    """The prefix of error messages for users."""


class BucketMissing(BucketDenied):
    """Raised when the object store has no bucket with the configured name."""

    summary = "the bucket does not exist"


class PartialDeleteDenied(BucketDenied):
    """Raised when S3 denies the deletion of some objects (`keys`) in a batch delete.

    The store deleted the other keys.
    """

    def __init__(self, message: str, keys: frozenset[str]) -> None:
        super().__init__(message)
        self.keys = keys


class CopyFailed(AutomqError):
    """Raised when an object could not be composed from copies, for example because a copy has the wrong checksum.

    The caller reads and uploads the bytes instead, which also reveals whether a source is corrupt.
    """


class CopyUnsupported(CopyFailed):
    """Raised when the store or the role cannot copy ranges, or the store reports no CRC32C of a copy.

    An outage never raises it. Further attempts fail too, until the store or the role is changed.
    """


class WalWriteFailed(AutomqError):
    """Raised when a write or sync to the WAL device fails.

    It is never retried: no ack may follow, and the process must exit.
    """


@dataclass(frozen=True, slots=True)
class ObjectStat:
    """An object's key, size in bytes, opaque ETag, and modification time in ms since the epoch.

    In a listing of GCS the ETag is empty.
    """

    key: str
    size: int
    etag: str
    modified_ms: int


@dataclass(frozen=True, slots=True)
class CopiedRange:
    """The bytes [start, end) of the object `key`, for the store to copy. `crc` is the CRC32C that they must have."""

    key: str
    start: int
    end: int
    crc: int

    @property
    def size(self) -> int:
        """The number of bytes."""
        return self.end - self.start


Part = CopiedRange | Sequence[Buffer]
"""One part of a composed object: a range that the store copies, or buffers that the caller sends."""

PART_BYTES_MIN = 5 * 1024**2
"""The minimum size of a part. The last part may be smaller unless it is a copy: S3 copies no range of a small object."""
PART_BYTES_MAX = 5 * 1024**3
PARTS_MAX = 10_000


def part_size(part: Part) -> int:
    """Return the number of bytes in a part."""
    return part.size if isinstance(part, CopiedRange) else sum(map(len, part))


class Bucket(Protocol):
    """The interface to an S3-like object store with conditional writes.

    Keys are relative to the cluster's prefix.

    Writes are durable when they return. Every method may raise BucketUnavailable or BucketDenied, and none retries.
    """

    async def get(self, key: str, start: int = 0, end: int | None = None) -> Buffer:
        """Return the bytes [start, end) of an object, by default all. Raises NotFound. A short read is an error."""

    async def get_with_etag(self, key: str) -> tuple[bytes, str]:
        """Return a whole object and the ETag of exactly those bytes. Raises NotFound."""

    async def put(self, key: str, segments: Sequence[Buffer], *, if_absent: bool = False) -> str:
        """Store the concatenation of `segments` (multipart above the part size) and return its ETag.

        The buffers must not change until the call returns. With `if_absent`, raises PreconditionFailed if the key
        exists.
        """

    async def put_if_match(self, key: str, data: bytes, etag: str) -> str:
        """Replace an object only if its ETag is `etag`, and return the new ETag. Raises PreconditionFailed."""

    async def compose(self, key: str, parts: Sequence[Part]) -> None:
        """Store the concatenation of `parts` as a new object, without transferring the copied ranges.

        The object appears only if the store's CRC32C of every copy is the expected one. Raises CopyFailed if not,
        CopyUnsupported, NotFound for a missing source, and PreconditionFailed if the key exists. Raises ValueError if
        a part is empty or the parts break the limits `PART_BYTES_MIN`, `PART_BYTES_MAX` and `PARTS_MAX`.
        """

    async def head(self, key: str) -> ObjectStat:
        """Return an object's size and ETag. Raises NotFound."""

    async def list(self, prefix: str, start_after: str = "") -> list[ObjectStat]:
        """Return up to 1000 keys with `prefix` that sort after `start_after`, in order. An empty list marks the end."""

    async def delete_many(self, keys: Sequence[str]) -> None:
        """Delete up to 1000 keys, ignoring missing ones. Raises PartialDeleteDenied if only some are denied."""

    async def close(self) -> None:
        """Release connections and locks."""


@runtime_checkable
class StreamingBucket(Protocol):
    """The interface of a bucket client that can store an object without holding all of it in memory."""

    async def put_stream(self, key: str, parts: AsyncIterator[Sequence[Buffer]], *, if_absent: bool = False) -> None:
        """Store the concatenation of `parts`. All but the last must have the same size, of at least 5 MiB.

        If `parts` raises an error, so does this call, and nothing is stored. Azure and GCS ignore `if_absent`.
        """


@runtime_checkable
class VersionedBucket(Protocol):
    """The interface of a bucket client whose store may keep versions of deleted objects."""

    keeps_versions: bool
    """Whether the response to the last PUT had a version id. Unlike the bucket's configuration, that needs no permission."""


class ObjectLock(NamedTuple):
    """The retention of an object's current version under S3's Object Lock."""

    mode: str
    until_ms: int


@runtime_checkable
class LockingBucket(Protocol):
    """The interface of a bucket client whose store may have Object Lock."""

    async def lock_of(self, key: str) -> ObjectLock | None:
        """Return an object's lock, or None if it has none. Raises NotFound, and BucketDenied if that is hidden."""

    async def set_lock(self, key: str, lock: ObjectLock) -> None:
        """Set an object's lock. The store denies a weaker one. Raises NotFound."""


class WalDevice(Protocol):
    """The interface to the fixed-size storage that holds a broker's WAL, which one process opens exclusively.

    Positions are bytes, aligned to `alignment_bytes`.
    """

    capacity_bytes: int
    wanted_bytes: int
    """The configured size. The device keeps its current size until `resize`."""
    alignment_bytes: int
    handle: str
    """The volume's identity, independent of its content: a serial number, or device:inode:file id."""
    reads_at_once: int
    """The number of reads that the device runs concurrently. Further reads queue."""
    waits_out_outages: bool
    """Whether a write may last as long as an outage. If so, a stalled write is back-pressure and not a failed device."""

    def write(self, position: int, data: memoryview, done: Callable[[BaseException | None], None]) -> None:
        """Start a durable write (O_DSYNC or fdatasync included). `done` is called on the event loop, in write order.

        `data` must not change until then. `done` receives WalWriteFailed on any error, or Fenced if another process has
        taken over the WAL; no later write succeeds. A superblock write that claims the WAL receives Retry if the
        previous owner wrote a superblock meanwhile: read that one and claim again.
        """

    def has_more_to_report(self) -> bool:
        """Whether another write's `done` callback follows immediately. Call this only from a `done` callback."""

    def report_now(self) -> None:
        """Run the `done` callbacks of finished writes now instead of in a later loop iteration.

        Do not call this from a `done`.
        """

    async def read(self, position: int, length: int) -> memoryview:
        """Read from the device, bypassing the page cache where possible. Raises Corrupt on EIO."""

    def resize(self, capacity_bytes: int) -> None:
        """Change the size durably, keeping the bytes below both sizes. No write may be in flight.

        Raises Refused, and keeps the old size, if there is no space or the device has a fixed size.
        """

    async def sync(self) -> None:
        """Make all earlier writes of any process durable. Called once, before recovery reads."""

    async def close(self) -> None:
        """Wait for writes in flight and release the exclusive lock."""


@runtime_checkable
class SharedWal(Protocol):
    """The interface of a WAL that has no lock, so that another process may claim it after this one has opened it."""

    async def reopen(self) -> bool:
        """Read the superblock again, before any write. Return whether the same WAL is now at a later epoch."""

    async def wait_deleted(self) -> None:
        """Wait until the bucket has deleted everything that is trimmed now."""


class LocalClock(Protocol):
    """The interface for reading a machine's wall clock, which may be wrong, and its monotonic time, for intervals.

    Sleeping is left to the event loop.
    """

    def now_ms(self) -> int:
        """Return the milliseconds since the Unix epoch. The value may jump."""

    def monotonic(self) -> float:
        """Return a time in seconds that never decreases."""


class Clock(LocalClock, Protocol):
    """The interface for reading the cluster's time, which a wrong local clock cannot make delete early.

    `controller.clock` has the protocol. Both times are in milliseconds since the Unix epoch, and may jump.
    """

    @property
    def local(self) -> LocalClock:
        """The machine's own clock, for deadlines that another system has set, such as a token's expiry."""

    def now_ms(self) -> int:
        """Return the time to store in records and metadata. It may be ahead, so never delete anything because of it."""

    def deletion_ms(self) -> int:
        """Return the time with which to compare a deadline before a deletion. It may be behind, so never store it."""

    def saved(self) -> SavedClock | None:
        """Return what the controller stores in the head, or None if the stored value should stay."""


class Workers(Protocol):
    """The interface to a bounded pool that runs CPU-heavy work, such as decompression, off the event loop.

    Index building is another such task.
    """

    def run(self, work: Callable[..., T], *arguments: Any) -> Awaitable[T]:
        """Run `work(*arguments)` outside the event loop."""


class Helper(Protocol[S_co]):
    """The interface for calling an object in a child process, so that its memory and CPU use do not delay requests."""

    gives_way: bool
    """While set, the child process yields the CPU to all other work, even if it then makes almost no progress."""

    def call(self, method: Callable[Concatenate[S_co, P], R], /, *arguments: P.args, **named: P.kwargs) -> Awaitable[R]:
        """Run `method(object, *arguments)` in the child, one call at a time.

        Raises its AutomqErrors, or HelperLost for any other failure.
        """


class Helpers(Protocol):
    """The interface for starting child processes that run CPU-heavy work such as log compaction."""

    def start(self, make: type[S]) -> AbstractAsyncContextManager[Helper[S]]:
        """Start a helper process that holds `make()` until the context exits."""


class HelperLost(AutomqError):
    """Raised when a child process for CPU-heavy work fails, exits or does not start, for example for lack of memory."""


class SchemaIds(Protocol):
    """The interface for reading the ids and GUIDs of a registry subject, encoded as in `wire.schema_ids`."""

    def known(self, subject: str) -> frozenset[bytes]:
        """Return the ids that this broker has cached. Newer ones may be missing."""

    async def current(self, subject: str) -> frozenset[bytes]:
        """Return the ids, including all that were registered before this call. Raises Retry."""


class PeerUnavailable(AutomqError):
    """Raised when another broker does not respond to a request in time.

    Whether it executed the request is UNKNOWN.
    """


class PeerDenied(AutomqError):
    """Raised when another broker rejects a request because it has a different cluster secret or cluster id.

    The request was not executed.
    """


class Peers(Protocol):
    """The interface for sending requests to other brokers on their inter-broker listeners."""

    async def call(self, endpoint: str, request: Message, timeout_s: float) -> Any:
        """Send an internal API request to the broker at `endpoint` (host:port) once, and return the response.

        Raises PeerUnavailable and PeerDenied. Requests to one broker run concurrently and may complete in any order.
        """

    async def close(self) -> None:
        """Close all connections. Requests in flight raise PeerUnavailable."""


class Brokers(Protocol):
    """The interface for sending requests to the other brokers of the cluster by node id."""

    @property
    def controller_id(self) -> int | None:
        """The id of the newest known controller."""

    async def request(self, node_id: NodeId, request: Message) -> Any:
        """Send an internal API request once, and return the response. Raises PeerUnavailable and PeerDenied."""


class SpillFailed(AutomqError):
    """Raised when a spill file cannot be written, or cannot be read back unchanged."""


class Spill(Protocol):
    """The interface to temporary files that only the process which wrote them can read, and only until it deletes them."""

    def free_bytes(self) -> int:
        """Return how much more may be written. It is negative if too much has been."""

    async def write(self, pieces: Sequence[Buffer]) -> int:
        """Store the concatenation of `pieces` without a sync, and return the file's number. Raises SpillFailed."""

    async def read(self, number: int) -> bytes:
        """Return a file's content. Raises SpillFailed."""

    def delete(self, number: int) -> None:
        """Make a file unreadable at once, and free its space soon."""


class Metadata(Protocol):
    """The interface for reading the committed cluster metadata and submitting commands that change it."""

    @property
    def state(self) -> State:
        """The committed metadata, possibly slightly stale. Do not keep the reference across an await.

        SAFETY: on a broker that was partitioned or paused, the state can be stale with no indication. Submit
        `metadata.commands.CATCH_UP` before using it for an irreversible action, or to conclude that no change is
        needed.
        """

    @property
    def is_active_controller(self) -> bool:
        """Whether this process believes that it is the active controller, which alone runs cluster-wide tasks."""

    async def submit(self, command: Command[R]) -> R:
        """Send a command to the controller, and return or raise its result once that is durable.

        On return, `state` includes the change. Raises the errors of `metadata.commands`. A broker's own commands
        (uploads, opens, closes) are retried until a controller responds, because they must complete and every command
        is idempotent. Other commands raise Retry after a while and may be sent again. Cancelling the call does not
        cancel the command.
        """

    def subscribe(self, on_records: OnRecords, on_reload: OnReload | None = None) -> None:
        """Register callbacks for each commit, in order and right after `state` has it, and for a reload of `state`.

        The callbacks run on the event loop and must not block. An exception from one ends the process.
        """


class NotController(NotMine):
    """Raised when a metadata command reaches a broker that is not the active controller.

    The command was not executed. Send it to the active controller.
    """


class OutcomeUnknown(NotMine):
    """Raised when the controller loses leadership during a metadata command, which may or may not have been executed.

    Send it unchanged to the new controller. Every command is idempotent.
    """
