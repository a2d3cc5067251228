"""A zone of `automq up` is lost: WALs on disks are given up and exported, and a WAL in the bucket is taken over."""

import hashlib
import json
import os
import signal
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from automq_broker.cli import OK, REFUSED, run
from automq_broker.contract.offset_gaps import CONSUMER_ADVICE, GAP_OFFSETS
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from fakes.processes.child_process import wait_until
from fakes.processes.up_process import UpProcess

pytestmark = pytest.mark.thorough

VICTIM = 3
RACKS = ("1:broker.rack=a", "2:broker.rack=a", "3:broker.rack=b")
FEW = ("offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3")


@pytest.fixture
def up(tmp_path: Path) -> Iterator[UpProcess]:
    up = UpProcess(tmp_path, settings=(*RACKS, *FEW, "s3.wal.upload.interval.ms=600000", "s3.wal.capacity=67108864"))
    try:
        up.start()
        yield up
    finally:
        up.end_leftovers()


@pytest.fixture
def automq(capsys: pytest.CaptureFixture[str]) -> Callable[..., str]:
    def automq(*words: str, code: int = OK) -> str:
        ended, shown = run(list(words)), capsys.readouterr()
        assert ended == code, shown
        return shown.out if code == OK else shown.err

    return automq


def led_by_victim(admin: AdminClient, topic: str) -> list[int]:
    return [each.id for each in admin.list_topics(topic, 20).topics[topic].partitions.values() if each.leader == VICTIM]


def send(producer: Producer, topic: str, partition: int, value: bytes, **more: Any) -> None:
    failures: list[Any] = []
    producer.produce(topic, value, partition=partition, on_delivery=lambda error, _: failures.append(error), **more)
    assert producer.flush(30) == 0
    if failures != [None]:
        raise KafkaException(*failures)


def poll(consumer: Consumer, count: int) -> list[Any]:
    found = consumer.consume(count, 30)
    assert [each.error() for each in found] == [None] * count
    return found


def write_transactions(bootstrap: str, partition: int) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "t", "compression.type": "zstd"})
    producer.init_transactions(30)
    for value, end in ((b"committed", producer.commit_transaction), (b"aborted", producer.abort_transaction)):
        producer.begin_transaction()
        send(producer, "orders", partition, value)
        end(30)
    producer.begin_transaction()
    send(producer, "orders", partition, b"unknown")


def test_zone_is_given_up_its_groups_miss_no_new_record_and_its_wal_is_exported_unchanged(up, automq):
    where, server = ("--data", str(up.data)), ("--bootstrap-server", up.bootstrap)
    settings = {"bootstrap.servers": up.bootstrap, "reconnect.backoff.max.ms": 200}
    admin = AdminClient(settings)
    topics = [NewTopic(name, 3, 1) for name in ("orders", "recovered")]
    topics.append(NewTopic("gone", 3, 1, config={"automq.trash.retention.ms": "0"}))
    for made in admin.create_topics([*topics, NewTopic("table", 1, 1, config={"cleanup.policy": "compact"})]).values():
        made.result(30)
    (partition,) = led_by_victim(admin, "orders")
    idempotent = Producer(settings | {"enable.idempotence": True})
    send(idempotent, "orders", partition, b"none", key=b"k", headers=[("own", None)], timestamp=1234)
    send(Producer(settings), "gone", led_by_victim(admin, "gone")[0], b"of a deleted topic")
    write_transactions(up.bootstrap, partition)
    automq("group", "reset-offsets", "first", "--topic", "recovered", "--to", "0", "--execute", *server)
    (unsafe,) = led_by_victim(admin, "__consumer_offsets")
    group = next(each for each in ("it's a", "it's b") if _java_hash(each) % 3 != unsafe)
    with closing(Consumer(settings | {"group.id": group, "enable.auto.commit": False})) as consumer:
        consumer.assign([TopicPartition("orders", partition, OFFSET_BEGINNING)])
        assert [each.value() for each in poll(consumer, 2)] == [b"none", b"committed"]
        consumer.commit(offsets=[TopicPartition("orders", partition, 2)], asynchronous=False)

    export = ("wal", "export", *where, "--node", str(VICTIM), *server, "--to-topic")
    assert "stop that broker first" in automq(*export, "recovered", code=REFUSED)
    os.kill(up.process.pid, signal.SIGSTOP)  # otherwise it recovers the WAL
    up.signal(VICTIM, signal.SIGKILL)
    wait_until(lambda: VICTIM not in up.alive(), 10, "the broker has exited")
    assert "its records are not lost" in automq(*export, "recovered", code=REFUSED)
    automq("cluster", "fence", str(VICTIM), *where)
    shown = automq("cluster", "accept-wal-loss", "--zone", "b", "--yes", *where)
    assert f"New records skip at least {GAP_OFFSETS} offsets" in shown
    assert CONSUMER_ADVICE in shown
    assert "reset" not in shown.replace(CONSUMER_ADVICE, "")

    for number in range(8):  # the partition has lost the whole state of this producer, and accepts any sequence number
        send(idempotent, "orders", partition, b"new %d" % number)
    assert "No group has committed" in automq("group", "ahead", f"orders:{partition}:0", *server)
    with closing(Consumer(settings | {"group.id": group})) as consumer:
        consumer.assign([TopicPartition("orders", partition)])
        assert [(each.offset(), each.value()) for each in poll(consumer, 1)] == [(GAP_OFFSETS, b"new 0")]

    admin.delete_topics(["gone"])["gone"].result(30)
    before = _digests(up.data / "brokers" / str(VICTIM) / "wal")
    assert "is compacted" in automq(*export, "table", code=REFUSED)
    assert "no topic 'typo'" in automq(*export, "typo", code=REFUSED)
    first = json.loads(automq(*export, "recovered", "--json"))
    assert (first["records"], first["skipped"]["deleted"]) == (4, 1)
    assert "Exported 5 records" in automq(*export, "recovered", "--deleted-topics")
    assert _digests(up.data / "brokers" / str(VICTIM) / "wal") == before
    _check_export(settings, partition)


