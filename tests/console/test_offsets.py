"""Searches, lag and resets against a real broker while records are deleted, partitions move and coordinators load."""

import asyncio
import contextlib
import re
from collections.abc import Callable
from typing import Any

import pytest
from aiokafka.partitioner import DefaultPartitioner
from automq_broker.console.calls import KAFKA_CALLS
from automq_broker.console.kafka.client import Client
from automq_broker.kafka_client.connection import Connection
from automq_broker.kafka_client.properties import ClusterEndpoint
from automq_broker.kernel.errors import ClientFault, Refused, Retry
from automq_broker.wire.apis.k21_delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.records import Record, encode_batch
from clients.differential.world import BASE_TIME_MS, World, batch
from confluent_kafka import Consumer, Producer, TopicPartition
from fakes.processes.broker_process import BrokerProcess

Fault = tuple[str, Callable[[Any], Any], ErrorCode]
"""A request's name, the row of its response that fails, and the error."""

FETCH_MOVED = "FetchRequest", lambda answer: answer.responses[0].partitions[0], ErrorCode.NOT_LEADER_OR_FOLLOWER
OFFSETS_MOVED = "ListOffsetsRequest", lambda answer: answer.topics[0].partitions[0], ErrorCode.NOT_LEADER_OR_FOLLOWER
LOADING = "OffsetFetchRequest", lambda answer: answer.groups[0], ErrorCode.COORDINATOR_LOAD_IN_PROGRESS


class FaultyClient(Client):
    fault: Fault | None = None

    async def send_request(self, request: Any, address: Any = None) -> Any:
        answer = await super().send_request(request, address)
        if self.fault:
            name, row_of, code = self.fault
            if type(request).__name__ == name:
                row_of(answer).error_code = code
        return answer


def ask(world: World, call: str, fault: Fault | None = None, **question: Any) -> Any:
    async def scenario() -> Any:
        model, work = KAFKA_CALLS[call]
        with contextlib.closing(FaultyClient(ClusterEndpoint(bootstrap=[(world.host, world.port)]))) as client:
            client.fault = fault
            return await work(client, model(**question))

    return asyncio.run(scenario())


@pytest.fixture
def topic(world: World) -> str:
    """Partition 0 has the offsets 4 to 9 left, and partition 1 has 0 to 9."""
    name = world.topic(partitions=2, configs={"retention.ms": "-1"})
    for partition in (0, 1):
        world.append(name, batch(10), partition)
    deleted = DeleteRecordsTopic(name=name, partitions=[DeleteRecordsPartition(partition_index=0, offset=4)])
    answer = world.aside(DeleteRecordsRequest(topics=[deleted], timeout_ms=60_000))
    assert answer.topics[0].partitions[0].low_watermark == 4
    return name


@pytest.fixture
def group(world: World, topic: str) -> str:
    name = world.group()
    ask(world, "reset-offsets", group=name, topic=topic, offsets=[(0, 4), (1, 10)])
    return name


def test_a_search_shows_only_committed_records(world: World) -> None:
    topic = world.topic()
    producer = Producer({"bootstrap.servers": f"{world.host}:{world.port}", "transactional.id": world.name()})
    producer.init_transactions(30)
    for end in (producer.commit_transaction, producer.abort_transaction, producer.commit_transaction, None):
        producer.begin_transaction()
        producer.produce(topic, b"v", partition=0)
        assert producer.flush(30) == 0
        world.append(topic, batch(1))
        if end is not None:
            end(30)
    (row,) = ask(world, "partitions", topic=topic, is_stable=True)["partitions"]
    assert (row["end"], row["held_back"]) == (9, 2)
    for start, committed in ((0, [0, 1, 4, 6, 7]), (3, [4, 6, 7]), (6, [6, 7])):
        step = ask(world, "records", topic=topic, ranges=[(0, start, row["end"])])
        assert ([each["offset"] for each in step["records"]], step["ranges"]) == (committed, [])
    producer.abort_transaction(30)


def test_a_search_that_retention_overtook_goes_on_at_the_log_start_offset(world: World, topic: str) -> None:
    step = ask(world, "records", topic=topic, ranges=[(0, 1, 8)])
    assert step["notes"] == ["partition 0 no longer has offset 1: skipped to 4"]
    step = ask(world, "records", topic=topic, ranges=step["ranges"])
    assert [record["offset"] for record in step["records"]] == [4, 5, 6, 7]
    assert ask(world, "records", topic=topic, ranges=[(0, 0, 2), (1, 50, 60)])["ranges"] == []


def test_a_search_keeps_its_position_in_a_partition_that_moves(world: World, topic: str) -> None:
    for fault, start in ((FETCH_MOVED, 5), (OFFSETS_MOVED, 1)):
        step = ask(world, "records", fault, topic=topic, ranges=[(0, start, 8)])
        assert (step["records"], step["ranges"]) == ([], [(0, start, 8)])


