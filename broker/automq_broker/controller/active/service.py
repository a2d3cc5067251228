"""Serves the requests that other brokers send to the active controller: metadata changes, heartbeats and fetches.

Requests are served only while this process is the active controller. A caller that knows a higher controller epoch,
broker epoch or commit proves that leadership is lost. It gets NOT_CONTROLLER, and the next commit confirms the loss.
"""

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Protocol
from uuid import UUID

from automq_broker.cluster.rates import Rates
from automq_broker.cluster.sessions import Load, Sessions, TakeoverProgress
from automq_broker.cluster.wal_health import WalHealth
from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.contract import release
from automq_broker.controller.active.bucket_loss import Heartbeat, ReturnDelays
from automq_broker.controller.active.term import CommandOutcome, Term
from automq_broker.controller.config import (
    NOT_LOADED,
    ClusterConfig,
    FollowerProgress,
    Identity,
    KnownController,
    Quorum,
)
from automq_broker.controller.log.image import MetadataImage
from automq_broker.kernel.errors import AutomqError, Corrupt, Refused, Retry
from automq_broker.kernel.ids import BrokerEpoch, NodeId
from automq_broker.kernel.steps import mapped
from automq_broker.metadata import copies
from automq_broker.metadata.commands import (
    AdvanceStart,
    AllocateObjectIds,
    Command,
    DeleteTopic,
    RegisterNode,
    ReplaceObjects,
    UnfenceNode,
)
from automq_broker.metadata.features import Range, known
from automq_broker.metadata.rows import NodeStatus
from automq_broker.metadata.serde.command_codec import decode_command, encode_answer
from automq_broker.metadata.trash import PurgeTopic, RestoreTopic
from automq_broker.ports import Clock, NotController, OutcomeUnknown
from automq_broker.wire.apis.k20002_submit_commands import (
    CommandAnswer,
    SubmitCommandsRequest,
    SubmitCommandsResponse,
    SubmittedCommand,
)
from automq_broker.wire.apis.k20003_node_heartbeat import NodeHeartbeatRequest, NodeHeartbeatResponse
from automq_broker.wire.apis.k20004_tail_metadata import TailMetadataRequest, TailMetadataResponse
from automq_broker.wire.apis.k20005_describe_nodes import (
    DescribeNodesRequest,
    DescribeNodesResponse,
    NodeFeature,
    NodeProgress,
)
from automq_broker.wire.codes import ErrorCode


class ControllerProcess(Protocol):
    """The interface through which the controller's request handlers read this broker's controller role and epoch.

    `MetadataService` uses it.
    """

    identity: Identity

    @property
    def epoch(self) -> int:
        """The highest known controller epoch; the process's own epoch while it is the active controller."""

    @property
    def controller(self) -> KnownController | None:
        """The newest known controller."""

    @property
    def term(self) -> Term | None:
        """The present term; None while another process is the active controller."""


