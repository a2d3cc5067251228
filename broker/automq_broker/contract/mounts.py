"""Finds the Linux mount that holds a path, and describes the file systems that put a WAL or a local bucket at risk."""

import os
import re
from pathlib import Path
from typing import Final, NamedTuple

MOUNT_TABLE: Final = Path("/proc/self/mountinfo")
_IN_MEMORY: Final = frozenset({"tmpfs", "ramfs", "devtmpfs"})
_CONTAINER_LAYERS: Final = frozenset({"overlay", "fuse.fuse-overlayfs"})
_SHARED_FOLDERS: Final = frozenset({"fuse", "virtiofs", "fakeowner", "9p", "drvfs", "vboxsf", "prl_fs"})
"""FUSE, and the types with which Docker Desktop, WSL2 and virtual machines mount a folder of their host."""
_ESCAPE: Final = re.compile(r"\\([0-7]{3})")


class Mount(NamedTuple):
    """A mounted file system: its type, what was mounted, and which directory of it."""

    kind: str
    source: str
    root: str

    @property
    def is_shared_folder(self) -> bool:
        """Whether a program or a virtual machine's host serves the files."""
        return self.kind.partition(".")[0] in _SHARED_FOLDERS


def mount_of(path: str | Path) -> Mount | None:
    """Return the mount that holds `path`, which need not exist yet. Return None if the system has no mount table."""
    try:
        table = os.fsdecode(MOUNT_TABLE.read_bytes())
    except OSError:
        return None
    real, found, depth = Path(os.path.realpath(path)), None, 0
    for line in filter(None, table.split("\n")):
        before, _, after = line.partition(" - ")
        root, point = before.split(" ")[3:5]
        kind, source = after.split(" ")[:2]
        place = Path(_ESCAPE.sub(lambda digits: chr(int(digits[1], 8)), point))
        if len(place.parts) >= depth and real.is_relative_to(place):  # a later mount at the same place hides the first
            found, depth = Mount(kind, source, root), len(place.parts)
    return found


def storage_warning(what: str, path: str | Path) -> str | None:
    """Return a warning if records at `path` are at risk because of its file system. `what` names the data."""
    mount = mount_of(path)
    if mount is None:
        return None
    if mount.kind in _IN_MEMORY:
        risk = "which is memory: it counts against memory limits, and a reboot loses its records. Use a disk"
    elif mount.kind in _CONTAINER_LAYERS:
        risk = "usually a container's own layer: removing the container deletes its records. Mount a volume"
    elif mount.is_shared_folder:
        risk = (
            "a shared folder or FUSE mount: its file locks may not keep a second process from corrupting it. "
            "Use a named volume or a Linux file system"
        )
    else:
        return None
    return f"{what} {path} is on {mount.kind}, {risk}"
