"""Gathers the facts about one group's lag from its coordinator and its leaders. `groups.lag_causes` has the rules."""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import chain, islice
from typing import Any, Final

from automq_broker.concurrency.time_slicer import TimeSlicer, run_sliced
from automq_broker.console import lags
from automq_broker.console.kafka.client import Client, TopicPartition, leaders
from automq_broker.console.positions import Positions
from automq_broker.console.values import ROW_COST, Json
from automq_broker.contract import lag_resource
from automq_broker.contract.lag_resource import GroupFacts, LogFacts, MemberFacts, Progress, Question
from automq_broker.groups.lag import Problem, figure, problem_fields
from automq_broker.groups.lag_causes import Member, PartitionState, explained
from automq_broker.kafka_client.connection import Address
from automq_broker.kernel.errors import Retry
from automq_broker.kernel.steps import Steps, mapped

_ASKED_MAX: Final = 1000
"""COST: the leaders are asked about so many partitions, those with lag first."""
_STATE_COST: Final = 3 * ROW_COST
_Owners = dict[TopicPartition, list[Member]]


async def details(client: Client, coordinator: Address, row: Any, committed: Positions, members: list[Json]) -> Json:
    """Return a group's summary, its partitions, and the explanation of its lag. `notes` says what that lacks."""
    is_share = lags.is_share(row)
    rows = None if is_share else await lags.rows_of(client, lag_resource.GROUP + row.group_id, coordinator)
    group = GroupFacts._make(rows[0]) if rows else None
    rest = iter(rows[1:] if rows else ())
    seen = {each[0]: MemberFacts._make(each) for each in islice(rest, group.members if group else 0)}
    progress = dict(await run_sliced(mapped(lambda each: ((each[0], each[1]), Progress._make(each)), rest, 1)))
    owners = await run_sliced(_owners([] if row.group_type.lower() == "streams" else members, seen))
    topics = {each.topic for each in chain(committed, owners)}.union(group.topics if group else ())
    logs = await lags.logs_of(client, topics)

    def state_of(key: TopicPartition) -> PartitionState:
        position, owner = committed.get(key), owners[key][0] if key in owners else None
        offset = None if position is None else position.offset
        lag = lags.share_lag(position) if is_share and position else logs.lag(*key, offset)
        _, end = logs.bounds[key.topic].get(key.partition, (None, None))
        return PartitionState(*key, offset, end, lag, owner, progress.get(key))

    def all_states() -> Steps[list[PartitionState]]:
        existing = (TopicPartition(topic, at) for topic in topics for at in range(logs.sizes.get(topic, 0)))
        keys = yield from _sorted(chain(committed, owners, () if is_share else existing))
        return (yield from mapped(state_of, keys, _STATE_COST))

    states = await logs.computed(client, all_states)
    notes = []
    if group is not None:
        facts = await _log_facts(client, states)
        states = await run_sliced(mapped(lambda each: each._replace(log=facts.get(each[:2])), states, ROW_COST))
        if unknown := sum(bool(each.lag.records) and each.log is None for each in states):
            notes.append(f"causes may be missing: {unknown} of the partitions with lag were not examined")
    elif not is_share:
        notes.append("the coordinator does not report the causes of lag")
    if (
        group is not None
        and group.topics
        and (former := {each.topic for each in states if each.lag.records} - {*group.topics})
    ):
        notes.append(f"the lag includes topics to which no member subscribes, such as {min(former)}")
    if uncommitted := sum(each.lag.problem is Problem.NO_COMMIT and not each.lag.is_empty for each in states):
        notes.append(
            f"the lag is unknown in {uncommitted} of {len(states)} partitions, which have records but no commit"
        )
    return {
        **lags.summary(row, topics, (each.lag for each in states)),
        **await run_sliced(explained(group, states, has_members=bool(members))),
        "notes": notes,
        "partitions": await run_sliced(mapped(lambda each: _partition(each, owners), states, _STATE_COST)),
    }


def _owners(members: list[Json], seen: dict[str, MemberFacts]) -> Steps[_Owners]:
    """Return the members of each assigned partition. Only in a share group are there several."""
    owners: _Owners = {}
    uses = Counter(each["client_id"] for each in members)
    for each in members:
        pairs = ((topic, index) for topic, indexes in each["assignment"] for index in indexes)
        keys = set((yield from mapped(TopicPartition._make, pairs, 1)))
        name = each["client_id"] if each["client_id"] and uses[each["client_id"]] == 1 else each["id"]
        member = Member(name, each["client_id"], seen.get(each["id"]), keys)
        for key in keys:
            owners.setdefault(key, []).append(member)
            yield 1
    return owners


def _sorted(partitions: Iterator[TopicPartition]) -> Steps[Iterator[TopicPartition]]:
    """Sort partitions topic by topic, because one sort of all would block the event loop."""
    by_topic: dict[str, set[TopicPartition]] = defaultdict(set)
    yield from mapped(lambda each: by_topic[each.topic].add(each), partitions, 1)
    return (each for topic in sorted(by_topic) for each in sorted(by_topic[topic]))


async def _log_facts(client: Client, states: Sequence[PartitionState]) -> dict[tuple[str, int], LogFacts]:
    served = (each for each in states if each.end is not None)
    asked = sorted(served, key=lambda each: -(each.lag.records or each.may_be_behind))[:_ASKED_MAX]
    addresses = await leaders(await client.metadata({each.topic for each in asked}))
    questions: dict[Address, list[Question]] = defaultdict(list)
    for each in asked:
        if (key := TopicPartition(each.topic, each.partition)) in addresses:
            identity = each.member.facts.identity if each.member and each.member.facts else None
            questions[addresses[key]].append(Question(*key, each.offset, identity))
    found, slicer = {}, TimeSlicer()

    async def ask(address: Address, some: list[Question]) -> None:
        with suppress(Retry):
            for row in await lags.rows_of(client, lag_resource.READS + lag_resource.line_of(some), address) or ():
                found[row[0], row[1]] = lag_resource.log_facts(row)
                await slicer.spend(_STATE_COST)

    size = lag_resource.QUESTIONS_MAX
    await asyncio.gather(
        *(ask(to, own[at : at + size]) for to, own in questions.items() for at in range(0, len(own), size))
    )
    return found


def _partition(state: PartitionState, owners: _Owners) -> Json:
    own = owners.get(TopicPartition(state.topic, state.partition), ())
    return {
        "topic": state.topic,
        "partition": state.partition,
        "committed": state.offset,
        "end": state.end,
        "lag": state.lag.records,
        **figure("lag_seconds", state.age_s, is_whole=state.is_age_exact),
        "member": ", ".join(sorted(member.name for member in own)) or None,
        **problem_fields(state.lag),
    }
