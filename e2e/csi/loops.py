"""Loop devices, which show who has a volume open, whichever node opened it.

A loop device belongs to the kernel and not to a namespace, so no node can hide one.
"""

import errno
import fcntl
import os
import struct
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

# Source: linux/loop.h
_SET_STATUS: Final = struct.Struct("=QQQQQIIII64s64s32s2Q")  # struct loop_info64
_CONFIG: Final = struct.Struct("=II")  # struct loop_config: fd, block size; loop_info64 and 64 reserved bytes follow
_LOOP_CLR_FD: Final = 0x4C01
_LOOP_SET_STATUS64: Final = 0x4C04
_LOOP_GET_STATUS64: Final = 0x4C05
_LOOP_CONFIGURE: Final = 0x4C0A
_LOOP_CTL_GET_FREE: Final = 0x4C82
_LO_FLAGS_AUTOCLEAR: Final = 4
BLOCK_SIZE: Final = 4096
_SIZE_LIMIT: Final = 4  # the index of lo_sizelimit in loop_info64
_REVOKED_BYTES: Final = 512
"""The size of a revoked device. It is less than a block, so every request lies beyond its end. Zero means no limit."""
_QUIET_SECONDS: Final = 0.3
_LABEL: Final = "automq-e2e"


@dataclass(frozen=True, slots=True, kw_only=True)
class Loop:
    """A loop device in use: its path, and its backing file (device and inode, or device number).

    `label` is the name that its creator gave it.
    """

    path: str
    label: str
    file: tuple[int, int]
    device: int
    is_revoked: bool

    @property
    def is_ours(self) -> bool:
        """Whether this module created the device."""
        return self.label.startswith(_LABEL)

    def lies_on(self, path: str | Path) -> bool:
        """Whether that file or block device backs this loop device."""
        stat = os.stat(path)
        return self.file == (stat.st_dev, stat.st_ino) or (stat.st_rdev != 0 and self.device == stat.st_rdev)


def label_of(node: str) -> str:
    """Return the label of the devices that this node creates."""
    return f"{_LABEL}:{node}"


def loops_on(path: str | Path) -> list[Loop]:
    """The loop devices that have this file or device open right now; none when the file does not exist."""
    try:
        return [loop for loop in all_loops() if loop.lies_on(path)]
    except FileNotFoundError:
        return []


def all_loops() -> Iterator[Loop]:
    """Yield every loop device of the host that is in use."""
    for used in Path("/sys/block").glob("loop*/loop"):
        path = f"/dev/{used.parent.name}"
        with suppress(OSError):  # freed meanwhile
            descriptor = os.open(path, os.O_RDONLY)
            try:
                status = fcntl.ioctl(descriptor, _LOOP_GET_STATUS64, bytes(_SET_STATUS.size))
            finally:
                os.close(descriptor)
            device, inode, block_device, _, limit, *_, name, _, _, _, _ = _SET_STATUS.unpack(status)
            label = name.rstrip(b"\0").decode(errors="replace")
            is_revoked = limit == _REVOKED_BYTES
            yield Loop(path=path, label=label, file=(device, inode), device=block_device, is_revoked=is_revoked)


@contextmanager
def attached(image: Path, node: str) -> Iterator[tuple[int, str]]:
    """Create a loop device on the image. Yield an open descriptor, closed at the end of the block, and the device's path.

    The kernel frees the device when its last user is gone, whether by unmount, close or the node's death.
    """
    file = os.open(image, os.O_RDWR)
    try:
        descriptor, path = _configure(file, label_of(node))
    finally:
        os.close(file)
    try:
        yield descriptor, path
    finally:
        os.close(descriptor)


def revoke(loop: Loop) -> None:
    """Make every further read and write of the device fail with EIO, also through open descriptors and mounts.

    The device shrinks to less than one block. It needs nothing from its users, who may be frozen, and they can still
    close and unmount it. When this returns, no more writes reach the backing file.
    """
    descriptor = os.open(loop.path, os.O_RDONLY)
    try:
        if loop not in all_loops():  # freed before it was opened here, and perhaps reused
            return
        status = list(_SET_STATUS.unpack(fcntl.ioctl(descriptor, _LOOP_GET_STATUS64, bytes(_SET_STATUS.size))))
        status[_SIZE_LIMIT] = _REVOKED_BYTES
        fcntl.ioctl(descriptor, _LOOP_SET_STATUS64, _SET_STATUS.pack(*status))
        _wait_quiet(loop)
    finally:
        os.close(descriptor)


def _wait_quiet(loop: Loop) -> None:
    """Wait for the requests that passed the kernel's size check earlier, such as those that a throttle holds back."""
    counters, before = Path("/sys/block", Path(loop.path).name, "stat"), ""
    while (now := counters.read_text()) != before:
        before = now
        time.sleep(_QUIET_SECONDS)


def detach(path: str) -> None:
    """Free a device that does not free itself. Do nothing if it is already free."""
    descriptor = os.open(path, os.O_RDWR)
    try:
        fcntl.ioctl(descriptor, _LOOP_CLR_FD)
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise
    finally:
        os.close(descriptor)


def _configure(file: int, label: str) -> tuple[int, str]:
    info = _SET_STATUS.pack(0, 0, 0, 0, 0, 0, 0, 0, _LO_FLAGS_AUTOCLEAR, label.encode(), b"", b"", 0, 0)
    while True:
        control = os.open("/dev/loop-control", os.O_RDWR)
        try:
            path = f"/dev/loop{fcntl.ioctl(control, _LOOP_CTL_GET_FREE)}"
        finally:
            os.close(control)
        descriptor = os.open(path, os.O_RDWR)
        try:
            fcntl.ioctl(descriptor, _LOOP_CONFIGURE, _CONFIG.pack(file, BLOCK_SIZE) + info + bytes(64))
        except OSError as error:
            os.close(descriptor)
            if error.errno != errno.EBUSY:  # another process took the device meanwhile
                raise
        else:
            return descriptor, path
