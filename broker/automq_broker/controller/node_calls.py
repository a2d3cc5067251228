"""Calls to other brokers by their node id, which last no longer than the metadata say that waiting can help.

A machine that is frozen or has lost its power closes no connection. Its partitions may be served by others long before a
call to it times out, and the markers and share states in that call are needed there.
"""

import asyncio
from typing import Any

from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.rows import NodeRow, NodeStatus
from automq_broker.ports import Metadata, Peers, PeerUnavailable
from automq_broker.wire.schema import Message

_TIMEOUT_S = 30.0
"""For what waits for a log, which may be full for a while."""


class NodeCalls:
    """`listener` is the name of the one on which brokers hear each other."""

    def __init__(self, metadata: Metadata, peers: Peers, listener: str) -> None:
        self._metadata = metadata
        self._peers = peers
        self._listener = listener
        self._under_way: dict[asyncio.Timeout, NodeRow] = {}
        metadata.subscribe(self._give_up_outdated, self._give_up_outdated)

    async def ask(self, node_id: NodeId, request: Message) -> Any:
        """That broker's answer to a private API. Raises PeerDenied, and PeerUnavailable, which leaves the outcome unknown."""
        if (node := self._metadata.state.nodes.get(node_id)) is not None:
            for endpoint in node.endpoints:
                if endpoint.listener == self._listener:
                    return await self._call(node, f"{endpoint.host}:{endpoint.port}", request)
        raise PeerUnavailable(f"broker {node_id} listens nowhere for others")

    async def _call(self, node: NodeRow, endpoint: str, request: Message) -> Any:
        patience = asyncio.timeout(None)
        try:
            async with patience:
                self._under_way[patience] = node
                return await self._peers.call(endpoint, request, _TIMEOUT_S)
        except TimeoutError:
            raise PeerUnavailable(f"broker {node.node_id} went out of service before it answered") from None
        finally:
            self._under_way.pop(patience, None)

    def _give_up_outdated(self, _: object) -> None:
        nodes = self._metadata.state.nodes
        for patience, asked in list(self._under_way.items()):
            if _has_gone(asked, nodes.get(asked.node_id)):
                del self._under_way[patience]  # a timeout that has struck cannot be set again
                patience.reschedule(0)


def _has_gone(asked: NodeRow, now: NodeRow | None) -> bool:
    """Since it was asked. One that was fenced before is waited for: it may be silent to the controller alone."""
    if now is None or now.broker_epoch != asked.broker_epoch:
        return True
    return now.status not in (asked.status, NodeStatus.ACTIVE)


__all__ = ["NodeCalls"]
