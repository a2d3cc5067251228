"""`automq up --zones`: brokers get zones and relays, a killed relay restarts, and no relay outlives the cluster."""

import signal
from pathlib import Path

import pytest
from automq_operator.commands.up import command
from automq_operator.platforms.local.processes import LockedProcess, find
from click.testing import CliRunner
from confluent_kafka.admin import AdminClient
from fakes.processes.child_process import wait_until
from fakes.processes.up_process import UpProcess


def relay_of(up: UpProcess, node_id: int) -> LockedProcess:
    lock = up.data / "brokers" / str(node_id) / "relay.lock"
    return find(lock, lock)


def relayed_brokers(up: UpProcess, client_id: str) -> set[int]:
    """Return the brokers for which this client is given another port than their own."""
    listed = AdminClient({"bootstrap.servers": up.bootstrap, "client.id": client_id}).list_topics(timeout=20).brokers
    return {node_id for node_id, each in listed.items() if each.port != up.ports(node_id).kafka}


@pytest.mark.thorough
def test_relays_serve_their_zone_restart_when_killed_and_stop_with_the_cluster(tmp_path: Path) -> None:
    up = UpProcess(tmp_path)
    up.brokers, up.options = 2, ["--zones", "2"]
    try:
        up.start()
        assert "client.id=my-app&automq_az=a" in up.log()
        wait_until(lambda: relayed_brokers(up, "my-app&automq_az=a") == {2}, 30, "zone a has a relay", every_s=0.2)
        assert relayed_brokers(up, "my-app") == set()

        killed, broker = relay_of(up, 1), up.pid(1)
        killed.signal(signal.SIGKILL)
        up.wait_told("relay 1: killed by SIGKILL; it restarts", 10)
        wait_until(lambda: relay_of(up, 1).mark.pid not in (0, killed.mark.pid), 10, "the relay restarts")
        wait_until(lambda: relayed_brokers(up, "my-app&automq_az=a") == {2}, 30, "it serves again", every_s=0.2)
        assert up.pid(1) == broker

        assert up.stop() == 0
        assert [relay_of(up, each).is_alive() for each in (1, 2)] == [False, False]
    finally:
        up.end_leftovers()


@pytest.mark.parametrize(
    ("options", "message"), [(["--relay"], "--relay needs --zones"), (["--zones", "4"], "add --brokers 4")]
)
def test_zones_without_brokers_and_relays_without_zones_are_refused(
    tmp_path: Path, options: list[str], message: str
) -> None:
    result = CliRunner().invoke(command, [*options, "--data", str(tmp_path / "data")])
    assert (result.exit_code, message in result.output, (tmp_path / "data").exists()) == (2, True, False)
