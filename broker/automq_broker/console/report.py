"""Builds a broker's status report for the web console, with its WAL usage, throughput and partition sizes.

The report also lists recent decisions. The console on any broker can request it.
"""

from collections.abc import Callable
from dataclasses import dataclass

from automq_broker.admin.failover_report import FailoverReport
from automq_broker.admin.utilisation import UtilisationMeter
from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.console.activity import RateHistory, StatusHistory
from automq_broker.console.values import ROW_COST, Json
from automq_broker.contract.offset_gaps import distance
from automq_broker.controller.balancing.balancer import Balancer
from automq_broker.controller.balancing.decision_log import DecisionLog
from automq_broker.engine.engine import Engine
from automq_broker.kernel.errors import NotMine
from automq_broker.kernel.steps import Steps
from automq_broker.metadata import offset_gaps
from automq_broker.wire.apis.k20011_describe_activity import DescribeActivityRequest


@dataclass(frozen=True, slots=True, kw_only=True)
class Reporter:
    """Builds this broker's status report for the web console, with its WAL usage, throughput and partition sizes.

    Brokers of different releases read them: add fields, but never change one.
    """

    engine: Engine
    rates: RateHistory
    statuses: StatusHistory
    decisions: DecisionLog
    failover: FailoverReport
    balancer: Balancer | None
    connections: Callable[[], int]
    troubles: Callable[[], dict[str, str | None]]
    utilisation: UtilisationMeter
    console_url: str | None

    async def report(self, request: DescribeActivityRequest) -> Json | None:
        """Return the report on the requested subject, or None if this broker cannot provide it."""
        match request.subject:
            case "load":
                return self._load(request.since_seconds)
            case "sizes":
                # The asking broker reports this one as silent after two seconds.
                return await run_sliced(self._sizes(request.topic), Priority.URGENT)
            case "decisions":
                return {
                    "since_ms": self.statuses.since_ms,
                    "changes": [each._asdict() for each in self.statuses.changes],
                    "decisions": [each._asdict() for each in self.decisions.newest_first()],
                }
            case "console":
                return {"url": self.console_url}
            case "dry-run" if self.balancer is not None:
                return await self._dry_run(self.balancer)
            case _:
                return None

    def _load(self, since_s: int) -> Json:
        admission = self.engine.admission
        return {
            "wal_used_bytes": admission.used_bytes,
            "wal_capacity_bytes": admission.capacity_bytes,
            "is_full": admission.is_full,
            "is_slowing": admission.is_slowing,
            "upload_lag_bytes": self.engine.uploader.waiting_bytes,
            "connections": self.connections(),
            "troubles": self.troubles(),
            "utilisation": self.utilisation.latest,
            "saturated": self.utilisation.saturated,
            "failover": self.failover.current(),
            "history": self.rates.since(since_s),
            "leaders": self.rates.leaders_since(since_s),
        }

    def _sizes(self, topic: str) -> Steps[Json]:
        """Return [bytes, bytes not uploaded, bytes in, bytes out, offsets] for each topic, or for each partition of
        `topic`.
        """
        found: dict[str, list[int]] = {}
        by_stream, state = self.engine.open_partitions.by_stream, self.engine.metadata.state
        partitions = known.partitions if (known := state.topic(topic)) else ()
        for stream_id in [row.stream_id for row in partitions] if topic else list(by_stream):
            yield ROW_COST
            if (each := by_stream.get(stream_id)) is not None and each.topic_id not in state.trash:
                sums = found.setdefault(str(each.index) if topic else each.topic, [0] * 5)
                sums[0] += self.engine.size_bytes(each)
                sums[1] += self.engine.uploader.waiting_bytes_of(each.stream_id)
                sums[2] += each.bytes_in
                sums[3] += each.bytes_out
                gaps = offset_gaps.of_stream(state, stream_id) if each.log.gap else ()
                sums[4] += distance(gaps, each.log.start_offset, each.log.high_watermark)
        return {"rows": list(found.items())}

    async def _dry_run(self, balancer: Balancer) -> Json | None:
        try:
            plan = await balancer.preview()
        except NotMine:
            return None
        loads = {node_id: balancer.load_of(node_id) for node_id in self.engine.metadata.state.nodes}
        return {
            "loads": {str(node_id): [load.bytes_in, load.bytes_out] for node_id, load in loads.items() if load},
            "batches": {str(node_id): load.batches_in for node_id, load in loads.items() if load},
            "moves": [
                {
                    "partition": move.partition.name,
                    "source": move.partition.node_id,
                    "target": move.target,
                    "load": [move.partition.bytes_in, move.partition.bytes_out],
                    "batches": move.partition.batches_in,
                    "reason": move.reason,
                }
                for move in plan.moves
            ],
            "not_moved": [{"subject": each.subject, "reason": each.reason} for each in plan.refusals],
        }
