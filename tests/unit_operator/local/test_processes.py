"""Local processes and their locks: liveness, proof of death, and the state that later runs of `automq up` reuse."""

import asyncio
import itertools
import os
import shutil
import signal
import socket
import sys
from collections.abc import Awaitable, Callable
from contextlib import redirect_stdout
from pathlib import Path
from typing import TextIO

import pytest
from automq_broker.cli import REFUSED, USAGE, run
from automq_operator.broker_api import BrokerApi
from automq_operator.persisted_state import Memory
from automq_operator.platforms.local import clock
from automq_operator.platforms.local.fleet import Fleet
from automq_operator.platforms.local.known_clusters import KnownClusters
from automq_operator.platforms.local.layout import Layout, PortsUnknownError, PortTakenError, lay_out
from automq_operator.platforms.local.platform import LocalPlatform
from automq_operator.platforms.local.processes import LockedProcess, find, spawn
from automq_operator.report.screen import PlainReport
from automq_operator.world import AdopterState, InstanceState
from fakes.storage.volatile_disk import volatile_disk
from fakes.system import needs_dev_full, needs_proc

SLEEPER = [sys.executable, "-c", "print('asleep', flush=True); import time; time.sleep(600)"]


def scenario(body: Callable[[], Awaitable[None]]) -> None:
    asyncio.run(body())  # type: ignore[arg-type]


async def start(folder: Path, command: list[str] | None = None) -> LockedProcess:
    return await spawn(command or SLEEPER, lock=folder / "lock", log=folder / "log", about={"is": "a test"})


def test_a_running_process_is_found_by_its_lock_and_a_killed_one_is_proven_dead(tmp_path: Path) -> None:
    async def body() -> None:
        process = await start(tmp_path)
        later = find(tmp_path / "lock", tmp_path / "log")
        assert later is not None
        assert (later.uid, later.mark.about) == (process.uid, {"is": "a test"})
        assert later.is_alive()
        os.kill(process.mark.pid, signal.SIGKILL)
        await process.wait()
        assert not later.is_alive()
        assert not process.is_alive()
        assert process.how_it_ended() == "killed by SIGKILL"

    scenario(body)


def test_a_stopped_process_is_alive(tmp_path: Path) -> None:
    async def body() -> None:
        process = await start(tmp_path)
        os.kill(process.mark.pid, signal.SIGSTOP)
        later = find(tmp_path / "lock", tmp_path / "log")
        assert later is not None
        assert later.is_alive()
        process.signal(signal.SIGKILL)
        await process.wait()

    scenario(body)


def test_a_second_process_under_the_same_lock_is_refused(tmp_path: Path) -> None:
    async def body() -> None:
        process = await start(tmp_path)
        with pytest.raises(BlockingIOError):
            await start(tmp_path)
        process.signal(signal.SIGKILL)
        await process.wait()
        again = await start(tmp_path)
        assert again.uid != process.uid
        again.signal(signal.SIGKILL)
        await again.wait()

    scenario(body)


@needs_dev_full
def test_no_untracked_process_starts_on_a_full_disk(tmp_path: Path) -> None:
    (tmp_path / "lock").symlink_to("/dev/full")
    command = [sys.executable, "-c", f"open({str(tmp_path / 'ran')!r}, 'w')"]

    async def body() -> None:
        with pytest.raises(OSError, match="No space left"):
            await start(tmp_path, command)

    scenario(body)
    assert not (tmp_path / "ran").exists()


@needs_dev_full
def test_state_that_a_full_disk_rejects_is_reported_and_written_later(tmp_path: Path) -> None:
    layout = lay_out(tmp_path, brokers=1, bucket=None, port=11092, settings=())
    draft = layout.memory_file.with_name("memory.json.new")

    async def body() -> None:
        api = BrokerApi({}, "")
        platform = LocalPlatform(layout, Fleet(layout, api, asyncio.Event()), api)
        draft.symlink_to("/dev/full")
        await platform.remember(Memory(drains=(1,)))
        world = await platform.observe()
        assert world.memory == Memory(drains=(1,))
        assert "No space left on device" in world.waiting_for
        draft.unlink()
        assert (await platform.observe()).waiting_for == ""
        assert LocalPlatform(layout, Fleet(layout, api, asyncio.Event()), api)._memory == Memory(drains=(1,))

    scenario(body)


