"""A trash with more topics than one page, through the admin API, the config APIs and the console."""

import time
from dataclasses import replace
from unittest import mock
from uuid import uuid4

from automq_broker.contract import admin
from automq_broker.metadata.keyspaces import RESTORE_HOLDS
from automq_broker.wire.records import Record, encode_batch
from large.admin_console_cases import Visitor
from large.cases import covers
from large.large_broker import PARTITIONS, TOPICS, until
from large.routes import console_calls
from large.topics_cases import COMMIT_LINES, TIMEOUT_MS, engine_of, produce

_TRASHED = 3 * admin.TOPICS_MAX
PURGE_LINES = 120_000
"""The purges of up to 250 topics share a commit, which is replayed in one step."""


@covers(
    *("GET /v1/trash", "POST /v1/restore-topic", "POST /v1/purge-topic", "POST /v1/release-hold"),
    "POST /v1/release-cluster-holds",
    *console_calls("trash", "restore-topic", "purge-topic", "release-hold", "topic-safeguards", "release-effect"),
)
def trash_with_many_topics(large):
    ids = [uuid4() for _ in range(_TRASHED)]
    for start in range(0, _TRASHED, admin.TOPICS_MAX):
        batch = ids[start : start + admin.TOPICS_MAX]
        created = [{"name": f"trashed{start + n}", "topic_id": each, "partitions": 3} for n, each in enumerate(batch)]
        for request in ({"create": created}, {"delete": batch}):
            assert large.call(admin.APPLY_TOPICS, **request).refused == {}
    visitor = Visitor(large)
    until(lambda: all(each["is_settled"] for each in visitor.ask("trash")["topics"]))
    with large.measuring():
        assert len(large.call(admin.TRASH).topics) == admin.PAGE_ROWS_MAX
        assert {each["topic_id"] for each in visitor.ask("trash")["topics"]} >= set(map(str, ids))
        restored = large.call(admin.RESTORE_TOPIC, topic_id=ids[0], name="restored")
        assert large.call(admin.RELEASE_HOLD, topic_id=restored.topic_id).is_changed
        assert large.call(admin.RELEASE_CLUSTER_HOLDS).holds == ()
        assert large.call(admin.PURGE_TOPIC, topic_id=ids[1]).is_changed
        visitor.ask("restore-topic", topic="trashed2", topic_id=str(ids[2]), name="restored", swap=True)
        assert visitor.ask("topic-safeguards", topic="restored")["is_held"]
        assert visitor.ask("release-effect", topic="restored")["text"]
        visitor.ask("release-hold", topic="restored")
        visitor.ask("purge-topic", topic="trashed3", topic_id=str(ids[3]))
    visitor.ask("delete-topic", topic="restored")


@covers(*console_calls("removed-records", "undelete-records"))
def records_of_a_wide_topic_are_removed_and_undeleted(large):
    partitions, visitor = range(1000), Visitor(large)
    topic = {"name": "undeleted", "num_partitions": len(partitions), "replication_factor": 1}
    large.tool.ok("CreateTopics", topics=[topic], timeout_ms=TIMEOUT_MS)
    batch = bytes(encode_batch([Record(timestamp=int(time.time() * 1000), key=None, value=b"v")]))
    data = [{"name": "undeleted", "partition_data": [{"index": index, "records": batch} for index in partitions]}]
    large.tool.ok("Produce", 11, acks=-1, timeout_ms=TIMEOUT_MS, topic_data=data)
    cuts = [{"name": "undeleted", "partitions": [{"partition_index": index, "offset": -1} for index in partitions]}]
    large.tool.ok("DeleteRecords", topics=cuts, timeout_ms=TIMEOUT_MS)
    with large.measuring(COMMIT_LINES):
        assert visitor.ask("removed-records", topic="undeleted")["records_max"] == len(partitions)
        visitor.ask("undelete-records", topic="undeleted")
    assert {engine_of(large).partition("undeleted", index).log.start_offset for index in partitions} == {0}
    visitor.ask("delete-topic", topic="undeleted")


@covers("GET /v1/release-effects")
def release_effects_of_all_topics(large):
    produce(large.tool, TOPICS, b"held")
    large.on_loop(engine_of(large).uploader.upload_all)
    large.on_loop(lambda: engine_of(large).metadata.submit(RESTORE_HOLDS.command({"retention": "1"})))
    with large.measuring():
        assert large.call(admin.RELEASE_EFFECTS).purged == ()
    assert large.call(admin.RELEASE_CLUSTER_HOLDS).holds == ()


@covers("DeleteTopics", "GET /metrics")
def settling_and_purging_a_full_trash(large):
    names = [f"temporary-{name}" for name in TOPICS]
    topics = [{"name": name, "num_partitions": len(PARTITIONS), "replication_factor": 1} for name in names]
    for first in range(0, len(names), 500):
        large.tool.ok("CreateTopics", topics=topics[first : first + 500], timeout_ms=TIMEOUT_MS)
    engine = engine_of(large)
    state, purger = engine.metadata.state, engine.trash_purger
    until(lambda: all(engine.open_partitions.named(name, index) for name in names for index in PARTITIONS))
    produce(large.tool, names, b"only in the WAL")
    with large.measuring(COMMIT_LINES):
        large.tool.ok("DeleteTopics", topics=[{"name": name} for name in names], timeout_ms=TIMEOUT_MS)
        until(lambda: not engine.open_partitions.withdrawn)
    with large.measuring():
        assert b"automq_trash_bytes " in large.http("GET", "/metrics")
        large.on_loop(purger._run_round)
    with mock.patch.object(purger, "_config", replace(engine.config, trash_topics_max=0)), large.measuring(PURGE_LINES):
        large.on_loop(purger._run_round)
    assert not state.trash
