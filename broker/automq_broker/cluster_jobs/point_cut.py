"""Brings the bucket into a consistent state for a moment, so that a metadata snapshot of it is a restore point.

Brokers upload at different times. An ordinary snapshot can therefore have part of a transaction, or an offset commit
without the output that preceded it. The cut runs each `engine.point_hold.CutStep` on all brokers before it starts the next:

1. Brokers hold new transaction commits, and complete the earlier ones. A transaction is then either committed in all its
   partitions or in none. Aborts continue, because a restore aborts every open transaction anyway.
2. Brokers stop uploading group and share offsets at their present ends. The cleaner and trimming see only uploaded
   records, so they cannot replace a value before the cut with a later one. DeleteRecords waits since step 1, because
   Kafka Streams deletes the records below offsets that it has just committed.
3. Brokers upload all other records. These include everything that was read or written before those offsets.
4. The caller commits the snapshot.
5. Brokers release their holds, and confirm that these were never interrupted. Epochs in the metadata then show whether
   the brokers that confirmed were the real leaders.

`tests/model/test_cut.py` checks the protocol, and shows what breaks without each rule.
"""

import asyncio
import contextlib
import random
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Final, TypeVar

from automq_broker.cluster_jobs.broadcast import Send
from automq_broker.concurrency.gather import gather_or_cancel
from automq_broker.engine.point_hold import FLUSH_S, HOLD_S_MAX, CutStep
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.ids import BrokerEpoch, NodeId
from automq_broker.metadata.commands import CATCH_UP
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS
from automq_broker.metadata.rows import UNPLACED, NodeStatus
from automq_broker.metadata.state import State
from automq_broker.ports import Clock, Metadata, PeerDenied, PeerUnavailable
from automq_broker.wire.apis.k20014_cut_step import CutStepRequest, CutStepResponse

T = TypeVar("T")

_FLUSHES_MAX: Final = 3
_QUICK_FLUSH_S: Final = 1.0
"""After a slower upload, the new backlog is uploaded too before the hold begins."""

_CALL_MARGIN_S: Final = 1.0


class CutFailed(Refused):
    """Raised when a restore point cannot be taken now. The message gives the reason, and a later attempt may succeed."""


class ClusterCut:
    """Takes consistent cuts across all brokers, one at a time. `send` can reach any broker, including this one."""

    def __init__(
        self, *, metadata: Metadata, send: Send[CutStepRequest, CutStepResponse], clock: Clock, rng: random.Random
    ) -> None:
        self._metadata = metadata
        self._send = send
        self._clock = clock
        self._rng = rng
        self._one_at_a_time = asyncio.Lock()

    async def take(self, pin: Callable[[], Awaitable[T]]) -> T:
        """Call `pin` while the metadata is consistent, and return its result.

        `pin` must make a metadata commit, and should do nothing else, because transaction commits wait for it. If this
        method returns, the state at that commit is consistent, and has all that was acknowledged before this method
        was called. Raises CutFailed, also after `pin`, and the errors of `submit`.
        """
        async with self._one_at_a_time:
            await self._metadata.submit(CATCH_UP)
            epochs = _broker_epochs(self._metadata.state)
            brokers = {node_id: epochs[node_id] for node_id in _participants(self._metadata.state)}
            cut_id = self._rng.getrandbits(63)
            await self._flush(brokers, cut_id)
            try:
                for step in (CutStep.HOLD, CutStep.CUT_OFFSETS, CutStep.CUT_SHARES, CutStep.UPLOAD):
                    await self._on_all(brokers, cut_id, step)
                result = await pin()
            except BaseException as error:
                if not isinstance(error, asyncio.CancelledError | GeneratorExit):  # then the holds end by themselves
                    with contextlib.suppress(CutFailed):
                        await self._release(brokers, cut_id)
                raise
            held = await self._release(brokers, cut_id)
            _check_leaders(self._metadata.state, epochs, held)
            return result

    async def _flush(self, brokers: Mapping[NodeId, BrokerEpoch], cut_id: int) -> None:
        for _ in range(_FLUSHES_MAX):
            began = self._clock.monotonic()
            await self._on_all(brokers, cut_id, CutStep.FLUSH)
            if self._clock.monotonic() - began < _QUICK_FLUSH_S:
                return

    async def _on_all(self, brokers: Mapping[NodeId, BrokerEpoch], cut_id: int, step: CutStep) -> None:
        """Run a step on all brokers, and raise the first failure at once."""

        async def on_one(node_id: NodeId) -> None:
            await self._call(node_id, CutStepRequest(cut_id=cut_id, broker_epoch=brokers[node_id], step=step))

        await gather_or_cancel([asyncio.ensure_future(on_one(each)) for each in brokers])

    async def _release(self, brokers: Mapping[NodeId, BrokerEpoch], cut_id: int) -> dict[int, int]:
        """Release every broker, also if one fails. Return the leader epochs of the internal streams that were held."""
        calls = (
            self._call(node_id, CutStepRequest(cut_id=cut_id, broker_epoch=epoch, step=CutStep.RELEASE))
            for node_id, epoch in brokers.items()
        )
        held: dict[int, int] = {}
        for outcome in await asyncio.gather(*calls, return_exceptions=True):
            if isinstance(outcome, BaseException):
                raise outcome
            held |= {each.stream_id: each.stream_epoch for each in outcome.streams}
        return held

    async def _call(self, node_id: NodeId, request: CutStepRequest) -> CutStepResponse:
        limit_s = (FLUSH_S if request.step == CutStep.FLUSH else HOLD_S_MAX) + _CALL_MARGIN_S
        try:
            async with asyncio.timeout(limit_s):
                response = await self._send(node_id, request)
        except TimeoutError:
            step = CutStep(request.step).name
            raise CutFailed(f"broker {node_id} did not finish step {step} within {limit_s:g} s") from None
        except (PeerUnavailable, PeerDenied) as error:
            raise CutFailed(f"broker {node_id} did not answer: {error}") from error
        if response.problem:
            raise CutFailed(f"broker {node_id}: {response.problem}")
        return response


