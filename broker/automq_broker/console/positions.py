"""Reads and sets the committed offsets of consumer groups and the start offsets of share groups, for the web console."""

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from automq_broker.concurrency.time_slicer import TimeSlicer
from automq_broker.console.kafka import ROW_COST
from automq_broker.console.kafka.client import Client, TopicPartition
from automq_broker.kafka_client.connection import Address, checked
from automq_broker.kernel.errors import ClientFault
from automq_broker.wire.apis import k08_offset_commit as k08
from automq_broker.wire.apis import k09_offset_fetch as k09
from automq_broker.wire.apis import k90_describe_share_group_offsets as k90
from automq_broker.wire.apis import k91_alter_share_group_offsets as k91
from automq_broker.wire.codes import ErrorCode

_GROUPS_PER_REQUEST: Final = 500
"""Keeps each response within the client's limits of size and time."""


class Position(NamedTuple):
    """The offset of a consumer group or share group in one partition, from which the web console shows its lag.

    A share group acknowledges records out of order, so its lag comes from the coordinator. `share_lag` is -1 if the
    coordinator does not know it.
    """

    offset: int
    share_lag: int | None = None


Positions = dict[TopicPartition, Position]
Moves = Sequence[tuple[int, int]]
"""Pairs of partition and offset."""
Wanted = list[k09.OffsetFetchRequestTopics] | None
"""The partitions whose committed offsets are fetched. None means all."""


async def positions(
    client: Client, coordinator: Address, listed: Sequence[Any], wanted: Wanted = None
) -> dict[str, Positions]:
    """Return the positions of the groups in a ListGroups response, by group id. Groups with an error are omitted.

    Share groups have all their positions, whatever is `wanted`.
    """
    found: dict[str, Positions] = {}
    for first in range(0, len(listed), _GROUPS_PER_REQUEST):
        some = listed[first : first + _GROUPS_PER_REQUEST]
        if groups := [row.group_id for row in some if row.group_type.lower() != "share"]:
            found |= await _committed(client, coordinator, groups, wanted)
        if groups := [row.group_id for row in some if row.group_type.lower() == "share"]:
            found |= await _start_offsets(client, coordinator, groups)
    return found


async def _committed(
    client: Client, coordinator: Address, groups: Sequence[str], wanted: Wanted
) -> dict[str, Positions]:
    requested = [k09.OffsetFetchRequestGroup(group_id=group, topics=wanted) for group in groups]
    response = await client.send_request(k09.OffsetFetchRequest(groups=requested), coordinator)
    return await _by_group(response, lambda topic, row: (topic.name, Position(row.committed_offset)))


async def _start_offsets(client: Client, coordinator: Address, groups: Sequence[str]) -> dict[str, Positions]:
    requested = [k90.DescribeShareGroupOffsetsRequestGroup(group_id=group, topics=None) for group in groups]
    response = await client.send_request(k90.DescribeShareGroupOffsetsRequest(groups=requested), coordinator)
    return await _by_group(response, lambda topic, row: (topic.topic_name, Position(row.start_offset, row.lag)))


async def _by_group(response: Any, read: Callable[[Any, Any], tuple[str, Position]]) -> dict[str, Positions]:
    """Return the positions in a response. `read` returns the topic name and the position of a topic's partition."""
    found: dict[str, Positions] = {}
    slicer = TimeSlicer()
    for group in (each for each in response.groups if not each.error_code):
        found[group.group_id] = {}
        for topic in group.topics:
            for row in topic.partitions:
                name, position = read(topic, row)
                if position.offset >= 0:
                    found[group.group_id][TopicPartition(name, row.partition_index)] = position
                await slicer.spend(ROW_COST)
    return found


async def commit(client: Client, coordinator: Address, group: str, topic: str, moves: Moves) -> None:
    """Commit offsets for a group without members."""
    rows = [k08.OffsetCommitRequestPartition(partition_index=index, committed_offset=to) for index, to in moves]
    topics = [k08.OffsetCommitRequestTopic(name=topic, partitions=rows)]
    response = await client.send_request(k08.OffsetCommitRequest(group_id=group, topics=topics), coordinator)
    for row in (row for each in response.topics for row in each.partitions):
        if row.error_code == ErrorCode.UNKNOWN_MEMBER_ID:
            raise ClientFault(ErrorCode.NON_EMPTY_GROUP, "the group has members: stop its consumers first")
        checked(row)


async def set_start_offsets(client: Client, coordinator: Address, group: str, topic: str, moves: Moves) -> None:
    """Set the start offsets of a share group. The group forgets its acknowledgements above them."""
    rows = [k91.AlterShareGroupOffsetsRequestPartition(partition_index=index, start_offset=to) for index, to in moves]
    topics = [k91.AlterShareGroupOffsetsRequestTopic(topic_name=topic, partitions=rows)]
    response = checked(
        await client.send_request(k91.AlterShareGroupOffsetsRequest(group_id=group, topics=topics), coordinator)
    )
    for row in (row for each in response.responses for row in each.partitions):
        checked(row)
