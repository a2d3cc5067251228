"""The supervisor's decisions: names, namespaces, processes, reports and the use of retention."""

import asyncio
import subprocess
import sys
from dataclasses import replace
from types import SimpleNamespace

import pytest
from automq_broker.contract import tables
from automq_broker.contract.tables import Report, State, table_status
from automq_broker.tables.errors import UnavailableError
from automq_broker.tables.worker.cluster import Published, Topic
from automq_broker.tables.worker.messages import Progress
from automq_broker.tables.worker.monitor import Monitor
from automq_broker.tables.worker.process import TableProcess
from automq_broker.tables.worker.retention import size_ratio, time_ratio
from automq_broker.tables.worker.samples import samples_of
from automq_broker.tables.worker.supervisor import spread
from automq_broker.tables.worker.table import Table, job_of
from unit_broker.tables.worker.world import JOB

ON = {tables.ENABLE: "true"}


def topic(name="clicks", configs=None):
    return Topic(name, {0: None, 1: None}, {"cleanup.policy": "delete", **ON, **(configs or {})})


@pytest.mark.parametrize(
    ("name", "configs", "allowed", "table"),
    [
        ("Page-Views.v1", {}, ["lake", "other"], "lake.page_views_v1"),
        ("a", {tables.NAMESPACE: "other", tables.NAME: "b"}, ["lake", "other"], "other.b"),
        ("a", {tables.NAMESPACE: "any"}, ["*"], "any.a"),
        ("a", {}, ["*"], "default.a"),
    ],
)
def test_a_table_is_named_after_its_topic_and_configs(name, configs, allowed, table):
    assert job_of("c", topic(name, configs), "id", allowed).table == table


@pytest.mark.parametrize(
    ("configs", "message"),
    [({tables.NAMESPACE: "payroll"}, "may not write to the namespace payroll"), ({tables.NAME: "../x"}, tables.NAME)],
)
def test_a_foreign_namespace_or_an_invalid_name_is_refused(configs, message):
    with pytest.raises(ValueError, match=message):
        job_of("c", topic(configs=configs), "id", ["lake"])


def test_tables_are_spread_evenly_and_stay_in_their_process():
    assert spread([], {"a": JOB}, 3) == [{"a": JOB}]
    first = spread([], dict.fromkeys("abcde", JOB), 2)
    assert [list(each) for each in first] == [["a", "c", "e"], ["b", "d"]]
    assert [list(each) for each in spread(first, dict.fromkeys("bdefg", JOB), 2)] == [["e", "f", "g"], ["b", "d"]]


def test_counters_survive_the_death_of_a_process():
    table = Table(topic=topic(), job=JOB)
    for _ in range(2):
        table.note(Progress(job=JOB, state=State.RUNNING, position={0: 5}, rows=5, commits=1))
    table.note_death("it was ended by signal 9")
    assert (table.report(0).state, table.offsets) == (State.WAITING, {0: 5, 1: 0})
    table.note(Progress(job=JOB, state=State.RUNNING, position={0: 12}, rows=7, commits=1))
    assert (table.rows, table.commits) == (12, 2)


def test_a_table_that_cannot_be_opened_keeps_its_published_offsets():
    last = Report(state=State.RUNNING, reported_ms=1, table=JOB.table, last_commit_ms=7)
    table = Table(topic=topic(), job=JOB, published=Published({0: 5}, last), starts={0: 0, 1: 2}, ends={0: 9, 1: 3})
    table.note(Progress(job=JOB, state=State.WAITING, reason="the catalog is down"))
    assert (table.lag, table.report(2).last_commit_ms) == (5, 7)
    table.job = replace(JOB, topic_id="second")
    assert table.report(2).state is State.STARTING


@pytest.mark.parametrize(
    ("configs", "age_s", "state"),
    [
        (ON, 60, State.HALTED),
        (ON, 121, State.NO_WORKER),
        (ON, None, State.NO_WORKER),
        ({}, 0, State.DISABLED),
        ({}, None, None),
    ],
)
def test_the_status_trusts_only_a_recent_report(configs, age_s, state):
    report = None if age_s is None else Report(state=State.HALTED, reported_ms=0)
    status = table_status("clicks", configs, report, 0, (age_s or 0) * 1000)
    assert (status and status.state) == state


@pytest.mark.parametrize(
    ("configs", "state"),
    [
        ({tables.NAMESPACE: "lake", tables.NAME: "clicks"}, State.RUNNING),
        ({tables.NAME: "new"}, State.STARTING),
        ({tables.NAMESPACE: "new"}, State.STARTING),
    ],
)
def test_the_status_ignores_a_report_about_the_topics_previous_table(configs, state):
    report = Report(state=State.RUNNING, reported_ms=0, table="lake.clicks")
    assert table_status("clicks", ON | configs, report, 0, 0).state == state


