"""The client commands name the cause of a failed connection, and wait for a takeover."""

import signal
import socket
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import pytest
from automq_broker.commands.common import kafka_client
from automq_broker.commands.common.kafka_client import TIMEOUT_S, Cluster, translating_errors
from automq_broker.kernel.errors import Refused
from commands.world import SETTINGS, Ended, automq
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import wait_until
from fakes.processes.up_process import UpProcess
from fakes.security.certificates import Authority
from fakes.security.secured import PASSWORD, Secured, secured


@pytest.fixture(scope="module")
def closed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    with secured(BrokerProcess(tmp_path_factory.mktemp("closed"), settings=SETTINGS)) as made:
        yield made


def ann(closed: Secured, changes: dict[str, str]) -> Cluster:
    """Ann's client properties, but for `changes`."""
    right = {
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "ann",
        "sasl.password": PASSWORD,
        "ssl.ca.location": str(closed.authority.file),
    }
    return Cluster(f"localhost:{closed.sasl_port}", right | changes)


def refusal(cluster: Cluster) -> str:
    """Return the error with which the creation of an admin client fails."""
    with pytest.raises(Refused) as refused:
        cluster.admin()
    return str(refused.value)


def test_a_wrong_password_is_named_without_waiting_for_the_timeout(closed: Secured) -> None:
    started = time.monotonic()
    told = refusal(ann(closed, {"sasl.password": "open barley"}))
    assert told.startswith(f"authentication at localhost:{closed.sasl_port} failed: ")
    assert ("invalid credentials" in told, "barley" in told, "\n" in told) == (True, False, False)
    assert time.monotonic() - started < TIMEOUT_S


@pytest.mark.thorough
def test_an_unsupported_mechanism_is_reported_with_the_supported_ones(closed: Secured) -> None:
    assert "SCRAM-SHA-512" in refusal(ann(closed, {"sasl.mechanism": "PLAIN"}))


def test_a_certificate_that_is_not_trusted_is_named(closed: Secured, tmp_path: Path) -> None:
    told = refusal(ann(closed, {"ssl.ca.location": str(Authority(tmp_path, "other").file)}))
    assert ("certificate verify failed" in told, "ssl.truststore.location" in told) == (True, True)


def test_a_missing_ca_file_is_named(closed: Secured, tmp_path: Path) -> None:
    assert str(tmp_path / "absent.pem") in refusal(ann(closed, {"ssl.ca.location": str(tmp_path / "absent.pem")}))


def test_blanks_at_the_end_of_a_line_count_only_in_secrets(tmp_path: Path) -> None:
    (file := tmp_path / "client.properties").write_text("security.protocol=SASL_SSL \nsasl.password=sesame \n")
    found = kafka_client.cluster_of("127.0.0.1:1", file).properties
    assert found == {"security.protocol": "SASL_SSL", "sasl.password": "sesame "}


def test_a_protocol_mismatch_is_suggested_only_if_the_port_is_open(
    closed: Secured, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kafka_client, "TIMEOUT_S", 0.1)
    assert "security.protocol=PLAINTEXT" in refusal(Cluster(f"localhost:{closed.sasl_port}", {}))
    told = refusal(Cluster("127.0.0.1:1", {}))
    assert ("Connection refused" in told, "security.protocol" in told) == (True, False)


def test_a_delegation_token_is_not_tried_as_a_password(tmp_path: Path) -> None:
    file = tmp_path / "client.properties"
    file.write_text('sasl.jaas.config=ScramLoginModule required username="id" password="hmac" tokenauth=true;\n')
    with pytest.raises(Refused, match="delegation token"):
        kafka_client.cluster_of("127.0.0.1:1", file)
    file.write_text('sasl.jaas.config=ScramLoginModule required username="ann" password="a tokenauth=true";\n')
    assert kafka_client.cluster_of("127.0.0.1:1", file).properties["sasl.password"] == "a tokenauth=true"


def test_client_properties_without_brokers_make_no_user_in_a_new_cluster(tmp_path: Path) -> None:
    (file := tmp_path / "admin.properties").write_text("security.protocol=SASL_SSL\n")
    ended = automq("users", "add", "bob", "--command-config", file, "--data", tmp_path / "data", text="secret\n")
    assert (ended.code, "--command-config needs --bootstrap-server" in ended.err) == (2, True)
    assert not (tmp_path / "data").exists()


