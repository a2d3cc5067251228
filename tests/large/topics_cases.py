"""The requests that read, write or change the partitions of many topics, and the cluster's own APIs."""

import time
from concurrent.futures import ThreadPoolExecutor

from automq_broker.concurrency.many_tasks import run_each
from automq_broker.metadata.hidden import PurgeHidden
from automq_broker.metadata.rows import ResourceType, is_hidden_config
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.records import Record, decode_records, encode_batch
from large.cases import covers
from large.large_broker import LINES_MAX, PARTITIONS, TOPICS, errors, until

LATEST, EARLIEST = -1, -2
TIMEOUT_MS = 100_000
CHANGED = TOPICS[:1000]

COMMIT_LINES = 600_000
"""A commit is replayed in one step, so that no reader sees half of it. The controller limits it to 6,000 rows."""
PURGE_LINES = 400_000
"""DeleteRecords runs 1,000 partitions together, so that they share an upload and a commit."""


def topics_of(names, **fields):
    return [
        {"name": name, "partitions": [{"partition_index": index, **fields} for index in PARTITIONS]} for name in names
    ]


def offsets(large, timestamp, names=TOPICS):
    """List offsets. The meter slows lookups down, so those that time out are retried, as clients do."""
    response = large.tool.ask("ListOffsets", replica_id=-1, topics=topics_of(names, timestamp=timestamp))
    late = [topic.name for topic in response.topics if errors(topic)]
    assert errors(response) <= {ErrorCode.REQUEST_TIMED_OUT}
    assert len(late) < len(names)
    found = {(topic.name, row.partition_index): row.offset for topic in response.topics for row in topic.partitions}
    return found | offsets(large, timestamp, late) if late else found


def produce(client, names, value):
    """Append a record to each partition, and return the offsets."""
    batch = bytes(encode_batch([Record(timestamp=int(time.time() * 1000), key=b"k", value=value)]))
    data = [
        {"name": name, "partition_data": [{"index": index, "records": batch} for index in PARTITIONS]} for name in names
    ]
    response = client.ok("Produce", 11, acks=-1, timeout_ms=TIMEOUT_MS, topic_data=data)
    return {
        (topic.name, row.index): row.base_offset for topic in response.responses for row in topic.partition_responses
    }


def fetch(large, positions, version=12):
    """Fetch all partitions, and return the first value of those that have records."""
    topics = [
        {
            "topic": name,
            "partitions": [
                {"partition": index, "fetch_offset": positions[name, index], "partition_max_bytes": 1 << 20}
                for index in PARTITIONS
            ],
        }
        for name in TOPICS
    ]
    response = large.tool.ok("Fetch", version, max_wait_ms=TIMEOUT_MS, min_bytes=1, max_bytes=50 << 20, topics=topics)
    assert [topic.topic for topic in response.responses] == TOPICS
    return {
        (topic.topic, row.partition_index): decode_records(row.records, limit_bytes=1000)[0].value
        for topic in response.responses
        for row in topic.partitions
        if row.records
    }


def engine_of(large):
    return large.broker._running.engine


@covers("Produce", "Fetch")
def producer_and_consumer_of_all_topics(large):
    # The batches that the WAL confirms together are acknowledged in one step. With a slow disk that can be all of them.
    with large.measuring(lines_max=80 * 3 * len(TOPICS)):
        written = produce(large.tool, TOPICS, b"first")
    for version in 10, 12:  # the general path and the fast path
        read = {}
        with large.measuring():
            while len(read) < len(written):
                read |= fetch(large, {key: offset + (key in read) for key, offset in written.items()}, version)
        assert read == dict.fromkeys(written, b"first")
    last = engine_of(large).partition(TOPICS[-1], 0)
    with large.measuring(), ThreadPoolExecutor() as threads:
        poll = threads.submit(fetch, large, {key: offset + 1 for key, offset in written.items()})
        until(lambda: last.waits)
        news = produce(large.root, TOPICS[:1], b"second")
        assert poll.result() == dict.fromkeys(news, b"second")


@covers("Fetch", "ListOffsets")
def consumer_of_all_topics_starts_at_a_time_in_the_bucket(large):
    since, engine = int(time.time() * 1000), engine_of(large)
    written = produce(large.tool, TOPICS, b"stored")
    large.on_loop(engine.uploader.upload_all)
    large.on_loop(lambda: [engine.cache.forget(engine.partition(*key).stream_id) for key in written])
    with large.measuring(LINES_MAX + 15 * len(written)):  # the index of an object is parsed in one step
        assert set(fetch(large, written).values()) == {b"stored"}
    with large.measuring():
        assert offsets(large, since) == written


@covers("ListOffsets", "OffsetForLeaderEpoch")
def offsets_of_all_partitions(large):
    singles = [{"topics": [{"name": name, "partitions": [{"timestamp": LATEST}]}]} for name in TOPICS[:1500]]
    epochs = [{"topic": name, "partitions": [{"partition": index} for index in PARTITIONS]} for name in TOPICS]
    with large.measuring():
        starts, ends = offsets(large, EARLIEST), offsets(large, LATEST)
        found = large.tool.ok("OffsetForLeaderEpoch", topics=epochs)
    with large.measuring():
        responses = large.tool.ask_each("ListOffsets", singles)
    assert all(0 <= starts[key] <= end for key, end in ends.items())
    assert [row.end_offset for topic in found.topics for row in topic.partitions] == list(ends.values())
    assert [each.topics[0].partitions[0].offset for each in responses] == [ends[name, 0] for name in TOPICS[:1500]]


