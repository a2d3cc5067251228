"""Tests of `automq cluster`: output, effects and exit codes."""

import io
import json
import select
import socket
import threading
from collections.abc import Iterator
from itertools import chain, repeat
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple
from uuid import UUID

import pytest
from automq_broker.admin import cluster_actions
from automq_broker.cli import INTERRUPTED, OK, REFUSED, run
from automq_broker.commands.cluster import actions, wal_loss
from automq_broker.commands.cluster.options import DEGRADED
from automq_broker.commands.common import stall_detection
from automq_broker.contract.durability import FEATURE, SAFE_LEVEL
from automq_broker.contract.local import CLUSTER_FILE, LocalCluster
from automq_broker.kernel.ids import NodeId, ObjectId
from automq_broker.metadata import features
from automq_broker.metadata.commands import (
    AllocateObjectIds,
    FenceNode,
    NodeStopped,
    RetireBlock,
    TakeoverDone,
    TakeOverNode,
)
from automq_broker.metadata.copies import CloseFromCopy, SetFollower
from automq_broker.metadata.keyspaces import FEATURE_LEVELS, PERMANENT_DRAINS
from automq_broker.metadata.rows import NodeStatus
from automq_broker.objects.keys import data_key
from fakes.metadata.admin_api import TOKEN, serving
from fakes.metadata.meta_world import MetaWorld
from fakes.storage.memory_bucket import MemoryStore
from fakes.system import needs_loopback_range


class Ended(NamedTuple):
    """What one run of the command left."""

    code: int
    out: str
    err: str


ORPHANS = 30


