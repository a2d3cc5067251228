"""The web console's API calls that undo an offset reset, and find the groups that have missed removed records.

The commands `group undo-reset`, `topic undelete` and `topic missed` use them too. They read `contract.resets_resource`.
"""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any, Final

from pydantic import Field

from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.console.groups import GroupRequest, coordinator_of
from automq_broker.console.kafka.client import Client, TopicPartition
from automq_broker.console.lags import Listed, is_share, list_at
from automq_broker.console.offset_gaps import gaps_of
from automq_broker.console.removed import read as read_removed
from automq_broker.console.values import ROW_COST, EmptyRequest, Json, Offset, TopicRequest
from automq_broker.contract import resets_resource
from automq_broker.contract.offset_gaps import Gaps, distance
from automq_broker.contract.removed_resource import RemovedOffsets
from automq_broker.contract.resets_resource import Jump, LeftOffset, SavedChange, UndoneOffset
from automq_broker.contract.terminal import shell_command
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.kafka_client.connection import Address, checked
from automq_broker.kernel.errors import ClientFault, Refused, Retry
from automq_broker.kernel.steps import Steps, mapped
from automq_broker.metadata.rows import ResourceType
from automq_broker.security.acls import Operation
from automq_broker.wire.apis import k32_describe_configs as k32
from automq_broker.wire.apis import k44_incremental_alter_configs as k44
from automq_broker.wire.apis.k60_describe_cluster import DescribeClusterRequest
from automq_broker.wire.codes import ErrorCode

_PARSE_COST: Final = 3 * ROW_COST
_OFFSETS_PER_WORD: Final = 1000
"""Linux limits one argument of a command to 128 KiB."""
_NOT_OFFERED: Final = "the broker cannot do this: it is not an AutoMQ broker, or is from an earlier release"
_NOT_ALL_VISIBLE: Final = (
    "without the DESCRIBE permission on the cluster, you see only the groups that you may describe"
)


class Undo(GroupRequest):
    """A request about the undo of a group's changes from `since_ms` on, or else of its last reset or deletion."""

    since_ms: Offset | None = None
    only_topic: str = Field(default="", pattern=r"^[^:]*$", max_length=249)
    to_earliest: bool = False
    """Whether the partitions that had no commit go to their earliest offset."""

    @property
    def resource_name(self) -> str:
        """The config resource that stands for this undo."""
        since = "" if self.since_ms is None else self.since_ms
        topic = f"/{self.only_topic}" if self.only_topic else ""
        return f"{resets_resource.PREFIX}{since}{topic}:{self.group}"


class Missed(TopicRequest):
    """A request for the groups that have missed these offsets, or else any that the topic has or can undelete."""

    partitions: Sequence[RemovedOffsets] | None = None
    options: Sequence[str] = Field(default=(), max_length=100)
    """The connection options for the commands in the answer."""


async def plan(client: Client, request: Undo) -> Json:
    """Return a group's `changes`, newest first, what the undo would do in its `partitions`, and what is `left`."""
    rows = await _entries(client, request.resource_name, await coordinator_of(client, request.group))

    async def parsed(prefix: str, model: type[SavedChange | UndoneOffset | LeftOffset]) -> list[Json]:
        values = [row.value for row in rows if row.name.startswith(prefix)]
        return await run_sliced(mapped(lambda each: model.model_validate_json(each).model_dump(), values, _PARSE_COST))

    return {
        "changes": await parsed(resets_resource.CHANGE, SavedChange),
        "partitions": await parsed(resets_resource.PARTITION, UndoneOffset),
        "left": await parsed(resets_resource.LEFT, LeftOffset),
    }


async def undo(client: Client, request: Undo) -> Json:
    """Give a group its former offsets. The coordinator refuses while the group has members."""
    value = resets_resource.EARLIEST if request.to_earliest else ""
    entry = k44.AlterableConfig(name=resets_resource.UNDO, config_operation=0, value=value)
    resource = k44.AlterConfigsResource(
        resource_type=ResourceType.TOPIC, resource_name=request.resource_name, configs=[entry]
    )
    coordinator = await coordinator_of(client, request.group)
    response = await client.send_request(k44.IncrementalAlterConfigsRequest(resources=[resource]), coordinator)
    checked(response.responses[0])
    return {}


async def deleted_groups(client: Client, _: EmptyRequest) -> Json:
    """List the deleted groups that can be brought back. `notes` says why some may be missing."""
    rows, notes = await _entries_of_all(client, resets_resource.DELETED_PREFIX, (await client.metadata([])).brokers)

    def described(row: Any) -> Json:
        return {"name": row.name, **SavedChange.model_validate_json(row.value).model_dump()}

    return {"groups": await run_sliced(mapped(described, rows, _PARSE_COST)), "notes": notes}


