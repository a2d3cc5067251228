"""The ports on which a relay accepts clients: one for each relayed listener of each broker in another zone."""

import asyncio
import logging
import socket
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Final

from automq_broker.contract.relay import PORTS_PER_LISTENER
from automq_broker.kernel.errors import Refused

log = logging.getLogger("automq.relay")

Target = tuple[str, int]
"""A listener's name and a broker's node id."""

_IDS_PER_ZONE: Final = 1000
_SLOTS_PER_ZONE: Final = 111
"""The operator numbers each of up to nine zones' brokers from a multiple of 1000. This keeps their slots apart."""

_BACKLOG: Final = 1024


class ClientPorts:
    """Opens and closes the client ports.

    A broker's position in a port range follows from its node id, so a restarted relay has the same ports. `bind` takes a
    listener's name and a port, and raises Refused.
    """

    def __init__(
        self,
        first_ports: Mapping[str, int],
        bind: Callable[[str, int], socket.socket],
        make_protocol: Callable[[Target], asyncio.BaseProtocol],
    ) -> None:
        self._first_ports = first_ports
        self._bind = bind
        self._make_protocol = make_protocol
        self._slots: dict[int, int] = {}
        self._servers: dict[Target, asyncio.Server] = {}
        self._failures: dict[Target, str] = {}
        self.ports: dict[Target, int] = {}
        """The open ports."""

    async def listen_for(self, targets: Collection[Target]) -> None:
        """Open the ports of these targets and close all others. Existing connections stay open."""
        for target in [each for each in self._servers if each not in targets]:
            self._servers.pop(target).close()
            del self.ports[target]
        for target in sorted(each for each in targets if each not in self._servers and each[0] in self._first_ports):
            listener, node_id = target
            first = self._first_ports[listener]
            try:
                sock = self._bind(listener, first and first + self._slot(node_id))
            except Refused as error:
                if self._failures.get(target) != str(error):
                    self._failures[target] = str(error)
                    log.error("a broker is not relayed", extra={"broker": node_id, "reason": str(error)})
                continue
            self._servers[target] = await asyncio.get_running_loop().create_server(
                partial(self._make_protocol, target), sock=sock, backlog=_BACKLOG
            )
            self.ports[target] = sock.getsockname()[1]
            self._failures.pop(target, None)

    def _slot(self, node_id: int) -> int:
        """Return a broker's position in each range. It is never given to another broker, because clients remember it."""
        if node_id not in self._slots:
            taken = set(self._slots.values())
            preferred = node_id + node_id // _IDS_PER_ZONE * _SLOTS_PER_ZONE
            slots = ((preferred + step) % PORTS_PER_LISTENER for step in range(PORTS_PER_LISTENER))
            if (slot := next((each for each in slots if each not in taken), None)) is None:
                raise Refused(f"all {PORTS_PER_LISTENER} ports of the range are assigned")
            self._slots[node_id] = slot
        return self._slots[node_id]
