"""The partition balancer, which runs on the active controller and evens out the brokers' load.

`cluster.balance` computes the moves and `cluster.balancer_schedule` paces them.
This module builds their input from the metadata
and the heartbeats, submits AssignStreams, and logs each decision with its reason. Correctness does not depend on it: a
missed move only leaves the load uneven, and owners carry out its moves like any other.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

from automq_broker.cluster.balance import Goal, Move, Node, Partition, Plan, Refusal, Rules, plan
from automq_broker.cluster.balancer_schedule import BalancerIntervals, BalancerSchedule, MoveCooldown
from automq_broker.cluster.rates import WINDOW_S, NodeRates
from automq_broker.concurrency.time_slicer import TimeSlicer, run_sliced
from automq_broker.controller.balancing.decision_log import DecisionLog
from automq_broker.controller.node import MetadataNode
from automq_broker.kernel.errors import AutomqError, ClientFault, NotMine, Retry
from automq_broker.kernel.ids import NodeId, StreamId
from automq_broker.metadata.commands import AssignStreams
from automq_broker.metadata.control.topics import is_cordoned
from automq_broker.metadata.durability import Policy
from automq_broker.metadata.records import NodeRegistered, Record, StreamsAssigned, of_kind
from automq_broker.metadata.rows import NO_NODE, NodeRow, NodeStatus
from automq_broker.metadata.state import State
from automq_broker.ports import Clock, Workers

_POLL_S: Final = 1.0
"""Seconds between checks whether a balancing round is due."""

_STREAMS_PER_SLICE: Final = 250
_FRESH_S: Final = 0.8 * WINDOW_S
_SLOW_FILL: Final = 0.75
_KIND: Final = "balance"
_VERDICTS: Final = {"met": "is even", "stuck": "stays uneven", "full": "continues with the next batch"}


@dataclass(frozen=True, slots=True, kw_only=True)
class BalancerConfig:
    """The partition balancer's settings: whether it runs, its goals and intervals, and the excluded brokers and topics.

    They are read at every check, because they can change at run time.
    """

    is_enabled: bool
    rules: Rules
    pacing: BalancerIntervals = field(default_factory=BalancerIntervals)
    excluded_nodes: frozenset[str] = frozenset()
    excluded_topics: frozenset[str] = frozenset()
    stale_s: float = 60.0


class NotTheController(NotMine):
    """Raised when a partition balancing request reaches a broker that is not the active controller.

    Only the active controller knows the cluster's load.
    """


class Balancer:
    """Moves partitions between brokers to even out load. Each process has one; only the active controller's acts."""

    def __init__(
        self,
        metadata: MetadataNode,
        decisions: DecisionLog,
        clock: Clock,
        workers: Workers,
        config: Callable[[], BalancerConfig],
    ) -> None:
        self._metadata = metadata
        self._workers = workers
        self._decisions = decisions
        self._clock = clock
        self._config = config
        self._epoch = -1
        self._pace = BalancerSchedule(clock.monotonic())
        self._rest = MoveCooldown()
        self._noted: set[tuple[str, str]] = set()
        self._one_at_a_time = asyncio.Lock()
        self.latest: Plan | None = None
        """The plan of the last round; None before the first round of this term."""
        self.looks_total = 0
        self.moves_total: Counter[Goal] = Counter(dict.fromkeys(Goal, 0))
        metadata.subscribe(self._applied)

    @property
    def is_enabled(self) -> bool:
        """Whether partitions are moved automatically."""
        return self._config().is_enabled

    @property
    def under_way(self) -> int:
        """The number of moves of the last batch that have not finished."""
        return self._pace.under_way

    async def run(self) -> None:
        """Run a balancing round whenever one is due, forever."""
        while True:
            await asyncio.sleep(_POLL_S)
            config = self._config()
            if not self._metadata.is_active_controller:
                self.latest = None
            elif config.is_enabled and self._is_due(config):
                await self._run_round(config)

    async def preview(self) -> Plan:
        """Return the plan that a round would make now, with reasons, and change nothing. Raises NotTheController."""
        self._check_active_controller()
        return await self._make_plan(self._config())

    async def balance(self) -> Plan:
        """Run a round now, even if disabled or not due, and return the moves made. Raises NotTheController."""
        self._check_active_controller()
        return await self._run_round(self._config())

    @property
    def sessions(self) -> int:
        """The number of broker sessions that this process tracks; 0 if it is not the controller."""
        return len(self._metadata.service.sessions) if self._metadata.is_active_controller else 0

    def load_of(self, node_id: NodeId) -> NodeRates | None:
        """Return a broker's recent load; None if this process is not the controller or has no report yet."""
        return self._metadata.service.rates.node(node_id) if self._metadata.is_active_controller else None

    def silent_s(self, rates: NodeRates) -> float:
        """Return the seconds since a broker reported its load."""
        return self._clock.monotonic() - rates.heard_at

    def _applied(self, records: Sequence[Record]) -> None:
        """Record moves on every broker, so that a new controller knows the moves of its predecessor.

        A broker's start ends all cooldowns. After a rolling restart every partition has just moved, so the last broker
        would otherwise get none.
        """
        if of_kind(records, NodeRegistered):
            self._rest = MoveCooldown()
        for record in of_kind(records, StreamsAssigned):
            if record.node_id != NO_NODE:
                self._rest.moved(record.stream_ids, self._clock.monotonic(), self._config().pacing.rest_s)

    def _check_active_controller(self) -> None:
        if not self._metadata.is_active_controller:
            controller = self._metadata.controller
            where = "again after the election" if controller is None else f"broker {controller.node_id}"
            raise NotTheController(f"only the controller knows the load: ask {where}")

    def _is_due(self, config: BalancerConfig) -> bool:
        now = self._clock.monotonic()
        if self._metadata.epoch != self._epoch:
            self._epoch = self._metadata.epoch
            self._pace = BalancerSchedule(now)
            self._noted.clear()
        return self._pace.is_due(config.pacing, now, self._taking_part(config), self._is_settled)

    def _taking_part(self, config: BalancerConfig) -> list[int]:
        return [node.node_id for node in self._nodes(config) if not node.excluded]

    def _is_settled(self, stream_id: int) -> bool:
        head = self._metadata.state.stream_head(StreamId(stream_id))
        return head is None or head.assigned == NO_NODE or (head.is_open and head.owner == head.assigned)

    # --- planning ---

    async def _run_round(self, config: BalancerConfig) -> Plan:
        async with self._one_at_a_time:
            return await self._carry_out(await self._make_plan(config))

    async def _make_plan(self, config: BalancerConfig) -> Plan:
        nodes = self._nodes(config)
        self._metadata.service.rates.forget({node.node_id for node in nodes})
        # COST: a third of a second for 100,000 partitions
        return await self._workers.run(plan, nodes, await self._partitions(config), config.rules)

    def _nodes(self, config: BalancerConfig) -> list[Node]:
        """Return all brokers that have not stopped, each with the reason for its exclusion, if any."""
        rows = self._metadata.state.nodes.values()
        return [self._node(row, config) for row in rows if row.status is not NodeStatus.STOPPED]

    def _node(self, row: NodeRow, config: BalancerConfig) -> Node:
        rates = self._metadata.service.rates.node(row.node_id)
        policy = Policy(self._metadata.state)
        return Node(
            node_id=row.node_id,
            rack=row.rack,
            unnamed_in=rates.unnamed_in if rates else 0.0,
            unnamed_out=rates.unnamed_out if rates else 0.0,
            unnamed_batches=rates.unnamed_batches if rates else 0.0,
            excluded=self._why_excluded(row, config),
            pool=policy.durability_of(row.node_id).value if policy.is_mixed else "",
        )

    def _why_excluded(self, row: NodeRow, config: BalancerConfig) -> str:
        if row.status is not NodeStatus.ACTIVE:
            return f"it is {row.status.name}"
        if str(row.node_id) in config.excluded_nodes:
            return "it is listed in autobalancer.controller.exclude.broker.ids"
        if is_cordoned(self._metadata.state, row.node_id):
            return "it is being drained"
        return _why_unfit(self._metadata.service.rates.node(row.node_id), self._clock.monotonic() - config.stale_s)

    async def _partitions(self, config: BalancerConfig) -> list[Partition]:
        """Return all partitions, yielding to the event loop. A concurrent change only makes the plan slightly stale."""
        rates = await run_sliced(self._metadata.service.rates.streams())
        batches = await run_sliced(self._metadata.service.rates.stream_batches())
        state, now = self._metadata.state, self._clock.monotonic()
        policy = Policy(state)
        found = []
        slicer = TimeSlicer(_STREAMS_PER_SLICE)
        for stream_id in list(state.streams):
            await slicer.spend()
            stream = state.streams.get(stream_id)
            topic = state.live_topic(stream.topic_id) if stream is not None else None
            if stream is None or topic is None:
                continue
            bytes_in, bytes_out = rates.get(stream.stream_id, (0.0, 0.0))
            stays = ""
            if topic.name in config.excluded_topics:
                stays = "excluded by autobalancer.controller.exclude.topics"
            elif not stream.is_open or stream.owner != stream.assigned:
                stays = "already moving"
            elif not policy.may_lead(stream.assigned, topic.name):
                stays = "waiting for a regional broker"
            elif not self._rest.is_over(stream.stream_id, now, config.pacing.rest_s):
                stays = f"moved in the last {config.pacing.rest_s:.0f} s"
            name = f"{topic.name}-{stream.partition}"
            batches_in = batches.get(stream.stream_id, 0.0)
            found.append(
                Partition(stream.stream_id, name, stream.assigned, bytes_in, bytes_out, stays, batches_in, topic.name)
            )
        return found

    # --- execution ---

    async def _carry_out(self, made: Plan) -> Plan:
        """Submit all moves at once, so that they are committed together, and return the plan of accepted moves."""
        by_target: defaultdict[int, list[Move]] = defaultdict(list)
        for move in made.moves:
            by_target[move.target].append(move)
        accepted = await asyncio.gather(*(self._assign(target, moves) for target, moves in by_target.items()))
        moves = tuple(move for each in accepted for move in each)
        for move in moves:
            self.moves_total[move.goal] += 1
            to = f"broker {move.partition.node_id} -> broker {move.target}"
            self._decisions.note(_KIND, move.partition.name, to, move.reason)
        self._note_refusals(made.refusals)
        streams = [move.partition.stream_id for move in moves]
        taking_part = self._taking_part(self._config())
        self._pace.looked(self._clock.monotonic(), taking_part, streams, is_full=made.is_full)
        self.looks_total += 1
        self.latest = Plan(moves=moves, refusals=made.refusals, is_full=made.is_full)
        return self.latest

    async def _assign(self, target: int, moves: list[Move]) -> list[Move]:
        try:
            await self._submit(target, moves)
        # A topic or broker was removed meanwhile; the next round sees that
        except (ClientFault, NotMine, Retry) as refusal:
            self._decisions.note(_KIND, f"broker {target}", f"moves refused: {len(moves)}", str(refusal))
            return []
        return moves

    async def _submit(self, target: int, moves: list[Move]) -> None:
        """Submit moves in this process's own term only: another controller must decide by the load that it sees.

        Raises NotMine if leadership is lost before or during the commit. The command may then have been applied anyway.
        """
        term = self._metadata.term
        if term is None:
            raise NotTheController("leadership was lost")
        streams = tuple(StreamId(move.partition.stream_id) for move in moves)
        command = AssignStreams(stream_ids=streams, node_id=NodeId(target))
        answer = (await term.enqueue(command, lambda state: _check_current(state, moves))).answer
        if isinstance(answer, AutomqError):
            raise answer

    def _note_refusals(self, refusals: Iterable[Refusal]) -> None:
        """Log only refusals that are new since the last round, so that they are not repeated every minute."""
        present = {(each.subject, each.kind) for each in refusals}
        for each in refusals:
            if (each.subject, each.kind) not in self._noted:
                verdict = _VERDICTS.get(each.kind, "left out")
                self._decisions.note(_KIND, each.subject, verdict, each.reason)
        self._noted = present


def _check_current(state: State, moves: list[Move]) -> None:
    """Raise NotMine if the moves would undo a drain or reassignment that was committed after they were planned."""
    for move in moves:
        if is_cordoned(state, move.target):
            raise NotMine(f"broker {move.target} was cordoned meanwhile")
        stream = state.streams.get(StreamId(move.partition.stream_id))
        if stream is not None and stream.assigned != move.partition.node_id:
            raise NotMine(f"{move.partition.name} was reassigned meanwhile")


def _why_unfit(rates: NodeRates | None, heard_since: float) -> str:
    """Return why a broker's load report excludes it from balancing, or ""."""
    if rates is None or rates.window_s < _FRESH_S:
        return "its load has not been measured for long enough yet"
    if rates.heard_at < heard_since:
        return "its last load report is older than autobalancer.controller.metrics.delay.ms"
    if rates.last.is_draining:
        return "it is being drained"
    if rates.last.lacks_bucket:
        return "it cannot use the bucket"
    if rates.last.wal_used_bytes > _SLOW_FILL * rates.last.wal_capacity_bytes:
        return f"it is slow: its write-ahead log is more than {_SLOW_FILL:.0%} full"
    return ""
