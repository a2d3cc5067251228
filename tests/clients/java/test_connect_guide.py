"""Kafka Connect and Debezium with the ACLs and settings of docs/develop/connect.md and examples/debezium."""

import json
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path

import pytest
from chaos.tables.postgres import DATABASE, USER, postgres
from clients.confluent import read_partition
from clients.java.guide_support import apply_user, blocks, moved
from clients.tooling import require_kafka_jars, run
from confluent_kafka.admin import AdminClient
from docs.markdown_support import ROOT
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import ChildProcess, free_ports, wait_until
from fakes.processes.kafka_peer import debezium_plugin, java_command
from fakes.security.secured import secured

pytestmark = [pytest.mark.clients, pytest.mark.thorough, pytest.mark.skip_in_ci]

PAGE = "docs/develop/connect.md"
EXAMPLE = ROOT / "examples" / "debezium"
TOPIC = "shop.public.orders"


@pytest.mark.timeout(600)  # the first run downloads Debezium
def test_debezium_copies_a_table_into_a_secured_cluster(tmp_path: Path) -> None:
    def items() -> list[str]:
        if TOPIC not in admin.list_topics(timeout=30).topics:
            return []
        records = [each for number in range(3) for each in read_partition(broker.server.bootstrap, TOPIC, number)]
        rows = [json.loads(each.value())["payload"]["after"] for each in records]
        assert all(row["discount"] is None for row in rows), "the column's default has replaced a NULL"
        return sorted(row["item"] for row in rows)

    require_kafka_jars()
    (port,) = free_ports(1)
    with ExitStack() as running:
        broker = running.enter_context(secured(BrokerProcess(tmp_path / "broker")))
        admin = AdminClient({"bootstrap.servers": broker.server.bootstrap})
        database = running.enter_context(postgres(tmp_path / "postgres.log"))
        database.execute("CREATE TABLE orders (id int PRIMARY KEY, item text, discount int DEFAULT 10)")
        database.execute("INSERT INTO orders VALUES (1, 'coffee', NULL)")
        apply_user(broker, blocks(PAGE, "yaml")[0], tmp_path / "kafka")
        worker = ChildProcess(_worker_command(tmp_path, port), log_path=tmp_path / "connect.log")
        running.callback(worker.kill)
        place = {"hostname": "127.0.0.1", "port": str(database.port), "user": USER, "dbname": DATABASE}
        connector = json.loads(moved((EXAMPLE / "shop.json").read_text(), tmp_path))
        connector |= {f"database.{name}": value for name, value in place.items()}
        worker.wait_ready(lambda: _put(port, connector), 180)
        wait_until(lambda: items() == ["coffee"], 120, "the snapshot arrives", every_s=1)
        database.execute("INSERT INTO orders VALUES (2, 'tea', NULL)")
        wait_until(lambda: items() == ["coffee", "tea"], 60, "the change arrives", every_s=1)
        assert "AuthorizationException" not in worker.log()


def _worker_command(directory: Path, port: int) -> list[str]:
    for name in ("plugins", "database"):
        (directory / name).mkdir()
    (directory / "plugins" / "debezium").symlink_to(debezium_plugin())
    (directory / "database" / "password").write_text("unused")
    local = f"listeners=http://127.0.0.1:{port}\nplugin.discovery=service_load\n"
    (directory / "worker.properties").write_text(moved((EXAMPLE / "worker.properties").read_text(), directory) + local)
    run(["env", "POD_IP=127.0.0.1", "sh", "-c", moved((EXAMPLE / "configure.sh").read_text(), directory)])
    file = directory / "connect.properties"
    return java_command("org.apache.kafka.connect.cli.ConnectDistributed", str(file), heap="512m")


def _put(port: int, connector: dict[str, str]) -> bool:
    """Create the connector. Return False while the worker is starting."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=120)) as worker:
        try:
            worker.request(
                "PUT", "/connectors/shop/config", json.dumps(connector), {"Content-Type": "application/json"}
            )
            response = worker.getresponse()
        except OSError:
            return False
        assert response.status != 400, response.read()
        return response.status in (200, 201)
