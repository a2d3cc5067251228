"""The CPU limit that control groups (version 1 or 2) set for this process, as for a container with `limits.cpu`."""

from collections.abc import Iterator
from pathlib import Path, PurePosixPath


def cpu_limit(root: Path = Path("/")) -> float | None:
    """Return the lowest limit of the process's cgroup and its ancestors, in cores; None if no limit can be read."""
    quotas = (_quota(folder) for folder in _folders(root))
    return min((each for each in quotas if each is not None), default=None)


def throttled_s(root: Path = Path("/")) -> float:
    """Return how long these limits have kept the cgroup from running, since its creation."""
    total_s = 0.0
    for folder in _folders(root):
        words = _text(folder / "cpu.stat").split()
        counters = dict(zip(words[::2], words[1::2], strict=False))
        total_s += int(counters.get("throttled_usec", 0)) / 1e6 + int(counters.get("throttled_time", 0)) / 1e9
    return total_s


def _folders(root: Path) -> Iterator[Path]:
    """Yield the directories of the cgroup and its ancestors.

    A container without a cgroup namespace sees the host's path, but has its own group at the mount point.
    """
    for line in _text(root / "proc/self/cgroup").splitlines():
        controllers, _, path = line.partition(":")[2].partition(":")
        if controllers and "cpu" not in controllers.split(","):
            continue
        mount = root / "sys/fs/cgroup" / ("cpu" if controllers else "")
        group = PurePosixPath(path.lstrip("/"))
        yield from (mount / each for each in (group, *group.parents))


def _quota(folder: Path) -> float | None:
    words = _text(folder / "cpu.max").split()
    quota, period = words if len(words) == 2 else (_text(folder / f"cpu.cfs_{each}_us") for each in ("quota", "period"))
    is_limited = quota.isdecimal() and period.isdecimal() and int(quota) > 0 and int(period) > 0
    return int(quota) / int(period) if is_limited else None


def _text(path: Path) -> str:
    try:
        return path.read_text(errors="replace").strip()
    except OSError:
        return ""