def _broker_epochs(state: State) -> dict[NodeId, BrokerEpoch]:
    return {node.node_id: node.broker_epoch for nodes in (state.forgotten, state.nodes) for node in nodes.values()}


def _participants(state: State) -> list[NodeId]:
    """Return the running brokers. Raises CutFailed if any other may have acknowledged records that are not uploaded."""
    owners = {owner for (_, owner), count in state.placement_counts.items() if count}
    for node in state.nodes.values():
        if node.status is NodeStatus.STOPPED and node.node_id in owners:
            raise CutFailed(f"broker {node.node_id} is stopped, and its WAL is not uploaded")
        if node.status not in (NodeStatus.ACTIVE, NodeStatus.STOPPED):
            raise CutFailed(f"broker {node.node_id} is {node.status.name}")
    if absent := {assigned for assigned, _ in state.placement_counts} - {*state.nodes, UNPLACED}:
        raise CutFailed(f"broker {min(absent)} has not started since the rescue, and its WAL is not uploaded")
    for name, _, epoch in _internal_streams(state):
        if epoch is None:
            raise CutFailed(f"{name} has no coordinator")
    return [node.node_id for node in state.nodes.values() if node.status is NodeStatus.ACTIVE]


def _check_leaders(state: State, epochs: Mapping[NodeId, BrokerEpoch], held: Mapping[int, int]) -> None:
    """Raise CutFailed if a process that did not take part may have acknowledged or committed anything.

    SAFETY: `state` is not older than the snapshot, and epochs only grow.
    """
    for node_id, epoch in _broker_epochs(state).items():
        if epochs.get(node_id) != epoch:
            raise CutFailed(f"broker {node_id} started or was replaced meanwhile")
    for name, stream_id, leader_epoch in _internal_streams(state):
        if leader_epoch is None or held.get(stream_id) != leader_epoch:
            raise CutFailed(f"the coordinator of {name} moved or started meanwhile")


def _internal_streams(state: State) -> Iterator[tuple[str, int, int | None]]:
    """Yield the name, stream id and leader epoch of each coordinator's partition. The epoch is None if it is closed."""
    for topic in filter(None, map(state.topic, INTERNAL_TOPICS)):
        for index, row in enumerate(topic.partitions):
            head = state.stream_head(row.stream_id)
            yield f"{topic.name}-{index}", row.stream_id, head.epoch if head is not None and head.is_open else None
