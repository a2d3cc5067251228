"""`automq topic rewind` against a real broker."""

import base64
import json
import random
import shlex
import socket
import time
from contextlib import ExitStack, closing
from itertools import islice

import pytest
from automq_broker.commands.common.output import time_text
from automq_broker.commands.topic import rewind
from automq_broker.commands.topic.rewind import records, run
from automq_broker.wire.apis.k00_produce import PartitionProduceData, ProduceRequest, TopicProduceData
from automq_broker.wire.batches import stamp_crc
from automq_broker.wire.frames import encode_request
from automq_broker.wire.records import Record, encode_batch
from click.testing import CliRunner
from commands.world import SETTINGS, Shell, automq, started
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka import admin as kafka
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import free_ports, wait_until
from fakes.security.secured import PASSWORD, secured

pytestmark = pytest.mark.thorough

BEFORE, AFTER = 1_700_000_000_000, 1_700_000_200_000
TIME = "2023-11-14T22:15:00Z"
"""It lies between BEFORE and AFTER."""
PROMPT_CLEANER = {"log.cleaner.backoff.ms": "100", "s3.wal.upload.interval.ms": "200"}


@pytest.fixture(scope="module")
def closed(tmp_path_factory):
    settings = {
        **SETTINGS,
        **PROMPT_CLEANER,
        "automq.schema.registry.enable": "true",
        "automq.schema.registry.port": str(free_ports(1)[0]),
    }
    with secured(BrokerProcess(tmp_path_factory.mktemp("broker"), settings=settings)) as made:
        yield made


class Topic:
    """A compacted topic, whose cleaner waits until `compact` is called."""

    def __init__(self, broker, name, partitions=1, **configs):
        self.name, self.partitions = name, partitions
        self.connect(broker)
        config = {"cleanup.policy": "compact", **{key.replace("_", "."): value for key, value in configs.items()}}
        self.admin.create_topics([kafka.NewTopic(name, partitions, config=config)])[name].result(20)
        self.producer = self.new_producer()

    def connect(self, broker):
        self.broker, self.client = broker, {"bootstrap.servers": broker.bootstrap, "log_level": 2}
        self.admin, self.shell = kafka.AdminClient(self.client), Shell(broker.bootstrap)

    def new_producer(self, **more):
        producer = Producer({**self.client, "message.max.bytes": 10**8, "compression.type": "gzip", **more})
        producer.list_topics(self.name, 20)
        return producer

    def write(self, time_ms, *rows, partition=0, producer=None):
        """Each row has a key, a value, and perhaps headers."""
        producer, errors = producer or self.producer, []
        for key, value, *headers in rows:
            producer.produce(
                self.name,
                value,
                key,
                partition,
                lambda error, _: errors.append(error),
                timestamp=time_ms,
                headers=headers,
            )
        producer.flush(20)
        assert errors == [None] * len(rows)

    def set(self, **configs):
        entries = [
            kafka.ConfigEntry(key.replace("_", "."), value, incremental_operation=kafka.AlterConfigOpType.SET)
            for key, value in configs.items()
        ]
        resource = kafka.ConfigResource("topic", self.name, incremental_configs=entries)
        self.admin.incremental_alter_configs([resource])[resource].result(20)

    def compact(self):
        """Wait until each key has one record, and stop the cleaner again."""
        self.set(segment_ms="1", min_cleanable_dirty_ratio="0")
        wait_until(lambda: len(log := self.log()) == len({row[:2] for row in log}), 30, "compaction", every_s=0.3)
        self.set(segment_ms="604800000")

    def log(self):
        found, at_end = [], 0
        settings = {**self.client, "group.id": "test", "enable.auto.commit": False, "enable.partition.eof": True}
        with closing(Consumer({**settings, "fetch.wait.max.ms": 10})) as consumer:
            consumer.list_topics(self.name, 20)
            consumer.assign([TopicPartition(self.name, each, -2) for each in range(self.partitions)])
            while at_end < self.partitions:
                message = consumer.poll(20)
                if message.error():
                    at_end += 1
                else:
                    found.append((message.partition(), message.key(), message.value(), message.headers() or []))
        return found

    def state(self):
        latest = {(partition, key): (value, headers) for partition, key, value, headers in self.log()}
        return {place: record for place, record in latest.items() if record[0] is not None}

    def values(self):
        return {key: value for (_, key), (value, _) in self.state().items()}

    @property
    def is_held(self):
        resource = kafka.ConfigResource("topic", self.name)
        return "automq.retention.hold" in self.admin.describe_configs([resource])[resource].result(20)

    def rewind(self, *options, code=0):
        to = () if "--to-offsets" in options or "--to" in options else ("--to", TIME)
        ended = self.shell("topic", "rewind", self.name, *to, "--yes", "--json", *options)
        assert ended.code == code, ended.err
        return ended.json

    def rewind_in_process(self, *options):
        return CliRunner().invoke(rewind.command, [self.name, "--bootstrap-server", self.broker.bootstrap, *options])


