"""Plans partition moves that even out the load between brokers, with a reason for each move and each unmet goal.

The planner is deterministic and works on the goals in priority order. For an unmet goal it moves partitions from
brokers above the average to brokers below it, and each move narrows the gap between the two. No move harms a goal of
higher priority: a met goal stays met, and an unmet goal gets no worse. So repeated planning converges under a constant
load.

Spreading each topic's leaders over the zones (`zone_spread`) comes last. Moves for the load prefer partitions that keep
their topic spread. What is still uneven is then corrected by moves and swaps that harm no load goal.
"""

import heapq
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final, NamedTuple

from automq_broker.cluster.zone_spread import ZoneSpread

MOVES_MAX: Final = 50
_TRIES_MAX: Final = 200
"""The number of a broker's partitions that are tried for one move, the best fit first."""
_ZONE_TRIES_MAX: Final = 8
"""The number of partitions, of target brokers and of swap partners that are tried for one move between zones."""
_ZONE_EFFORT_MAX: Final = 500_000
"""The number of partitions that one plan may examine for moves between zones. The busiest topics come first."""
_USABLE_RANGE: Final = 0.75
"""With zones, the part of a traffic goal's range that moves for other goals may use, so that noise does not undo them."""


class Goal(StrEnum):
    """What the partition balancer evens out: a kind of load between brokers, or each topic's leaders between zones."""

    BATCHES = "batches"
    NETWORK_IN = "network-in"
    NETWORK_OUT = "network-out"
    LEADERS = "leaders"
    ZONES = "zones"


_VERBS: Final = {
    Goal.BATCHES: "receives",
    Goal.NETWORK_IN: "receives",
    Goal.NETWORK_OUT: "sends",
    Goal.LEADERS: "leads",
}


class Node(NamedTuple):
    """A broker as input to the partition balancer: its rack, its unmovable load and whether it takes part.

    `excluded` is the reason why it neither gives nor receives partitions, or empty. `unnamed_*` is load that is not
    reported per partition, and cannot be moved.
    """

    node_id: int
    rack: str = ""
    unnamed_in: float = 0.0
    unnamed_out: float = 0.0
    excluded: str = ""
    unnamed_batches: float = 0.0
    pool: str = ""
    """Partitions move only between brokers of one pool."""


class Partition(NamedTuple):
    """A partition as input to the load balancer: its assigned broker and its traffic per second.

    `stays` is the reason why it must not move, or empty.
    """

    stream_id: int
    name: str
    node_id: int
    bytes_in: float = 0.0
    bytes_out: float = 0.0
    stays: str = ""
    batches_in: float = 0.0
    topic: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class GoalThresholds:
    """The thresholds that decide when one kind of load is uneven enough to move partitions between brokers.

    A broker is out of range if its distance from the average exceeds both `deviation` times the average and `slack`,
    unless both its load and the average are at most `floor`. A partition is not worth moving below `trivial` times its
    broker's average partition. A move must also narrow the gap between two brokers by `trivial` times the average.
    """

    goal: Goal
    deviation: float = 0.1
    floor: float = 0.0
    slack: float = 0.0
    trivial: float = 0.05


@dataclass(frozen=True, slots=True, kw_only=True)
class Rules:
    """The partition balancer's goals in priority order, and the maximum number of partitions that it moves at once."""

    aims: tuple[GoalThresholds, ...]
    moves_max: int = MOVES_MAX
    spreads_zones: bool = False
    """Whether each topic's leaders are spread over the zones, if the brokers are in at least two."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Move:
    """A planned move of one partition to another broker."""

    partition: Partition
    target: int
    goal: Goal
    reason: str


class Refusal(NamedTuple):
    """The reason why the partition balancer moved no partition for one broker or one balancing goal.

    `kind` is stable while the figures in `reason` change.
    """

    subject: str
    kind: str
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The partition moves that the balancer proposes to even out the brokers' load, most useful first.

    `is_full` means that more moves would help than a plan may hold.
    """

    moves: tuple[Move, ...]
    refusals: tuple[Refusal, ...]
    is_full: bool = False


