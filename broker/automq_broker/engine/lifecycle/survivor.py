"""Runs the takeovers that the controller gives to this broker, one at a time, and reports their progress.

The grant is in the metadata (`contract.takeover`). It ends when the takeover is done, the other broker registers
again, or the takeover is granted again to another survivor or to the operator's adopter.
"""

import asyncio
import logging
from collections.abc import Callable, Coroutine, Hashable, Sequence
from typing import Any

from automq_broker.cluster.sessions import TakeoverProgress
from automq_broker.concurrency.backoff import Backoff
from automq_broker.contract.adopt import AdoptOutcome, AdoptReport
from automq_broker.contract.takeover import Survivor
from automq_broker.metadata import takeovers
from automq_broker.metadata.records import NodeTakenOver, Record, of_kind
from automq_broker.metadata.rows import NodeRow
from automq_broker.ports import Clock, Metadata

log = logging.getLogger("automq.adopt")

Adopt = Callable[[NodeRow, Callable[[], None]], Coroutine[Any, Any, AdoptReport]]
"""Runs `takeover.adopt` for a broker at its present epoch, and calls the function while that progresses.

It reports a failure instead of raising it.
"""

_POLL_S = 0.5
_FIRST_PAUSE_S, _PAUSE_S_MAX = 10.0, 60.0
"""The pause before this broker repeats a failed attempt. Meanwhile the controller can choose another survivor."""
_STUCK_S = 120.0
"""Seconds without progress after which the operator may step in. The controller replaces a survivor sooner, if it can."""
_REQUESTS_MAX = 10_000


class NewRequests:
    """Turns the bucket's responses to a takeover into its progress.

    Only a request that differs from the earlier ones counts. A takeover that waits for a controller, or whose writes are
    denied, keeps reading the same objects.
    """

    def __init__(self, on_progress: Callable[[], None]) -> None:
        self._on_progress = on_progress
        self._seen: set[Hashable] = set()

    def answered(self, request: Hashable) -> None:
        """Record a response."""
        if request not in self._seen:
            if len(self._seen) >= _REQUESTS_MAX:
                self._seen.clear()
            self._seen.add(request)
            self._on_progress()


class TakeoverRunner:
    """Runs the takeovers of one broker process."""

    def __init__(self, metadata: Metadata, own: Survivor, adopt: Adopt, clock: Clock) -> None:
        self._metadata = metadata
        self._own = own
        self._adopt = adopt
        self._clock = clock
        self._progress = TakeoverProgress()
        self._progressed_at = 0.0

    def progress(self) -> TakeoverProgress:
        """Return the report for the controller."""
        return self._progress

    def is_stuck(self) -> bool:
        """Whether this broker has a takeover that has failed, or has not progressed for a long time."""
        is_idle = self._clock.monotonic() - self._progressed_at >= _STUCK_S
        return self._progress.has_failed or (self._progress.broker_epoch != 0 and is_idle)

    async def run(self) -> None:
        """Run each takeover that is granted to this broker, until cancelled."""
        granted = asyncio.Event()

        def applied(records: Sequence[Record]) -> None:
            if of_kind(records, NodeTakenOver):
                granted.set()

        self._metadata.subscribe(applied, lambda _: granted.set())
        while True:
            granted.clear()
            nodes = self._metadata.state.nodes.values()
            node = next((each for each in nodes if takeovers.survivor_for(each) == self._own), None)
            if node is None:
                await granted.wait()
            else:
                await self._while_granted(node)
                self._progress = TakeoverProgress()

    async def _while_granted(self, node: NodeRow) -> None:
        """Work on one grant until it has ended. Work at an epoch that was revoked can commit nothing, and is cancelled."""
        async with asyncio.TaskGroup() as group:
            work = group.create_task(self._until_drained(node))
            while (now := self._metadata.state.nodes.get(node.node_id)) and now.broker_epoch == node.broker_epoch:
                if work.done() and takeovers.survivor_for(now) is None:
                    return
                await asyncio.sleep(_POLL_S)
            work.cancel()

    async def _until_drained(self, node: NodeRow) -> None:
        def step() -> None:
            self._progress = TakeoverProgress(node.broker_epoch, self._progress.steps + 1)
            self._progressed_at = self._clock.monotonic()

        backoff = Backoff(_FIRST_PAUSE_S, _PAUSE_S_MAX)
        log.warning("taking over a broker", extra={"node": node.node_id, "epoch": node.broker_epoch})
        step()
        while (report := await self._adopt(node, step)).outcome is not AdoptOutcome.DRAINED:
            failure = {"node": node.node_id, "outcome": report.outcome, "reason": report.reason}
            log.error("takeover failed", extra=failure)
            self._progress = self._progress._replace(has_failed=True)
            await backoff.wait()
            step()
        done = {"node": node.node_id, "partitions": report.streams_closed, "bytes": report.bytes_uploaded}
        log.info("takeover complete", extra=done)