@pytest.fixture
def new(closed):
    return lambda *arguments, **configs: Topic(closed.server, *arguments, **configs)


def left(result):
    return {base64.b64decode(row["key_base64"]): row["why"] for row in result["left"]}


def command_after(label, text):
    return shlex.split(next(line for line in text.splitlines() if label in line).partition(label)[2])[1:]


def test_a_rewind_restores_every_byte_in_its_partition_and_is_audited(new):
    topic = new("prices", 3)
    headers = [("a", b"\xff"), ("a", None), ("é", b"")]
    topic.write(BEFORE, (b"k", b"old"), (b"k", b"good", *headers), (b"", b""), (b"\xff\x1b[2J", b"\0"), (b"same", b"1"))
    topic.write(BEFORE, (b"gone", b"1"), (b"gone", None), (b"header", b"1"), (b"idle", b"1"))
    topic.write(BEFORE, (b"k", b"elsewhere"), partition=1)
    wanted = topic.state()
    topic.write(AFTER, (b"k", b"bad"), (b"k", b"worse"), (b"", b"bad"), (b"\xff\x1b[2J", b"bad"), (b"same", b"1"))
    topic.write(AFTER, (b"gone", b"bad"), (b"header", b"1", ("x", b"y")), (b"new", b"bad"))
    topic.write(AFTER, (b"k", b"bad"), partition=2)
    for group, offset in (("careful", 9), ("hasty", 10)):
        with closing(Consumer({**topic.client, "group.id": group})) as consumer:
            consumer.commit(offsets=[TopicPartition("prices", 0, offset)], asynchronous=False)
    bad = topic.log()

    plan = topic.rewind("--dry-run")
    assert {why: count for why, count in plan["keys"].items() if count} == {"restore": 4, "delete": 3, "unchanged": 1}
    assert (plan["records"], plan["groups"], plan["is_held"]) == (9, ["hasty"], False)
    declined = topic.shell("topic", "rewind", "prices", "--to", TIME)
    assert (declined.code, "4 keys to restore" in declined.out, "--yes" in declined.err) == (1, True, True)
    assert (sorted(topic.log(), key=repr), topic.is_held) == (sorted(bad, key=repr), False)

    assert topic.rewind()["appended"] == 7
    assert (topic.state(), topic.is_held) == (wanted, False)
    assert topic.rewind()["appended"] == 0
    assert topic.shell("group", "describe", "hasty", "--json").json["partitions"][0]["offset"] == 10
    (line,) = [each for each in topic.broker.process.log().splitlines() if "rewind confirmed" in each]
    assert all(each in line for each in ("prices", "1700000100000", "values", "tombstones", "User:ANONYMOUS"))


