"""A --data that does not exist is an error, and new data is private to its user."""

import asyncio
import os
import stat
from collections.abc import Iterator

import pytest
from automq_broker import cli
from automq_broker.adapters.bucket.directory.bucket import DirectoryBucket
from automq_operator.platforms.local.layout import lay_out
from fakes.processes.child_process import free_ports


@pytest.fixture(autouse=True)
def usual_umask() -> Iterator[None]:
    before = os.umask(0o022)
    yield
    os.umask(before)


def mode(path):
    return stat.S_IMODE(path.stat().st_mode) & 0o777


def open_to_others(directory):
    return [each for each in (directory, *directory.rglob("*")) if each.is_dir() and mode(each) & 0o077]


def add_user(tmp_path, data):
    (password := tmp_path / "password").write_text("alice-password")
    assert cli.run(["users", "add", "alice", "--data", str(data), "--password-file", str(password)]) == 0


@pytest.mark.parametrize(
    "command",
    [
        "cluster status --admin {url}",
        "point delete 1 --yes --admin {url}",
        "policy list --admin {url}",
        "cost --admin {url}",
        "link delete old --admin {url}",
        "users delete alice",
        "verify",
        "rescue",
        "wal inspect",
        "config",
    ],
)
def test_a_data_directory_that_does_not_exist_is_refused(command, tmp_path, capsys):
    words = command.format(url=f"http://127.0.0.1:{free_ports(1)[0]}").split()
    assert cli.run([*words, "--data", str(tmp_path / "dta")]) != 0
    assert capsys.readouterr().err == f"automq: --data: there is no directory {tmp_path / 'dta'}\n"
    assert not list(tmp_path.iterdir())


def test_the_settings_of_another_host_may_name_any_directory(tmp_path):
    assert cli.run(["config", "--no-check", "--data", str(tmp_path / "elsewhere")]) == 0


def test_a_new_data_directory_is_private(tmp_path):
    add_user(tmp_path, tmp_path / "data")
    assert open_to_others(tmp_path / "data") == []


def test_a_directory_of_the_user_keeps_its_mode_and_its_content_is_private(tmp_path):
    (data := tmp_path / "data").mkdir()
    (data / "bucket/meta").mkdir(parents=True)  # as an earlier release left it
    add_user(tmp_path, data)
    assert [mode(data), mode(data / "bucket"), mode(data / "bucket/meta/head")] == [0o755, 0o755, 0o600]


def test_a_volume_that_is_shared_through_its_group_stays_shared(tmp_path):
    (volume := tmp_path / "volume").mkdir()
    volume.chmod(0o2775)  # as the kubelet does for fsGroup

    async def write():
        bucket = DirectoryBucket(volume / "bucket")
        await bucket.put("data/object", [b"records"])
        await bucket.close()

    asyncio.run(write())
    paths = ("", "bucket", "bucket/data", "bucket/data/object")
    assert [mode(volume / each) for each in paths] == [0o775, 0o750, 0o750, 0o640]


def test_the_settings_that_automq_up_generates_are_private(tmp_path):
    layout = lay_out(tmp_path / "data", brokers=1, bucket=None, port=free_ports(1)[0], settings=())
    assert open_to_others(tmp_path / "data") == []
    assert mode(layout.properties_file(1)) == 0o600