def test_later_run_expects_the_cluster_id_only_in_the_same_bucket(tmp_path: Path) -> None:
    def known(bucket: str | None = None, *settings: str) -> KnownClusters:
        return KnownClusters(lay_out(tmp_path, brokers=1, bucket=bucket, port=11092, settings=settings))

    asyncio.run(known().note("first"))
    asyncio.run(known("s3://other").note("second"))
    assert known().expected_by(1) == "first"
    assert known(None, "s3.data.buckets=s3://other").expected_by(1) == "second"
    assert known("s3://new").expected_by(1) == ""
    assert known(None, "automq.cluster.id=restored").expected_by(1) == ""


def test_new_brokers_create_no_second_cluster_beside_the_wals_of_the_first(tmp_path: Path) -> None:
    first = lay_out(tmp_path, brokers=1, bucket="s3://meant", port=11092, settings=())
    asyncio.run(KnownClusters(first).note("first"))
    first.log(1).parent.mkdir()
    first.log(1).touch()
    forgotten = lay_out(tmp_path, brokers=2, bucket=None, port=None, settings=())
    assert KnownClusters(forgotten).expected_by(2) == "first"
    without_disks = lay_out(tmp_path, brokers=2, bucket=None, port=None, settings=("s3.wal.path=s3",))
    assert KnownClusters(without_disks).expected_by(2) == ""


def full_disk() -> TextIO:
    return open("/dev/full", "w")


def closed_pipe() -> TextIO:
    reader, writer = os.pipe()
    os.close(reader)
    return open(writer, "w")


@pytest.mark.parametrize(
    ("opened", "error"), [pytest.param(full_disk, "No space left", marks=needs_dev_full), (closed_pipe, "Broken pipe")]
)
def test_unwritable_output_causes_no_failure(opened: Callable[[], TextIO], error: str) -> None:
    output = opened()
    with redirect_stdout(output):
        PlainReport().say("broker 1 is started")
    with pytest.raises(OSError, match=error):  # the line is still in the buffer, so the report did write it
        output.close()


def test_exit_code_is_reported_with_the_last_log_line(tmp_path: Path) -> None:
    async def body() -> None:
        process = await start(tmp_path, [sys.executable, "-c", "import sys; print('no disk'); sys.exit(3)"])
        await process.wait()
        assert process.how_it_ended() == "exited with status 3: no disk"

    scenario(body)


@pytest.mark.parametrize(
    ("last", "detail"),
    [
        ("bytes_left=85145420 bytes_total=268435456 seconds_left=9.2", "81.2 of 256.0 MiB are left, about 9 s"),
        ("bytes_left=268435456 bytes_total=268435456 seconds_left=null", "256.0 of 256.0 MiB are left"),
        ("the streams are closed", ""),
    ],
)
def test_running_adopter_reports_what_is_left(tmp_path: Path, last: str, detail: str) -> None:
    async def body() -> None:
        layout = lay_out(tmp_path, brokers=2, bucket=None, port=11092, settings=())
        lock = layout.adopters / "2-7-1.lock"
        said = f"2026-11-26T03:08:25.792Z info automq.adopt draining {last}"
        about = {"node_id": 2, "broker_epoch": 5, "volume": "v", "granted_epoch": 7, "beside": 1, "attempt": 1}
        program = f"print({said!r}, flush=True); import time; time.sleep(600)"
        process = await spawn([sys.executable, "-c", program], lock=lock, log=lock.with_suffix(".log"), about=about)
        while not process.last_line():
            await asyncio.sleep(0.01)
        (seen,) = Fleet(layout, BrokerApi({}, ""), asyncio.Event()).seen_adopters()
        assert (seen.state, seen.detail) == (AdopterState.RUNNING, detail)
        process.signal(signal.SIGKILL)
        await process.wait()

    scenario(body)


