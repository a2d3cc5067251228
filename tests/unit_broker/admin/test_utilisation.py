"""A broker's utilisation: what it reports under which load, and which CPU limit it finds."""

import asyncio
from pathlib import Path

import pytest
from automq_broker.adapters.process.cpu_limit import cpu_limit, throttled_s
from automq_broker.admin.loop_lag import LoopLagMonitor
from automq_broker.admin.utilisation import Counters, UtilisationMeter
from automq_broker.contract import metrics
from automq_broker.contract.metrics import Total
from fakes.virtual_time import LoopClock, run_virtual


def measured(
    *,
    cores=0.0,
    limit=None,
    loop_wait_s=0.0,
    intake_wait_s=0.0,
    backlog=0.0,
    wal=0.0,
    bandwidth=None,
    runnable=0.0,
    throttled=0.0,
):
    """After a minute of this load: the rates of the utilisation counters over 7 s, and the saturated resource."""

    async def scenario():
        clock = LoopClock()

        def counters():
            now = clock.monotonic()
            return Counters(
                loop_cpu_s=cores * now,
                process_cpu_s=cores * now,
                loop_runnable_s=runnable * now,
                throttled_s=throttled * now,
                loop_waits=Total(4 * now, 4 * now * loop_wait_s),
                intake_waits=Total(100 * now, 100 * now * intake_wait_s),
                backlog_s=backlog * now,
                wal_bytes=round(wal * now),
            )

        def totals():
            return {each.labels[0]: each.value for each in meter.samples() if each.metric is metrics.UTILISATION}

        meter = UtilisationMeter(clock, counters, cpu_limit=lambda: limit, wal_bytes_per_s=bandwidth)
        task = asyncio.create_task(meter.run())
        await asyncio.sleep(61)
        before = totals()
        await asyncio.sleep(7)
        task.cancel()
        return {name: (total - before[name]) / 7 for name, total in totals().items()}, meter.saturated

    return run_virtual(scenario())


@pytest.mark.parametrize(
    ("load", "least", "most"),
    [
        pytest.param({"cores": 0.005, "loop_wait_s": 0.001}, 0.0, 0.01, id="idle"),
        pytest.param({"cores": 0.01, "loop_wait_s": 0.05}, 0.0, 0.2, id="idle on an overloaded node"),
        pytest.param({"cores": 1.0, "loop_wait_s": 0.001}, 0.6, 0.75, id="busy, and no request waits"),
        pytest.param({"cores": 0.17, "limit": 0.2}, 0.5, 0.75, id="just below its CPU limit"),
        pytest.param({"cores": 0.2, "limit": 0.2, "loop_wait_s": 0.032}, 0.85, 1.0, id="throttled"),
        pytest.param(
            {"cores": 0.2, "limit": 0.2, "loop_wait_s": 0.032, "runnable": 0.7, "throttled": 0.7},
            0.85,
            1.0,
            id="runnable while throttled",
        ),
        pytest.param(
            {"cores": 0.22, "loop_wait_s": 0.018, "runnable": 0.35}, 0.15, 0.35, id="lightly loaded on a crowded node"
        ),
        pytest.param(
            {"cores": 0.9, "intake_wait_s": 0.2, "runnable": 0.05}, 0.9, 1.0, id="saturated beside its own threads"
        ),
        pytest.param({"cores": 0.9, "intake_wait_s": 0.05}, 0.9, 1.0, id="many producers queue"),
        pytest.param({"cores": 0.9, "intake_wait_s": 0.001, "backlog": 0.98}, 0.9, 1.0, id="a few always queue"),
    ],
)
def test_processing_utilisation(load, least, most):
    rates, saturated = measured(**load)
    assert least <= rates["processing"] <= most
    assert saturated == ("processing" if least >= 0.9 else None)


def test_wal_utilisation_is_reported_only_against_a_known_bandwidth():
    rates, saturated = measured(cores=0.3, wal=120e6, bandwidth=125e6)
    assert (rates["wal"], saturated) == (pytest.approx(0.96), "wal")
    assert "wal" not in measured(cores=0.3, wal=120e6)[0]


def test_the_loop_monitor_measures_the_mean_wait_under_80_percent_cpu_throttling(monkeypatch):
    class Throttled:
        now = 0.0

        def monotonic(self):
            return self.now

        async def sleep(self, seconds):
            self.now += seconds
            if (phase := self.now % 0.1) > 0.02:
                self.now += 0.1 - phase
            if self.now > 60:
                raise TimeoutError

    clock = Throttled()
    watch = LoopLagMonitor(clock)
    monkeypatch.setattr(asyncio, "sleep", clock.sleep)
    with pytest.raises(TimeoutError):
        asyncio.run(watch.run())
    assert watch.waits.sum / watch.waits.times == pytest.approx(0.8 * 0.04, rel=0.05)


V1 = "sys/fs/cgroup/cpu/"


@pytest.mark.parametrize(
    ("membership", "files", "cores"),
    [
        ("0::/", {"sys/fs/cgroup/cpu.max": "20000 100000"}, 0.2),
        ("0::/", {"sys/fs/cgroup/cpu.max": "max 100000"}, None),
        ("0::/a/b", {"sys/fs/cgroup/a/b/cpu.max": "200000 100000", "sys/fs/cgroup/a/cpu.max": "50000 100000"}, 0.5),
        ("3:cpu,cpuacct:/kubepods/x\n0::/", {f"{V1}cpu.cfs_quota_us": "25000", f"{V1}cpu.cfs_period_us": "50000"}, 0.5),
        ("3:cpu:/", {f"{V1}cpu.cfs_quota_us": "-1", f"{V1}cpu.cfs_period_us": "100000"}, None),
        (None, {}, None),
    ],
)
def test_the_cpu_limit_is_the_lowest_of_the_control_groups(tmp_path: Path, membership, files, cores):
    for name, text in (files | ({"proc/self/cgroup": membership} if membership else {})).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert cpu_limit(tmp_path) == cores


@pytest.mark.parametrize(
    ("membership", "name", "text"),
    [
        ("0::/", "sys/fs/cgroup/cpu.stat", "usage_usec 9\nnr_throttled 4\nthrottled_usec 1500000\n"),
        ("3:cpu:/", f"{V1}cpu.stat", "nr_throttled 4\nthrottled_time 1500000000\n"),
    ],
)
def test_the_time_under_the_limit_is_read_from_either_version(tmp_path, membership, name, text):
    for path, content in {tmp_path / name: text, tmp_path / "proc/self/cgroup": membership}.items():
        path.parent.mkdir(parents=True)
        path.write_text(content)
    assert throttled_s(tmp_path) == 1.5
