"""The Kafka requests of `automq transaction`. Like the console's calls, they raise ClientFault or Retry.

A transaction hangs if it is open in a partition while no coordinator is going to write its marker there. A coordinator
knows a partition before the transaction's first record arrives in it, and until it has the marker. So `find_open` asks
the partitions, then the coordinators, and then the partitions again: a transaction that was open both times, and that no
coordinator named in between, hangs. No timeout is involved.
"""

import asyncio
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from enum import StrEnum
from itertools import groupby
from operator import attrgetter
from typing import Any, Final, NamedTuple
from uuid import uuid4

from automq_broker.console import users
from automq_broker.console.kafka.client import Client, TopicPartition, leaders
from automq_broker.kafka_client.connection import Address, checked
from automq_broker.kernel.errors import ClientFault, Refused, Retry
from automq_broker.security.acls import Kind, Pattern
from automq_broker.transactions.transaction import State
from automq_broker.wire import codes
from automq_broker.wire.apis import k27_write_txn_markers as k27
from automq_broker.wire.apis import k61_describe_producers as k61
from automq_broker.wire.apis.k10_find_coordinator import FindCoordinatorRequest
from automq_broker.wire.apis.k22_init_producer_id import InitProducerIdRequest
from automq_broker.wire.apis.k65_describe_transactions import DescribeTransactionsRequest
from automq_broker.wire.apis.k66_list_transactions import ListTransactionsRequest
from automq_broker.wire.codes import ErrorCode

ONGOING: Final = State.ONGOING.title
OPEN_STATES: Final = (ONGOING, State.PREPARE_COMMIT.title, State.PREPARE_ABORT.title)

_TRANSACTION_KEY: Final = 1
_POLL_S: Final = 0.1
_PARTITIONS_AT_ONCE: Final = 500
"""A leader may have to read each partition's producer state from the bucket before it responds."""


class Status(StrEnum):
    """Whether a coordinator is going to end a transaction that is open in a partition."""

    RUNNING = "running"
    HANGING = "hanging"
    UNKNOWN = "unknown"
    """The user's ACLs may hide its transactional id."""


class OpenTransaction(NamedTuple):
    """A producer's transaction in one partition, as the leader knows it."""

    place: TopicPartition
    producer: Any
    status: Status
    transactional_id: str | None


class Search(NamedTuple):
    """The open transactions that were found, and why some partitions could not be checked."""

    found: list[OpenTransaction]
    unchecked: dict[TopicPartition, str]


async def listed(client: Client, states: Collection[str], producer_ids: Collection[int] = ()) -> list[Any]:
    """Return the descriptions of the matching transactions of all coordinators. Fails unless all of them respond."""

    async def listed_at(address: Address) -> list[Any]:
        request = ListTransactionsRequest(state_filters=list(states), producer_id_filters=list(producer_ids))
        names = [
            each.transactional_id for each in checked(await client.send_request(request, address)).transaction_states
        ]
        response = await client.send_request(DescribeTransactionsRequest(transactional_ids=names), address)
        return [
            checked(row)
            for row in response.transaction_states
            if row.error_code != ErrorCode.TRANSACTIONAL_ID_NOT_FOUND
        ]

    brokers = (await client.metadata([])).brokers
    found = await asyncio.gather(*(listed_at((each.host, each.port)) for each in brokers))
    return sorted((row for rows in found for row in rows), key=lambda row: row.transactional_id)


async def described(client: Client, name: str) -> Any:
    """Return the coordinator's description of a transactional id."""
    request = DescribeTransactionsRequest(transactional_ids=[name])
    (row,) = (await client.send_request(request, await _coordinator(client, name))).transaction_states
    if row.error_code == ErrorCode.TRANSACTIONAL_ID_NOT_FOUND:
        raise Refused(f"no transactional id {name!r}; `automq transaction list --all` shows the known ones")
    return checked(row)


async def _coordinator(client: Client, name: str) -> Address:
    found = checked(await client.send_request(FindCoordinatorRequest(key=name, key_type=_TRANSACTION_KEY)))
    return found.host, found.port


