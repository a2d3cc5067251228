"""Lists groups with their lag, for the web console and `automq group list`. `groups.lag` has the rules.

COST: the command imports this module, so it imports no pydantic. With thousands of groups, the offsets come from
`contract.lag_resource`. Kafka's own APIs are several times slower, and serve for brokers that lack the resource.

ORDER: the logs are read after the commits, or a commit would seem to be beyond the end.
"""

import asyncio
import json
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from itertools import chain, compress
from typing import Any, NamedTuple, TypeVar

from automq_broker.concurrency.time_slicer import TimeSlicer, run_sliced
from automq_broker.console.kafka import ROW_COST
from automq_broker.console.kafka.client import Client, TopicPartition, leaders
from automq_broker.console.kafka.offsets import EARLIEST, LATEST, list_offsets
from automq_broker.console.offset_gaps import gaps_of
from automq_broker.console.positions import Position, Positions, Wanted, positions
from automq_broker.contract import lag_resource
from automq_broker.contract.offset_gaps import Gaps, may_have_gap
from automq_broker.groups.lag import Lag, Problem, lag_of, total
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.kafka_client.connection import Address
from automq_broker.kernel.errors import Retry
from automq_broker.kernel.steps import Steps, collected, mapped
from automq_broker.wire import codes
from automq_broker.wire.apis.k16_list_groups import ListGroupsRequest
from automq_broker.wire.apis.k32_describe_configs import DescribeConfigsRequest, DescribeConfigsResource

T = TypeVar("T")

_TOPIC_RESOURCE = 2


ByTopic = dict[str, dict[int, int]]
"""A group's offsets by topic and partition. A topic that it only subscribes to has none."""


class Listed(NamedTuple):
    """The groups that one coordinator has listed. `note` gives the reason if the list is incomplete."""

    groups: list[Any]
    committed: dict[str, Positions]
    note: str = ""
    by_topic: Mapping[str, ByTopic] = {}
    """The offsets from the lag resource, of the groups that `committed` then lacks."""


class Logs:
    """The partition counts of some existing topics, and the offsets of their partitions whose leader has answered."""

    def __init__(self) -> None:
        self.sizes: dict[str, int] = {}
        self.bounds: dict[str, dict[int, tuple[int, int]]] = defaultdict(dict)
        """The start and end offsets, by topic and partition."""
        self._gaps: dict[TopicPartition, Gaps] = {}
        self._may_have_gaps: set[str] = set()

    def lag(self, topic: str, partition: int, offset: int | None) -> Lag:
        """Return the lag of a committed offset. Call this in the steps of `computed`."""
        if (bounds := self.bounds[topic].get(partition)) is None:
            return Lag(None, Problem.NO_LEADER if partition < self.sizes.get(topic, 0) else Problem.NO_TOPIC)
        start, end = bounds
        # A reset can put an offset into the last part of a gap, so the span from the log's start counts too.
        if offset is not None and offset != end and (may_have_gap(offset, end) or may_have_gap(start, end)):
            self._may_have_gaps.add(topic)
            return lag_of(offset, start, end, self._gaps.get(TopicPartition(topic, partition), ()))
        return lag_of(offset, start, end)

    async def computed(self, client: Client, steps: Callable[[], Steps[T]]) -> T:
        """Run steps that compute lags. If offset gaps may matter, get those and run them again."""
        result = await run_sliced(steps())
        self._gaps = await gaps_of(client, self._may_have_gaps)
        return await run_sliced(steps()) if self._gaps else result


async def rows_of(client: Client, resource_name: str, address: Address) -> list[Any] | None:
    """Return the rows of a lag resource, or None if the broker refuses it. Raises Retry."""
    resource = DescribeConfigsResource(resource_type=_TOPIC_RESOURCE, resource_name=resource_name)
    (result,) = (await client.send_request(DescribeConfigsRequest(resources=[resource]), address)).results
    lines = "".join([each.value for each in result.configs]).splitlines()
    batches = await run_sliced(mapped(json.loads, lines, 2 * lag_resource.ROWS_PER_LINE))
    return None if result.error_code else list(chain.from_iterable(batches))


