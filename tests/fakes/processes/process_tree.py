"""Finds the descendants of a process in /proc."""

import contextlib
from collections import defaultdict
from pathlib import Path


def descendants(pid: int) -> list[int]:
    """Return the children of a process, their children and so on. Zombies are left out."""
    children = defaultdict(list)
    for path in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            state, parent, *_ = (path / "stat").read_text().rpartition(")")[2].split()
            if state != "Z":
                children[int(parent)].append(int(path.name))
    found = children[pid]
    for each in found:
        found.extend(children[each])
    return found
