"""File locks that serialise changes across threads and processes to a local directory that replaces an S3 bucket.

The locks are flocks on files in the bucket's root, so the kernel releases a lock when its holder exits. The existence
of a lock file means nothing. If a lock file was deleted, the lock is taken again on the new file.

A frozen process keeps its locks. To limit the effect, keys are divided into areas with one lock each, and each broker's
own keys are a separate area. Creating a key is an atomic link and needs no area lock. If a controller freezes while it
replaces or deletes metadata, no other broker can succeed it until it resumes or exits.
"""

import fcntl
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from automq_broker.objects.keys import PRODUCERS_PREFIX, WAL_PREFIX
from automq_broker.ports import BucketUnavailable

_LOCK_FILE = ".lock"
_LOCK_WAIT_S = 5.0
"""Seconds to wait for a lock before the call fails.

Callers repeat slow calls, so without a limit a frozen lock holder would use up the threads that reads need.
"""
_LOCK_POLL_S = 0.001
_PER_NODE_PREFIXES = (WAL_PREFIX, PRODUCERS_PREFIX)


@contextmanager
def area_lock(root: Path, path: Path) -> Iterator[None]:
    """Lock out all threads and processes that replace or delete a file in the area of `path`."""
    area = _area(path.relative_to(root))
    with _flocked(root / f"{_LOCK_FILE}-{area}", fcntl.LOCK_EX):
        yield


def _area(key: Path) -> str:
    """Return the lock area of a key: its top directory, or the node's directory within that."""
    depth = 2 if key.as_posix().startswith(_PER_NODE_PREFIXES) else 1
    return "-".join(key.parent.parts[:depth])


@contextmanager
def _flocked(path: Path, how: int) -> Iterator[None]:
    while True:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
        try:
            _take(descriptor, path, how)
            if not _is_same_file(descriptor, path):
                continue  # the lock file was deleted: the next writer would lock another inode
            yield
            return
        finally:
            os.close(descriptor)


def _take(descriptor: int, path: Path, how: int) -> None:
    ends_at = time.monotonic() + _LOCK_WAIT_S
    while True:
        with suppress(BlockingIOError):
            fcntl.flock(descriptor, how | fcntl.LOCK_NB)
            return
        if time.monotonic() >= ends_at:
            raise BucketUnavailable(f"{path} stays locked: is a process that uses this directory frozen?")
        time.sleep(_LOCK_POLL_S)


def _is_same_file(descriptor: int, path: Path) -> bool:
    try:
        return os.path.samestat(os.fstat(descriptor), os.stat(path))
    except FileNotFoundError:
        return False
