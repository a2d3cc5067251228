"""Apicurio Registry with the ACLs and settings of examples/schema-registry/README.md."""

import json
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest
from automq_broker.console.schemas.decoder import Decoder
from automq_broker.schema_registry.registry import Registry
from clients.java.guide_support import apply_user, blocks, moved
from clients.tooling import require_kafka_jars, run
from confluent_kafka.admin import AdminClient, ConfigResource
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import ChildProcess, free_ports
from fakes.processes.kafka_peer import apicurio_command
from fakes.security.secured import secured

pytestmark = [pytest.mark.clients, pytest.mark.thorough, pytest.mark.skip_in_ci]

PAGE = "examples/schema-registry/README.md"


@pytest.mark.timeout(600)  # the first run downloads the registry
def test_an_avro_record_is_decoded_after_the_registry_has_restarted(tmp_path: Path) -> None:
    require_kafka_jars()
    port, health_port = free_ports(2)
    settings, console = blocks(PAGE, "bash")
    address = "registry:8080", f"127.0.0.1:{port}"
    with secured(BrokerProcess(tmp_path / "broker")) as broker:
        apply_user(broker, blocks(PAGE, "yaml")[0], tmp_path / "kafka")
        run(["sh", "-ec", moved(settings, tmp_path)])
        example: dict[str, Any] = {}
        with _registry(tmp_path, port, health_port):
            source = blocks("docs/develop/schema-registries.md", "python")[0]
            assert "127.0.0.1:8081" in source
            exec(source.replace("127.0.0.1:8081", f"{address[1]}/apis/ccompat/v7"), example)  # noqa: S102
        assert example["order"] == {"item": "tea"}
        with _registry(tmp_path, port, health_port):
            decoder = Decoder(Registry(console.replace(*address).split()[-1]))
            decoded = decoder.decode(example["value"], None, "orders-value")
        assert decoded is not None
        assert json.loads(decoded.json or "null") == {"item": "tea"}, decoded
        admin, journal = (
            AdminClient({"bootstrap.servers": broker.server.bootstrap}),
            ConfigResource("topic", "kafkasql-journal"),
        )
        assert admin.describe_configs([journal])[journal].result(30)["retention.ms"].value == "-1"


@contextmanager
def _registry(directory: Path, port: int, health_port: int) -> Iterator[None]:
    environment = {
        "QUARKUS_CONFIG_LOCATIONS": str(directory / "registry.properties"),
        "QUARKUS_HTTP_HOST": "127.0.0.1",
        "QUARKUS_HTTP_PORT": str(port),
        "QUARKUS_MANAGEMENT_HOST": "127.0.0.1",
        "QUARKUS_MANAGEMENT_PORT": str(health_port),
    }
    process = ChildProcess(apicurio_command(), log_path=directory / "registry.log", environment=environment)
    try:
        process.wait_ready(lambda: _is_ready(health_port), 180)
        yield
        assert "AuthorizationException" not in process.log()
    finally:
        process.kill()


def _is_ready(port: int) -> bool:
    time.sleep(0.5)  # each check runs queries and is logged
    with closing(HTTPConnection("127.0.0.1", port, timeout=30)) as health:
        try:
            health.request("GET", "/health/ready")
            return health.getresponse().status == 200
        except OSError:
            return False
