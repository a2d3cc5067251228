"""Transactions that meet something else: other writes, deletions, their timeout, an administrator's abort."""

import time
from typing import Any

from automq_broker.wire.apis import k02_list_offsets as listing
from automq_broker.wire.apis import k08_offset_commit as commit
from automq_broker.wire.apis import k09_offset_fetch as positions
from automq_broker.wire.apis import k21_delete_records as deleting
from automq_broker.wire.apis import k27_write_txn_markers as markers
from automq_broker.wire.apis import k47_offset_delete as forgetting
from automq_broker.wire.apis import k61_describe_producers as producers
from automq_broker.wire.apis.k20_delete_topics import DeleteTopicsRequest
from automq_broker.wire.apis.k42_delete_groups import DeleteGroupsRequest
from automq_broker.wire.apis.k65_describe_transactions import DescribeTransactionsRequest
from automq_broker.wire.apis.k66_list_transactions import ListTransactionsRequest
from automq_broker.wire.apis.k68_consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from clients.differential.cases_read import _fetch
from clients.differential.cases_transactions import ADD, END, MARKERS, OFFSETS, Producer, _offset
from clients.differential.plain import plain_batches
from clients.differential.world import BASE_TIME_MS, Ask, Steps, World, batch, case

_ONE_SEGMENT = {"segment.ms": str(1 << 50)}


@case(0, only=(10, 12))
def odd_batches_inside_a_transaction(world: World, version: int) -> Steps:
    topic, producer = world.topic(), Producer(world).begun()
    producer.wrote(topic)
    yield _send(producer, topic, is_transactional=False)
    yield _send(producer, topic, base_sequence=0)
    yield _send(producer, topic, base_sequence=7)
    yield _send(producer, topic, base_sequence=0, producer_id=producer.id + 100_000)
    nameless = _send(producer, topic)
    nameless.message.transactional_id = None
    yield nameless
    yield _send(producer, topic)
    yield _send(producer, topic, base_sequence=0, producer_epoch=producer.epoch + 1)


@case(0, only=(10, 11, 12))
def batches_that_come_after_the_end(world: World, version: int) -> Steps:
    topic, producer = world.topic(), Producer(world).begun()
    producer.wrote(topic)
    producer.ended(is_commit=True, version=5 if version >= 12 else 3)
    yield _send(producer, topic, base_sequence=0)
    yield _send(producer, topic)
    producer.epoch += 1
    yield _send(producer, topic)
    yield _send(producer, topic, base_sequence=0)


@case(0, only=(10, 12))
def a_transaction_whose_first_sequence_is_not_0(world: World, version: int) -> Steps:
    topic, producer = world.topic(), Producer(world).begun()
    yield Ask(message=producer.add(topic, 0), version=3)
    yield _send(producer, topic, base_sequence=4)
    yield _send(producer, topic, base_sequence=0)


@case(0, only=(10, 12))
def no_batch_passes_a_first_one_that_is_too_large(world: World, version: int) -> Steps:
    topic, producer = world.topic(configs={"max.message.bytes": "1000"}), Producer(world).begun()
    yield Ask(message=producer.add(topic, 0), version=3)
    for sequence, size in ((0, 1000), (2, 10), (0, 10), (2, 10)):
        yield _send(producer, topic, base_sequence=sequence, size=size)


@case(END, only=(3, 5))
def a_producer_comes_back_after_its_timeout(world: World, version: int) -> Steps:
    topic, producer = world.topic(), Producer(world).begun()
    producer.epoch = world.aside(producer.init(transaction_timeout_ms=1), 4).producer_epoch
    yield Ask(message=producer.add(topic, 0), version=3)
    asked = DescribeTransactionsRequest(transactional_ids=[producer.name])
    world.until(asked, 0, lambda answer: answer.transaction_states[0].transaction_state == "CompleteAbort")
    yield _send(producer, topic, version=12 if version >= 5 else 10)
    yield producer.end()
    yield producer.end(is_commit=False)
    yield Ask(message=producer.init(producer_id=producer.id, producer_epoch=producer.epoch), version=4)


@case(22, only=(4,))
def a_producer_bumps_its_epoch_inside_a_transaction(world: World, version: int) -> Steps:
    topic, producer = world.topic(configs=_ONE_SEGMENT), Producer(world).begun()
    producer.wrote(topic)
    for _ in range(3):
        yield producer.init(producer_id=producer.id, producer_epoch=producer.epoch)
        producer.settled()
    yield _committed(world, topic)
    yield _producers(topic)


@case(END, only=(3, 5))
def a_partition_without_records_gets_a_marker(world: World, version: int) -> Steps:
    topic, producer = world.topic(), Producer(world).begun()
    yield Ask(message=producer.add(topic, 0), version=3)
    yield _producers(topic)
    producer.ended(is_commit=False, version=version)
    yield _committed(world, topic)
    yield _producers(topic)


