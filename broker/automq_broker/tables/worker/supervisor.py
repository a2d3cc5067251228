"""The worker's main process: it finds the enabled topics, assigns them to table processes, and serves health and metrics."""

import asyncio
import contextlib
import hashlib
import logging
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from automq_broker.admin.exposition import CONTENT_TYPE, Metrics
from automq_broker.admin.http import Request, Response, text
from automq_broker.admin.server import AdminServer
from automq_broker.contract import stop_signals
from automq_broker.contract.metrics import Sample
from automq_broker.contract.tables import CONNECTED, METRICS, PORT, RESTARTS, is_enabled
from automq_broker.kernel.addresses import host_and_port
from automq_broker.kernel.errors import Refused
from automq_broker.tables.errors import UnavailableError
from automq_broker.tables.worker.cluster import TIMEOUT_S, Cluster, Published, Topic
from automq_broker.tables.worker.messages import Connections, Job, Progress
from automq_broker.tables.worker.monitor import Monitor, publish
from automq_broker.tables.worker.process import TableProcess
from automq_broker.tables.worker.samples import samples_of
from automq_broker.tables.worker.table import Table, job_of

log = logging.getLogger("automq.tables")

_PUBLISH_S: Final = 0.5
_IDLE_PER_BUSY: Final = 10
"""With many topics, the time between two listings is at least this multiple of the CPU time that one takes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerSettings:
    """The settings of `automq tables run`."""

    load: Callable[[], Connections]
    """Reads the connection settings from their files. Raises Refused."""

    files: Callable[[Connections], Sequence[Path]]
    """Returns the files whose change makes the worker load its settings again."""

    namespaces: Sequence[str]
    processes: int
    poll_s: float
    host: str
    port: int | None
    """None means PORT, or a free port if that one is taken."""


def spread(assigned: Sequence[Mapping[str, Job]], jobs: Mapping[str, Job], processes: int) -> list[dict[str, Job]]:
    """Return the jobs of each process. A table stays in its process, and a new one goes to the one with the fewest."""
    shares = [{topic: jobs[topic] for topic in each if topic in jobs} for each in assigned]
    placed = {topic for each in shares for topic in each}
    for topic in sorted(jobs.keys() - placed):
        if len(shares) < processes and all(shares):
            shares.append({})
        min(shares, key=len)[topic] = jobs[topic]
    return shares


class Supervisor:
    """Runs the table processes. It waits, and never exits, while the brokers are down or refuse the login."""

    def __init__(self, settings: WorkerSettings) -> None:
        """Load the connection settings. Raises Refused if they are invalid."""
        self._settings = settings
        self._connections, self._cluster = self._connect()
        self._digest = self._digest_of_files()
        self._tables: dict[str, Table] = {}
        self._monitors: dict[str, asyncio.Task[None]] = {}
        self._measuring = asyncio.Semaphore(3)  # leaves threads of the default executor for listing and publishing
        self._processes: list[TableProcess] = []
        self._tasks = asyncio.TaskGroup()
        self._unreadable: set[str] = set()
        self._failures: dict[str, str] = {}
        self._has_listed = False
        self._restarts = 0
        self._metrics = Metrics(METRICS)
        self._metrics.add_source(self._samples)

    async def run(self) -> None:
        """Serve until a stop signal arrives, then let the tables commit. Raises Refused if the port is in use."""
        stopping = asyncio.Event()
        for which in stop_signals.heard():
            asyncio.get_running_loop().add_signal_handler(which, stopping.set)
        server = await self._listen()
        try:
            async with self._tasks:
                loops = [
                    self._tasks.create_task(self._repeat("list the topics", self._discover, self._settings.poll_s)),
                    self._tasks.create_task(self._repeat("publish the status", self._publish, _PUBLISH_S)),
                ]
                await stopping.wait()
                log.info("stopping")
                for task in (*loops, *self._monitors.values()):
                    task.cancel()
        finally:
            await self._stop_processes()
            with contextlib.suppress(UnavailableError, TimeoutError):
                async with asyncio.timeout(TIMEOUT_S):
                    await publish(self._cluster, self._tables, is_last=True)
            await server.stop()

    async def _listen(self) -> AdminServer:
        host, port = self._settings.host, self._settings.port
        routes = {
            ("GET", "/healthz"): lambda _: text("ok"),
            ("GET", "/readyz"): self._readiness,
            ("GET", "/metrics"): self._scrape,
        }
        for wanted in (PORT, 0) if port is None else (port,):
            server = AdminServer(routes, host=host, port=wanted)
            with contextlib.suppress(Refused):
                log.info("the table worker has started", extra={"listener": host_and_port(host, await server.start())})
                return server
        raise Refused(f"cannot listen on {host_and_port(host, wanted)}; name another address with --listen")

    def _readiness(self, _: Request) -> Response:
        return text("ready") if self._has_listed else text("the topics have not been listed yet", 503)

    def _scrape(self, _: Request) -> Response:
        return Response(body=self._metrics.text(self._metrics.samples()), content_type=CONTENT_TYPE)

    def _samples(self) -> Iterator[Sample]:
        yield Sample(CONNECTED, int(self._has_listed and "list the topics" not in self._failures))
        yield Sample(RESTARTS, self._restarts)
        for table in self._tables.values():
            yield from samples_of(table)

    async def _repeat(self, action: str, once: Callable[[], Awaitable[None]], pause_s: float) -> None:
        """Call `once` forever, and log when it begins to fail, fails differently or recovers."""
        while True:
            cpu_s = time.process_time()
            try:
                await once()
                if self._failures.pop(action, None):
                    log.info(f"the worker can {action} again")
            except UnavailableError as error:
                if self._failures.get(action) != str(error):
                    log.warning(f"the worker cannot {action}", extra={"reason": str(error)})
                self._failures[action] = str(error)
            await asyncio.sleep(max(pause_s, _IDLE_PER_BUSY * (time.process_time() - cpu_s)))

    async def _publish(self) -> None:
        await publish(self._cluster, self._tables)

    async def _discover(self) -> None:
        await self._reload_changed_files()
        cluster_id, topics = await asyncio.to_thread(self._cluster.topics)
        enabled = {name: each for name, each in topics.items() if each is not None and is_enabled(each.configs)}
        ids = await asyncio.to_thread(self._cluster.topic_ids, enabled)
        await self._add({name: enabled[name] for name in ids.keys() - self._tables.keys()})
        self._has_listed = True
        unreadable = {name for name, each in topics.items() if each is None}
        if new := unreadable - self._unreadable:
            log.warning("the configs of topics cannot be read; check the ACLs", extra={"topics": ",".join(sorted(new))})
        self._unreadable = unreadable
        for name, table in list(self._tables.items()):
            if name in ids:
                table.topic = enabled[name]
                self._plan(table, cluster_id, ids[name])
            elif name not in unreadable:
                log.info("table is switched off, or its topic is deleted", extra={"topic": name})
                del self._tables[name]
                self._monitors.pop(name).cancel()
        self._assign()

    async def _add(self, topics: Mapping[str, Topic]) -> None:
        published = {}
        if topics:
            with contextlib.suppress(UnavailableError):  # it is only shown until the table has been opened
                published = await asyncio.to_thread(self._cluster.published)
        for name, topic in topics.items():
            table = self._tables[name] = Table(topic=topic)
            table.published = published.get(name, table.published)
            self._monitors[name] = self._tasks.create_task(self._measure(table))

    def _plan(self, table: Table, cluster_id: str, topic_id: str) -> None:
        before = table.job
        try:
            table.job, table.refusal = job_of(cluster_id, table.topic, topic_id, self._settings.namespaces), ""
        except ValueError as error:
            if table.refusal != str(error):
                log.error("table is halted", extra={"topic": table.topic.name, "reason": str(error)})
            table.job, table.refusal = None, str(error)
        if before and table.job and not table.job.continues(before):
            table.published = Published({}, None)

    async def _measure(self, table: Table) -> None:
        monitor = Monitor(table)
        while True:
            async with self._measuring:
                await monitor.measure(self._cluster, self._connections.kafka)
            await asyncio.sleep(self._settings.poll_s)

    def _assign(self) -> None:
        jobs = {name: table.job for name, table in self._tables.items() if table.job is not None}
        shares = spread([each.jobs for each in self._processes], jobs, self._settings.processes)
        while len(self._processes) < len(shares):
            self._processes.append(TableProcess(self._connections, self._note_progress, self._note_death))
        for process, share in zip(self._processes, shares, strict=True):
            process.assign(share)

    def _note_progress(self, process: TableProcess, reports: Mapping[str, Progress]) -> None:
        for name, progress in reports.items():
            if name in process.jobs and name in self._tables:
                self._tables[name].note(progress)

    def _note_death(self, process: TableProcess, cause: str) -> None:
        self._restarts += 1
        for name in process.jobs.keys() & self._tables.keys():
            self._tables[name].note_death(cause)

    async def _stop_processes(self) -> None:
        await asyncio.gather(*(each.stop() for each in self._processes))
        self._processes = []

    def _connect(self) -> tuple[Connections, Cluster]:
        connections = self._settings.load()
        try:
            return connections, Cluster(connections.kafka)
        except UnavailableError as error:
            raise Refused(str(error)) from error

    async def _reload_changed_files(self) -> None:
        """Restart the table processes with new settings if a credential or certificate file has changed."""
        digest = await asyncio.to_thread(self._digest_of_files)
        if digest == self._digest:
            return
        self._digest = digest
        try:
            self._connections, self._cluster = await asyncio.to_thread(self._connect)
        except Refused as error:
            log.error("changed settings are invalid, so the old ones stay in use", extra={"reason": str(error)})
            return
        log.info("settings or credentials have changed, so the table processes restart")
        await self._stop_processes()
        for table in self._tables.values():
            table.progress = None

    def _digest_of_files(self) -> bytes:
        digest = hashlib.sha256()
        for path in self._settings.files(self._connections):
            with contextlib.suppress(OSError):
                digest.update(path.read_bytes())
        return digest.digest()