def plan(nodes: Sequence[Node], partitions: Sequence[Partition], rules: Rules) -> Plan:
    """Return the moves that even out the load, each partition at most once, and the reasons for what is not moved."""
    pools = sorted({node.pool for node in nodes})
    if len(pools) < 2:
        return _plan_pool(nodes, partitions, rules)
    moves: list[Move] = []
    refusals: list[Refusal] = []
    is_full = False
    for pool in pools:
        members = {node.node_id: node for node in nodes if node.pool == pool}
        own = [each for each in partitions if each.node_id in members]
        made = _plan_pool(list(members.values()), own, replace(rules, moves_max=rules.moves_max - len(moves)))
        moves += made.moves
        refusals += (each._replace(subject=f"{each.subject} ({pool} pool)") for each in made.refusals)
        is_full |= made.is_full
    return Plan(moves=tuple(moves), refusals=tuple(refusals), is_full=is_full)


def _plan_pool(nodes: Sequence[Node], partitions: Sequence[Partition], rules: Rules) -> Plan:
    refusals = [Refusal(f"broker {node.node_id}", node.excluded, node.excluded) for node in nodes if node.excluded]
    refusals += _staying(partitions)
    eligible = [node for node in nodes if not node.excluded]
    board = _ClusterModel(eligible, partitions, rules)
    if len(board.nodes) < 2:
        reason = f"balancing needs two eligible brokers, and the cluster has {len(board.nodes)}"
        return Plan(moves=(), refusals=(*refusals, Refusal("all goals", "too few brokers", reason)))
    moves: list[Move] = []
    is_full = False
    for weight, aim in enumerate(rules.aims):
        end = _work_on(board, aim, weight, moves)
        is_full |= end.kind == "full"
        if end.kind != "moved":
            refusals.append(end)
    if board.spread is not None and (end := _ZonePlanner(board, board.spread).add_moves(moves)).kind != "moved":
        is_full |= end.kind == "full"
        refusals.append(end)
    return Plan(moves=tuple(moves), refusals=tuple(refusals), is_full=is_full)


def _staying(partitions: Iterable[Partition]) -> list[Refusal]:
    """Return one entry per reason for skipping partitions, not per partition: there may be very many."""
    counts = Counter(partition.stays for partition in partitions if partition.stays)
    return [Refusal("partitions", why, f"{_partitions(count)} skipped: {why}") for why, count in sorted(counts.items())]


def _work_on(board: "_ClusterModel", aim: GoalThresholds, weight: int, moves: list[Move]) -> Refusal:
    """Add moves for one goal, and return the outcome."""
    if board.is_met(aim):
        return Refusal(aim.goal, "met", board.why_met(aim))
    while not board.is_met(aim, share=0.5):
        if len(moves) >= board.rules.moves_max:
            return _full(aim.goal, moves)
        move = board.best_move(aim, weight)
        if move is None:
            break
        board.apply(move)
        moves.append(move)
    if board.is_met(aim):
        return Refusal(aim.goal, "moved", "")
    return Refusal(aim.goal, "stuck", board.why_stuck(aim))


def _full(goal: Goal, moves: Sequence[Move]) -> Refusal:
    return Refusal(goal, "full", f"this plan has reached its limit of moves ({len(moves)}); the next plan continues")


