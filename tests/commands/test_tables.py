"""`automq tables` with a real broker, a real worker and a SQLite catalog. DuckDB reads the tables."""

import contextlib
import json
import math
import os
import signal
import socket
import sys
import urllib.request
from pathlib import Path

import pytest
from automq_broker.contract import tables
from automq_broker.tables.worker.cluster import Cluster
from automq_broker.tables.worker.monitor import now_ms
from automq_broker.tables.worker.status import read_statuses
from commands.world import Shell, produce, started
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, NewTopic
from fakes.processes.child_process import ChildProcess, free_ports, wait_until
from fakes.storage.lake import sqlite_lake
from prometheus_client.parser import text_string_to_metric_families


class Site:
    """One broker, one worker and their catalog."""

    def __init__(self, directory):
        self.directory, self.token = directory, directory / "token"
        self.token.write_text("a-token-of-sixteen-characters")
        self.broker = started(directory, **{"automq.admin.token.file": str(self.token)})
        self.lake = sqlite_lake(directory / "lake")
        self.automq = Shell(self.broker.bootstrap)
        self.admin = AdminClient({"bootstrap.servers": self.broker.bootstrap})
        self.cluster = Cluster({"bootstrap.servers": self.broker.bootstrap})
        self.catalog = ("--catalog", self.lake.settings.uri)
        self.secret = directory / "secrets" / "unused"
        self.secret.parent.mkdir()
        self.secret.write_text("first\n")
        (self.port,) = free_ports(1)
        self.start_worker()

    def start_worker(self):
        command = [sys.executable, "-m", "automq_broker", "tables", "run", *self.catalog, "--poll-interval", "0.3"]
        variables = {
            "AUTOMQ_TABLES_BOOTSTRAP_SERVER": self.broker.bootstrap,
            "AUTOMQ_TABLES_LISTEN": f"127.0.0.1:{self.port}",
            "AUTOMQ_TABLES_CATALOG_CONFIG": str(self.secret.parent),
            "TMPDIR": str(self.directory),
        }
        self.worker = ChildProcess(command, log_path=self.directory / "worker.log", environment=variables)

    def children(self):
        threads = Path(f"/proc/{self.worker.pid}/task").glob("*/children")
        return [int(pid) for each in threads for pid in each.read_text().split()]

    def create(self, topic, configs=None):
        config = {tables.ENABLE: "true", tables.COMMIT_INTERVAL_MS: "300", **(configs or {})}
        self.admin.create_topics([NewTopic(topic, 2, config=config)])[topic].result()

    def set(self, topic, key, value):
        entry = ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource("topic", topic, incremental_configs=[entry])
        self.admin.incremental_alter_configs([resource])[resource].result()

    def metric(self, metric, topic=None):
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.port}/metrics", timeout=5) as response:
                families = text_string_to_metric_families(response.read().decode())
        except OSError:
            return math.nan  # equals nothing, so that a slow response does not count as an absent series
        samples = (each for family in families for each in family.samples)
        return next((s.value for s in samples if (s.name, s.labels.get("topic")) == (metric.name, topic)), None)

    def wait_for(self, metric, topic, value):
        wait_until(lambda: self.metric(metric, topic) == value, 60, f"{metric.name} {value}", every_s=0.2)

    def status(self, topic, state, lag=None):
        """Wait for a state and optionally a lag, and return the status."""
        found = []

        def is_reached():
            found[:] = read_statuses(self.cluster, (), now_ms())
            return any((each.topic, each.state) == (topic, state) and lag in (None, each.lag_records) for each in found)

        wait_until(is_reached, 60, f"{topic} is {state}", every_s=0.3)
        return next(each for each in found if each.topic == topic)

    def values(self, topic, table=None):
        """Wait until the table has caught up, and return its values."""
        self.status(topic, "running", lag=0)
        return sorted(
            bytes(value).decode() for (value,) in self.lake.query(("default", table or topic), "SELECT value FROM t")
        )


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    running = Site(tmp_path_factory.mktemp("tables"))
    yield running
    running.worker.kill()
    running.broker.stop()
    assert "Traceback" not in running.worker.log_path.read_text()