def test_a_report_with_a_long_reason_fits_into_offset_metadata():
    text = Report(state=State.HALTED, reported_ms=1, reason="ü\n" * 5000, location="x" * 5000).to_metadata()
    assert len(text.encode()) <= 4096
    assert Report.from_metadata(text).reason.startswith("ü\n" * 500)


class OneRecordPerSecond:
    """Brokers whose offset N has the timestamp 1000 + N seconds, up to offset 99."""

    def offsets_at(self, topic, partitions, time_ms):
        offset = max(0, -(-time_ms // 1000) - 1000)
        return dict.fromkeys(partitions, offset if offset < 100 else -1)


def gauges(table):
    wanted = {tables.LAG: "lag", tables.BEHIND: "behind", tables.RETENTION_RATIO: "ratio"}
    return {wanted[each.metric]: each.value for each in samples_of(table) if each.metric in wanted}


def test_a_restarted_worker_reports_no_zero_for_what_it_has_not_measured():
    assert gauges(Table(topic=topic(), job=JOB)) == {}
    last = Report(state=State.HALTED, reported_ms=1, table=JOB.table, retention_ratio=0.9)
    table = Table(topic=topic(configs={"retention.ms": "100000"}), job=JOB, published=Published({0: 5}, last))
    assert (gauges(table), table.report(2).retention_ratio) == ({"ratio": 0.9}, 0.9)

    def refuse(*_):
        raise UnavailableError("the bucket does not answer")

    cluster = SimpleNamespace(
        start_offsets=lambda *_: {0: 0, 1: 0},
        end_offsets=lambda *_, stable: {0: 9, 1: 0},
        skipped=lambda *_: {},
        offsets_at=refuse,
    )
    asyncio.run(Monitor(table).measure(cluster, {}))
    assert (table.lag, table.report(3).retention_ratio) == (4, 0.9)


def test_a_table_that_had_caught_up_has_no_known_lag_during_an_outage():
    table = table_at(100)
    assert gauges(table) == {"lag": 0, "behind": 0}
    table.outage = "the brokers do not answer"
    assert gauges(table) == {}


def test_the_status_has_no_use_of_retention_without_a_worker():
    last = Report(state=State.RUNNING, reported_ms=0)
    ratios = [table_status("t", ON, last, 5, now_ms).retention_ratio for now_ms in (0, 3_600_000)]
    assert ratios == [0, None]


def table_at(position, start=0, **configs):
    configs = {key.replace("_", "."): value for key, value in configs.items()}
    published = Published({0: position}, None)
    return Table(topic=topic(configs=configs), published=published, starts={0: start, 1: 0}, ends={0: 100, 1: 0})


@pytest.mark.parametrize(
    ("position", "now_s", "ratio"), [(95, 1100, 0), (25, 1100, 0.7), (100, 1900, 0), (99, 1190, 0.9), (0, 1500, 1)]
)
def test_the_age_of_the_first_missing_record_is_compared_with_retention_ms(position, now_s, ratio):
    assert time_ratio(OneRecordPerSecond(), table_at(position, retention_ms="100000"), now_s * 1000) == ratio


def test_the_missing_bytes_are_compared_with_retention_bytes():
    assert size_ratio(table_at(50, retention_bytes="1000"), {0: 800}) == 0.4
    assert size_ratio(table_at(40, start=20, retention_bytes="1000"), {}) == 0.75
    assert size_ratio(table_at(0, retention_bytes="1000", cleanup_policy="compact"), {0: 800}) == 0


def test_a_silent_process_is_killed_and_restarted():
    async def run():
        deaths = asyncio.Queue()
        process = TableProcess(None, None, lambda _, cause: deaths.put_nowait(cause), ("sleep", "60"), check_s=0.001)
        async with asyncio.timeout(20):
            causes = [await deaths.get(), await deaths.get()]
            await process.stop()
        return causes

    assert asyncio.run(run()) == ["it hung and was killed"] * 2


@pytest.mark.thorough
def test_without_the_extra_the_help_works_and_run_says_what_to_install():
    script = """
import sys
sys.modules.update(pyarrow=None, pyiceberg=None)
from automq_broker import cli
import automq_broker.tables.worker.status, automq_broker.tables.worker.supervisor
print(cli.run(["--help"]), cli.run(["tables", "run", "--catalog", "sqlite:x.db"]))
"""
    ended = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    assert ended.stdout.endswith("0 1\n")
    assert ended.stderr == f"automq: {tables.INSTALL_HINT}\n"