def test_reused_pid_of_a_dead_lock_holder_is_not_signalled(tmp_path: Path) -> None:
    (tmp_path / "lock").write_text(f'{{"pid": {os.getpid()}, "started_at": 1.0, "about": {{}}}}')
    process = find(tmp_path / "lock", tmp_path / "log")
    assert process is not None
    process.signal(signal.SIGKILL)
    assert not process.is_alive()


@needs_proc
def test_no_moment_of_the_first_start_leaves_an_empty_secret_or_half_a_file(tmp_path: Path) -> None:
    cuts = (tmp_path / f"after-{number}" for number in itertools.count())
    with volatile_disk(tmp_path / "top") as disk:

        def record(what: str, path: str) -> None:
            for each in disk.power_cut(next(cuts), names_survive=True).rglob("*"):
                assert each.is_dir() or each.suffix == ".new" or each.stat().st_size, (each, what, path)

        disk.before = record
        layout = lay_out(disk.top / "data", brokers=1, bucket=None, port=11092, settings=())
        record("the end", "")
        assert layout.secret_file.stat().st_mode & 0o777 == 0o600
        layout.secret_file.write_text("")  # as earlier releases could leave it
        lay_out(disk.top / "data", brokers=1, bucket=None, port=11092, settings=())
        assert layout.secret_file.stat().st_size


def test_ports_and_secrets_of_an_earlier_run_stay(tmp_path: Path) -> None:
    first = lay_out(tmp_path, brokers=3, bucket=None, port=11092, settings=())
    token = first.token_file.read_text()
    again = lay_out(tmp_path, brokers=4, bucket=None, port=None, settings=("num.partitions=7",))
    assert {node: again.ports[node] for node in (1, 2, 3)} == first.ports
    assert again.token_file.read_text() == token
    assert first.token_file.stat().st_mode & 0o077 == 0
    assert "num.partitions=7" in again.properties_file(4).read_text()
    numbers = [port for each in again.ports.values() for port in (each.kafka, each.internal, each.admin)]
    assert len(set(numbers)) == 12


def read_settings(layout: Layout, node_id: int) -> dict[str, str]:
    lines = layout.properties_file(node_id).read_text().splitlines()
    return dict(line.split("=", 1) for line in lines if not line.startswith("#"))


def test_mistyped_settings_are_not_kept_for_the_adopter_of_an_omitted_broker(tmp_path: Path) -> None:
    lay_out(tmp_path, brokers=3, bucket="s3://mistyped", port=11092, settings=("num.partitions=none",))
    found = read_settings(lay_out(tmp_path, brokers=2, bucket="s3://right", port=None, settings=()), 3)
    assert (found["s3.data.buckets"], found.get("num.partitions")) == ("s3://right", None)


def test_omitted_broker_moves_with_the_data_directory(tmp_path: Path) -> None:
    lay_out(tmp_path / "old", brokers=3, bucket=None, port=11092, settings=())
    lay_out(tmp_path / "old", brokers=2, bucket=None, port=None, settings=())
    moved = lay_out((tmp_path / "old").rename(tmp_path / "new"), brokers=2, bucket=None, port=None, settings=())
    assert str(tmp_path / "old") not in moved.properties_file(3).read_text()
    assert read_settings(moved, 3)["s3.wal.path"] == str(moved.log(3))


@pytest.mark.parametrize("log", ["", "s3.wal.path=s3", "3:s3.wal.path=/mnt/wal.bin"])
def test_omitted_broker_keeps_its_wal_and_its_own_settings(tmp_path: Path, log: str) -> None:
    settings = ("3:broker.rack=c", *filter(None, [log]))
    before = read_settings(lay_out(tmp_path, brokers=3, bucket=None, port=11092, settings=settings), 3)
    texts = set()
    for _ in range(2):
        again = lay_out(tmp_path, brokers=2, bucket=None, port=None, settings=("s3.wal.path=0@s3://logs",))
        assert read_settings(again, 3) == before
        texts.add(again.properties_file(3).read_text())
    assert len(texts) == 1


