"""Finds the addresses of a local cluster that `automq up` started, from its data directory."""

import fcntl
from pathlib import Path

from automq_broker.contract.local import CLUSTER_FILE, UP_LOCK_FILE, LocalCluster
from automq_broker.kernel.errors import Refused


def local_cluster(data: Path) -> LocalCluster | None:
    """Return the cluster file that `automq up` wrote in `data`, or None if it never ran there. Raises Refused."""
    path = data / CLUSTER_FILE
    try:
        return LocalCluster.from_json(path.read_bytes())
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as error:
        raise Refused(f"{path} is not a valid `automq up` cluster file: {error}") from error


def local_bootstrap(address: str, data: Path) -> str:
    """Return all brokers of the `automq up` running on `data` if `address` is one of them, otherwise only `address`.

    The cluster must be running: after it exits, its ports may belong to another cluster.
    """
    local = running_cluster(data)
    if local is not None and address.replace("localhost:", "127.0.0.1:") in local.bootstrap.split(","):
        return local.bootstrap
    return address


def running_cluster(data: Path) -> LocalCluster | None:
    """Return the cluster file of the `automq up` that runs on `data` now, or None. Raises Refused."""
    return local_cluster(data) if _is_running(data) else None


def _is_running(data: Path) -> bool:
    try:
        with (data / UP_LOCK_FILE).open("rb") as lock:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False
