"""The main module of a table process, which runs one thread per table and reports their progress to the supervisor."""

import contextlib
import gc
import itertools
import logging
import os
import queue
import signal
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import cache
from typing import IO, Final

from automq_broker.adapters.process.allocator import release_free_pages
from automq_broker.adapters.process.logging_setup import set_up_logging
from automq_broker.contract.tables import State
from automq_broker.tables.iceberg.catalog import Catalog, open_catalog
from automq_broker.tables.iceberg.position import Source
from automq_broker.tables.iceberg.settings import UpkeepSettings
from automq_broker.tables.iceberg.writer import TableWriter, Upserts
from automq_broker.tables.rows.changes import new_converter
from automq_broker.tables.rows.debezium import find_placeholders
from automq_broker.tables.worker.cluster import Cluster
from automq_broker.tables.worker.messages import Connections, Job, Progress, receive, send
from automq_broker.tables.worker.ordering import OrderedReader
from automq_broker.tables.worker.parent import attach_to_parent
from automq_broker.tables.worker.quarantine import Quarantine, notes_directory
from automq_broker.tables.worker.reader import Reader
from automq_broker.tables.worker.task import Dependencies, TableTask

log = logging.getLogger("automq.tables")

_REPORT_S: Final = 0.25
_STUCK_REPORTS: Final = 2400
"""A step that outlasts this many reports (ten minutes) ends the process, because a thread cannot be interrupted."""
_BUG_RETRY_S: Final = 30.0
_TRIM_REPORTS: Final = 8


@dataclass(slots=True)
class Process:
    """What the threads of a table process share."""

    connections: Connections
    cluster: Cluster
    jobs: Mapping[str, Job]


class TableThread:
    """Runs the task of one topic, and replaces the task when the job changes."""

    def __init__(self, job: Job, process: Process) -> None:
        self._process = process
        self._wanted: Job | None = job
        self._changed = threading.Event()
        self.progress = Progress(job=job)
        self.reports_in_step = 0
        self._thread = threading.Thread(target=self._run, name=f"table-{job.topic}", daemon=True)
        self._thread.start()

    @property
    def is_alive(self) -> bool:
        """Whether the thread still runs."""
        return self._thread.is_alive()

    def assign(self, job: Job | None) -> None:
        """Have the thread commit and continue with another job, or end if `job` is None."""
        if job != self._wanted:
            self._wanted = job
            self._changed.set()

    def _run(self) -> None:
        while (job := self._wanted) is not None:
            try:
                self._work_on(job)
            except Exception as error:
                log.exception("internal error", extra={"topic": job.topic})
                reason = f"internal error ({type(error).__name__}); see the worker's log"
                self.progress = replace(self.progress, job=job, state=State.HALTED, reason=reason)
                self._pause(_BUG_RETRY_S)

    def _work_on(self, job: Job) -> None:
        catalog = cache(lambda: open_catalog(self._process.connections.catalog))
        task = TableTask(job, _dependencies(job, self._process, catalog))
        before = self.progress
        task.progress = replace(task.progress, rows=before.rows, bad_rows=before.bad_rows, commits=before.commits)
        try:
            while task.follow(self._wanted):
                delay_s = task.step()
                self.progress = task.progress
                self._pause(delay_s)
            task.finish()
            self.progress = task.progress
        finally:
            task.close()
            if catalog.cache_info().currsize:
                catalog().close()

    def _pause(self, delay_s: float) -> None:
        self.reports_in_step = 0
        if self._changed.wait(delay_s):
            self._changed.clear()


def _dependencies(job: Job, process: Process, catalog: Callable[[], Catalog]) -> Dependencies:
    connections = process.connections
    return Dependencies(
        cluster=process.cluster,
        open_writer=lambda job: _open_writer(job, catalog(), connections.upkeep),
        open_reader=lambda job, offsets: _open_reader(job, offsets, process),
        new_converter=lambda job, version: new_converter(job.topic, job.config, connections.registry, version),
        quarantine=Quarantine(job, connections.registry, notes_directory() / job.topic_id.encode().hex()),
        now=time.monotonic,
        now_ms=lambda: time.time_ns() // 1_000_000,
    )


def _open_writer(job: Job, catalog: Catalog, upkeep: UpkeepSettings) -> TableWriter:
    config, source = job.config, Source(job.cluster_id, job.topic, job.topic_id)
    upserts = Upserts(find_placeholders if config.unwraps_debezium else None) if config.is_upsert else None
    # The time of a row's last change makes a poor partition: every update would delete from an old one.
    partitioning = () if config.is_upsert and config.has_default_partitioning else config.partition_by
    upkeep = replace(upkeep, erasure_deadline_s=job.erasure_deadline_ms / 1000)
    return TableWriter.open(catalog, (config.namespace, config.name), source, partitioning, upkeep, upserts)


def _open_reader(job: Job, offsets: Mapping[int, int], process: Process) -> Reader | OrderedReader:
    reader = Reader(process.connections.kafka, job.topic, offsets, len(process.jobs))
    needs_order = job.config.is_upsert and len(offsets) > 1
    return OrderedReader(reader, offsets, time.monotonic) if needs_order else reader


def _listen(requests: IO[bytes], assignments: queue.SimpleQueue[Mapping[str, Job] | None]) -> None:
    try:
        while True:
            assignments.put(receive(requests))
    except EOFError:  # the supervisor has died
        os._exit(1)


def main() -> None:
    """Write the tables that the supervisor assigns. After None or SIGTERM, commit what is buffered and exit."""
    requests, answers = attach_to_parent()
    assignments = queue.SimpleQueue[Mapping[str, Job] | None]()
    signal.signal(signal.SIGTERM, lambda *_: assignments.put(None))
    connections: Connections = receive(requests)
    set_up_logging(level=connections.log_level, form=connections.log_format)
    threading.Thread(target=_listen, args=(requests, assignments), daemon=True).start()
    process = Process(connections, Cluster(connections.kafka), {})
    gc.freeze()  # each batch triggers collections, which then skip the imported modules
    threads: dict[str, TableThread] = {}
    is_stopping = False
    for reports in itertools.count(1):
        with contextlib.suppress(queue.Empty):
            assigned = assignments.get(timeout=_REPORT_S)
            is_stopping = is_stopping or assigned is None
            process.jobs = {} if is_stopping or assigned is None else assigned
        for topic in process.jobs.keys() - threads.keys():
            threads[topic] = TableThread(process.jobs[topic], process)
        alive = {topic: each for topic, each in threads.items() if each.is_alive}
        send(answers, {topic: each.progress for topic, each in threads.items()})  # includes the last of an ended thread
        threads = alive
        if is_stopping and not threads:
            return
        for topic, each in threads.items():
            each.assign(process.jobs.get(topic))
            each.reports_in_step += 1
            if each.reports_in_step > _STUCK_REPORTS:
                log.error("a table has hung, so its process exits", extra={"topic": topic})
                os._exit(1)
        if reports % _TRIM_REPORTS == 0:
            release_free_pages()


if __name__ == "__main__":
    try:
        main()
    except (EOFError, BrokenPipeError):  # the supervisor has died
        os._exit(1)
    os._exit(0)  # native thread pools can delay or abort a normal exit
