"""Tests that the file WAL syncs everything it needs, by tracking which file contents and names are durable.

Each `os` call is executed and recorded. After any call, `lost` says whether a power cut would lose data.
"""

import errno
import fcntl
import mmap
import os
import stat
from pathlib import Path

import pytest
from automq_broker.adapters.wal.file import FileWal, grown_capacity, open_file_wal
from fakes.system import O_DIRECT

MIB = 1 << 20


class Disk:
    """Tracks what is durable per file and directory, assuming only the guarantees of POSIX."""

    def __init__(self, patch: pytest.MonkeyPatch, root: Path) -> None:
        self.flags: dict[int, int] = {}
        self.volatile_bytes: set[int] = set()
        """Inodes with contents or a size that are in memory only."""
        self.volatile_names: set[int] = set()
        """Inodes of directories with a name that is in memory only."""
        self.synced: set[int] = set()
        self.writes: list[tuple[int, int]] = []
        """Flags and position of each write to the log."""
        self._root = root
        self._patch = patch
        for name in ("open", "close", "mkdir", "replace", "ftruncate", "posix_fallocate", "pwritev", "fsync"):
            if hasattr(os, name):  # macOS has no posix_fallocate
                patch.setattr(os, name, self._noting(name, getattr(os, name)))
        patch.setattr(fcntl, "fcntl", self._noting("fcntl", fcntl.fcntl))

    def _noting(self, name, real):
        def call(*arguments, **more):
            before = self._names(arguments[0]) if name in ("open", "mkdir") else None
            answer = real(*arguments, **more)
            getattr(self, f"_{name}")(answer, *arguments)
            if before is not None and self._names(arguments[0]) != before:
                self.volatile_names.add(os.stat(Path(arguments[0]).parent).st_ino)
            return answer

        return call

    def _names(self, path) -> list[str]:
        return os.listdir(Path(path).parent) if Path(path).is_relative_to(self._root) else []

    def _open(self, fd, path, flags, *rest) -> None:
        self.flags[fd] = flags

    def _close(self, _, fd) -> None:
        self.flags.pop(fd, None)

    def _mkdir(self, *arguments) -> None:
        pass

    def _replace(self, _, source, target) -> None:
        assert os.stat(target).st_ino in self.synced, "a name was given to contents that are not durable"
        self.volatile_names.add(os.stat(Path(target).parent).st_ino)

    def _ftruncate(self, _, fd, size) -> None:
        self.volatile_bytes.add(os.fstat(fd).st_ino)

    def _posix_fallocate(self, _, fd, offset, length) -> None:
        self.volatile_bytes.add(os.fstat(fd).st_ino)

    def _pwritev(self, _, fd, parts, position) -> None:
        self.writes.append((self.flags[fd], position))
        if not self.flags[fd] & os.O_DSYNC:
            self.volatile_bytes.add(os.fstat(fd).st_ino)

    def _fcntl(self, answer, fd, command, *rest) -> None:
        if command == getattr(fcntl, "F_FULLFSYNC", None):
            self._fsync(answer, fd)

    def _fsync(self, _, fd) -> None:
        found = os.fstat(fd)
        self.synced.add(found.st_ino)
        (self.volatile_names if stat.S_ISDIR(found.st_mode) else self.volatile_bytes).discard(found.st_ino)

    @property
    def lost(self) -> bool:
        """Whether a power cut now would lose anything."""
        return bool(self.volatile_bytes or self.volatile_names)


@pytest.fixture
def disk(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Disk:
    return Disk(monkeypatch, tmp_path)


@pytest.fixture
def path(tmp_path: Path) -> str:
    return str(tmp_path / "new" / "deep" / "wal.bin")


def written(device: FileWal, position: int) -> None:
    device._io.write(position, [memoryview(mmap.mmap(-1, 4096))])


@pytest.mark.parametrize("is_measured", [False, True])
def test_a_new_log_its_identity_and_their_directories_are_durable_before_it_is_used(path, disk, is_measured):
    if is_measured:
        assert grown_capacity(path) > MIB
    device = open_file_wal(path, capacity_bytes=2 * MIB)
    assert not disk.lost
    assert [position for _, position in disk.writes] == [0], "it is zero-filled"
    device.release()


def test_every_write_goes_past_the_page_cache_and_is_durable_when_it_returns(path, disk):
    device = open_file_wal(path, capacity_bytes=2 * MIB)
    if device.warning is not None:
        pytest.skip("no direct I/O here")
    written(device, 4096)
    assert not disk.lost
    for flags, _ in disk.writes:
        assert flags & O_DIRECT
        assert flags & os.O_DSYNC
    device.release()


def test_write_is_durable_on_return_without_direct_io_too(path, disk, monkeypatch):
    noting = os.open

    def refuses(name, flags, *rest, **more):
        if flags & O_DIRECT:
            raise OSError(errno.EINVAL, "Invalid argument")
        return noting(name, flags, *rest, **more)

    monkeypatch.setattr(os, "open", refuses)
    device = open_file_wal(path, capacity_bytes=2 * MIB)
    written(device, 4096)
    assert not disk.lost
    assert all(flags & os.O_DSYNC for flags, _ in disk.writes)
    device.release()


@pytest.mark.parametrize("size", [4 * MIB, MIB + MIB // 2], ids=["larger", "smaller"])
def test_new_size_is_durable_before_a_superblock_records_it(path, disk, size):
    device = open_file_wal(path, capacity_bytes=2 * MIB)
    device.resize(size)
    assert not disk.lost
    device.release()


def test_a_sync_makes_durable_what_an_earlier_process_left_in_memory(path, disk):
    device = open_file_wal(path, capacity_bytes=2 * MIB)
    disk.volatile_bytes.add(os.stat(path).st_ino)
    device._io.sync()
    assert not disk.lost
    device.release()


@pytest.mark.parametrize("left", ["the file", "the identity"])
def test_names_that_a_killed_start_left_in_memory_are_durable_after_the_next_one(path, disk, left):
    device = open_file_wal(path, capacity_bytes=2 * MIB)
    device.release()
    if left == "the file":
        os.unlink(path + ".id")
    disk.volatile_names.add(os.stat(os.path.dirname(path)).st_ino)
    open_file_wal(path).release()
    assert not disk.lost


def test_the_identity_that_a_copy_was_given_is_durable(path, disk):
    device = open_file_wal(path, capacity_bytes=2 * MIB)
    device.stand_for("another")
    assert not disk.lost
    device.release()
    assert open_file_wal(path).handle == "another"
