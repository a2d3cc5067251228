"""Dashboard and rule queries against a real Prometheus that scrapes a real broker, a table worker and the operator."""

import re
import socket
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from automq_operator import health
from charts.alerts_support import RUNBOOKS, groups
from charts.dashboards_support import PAGES, queries
from charts.rendering import CLUSTER, OPERATOR, ROOT
from confluent_kafka import Consumer
from confluent_kafka.admin import AdminClient, NewTopic
from fakes.kubernetes.gauges import OF_RESOURCES
from fakes.kubernetes.world import KubeWorld
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import ChildProcess, free_ports, wait_until
from fakes.processes.prometheus_server import PrometheusServer, program
from fakes.system import HAS_LOOPBACK_RANGE, needs_loopback_range
from process.load import make_topic, produce, read_back

VARIABLES = {
    "cluster": "kafka/orders",
    "operator": "kafka/automq-automq-operator",
    "broker": ".*",
    "__rate_interval": "20s",
    "__range": "1m",
    "put_price": "0.0054",
    "get_price": "0.00043",
    "disk_price": "0.0952",
    "machine_price": "0.08",
    "zone_price": "0.02",
}


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    """A broker that has had produces, fetches, a lagging consumer group and protocol violations."""
    settings = {
        "s3.wal.upload.interval.ms": "500",
        "max.connections.per.ip.overrides": "127.0.0.2:0",
        "log.cleaner.backoff.ms": "200",
        "broker.rack": "a",
        "automq.zone.cidr.blocks": "b@127.0.0.0/8",
    }
    broker = BrokerProcess(tmp_path_factory.mktemp("broker"), settings=settings)
    broker.start()
    make_topic(broker.bootstrap, "t")
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic("table", 1, 1, config={"cleanup.policy": "compact"})])["table"].result(30)
    yield broker
    broker.stop()


@pytest.fixture(scope="module")
def operators_port() -> Iterator[int]:
    """The metrics port of an operator whose cluster waits for proof about an unresponsive node."""
    for each in OF_RESOURCES:
        each.clear()  # other tests of this process had clusters of the same name
    world = KubeWorld.of()
    world.create(failover={"unattended": False})
    world.utilisation = {"processing_s": 0.5, "cpu_s": 0.6}
    reconciler = world.operator()
    world.settle(reconciler)
    world.change(brokers={"replicas": 4})
    world.settle(reconciler)
    world.controllers.kill_node(world.pod(1)["spec"]["nodeName"])
    world.run(reconciler, 60)
    (port,) = free_ports(1)
    server = health.serve(port, lambda: None)
    yield port
    server.shutdown()


@pytest.fixture(scope="module")
def table_workers_port(broker: BrokerProcess, tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    """The metrics port of a table worker with one table."""
    directory, (port,) = tmp_path_factory.mktemp("tables"), free_ports(1)
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic("clicks", 1, 1, config={"automq.table.topic.enable": "true"})])["clicks"].result(30)
    assert len(produce(broker.bootstrap, "clicks", [b"click"])) == 1
    options = [f"--bootstrap-server={broker.bootstrap}", f"--catalog=sqlite:{directory}/catalog.db"]
    command = [sys.executable, "-m", "automq_broker", "tables", "run", *options, f"--listen=127.0.0.1:{port}"]
    worker = ChildProcess(command, log_path=directory / "worker.log", environment={"TMPDIR": str(directory)})
    yield port
    worker.terminate()


