"""The web console's API calls that list, describe and delete consumer groups and reset their offsets.

A description has the group's members, committed offsets and lag.
"""

from typing import Any, Final

from automq_broker.console import lags, topics
from automq_broker.console.kafka.client import Client
from automq_broker.console.lag_details import details
from automq_broker.console.members import by_name, members
from automq_broker.console.positions import (
    Positions,
    commit,
    positions,
    set_start_offsets,
)
from automq_broker.console.values import (
    EmptyRequest,
    Index,
    Json,
    Name,
    Offset,
    TopicName,
    TopicRequest,
)
from automq_broker.contract.admin import Question
from automq_broker.kafka_client.connection import Address, checked
from automq_broker.kernel.errors import ClientFault, Refused, Retry
from automq_broker.metadata.configs.group import DEAD_LETTER_COPY, DEAD_LETTER_TOPIC
from automq_broker.metadata.configs.topic import DEAD_LETTERS
from automq_broker.metadata.rows import ResourceType
from automq_broker.security.acls import Operation
from automq_broker.wire.apis.k09_offset_fetch import OffsetFetchRequestTopics
from automq_broker.wire.apis.k10_find_coordinator import FindCoordinatorRequest
from automq_broker.wire.apis.k16_list_groups import ListGroupsRequest
from automq_broker.wire.apis.k32_describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from automq_broker.wire.apis.k42_delete_groups import DeleteGroupsRequest
from automq_broker.wire.apis.k60_describe_cluster import DescribeClusterRequest
from automq_broker.wire.codes import ErrorCode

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
    shown: list[tuple[Index, Offset]] | None = None
    """The group's offsets in the topic at the time of the preview. Without them, the reset may create the group."""


async def listing(client: Client, _: EmptyRequest) -> Json:
    """List the groups that the user may see, each with its total lag."""
    return await lags.listing(client, None) | await _visibility(client)


async def of_topic(client: Client, request: TopicRequest) -> Json:
    """List the groups that have an offset in a topic, each with its lag in that topic alone."""
    indexes = [row.partition_index for row in (await client.topic(request.topic)).topics[0].partitions]
    wanted = [OffsetFetchRequestTopics(name=request.topic, partition_indexes=indexes)]
    found = await lags.listing(client, request.topic, wanted if len(indexes) <= _NAMED_PARTITIONS_MAX else None)
    return found | await _visibility(client)


async def _visibility(client: Client) -> Json:
    """Say whether ACLs may hide groups from the user. That does not depend on the groups that exist."""
    rights = await client.send_request(DescribeClusterRequest(include_cluster_authorized_operations=True))
    return {"may_be_hidden": not rights.cluster_authorized_operations & 1 << Operation.DESCRIBE}


async def describe(client: Client, request: GroupRequest) -> Json:
    """Describe a group: its members, its position in each partition, and why it lags."""
    address = await coordinator_of(client, request.group)
    row, committed = await current(client, address, request.group)
    found = await members(client, address, request.group, row.group_type)
    return {
        **await details(client, address, row, committed, found or []),
        **(await _dead_letters(client, request.group) if lags.is_share(row) else {}),
        "members": found,
    }


async def current(client: Client, coordinator: Address, group: str) -> tuple[Any, Positions]:
    """Return a group's ListGroups entry and its positions. Raises ClientFault if it does not exist."""
    listed = await client.send_request(ListGroupsRequest(), coordinator)
    row = next((each for each in listed.groups if each.group_id == group), None)
    if row is None:  # the group may have moved, so only its coordinator can say that it does not exist
        row = await by_name(client, coordinator, group)
    if row is None:
        raise ClientFault(ErrorCode.GROUP_ID_NOT_FOUND, "there is no such group")
    committed = (await positions(client, coordinator, [row])).get(group)
    if committed is None:
        raise Retry("the coordinator cannot read the group's offsets at the moment; try again")
    return row, committed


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


async def reset(client: Client, request: Reset) -> Json:
    """Reset a group's offsets. The coordinator refuses while the group has members."""
    move = set_start_offsets if request.is_share else commit
    coordinator = await coordinator_of(client, request.group)
    await _check_in_range(client, request)
    if request.shown is not None:
        await _check_unchanged(client, coordinator, request)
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


async def _check_unchanged(client: Client, coordinator: Address, request: Reset) -> None:
    """Raise an error unless the group still is as the preview showed it. A commit would create a deleted group again."""
    try:
        row, committed = await current(client, coordinator, request.group)
    except ClientFault as fault:
        if fault.code != ErrorCode.GROUP_ID_NOT_FOUND:
            raise
        raise Refused("the group was deleted after the preview, so nothing was reset") from fault
    now = {key.partition: each.offset for key, each in committed.items() if key.topic == request.topic}
    if lags.is_share(row) != request.is_share or now != dict(request.shown or ()):
        raise Refused("the group's offsets have changed, so nothing was reset; preview the reset again")


async def coordinator_of(client: Client, group: str) -> Address:
    """Return the address of a group's coordinator."""
    found = checked(await client.send_request(FindCoordinatorRequest(key=group)))
    return found.host, found.port
