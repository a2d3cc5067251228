"""What `automq up` tells before the first broker starts."""

import importlib
import socket
from pathlib import Path

import pytest
from automq_operator.platforms.local.layout import Layout, RunsElsewhereError
from click.testing import CliRunner

up = importlib.import_module("automq_operator.commands.up")  # the package has the command under this name


def test_where_port_9092_is_not_theirs_clients_are_told_what_they_need(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run(_: Layout) -> int:
        return 0

    monkeypatch.setattr(up, "_run", run)
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    result = CliRunner().invoke(up.command, ["--data", str(tmp_path), "--brokers", "1", "--port", str(port)])
    assert result.exit_code == 0, result.output
    assert f"--bootstrap-server 127.0.0.1:{port}" in result.output


def test_brokers_that_run_elsewhere_are_told_in_one_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def lay_out(*_: object, **__: object) -> Layout:
        raise RunsElsewhereError("broker 2 still runs")

    monkeypatch.setattr(up, "lay_out", lay_out)
    result = CliRunner().invoke(up.command, ["--data", str(tmp_path)])
    assert (result.exit_code, result.output) == (1, "Error: broker 2 still runs\n")