def test_a_key_whose_history_is_gone_is_listed_and_keeps_the_hold_until_a_flag_deletes_it(new):
    topic = new("lossy")
    topic.write(BEFORE, (b"lost\x1b", b"good"), (b"kept", b"old"), (b"kept", b"good"))
    topic.write(AFTER, (b"lost\x1b", b"bad"))
    topic.compact()
    topic.set(min_compaction_lag_ms=str(10**13))  # it covers the time now, which proves nothing
    topic.write(AFTER, (b"kept", b"bad"), (b"new", b"bad"))
    ended = topic.shell("topic", "rewind", "lossy", "--to", TIME, "--yes")
    assert (ended.code, "partition 0, unknown: lost" in ended.out, "\x1b" in ended.out) == (3, True, False)
    assert (topic.values(), topic.is_held) == ({b"lost\x1b": b"bad", b"kept": b"good", b"new": b"bad"}, True)
    assert "automq topic release" in ended.out
    assert automq(*command_after("To continue the rewind: ", ended.out), "--delete-unknown", "--yes").code == 0
    assert (topic.values(), topic.is_held) == ({b"kept": b"good"}, False)


def test_a_history_gives_only_proven_values_unless_stale_ones_are_allowed(new):
    topic, early, late, other = (new(name) for name in ("live", "early", "late", "other"))
    for each in (topic, early, late):
        each.write(BEFORE, (b"idle", b"1"), (b"a", b"old"), (b"b", b"good"))
    # As after an import, the history ends in an abort marker with a recent timestamp.
    open_at_the_point = early.new_producer(**{"transactional.id": "early"})
    open_at_the_point.init_transactions(20)
    open_at_the_point.begin_transaction()
    early.write(BEFORE, (b"a", b"good"), producer=open_at_the_point)
    open_at_the_point.abort_transaction(20)
    for each in (topic, late):
        each.write(BEFORE, (b"a", b"good"), (b"idle 2", b"1"))
        each.write(AFTER, (b"a", b"bad, and compacted away in the topic"))
    topic.write(AFTER, (b"a", b"bad"), (b"b", b"bad"), (b"new", b"bad"))
    other.write(BEFORE, (b"a", b"foreign"))
    topic.compact()

    refused = topic.shell("topic", "rewind", "live", "--to", TIME, "--history", "other", "--dry-run")
    assert (refused.code, "other is not a copy of live" in refused.err) == (1, True)
    plan = topic.rewind("--history", "early", "--dry-run", code=3)
    assert left(plan) == {b"a": "stale", b"b": "stale", b"new": "unknown"}
    plan = topic.rewind("--history", "early", "--dry-run", "--allow-stale", code=3)
    assert (plan["keys"]["restore"], left(plan)) == (2, {b"new": "unknown"})
    topic.rewind("--history", "late")
    assert topic.values() == {b"idle": b"1", b"idle 2": b"1", b"a": b"good", b"b": b"good"}


def test_a_history_from_before_the_time_is_enough_if_the_topic_has_every_record_since(new):
    topic, history = new("joined"), new("joined-before")
    for each in (topic, history):
        each.write(BEFORE, (b"a", b"good"))
    topic.write(BEFORE, (b"b", b"good"))
    topic.write(AFTER, (b"a", b"bad"), (b"b", b"bad"), (b"new", b"bad"))
    topic.compact()
    plan = topic.rewind("--history", "joined-before", "--dry-run", code=3)
    assert left(plan) == {b"a": "stale", b"b": "unknown", b"new": "unknown"}

    topic = new("dense")
    topic.write(BEFORE, (b"a", b"good"), (b"b", b"good"))
    topic.write(AFTER, (b"a", b"bad"), (b"new", b"bad"))
    topic.compact()
    topic.rewind("--history", "joined-before")
    assert topic.values() == {b"a": b"good", b"b": b"good"}


def test_keys_whose_tombstones_are_gone_come_from_the_history_and_otherwise_leave_the_rewind_incomplete(new):
    topic, history = new("vanishing", delete_retention_ms="0"), new("vanishing-before")
    for each in (topic, history):
        each.write(BEFORE, (b"gone", b"good"), (b"gone early", b"1"), (b"gone early", None), (b"idle", b"1"))
        each.write(AFTER, (b"gone", None))
    topic.set(segment_ms="1", min_cleanable_dirty_ratio="0")

    def are_tombstones_gone():
        topic.write(AFTER, (b"tick", None))
        return {key for _, key, _, _ in topic.log()} <= {b"idle", b"tick"}

    wait_until(are_tombstones_gone, 30, "the tombstones are removed", every_s=0.3)
    result = topic.rewind(code=3)
    assert (result["partitions_that_may_lack_keys"], topic.is_held) == ([0], True)
    assert left(topic.rewind("--history", "vanishing-before", code=3)) == {b"gone": "deleted"}
    topic.rewind("--history", "vanishing-before", "--revive-deleted", "--release")
    assert (topic.values(), topic.is_held) == ({b"gone": b"good", b"idle": b"1"}, False)