@covers("DescribeLogDirs", "AlterReplicaLogDirs", "DescribeTopicPartitions", "ListConfigResources")
def descriptions_of_all_partitions(large):
    topics = [{"name": name, "partitions": PARTITIONS} for name in TOPICS]
    with large.measuring():
        (directory,) = large.tool.ok("DescribeLogDirs", topics=None).results
        moved = large.tool.ok("AlterReplicaLogDirs", dirs=[{"path": directory.log_dir, "topics": topics}])
        page = large.tool.ok("DescribeTopicPartitions", response_partition_limit=2000, cursor=None)
        resources = large.tool.ok("ListConfigResources").config_resources
    assert {each.name for each in directory.topics} & {each.resource_name for each in resources} >= set(TOPICS)
    assert [each.topic_name for each in moved.results] == TOPICS
    assert sum(len(each.partitions) for each in page.topics) == 2000


@covers("CreateTopics", "CreatePartitions", "DeleteRecords", "DeleteTopics")
def life_of_a_thousand_topics(large):
    names = [f"new-{name}" for name in CHANGED]
    topics = [{"name": name, "num_partitions": 2, "replication_factor": 1} for name in names]
    grown = [{"name": name, "count": 3, "assignments": None} for name in names]
    with large.measuring(COMMIT_LINES):
        large.tool.ok("CreateTopics", topics=topics, timeout_ms=TIMEOUT_MS)
    with large.measuring(COMMIT_LINES):
        large.tool.ok("CreatePartitions", topics=grown, timeout_ms=TIMEOUT_MS)
    produce(large.tool, names, b"deleted")
    with large.measuring(PURGE_LINES):
        large.tool.ok("DeleteRecords", topics=topics_of(names, offset=-1), timeout_ms=TIMEOUT_MS)
    assert set(offsets(large, EARLIEST, names).values()) == {1}
    engine = engine_of(large)

    async def purge():
        now_ms = engine.outside.clock.now_ms()
        topic_ids = map(engine.metadata.state.topic_ids.get, names)
        await run_each(engine.metadata.submit(PurgeHidden(topic_id=each, now_ms=now_ms)) for each in topic_ids)

    with large.measuring(PURGE_LINES):
        large.on_loop(purge)
        until(lambda: not engine.open_partitions.with_hidden)
    with large.measuring(COMMIT_LINES):
        large.tool.ok("DeleteTopics", topics=[{"name": name} for name in names], timeout_ms=TIMEOUT_MS)
        until(lambda: engine_of(large).open_partitions.named(names[-1], 2) is None)


@covers("CreateTopics")
def too_many_partitions_are_refused(large):
    topics = [{"name": f"no-{name}", "num_partitions": 11, "replication_factor": 1} for name in CHANGED]
    with large.measuring():
        assert errors(large.tool.ask("CreateTopics", topics=topics)) == {ErrorCode.POLICY_VIOLATION}


@covers("IncrementalAlterConfigs", "AlterConfigs")
def configs_of_a_thousand_topics(large):
    def resources(*configs):
        return [
            {"resource_type": ResourceType.TOPIC, "resource_name": name, "configs": list(configs)} for name in CHANGED
        ]

    def own_configs():
        configs = engine_of(large).metadata.state.topic(CHANGED[-1]).configs
        return {name: value for name, value in configs.items() if not is_hidden_config(name)}

    with large.measuring(COMMIT_LINES):
        large.tool.ok("IncrementalAlterConfigs", resources=resources({"name": "retention.ms", "value": "-1"}))
        assert large.on_loop(own_configs) == {"retention.ms": "-1"}
        large.tool.ok("AlterConfigs", resources=resources())
        assert large.on_loop(own_configs) == {}


@covers("AlterPartitionReassignments", "ListPartitionReassignments", "ElectLeaders")
def reassignments_and_elections(large):
    topics = topics_of(CHANGED, replicas=[engine_of(large).node_id])
    with large.measuring():
        moved = large.tool.ok("AlterPartitionReassignments", topics=topics, timeout_ms=TIMEOUT_MS)
    with large.measuring():
        assert large.tool.ok("ListPartitionReassignments", topics=None).topics == []
        elected = large.tool.ok("ElectLeaders", topic_partitions=None, timeout_ms=TIMEOUT_MS)
    assert [each.name for each in moved.responses] == CHANGED
    assert {each.topic for each in elected.replica_election_results} >= set(TOPICS)


@covers(
    "ApiVersions",
    "DescribeCluster",
    "DescribeQuorum",
    "UpdateFeatures",
    "UnregisterBroker",
    "UnregisterController",
    "GetTelemetrySubscriptions",
    "PushTelemetry",
)
def requests_about_the_cluster(large):
    tool, quorum = large.tool, [{"topic_name": "__cluster_metadata", "partitions": [{"partition_index": 0}]}]
    with large.measuring():
        features = tool.ok("ApiVersions", client_software_name="large", client_software_version="1").finalized_features
        updates = [{"feature": each.name, "max_version_level": each.max_version_level} for each in features]
        tool.ok("UpdateFeatures", feature_updates=updates)
        (broker,) = tool.ok("DescribeCluster", include_cluster_authorized_operations=True).brokers
        assert tool.ok("DescribeQuorum", topics=quorum).topics[0].partitions[0].leader_id == broker.broker_id
        # The only broker is running, so it cannot be unregistered.
        assert errors(tool.ask("UnregisterBroker", broker_id=broker.broker_id)) == {ErrorCode.INVALID_REQUEST}
        assert errors(tool.ask("UnregisterController", controller_id=broker.broker_id)) == {ErrorCode.INVALID_REQUEST}
        found = tool.ok("GetTelemetrySubscriptions")
        tool.ok("PushTelemetry", client_instance_id=found.client_instance_id, subscription_id=found.subscription_id)
