"""The web console's API calls that list, describe and delete consumer groups and reset their offsets.

A description has the group's members, committed offsets and lag.
"""

import asyncio
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from automq_broker.concurrency.time_slicer import TimeSlicer, run_sliced
from automq_broker.console import topics
from automq_broker.console.kafka.client import Client, TopicPartition, leaders
from automq_broker.console.kafka.offsets import LATEST, Offsets, list_offsets
from automq_broker.console.members import by_name, members
from automq_broker.console.positions import (
    Position,
    Positions,
    Wanted,
    commit,
    gaps_in_lags,
    positions,
    set_start_offsets,
)
from automq_broker.console.values import (
    ROW_COST,
    EmptyRequest,
    Index,
    Json,
    Name,
    Offset,
    TopicName,
    TopicRequest,
)
from automq_broker.contract.admin import Question
from automq_broker.contract.offset_gaps import Gaps
from automq_broker.kafka_client.connection import Address, checked
from automq_broker.kernel.errors import ClientFault, Refused, Retry
from automq_broker.kernel.steps import Steps, collected, mapped
from automq_broker.metadata.configs.group import DEAD_LETTER_COPY, DEAD_LETTER_TOPIC
from automq_broker.metadata.configs.topic import DEAD_LETTERS
from automq_broker.metadata.rows import ResourceType
from automq_broker.wire import codes
from automq_broker.wire.apis.k09_offset_fetch import OffsetFetchRequestTopics
from automq_broker.wire.apis.k10_find_coordinator import FindCoordinatorRequest
from automq_broker.wire.apis.k16_list_groups import ListGroupsRequest
from automq_broker.wire.apis.k32_describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from automq_broker.wire.apis.k42_delete_groups import DeleteGroupsRequest
from automq_broker.wire.codes import ErrorCode

_Gaps = dict[TopicPartition, Gaps]

_NAMED_PARTITIONS_MAX: Final = 32
"""OffsetFetch returns a row for each group and named partition, so for a larger topic all offsets are usually fewer."""


class GroupRequest(Question):
    """The body of a web console request about one consumer group, which it names by group id."""

    group: Name


class Reset(GroupRequest):
    """A web console request to reset a consumer group's offsets to the values that the user saw in a preview.

    It holds exactly those (partition, offset) pairs.
    """

    topic: TopicName
    offsets: list[tuple[Index, Offset]]
    is_share: bool = False


class Listed(NamedTuple):
    """The consumer groups that one group coordinator listed for the web console.

    `note` gives the reason if the list is incomplete.
    """

    groups: list[Any]
    committed: dict[str, Positions]
    note: str = ""


async def listing(client: Client, _: EmptyRequest) -> Json:
    """List the groups that the user may see, each with its total lag."""
    return await _listing(client, None, None)


async def of_topic(client: Client, request: TopicRequest) -> Json:
    """List the groups that have an offset in a topic, each with its lag in that topic alone."""
    indexes = [row.partition_index for row in (await client.topic(request.topic)).topics[0].partitions]
    wanted = [OffsetFetchRequestTopics(name=request.topic, partition_indexes=indexes)]
    return await _listing(client, request.topic, wanted if len(indexes) <= _NAMED_PARTITIONS_MAX else None)