class MetadataService:
    """Serves other brokers' requests to the active controller: metadata changes, heartbeats and metadata fetches.

    These are private APIs. All methods may be called at any time on the event loop.
    """

    def __init__(self, process: ControllerProcess, image: MetadataImage, clock: Clock, config: ClusterConfig) -> None:
        self._process = process
        self._image = image
        self._clock = clock
        self._config = config
        self._received: dict[UUID, dict[int, asyncio.Future[CommandOutcome]]] = {}
        self.sessions = Sessions(config.session_s)
        self.last_heartbeats: dict[NodeId, Heartbeat] = {}
        self.last_tails: dict[int, float] = {}
        """When each broker last fetched the metadata. One that is starting sends no heartbeats yet."""
        self.return_delays = ReturnDelays()
        self.rates = Rates()

    def begin_term(self) -> None:
        """Reset sessions and load rates, because this process has just become the active controller."""
        self._received = {}
        self.sessions = Sessions(self._config.session_s)
        self.last_heartbeats = {}
        self.recoveries = Sessions(self._config.recovery_s)
        self.returns = Sessions(self._config.return_s)
        self.last_arrival = (0, 0.0)
        """The number of active brokers of a restored cluster, and when it last changed or was acted on."""
        self.rates = Rates()

    async def submit_commands(self, request: SubmitCommandsRequest) -> SubmitCommandsResponse:
        """Respond when all commands of the request are decided. A command that was received before is not run again."""
        term = self._term_for(request.controller_epoch)
        if term is None:
            return SubmitCommandsResponse(
                error_code=ErrorCode.NOT_CONTROLLER, error_message=_NOT_HERE, controller_epoch=self._process.epoch
            )
        self._heard_others()
        received = self._received_from(request.sender)
        waits = [self._enqueue(term, received, each) for each in request.commands]
        if waits:
            await asyncio.wait(waits)
        answers = await run_sliced(mapped(_answer, waits, _ANSWER_COST), Priority.URGENT)
        return SubmitCommandsResponse(controller_epoch=self._process.epoch, answers=answers)

    async def heartbeat(self, request: NodeHeartbeatRequest, *, is_own: bool = False) -> NodeHeartbeatResponse:
        """Renew a broker's session, and unfence it before returning. An older epoch gets STALE_BROKER_EPOCH."""
        term = self._term_for(request.controller_epoch)
        if not is_own:
            self._heard_others()
        node_id = NodeId(request.node_id)
        node = self._image.state.nodes.get(node_id) or self._image.state.forgotten.get(node_id)
        known_epoch = node.broker_epoch if node is not None else 0
        if term is not None and known_epoch < request.broker_epoch:
            term.doubt()
            term = None
        if term is None or node is None:
            return self._heartbeat_answer(ErrorCode.NOT_CONTROLLER, _NOT_HERE)
        is_replaced = copies.is_replaced(self._image.state, node_id, request.broker_epoch)
        if known_epoch > request.broker_epoch or node_id in self._image.state.forgotten or is_replaced:
            message = (
                f"EPOCH_GONE: the follower of node {node_id} has taken over its copied partitions"
                if is_replaced
                else f"EPOCH_GONE: node {node_id} is at broker epoch {known_epoch} or forgotten, not {request.broker_epoch}"
            )
            return self._heartbeat_answer(ErrorCode.STALE_BROKER_EPOCH, message)
        load, now = load_of(request), self._clock.monotonic()
        self.sessions.heard(request.node_id, request.broker_epoch, load, now)
        self.last_heartbeats[node_id] = Heartbeat(request.broker_epoch, now, load)
        self.rates.heard(request.node_id, request.broker_epoch, load, now)
        if node.status is NodeStatus.FENCED:
            lift = UnfenceNode(node_id=NodeId(request.node_id), broker_epoch=BrokerEpoch(request.broker_epoch))
            try:
                await asyncio.wait([term.enqueue(lift)])
            except (NotController, Retry) as busy:  # the next heartbeat tries again
                return self._heartbeat_answer(ErrorCode.NOT_CONTROLLER, str(busy))
        return self._heartbeat_answer(ErrorCode.NONE, None)

    async def tail(self, request: TailMetadataRequest) -> TailMetadataResponse:
        """Return the batches above `after_seq`, waiting up to `max_wait_ms` for a new commit.

        A commit without records is reported too, by its sequence number: a command that was refused or changed nothing
        completes only when its sender's image has reached that commit.
        """
        self._heard_others()
        self.last_tails[request.node_id] = self._clock.monotonic()
        deadline = self._clock.monotonic() + min(request.max_wait_ms / 1000, self._config.tail_wait_s)
        while True:
            term = self._term_for(request.controller_epoch)
            if term is not None and request.after_seq > self._image.seq:
                term.doubt()
                term = None
            if term is None:
                return self._tail_answer(ErrorCode.NOT_CONTROLLER, _NOT_HERE)
            if request.after_seq == NOT_LOADED:
                term.read_back()
            if request.after_seq < self._image.recent.floor_seq:
                return self._tail_answer(ErrorCode.OFFSET_OUT_OF_RANGE, "too far behind: reload the metadata")
            data, last_seq = self._image.recent.after(request.after_seq, request.max_bytes)
            left_s = deadline - self._clock.monotonic()
            if self._image.seq > request.after_seq or left_s <= 0:
                through = self._image.seq if last_seq is None else last_seq
                return TailMetadataResponse(controller_epoch=self._process.epoch, seq=through, batches=data)
            await self._image.wait_news(left_s)

    async def describe_nodes(self, request: DescribeNodesRequest) -> DescribeNodesResponse:
        """Return the progress of each other broker that sent a heartbeat in this term.

        A broker that is not the controller responds with the controller that it knows, and with its own features.
        """
        if self._term_for(request.controller_epoch) is None:
            node_id, endpoint, epoch = self._process.controller or (-1, "", 0)
            return DescribeNodesResponse(
                error_code=ErrorCode.NOT_CONTROLLER,
                error_message=_NOT_HERE,
                controller_epoch=epoch,
                controller_id=node_id,
                controller_endpoint=endpoint,
                controller_features=_ranges(known()),
                release=release.NUMBER,
            )
        own, now = self._process.identity.node_id, self._clock.monotonic()
        response = DescribeNodesResponse(
            controller_epoch=self._process.epoch,
            controller_id=own,
            controller_endpoint=self._process.identity.endpoint,
            seq=self._image.seq,
            controller_features=_ranges(known()),
            release=release.NUMBER,
        )
        for node_id in sorted(self._image.state.nodes):
            load, silent_s = self.sessions.load_of(node_id), self.sessions.silent_s(node_id, now)
            if node_id != own and load is not None and silent_s is not None:
                row = NodeProgress(
                    node_id=node_id,
                    applied_seq=load.applied_seq,
                    silent_ms=round(silent_s * 1000),
                    features=_ranges(load.features),
                )
                response.nodes.append(row)
        return response

    def _heard_others(self) -> None:
        self.sessions.heard_others(self._clock.monotonic())

    def _term_for(self, epoch: int) -> Term | None:
        term = self._process.term
        if term is not None and epoch > self._process.epoch:
            term.doubt()
            return None
        return term

    def _received_from(self, sender: UUID) -> dict[int, asyncio.Future[CommandOutcome]]:
        received = self._received.setdefault(sender, {})
        while len(self._received) > self._config.remembered_senders:
            del self._received[next(iter(self._received))]
        return received

    def _enqueue(
        self, term: Term, received: dict[int, asyncio.Future[CommandOutcome]], sent: SubmittedCommand
    ) -> asyncio.Future[CommandOutcome]:
        known = received.get(sent.number)
        if known is not None:
            return known
        try:
            command = _at(self._clock.now_ms(), decode_command(sent.payload))
            if isinstance(command, RegisterNode):
                state, now = self._image.state, self._clock.monotonic()
                self.return_delays.check_registration(state, command.node_id, self.last_heartbeats, now)
            answered = term.enqueue(command)
        except Retry as later:
            return _settled(CommandOutcome(self._image.seq, later))  # not cached, so that the sender can retry
        except (Corrupt, Refused) as error:
            answered = _settled(CommandOutcome(self._image.seq, Refused(f"the command cannot be read: {error}")))
        except NotController as over:
            return _failed(over)
        received[sent.number] = answered
        while len(received) > self._config.remembered_commands and (oldest := next(iter(received))) != sent.number:
            if not received[oldest].done():
                break
            del received[oldest]
        return answered

    def _heartbeat_answer(self, code: ErrorCode, message: str | None) -> NodeHeartbeatResponse:
        return NodeHeartbeatResponse(
            error_code=code,
            error_message=message,
            controller_epoch=self._process.epoch,
            session_ms=round(self._config.session_s * 1000),
        )

    def _tail_answer(self, code: ErrorCode, message: str) -> TailMetadataResponse:
        return TailMetadataResponse(error_code=code, error_message=message, controller_epoch=self._process.epoch)


