"""Serves the facts about groups' lag through DescribeConfigs, as `contract.lag_resource` defines them.

A client sees the groups and topics that it may describe. `lag_reads` has the leader's facts about a partition.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache
from typing import Any, Final

from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.contract import lag_resource as resource
from automq_broker.contract.config_rows import ConfigRow
from automq_broker.groups.classic.group import Group
from automq_broker.groups.classic.states import ConsumerGroupState, GroupState
from automq_broker.groups.consumer.state import ConsumerGroup
from automq_broker.groups.context import AnyGroup
from automq_broker.groups.modern.reconciling_group import ReconcilingGroup
from automq_broker.groups.streams.state import StreamsGroup
from automq_broker.groups.timeouts import Client
from automq_broker.handlers.authorization import Operation, group_named, topic_named
from automq_broker.handlers.configs import lag_reads
from automq_broker.handlers.configs.trash_resource import read_only_row
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import Steps, mapped
from automq_broker.metadata.rows import TopicRow
from automq_broker.wire.codes import ErrorCode

_ROW_COST: Final = 6
_Visible = Callable[[str], TopicRow | None]


async def entries(resource_name: str, context: RequestContext) -> list[ConfigRow]:
    """Return the rows of one of the resources. Raises ClientFault."""

    @cache
    def visible(name: str) -> TopicRow | None:
        is_allowed = context.would_allow(Operation.DESCRIBE, topic_named(name))
        return context.services.metadata.state.topic(name) if is_allowed else None

    rows: Sequence[Any]
    if resource_name == resource.GROUPS:
        rows = await run_sliced(_groups(visible, context))
    elif resource_name == resource.LOGS:
        rows = await run_sliced(_logs(visible, context))
    elif resource_name.startswith(resource.GROUP):
        rows = await run_sliced(_group(resource_name.removeprefix(resource.GROUP), visible, context))
    elif resource_name.startswith(resource.READS):
        rows = await lag_reads.facts(resource_name.removeprefix(resource.READS), context)
    else:
        raise ClientFault(ErrorCode.INVALID_TOPIC_EXCEPTION)
    count, size = resource.ROWS_PER_LINE, resource.PIECE_CHARACTERS
    batches = (rows[at : at + count] for at in range(0, len(rows), count))
    text = "\n".join(await run_sliced(mapped(resource.line_of, batches, 2 * count)))
    return [read_only_row(str(at), text[at : at + size]) for at in range(0, len(text), size)]


def _groups(visible: _Visible, context: RequestContext) -> Steps[list[resource.TopicOffsets]]:
    groups, rows = context.services.groups, []
    for group in groups.loaded():
        yield _ROW_COST
        if not context.would_allow(Operation.DESCRIBE, group_named(group.group_id)):
            continue
        committed = group.offsets.snapshot()
        for name in {*committed, *_subscribed(group)}:
            values = committed.get(name, {})
            if (topic := visible(name)) is not None:
                own = {
                    at: each.offset for at, each in values.items() if each.offset >= 0 and each.is_of(topic.topic_id)
                }
                rows.append(resource.TopicOffsets(group.group_id, name, list(own), list(own.values())))
            yield _ROW_COST + len(values)
    return rows


def _logs(visible: _Visible, context: RequestContext) -> Steps[list[resource.TopicLogs]]:
    by_topic, rows = context.services.engine.open_partitions.by_topic, []
    for name in list(by_topic):
        partitions = by_topic.get(name, {})
        if (topic := visible(name)) is not None:
            logs = [
                (at, each.log.start_offset, each.log.high_watermark) for at, each in partitions.items() if each.is_open
            ]
            rows.append(resource.TopicLogs(name, len(topic.partitions), list(logs)))
        yield _ROW_COST + len(partitions)
    return rows


def _group(group_id: str, visible: _Visible, context: RequestContext) -> Steps[list[Any]]:
    if not context.allows(Operation.DESCRIBE, group_named(group_id)):
        raise ClientFault(ErrorCode.GROUP_AUTHORIZATION_FAILED)
    if (group := context.services.groups.find(group_id)) is None:
        raise ClientFault(ErrorCode.GROUP_ID_NOT_FOUND)
    history, now_ms = group.offsets.history, context.services.clock.now_ms()
    members, progress = [], []
    for member_id, client in list(_clients(group).items()):
        if seen := history.members.get(member_id):
            host = client.client_host.removeprefix("/")
            identity = lag_reads.identity_of((seen.principal, host, client.client_id), context)
            members.append(resource.MemberFacts(member_id, identity, (now_ms - seen.since_ms) / 1000))
        yield _ROW_COST
    for name, values in group.offsets.snapshot().items():
        for partition, value in values.items() if visible(name) else ():
            progress.append(history.progress(name, partition, value, now_ms))
            yield _ROW_COST
        yield _ROW_COST
    topics = yield from mapped(visible, list(_subscribed(group)), _ROW_COST)
    since_ms = _rebalancing_since_ms(group)
    facts = resource.GroupFacts(
        topics=[each.name for each in topics if each],
        rebalancing_s=None if since_ms is None else (now_ms - since_ms) / 1000,
        departures_s=[(now_ms - each) / 1000 for each in history.departures_ms],
        commit_interval_s=history.commit_interval_s,
        members=len(members),
    )
    return [facts, *members, *progress]


def _clients(group: AnyGroup) -> Mapping[str, Client]:
    if isinstance(group, Group):
        return group.members
    return group.subscribers if isinstance(group, ConsumerGroup) else {}


def _subscribed(group: AnyGroup) -> Iterable[str]:
    if isinstance(group, Group):
        return group.subscribed or ()
    if isinstance(group, StreamsGroup) and group.size and group.topology is not None:
        return group.topology.readers
    return group.all_topics() if isinstance(group, ConsumerGroup) else ()


def _rebalancing_since_ms(group: AnyGroup) -> int | None:
    if isinstance(group, Group):
        is_rebalancing = group.state in (GroupState.PREPARING_REBALANCE, GroupState.COMPLETING_REBALANCE)
        return group.state_ms if is_rebalancing else None
    if isinstance(group, ReconcilingGroup) and group.target and group.state == ConsumerGroupState.RECONCILING:
        return group.target.computed_ms or None
    return None
