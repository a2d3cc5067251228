"""Keeps a link's topics in step with the source: new topics, added partitions, configs, and topics that are gone.

A copy also has its source's replication factor, which decides whether its newest records get a second copy here.
"""

import logging
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple
from uuid import UUID

from automq_broker.concurrency.many_tasks import run_each
from automq_broker.concurrency.time_slicer import Priority, TimeSlicer
from automq_broker.contract.durability import REPLICAS_MAX
from automq_broker.kernel.errors import ClientFault
from automq_broker.link.control import guarantees
from automq_broker.link.control.configs import COPY_COST, CopiedConfigs, copied_configs
from automq_broker.link.control.context import Context, Linked, listed
from automq_broker.link.control.discovery import discover, mismatch
from automq_broker.link.source import SourceMetadata, SourceTopic
from automq_broker.metadata import keyspaces, links, topic_policies
from automq_broker.metadata.commands import CreatePartitions, SetConfigs
from automq_broker.metadata.configs.topic import is_local_config
from automq_broker.metadata.control.topics import PARTITIONS_MAX
from automq_broker.metadata.links import Link, LinkTopics, NewLinkedTopic, TopicState
from automq_broker.metadata.rows import REPLICATION_CONFIG, ResourceType, is_hidden_config

log = logging.getLogger("automq.link")

TOPICS_PER_STEP: Final = 200
"""The topics in one config request. It bounds the time for which a step blocks the event loop."""
_NEW_TOPICS_PER_COMMIT: Final = 100
"""The controller creates the topics of one command in one step of the event loop."""

GONE_AFTER_S: Final = 15.0
"""How long a topic must be missing or different before it fails. A source broker can answer from old metadata."""

_POLICY: Final = "cleanup.policy"
_SYNCED: Final = (TopicState.FOLLOWING, TopicState.PAUSED)


class Unsynced(NamedTuple):
    """The linked topics that did not get all of the source's configs."""

    unread: set[str]
    """The topics whose configs the source does not report."""
    refused: dict[str, str]
    """The topics whose retention a topic policy refuses, with its message."""