@pytest.fixture(scope="module")
def prometheus(
    broker: BrokerProcess, operators_port: int, table_workers_port: int, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[PrometheusServer]:
    """A Prometheus that has scraped the broker while it was in use."""
    program()
    targets = {
        VARIABLES["cluster"]: (broker.admin_port, {"pod": "orders-broker-0"}),
        VARIABLES["operator"]: (operators_port, {"pod": "automq-operator-0"}),
        f"{VARIABLES['cluster']}/tables": (table_workers_port, {"pod": "orders-tables-0"}),
    }
    rules = {"groups": [*groups(CLUSTER), *groups(OPERATOR)]}
    server = PrometheusServer(tmp_path_factory.mktemp("prometheus"), targets, rules)
    server.start()
    wait_until(lambda: len(server.query("up == 1")) == 3, 40, "all three are scraped")
    use(broker)
    wait_until(lambda: bool(server.query('automq_group_lag_records{group="g"}')), 20, "all of that was scraped")
    use(broker)  # again, because only counters that grow between scrapes have a rate
    made = f'automq_wal_bytes_total{{job="{VARIABLES["cluster"]}"}}'
    wait_until(lambda: bool(server.query(f"rate({made}[20s]) > 0")), 20, "two scrapes show what was done")
    wait_until(lambda: bool(server.query("rate(automq_upload_bytes_total[20s]) > 0")), 20, "uploads are seen")
    wait_until(lambda: bool(server.query("automq_table_rows_total > 0")), 40, "the table has its row")
    yield server
    server.stop()


def use(broker: BrokerProcess) -> None:
    """Generate a little of every activity that a panel shows."""
    sent = [b"%06d" % number for number in range(2000)]
    assert len(produce(broker.bootstrap, "t", sent)) == len(sent)
    assert len(read_back(broker.bootstrap, "t", len(sent))) == len(sent)
    group = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "g", "auto.offset.reset": "earliest"})
    group.subscribe(["t"])
    assert len(group.consume(100, 20)) == 100
    group.commit(asynchronous=False)
    group.close()
    if HAS_LOOPBACK_RANGE:
        with socket.create_connection(("127.0.0.1", broker.port), source_address=("127.0.0.2", 0)) as peer:
            assert peer.recv(1) == b""


def filled(query: str) -> str:
    """Return the query with its variables filled in, as Grafana sends it."""
    return re.sub(r"\$\{?(\w+)\}?", lambda found: VARIABLES[found.group(1)], query)


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
@needs_loopback_range  # for the panel of refused connections
def test_every_panel_shows_something(page: Path, prometheus: PrometheusServer) -> None:
    empty = []
    for panel, query in queries(page):
        if not prometheus.query(filled(query)):
            empty.append(f"{panel}: {filled(query)}")
    assert "\n".join(each for each in empty if not any(name in each for name in RARE)) == ""


RARE = {
    "automq_link_": "the broker has no link",
    "automq_balancer_moves_total": "a broker alone has nobody to balance with",
    "automq_request_errors_total": "nobody breaks the protocol",
    "automq_operator_events_lost_total": "the API server takes every Event",
}
"""Series that appear only with their first event. The broker's own tests cover them."""


def test_every_rule_is_evaluated_without_an_error(prometheus: PrometheusServer) -> None:
    def rules() -> list[dict[str, Any]]:
        found = prometheus.ask("rules")["groups"]
        return [rule for group in found for rule in group["rules"]]

    wait_until(lambda: all(rule["health"] != "unknown" for rule in rules()), 20, "all were evaluated")
    assert [(rule["name"], rule["lastError"]) for rule in rules() if rule["health"] != "ok"] == []


def test_healthy_broker_raises_no_alert_and_an_unresponsive_node_does(prometheus: PrometheusServer) -> None:
    def alerts() -> set[str]:
        return {each["labels"]["alertname"] for each in prometheus.ask("alerts")["alerts"]}

    wait_until(lambda: "AutoMQFencingPending" in alerts(), 20, "it is pending")
    # The operator's cluster runs on a virtual clock that is far in the past.
    assert alerts() - {"AutoMQClusterNotLookedAfter"} == {
        "AutoMQClusterNotReady",
        "AutoMQFencingPending",
        "AutoMQOperatorDown",
        "AutoMQRecoveryStuck",
    }


def test_runbook_queries_are_valid(prometheus: PrometheusServer) -> None:
    found = [each for page in RUNBOOKS.glob("*.md") for each in asked_by(page.read_text())]
    assert len(found) > 30
    for query in found:
        prometheus.query(query)


def asked_by(page: str) -> list[str]:
    """Return the Prometheus queries that a page quotes in backticks."""
    paragraphs = [each for each in page.split("\n\n") if "In Prometheus" in each]
    quoted = [each for text in paragraphs for each in re.findall(r"`([^`]+)`", text.partition("In Prometheus")[2])]
    return [each for each in quoted if re.search(r"\bautomq_|\bprocess_|\bup\b", each)]


@pytest.mark.thorough
def test_the_query_that_keda_is_given_sees_the_clusters_utilisation(prometheus: PrometheusServer) -> None:
    page = (ROOT / "docs" / "operate" / "scale.md").read_text()
    query = page.partition("query: ")[2].partition("threshold:")[0].strip().replace("kafka/orders", "shop/orders")
    (found,) = prometheus.query(query)
    assert float(found["value"][1]) == pytest.approx(0.5)