async def list_at(client: Client, address: Address, wanted: Wanted = None, *, is_for_lag: bool = False) -> Listed:
    """List the groups of one coordinator with their offsets. With `is_for_lag`, those may lack commits in flight."""
    try:
        response = await client.send_request(ListGroupsRequest(), address)
        rows = await rows_of(client, lag_resource.GROUPS, address) if is_for_lag and response.groups else None
        others = [each for each in response.groups if rows is None or is_share(each)]
        committed = await positions(client, address, others, wanted)
    except Retry as error:
        return Listed([], {}, str(error))
    by_topic: dict[str, ByTopic] = defaultdict(dict)
    slicer = TimeSlicer()
    for group, topic, partitions, offsets in rows or ():
        by_topic[group][topic] = dict(zip(partitions, offsets, strict=True))
        await slicer.spend(ROW_COST + len(offsets) // 10)
    note = codes.message(response.error_code) if response.error_code else ""
    return Listed(response.groups, committed, note, by_topic)


def is_share(row: Any) -> bool:
    """Whether a row of ListGroups is a share group."""
    return bool(row.group_type.lower() == "share")


async def logs_of(client: Client, topics: Collection[str], brokers: Iterable[Address] = ()) -> Logs:
    """Return the logs of some topics. `brokers` are first asked for all of theirs, which is faster for many topics."""
    logs, slicer = Logs(), TimeSlicer()

    async def all_at(address: Address) -> list[Any]:
        with suppress(Retry):
            return await rows_of(client, lag_resource.LOGS, address) or []
        return []

    for rows in await asyncio.gather(*map(all_at, brokers if topics else ())):
        for topic, size, bounds in rows:
            logs.sizes[topic] = size
            logs.bounds[topic].update({partition: (start, end) for partition, start, end in bounds})
            await slicer.spend(ROW_COST + len(bounds) // 10)
    missing = await run_sliced(mapped(lambda each: len(logs.bounds[each]) != logs.sizes.get(each), topics, 1))
    if any(missing):
        metadata = await client.metadata(list(compress(topics, missing)))
        await run_sliced(mapped(lambda each: logs.sizes.update({each.name: len(each.partitions)}), metadata.topics, 1))
        served = await leaders(metadata)
        starts = await list_offsets(client, served, EARLIEST)
        for key, end in (await list_offsets(client, {each: served[each] for each in starts}, LATEST)).items():
            logs.bounds[key.topic][key.partition] = starts[key], end
            await slicer.spend(1)
    return logs


async def listing(client: Client, topic: str | None, wanted: Wanted = None) -> dict[str, Any]:
    """List the `groups` that the user may see, or those with offsets in `topic`. `notes` says why some may be missing."""
    before = await client.metadata([GROUPS_TOPIC])
    brokers = [(broker.host, broker.port) for broker in before.brokers]
    lists = await asyncio.gather(*(list_at(client, each, wanted, is_for_lag=topic is None) for each in brokers))
    notes = [each.note for each in lists if each.note]
    # The brokers respond at different times, so all of them may omit a group that moves meanwhile.
    if -1 in _coordinators(before).values():
        notes = notes or [f"partitions of {GROUPS_TOPIC} have no leader"]
    elif not notes and _coordinators(await client.metadata([GROUPS_TOPIC])) != _coordinators(before):
        notes.append("groups are moving between brokers")
    if topic is not None and any(len(each.committed) < len(each.groups) for each in lists):
        notes.append("the offsets of some groups cannot be read")
    named = sum(len(each.partition_indexes) for each in wanted or ())
    shown, fetched, slicer, topics = [], 0, TimeSlicer(), set[str]()
    for listed, row in ((each, row) for each in lists for row in each.groups):
        own, offsets = listed.committed.get(row.group_id, {}), listed.by_topic.get(row.group_id, {})
        for key, position in own.items():
            if topic in (None, key.topic):
                offsets.setdefault(key.topic, {})[key.partition] = position.offset
        fetched += max(named, len(own), sum(map(len, offsets.values())))
        if topic is None or offsets:
            shown.append((row, offsets, own))
            topics.update(offsets)
        await slicer.spend(ROW_COST + len(own) + len(offsets))
    responding = [address for address, each in zip(brokers, lists, strict=True) if topic is None and not each.note]
    logs = await logs_of(client, topics, responding)
    return {
        "groups": await logs.computed(client, lambda: collected(_summary(*each, logs) for each in shown)),
        "notes": list(dict.fromkeys(notes)),
        # The page polls less often when a call has to fetch more offsets.
        "partitions": fetched,
    }


def _summary(row: Any, offsets: ByTopic, own: Positions, logs: Logs) -> Steps[dict[str, Any]]:
    """Return a group's row. Its lag covers all partitions of its topics, or for a share group those that it has read."""
    lags: list[Lag] = []
    if is_share(row):
        lags = yield from mapped(share_lag, (at for key, at in own.items() if key.topic in offsets), 1)
    else:
        for topic, known in offsets.items():
            lags += [logs.lag(topic, each, known.get(each)) for each in known.keys() | range(logs.sizes.get(topic, 0))]
            yield 1 + logs.sizes.get(topic, 0)
    yield ROW_COST
    return summary(row, offsets, lags)


def summary(row: Any, topics: Iterable[str], lags: Iterable[Lag]) -> dict[str, Any]:
    """Return the JSON fields that a group has both in a list and in its description."""
    about = {"name": row.group_id, "type": row.group_type.lower(), "state": row.group_state}
    return about | {"topics": sorted(topics), **total(lags)}


def share_lag(position: Position) -> Lag:
    """Return the lag that a share group's coordinator has computed."""
    return Lag(None if position.share_lag == -1 else position.share_lag)


def _coordinators(metadata: Any) -> dict[int, int]:
    return {row.partition_index: row.leader_id for topic in metadata.topics for row in topic.partitions}
