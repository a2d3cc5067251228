"""Creates listening sockets, and sets the options of accepted sockets."""

import contextlib
import errno
import socket
import sys
from dataclasses import replace

from automq_broker.kernel.errors import Refused
from automq_broker.network.config import Limits, Listener


def listen(listener: Listener, backlog: int) -> socket.socket:
    """Return a non-blocking listening socket. Raises Refused if the address is in use or not permitted."""
    where = f"listener {listener.name}: cannot listen on {listener.host or '*'}:{listener.port}"
    try:
        return _first_address(listener, backlog)
    except socket.gaierror as error:
        raise Refused(f"{where}: {error.strerror}") from error
    except OSError as error:
        hint = "; another process uses the port" if error.errno == errno.EADDRINUSE else ""
        raise Refused(f"{where}: {error.strerror}{hint}") from error


def listen_on_all(listener: Listener, backlog: int) -> list[socket.socket]:
    """Return a non-blocking listening socket for each address of a name such as localhost. Raises OSError."""
    with contextlib.ExitStack() as opened:
        sockets = [opened.enter_context(_first_address(listener, backlog))]
        bound, port = sockets[0].getsockname()[:2]
        found = socket.getaddrinfo(listener.host, port, type=socket.SOCK_STREAM) if listener.host else []
        for host in {str(address[0]) for *_, address in found} - {bound}:
            try:
                sockets.append(opened.enter_context(_first_address(replace(listener, host=host, port=port), backlog)))
            except OSError as error:  # /etc/hosts may name ::1 on a system without IPv6
                if error.errno not in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT):
                    raise
        opened.pop_all()
    return sockets


def _first_address(listener: Listener, backlog: int) -> socket.socket:
    """Return a listening socket. An empty host means all interfaces, IPv4 and IPv6 if the system has both."""
    if not listener.host and socket.has_dualstack_ipv6():
        sock = socket.create_server(("", listener.port), family=socket.AF_INET6, backlog=backlog, dualstack_ipv6=True)
    else:
        found = socket.getaddrinfo(
            listener.host or "0.0.0.0", listener.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )
        family, _, _, _, address = found[0]
        if address[0] == "127.0.0.1" and listener.port and sys.platform != "linux":
            _refuse_wildcard_listener(listener.port)
        sock = socket.create_server(address[:2], family=family, backlog=backlog)
    sock.setblocking(False)
    return sock


def _refuse_wildcard_listener(port: int) -> None:
    """Raise OSError if a process listens on this port of all addresses.

    Linux then refuses to bind 127.0.0.1. macOS allows it, and this broker would get some of that process's clients.
    """
    for family in (socket.AF_INET, socket.AF_INET6):
        try:
            with socket.socket(family) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind(("", port))
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                raise


def set_options(peer: socket.socket, limits: Limits) -> None:
    """Set the options of an accepted socket. Raises OSError if the client has disconnected."""
    peer.setblocking(False)
    peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    peer.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    # -1 leaves the size to the kernel, which may grow it for a distant client.
    if limits.send_buffer > 0:
        peer.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, limits.send_buffer)
    if limits.receive_buffer > 0:
        peer.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, limits.receive_buffer)