@case(61)
def a_producers_last_timestamp_is_that_of_its_marker(world: World, version: int) -> Steps:
    def view(answer: Any) -> Any:
        return [row.last_timestamp == BASE_TIME_MS + 100 for row in answer.topics[0].partitions[0].active_producers]

    topic, producer = world.topic(), Producer(world).begun()
    asked = Ask(message=_producers(topic).message, view=view)
    for is_commit in (True, False):
        producer.wrote(topic)
        yield asked
        producer.ended(is_commit=is_commit)
        yield asked


@case(0, only=(10,))
def a_producer_goes_on_in_a_topic_that_was_made_anew(world: World, version: int) -> Steps:
    topic, producer = world.topic(), Producer(world).begun()
    producer.wrote(topic)
    world.aside(DeleteTopicsRequest(topic_names=[topic], timeout_ms=10_000), 5)
    world.create(topic, 1, {})
    producer.ended(is_commit=True)
    yield Ask(message=producer.add(topic, 0), version=3)
    yield _send(producer, topic)


@case(END, only=(5,))
def a_commit_outlives_one_of_its_topics(world: World, version: int) -> Steps:
    kept, deleted, producer = world.topic(configs=_ONE_SEGMENT), world.topic("gone"), Producer(world).begun()
    for topic in (kept, deleted):
        yield _send(producer, topic, version=12)
    world.aside(DeleteTopicsRequest(topic_names=[deleted], timeout_ms=10_000), 5)
    yield producer.end()
    producer.settled()
    yield _committed(world, kept)


@case(21, only=(2,))
def deletion_passes_an_open_transaction(world: World, version: int) -> Steps:
    topic, producer = world.topic(configs=_ONE_SEGMENT), Producer(world).begun()
    producer.wrote(topic)
    producer.wrote(topic)
    rows = [deleting.DeleteRecordsTopic(name=topic, partitions=[deleting.DeleteRecordsPartition(offset=2)])]
    yield deleting.DeleteRecordsRequest(topics=rows, timeout_ms=10_000)
    yield _committed(world, topic, 2)
    yield _producers(topic)
    producer.ended(is_commit=False)
    yield _committed(world, topic, 2)


@case(2, only=(7,))
def timestamps_behind_an_open_transaction(world: World, version: int) -> Steps:
    topic, producer = world.topic(configs=_ONE_SEGMENT), Producer(world).begun()

    def searches() -> Steps:
        for timestamp in (-3, BASE_TIME_MS, BASE_TIME_MS + 100, BASE_TIME_MS + 5000):
            row = listing.ListOffsetsTopic(name=topic, partitions=[listing.ListOffsetsPartition(timestamp=timestamp)])
            for isolation in (0, 1):
                request = listing.ListOffsetsRequest(replica_id=-1, isolation_level=isolation, topics=[row])
                yield Ask(message=request, view=lambda answer: answer.topics[0].partitions[0].offset)

    world.append(topic, batch(1))
    producer.wrote(topic)
    yield from searches()
    producer.ended(is_commit=False)
    yield from searches()


@case(MARKERS, only=(2,))
def markers_are_fenced_by_both_epochs(world: World, version: int) -> Steps:
    topic, producer = world.topic(configs=_ONE_SEGMENT), Producer(world).begun()
    producer.wrote(topic)
    for epoch, coordinator_epoch in ((0, 5), (1, 5), (1, 5), (1, 4), (0, 4), (0, 6)):
        yield _abort(producer, topic, producer_epoch=epoch, coordinator_epoch=coordinator_epoch, transaction_version=2)
    yield _committed(world, topic)
    yield _producers(topic)


@case(MARKERS, only=(1,))
def the_coordinator_does_not_hear_of_a_tools_abort(world: World, version: int) -> Steps:
    topic, producer = world.topic(configs=_ONE_SEGMENT), Producer(world).begun()
    producer.wrote(topic)
    yield _abort(producer, topic, producer_epoch=producer.epoch)
    yield _send(producer, topic, version=10)
    yield Ask(message=producer.end(), version=3)
    producer.settled()
    yield _committed(world, topic)


