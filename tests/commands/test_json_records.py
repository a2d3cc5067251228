"""`automq produce --format json` reads what `automq consume --format json` writes."""

import json
from contextlib import closing

import pytest
from automq_broker.commands.produce.json_records import BadLine, record_of
from commands.world import Shell, started
from confluent_kafka import Producer
from kafka import KafkaConsumer, TopicPartition
from kafka.partitioner.default import murmur2

RECORDS = [
    (0, 1_700_000_000_005, b"\xff\x00\xfe", b"\x80binary", [("a", b"1"), ("a", b"\xff"), ("none", None), ("", b"")]),
    (0, 1_700_000_000_001, b"\xff\x00\xfe", None, []),
    (0, 1, b"", b"", [("é\n", b"\x00")]),
    (2, -1, b"\xef\xbb\xbfkey", 'a "line"\r\n\u2028\x85\x00\\😀'.encode(), []),
    (2, 1_700_000_000_002, b"\xed\xa0\x80", b"null", []),
]
"""Partition, timestamp, key, value and headers."""


@pytest.fixture(scope="module")
def shell(tmp_path_factory):
    broker = started(tmp_path_factory.mktemp("broker"))
    yield Shell(broker.bootstrap)
    broker.stop()


def stored(shell, topic):
    """Return a topic's records as another client library reads them."""
    with closing(KafkaConsumer(bootstrap_servers=shell.bootstrap, auto_offset_reset="earliest")) as consumer:
        places = [TopicPartition(topic, number) for number in range(3)]
        consumer.assign(places)
        found = [next(consumer) for _ in range(sum(consumer.end_offsets(places).values()))]
    found.sort(key=lambda each: each.partition)
    return [(each.partition, each.timestamp, each.key, each.value, each.headers) for each in found]


def create(shell, topic):
    assert shell("topic", "create", topic, "--partitions", 3, "--config", "cleanup.policy=compact").code == 0


def test_a_pipe_copies_a_compacted_topic_exactly(shell):
    create(shell, "source")
    producer = Producer({"bootstrap.servers": shell.bootstrap, "enable.idempotence": True})
    for partition, timestamp, key, value, headers in RECORDS:
        producer.produce("source", value, key, partition, timestamp=timestamp, headers=headers)
    assert producer.flush(60) == 0
    lines = shell("consume", "source", "--from-beginning", "--until-end", "--format", "json").out
    assert "create it first" in shell("produce", "copy", "--format", "json", text=lines).err
    for topic, text in (("copy", lines), ("windows", "\ufeff" + lines.replace("\n", "\r\n") + "\r\n")):
        create(shell, topic)
        ended = shell("produce", topic, "--format", "json", text=text)
        assert (ended.code, stored(shell, topic)) == (0, RECORDS), ended.err


def test_a_missing_partition_stops_the_input_unless_keys_choose_as_in_java(shell):
    create(shell, "keyed")
    keys = ["", *(f"key-{number}" for number in range(30))]
    lines = "".join(json.dumps({"key": key, "value": "v", "partition": at}) + "\n\n" for at, key in enumerate(keys))
    ended = shell("produce", "keyed", "--format", "json", text=lines)
    assert (ended.code, len(stored(shell, "keyed"))) == (1, 3)
    assert "line 7 is for partition 3" in ended.err
    assert "--by-key; 3 records before it are in the topic" in ended.err
    assert shell("produce", "keyed", "--format", "json", "--by-key", "--header", "by=key", text=lines).code == 0
    placed = {key: partition for partition, _, key, _, headers in stored(shell, "keyed") if headers}
    assert placed == {key.encode(): (murmur2(key.encode()) & 0x7FFFFFFF) % 3 for key in keys}


def test_a_copy_stops_at_a_line_that_the_target_would_not_keep(shell):
    old = json.dumps({"key": "k", "value": "v", "timestamp": 1_600_000_000_000}) + "\n"
    assert shell("topic", "create", "weekly", "--partitions", 3).code == 0
    ended = shell("produce", "weekly", "--format", "json", text=old)
    assert (ended.code, "line 1 is older than the retention.ms" in ended.err, stored(shell, "weekly")) == (1, True, [])
    large = json.dumps({"value": "x" * 1_020_000}) + "\n"
    assert shell("produce", "weekly", "--format", "json", "--allow-expired", text=old + large).code == 0
    create(shell, "table")
    ended = shell("produce", "table", "--format", "json", text=old + large)
    assert "line 2 has no key" in ended.err
    assert len(stored(shell, "table")) == 1


def test_a_bad_line_does_not_hide_the_records_that_the_broker_refused_before_it(shell):
    create(shell, "strict")
    lines = [{"partition": 1}, {"partition": 0, "timestamp": 2**62}, {"timestamp": 0}]
    text = "".join(json.dumps({"key": "k", "value": "v", **each}) + "\n" for each in lines)
    ended = shell("produce", "strict", "--format", "json", text=text)
    assert (ended.code, len(stored(shell, "strict"))) == (1, 1)
    for part in ("line 3 has the timestamp 0", "1 record was not acknowledged", "The first is from line 2"):
        assert part in ended.err


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        (b'{"value": "cut', "is not JSON"),
        (b'{"value": "\xff"}', "is not JSON"),
        (b'"text"', "not a JSON object"),
        (b'{"key": "a"}', "a tombstone needs"),
        (b'{"kye": "a", "value": null}', "unknown field 'kye'"),
        (b'{"value": {"a": 1}}', "not a string"),
        (b'{"value": "\\ud800"}', "surrogate"),
        (b'{"value_base64": "a!"}', "not base64"),
        (b'{"value": "a", "value_base64": "YQ=="}', "both"),
        (b'{"value": "a", "partition": true}', "not an integer"),
        (b'{"value": "a", "timestamp": 0}', "current time"),
        (b'{"value": "a", "headers": null}', "not UTF-8"),
        (b'{"value": "a", "headers": {"a": "b"}}', "headers that are not like"),
    ],
)
def test_a_line_that_would_not_be_stored_as_written_is_refused(line, reason):
    with pytest.raises(BadLine, match=reason):
        record_of(line)
