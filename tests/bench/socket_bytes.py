"""Reads the kernel's byte counters of all established TCP sockets, with `ss`."""

import re
import subprocess
from typing import NamedTuple

from bench.outcome import NotMeasured


class Socket(NamedTuple):
    """One end of a connection on this machine."""

    pid: int
    port: int
    peer_port: int


_ADDRESSES = re.compile(r"\S+:(\d+)\s+\S+:(\d+)\s+users:.*?pid=(\d+)")
_SENT = re.compile(r"\bbytes_acked:(\d+)")
_SENT_AND_RECEIVED = re.compile(r"\bbytes_(?:acked|received):(\d+)")
_PACKETS = re.compile(r"\bsegs_(?:out|in):(\d+)")


def socket_bytes() -> dict[Socket, int]:
    """Return the bytes that each socket has sent and received so far."""
    return _summed(_SENT_AND_RECEIVED)


def sent_bytes() -> dict[Socket, int]:
    """Return the bytes that each socket has sent so far."""
    return _summed(_SENT)


def socket_packets() -> dict[Socket, int]:
    """Return the packets that each socket has sent and received so far, including those with only an ACK."""
    return _summed(_PACKETS)


def _summed(counters: re.Pattern[str]) -> dict[Socket, int]:
    try:
        listed = subprocess.run(["ss", "-HOtnip", "state", "established"], capture_output=True, text=True, check=True)
    except FileNotFoundError:
        raise NotMeasured("bytes are counted with ss; install iproute2") from None
    return {
        Socket(int(found[3]), int(found[1]), int(found[2])): sum(map(int, counters.findall(line)))
        for line in listed.stdout.splitlines()
        if (found := _ADDRESSES.search(line))
    }