def test_a_value_that_was_read_before_a_pass_removed_a_later_one_is_not_restored(new, monkeypatch):
    topic, read, reads = new("racing"), records.read, []
    topic.write(BEFORE, (b"k", b"old"), (b"k", b"good"))
    topic.write(AFTER, (b"k", b"bad"))

    def overtaken(*arguments):
        reads.append(found := list(read(*arguments)))
        if len(reads) == 2:
            topic.compact()
            return found[:1]
        return found

    monkeypatch.setattr(records, "read", overtaken)
    result = topic.rewind_in_process("--to", TIME, "--dry-run", "--json")
    assert reads[1][0].value() == b"old"
    assert left(json.loads(result.stdout)) == {b"k": "unknown"}


def test_an_interrupted_rewind_prints_the_command_that_completes_it(new, monkeypatch):
    topic, append = new("interrupted", message_timestamp_type="LogAppendTime"), records.Appender.append
    topic.write(BEFORE, *((b"%d" % key, b"good") for key in range(10)))
    wanted, to_ms = topic.state(), time.time_ns() // 10**6 + 1
    wait_until(lambda: time.time() * 1000 > to_ms, 1, "the next millisecond")
    topic.write(BEFORE, *((b"%d" % key, b"bad") for key in range(20)))

    def half(self, corrections):
        append(self, islice(corrections, 10))
        raise KeyboardInterrupt

    monkeypatch.setattr(records.Appender, "append", half)
    result = topic.rewind_in_process("--to", time_text(to_ms), "--yes")
    assert (result.exit_code, topic.is_held, "The topic stays on hold" in result.stderr) == (1, True, True)
    ended = automq(*command_after("If this is interrupted, run: ", result.stderr), "--yes", "--json")
    assert (ended.code, ended.json["appended"], topic.state(), topic.is_held) == (0, 10, wanted, False)


def test_records_that_arrive_meanwhile_are_reported_and_an_earlier_hold_stays(new, monkeypatch):
    topic = new("busy")
    topic.write(BEFORE, (b"k", b"good"))
    topic.write(AFTER, (b"k", b"bad"))
    monkeypatch.setattr(run, "confirm", lambda _: topic.write(AFTER, (b"late", b"bad")))
    result = topic.rewind_in_process("--to", TIME)
    assert (result.exit_code, "Up to 1 other record arrived" in result.stdout) == (3, True)
    ended = topic.shell("topic", "rewind", "busy", "--to", TIME, "--yes")
    assert (ended.code, topic.values(), topic.is_held) == (0, {b"k": b"good"}, True)
    assert automq(*command_after("pauses compaction until: ", ended.out), "--yes").code == 0
    assert not topic.is_held


def test_a_deleted_key_comes_back_only_with_a_flag_and_offsets_replace_wrong_timestamps(new):
    topic = new("erased", 2)
    topic.write(AFTER, (b"erased", b"good"), (b"reused", b"good"))
    topic.write(BEFORE, (b"erased", None), (b"reused", None), (b"reused", b"bad"))
    topic.write(AFTER, (b"not named", b"stays"), partition=1)
    assert topic.rewind("--dry-run")["records_with_earlier_timestamp"] == 3
    assert left(topic.rewind("--to-offsets", "0:2", code=3)) == {b"erased": "deleted", b"reused": "deleted"}
    topic.rewind("--to-offsets", "0:2", "--revive-deleted", "--release")
    assert (topic.values(), topic.is_held) == ({b"erased": b"good", b"reused": b"good", b"not named": b"stays"}, False)