async def missed(client: Client, request: Missed) -> Json:
    """List the `groups` that have or may have missed removed records, also after their undeletion.

    Each group has the command that rewinds it. That names the offsets, so it works at any time. `notes` says why groups may
    be missing, and `is_partial` whether a broker's failure is among the reasons.

    ORDER: the jumps are read after the committed offsets, so a group that jumps meanwhile is in one of the two.
    """
    removed = request.partitions
    if removed is None:
        removed = (await read_removed(client, request.topic)).partitions
    metadata = await client.metadata([GROUPS_TOPIC])
    jumps_resource = resets_resource.JUMPS_PREFIX + request.topic
    rows: list[Any] = []
    failures: list[str] = []
    lists: Sequence[Listed] = ()
    if not removed:  # COST: a topic's page asks, and most topics need no group's offsets
        rows, failures = await _entries_of_all(client, jumps_resource, metadata.brokers)
    if removed or rows:
        lists = await asyncio.gather(*(list_at(client, (broker.host, broker.port)) for broker in metadata.brokers))
        rows, failures = await _entries_of_all(client, jumps_resource, metadata.brokers)
    failures += [each.note for each in lists if each.note]
    if any(len(each.committed) < len(each.groups) for each in lists):
        failures.append("the offsets of some groups cannot be read")
    if offline := sum(row.leader_id < 0 for topic in metadata.topics for row in topic.partitions):
        failures.append(f"{offline} partitions of {GROUPS_TOPIC} have no leader")
    notes = list(dict.fromkeys(failures))
    rights = await client.send_request(DescribeClusterRequest(include_cluster_authorized_operations=True))
    if not rights.cluster_authorized_operations & 1 << Operation.DESCRIBE:
        notes.append(_NOT_ALL_VISIBLE)
    gaps = await gaps_of(client, [request.topic] if lists else [])
    groups = await run_sliced(_groups_with_holes(request, removed, lists, rows, gaps))
    return {"groups": groups, "notes": notes, "is_partial": bool(failures)}


def _groups_with_holes(
    request: Missed,
    removed: Sequence[RemovedOffsets],
    lists: Sequence[Listed],
    jump_rows: Sequence[Any],
    gaps: Mapping[TopicPartition, Gaps],
) -> Steps[list[Json]]:
    removed_by_partition = {each.partition: range(each.start_offset, each.end_offset) for each in removed}
    jumps: dict[tuple[str, int], list[range]] = {}
    for row in jump_rows:
        jump = Jump.model_validate_json(row.value)
        passed = range(jump.start_offset, jump.end_offset)
        if request.partitions is not None:
            passed = _overlap(passed, removed_by_partition.get(jump.partition, range(0)))
        jumps.setdefault((jump.group, jump.partition), []).append(passed)
        yield _PARSE_COST
    groups = {}
    for listed, row in ((each, row) for each in lists for row in each.groups if not is_share(row)):
        name = row.group_id
        holes = []
        for key, position in listed.committed.get(name, {}).items():
            yield ROW_COST
            if key.topic != request.topic:
                continue
            hidden = removed_by_partition.get(key.partition, range(0))
            own_jumps = jumps.get((name, key.partition), ())
            if hole := _hole(key.partition, position.offset, hidden, own_jumps, gaps.get(key, ())):
                holes.append(hole)
        if holes:
            holes.sort(key=lambda each: each["partition"])
            command = _rewind_command(name, request.topic, holes, request.options)
            has_members = row.group_state not in ("Empty", "Dead")
            groups[name] = {"group": name, "has_members": has_members, "partitions": holes, "command": command}
        yield ROW_COST
    return [groups[name] for name in sorted(groups)]


def _hole(partition: int, committed: int, removed: range, jumps: Sequence[range], gaps: Gaps) -> Json | None:
    """Return the span of the offsets that a group has jumped over or is about to, or None if there are none."""
    passed = [each for each in jumps if each and each.start < committed]
    ahead = range(max(committed, removed.start), removed.stop)
    spans = [*passed, ahead] if ahead else passed
    if not spans:
        return None
    start = min(each.start for each in spans)
    end = max(each.stop for each in spans)
    return {
        "partition": partition,
        "start_offset": start,
        "end_offset": end,
        "records_max": distance(gaps, start, end),
        "committed": committed,
        "has_jumped": bool(passed),
    }


def _overlap(first: range, second: range) -> range:
    return range(max(first.start, second.start), min(first.stop, second.stop))


def _rewind_command(group: str, topic: str, holes: Sequence[Json], options: Sequence[str]) -> str:
    words, pairs = ["--topic", topic], [f"{each['partition']}={each['start_offset']}" for each in holes]
    for first in range(0, len(pairs), _OFFSETS_PER_WORD):
        words += ["--offsets", ",".join(pairs[first : first + _OFFSETS_PER_WORD])]
    return shell_command("automq group reset-offsets", group, options=[*words, "--execute", *options])


async def _entries(client: Client, name: str, address: Address) -> list[Any]:
    resource = k32.DescribeConfigsResource(
        resource_type=ResourceType.TOPIC, resource_name=name, configuration_keys=None
    )
    (result,) = (await client.send_request(k32.DescribeConfigsRequest(resources=[resource]), address)).results
    if result.error_code == ErrorCode.INVALID_TOPIC_EXCEPTION:
        raise Refused(_NOT_OFFERED)
    return list(checked(result).configs)


async def _entries_of_all(client: Client, name: str, brokers: Sequence[Any]) -> tuple[list[Any], list[str]]:
    """Return a resource's entries from all brokers, and a note for each that fails. Raises ClientFault for a denial."""
    notes = []

    async def at(broker: Any) -> list[Any]:
        try:
            return await _entries(client, name, (broker.host, broker.port))
        except (ClientFault, Refused, Retry) as error:
            if isinstance(error, ClientFault) and error.code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                raise
            notes.append(f"broker {broker.node_id}: {error}")
            return []

    return [row for rows in await asyncio.gather(*map(at, brokers)) for row in rows], notes