async def _listing(client: Client, topic: str | None, wanted: Wanted) -> Json:
    brokers = (await client.metadata([])).brokers
    lists = await asyncio.gather(*(list_at(client, (broker.host, broker.port), wanted) for broker in brokers))
    named = sum(len(each.partition_indexes) for each in wanted or ())
    shown, fetched, slicer = [], 0, TimeSlicer()
    partitions: set[TopicPartition] = set()
    for listed in lists:
        for row in listed.groups:
            offsets = listed.committed.get(row.group_id, {})
            fetched += max(named, len(offsets))
            await slicer.spend(ROW_COST + len(offsets))
            if topic is None or (offsets := {each: at for each, at in offsets.items() if each.topic == topic}):
                shown.append((row, offsets))
                partitions.update(offsets)
    ends = await _ends(client, partitions)
    gaps = await gaps_in_lags(client, (offsets for _, offsets in shown), ends)
    notes = [each.note for each in lists if each.note]
    if topic is not None and any(len(each.committed) < len(each.groups) for each in lists):
        notes.append("the offsets of some groups cannot be read")
    return {
        "groups": await run_sliced(collected(_summary(row, offsets, ends, gaps) for row, offsets in shown)),
        "notes": list(dict.fromkeys(notes)),
        # The page polls less often when a call has to fetch more offsets.
        "partitions": fetched,
    }


async def describe(client: Client, request: GroupRequest) -> Json:
    """Describe a group: its members, and its position in each partition."""
    address = await coordinator_of(client, request.group)
    listed = await client.send_request(ListGroupsRequest(), address)
    row = next((each for each in listed.groups if each.group_id == request.group), None)
    if row is None:  # the group may have moved, so only its coordinator can say that it does not exist
        row = await by_name(client, address, request.group)
    if row is None:
        raise ClientFault(ErrorCode.GROUP_ID_NOT_FOUND, "there is no such group")
    committed = (await positions(client, address, [row])).get(request.group)
    if committed is None:
        raise Retry("the coordinator cannot read the group's offsets at the moment; try again")
    found = await members(client, address, request.group, row.group_type)
    shown = set(committed) | (
        set() if row.group_type.lower() == "streams" else await run_sliced(_assigned(found or []))
    )
    ends, ordered = await _ends(client, shown), await run_sliced(_sorted(shown))
    gaps = await gaps_in_lags(client, [committed], ends)
    return {
        **await run_sliced(_summary(row, committed, ends, gaps)),
        **(await _dead_letters(client, request.group) if row.group_type.lower() == "share" else {}),
        "members": found,
        "partitions": await run_sliced(
            mapped(lambda each: _partition(each, committed.get(each), ends.get(each), gaps), ordered, ROW_COST)
        ),
    }


async def _dead_letters(client: Client, group: str) -> Json:
    """Return a share group's dead-letter setting, or nothing if it has none or the user may not read its configs."""
    _, values = await _configs(client, ResourceType.GROUP, group, [DEAD_LETTER_TOPIC, DEAD_LETTER_COPY])
    if not (topic := values.get(DEAD_LETTER_TOPIC)):
        return {}
    letters = {"topic": topic, "copies_records": values.get(DEAD_LETTER_COPY) == "true"}
    error, values = await _configs(client, ResourceType.TOPIC, topic, [DEAD_LETTERS.name])
    if error in (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.INVALID_TOPIC_EXCEPTION):
        letters["problem"] = "The topic does not exist, so letters are dropped unless brokers may create it."
    elif not error and (values.get(DEAD_LETTERS.name) or "").strip().lower() != "true":
        letters["problem"] = f"The topic does not have {DEAD_LETTERS.name}=true, so letters are dropped."
    return {"dead_letters": letters}


async def _configs(client: Client, kind: ResourceType, name: str, keys: list[str]) -> tuple[int, dict[str, str | None]]:
    """Return the error code of a DescribeConfigs request, and the values of these keys."""
    resource = DescribeConfigsResource(resource_type=kind, resource_name=name, configuration_keys=keys)
    (result,) = (await client.send_request(DescribeConfigsRequest(resources=[resource]))).results
    return result.error_code, {row.name: row.value for row in result.configs}


def _assigned(found: list[Json]) -> Steps[set[TopicPartition]]:
    pairs = ((topic, index) for each in found for topic, indexes in each["assignment"] for index in indexes)
    return set((yield from mapped(TopicPartition._make, pairs, 1)))