class _ClusterModel:
    """Simulates the brokers' load after the partition moves chosen so far, so that the balancer can pick the next move."""

    def __init__(self, nodes: Sequence[Node], partitions: Sequence[Partition], rules: Rules) -> None:
        self.nodes = {node.node_id: node for node in sorted(nodes)}
        self.rules = rules
        self._loads: dict[Goal, dict[int, float]] = {
            Goal.BATCHES: {node_id: node.unnamed_batches for node_id, node in self.nodes.items()},
            Goal.NETWORK_IN: {node_id: node.unnamed_in for node_id, node in self.nodes.items()},
            Goal.NETWORK_OUT: {node_id: node.unnamed_out for node_id, node in self.nodes.items()},
            Goal.LEADERS: dict.fromkeys(self.nodes, 0.0),
        }
        self._movable: dict[int, dict[int, Partition]] = {node_id: {} for node_id in self.nodes}
        for partition in sorted(partitions):  # sums of floats depend on their order
            if partition.node_id not in self.nodes:
                continue
            for goal, loads in self._loads.items():
                loads[partition.node_id] += _amount(partition, goal)
            if not partition.stays:
                self._movable[partition.node_id][partition.stream_id] = partition
        self._averages = {goal: sum(loads.values()) / max(1, len(loads)) for goal, loads in self._loads.items()}
        self._by_amount: dict[tuple[Goal, int], list[tuple[float, float, int]]] = {}
        self.spread: ZoneSpread | None = None
        if rules.spreads_zones and len({node.rack for node in nodes if node.rack}) > 1:
            leaders = ((each.topic, self.nodes[each.node_id].rack) for each in partitions if each.node_id in self.nodes)
            self.spread = ZoneSpread((node.rack for node in nodes), leaders)

    def movable(self, node_id: int) -> Iterable[Partition]:
        """Return the partitions of a broker that may still move in this plan."""
        return self._movable[node_id].values()

    def leaders(self, node_id: int) -> float:
        """Return the number of a broker's partitions."""
        return self._loads[Goal.LEADERS][node_id]

    def zone_change(self, partition: Partition, target: int) -> int:
        """Return by how many leaders a move makes the partition's topic less evenly spread over the zones."""
        if self.spread is None:
            return 0
        return self.spread.change(partition.topic, self.nodes[partition.node_id].rack, self.nodes[target].rack)

    # --- checking goals ---

    def is_met(self, aim: GoalThresholds, share: float = 1.0) -> bool:
        """Whether every broker is in range. `share` narrows the range, so that balancing ends well inside it."""
        return all(self._is_in_range(aim, load, share) for load in self._loads[aim.goal].values())

    def _is_in_range(self, aim: GoalThresholds, load: float, share: float = 1.0) -> bool:
        average = self._averages[aim.goal]
        if max(load, average) <= aim.floor:
            return True
        return abs(load - average) <= share * max(average * aim.deviation, aim.slack) * (1 + 1e-9)

    def why_met(self, aim: GoalThresholds) -> str:
        """Explain with figures why a goal needs no moves."""
        loads, average = self._loads[aim.goal], self._averages[aim.goal]
        least, most = min(loads.values()), max(loads.values())
        if most <= aim.floor:
            return (
                f"no broker {_VERBS[aim.goal]} more than {_shown(aim.goal, aim.floor)}, which is too little to balance"
            )
        allowed = max(average * aim.deviation, aim.slack)
        span = _shown(aim.goal, most)
        if _number(aim.goal, least) != _number(aim.goal, most):
            span = f"{_number(aim.goal, least)} to {span}"
        return (
            f"each broker {_VERBS[aim.goal]} {span}, "
            f"within the allowed {_shown(aim.goal, allowed)} of the average ({_number(aim.goal, average)})"
        )

    def why_stuck(self, aim: GoalThresholds) -> str:
        """Explain with figures why no move helps a goal."""
        loads = self._loads[aim.goal]
        fullest = max(loads, key=lambda node_id: (loads[node_id], -node_id))
        emptiest = min(loads, key=lambda node_id: (loads[node_id], node_id))
        obstacle = (
            f"each movable partition of broker {fullest} is too busy, too quiet, or needed there for another goal"
            if self._movable[fullest]
            else f"no partition of broker {fullest} may move now"
        )
        return f"{self._compared(aim.goal, fullest, emptiest)}, but {obstacle}"

    def _compared(self, goal: Goal, fuller: int, emptier: int) -> str:
        loads, verb = self._loads[goal], _VERBS[goal]
        return (
            f"broker {fuller} {verb} {_shown(goal, loads[fuller])} while broker {emptier} {verb} "
            f"{_shown(goal, loads[emptier])} (the average is {_number(goal, self._averages[goal])})"
        )

    # --- choosing moves ---

    def best_move(self, aim: GoalThresholds, weight: int) -> Move | None:
        """Return the next move for a goal, or None. It preferably harms no other goal, and never one of higher priority."""
        weightier = self.rules.aims[:weight]
        others = weightier + self.rules.aims[weight + 1 :]
        attempts = [(others, True), (weightier, True)]
        if self.spread is not None:
            attempts.append((weightier, False))
        for guarded, keeps_spread in attempts:
            for source in self._givers(aim):
                for target in self._takers(aim, source):
                    for partition in self._fitting(aim, source, target):
                        if keeps_spread and self.zone_change(partition, target) > 0:
                            continue
                        if all(self._is_harmless(each, partition, target) for each in guarded):
                            return self._move(aim, partition, target)
        return None

    def keeps_load(self, partition: Partition, target: int, partner: Partition | None) -> bool:
        """Whether a move, or a swap with a partition of the target, harms no load goal."""
        return all(self._is_harmless(aim, partition, target, partner) for aim in self.rules.aims)

    def apply(self, move: Move) -> None:
        """Apply a move to the model. The partition does not move again in this plan."""
        partition = move.partition
        del self._movable[partition.node_id][partition.stream_id]
        for goal, loads in self._loads.items():
            amount = _amount(partition, goal)
            loads[partition.node_id] -= amount
            loads[move.target] += amount
        if self.spread is not None:
            self.spread.move(partition.topic, self.nodes[partition.node_id].rack, self.nodes[move.target].rack)

    def _givers(self, aim: GoalThresholds) -> list[int]:
        loads, average = self._loads[aim.goal], self._averages[aim.goal]
        return sorted((each for each in loads if loads[each] > average), key=lambda each: (-loads[each], each))

    def _takers(self, aim: GoalThresholds, source: int) -> list[int]:
        """Return the brokers below the average, the least loaded first.

        Clearly underloaded brokers in the source's rack come first.
        """
        loads, average = self._loads[aim.goal], self._averages[aim.goal]
        rack = self.nodes[source].rack

        def key(node_id: int) -> tuple[bool, float, int]:
            is_near = self.nodes[node_id].rack == rack and not self._is_in_range(aim, loads[node_id], 0.5)
            return not is_near, loads[node_id], node_id

        return sorted((each for each in loads if loads[each] < average), key=key)

    def _fitting(self, aim: GoalThresholds, source: int, target: int) -> Iterator[Partition]:
        """Yield partitions whose move narrows the gap, starting with the best fit for the smaller distance from the
        average.
        """
        loads, average = self._loads[aim.goal], self._averages[aim.goal]
        movable = self._movable[source]
        ordered = self._ordered(aim.goal, source)
        wanted = 0.0 if aim.goal is Goal.LEADERS else min(loads[source] - average, average - loads[target])
        least = aim.trivial * loads[source] / max(1, len(movable))
        most = loads[source] - loads[target] - aim.trivial * average
        above = bisect_right(ordered, (wanted,))
        below = above - 1
        for _ in range(min(_TRIES_MAX, len(ordered))):
            is_up = below < 0 or (above < len(ordered) and ordered[above][0] - wanted < wanted - ordered[below][0])
            amount, _, stream_id = ordered[above if is_up else below]
            above, below = (above + 1, below) if is_up else (above, below - 1)
            if stream_id in movable and least <= amount <= most and amount > 0:
                yield movable[stream_id]

    def _ordered(self, goal: Goal, node_id: int) -> list[tuple[float, float, int]]:
        """Return a broker's partitions sorted by their load for the goal, then by traffic. Computed once per plan."""
        key = goal, node_id
        if key not in self._by_amount:
            self._by_amount[key] = sorted(
                (_amount(each, goal), each.bytes_in + each.bytes_out, each.stream_id)
                for each in self._movable[node_id].values()
            )
        return self._by_amount[key]

    def _is_harmless(
        self, aim: GoalThresholds, partition: Partition, target: int, partner: Partition | None = None
    ) -> bool:
        """Whether a move, or a swap with `partner`, leaves a met goal met and an unmet goal no worse."""
        amount = _amount(partition, aim.goal) - (0.0 if partner is None else _amount(partner, aim.goal))
        giver, taker = self._loads[aim.goal][partition.node_id], self._loads[aim.goal][target]
        if min(0.0, giver - taker) <= amount <= max(0.0, giver - taker):
            return True  # the gap between the two brokers does not grow
        share = 1.0 if aim.goal is Goal.LEADERS or self.spread is None else _USABLE_RANGE
        return all(self._is_in_range(aim, load, share) for load in (giver - amount, taker + amount)) and self.is_met(
            aim
        )

    def _move(self, aim: GoalThresholds, partition: Partition, target: int) -> Move:
        goal = aim.goal
        reason = self._compared(goal, partition.node_id, target)
        if goal is not Goal.LEADERS:
            reason += f"; this partition accounts for {_shown(goal, _amount(partition, goal))}"
        return Move(partition=partition, target=target, goal=goal, reason=reason)


