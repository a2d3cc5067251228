"""Stores the WAL in a regular file that is preallocated, zero-filled and locked.

A copy of the file does not inherit its identity.
"""

import errno
import fcntl
import os
import uuid
from functools import partial
from pathlib import Path

from automq_broker.adapters.filesystem.files import sync_directory
from automq_broker.adapters.wal.device import DirectWal
from automq_broker.adapters.wal.direct_io import Durability, WalIo, check_alignment, direct_alignment
from automq_broker.adapters.wal.preallocation import AHEAD_BYTES, ZeroFiller
from automq_broker.adapters.wal.rate_limiter import WalRateLimiter
from automq_broker.adapters.wal.volume_id import earlier_names, released_names, volume_name
from automq_broker.contract.mounts import mount_of
from automq_broker.contract.private_files import make_private_directory
from automq_broker.kernel.errors import Refused
from automq_broker.wal.format import BLOCK_ALIGNMENT, RING_POSITION
from automq_broker.wal.superblock import ring_capacity

_PROBE_BYTES = RING_POSITION + 64 * 1024
_VOLUME_SHARE = 0.95
_STEP_BYTES = 64 << 20
_WITHOUT_FALLOCATE = ("9p", "drvfs")
_STANDS_FOR = ".copy"
"""Suffix of the sidecar file of a copy that replaced its original. It holds the copy's own identity and the assumed one."""

_VOLUME = ".volume"
"""Suffix of the sidecar file of a WAL whose volume has no stable name. See `volume_id`."""

_NAMES = ".names"
"""Suffix of the sidecar file with the names that the WAL's volume had before reboots. See `volume_id`."""


class FileWal(DirectWal):
    """A WAL device on a regular file, which can be resized while the WAL is empty."""

    def __init__(self, io: WalIo, *, capacity_bytes: int, handle: str, lock_fd: int, pacing: WalRateLimiter) -> None:
        super().__init__(
            io,
            capacity_bytes=capacity_bytes,
            alignment_bytes=check_alignment(io.path, direct_alignment(io.path)),
            handle=handle,
            lock_fd=lock_fd,
            pacing=pacing,
            zeroing=ZeroFiller(io, mark=0, end=capacity_bytes, fail=self._zeroing_failed),
        )
        self._counts_links = os.fstat(lock_fd).st_nlink > 0
        """False on some FUSE file systems, which report no links for any file."""

    def is_deleted(self) -> bool:
        """Whether the file has been unlinked. Writes still succeed, but are lost when this process exits."""
        try:
            return self._counts_links and os.fstat(self._lock_fd).st_nlink == 0
        except OSError:  # a failing volume, which the next write will report
            return False

    def start_zeroing(self, position: int) -> None:
        """Start zero-filling in the background, ahead of the writer, at `position` (from `superblock.zeroing_start`).

        SAFETY: everything from `position` on may be overwritten. Call this only after recovery and before the first
        append.
        """
        # COST: each chunk would flush the whole drive, and acknowledgements would wait for that.
        if self._io.durability is Durability.FULLFSYNC:
            position = self.capacity_bytes
        self._zeroing.start(position)

    def stand_for(self, handle: str) -> None:
        """Durably assume another volume's identity, because this file is a copy that replaces it.

        The assumed identity applies to this file only. A further copy does not inherit it.
        """
        _write_durably(self._io.path + _STANDS_FOR, f"{self.own_handle}\n{handle}")
        self.handle = handle

    def resize(self, capacity_bytes: int) -> None:
        """Change the file's size. Call this only when the WAL is empty and before `start_zeroing`, then format the WAL
        again.

        Raises Refused if the volume has too little space. The file then keeps its size.
        """
        ring_capacity(capacity_bytes)
        capacity = capacity_bytes // BLOCK_ALIGNMENT * BLOCK_ALIGNMENT
        _allocate(self._lock_fd, self._io.path, capacity)
        os.ftruncate(self._lock_fd, capacity)
        os.fsync(self._lock_fd)
        self.capacity_bytes = capacity
        self._zeroing = ZeroFiller(self._io, mark=0, end=capacity, fail=self._zeroing_failed)


def open_file_wal(
    path: str,
    *,
    capacity_bytes: int | None = None,
    handle: str | None = None,
    pacing: WalRateLimiter | None = None,
    is_read_only: bool = False,
) -> FileWal:
    """Open the WAL file, or create it with `capacity_bytes` (default: 95 % of its volume) and its first 64 MiB zeroed.

    An existing WAL keeps its size and reports `capacity_bytes` as `wanted_bytes`; resize it once it is empty. `handle`
    overrides the file's identity if the caller knows the volume. Blocks for up to a second.
    Raises Refused if the file is in use or not accessible, or if there is too little space.
    """
    try:
        return _open(path, capacity_bytes, handle, pacing or WalRateLimiter(), is_read_only)
    except OSError as error:
        raise Refused(f"WAL {path}: {error.strerror}") from error