def _sorted(partitions: set[TopicPartition]) -> Steps[Iterator[TopicPartition]]:
    """Sort partitions topic by topic, because one sort of all would block the event loop."""
    by_topic: dict[str, list[TopicPartition]] = {}
    yield from mapped(lambda each: by_topic.setdefault(each.topic, []).append(each), partitions, 1)
    return (each for topic in sorted(by_topic) for each in sorted(by_topic[topic]))


def _partition(partition: TopicPartition, position: Position | None, end: int | None, gaps: _Gaps) -> Json:
    offset, lag = (position.offset, position.lag(end, gaps.get(partition, ()))) if position else (None, None)
    return {**partition._asdict(), "committed": offset, "end": end, "lag": lag}


async def reset(client: Client, request: Reset) -> Json:
    """Reset a group's offsets. The coordinator refuses while the group has members."""
    move = set_start_offsets if request.is_share else commit
    coordinator = await coordinator_of(client, request.group)
    await _check_in_range(client, request)
    await move(client, coordinator, request.group, request.topic, request.offsets)
    return {}


async def delete(client: Client, request: GroupRequest) -> Json:
    """Delete a group and its offsets. The coordinator refuses while the group has members."""
    coordinator = await coordinator_of(client, request.group)
    (result,) = (await client.send_request(DeleteGroupsRequest(groups_names=[request.group]), coordinator)).results
    if result.error_code == ErrorCode.NON_EMPTY_GROUP:
        raise ClientFault(result.error_code, "the group has members: stop its consumers first")
    checked(result)
    return {}


async def _check_in_range(client: Client, request: Reset) -> None:
    """Raise an error unless every offset still exists in its partition.

    Coordinators accept any offset. If the offset was deleted after the preview, consumers would fall back to
    auto.offset.reset.
    """
    described = await topics.partitions(client, topics.Partitions(topic=request.topic))
    rows = {row["partition"]: row for row in described["partitions"]}
    for index, offset in request.offsets:
        row = rows.get(index)
        if row is not None and row["end"] is None:
            raise Retry(f"partition {index} has no leader; try again")
        if row is None or not row["start"] <= offset <= row["end"]:
            raise Refused(
                f"partition {index} no longer has offset {offset}, so nothing was reset; preview the reset again"
            )


def _summary(row: Any, committed: Positions, ends: Offsets, gaps: _Gaps) -> Steps[Json]:
    yield ROW_COST
    return {
        "name": row.group_id,
        "type": row.group_type.lower(),
        "state": row.group_state,
        "topics": sorted({each.topic for each in committed}),
        "lag": (yield from _lag(committed, ends, gaps)),
    }


def _lag(committed: Positions, ends: Offsets, gaps: _Gaps) -> Steps[int | None]:
    """Return the total lag, or None unless the lag of every partition is known: a partial sum would be misleading."""
    lags = yield from mapped(lambda each: committed[each].lag(ends.get(each), gaps.get(each, ())), committed, 1)
    return None if not lags or None in lags else sum(max(0, lag or 0) for lag in lags)


async def list_at(client: Client, address: Address, wanted: Wanted = None) -> Listed:
    """List the groups of one coordinator with their offsets."""
    try:
        response = await client.send_request(ListGroupsRequest(), address)
        committed = await positions(client, address, response.groups, wanted)
    except Retry as error:
        return Listed([], {}, str(error))
    return Listed(response.groups, committed, codes.message(response.error_code) if response.error_code else "")


async def coordinator_of(client: Client, group: str) -> Address:
    """Return the address of a group's coordinator."""
    found = checked(await client.send_request(FindCoordinatorRequest(key=group)))
    return found.host, found.port


async def _ends(client: Client, partitions: set[TopicPartition]) -> Offsets:
    served = await leaders(await client.metadata({each.topic for each in partitions}))
    for unwanted in set(served) - partitions:
        del served[unwanted]
    return await list_offsets(client, served, LATEST)