class TopicSync:
    """Synchronises the topics of one link. Each call of `step` reads the source once."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._mismatched_since: dict[UUID, float] = {}
        self._configs_after = ""
        self._unread: set[str] = set()
        """The linked topics whose configs could not be read at their last turn."""
        self._refused: dict[str, str] = {}
        """The linked topics whose configs a topic policy refused at their last turn, with its message."""

    async def step(self, link: Link) -> str:
        """Make all changes that are due, and say what single topics still lack. Raises the errors in `TRANSIENT`."""
        context = self._context
        known = [each for each in context.topics(link.name) if each.row.state in _SYNCED]
        source = await context.leaders.source_of(link).metadata()
        await self._fail_mismatched(link, known, source)
        troubles = await self._add_partitions(known, source)
        await self._follow_factors(known, source)
        for chunk in _chunks(discover(context.metadata.state, link, source).new):
            troubles += await self._link(link, chunk, is_source_automq=source.is_automq)
        due = [each.name for each in known if each.name > self._configs_after][:TOPICS_PER_STEP]
        self._configs_after = due[-1] if due and due[-1] != known[-1].name else ""
        unread, refused = await sync_configs(context, link, due)
        not_due = {each.name for each in known}.difference(due)
        self._unread = self._unread & not_due | unread
        self._refused = {name: why for name, why in self._refused.items() if name in not_due} | refused
        troubles += (f"{name} keeps its retention ({why})" for name, why in sorted(self._refused.items()))
        if self._unread:
            troubles.append(
                f"the configs of {listed(sorted(self._unread))} cannot be read: the login needs DescribeConfigs"
            )
        return listed(troubles, 3)

    async def _fail_mismatched(self, link: Link, known: Sequence[Linked], source: SourceMetadata) -> None:
        context = self._context
        suspects = [each for each in known if mismatch(each, source.topics.get(each.name))]
        if suspects:  # the full list also omits the topics that the login may not describe
            source = await context.leaders.source_of(link).metadata([each.name for each in suspects])
        now, earlier = context.clock.monotonic(), self._mismatched_since
        self._mismatched_since, changes = {}, []
        for each in suspects:
            if (found := mismatch(each, source.topics.get(each.name))) is None:
                continue
            since = self._mismatched_since[each.topic.topic_id] = earlier.get(each.topic.topic_id, now)
            if now - since >= GONE_AFTER_S:
                reason, detail = found
                now_ms = context.clock.now_ms()
                changes.append(each.changed(state=TopicState.FAILED, reason=reason, detail=detail, since_ms=now_ms))
                log.error("linked topic failed", extra={"link": link.name, "topic": each.name, "reason": str(reason)})
        await context.change(changes)

    async def _add_partitions(self, known: Sequence[Linked], source: SourceMetadata) -> list[str]:
        """Add the source's new partitions, and say why each topic that could not grow was refused."""
        refusals = []
        for each in known:
            topic, present = source.topics.get(each.name), len(each.topic.partitions)
            if topic is not None and len(topic.partitions) > present and not mismatch(each, topic):
                total = min(len(topic.partitions), present + PARTITIONS_MAX)
                try:
                    await self._context.metadata.submit(CreatePartitions(topic_id=each.topic.topic_id, total=total))
                except ClientFault as fault:  # one topic must not hold back the others
                    refusals.append(f"{each.name} cannot grow ({fault})")
        return refusals

    async def _follow_factors(self, known: Sequence[Linked], source: SourceMetadata) -> None:
        """Give each copy the replication factor that its source has now."""
        changes = [
            SetConfigs(
                resource_type=ResourceType.TOPIC,
                resource_name=each.name,
                upserts={REPLICATION_CONFIG: str(_factor(topic))},
                deletes=(),
            )
            for each in known
            if (topic := source.topics.get(each.name)) is not None
            and topic.replication_factor
            and _factor(topic) != each.topic.replication_factor
            and not mismatch(each, topic)
        ]
        await run_each(map(self._change_factor, changes[:TOPICS_PER_STEP]), Priority.URGENT)

    async def _change_factor(self, change: SetConfigs) -> None:
        try:
            await self._context.metadata.submit(change)
        except ClientFault as fault:  # one topic must not hold back the others
            log.warning("replication factor not changed", extra={"topic": change.resource_name, "error": str(fault)})

    async def _link(self, link: Link, topics: Sequence[SourceTopic], *, is_source_automq: bool) -> list[str]:
        """Create or adopt topics, and say why each refused one was refused.

        A topic whose configs cannot be read waits, because our defaults could delete records.
        """
        context = self._context
        configs = await _read_configs(context, link, [each.name for each in topics])
        waiting = await _postpone_compaction(context, link, configs) if is_source_automq else []
        state = context.metadata.state
        left_out = links.left_out_topics(state, link.name)
        new = []
        for topic in topics:
            local = state.topic(topic.name)
            if topic.name not in configs or topic.name in left_out or (local is not None and not link.adopts):
                continue
            new.append(
                NewLinkedTopic(
                    name=topic.name,
                    topic_id=context.new_topic_id() if local is None else local.topic_id,
                    partitions=len(topic.partitions),
                    source_topic_id=UUID(bytes=topic.topic_id),
                    configs=configs[topic.name].values,
                    replication_factor=_factor(topic),
                    state=TopicState.FOLLOWING if local is None else TopicState.DEMOTING,
                )
            )
        if not new:
            return []
        await _record_dropped(context, link, configs)
        refusals = []
        try:
            await link_topics(context, link, new)
        except ClientFault:  # one topic must not hold back the others
            for each in new:
                try:
                    await link_topics(context, link, [each])
                except ClientFault as fault:
                    log.warning("topic not linked", extra={"link": link.name, "topic": each.name, "error": str(fault)})
                    refusals.append(f"{each.name} cannot be created ({fault})")
        await _record_guarantees(context, link, configs)
        await sync_configs(context, link, waiting)
        return refusals


async def _postpone_compaction(context: Context, link: Link, configs: dict[str, CopiedConfigs]) -> list[str]:
    """Give the topics whose compaction waits at the source their former cleanup policy, and return their names.

    Such a policy may be a mistake. A copy that gets it only by a later change waits too, instead of compacting at once.
    """
    compacted = [name for name, each in configs.items() if links.is_compacted(each.values.get(_POLICY, ""))]
    if not compacted:
        return []
    waiting = sorted(await context.leaders.source_of(link).waiting_compactions(compacted))
    configs |= await _read_configs(
        context, link, compacted
    )  # ORDER: a policy that was set back meanwhile does not wait
    for name in waiting:
        configs[name].values[_POLICY] = "delete"
    return waiting