async def fence(client: Client, shown: Any) -> Any:
    """Have the coordinator abort the transaction that was described. Return the id's description once that has ended.

    SAFETY: InitProducerId is sent only while that transaction is ongoing, so a restarted producer is not fenced as well.
    """
    name = shown.transactional_id
    while (now := await described(client, name)).transaction_state in OPEN_STATES and is_same(now, shown):
        if now.transaction_state == ONGOING:
            request = InitProducerIdRequest(transactional_id=name, transaction_timeout_ms=now.transaction_timeout_ms)
            response = await client.send_request(request, await _coordinator(client, name))
            if response.error_code != ErrorCode.CONCURRENT_TRANSACTIONS:
                checked(response)
        await asyncio.sleep(_POLL_S)
    return now


async def fence_idle(client: Client, name: str) -> None:
    """Raise the epoch of a transactional id, so that its producer can begin nothing at the old one.

    Raises Refused if the id has an open transaction, which that would abort.
    """
    row = await described(client, name)
    if row.transaction_state in OPEN_STATES:
        raise Refused(f"{name!r} has an open transaction; stop its producer first")
    request = InitProducerIdRequest(transactional_id=name, transaction_timeout_ms=row.transaction_timeout_ms)
    checked(await client.send_request(request, await _coordinator(client, name)))


def is_same(one: Any, other: Any) -> bool:
    """Whether two descriptions of a transactional id are about the same transaction. Its end may raise the epoch."""
    return bool(one.transaction_start_time_ms == other.transaction_start_time_ms)


async def find_open(client: Client, topic: str | None) -> Search:
    """Return the open transactions of a topic, or of all topics that the user may see."""
    metadata = await (client.metadata(None) if topic is None else client.topic(topic))
    served = await leaders(metadata)
    everywhere = ((each.name, row.partition_index) for each in metadata.topics for row in each.partitions)
    unchecked = {TopicPartition(*place): "it has no leader" for place in everywhere if place not in served}
    before = _open(await _producers(client, served, unchecked))
    owners = await _owners(client, {producer_id for _, producer_id, _ in before})
    after = _open(await _producers(client, {place: served[place] for place, _, _ in before}, unchecked))
    found = [OpenTransaction(key[0], after[key], *owners.of(key[0], key[1])) for key in sorted(before) if key in after]
    return Search(found, unchecked)


async def find_one(client: Client, wanted: tuple[TopicPartition, int]) -> OpenTransaction:
    """Return what is known of a producer id in a partition. Its transaction's start offset is -1 if none is open."""
    place, producer_id = wanted
    served = {place: await _leader(client, place)}

    async def state() -> Any:
        unchecked: dict[TopicPartition, str] = {}
        rows = await _producers(client, served, unchecked)
        if unchecked:
            raise Refused(f"{place.topic}-{place.partition} cannot be checked: {unchecked[place]}")
        unknown = k61.ProducerState(producer_id=producer_id)
        return next((each for _, each in rows if each.producer_id == producer_id), unknown)

    before, owners, after = await state(), await _owners(client, [producer_id]), await state()
    if before.current_txn_start_offset != after.current_txn_start_offset:
        raise Refused(f"producer {producer_id} has just begun or ended a transaction there, so it does not hang")
    return OpenTransaction(place, after, *owners.of(place, producer_id))


async def write_abort_marker(client: Client, transaction: OpenTransaction) -> None:
    """End a transaction in one partition. The leader refuses the marker if the producer or its coordinator has moved on."""
    place, producer = transaction.place, transaction.producer
    marker = k27.WritableTxnMarker(
        producer_id=producer.producer_id,
        producer_epoch=producer.producer_epoch,
        coordinator_epoch=max(0, producer.coordinator_epoch),
        topics=[k27.WritableTxnMarkerTopic(name=place.topic, partition_indexes=[place.partition])],
    )
    response = await client.send_request(k27.WriteTxnMarkersRequest(markers=[marker]), await _leader(client, place))
    checked(response.markers[0].topics[0].partitions[0])