_ANSWER_COST = 10
_TIMED = (AdvanceStart, AllocateObjectIds, DeleteTopic, PurgeTopic, ReplaceObjects, RestoreTopic)
_NOT_HERE = "this broker is not the controller"


def load_of(request: NodeHeartbeatRequest) -> Load:
    """Return the load report of a heartbeat."""
    health = WalHealth(request.wal_stalled_ms / 1000, request.wal_healthy_ms / 1000, request.wal_written_ms / 1000)
    takeover = TakeoverProgress(request.takeover_epoch, request.takeover_steps, request.has_takeover_failed)
    return Load(
        interval_ms=request.interval_ms,
        bytes_in=request.bytes_in,
        bytes_out=request.bytes_out,
        streams={each.stream_id: (each.bytes_in, each.bytes_out) for each in request.partitions},
        batches_in=request.batches_in,
        stream_batches={each.stream_id: each.batches_in for each in request.partitions if each.batches_in},
        wal_used_bytes=request.wal_used_bytes,
        wal_capacity_bytes=request.wal_capacity_bytes,
        connections=request.connections,
        is_draining=request.is_draining,
        lacks_bucket=request.lacks_bucket,
        wal_health=health if request.wal_stalled_ms >= 0 else None,
        takeover=takeover if request.takeover_epoch >= 0 else None,
        applied_seq=request.applied_seq,
        features={each.name: (each.lowest, each.highest) for each in request.features},
    )