def _open(
    path: str, capacity_bytes: int | None, handle: str | None, pacing: WalRateLimiter, is_read_only: bool
) -> FileWal:
    lock_fd = _lock(path, is_read_only)
    try:
        size = os.fstat(lock_fd).st_size
        is_new = size == 0
        if is_new and is_read_only:
            raise Refused(f"WAL {path}: the file is empty")
        if is_new:
            size = _capacity(path, capacity_bytes)
            _allocate(lock_fd, path, size)
        own, *earlier = _handles(path, lock_fd, is_new=is_new, is_read_only=is_read_only)
        if not is_read_only:
            sync_directory(Path(os.path.abspath(path)).parent)  # an earlier start may have died before syncing
        size = size // BLOCK_ALIGNMENT * BLOCK_ALIGNMENT
        device = FileWal(
            WalIo(path, is_read_only=is_read_only), capacity_bytes=size, handle=own, lock_fd=lock_fd, pacing=pacing
        )
        device.known_handles = frozenset({own, *earlier})
        device.handle = handle or _stands_for(path, device.known_handles) or own
        if capacity_bytes is not None and not is_read_only:
            device.wanted_bytes = capacity_bytes // BLOCK_ALIGNMENT * BLOCK_ALIGNMENT
        if not is_read_only and (is_new or _was_never_formatted(device)):
            device._zeroing.fill_now(0, AHEAD_BYTES)  # noqa: SLF001
        return device
    except BaseException:
        os.close(lock_fd)
        raise


def volume_capacity(path: str) -> int:
    """Return 95 % of the free space of the volume that holds `path`. In a pod, the WAL has a volume to itself."""
    volume = os.statvfs(os.path.dirname(os.path.abspath(path)))
    return int(volume.f_bavail * volume.f_frsize * _VOLUME_SHARE)


def grown_capacity(path: str) -> int:
    """Return 95 % of the space available to the WAL at `path`, including its own file, and never less than that file.

    The result is rounded down to 64 MiB, so that small changes in file system overhead do not reformat the WAL. Raises
    Refused if the volume cannot be inspected.
    """
    try:
        _make_directory(Path(os.path.abspath(path)).parent)
        volume = os.statvfs(os.path.dirname(os.path.abspath(path)))
        file = os.stat(path) if os.path.exists(path) else None
    except OSError as error:
        raise Refused(f"WAL {path}: {error.strerror}") from error
    own = file.st_blocks * 512 if file is not None else 0
    share = int((volume.f_bavail * volume.f_frsize + own) * _VOLUME_SHARE)
    return max(share // _STEP_BYTES * _STEP_BYTES, file.st_size if file is not None else 0)


def _capacity(path: str, wanted: int | None) -> int:
    size = volume_capacity(path) if wanted is None else wanted
    ring_capacity(size)
    return size // BLOCK_ALIGNMENT * BLOCK_ALIGNMENT


def _lock(path: str, is_read_only: bool) -> int:
    """Open or create the file and lock it against other processes. A reader takes no lock."""
    if is_read_only:
        return os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    _make_directory(Path(os.path.abspath(path)).parent)
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError as error:
        os.close(fd)
        raise Refused(f"WAL {path}: another process uses it") from error
    return fd


def _allocate(fd: int, path: str, size: int) -> None:
    before = os.fstat(fd).st_size
    if size <= before:
        return
    try:
        # COST: where fallocate is missing, as on a Windows drive, glibc writes into every block instead.
        mount = mount_of(path)
        if hasattr(os, "posix_fallocate") and not (mount is not None and mount.kind in _WITHOUT_FALLOCATE):
            os.posix_fallocate(fd, before, size - before)
        else:
            os.ftruncate(fd, size)
        os.fsync(fd)
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EFBIG, errno.EDQUOT):
            raise
        os.ftruncate(fd, before)
        raise Refused(
            f"WAL {path}: no room for {size} bytes, the volume can hold {volume_capacity(path)}; "
            "choose a smaller s3.wal.capacity"
        ) from error


def _was_never_formatted(device: FileWal) -> bool:
    """Whether a start ended before writing a superblock.

    The first blocks are checked too, to spare a WAL that lost both superblocks.
    """
    head = bytes(device.read_blocking(0, min(_PROBE_BYTES, device.capacity_bytes)))
    return head.count(0) == len(head)


def _handles(path: str, fd: int, *, is_new: bool, is_read_only: bool) -> list[str]:
    """Return the file's identity, volume:inode:file id, followed by those that it had before reboots or upgrades.

    The id is in a sidecar file, so that a copy is not mistaken for the original.
    """
    sidecar = path + ".id"
    file_id = None if is_new else _read_id(sidecar)
    if file_id is None and is_read_only:
        file_id = "unknown"
    elif file_id is None:
        file_id = uuid.uuid4().hex
        _write_durably(sidecar, file_id)
    note, names = path + _VOLUME, path + _NAMES
    volume = volume_name(fd, partial(_read_id, note), None if is_read_only else partial(_write_durably, note))
    earlier = earlier_names(
        fd, sidecar, volume, partial(_read_id, names), None if is_read_only else partial(_write_durably, names)
    )
    return [f"{each}:{os.fstat(fd).st_ino}:{file_id}" for each in (volume, *earlier, *released_names(fd))]


def _read_id(sidecar: str) -> str | None:
    try:
        with open(sidecar, encoding="ascii") as file:
            return file.read().strip() or None
    except FileNotFoundError:
        return None


def _stands_for(path: str, own: frozenset[str]) -> str | None:
    """Return the identity that this file has assumed; None if there is none, or if the sidecar was copied from another
    file.
    """
    own_then, _, handle = (_read_id(path + _STANDS_FOR) or "").partition("\n")
    return handle if handle and own_then in own else None


def _write_durably(sidecar: str, text: str) -> None:
    """Write a sidecar file atomically: write a temporary file, rename it, and sync the directory."""
    temporary = sidecar + ".new"
    with open(temporary, "w", encoding="ascii") as file:
        file.write(text + "\n")
        file.flush()
        os.fsync(file.fileno())
    os.replace(temporary, sidecar)
    sync_directory(Path(sidecar).parent)


def _make_directory(directory: Path) -> None:
    """Create a directory and its parents durably."""
    if not directory.is_dir():
        _make_directory(directory.parent)
        make_private_directory(directory)
        sync_directory(directory.parent)
