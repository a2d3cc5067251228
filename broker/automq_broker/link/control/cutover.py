"""Finishes the cut-overs, failovers and demotions of one link, at the active controller.

A cut-over begins when `promotion` commits its topics as DRAINING, which stops forwarding. From then on producers wait.

1. Fence the source, unless the producers have stopped, and commit `may_seal`.
2. Wait until the leaders have copied everything and sealed.
3. After a quiet time, compare the source's topics and end offsets with the seals.
4. Set the source's guarantees (`guarantees`), and commit PROMOTED for all topics together.

A difference, a failed topic or the deadline returns all topics to FOLLOWING, and the fence is lifted. Every commit
names the attempt that it expects, so of an abort and a promotion exactly one succeeds.
"""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Sequence
from typing import Final

from automq_broker.link.control import fence, guarantees
from automq_broker.link.control.context import Context, Linked, error_name, listed, partitions_of
from automq_broker.link.control.discovery import mismatch
from automq_broker.link.rules.progress import PartitionProgress
from automq_broker.link.source import Position, SourceError, SourceUnavailable
from automq_broker.metadata import links
from automq_broker.metadata.links import NOT_SEALED, Link, TopicState

log = logging.getLogger("automq.link")

QUIET_S: Final = 0.5
"""The time after the last seal in which a write that was under way at the source can still cancel the cut-over."""

_WATCH_S: Final = 2.0
"""How often the partitions that are sealed already are checked while others are not."""

_STEP_TIMEOUT_S: Final = 10.0
"""The longest time for which a source that hangs delays the link's other steps, such as a failover."""

_UNFENCED: Final = (TopicState.FOLLOWING, TopicState.PAUSED, TopicState.FAILED)


