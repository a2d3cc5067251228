"""The WAL is lost, replaced or rolled back: the broker does not start until an administrator accepts the loss."""

import shutil
from datetime import datetime
from pathlib import Path

import pytest
from automq_broker.controller.config import ControllerConfig
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import wait_until
from process.load import make_topic, produce, read_back
from process.refusals import refusal

SETTINGS = {"s3.wal.capacity": str(64 << 20)}


def wal_of(broker: BrokerProcess) -> Path:
    return broker.directory / "data" / "wal" / "wal.bin"


def crashed(tmp_path: Path) -> BrokerProcess:
    """Return a broker that was killed with 3 records uploaded and 2 more only in its WAL."""
    broker = BrokerProcess(tmp_path, settings=SETTINGS)
    broker.start()
    make_topic(broker.bootstrap, "orders")
    assert len(produce(broker.bootstrap, "orders", [b"1", b"2", b"3"])) == 3
    broker.stop()
    broker.start()
    assert len(produce(broker.bootstrap, "orders", [b"4", b"5"])) == 2
    broker.kill()
    return broker


def accept_loss(broker: BrokerProcess) -> str:
    accepting = BrokerProcess(broker.directory, settings=SETTINGS, arguments=["--accept-wal-loss"])
    accepting.port, accepting.admin_port, accepting.bootstrap = broker.port, broker.admin_port, broker.bootstrap
    accepting.start()
    assert accepting.process is not None
    log = accepting.process.log()
    assert produce(accepting.bootstrap, "orders", [b"6"]) == [b"6"]
    assert read_back(accepting.bootstrap, "orders", 4) == [b"1", b"2", b"3", b"6"]
    accepting.stop()
    return log


@pytest.mark.thorough
@pytest.mark.parametrize("how", ["deleted", "recreated"])
def test_lost_wal_is_refused_with_its_cost_until_the_loss_is_accepted(tmp_path: Path, how: str) -> None:
    broker = crashed(tmp_path)
    wal_of(broker).unlink()
    if how == "recreated":
        wal_of(broker).with_name("wal.bin.id").unlink()
    line = refusal(broker)
    assert "orders-0" in line
    assert "at 3" in line
    assert "--accept-wal-loss" in line
    log = accept_loss(broker)
    assert "the loss of the write-ahead log was accepted" in log
    assert "orders-0" in log
    assert "at 3" in log


@pytest.mark.thorough
def test_broker_with_a_new_wal_waits_at_most_a_session_for_its_previous_process(tmp_path: Path) -> None:
    settings = {**SETTINGS, "broker.session.timeout.ms": "1000"}
    broker = BrokerProcess(tmp_path, settings=settings, arguments=["--accept-wal-loss"])
    broker.start()
    broker.kill()
    shutil.rmtree(wal_of(broker).parent)
    broker.start()
    assert broker.process is not None
    lines = broker.process.log().splitlines()
    broker.stop()
    began, ended = (
        next(datetime.fromisoformat(line.split()[0]) for line in lines if words in line)
        for words in ("waiting for the controller", "controller elected")
    )
    assert 1 <= (ended - began).total_seconds() < ControllerConfig().session_s


@pytest.mark.thorough
def test_copy_in_place_of_the_wal_is_refused(tmp_path: Path) -> None:
    broker = crashed(tmp_path)
    wal = wal_of(broker)
    shutil.copy(wal, tmp_path / "copy")
    (tmp_path / "copy").replace(wal)
    line = refusal(broker)
    assert "orders-0" in line


@pytest.mark.thorough
def test_old_state_written_back_into_the_wal_is_refused_as_rolled_back(tmp_path: Path) -> None:
    broker = BrokerProcess(tmp_path, settings=SETTINGS)
    broker.start()
    make_topic(broker.bootstrap, "orders")
    broker.stop()
    old = wal_of(broker).read_bytes()
    for value in (b"1", b"2"):
        broker.start()
        produce(broker.bootstrap, "orders", [value])
        broker.kill()
    with wal_of(broker).open("r+b") as wal:
        wal.write(old)
    assert "rolled back" in refusal(broker)


def test_the_volume_is_known_by_an_identity_outside_the_file(tmp_path: Path) -> None:
    broker = crashed(tmp_path)
    wal_of(broker).with_name("wal.bin.id").write_text("0" * 32 + "\n")
    assert "orders-0" in refusal(broker)


@pytest.mark.thorough
def test_original_wal_recovers_everything(tmp_path: Path) -> None:
    broker = crashed(tmp_path)
    broker.start()
    wait_until(broker.is_ready, 10, "it serves")
    assert read_back(broker.bootstrap, "orders", 5) == [b"1", b"2", b"3", b"4", b"5"]
    broker.stop()
