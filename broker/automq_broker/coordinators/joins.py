"""Asks the coordinators of other brokers whether partitions take part in transactions, many in one request.

COST: an answer waits for the coordinator's log, a quarter of a second with the WAL in the bucket, and a connection carries
few calls at a time. With a call for each partition, wide or many transactions would outlast their timeouts.
"""

import asyncio
from collections import defaultdict, deque
from dataclasses import dataclass, field
from typing import Final

from automq_broker.coordinators.markers import Ask
from automq_broker.coordinators.runtime import StartTask
from automq_broker.kernel.ids import NodeId
from automq_broker.ports import PeerDenied, PeerUnavailable
from automq_broker.wire.apis.k20007_join_transactions import Join, JoinAnswer, JoinTransactionsRequest
from automq_broker.wire.codes import ErrorCode

_CALLS_MAX: Final = 16
"""To one broker, as many as its connection carries. What comes meanwhile leaves together with the next call."""

_JOINS_MAX: Final = 500
"""In one request: the coordinator decides them in one turn of its loop."""

_ID_CHARACTERS_MAX: Final = 256 * 1024
"""A request with as many takes no more joins: each repeats its transactional id, whose length the client chooses."""

_UNAVAILABLE: Final = JoinAnswer(error_code=ErrorCode.COORDINATOR_NOT_AVAILABLE, coordinator_epoch=-1)


@dataclass(slots=True)
class _Request:
    """Joins that leave together."""

    rows: list[tuple[Join, asyncio.Future[JoinAnswer]]] = field(default_factory=list)
    id_characters: int = 0

    @property
    def is_full(self) -> bool:
        return len(self.rows) >= _JOINS_MAX or self.id_characters >= _ID_CHARACTERS_MAX


@dataclass(slots=True)
class _Line:
    """The joins for one broker that have not left, and the tasks that send them."""

    waiting: deque[_Request] = field(default_factory=deque)
    senders: int = 0


class JoinSender:
    """All joins that the partitions of this broker send to other brokers."""

    def __init__(self, ask: Ask, start_task: StartTask) -> None:
        self._ask = ask
        self._start_task = start_task
        self._lines: dict[NodeId, _Line] = defaultdict(_Line)

    async def join(self, node_id: NodeId, join: Join) -> JoinAnswer:
        """That broker's answer; COORDINATOR_NOT_AVAILABLE if it gives none."""
        line = self._lines[node_id]
        answer: asyncio.Future[JoinAnswer] = asyncio.get_running_loop().create_future()
        begins_request = not line.waiting or line.waiting[-1].is_full
        if begins_request:
            line.waiting.append(_Request())
        line.waiting[-1].rows.append((join, answer))
        line.waiting[-1].id_characters += len(join.transactional_id)
        if begins_request and line.senders < _CALLS_MAX:
            line.senders += 1
            self._start_task(f"joins for broker {node_id}", self._send(node_id, line))
        return await answer

    async def _send(self, node_id: NodeId, line: _Line) -> None:
        while line.waiting:
            rows = line.waiting.popleft().rows
            try:
                answers = (await self._ask(node_id, JoinTransactionsRequest(joins=[join for join, _ in rows]))).answers
            except (PeerUnavailable, PeerDenied):
                # Those behind them too: their coordinator may be elsewhere by now, and timeouts must not add up.
                while line.waiting:
                    rows += line.waiting.popleft().rows
                answers = [_UNAVAILABLE] * len(rows)
            for (_, future), answer in zip(rows, answers, strict=True):
                if not future.done():
                    future.set_result(answer)
        line.senders -= 1


__all__ = ["JoinSender"]
