"""A network namespace for one row, in which packets can be dropped, so that a fault is silent as in a real network.

It has only a loopback device, and ends with its last process. The host's own firewall is never changed.
"""

import ctypes
import os
import shutil
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from bench.outcome import NotMeasured

_CLONE_NEWNET = 0x40000000
_OWN_NAMESPACE = "/proc/thread-self/ns/net"
_FIRST_GROUP = 61_000


class Firewall:
    """The rules of a private network."""

    def __init__(self) -> None:
        self._namespace = os.stat(_OWN_NAMESPACE).st_ino

    def drop(self, ports: Iterable[int], *, of_node: int | None = None, except_ports: Iterable[int] = ()) -> None:
        """Replace all rules: drop the packets from and to `ports`, and all that a broker with its `own_group` sends."""
        assert os.stat(_OWN_NAMESPACE).st_ino == self._namespace, "this thread is not in the private network"
        ends = ("--sport", "--dport")
        rules = [f"-A OUTPUT -p tcp {end} {port} -j ACCEPT" for port in except_ports for end in ends]
        rules += [f"-A INPUT -p tcp {end} {port} -j DROP" for port in ports for end in ends]
        if of_node is not None:
            rules.append(f"-A OUTPUT -m owner --gid-owner {_FIRST_GROUP + of_node} -j DROP")
        text = "\n".join(["*filter", *rules, "COMMIT", ""])
        subprocess.run(["iptables-restore", "--wait"], input=text, text=True, check=True)


@contextmanager
def private_network() -> Iterator[Firewall]:
    """Move this thread, and the threads and processes that it starts meanwhile, into a new network namespace."""
    if not (shutil.which("ip") and shutil.which("iptables-restore")):
        raise NotMeasured("packets are dropped with iptables; install iptables and iproute2")
    libc = ctypes.CDLL(None, use_errno=True)  # os.unshare needs Python 3.12
    with open(_OWN_NAMESPACE, "rb") as host:
        if libc.unshare(_CLONE_NEWNET):
            raise NotMeasured(f"a network namespace needs root: {os.strerror(ctypes.get_errno())}")
        try:
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
            yield Firewall()
        finally:
            if libc.setns(host.fileno(), _CLONE_NEWNET):
                raise OSError(ctypes.get_errno(), "cannot return to the host's network")


@contextmanager
def own_group(node_id: int) -> Iterator[None]:
    """As root, give the processes that start meanwhile a group id by which `Firewall.drop` knows their new connections."""
    before = os.getresgid()
    if os.geteuid() == 0:
        os.setresgid(*[_FIRST_GROUP + node_id] * 3)
    try:
        yield
    finally:
        os.setresgid(*before)