def test_only_committed_records_become_rows_and_the_lag_reaches_0(site):
    site.create("Page-Views.v1")
    producer = Producer({"bootstrap.servers": site.broker.bootstrap, "transactional.id": "t"})
    producer.init_transactions(30)
    for value, end in (("a", producer.commit_transaction), ("aborted", producer.abort_transaction)):
        producer.begin_transaction()
        producer.produce("Page-Views.v1", value, partition=0)
        producer.flush(30)
        end(30)
    site.admin.create_partitions([NewPartitions("Page-Views.v1", 3)])["Page-Views.v1"].result()
    produce(site.broker, "Page-Views.v1", ["b"], partition=2)
    assert site.values("Page-Views.v1", "page_views_v1") == ["a", "b"]
    site.wait_for(tables.LAG, "Page-Views.v1", 0)
    assert site.metric(tables.ROWS, "Page-Views.v1") == 2


@pytest.mark.thorough
def test_a_second_topic_with_the_same_table_name_halts_until_it_gets_another(site):
    site.create("a-b")
    produce(site.broker, "a-b", ["first"])
    assert site.values("a-b", "a_b") == ["first"]
    site.create("A.b", {"retention.bytes": "50"})
    produce(site.broker, "A.b", ["second"])
    assert tables.NAME in site.status("A.b", "halted").reason
    site.wait_for(tables.RETENTION_RATIO, "A.b", 1)
    site.set("A.b", "retention.bytes", "-1")
    assert "is the table of the topic a-b" in site.automq("tables", "reset", "A.b", "--yes", *site.catalog).err
    site.set("A.b", tables.NAME, "other")
    assert site.values("A.b", "other") == ["second"]


@pytest.mark.thorough
def test_records_that_do_not_fit_halt_a_table_until_they_are_tolerated(site):
    site.create("typed")
    produce(site.broker, "typed", ["a"])
    assert site.values("typed") == ["a"]
    site.wait_for(tables.HALTED, "typed", 0)
    site.set("typed", tables.ENABLE, "false")
    site.wait_for(tables.HALTED, "typed", None)
    produce(site.broker, "typed", ["b", "c"], partition=1)
    site.set("typed", tables.VALUE_TYPE, "string")
    site.set("typed", tables.ENABLE, "true")
    reason = site.status("typed", "halted").reason
    assert tables.NAME in reason
    assert f"{tables.ERRORS_TOLERANCE}=all" in reason
    site.set("typed", tables.ERRORS_TOLERANCE, "all")
    assert site.status("typed", "running", lag=0).bad_rows == 2
    query = 'SELECT value, _raw, _error[:15] FROM t ORDER BY _kafka.partition, _kafka."offset"'
    rejected = [(None, each, "the field value") for each in (b"b", b"c")]
    assert site.lake.query(("default", "typed"), query) == [(b"a", None, None), *rejected]
    assert "bad rows since the worker started: 2" in site.automq("tables", "status", "typed").out


@pytest.mark.thorough
def test_the_number_of_bad_rows_outlasts_the_worker_and_the_admin_api_shows_it(site):
    site.create("mixed", {tables.VALUE_TYPE: "json"})
    produce(site.broker, "mixed", ["1", "{", "}"])
    assert site.status("mixed", "running", lag=0).stored_bad_rows == 2
    site.worker.kill()
    site.start_worker()
    produce(site.broker, "mixed", ["]"])
    status = site.status("mixed", "running", lag=0)
    assert (status.bad_rows, status.stored_bad_rows) == (1, 3)
    assert "mixed: bad rows in the table: 3;" in site.automq("tables", "status", "mixed").out
    url = f"http://127.0.0.1:{site.broker.admin_port}/v1/tables?after=mixe&limit=1"
    request = urllib.request.Request(url, headers={"Authorization": f"Bearer {site.token.read_text()}"})
    with urllib.request.urlopen(request) as page:
        expected = {"topic": "mixed", "table": "default.mixed", "state": "running", "reason": "", "bad_rows": 3}
        assert json.load(page) == {"tables": [expected], "next": "mixed", "ask": None}