def _factor(topic: SourceTopic) -> int:
    return min(max(topic.replication_factor, 1), REPLICAS_MAX)


async def link_topics(context: Context, link: Link, topics: Sequence[NewLinkedTopic]) -> None:
    """Create or adopt topics for a link, in one commit."""
    # SAFETY: a group's move covers the topics that are not newer than it, whichever broker's clock is ahead.
    state = context.metadata.state
    moves = (at_ms for each in links.all_links(state) for at_ms in links.moved_groups(state, each.name).values())
    await context.metadata.submit(
        LinkTopics(
            link=link.name,
            topics=tuple(topics),
            now_ms=max(context.clock.now_ms(), max(moves, default=0) + 1),
            transactions_topic_partitions=context.transactions_topic_partitions,
        )
    )
    log.info("topics linked", extra={"link": link.name, "topics": listed([each.name for each in topics])})


async def sync_configs(context: Context, link: Link, names: Sequence[str]) -> Unsynced:
    """Give those of the named topics that still follow the source's current configs."""
    unread, refused = set(names), {}
    for start in range(0, len(names), TOPICS_PER_STEP):
        configs = await _read_configs(context, link, names[start : start + TOPICS_PER_STEP])
        unread -= configs.keys()
        await _record_dropped(context, link, configs)
        await _record_guarantees(context, link, configs)
        for name, (wanted, *_) in configs.items():
            present = context.metadata.state.configs(ResourceType.TOPIC, name)
            row = links.linked(present)
            if row is None or row.state not in _SYNCED:
                continue
            upserts = {key: value for key, value in wanted.items() if present.get(key) != value}
            deletes = tuple(
                key for key in present if not (key in wanted or is_hidden_config(key) or is_local_config(key))
            )
            try:
                topic_policies.check_config_change(context.metadata.state, name, {**present, **upserts})
            except ClientFault as fault:
                refused[name] = str(fault)
                upserts = {key: value for key, value in upserts.items() if key not in topic_policies.RETENTION_CONFIGS}
            if upserts or deletes:
                await context.metadata.submit(
                    SetConfigs(resource_type=ResourceType.TOPIC, resource_name=name, upserts=upserts, deletes=deletes)
                )
    return Unsynced(unread, refused)


def dropped_configs(context: Context, link_name: str, topic: str) -> tuple[str, ...]:
    """Return the names of the source's configs that a linked topic lacks."""
    return keyspaces.LINK_DROPPED_CONFIGS.of(link_name).get(context.metadata.state, topic) or ()


async def _read_configs(context: Context, link: Link, names: Sequence[str]) -> dict[str, CopiedConfigs]:
    found = await context.leaders.source_of(link).topic_configs(names)
    copied, slicer = {}, TimeSlicer(priority=Priority.URGENT)  # producers wait for this during a cut-over
    for name, each in found.items():
        if not each.error:
            copied[name] = copied_configs(each.values, context.default_config)
            await slicer.spend(COPY_COST)
    return copied


async def _record_dropped(context: Context, link: Link, configs: Mapping[str, CopiedConfigs]) -> None:
    changed = {
        name: each.dropped
        for name, each in configs.items()
        if each.dropped != dropped_configs(context, link.name, name)
    }
    if changed:
        upserts = {name: dropped for name, dropped in changed.items() if dropped}
        deletes = [name for name, dropped in changed.items() if not dropped]
        await context.metadata.submit(keyspaces.LINK_DROPPED_CONFIGS.of(link.name).command(upserts, deletes))


async def _record_guarantees(context: Context, link: Link, configs: Mapping[str, CopiedConfigs]) -> None:
    found = {}
    for name, each in configs.items():
        row = links.unpromoted(context.metadata.state.configs(ResourceType.TOPIC, name))
        if row is not None and row.link == link.name:
            found[name] = each.guarantees
    await guarantees.record(context, link, found)


def _chunks(topics: Sequence[SourceTopic]) -> Iterator[list[SourceTopic]]:
    """Split topics into groups that fit one commit."""
    chunk: list[SourceTopic] = []
    partitions = 0
    for topic in topics:
        if len(chunk) == _NEW_TOPICS_PER_COMMIT or partitions + len(topic.partitions) > PARTITIONS_MAX:
            yield chunk
            chunk, partitions = [], 0
        chunk.append(topic)
        partitions += len(topic.partitions)
    if chunk:
        yield chunk
