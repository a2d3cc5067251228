"""Finds the descendants of a process, in /proc or else with `ps`."""

import contextlib
import subprocess
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path


def descendants(pid: int) -> list[int]:
    """Return the children of a process, their children and so on. Zombies are left out."""
    children = defaultdict(list)
    for child, state, parent in _processes():
        if not state.startswith("Z"):
            children[int(parent)].append(int(child))
    found = children[pid]
    for each in found:
        found.extend(children[each])
    return found


def _processes() -> Iterator[list[str]]:
    """Yield the pid, the state and the parent's pid of every process."""
    if not Path("/proc/self").exists():
        listing = subprocess.check_output(["ps", "-A", "-o", "pid=", "-o", "state=", "-o", "ppid="], text=True)
        yield from map(str.split, listing.splitlines())
        return
    for path in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            yield [path.name, *(path / "stat").read_text().rpartition(")")[2].split()[:2]]