def test_a_request_timeout_is_reported_in_one_line() -> None:
    with pytest.raises(Refused, match="a broker did not respond"), translating_errors(Cluster("127.0.0.1:1", {})):
        Future[None]().result(0)


@pytest.mark.thorough
def test_consume_waits_for_the_partitions_of_a_killed_broker(tmp_path: Path) -> None:
    up = UpProcess(tmp_path)
    try:
        up.start()
        up.wait_told("3 of 3 brokers serve", 30)
        place = ("--bootstrap-server", up.bootstrap)
        assert automq("topic", "create", "demo", "--partitions", 4, "--replication-factor", 1, *place).code == 0
        assert automq("produce", "demo", *place, text="hello\n").code == 0
        up.signal(2, signal.SIGKILL)
        up.wait_told("start its recovery", 30)
        assert automq("consume", "demo", "--from-beginning", "--until-end", *place) == (0, "hello\n", "")
    finally:
        up.end_leftovers()


@pytest.mark.thorough
def test_commands_begun_at_a_kill_are_answered_by_the_brokers_that_take_over(tmp_path: Path) -> None:
    up = UpProcess(tmp_path, settings=["offsets.topic.num.partitions=3"])

    def said(words: str, text: str = "") -> Ended:
        return automq(*words.split(), "--bootstrap-server", up.bootstrap, text=text)

    try:
        up.start()
        up.wait_told("3 of 3 brokers serve", 30)
        assert (
            said("topic create demo --partitions 4 --replication-factor 1").code
            == said("produce demo", "hello\n").code
            == 0
        )
        resets = [f"group reset-offsets {name} --topic demo --to 0 --execute" for name in "abc"]  # one at each broker
        assert [said(each).code for each in resets] == [0, 0, 0]
        commands = ["consume demo --from-beginning --until-end", "group list --json", "topic describe demo", *resets]
        commands += [f"group describe {name}" for name in "abc"]
        up.signal(2, signal.SIGKILL)
        wait_until(lambda: not listens(up.ports(2).admin), 10, "its port is free", every_s=0.001)
        # With its port taken the broker cannot come back, and answer after all what was addressed to it.
        with socket.create_server(("127.0.0.1", up.ports(2).admin)), ThreadPoolExecutor(len(commands)) as threads:
            ended = list(threads.map(said, commands))
        assert {words: (each.code, each.err) for words, each in zip(commands, ended, strict=True)} == dict.fromkeys(
            commands, (0, "")
        )
        assert (ended[0].out, [row["group"] for row in ended[1].json]) == ("hello\n", ["a", "b", "c"])
    finally:
        up.end_leftovers()


@pytest.mark.thorough
def test_a_group_is_described_although_a_partition_has_no_leader(tmp_path: Path) -> None:
    up = UpProcess(tmp_path, settings=["offsets.topic.num.partitions=1"])

    def said(words: str) -> Ended:
        return automq(*words.split(), "--bootstrap-server", up.bootstrap)

    try:
        up.start()
        up.wait_told("3 of 3 brokers serve", 30)
        assert said("topic create demo --partitions 3 --replication-factor 1").code == 0
        assert said("group reset-offsets g --topic demo --to 0 --execute").code == 0
        coordinators, partitions = (
            each["partitions"] for each in said("topic describe __consumer_offsets demo --json").json
        )
        frozen = next(row for row in partitions if row["leader"] != coordinators[0]["leader"])
        up.signal(frozen["leader"], signal.SIGSTOP)
        addresses = up.bootstrap.split(",")
        frozen_first = ",".join([addresses.pop(frozen["leader"] - 1), *addresses])
        ended = automq("group", "describe", "g", "--json", "--bootstrap-server", frozen_first)
        assert (ended.code, f"demo-{frozen['partition']}" in ended.err) == (1, True)
        assert [row["lag"] for row in ended.json["partitions"]] == [None if row is frozen else 0 for row in partitions]
        assert [each["cause"] for each in ended.json["causes"]] == ["no_leader"]
    finally:
        up.end_leftovers()


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
