"""`automq up --tables`: the worker restarts when killed, writes tables, and stops before the brokers."""

import signal
from pathlib import Path

import pytest
from automq_broker.contract import tables
from automq_operator.commands.up import command
from automq_operator.platforms.local.processes import LockedProcess, find
from click.testing import CliRunner
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from fakes.processes.child_process import wait_until
from fakes.processes.up_process import UpProcess
from fakes.storage.lake import duckdb_connection


def worker_of(up: UpProcess) -> LockedProcess:
    return find(up.data / "up" / "tables.lock", up.data / "up" / "tables.log")


@pytest.mark.thorough
def test_the_worker_restarts_when_killed_and_stops_before_the_brokers(tmp_path: Path) -> None:
    up = UpProcess(tmp_path / "a folder")
    up.data.parent.mkdir()
    up.brokers, up.options = 1, ["--tables"]
    folder = up.data / tables.LOCAL_WAREHOUSE / "default"
    try:
        up.start()
        assert f"Iceberg tables in {folder}" in up.log()
        killed = worker_of(up)
        killed.signal(signal.SIGKILL)
        up.wait_told("table worker: killed by SIGKILL; it restarts", 10)

        configs = {tables.ENABLE: "true", tables.COMMIT_INTERVAL_MS: "100"}
        admin, producer = (each({"bootstrap.servers": up.bootstrap}) for each in (AdminClient, Producer))
        admin.create_topics([NewTopic("clicks", 1, config=configs)])["clicks"].result(20)
        producer.produce("clicks", b"first")
        assert producer.flush(20) == 0
        wait_until(lambda: any(folder.rglob("*.parquet")), 60, "the worker writes the table", every_s=0.2)

        assert up.stop() == 0
        assert not worker_of(up).is_alive()
        assert up.log().index("stopping the table worker") < up.log().index("stopping 1 brokers")
        assert duckdb_connection().execute(f"SELECT value FROM iceberg_scan('{folder}/clicks')").fetchall() == [
            (b"first",)
        ]
    finally:
        up.end_leftovers()


def test_a_missing_extra_is_reported_before_anything_starts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tables, "REQUIRED_MODULES", ("click", "not_installed"))
    result = CliRunner().invoke(command, ["--tables", "--data", str(tmp_path / "data")])
    assert (result.exit_code, tables.INSTALL_HINT in result.output, (tmp_path / "data").exists()) == (1, True, False)
