"""An upsert table halts if compaction may have removed a tombstone that it has not read, and only then."""

from dataclasses import replace

import pytest
from automq_broker.contract.tables import State
from automq_broker.tables import CaughtUp
from unit_broker.tables.worker.world import INTERVAL_S, JOB, World

RETENTION_S = 1000
UPSERTS = replace(JOB, config=replace(JOB.config, is_upsert=True), tombstone_retention_ms=RETENTION_S * 1000)


@pytest.fixture
def world(tmp_path):
    """A table with a record of each partition, whose worker has stopped."""
    world = World(tmp_path, logs={0: [b"v"], 1: [b"v"]})
    world.run(task := world.task(UPSERTS), 1)
    task.finish()
    return world


def state_after(world, seconds, job=UPSERTS):
    world.run(task := world.task(job), seconds)
    task.finish()
    return task.progress.state


@pytest.mark.parametrize("later", [[None, b"v"], [b"v", None]], ids=["before a record", "at the end"])
@pytest.mark.parametrize("retention_ms", [RETENTION_S * 1000, 10**9, None], ids=["same", "raised", "not compacted"])
def test_a_gap_after_a_long_stop_halts_the_table_until_a_reset(world, later, retention_ms):
    job = replace(UPSERTS, tombstone_retention_ms=retention_ms)
    world.logs[1] += later
    world.now += RETENTION_S + 1
    world.run(task := world.task(job), 2 * INTERVAL_S)
    assert task.progress.state == state_after(world, 60, job) == State.HALTED
    assert "automq tables reset clicks" in task.progress.reason
    assert world.position == {0: 1, 1: 1}
    world.caught_up = CaughtUp(int(world.now * 1000), retention_ms)
    world.run(task, 60)
    assert world.offsets() == world.expected()


@pytest.mark.parametrize(
    ("stop_s", "later"), [(RETENTION_S - 10, [None, b"v"]), (RETENTION_S + 10, [b"v"] * 50)], ids=["short", "no gap"]
)
def test_a_stop_that_can_have_lost_no_tombstone_does_not(world, stop_s, later):
    world.logs[1] += later
    world.now += stop_s
    assert state_after(world, 20) == State.RUNNING
    world.logs[1] += [None, b"v"]
    assert state_after(world, 20) == State.RUNNING
    assert world.offsets() == world.expected()


def test_transaction_markers_after_a_long_stop_do_not_and_an_outage_of_the_check_loses_no_row(world):
    world.logs[1] += [b"v", None] * 30
    world.markers_from[1] = 1
    world.now += RETENTION_S + 1
    world.down.add("controller")
    world.run(task := world.task(UPSERTS), 20)
    assert task.progress.state == State.WAITING
    world.down.clear()
    world.run(task, 2 * INTERVAL_S)
    assert task.progress.state == State.RUNNING
    assert world.offsets() == world.expected()


def test_a_table_that_was_idle_until_a_kill_does_not(world):
    world.run(task := world.task(UPSERTS), 2 * RETENTION_S)
    task.close()
    world.logs[1] += [None, b"v"]
    assert state_after(world, 20) == State.RUNNING


@pytest.mark.parametrize("part", ["catalog", "registry", "partition 1"])
def test_a_long_outage_counts_like_a_stop(world, part):
    world.run(task := world.task(UPSERTS), 1)
    world.down.add(part)
    world.logs[0] += [b"v"]
    world.run(task, INTERVAL_S + 1)
    world.logs[1] += [None, b"v"]
    world.run(task, RETENTION_S + 100)
    world.down.clear()
    world.run(task, 60)
    assert task.progress.state == State.HALTED


def test_the_halt_lasts_through_its_retries(world):
    world.logs[1] += [b"v"] * 30 + [None, b"v"]
    world.now += RETENTION_S + 1
    world.run(task := world.task(UPSERTS), 1)
    for _ in range(20):
        world.now += task.step()
        assert task.progress.state == State.HALTED


def test_an_append_table_does_not(world):
    world.logs[1] += [None, b"v"]
    world.now += 10 * RETENTION_S
    assert state_after(world, 20, JOB) == State.RUNNING


def test_upkeep_follows_a_short_erasure_deadline_and_an_erasure_without_a_new_task(world):
    job = replace(UPSERTS, erasure_deadline_ms=1_500_000)
    world.upkeep_runs.clear()
    world.run(task := world.task(job), 100)
    assert len(world.upkeep_runs) == 3
    assert task.follow(replace(job, erasure_requested_ms=7))
    world.run(task, 1)
    assert world.upkeep_runs[-1][1] == 7
    assert not task.follow(replace(job, partitions=3))
