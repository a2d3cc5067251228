"""One broker's link control: the admin API's calls, the controller's loop, and the gauges."""

from collections import Counter
from collections.abc import Awaitable, Iterator, Sequence

from automq_broker.contract import admin, metrics
from automq_broker.contract.admin import links as api
from automq_broker.contract.metrics import Sample
from automq_broker.kernel.errors import Bug
from automq_broker.link.control import changes, check, definitions, health, promotion, verify
from automq_broker.link.control.context import Context, Linked
from automq_broker.link.control.loop import ControlLoop
from automq_broker.link.control.monitor import Measurement, Monitor, StartTask
from automq_broker.link.control.views import LinkViews
from automq_broker.metadata import links
from automq_broker.metadata.links import Link, TopicState


class LinkControl:
    """Owns a broker's link control. Run `loop.run()` for as long as the broker serves."""

    def __init__(self, context: Context, start_task: StartTask) -> None:
        self._context = context
        self._monitor = Monitor(context, start_task)
        self.views = LinkViews(context, self._monitor)
        self.loop = ControlLoop(context, self._monitor, start_task)

    async def act(self, request: admin.Question) -> admin.Answer:
        """Answer a POST of `admin.LINK_CALLS`. Raises UnknownLink, Refused, ClientFault, Retry and NotMine."""
        context = self._context
        answer: Awaitable[admin.Answer]
        match request:
            case api.CheckLinkRequest():
                answer = check.check(context, request)
            case api.LinksRequest():
                answer = definitions.apply(context, request)
            case api.VerifyLinkRequest():
                answer = verify.verify(context, request)
            case api.PromoteRequest():
                answer = promotion.promote(context, self._monitor, request)
            case api.FailoverRequest():
                answer = promotion.fail_over(context, self._monitor, request)
            case api.ReverseRequest():
                answer = promotion.demote(context, request)
            case api.ChangeLinkRequest():
                answer = changes.change(context, request)
            case _:
                raise Bug(f"{type(request).__name__} is in the contract and not served")
        return await answer

    def samples(self) -> Iterator[Sample]:
        """Yield the gauges of all links, if this broker is the active controller."""
        for name, tasks in self.loop.running.items():
            if (link := links.link_named(self._context.metadata.state, name)) is not None:
                yield from self._samples_of(link)
                if (duration_s := tasks.cutovers.last_duration_s) is not None:
                    yield Sample(metrics.LINK_CUTOVER, duration_s, (name,))

    def _samples_of(self, link: Link) -> Iterator[Sample]:
        topics, label = self._context.topics(link.name), (link.name,)
        summary = self.views.summary(link, topics)
        yield Sample(metrics.LINK_PAUSED, int(link.is_paused), label)
        for state in api.TOPIC_STATES:
            yield Sample(metrics.LINK_TOPICS, summary.topic_states.get(state, 0), (link.name, state))
        for reason, count in Counter(t.row.reason for t in topics if t.row.state is TopicState.FAILED).items():
            yield Sample(metrics.LINK_FAILED_TOPICS, count, (link.name, str(reason)))
        yield Sample(metrics.LINK_MISSED_OFFSETS, summary.missed_offsets, label)
        measured = self._monitor.last(link)
        for reason, count in Counter(it.reason for it in health.stalls(self._context, link, topics, measured)).items():
            yield Sample(metrics.LINK_STALLED, count, (link.name, reason))
        if measured is None:
            return
        if unlinked := sum(each.reason != "Pending" for each in measured.unlinked):
            yield Sample(metrics.LINK_STALLED, unlinked, (link.name, "TopicsNotLinked"))
        for state in api.GROUP_STATES:
            yield Sample(metrics.LINK_GROUPS, summary.group_states.get(state, 0), (link.name, state))
        yield Sample(metrics.LINK_SOURCE_REACHABLE, int(measured.source_problem is None), label)
        if measured.source_problem is None or summary.stray_offsets:
            yield Sample(metrics.LINK_STRAY_OFFSETS, summary.stray_offsets, label)
        yield Sample(metrics.LINK_RETENTION_USED, self._retention_used(topics, measured), label)
        if summary.lag_seconds is not None:
            yield Sample(metrics.LINK_LAG, summary.lag_seconds, label)
        if summary.progress is not None:
            yield Sample(metrics.LINK_LAG_OFFSETS, summary.progress.lag_offsets, label)

    def _retention_used(self, topics: Sequence[Linked], measured: Measurement) -> float:
        ratio = 0.0
        for each in topics:
            lag = measured.lags.get(each.name)
            if lag is None or not lag.lag_seconds or each.row.state not in (TopicState.FOLLOWING, TopicState.PAUSED):
                continue
            for policy, name in (("delete", "retention.ms"), ("compact", "delete.retention.ms")):
                limit_ms = int(each.topic.configs.get(name) or self._context.default_config(name))
                if policy in each.topic.configs.get("cleanup.policy", "delete") and limit_ms > 0:
                    ratio = max(ratio, 1000 * lag.lag_seconds / limit_ms)
        return ratio