def test_folder_of_an_omitted_broker_stays_deleted(tmp_path: Path) -> None:
    shutil.rmtree(lay_out(tmp_path, brokers=3, bucket=None, port=11092, settings=()).broker(3))
    assert not lay_out(tmp_path, brokers=2, bucket=None, port=None, settings=()).broker(3).exists()


def test_first_broker_continues_with_the_wal_of_a_standalone_broker(tmp_path: Path) -> None:
    lone = tmp_path / "wal" / "wal.bin"
    lone.parent.mkdir()
    lone.touch()
    layout = lay_out(tmp_path, brokers=2, bucket=None, port=11092, settings=())
    assert f"s3.wal.path={lone}\n" in layout.properties_file(1).read_text()
    assert f"s3.wal.path={layout.broker(2)}/wal/wal.bin\n" in layout.properties_file(2).read_text()
    own = layout.broker(1) / "wal" / "wal.bin"
    own.parent.mkdir()
    own.touch()
    again = lay_out(tmp_path, brokers=2, bucket=None, port=None, settings=())
    assert f"s3.wal.path={own}\n" in again.properties_file(1).read_text()


def test_ports_that_are_asked_for_replace_those_of_an_earlier_run(tmp_path: Path) -> None:
    lay_out(tmp_path, brokers=3, bucket=None, port=11092, settings=())
    again = lay_out(tmp_path, brokers=3, bucket=None, port=11093, settings=())
    assert again.bootstrap == "127.0.0.1:11093,127.0.0.1:11094,127.0.0.1:11095"


@pytest.mark.parametrize("ran_before", [False, True])
def test_the_port_that_clients_were_promised_is_never_replaced(tmp_path: Path, ran_before: bool) -> None:
    if ran_before:
        lay_out(tmp_path, brokers=2, bucket=None, port=11092, settings=())
    with socket.create_server(("127.0.0.1", 11096)):
        with pytest.raises(PortTakenError, match="port 11096 of broker 1 is in use"):
            lay_out(tmp_path, brokers=2, bucket=None, port=11096, settings=())
        ports = lay_out(tmp_path, brokers=2, bucket=None, port=11095, settings=()).ports
    assert ports[1].kafka == 11095
    assert ports[2].kafka not in (11095, 11096)


@pytest.mark.parametrize("port", [11192, 11193, 11292])
def test_clients_may_have_a_port_that_served_another_purpose_in_an_earlier_run(tmp_path: Path, port: int) -> None:
    lay_out(tmp_path, brokers=2, bucket=None, port=11092, settings=(), internal_port=11192, admin_port=11292)
    ports = lay_out(tmp_path, brokers=2, bucket=None, port=port, settings=()).ports
    assert ports[1].kafka == port
    assert len({number for each in ports.values() for number in (each.kafka, each.internal, each.admin)}) == 6


def test_metrics_and_inter_broker_ports_can_be_chosen_and_are_then_fixed(tmp_path: Path) -> None:
    chosen = {"internal_port": 11192, "admin_port": 11292}
    first = lay_out(tmp_path, brokers=2, bucket=None, port=11092, settings=(), **chosen)
    assert [(each.internal, each.admin) for each in first.ports.values()] == [(11192, 11292), (11193, 11293)]
    again = lay_out(tmp_path, brokers=2, bucket=None, port=None, settings=(), admin_port=11293)
    assert [(each.internal, each.admin) for each in again.ports.values()] == [(11192, 11293), (11193, 11294)]
    with (
        socket.create_server(("127.0.0.1", 11292)),
        pytest.raises(PortTakenError, match="port 11292 of broker 1 is in use"),
    ):
        lay_out(tmp_path, brokers=2, bucket=None, port=None, settings=(), admin_port=11292)


@pytest.mark.parametrize("saved", ["", "[]", '{"1": {"kafka": 9092}}'])
def test_a_damaged_file_of_ports_is_named_and_left_alone(tmp_path: Path, saved: str) -> None:
    (tmp_path / "up").mkdir()
    (path := tmp_path / "up" / "ports.json").write_text(saved)
    with pytest.raises(PortsUnknownError, match=r"ports\.json is damaged"):
        lay_out(tmp_path, brokers=1, bucket=None, port=None, settings=())
    assert path.read_text() == saved


