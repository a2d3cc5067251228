"""Makes directory entries survive a power failure, even after a failed fsync.

SAFETY: after a failed write-back, Linux drops the unwritten data, reports the error once to each open descriptor of the
directory, and lets the next fsync succeed. So the directory is opened before an entry changes, and an entry whose fsync
failed is in doubt until it has been rewritten. A second fsync would prove nothing.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from automq_broker.adapters.filesystem.files import opened_directory, sync_file
from automq_broker.contract.private_files import private_directory_mode


class DurableNames:
    """Makes file and directory names survive a power failure by syncing their parent directories.

    It covers the entries below `root`. `in_doubt` holds the entries whose fsync failed in this process.
    """

    def __init__(self, root: Path) -> None:
        self._root = root
        self._known: set[Path] = set()
        self.in_doubt: set[Path] = set()
        self.landmark: Path | None = None
        """A directory whose absence means that the root is unavailable. It and its parents are never recreated."""

    @contextmanager
    def durable(self, *names: Path) -> Iterator[Callable[[], None]]:
        """Wrap changes to `names`, all in one directory.

        Yields a function to call after the changes to make them durable.
        """
        with opened_directory(names[0].parent) as descriptor:

            def sync() -> None:
                try:
                    sync_file(descriptor)
                except OSError:
                    self.in_doubt.update(names)
                    raise
                self.in_doubt.difference_update(names)

            yield sync

    def make_directory(self, path: Path) -> None:
        """Create `path` and make it durable, once per process. S3 has no directories that a crash could lose.

        An existing directory and its parents are synced too, because the process that created them may have died before
        syncing.
        """
        if path in self._known and path.is_dir():
            return
        ours = [each for each in (path, *path.parents) if each.is_relative_to(self._root)]
        above = [each for each in self._root.parents if not each.is_dir()]
        for directory in reversed([*ours, *above]):
            if directory not in self._known or not directory.is_dir():
                self._make(directory)
                self._known.add(directory)

    def _make(self, directory: Path) -> None:
        if directory.is_dir() and not os.access(directory.parent, os.R_OK):
            return  # a mount point: we created nothing above it, and cannot sync its parent
        if self.landmark is not None and self.landmark.is_relative_to(directory):
            directory.stat()  # raises if the directory is gone
        with self.durable(directory) as sync:
            if directory in self.in_doubt:
                with suppress(OSError):  # a non-empty directory was synced by the process that uses it
                    directory.rmdir()
            directory.mkdir(private_directory_mode(directory.parent), exist_ok=True)
            sync()
