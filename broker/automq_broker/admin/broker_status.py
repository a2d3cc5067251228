"""Decides whether a broker is ready, and what its /status page shows, from startup to shutdown.

/healthz only checks that the event loop runs. /readyz returns 503 while the broker starts or stops, and while the
bucket denies access.

A slow or unreachable bucket does not make a broker unready, even if its WAL is full. That would affect all brokers at
once, and clients could not even get an error. The text of the 200 response and the metrics report it instead. The same
goes for coordinator partitions that cannot be loaded: everything else is served, and another broker would do no better.
"""

import dataclasses
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple, Protocol

from automq_broker import compiled
from automq_broker.admin.broker_samples import NetworkServer
from automq_broker.contract import metrics, readiness, release
from automq_broker.contract.metrics import Sample
from automq_broker.controller.balancing.balancer import Balancer
from automq_broker.controller.balancing.decision_log import DecisionLog
from automq_broker.controller.node import MetadataNode
from automq_broker.engine.lifecycle.startup import RunningEngine
from automq_broker.kernel.steps import Steps
from automq_broker.log.producer_budget import PRODUCER_BYTES
from automq_broker.security.oauth import OwnTokenCheck

_DECISIONS_SHOWN = 50


class Component(Protocol):
    """A part of the broker that can say what keeps it from working."""

    @property
    def trouble(self) -> str | None:
        """The current problem, or None."""


class BucketStatus(Component, Protocol):
    """The part of `adapters.bucket.metered.MeteredBucket` that the status shows."""

    @property
    def denial(self) -> str | None:
        """The message for a current failure that retries cannot fix, or None."""

    def calls(self) -> dict[str, int]:
        """Return the call counts by kind and result."""


class ClientServer(NetworkServer, Protocol):
    """The part of `network.server.Server` that the status shows."""

    def connections_in_steps(self) -> Steps[list[Any]]:
        """Return a row for each connection."""


class MemoryBudgets(NamedTuple):
    """The configured sizes of a broker's memory budgets, in bytes."""

    tail_cache: int
    block_cache: int
    upload: int
    compaction: int
    producer_state: int


class ServingBroker(NamedTuple):
    """The components of a broker that has started. A single broker has no balancer."""

    running: RunningEngine
    control: MetadataNode
    server: ClientServer
    balancer: Balancer | None
    budgets: MemoryBudgets


class BrokerStatus:
    """A broker's readiness and status. The attributes are set as its components start."""

    def __init__(self, decisions: DecisionLog) -> None:
        self._decisions = decisions
        self.not_ready: str | None = readiness.STARTING
        """The step of the start or stop that is under way; None while the broker serves."""
        self.bucket: BucketStatus | None = None
        self.serving: ServingBroker | None = None
        self.coordinators: list[Component] = []
        self.own_token_check: Callable[[], OwnTokenCheck | None] = lambda: None

    def samples(self) -> Iterator[Sample]:
        """Yield the readiness and the version."""
        yield Sample(metrics.READY, int(self.why_not_ready() is None))
        yield Sample(metrics.BUILD_INFO, 1, (release.NUMBER,))

    def why_not_ready(self) -> str | None:
        """Return the reason for which /readyz fails, or None."""
        if self.not_ready is not None or self.serving is None or self.bucket is None:
            return self.not_ready
        return self.bucket.denial

    def warning(self) -> str | None:
        """Return the problems of a broker that is ready nevertheless, or None."""
        if self.serving is None or self.bucket is None:
            return None
        warnings = []
        if self.serving.running.engine.admission.is_full:
            reason = self.bucket.trouble or "it takes uploads too slowly"
            warnings.append(f"the write-ahead log is full and waits for the bucket: {reason}")
        warnings += [trouble for each in self.coordinators if (trouble := each.trouble) is not None]
        if (check := self.own_token_check()) and check.problem:
            warnings.append(f"ServiceAccount logins fail: {check.problem}")
        return "; ".join(warnings) or None

    def page(self, *, with_names: bool) -> Mapping[str, Any]:
        """Return the content of /status. `with_names` adds the fields that name users, addresses and topics."""
        bucket = None if self.bucket is None else {"trouble": self.bucket.trouble, "calls": self.bucket.calls()}
        if (broker := self.serving) is None:
            return {"state": self.not_ready, "bucket": bucket}
        engine = broker.running.engine
        withheld = {"withheld": "balancer, decisions and connections need the bearer token of automq.admin.token.file"}
        return {
            "state": self.not_ready or "serving",
            "cluster_id": engine.metadata.state.cluster_id,
            "node_id": engine.node_id,
            "broker_epoch": engine.broker_epoch,
            "modules": compiled.form,
            "open_partitions": len(engine.open_partitions.by_stream),
            "recovered_batches": broker.running.recovered_batches,
            "torn_tail": engine.torn,
            "wal": {
                "capacity_bytes": engine.admission.capacity_bytes,
                "free_bytes": engine.writer.free_bytes,
                "waiting_for_upload_bytes": engine.uploader.waiting_bytes,
                "left_to_zero_bytes": max(0, engine.outside.device.capacity_bytes - engine.wal_trimmer.zeroed_bytes),
                **engine.appender.statistics(),
            },
            "bucket": bucket,
            "tail_cache": engine.cache.statistics(),
            "block_cache": engine.blocks.statistics(),
            "memory": _memory(broker),
            "controller": _controller(broker.control),
            **(self._with_names(broker) if with_names else withheld),
        }

    def _with_names(self, broker: ServingBroker) -> Mapping[str, Any]:
        return {
            "balancer": None if broker.balancer is None else _balancer(broker.balancer),
            "decisions": [each._asdict() for each in self._decisions.newest_first()[:_DECISIONS_SHOWN]],
            "connections": broker.server.connections_in_steps(),
        }


def _controller(control: MetadataNode) -> Mapping[str, Any]:
    statistics = control.statistics()
    names = (field.name for field in dataclasses.fields(statistics) if field.name != "role")
    return {**{name: getattr(statistics, name) for name in names}, "role": statistics.role.value}


def _balancer(balancer: Balancer) -> Mapping[str, Any]:
    """Return the balancer's status, with its last plan if this broker is the controller."""
    refusals = balancer.latest.refusals if balancer.latest else ()
    return {
        "enabled": balancer.is_enabled,
        "looks": balancer.looks_total,
        "moves": {goal.value: count for goal, count in balancer.moves_total.items()},
        "under_way": balancer.under_way,
        "not_moved": [{"subject": each.subject, "reason": each.reason} for each in refusals],
    }


def _memory(broker: ServingBroker) -> Mapping[str, Any]:
    """Return the size and current use of each memory budget, by setting."""
    engine, budgets, server = broker.running.engine, broker.budgets, broker.server
    used = {
        "s3.wal.cache.size": (budgets.tail_cache, engine.cache.used_bytes),
        "s3.block.cache.size": (budgets.block_cache, engine.blocks.used_bytes),
        "automq.upload.memory.size": (budgets.upload, engine.uploader.memory_bytes),
        "automq.compaction.memory.size": (budgets.compaction, engine.compactor.work.memory_bytes),
        "automq.producer.state.memory.size": (budgets.producer_state, engine.producer_budget.count * PRODUCER_BYTES),
        "queued.max.request.bytes": (server.in_flight_limit_bytes, server.in_flight_bytes),
    }
    return {name: {"budget_bytes": budget, "used_bytes": now} for name, (budget, now) in used.items()}