def test_taken_port_is_replaced_or_reported_if_clients_know_it(tmp_path: Path) -> None:
    before = lay_out(tmp_path, brokers=1, bucket=None, port=11092, settings=()).ports[1]
    with socket.create_server(("127.0.0.1", before.admin)), socket.create_server(("127.0.0.1", before.internal)):
        after = lay_out(tmp_path, brokers=1, bucket=None, port=None, settings=()).ports[1]
        assert after.kafka == before.kafka
        assert not {after.admin, after.internal} & {before.admin, before.internal}
    with (
        socket.create_server(("127.0.0.1", before.kafka)),
        pytest.raises(PortTakenError, match=f"port {before.kafka} of broker 1: stop it, or choose with --port"),
    ):
        lay_out(tmp_path, brokers=1, bucket=None, port=None, settings=())


def test_exit_before_any_response_is_a_failed_start_however_long_it_took(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("automq_operator.platforms.local.fleet.QUICK_END_S", 0.0)  # as on an overloaded machine
    layout = lay_out(tmp_path, brokers=1, bucket=None, port=11092, settings=("num.partitions=none",))

    async def body() -> None:
        fleet = Fleet(layout, BrokerApi({}, ""), asyncio.Event())
        await fleet.start_broker(1)
        await fleet.brokers[1].wait()
        (seen,) = await fleet.check_all(clock.now())
        assert seen.quick_ends == 1
        assert "num.partitions=none is invalid" in seen.detail

    scenario(body)


def test_the_end_of_a_short_earlier_run_delays_no_start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("automq_operator.platforms.local.fleet.QUICK_END_S", 3600.0)
    layout = lay_out(tmp_path, brokers=1, bucket=None, port=11092, settings=("num.partitions=none",))

    async def body() -> None:
        earlier = Fleet(layout, BrokerApi({}, ""), asyncio.Event())
        await earlier.start_broker(1)
        await earlier.brokers[1].wait()
        (seen,) = await Fleet(layout, BrokerApi({}, ""), asyncio.Event()).check_all(clock.now())
        assert (seen.state, seen.quick_ends) == (InstanceState.ENDED, 0)

    scenario(body)


def test_per_broker_setting_reaches_only_that_broker_and_overrides_the_common_one(tmp_path: Path) -> None:
    settings = ("2:broker.rack=b", "broker.rack=a", "listeners=PLAINTEXT://127.0.0.1:1")
    layout = lay_out(tmp_path, brokers=2, bucket=None, port=11092, settings=settings)
    racks = [
        [line for line in layout.properties_file(node).read_text().splitlines() if line.startswith("broker.rack")][-1]
        for node in (1, 2)
    ]
    assert racks == ["broker.rack=a", "broker.rack=b"]
    assert "listeners=PLAINTEXT://127.0.0.1:1" in layout.properties_file(1).read_text()


@pytest.mark.parametrize("setting", ["4:broker.rack=b", "0:broker.rack=b", "broker.rack", "x:broker.rack=b"])
def test_setting_for_a_nonexistent_broker_is_refused_before_anything_starts(
    tmp_path: Path, setting: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["up", "--data", str(tmp_path / "data"), "--set", setting]) == USAGE
    assert repr(setting) in capsys.readouterr().err
    assert not (tmp_path / "data").exists()


@pytest.mark.sampled(1)
@pytest.mark.parametrize("setting", ["num.partitions=0", "2:num.partition=3", "s3.wal.capacity=64MiB"])
def test_a_setting_that_no_broker_takes_is_one_line_and_nothing_is_started(
    tmp_path: Path, setting: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["up", "--data", str(tmp_path), "--brokers", "2", "--set", setting]) == REFUSED
    said = capsys.readouterr().err
    assert setting.removeprefix("2:") in said
    assert said.endswith("(from --set)\n")
    assert said.count("\n") == 1
    assert not list(tmp_path.glob("brokers/*/process.lock"))