def _check_export(settings: dict[str, Any], partition: int) -> None:
    with closing(Consumer(settings | {"group.id": "checker"})) as consumer:
        consumer.assign([TopicPartition("recovered", each, OFFSET_BEGINNING) for each in range(3)])
        records = [(each.key(), each.value(), dict(each.headers())) for each in poll(consumer, 9)]
    (deleted,) = [value for _, value, headers in records if "automq.topic" not in headers]
    assert deleted == b"of a deleted topic"
    orders = [each for each in records if each[2].get("automq.topic") == b"orders"]
    assert orders[:4] == orders[4:], "a repeat has the same headers"
    assert [(value, headers["automq.transaction"], headers["automq.offset"]) for _, value, headers in orders[:4]] == [
        (b"none", b"none", b"0"),
        (b"committed", b"committed", b"1"),
        (b"aborted", b"aborted", b"3"),
        (b"unknown", b"unknown", b"5"),
    ]
    key, _, headers = orders[0]
    assert (key, headers["own"], headers["automq.timestamp"]) == (b"k", None, b"1234")
    assert headers["automq.partition"] == b"%d" % partition


def _java_hash(text: str) -> int:
    value = 0
    for letter in text:
        value = (31 * value + ord(letter)) & 0xFFFFFFFF
    return abs(value - (1 << 32) if value >> 31 else value)


def _digests(folder: Path) -> dict[str, str]:
    return {each.name: hashlib.sha256(each.read_bytes()).hexdigest() for each in folder.iterdir()}


def test_frozen_broker_with_its_wal_in_the_bucket_is_taken_over_and_returns_when_it_wakes(tmp_path):
    up = UpProcess(tmp_path, wal="s3", settings=("broker.session.timeout.ms=3000", "broker.heartbeat.interval.ms=500"))
    try:
        up.start()
        settings = {"bootstrap.servers": up.bootstrap, "socket.timeout.ms": 2000}
        admin = AdminClient(settings)
        admin.create_topics([NewTopic("orders", 3, 1)])["orders"].result(30)
        (partition,) = led_by_victim(admin, "orders")
        send(Producer(settings), "orders", partition, b"only in the WAL")
        frozen = up.pid(VICTIM)
        up.signal(VICTIM, signal.SIGSTOP)
        up.wait_told("other brokers serve its partitions", 90)
        others = {"bootstrap.servers": up.bootstrap.rpartition(",")[0]}
        send(Producer(others), "orders", partition, b"at the next leader")
        with closing(Consumer(others | {"group.id": "checker"})) as consumer:
            consumer.assign([TopicPartition("orders", partition, OFFSET_BEGINNING)])
            assert [each.value() for each in poll(consumer, 2)] == [b"only in the WAL", b"at the next leader"]
        assert up.pid(VICTIM) == frozen
        up.signal(VICTIM, signal.SIGCONT)
        up.wait_told(f"broker {VICTIM}: recovered in", 60)
        assert up.pid(VICTIM) != frozen
    finally:
        up.end_leftovers()
