"""The modes of new directories and files that hold records, SCRAM keys or secret settings.

They are private to their user, whatever the umask allows. The exception is a directory with the set-group-ID bit, by which
an administrator or a pod's fsGroup shares it with a group: there, the group keeps what the umask allows. The mode of
an existing directory is never changed.
"""

import os
import stat
from pathlib import Path


def make_private_directory(path: Path) -> None:
    """Create a directory and its missing parents. Raises OSError."""
    if not path.is_dir():
        if not path.parent.exists():
            make_private_directory(path.parent)
        path.mkdir(private_directory_mode(path.parent), exist_ok=True)


def private_directory_mode(parent: Path) -> int:
    """Return the mode with which to create a directory in `parent`. Raises OSError."""
    return 0o770 if parent.stat().st_mode & stat.S_ISGID else 0o700


def private_file_mode(directory: Path) -> int:
    """Return the mode with which to create a file in this directory. Raises OSError.

    Root leaves a file in another user's directory to the umask. Otherwise a command run with sudo would replace the
    metadata with a file that the broker cannot read.
    """
    is_for_other_user = os.geteuid() == 0 and directory.stat().st_uid != 0
    return 0o666 if is_for_other_user else 0o666 & private_directory_mode(directory)