async def _leader(client: Client, place: TopicPartition) -> Address:
    if (address := (await leaders(await client.topic(place.topic))).get(place)) is None:
        raise Refused(f"topic {place.topic} has no partition {place.partition} with a leader")
    return address


async def _producers(
    client: Client, served: Mapping[TopicPartition, Address], unchecked: dict[TopicPartition, str]
) -> list[tuple[TopicPartition, Any]]:
    """Return the producers of partitions, and add those partitions to `unchecked` whose leader does not tell."""
    found: list[tuple[TopicPartition, Any]] = []

    async def ask(address: Address, places: list[TopicPartition]) -> None:
        for start in range(0, len(places), _PARTITIONS_AT_ONCE):
            part = places[start : start + _PARTITIONS_AT_ONCE]
            topics = [
                k61.TopicRequest(name=name, partition_indexes=[each.partition for each in own])
                for name, own in groupby(part, attrgetter("topic"))
            ]
            try:
                response = await client.send_request(k61.DescribeProducersRequest(topics=topics), address)
            except Retry as error:
                unchecked.update(dict.fromkeys(places[start:], str(error)))
                return
            for name, row in [(topic.name, each) for topic in response.topics for each in topic.partitions]:
                if row.error_code:
                    unchecked[TopicPartition(name, row.partition_index)] = row.error_message or codes.message(
                        row.error_code
                    )
                for each in row.active_producers:
                    found.append((TopicPartition(name, row.partition_index), each))

    by_leader = defaultdict(list)
    for place, address in served.items():
        by_leader[address].append(place)
    await asyncio.gather(*(ask(address, places) for address, places in by_leader.items()))
    return found


def _open(producers: Iterable[tuple[TopicPartition, Any]]) -> dict[tuple[TopicPartition, int, int], Any]:
    """Return the producers with an open transaction, by partition, producer id and the transaction's start offset."""
    return {
        (place, each.producer_id, each.current_txn_start_offset): each
        for place, each in producers
        if each.current_txn_start_offset >= 0
    }


class _Owners(NamedTuple):
    """The coordinators' descriptions by producer id, and whether a missing one is known not to exist."""

    by_producer: Mapping[int, Any]
    is_complete: bool

    def of(self, place: TopicPartition, producer_id: int) -> tuple[Status, str | None]:
        """Return the status and the transactional id of a producer's transaction in a partition."""
        if (row := self.by_producer.get(producer_id)) is None:
            return Status.HANGING if self.is_complete else Status.UNKNOWN, None
        is_known = any(each.topic == place.topic and place.partition in each.partitions for each in row.topics)
        is_running = is_known and row.transaction_state in OPEN_STATES
        return Status.RUNNING if is_running else Status.HANGING, row.transactional_id


async def _owners(client: Client, producer_ids: Collection[int]) -> _Owners:
    rows = {row.producer_id: row for row in await listed(client, (), producer_ids)} if producer_ids else {}
    return _Owners(rows, rows.keys() >= set(producer_ids) or await _sees_all_ids(client))


async def _sees_all_ids(client: Client) -> bool:
    """Whether the user may describe every transactional id. Coordinators leave the others out of their lists silently.

    Only the patterns of ACLs tell ids apart, so it is enough to try one id for each pattern, and one that has none.
    """
    try:
        acls = await users.list_acls(client)
    except ClientFault as fault:
        return fault.code == ErrorCode.SECURITY_DISABLED
    unused = uuid4().hex
    names = {
        acl["resource_name"] + (unused if acl["pattern_type"] == Pattern.PREFIXED else "")
        for acl in acls
        if acl["resource_type"] == Kind.TRANSACTIONAL_ID
    }
    response = await client.send_request(DescribeTransactionsRequest(transactional_ids=[unused, *names]))
    return all(row.error_code != ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED for row in response.transaction_states)
