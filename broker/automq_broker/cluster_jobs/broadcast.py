"""Sends a step of a job to any broker, including this one, so that the job treats all brokers alike."""

from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from automq_broker.kernel.ids import NodeId
from automq_broker.ports import PeerUnavailable

Request = TypeVar("Request")
Response = TypeVar("Response")

Send = Callable[[NodeId, Request], Awaitable[Response]]
"""Sends a request to a broker and returns its response. Raises PeerUnavailable and PeerDenied."""


def to_any_broker(
    own_id: NodeId, answer: Callable[[Request], Awaitable[Response]], send_to_peer: Send[Request, Any] | None
) -> Send[Request, Response]:
    """Return a `Send` that calls `answer` for this broker. `send_to_peer` is None for a single broker."""

    async def send(node_id: NodeId, request: Request) -> Response:
        if node_id == own_id:
            return await answer(request)
        if send_to_peer is None:
            raise PeerUnavailable(f"a single broker cannot send a request to broker {node_id}")
        response: Response = await send_to_peer(node_id, request)
        return response

    return send
