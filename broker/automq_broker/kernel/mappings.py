"""Tells whether a memory mapping can be overwritten, for the pools that reuse buffers."""

import mmap
import sys
from typing import Final

CAN_REUSE: Final = sys.platform == "linux"
"""Whether `is_unused` works here. macOS cannot resize a mapping, so its pools allocate a new one for each use."""


def is_unused(memory: mmap.mmap) -> bool:
    """Whether no view of the mapping exists, in Python or in an extension module. Requires `CAN_REUSE`.

    SAFETY: the buffer protocol forbids resizing memory that is exported, so an interpreter must know of every view.
    Resizing to the same size changes nothing, and takes one system call.
    """
    try:
        memory.resize(len(memory))
    except BufferError:
        return False
    return True