@pytest.mark.thorough
def test_a_worker_takes_a_free_port_if_its_default_one_is_taken(tmp_path):
    command = [sys.executable, "-m", "automq_broker", "tables", "run", "--catalog", f"sqlite:{tmp_path}/catalog.db"]
    with socket.socket() as holder:
        with contextlib.suppress(OSError):  # another test's `automq up --tables` has it
            holder.bind(("127.0.0.1", tables.PORT))
            holder.listen()
        address = f"127.0.0.1:{free_ports(1)[0]}"
        worker = ChildProcess([*command, "--bootstrap-server", address], log_path=tmp_path / "worker.log")
        try:
            wait_until(lambda: "has started" in worker.log_path.read_text(), 60, "the worker listens")
        finally:
            worker.kill()


@pytest.mark.thorough
def test_deleted_records_and_a_recreated_topic_halt_a_table_until_it_is_reset(site):
    """A halted table tries again every 30 s, so both tables are reset before the test waits for either."""
    for topic in ("gaps", "recreated"):
        site.create(topic)
        produce(site.broker, topic, ["a"])
    assert site.values("gaps") == site.values("recreated") == ["a"]
    site.set("gaps", tables.ENABLE, "false")
    site.wait_for(tables.HALTED, "gaps", None)
    site.status("gaps", "disabled")
    produce(site.broker, "gaps", ["lost", "b"])
    next(iter(site.admin.delete_records([TopicPartition("gaps", 0, 2)]).values())).result()
    site.set("gaps", tables.ENABLE, "true")

    site.admin.delete_topics(["recreated"])["recreated"].result()
    site.create("recreated")
    produce(site.broker, "recreated", ["c", "d", "e", "f"])

    assert "offsets 1 to 1 of partition 0 were deleted" in site.status("gaps", "halted").reason
    assert "automq tables reset" in site.status("recreated", "halted").reason
    for topic in ("gaps", "recreated"):
        assert site.automq("tables", "reset", topic, "--yes", *site.catalog).code == 0
    assert site.values("gaps") == ["a", "b"]
    assert site.values("recreated") == ["a", "c", "d", "e", "f"]


@pytest.mark.thorough
def test_processes_restart_after_a_kill_or_new_credentials_and_sigterm_commits(site):
    site.create("slow", {tables.COMMIT_INTERVAL_MS: "300000"})
    produce(site.broker, "slow", ["a"])
    assert site.values("slow") == ["a"]
    produce(site.broker, "slow", ["b"])
    os.kill(site.children()[0], signal.SIGKILL)
    assert site.values("slow") == ["a", "b"]
    assert site.metric(tables.RESTARTS) == 1

    before = site.children()
    site.secret.write_text("second\n")
    wait_until(lambda: site.children() not in (before, []), 30, "a new process")
    produce(site.broker, "slow", ["c"])
    assert site.values("slow") == ["a", "b", "c"]

    # The worker reads both topics at once, so when the second is committed, "d" is buffered.
    produce(site.broker, "slow", ["d"])
    site.create("fast")
    produce(site.broker, "fast", ["x"])
    site.values("fast")
    assert site.worker.terminate() == 0
    ended = site.automq("tables", "status", "slow", "--json")
    assert (ended.code, ended.json[0]["state"], ended.json[0]["lag_records"]) == (1, "no-worker", 0)
    assert site.lake.offsets(("default", "slow")) == [(0, offset) for offset in range(4)]


@pytest.mark.thorough
def test_table_processes_die_with_the_supervisor(site):
    site.worker.terminate()
    site.create("last")
    site.start_worker()
    site.status("last", "running")
    (child,) = site.children()

    def has_ended():
        try:
            return Path(f"/proc/{child}/stat").read_text().rpartition(") ")[2].startswith("Z")
        except OSError:
            return True

    assert not has_ended()
    os.kill(site.worker.pid, signal.SIGKILL)
    wait_until(has_ended, 10, "the end of the table process")
    site.worker.kill()
    site.start_worker()


