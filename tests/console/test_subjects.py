"""The console with the built-in schema registry: subjects, versions and decoded records, under each user's ACLs."""

import json
import re
import sys
from base64 import b64decode

import pytest
from confluent_kafka import Producer, admin
from confluent_kafka.serialization import SerializationContext
from console.chromium import assert_accessible, column, press
from console.secured import PASSWORD, SecuredBroker
from console.visiting import Visit
from fakes.processes.child_process import ChildProcess, free_ports
from fakes.security.issuer import issuing
from playwright.sync_api import expect

pytestmark = pytest.mark.thorough

ODD = "shop/<img src=x>?%"
MONEY = {"type": "record", "name": "Money", "fields": [{"name": "cents", "type": "long"}]}


def order_schema(*names):
    fields = [{"name": name, "type": "string", "default": ""} for name in names]
    return json.dumps({"type": "record", "name": "Order", "fields": [*fields, {"name": "total", "type": "Money"}]})


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    """A broker whose registry requires a login. The topic `orders` has one record, of the second of two versions."""
    from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
    from confluent_kafka.schema_registry.avro import AvroSerializer

    with issuing(tmp_path_factory.mktemp("issuer")) as issuer:
        running = SecuredBroker(tmp_path_factory.mktemp("subjects"), issuer)
        (port,) = free_ports(1)
        running.registry_url = f"https://localhost:{port}"
        own = {"enable": "true", "port": str(port), "listener": "SASL_SSL"}
        running.settings |= {f"automq.schema.registry.{key}": value for key, value in own.items()}
        running.start()
        try:
            running.user("owner")
            running.allow("owner", "ALL", "TOPIC", "*")
            running.change("create_topics", admin.NewTopic("orders", 1))
            login = {"basic.auth.user.info": f"owner:{PASSWORD}", "ssl.ca.location": str(running.authority.file)}
            with SchemaRegistryClient({"url": running.registry_url, **login}) as registry:
                registry.register_schema(ODD, Schema(json.dumps(MONEY), "AVRO"))
                references = [SchemaReference("Money", ODD, 1)]
                registry.register_schema("orders-value", Schema(order_schema("item", "note"), "AVRO", references))
                serializer = AvroSerializer(registry, Schema(order_schema("buyer", "item"), "AVRO", references))
                order = {"buyer": "Ann", "item": "tea", "total": {"cents": 250}}
                value = serializer(order, SerializationContext("orders", "value"))
            producer = Producer({"bootstrap.servers": running.bootstrap})
            producer.produce("orders", value)
            assert producer.flush(30) == 0
            yield running
        finally:
            running.stop()


def value_seen_by(visit):
    return visit.ask("records", topic="orders", ranges=[[0, 0, 1]])["records"][0]["value"]


def assert_decodes(visit):
    decoded = json.loads(b64decode(value_seen_by(visit)["json"]["base64"]))
    assert decoded == {"buyer": "Ann", "item": "tea", "total": {"cents": 250}}


def test_a_user_sees_only_the_subjects_of_its_topics(broker):
    assert broker.visit.status("subjects") == 401
    user = broker.user("clerk")
    assert user.ask("subjects")["subjects"] == []
    assert user.status("subject", subject="orders-value") == 403
    assert user.status("schema", subject="orders-value", version=1) == 403
    broker.allow("clerk", "DESCRIBE", "TOPIC", "orders")
    assert user.ask("subjects")["subjects"] == ["orders-value"]
    assert user.ask("subject", subject="orders-value") == {"versions": [1, 2], "compatibility": "BACKWARD"}
    assert user.ask("schema", subject="orders-value", version=2)["references"][0]["subject"] == ODD
    assert user.status("schema", subject="orders-value", version=3) == 404
    assert user.status("schema", subject=ODD, version=1) == 403


def test_a_schema_that_was_decoded_for_one_user_stays_hidden_from_another(broker):
    assert_decodes(broker.visit.signed_in(user="owner", password=PASSWORD))
    reader = broker.user("reader")
    broker.allow("reader", "READ", "TOPIC", "orders")
    value = value_seen_by(reader)
    assert (value["json"], "403" in value["error"]) == (None, True)


def test_automq_console_finds_the_registry_in_the_client_properties(broker, tmp_path):
    jaas = f'org.apache.kafka.common.security.scram.ScramLoginModule required username="owner" password="{PASSWORD}";'
    trust = {"ssl.truststore.type": "PEM", "ssl.truststore.location": broker.authority.file}
    properties = {"security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512", "sasl.jaas.config": jaas, **trust}
    properties |= {"schema.registry.url": broker.registry_url, "basic.auth.user.info": f"owner:{PASSWORD}"}
    properties |= {f"schema.registry.{key}": value for key, value in trust.items()}
    (file := tmp_path / "client.properties").write_text(
        "".join(f"{key}={value}\n" for key, value in properties.items())
    )
    command = [
        sys.executable,
        "-m",
        "automq_broker",
        "console",
        "--bootstrap",
        broker.secure,
        "--command-config",
        str(file),
    ]
    process = ChildProcess(command, log_path=tmp_path / "console.log")
    try:
        process.wait_ready(lambda: "Ctrl-C" in process.log(), 60)
        port, key = re.search(r":(\d+)/console/#key=(\S+)", process.log()).groups()
        visit = Visit(int(port), f"Bearer {key}")
        assert visit.ask("subjects")["subjects"] == ["orders-value", ODD]
        assert_decodes(visit)
    finally:
        process.terminate(20)


def test_without_the_built_in_registry_no_subject_is_listed_with_the_shared_login(visit):
    assert visit.status("subjects") == 409
    assert not visit.ask("session")["visitor"]["has_subjects"]


@pytest.mark.clients
def test_a_browser_shows_the_differences_between_versions_and_follows_a_reference(page, broker):
    page.goto(f"http://127.0.0.1:{broker.admin_port}/console/")
    page.get_by_label("User").fill("owner")
    page.get_by_label("Password").fill(PASSWORD)
    press(page, "Sign in")
    page.get_by_role("link", name="Schemas").click()
    expect(column(page, "Subjects", 1)).to_have_text(["orders-value", ODD])
    page.get_by_role("link", name="orders-value").click()
    expect(page.locator("ins").filter(has_text='"name"')).to_contain_text(['"buyer"'])
    expect(page.locator("del").filter(has_text='"note"')).to_have_count(1)
    expect(page.locator(".diff span").filter(has_text='"total"')).to_have_count(1)
    legend = page.get_by_role("group", name="Legend").locator("span")
    expect(legend).to_have_text(["− Only in version 1", "+ Only in version 2"])
    assert_accessible(page)
    page.get_by_label("Version").select_option("1")
    expect(page.locator(".diff span").filter(has_text='"note"')).to_have_count(1)
    expect(page.locator("ins, del")).to_have_count(0)
    page.get_by_role("link", name=ODD).click()
    expect(page.locator("h1")).to_have_text(ODD)
    expect(page.locator(".diff")).to_contain_text('"name": "cents"')
