"""Runs the tasks of each link while this broker is the active controller."""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Final

from automq_broker.concurrency.backoff import Backoff
from automq_broker.concurrency.gather import gather_or_cancel
from automq_broker.link.control.acl_sync import sync_acls
from automq_broker.link.control.context import TRANSIENT, Context
from automq_broker.link.control.cutover import Cutovers
from automq_broker.link.control.last_known import LastKnownWriter
from automq_broker.link.control.monitor import Monitor, StartTask
from automq_broker.link.control.source_gaps import SourceGapsSync
from automq_broker.link.control.topic_sync import TopicSync
from automq_broker.link.rules.notes import Notes
from automq_broker.metadata import keyspaces, links
from automq_broker.metadata.links import Link
from automq_broker.metadata.records import ConfigsChanged, Record, of_kind
from automq_broker.metadata.rows import LINK_CONFIG

log = logging.getLogger("automq.link")

SYNC_INTERVAL_S: Final = 5.0
_FAILING_S: Final = 20.0
"""How long a step must fail before the status shows it. A topic that is gone at the source has failed by then."""
_ROLE_POLL_S: Final = 0.25
_DEADLINE_POLL_S: Final = 0.25


class LinkTasks:
    """The controller's work for one link. Separate tasks keep a slow synchronisation from delaying a cut-over."""

    def __init__(self, context: Context, monitor: Monitor, name: str) -> None:
        self._context = context
        self._monitor = monitor
        self._name = name
        self._topics = TopicSync(context)
        self._last_known = LastKnownWriter(context)
        self._source_gaps = SourceGapsSync(context)
        self._failing_since: dict[str, float] = {}
        self.cutovers = Cutovers(context)
        self.link_changed = asyncio.Event()
        self.rows_changed = asyncio.Event()

    async def run(self) -> None:
        """Run until cancelled."""
        loops = (
            self._repeat("synchronisation", self._synchronise, self.link_changed),
            self._repeat("cut-over", self._cut_over, self.rows_changed),
            self._repeat("measurement", self._measure, asyncio.Event()),
            self._repeat("offset gaps", self._read_gaps, asyncio.Event()),
        )
        await gather_or_cancel([asyncio.create_task(each) for each in loops])

    async def _synchronise(self, link: Link) -> float:
        async with self._watching("TopicSyncFailed", "new topics, partitions or configs are not copied") as troubles:
            if not link.is_paused:
                troubles.append(await self._topics.step(link))
        async with self._watching("AclSyncFailed", "ACLs are not copied"):
            if link.copies_acls and not link.is_paused:
                await sync_acls(self._context, link)
        return SYNC_INTERVAL_S

    async def _cut_over(self, link: Link) -> float:
        async with self._watching("CutoverStalled", "a cut-over cannot be finished, or its fence cannot be lifted"):
            return _DEADLINE_POLL_S if await self.cutovers.step(link) else SYNC_INTERVAL_S

    @contextlib.asynccontextmanager
    async def _watching(self, reason: str, what: str) -> AsyncIterator[list[str]]:
        """Keep a note for the status while the block keeps raising an error, or adding a trouble to the list."""
        troubles: list[str] = []
        try:
            yield troubles
        except TRANSIENT as error:
            await self._note(reason, f"{what}: {error}")
            raise
        await self._note(reason, f"{what}: {troubles[0]}" if any(troubles) else "")

    async def _note(self, reason: str, message: str) -> None:
        metadata, now = self._context.metadata, self._context.clock.monotonic()
        noted = Notes.FAILING_STEPS.of(metadata.state, self._name).get(reason, "")
        with contextlib.suppress(*TRANSIENT):  # the step is repeated, and so is this
            if not message:
                self._failing_since.pop(reason, None)
                if noted:
                    await metadata.submit(Notes.FAILING_STEPS.changing(self._name, {}, [reason]))
            elif now - self._failing_since.setdefault(reason, now) >= _FAILING_S and message != noted:
                await metadata.submit(Notes.FAILING_STEPS.changing(self._name, {reason: message}))

    async def _measure(self, link: Link) -> float:
        if (measured := await self._monitor.recent(link)) is not None:
            await self._last_known.store_if_due(link, measured)
        return SYNC_INTERVAL_S

    async def _read_gaps(self, link: Link) -> float:
        measured = self._monitor.last(link)
        if measured is not None and measured.source is not None and measured.source.is_automq:
            await self._source_gaps.step(link)
        return SYNC_INTERVAL_S

    async def _repeat(self, what: str, step: Callable[[Link], Awaitable[float]], wake: asyncio.Event) -> None:
        """Repeat `step` after the delay that it returns, or as soon as `wake` is set. Each new error is logged once."""
        backoff, logged = Backoff(0.1, SYNC_INTERVAL_S), ""
        while True:
            wake.clear()
            try:
                delay_s = await step(self._context.link(self._name))
                backoff.reset()
                logged = ""
            except TRANSIENT as error:
                delay_s = backoff.next_s()
                if str(error) != logged:
                    logged = str(error)
                    log.warning("link step will be repeated", extra={"link": self._name, "step": what, "error": logged})
            await _wait(wake, delay_s)


class ControlLoop:
    """Starts and stops the `LinkTasks` as links and the controller role come and go."""

    def __init__(self, context: Context, monitor: Monitor, start_task: StartTask) -> None:
        self._context = context
        self._monitor = monitor
        self._start_task = start_task
        self._links_changed = asyncio.Event()
        self.running: dict[str, LinkTasks] = {}
        context.metadata.subscribe(self._on_records, lambda _: self._wake(is_link=True))

    async def run(self) -> None:
        """Run until cancelled. In a cluster without links, it sleeps until one is created."""
        metadata = self._context.metadata
        tasks: dict[str, asyncio.Task[None]] = {}
        try:
            while True:
                self._links_changed.clear()
                names = [each.name for each in links.all_links(metadata.state)]
                wanted = names if metadata.is_active_controller else []
                for name in [name for name in tasks if name not in wanted]:
                    tasks.pop(name).cancel()
                    del self.running[name]
                for name in [name for name in wanted if name not in tasks]:
                    self.running[name] = LinkTasks(self._context, self._monitor, name)
                    tasks[name] = self._start_task(f"link {name}", self.running[name].run())
                await _wait(self._links_changed, _ROLE_POLL_S if names else None)
        finally:
            self.running.clear()
            for task in tasks.values():
                task.cancel()

    def _on_records(self, records: Sequence[Record]) -> None:
        for record in of_kind(records, ConfigsChanged):
            if keyspaces.LINKS.is_changed_by(record):
                self._wake(is_link=True)
            elif self.running and LINK_CONFIG in record.upserts:
                self._wake(is_link=False)

    def _wake(self, *, is_link: bool) -> None:
        if is_link:
            self._links_changed.set()
        for each in self.running.values():
            each.rows_changed.set()
            if is_link:
                each.link_changed.set()


async def _wait(event: asyncio.Event, timeout_s: float | None) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()
