"""Commands on the data of `automq up`: what the command line names wins over what the last run has left."""

from pathlib import Path

import pytest
from automq_broker.commands.rescue_logs import see_logs
from automq_broker.commands.settings_options import settings_from
from automq_broker.commands.wal import inspect
from automq_broker.commands.wal_copy import accept_copy
from automq_broker.contract.local import CLUSTER_FILE
from automq_operator.platforms.local.layout import lay_out
from click import Command
from click.testing import CliRunner
from twins.child_process import free_port_range


def _mistyped(data: Path, *settings: str) -> None:
    lay_out(data, brokers=2, bucket=str(data / "mistyped"), port=free_port_range(2), settings=settings)


@pytest.mark.parametrize(
    ("command", "option"),
    [(accept_copy, "--wal="), (accept_copy, "--set=s3.wal.path="), (inspect, "--wal="), (inspect, "--bucket=")],
)
def test_a_place_that_is_named_beside_a_node_is_looked_at(tmp_path: Path, command: Command, option: str) -> None:
    _mistyped(tmp_path, "s3.wal.path=s3")
    ended = CliRunner().invoke(command, [f"--data={tmp_path}", "--node=2", f"{option}{tmp_path}/meant"])
    assert f"{tmp_path}/meant" in str(ended.exception)


def test_a_rescue_looks_for_logs_in_the_bucket_that_it_rescues(tmp_path: Path) -> None:
    _mistyped(tmp_path, "s3.wal.path=s3")
    claim = tmp_path / "meant/wal/0000000002/claim"
    claim.parent.mkdir(parents=True)
    claim.write_bytes(bytes(200))
    assert see_logs(settings_from(None, {"data": tmp_path, "bucket": tmp_path / "meant"}, ()), ()).unreadable == {2}


def test_the_log_that_a_rescue_is_given_does_not_hide_the_others(tmp_path: Path) -> None:
    _mistyped(tmp_path)
    seen = see_logs(settings_from(None, {"data": tmp_path, "bucket": tmp_path, "wal": "s3"}, ()), ())
    assert "brokers/2/wal/wal.bin" in seen.describe("c")


def test_a_node_that_is_not_there_is_told_with_those_that_are(tmp_path: Path) -> None:
    _mistyped(tmp_path)
    (tmp_path / CLUSTER_FILE).touch()
    ended = CliRunner().invoke(inspect, ["--data", str(tmp_path), "--node", "7"])
    assert "holds no broker 7; there are 1, 2" in str(ended.exception)
