"""One broker's part of `automq cluster erase`: the steps that the controller asks each broker to run, in order.

`cluster_jobs.erasure` drives the steps and checks the result.
"""

import asyncio
import contextlib
from collections.abc import Callable, Mapping, Sequence
from enum import IntEnum

from automq_broker.engine.cleaner.cleaner import Cleaner
from automq_broker.engine.object_compaction.eraser import ObjectEraser
from automq_broker.engine.produce.appender import Appender
from automq_broker.engine.retention.enforcer import Retention
from automq_broker.engine.retention.hidden_records import HiddenRecords
from automq_broker.engine.upload.id_allocator import ObjectIds
from automq_broker.engine.upload.uploader import Uploader
from automq_broker.engine.wal.eraser import WalEraser
from automq_broker.engine.wal.trimmer import WalTrimmer
from automq_broker.kernel.errors import NotMine, Refused, Retry
from automq_broker.kernel.ids import ObjectId
from automq_broker.kernel.regex import compiled
from automq_broker.metadata.commands import CATCH_UP
from automq_broker.ports import Metadata

_POLL_S = 5.0
"""The longest wait for a step in one call. It is shorter than the timeout of calls between brokers."""

_UPLOAD_S_MAX = 600.0
_UPLOAD_PAUSE_S = 0.5
_PROBLEMS_MAX = 10


class Step(IntEnum):
    """A step of an erasure. The values are sent between brokers."""

    CLEAN = 1
    """Upload the WAL and erase it, apply retention, delete the hidden records, and compact by key."""
    REWRITE = 2
    """Rewrite this broker's objects that hold deleted records."""
    REWRITE_ALL = 3
    """Check the objects of all brokers, and rewrite those that still hold deleted records."""
    RELEASE = 4
    """Stop using the replaced objects and the current block of object ids."""


def topic_filter(excluded: Sequence[str]) -> Callable[[str], bool]:
    """Return whether the records that a topic must keep are reported. Raises Refused for an invalid pattern.

    Some topics, such as those of Kafka Streams, always have recent tombstones or start inside a batch.
    """
    try:
        patterns = list(map(compiled, excluded))
    except ValueError as wrong:
        raise Refused(f"a pattern of excluded topics is invalid: {wrong}") from wrong
    return lambda topic: not any(each.fullmatch(topic.encode()) for each in patterns)


class BrokerEraser:
    """Runs the steps of an erasure on this broker, one at a time, in the task of `run`."""

    def __init__(
        self,
        *,
        metadata: Metadata,
        appender: Appender,
        uploader: Uploader,
        trimmer: WalTrimmer,
        wal: WalEraser,
        retention: Retention,
        hidden_records: HiddenRecords,
        cleaner: Cleaner,
        objects: ObjectEraser,
        ids: ObjectIds,
    ) -> None:
        self._metadata = metadata
        self._appender = appender
        self._uploader = uploader
        self._trimmer = trimmer
        self._wal = wal
        self._retention = retention
        self._hidden_records = hidden_records
        self._cleaner = cleaner
        self._objects = objects
        self._ids = ids
        self._wanted: tuple[int, Step, Sequence[str]] | None = None
        self._finished: tuple[int, Step, Sequence[str]] | None = None
        self._problems: list[str] = []
        self._changed = asyncio.Condition()

    async def poll(self, job_id: int, step: Step, excluded_topics: Sequence[str]) -> list[str] | None:
        """Request a step, and return its problems, or None if it has not finished yet. The same job runs only once."""
        job = self._wanted = job_id, step, excluded_topics
        async with self._changed:
            self._changed.notify_all()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_POLL_S):
                    await self._changed.wait_for(lambda: self._finished == job)
        return self._problems if self._finished == job else None

    async def run(self) -> None:
        """Run the most recently requested step, forever."""
        while True:
            async with self._changed:
                await self._changed.wait_for(lambda: self._wanted != self._finished)
            assert self._wanted is not None
            job = self._wanted
            try:
                problems = await self._run_step(job[1], topic_filter(job[2]))
            except (Retry, NotMine, Refused) as error:
                problems = [str(error)]
            if len(problems) > _PROBLEMS_MAX:
                problems[_PROBLEMS_MAX:] = [f"{len(problems) - _PROBLEMS_MAX} more problems"]
            async with self._changed:
                self._finished, self._problems = job, problems
                self._changed.notify_all()

    async def _run_step(self, step: Step, is_reported: Callable[[str], bool]) -> list[str]:
        await self._metadata.submit(CATCH_UP)
        match step:
            case Step.CLEAN:
                return await self._clean(is_reported)
            case Step.REWRITE:
                return _described(await self._objects.erase_now())
            case Step.REWRITE_ALL:
                left = await self._objects.erase_now(of_all_brokers=True)
                return _described(left) + await self._partly_deleted(is_reported)
            case Step.RELEASE:
                self._ids.give_up()
                return []

    async def _clean(self, is_reported: Callable[[str], bool]) -> list[str]:
        """ORDER: retention and the cleaner see only uploaded records, and only uploaded records leave the WAL."""
        end_lsn = self._appender.durable_lsn
        try:
            async with asyncio.timeout(_UPLOAD_S_MAX):
                while self._trimmer.trim_lsn < end_lsn:
                    self._uploader.press()
                    await asyncio.sleep(_UPLOAD_PAUSE_S)
        except TimeoutError:
            return [f"the WAL was not uploaded within {_UPLOAD_S_MAX:g} s; see the broker's log"]
        await self._retention.run_once()
        problems = await self._hidden_records.erase_now()
        problems += await self._cleaner.clean_now(is_reported)
        await self._wal.erase_now()
        return problems

    async def _partly_deleted(self, is_reported: Callable[[str], bool]) -> list[str]:
        problems, ends, state = [], await self._objects.partly_deleted(), self._metadata.state
        for stream_id, end in sorted(ends.items()):
            if (stream := state.streams.get(stream_id)) is None or stream.topic_id in state.trash:
                continue
            if is_reported(name := state.stored_topics[stream.topic_id].name):
                problems.append(
                    f"{name}-{stream.partition} starts inside a batch, whose deleted "
                    f"records stay until all records below offset {end} are deleted"
                )
        return problems


def _described(left: Mapping[ObjectId, str]) -> list[str]:
    return [f"object {object_id} holds deleted records: {reason}" for object_id, reason in left.items()]
