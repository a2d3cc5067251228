"""Builds the admin API's list and status of links from the metadata and the last measurement."""

import asyncio
from collections import Counter
from collections.abc import Sequence
from typing import Final

from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.contract.admin import PAGE_ROWS_MAX
from automq_broker.contract.admin import links as api
from automq_broker.contract.terminal import shell_command
from automq_broker.kernel.steps import mapped
from automq_broker.link.control import health
from automq_broker.link.control.context import Context, Linked, problem
from automq_broker.link.control.monitor import Measurement, Monitor, TopicLag, lag_seconds_of, progress_of
from automq_broker.link.control.topic_sync import dropped_configs
from automq_broker.link.rules.groups import GroupStatus
from automq_broker.metadata import links
from automq_broker.metadata.links import EARLIEST, Link, Reason, TopicState

_PROBLEMS_MAX: Final = 100
_TOPIC_COST: Final = 15
_COPIED: Final = (TopicState.FOLLOWING, TopicState.PAUSED, TopicState.DRAINING)


class LinkViews:
    """Answers GET /v1/links and GET /v1/link-status, each within two seconds."""

    def __init__(self, context: Context, monitor: Monitor) -> None:
        self._context = context
        self._monitor = monitor

    async def links(self) -> api.Links:
        """Return all links."""
        await asyncio.gather(*map(self._monitor.recent, links.all_links(self._context.metadata.state)))
        state = self._context.metadata.state
        summaries = tuple(self.summary(link, self._context.topics(link.name)) for link in links.all_links(state))
        return api.Links(links=summaries, is_enabled=True)

    async def status(self, name: str, after: str = "", limit: int = PAGE_ROWS_MAX) -> api.LinkStatus:
        """Return a link with the topics whose names sort after `after`. Raises UnknownLink."""
        await self._monitor.recent(self._context.link(name))
        link, topics = self._context.link(name), self._context.topics(name)
        measured = self._monitor.last(link)
        rest = [each for each in topics if each.name > after]
        groups = [] if after else self._groups(link, measured)
        rows = mapped(lambda each: self._topic(link, each, measured), rest[:limit], _TOPIC_COST)
        return api.LinkStatus(
            link=self.summary(link, topics),
            topics=tuple(await run_sliced(rows, Priority.URGENT)),
            groups=tuple(groups),
            next=rest[limit - 1].name if len(rest) > limit else None,
        )

    def summary(self, link: Link, topics: Sequence[Linked]) -> api.Link:
        """Return a link's settings and totals, without measuring."""
        measured = self._monitor.last(link)
        problems = [problem(t.name, t.row.reason, _detail(t)) for t in topics if t.row.state is TopicState.FAILED]
        lags = None
        if measured is not None:
            names = {each.name for each in topics}
            problems += [each for each in measured.unlinked if each.subject not in names]
            lags = _copied_lags(topics, measured)
        moved = links.moved_groups(self._context.metadata.state, link.name)
        arrived = moved.keys() - links.local_groups(self._context.metadata.state, link.name).keys()
        known = {each.name for each in measured.groups.groups} if measured else set()
        return api.Link(
            name=link.name,
            bootstrap=link.bootstrap,
            login=link.login,
            topics=link.topics,
            exclude_topics=link.excluded_topics,
            groups=link.groups,
            exclude_groups=link.excluded_groups,
            acls=link.copies_acls,
            start_time_ms=None if link.from_ms == EARLIEST else link.from_ms,
            bytes_per_second=link.bytes_per_second,
            paused=link.is_paused,
            adopt=link.adopts,
            source_cluster_id=link.source_cluster_id,
            source_problem=None if measured is None else measured.source_problem,
            measured_ms=None if measured is None else measured.at_ms,
            topic_states=Counter(_shown_state(link, each) for each in topics),
            group_states=+Counter({api.FOLLOWED: len(known - moved.keys()), api.MOVED: len(arrived)}),
            progress=None if lags is None else progress_of(lags),
            lag_seconds=None if lags is None else lag_seconds_of(lags),
            stray_offsets=0 if measured is None else sum(measured.strays.values()),
            missed_offsets=sum(health.missed_offsets(self._context, link, each) for each in topics),
            problems=tuple(problems[:_PROBLEMS_MAX]),
            stalled=tuple(health.stalls(self._context, link, topics, measured)[:_PROBLEMS_MAX]),
            warnings=tuple(health.warnings(self._context, link, topics, measured)[:_PROBLEMS_MAX]),
        )

    def _topic(self, link: Link, linked: Linked, measured: Measurement | None) -> api.LinkedTopic:
        lag = measured.lags.get(linked.name) if measured is not None and linked.row.state in _COPIED else None
        state = _shown_state(link, linked)
        reason, message = linked.row.reason, _detail(linked)
        if lag is not None and not reason and state != TopicState.PAUSED:
            message = lag.leader_error or lag.forwarding_error
        return api.LinkedTopic(
            name=linked.name,
            state=state,
            partitions=len(linked.topic.partitions),
            reason=reason,
            message=message,
            progress=None if lag is None else progress_of([lag]),
            lag_seconds=None if lag is None else lag_seconds_of([lag]),
            stray_offsets=0 if measured is None else measured.strays.get(linked.name, 0),
            missed_offsets=health.missed_offsets(self._context, link, linked),
            dropped_configs=dropped_configs(self._context, link.name, linked.name),
        )

    def _groups(self, link: Link, measured: Measurement | None) -> list[api.LinkedGroup]:
        """Return one page of groups by name. If there are more, those with a note come before the cut."""
        moved = links.moved_groups(self._context.metadata.state, link.name)
        arrived = moved.keys() - links.local_groups(self._context.metadata.state, link.name).keys()
        known = {name: GroupStatus(name=name, state=api.MOVED) for name in arrived}
        known |= {each.name: each for each in (measured.groups.groups if measured else ())}
        shown = sorted(sorted(known, key=lambda name: (not known[name].detail, name))[:PAGE_ROWS_MAX])
        return [
            api.LinkedGroup(
                name=name,
                state=api.MOVED if name in moved else api.FOLLOWED,
                reason=known[name].reason,
                message=known[name].detail,
            )
            for name in shown
        ]


def _copied_lags(topics: Sequence[Linked], measured: Measurement) -> list[TopicLag] | None:
    """Return the lags of the topics that are being copied, or None if their total would not describe the link."""
    copied = [each.name for each in topics if each.row.state in _COPIED]
    if not all(name in measured.lags for name in copied):
        return None
    has_failed = any(each.row.state is TopicState.FAILED for each in topics)
    if not copied and (has_failed or measured.source_problem is not None):
        return None
    return [measured.lags[name] for name in copied]


def _detail(linked: Linked) -> str:
    if linked.row.state is TopicState.FAILED and linked.row.reason == Reason.OVERRUN:
        resume = shell_command("automq link resume", linked.row.link, linked.name)
        return f"{linked.row.detail}. `{resume}` continues at the source's start"
    return linked.row.detail


def _shown_state(link: Link, linked: Linked) -> str:
    is_paused = link.is_paused and linked.row.state is TopicState.FOLLOWING
    return (TopicState.PAUSED if is_paused else linked.row.state).value
