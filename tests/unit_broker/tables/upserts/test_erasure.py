"""A row that an upsert table has deleted leaves all its files and manifests within the erasure deadline."""

import json
import time
from pathlib import Path
from types import SimpleNamespace

import fastavro
import pyarrow.parquet as pq
import pytest
from automq_broker.contract.tables import ERASURE_CHECKS
from automq_broker.tables import CaughtUp
from automq_broker.tables.iceberg.position import POSITION_KEY
from automq_broker.tables.iceberg.settings import UpkeepSettings
from automq_broker.tables.iceberg.writer import reset
from fakes.storage.table_rig import SOURCE
from pyiceberg.manifest import DataFileContent
from unit_broker.tables.upserts.support import Feed

SECRET = "a-secret"
"""It sorts before all other keys and values, so it is the lower bound of their columns."""


@pytest.fixture
def clock(monkeypatch):
    """Moves the time of upkeep and of new snapshots forward by `ahead_s`."""
    fake, real = SimpleNamespace(ahead_s=0), time.time
    moved = SimpleNamespace(time=lambda: real() + fake.ahead_s, monotonic=lambda: time.monotonic() + fake.ahead_s)
    for module in ("cleanup", "compaction", "table"):
        monkeypatch.setattr(f"automq_broker.tables.iceberg.{module}.time", moved)
    monkeypatch.setattr("pyiceberg.table.snapshots.time", moved)
    return fake


def filled(rig, **options):
    feed = Feed(rig, **options)
    for key in (SECRET, *(f"key-{number}" for number in range(20))):
        feed.send(key, SECRET if key == SECRET else "plain")
    feed.commit()
    return feed


def delete(feed):
    feed.send(SECRET, None)
    feed.commit()


def maintain(feed, requested_ms=0):
    while feed.writer.upkeep(requested_ms):
        pass


def files_with_secret(rig):
    def content(path):
        if path.suffix == ".parquet":
            return pq.ParquetFile(path).read().to_pylist()
        with path.open("rb") as file:
            return list(fastavro.reader(file)) if path.suffix == ".avro" else file.read()

    root = Path(rig.table().location().removeprefix("file://"))
    return [path for path in root.rglob("*") if path.is_file() and SECRET in str(content(path))]


@pytest.mark.parametrize(
    ("deadline_s", "partition_by", "is_busy", "restarts"),
    [
        (7 * 86_400, "", False, False),
        (26 * 60, "[value]", False, True),
        pytest.param(26 * 60, "", True, False, marks=pytest.mark.thorough),
    ],
    ids=["idle", "partitioned, with restarts", "busy"],
)
def test_one_deleted_row_leaves_the_warehouse(rig, clock, deadline_s, partition_by, is_busy, restarts):
    feed = filled(rig, upkeep=UpkeepSettings(erasure_deadline_s=deadline_s), partition_by=partition_by)
    delete(feed)
    assert {path.suffix for path in files_with_secret(rig)} == {".parquet", ".avro"}
    for check in range(1, ERASURE_CHECKS):
        clock.ahead_s = deadline_s * check / ERASURE_CHECKS
        if is_busy and check % 8 == 0:
            feed.send("key-0", "plain")
            feed.commit()
        if restarts and check in (13, 34):
            feed.writer = feed.open()
        maintain(feed)
    assert files_with_secret(rig) == []
    assert feed.rows("count(*), min(value)") == [(20, "plain")]
    assert rig.needed_files() <= rig.stored_files()


def test_a_file_waits_for_the_deadline_unless_an_erasure_is_requested(rig, clock):
    feed = filled(rig)
    delete(feed)
    now_ms = int(time.time() * 1000)
    for requested_ms, rows in [(0, 21), (now_ms - 60_000, 21), (now_ms + 60_000, 21), (now_ms, 20)]:
        maintain(feed, requested_ms)
        assert sum(each.record_count for each in feed.files(DataFileContent.DATA)) == rows


def test_the_time_of_catching_up_survives_upkeep_and_can_be_renewed_without_rows(rig):
    feed = Feed(rig)
    assert feed.writer.caught_up is None
    feed.send("a", "1")
    feed.commit()  # as an earlier release commits
    assert feed.open().caught_up == (feed.writer.last_commit_ms, None)
    feed.send("a", "2")
    assert feed.writer.commit(feed.stage(feed.writer), CaughtUp(1, 10))
    maintain(feed)
    assert feed.open().caught_up == (1, 10)
    for _ in range(2):
        assert feed.writer.commit({}, CaughtUp(2, 10))
    assert feed.open().caught_up == (2, 10)
    assert len(rig.table().snapshots()) == 4
    reset(rig.catalog, rig.name, SOURCE, {0: 2}, CaughtUp(3, None))
    assert json.loads(rig.table().properties[POSITION_KEY])["caught-up"] == [3, None]
    assert feed.rows() == [("a", "2")]
