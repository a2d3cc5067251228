"""Many, idle and non-reading clients: memory stays bounded and other clients are served."""

import contextlib
import select
import socket
import struct
from collections.abc import Iterator
from pathlib import Path

import pytest
from clients.schema_registry.rest_support import enable_registry
from confluent_kafka.admin import AdminClient, NewTopic
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.brokers import cluster_processes
from fakes.processes.child_process import wait_until
from fakes.processes.forked import NOT_FORKED
from fakes.system import open_files
from process.load import make_topic, produce, read_back

MIB = 1 << 20
SETTINGS = {"s3.wal.capacity": str(64 * MIB)}
API_VERSIONS = b"\x00\x00\x00\x0a" + b"\x00\x12\x00\x00" + b"\x00\x00\x00\x07" + b"\xff\xff"


@pytest.fixture(autouse=True)
def many_open_files() -> Iterator[None]:
    """Raise the test's open file limit for two thousand connections."""
    with open_files(8192):
        yield


def started(directory: Path, **settings: str) -> BrokerProcess:
    broker = BrokerProcess(directory, settings=SETTINGS | settings, environment=NOT_FORKED)
    broker.start()
    make_topic(broker.bootstrap, "t")
    assert produce(broker.bootstrap, "t", [b"a"] * 100) == [b"a"] * 100
    return broker


def rss(broker: BrokerProcess) -> int:
    assert broker.process is not None
    return broker.process.rss_bytes()


def connect(broker: BrokerProcess) -> socket.socket:
    return socket.create_connection(("127.0.0.1", broker.port), timeout=20)


def is_answered(connection: socket.socket) -> bool:
    """Whether the broker answers; False when it has closed the connection."""
    try:
        connection.sendall(API_VERSIONS)
        return answer(connection) is not None
    except OSError:
        return False


def answer(connection: socket.socket) -> bytes | None:
    size = exactly(connection, 4)
    return exactly(connection, struct.unpack(">i", size)[0]) if size else None


def exactly(connection: socket.socket, count: int) -> bytes:
    data = b""
    while len(data) < count:
        if not (more := connection.recv(count - len(data))):
            return b""
        data += more
    return data


@pytest.mark.thorough
def test_two_thousand_idle_connections_cost_little_and_others_are_served(tmp_path: Path) -> None:
    broker = started(tmp_path)
    before = rss(broker)
    with contextlib.ExitStack() as stack:
        idle = [stack.enter_context(connect(broker)) for _ in range(2000)]
        assert all(is_answered(connection) for connection in idle)
        assert rss(broker) - before < 2000 * 32 * 1024
        assert produce(broker.bootstrap, "t", [b"b"] * 100) == [b"b"] * 100
        assert read_back(broker.bootstrap, "t", 200) == [b"a"] * 100 + [b"b"] * 100
        assert all(is_answered(connection) for connection in idle)
    broker.stop()


@pytest.mark.thorough
def test_connections_above_the_limit_are_closed_and_a_freed_slot_is_reused(tmp_path: Path) -> None:
    broker = started(tmp_path, **{"max.connections": "20"})
    with contextlib.ExitStack() as stack:
        held = [stack.enter_context(connect(broker)) for _ in range(40)]
        served = [connection for connection in held if is_answered(connection)]
        assert 15 <= len(served) <= 20
        assert not is_answered(stack.enter_context(connect(broker)))
        assert all(is_answered(connection) for connection in served)
    assert broker.is_ready()
    assert produce(broker.bootstrap, "t", [b"b"]) == [b"b"]
    broker.stop()


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    "limit",
    [
        {"max.connections": "1"},
        {"max.connections.per.ip": "0", "max.connections.per.ip.overrides": "127.0.0.2:100"},
        {"max.connections.per.ip.overrides": "127.0.0.1:0"},
    ],
    ids=["few", "allow list", "deny list"],
)
def test_a_limit_for_clients_keeps_no_broker_from_the_controller(tmp_path: Path, limit: dict[str, str]) -> None:
    brokers = cluster_processes(tmp_path, 3)
    brokers[0].settings |= limit
    with contextlib.ExitStack() as stack:
        for broker in brokers:
            stack.callback(broker.stop)
            broker.spawn()
            wait_until(lambda broker=broker: broker.readiness().startswith("ok"), 30, "the broker has joined")
        assert not all(is_answered(stack.enter_context(connect(brokers[0]))) for _ in range(2))


def test_an_idle_connection_is_closed_and_a_busy_one_is_not(tmp_path: Path) -> None:
    broker = started(tmp_path, **{"connections.max.idle.ms": "1500"})
    with connect(broker) as idle, connect(broker) as busy:
        assert is_answered(idle)
        while not select.select([idle], [], [], 0.2)[0]:
            assert is_answered(busy)
        assert idle.recv(1) == b""
        assert is_answered(busy)
    broker.stop()


@pytest.mark.thorough
def test_a_client_that_does_not_read_is_not_read_from_and_gets_everything_later(tmp_path: Path) -> None:
    broker = started(tmp_path)
    before = rss(broker)
    # With a long client id, the sockets' buffers hold thousands of requests instead of hundreds of thousands.
    request = (10 + 200).to_bytes(4) + API_VERSIONS[4:-2] + (200).to_bytes(2) + b"c" * 200
    burst = request * 1000
    with connect(broker) as slow:
        slow.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 * 1024)
        slow.setblocking(False)
        sent = 0
        while select.select([], [slow], [], 2.0)[1]:
            sent += slow.send(burst[sent % len(request) :])
            assert sent < 64 * MIB, "everything is read from a client that reads nothing"
        assert rss(broker) - before < 64 * MIB
        assert produce(broker.bootstrap, "t", [b"b"] * 100) == [b"b"] * 100
        slow.setblocking(True)
        slow.settimeout(20)
        assert sum(answer(slow) is not None for _ in range(sent // len(request))) == sent // len(request)
    broker.stop()


class WithFewFiles(BrokerProcess):
    def command(self) -> list[str]:
        return ["sh", "-c", 'ulimit -n 256 && exec "$@"', "sh", *super().command()]


def test_idle_connections_leave_open_files_for_the_bucket(tmp_path: Path) -> None:
    broker = WithFewFiles(tmp_path, settings=SETTINGS)
    broker.start()
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic("before", 1, 1)])["before"].result(20)
    with contextlib.ExitStack() as stack:
        answered = [is_answered(stack.enter_context(connect(broker))) for _ in range(300)]
        assert 180 < sum(answered) < 192
        admin.create_topics([NewTopic("meanwhile", 1, 1)])["meanwhile"].result(20)
    assert broker.terminate() == 0
    assert "lowers max.connections" in (tmp_path / "broker.log").read_text()


def test_the_connections_of_the_schema_registry_share_those_files(tmp_path: Path) -> None:
    broker = WithFewFiles(tmp_path, settings=SETTINGS)
    rest = enable_registry(broker)
    broker.start()
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic("before", 1, 1)])["before"].result(20)
    with contextlib.ExitStack() as stack:
        for _ in range(200):
            stack.enter_context(socket.create_connection(("127.0.0.1", rest.port), 20))
        answered = [is_answered(stack.enter_context(connect(broker))) for _ in range(300)]
        assert 132 < sum(answered) < 144
        admin.create_topics([NewTopic("meanwhile", 1, 1)])["meanwhile"].result(20)
    assert broker.terminate() == 0
    assert "Too many open files" not in (tmp_path / "broker.log").read_text()
