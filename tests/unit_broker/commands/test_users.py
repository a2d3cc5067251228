"""`automq users`: the first user, before there is any broker to log in to."""

import asyncio
import io
import json
import shutil
from pathlib import Path
from uuid import uuid4

import pytest
from automq_broker.assembly.offline_metadata import metadata_without_brokers
from automq_broker.cli import OK, REFUSED, run
from automq_broker.metadata.commands import ConfirmWal, NodeRecovered, RegisterNode
from automq_broker.settings import from_assignments, load_settings


@pytest.fixture(autouse=True)
def quiet(monkeypatch: pytest.MonkeyPatch) -> None:
    """The commands' loop is one of their own; nothing is typed."""
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"wonderland\n")))


def listed(data: Path, capsys: pytest.CaptureFixture[str]) -> object:
    """What the list says."""
    capsys.readouterr()
    assert run(["users", "list", "--json", "--data", str(data)]) == OK
    return json.loads(capsys.readouterr().out)


def test_the_first_user_is_there_before_the_first_start(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    secret = tmp_path / "secret"
    secret.write_text("hunter2\n")
    assert run(["users", "add", "admin", "--data", str(tmp_path)]) == OK
    more = ["--password-file", str(secret), "--mechanism", "scram-sha-256", "--iterations", "8192"]
    assert run(["users", "add", "bob", "--data", str(tmp_path), *more]) == OK
    out = capsys.readouterr()
    assert out.out == "user admin can log in by SCRAM-SHA-512\nuser bob can log in by SCRAM-SHA-256\n"
    assert listed(tmp_path, capsys) == [
        {"user": "admin", "mechanism": "SCRAM-SHA-512", "iterations": 4096},
        {"user": "bob", "mechanism": "SCRAM-SHA-256", "iterations": 8192},
    ]
    assert run(["meta", "dump", "configs", "--data", str(tmp_path)]) == OK
    assert "stored_key=" not in capsys.readouterr().out
    assert run(["users", "delete", "bob", "--data", str(tmp_path)]) == REFUSED
    assert "does not exist" in capsys.readouterr().err
    assert run(["users", "delete", "bob", "--mechanism", "SCRAM-SHA-256", "--data", str(tmp_path)]) == OK
    assert len(json.dumps(listed(tmp_path, capsys))) < 100


def test_an_invalid_password_changes_nothing(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "empty").write_text("\n")
    for file, words in (("empty", "is empty"), ("absent", "cannot read the password")):
        assert (
            run(["users", "add", "admin", "--data", str(tmp_path), "--password-file", str(tmp_path / file)]) == REFUSED
        )
        assert words in capsys.readouterr().err
    assert not (tmp_path / "bucket").exists()


@pytest.mark.parametrize("name", ["User:carol", "user:carol"])
def test_a_principal_is_not_taken_for_a_name(tmp_path: Path, capsys: pytest.CaptureFixture[str], name: str) -> None:
    assert run(["users", "add", name, "--data", str(tmp_path)]) == REFUSED
    assert "automq users add carol" in capsys.readouterr().err
    assert not (tmp_path / "bucket").exists()
    assert run(["users", "add", "team:carol", "--data", str(tmp_path)]) == OK


def test_a_byte_order_mark_in_a_pipe_is_no_part_of_the_password(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO("\ufeff\r\n".encode())))
    assert run(["users", "add", "admin", "--data", str(tmp_path)]) == REFUSED
    assert "the password is empty" in capsys.readouterr().err


@pytest.mark.parametrize(
    "saved", [*map("sésame\n".encode, ("utf-16", "utf-16-le", "utf-16-be", "latin-1")), "пароль".encode("utf-16-le")]
)
def test_a_password_in_another_encoding_is_refused(tmp_path, monkeypatch, capsys, saved):
    (file := tmp_path / "password").write_bytes(saved)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(saved)))
    for options, name in (([], "standard input"), (["--password-file", str(file)], file)):
        assert run(["users", "add", "admin", "--data", str(tmp_path), *options]) == REFUSED
        said = capsys.readouterr().err
        assert f"{name}: it is" in said
        assert "save it as UTF-8" in said


def test_brokers_that_are_between_two_controllers_are_left_alone(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def controller_stops_while_another_broker_serves() -> None:
        settings = load_settings(flags=from_assignments([f"automq.data.dir={tmp_path}"]))
        async with metadata_without_brokers(settings) as controller:
            register = RegisterNode(
                node_id=7, incarnation=uuid4(), volume_uuid=uuid4(), volume_handle="", wal_epoch_found=0
            )
            epoch = (await controller.submit(register)).broker_epoch
            await controller.submit(ConfirmWal(node_id=7, broker_epoch=epoch))
            await controller.submit(NodeRecovered(node_id=7, broker_epoch=epoch))

    asyncio.run(controller_stops_while_another_broker_serves())
    assert run(["users", "add", "admin", "--data", str(tmp_path)]) == REFUSED
    assert "broker 7 runs" in capsys.readouterr().err


def test_a_command_that_was_cut_short_can_be_repeated(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    left = tmp_path / "left"

    async def copy_while_a_command_leads() -> None:
        settings = load_settings(flags=from_assignments([f"automq.data.dir={tmp_path}", "node.id=7"]))
        async with metadata_without_brokers(settings):
            shutil.copytree(tmp_path / "bucket", left / "bucket")

    asyncio.run(copy_while_a_command_leads())
    assert run(["users", "add", "admin", "--data", str(left)]) == OK
    assert listed(left, capsys) == [{"user": "admin", "mechanism": "SCRAM-SHA-512", "iterations": 4096}]