class Cutovers:
    """Takes the next step of each of a link's cut-overs. It keeps nothing that a new controller would need."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._watched_at: dict[int, float] = {}
        self._last_error = ""
        self.last_duration_s: float | None = None
        """The duration of the last cut-over that this controller completed."""

    async def step(self, link: Link) -> bool:
        """Take all steps that are due, and return whether a deadline is pending. Raises what `TRANSIENT` lists."""
        topics = self._context.topics(link.name)
        await self._finish_sealed(link, topics)
        batches: dict[int, list[Linked]] = defaultdict(list)
        for each in topics:
            if each.row.state is TopicState.DRAINING:
                batches[each.row.since_ms].append(each)
        now = self._context.clock.monotonic()
        self._watched_at = {key: self._watched_at.get(key, now) for key in batches}
        for batch in batches.values():
            await self._advance(link, batch)
        await self._leave_out_promoted(link, topics)
        await guarantees.give_late(self._context, link, topics)
        # ORDER: fences are created and lifted by this one task, so a lift never overtakes the next cut-over's fence.
        if fenced := [each for each in topics if each.row.has_fenced_source and each.row.state in _UNFENCED]:
            await self._lift(link, fenced)
        return bool(batches)

    async def _finish_sealed(self, link: Link, topics: Sequence[Linked]) -> None:
        """Promote the sealed topics of a failover, and let sealed demoted topics follow unless the link is paused."""
        following = {} if link.is_paused else {TopicState.DEMOTING: TopicState.FOLLOWING}
        after = {TopicState.FAILING_OVER: TopicState.PROMOTED, **following}
        sealed = [each for each in topics if each.row.state in after and each.is_sealed]
        failed_over = [each for each in sealed if each.row.state is TopicState.FAILING_OVER]
        if refusals := await guarantees.give(self._context, link, failed_over, is_failover=True):
            log.warning("failover without a guarantee", extra={"link": link.name, "detail": listed(refusals)})
        now_ms = self._context.clock.now_ms()
        await self._context.change(each.changed(state=after[each.row.state], since_ms=now_ms) for each in sealed)

    async def _leave_out_promoted(self, link: Link, topics: Sequence[Linked]) -> None:
        """Record the promoted names, so that a topic which a user deletes here is not copied again."""
        left_out = links.left_out_topics(self._context.metadata.state, link.name)
        if names := [t.name for t in topics if t.row.state is TopicState.PROMOTED and t.name not in left_out]:
            await self._context.metadata.submit(links.leaving_out(link.name, added=names))

    async def _lift(self, link: Link, topics: Sequence[Linked]) -> None:
        try:
            async with asyncio.timeout(_STEP_TIMEOUT_S):
                await fence.lift(self._context.leaders.source_of(link), topics)
        except TimeoutError:
            raise SourceUnavailable("the source did not delete the ACLs of the fence in time") from None
        await self._context.change(each.changed(has_fenced_source=False, has_opened_source=False) for each in topics)
        _log_step("fence lifted", link, topics)

    async def _advance(self, link: Link, batch: Sequence[Linked]) -> None:
        context, row = self._context, batch[0].row
        left_s = (row.deadline_ms - context.clock.now_ms()) / 1000
        if len(batch) < row.cutover_topics:
            await self._give_up(link, batch, "TopicFailed", "Another topic of the same cut-over has failed.")
        elif left_s <= 0:
            await self._give_up(link, batch, "Timeout", await self._why_late(link, batch))
        else:
            try:
                async with asyncio.timeout(min(left_s, _STEP_TIMEOUT_S)):
                    await self._take_step(link, batch)
            except TimeoutError:
                self._last_error = "the source did not answer"
            except SourceError as error:  # repeated until the deadline, because the source may be restarting
                self._last_error = str(error)
                if error.reason == "denied":
                    await self._give_up(link, batch, "SourceRefused", f"The source refused a request: {error}")

    async def _take_step(self, link: Link, batch: Sequence[Linked]) -> None:
        context, row = self._context, batch[0].row
        if not row.may_seal:
            await fence.create(context.leaders.source_of(link), batch)
            _log_step("source fenced", link, batch)
            await context.change(each.changed(may_seal=True) for each in batch)
            _log_step("leaders asked to seal", link, batch)
            return
        is_sealed = all(each.is_sealed for each in batch)
        if is_sealed:
            _log_step("partitions sealed", link, batch)
            await asyncio.sleep(QUIET_S)
        elif context.clock.monotonic() - self._watched_at[row.since_ms] < _WATCH_S:
            return
        self._watched_at[row.since_ms] = context.clock.monotonic()
        if (difference := await self._difference(link, batch)) is not None:
            await self._give_up(link, batch, *difference)
        elif is_sealed and (refusals := await guarantees.give(context, link, batch, is_failover=False)):
            await self._give_up(link, batch, guarantees.MISSING, f"{listed(refusals, 3)}.")
        elif is_sealed:
            now_ms = context.clock.now_ms()
            await context.change(each.changed(state=TopicState.PROMOTED, since_ms=now_ms) for each in batch)
            self.last_duration_s, self._last_error = max(0, now_ms - row.since_ms) / 1000, ""
            _log_step("topics promoted", link, batch)

    async def _difference(self, link: Link, batch: Sequence[Linked]) -> tuple[str, str] | None:
        """Return how the source differs from the sealed partitions. Raises SourceError if that is unknown."""
        source = self._context.leaders.source_of(link)
        ends = await source.list_offsets(partitions_of(batch), Position.LOG_END)
        topics = (await source.metadata([each.name for each in batch])).topics
        for each in batch:
            topic = topics[each.name]
            if (found := mismatch(each, topic)) is not None:
                return found[0], f"{each.name}: {found[1]}"
            if topic.error:
                raise SourceUnavailable(f"the source answers {error_name(topic.error)} for {each.name}")
            if len(topic.partitions) > len(each.topic.partitions):
                return "PartitionsAdded", f"Partitions were added to {each.name} at the source. Promote it again."
            for partition in each.partitions:
                cut, (error, end) = each.row.cut_offset(partition.partition), ends[partition]
                where = f"{each.name}-{partition.partition}"
                if error:
                    raise SourceUnavailable(f"the source answers {error_name(error)} for {where}")
                if cut not in (NOT_SEALED, end):
                    who = (
                        "a producer has not stopped"
                        if each.row.producers_stopped
                        else "super users and IAM clients pass the fence"
                    )
                    return "SourceWritten", f"The source's end of {where} changed from {cut} to {end}: {who}."
        self._last_error = ""
        return None

    async def _why_late(self, link: Link, batch: Sequence[Linked]) -> str:
        waiting = [p for each in batch for p in each.partitions if each.row.cut_offset(p.partition) == NOT_SEALED]
        if not batch[0].row.may_seal:
            return f"The source was not fenced in time: {self._last_error or 'no controller was active'}."
        if not waiting:
            return f"The source's ends were not confirmed in time: {self._last_error or 'no controller was active'}."
        reported = {
            (each.topic, each.partition): each for each in await self._context.leaders.cluster_progress(link.name)
        }
        why = _why_unsealed(reported.get(waiting[0]))
        names = [f"{each.topic}-{each.partition}" for each in waiting]
        return f"Not copied to the end in time: {listed(names)}. {names[0]}: {why}."

    async def _give_up(self, link: Link, batch: Sequence[Linked], reason: str, detail: str) -> None:
        await self._context.change(given_up(each, reason, detail, self._context.clock.now_ms()) for each in batch)
        self._last_error = ""
        log.warning("cut-over given up", extra={"link": link.name, "reason": str(reason), "detail": detail})


def _why_unsealed(progress: PartitionProgress | None) -> str:
    if progress is None:
        return "its leader does not answer"
    if progress.lag_offsets is None:
        return progress.error or "the source has not reported its end"
    return progress.error or f"it lags by {progress.lag_offsets} offsets"


def _log_step(event: str, link: Link, topics: Sequence[Linked]) -> None:
    log.info(event, extra={"link": link.name, "topics": listed([each.name for each in topics])})


def given_up(linked: Linked, reason: str, detail: str, now_ms: int) -> links.TopicChange:
    """Return the change that ends a topic's cut-over. `has_fenced_source` stays until the fence is lifted."""
    return linked.changed(
        state=TopicState.FOLLOWING, since_ms=now_ms, reason=reason, detail=detail, may_seal=False, deadline_ms=0
    )