def test_only_committed_records_count_and_an_open_transaction_stops_the_rewind(new, monkeypatch):
    topic = new("ledger")
    producer = topic.new_producer(**{"transactional.id": "ledger"})
    producer.init_transactions(20)
    for value, end in ((b"good", producer.commit_transaction), (b"aborted", producer.abort_transaction)):
        producer.begin_transaction()
        topic.write(BEFORE, (b"k", value), producer=producer)
        end(20)
    producer.begin_transaction()
    topic.write(AFTER, (b"k", b"bad"), (b"new", b"bad"), producer=producer)
    monkeypatch.setattr(records, "_TRANSACTION_S", 0.3)
    assert "a transaction is open in ledger-0" in str(topic.rewind_in_process("--to-offsets", "0:4", "--yes").exception)
    producer.commit_transaction(20)
    wait_until(lambda: b"new" in topic.values(), 20, "the commit marker")
    topic.rewind("--to-offsets", "0:4")
    assert topic.values() == {b"k": b"good"}


def test_removed_offsets_prove_no_key_new_and_records_without_a_key_are_ignored(new):
    topic = new("expiring", cleanup_policy="delete", retention_ms="-1")
    topic.write(BEFORE, (b"expired", b"good"), (None, b"no key"), (b"k", b"good"))
    topic.write(AFTER, (None, b"no key"), (b"expired", b"bad"), (b"k", b"bad"))
    refused = topic.shell("topic", "rewind", "expiring", "--to", TIME, "--yes")
    assert (refused.code, "is not compacted" in refused.err, topic.is_held) == (1, True, False)
    topic.set(cleanup_policy="compact,delete")
    (deleted,) = topic.admin.delete_records([TopicPartition("expiring", 0, 1)]).values()
    deleted.result(20)
    assert left(topic.rewind(code=3)) == {b"expired": "unknown"}
    assert topic.values() == {None: b"no key", b"expired": b"bad", b"k": b"good"}


def test_a_record_that_the_broker_rejects_is_listed_and_the_others_are_appended(new):
    topic, noise = new("limited", max_message_bytes="5000000"), random.Random(1).randbytes(2_000_000)
    topic.write(BEFORE, (b"compressed", bytes(3_000_000)), (b"large", noise), (b"small", b"good"))
    topic.write(AFTER, (b"compressed", b"bad"), (b"large", b"bad"), (b"small", b"bad"), (b"new", b"bad"))
    topic.set(max_message_bytes="100000")
    assert left(topic.rewind(code=3)) == {b"large": "rejected"}
    assert topic.values() == {b"compressed": bytes(3_000_000), b"large": b"bad", b"small": b"good"}
    topic.set(max_message_bytes="5000000")
    topic.rewind()
    assert topic.values()[b"large"] == noise

    topic = new("validated")
    topic.write(BEFORE, (b"k", b"without a schema id"))
    topic.write(AFTER, (b"k", b"bad"), (b"new", b"bad"))
    topic.set(automq_schema_validation="value")
    assert left(topic.rewind(code=3)) == {b"k": "rejected"}
    assert topic.values() == {b"k": b"bad"}


def test_a_header_name_that_is_not_utf_8_is_never_changed(new):
    topic = new("odd")
    record = Record(timestamp=BEFORE, key=b"k", value=b"good", headers=[("NAME", b"")])
    batch = bytearray(encode_batch([record]).replace(b"NAME", b"N\xff\xffE"))
    stamp_crc(batch)
    data = TopicProduceData(name="odd", partition_data=[PartitionProduceData(index=0, records=bytes(batch))])
    with socket.create_connection(("127.0.0.1", topic.broker.port), 20) as connection:
        connection.sendall(encode_request(0, 9, 1, "test", ProduceRequest(acks=-1, timeout_ms=9000, topic_data=[data])))
        connection.recv(1000)
    topic.write(AFTER, (b"k", b"bad"), (b"new", b"bad"))
    assert left(result := topic.rewind(code=3)) == {b"k": "rejected"}
    assert result["appended"] == 1


