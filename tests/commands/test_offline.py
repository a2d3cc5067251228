"""Tests of `verify`, `rescue` and the inspection commands on the data of a real broker, stopped or running."""

import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from automq_broker.commands.common.settings_options import settings_from
from automq_broker.commands.common.wal_location import broker_settings
from automq_broker.contract.local import properties_file
from automq_operator.platforms.local.layout import lay_out
from commands.world import automq, consume, data_objects, produce, started
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import wait_until
from fakes.processes.readiness import speaks_kafka
from process.refusals import refusal

RECORDS = [f"record {number}" for number in range(300)]


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The data of a broker that was stopped gracefully three times: three objects of topic `orders`, two partitions."""
    directory = tmp_path_factory.mktemp("original")
    for run in range(3):
        broker = started(directory)
        produce(broker, "orders", RECORDS[100 * run : 100 * run + 100], partition=0)
        produce(broker, "orders", [f"other {run}"], partition=1)
        broker.stop()
    assert len(data_objects(directory)) == 3
    return directory


@pytest.fixture
def left(original: Path, tmp_path: Path) -> Path:
    """A copy of `original` that a test may damage."""
    shutil.copytree(original, tmp_path, dirs_exist_ok=True)
    return tmp_path


@pytest.fixture
def running(tmp_path: Path) -> Iterator[BrokerProcess]:
    broker = started(tmp_path)
    produce(broker, "orders", RECORDS)
    yield broker
    broker.stop()


@pytest.fixture(scope="module")
def idle(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    """Like `running`, but shared by the tests that neither stop the broker nor write to it."""
    broker = started(tmp_path_factory.mktemp("idle"))
    produce(broker, "orders", RECORDS)
    yield broker
    broker.stop()


def data(directory: Path) -> tuple[str, Path]:
    return "--data", directory / "data"


def restarted(directory: Path) -> tuple[dict[int, str], dict[int, str]]:
    broker = started(directory)
    try:
        return consume(broker, "orders", 0), consume(broker, "orders", 1)
    finally:
        broker.stop()


ALL = (dict(enumerate(RECORDS)), {n: f"other {n}" for n in range(3)})


def test_verify_passes_an_intact_bucket_and_names_each_kind_of_damage(left: Path) -> None:
    ended = automq("verify", *data(left), "--deep", "--json")
    assert (ended.code, ended.json["is_clean"], ended.json["objects"], ended.json["findings"]) == (0, True, 3, [])

    first, second, third = data_objects(left)
    bytes_before = first.read_bytes()
    first.write_bytes(b"\xff" + bytes_before[1:])
    second.unlink()
    third.write_bytes(third.read_bytes() + b"!")
    (left / "data/bucket/data/00").mkdir()
    shutil.copy(first, left / "data/bucket/data/00" / f"{(1 << 40):020d}")
    ended = automq("verify", *data(left), "--json")
    found = {(each["severity"], each["problem"]) for each in ended.json["findings"]}
    assert ended.code == 1
    assert found == {("LOSS", "missing"), ("LOSS", "size"), ("NOTE", "orphan")}
    assert all((each["age_ms"] is not None) == (each["problem"] == "orphan") for each in ended.json["findings"])
    deep = automq("verify", *data(left), "--deep", "--json")
    assert ("LOSS", "block") in {(each["severity"], each["problem"]) for each in deep.json["findings"]}
    assert automq("verify", *data(left)).out.endswith("Bucket and metadata DISAGREE.\n")


def test_verify_that_cannot_run_says_so_in_one_line_and_by_its_exit_code(tmp_path: Path) -> None:
    (tmp_path / "nothing").mkdir()
    ended = automq("verify", "--data", tmp_path / "nothing")
    assert ended.code == 2
    assert ended.err == (
        f"automq: no bucket at {tmp_path}/nothing/bucket (local directory): name it with --bucket URI or --data DIR\n"
    )
    (tmp_path / "empty").mkdir()
    ended = automq("verify", "--bucket", tmp_path / "empty")
    assert (ended.code, ended.out) == (2, "")
    assert "the bucket prefix holds no cluster (no object meta/head)" in ended.err


def test_verify_says_that_it_leaves_out_the_write_ahead_log(left: Path) -> None:
    words = " ".join(automq("verify", *data(left), "--deep").out.split())
    assert "not checked records that are only in a write-ahead log" in words


def test_verify_counts_metadata_that_does_not_load_as_a_disagreement(left: Path) -> None:
    head = left / "data/bucket/meta/head"
    head.write_bytes(head.read_bytes()[:-1])
    ended = automq("verify", *data(left), "--json")
    assert ended.code == 1
    assert [each["problem"] for each in ended.json["findings"]] == ["metadata"]


@pytest.mark.thorough
def test_verify_beside_a_broker_under_load_raises_no_false_alarm(tmp_path: Path) -> None:
    broker = started(tmp_path, **{"s3.wal.upload.interval.ms": "100"})
    for _ in range(4):
        produce(broker, "orders", RECORDS)
        ended = automq("verify", *data(tmp_path), "--deep", "--json")
        assert (ended.code, ended.json["is_clean"]) == (0, True), ended.out
    broker.stop()


def test_rescue_from_objects_alone_brings_every_topic_and_record_back(left: Path) -> None:
    shutil.rmtree(left / "data/bucket/meta")
    plan = automq("rescue", *data(left), "--dry-run", "--json")
    assert (plan.code, plan.json["is_done"], plan.json["source"]) == (0, False, "objects alone")
    assert not (left / "data/bucket/meta").exists()
    ended = automq("rescue", *data(left), "--json")
    assert (ended.code, ended.json["is_done"], ended.json["losses"]) == (0, True, [])
    assert [(topic["topic"], len(topic["partitions"])) for topic in ended.json["topics"]] == [("orders", 2)]
    assert automq("verify", *data(left), "--deep").code == 0
    assert restarted(left) == ALL
    assert automq("verify", *data(left), "--deep").code == 0


@pytest.mark.thorough
def test_rescue_brings_back_what_only_the_wal_of_a_killed_broker_holds(left: Path) -> None:
    broker = started(left)
    produce(broker, "orders", ["late 0", "late 1"], partition=0)
    produce(broker, "fresh", ["never uploaded"], partition=0)
    broker.kill()
    shutil.rmtree(left / "data/bucket/meta")
    ended = automq("rescue", *data(left), "--json")
    assert (ended.code, ended.json["losses"]) == (0, [])
    (unnamed,) = [topic["topic"] for topic in ended.json["topics"] if topic["topic"].startswith("rescued-stream-")]
    assert restarted(left) == ({**ALL[0], 300: "late 0", 301: "late 1"}, ALL[1])
    broker = started(left)
    assert list(consume(broker, unnamed).values()) == ["never uploaded"]
    broker.stop()


@pytest.mark.thorough
@pytest.mark.parametrize(("wal", "heeds"), [("disk", False), ("s3", True)])
def test_rescue_reads_the_logs_of_the_other_brokers_too(tmp_path: Path, wal: str, heeds: bool) -> None:
    """Here it is run as broker 1, and broker 2 is the one that has records in its log."""
    settings = {"node.id": "2", **({"s3.wal.path": "s3"} if wal == "s3" else {})}
    broker = started(tmp_path, **settings)
    produce(broker, "orders", ["uploaded"], partition=0)
    broker.stop()
    broker = started(tmp_path, **settings)
    produce(broker, "fresh", ["never uploaded"])
    broker.kill()
    shutil.rmtree(tmp_path / "data/bucket/meta")
    (tmp_path / "other").mkdir()
    elsewhere = ("rescue", "--data", tmp_path / "other", "--bucket", tmp_path / "data/bucket", "--json")
    hasty = automq(*elsewhere, *(("--dry-run",) if heeds else ()))
    assert (hasty.code, hasty.json["unseen_logs"]) == (0, [2])
    assert "the WAL of broker 2 was not read" in hasty.err
    its_log = ("--wal", "s3") if wal == "s3" else ("--other-wal", tmp_path / "data/wal/wal.bin")
    ended = automq(*elsewhere, *its_log, *(() if heeds else ("--replace-head", "--objects-only")))
    assert (ended.json["unseen_logs"], ended.err) == ([], "")
    (unnamed,) = [topic["topic"] for topic in ended.json["topics"] if topic["topic"] != "orders"]
    broker = started(tmp_path, **settings)
    assert consume(broker, unnamed) == {0: "never uploaded"}
    broker.stop()


def test_rescue_is_not_misled_by_the_log_of_another_cluster(left: Path) -> None:
    """It lies in the data directory of the machine at hand. A head for its cluster would make every object an orphan."""
    trial = started(left / "trial")
    produce(trial, "tried", ["not of this cluster"])
    trial.kill()
    shutil.rmtree(left / "data/bucket/meta")
    here = ("rescue", *data(left / "trial"), "--bucket", left / "data/bucket", "--json")
    named = automq(*here, "--wal", left / "trial/data/wal/wal.bin")
    assert (named.code, "correct --wal" in named.err) == (1, True)
    ended = automq(*here)
    assert ([topic["topic"] for topic in ended.json["topics"]], ended.json["unseen_logs"]) == (["orders"], [1])
    assert "skipped, belongs to cluster " in ended.json["wal"]
    assert restarted(left) == ALL


@pytest.mark.thorough
def test_rescue_takes_nothing_from_the_head_of_another_cluster(left: Path) -> None:
    """Its metadata have no row for these streams, which would pass for deleted."""
    trial = started(left / "trial")
    produce(trial, "tried", ["not of this cluster"])
    trial.stop()
    shutil.copy(left / "trial/data/bucket/meta/head", left / "data/bucket/meta/head")
    assert automq("rescue", *data(left), "--replace-head").code == 0
    assert restarted(left) == ALL


def test_rescue_goes_on_without_a_log_that_it_only_found_and_cannot_read(left: Path) -> None:
    """Here it is what a broker left in the bucket long ago."""
    shutil.rmtree(left / "data/bucket/meta")
    (left / "data/bucket/wal/0000000007").mkdir(parents=True)
    (left / "data/bucket/wal/0000000007/claim").write_bytes(b"")
    ended = automq("rescue", *data(left), "--wal", "s3", "--json")
    assert (ended.code, ended.json["unseen_logs"]) == (0, [1, 7])
    assert "node 7: cannot be read" in ended.json["wal"]


def test_rescue_reads_the_log_that_it_is_given_also_on_the_data_of_automq_up(left: Path) -> None:
    """Its brokers have never written one."""
    (left / "up/brokers/1").mkdir(parents=True)
    properties_file(left / "up", 1).write_text(f"automq.data.dir={left / 'up/brokers/1'}\n")
    places = ("--data", left / "up", "--bucket", left / "data/bucket", "--wal", left / "data/wal/wal.bin")
    ended = automq("rescue", *places, "--dry-run", "--json")
    assert ended.code == 0, ended.err
    assert f"{left / 'data/wal/wal.bin'}: 0 streams" in ended.json["wal"]


@pytest.mark.thorough
def test_verify_finds_nothing_later_after_a_second_rescue(tmp_path: Path) -> None:
    """No object tells of the epoch that the broker got after the first: only its log does."""
    broker = started(tmp_path, **{"s3.wal.path": "s3"})
    produce(broker, "orders", ["uploaded"])
    broker.stop()
    for value in ("one", "two"):
        broker = started(tmp_path, **{"s3.wal.path": "s3"})
        produce(broker, "orders", [value])
        broker.kill()
        shutil.rmtree(tmp_path / "data/bucket/meta")
        assert automq("rescue", *data(tmp_path), "--wal", "s3").code == 0
        ended = automq("verify", *data(tmp_path))
        assert ended.code == 0, ended.out


def test_rescue_goes_around_damaged_and_missing_objects_and_says_what_is_lost(left: Path) -> None:
    _, second, _ = data_objects(left)
    second.write_bytes(second.read_bytes()[:-1])
    shutil.rmtree(left / "data/bucket/meta")
    ended = automq("rescue", *data(left), "--json")
    assert ended.code == 0
    assert ended.json["losses"] == ["orders-0 offsets 100..199", "orders-1 offsets 1..1"]
    assert [each["subject"] for each in ended.json["left_out"]] == [f"data/{second.parent.name}/{second.name}"]
    assert restarted(left) == (
        {offset: value for offset, value in ALL[0].items() if not 100 <= offset < 200},
        {0: "other 0", 2: "other 2"},
    )
    assert automq("verify", *data(left), "--deep").code == 0


@pytest.mark.thorough
def test_rescue_prefers_a_surviving_snapshot_and_keeps_what_objects_do_not_know(left: Path) -> None:
    from confluent_kafka.admin import AdminClient, NewTopic

    broker = started(left)
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    (created,) = admin.create_topics([NewTopic("empty", 7, config={"retention.ms": "12345"})]).values()
    created.result(10)
    broker.stop()
    # Created by a rescue with --replace-head: the only snapshot that such a small cluster has.
    assert automq("rescue", *data(left), "--replace-head").code == 0
    (left / "data/bucket/meta/head").unlink()
    ended = automq("rescue", *data(left), "--json")
    assert ended.code == 0
    assert ended.json["source"].startswith("snapshot meta/snapshot/")
    topics = automq("meta", "dump", "topics", "--topic", "empty", *data(left), "--json").json
    assert (topics["partitions"], topics["configs"]) == (7, {"retention.ms": "12345"})
    assert restarted(left) == ALL
    assert automq("rescue", *data(left), "--objects-only", "--dry-run", "--json").json["source"] == "objects alone"


def test_rescue_replaces_no_head_without_the_option_and_says_what_it_found(left: Path) -> None:
    head = (left / "data/bucket/meta/head").read_bytes()
    ended = automq("rescue", *data(left))
    assert ended.code == 1
    assert "automq: meta/head is that of cluster " in ended.err
    assert "released cleanly" in ended.err
    assert ended.err.endswith(
        "and the metadata that it names is whole. Nothing was changed. "
        "To replace this head, stop every broker and use --replace-head\n"
    )
    assert (left / "data/bucket/meta/head").read_bytes() == head


def test_rescue_beside_a_running_broker_is_refused(idle: BrokerProcess) -> None:
    ended = automq("rescue", *data(idle.directory), "--replace-head")
    wal = idle.directory / "data/wal/wal.bin"
    assert (ended.code, ended.err) == (1, f"automq: a broker uses the WAL {wal}: stop it first\n")


def test_a_running_broker_of_automq_up_stops_only_the_rescue_of_its_own_cluster(
    idle: BrokerProcess, original: Path
) -> None:
    up = idle.directory / "up"
    (up / "brokers/1").mkdir(parents=True)
    properties_file(up, 1).write_text(f"automq.data.dir={idle.directory / 'data'}\n")
    own = automq("rescue", "--data", up, "--bucket", idle.directory / "data/bucket", "--dry-run")
    assert (own.code, "a broker uses the WAL" in own.err) == (1, True)
    assert automq("rescue", "--data", up, "--bucket", original / "data/bucket", "--dry-run").code == 0


@pytest.mark.thorough
@pytest.mark.parametrize("damaged", [b"", b"rubbish"])
def test_rescue_replaces_a_damaged_head_on_request(left: Path, damaged: bytes) -> None:
    head = left / "data/bucket/meta/head"
    head.write_bytes(damaged)
    refused = refusal(BrokerProcess(left))
    assert (
        f"no head object ({len(damaged)} bytes). Stop every broker, then run `automq rescue --replace-head`" in refused
    )
    assert "cannot be read (the object meta/head is no head object)" in automq("rescue", *data(left)).err
    assert automq("rescue", *data(left), "--replace-head").code == 0
    assert restarted(left) == ALL


@pytest.mark.thorough
@pytest.mark.skip_in_ci
def test_a_rescue_builds_on_the_newest_metadata_also_after_earlier_ones(left: Path) -> None:
    from confluent_kafka.admin import AdminClient, NewTopic

    head = left / "data/bucket/meta/head"
    assert automq("rescue", *data(left), "--replace-head").code == 0
    head.write_bytes(b"")
    assert automq("rescue", *data(left), "--replace-head").code == 0
    broker = started(left)
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic("late", 7)])["late"].result(10)
    broker.stop()
    assert automq("rescue", *data(left), "--replace-head").code == 0
    head.write_bytes(b"")
    ended = automq("rescue", *data(left), "--replace-head", "--json")
    assert {topic["topic"]: len(topic["partitions"]) for topic in ended.json["topics"]} == {"orders": 2, "late": 7}
    assert restarted(left) == ALL


@pytest.mark.thorough
@pytest.mark.parametrize("has_wal", [False, True])
def test_a_cluster_that_was_killed_while_it_was_made_can_be_recreated(tmp_path: Path, has_wal: bool) -> None:
    head = tmp_path / "data/bucket/meta/head"
    if has_wal:
        started(tmp_path).kill()
    else:
        head.parent.mkdir(parents=True)
    head.write_bytes(b"")
    assert "`automq rescue --replace-head`" in refusal(BrokerProcess(tmp_path))
    assert automq("rescue", *data(tmp_path), "--replace-head").code == 0
    broker = started(tmp_path)
    produce(broker, "orders", ["one"])
    assert consume(broker, "orders") == {0: "one"}
    broker.stop()


def test_rescue_of_nothing_is_refused(tmp_path: Path) -> None:
    (tmp_path / "data" / "bucket").mkdir(parents=True)
    ended = automq("rescue", *data(tmp_path))
    assert (ended.code, ended.err) == (
        1,
        "automq: the cluster id is unknown, because there is no head and no object: give --cluster-id\n",
    )


def test_wal_inspect_shows_records_beside_a_running_broker_and_after_a_kill(running: BrokerProcess) -> None:
    wal = running.directory / "data/wal/wal.bin"
    ended = automq("wal", "inspect", wal, "--json", "--records")
    assert ended.code == 0
    assert (ended.json["is_in_use"], ended.json["damage"]) == (True, None)
    (stream,) = ended.json["streams"]
    assert (stream["first_offset"], stream["end_offset"], stream["gaps"]) == (0, 300, 0)
    assert ended.json["record_list"][-1]["end_offset"] == 300
    assert "a running broker holds the lock" in automq("wal", "inspect", wal).out


def test_wal_inspect_names_damage_exactly_and_ends_with_1(tmp_path: Path) -> None:
    broker = started(tmp_path)
    for number in range(3):
        produce(broker, "orders", [f"record {number}"])
    broker.kill()
    wal = tmp_path / "data/wal/wal.bin"
    (first, second, _) = automq("wal", "inspect", wal, "--json", "--records").json["record_list"]
    with wal.open("r+b") as file:
        file.seek((1 << 20) + second["lsn"] + 60)
        file.write(b"\xff\xff\xff")
    ended = automq("wal", "inspect", wal, "--json")
    assert ended.code == 1
    assert ended.json["damage"]["ranges"] == [
        {"stream": first["stream"], "start_offset": 1, "end_offset": 2},
    ]
    assert "DAMAGED: the WAL is damaged at LSN" in automq("wal", "inspect", wal).err


def test_wal_inspect_finds_the_log_of_a_data_directory(idle: BrokerProcess) -> None:
    directory = idle.directory / "data"
    by_path = automq("wal", "inspect", directory / "wal/wal.bin", "--json").json
    for where in (["--data", directory], ["--data", idle.directory, "--wal", directory / "wal/wal.bin"]):
        assert (
            automq("wal", "inspect", *where, "--json").json["newest"]["volume_uuid"] == by_path["newest"]["volume_uuid"]
        )
    missing = automq("wal", "inspect", "--data", idle.directory)
    assert missing[::2] == (1, f"automq: WAL {idle.directory}/wal/wal.bin: No such file or directory\n")


@pytest.mark.sampled(1)
@pytest.mark.parametrize("kind", ["file", "s3"])
def test_wal_inspect_asks_which_of_several_brokers_is_meant(tmp_path: Path, kind: str) -> None:
    logs = "s3" if kind == "s3" else str(tmp_path / "elsewhere.bin")
    layout = lay_out(tmp_path / "up", brokers=2, bucket=None, port=11392, settings=(f"2:s3.wal.path={logs}",))
    layout.broker(2).mkdir(exist_ok=True)
    arguments = ["--config", layout.properties_file(2), "--set", f"s3.wal.capacity={64 << 20}"]
    serving = subprocess.Popen(
        [sys.executable, "-m", "automq_broker", "serve", *map(str, arguments)],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    try:
        wait_until(lambda: speaks_kafka(layout.ports[2].kafka), 30, "the broker serves")
        ended = automq("wal", "inspect", "--data", layout.data, "--node", 2, "--json")
        assert (ended.code, ended.json["newest"]["node_id"]) == (0, 2)
        unclear = automq("wal", "inspect", "--data", layout.data)
        assert (unclear.code, "select one with --node" in unclear.err) == (1, True)
    finally:
        serving.kill()
        serving.wait()


@pytest.mark.parametrize("bucket", [None, "s3://elsewhere"])
def test_commands_on_a_copy_of_the_data_of_automq_up_do_not_look_at_the_original(
    tmp_path: Path, bucket: str | None
) -> None:
    original = lay_out(tmp_path / "original", brokers=2, bucket=bucket, port=11392, settings=())
    copy = shutil.copytree(original.data, tmp_path / "copy")
    found = broker_settings(2, settings_from(None, {"data": copy}, ()))
    assert found.wal_uri == f"{copy}/brokers/2/wal/wal.bin"
    assert found.bucket_uri == (bucket or f"{copy}/bucket")


def test_a_single_broker_refuses_a_data_directory_of_automq_up(tmp_path: Path) -> None:
    lay_out(tmp_path, brokers=2, bucket=None, port=11392, settings=())
    ended = automq("serve", "--data", tmp_path, "--port", 0, "--admin-port", 0)
    refusal = f"{tmp_path} holds the brokers of `automq up`: run `automq up`, or choose another directory with --data"
    assert ended[::2] == (1, f"automq: {refusal}\n")
    assert not (tmp_path / "wal").exists()


def test_wal_inspect_of_what_is_no_wal_is_one_line(tmp_path: Path) -> None:
    (tmp_path / "zeros").write_bytes(bytes(4 << 20))
    assert automq("wal", "inspect", tmp_path / "zeros")[::2] == (1, "automq: this WAL was never formatted\n")
    missing = tmp_path / "missing"
    assert automq("wal", "inspect", missing)[::2] == (1, f"automq: WAL {missing}: No such file or directory\n")


def test_object_inspect_shows_index_checkpoints_and_batches_by_key_number_and_path(left: Path) -> None:
    first = data_objects(left)[0]
    key = f"data/{first.parent.name}/{first.name}"
    by_key = automq("object", "inspect", key, *data(left), "--batches", "--json")
    by_number = automq("object", "inspect", int(first.name), *data(left), "--batches", "--json")
    by_path = automq("object", "inspect", first, "--batches", "--json")
    assert [each.code for each in (by_key, by_number, by_path)] == [0, 0, 0]
    assert by_key.json == by_number.json == {**by_path.json, "name": key}
    piece = by_key.json["slices"][0]
    assert (piece["topic"], piece["partition"], piece["first_offset"], piece["end_offset"]) == ("orders", 0, 0, 100)
    assert piece["checkpoint"]["producers"] == 1
    assert sum(batch["records"] for block in piece["blocks"] for batch in block["batches"]) == 100
    assert "1 producers at offset 100" in automq("object", "inspect", first).out


def test_object_inspect_finds_damage_and_names_what_is_no_object(left: Path) -> None:
    first = data_objects(left)[0]
    first.write_bytes(b"\xff" + first.read_bytes()[1:])
    ended = automq("object", "inspect", first, "--json")
    assert (ended.code, len(ended.json["damage"])) == (1, 1)
    ended = automq("object", "inspect", "data/nothing", *data(left))
    assert (ended.code, ended.err) == (1, "automq: neither a file nor an object of the bucket: data/nothing\n")


def test_meta_dump_streams_json_and_filters_by_topic_and_stream(running: BrokerProcess) -> None:
    directory = running.directory
    produce(running, "payments", ["one"])
    rows = [json.loads(line) for line in automq("meta", "dump", *data(directory), "--json").out.splitlines()]
    assert {row["kind"] for row in rows} >= {"cluster", "node", "topic", "stream"}
    ended = automq("meta", "dump", "streams", "--topic", "payments", *data(directory), "--json")
    found = [json.loads(line) for line in ended.out.splitlines()]
    assert [(row["topic"], row["partition"]) for row in found] == [("payments", 0), ("payments", 1)]
    ended = automq("meta", "dump", "streams", "--stream", found[1]["stream"], *data(directory), "--json")
    assert ended.json == found[1]
    ended = automq("meta", "dump", "--topic", "nope", *data(directory))
    assert (ended.code, ended.err) == (1, "automq: no topic 'nope' in the metadata\n")
    assert automq("meta", "dump", "rubbish", *data(directory)).code == 2


def test_meta_dump_verify_and_rescue_show_a_trashed_topic(tmp_path: Path) -> None:
    broker = started(tmp_path)
    try:
        produce(broker, "orders", RECORDS)
        assert automq("topic", "delete", "orders", "--yes", "--bootstrap-server", broker.bootstrap).code == 0
    finally:
        broker.stop()
    ended = automq("meta", "dump", "topics", "trash", "streams", "--topic", "orders", *data(tmp_path), "--json")
    trashed, *streams = map(json.loads, ended.out.splitlines())
    assert (trashed["kind"], trashed["topic"]) == ("trash", "orders")
    assert trashed["purge_ms"] - trashed["deleted_ms"] == 24 * 3_600_000
    assert [row["stream"] for row in streams] == trashed["streams"] != []
    verified = automq("verify", *data(tmp_path), "--json")
    assert (verified.code, verified.json["trashed_topics"]) == (0, 1)
    plan = automq("rescue", "--dry-run", "--objects-only", *data(tmp_path), "--json").json
    assert [(each["topic"], each["is_trashed"]) for each in plan["topics"]] == [("orders", True)]


@pytest.mark.parametrize("wrong", [("--config", "absent.properties"), ("--set", "no.such.key=1")])
def test_verify_does_not_take_wrong_settings_for_a_disagreement(tmp_path: Path, wrong: tuple[str, str]) -> None:
    assert automq("verify", "--data", tmp_path, *wrong).code == 2