def test_a_record_too_large_to_fetch_is_named_and_skipped(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("automq_broker.console.kafka.client._FRAME_BYTES_MAX", 1 << 20)
    name = world.topic(partitions=2, configs={"retention.ms": "-1", "max.message.bytes": "4000000"})
    world.append(name, encode_batch([Record(timestamp=BASE_TIME_MS, key=None, value=bytes(2 << 20), headers=[])]), 0)
    for partition in (0, 1):
        world.append(name, batch(1), partition)
    ranges, shown, notes = [(1, 0, 1), (0, 0, 2)], [], []
    while ranges:
        step = ask(world, "records", topic=name, ranges=ranges)
        ranges, notes = step["ranges"], notes + step["notes"]
        shown += [(record["partition"], record["offset"]) for record in step["records"]]
    assert shown == [(1, 0), (0, 1)]
    assert notes == ["offset 0 of partition 0 cannot be shown: its batch is too large to be fetched"]
    step = ask(world, "records", topic=name, ranges=[(1, 1, 2), (0, 0, 2)])
    assert step["notes"] == [], "a partition that sent nothing is not blamed for the next one's batch"


def test_a_time_is_the_first_record_from_then_on_or_the_end(world: World, topic: str) -> None:
    for after_ms, offsets in ((0, [4, 0]), (500, [5, 5]), (501, [6, 6]), (901, [10, 10])):
        rows = ask(world, "partitions", topic=topic, time_ms=BASE_TIME_MS + after_ms)["partitions"]
        assert [row["at_time"] for row in rows] == offsets


def test_a_preview_counts_what_a_group_without_a_commit_skips(world: World, topic: str) -> None:
    group = world.group()
    ask(world, "reset-offsets", group=group, topic=topic, offsets=[(1, 7)])
    assert ask(world, "reset-preview", group=group, topic=topic, to="offset", offset=6)["moves"] == [
        {"partition": 0, "before": None, "after": 6, "skipped": 2, "repeated": 0},
        {"partition": 1, "before": 7, "after": 6, "skipped": 0, "repeated": 1},
    ]
    with pytest.raises(Refused, match="far beyond the end"):
        ask(world, "reset-preview", group=group, topic=topic, to="offset", offset=BASE_TIME_MS)
    with pytest.raises(Retry, match="no leader"):
        ask(world, "reset-preview", OFFSETS_MOVED, group=group, topic=topic, to="end")


def test_a_preview_refuses_a_time_after_records_without_a_timestamp(world: World, topic: str, group: str) -> None:
    world.append(topic, encode_batch([Record(timestamp=-1, key=None, value=b"v", headers=[])]), 1)
    with pytest.raises(Refused, match=f"before offset 11 of {topic}-1 have no timestamp"):
        ask(world, "reset-preview", group=group, topic=topic, to="at_time", time="0s")


def test_a_reset_with_an_outdated_preview_moves_no_partition(world: World, topic: str, group: str) -> None:
    for outdated in ((0, 3), (0, 11), (2, 0)):
        with pytest.raises(Refused, match="preview"):
            ask(world, "reset-offsets", group=group, topic=topic, offsets=[(1, 0), outdated])
    with pytest.raises(Retry, match="no leader"):
        ask(world, "reset-offsets", OFFSETS_MOVED, group=group, topic=topic, offsets=[(0, 5), (1, 5)])
    assert [row["committed"] for row in ask(world, "group", group=group)["partitions"]] == [4, 10]


def test_a_part_of_the_lag_does_not_pass_for_all_of_it(world: World, group: str) -> None:
    assert ask(world, "group", group=group)["lag"] == 6
    assert ask(world, "group", OFFSETS_MOVED, group=group)["lag"] is None


def test_metrics_count_no_deleted_record_and_no_lag_beyond_the_end(
    world: World, topic: str, lone: BrokerProcess
) -> None:
    group = world.group()
    with contextlib.closing(Consumer({"bootstrap.servers": lone.bootstrap, "group.id": group})) as client:
        client.commit(offsets=[TopicPartition(topic, 0, 1), TopicPartition(topic, 1, 11)], asynchronous=False)
    found = re.findall(rf'automq_group_(lag_records|adjusted_offset){{group="{group}".*}} ([0-9]+)', lone.metrics())
    assert sorted(found) == [("adjusted_offset", "4"), ("lag_records", "6")]


def test_offsets_that_are_still_loading_do_not_pass_for_none(world: World, group: str) -> None:
    with pytest.raises(Retry, match="offsets"):
        ask(world, "group", LOADING, group=group)


def test_a_topics_groups_are_not_omitted_silently_while_their_offsets_load(
    world: World, topic: str, group: str
) -> None:
    assert ask(world, "topic-groups", topic=topic)["notes"] == []
    assert ask(world, "topic-groups", LOADING, topic=topic)["notes"] == ["the offsets of some groups cannot be read"]


def test_a_group_that_has_just_moved_is_not_said_to_be_absent(world: World) -> None:
    moved = "DescribeGroupsRequest", lambda answer: answer.groups[0], ErrorCode.NOT_COORDINATOR
    with pytest.raises(ClientFault) as raised:
        ask(world, "group", moved, group="elsewhere")
    assert raised.value.code == ErrorCode.NOT_COORDINATOR


def test_a_bootstrap_address_is_tried_again_if_it_leads_to_a_dead_broker(
    world: World, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_dead, connect = iter([True, True]), Connection.open

    async def through_a_service(*arguments: Any) -> Connection:
        if next(is_dead, False):
            await asyncio.Event().wait()
        return await connect(*arguments)

    monkeypatch.setattr(Connection, "open", through_a_service)
    assert ask(world, "topic-groups", topic=topic)["notes"] == []


def test_a_key_goes_to_the_partition_that_other_clients_choose(world: World) -> None:
    topic, partitions = world.topic(partitions=3), [0, 1, 2]
    for key in "abcdef":
        chosen = DefaultPartitioner()(key.encode(), partitions, partitions)
        assert ask(world, "send", topic=topic, key=key)["partition"] == chosen
