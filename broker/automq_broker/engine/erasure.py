"""One broker's part of `automq cluster erase`: the steps that the controller asks each broker to run, in order.

`cluster_jobs.erasure` drives the steps and checks the result.

Without the command, three loops keep the erasure deadline: `object_compaction.eraser`, the forced passes of `cleaner`,
and `wal.eraser`.
"""

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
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
from automq_broker.wire.apis.k20013_erase_step import EraseStepRequest, EraseStepResponse

_POLL_S = 5.0
"""The longest wait for a step in one call. It is shorter than the timeout of calls between brokers."""

_UPLOAD_S_MAX = 600.0
_UPLOAD_PAUSE_S = 0.5
_PROBLEMS_MAX = 10
_MATCH_COST = 5


class ErasureStep(IntEnum):
    """A step of an erasure. The values are sent between brokers, and a broker refuses one that it does not know.

    SAFETY: 1 stays unused. For it, a broker of release 0.5.0 deletes what can be undone, in every topic.
    """

    CLEAN = 5
    """Upload the WAL and erase it. In the selected topics, apply retention and compact by key."""
    REWRITE = 2
    """Rewrite this broker's objects that hold deleted records."""
    REWRITE_ALL = 3
    """Check the objects of all brokers, and rewrite those that still hold deleted records."""
    RELEASE = 4
    """Stop using the replaced objects and the current block of object ids."""


class TopicSelection:
    """The topics of an erasure: those that match a pattern of `included`, or all if it is empty, except the `excluded`.

    The erasure removes no record from another topic, and reports nothing about it. Raises Refused for an invalid pattern.
    """

    def __init__(self, included: Sequence[str], excluded: Sequence[str]) -> None:
        try:
            self._included = {each: compiled(each) for each in included}
            self._excluded = list(map(compiled, excluded))
        except ValueError as wrong:
            raise Refused(f"a pattern of topics is invalid: {wrong}") from wrong
        self.cost = 2 + _MATCH_COST * (len(included) + len(excluded))
        """The cost of matching one name, as a step of long work."""

    def has(self, topic: str) -> bool:
        """Whether the erasure covers the topic with this name."""
        if any(each.fullmatch(topic.encode()) for each in self._excluded):
            return False
        return not self._included or bool(self.including(topic))

    def including(self, topic: str) -> list[str]:
        """Return the patterns of `included` that match a name."""
        return [text for text, pattern in self._included.items() if pattern.fullmatch(topic.encode())]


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
        self._wanted: EraseStepRequest | None = None
        self._finished: EraseStepRequest | None = None
        self._problems: list[str] = []
        self._changed = asyncio.Condition()

    async def poll(self, job: EraseStepRequest) -> EraseStepResponse:
        """Request a step, and wait some seconds for its end. The same job runs only once."""
        if job.step not in set(ErasureStep):
            problem = "its release differs from the controller's; repeat the erasure after the upgrade"
            return EraseStepResponse(is_finished=True, problems=[problem])
        self._wanted = job
        async with self._changed:
            self._changed.notify_all()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_POLL_S):
                    await self._changed.wait_for(lambda: self._finished == job)
        if self._finished != job:
            return EraseStepResponse(is_finished=False, problems=[])
        return EraseStepResponse(is_finished=True, problems=self._problems)

    async def run(self) -> None:
        """Run the most recently requested step, forever."""
        while True:
            async with self._changed:
                await self._changed.wait_for(lambda: self._wanted != self._finished)
            assert self._wanted is not None
            job = self._wanted
            try:
                problems = await self._run_step(ErasureStep(job.step), TopicSelection(job.topics, job.excluded_topics))
            except (Retry, NotMine, Refused) as error:
                problems = [str(error)]
            if len(problems) > _PROBLEMS_MAX:
                problems[_PROBLEMS_MAX:] = [f"{len(problems) - _PROBLEMS_MAX} more problems"]
            async with self._changed:
                self._finished, self._problems = job, problems
                self._changed.notify_all()

    async def _run_step(self, step: ErasureStep, selection: TopicSelection) -> list[str]:
        await self._metadata.submit(CATCH_UP)
        match step:
            case ErasureStep.CLEAN:
                return await self._clean(selection)
            case ErasureStep.REWRITE:
                return _described(await self._objects.erase_now())
            case ErasureStep.REWRITE_ALL:
                left = await self._objects.erase_now(of_all_brokers=True)
                return _described(left) + await self._partly_deleted(selection)
            case ErasureStep.RELEASE:
                self._ids.give_up()
                return []

    async def _clean(self, selection: TopicSelection) -> list[str]:
        """ORDER: retention and the cleaner see only uploaded records, and only uploaded records leave the WAL."""
        end_lsn = self._appender.durable_lsn
        try:
            async with asyncio.timeout(_UPLOAD_S_MAX):
                while self._trimmer.trim_lsn < end_lsn:
                    self._uploader.press()
                    await asyncio.sleep(_UPLOAD_PAUSE_S)
        except TimeoutError:
            return [f"the WAL was not uploaded within {_UPLOAD_S_MAX:g} s; see the broker's log"]
        await self._retention.run_once(selection.has)
        problems = await self._hidden_records.expire_due()
        problems += await self._cleaner.clean_now(selection.has)
        await self._wal.erase_now()
        return problems

    async def _partly_deleted(self, selection: TopicSelection) -> list[str]:
        problems = []
        ends = await self._objects.partly_deleted()
        state = self._metadata.state
        for stream_id, end in sorted(ends.items()):
            if (stream := state.streams.get(stream_id)) is None or stream.topic_id in state.trash:
                continue
            if selection.has(name := state.stored_topics[stream.topic_id].name):
                problems.append(
                    f"{name}-{stream.partition} starts inside a batch, whose deleted "
                    f"records stay until all records below offset {end} are deleted"
                )
        return problems


def _described(left: Mapping[ObjectId, str]) -> list[str]:
    return [f"object {object_id} holds deleted records: {reason}" for object_id, reason in left.items()]