class _ZonePlanner:
    """Chooses the moves that spread each topic's leaders over the zones and harm no load goal.

    If a single move would unbalance two brokers, it is paired with a move of a similar partition in the other direction.
    """

    def __init__(self, board: _ClusterModel, spread: ZoneSpread) -> None:
        self._board = board
        self._spread = spread
        self._effort = 0
        self._movable: defaultdict[str, dict[int, Partition]] = defaultdict(dict)
        self._partners: dict[tuple[int, str], list[Partition]] = {}

    def add_moves(self, moves: list[Move]) -> Refusal:
        """Add moves for the topics that are unevenly spread, and return the outcome."""
        board, uneven = self._board, self._spread.uneven_topics()
        if not uneven:
            return Refusal(Goal.ZONES, "met", "each zone leads its share of each topic")
        for node_id in board.nodes:
            for partition in board.movable(node_id):
                self._movable[partition.topic][partition.stream_id] = partition
        uneven.sort(key=lambda topic: (-sum(map(_traffic, self._movable[topic].values())), topic))
        for topic in uneven:
            while self._effort < _ZONE_EFFORT_MAX and (step := self._next_step(topic)):
                if moves and len(moves) + len(step) > board.rules.moves_max:
                    return _full(Goal.ZONES, moves)
                for move in step:
                    board.apply(move)
                    del self._movable[move.partition.topic][move.partition.stream_id]
                    moves.append(move)
        if not (left := sorted(self._spread.uneven_topics())):
            return Refusal(Goal.ZONES, "moved", "")
        more = f" ({len(left):,} topics are uneven)" if len(left) > 1 else ""
        obstacle = "its partitions may not move now, or moving them would unbalance the load"
        return Refusal(Goal.ZONES, "stuck", f"{self._spread.describe(left[0])}{more}, but {obstacle}")

    def _next_step(self, topic: str) -> list[Move]:
        """Return one move or one swap that makes the topic more even, or nothing."""
        board, reason = self._board, self._spread.describe(topic)
        options = list(self._options(topic))
        for partition, target in options:
            if board.keeps_load(partition, target, None):
                return [Move(partition=partition, target=target, goal=Goal.ZONES, reason=reason)]
        for partition, target in options:
            if (partner := self._partner(partition, target)) is not None:
                why = f"swapped with {partition.name}, because {reason}"
                return [
                    Move(partition=partition, target=target, goal=Goal.ZONES, reason=reason),
                    Move(partition=partner, target=partition.node_id, goal=Goal.ZONES, reason=why),
                ]
        return []

    def _options(self, topic: str) -> Iterator[tuple[Partition, int]]:
        """Yield moves that make the topic more even: its quietest partitions, to the brokers with the fewest."""
        board = self._board
        if not self._spread.is_uneven(topic):
            return
        for zone in sorted({node.rack for node in board.nodes.values()}):
            brokers = [node.node_id for node in board.nodes.values() if node.rack == zone]
            helpful = (each for each in self._movable[topic].values() if board.zone_change(each, brokers[0]) < 0)
            self._effort += len(self._movable[topic]) + len(board.nodes)
            targets = heapq.nsmallest(_ZONE_TRIES_MAX, brokers, key=board.leaders)
            for partition in heapq.nsmallest(
                _ZONE_TRIES_MAX, helpful, key=lambda each: (_traffic(each), -board.leaders(each.node_id))
            ):
                self._effort += len(targets)
                yield from ((partition, target) for target in targets)

    def _partner(self, partition: Partition, target: int) -> Partition | None:
        """Return a partition of the target broker that can be swapped with this one without harm to its own topic."""
        board, source = self._board, partition.node_id
        key = target, board.nodes[source].rack
        if key not in self._partners:
            self._partners[key] = [each for each in board.movable(target) if board.zone_change(each, source) <= 0]
            self._effort += int(board.leaders(target))
        self._effort += len(self._partners[key])
        harmless = (
            each
            for each in self._partners[key]
            if each.topic != partition.topic
            and each.stream_id in self._movable[each.topic]
            and board.zone_change(each, source) <= 0
        )
        similar = heapq.nsmallest(_ZONE_TRIES_MAX, harmless, key=lambda each: abs(_traffic(each) - _traffic(partition)))
        return next((each for each in similar if board.keeps_load(partition, target, each)), None)


def _traffic(partition: Partition) -> float:
    return partition.bytes_in + partition.bytes_out


def _amount(partition: Partition, goal: Goal) -> float:
    if goal is Goal.BATCHES:
        return partition.batches_in
    if goal is Goal.NETWORK_IN:
        return partition.bytes_in
    return partition.bytes_out if goal is Goal.NETWORK_OUT else 1.0


def _shown(goal: Goal, value: float) -> str:
    if goal is Goal.LEADERS:
        return _partitions(value)
    return f"{_number(goal, value)} {'batches/s' if goal is Goal.BATCHES else 'MiB/s'}"


def _partitions(count: float) -> str:
    number = _number(Goal.LEADERS, count)
    return "1 partition" if number == "1" else f"{number} partitions"


def _number(goal: Goal, value: float) -> str:
    if goal is Goal.BATCHES:
        return f"{value:z,.0f}"
    return f"{value:,.1f}".removesuffix(".0") if goal is Goal.LEADERS else f"{value / (1 << 20):z.2f}"
