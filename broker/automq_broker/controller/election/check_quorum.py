"""Decides when a controller that reaches the bucket, but few of the brokers, steps down.

This affects liveness only. The controller cannot distinguish dead brokers from brokers behind a network partition,
which may reach each other while it keeps them fenced. They may also miss the release. So it steps down repeatedly, at
growing intervals, because each release leaves the cluster without a controller for seconds.
"""

import math

from automq_broker.cluster.sessions import Sessions
from automq_broker.concurrency.backoff import Backoff
from automq_broker.controller.active.takeover_grants import has_wal_in_bucket, needs_no_volume
from automq_broker.controller.config import ClusterConfig
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.rows import NodeRow, NodeStatus
from automq_broker.metadata.state import State

_FIRST_PAUSE_S = 60.0
_PAUSE_S_MAX = 960.0
"""The maximum seconds between releases. It exceeds `ClusterConfig.recovery_s`, which restarts with each term."""
_MAY_BE_ALIVE = (NodeStatus.ACTIVE, NodeStatus.FENCED)


def unheard(state: State, config: ClusterConfig) -> list[NodeRow]:
    """Return the fenced brokers and, if there are any, those that survivors may have taken over.

    The latter were only silent, so they may have restarted beside the fenced ones.
    """
    found = [node for node in state.nodes.values() if node.status is NodeStatus.FENCED]
    if found and config.survivors_take_over:
        taken = (node for node in state.nodes.values() if node.status is NodeStatus.RESCUING or node.is_lost)
        found += [node for node in taken if has_wal_in_bucket(state, node)]
    return found


def is_outnumbered(state: State, node_id: NodeId, config: ClusterConfig) -> bool:
    """Whether more brokers are unheard than serve, and this one is not among the fenced."""
    serving = sum(node.status is NodeStatus.ACTIVE for node in state.nodes.values())
    return not _is_fenced(state, node_id) and len(unheard(state, config)) > serving


def lost_with(state: State, ousted: NodeId | None, node_id: NodeId, config: ClusterConfig) -> list[NodeId]:
    """Return the brokers that a new controller should presume silent together with the controller that it ousted.

    A fenced winner was cut off from that controller, and so probably from its whole zone. Their takeovers need not wait
    for another session.
    """
    own, old = state.nodes.get(node_id), None if ousted is None else state.nodes.get(ousted)
    if own is None or old is None or own.status is not NodeStatus.FENCED or own.rack == old.rack:
        return []
    zone = (node for node in state.nodes.values() if node.rack == old.rack)
    return [node.node_id for node in zone if _may_be_taken_over(state, node, config)]


def _may_be_taken_over(state: State, node: NodeRow, config: ClusterConfig) -> bool:
    return config.survivors_take_over and needs_no_volume(state, node)


def _is_fenced(state: State, node_id: NodeId) -> bool:
    node = state.nodes.get(node_id)
    return node is not None and node.status is NodeStatus.FENCED


class QuorumCheck:
    """Decides when a controller that reaches too few brokers steps down, with a backoff between repeated step-downs."""

    def __init__(self, node_id: NodeId, config: ClusterConfig) -> None:
        self._node_id = node_id
        self._config = config
        self._settling_s = 2 * config.session_s
        """Seconds after which a new controller has fenced the silent brokers and heard from the others."""
        self._began_at = self._had_enough_at = 0.0
        self._next_offer_at, self._backoff = -math.inf, Backoff(_FIRST_PAUSE_S, _PAUSE_S_MAX)

    def begin_term(self, state: State, now: float) -> None:
        """Start a term. An election that no fenced broker won counts as a release, or a minority would keep rotating
        leadership.
        """
        self._began_at = self._had_enough_at = now
        if _is_fenced(state, self._node_id):  # the brokers that it displaced may be the majority
            self._reset_interval()
        elif is_outnumbered(state, self._node_id, self._config) and now >= self._next_offer_at:
            self._put_off(now)

    def step_down_reason(self, state: State, sessions: Sessions, now: float) -> str:
        """Return why the controller should step down now, or "". Call this several times per session timeout.

        Returning a reason counts as a release and postpones the next one.
        """
        if not is_outnumbered(state, self._node_id, self._config):
            self._had_enough_at = now
            if not sessions.is_alone(now) and now - self._began_at >= self._settling_s and sessions.has_heard_others:
                self._reset_interval()
        reason = self._isolation_reason(state, sessions, now) if now >= self._next_offer_at else ""
        if reason:
            self._put_off(now)
        return reason

    def _isolation_reason(self, state: State, sessions: Sessions, now: float) -> str:
        others = (node for node in state.nodes.values() if node.node_id != self._node_id)
        if sessions.is_alone(now) and any(node.status in _MAY_BE_ALIVE for node in others):
            return "no other broker reaches the controller"
        if not is_outnumbered(state, self._node_id, self._config):
            return ""
        # If the other side can take over WALs by itself, only a new controller waits for more heartbeats.
        is_urgent = any(_may_be_taken_over(state, node, self._config) for node in state.nodes.values())
        since = self._began_at if is_urgent else self._had_enough_at
        return "most brokers do not reach the controller" if now - since >= self._settling_s else ""

    def _reset_interval(self) -> None:
        self._next_offer_at = -math.inf
        self._backoff.reset()

    def _put_off(self, now: float) -> None:
        self._next_offer_at = now + self._backoff.next_s()