def test_a_rewind_needs_more_rights_than_a_reader_has_and_none_on_a_group(closed, new, tmp_path):
    topic = new("guarded")
    topic.write(BEFORE, (b"k", b"good"))
    topic.write(AFTER, (b"k", b"bad"))
    (file := tmp_path / "bob.properties").write_text(
        f"security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256\nsasl.username=bob\nsasl.password={PASSWORD}\n"
        f"ssl.ca.location={closed.authority.file}\ntransactional.id=application\nisolation.level=read_uncommitted\n"
    )

    def as_bob(granted, *options):
        resource = (kafka.ResourceType.TOPIC, "guarded", kafka.ResourcePatternType.LITERAL)
        rules = [
            kafka.AclBinding(*resource, "User:bob", "*", kafka.AclOperation[each], kafka.AclPermissionType.ALLOW)
            for each in granted
        ]
        for each in topic.admin.create_acls(rules).values():
            each.result(20)
        shell = Shell(f"localhost:{closed.sasl_port}")
        return shell("topic", "rewind", "guarded", "--to", TIME, "--command-config", file, *options)

    assert as_bob(["READ", "DESCRIBE_CONFIGS"], "--dry-run").code == 0
    assert "WRITE on the topic 'guarded' is not allowed" in as_bob(["READ"], "--yes").err
    assert "ALTER_CONFIGS on the topic 'guarded' is not allowed" in as_bob(["WRITE"], "--yes").err
    assert (topic.values(), topic.is_held) == ({b"k": b"bad"}, False)
    assert as_bob(["ALTER_CONFIGS"], "--yes").code == 0
    assert topic.values() == {b"k": b"good"}


def test_wrong_arguments_change_nothing(new):
    topic = new("app-store-changelog")
    assert "keeps a copy of its state" in str(topic.rewind_in_process("--to", TIME, "--yes").exception)
    topic = new("empty")
    for options in ((), ("--to", "1h", "--to-offsets", "0:0"), ("--to-offsets", "0:1,0:2"), ("--to", "2999-01-01")):
        assert topic.rewind_in_process(*options).exit_code == 2
    for options, reason in (
        (("--to-offsets", "1:0"), "has no partition 1"),
        (("--to-offsets", "0:1"), "ends at offset 0"),
        (("--to", "1h", "--history", "missing"), "no topic 'missing'"),
    ):
        assert reason in str(topic.rewind_in_process(*options).exception)
    assert not topic.is_held
    assert topic.rewind()["records"] == 0


@pytest.mark.skip_in_ci
def test_a_restored_cluster_is_rewound_across_its_offset_gap_with_an_imported_history(tmp_path):
    (token := tmp_path / "token").write_text("a-token-of-sixteen-characters")
    settings = {**PROMPT_CLEANER, "automq.admin.token.file": str(token)}

    def succeeds(*arguments, broker=None):
        admin = [f"--admin=http://127.0.0.1:{broker.admin_port}", f"--token-file={token}"] if broker else []
        ended = automq(*arguments, *admin)
        assert ended.code == 0, ended.err

    with ExitStack() as stack:
        stack.callback((old := started(tmp_path / "old", str(tmp_path / "old-bucket"), **settings)).stop)
        topic = Topic(old, "prices")
        topic.write(BEFORE, (b"a", b"good"), (b"b", b"good"))
        topic.write(AFTER, (b"a", b"bad"))
        succeeds("point", "take", broker=old)
    succeeds("restore", "--from", tmp_path / "old-bucket", "--to", tmp_path / "bucket")
    with ExitStack() as stack:
        stack.callback((broker := started(tmp_path / "new", str(tmp_path / "bucket"), **settings)).stop)
        topic.connect(broker)
        topic.write(AFTER, (b"b", b"bad"), (b"new", b"bad"), producer=topic.new_producer())
        plan = topic.rewind("--dry-run")
        assert (plan["records"], plan["partitions"][0]["end_offset"] > 2**27) == (3, True)

        succeeds("point", "take", broker=broker)
        succeeds("cluster", "release-holds", "--yes", broker=broker)
        topic.compact()
        assert len(topic.rewind(code=3)["left"]) == 3
        succeeds("topic", "import", "prices", "--as", "before", "--bucket", tmp_path / "bucket", broker=broker)
        topic.rewind("--history", "before", "--release")
        assert (topic.values(), topic.is_held) == ({b"a": b"good", b"b": b"good"}, False)
