"""`automq backup` with a real broker: from a directory to S3, without the broker, and with users' mistakes."""

from pathlib import Path

import pytest
from commands.world import automq, consume, produce, started
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import wait_until
from fakes.storage.faulty_s3 import faulty_s3

pytestmark = pytest.mark.thorough


def files(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.glob("*/**/*") if path.is_file()}


def records_of(directory: Path, bucket: Path) -> dict[int, str]:
    broker = started(directory, str(bucket))
    try:
        wait_until(
            lambda: (found := broker.ask("/v1/cluster"))["partitions_open"] == found["partitions"], 60, "all are open"
        )
        return consume(broker, "orders")
    finally:
        broker.stop()


def test_backups_are_taken_pruned_copied_on_and_restored(tmp_path):
    (token := tmp_path / "token").write_text("a-token-of-sixteen-characters")
    (keys := tmp_path / "keys").write_text("[default]\naws_access_key_id = id\naws_secret_access_key = hunter2\n")
    bucket, target = tmp_path / "bucket", tmp_path / "target"
    broker = started(tmp_path / "broker", str(bucket), **{"automq.admin.token.file": str(token)})
    admin = [f"--admin=http://127.0.0.1:{broker.admin_port}", f"--token-file={token}"]
    try:
        results = []
        for value in ("a", "the second", "c"):
            produce(broker, "orders", [value])
            ended = automq("backup", "--from", bucket, "--to", target, "--keep", 2, "--json", *admin)
            assert (ended.code, ended.err) == (0, "")
            results.append(ended.json)
        assert [each["pruned"] for each in results] == [[], [], [1]]
        assert 0 < results[2]["copied_objects"] < results[2]["objects"]
        assert automq("point", "list", "--json", *admin).json["points"] == []
        refused = automq("backup", "--from", bucket, "--to", bucket, *admin)
        assert refused.code == 1
        assert "prefix of a cluster" in refused.err
    finally:
        broker.stop()
    listed = automq("backup", "--to", target, "--list", "--json").json
    assert [(each["point"], each["state"]) for each in listed["backups"]] == [(2, "complete"), (3, "complete")]

    before, mistaken = files(target), BrokerProcess(tmp_path / "mistaken", bucket=str(target)).spawn()
    try:
        wait_until(lambda: not mistaken.is_running, 60, "the broker refuses the target")
    finally:
        mistaken.kill()
    assert "holds backups of cluster" in mistaken.log()
    assert "holds backups of cluster" in automq("rescue", "--bucket", target, "--replace-head").err
    assert files(target) == before

    with faulty_s3() as s3:
        uri = s3.uri(prefix="copy", credentialsFile=str(keys))
        copied = automq("backup", "--from", target, "--to", uri, "--point", "latest")
        assert copied.code == 0, copied.err
        assert automq("restore", "--from", uri, "--to", tmp_path / "restored").code == 0
    assert records_of(tmp_path / "new", tmp_path / "restored") == {0: "a", 1: "the second", 2: "c"}

    (with_b,) = [path for path in (target / "data").glob("*/*") if b"the second" in before[path]]
    with_b.write_bytes(before[with_b].replace(b"the second", b"the Second"))
    lost, other = "orders-0 offsets 1..1", tmp_path / "other"
    verified = automq("verify", "--bucket", target)
    assert (verified.code, f"of backup 3: {lost}" in verified.out) == (1, True)
    damaged = automq("backup", "--from", target, "--to", other, "--point", 3)
    assert (damaged.code, f"backup 3 lacks {lost}" in damaged.err.splitlines()[-1]) == (3, True)
    assert [each["state"] for each in automq("backup", "--to", other, "--list", "--json").json["backups"]] == [
        "damaged"
    ]
    for flag, code in (((), 3), (("--accept-loss",), 4)):
        ended = automq("restore", "--from", other, "--to", tmp_path / "partial", *flag)
        assert (ended.code, lost in ended.err.splitlines()[-1]) == (code, True)
    assert records_of(tmp_path / "newer", tmp_path / "partial") == {0: "a", 2: "c"}
