"""Tracks each broker's last heartbeat and reported load at the controller, to find brokers that must be fenced.

Sessions are kept in memory only. An expired session decides who is fenced, never who may write: safety depends on
epochs, not on clocks. A new controller starts fresh sessions for all brokers, and so does a controller that was paused.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from automq_broker.cluster.wal_health import WalHealth


class TakeoverProgress(NamedTuple):
    """What a broker reports about the takeover that it runs for another broker."""

    broker_epoch: int = 0
    """The epoch that was granted to the takeover; 0 if the broker runs none."""
    steps: int = 0
    """A number that grows while the takeover progresses."""
    has_failed: bool = False
    """Whether the last attempt has failed, and the next has not begun."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Load:
    """The traffic, WAL usage and connection count that a broker reports to the controller in a heartbeat.

    Byte counts cover the last `interval_ms`.

    `streams` has (bytes in, bytes out) for the busiest streams only. `bytes_in` and `bytes_out` include all streams.
    """

    interval_ms: int = 0
    bytes_in: int = 0
    bytes_out: int = 0
    streams: dict[int, tuple[int, int]] = field(default_factory=dict)
    batches_in: int = 0
    """Batches that were produced to all streams."""
    stream_batches: dict[int, int] = field(default_factory=dict)
    """Batches that were produced to each of `streams`."""
    wal_used_bytes: int = 0
    wal_capacity_bytes: int = 0
    connections: int = 0
    is_draining: bool = False
    lacks_bucket: bool = False
    wal_health: WalHealth | None = None
    """None for a WAL on a disk."""
    takeover: TakeoverProgress | None = None
    """The progress of the takeover that the broker runs as a survivor."""
    applied_seq: int = 0
    features: Mapping[str, tuple[int, int]] = field(default_factory=dict)
    """The lowest and highest level that the broker supports for each feature."""


NO_LOAD = Load()


@dataclass(slots=True)
class _Session:
    """A broker's last heartbeat: its epoch, its time and its load."""

    broker_epoch: int
    heard_at: float
    load: Load


class Sessions:
    """Tracks each broker's last heartbeat at the controller, to find brokers whose session has expired.

    Times are seconds of the controller's monotonic clock.
    """

    def __init__(self, session_s: float) -> None:
        self._session_s = session_s
        self._sessions: dict[int, _Session] = {}
        self._checked_at: float | None = None
        self._others_heard_at: float | None = None
        self.has_heard_others = False
        """Whether any other process has reached this controller in its current term."""

    def heard(self, node_id: int, broker_epoch: int, load: Load, now: float) -> None:
        """Record a heartbeat."""
        self._sessions[node_id] = _Session(broker_epoch, now, load)

    def heard_others(self, now: float) -> None:
        """Record that another process reached this controller, with any request."""
        self._others_heard_at = now
        self.has_heard_others = True

    def is_alone(self, now: float) -> bool:
        """Whether no other broker has made contact for two session timeouts.

        Call `expired` first, which detects a pause of this process.
        """
        return self._others_heard_at is not None and now - self._others_heard_at >= 2 * self._session_s

    def presume_silent(self, node_id: int, broker_epoch: int, now: float) -> None:
        """Mark a broker's session as already expired.

        The previous controller is known to have been silent for that long.
        """
        self._sessions[node_id] = _Session(broker_epoch, now - self._session_s, NO_LOAD)

    def expired(self, nodes: Iterable[tuple[int, int]], now: float) -> list[tuple[int, int]]:
        """Return the `nodes` (id, broker epoch) whose session has expired. Call this several times per session timeout.

        A broker that is unknown, or has registered again, gets a session that starts now. If the last call was at least
        half a session timeout ago, this process was paused and could not receive heartbeats, so all sessions restart.
        """
        stood_still = self._checked_at is not None and now - self._checked_at >= self._session_s / 2
        self._checked_at = now
        if stood_still or self._others_heard_at is None:
            self._others_heard_at = now
        late = []
        known: dict[int, _Session] = {}
        for node_id, broker_epoch in nodes:
            session = self._sessions.get(node_id)
            if session is None or session.broker_epoch != broker_epoch:
                session = _Session(broker_epoch, now, NO_LOAD)
            elif stood_still:
                session.heard_at = now
            known[node_id] = session
            if now - session.heard_at >= self._session_s:
                late.append((node_id, broker_epoch))
        self._sessions = known
        return late

    def next_expiry_s(self, now: float) -> float:
        """Return the seconds until the next session expires, unless its broker sends a heartbeat."""
        left = (session.heard_at + self._session_s - now for session in self._sessions.values())
        return min((each for each in left if each > 0), default=self._session_s)

    def __len__(self) -> int:
        return len(self._sessions)

    def load_of(self, node_id: int) -> Load | None:
        """Return the broker's last reported load, or None if it has not reported yet."""
        session = self._sessions.get(node_id)
        return None if session is None or session.load is NO_LOAD else session.load

    def silent_s(self, node_id: int, now: float) -> float | None:
        """Return the seconds since the broker's last heartbeat, or None if it has no session."""
        session = self._sessions.get(node_id)
        return None if session is None else now - session.heard_at
