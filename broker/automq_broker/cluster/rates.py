"""Computes bytes and batches per second for each partition and broker, over a sliding window of heartbeat load reports."""

from collections import defaultdict, deque
from dataclasses import dataclass, field
from typing import Final

from automq_broker.cluster.sessions import Load
from automq_broker.kernel.steps import Steps

WINDOW_S: Final = 15.0
"""Long enough that a burst in one heartbeat moves nothing, and short enough that a new broker gets load within 30 s."""


@dataclass(slots=True, kw_only=True)
class NodeRates:
    """A broker's bytes and record batches per second, averaged over its recent heartbeats.

    `unnamed_*` is the load of partitions that did not fit in its reports.
    """

    heard_at: float
    window_s: float
    bytes_in: float
    bytes_out: float
    batches_in: float
    unnamed_in: float
    unnamed_out: float
    unnamed_batches: float
    last: Load


@dataclass(slots=True)
class _Reports:
    """The recent load reports that one broker sent in its heartbeats since it last registered.

    They all have the same broker epoch.
    """

    broker_epoch: int
    reports: deque[tuple[float, Load]] = field(default_factory=deque)
    named: deque[tuple[int, int]] = field(default_factory=deque)
    """For each report, the bytes in and out of the partitions that it lists. COST: the balancer reads them every second."""


class Rates:
    """Computes the traffic per second of brokers and partitions from the load reports in recent broker heartbeats.

    The controller keeps these reports for all brokers.

    Times are seconds of the controller's monotonic clock.
    """

    def __init__(self, window_s: float = WINDOW_S) -> None:
        self._window_s = window_s
        self._nodes: dict[int, _Reports] = {}

    def heard(self, node_id: int, broker_epoch: int, load: Load, now: float) -> None:
        """Record a load report. Reports of another broker epoch are discarded."""
        heard = self._nodes.get(node_id)
        if heard is None or heard.broker_epoch != broker_epoch:
            self._nodes[node_id] = heard = _Reports(broker_epoch)
        heard.reports.append((now, load))
        traffic = load.streams.values()
        heard.named.append((sum(each[0] for each in traffic), sum(each[1] for each in traffic)))
        while heard.reports[0][0] <= now - self._window_s - load.interval_ms / 2000:
            heard.reports.popleft()
            heard.named.popleft()

    def node(self, node_id: int) -> NodeRates | None:
        """Return a broker's rates, or None if it has not reported yet."""
        heard = self._nodes.get(node_id)
        if heard is None:
            return None
        seconds = _seconds(heard)
        named_in, named_out = map(sum, zip(*heard.named, strict=True))
        total_in = sum(load.bytes_in for _, load in heard.reports)
        total_out = sum(load.bytes_out for _, load in heard.reports)
        unnamed_batches = sum(max(0, load.batches_in - sum(load.stream_batches.values())) for _, load in heard.reports)
        return NodeRates(
            heard_at=heard.reports[-1][0],
            window_s=seconds,
            bytes_in=total_in / seconds if seconds else 0.0,
            bytes_out=total_out / seconds if seconds else 0.0,
            batches_in=sum(load.batches_in for _, load in heard.reports) / seconds if seconds else 0.0,
            unnamed_in=max(0, total_in - named_in) / seconds if seconds else 0.0,
            unnamed_out=max(0, total_out - named_out) / seconds if seconds else 0.0,
            unnamed_batches=unnamed_batches / seconds if seconds else 0.0,
            last=heard.reports[-1][1],
        )

    def streams(self) -> Steps[dict[int, tuple[float, float]]]:
        """Return (bytes in, bytes out) per second for every reported partition, summed over the brokers that served it."""
        rates: defaultdict[int, tuple[float, float]] = defaultdict(lambda: (0.0, 0.0))
        for load, seconds in self._loads():
            for stream_id, (bytes_in, bytes_out) in load.streams.items():
                sum_in, sum_out = rates[stream_id]
                rates[stream_id] = (sum_in + bytes_in / seconds, sum_out + bytes_out / seconds)
            yield len(load.streams)
        return dict(rates)

    def stream_batches(self) -> Steps[dict[int, float]]:
        """Return produced batches per second for every reported partition, summed over the brokers that served it."""
        rates: defaultdict[int, float] = defaultdict(float)
        for load, seconds in self._loads():
            for stream_id, batches in load.stream_batches.items():
                rates[stream_id] += batches / seconds
            yield len(load.stream_batches)
        return dict(rates)

    def _loads(self) -> list[tuple[Load, float]]:
        """Return every report, with the seconds that all reports of its broker cover."""
        return [
            (load, seconds)
            for heard in self._nodes.values()
            if (seconds := _seconds(heard))
            for _, load in heard.reports
        ]

    def forget(self, node_ids: set[int]) -> None:
        """Discard the reports of all brokers except these."""
        self._nodes = {node_id: heard for node_id, heard in self._nodes.items() if node_id in node_ids}


def _seconds(heard: _Reports) -> float:
    return sum(load.interval_ms for _, load in heard.reports) / 1000