def test_an_inferred_schema_gives_plain_json_its_columns(site):
    site.create("plain", {tables.ENABLE: "false"})
    assert "has no values" in site.automq("tables", "infer", "plain").err
    produce(site.broker, "plain", ['{"old": true}', '{"id": 1, "day": "2026-03-04"}', "not JSON"])
    produce(site.broker, "plain", ['{"id": 2, "user": {"name": "a"}}'], partition=1)
    inferred = site.automq("tables", "infer", "plain", "--records", 4)
    assert "Values sampled: 2, and 1 that would be bad rows" in inferred.err
    configs = {tables.VALUE_TYPE: "json_schema", tables.JSON_SCHEMA: inferred.out, tables.ENABLE: "true"}
    assert site.automq("topic", "configs", "plain", *(f"--set={key}={each}" for key, each in configs.items())).code == 0
    site.status("plain", "running", lag=0)
    query = 'SELECT id, year(day), "user".name, _extra FROM t WHERE _error IS NULL ORDER BY id'
    assert site.lake.query(("default", "plain"), query) == [
        (1, 2026, None, None),
        (2, None, "a", None),
        (None, None, None, '{"old":true}'),
    ]


def test_an_inferred_schema_that_exceeds_the_config_keeps_its_deepest_objects_as_text(site):
    site.create("wide", {tables.ENABLE: "false"})
    details = {f"property_{number}": number for number in range(60)}
    value = {f"part_{number}": {"id": number, "details": details, "history": [details]} for number in range(20)}
    produce(site.broker, "wide", [json.dumps(value)])
    inferred = site.automq("tables", "infer", "wide")
    configs = {tables.VALUE_TYPE: "json_schema", tables.JSON_SCHEMA: inferred.out.strip(), tables.ENABLE: "true"}
    assert site.automq("topic", "configs", "wide", *(f"--set={key}={each}" for key, each in configs.items())).code == 0
    site.status("wide", "running", lag=0)
    ((number, *texts),) = site.lake.query(
        ("default", "wide"), "SELECT part_7.id, part_7.details, part_7.history FROM t"
    )
    assert (number, *map(json.loads, texts)) == (7, details, [details])
    assert "at depth 2 become columns of JSON text" in inferred.err


def test_a_delete_keeps_its_old_values_with_a_schema_that_was_inferred_from_inserts(site):
    site.create("changes", {tables.ENABLE: "false"})
    row, source = '{"id": 1, "item": "tea"}', '"source": {"ts_ms": 1}'
    produce(site.broker, "changes", [f'{{"before": null, "after": {row}, {source}, "op": "c"}}'])
    inferred = site.automq("tables", "infer", "changes")
    produce(site.broker, "changes", [f'{{"before": {row}, "after": null, {source}, "op": "d"}}'])
    configs = {tables.VALUE_TYPE: "json_schema", tables.JSON_SCHEMA: inferred.out, tables.ENABLE: "true"}
    configs[tables.TRANSFORM] = "flatten_debezium"
    settings = (f"--set={key}={each}" for key, each in configs.items())
    assert site.automq("topic", "configs", "changes", *settings).code == 0
    site.status("changes", "running", lag=0)
    query = "SELECT _cdc.op, id, item FROM t ORDER BY 1"
    assert site.lake.query(("default", "changes"), query) == [("c", 1, "tea"), ("d", 1, "tea")]
    assert f"--set {tables.TRANSFORM}=flatten_debezium" in inferred.err


@pytest.mark.parametrize(
    ("value", "value_type"),
    [("\0\0\0\0\1{}", "by_schema_id"), ('{"schema": {"type": "struct", "fields": []}, "payload": {}}', "connect_json")],
)
def test_infer_names_the_value_type_for_values_that_have_a_schema(site, value, value_type):
    site.create(value_type, {tables.ENABLE: "false"})
    produce(site.broker, value_type, [value])
    ended = site.automq("tables", "infer", value_type)
    assert (ended.code, ended.out) == (1, "")
    assert f"{tables.VALUE_TYPE}={value_type}" in ended.err
