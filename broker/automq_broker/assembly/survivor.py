"""Runs `automq adopt` in a child process of a broker that was given a takeover.

In a process of its own, the takeover does not delay the broker's event loop, its memory can be limited and is returned
afterwards, and a damaged WAL cannot end the broker.
"""

import os
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor, wait
from dataclasses import replace

from automq_broker.adapters.process.allocator import use_one_arena
from automq_broker.adapters.process.logging_setup import set_up_logging
from automq_broker.adapters.process.memory_guard import guard_memory
from automq_broker.adapters.process.worker_process import HelperProcesses
from automq_broker.assembly import adopter
from automq_broker.contract.adopt import AdoptOutcome, AdoptReport
from automq_broker.engine.config import EngineConfig
from automq_broker.kernel.errors import Bug
from automq_broker.metadata import takeovers
from automq_broker.metadata.rows import NodeRow
from automq_broker.ports import HelperLost
from automq_broker.settings import Settings

_UPLOAD_THRESHOLD_BYTES = 64 << 20
_POLL_S = 1.0


def with_short_wal(config: EngineConfig, settings: Settings) -> EngineConfig:
    """Lower the default upload threshold of a WAL that a survivor may take over: partitions wait for its upload."""
    if settings.wal_bucket_uri is None or not settings.inter_broker_listener or settings.bucket.upload_threshold > 0:
        return config
    if not settings.cluster.takeover_enable:
        return config
    return replace(config, upload_threshold_bytes=min(config.upload_threshold_bytes, _UPLOAD_THRESHOLD_BYTES))


class ChildAdopter:
    """The object that the child process holds. A thread runs the takeover, so that the broker can ask for its progress."""

    def __init__(self) -> None:
        self._progressed = threading.Event()
        self._work: Future[tuple[AdoptReport, BaseException | None]]

    def begin(self, settings: Settings, broker_epoch: int, parent_pid: int) -> None:
        """Start the takeover. It skips the bucket's startup check, which the broker has passed with the same settings."""
        use_one_arena()
        set_up_logging(level=settings.node.log_level, form=settings.node.log_format)
        guard_memory(settings.cluster.takeover_memory_size, parent_pid)
        secret_file = settings.cluster.inter_broker_secret_file or ""
        self._work = ThreadPoolExecutor(1, "takeover").submit(
            adopter.report_of, settings, broker_epoch, secret_file, check_s=0, on_progress=self._progressed.set
        )

    def poll(self) -> AdoptReport | bool:
        """Wait a moment for the report. Without one, return whether the takeover has progressed since the last call."""
        if wait([self._work], _POLL_S).done:
            return self._work.result()[0]
        has_progressed = self._progressed.is_set()
        self._progressed.clear()
        return has_progressed


async def adopt_in_child(own: Settings, lost: NodeRow, on_progress: Callable[[], None]) -> AdoptReport:
    """Take over another broker's WAL with this broker's settings. Cancellation kills the child."""
    path = "s3" if takeovers.bucket_of(lost) == takeovers.DATA_BUCKET else own.wal.path
    settings = replace(
        own,
        node=own.node.model_copy(update={"node_id": int(lost.node_id)}),
        wal=own.wal.model_copy(update={"path": path}),
    )
    try:
        async with HelperProcesses(is_urgent=True).start(ChildAdopter) as child:
            await child.call(ChildAdopter.begin, settings, lost.broker_epoch, os.getpid())
            on_progress()
            while not isinstance(answer := await child.call(ChildAdopter.poll), AdoptReport):
                if answer:
                    on_progress()
            return answer
    except (HelperLost, Bug) as error:  # the next survivor would meet the same bug, and exit too
        return AdoptReport(
            outcome=AdoptOutcome.FAILED, reason=str(error), node_id=lost.node_id, broker_epoch=lost.broker_epoch
        )