def quorum_of(reported: DescribeNodesResponse) -> Quorum:
    """Convert a DescribeNodes response to a `Quorum`."""
    known = {each.node_id: each.features for each in reported.nodes} | {
        reported.controller_id: reported.controller_features
    }
    return Quorum(
        leader_id=reported.controller_id,
        epoch=reported.controller_epoch,
        seq=reported.seq,
        followers=tuple(
            FollowerProgress(node_id=each.node_id, seq=each.applied_seq, silent_ms=each.silent_ms)
            for each in reported.nodes
        ),
        features={
            node_id: {each.name: (each.lowest, each.highest) for each in rows} for node_id, rows in known.items()
        },
    )


def _ranges(features: Mapping[str, Range]) -> list[NodeFeature]:
    return [NodeFeature(name=name, lowest=lowest, highest=highest) for name, (lowest, highest) in features.items()]


def _at(now_ms: int, command: Command[Any]) -> Command[Any]:
    """Return the command with the controller's time in it.

    Leases and grace periods must start by the clock of the process that ends them. If a sender's clock is behind, a
    lease would otherwise be expired when it starts.
    """
    return replace(command, now_ms=now_ms) if isinstance(command, _TIMED) else command


def _answer(answered: "asyncio.Future[CommandOutcome]") -> CommandAnswer:
    error = asyncio.CancelledError() if answered.cancelled() else answered.exception()
    if error is None:
        seq, answer = answered.result()
        return CommandAnswer(seq=seq, payload=encode_answer(answer))
    if isinstance(error, NotController | OutcomeUnknown | asyncio.CancelledError):
        return CommandAnswer(error_code=ErrorCode.NOT_CONTROLLER)
    raise error


def _settled(answer: CommandOutcome) -> "asyncio.Future[CommandOutcome]":
    future: asyncio.Future[CommandOutcome] = asyncio.get_running_loop().create_future()
    future.set_result(answer)
    return future


def _failed(error: AutomqError) -> "asyncio.Future[CommandOutcome]":
    future: asyncio.Future[CommandOutcome] = asyncio.get_running_loop().create_future()
    future.set_exception(error)
    return future