class Shell:
    """Runs `automq cluster ...` against the API that the data directory names."""

    def __init__(self, data: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.data = data
        self._capsys = capsys

    def cluster(self, *words: str) -> Ended:
        """Exit code and output."""
        code = run(["cluster", *words, "--data", str(self.data)])
        return Ended(code, *self._capsys.readouterr())


@pytest.fixture
def world() -> MetaWorld:
    world = MetaWorld()
    for node_id, rack in ((1, "a"), (2, "b")):
        world.start(node_id, rack=rack)
    for partition in world.topic("orders", 4).partitions:
        world.open(partition.stream_id)
    return world


@pytest.fixture
def bucket(world: MetaWorld) -> MemoryStore:
    """Thirty uncommitted objects of a retired id block, and one foreign key."""
    block = world.do(AllocateObjectIds(node_id=NodeId(1), broker_epoch=world.epochs[1], count=ORPHANS, now_ms=0))
    world.do(RetireBlock(first=block.first))
    store = MemoryStore()
    for object_id in range(block.first, block.end):
        store.plant(data_key(ObjectId(object_id)), b"x" * 1000)
    store.plant("data/00/readme.txt", b"mine")
    return store


@pytest.fixture
def shell(world: MetaWorld, bucket: MemoryStore, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Iterator[Shell]:
    token = tmp_path / "admin.token"
    token.write_text(TOKEN)
    with serving(world, token_file=token, bucket=bucket) as url:
        dead = "http://127.0.0.1:1"
        local = LocalCluster(admin=(dead, url), bootstrap="127.0.0.1:9092", token_file=str(token))
        (tmp_path / CLUSTER_FILE).write_text(local.to_json())
        yield Shell(tmp_path, capsys)


def test_status_shows_the_cluster_and_skips_a_broker_that_is_down(shell: Shell) -> None:
    ended = shell.cluster("status")
    assert ended.code == OK
    assert "2 ACTIVE" in ended.out
    assert "4, 4 served, 0 moving" in ended.out


def test_status_has_its_own_exit_code_while_changes_are_in_progress(shell: Shell, world: MetaWorld) -> None:
    shell.cluster("drain", "1")
    assert shell.cluster("status").code == DEGRADED


def test_status_names_a_fenced_broker(shell: Shell, world: MetaWorld) -> None:
    world.do(FenceNode(node_id=NodeId(2), broker_epoch=world.epochs[2]))
    ended = shell.cluster("status")
    assert ended.code == DEGRADED
    assert "Fenced      broker 2: " in ended.out
    assert "broker 1: " not in ended.out


def test_status_names_the_first_offline_topics_and_says_what_it_cannot_know(shell: Shell, world: MetaWorld) -> None:
    world.start(3)
    for name in ("__consumer_offsets", *(f"t{number:02}" for number in range(11))):
        for partition in world.topic(name, 12, owners=(3,) * 12).partitions:
            world.open(partition.stream_id)
    world.do(FenceNode(node_id=NodeId(3), broker_epoch=world.epochs[3]))
    said = shell.cluster("status").out
    assert "144 partitions wait for its return, or for a takeover by the operator or `automq adopt`\n" in said
    assert "t09 (0, 1, 2, 3, 4, 5, 6, 7, 8, 9 and 2 more) and 2 more\n" in said
    assert "offline partitions of __consumer_offsets (12) have no coordinator" in said
    assert "not all groups of broker 2 could be checked" in said, "it is still loading its groups"
    assert "Runbook     docs/runbooks/AutoMQBrokerFenced.md" in said
    world.do(TakeOverNode(node_id=NodeId(3), expected_epoch=world.epochs[3], takeover=UUID(int=1)))
    impact = json.loads(shell.cluster("status", "--json").out)["impact"]
    assert [(each["node_id"], each["waits_for"]) for each in impact["brokers"]] == [
        (3, "an adopter to start on its WAL")
    ]
    assert (impact["offline_topic_count"], impact["runbook"]) == (12, "AutoMQRecoveryStuck")


@pytest.mark.parametrize("is_alone", [True, False])
def test_status_reports_what_a_ready_broker_cannot_do(shell: Shell, world: MetaWorld, is_alone: bool) -> None:
    well = json.loads((shell.data / CLUSTER_FILE).read_text())["admin"][-1]
    with serving(world, node_id=2, readyz=("the groups on [2] partitions cannot be loaded", 200)) as url:
        asked = ("--admin", url) if is_alone else ("--admin", well, "--admin", url)
        for_people, for_machines = shell.cluster("status", *asked), shell.cluster("status", "--json", *asked)
    assert (for_people.code, for_machines.code) == (DEGRADED, DEGRADED)
    assert for_people.out.endswith(f"Problem     {url}: the groups on [2] partitions cannot be loaded\n")
    assert json.loads(for_machines.out)["partitions"] == 4
    assert "cannot be loaded" in for_machines.err


@pytest.mark.parametrize(
    ("reason", "code"), [("the bucket denies access: 403", DEGRADED), ("starting: its log", OK), ("stopping", OK)]
)
def test_status_reports_why_a_broker_is_not_ready_unless_it_starts_or_stops(
    shell: Shell, world: MetaWorld, reason: str, code: int
) -> None:
    with serving(world, readyz=(reason, 503)) as url:
        ended = shell.cluster("status", "--admin", url)
    assert (ended.code, reason in ended.out) == (code, code == DEGRADED)


def test_status_names_a_broker_that_is_silent_and_not_one_that_is_stopped(shell: Shell) -> None:
    stopped, well = json.loads((shell.data / CLUSTER_FILE).read_text())["admin"]
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        silent = f"http://127.0.0.1:{frozen.getsockname()[1]}"
        ended = shell.cluster("status", "--admin", silent, "--admin", stopped, "--admin", well)
    assert ended.code == OK
    assert [line.split()[1] for line in ended.out.splitlines() if line.startswith("Silent")] == [f"{silent}:"]


@pytest.mark.parametrize(("encoding", "cause"), [("utf-16", "is in UTF-16"), ("utf-8", "holds no certificates")])
def test_a_ca_file_that_cannot_be_used_is_named_with_the_cause(shell: Shell, encoding: str, cause: str) -> None:
    file = shell.data / "ca.pem"
    file.write_text("-----BEGIN CERTIFICATE-----", encoding)
    url = json.loads((shell.data / CLUSTER_FILE).read_text())["admin"][-1].replace("http:", "https:")
    ended = shell.cluster("status", "--admin", url, "--ca-file", str(file))
    assert ended.code == REFUSED
    assert f"--ca-file: {file} {cause}" in ended.err


def test_a_broker_that_died_is_missing_until_it_runs_again_or_is_forgotten(shell: Shell, world: MetaWorld) -> None:
    dead = NodeId(2)
    key = UUID(int=1)
    epoch = world.do(TakeOverNode(node_id=dead, expected_epoch=world.epochs[2], takeover=key)).broker_epoch
    world.epochs[2] = epoch
    for stream in world.state.open_streams_of(dead):
        world.close(stream.stream_id)
    world.do(TakeoverDone(node_id=dead, broker_epoch=epoch))
    for stream in list(world.state.streams):
        if not world.state.streams[stream].is_open:
            world.open(stream)
    ended = shell.cluster("status")
    assert (ended.code, "broker 2: it died" in ended.out) == (DEGRADED, True)
    world.start(dead)
    assert shell.cluster("status").code == OK
    world.do(NodeStopped(node_id=dead, broker_epoch=world.epochs[2], clean=True))
    assert shell.cluster("status").code == OK, "whoever is stopped in order is not missed"


def test_brokers_and_moves_are_tables_for_people_and_json_for_machines(shell: Shell) -> None:
    shell.cluster("drain", "1")
    assert "ACTIVE (draining)" in shell.cluster("brokers").out
    assert "broker 1 is to upload and close it" in " ".join(shell.cluster("moves").out.split())
    assert [each["partitions_assigned"] for each in json.loads(shell.cluster("brokers", "--json").out)["brokers"]] == [
        0,
        4,
    ]
    assert json.loads(shell.cluster("moves", "--json").out)["total"] == 2


def test_a_drain_says_where_the_partitions_go_and_can_be_cancelled(shell: Shell) -> None:
    assert "2 to broker 2" in shell.cluster("drain", "1").out
    assert "may get partitions again" in " ".join(shell.cluster("drain", "1", "--cancel").out.split())
    assert "draining" not in shell.cluster("brokers").out
    assert "drain" in shell.cluster("decisions", "--json").out


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_the_wait_for_a_drain_ends_with_it_and_does_not_undo_a_cancel(
    shell: Shell, world: MetaWorld, monkeypatch: pytest.MonkeyPatch, is_cancelled: bool
) -> None:
    def close_one() -> None:
        world.close(world.state.open_streams_of(NodeId(1))[0].stream_id)

    meanwhile = [lambda: shell.cluster("drain", "1", "--cancel")] if is_cancelled else []
    steps = iter([close_one, *meanwhile, close_one])
    monkeypatch.setattr(actions, "time", SimpleNamespace(sleep=lambda _: next(steps)()))
    ended = shell.cluster("drain", "1", "--wait")
    assert (ended.code, "was cancelled" in ended.err) == (REFUSED if is_cancelled else OK, is_cancelled)
    assert ("draining" in shell.cluster("brokers").out) != is_cancelled


def test_the_wait_for_a_drain_says_once_that_the_broker_does_not_serve(
    shell: Shell, world: MetaWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    def close_all() -> None:
        world.start(1, rack="a")
        for stream in world.state.open_streams_of(NodeId(1)):
            world.close(stream.stream_id)

    steps = iter([lambda: None, lambda: shell.cluster("fence", "1"), lambda: None, lambda: None, close_all])
    monkeypatch.setattr(actions, "time", SimpleNamespace(sleep=lambda _: next(steps)()))
    ended = shell.cluster("drain", "1", "--wait", "--json")
    assert (ended.code, json.loads(ended.out)["partitions_left"]) == (OK, 0)
    assert ended.err.count("still waiting: broker 1 is FENCED") == ended.err.count("\n") == 1


def test_the_wait_for_a_permanent_drain_ends_when_the_copies_have_moved(
    shell: Shell, world: MetaWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    def choose(follower: int) -> None:
        fields = {"follower_id": NodeId(follower), "follower_epoch": world.epochs[follower]}
        world.do(SetFollower(node_id=NodeId(1), broker_epoch=world.epochs[1], number=follower, **fields))

    world.do(FEATURE_LEVELS.command({FEATURE: SAFE_LEVEL}))
    world.start(3, rack="c")
    world.start(4, rack="d")
    choose(3)
    steps = iter([*repeat(lambda: None, 25), lambda: choose(4)])
    monkeypatch.setattr(actions, "time", SimpleNamespace(sleep=lambda _: next(steps)()))
    ended = shell.cluster("drain", "3", "--wait", "--permanent")
    assert (ended.code, list(steps)) == (OK, [])
    assert ended.err == "still waiting: broker 3 holds copies for 1 of the leaders\n"
    assert list(PERMANENT_DRAINS.read(world.state)) == [3]


def test_a_fence_uses_the_epoch_at_which_the_broker_is(shell: Shell, world: MetaWorld) -> None:
    assert shell.cluster("fence", "2").code == OK
    assert world.state.nodes[NodeId(2)].status is NodeStatus.FENCED


def test_a_rebalance_is_sent_to_the_controller_and_its_refusal_is_shown(shell: Shell) -> None:
    ended = shell.cluster("rebalance", "--dry-run")
    assert (ended.code, ended.err) == (REFUSED, "automq: this broker is alone: there is nothing to balance\n")


@needs_loopback_range
def test_an_unlisted_controller_is_reached_at_its_host_with_the_listed_port(
    world: MetaWorld, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    token = tmp_path / "admin.token"
    token.write_text(TOKEN)
    with serving(world, token_file=token, node_id=2, controller_host="127.0.0.2") as asked:
        words = ["cluster", "rebalance", "--dry-run", "--admin", asked, "--token-file", str(token)]
        assert run(words) == REFUSED
        assert "that is broker 1; give its address with --admin" in capsys.readouterr().err
        port = int(asked.rpartition(":")[2])
        with serving(world, token_file=token, controller_host="127.0.0.2", port=port):
            assert run(words) == REFUSED
            assert capsys.readouterr().err == "automq: this broker is alone: there is nothing to balance\n"


def test_wal_loss_is_accepted_only_after_it_was_shown_and_confirmed(shell: Shell, world: MetaWorld) -> None:
    shell.cluster("fence", "2")
    asked = shell.cluster("accept-wal-loss", "2")
    assert asked.code != OK
    assert "orders-" in asked.err
    assert world.state.nodes[NodeId(2)].status is NodeStatus.FENCED
    agreed = shell.cluster("accept-wal-loss", "2", "--yes", "--json")
    assert [each["committed_end"] for each in json.loads(agreed.out)["lost"]] == [0, 0]
    assert "may still acknowledge" in agreed.err
    assert "given up" in shell.cluster("brokers").out
    assert world.state.open_streams_of(NodeId(2)) == []


def test_wal_loss_waits_for_the_follower_and_does_not_list_what_it_saves(
    shell: Shell, world: MetaWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.state.replay(features.of_new_cluster())
    stream_id = world.topic("bills", replication_factor=3, owners=(2,)).partitions[0].stream_id
    world.open(stream_id)
    leader, follower = world.epochs[2], world.epochs[1]
    world.do(SetFollower(node_id=2, broker_epoch=leader, number=1, follower_id=1, follower_epoch=follower))
    assert "broker 2 (b) copies to 1 (a)" in shell.cluster("status").out
    shell.cluster("fence", "2")
    takeover = CloseFromCopy(
        node_id=1,
        broker_epoch=follower,
        leader_id=2,
        leader_epoch=leader,
        number=1,
        epochs={stream_id: 0},
        ends={stream_id: 0},
        objects=(),
    )
    monkeypatch.setattr(cluster_actions, "_SAVE_COPY_S", 0)
    monkeypatch.setattr(wal_loss, "time", SimpleNamespace(monotonic=lambda: 0, sleep=lambda _: world.do(takeover)))
    monkeypatch.setattr("sys.stdin", io.StringIO("y\n"))
    ended = shell.cluster("accept-wal-loss", "2")
    assert ended.code == OK, ended
    assert "Broker 1 has a copy of 1 of broker 2's partitions" in ended.err
    assert "Waiting: broker 1 is still saving" in ended.err
    assert "saved from their copy, and lost nothing: 1." in ended.out
    assert ("orders-" in ended.out, "bills-" in ended.out + ended.err) == (True, False)


def test_wal_loss_stops_if_the_follower_is_fenced_before_it_has_saved_its_copy(
    shell: Shell, world: MetaWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.state.replay(features.of_new_cluster())
    stream_id = world.topic("bills", replication_factor=3, owners=(2,)).partitions[0].stream_id
    world.open(stream_id)
    follower = world.epochs[1]
    world.do(SetFollower(node_id=2, broker_epoch=world.epochs[2], number=1, follower_id=1, follower_epoch=follower))
    shell.cluster("fence", "2")
    fence = FenceNode(node_id=1, broker_epoch=follower)
    monkeypatch.setattr(cluster_actions, "_SAVE_COPY_S", 0)
    monkeypatch.setattr(wal_loss, "time", SimpleNamespace(monotonic=lambda: 0, sleep=lambda _: world.do(fence)))
    ended = shell.cluster("accept-wal-loss", "2", "--yes")
    assert (ended.code, "is now FENCED, so this WAL was not given up" in ended.err) == (REFUSED, True)
    assert world.state.streams[stream_id].is_open


def test_a_zone_is_given_up_after_one_list_one_warning_and_one_question(
    shell: Shell, world: MetaWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.start(3, rack="b")
    for partition in (*world.topic("bills", 3).partitions, *world.topic("__consumer_offsets", 3).partitions):
        world.open(partition.stream_id)
    shell.cluster("fence", "2")
    assert "still has ACTIVE brokers (3)" in shell.cluster("accept-wal-loss", "--zone", "b", "--yes").err
    assert "the zones are a, b" in shell.cluster("accept-wal-loss", "--zone", "c", "--yes").err
    assert "either NODE or --zone" in shell.cluster("accept-wal-loss", "2", "--zone", "b").err
    assert "either NODE or --zone" in shell.cluster("accept-wal-loss").err
    assert world.state.open_streams_of(NodeId(2))
    shell.cluster("fence", "3")
    coordinators = [
        each["internal_partitions"] for each in json.loads(shell.cluster("brokers", "--json").out)["brokers"]
    ]
    assert sum(each.get("__consumer_offsets", 0) for each in coordinators) == 3
    monkeypatch.setattr("sys.stdin", io.StringIO("y\n"))
    ended = shell.cluster("accept-wal-loss", "--zone", "b")
    assert ended.code == OK
    assert [ended.err.count(each) for each in ("Lost from offset", "may still acknowledge", "[y/N]")] == [1, 1, 1]
    assert "the WALs of brokers 2, 3" in ended.out
    (search,) = [line for line in ended.out.splitlines() if "automq group ahead" in line]
    assert " bills:" in search
    assert "__consumer_offsets" not in search
    assert world.state.open_streams_of(NodeId(2)) == world.state.open_streams_of(NodeId(3)) == []
    assert world.state.open_streams_of(NodeId(1))
    assert "no partition depends on a WAL in zone b" in shell.cluster("accept-wal-loss", "--zone", "b", "--yes").err


def test_a_zones_wals_in_the_bucket_are_not_given_up_with_its_disks(shell: Shell, world: MetaWorld) -> None:
    world.start(3, rack="b", volume_handle="data:wal/0000000003/")
    for name, durability in (("bills", "regional"), ("clicks", "zonal")):
        for partition in world.topic(name, 6, configs={"automq.durability": durability}).partitions:
            world.open(partition.stream_id)
    for node_id in "23":
        shell.cluster("fence", node_id)
    assert "the loss of broker 2's WAL" in shell.cluster("accept-wal-loss", "--zone", "b", "--yes").out
    assert "in the bucket and not lost (brokers 3)" in shell.cluster("accept-wal-loss", "--zone", "b", "--yes").err
    assert world.state.open_streams_of(NodeId(3))


def test_a_zones_regional_disks_are_given_up_only_by_id(shell: Shell, world: MetaWorld) -> None:
    world.start(3, rack="c", wal_kind="disk", durability="regional")
    for partition in world.topic("bills", 6, configs={"automq.durability": "regional"}).partitions:
        world.open(partition.stream_id)
    shell.cluster("fence", "3")
    assert "another zone can read (brokers 3)" in shell.cluster("accept-wal-loss", "--zone", "c", "--yes").err
    assert world.state.open_streams_of(NodeId(3))
    assert shell.cluster("accept-wal-loss", "3", "--yes").code == OK


@pytest.mark.parametrize("words", [("accept-wal-loss", "2"), ("sweep-orphans",)])
@pytest.mark.parametrize(("typed", "code"), [("", REFUSED), ("n\n", INTERRUPTED)])
def test_a_non_interactive_run_is_asked_to_pass_yes(
    shell: Shell, monkeypatch: pytest.MonkeyPatch, words: tuple[str, ...], typed: str, code: int
) -> None:
    shell.cluster("fence", "2")
    monkeypatch.setattr("sys.stdin", io.StringIO(typed))
    ended = shell.cluster(*words)
    assert (ended.code, "--yes" in ended.err) == (code, code == REFUSED)
    assert "given up" not in shell.cluster("brokers").out


def test_many_orphans_are_deleted_only_after_confirmation(shell: Shell, bucket: MemoryStore) -> None:
    for words in (("--dry-run",), ()):
        ended = shell.cluster("sweep-orphans", *words)
        assert "Found 30 orphans (29.3 KiB) and 0 live objects." in " ".join((ended.out + ended.err).split())
        assert (ended.code == OK) == bool(words), "without an answer to the question nothing is agreed to"
        assert len(bucket.keys("data/")) == ORPHANS + 1
    assert "30 orphans deleted." in shell.cluster("sweep-orphans", "--yes").out
    assert bucket.keys("data/") == ["data/00/readme.txt"]
    assert json.loads(shell.cluster("sweep-orphans", "--yes", "--json").out)["orphans"] == 0
    assert "30 orphans of 30000 bytes deleted" in shell.cluster("decisions", "--json").out


def test_erase_fails_with_the_command_for_orphans_that_are_held_back(shell: Shell, bucket: MemoryStore) -> None:
    started = shell.cluster("erase")
    assert (started.code, "has started" in started.out) == (OK, True)
    ended = shell.cluster("erase", "--wait")
    assert (ended.code, "automq cluster sweep-orphans" in " ".join(ended.out.split())) == (DEGRADED, True)
    assert len(bucket.keys("data/")) == ORPHANS + 1
    shell.cluster("sweep-orphans", "--yes")
    ended = shell.cluster("erase", "--wait", "--topics", "misspelt")
    assert (ended.code, "No topic matches --topics misspelt." in ended.out) == (OK, True)
    ended = shell.cluster("erase", "--wait", "--topics", "one, other")
    assert "No topic matches --topics other." in ended.out


def test_nothing_to_recover_is_said_in_words(shell: Shell) -> None:
    assert "Nothing is being recovered" in shell.cluster("recoveries").out


def test_refusals_are_one_line_and_exit_code_one(shell: Shell) -> None:
    ended = shell.cluster("drain", "9")
    assert (ended.code, ended.out) == (REFUSED, "")
    assert ended.err == "automq: no broker 9 is registered\n"


def test_a_cluster_that_does_not_answer_is_named(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["cluster", "status", "--admin", "http://127.0.0.1:1", "--data", str(tmp_path)]) == REFUSED
    said = capsys.readouterr().err
    assert "cannot reach any broker: http://127.0.0.1:1" in said
    assert "admin port" not in said


def test_a_loss_that_no_broker_can_accept_names_the_other_way(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    command = ["cluster", "accept-wal-loss", "2", "--admin", "http://127.0.0.1:1", "--data", str(tmp_path)]
    assert run(command) == REFUSED
    said = capsys.readouterr().err
    assert "cannot reach any broker: http://127.0.0.1:1" in said
    assert "automq up --set 2:automq.accept.wal.loss=true" in said


def test_a_port_that_hangs_up_on_http_may_be_kafkas(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(30)

        def hang_up() -> None:
            with listener.accept()[0] as connection:
                connection.recv(4096)

        peer = threading.Thread(target=hang_up)
        peer.start()
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        assert run(["cluster", "status", "--admin", url, "--data", str(tmp_path)]) == REFUSED
        peer.join()
    assert "this is the admin port, not the Kafka port" in capsys.readouterr().err


def test_a_frozen_broker_gets_no_request_while_another_responds(shell: Shell) -> None:
    """It would cost a whole timeout, and carry out a change when it wakes."""
    local = LocalCluster.from_json((shell.data / CLUSTER_FILE).read_bytes())
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        urls = ("--admin", f"http://127.0.0.1:{frozen.getsockname()[1]}", "--admin", local.admin[-1])
        assert shell.cluster("status", *urls, "--token-file", local.token_file).code == OK
        while select.select([frozen], [], [], 0)[0]:
            with frozen.accept()[0] as connection:
                assert b"/v1/" not in connection.recv(1000)


def test_a_crash_looping_broker_gets_no_request_while_another_serves(shell: Shell) -> None:
    """One without its WAL starts again and again, and the command that helps it must reach the others."""
    local = LocalCluster.from_json((shell.data / CLUSTER_FILE).read_bytes())
    with serving(None, node_id=2) as starting:
        urls = ("--admin", starting, "--admin", local.admin[-1])
        assert shell.cluster("status", *urls, "--token-file", local.token_file).code == OK


@pytest.mark.parametrize(
    "url", ["http://127.0.0.1:1o", "http://127.0.0.1:96440", "http://[::1:1", "http://127.0.0..1:1"]
)
def test_a_mistyped_address_is_named(shell: Shell, url: str) -> None:
    ended = shell.cluster("status", "--admin", url)
    assert (ended.code, f"{url!r} is not an admin API URL" in ended.err) == (REFUSED, True)


# `automq cluster status` on a broker that is ready and waits for its log or its bucket.


def page(in_flight_bytes=0, write_seconds=1.0, trouble=None):
    return {"wal": {"in_flight_bytes": in_flight_bytes, "write_seconds": write_seconds}, "bucket": {"trouble": trouble}}


@pytest.mark.parametrize(
    ("first", "later", "said"),
    [
        (page(4096), page(8192), "no records are acknowledged"),
        (page(trouble="put: 503"), page(trouble="put: 500"), "bucket requests are failing: put: 500"),
        (page(4096), page(4096, write_seconds=1.5), ""),
        (page(trouble="put: 503"), page(), ""),
        (page(4096), {"state": "starting", "bucket": None}, ""),
        (page(), page(), ""),
    ],
)
def test_status_reports_lasting_stalls_and_not_transient_ones(first, later, said, monkeypatch, capsys, tmp_path):
    monkeypatch.setattr(stall_detection, "_LASTING_S", 0.5)
    world, pages = MetaWorld(), chain([first], repeat(later))
    world.start(1)
    with serving(world, status=lambda: next(pages)) as url:
        code = run(["cluster", "status", "--admin", url, "--data", str(tmp_path)])
    assert code == (DEGRADED if said else OK)
    assert said in capsys.readouterr().out