@case(OFFSETS, only=(5,))
def pending_offsets_meet_commits_and_deletions(world: World, version: int) -> Steps:
    topic, producer = world.topic(), Producer(world)
    newer, forgotten, deleted = (world.group(stem) for stem in ("newer", "forgotten", "deleted"))
    at_99 = commit.OffsetCommitRequestTopic(
        name=topic, partitions=[commit.OffsetCommitRequestPartition(committed_offset=99)]
    )
    first = forgetting.OffsetDeleteRequestTopic(name=topic, partitions=[forgetting.OffsetDeleteRequestPartition()])
    meanwhile = {
        newer: Ask(message=commit.OffsetCommitRequest(group_id=newer, topics=[at_99]), version=8),
        forgotten: Ask(message=forgetting.OffsetDeleteRequest(group_id=forgotten, topics=[first]), version=0),
        deleted: Ask(message=DeleteGroupsRequest(groups_names=[deleted]), version=2),
    }
    for group, step in meanwhile.items():
        yield _offset(producer.begun(), group, topic)
        yield from _positions(group, topic)
        yield step
        # Kafka calls an offset unstable although a newer commit has overtaken the pending one; we answer with that commit.
        yield from _positions(group, topic, require_stable=group != newer)
        producer.ended(is_commit=True, version=5)
        yield from _positions(group, topic)


@case(OFFSETS, only=(5,))
def pending_offsets_outlive_a_refused_join(world: World, version: int) -> Steps:
    topic, group, producer = world.topic(), world.group(), Producer(world).begun()
    yield _offset(producer, group, topic)
    join = ConsumerGroupHeartbeatRequest(
        group_id=group, member_id="m", rebalance_timeout_ms=1000, subscribed_topic_regex="(", topic_partitions=[]
    )
    yield Ask(message=join, version=1, view=lambda answer: answer.error_code)
    producer.ended(is_commit=True, version=5)
    yield from _positions(group, topic)


@case(OFFSETS, only=(0, 3, 5))
def who_may_not_commit_offsets(world: World, version: int) -> Steps:
    topic, group, producer = world.topic(), world.group(), Producer(world).begun().begun()
    producer.epoch -= 1
    yield _offset(producer, group, topic)
    producer.id += 100_000
    yield _offset(producer, group, topic)


@case(ADD, only=(3,))
def partitions_that_are_odd_or_none(world: World, version: int) -> Steps:
    topic, producer = world.topic(), Producer(world).begun()
    yield producer.add(topic, -1)
    yield producer.add(topic, 0, 0)
    yield producer.add(topic)


@case(66, only=(1,))
def durations_of_transactions_that_are_not_open(world: World, version: int) -> Steps:
    producer = Producer(world).begun()
    asked = ListTransactionsRequest(producer_id_filters=[producer.id], duration_filter=0)
    world.until(asked, version, lambda answer: answer.error_code == 0)
    yield asked
    producer.wrote(world.topic())
    producer.ended(is_commit=True)
    time.sleep(0.002)
    yield asked


def _send(producer: Producer, topic: str, version: int | None = None, **header: Any) -> Ask:
    """The producer's next batch, but for `header`."""

    def view(answer: Any) -> Any:
        row = answer.responses[0].partition_responses[0]
        return (row.error_code, row.base_offset)

    usual = {"producer_id": producer.id, "producer_epoch": producer.epoch, "base_sequence": producer.sequence}
    request = producer.send(topic)
    request.topic_data[0].partition_data[0].records = batch(2, **{"is_transactional": True, **usual, **header})
    return Ask(message=request, version=version, view=view)


def _committed(world: World, topic: str, offset: int = 0) -> Ask:
    def view(answer: Any) -> Any:
        row = answer.responses[0].partitions[0]
        batches = [(each["offsets"], each["attributes"], each["producer"]) for each in plain_batches(row.records)]
        return [row.error_code, row.high_watermark, row.last_stable_offset, row.aborted_transactions, batches]

    return Ask(message=_fetch(world, 12, topic, offset, isolation_level=1), version=12, view=view)


def _producers(topic: str) -> Ask:
    def view(answer: Any) -> Any:
        return [
            (row.producer_epoch, row.last_sequence, row.coordinator_epoch, row.current_txn_start_offset)
            for row in answer.topics[0].partitions[0].active_producers
        ]

    rows = [producers.TopicRequest(name=topic, partition_indexes=[0])]
    return Ask(message=producers.DescribeProducersRequest(topics=rows), version=0, view=view)


def _abort(producer: Producer, topic: str, **fields: int) -> Any:
    rows = [markers.WritableTxnMarkerTopic(name=topic, partition_indexes=[0])]
    marker = markers.WritableTxnMarker(producer_id=producer.id, transaction_result=False, topics=rows, **fields)
    return markers.WriteTxnMarkersRequest(markers=[marker])


def _positions(group: str, topic: str, *, require_stable: bool = True) -> Steps:
    for topics in ([positions.OffsetFetchRequestTopic(name=topic, partition_indexes=[0])], None):
        request = positions.OffsetFetchRequest(group_id=group, topics=topics, require_stable=require_stable)
        yield Ask(message=request, version=7)
